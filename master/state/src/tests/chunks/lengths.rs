//! Scripts about the lengths and times of files that are written, copied and truncated.

use expect_test::expect;
use gfs_proto::id::{ChunkHandle, ChunkVersion, EntryId};
use gfs_proto::time::UnixMs;

use crate::schema::command::{LATE_REPORTS_LEVEL, PRECONDITIONS_LEVEL};
use crate::tests::{World, check_at_cluster_version_2};
use crate::{Command, Proposal, Rejected};

#[test]
fn each_change_updates_times_and_change_counter() {
    check_at_cluster_version_2(
        "now 10
         mkdir /a
         now 20
         make file /a/f
         look /a
         now 30
         change /a/f mode=4755 owner=7 modified=5000000
         look /a/f
         add e3 0 1 1
         look /a/f
         confirm c1 v1 99
         now 40
         change /a/f modified=7000000
         note c1 v1/0 0
         look /a/f
         now 50
         note c1 v1/2 100
         look /a/f
         now 60
         note c1 v1/2 100
         note c1 v1/1 50
         look /a/f
         move /a/f /a/g length=100 modified=now
         look /a/g
         look /a
         note c1 v1/3 200
         look /a/g",
        expect![[r#"
            now 10
            mkdir /a                         -> directory e2
            now 20
            make file /a/f                   -> file e3 *3 0 chunks
            look /a                          -> directory e2 "a" 0 bytes, 755, 2 links, times (20, 20), change 9
            now 30
            change /a/f mode=4755 owner=7 modified=5000000 -> file e3 *3 0 chunks
            look /a/f                        -> file e3 *3 0 chunks "f" 0 bytes, 4755, 1 links, times (5, 30), change 10
            add e3 0 1 1                     -> added c1 at #0
            look /a/f                        -> file e3 *3 1 chunks "f" 0 bytes, 4755, 1 links, times (30, 30), change 11
            confirm c1 v1 99                 -> confirmed v1
            now 40
            change /a/f modified=7000000     -> file e3 *3 1 chunks
            note c1 v1/0 0                   -> done
            look /a/f                        -> file e3 *3 1 chunks "f" 0 bytes, 4755, 1 links, times (7, 40), change 13
            now 50
            note c1 v1/2 100                 -> done
            look /a/f                        -> file e3 *3 1 chunks "f" 100 bytes, 4755, 1 links, times (50, 50), change 15
            now 60
            note c1 v1/2 100                 -> done
            note c1 v1/1 50                  -> done
            look /a/f                        -> file e3 *3 1 chunks "f" 100 bytes, 4755, 1 links, times (50, 50), change 15
            move /a/f /a/g length=100 modified=now -> file e3 *3 1 chunks
            look /a/g                        -> file e3 *3 1 chunks "g" 100 bytes, 4755, 1 links, times (60, 60), change 18
            look /a                          -> directory e2 "a" 0 bytes, 755, 2 links, times (60, 60), change 18
            note c1 v1/3 200                 -> done
            look /a/g                        -> file e3 *3 1 chunks "g" 100 bytes, 4755, 1 links, times (60, 60), change 18
        "#]],
    );
}

#[test]
fn lengths_are_known_after_the_lease_has_ended() {
    check_at_cluster_version_2(
        "make file /f
         add e2 0 1 1
         inexact
         confirm c1 v1 100
         finish c1 v1/3 70
         inexact
         look /f
         now 100
         finish c1 v1/4 80
         inexact
         look /f
         expect e2 0 c1
         expect e2 1 c1
         inexact
         add e2 1 1 1
         confirm c2 v1 200
         look /f
         note c2 v1/1 5
         look /f
         revoke c2 v1 1 1 1
         confirm c2 v2 0 from v1/1
         look /f
         finish c2 v2/0 5
         look /f
         inexact",
        expect![[r#"
            make file /f                     -> file e2 *3 0 chunks
            add e2 0 1 1                     -> added c1 at #0
            inexact                          -> [c1]
            confirm c1 v1 100                -> confirmed v1
            finish c1 v1/3 70                -> done
            inexact                          -> [c1]
            look /f                          -> file e2 *3 1 chunks "f" 70 bytes, 644, 1 links, times (0, 0), change 11
            now 100
            finish c1 v1/4 80                -> done
            inexact                          -> []
            look /f                          -> file e2 *3 1 chunks "f" 80 bytes, 644, 1 links, times (100, 100), change 12
            expect e2 0 c1                   -> done
            expect e2 1 c1                   -> rejected: c1: no such chunk here
            inexact                          -> [c1]
            add e2 1 1 1                     -> added c2 at #1
            confirm c2 v1 200                -> confirmed v1
            look /f                          -> file e2 *3 2 chunks "f" 80 bytes, 644, 1 links, times (100, 100), change 15
            note c2 v1/1 5                   -> done
            look /f                          -> file e2 *3 2 chunks "f" 67108869 bytes, 644, 1 links, times (100, 100), change 17
            revoke c2 v1 1 1 1               -> prepared v2
            confirm c2 v2 0 from v1/1        -> confirmed v2
            look /f                          -> file e2 *3 2 chunks "f" 67108869 bytes, 644, 1 links, times (100, 100), change 17
            finish c2 v2/0 5                 -> done
            look /f                          -> file e2 *3 2 chunks "f" 67108869 bytes, 644, 1 links, times (100, 100), change 17
            inexact                          -> [c1]
        "#]],
    );
}

#[test]
fn copy_gets_its_length_when_a_replica_reports_it() {
    check_at_cluster_version_2(
        "make file /f
         add e2 0 1 1
         add e2 1 1 1
         confirm c1 v1 100
         confirm c2 v1 100
         note c1 v1/1 70
         revoke c1 v1 1 1 1
         confirm c1 v2 0
         revoke c2 v1 1 1 1
         confirm c2 v2 0
         snapshot /f /s
         look /s
         finish c2 v2/0 0
         look /s
         inexact
         finish c1 v2/0 70
         look /s
         sums /
         inexact",
        expect![[r#"
            make file /f                     -> file e2 *3 0 chunks
            add e2 0 1 1                     -> added c1 at #0
            add e2 1 1 1                     -> added c2 at #1
            confirm c1 v1 100                -> confirmed v1
            confirm c2 v1 100                -> confirmed v1
            note c1 v1/1 70                  -> done
            revoke c1 v1 1 1 1               -> prepared v2
            confirm c1 v2 0                  -> confirmed v2
            revoke c2 v1 1 1 1               -> prepared v2
            confirm c2 v2 0                  -> confirmed v2
            snapshot /f /s                   -> file e3 *3 2 chunks
            look /s                          -> file e3 *3 2 chunks "s" ? bytes, 644, 1 links, times (0, 0), change 18
            finish c2 v2/0 0                 -> done
            look /s                          -> file e3 *3 2 chunks "s" ? bytes, 644, 1 links, times (0, 0), change 18
            inexact                          -> [c1]
            finish c1 v2/0 70                -> done
            look /s                          -> file e3 *3 2 chunks "s" 70 bytes, 644, 1 links, times (0, 0), change 20
            sums /                           -> 2 files, 0 directories, 140 bytes
            inexact                          -> []
        "#]],
    );
}

/// A world with `/s`, the snapshot of a file whose two chunks were written at version 1. Its length is unknown.
fn world_with_fresh_snapshot(level: u32) -> World {
    let mut world = World::with_attributes();
    world.line(&format!("level {level}"));
    world.run_lines(
        "make file /f
         add e2 0 1 1
         add e2 1 1 1
         confirm c1 v1 100
         confirm c2 v1 100
         revoke c1 v1 1 1 1
         confirm c1 v2 0
         revoke c2 v1 1 1 1
         confirm c2 v2 0
         snapshot /f /s",
    );
    world
}

#[test]
fn snapshot_ignores_a_heartbeat_from_before_it_was_made() {
    for (level, is_ignored) in [(LATE_REPORTS_LEVEL - 1, false), (LATE_REPORTS_LEVEL, true)] {
        let mut world = world_with_fresh_snapshot(level);
        let before = world.line("look /s");
        world.run_lines("now 50\nnote c2 v1/1 1");
        assert_eq!(world.line("look /s") == before, is_ignored);

        world.run_lines("finish c2 v2/0 2");
        let after = world.line("look /s");
        assert!(after.contains("67108866 bytes"), "{after}");
        assert_eq!(after.contains("times (0, 0)"), is_ignored, "{after}");
    }
}

#[test]
fn write_raises_the_change_counter_while_the_end_of_a_snapshot_is_searched() {
    for (level, is_noticed) in [(LATE_REPORTS_LEVEL - 1, false), (LATE_REPORTS_LEVEL, true)] {
        let mut world = world_with_fresh_snapshot(level);
        // c2 is reported as empty, so the masters look for the end of the file in c1, and forget the point of c1.
        world.run_lines(
            "expect e3 0 c1
             finish c2 v2/0 0
             expect e3 1 c2
             note c2 v2/1 5",
        );
        let before = world.line("look /s");
        world.run_lines("note c1 v2/1 70");
        assert_eq!(world.line("look /s") != before, is_noticed, "{before}");
    }
}

#[test]
fn truncation_replaces_the_last_chunk_by_a_copy() {
    check_at_cluster_version_2(
        "make file /f
         add e2 0 1 1
         add e2 1 1 1
         confirm c1 v1 100
         confirm c2 v1 100
         note c1 v1/1 67108864
         note c2 v1/1 100
         truncate e2 67108965
         truncate e2 67108964
         truncate e2 67108874
         reserve
         truncate e2 67108874 c2 v1 c3 1
         revoke c2 v1 1 1 1
         confirm c2 v2 0
         truncate e2 67108874 c2 v2 c3 1
         chunks e2
         look /f
         grant c3 v1 1 1 1
         truncate e2 67108864
         chunks e2
         trash
         truncate e2 0
         chunks e2
         look /f
         truncate e9 0
         now 100000
         collect 100
         counters",
        expect![[r#"
            make file /f                     -> file e2 *3 0 chunks
            add e2 0 1 1                     -> added c1 at #0
            add e2 1 1 1                     -> added c2 at #1
            confirm c1 v1 100                -> confirmed v1
            confirm c2 v1 100                -> confirmed v1
            note c1 v1/1 67108864            -> done
            note c2 v1/1 100                 -> done
            truncate e2 67108965             -> rejected: the length can't be 67108965: only writes make the file longer than 67108964 bytes
            truncate e2 67108964             -> file e2 *3 2 chunks
            truncate e2 67108874             -> rejected: bad grant: Copy
            reserve                          -> reserved c3
            truncate e2 67108874 c2 v1 c3 1  -> rejected: c2 may still be written
            revoke c2 v1 1 1 1               -> prepared v2
            confirm c2 v2 0                  -> confirmed v2
            truncate e2 67108874 c2 v2 c3 1  -> file e2 *3 2 chunks
            chunks e2                        -> c1 x1, c3 x1
            look /f                          -> file e2 *3 2 chunks "f" 67108874 bytes, 644, 1 links, times (0, 0), change 22
            grant c3 v1 1 1 1                -> rejected: c3 may still be written
            truncate e2 67108864             -> file e2 *3 1 chunks, removed chunks are in e3
            chunks e2                        -> c1 x1
            trash                            -> e3  until 60000;
            truncate e2 0                    -> file e2 *3 0 chunks, removed chunks are in e4
            chunks e2
            look /f                          -> file e2 *3 0 chunks "f" 0 bytes, 644, 1 links, times (0, 0), change 25
            truncate e9 0                    -> rejected: e9: not found
            now 100000
            collect 100                      -> collected in 4 steps
            counters                         -> 1 files, 1 directories, 0 chunks, 0 sessions
        "#]],
    );
}

#[test]
fn write_ends_what_gateways_know_about_the_content() {
    for (level, write, is_removed) in [
        (9, "note c1 v1/2 100", true),
        (9, "add e2 1 1 1", true),
        (9, "truncate e2 0", true),
        (9, "note c1 v1/1 100", false),
        (9, "change /f mode=600", false),
        (8, "note c1 v1/2 100", false),
    ] {
        let mut world = World::with_attributes();
        world.line(&format!("level {level}"));
        for line in ["make file /f", "add e2 0 1 1", "confirm c1 v1 0", "note c1 v1/1 100"] {
            world.line(line);
        }
        for name in ["", ".headers", ".parts", ".tags"] {
            world.line(&format!("xattr /f trusted.gfs.s3{name} x"));
        }
        world.line(write);
        let left = world.line("xattrs /f");
        assert!(left.contains("trusted.gfs.s3.tags"), "{left}");
        assert_eq!(
            left.matches("trusted.").count(),
            if is_removed { 1 } else { 4 },
            "{level} {write}: {left}"
        );
    }
}

#[test]
fn truncation_removes_no_chunk_that_is_not_frozen() {
    let empty_file = |world: &mut World, chunks: &[u64]| {
        let frozen =
            chunks.iter().map(|&raw| (ChunkHandle::from_raw(raw), ChunkVersion::from_raw(2))).collect();
        let command = Command::TruncateFrozen { file: EntryId::from_raw(2), length: 0, cut: None, frozen };
        world.apply(&Proposal::internal(UnixMs::default(), command)).reply
    };
    let mut world = World::with_attributes();
    world.run_lines(&format!("level {PRECONDITIONS_LEVEL}; make file /f; add e2 0 1 1; add e2 1 1 1"));
    world.run_lines("confirm c1 v1 100; confirm c2 v1 100; note c1 v1/1 67108864; note c2 v1/1 100");
    world.run_lines("revoke c2 v1 1 1 1");
    let before = world.line("look /f");
    assert_eq!(empty_file(&mut world, &[2]), Err(Rejected::StillWritable { handle: ChunkHandle::default() }));
    assert_eq!(world.line("look /f"), before);
    assert_eq!(world.line("chunks e2"), "c1 x1, c2 x1");

    world.run_lines("revoke c1 v1 1 1 1");
    empty_file(&mut world, &[1, 2]).unwrap();
    assert_eq!(world.line("chunks e2"), "");
}

#[test]
fn last_chunk_is_watched_once_its_lease_is_confirmed() {
    for (level, verb, watched) in [
        (PRECONDITIONS_LEVEL, "grant", "[c1]"),
        (PRECONDITIONS_LEVEL, "revoke", "[]"),
        (PRECONDITIONS_LEVEL - 1, "grant", "[]"),
    ] {
        let mut world = World::with_attributes();
        world.run_lines(&format!("level {level}; make file /f; add e2 0 1 1; confirm c1 v1 0"));
        world.run_lines(&format!("finish c1 v1/1 70; {verb} c1 v1 1 1 1"));
        assert_eq!(world.line("inexact"), "[]");
        world.run_lines("confirm c1 v2 100");
        assert_eq!(world.line("inexact"), watched, "version {level}, {verb}");
    }
}
