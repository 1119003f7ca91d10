//! Tests of lookups that rely on a recent confirmation of the leader.

use std::time::Duration;

use futures::FutureExt;
use gfs_proto::Error;
use gfs_proto::id::LogIndex;
use gfs_proto::time::UnixMs;
use gfs_state::schema::command::CONFIRMATIONS_LEVEL;
use gfs_state::{Command, Proposal};
use tokio::time::Instant;

use super::group::{TIMEOUT, bootstrap, exists, group, leader, make, mkdir, start, until};
use crate::Node;
use crate::node::propose;
use crate::transport::confirmation::SUCCESSOR_WAIT;

async fn raise_cluster_version(node: &Node, level: u32) {
    let raise = Proposal::internal(UnixMs::from_raw(1), Command::RaiseLevel { level });
    propose(&node.inner.raft, &raise).await.unwrap().1.unwrap();
}

/// Whether a lookup is answered at once, with a confirmation that outlasts any stall of this machine.
fn answers_at_once(node: &Node) -> bool {
    let network = node.network();
    network.confirmation.lock().renew(network.environment.clock.moment().plus(TIMEOUT), LogIndex::default());
    node.read_index_for_lookup().now_or_never().is_some()
}

#[tokio::test]
async fn only_lookups_skip_the_round_and_only_from_version_14() {
    let group = [start(bootstrap()).await];
    let node = &group[leader(&group).await].node;
    raise_cluster_version(node, CONFIRMATIONS_LEVEL - 1).await;
    assert!(!answers_at_once(node));
    raise_cluster_version(node, CONFIRMATIONS_LEVEL).await;
    assert!(answers_at_once(node));
    assert!(node.read_index().now_or_never().is_none());
}

#[tokio::test(start_paused = true)]
async fn lookup_waits_for_what_a_shadow_has_applied() {
    let group = [start(bootstrap()).await];
    let node = group[leader(&group).await].node.clone();
    let shadow = start(group[0].joining(true)).await;
    raise_cluster_version(&node, CONFIRMATIONS_LEVEL).await;
    let _paused = node.pause_applying().await;
    let proposer = node.clone();
    tokio::spawn(async move { proposer.propose(mkdir("new")).await });
    until("the shadow has it", || exists(&shadow.node, "new")).await;
    assert!(!exists(&node, "new") && !answers_at_once(&node));
}

#[tokio::test(start_paused = true)]
async fn successor_commits_nothing_while_a_confirmation_counts() {
    let group = group().await;
    let mut quickest = Duration::MAX;
    for round in 0..8 {
        let terms = || group.iter().map(|running| running.node.metrics().current_term);
        let term = terms().min();
        let last = make(&group, &format!("d{round}")).await;
        let leads = leader(&group).await;
        let successor = &group[(leads + 1) % group.len()];
        successor.applies(last).await;
        let began = Instant::now();
        // On a busy machine, the masters also hold elections of their own.
        if terms().max() == term
            && group[leads].node.request_leadership_transfer(successor.id()).await.is_ok()
            && successor.node.until_applied(LogIndex::from_raw(last.raw() + 1)).await.is_ok()
        {
            quickest = quickest.min(began.elapsed());
        }
    }
    assert!((SUCCESSOR_WAIT..Duration::MAX).contains(&quickest), "{quickest:?}");
}

#[tokio::test(start_paused = true)]
async fn waiting_successor_does_not_call_itself_unavailable() {
    let group = group().await;
    let mut refusals = Vec::new();
    for round in 0..8 {
        let last = make(&group, &format!("d{round}")).await;
        let leads = leader(&group).await;
        let successor = &group[(leads + 1) % group.len()];
        successor.applies(last).await;
        let first_answer = async {
            for _ in 0..2000 {
                match successor.node.propose(mkdir(&format!("e{round}"))).await {
                    Err(Error::NotLeader { .. }) => tokio::time::sleep(Duration::from_millis(1)).await,
                    answer => return answer.err(),
                }
            }
            Some(Error::NotLeader { leader: None })
        };
        let transfer = group[leads].node.request_leadership_transfer(successor.id());
        refusals.extend(tokio::join!(first_answer, transfer).0);
    }
    // On a busy machine, a leader can really lose its quorum.
    assert!(refusals.len() < 4, "{refusals:?}");
}
