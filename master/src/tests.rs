//! Tests with whole masters in one process.

mod self_checks;
mod volumes;

use std::time::Duration;

use gfs_proto::size::ChunkBytes;
use gfs_proto::{Environment, Result};
use gfs_raft::{BootstrapConfig, Node, NodeConfig, StartMode};
use tempfile::TempDir;
use tokio::net::TcpStream;
use tokio_util::sync::CancellationToken;

/// Timeout for each step on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(60);

struct Master {
    node: Node,
    address: String,
    stop: CancellationToken,
    running: tokio::task::JoinHandle<Result<()>>,
    _directory: TempDir,
}

async fn start(origin: StartMode) -> Master {
    start_in(Environment::of_test(), origin).await
}

async fn start_in(environment: Environment, origin: StartMode) -> Master {
    let listener = environment.net.listen("127.0.0.1:0").await.unwrap();
    let address = listener.local_address().unwrap().to_string();
    let directory = tempfile::tempdir().unwrap();
    let (config, stop) = (NodeConfig::new(directory.path(), address.clone()), CancellationToken::new());
    let (announce, announced) = tokio::sync::oneshot::channel();
    let stopped = stop.clone();
    let running = tokio::spawn(async move {
        let started = |node: &Node| drop(announce.send(node.clone()));
        crate::run_node(config, &origin, environment, listener, stopped, started).await
    });
    let node = tokio::time::timeout(TIMEOUT, announced).await.unwrap().unwrap();
    Master { node, address, stop, running, _directory: directory }
}

async fn until<T>(what: &str, mut found: impl AsyncFnMut() -> Option<T>) -> T {
    let waiting = async {
        loop {
            match found().await {
                Some(found) => return found,
                None => tokio::time::sleep(Duration::from_millis(50)).await,
            }
        }
    };
    tokio::time::timeout(TIMEOUT, waiting).await.expect(what)
}

fn leads(master: &Master) -> bool {
    master.node.leadership().borrow().leading
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stopping_leader_serves_until_another_leads() {
    stop_leader_and_expect_successor(Duration::ZERO, TIMEOUT).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stopping_leader_waits_for_a_successor_whose_disk_stalls() {
    stop_leader_and_expect_successor(Duration::from_secs(2), TIMEOUT).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "a timing claim; make test-timing runs it"]
async fn timing_successor_leads_within_a_second_of_a_stop() {
    stop_leader_and_expect_successor(Duration::ZERO, Duration::from_secs(1)).await;
}

/// The followers' disks stall for `stall` at the stop. `gap_max` counts from the moment at which the old leader stops serving.
async fn stop_leader_and_expect_successor(stall: Duration, gap_max: Duration) {
    let first = start(StartMode::Bootstrap(BootstrapConfig {
        chunk_bytes: ChunkBytes::DEFAULT,
        replication: 3,
        trash: Duration::from_secs(3600),
        session: crate::SESSION_DEFAULT,
    }))
    .await;
    let joining = || StartMode::Join { masters: vec![first.address.clone()], shadow: false };
    let (second, third) = (start(joining()).await, start(joining()).await);
    let mut masters = vec![first, second, third];
    let waiting = async {
        // During a membership change, an election also needs a majority of the former two voters.
        let votes = |master: &Master| masters.iter().all(|other| other.node.is_voter(master.node.id()));
        while !masters.iter().all(votes) || !masters.iter().any(leads) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, waiting).await.unwrap();
    let ends = masters.remove(masters.iter().position(leads).unwrap());
    // Keep a silent connection open, which delays the shutdown.
    let _silent = TcpStream::connect(&ends.address).await.unwrap();
    let term = ends.node.leadership().borrow().term;
    for follower in masters.iter().map(|master| master.node.clone()).filter(|_| !stall.is_zero()) {
        follower.slow_down(stall);
        tokio::spawn(async move {
            tokio::time::sleep(stall / 2).await;
            follower.slow_down(Duration::ZERO);
        });
    }
    ends.stop.cancel();
    let deadline = tokio::time::Instant::now() + TIMEOUT;
    while !masters.iter().any(leads) {
        if TcpStream::connect(&ends.address).await.is_err() {
            let last = ends.node.leadership().borrow().clone();
            assert!(last.term > term, "the leader has stopped serving before an election: {last:?}");
            // The old leader may learn of the election a moment before the new leader does.
            let known = tokio::time::Instant::now() + gap_max;
            while !masters.iter().any(leads) {
                let soon = tokio::time::Instant::now() < known;
                assert!(soon, "no master leads, and the old leader has stopped serving");
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
            break;
        }
        assert!(tokio::time::Instant::now() < deadline, "no master leads");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    ends.running.await.unwrap().unwrap();
    for master in masters {
        master.stop.cancel();
        master.running.await.unwrap().unwrap();
    }
}
