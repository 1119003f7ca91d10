//! Delegated directories, and files with reserved ids.

use gfs_proto::id::{ChunkHandle, ClientId, EntryId, RequestId};
use gfs_proto::time::UnixMs;

use crate::lookup::read;
use crate::schema::command::{CLAIMS_LEVEL, PRECONDITIONS_LEVEL};
use crate::tests::script::{World, path};
use crate::{Address, Applied, Changes, Command, Condition, EntryKind, KindFilter, Proposal, Rejected};

/// A cluster with the directory `/d` and two sessions.
struct Two {
    world: World,
    sessions: [ClientId; 2],
    sequence: u64,
    directory: EntryId,
}

impl Two {
    fn new() -> Self {
        let mut world = World::with_servers();
        let raise = Command::RaiseLevel { level: CLAIMS_LEVEL };
        world.apply(&Proposal::internal(UnixMs::default(), raise)).reply.unwrap();
        world.line("mkdir /d");
        let directory = read::stat(&world.memory, &path("/d")).unwrap().id;
        let sessions = [1, 2].map(|nonce| {
            world.line(&format!("open {nonce}"));
            ClientId::from_raw(world.index)
        });
        Self { world, sessions, sequence: 0, directory }
    }
    /// Runs a command for one of the sessions.
    fn run(&mut self, session: usize, command: Command) -> Result<Applied, Rejected> {
        self.sequence += 1;
        let request = Some(RequestId { client: self.sessions[session], sequence: self.sequence });
        let now = UnixMs::from_raw(self.world.now);
        self.world.apply(&Proposal { request, first_unacked: 1, now, command }).reply
    }
    fn claim(&mut self, session: usize) -> Result<Applied, Rejected> {
        let (directory, client) = (self.directory, self.sessions[session]);
        self.run(session, Command::Claim { directory, client, ids: 10 })
    }
}

fn at(text: &str) -> Address {
    Address::from(&path(text))
}
fn make(text: &str) -> Command {
    Command::Make { at: at(text), kind: EntryKind::File {}, parents: false, changes: Changes::default() }
}
fn add(text: &str, entry: EntryId) -> Command {
    let (handle, members, changes) = (ChunkHandle::default(), Vec::new(), Changes::default());
    Command::Add { at: at(text), entry, length: 0, handle, members, changes }
}
fn remove(text: &str) -> Command {
    let (recursive, only, forever, condition) = (true, KindFilter::Any {}, false, Condition::default());
    Command::Remove { at: at(text), recursive, only, forever, condition }
}
fn rename(from: &str, to: &str) -> Command {
    let (condition, length, changes) = (Condition::default(), None, Changes::default());
    Command::Move { source: at(from), target: at(to), replace: true, condition, length, changes }
}

#[test]
fn only_the_holder_of_a_delegation_adds_names() {
    let mut two = Two::new();
    two.run(1, make("/d/theirs")).unwrap();
    two.run(1, make("/f")).unwrap();
    let Ok(Applied::Claimed { first, is_empty: false }) = two.claim(0) else { panic!("not delegated") };
    let refused = Err(Rejected::Claimed { directory: two.directory, client: two.sessions[0] });
    assert_eq!(two.claim(1), refused);
    let link = Command::Link { at: at("/f"), target: at("/d/link") };
    for command in [make("/d/new"), add("/d/new", first), rename("/f", "/d/new"), link, remove("/d")] {
        assert_eq!(two.run(1, command.clone()), refused, "{command}");
    }
    // Names that exist can still be removed, and other directories are open to all.
    two.run(1, remove("/d/theirs")).unwrap();
    two.run(1, make("/new")).unwrap();
    two.run(0, make("/d/ours")).unwrap();

    let (client, directories) = (two.sessions[1], vec![two.directory]);
    two.run(1, Command::Unclaim { client, directories: directories.clone() }).unwrap();
    assert_eq!(two.run(1, make("/d/new")), refused, "another session can't end the delegation");
    let client = two.sessions[0];
    two.run(0, Command::Unclaim { client, directories }).unwrap();
    two.run(1, make("/d/new")).unwrap();
}

#[test]
fn reserved_ids_are_used_once() {
    let mut two = Two::new();
    let Ok(Applied::Claimed { first, is_empty: true }) = two.claim(0) else { panic!("not delegated") };
    let Ok(Applied::Entry { entry: other }) = two.run(0, make("/d/other")) else { panic!("not made") };
    assert_eq!(other.id, EntryId::from_raw(first.raw() + 10), "other entries don't get reserved ids");
    let Ok(Applied::Moved { entry, .. }) = two.run(0, add("/d/a", first)) else { panic!("not added") };
    assert_eq!((entry.id, entry.length()), (first, Some(0)));
    assert_eq!(two.run(0, add("/d/b", first)), Err(Rejected::Changed { entry: first }));
    let strange = EntryId::from_raw(other.id.raw() + 1);
    assert_eq!(two.run(0, add("/d/b", strange)), Err(Rejected::Changed { entry: strange }));
}

#[test]
fn end_of_a_session_ends_its_delegations() {
    let mut two = Two::new();
    two.claim(0).unwrap();
    two.run(0, Command::CloseSession { client: two.sessions[0] }).unwrap();
    two.run(1, make("/d/new")).unwrap();
    two.claim(1).unwrap();
    assert_eq!(read::claiming_session(&two.world.memory, two.directory).unwrap(), Some(two.sessions[1]));
}

#[test]
fn deleted_directory_leaves_no_delegation() {
    let mut two = Two::new();
    two.claim(0).unwrap();
    two.run(0, remove("/d")).unwrap();
    two.world.line("now 100000");
    two.world.line("collect 10");
    assert_eq!(read::claiming_session(&two.world.memory, two.directory).unwrap(), None);
}

#[test]
fn large_snapshot_takes_no_name_in_a_delegated_directory() {
    let mut two = Two::new();
    let raise = Command::RaiseLevel { level: PRECONDITIONS_LEVEL };
    two.world.apply(&Proposal::internal(UnixMs::default(), raise)).reply.unwrap();
    two.world.line("mkdir /source");
    let (directory, [holder, copier]) = (two.directory, two.sessions);
    let begin = |two: &mut Two| {
        let request = RequestId { client: copier, sequence: 100 };
        let command = Command::BeginSnapshot { source: path("/source"), target: path("/d/copy"), request };
        two.world.apply(&Proposal::internal(UnixMs::default(), command)).reply
    };
    two.claim(0).unwrap();
    assert_eq!(begin(&mut two), Err(Rejected::Claimed { directory, client: holder }));
    two.run(0, Command::Unclaim { client: holder, directories: vec![directory] }).unwrap();
    begin(&mut two).unwrap();
    assert_eq!(two.claim(0), Err(Rejected::Claimed { directory, client: copier }));
}
