//! New entries in a private directory lose their mode bits for others.

use crate::schema::command::{LEVEL, SHARING_LEVEL};
use crate::tests::World;
use crate::tests::user_sessions::Users;

/// Each way in which `/private/new` can get its name, with its mode in an ordinary directory.
const ARRIVALS: [(&str, u32); 10] = [
    ("mkdir /private/new", 0o755),
    ("mkdir -p /private/new/below", 0o755),
    ("create /private/new", 0o644),
    ("make -p file /private/new/below", 0o755),
    ("make directory /private/new mode=2777", 0o2777),
    ("mv /open /private/new", 0o755),
    ("create /private/upload; move /private/upload /private/new mode=666", 0o666),
    ("snapshot /open /private/new", 0o755),
    ("open 1; begin /open /private/new 13:1; build e5 9; build e5 9", 0o755),
    ("rm -r /open; undelete e3 /private/new", 0o755),
];

fn after(level: u32, value: &str, lines: &str) -> Users {
    let mut users = Users::at_cluster_version(level);
    let world: &mut World = &mut users.world;
    world.run_lines("mkdir /private; mkdir /open; create /open/file");
    world.run_lines(&format!("xattr /private trusted.gfs.private {value}; {lines}"));
    users
}

#[test]
fn each_new_entry_is_closed_to_others() {
    for (lines, mode) in ARRIVALS {
        let mode_with = |level, value| after(level, value, lines).entry("/private/new").mode();
        assert_eq!(mode_with(LEVEL, "on"), mode & !0o007, "{lines}");
        assert_eq!(mode_with(LEVEL, "off"), mode, "{lines}");
        assert_eq!(mode_with(SHARING_LEVEL - 1, "on"), mode, "older masters apply the same log: {lines}");
    }
}

#[test]
fn chosen_mode_and_deeper_entries_stay_open() {
    let lines =
        "mkdir /private/a; change /private/a mode=755; mv /private/a /private/b; create /private/b/file";
    let users = after(LEVEL, "on", lines);
    assert_eq!(["/private/b", "/private/b/file"].map(|path| users.entry(path).mode()), [0o755, 0o644]);
}
