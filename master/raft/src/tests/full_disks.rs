//! Tests of masters whose disks fill up (decision 0025).

use std::time::Duration;

use gfs_proto::path::FilePath;
use gfs_proto::time::UnixMs;
use gfs_proto::work::Workers;
use gfs_proto::{Environment, Error, Result};
use gfs_state::{Command, Proposal};
use openraft::EntryPayload;
use openraft::storage::RaftLogStorageExt;
use openraft::type_config::TypeConfigExt;

use super::ask;
use super::group::{Running, TIMEOUT, bootstrap, group, leader, make, mkdir, start, until};
use crate::storage::log::LogStore;
use crate::storage::types::{EncodedProposal, Entry, LogId, LogLeader, TypeConfig};
use crate::{Node, NodeConfig};

/// Asks the leader for its read index, as every follower does, and reports a full disk.
async fn ask_with_a_full_disk(node: &Node) {
    node.room().record_report(node.id(), 0);
    ask(node).await;
}

/// Whether the leader accepts a command that makes the state grow.
async fn grows(leader: &Node, name: &str) -> Result<()> {
    leader.propose(mkdir(name)).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_full_masters_refuse_growth_but_not_deletion() {
    let mut group = group().await;
    make(&group, "there").await;
    let lead = leader(&group).await;
    group.swap(0, lead);
    let [first, second, third] = group.as_slice() else { panic!("three masters") };
    let node = |running: &Running| running.node.clone();
    let (first, second, third) = (node(first), node(second), node(third));

    ask_with_a_full_disk(&second).await;
    ask(&third).await;
    assert_eq!(grows(&first, "with-one-full").await, Ok(()));

    let refused = async {
        let mut number = 0;
        loop {
            // Report full disks again and again, because the masters also report their real free space every
            // second.
            ask_with_a_full_disk(&second).await;
            ask_with_a_full_disk(&third).await;
            number += 1;
            if let Err(error) = grows(&first, &format!("with-two-full-{number}")).await {
                return error;
            }
        }
    };
    let error = tokio::time::timeout(TIMEOUT, refused).await.expect("the command is refused in time");
    let mut full = [second.id(), third.id()];
    full.sort_unstable();
    assert_eq!(error, Error::MastersFull { masters: full.to_vec() });
    ask(&second).await;
    let path = FilePath::parse("/there").unwrap();
    let deletion = Command::Delete { path, recursive: false };
    let (_, deleted) = first.propose(Proposal::internal(UnixMs::from_raw(1), deletion)).await.unwrap();
    assert!(deleted.is_ok(), "{deleted:?}");

    let again = async {
        while grows(&first, "when-there-is-room").await.is_err() {
            for follower in [&second, &third] {
                ask(follower).await;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, again).await.expect("directories can be made again once there is space");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failed_install_of_a_checkpoint_is_retried() {
    let mut group = vec![start(bootstrap()).await];
    let shadow = start(group[0].joining(true)).await;
    let here = make(&group, "early").await;
    shadow.applies(here).await;
    let shadow = shadow.kill().await;
    for number in 0..300 {
        make(&group, &format!("d{number}")).await;
    }
    let is_purged = |node: &Node| node.metrics().purged.is_some_and(|purged| purged.index > here.raw());
    until("the entries that the shadow misses are purged", || is_purged(&group[0].node)).await;
    let leader = group.remove(0).kill().await;
    let shadow = shadow.restart().await;
    // Create directories with the names that the next states would get. Then the first installations fail, as
    // on a full disk.
    let state = shadow.dir.path().join("state");
    let names = std::fs::read_dir(&state).unwrap().map(|item| item.unwrap().file_name());
    let serials = names.filter_map(|name| name.to_str()?.rsplit('-').next()?.parse::<u64>().ok());
    let last = serials.max().unwrap();
    for serial in last + 1..last + 9 {
        std::fs::create_dir(state.join(format!("live-{serial}"))).unwrap();
    }
    group.push(leader.restart().await);
    let last = make(&group, "late").await;
    shadow.applies(last).await;
}

/// Appends `mib` MiB to the log. All the commands are rejected, so the state does not grow.
async fn fill_log(node: &Node, mib: usize) {
    let path = FilePath::parse(&format!("/{}", vec!["x".repeat(255); 8].join("/"))).unwrap();
    let refused = Proposal::internal(UnixMs::from_raw(1), Command::Delete { path, recursive: false });
    for _ in 0..mib {
        let proposals = (0..512).map(|_| node.propose(refused.clone()));
        assert!(futures::future::join_all(proposals).await.iter().all(Result::is_ok));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn log_above_its_size_limit_is_purged() {
    let dir = tempfile::tempdir().unwrap();
    // The limit on the number of entries is too high to be reached, so only the limit on bytes can cause a
    // purge.
    let (log_keep, checkpoint_every, log_bytes_max) = (1 << 30, 1 << 30, 32 << 20);
    let config = NodeConfig {
        log_keep,
        checkpoint_every,
        log_bytes_max,
        headroom_bytes: None,
        ..NodeConfig::new(dir.path(), "127.0.0.1:1")
    };
    let node = Node::start(config, &bootstrap(), &Environment::real()).await.unwrap();
    let purged = || node.metrics().purged.map_or(0, |purged| purged.index);
    fill_log(&node, 12).await;
    assert_eq!(purged(), 0);
    fill_log(&node, 36).await;
    until("the log is purged", || purged() > 0).await;
    node.shutdown().await;
}

#[test]
fn write_ahead_log_stays_below_the_headroom() {
    let dir = tempfile::tempdir().unwrap();
    // Write all data to one column family, so that the other one never fills its write buffer.
    let entry = |index| Entry {
        log_id: LogId::new(LogLeader::new(1), index),
        payload: EntryPayload::Normal(EncodedProposal(vec![0; 1 << 20].into())),
    };
    let wal_bytes = || {
        let files = std::fs::read_dir(dir.path()).unwrap().map(|item| item.unwrap());
        let logs = files.filter(|file| file.path().extension().is_some_and(|extension| extension == "log"));
        logs.map(|log| log.metadata().map_or(0, |found| found.len())).sum::<u64>()
    };
    TypeConfig::run(async {
        let mut log = LogStore::open(dir.path(), "room", &Workers::Threads).unwrap();
        for from in (0..256).step_by(8) {
            log.blocking_append((from..from + 8).map(entry)).await.unwrap();
        }
        // Wait, because RocksDB removes files in the background.
        let deadline = std::time::Instant::now() + TIMEOUT;
        while wal_bytes() > 128 << 20 {
            assert!(std::time::Instant::now() < deadline, "{} bytes of write-ahead log", wal_bytes());
            std::thread::sleep(Duration::from_millis(20));
        }
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_follower_does_not_prevent_purges() {
    let leader = start(bootstrap()).await;
    let slow = start(leader.joining(true)).await;
    let here = make(std::slice::from_ref(&leader), "early").await;
    slow.applies(here).await;
    *leader.node.network().slowness.lock() = Duration::from_secs(1);
    let purged = || leader.node.metrics().purged.map_or(0, |purged| purged.index);
    let before = purged();
    // Append up to 24 times the limit, faster than the follower receives the entries. A busy machine purges late.
    let filling = async {
        for _ in 0..48 {
            fill_log(&leader.node, 4).await;
            tokio::time::sleep(Duration::from_millis(250)).await;
            if purged() > before {
                return true;
            }
        }
        false
    };
    assert!(filling.await, "nothing was purged");
    *leader.node.network().slowness.lock() = Duration::ZERO;
    let last = make(std::slice::from_ref(&leader), "late").await;
    slow.applies(last).await;
}
