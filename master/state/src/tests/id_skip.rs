//! Tests of the ids that masters assign after a restart of all masters (docs/develop/decisions/0026).

use expect_test::expect;
use gfs_proto::id::{ChunkHandle, ChunkVersion};

use super::{World, run};
use crate::lookup::read;

/// Sets the clock to shortly after the start of 2026. The skipped ids are computed from the time since then.
const COPIED_AT: &str = "now 1767225700000";

fn with_a_chunk() -> World {
    let mut world = World::with_servers();
    for line in [COPIED_AT, "create /old", "add e2 0 s1,s2,s3 s1", "confirm c1 v1 1", "grant c1 v1 s1 s1 s1"]
    {
        world.line(line);
    }
    world
}

/// Runs commands that assign new ids, and returns their answers.
fn work(world: &mut World) -> Vec<String> {
    let made = world.line("create /new");
    let file = made.split(' ').nth(1).unwrap().to_owned();
    let version = world.line("chunk c1").split(' ').nth(1).unwrap().to_owned();
    let lines = [
        "open 9".to_owned(),
        "master 9 m:9".to_owned(),
        format!("add {file} 0 s1,s2,s3 s1"),
        format!("grant c1 {version} s1 s1 s1"),
    ];
    [made].into_iter().chain(lines.map(|line| world.line(&line))).collect()
}

#[test]
fn ids_assigned_by_a_lost_state_are_never_reused() {
    let mut lost = with_a_chunk();
    let mut copy = lost.clone();
    let used = work(&mut lost);
    copy.line("now 1767225701000");
    copy.line("skip");
    let new = work(&mut copy);
    for (used, new) in used.iter().zip(&new) {
        assert!(!new.contains("rejected") && used != new, "{used} and {new}");
    }
    // Without `skip`, the second run gets the same answers, and so the same ids.
    assert_eq!(work(&mut with_a_chunk()), used);
}

#[test]
fn skipped_handles_are_stored_until_they_are_released() {
    let mut world = with_a_chunk();
    let skipped = |world: &World, handle| read::is_skipped(&world.memory, ChunkHandle::from_raw(handle));
    assert_eq!(skipped(&world, 2), Ok(false), "not given out yet");
    world.line("skip");
    let first = read::next_chunk_handle(&world.memory).unwrap().raw();
    world.line("reserve");
    world.line("now 1767225800000");
    world.line("skip");
    let second = read::next_chunk_handle(&world.memory).unwrap().raw();
    for (handle, expected) in [
        (1, false),
        (2, true),
        (first - 1, true),
        (first, false),
        (first + 1, true),
        (second - 1, true),
        (second, false),
        (u64::MAX, false),
    ] {
        assert_eq!(skipped(&world, handle), Ok(expected), "{handle}, after {first} and {second}");
    }
    world.line("release");
    assert_eq!(skipped(&world, 2), Ok(false));
    assert_eq!(skipped(&world, second - 1), Ok(false));
}

#[test]
fn replicas_with_skipped_versions_are_orphans() {
    let mut world = with_a_chunk();
    world.line("confirm c1 v2 1");
    let orphaned = |world: &World, version| {
        read::is_orphaned(&world.memory, ChunkHandle::from_raw(1), ChunkVersion::from_raw(version)).unwrap()
    };
    world.line("skip");
    assert!(!orphaned(&world, 3), "version 3 may still be current");
    let granted = world.line("grant c1 v2 s1 s1 s1");
    let version: u64 = granted.strip_prefix("prepared v").unwrap().parse().unwrap();
    for (held, expected) in [(1, false), (2, false), (3, true), (version - 1, true), (version, false)] {
        assert_eq!(orphaned(&world, held), expected, "{held}, after a leap from 2 to {version}");
    }
    assert_eq!(world.line(&format!("grant c1 v{version} s1 s1 s1")), format!("prepared v{}", version + 1));
    assert!(orphaned(&world, 3));
    world.line("release");
    assert!(!orphaned(&world, 3));
}

#[test]
fn orphan_outlives_later_skips_of_ids() {
    let mut world = with_a_chunk();
    world.line("confirm c1 v2 1");
    let is_kept = |world: &World, version| {
        read::may_be_orphaned(&world.memory, ChunkHandle::from_raw(1), ChunkVersion::from_raw(version))
            .unwrap()
    };
    let mut version = 2;
    for skips in 1..=3 {
        world.line("skip");
        let before = version;
        let granted = world.line(&format!("grant c1 v{version} s1 s1 s1"));
        version = granted.strip_prefix("prepared v").unwrap().parse().unwrap();
        assert!(is_kept(&world, 3) && !is_kept(&world, before) && !is_kept(&world, version), "{skips}");
    }
    world.line("release");
    assert!(!is_kept(&world, 3));
}

#[test]
fn second_skip_of_ids_extends_the_skipped_range() {
    let mut world = with_a_chunk();
    for _ in 0..5 {
        world.line("skip");
    }
    assert_eq!(read::skipped_ranges_after(&world.memory, ChunkHandle::default()).unwrap().len(), 1);
}

#[test]
fn readmitted_chunkserver_keeps_its_id_if_it_is_free() {
    run(
        World::with_servers(),
        "readmit s7 7
         readmit s7 7
         readmit s7 8
         server 9
         readmit s3 3
         readmit s0 6",
        &expect![[r#"
            readmit s7 7                     -> chunkserver s7
            readmit s7 7                     -> chunkserver s7
            readmit s7 8                     -> chunkserver s8
            server 9                         -> chunkserver s9
            readmit s3 3                     -> chunkserver s3
            readmit s0 6                     -> chunkserver s10
        "#]],
    );
}
