//! Share links end with the first change of what they depend on, and only then.

use std::collections::BTreeMap;

use expect_test::expect;
use gfs_fuzz::{Dice, hex};
use gfs_proto::access::certificate::{CertificateAuthority, PrivateKey};
use gfs_proto::access::{Fingerprint, User, UserKind};
use gfs_proto::id::{ChunkIndex, EntryId};
use gfs_proto::time::UnixMs;

use super::generated::invariants::{bytes_of_seed, world_at_cluster_version};
use super::script::{World, path};
use crate::admin::access;
use crate::chunks::write_tracking::watched_chunks_of;
use crate::fuzz::generator::{Generator, Scope, small_tree};
use crate::lookup::{path_walk, read, share_links};
use crate::schema::access::{AccessChange, AccessRefusal, SecretBytes};
use crate::schema::command::LEVEL;
use crate::schema::share_links::{LINKS_OF_USER_MAX, ShareLink};
use crate::{Address, Command, MemoryState, Proposal, Rejected, Table, View};

const SECRET: Fingerprint = Fingerprint([7; 32]);
const FILE: EntryId = EntryId::from_raw(4);

fn ann() -> User {
    User {
        id: 0,
        name: "ann".to_owned(),
        kind: UserKind::User,
        uid: 1000,
        gid: 1000,
        groups: Vec::new(),
        root: false,
        confinement: None,
        expires: None,
        is_disabled: false,
    }
}
fn authority(number: u8) -> CertificateAuthority {
    CertificateAuthority { certificate: vec![number], key: PrivateKey(vec![number]) }
}
fn link() -> ShareLink {
    ShareLink {
        secret: SECRET,
        user: "ann".to_owned(),
        key: "k".to_owned(),
        file: FILE,
        path: path("/a/b/f"),
        directories: [1, 2, 3].map(EntryId::from_raw).into(),
        created_at: UnixMs::from_raw(1),
        expires_at: UnixMs::from_raw(100_000),
    }
}
pub(super) fn golden_commands() -> [Command; 2] {
    [Command::AddShareLink { link: link(), token: 300 }, Command::EndShareLink { secret: SECRET }]
}

fn apply(world: &mut World, command: Command) -> Result<(), Rejected> {
    world.apply(&Proposal::internal(UnixMs::from_raw(world.now), command)).reply.map(drop)
}
fn change_access(world: &mut World, change: AccessChange) {
    apply(world, Command::ChangeAccess { change }).unwrap();
}
fn add_ann(world: &mut World) {
    let (pass_root, servers) = (SecretBytes(vec![1]), Vec::new());
    change_access(
        world,
        AccessChange::Prepare { authority: authority(1), pass_root, is_closed: true, servers },
    );
    change_access(world, AccessChange::PutUser { user: ann(), token: Fingerprint([1; 32]), replace: false });
}
fn command_to_add(world: &World, link: ShareLink) -> Command {
    Command::AddShareLink { link, token: access::user(&world.memory, "ann").unwrap().unwrap().user.id }
}
fn add(world: &mut World, link: ShareLink) -> Result<(), Rejected> {
    apply(world, command_to_add(world, link))
}
fn has_link(world: &World) -> bool {
    share_links::find(&world.memory, SECRET).unwrap().is_some()
}

/// Ann, and the finished file `/a/b/f` with one chunk and the second name `/other`.
fn with_file() -> World {
    let mut world = world_at_cluster_version(LEVEL.into());
    world.run_lines("mkdir -p /a/b; create /a/b/f; link /a/b/f /other; add e4 0 1 1; confirm c1 v1 9");
    world.run_lines("note c1 v1/1 5; revoke c1 v1 1 1 1; confirm c1 v2 0; finish c1 v2/0 5");
    add_ann(&mut world);
    world
}
fn with_link() -> World {
    let mut world = with_file();
    add(&mut world, link()).unwrap();
    world
}

#[test]
fn link_ends_for_good_with_its_path_or_content() {
    for lines in [
        "mv /a/b/f /a/b/g; mv /a/b/g /a/b/f",
        "mv /a /c; mv /c /a",
        "rm /a/b/f; link /other /a/b/f",
        "rm -r /a; undelete e2 /a",
        "create /new; mv -f /new /a/b/f",
        "expect e4 0 c1",
        "add e4 1 1 1",
        "truncate e4 0",
        "move /other /third length=3",
    ] {
        let mut world = with_link();
        world.run_lines(lines);
        assert!(!has_link(&world), "guard link_serves_new_content: {lines}");
        assert_eq!(world.memory.scan(Table::System, &[0x4d], &[0x50], 1), [], "{lines}");
    }
}

#[test]
fn link_outlives_other_changes() {
    let mut world = with_link();
    world.run_lines(
        "mv /other /third; rm /third; create /a/b/g; rm /a/b/g; change /a/b/f mode=600 modified=5",
    );
    world.run_lines(
        "xattr /a/b/f user.a 1; snapshot /a /copy; rm -r /copy; revoke c1 v2 1,2 1 1; confirm c1 v3 0",
    );
    change_access(&mut world, AccessChange::RenewUser { name: "ann".to_owned(), expires: None });
    assert!(has_link(&world));
}

#[test]
fn link_ends_with_its_user_and_with_the_clusters_keys() {
    let name = || "ann".to_owned();
    let changes = [
        AccessChange::RemoveUser { name: name() },
        AccessChange::SetDisabled { name: name(), is_disabled: true },
        AccessChange::PutUser { user: ann(), token: Fingerprint([2; 32]), replace: true },
        AccessChange::SetShareLinks { is_on: false },
        AccessChange::DropOldAuthority { pass_root: SecretBytes(vec![2]) },
    ];
    let others = [Command::EndShareLink { secret: SECRET }, Command::BeginIncarnation { former: Vec::new() }];
    for command in changes.map(|change| Command::ChangeAccess { change }).into_iter().chain(others) {
        let mut world = with_link();
        change_access(&mut world, AccessChange::AddAuthority { authority: authority(2) });
        assert!(has_link(&world));
        apply(&mut world, command.clone()).unwrap();
        assert!(!has_link(&world), "{command}");
    }
}

#[test]
fn link_needs_a_readable_file_without_a_writer() {
    for lines in ["change /a/b/f mode=640", "change /a mode=750", "grant c1 v2 1 1 1", "mv /a/b /a/c"] {
        let mut world = with_file();
        world.run_lines(lines);
        add(&mut world, link()).expect_err(lines);
    }
    let mut world = with_file();
    change_access(&mut world, AccessChange::SetShareLinks { is_on: false });
    assert_eq!(add(&mut world, link()), Err(AccessRefusal::LinksAreOff {}.into()));
    change_access(&mut world, AccessChange::SetShareLinks { is_on: true });
    add(&mut world, link()).unwrap();
}

#[test]
fn user_has_a_limited_number_of_links_until_they_expire() {
    let mut world = with_file();
    let numbered = |number: usize| ShareLink { secret: Fingerprint::of(&number.to_be_bytes()), ..link() };
    for number in 0..LINKS_OF_USER_MAX {
        // `World::apply` would check all links each time.
        let proposal = Proposal::internal(UnixMs::default(), command_to_add(&world, numbered(number)));
        let outcome = crate::apply(&world.memory, gfs_proto::id::LogIndex::from_raw(world.index), &proposal);
        world.memory.write(outcome.writes);
    }
    assert_eq!(add(&mut world, link()), Err(AccessRefusal::TooManyLinks {}.into()));
    world.now = link().expires_at.raw();
    add(&mut world, ShareLink { expires_at: UnixMs::from_raw(200_000), ..link() }).unwrap();
    assert_eq!(share_links::count(&world.memory), Ok(1));
}

/// What a download gets: the file at the link's path, its length and its chunks. `None` if a client may write one of them.
fn content(state: &MemoryState, link: &ShareLink) -> Option<String> {
    let file = path_walk::look_up(state, &Address::from(&link.path)).ok()?;
    let chunks = read::file_chunks(state, file.id, ChunkIndex::default(), usize::MAX).ok()?;
    let can_change = !watched_chunks_of(state, file.id).ok()?.is_empty();
    let handles: Vec<_> = chunks.iter().map(|(_, chunk)| chunk.handle).collect();
    (!can_change).then(|| format!("{} {:?} {handles:?}", file.id, file.length()))
}

#[test]
fn no_random_command_changes_what_a_link_serves() {
    let (mut made, mut ended) = (0, 0);
    for seed in 0..300 {
        let mut world = world_at_cluster_version(LEVEL.into());
        add_ann(&mut world);
        let bytes = bytes_of_seed(seed);
        let (mut dice, mut generator) = (Dice::new(&bytes), Generator::new(Scope::AllCommands, small_tree()));
        let mut shared = BTreeMap::new();
        while let Some(proposal) = generator.next_proposal(&mut dice, &world.memory) {
            world.apply(&proposal);
            let (now, before) = (read::clock(&world.memory).unwrap(), std::mem::take(&mut shared));
            for link in share_links::page(&world.memory, None, usize::MAX).unwrap() {
                if link.expires_at > now && share_links::has_file(&world.memory, &link).unwrap() {
                    let served = content(&world.memory, &link);
                    let first = before.get(&link.secret).cloned().or_else(|| served.clone());
                    assert!(
                        served.is_some() && served == first,
                        "seed {seed}: {proposal}: {first:?} is {served:?}"
                    );
                    shared.insert(link.secret, served.unwrap());
                }
            }
            made += shared.len().saturating_sub(before.len());
            ended += before.len().saturating_sub(shared.len());
        }
    }
    assert!(made > 100 && ended > 50, "only {made} links were made, and {ended} have ended");
}

#[test]
fn rows_of_links_keep_their_golden_bytes() {
    let mut world = with_link();
    let rows = |world: &World| -> String {
        let rows = world.memory.scan(Table::System, &[0x4d], &[0x50], usize::MAX);
        rows.iter()
            .map(|(key, row)| format!("{} {}", hex(key), hex(row)).trim_end().to_owned() + "\n")
            .collect()
    };
    let with_one = rows(&world);
    change_access(&mut world, AccessChange::SetShareLinks { is_on: false });
    expect![[r#"
        4d 0101a08d06
        4e0707070707070707070707070707070707070707070707070707070707070707 01070707070707070707070707070707070707070707070707070707070707070703616e6e016b04062f612f622f660301020301a08d06
        4f01000000000000000161000707070707070707070707070707070707070707070707070707070707070707
        4f01000000000000000262000707070707070707070707070707070707070707070707070707070707070707
        4f01000000000000000366000707070707070707070707070707070707070707070707070707070707070707
        4f0200000000000000040707070707070707070707070707070707070707070707070707070707070707
        4f03616e6e000707070707070707070707070707070707070707070707070707070707070707
        4f0400000000000186a00707070707070707070707070707070707070707070707070707070707070707
        4d01 0101
    "#]].assert_eq(&(with_one + &rows(&world)));
}
