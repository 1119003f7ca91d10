//! Scripts about hard links and symbolic links.

use expect_test::expect;

use crate::tests::check_at_cluster_version_2;
use crate::tests::script::World;

#[test]
fn file_exists_until_its_last_name_is_removed() {
    check_at_cluster_version_2(
        "mkdir /a
         make file /a/f mode=600
         link /a/f /g
         link /a/f /a/f
         link /a /h
         look /g
         sums /
         remove /a/f
         path e3
         link /g /a/h
         look /a/h
         remove -r /a
         look /g
         add e3 0 1 1
         now 5000
         collect 100
         look /g
         move -f /g /g
         link /g /h
         move -f /g /h
         ls /
         remove /g
         remove /h
         trash
         look e3:/
         undelete e3 /i
         look /i",
        expect![[r#"
            mkdir /a                         -> directory e2
            make file /a/f mode=600          -> file e3 *3 0 chunks
            link /a/f /g                     -> file e3 *3 0 chunks
            link /a/f /a/f                   -> rejected: /a/f: exists already
            link /a /h                       -> rejected: /a: is a directory
            look /g                          -> file e3 *3 0 chunks "g" 0 bytes, 600, 2 links, times (0, 0), change 10
            sums /                           -> 2 files, 1 directories, 0 bytes
            remove /a/f                      -> e3 has other names
            path e3                          -> /g
            link /g /a/h                     -> file e3 *3 0 chunks
            look /a/h                        -> file e3 *3 0 chunks "h" 0 bytes, 600, 2 links, times (0, 0), change 14
            remove -r /a                     -> e2 in the trash until 1000
            look /g                          -> file e3 *3 0 chunks "g" 0 bytes, 600, 2 links, times (0, 0), change 14
            add e3 0 1 1                     -> added c1 at #0
            now 5000
            collect 100                      -> collected in 2 steps
            look /g                          -> file e3 *3 1 chunks "g" 0 bytes, 600, 1 links, times (0, 0), change 16
            move -f /g /g                    -> file e3 *3 1 chunks
            link /g /h                       -> file e3 *3 1 chunks
            move -f /g /h                    -> file e3 *3 1 chunks
            ls /                             -> g=e3 h=e3
            remove /g                        -> e3 has other names
            remove /h                        -> e3 in the trash until 6000
            trash                            -> e3 /h until 6000;
            look e3:/                        -> file e3 *3 1 chunks "" 0 bytes, 600, 0 links, times (0, 5000), change 22
            undelete e3 /i                   -> file e3 *3 1 chunks
            look /i                          -> file e3 *3 1 chunks "i" 0 bytes, 600, 1 links, times (0, 5000), change 23
        "#]],
    );
}

#[test]
fn links_in_paths_are_followed() {
    check_at_cluster_version_2(
        "make -p directory /a/b
         make file /a/b/f
         make link:a/b /l
         make link:../../l /a/b/up
         make link:/none /gone
         make link:loop /loop
         make link:f /a/b/g
         make fifo /p
         look /l
         look @/l
         look /l/f
         look /l/up/up/g
         look @/l/up/up/g
         look /gone/x
         look @/gone
         look @/loop
         stat /l
         ls /
         ls /l
         browse / l
         browse /l f
         browse @/l f
         create /l/new
         mkdir -p /l/x/y
         mkdir -p /gone
         mv /l /l/z
         mv /a /l/z
         snapshot /a /l/z
         make link:/a/b /m
         mv /a /m/z
         snapshot /a /m/z
         rm /m
         path e4
         look e3:/f
         look e3:/none
         make file e3:/h
         remove e4:/
         ls /a/b",
        expect![[r#"
            make -p directory /a/b           -> directory e3
            make file /a/b/f                 -> file e4 *3 0 chunks
            make link:a/b /l                 -> link e5 to a/b
            make link:../../l /a/b/up        -> link e6 to ../../l
            make link:/none /gone            -> link e7 to /none
            make link:loop /loop             -> link e8 to loop
            make link:f /a/b/g               -> link e9 to f
            make fifo /p                     -> fifo e10
            look /l                          -> link e5 to a/b "l" 3 bytes, 777, 1 links, times (0, 0), change 10
            look @/l                         -> directory e3 "b" 0 bytes, 755, 2 links, times (0, 0), change 14
            look /l/f                        -> file e4 *3 0 chunks "f" 0 bytes, 644, 1 links, times (0, 0), change 9
            look /l/up/up/g                  -> link e9 to f "g" 1 bytes, 777, 1 links, times (0, 0), change 14
            look @/l/up/up/g                 -> file e4 *3 0 chunks "f" 0 bytes, 644, 1 links, times (0, 0), change 9
            look /gone/x                     -> rejected: /gone: not found
            look @/gone                      -> rejected: /gone: not found
            look @/loop                      -> rejected: /loop: too many symbolic links
            stat /l                          -> directory e3
            ls /                             -> a=e2 l=e3
            ls /l                            -> f=e4 g=e4 up=e3
            browse / l                       -> l=e5 loop=e8
            browse /l f                      -> rejected: /l: not a directory
            browse @/l f                     -> f=e4
            create /l/new                    -> file e11 *3 0 chunks
            mkdir -p /l/x/y                  -> directory e13
            mkdir -p /gone                   -> rejected: /gone: exists already
            mv /l /l/z                       -> done
            mv /a /l/z                       -> rejected: /l: not found
            snapshot /a /l/z                 -> rejected: /l: not found
            make link:/a/b /m                -> link e14 to /a/b
            mv /a /m/z                       -> rejected: can't move /a to /m/z: the target lies inside the source
            snapshot /a /m/z                 -> rejected: /m/z: exists already
            rm /m                            -> e14 in the trash until 1000
            path e4                          -> /a/b/f
            look e3:/f                       -> file e4 *3 0 chunks "f" 0 bytes, 644, 1 links, times (0, 0), change 9
            look e3:/none                    -> rejected: /none: not found
            make file e3:/h                  -> file e15 *3 0 chunks
            remove e4:/                      -> e4 in the trash until 1000
            ls /a/b                          -> h=e15 new=e11 x=e12
        "#]],
    );
}

#[test]
fn snapshot_keeps_each_name_of_a_large_linked_file() {
    let mut world = World::with_attributes();
    let chunks = (0..70).map(|index| format!("add e3 {index} 1 1"));
    let final_lengths = (1..71).flat_map(|chunk| {
        [
            format!("confirm c{chunk} v1 0"),
            format!("revoke c{chunk} v1 1 1 1"),
            format!("confirm c{chunk} v2 0 from v1/0"),
        ]
    });
    let before = ["make -p directory /s", "make file /f", "link /f /s/a", "link /f /s/b", "make file /s/c"];
    let lines = before.map(str::to_owned).into_iter().chain(chunks).chain(final_lengths);
    for line in lines {
        let answer = world.line(&line);
        assert!(!answer.contains("rejected"), "{line}: {answer}");
    }
    world.line("finish c70 v2/0 9");
    let opened = world.line("open 1");
    let client = opened.split(' ').nth(1).unwrap().trim_start_matches('k').to_owned();
    assert_eq!(world.line(&format!("begin /s /t {client}:1")), "done");
    for _ in 0..20 {
        world.line("build e5 30");
    }
    assert_eq!(world.line("ls /t"), "a=e6 b=e7 c=e8");
    assert_eq!(world.line("sums /t"), world.line("sums /s"));
    assert_eq!(world.line("chunk c70"), "c70 v2 confirmed v2 on [s1]");
    assert!(world.line("chunks e7").starts_with("c1 x3, c2 x3"), "{}", world.line("chunks e7"));
}
