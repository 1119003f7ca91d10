//! Small files, whose content is on chunkservers before the file is in the state.

use expect_test::expect;
use gfs_proto::id::{ChunkHandle, ClientId, RequestId, ServerId};
use gfs_proto::time::UnixMs;

use crate::lookup::read;
use crate::schema::command::{GROUPS_LEVEL, LEVEL};
use crate::tests::script::{World, path};
use crate::{Address, Applied, Changes, Command, Condition, Framed, Proposal, Rejected, SmallFile};

fn world() -> World {
    let mut world = World::with_servers();
    run(&mut world, Command::RaiseLevel { level: LEVEL }).unwrap();
    world
}
fn run(world: &mut World, command: Command) -> Result<Applied, Rejected> {
    world.apply(&Proposal::internal(UnixMs::from_raw(world.now), command)).reply
}
fn open(world: &mut World, count: u32, given_up: &[ChunkHandle]) -> ChunkHandle {
    match run(world, Command::OpenDrafts { count, given_up: given_up.to_vec() }) {
        Ok(Applied::Reserved { handle }) => handle,
        other => panic!("{other:?}"),
    }
}
fn publish(at: &str, length: u64, handle: ChunkHandle) -> Command {
    let members = if length == 0 { &[][..] } else { &[1, 2, 3] };
    Command::Publish {
        at: Address::from(&path(at)),
        replace: false,
        condition: Condition::default(),
        length,
        handle,
        members: members.iter().copied().map(ServerId::from_raw).collect(),
        changes: Changes { mode: Some(0o600), ..Changes::default() },
    }
}
#[expect(clippy::wildcard_enum_match_arm, reason = "only this command has these fields")]
fn replacing(command: Command) -> Command {
    match command {
        Command::Publish { at, condition, length, handle, members, changes, .. } => {
            Command::Publish { at, replace: true, condition, length, handle, members, changes }
        }
        other => other,
    }
}

#[test]
fn published_file_is_complete_after_one_command() {
    let mut world = world();
    world.line("mkdir /a");
    let handle = open(&mut world, 10, &[]);
    let Ok(Applied::Moved { replaced: None, entry }) = run(&mut world, publish("/a/f", 300, handle)) else {
        panic!("not published")
    };
    assert_eq!((entry.length(), entry.mode(), entry.chunk_count), (Some(300), 0o600, 1));
    let chunk = world.line(&format!("chunk {handle}"));
    expect!["c1 v1 confirmed v1 on [s1, s2, s3]"].assert_eq(&chunk);
    assert_eq!(world.line("pending"), "[]", "the chunk has no pending grant");
    let directory = read::stat(&world.memory, &path("/a")).unwrap().id;
    assert_eq!(read::directory_sums(&world.memory, directory).unwrap().bytes, 300);
}

#[test]
fn draft_that_was_given_up_is_not_published() {
    let mut world = world();
    let (first, second) = (open(&mut world, 10, &[]), open(&mut world, 10, &[]));
    open(&mut world, 0, &[first]);
    let refused = run(&mut world, publish("/f", 300, first));
    assert_eq!(refused, Err(Rejected::NoSuchChunk { handle: first }), "the draft's replicas may be deleted");
    run(&mut world, publish("/f", 300, second)).unwrap();
    let strange = ChunkHandle::from_raw(second.raw() + 10);
    let refused = run(&mut world, publish("/g", 300, strange));
    assert_eq!(refused, Err(Rejected::NoSuchChunk { handle: strange }), "this handle was never open");
}

#[test]
fn draft_can_be_published_only_once() {
    let mut world = world();
    let handle = open(&mut world, 10, &[]);
    run(&mut world, publish("/f", 300, handle)).unwrap();
    let refused = run(&mut world, publish("/g", 300, handle));
    assert!(matches!(refused, Err(Rejected::VersionMismatch { .. })), "{refused:?}");
}

#[test]
fn repeated_publish_gets_the_first_answer() {
    let mut world = world();
    let session = world.line("open 1");
    let client = ClientId::from_raw(world.index);
    let handle = open(&mut world, 10, &[]);
    let request = Some(RequestId { client, sequence: 1 });
    let proposal =
        Proposal { request, first_unacked: 1, now: UnixMs::default(), command: publish("/f", 300, handle) };
    let first = world.apply(&proposal);
    assert!(first.reply.is_ok(), "{session}: {:?}", first.reply);
    let from = ChunkHandle::from_raw(handle.raw());
    open(&mut world, 0, &[from]);
    let again = world.apply(&proposal);
    assert_eq!((again.reply, again.decided_at), (first.reply, first.decided_at));
}

#[test]
fn publishing_replaces_a_file_only_if_allowed() {
    let mut world = world();
    world.line("mkdir /d");
    let handle = open(&mut world, 10, &[]);
    let Ok(Applied::Moved { entry: old, .. }) = run(&mut world, publish("/f", 300, handle)) else {
        panic!("not published")
    };
    let next = ChunkHandle::from_raw(handle.raw() + 1);
    let refused = run(&mut world, publish("/f", 5, next));
    assert_eq!(refused, Err(Rejected::AlreadyExists { path: path("/f") }));
    let refused = run(&mut world, replacing(publish("/d", 5, next)));
    assert_eq!(refused, Err(Rejected::IsADirectory { path: path("/d") }));
    let published = run(&mut world, replacing(publish("/f", 5, next)));
    assert!(
        matches!(published, Ok(Applied::Moved { replaced, .. }) if replaced == Some(old.id)),
        "{published:?}"
    );
    assert!(world.line("trash").contains("/f until"));
}

#[test]
fn empty_file_can_get_its_content_only_once() {
    let mut world = world();
    world.line("mkdir /a");
    world.line("create /a/f");
    let file = read::stat(&world.memory, &path("/a/f")).unwrap().id;
    let first = open(&mut world, 10, &[]);
    let into = |handle: ChunkHandle, length| Command::PublishInto {
        file,
        length,
        handle,
        members: [1, 2, 3].map(ServerId::from_raw).to_vec(),
    };
    let refused = run(&mut world, into(ChunkHandle::from_raw(first.raw() + 10), 300));
    assert!(matches!(refused, Err(Rejected::NoSuchChunk { .. })), "the handle is not reserved: {refused:?}");
    let Ok(Applied::Entry { entry }) = run(&mut world, into(first, 300)) else { panic!("not published") };
    assert_eq!((entry.id, entry.length(), entry.chunk_count), (file, Some(300), 1));
    expect!["c1 v1 confirmed v1 on [s1, s2, s3]"].assert_eq(&world.line(&format!("chunk {first}")));
    let directory = read::stat(&world.memory, &path("/a")).unwrap().id;
    assert_eq!(read::directory_sums(&world.memory, directory).unwrap().bytes, 300);
    let next = ChunkHandle::from_raw(first.raw() + 1);
    assert_eq!(run(&mut world, into(next, 5)), Err(Rejected::Changed { entry: file }));
}

#[test]
fn empty_file_has_no_chunk() {
    let mut world = world();
    let none = ChunkHandle::default();
    let Ok(Applied::Moved { entry, .. }) = run(&mut world, publish("/f", 0, none)) else {
        panic!("not published")
    };
    assert_eq!((entry.length(), entry.chunk_count), (Some(0), 0));
    let Command::Publish { at, replace, condition, handle, members, changes, .. } = publish("/g", 0, none)
    else {
        panic!("another command")
    };
    let refused =
        run(&mut world, Command::Publish { at, replace, condition, length: 1, handle, members, changes });
    assert!(matches!(refused, Err(Rejected::BadLength { .. })), "{refused:?}");
}

#[test]
fn skipping_ids_also_skips_reserved_drafts() {
    let mut world = world();
    let (first, second) = (open(&mut world, 10, &[]), open(&mut world, 10, &[]));
    run(&mut world, publish("/f", 300, first)).unwrap();
    world.line("skip");
    // Masters whose state is lost may have published these drafts, so their handles must not be used again.
    for handle in [first.raw() + 1, second.raw(), second.raw() + 9] {
        assert!(read::is_skipped(&world.memory, ChunkHandle::from_raw(handle)).unwrap(), "{handle}");
    }
    let version = gfs_proto::id::ChunkVersion::from_raw(1);
    assert!(!read::is_orphaned(&world.memory, first, version).unwrap(), "the file is here");
    assert_eq!(read::draft_ranges(&world.memory).unwrap(), []);
}

fn publish_all(files: &[(&str, ChunkHandle)]) -> Command {
    let file = |(at, handle): &(&str, ChunkHandle)| {
        let Command::Publish { at, length, handle, members, changes, .. } = publish(at, 300, *handle) else {
            panic!()
        };
        Framed(SmallFile { at, id: None, length, handle, members, changes })
    };
    Command::PublishAll { files: files.iter().map(file).collect() }
}

#[test]
fn group_leaves_out_only_the_files_that_are_refused() {
    let mut world = world();
    world.line("mkdir /a");
    let first = open(&mut world, 10, &[]);
    let draft = |number| ChunkHandle::from_raw(first.raw() + number);
    // A name that the group itself takes, a missing directory, a draft that is used already, and one that is unknown.
    let files = [("/a/f", 0), ("/a/f", 1), ("/b/f", 2), ("/a/g", 0), ("/a/h", 99), ("/a/i", 3)];
    let made = run(&mut world, publish_all(&files.map(|(at, number)| (at, draft(number)))));
    let Ok(Applied::Published { files }) = made else { panic!("{made:?}") };
    let names: Vec<_> = files.iter().map(|file| file.as_ref().map(|file| file.0.name())).collect();
    assert_eq!(names, [Some("f"), None, None, None, None, Some("i")]);
    assert!(read::stat(&world.memory, &path("/a/g")).is_err(), "a refused file leaves nothing behind");
    let directory = read::stat(&world.memory, &path("/a")).unwrap().id;
    assert_eq!(read::directory_sums(&world.memory, directory).unwrap().bytes, 600);
    assert!(
        run(&mut world, replacing(publish("/a/f", 300, draft(1)))).is_ok(),
        "its draft can still be used"
    );
}

#[test]
fn group_waits_for_its_cluster_version() {
    let mut world = World::with_servers();
    run(&mut world, Command::RaiseLevel { level: GROUPS_LEVEL - 1 }).unwrap();
    let handle = open(&mut world, 10, &[]);
    assert_eq!(run(&mut world, publish_all(&[("/f", handle)])), Err(Rejected::TooEarly {}));
}

fn publish_into(world: &mut World, at: &str, length: u64, handle: ChunkHandle) -> Result<Applied, Rejected> {
    let file = read::stat(&world.memory, &path(at)).unwrap().id;
    let members = [1, 2, 3].map(ServerId::from_raw).to_vec();
    run(world, Command::PublishInto { file, length, handle, members })
}

#[test]
fn condition_fails_if_its_file_is_gone() {
    let mut world = world();
    let Command::Publish { at, length, handle, members, changes, .. } =
        publish("/f", 0, ChunkHandle::default())
    else {
        panic!("another command")
    };
    let condition = Condition { change: 1, ..Condition::default() };
    let command = Command::Publish { at, replace: true, condition, length, handle, members, changes };
    assert_eq!(run(&mut world, command), Err(Rejected::NotFound { path: path("/f") }));
}

#[test]
fn content_must_fit_into_a_chunk_and_into_the_quota() {
    let mut world = world();
    world.line("mkdir /a");
    world.line("create /a/f");
    let handle = open(&mut world, 10, &[]);
    let limit = u64::from(read::settings(&world.memory).unwrap().chunk_bytes.raw());
    for asked in [0, limit + 1] {
        assert_eq!(
            publish_into(&mut world, "/a/f", asked, handle),
            Err(Rejected::BadLength { asked, limit })
        );
    }
    let changes = Changes { bytes_max: Some(100), ..Changes::default() };
    run(&mut world, crate::tests::user_sessions::change(Address::from(&path("/a")), changes)).unwrap();
    assert!(matches!(publish_into(&mut world, "/a/f", limit, handle), Err(Rejected::OverQuota { .. })));
    run(&mut world, publish("/g", limit, handle)).unwrap();
}

#[test]
fn files_are_published_in_the_source_of_a_running_snapshot() {
    let mut world = world();
    world.line("mkdir /a");
    world.line("create /a/f");
    world.line("open 1");
    let request = RequestId { client: ClientId::from_raw(world.index), sequence: 1 };
    let handle = open(&mut world, 10, &[]);
    run(&mut world, Command::BeginSnapshot { source: path("/a"), target: path("/b"), request }).unwrap();
    let step = format!("build {} 9", read::running_snapshot(&world.memory).unwrap().unwrap().root);
    world.run_lines(&step);
    run(&mut world, publish("/a/g", 5, handle)).unwrap();
    publish_into(&mut world, "/a/f", 5, ChunkHandle::from_raw(handle.raw() + 1)).unwrap();
    world.run_lines(&step);
    assert!(world.line("stat /b/f").ends_with("0 chunks") && world.line("stat /b/g").contains("rejected"));
}

#[test]
fn draft_gets_as_many_replicas_as_its_file_will_have() {
    let mut world = world();
    for (directory, replication) in [("/a", 2), ("/b", 4)] {
        world.line(&format!("mkdir {directory}"));
        let changes = Changes { replication: Some(replication), ..Changes::default() };
        run(&mut world, crate::tests::user_sessions::change(Address::from(&path(directory)), changes))
            .unwrap();
    }
    world.line("create /b/f");
    let base = read::stat(&world.memory, &path("/b/f")).unwrap().id;
    let replicas =
        |at: Address, wanted| crate::namespace::small_files::replication_at(&world.memory, &at, wanted);
    assert_eq!(replicas(Address::from(&path("/a/new")), 0), Ok(2));
    assert_eq!(replicas(Address::from(&path("/a/new")), 5), Ok(5));
    assert_eq!(replicas(Address { base, ..Address::from(&path("/")) }, 0), Ok(4));
}
