//! Tests of names: making, moving and listing files and directories, each written as a script.

use expect_test::expect;

use crate::tests::check;

#[test]
fn names_are_unique_and_need_a_directory() {
    check(
        "create /d/f
         mkdir /d
         mkdir /d
         create /d/f
         create /d/f
         mkdir /d/f
         create /d/f/g
         mkdir /d/f/g
         stat /d/f/g
         create /d/two 2
         create /d/many 17
         mkdir /
         create /
         ls /
         ls /d
         ls /d/f
         counters",
        expect![[r#"
            create /d/f                      -> rejected: /d: not found
            mkdir /d                         -> directory e2
            mkdir /d                         -> rejected: /d: exists already
            create /d/f                      -> file e3 *3 0 chunks
            create /d/f                      -> rejected: /d/f: exists already
            mkdir /d/f                       -> rejected: /d/f: exists already
            create /d/f/g                    -> rejected: /d/f: not a directory
            mkdir /d/f/g                     -> rejected: /d/f: not a directory
            stat /d/f/g                      -> rejected: /d/f: not a directory
            create /d/two 2                  -> file e4 *2 0 chunks
            create /d/many 17                -> rejected: the number of replicas is too large: 17, the limit is 16
            mkdir /                          -> rejected: /: exists already
            create /                         -> rejected: /: exists already
            ls /                             -> d=e2
            ls /d                            -> f=e3 two=e4
            ls /d/f                          -> rejected: /d/f: not a directory
            counters                         -> 2 files, 2 directories, 0 chunks, 0 sessions
        "#]],
    );
}

#[test]
fn mkdir_with_parents_makes_missing_directories() {
    check(
        "mkdir -p /a/b/c
         mkdir -p /a/b/c
         mkdir -p /
         create /a/f
         mkdir -p /a/f
         mkdir -p /a/f/g
         ls /a
         counters",
        expect![[r#"
            mkdir -p /a/b/c                  -> directory e4
            mkdir -p /a/b/c                  -> directory e4
            mkdir -p /                       -> directory e1
            create /a/f                      -> file e5 *3 0 chunks
            mkdir -p /a/f                    -> rejected: /a/f: exists already
            mkdir -p /a/f/g                  -> rejected: /a/f: not a directory
            ls /a                            -> b=e3 f=e5
            counters                         -> 1 files, 4 directories, 0 chunks, 0 sessions
        "#]],
    );
}

#[test]
fn directories_are_listed_in_pages_by_name() {
    check(
        "mkdir /d
         mkdir /e
         create /d/b
         create /d/a
         create /d/c
         create /e/x
         ls /d Z 1
         ls /d a 1
         ls /d b 1
         ls /d c 1
         ls /",
        expect![[r#"
            mkdir /d                         -> directory e2
            mkdir /e                         -> directory e3
            create /d/b                      -> file e4 *3 0 chunks
            create /d/a                      -> file e5 *3 0 chunks
            create /d/c                      -> file e6 *3 0 chunks
            create /e/x                      -> file e7 *3 0 chunks
            ls /d Z 1                        -> a=e5 ..
            ls /d a 1                        -> b=e4 ..
            ls /d b 1                        -> c=e6
            ls /d c 1
            ls /                             -> d=e2 e=e3
        "#]],
    );
}

#[test]
fn rename_moves_a_whole_tree() {
    check(
        "mkdir -p /a/b
         create /a/b/f
         mkdir /z
         mv /a /z/y
         stat /a
         stat /z/y/b/f
         path e4
         mv /z/y /z/y
         mv /none /x
         mv /z/y/b/f /no/f
         mv / /x
         mv /z /
         counters",
        expect![[r#"
            mkdir -p /a/b                    -> directory e3
            create /a/b/f                    -> file e4 *3 0 chunks
            mkdir /z                         -> directory e5
            mv /a /z/y                       -> done
            stat /a                          -> rejected: /a: not found
            stat /z/y/b/f                    -> file e4 *3 0 chunks
            path e4                          -> /z/y/b/f
            mv /z/y /z/y                     -> done
            mv /none /x                      -> rejected: /none: not found
            mv /z/y/b/f /no/f                -> rejected: /no: not found
            mv / /x                          -> rejected: bad path "/": the root directory can't be used here
            mv /z /                          -> rejected: bad path "/": the root directory can't be used here
            counters                         -> 1 files, 4 directories, 0 chunks, 0 sessions
        "#]],
    );
}

#[test]
fn directory_can_not_move_into_itself() {
    check(
        "mkdir -p /a/b/c
         mv /a /a/x
         mv /a /a/b/c
         mv -f /a /a/b/c/d
         mv /a/b/c /a/c
         mv -f /a/c /a
         ls /a",
        expect![[r#"
            mkdir -p /a/b/c                  -> directory e4
            mv /a /a/x                       -> rejected: can't move /a to /a/x: the target lies inside the source
            mv /a /a/b/c                     -> rejected: can't move /a to /a/b/c: the target lies inside the source
            mv -f /a /a/b/c/d                -> rejected: can't move /a to /a/b/c/d: the target lies inside the source
            mv /a/b/c /a/c                   -> done
            mv -f /a/c /a                    -> rejected: /a: directory not empty (use -r to remove a tree)
            ls /a                            -> b=e3 c=e4
        "#]],
    );
}

#[test]
fn rename_replaces_only_entries_of_the_same_kind() {
    check(
        "create /f
         create /g
         add e3 0 s1 s1
         mv /f /g
         mv -f /f /g
         stat /g
         stat /f
         trash
         mkdir /d
         mkdir /e
         mkdir /e/sub
         mv -f /g /d
         mv -f /d /g
         mv -f /d /e
         mv -f /e /d
         ls /d
         trash
         counters",
        expect![[r#"
            create /f                        -> file e2 *3 0 chunks
            create /g                        -> file e3 *3 0 chunks
            add e3 0 s1 s1                   -> added c1 at #0
            mv /f /g                         -> rejected: /g: exists already
            mv -f /f /g                      -> e3 in the trash until 1000
            stat /g                          -> file e2 *3 0 chunks
            stat /f                          -> rejected: /f: not found
            trash                            -> e3 /g until 1000;
            mkdir /d                         -> directory e4
            mkdir /e                         -> directory e5
            mkdir /e/sub                     -> directory e6
            mv -f /g /d                      -> rejected: /d: is a directory
            mv -f /d /g                      -> rejected: /g: not a directory
            mv -f /d /e                      -> rejected: /e: directory not empty (use -r to remove a tree)
            mv -f /e /d                      -> e4 in the trash until 1000
            ls /d                            -> sub=e6
            trash                            -> e3 /g until 1000; e4 /d until 1000;
            counters                         -> 2 files, 4 directories, 1 chunks, 0 sessions
        "#]],
    );
}

#[test]
fn root_can_not_be_moved_or_deleted() {
    check(
        "rm /
         rm -r /
         mv / /a
         mkdir /a
         mv -f /a /",
        expect![[r#"
            rm /                             -> rejected: bad path "/": the root directory can't be used here
            rm -r /                          -> rejected: bad path "/": the root directory can't be used here
            mv / /a                          -> rejected: bad path "/": the root directory can't be used here
            mkdir /a                         -> directory e2
            mv -f /a /                       -> rejected: bad path "/": the root directory can't be used here
        "#]],
    );
}
