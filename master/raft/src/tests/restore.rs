//! Tests of masters whose directories were restored from an older copy (docs/develop/decisions/0026).

use std::collections::BTreeSet;

use gfs_proto::id::Term;
use gfs_proto::random::SeededRandom;
use gfs_state::{Applied, Command, Proposal};

use super::group::{Running, Stopped, TIMEOUT, group, leader, make, until};
use super::replace::copy_all;
use crate::Node;
use crate::identity::DataDir;

async fn stop_all(group: Vec<Running>) -> Vec<Stopped> {
    let mut stopped = Vec::new();
    for running in group {
        stopped.push(running.kill().await);
    }
    let is_free = |stopped: &Stopped| DataDir::open(stopped.dir.path(), &SeededRandom::new(1)).is_ok();
    until("no directory is in use", || stopped.iter().all(is_free)).await;
    stopped
}

async fn start_all(stopped: Vec<Stopped>) -> Vec<Running> {
    // Start all masters at the same time: a start ends only when there is a leader, and that needs a
    // majority.
    futures::future::join_all(stopped.into_iter().map(Stopped::restart)).await
}

/// Sends a command to the leader until it is applied, and returns the answer.
async fn ask_leader(group: &[Running], command: Command) -> Applied {
    let asking = async {
        loop {
            let node: &Node = &group[leader(group).await].node;
            let date = node.date().await;
            if let Ok((_, applied)) = node.propose(Proposal::internal(date, command.clone())).await {
                return applied.unwrap();
            }
        }
    };
    tokio::time::timeout(TIMEOUT, asking).await.unwrap()
}

/// Makes the masters give out some ids. Returns these ids and the current term.
async fn use_ids(group: &[Running], name: &str) -> (BTreeSet<String>, Term) {
    let mut ids = BTreeSet::new();
    for nonce in 0..5 {
        let Applied::Reserved { handle } = ask_leader(group, Command::ReserveChunk {}).await else {
            panic!()
        };
        let open = Command::OpenSession { nonce: [nonce; 16] };
        let Applied::SessionOpened { client, .. } = ask_leader(group, open).await else { panic!() };
        let path = gfs_proto::path::FilePath::parse(&format!("/{name}-{nonce}")).unwrap();
        let Applied::Entry { entry } = ask_leader(group, Command::Mkdir { path, parents: false }).await
        else {
            panic!()
        };
        ids.extend([handle.to_string(), client.to_string(), entry.id.to_string()]);
    }
    assert_eq!(ids.len(), 15);
    (ids, group[leader(group).await].node.leadership().borrow().term)
}

#[tokio::test(start_paused = true)]
async fn masters_restored_from_a_copy_reuse_no_ids() {
    let group = group().await;
    make(&group, "early").await;
    let stopped = stop_all(group).await;
    let copies: Vec<_> = stopped.iter().map(|_| tempfile::tempdir().unwrap()).collect();
    for (stopped, copy) in stopped.iter().zip(&copies) {
        copy_all(stopped.dir.path(), copy.path());
    }
    let group = start_all(stopped).await;
    let (used, term) = use_ids(&group, "lost").await;
    let mut stopped = stop_all(group).await;
    for (stopped, copy) in stopped.iter_mut().zip(copies) {
        stopped.dir = copy;
    }
    let group = start_all(stopped).await;
    let (new, later_term) = use_ids(&group, "new").await;
    assert_eq!(used.intersection(&new).next(), None, "{used:?} and {new:?}");
    assert!(later_term > term, "chunkservers remember {term}, and refuse orders of {later_term}");
}

#[tokio::test(start_paused = true)]
async fn restart_of_one_master_skips_no_ids() {
    let mut group = group().await;
    let (before, term) = use_ids(&group, "before").await;
    let stopped = group.remove(leader(&group).await).kill().await;
    let last = make(&group, "between").await;
    let restarted = stopped.restart().await;
    restarted.applies(last).await;
    until("the restarted master need not skip ids", || restarted.node.network().restart.ids_are_safe()).await;
    let third = group.pop().unwrap();
    group.push(restarted);
    // Stop the third master, so that the restarted master can become the leader.
    let third = third.kill().await;
    let (after, later_term) = use_ids(&group, "after").await;
    assert!(later_term.raw() - term.raw() < 100, "{term} {later_term}");
    let Applied::Reserved { handle } = ask_leader(&group, Command::ReserveChunk {}).await else { panic!() };
    assert_eq!(handle.raw(), 11, "{before:?} {after:?}");
    drop(third);
}
