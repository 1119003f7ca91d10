//! A move with a condition on its source moves only what the client has seen.

use gfs_proto::time::UnixMs;

use crate::lookup::read;
use crate::tests::script::files::at;
use crate::tests::script::{World, path};
use crate::{Applied, Changes, Command, Condition, Proposal, Rejected};

fn world_at_cluster_version(level: u32) -> World {
    let mut world = World::with_attributes();
    for line in [&format!("level {level}"), "create /f", "add e2 0 1 1", "create /old", "make link:/f /link"]
    {
        world.line(line);
    }
    world
}

fn unchanged(world: &World, name: &str) -> Condition {
    let entry = read::stat(&world.memory, &path(name)).unwrap();
    Condition { id: entry.id, change: entry.more.change }
}

/// Moves `source` over the file `/old`.
fn move_if(world: &mut World, source: &str, source_condition: Condition) -> Result<Applied, Rejected> {
    let command = Command::MoveIf {
        source: at(source),
        source_condition,
        target: at("/old"),
        replace: true,
        condition: Condition::default(),
        length: None,
        changes: Changes::default(),
    };
    world.apply(&Proposal::internal(UnixMs::from_raw(world.now), command)).reply
}

#[test]
fn unchanged_source_is_moved_once() {
    let mut world = world_at_cluster_version(6);
    let seen = unchanged(&world, "/f");
    move_if(&mut world, "/f", seen).unwrap();
    assert_eq!(unchanged(&world, "/old").id, seen.id);
    assert!(matches!(move_if(&mut world, "/f", seen), Err(Rejected::NotFound { .. })));
}

#[test]
fn changed_source_stays_and_so_does_the_target() {
    for changes in [
        &["note c1 v1/1 300"][..],
        &["change /f mode=600"],
        &["rm /f", "create /f"],
        &["mv /f /g", "mv /g /f"],
    ] {
        let mut world = world_at_cluster_version(6);
        let seen = unchanged(&world, "/f");
        for line in changes {
            world.line(line);
        }
        let before = [unchanged(&world, "/f"), unchanged(&world, "/old")];
        assert!(matches!(move_if(&mut world, "/f", seen), Err(Rejected::Changed { .. })), "{changes:?}");
        assert_eq!([unchanged(&world, "/f"), unchanged(&world, "/old")], before);
    }
}

#[test]
fn condition_is_on_a_link_and_not_on_its_target() {
    let mut world = world_at_cluster_version(6);
    let file = unchanged(&world, "/f");
    assert!(matches!(move_if(&mut world, "@/link", file), Err(Rejected::Changed { .. })));
}

#[test]
fn condition_on_the_source_needs_version_6() {
    let mut world = world_at_cluster_version(5);
    let seen = unchanged(&world, "/f");
    assert_eq!(move_if(&mut world, "/f", seen), Err(Rejected::TooEarly {}));
}
