//! Which files become old versions, who sees them, and what they cost.

use std::cell::Cell;

use gfs_proto::id::{LogIndex, ServerId};

use super::*;
use crate::lookup::path_permissions;
use crate::schema::format;
use crate::tests::Counting;
use crate::tests::script::path;
use crate::{Table, View, apply};

fn user(uid: u32) -> Actor {
    crate::tests::user_sessions::user(uid, &[])
}

#[test]
fn versions_and_lock_fields_wait_for_their_cluster_version() {
    let mut world = world_at_cluster_version(12);
    world.run_lines("mkdir /v");
    let held = Changes { legal_hold: Some(true), ..Changes::default() };
    for command in golden::commands().into_iter().chain([publish("/v/f", held)]) {
        assert_eq!(world.propose_own(command), Err(Rejected::TooEarly {}));
    }
}

#[test]
fn rename_over_a_file_makes_one_version_and_uploads_none() {
    let mut world = World::with_versions();
    let first = world.put("/v/f");
    world.run_lines(
        "create /v/f.tmp
         mv -f /v/f.tmp /v/f
         create /v/.gfs-put-0123456789abcdef
         remove --forever /v/.gfs-put-0123456789abcdef
         make -p file /v/.gfs-uploads/u/part
         remove -r --forever /v/.gfs-uploads",
    );
    assert_eq!(world.all_file_versions("/v"), [format!("f {first}")]);
    world.put("/v/.gfs-x");
    world.assert_refuses("remove --forever /v/.gfs-x", VersionRule::Forever);
}

#[test]
fn old_versions_outlast_the_trash_and_go_with_their_top() {
    let mut world = World::with_versions();
    let rows = |world: &World| world.memory.scan(Table::Entry, &[], &[0xff; 9], usize::MAX).len();
    world.run_lines("mkdir /v/d; create /v/d/f; add e4 0 1 1; confirm c1 v1 9");
    world.assert_refuses("rm -r /v/d", VersionRule::WholeTree);
    world.run_lines("rm /v/d/f; finish c1 v1/1 700; rm /v/d; now 5000; collect 100");
    assert_eq!((world.all_file_versions("/v/d").len(), world.trash_paths().len()), (2, 0));
    assert_eq!(read::directory_sums(&world.memory, EntryId::ROOT).unwrap().version_bytes, 700);
    assert!(world.line("rm /v").contains("not empty"));
    assert_eq!(rule(world.propose_own(set_versions("/v", Versioning::Off))), Some(VersionRule::HasVersions));
    world.run_lines("rm -r /v; undelete e2 /w");
    assert_eq!(world.all_file_versions("/w").len(), 2);
    world.run_lines("rm -r /w; now 9000; collect 1; collect 1; collect 100");
    assert_eq!(
        (rows(&world), world.line("counters").as_str()),
        (1, "0 files, 1 directories, 0 chunks, 0 sessions")
    );
}

#[test]
fn directories_with_versions_are_never_nested() {
    let mut world = World::with_versions();
    world.run_lines("mkdir -p /a/w; mkdir /v/d");
    world.propose_own(set_versions("/a/w", Versioning::On)).unwrap();
    for (path, refused) in
        [("/a", VersionRule::Nested), ("/v/d", VersionRule::Nested), ("/", VersionRule::Border)]
    {
        assert_eq!(rule(world.propose_own(set_versions(path, Versioning::On))), Some(refused), "{path}");
    }
    world.assert_refuses("mv /a /v/a", VersionRule::Nested);
    world.run_lines("snapshot /a /v/copy; rm -r /a");
    world.assert_refuses("undelete e3 /v/a", VersionRule::Nested);
}

#[test]
fn old_versions_count_for_the_quota() {
    let mut world = World::with_versions();
    world.run_lines("change /v entries=2");
    let first = world.put("/v/f");
    world.put("/v/f");
    assert!(matches!(
        world.propose_own(publish("/v/f", Changes::default())),
        Err(Rejected::OverQuota { .. })
    ));
    assert!(matches!(
        world.propose_own(Command::MarkDeleted { at: at("/v/g") }),
        Err(Rejected::OverQuota { .. })
    ));
    world.propose_own(remove_version("/v/f", VersionId::File(first))).unwrap();
    world.put("/v/f");
}

#[test]
fn hold_does_not_make_an_old_version_writable() {
    let mut world = World::with_versions();
    let file = world.put("/v/f");
    world.run_lines("rm /v/f; open 1");
    world.run_lines(&format!("hold {file} k{}", world.index));
    assert!(world.line(&format!("add {file} 0 1 1")).contains("not found"));
}

#[test]
fn versions_of_a_private_directory_stay_private() {
    let mut world = World::with_versions();
    let (alice, bob) = (user(1000), user(1001));
    world.run_lines("make directory /v/p mode=700 owner=1000; mkdir /v/q");
    let (private, public) = (world.put("/v/p/f"), world.put("/v/q/f"));
    world.put("/v/p/f");
    world.put("/v/q/f");
    let seen = |world: &World, actor: &Actor| {
        let view = Overlay::new(&world.memory).acting_for(Some(actor));
        let folders =
            world.file_versions(Some(actor), "/v", &Selection { delimiter: "/", ..Selection::default() });
        let by_id = [private, public].map(|id| path_permissions::entry_by_id(&view, id).is_ok());
        (folders.join(" "), by_id)
    };
    let (all, only_public) = (("p/ q/".to_owned(), [true, true]), ("q/".to_owned(), [false, true]));
    assert_eq!((seen(&world, &alice), seen(&world, &bob)), (all.clone(), only_public.clone()));
    world.run_lines("rm /v/p/f; rm /v/p; now 5000; collect 100; make directory /v/p mode=777");
    assert_eq!((seen(&world, &alice), seen(&world, &bob)), (all, only_public));
    let restore = Command::RestoreVersion { at: at("/v/p/f"), version: Some(VersionId::File(private)) };
    assert_eq!(rule(world.propose_as(&bob, restore.clone())), Some(VersionRule::NoSuchVersion));
    world.propose_own(restore).unwrap();
    assert_eq!(world.entry_at("/v/p/f").unwrap().mode(), 0o600);
    world.run_lines("make directory /v/z mode=700; mv /v/q /v/z/q");
    assert_eq!(seen(&world, &bob).1, [true, false]);
}

#[test]
fn public_list_hides_removed_private_files() {
    let mut world = World::with_versions();
    world.run_lines(
        "make directory /v/closed mode=750
         make directory /v/unlisted mode=711
         mkdir /v/open",
    );
    for key in ["closed/f", "unlisted/f", "open/private", "private", "public"] {
        let (path, mode) = (format!("/v/{key}"), Some(if key.ends_with("private") { 0o640 } else { 0o644 }));
        world.propose_own(publish(&path, Changes { mode, ..Changes::default() })).unwrap();
        world.run_lines(&format!("rm {path}"));
    }
    world.run_lines("rm /v/closed; now 5000; collect 100");
    // Only markers are left of one key, and clients repeat deletions.
    world.propose_own(remove_version("/v/private", VersionId::File(EntryId::from_raw(9)))).unwrap();
    for path in ["/v/closed/f", "/v/private"] {
        world.propose_own(Command::MarkDeleted { at: at(path) }).unwrap();
    }
    let keys = |selection: Selection<'_>| {
        let lines = world.file_versions(None, "/v", &selection);
        lines.iter().map(|line| line.split(' ').next().unwrap().to_owned()).collect::<Vec<_>>()
    };
    let public = Selection { only_public: true, ..Selection::default() };
    assert_eq!(keys(Selection::default()).len(), 11);
    assert_eq!(keys(public), ["public", "public"]);
    assert_eq!(keys(Selection { delimiter: "/", ..public }), ["public", "public"]);
    assert_eq!(keys(Selection { prefix: "unlisted/f", is_one_key: true, ..public }).len(), 2);
}

#[test]
fn commands_beside_versions_read_and_write_as_without_them() {
    let costs = |has_versions: bool| {
        let mut world = world_at_cluster_version(if has_versions { VERSIONS_LEVEL.into() } else { 12 });
        world.run_lines("now 1; mkdir -p /a/b; mkdir /v; create /a/b/f; create /a/b/g");
        assert_eq!(world.propose_own(set_versions("/v", Versioning::On)).is_ok(), has_versions);
        let (file, server) = (world.entry_at("/a/b/f").unwrap().id, ServerId::from_raw(1));
        let commands = [
            Command::Create { path: path("/a/b/h"), replication: 0 },
            publish("/a/b/f", Changes::default()),
            Command::AddChunk { file, expected_count: 0, members: vec![server], primary: server },
            Command::Rename { source: path("/a/b/f"), target: path("/a/b/g"), replace: true },
            Command::Delete { path: path("/a/b/f"), recursive: false },
        ];
        commands.map(|command| {
            let view = Counting { base: &world.memory, rows: Cell::new(0) };
            let outcome =
                apply(&view, LogIndex::from_raw(99), &Proposal::internal(UnixMs::from_raw(2), command));
            outcome.reply.unwrap();
            let rows = view.rows.get();
            let mut state = world.memory.clone();
            state.write(outcome.writes);
            // The totals of the root count `/v`.
            let stored =
                state.scan(Table::Entry, &format::entry_key(EntryId::from_raw(2)), &[0xff; 9], usize::MAX);
            (rows, stored.into_iter().filter(|(key, _)| key[7] != 4).collect::<Vec<_>>())
        })
    };
    assert_eq!(costs(true), costs(false));
}

#[test]
fn restore_makes_missing_directories_as_they_were() {
    let mut world = World::with_versions();
    world.run_lines("make directory /v/p mode=750 owner=7 group=8");
    let file = world.put("/v/p/f");
    world.run_lines("rm /v/p/f; rm /v/p; now 5000; collect 100");
    world.propose_own(Command::RestoreVersion { at: at("/v/p/f"), version: None }).unwrap();
    let directory = world.entry_at("/v/p").unwrap();
    assert_eq!((directory.mode(), directory.more.owner, directory.more.group), (0o750, Some(7), Some(8)));
    assert_eq!(world.entry_at("/v/p/f").map(|entry| (entry.id, entry.mode())), Some((file, 0o644)));
}

#[test]
fn only_the_owner_of_the_top_gives_up_versions() {
    let mut world = World::with_versions();
    world.run_lines("change /v owner=1000");
    let file = VersionId::File(world.put("/v/f"));
    for command in [remove_version("/v/f", file), set_versions("/v", Versioning::Suspended)] {
        assert!(matches!(world.propose_as(&user(1001), command.clone()), Err(Rejected::Denied { .. })));
        world.propose_as(&user(1000), command).unwrap();
    }
    assert_eq!(world.trash_paths(), ["/v/f"]);
}

/// Adds markers without checking the invariants, which takes long in a large state.
fn add_markers(world: &mut World, paths: impl Iterator<Item = String>) {
    for path in paths {
        world.index += 1;
        let proposal =
            Proposal::internal(UnixMs::from_raw(world.now), Command::MarkDeleted { at: at(&path) });
        let outcome = apply(&world.memory, LogIndex::from_raw(world.index), &proposal);
        outcome.reply.unwrap();
        world.memory.write(outcome.writes);
    }
}

#[test]
fn page_reads_as_many_rows_whatever_the_number_of_versions() {
    let rows_read = |count: u32| {
        let mut world = World::with_versions();
        add_markers(
            &mut world,
            (0..count).flat_map(|number| [format!("/v/d{}/{number}", number % 5), "/v/hot".to_owned()]),
        );
        let middle = Some(VersionId::Marker(world.index - u64::from(count)));
        let page = Selection { limit: 100, ..Selection::default() };
        let selections = [
            page,
            Selection { prefix: "d3/", ..page },
            Selection { delimiter: "/", ..page },
            Selection { after_key: "hot", after_version: middle, ..page },
        ];
        selections.map(|selection| {
            let view = Counting { base: &world.memory, rows: Cell::new(0) };
            assert!(file_version_list::list(&view, &at("/v"), &selection).unwrap().more);
            view.rows.get()
        })
    };
    let few = rows_read(1000);
    assert_eq!(rows_read(20_000), few);
    assert!(few.iter().all(|rows| *rows < 150), "{few:?}");
}

#[test]
fn list_passes_many_private_versions_without_naming_them() {
    let mut world = World::with_versions();
    world.run_lines("make directory /v/p mode=700");
    add_markers(&mut world, (0..5000).map(|number| format!("/v/p/{number}")).chain(["/v/q".to_owned()]));
    let bob = user(1001);
    let view = Overlay::new(&world.memory).acting_for(Some(&bob));
    let first = file_version_list::list(&view, &at("/v"), &Selection::default()).unwrap();
    assert!(first.file_versions.is_empty() && first.more);
    let rest =
        world.file_versions(Some(&bob), "/v", &Selection { skip_to: first.skip_to, ..Selection::default() });
    assert_eq!(rest, [format!("q d{}", world.index)]);
}
