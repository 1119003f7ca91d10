//! Tests that a new master gets a checkpoint although the log is within its limits.

use gfs_proto::Environment;

use super::group::{bootstrap, exists, make, own_address, start, start_adjusted, until, voters};
use crate::NodeConfig;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_master_gets_a_checkpoint_and_the_log_stays() {
    let adjust = |config: NodeConfig| NodeConfig { log_keep: 1000, replay_entries_max: 20, ..config };
    let dir = tempfile::tempdir().unwrap();
    let group = [start_adjusted(&Environment::of_test(), dir, &own_address(), bootstrap(), adjust).await];
    // Too few entries for a scheduled checkpoint, on either master.
    for number in 0..30 {
        make(&group, &format!("d{number}")).await;
    }
    let last = make(&group, "last").await;
    // A join waits only some seconds for the checkpoint, and a busy machine may need more.
    group[0].node.request_checkpoint().await.unwrap();
    until("a checkpoint is built", || group[0].node.metrics().snapshot.is_some()).await;
    let new = start(group[0].joining(false)).await;
    until("a checkpoint is installed", || new.node.metrics().snapshot.is_some()).await;
    until("the new master votes", || voters(&new.node) == 2).await;
    new.applies(last).await;
    assert!(exists(&new.node, "d0") && exists(&new.node, "last"));
    assert!(group[0].node.metrics().purged.is_none_or(|purged| purged.index < last.raw()));
}
