//! New chunkservers get a share of the replicas, and files get as many replicas as their settings say.

use std::time::Duration;

use anyhow::ensure;
use gfs_client::fs::Gfs;
use gfs_tests::{Cluster, Role, Shape, TIMEOUT, eventually};
use tokio::task::JoinSet;

use crate::{json_lines, printed};

/// Stores files of this length, several at a time.
async fn put_files(client: &Gfs, count: usize, length: usize) {
    const AT_A_TIME: usize = 16;
    let mut puts = JoinSet::new();
    for first in 0..AT_A_TIME {
        let client = client.clone();
        puts.spawn(async move {
            for index in (first..count).step_by(AT_A_TIME) {
                let content = vec![7; length];
                let path = format!("/f{index}");
                client.upload(&path, &content[..]).only_new().await.unwrap();
            }
        });
    }
    puts.join_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn new_chunkserver_gets_its_share_of_replicas() {
    const FILES: usize = 40;
    let mut cluster = Cluster::start(Shape::default()).await.unwrap();
    put_files(&cluster.connect().await.unwrap(), FILES, 1 << 20).await;
    let name = cluster.join(Role::Chunkserver).unwrap();
    let address = cluster.address_of(&name).unwrap();
    let status = || anyhow::Ok(json_lines(&cluster.run_gfs(&["--json", "cluster", "status"])?).remove(0));
    eventually("the status shows how much has to move", TIMEOUT, async || {
        let text = printed(&cluster.run_gfs(&["cluster", "status"])?);
        ensure!(text.contains("move to emptier chunkservers"), "{text}");
        Ok(())
    })
    .await
    .unwrap();
    let even = eventually("the servers are equally full", TIMEOUT, async || {
        let status = status()?;
        ensure!(status["uneven_bytes"].is_null() && status["chunks_below_goal"] == 0, "{status}");
        let servers = status["chunkservers"].as_array().unwrap().clone();
        // After a replica has moved to another server, its old copy is deleted a moment later.
        let chunks = servers.iter().map(|server| server["chunks"].as_u64().unwrap()).sum::<u64>();
        ensure!(servers.len() == 4 && chunks == 3 * FILES as u64, "the servers hold {chunks} replicas");
        Ok(servers)
    });
    for server in even.await.unwrap() {
        // An equal share is 30 replicas.
        let chunks = server["chunks"].as_u64().unwrap();
        assert!((24..=36).contains(&chunks), "no equal share (the new server is {address}): {server}");
    }
    let sum = printed(&cluster.run_gfs(&["fsck"]).unwrap());
    assert!(sum.starts_with("40 files, 40 chunks: 0 wait"), "{sum}");
}

#[tokio::test(flavor = "multi_thread")]
async fn changed_replication_changes_the_number_of_replicas() {
    let cluster = Cluster::start(Shape::default()).await.unwrap();
    put_files(&cluster.connect().await.unwrap(), 8, 1000).await;
    for (replication, replicas) in [("replication=1", 8), ("replication=2", 16)] {
        printed(&cluster.run_gfs(&["set", "-R", "/", replication]).unwrap());
        eventually("there are as many replicas as wanted", TIMEOUT, async || {
            let held: u64 = cluster.status().await?.servers.iter().map(|server| server.chunks).sum();
            ensure!(held == replicas, "the servers hold {held} replicas after `gfs set {replication}`");
            Ok(())
        })
        .await
        .unwrap();
    }
    assert_eq!(cluster.run_gfs(&["cat", "/f3"]).unwrap().stdout, vec![7; 1000]);
}

#[tokio::test(flavor = "multi_thread")]
async fn many_small_chunks_are_repaired() {
    repair_small_chunks().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a timing claim; make test-timing runs it"]
async fn timing_small_chunks_are_repaired_quickly() {
    let took = repair_small_chunks().await;
    // More than 200 chunks need repair. An idle machine repairs 100 a second.
    assert!(took < Duration::from_secs(8), "{took:?}");
}

/// Kills a server with many small replicas. Returns the time from the first repair to the last.
async fn repair_small_chunks() -> Duration {
    const FILES: usize = 300;
    let mut cluster = Cluster::start(Shape { chunkservers: 4, ..Shape::default() }).await.unwrap();
    put_files(&cluster.connect().await.unwrap(), FILES, 100).await;
    printed(&cluster.run_gfs(&["cluster", "set", "--lost-after", "5s", "--repair-rate", "50MB"]).unwrap());
    // The client may have avoided a server that was late, so take the fullest.
    let is_reported =
        |status: &gfs_client::ClusterStatusReply| status.servers.iter().any(|server| server.chunks > 200);
    let status = cluster.wait_for_status("the replicas are reported", TIMEOUT, is_reported).await.unwrap();
    let fullest = status.servers.iter().max_by_key(|server| server.chunks).unwrap();
    let name = cluster.name_at(&fullest.address).unwrap();
    cluster.kill(&name).unwrap();
    let weak = |count: u64| move |status: &gfs_client::ClusterStatusReply| status.chunks_below_goal <= count;
    let is_lost = |status: &gfs_client::ClusterStatusReply| status.chunks_below_goal > 100;
    let status = cluster.wait_for_status("the lost replicas are counted", TIMEOUT, is_lost).await.unwrap();
    cluster
        .wait_for_status("the repair has begun", TIMEOUT, weak(status.chunks_below_goal - 1))
        .await
        .unwrap();
    let begun = std::time::Instant::now();
    cluster.wait_for_status("all is repaired", TIMEOUT, weak(0)).await.unwrap();
    begun.elapsed()
}
