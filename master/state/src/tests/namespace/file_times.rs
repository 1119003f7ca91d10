//! The times of files follow the masters' clocks. The state's clock, which ends the trash, never goes back.

use crate::lookup::read;
use crate::tests::script::{TRASH_MS, World, path};

fn times(world: &World, at: &str) -> (u64, u64) {
    let entry = read::stat(&world.memory, &path(at)).unwrap();
    (entry.created_at.raw(), entry.modified_at.raw())
}

#[test]
fn new_files_have_the_right_time_after_a_wrong_clock_was_corrected() {
    for (level, expected) in [(4, 1_000_000), (5, 500)] {
        let mut world = World::with_attributes();
        world.line(&format!("level {level}"));
        world.line("now 1000000");
        world.line("create /ahead");
        world.line("now 500");
        world.line("create /f");
        assert_eq!(times(&world, "/f"), (expected, expected), "level {level}");
        world.line("change /ahead modified=now");
        assert_eq!(times(&world, "/ahead"), (1_000_000, expected), "level {level}");
        let answer = world.line("rm /f");
        assert!(answer.ends_with(&format!("in the trash until {}", 1_000_000 + TRASH_MS)), "{answer}");
    }
}

#[test]
fn commands_without_a_date_use_the_latest_one() {
    let mut world = World::with_attributes();
    for line in ["level 5", "now 700", "create /f", "now 0", "create /g"] {
        world.line(line);
    }
    assert_eq!(times(&world, "/g"), (700, 700));
}
