//! Tests of rebalancing: a new server takes over replicas of other servers.

use gfs_proto::path::FilePath;
use gfs_state::{Changes, Condition};

use super::priorities::{stage, step};
use crate::leader::tests::*;

const CHUNK: u32 = 64 << 20;

/// How many of the chunks are on each of the servers 1 to `count`.
fn spread(stage: &Stage, handles: &[ChunkHandle], count: u64) -> Vec<usize> {
    let on =
        |raw| handles.iter().filter(|handle| stage.chunk(**handle).members.contains(&server(raw))).count();
    (1..=count).map(on).collect()
}

#[tokio::test(start_paused = true)]
async fn new_server_fills_while_every_chunk_keeps_its_replicas() {
    let (stage, duties, handles) = stage(3, 20, CHUNK).await;
    assert!(duties.rebalance_progress().is_none());
    stage.register(4);
    let mut lefts = Vec::new();
    for _ in 0..3000 {
        step(&stage, &duties).await;
        assert!(handles.iter().all(|handle| stage.chunk(*handle).members.len() == 3));
        lefts.extend(duties.rebalance_progress());
        if !lefts.is_empty() && duties.rebalance_progress().is_none() {
            break;
        }
    }
    // Each server has 15 chunks, give or take two.
    let spread = spread(&stage, &handles, 4);
    assert!(spread.iter().all(|chunks| (13..=17).contains(chunks)), "{spread:?}");
    assert!(lefts.first().unwrap().left_bytes >= 10 * u64::from(CHUNK), "{:?}", lefts.first());
    assert!(lefts.iter().any(|left| left.left_time.is_some()));
    // The servers are evenly filled, so nothing moves any more.
    let before: Vec<_> = handles.iter().map(|handle| stage.chunk(*handle).version).collect();
    for _ in 0..50 {
        step(&stage, &duties).await;
    }
    assert_eq!(handles.iter().map(|handle| stage.chunk(*handle).version).collect::<Vec<_>>(), before);
}

#[tokio::test(start_paused = true)]
async fn only_replica_is_copied_before_its_removal() {
    let (stage, duties, handles) = stage(3, 30, CHUNK).await;
    let at = (&FilePath::parse("/f").unwrap()).into();
    let changes = Changes { replication: Some(1), ..Changes::default() };
    stage.propose(Command::Change { at, condition: Condition::default(), changes }).unwrap();
    let counts = || handles.iter().map(|handle| stage.chunk(*handle).members.len()).collect::<BTreeSet<_>>();
    stage.propose(Command::FollowGoal { limit: 100 }).unwrap();
    while counts() != BTreeSet::from([1]) {
        step(&stage, &duties).await;
    }
    stage.register(4);
    let mut seen = BTreeSet::new();
    for _ in 0..300 {
        step(&stage, &duties).await;
        seen.extend(counts());
    }
    let spread = spread(&stage, &handles, 4);
    assert!(seen == BTreeSet::from([1, 2]) || seen == BTreeSet::from([1]), "{seen:?}");
    assert!(spread.iter().all(|chunks| (4..=11).contains(chunks)), "{spread:?}");
}

#[tokio::test(start_paused = true)]
async fn repair_comes_before_rebalancing() {
    let (stage, duties, handles) = stage(4, 20, CHUNK).await;
    stage.register(5);
    stage.servers.set(3, Mood::Dead);
    let is_repaired = || {
        handles.iter().all(|handle| {
            let members = stage.chunk(*handle).members;
            members.len() == 3 && !members.contains(&server(3))
        })
    };
    let mut moved = 0;
    for _ in 0..3000 {
        step(&stage, &duties).await;
        let has_moved = |handle: &&ChunkHandle| {
            let members = stage.chunk(**handle).members;
            !members.contains(&server(1)) || !members.contains(&server(2))
        };
        moved = handles.iter().filter(has_moved).count();
        if is_repaired() {
            break;
        }
    }
    assert!(is_repaired());
    // These chunks moved before server 3 counted as lost.
    assert!(moved < 15, "{moved}");
}
