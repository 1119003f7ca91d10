//! Each kind of finding: its real fault is seen in the shell, on the page, in the metrics and by its alerts, and is mended.

mod machines;
pub(crate) mod seen;
mod watchers;

use std::time::Duration;

use gfs_tests::{Cluster, Role, Shape, eventually};

use crate::gateway_keys::{Gateway, Key};
use crate::printed;
use seen::{PATIENCE, see, see_green};

fn operate(cluster: &Cluster, line: &str) -> String {
    printed(&cluster.run_gfs(&line.split(' ').collect::<Vec<_>>()).unwrap())
}

async fn store(cluster: &Cluster, path: &str, bytes: usize, replication: u32) {
    let fs = cluster.connect().await.unwrap();
    fs.write(path, vec![7; bytes]).replication(replication).parents().await.unwrap();
    fs.close().await;
}

async fn name_of(cluster: &Cluster, chunkserver: &str) -> String {
    let address = cluster.address_of(chunkserver).unwrap();
    format!(
        "s{}",
        cluster.status().await.unwrap().servers.iter().find(|server| server.address == address).unwrap().id
    )
}

fn open(shape: Shape) -> Shape {
    Shape { closed: false, ..shape }
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_servers_are_found() {
    let mut cluster = Cluster::start(open(Shape { masters: 3, ..Shape::default() })).await.unwrap();
    store(&cluster, "/private-name", 100, 3).await;
    see_green(&cluster).await;
    assert!(operate(&cluster, "cluster status").contains("What may fail next: 1 master and 2 chunkservers."));

    cluster.kill("chunkserver-1").unwrap();
    let silent = see(&cluster, "chunkserver_silent", &["GfsChunkserverLost"]).await;
    see(&cluster, "chunks_below_goal", &["GfsChunksBelowGoal"]).await;
    cluster.kill("chunkserver-2").unwrap();
    cluster.kill("chunkserver-3").unwrap();
    see(&cluster, "chunks_unreadable", &["GfsChunksUnreadable"]).await;
    see(&cluster, "too_few_chunkservers", &["GfsTooFewChunkservers"]).await;
    let status = operate(&cluster, "cluster status");
    assert!(status.contains("Some files can't be read.") && !status.contains("private-name"), "{status}");

    // The next leader knows since when.
    eventually("all masters have the finding", PATIENCE, async || {
        for master in cluster.names(Role::Master) {
            let history = std::fs::read_to_string(cluster.data_of(&master).join("findings.jsonl"))?;
            anyhow::ensure!(history.contains("chunks_unreadable"));
        }
        Ok(())
    })
    .await
    .unwrap();
    cluster.kill(&cluster.leader().await.unwrap()).unwrap();
    see(&cluster, "master_silent", &["GfsDown"]).await;
    see(&cluster, "chunkserver_silent", &[]).await;
    let top: serde_json::Value = serde_json::from_str(&operate(&cluster, "top --json --count 1")).unwrap();
    let first =
        top["findings"].as_array().unwrap().iter().find(|found| found["subject"] == silent["subject"]);
    assert_eq!(first.unwrap()["since_ms"], silent["since_ms"]);

    cluster.kill(&cluster.leader().await.unwrap()).unwrap();
    see(&cluster, "no_leader", &["GfsNoLeader"]).await;
    cluster.restart_all().unwrap();
    see_green(&cluster).await;
    let history = operate(&cluster, "cluster status --since 1h");
    assert!(
        history.contains("problem  1 chunk has no replica") && history.contains("over     1 chunk has no"),
        "{history}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_chunk_and_full_quota_are_found() {
    let mut cluster = Cluster::start(open(Shape::default())).await.unwrap();
    store(&cluster, "/home/ann/one", 100, 3).await;
    operate(&cluster, "set /home/ann max-bytes=100");
    assert!(!cluster.run_gfs(&["put", "/etc/passwd", "/home/ann/two"]).unwrap().status.success());
    let quota = see(&cluster, "quota", &["GfsFinding"]).await;
    assert!(!quota.to_string().contains("ann"), "{quota}");
    assert_eq!(operate(&cluster, "df --quotas"), "/home/ann\n");
    operate(&cluster, "set /home/ann max-bytes=1MB");
    see_green(&cluster).await;

    for name in cluster.names(Role::Chunkserver) {
        cluster.kill(&name).unwrap();
    }
    for name in cluster.names(Role::Chunkserver) {
        let lost = name_of(&cluster, &name).await;
        cluster.retire(&name).unwrap();
        eventually("the server is given up", PATIENCE, async || {
            anyhow::ensure!(cluster.run_gfs(&["server", "forget", &lost, "--give-up"])?.status.success());
            Ok(())
        })
        .await
        .unwrap();
    }
    for _ in 0..3 {
        cluster.join(Role::Chunkserver).unwrap();
    }
    see(&cluster, "chunks_lost", &["GfsChunksUnreadable"]).await;
    operate(&cluster, "rm /home/ann/one");
    assert_eq!(see(&cluster, "chunks_unreadable", &[]).await["command"], "gfs trash empty");
    operate(&cluster, "trash empty");
    see_green(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn unreachable_server_and_failing_deletions_are_found() {
    let mut cluster =
        Cluster::start(open(Shape { trash: Duration::from_secs(1), ..Shape::default() })).await.unwrap();
    store(&cluster, "/garbage", 100, 3).await;
    let address = cluster.address_of("chunkserver-1").unwrap();
    // A port of this test, at which no chunkserver answers.
    let wrong = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    cluster.set_flag("chunkserver-1", "--advertise", Some(&wrong.local_addr().unwrap().to_string())).unwrap();
    cluster.stop_cleanly("chunkserver-1").await.unwrap();
    cluster.restart("chunkserver-1").unwrap();
    see(&cluster, "chunkserver_unreachable", &["GfsFinding"]).await;
    operate(&cluster, "rm /garbage");
    see(&cluster, "task_failing", &["GfsFinding"]).await;
    cluster.set_flag("chunkserver-1", "--advertise", Some(&address)).unwrap();
    cluster.stop_cleanly("chunkserver-1").await.unwrap();
    cluster.restart("chunkserver-1").unwrap();
    see_green(&cluster).await;
    assert!(operate(&cluster, "cluster status --tasks").contains("deletes garbage on chunkservers"));
}

#[tokio::test(flavor = "multi_thread")]
async fn stuck_drain_and_misplaced_chunks_are_found() {
    let mut cluster = Cluster::start(open(Shape { chunkservers: 4, ..Shape::default() })).await.unwrap();
    for number in 0..12 {
        store(&cluster, &format!("/{number}"), 100, 3).await;
    }
    see_green(&cluster).await;
    // A frozen server counts as alive for three seconds, so the drain begins.
    let drained = name_of(&cluster, "chunkserver-1").await;
    cluster.pause("chunkserver-2").unwrap();
    operate(&cluster, &format!("server drain {drained} --no-wait"));
    let stuck = see(&cluster, "drain_stuck", &["GfsFinding"]).await;
    operate(&cluster, stuck["command"].as_str().unwrap().strip_prefix("gfs ").unwrap());
    cluster.resume("chunkserver-2").unwrap();

    // The new rack has a server that can't take replicas yet.
    let new = cluster.prepare_server(Role::Chunkserver).unwrap();
    let wrong = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    cluster.set_flag(&new, "--rack", Some("new")).unwrap();
    cluster.set_flag(&new, "--advertise", Some(&wrong.local_addr().unwrap().to_string())).unwrap();
    cluster.restart(&new).unwrap();
    see(&cluster, "chunks_misplaced", &["GfsChunksMisplaced"]).await;
    cluster.stop_cleanly(&new).await.unwrap();
    cluster.set_flag(&new, "--advertise", cluster.address_of(&new).as_deref()).unwrap();
    cluster.restart(&new).unwrap();
    see_green(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn old_backup_and_errors_of_a_gateway_are_found() {
    let mut cluster = Cluster::start(open(Shape::default())).await.unwrap();
    operate(&cluster, "cluster set --backup-every 1s");
    see(&cluster, "old_backup", &["GfsFinding"]).await;
    operate(&cluster, &format!("backup {}", cluster.directory().join("backup").display()));
    operate(&cluster, "cluster set --backup-every 1h");
    see_green(&cluster).await;

    store(&cluster, "/bucket/key", 100, 3).await;
    let Some(gateway) = Gateway::start(&cluster).await else { return };
    let key = Key::new(&cluster, &[]);
    // The gateway tries for half a minute.
    cluster.pause("master-1").unwrap();
    let answer = gateway.ask(&key, "GET /bucket/key", &[]);
    cluster.resume("master-1").unwrap();
    assert!(answer.starts_with("HTTP/1.1 50"), "{answer}");
    see(&cluster, "gateway_errors", &[]).await;
    gateway.stop();
    see_green(&cluster).await;
}
