//! What watchers and webhooks hear of versions.

use super::*;
use crate::View;
use crate::lookup::events;
use crate::schema::events::Event;
use crate::tests::user_sessions::user;

const TOP: EntryId = EntryId::from_raw(2);

fn world_with_queues() -> World {
    let mut world = World::with_versions();
    for webhook in ["", "h"].map(str::to_owned) {
        world
            .propose_own(Command::OpenQueue { directory: TOP, webhook, opened_by: 0, bytes_max: u64::MAX })
            .unwrap();
    }
    world
}

fn told(view: &dyn View, webhook: &str) -> Vec<String> {
    let queue = events::queue(view, TOP, webhook).unwrap().unwrap();
    let show = |(_, event): (_, Event)| {
        format!("{:?} {} {}", event.kind, event.name.path, event.more.version.unwrap_or_default())
    };
    events::page(view, &queue, queue.first).unwrap().events.into_iter().map(show).collect()
}

#[test]
fn events_name_versions_and_markers() {
    let mut world = world_with_queues();
    let file = world.put("/v/f");
    world.run_lines("rm /v/f");
    let marker = VersionId::Marker(world.index);
    world.propose_own(remove_version("/v/f", marker)).unwrap();
    world.propose_own(remove_version("/v/f", VersionId::File(file))).unwrap();
    world.propose_own(Command::MarkDeleted { at: at("/v/no/g") }).unwrap();
    let all = [
        format!("Created f {file}"),
        format!("Marked f {marker}"),
        format!("VersionRemoved f {marker}"),
        format!("Created f {file}"),
        format!("VersionRemoved f {file}"),
        format!("Marked no/g d{}", world.index),
    ];
    assert_eq!(told(&world.memory, "h"), all);
    assert_eq!(told(&world.memory, ""), all[..5], "no name has ended at the last marker");
}

#[test]
fn watcher_does_not_hear_of_a_private_old_version() {
    let mut world = world_with_queues();
    world.run_lines("make directory /v/p mode=700 owner=1000");
    let file = world.put("/v/p/secret");
    world.run_lines("rm /v/p/secret; rm /v/p; now 5000; collect 100");
    world.propose_own(remove_version("/v/p/secret", VersionId::File(file))).unwrap();
    let heard = |uid| {
        let events = told(&Overlay::new(&world.memory).acting_for(Some(&user(uid, &[]))), "");
        events.iter().filter(|event| event.contains("secret")).count()
    };
    assert_eq!((heard(1000), heard(1001)), (3, 0));
}
