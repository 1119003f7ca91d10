//! Health checks of the machines of servers: their disks, clocks and releases.

use std::time::Duration;

use gfs_tests::{Cluster, Need, Release, Role, Shape, eventually, require};
use tokio_util::task::AbortOnDropHandle;

use super::seen::{REPORT_TIMEOUT, see, see_green, see_no_more, until_check_fails};
use super::{operate, store, unsecured};
use crate::monitoring::slow_requests::{slow_disk_flag, start_with_slow_disks};

#[tokio::test(flavor = "multi_thread")]
async fn full_and_failed_disks_are_found() {
    require!(Need::Disks);
    let mut cluster =
        Cluster::start(unsecured(Shape { disk_bytes: Some(2 << 30), ..Shape::default() })).await.unwrap();
    cluster.judge_elsewhere();
    store(&cluster, "/file", 100, 3).await;
    see_green(&cluster).await;
    cluster.fill_disk("master-1", 600 << 20).unwrap();
    see(&cluster, "master_full", &["GfsMasterDiskNearlyFull"]).await;
    for name in cluster.names(Role::Chunkserver) {
        cluster.fill_disk(&name, 100 << 20).unwrap();
    }
    see(&cluster, "chunkservers_full", &["GfsChunkserversNearlyFull"]).await;
    cluster.mend_disks().unwrap();
    see_green(&cluster).await;

    // A server goes on after the loss of one of its two disks.
    let second = cluster.directory().join("second-disk");
    let both = format!("{},{}", cluster.data_of("chunkserver-1").display(), second.display());
    cluster.stop_cleanly("chunkserver-1").await.unwrap();
    cluster.set_flag("chunkserver-1", "--data", Some(&both)).unwrap();
    cluster.set_flag("chunkserver-1", "--add-disks", None).unwrap();
    cluster.restart("chunkserver-1").unwrap();
    cluster.wait_until_up().await.unwrap();
    cluster.kill_disk("chunkserver-1").unwrap();
    for number in 0..8 {
        store(&cluster, &format!("/{number}"), 100, 3).await;
    }
    see(&cluster, "disk_failed", &["GfsDiskFailed"]).await;
    cluster.mend_disks().unwrap();
    cluster.restart_all().unwrap();
    see_no_more(&cluster, "disk_failed").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn wrong_clock_and_old_certificate_are_found() {
    require!(Need::Faketime);
    let library = gfs_tests::faketime_library().unwrap();
    let shifted = |by| [("LD_PRELOAD", library.as_str()), ("FAKETIME", by), ("DONT_FAKE_MONOTONIC", "1")];
    let mut cluster = Cluster::prepare(Shape { masters: 3, closed: true, ..Shape::default() }).unwrap();
    cluster.set_variables(&shifted("-25d"));
    cluster.restart_all().unwrap();
    cluster.wait_until_up().await.unwrap();

    // 25 days pass for all but the chunkservers and one master.
    for name in ["master-1", "master-2"] {
        cluster.kill(name).unwrap();
        cluster.set_variables_of(name, &shifted("+0d")).unwrap();
    }
    cluster.restart_all().unwrap();
    until_check_fails(&cluster, "wrong_clock", |found| {
        found["text"].as_str().unwrap().contains(" days behind")
    })
    .await;
    see(&cluster, "wrong_clock", &["GfsFinding"]).await;
    see(&cluster, "certificate", &["GfsFinding"]).await;
    cluster.kill_all().unwrap();
    cluster.set_variables(&shifted("+0d"));
    cluster.restart_all().unwrap();
    see_green(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_lines_of_the_audit_log_are_found() {
    let mut cluster = Cluster::start(Shape { closed: true, ..Shape::default() }).await.unwrap();
    cluster.expect_error("audit log");
    let audit = cluster.data_of("master-1").join("audit");
    see_green(&cluster).await;
    let block = async || {
        std::fs::remove_dir_all(&audit)?;
        Ok(std::fs::write(&audit, "in the way")?)
    };
    eventually("a file is where the directory was", REPORT_TIMEOUT, block).await.unwrap();
    // A loss is reported only for half a minute, so the losses go on until they are seen.
    let fs = cluster.connect().await.unwrap();
    let changes = AbortOnDropHandle::new(tokio::spawn(async move {
        for number in 0..REPORT_TIMEOUT.as_secs() {
            fs.create_dir(format!("/unrecorded-{number}")).await.unwrap();
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }));
    see(&cluster, "audit_lines_lost", &["GfsFinding"]).await;
    drop(changes);
    std::fs::remove_file(&audit).unwrap();
    see_green(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn older_release_is_found() {
    let release = Release::with_cluster_version(8);
    require!(release);
    let old = release.program().unwrap();
    let mut cluster = Cluster::start(unsecured(Shape::default())).await.unwrap();
    cluster.downgrade("chunkserver-1", old.path()).await.unwrap();
    see(&cluster, "older_release", &[]).await;
    cluster.upgrade("chunkserver-1").await.unwrap();
    see_green(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_chunkserver_is_found() {
    require!(Need::Program("cc"));
    let cluster = start_with_slow_disks(unsecured(Shape::default())).await;
    let fs = cluster.connect().await.unwrap();
    // Several chunks, so that each server is the primary of some.
    let writer = tokio::spawn(async move {
        let mut logs = Vec::new();
        for number in 0..6 {
            logs.push(fs.log(format!("/log-{number}")).await.unwrap());
        }
        for _ in 0..4000 {
            futures::future::join_all(logs.iter().map(|log| log.append("record"))).await;
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    });
    let flag = slow_disk_flag(&cluster, "chunkserver-1");
    std::fs::write(&flag, "").unwrap();
    see(&cluster, "chunkserver_slow", &["GfsChunkserverSlow"]).await;
    std::fs::remove_file(flag).unwrap();
    see_green(&cluster).await;
    writer.abort();
}

#[tokio::test(flavor = "multi_thread")]
async fn master_with_a_stalled_disk_is_found() {
    require!(Need::Program("cc"));
    // A shadow, because it can't become the leader meanwhile.
    let mut cluster = start_with_slow_disks(unsecured(Shape { shadows: 1, ..Shape::default() })).await;
    cluster.expect_error("this master's disk hangs");
    see_green(&cluster).await;
    let flag = slow_disk_flag(&cluster, "shadow-1").with_extension("stalled");
    std::fs::write(&flag, "").unwrap();
    for number in 0..3 {
        operate(&cluster, &format!("mkdir /{number}"));
    }
    see(&cluster, "master_behind", &["GfsMasterBehind"]).await;
    std::fs::remove_file(flag).unwrap();
    see_green(&cluster).await;
}

/// Two masters share the first loopback address, and each further server has one of its own.
#[derive(Debug)]
struct CrowdedFirstHost;

impl gfs_tests::Hosts for CrowdedFirstHost {
    fn address(&self, name: &str) -> anyhow::Result<String> {
        let host = match name {
            "master-1" | "master-2" | "chunkserver-1" => 1,
            "master-3" | "chunkserver-2" => 2,
            "master-4" | "chunkserver-3" => 3,
            _ => 4,
        };
        Ok(gfs_tests::Loopback.address(name)?.replace("127.0.0.1", &format!("127.0.0.{host}")))
    }

    fn spawn(&self, name: &str, command: &mut std::process::Command) -> anyhow::Result<std::process::Child> {
        gfs_tests::Loopback.spawn(name, command)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn most_masters_share_a_machine() {
    let shape = Shape { masters: 3, ..Shape::default() };
    let mut cluster = Cluster::start_on(shape, std::sync::Arc::new(CrowdedFirstHost)).await.unwrap();
    see(&cluster, "machine_critical", &["GfsFinding"]).await;
    crate::until_printed(
        &cluster,
        "cluster status",
        &["would not survive the loss of the machine 127.0.0.1"],
    )
    .await;
    for _ in 0..2 {
        cluster.join(Role::Master).unwrap();
        cluster.wait_until_up().await.unwrap();
    }
    see_green(&cluster).await;
    crate::until_printed(&cluster, "cluster status", &["survives the loss of any one of its 4 machines"])
        .await;
}
