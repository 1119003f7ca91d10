//! Tests of a leader that hands over while another voter is down.

use gfs_proto::Error;

use super::group::{TIMEOUT, group, leader, make, until};

#[tokio::test(start_paused = true)]
async fn dead_voter_is_neither_chosen_nor_waited_for() {
    let mut group = group().await;
    make(&group, "early").await;
    until("both followers have all entries", || {
        group.iter().any(|running| running.node.replication_lags().iter().map(|(_, lag)| *lag).eq([0, 0]))
    })
    .await;
    let node = group[leader(&group).await].node.clone();
    assert!(node.inner.succession.others_can_elect(TIMEOUT).await);

    // Among voters with equal logs, the first would be chosen.
    let first = group.iter().position(|running| running.id() != node.id()).unwrap();
    let dead = group.remove(first).kill().await.id;
    until("the leader chooses the running voter", || {
        group.iter().filter_map(|running| running.node.best_successor()).any(|successor| successor != dead)
    })
    .await;
    assert!(!node.inner.succession.others_can_elect(TIMEOUT).await);
}

#[tokio::test(start_paused = true)]
async fn leader_that_hands_over_does_not_call_running_masters_silent() {
    let mut group = group().await;
    make(&group, "early").await;
    let dead = group.remove((leader(&group).await + 1) % 3).kill().await.id;
    let node = &group[leader(&group).await].node;
    node.request_leadership_transfer(dead).await.unwrap();
    let removed = node.remove(dead).await;
    assert!(matches!(removed, Err(Error::Unavailable { .. } | Error::NotLeader { .. })), "{removed:?}");
}
