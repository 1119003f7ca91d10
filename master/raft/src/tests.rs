//! Tests of the whole module: openraft's own suite, crashes at every write, groups over loopback.

mod bit_flips;
mod cancelled_calls;
mod catch_up;
mod clocks;
mod confirmations;
mod crash;
pub(super) mod fault;
mod full_disks;
mod group;
mod hand_over;
pub(super) mod hooks;
mod large_snapshot;
mod openraft_suite;
mod operator;
mod replace;
mod restore;
mod slow_disks;
mod torn_writes;

use std::time::Duration;

use super::Node;
use group::TIMEOUT;

/// Asks the leader for its read index, as every follower does five times a second. Retries, because the
/// leader may be changing.
async fn ask(node: &Node) {
    let asking = async {
        while node.read_index().await.is_err() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, asking).await.expect("a leader answers in time");
}
