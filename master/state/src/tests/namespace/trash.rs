//! Tests of deletion and the trash, each written as a script.

use expect_test::expect;

use crate::tests::check;

#[test]
fn deleted_file_can_be_restored_until_it_expires() {
    check(
        "now 10
         create /f
         add e2 0 s1,s2 s1
         rm /f
         stat /f
         path e2
         trash
         create /f
         undelete e2 /f
         undelete e2 /old
         undelete e2 /again
         stat /old
         rm /old
         rm /f
         trash
         now 1010
         undelete e2 /old
         collect 100
         trash
         chunk c1
         counters",
        expect![[r#"
            now 10
            create /f                        -> file e2 *3 0 chunks
            add e2 0 s1,s2 s1                -> added c1 at #0
            rm /f                            -> e2 in the trash until 1010
            stat /f                          -> rejected: /f: not found
            path e2                          -> in the trash
            trash                            -> e2 /f until 1010;
            create /f                        -> file e3 *3 0 chunks
            undelete e2 /f                   -> rejected: /f: exists already
            undelete e2 /old                 -> file e2 *3 1 chunks
            undelete e2 /again               -> rejected: e2: not in the trash
            stat /old                        -> file e2 *3 1 chunks
            rm /old                          -> e2 in the trash until 1010
            rm /f                            -> e3 in the trash until 1010
            trash                            -> e2 /old until 1010; e3 /f until 1010;
            now 1010
            undelete e2 /old                 -> rejected: e2: not in the trash
            collect 100                      -> collected in 3 steps
            trash
            chunk c1                         -> rejected: c1: no such chunk here
            counters                         -> 0 files, 1 directories, 0 chunks, 0 sessions
        "#]],
    );
}

#[test]
fn two_deletions_of_one_name_do_not_clash() {
    check(
        "create /f
         rm /f
         create /f
         rm /f
         mkdir /f
         rm /f
         trash
         undelete e3 /f
         stat /f",
        expect![[r#"
            create /f                        -> file e2 *3 0 chunks
            rm /f                            -> e2 in the trash until 1000
            create /f                        -> file e3 *3 0 chunks
            rm /f                            -> e3 in the trash until 1000
            mkdir /f                         -> directory e4
            rm /f                            -> e4 in the trash until 1000
            trash                            -> e2 /f until 1000; e3 /f until 1000; e4 /f until 1000;
            undelete e3 /f                   -> file e3 *3 0 chunks
            stat /f                          -> file e3 *3 0 chunks
        "#]],
    );
}

#[test]
fn deleted_entry_can_be_collected_early() {
    check(
        "now 10
         create /f
         create /g
         rm /f
         rm /g
         expedite e3
         expedite e9
         trash
         undelete e3 /g
         collect 100
         trash
         expedite e1
         undelete e2 /",
        expect![[r#"
            now 10
            create /f                        -> file e2 *3 0 chunks
            create /g                        -> file e3 *3 0 chunks
            rm /f                            -> e2 in the trash until 1010
            rm /g                            -> e3 in the trash until 1010
            expedite e3                      -> e3 in the trash until 10
            expedite e9                      -> rejected: e9: not in the trash
            trash                            -> e3 /g until 10; e2 /f until 1010;
            undelete e3 /g                   -> rejected: e3: not in the trash
            collect 100                      -> collected in 1 steps
            trash                            -> e2 /f until 1010;
            expedite e1                      -> rejected: e1: not in the trash
            undelete e2 /                    -> rejected: /: exists already
        "#]],
    );
}

#[test]
fn deleted_tree_is_collected_in_steps() {
    check(
        "mkdir -p /t/a/b
         create /t/f
         create /t/a/g
         add e5 0 s1 s1
         add e5 1 s1 s1
         add e6 0 s2 s2
         rm /t
         rm -r /t
         add e6 1 s1 s1
         path e6
         trash
         ls /
         collect 100
         now 1000
         collect 1
         trash
         counters
         undelete e6 /g
         collect 1
         collect 1
         collect 2
         collect 100
         trash
         counters
         collect 5",
        expect![[r#"
            mkdir -p /t/a/b                  -> directory e4
            create /t/f                      -> file e5 *3 0 chunks
            create /t/a/g                    -> file e6 *3 0 chunks
            add e5 0 s1 s1                   -> added c1 at #0
            add e5 1 s1 s1                   -> added c2 at #1
            add e6 0 s2 s2                   -> added c3 at #0
            rm /t                            -> rejected: /t: directory not empty (use -r to remove a tree)
            rm -r /t                         -> e2 in the trash until 1000
            add e6 1 s1 s1                   -> rejected: e6: not found
            path e6                          -> in the trash
            trash                            -> e2 /t until 1000;
            ls /
            collect 100                      -> collected in 0 steps
            now 1000
            collect 1                        -> collected in 1 steps, more is due
            trash                            -> e2 /t until 1000; e3  until 1000;
            counters                         -> 2 files, 4 directories, 3 chunks, 0 sessions
            undelete e6 /g                   -> rejected: e6: not in the trash
            collect 1                        -> collected in 1 steps, more is due
            collect 1                        -> collected in 1 steps, more is due
            collect 2                        -> collected in 2 steps, more is due
            collect 100                      -> collected in 7 steps
            trash
            counters                         -> 0 files, 1 directories, 0 chunks, 0 sessions
            collect 5                        -> collected in 0 steps
        "#]],
    );
}
