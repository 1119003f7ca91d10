//! Tests of the list of deleted entries that can be restored.

use gfs_proto::id::{EntryId, LogIndex};
use gfs_proto::time::UnixMs;

use crate::lookup::read::{PAGE_ROWS_MAX, count_restorable, restorable_entries};
use crate::lookup::small_trees;
use crate::tests::script::{Counting, TRASH_MS, World, path};
use crate::{Command, Proposal, apply};

/// Reads all pages of at most `limit` entries. Returns the path and id of each entry, and the number of
/// pages.
fn all(world: &World, now: u64, below: &str, limit: usize) -> (Vec<String>, usize) {
    let (mut found, mut pages, mut after) = (Vec::new(), 0, None);
    loop {
        let page =
            restorable_entries(&world.memory, UnixMs::from_raw(now), &path(below), after, limit).unwrap();
        pages += 1;
        assert!(page.items.len() <= limit.max(1));
        for (trashed, entry) in &page.items {
            assert_eq!(
                (entry.id, trashed.collect_at.raw() - trashed.deleted_at.raw()),
                (trashed.entry, TRASH_MS)
            );
            found.push(format!("{} {}", trashed.path, trashed.entry));
        }
        after = page.next;
        if after.is_none() {
            let counted = count_restorable(&world.memory, UnixMs::from_raw(now), PAGE_ROWS_MAX).unwrap();
            assert!(below != "/" || counted == (found.len() as u64, false), "{counted:?}: {found:?}");
            return (found, pages);
        }
    }
}

#[test]
fn deletions_below_a_path_are_listed_in_pages() {
    let mut world = World::with_servers();
    for (now, line) in [
        (10, "mkdir /a"),
        (10, "mkdir /ab"),
        (10, "create /a/x"),
        (10, "create /ab/x"),
        (11, "rm /a/x"),
        (12, "create /a/x"),
        (13, "rm /a/x"),
        (14, "rm /ab/x"),
        (15, "create /a/y"),
        (16, "rm -r /a"),
    ] {
        world.now = now;
        world.line(line);
    }
    let everything = ["/a/x e4", "/a/x e6", "/ab/x e5", "/a e2"];
    assert_eq!(all(&world, 20, "/", 100), (everything.map(str::to_owned).to_vec(), 1));
    for limit in 1..4 {
        let (found, pages) = all(&world, 20, "/", limit);
        assert_eq!(
            (found, pages),
            (everything.map(str::to_owned).to_vec(), 4_usize.div_ceil(limit)),
            "{limit}"
        );
    }
    assert_eq!(all(&world, 20, "/a", 2).0, ["/a/x e4", "/a/x e6", "/a e2"], "/ab is another name");
    assert_eq!(all(&world, 20, "/a/x", 1).0, ["/a/x e4", "/a/x e6"]);
    assert!(all(&world, 20, "/a/y", 1).0.is_empty(), "/a/y was deleted with its directory");
    // An entry that has expired, by the client's clock or the state's, is not listed.
    assert_eq!(all(&world, 12 + TRASH_MS, "/", 9).0, ["/a/x e6", "/ab/x e5", "/a e2"]);
    world.now = 14 + TRASH_MS;
    world.line("mkdir /later");
    assert_eq!(all(&world, 0, "/", 9).0, ["/a e2"]);
}

#[test]
fn trash_list_omits_unfinished_deletes_and_snapshots() {
    let mut world = World::with_servers();
    for line in ["open 1", "mkdir /a", "create /a/x", "create /a/y", "create /z", "mkdir /s", "create /s/x"] {
        world.line(line);
    }
    for line in ["rm -r /a", "rm /z", "expedite e2", "collect 2"] {
        world.line(line);
    }
    assert_eq!(world.line("begin /s /t 6:1"), "done");
    // Besides /z, the trash has the entries of /a, which is being collected, and the unfinished snapshot of
    // /s. These have no path.
    assert!(world.line("trash").matches(" until ").count() > 2, "{}", world.line("trash"));
    assert_eq!(all(&world, 0, "/", 9).0, ["/z e5"]);
}

#[test]
fn trash_page_reads_a_bounded_number_of_rows() {
    let mut world = World::with_servers();
    let commands = (0..=PAGE_ROWS_MAX).flat_map(|number| {
        let at = path(&format!("/f{number}"));
        [Command::Create { path: at.clone(), replication: 0 }, Command::Delete { path: at, recursive: false }]
    });
    // Don't use `World::apply`: checking the whole state after each command would take too long.
    for (index, command) in (10..).zip(commands) {
        let proposal = Proposal::internal(UnixMs::from_raw(1), command);
        world.memory.write(apply(&world.memory, LogIndex::from_raw(index), &proposal).writes);
    }
    let last = format!("/f{PAGE_ROWS_MAX}");
    let page = restorable_entries(&world.memory, UnixMs::from_raw(0), &path(&last), None, 5).unwrap();
    assert!(page.items.is_empty() && page.next.is_some());
    let id = EntryId::from_raw(PAGE_ROWS_MAX as u64 + 2);
    assert_eq!(all(&world, 0, &last, 5), (vec![format!("{last} {id}")], 2));
    // A page that fills early reads little more than a record and an entry for each item.
    let view = Counting { base: &world.memory, rows: Default::default() };
    let page = restorable_entries(&view, UnixMs::from_raw(0), &path("/"), None, 1000).unwrap();
    assert!(page.items.iter().map(|(_, entry)| entry.id.raw()).eq(2..1002));
    assert!(view.rows.get() < 2500, "{} rows", view.rows.get());
}

#[test]
fn one_path_and_one_small_directory_are_found_without_reading_the_others() {
    let mut world = World::with_attributes();
    world.run_lines(
        "level 17; mkdir /small; create /small/kept; create /small/gone; rm /small/gone; mkdir /many",
    );
    (0..100).for_each(|number| world.run_lines(&format!("create /many/{number}; rm /many/{number}")));
    let view = Counting { base: &world.memory, rows: Default::default() };
    let page = restorable_entries(&view, UnixMs::default(), &path("/many/7"), None, 9).unwrap();
    assert_eq!(page.items.iter().map(|(trashed, _)| &trashed.path).collect::<Vec<_>>(), ["/many/7"]);
    let files = small_trees::files_ever_below(&view, EntryId::from_raw(2)).unwrap();
    assert_eq!(files, Some([3, 4].map(EntryId::from_raw).into()));
    assert!(view.rows.get() < 50, "{} rows", view.rows.get());
}
