//! Each health check: its real fault is seen in the shell, on the web UI, in the metrics and by its alerts, and is mended.

mod all_kinds;
mod disks;
mod full_cluster;
mod gateways_and_mounts;
mod machines;
mod notifications;
pub(crate) mod seen;

use std::time::{Duration, Instant};

use gfs_client::ClusterStatusReply;
use gfs_tests::{Cluster, Need, Role, Shape, TIMEOUT, eventually, require};

use crate::monitoring::slow_requests::{slow_disk_flag, start_with_slow_disks};
use crate::{chunkserver_at, printed, until_printed};
use seen::{REPORT_TIMEOUT, see, see_green, try_to_see, until_check_fails};

fn operate(cluster: &Cluster, line: &str) -> String {
    printed(&cluster.run_gfs(&line.split(' ').collect::<Vec<_>>()).unwrap())
}

async fn store(cluster: &Cluster, path: &str, bytes: usize, replication: u32) {
    let fs = cluster.connect().await.unwrap();
    fs.write(path, vec![7; bytes]).replication(replication).parents().await.unwrap();
    fs.close().await;
}

async fn until_all_have_a_replica(cluster: &Cluster) {
    let holds = |status: &ClusterStatusReply| status.servers.iter().all(|server| server.chunks > 0);
    cluster.wait_for_status("each chunkserver has a replica", REPORT_TIMEOUT, holds).await.unwrap();
}

fn unsecured(shape: Shape) -> Shape {
    Shape { closed: false, ..shape }
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_servers_are_found() {
    let mut cluster = Cluster::start(unsecured(Shape { masters: 3, ..Shape::default() })).await.unwrap();
    store(&cluster, "/private-name", 100, 3).await;
    see_green(&cluster).await;
    until_printed(&cluster, "cluster status", &["Can tolerate the loss of 1 master and 2 chunkservers."])
        .await;

    let first = chunkserver_at(&cluster, &cluster.address_of("chunkserver-1").unwrap()).await;
    cluster.kill("chunkserver-1").unwrap();
    see(&cluster, "chunkserver_silent", &["GfsChunkserverLost"]).await;
    see(&cluster, "chunks_below_goal", &["GfsChunksBelowGoal"]).await;
    cluster.kill("chunkserver-2").unwrap();
    cluster.kill("chunkserver-3").unwrap();
    see(&cluster, "chunks_unreadable", &["GfsChunksUnreadable"]).await;
    see(&cluster, "too_few_chunkservers", &["GfsTooFewChunkservers"]).await;
    let status = until_printed(&cluster, "cluster status", &["Some files can't be read."]).await;
    assert!(!status.contains("private-name"), "{status}");

    // The next leader knows since when.
    let silent = until_check_fails(&cluster, "chunkserver_silent", |found| found["subject"] == first).await;
    eventually("all masters have recorded the failure", REPORT_TIMEOUT, async || {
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
    let later = until_check_fails(&cluster, "chunkserver_silent", |found| found["subject"] == first).await;
    assert_eq!(later["since_ms"], silent["since_ms"]);

    cluster.kill(&cluster.leader().await.unwrap()).unwrap();
    see(&cluster, "no_leader", &["GfsNoLeader"]).await;
    cluster.restart_all().unwrap();
    see_green(&cluster).await;
    let changes = ["problem  1 chunk has no replica", "over     1 chunk has no"];
    until_printed(&cluster, "cluster status --since 1h", &changes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn master_that_waits_for_reports_is_not_green() {
    let mut cluster = Cluster::start(unsecured(Shape::default())).await.unwrap();
    store(&cluster, "/file", 100, 3).await;
    cluster.kill("chunkserver-1").unwrap();
    // After its start, a master waits only ten seconds for the reports of chunkservers. A busy machine may need
    // another crash to look in all places, but the status must be right during each wait.
    eventually("the wait is seen", REPORT_TIMEOUT, async || {
        cluster.kill("master-1")?;
        let began = Instant::now();
        cluster.restart("master-1")?;
        let status = operate(&cluster, "cluster status");
        assert!(
            status.contains("counting the replicas") || began.elapsed() >= Duration::from_secs(10),
            "{status}"
        );
        let look = async || try_to_see(&cluster, "unmeasured", &["GfsFinding"]).await;
        eventually("unmeasured", Duration::from_secs(20), look).await
    })
    .await
    .unwrap();
    cluster.restart("chunkserver-1").unwrap();
    see_green(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_chunk_and_full_quota_are_found() {
    let mut cluster = Cluster::start(unsecured(Shape::default())).await.unwrap();
    store(&cluster, "/home/ann/one", 100, 3).await;
    operate(&cluster, "set /home/ann max-bytes=100");
    assert!(!cluster.run_gfs(&["put", "/etc/passwd", "/home/ann/two"]).unwrap().status.success());
    see(&cluster, "quota", &["GfsFinding"]).await;
    let quota = until_check_fails(&cluster, "quota", |_| true).await;
    assert!(!quota.to_string().contains("ann"), "{quota}");
    assert_eq!(operate(&cluster, "df --quotas"), "/home/ann\n");
    operate(&cluster, "set /home/ann max-bytes=1MB");
    see_green(&cluster).await;

    for name in cluster.names(Role::Chunkserver) {
        cluster.kill(&name).unwrap();
    }
    until_printed(&cluster, "cluster status", &["chunkservers: 0 of 3 alive"]).await;
    for name in cluster.names(Role::Chunkserver) {
        let lost = chunkserver_at(&cluster, &cluster.address_of(&name).unwrap()).await;
        cluster.retire(&name).unwrap();
        operate(&cluster, &format!("server forget {lost} --give-up"));
    }
    for _ in 0..3 {
        cluster.join(Role::Chunkserver).unwrap();
    }
    see(&cluster, "chunks_lost", &["GfsChunksUnreadable"]).await;
    // A master that has just started must not take the lost chunk for a new one.
    cluster.restart_cleanly("master-1").await.unwrap();
    eventually("the chunk is lost again", REPORT_TIMEOUT, async || {
        let status = String::from_utf8(cluster.run_gfs(&["cluster", "status"])?.stdout)?;
        assert!(!status.contains("All files can be read"), "{status}");
        anyhow::ensure!(status.contains("No good replica is left"));
        Ok(())
    })
    .await
    .unwrap();
    operate(&cluster, "rm /home/ann/one");
    until_check_fails(&cluster, "chunks_unreadable", |found| found["command"] == "gfs trash empty").await;
    see(&cluster, "chunks_unreadable", &[]).await;
    operate(&cluster, "trash empty");
    see_green(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn unreachable_server_and_failing_deletions_are_found() {
    let mut cluster =
        Cluster::start(unsecured(Shape { trash: Duration::from_secs(1), ..Shape::default() })).await.unwrap();
    store(&cluster, "/garbage", 100, 3).await;
    until_all_have_a_replica(&cluster).await;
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
    until_printed(&cluster, "cluster status --tasks", &["deletes garbage on chunkservers"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stuck_drain_and_misplaced_chunks_are_found() {
    require!(Need::Program("cc"));
    let mut cluster = start_with_slow_disks(unsecured(Shape::default())).await;
    store(&cluster, "/file", 100, 3).await;
    until_all_have_a_replica(&cluster).await;
    let drained = chunkserver_at(&cluster, &cluster.address_of("chunkserver-1").unwrap()).await;
    // Only this server could take the replica. It lets the drain begin, and then freezes.
    let spare = cluster.prepare_server(Role::Chunkserver).unwrap();
    cluster.restart(&spare).unwrap();
    cluster.wait_until_up().await.unwrap();
    cluster.wait_for_status("it has reported", TIMEOUT, |status| status.counted).await.unwrap();
    // Until then, stalled disks keep the others from sending the replica.
    cluster.expect_error("disk does not answer");
    let stalls = [1, 2, 3]
        .map(|number| slow_disk_flag(&cluster, &format!("chunkserver-{number}")).with_extension("stalled"));
    stalls.iter().for_each(|flag| std::fs::write(flag, "").unwrap());
    operate(&cluster, &format!("server drain {drained} --no-wait"));
    cluster.pause(&spare).unwrap();
    stalls.iter().for_each(|flag| std::fs::remove_file(flag).unwrap());
    see(&cluster, "drain_stuck", &["GfsFinding"]).await;
    let stuck = until_check_fails(&cluster, "drain_stuck", |found| found["subject"] == drained).await;
    operate(&cluster, stuck["command"].as_str().unwrap().strip_prefix("gfs ").unwrap());
    cluster.resume(&spare).unwrap();
    see_green(&cluster).await;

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
async fn code_that_survives_fewer_racks_is_found() {
    let mut cluster = Cluster::start(unsecured(Shape { chunkservers: 2, ..Shape::default() })).await.unwrap();
    for rack in ["b", "c"] {
        let new = cluster.prepare_server(Role::Chunkserver).unwrap();
        cluster.set_flag(&new, "--rack", Some(rack)).unwrap();
        cluster.restart(&new).unwrap();
    }
    cluster.wait_until_up().await.unwrap();
    let fs = cluster.connect().await.unwrap();
    fs.write("/film", vec![7; 1 << 20]).await.unwrap();
    operate(&cluster, "set / code=2+2 after=0s");
    until_check_fails(&cluster, "coding_blocked", |found| found["subject"] == "fewer_racks").await;
    see(&cluster, "coding_blocked", &["GfsFinding"]).await;
    operate(&cluster, "set / racks=1");
    gfs_tests::wait_until_coded(&fs, "/film").await.unwrap();
    see_green(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn old_backup_is_found() {
    let cluster = Cluster::start(unsecured(Shape::default())).await.unwrap();
    operate(&cluster, "cluster set --backup-every 1s");
    see(&cluster, "old_backup", &["GfsFinding"]).await;
    operate(&cluster, &format!("backup {}", cluster.directory().join("backup").display()));
    operate(&cluster, "cluster set --backup-every 1h");
    see_green(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn old_copy_on_a_standby_is_found() {
    let primary = Cluster::start(unsecured(Shape { chunkservers: 1, ..Shape::default() })).await.unwrap();
    let cluster = Cluster::start(unsecured(Shape::default())).await.unwrap();
    operate(&primary, "mkdir /data");
    let (from, to) = (primary.masters().join(","), cluster.masters().join(","));
    let copy =
        |age| operate(&cluster, &format!("standby run --once --from {from} --to {to} --max-age {age} /data"));
    copy("1s");
    see(&cluster, "standby_behind", &["GfsStandbyBehind"]).await;
    copy("1h");
    see_green(&cluster).await;
}
