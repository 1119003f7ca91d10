//! Tests of masters whose disks are slow.

use std::time::{Duration, Instant};

use super::group::{group, leader, make, mkdir};

/// How long each sync of a slow disk takes: longer than a leader's lease.
const SYNC: Duration = Duration::from_secs(1);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commands_are_accepted_while_both_followers_sync_slowly() {
    let group = group().await;
    make(&group, "early").await;
    let leads = leader(&group).await;
    for (_, follower) in group.iter().enumerate().filter(|(at, _)| *at != leads) {
        follower.node.slow_down(SYNC);
    }
    let node = &group[leads].node;
    let term = node.leadership().borrow().term;
    let begun = Instant::now();
    // Run several clients at a time, so that the followers always have entries to sync.
    let clients = (0..4).map(|client| async move {
        let mut number = 0;
        while begun.elapsed() < 10 * SYNC {
            let proposed = node.propose(mkdir(&format!("{client}-{number}"))).await;
            assert!(proposed.is_ok(), "after {:?}: {proposed:?}", begun.elapsed());
            number += 1;
            tokio::time::sleep(SYNC / 10).await;
        }
        number
    });
    let made: Vec<u32> = futures::future::join_all(clients).await;
    assert!(made.iter().all(|made| *made >= 3), "{made:?}");
    assert!(node.read_index().await.is_ok());
    let leadership = node.leadership().borrow().clone();
    assert!(leadership.leading && leadership.term == term, "{leadership:?}");
    for running in &group {
        running.node.slow_down(Duration::ZERO);
    }
}
