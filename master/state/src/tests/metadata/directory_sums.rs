//! Scripts about the attributes of cluster version 2: sums of directories, holds, quotas and inherited settings.

use std::cell::Cell;

use expect_test::expect;
use gfs_proto::id::LogIndex;
use gfs_proto::time::UnixMs;

use crate::tests::check_at_cluster_version_2;
use crate::tests::script::{Counting, World, path};
use crate::{Command, Proposal, apply};

#[test]
fn directories_count_the_entries_below_them() {
    check_at_cluster_version_2(
        "make -p directory /a/b/c
         make file /a/b/f
         make link:/a /a/b/c/l
         add e5 0 1 1
         note c1 v1/1 300
         sums /
         sums /a/b
         look /a
         mkdir /x
         move /a/b /x/y
         sums /
         sums /a
         sums /x
         look /a
         look /x
         remove -r /x/y
         sums /
         undelete e3 /z
         sums /
         confirm c1 v1 9
         revoke c1 v1 1 1 1
         confirm c1 v2 0 from v1/1
         finish c1 v2/0 300
         snapshot /z /s
         sums /
         sums /s",
        expect![[r#"
            make -p directory /a/b/c         -> directory e4
            make file /a/b/f                 -> file e5 *3 0 chunks
            make link:/a /a/b/c/l            -> link e6 to /a
            add e5 0 1 1                     -> added c1 at #0
            note c1 v1/1 300                 -> done
            sums /                           -> 2 files, 3 directories, 300 bytes
            sums /a/b                        -> 2 files, 1 directories, 300 bytes
            look /a                          -> directory e2 "a" 0 bytes, 755, 3 links, times (0, 0), change 8
            mkdir /x                         -> directory e7
            move /a/b /x/y                   -> directory e3
            sums /                           -> 2 files, 4 directories, 300 bytes
            sums /a                          -> 0 files, 0 directories, 0 bytes
            sums /x                          -> 2 files, 2 directories, 300 bytes
            look /a                          -> directory e2 "a" 0 bytes, 755, 2 links, times (0, 0), change 14
            look /x                          -> directory e7 "x" 0 bytes, 755, 3 links, times (0, 0), change 14
            remove -r /x/y                   -> e3 in the trash until 1000
            sums /                           -> 0 files, 2 directories, 0 bytes
            undelete e3 /z                   -> directory e3
            sums /                           -> 2 files, 4 directories, 300 bytes
            confirm c1 v1 9                  -> confirmed v1
            revoke c1 v1 1 1 1               -> prepared v2
            confirm c1 v2 0 from v1/1        -> confirmed v2
            finish c1 v2/0 300               -> done
            snapshot /z /s                   -> directory e8
            sums /                           -> 4 files, 6 directories, 600 bytes
            sums /s                          -> 2 files, 1 directories, 300 bytes
        "#]],
    );
}

#[test]
fn held_file_can_be_written_after_its_deletion() {
    check_at_cluster_version_2(
        "open 1
         make file /f
         hold e2 k9
         hold e2 k8
         remove /f
         look e2:/
         add e2 0 1 1
         change e2:/ mode=600
         now 300
         renew k8
         now 600
         renew k8
         now 900
         renew k8
         now 1200
         collect 100
         trash
         add e2 1 1 1
         unhold e2 k8
         add e2 2 1 1
         hold e2 k8
         hold e2 k8
         close k8
         hold e2 k8
         now 100000
         collect 100
         counters",
        expect![[r#"
            open 1                           -> session k8 until 400
            make file /f                     -> file e2 *3 0 chunks
            hold e2 k9                       -> rejected: session k9 has expired: open a new one
            hold e2 k8                       -> file e2 *3 0 chunks
            remove /f                        -> e2 in the trash until 1000
            look e2:/                        -> file e2 *3 0 chunks "" 0 bytes, 644, 0 links, times (0, 0), change 12
            add e2 0 1 1                     -> added c1 at #0
            change e2:/ mode=600             -> file e2 *3 1 chunks
            now 300
            renew k8                         -> renewed until 700
            now 600
            renew k8                         -> renewed until 1000
            now 900
            renew k8                         -> renewed until 1300
            now 1200
            collect 100                      -> collected in 1 steps
            trash                            -> e2 /f until 61200;
            add e2 1 1 1                     -> added c2 at #1
            unhold e2 k8                     -> done
            add e2 2 1 1                     -> rejected: e2: not found
            hold e2 k8                       -> file e2 *3 2 chunks
            hold e2 k8                       -> file e2 *3 2 chunks
            close k8                         -> 1 sessions expired
            hold e2 k8                       -> rejected: session k8 has expired: open a new one
            now 100000
            collect 100                      -> collected in 3 steps
            counters                         -> 0 files, 1 directories, 0 chunks, 0 sessions
        "#]],
    );
}

#[test]
fn quotas_limit_names_and_bytes() {
    check_at_cluster_version_2(
        "make directory /q entries=3 bytes=100
         make file /q/a
         make -p directory /q/b/c
         make file /q/d
         mkdir /q/d
         make file /e
         move /e /q/e
         link /q/a /q/f
         move /q/a /q/b/a
         remove /q/b/a
         move /e /q/e
         add e6 0 1 1
         confirm c1 v1 9
         note c1 v1/1 100
         add e6 1 1 1
         change /q bytes=0
         add e6 1 1 1
         change /q/e entries=5",
        expect![[r#"
            make directory /q entries=3 bytes=100 -> directory e2
            make file /q/a                   -> file e3 *3 0 chunks
            make -p directory /q/b/c         -> directory e5
            make file /q/d                   -> rejected: the quota of /q is reached: at most 3 files and directories
            mkdir /q/d                       -> rejected: the quota of /q is reached: at most 3 files and directories
            make file /e                     -> file e6 *3 0 chunks
            move /e /q/e                     -> rejected: the quota of /q is reached: at most 3 files and directories
            link /q/a /q/f                   -> rejected: the quota of /q is reached: at most 3 files and directories
            move /q/a /q/b/a                 -> file e3 *3 0 chunks
            remove /q/b/a                    -> e3 in the trash until 1000
            move /e /q/e                     -> file e6 *3 0 chunks
            add e6 0 1 1                     -> added c1 at #0
            confirm c1 v1 9                  -> confirmed v1
            note c1 v1/1 100                 -> done
            add e6 1 1 1                     -> rejected: the quota of /q is reached: at most 100 bytes
            change /q bytes=0                -> directory e2
            add e6 1 1 1                     -> added c2 at #1
            change /q/e entries=5            -> rejected: e6 is not a directory: only directories have quotas
        "#]],
    );
}

#[test]
fn files_inherit_replication_and_trash_time() {
    check_at_cluster_version_2(
        "make directory /a replication=2 trash=5
         make -p directory /a/b
         make file /a/b/f
         create /a/b/g
         create /a/b/h 1
         change /a/b replication=1
         create /a/b/i
         rm /a/b/i
         add e4 0 1 1
         change /a/b/f replication=4
         chunk c1
         goals 9
         change /a/b/f replication=0
         change /a/b/f replication=17
         change /a replication=0 trash=18446744073709551615
         rm /a/b/g
         remove --forever /a/b/h",
        expect![[r#"
            make directory /a replication=2 trash=5 -> directory e2
            make -p directory /a/b           -> directory e3
            make file /a/b/f                 -> file e4 *2 0 chunks
            create /a/b/g                    -> file e5 *2 0 chunks
            create /a/b/h 1                  -> file e6 *1 0 chunks
            change /a/b replication=1        -> directory e3
            create /a/b/i                    -> file e7 *1 0 chunks
            rm /a/b/i                        -> e7 in the trash until 5
            add e4 0 1 1                     -> added c1 at #0
            change /a/b/f replication=4      -> file e4 *4 1 chunks
            chunk c1                         -> c1 v1 confirmed v0 on [], pending fresh grant to [s1] base [s1] primary s1
            goals 9                          -> step done
            change /a/b/f replication=0      -> file e4 *1 1 chunks
            change /a/b/f replication=17     -> rejected: the number of replicas is too large: 17, the limit is 16
            change /a replication=0 trash=18446744073709551615 -> directory e2
            rm /a/b/g                        -> e5 in the trash until 1000
            remove --forever /a/b/h          -> e6 in the trash until 0
        "#]],
    );
}

#[test]
fn extended_attributes_have_limits() {
    let name = "n".repeat(256);
    let (script, value) = ("make file /f", "v".repeat(65536));
    let mut world = World::with_attributes();
    world.line(script);
    let mut answer = |line: &str| world.line(line);
    assert_eq!(answer("xattr /f user.a 1"), "file e2 *3 0 chunks");
    assert!(answer("xattr /f user.a 2 new").contains("exists already"));
    assert!(answer("xattr /f user.b 2 old").contains("no extended attribute"));
    assert!(answer("xattr /f user.b").contains("no extended attribute"));
    assert!(answer(&format!("xattr /f {name} 1")).contains("the limit is 255"));
    assert!(answer(&format!("xattr /f user.b {value}")).contains("the limit is 65536"));
    assert_eq!(answer("xattr /f user.a"), "file e2 *3 0 chunks");
    assert_eq!(answer(&format!("xattr /f user.b {value}")), "file e2 *3 0 chunks");
    assert_eq!(answer("xattr /f user.b 3"), "file e2 *3 0 chunks");
    for number in 0..255 {
        assert_eq!(answer(&format!("xattr /f {number} x")), "file e2 *3 0 chunks");
    }
    assert!(answer("xattr /f user.c 1").contains("the limit is 256"));
    assert_eq!(answer("snapshot /f /s"), "file e3 *3 0 chunks");
    assert_eq!(answer("xattrs /f"), answer("xattrs /s"));
}

#[test]
fn conditional_removal_needs_a_matching_entry() {
    check_at_cluster_version_2(
        "make file /f
         make directory /d
         remove e9 /f
         remove -d /f
         remove -f /d
         remove -d /none
         remove e2 /f
         remove -d /d
         remove /",
        expect![[r#"
            make file /f                     -> file e2 *3 0 chunks
            make directory /d                -> directory e3
            remove e9 /f                     -> rejected: e2 has changed, or is not the expected entry: look it up again
            remove -d /f                     -> rejected: /f: not a directory
            remove -f /d                     -> rejected: /d: is a directory
            remove -d /none                  -> rejected: /none: not found
            remove e2 /f                     -> e2 in the trash until 1000
            remove -d /d                     -> e3 in the trash until 1000
            remove /                         -> rejected: bad path "/": the root directory can't be used here
        "#]],
    );
}

#[test]
fn entries_from_before_version_2_are_counted_in_steps() {
    crate::tests::run(
        World::with_servers(),
        "make file /early
         mkdir -p /a/b
         create /a/b/f
         add e4 0 1 1
         create /a/g
         level 2
         sums /
         mkdir /a/new
         sums /a
         fill 2
         sums /a
         mv /a/b /c
         look /a
         sums /a
         fill 2
         fill 2
         sums /
         sums /a
         sums /c
         look /c/f
         look /a
         inexact
         finish c1 v0/0 50
         confirm c1 v1 0
         finish c1 v1/0 50
         look /c/f
         sums /",
        &expect![[r#"
            make file /early                 -> rejected: the cluster version is too old for this: upgrade and start all masters
            mkdir -p /a/b                    -> directory e3
            create /a/b/f                    -> file e4 *3 0 chunks
            add e4 0 1 1                     -> added c1 at #0
            create /a/g                      -> file e5 *3 0 chunks
            level 2                          -> done
            sums /                           -> 0 files, 0 directories, 0 bytes so far
            mkdir /a/new                     -> directory e6
            sums /a                          -> 0 files, 1 directories, 0 bytes so far
            fill 2                           -> step done, more is due
            sums /a                          -> 0 files, 1 directories, 0 bytes so far
            mv /a/b /c                       -> done
            look /a                          -> directory e2 "a" 0 bytes, 755, 3 links, times (0, 0), change 14
            sums /a                          -> 0 files, 1 directories, 0 bytes so far
            fill 2                           -> step done, more is due
            fill 2                           -> step done, more is due
            sums /                           -> 1 files, 3 directories, 0 bytes so far
            sums /a                          -> 0 files, 1 directories, 0 bytes so far
            sums /c                          -> 1 files, 0 directories, 0 bytes so far
            look /c/f                        -> file e4 *3 1 chunks "f" ? bytes, 644, 1 links, times (0, 0), change 0
            look /a                          -> directory e2 "a" 0 bytes, 755, 3 links, times (0, 0), change 14
            inexact                          -> [c1]
            finish c1 v0/0 50                -> done
            confirm c1 v1 0                  -> confirmed v1
            finish c1 v1/0 50                -> done
            look /c/f                        -> file e4 *3 1 chunks "f" 50 bytes, 644, 1 links, times (0, 0), change 17
            sums /                           -> 1 files, 3 directories, 50 bytes so far
        "#]],
    );
}

/// Counts the rows that are read and written to make a file four directories deep. Attributes cost a small
/// row for each directory above.
#[test]
fn making_a_deep_file_takes_few_reads_and_writes() {
    let cost = |mut world: World| {
        world.line("mkdir -p /a/b/c/d");
        world.line("create /a/b/c/d/before");
        let create = Command::Create { path: path("/a/b/c/d/f"), replication: 0 };
        let view = Counting { base: &world.memory, rows: Cell::new(0) };
        let outcome = apply(&view, LogIndex::from_raw(99), &Proposal::internal(UnixMs::from_raw(0), create));
        assert!(outcome.reply.is_ok());
        (view.rows.get(), outcome.writes.len())
    };
    assert_eq!((cost(World::with_servers()), cost(World::with_attributes())), ((17, 3), (25, 9)));
}
