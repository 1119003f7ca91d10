//! Health checks of disks that still work: failing, drained, and behind with their scrub.

use std::os::unix::fs::FileExt;

use gfs_tests::{Cluster, Need, Role, Shape, require};

use super::seen::{see, see_green, until_check_fails};
use super::{operate, store, unsecured};
use crate::chunkserver_at;
use crate::monitoring::slow_requests::{slow_disk_flag, start_with_slow_disks};

const SERVER: &str = "chunkserver-1";

#[tokio::test(flavor = "multi_thread")]
async fn rotting_and_drained_disks_are_found() {
    let mut cluster = Cluster::start(unsecured(Shape::default())).await.unwrap();
    cluster.expect_error("disk");
    let name = chunkserver_at(&cluster, &cluster.address_of(SERVER).unwrap()).await;
    let disk = format!("{name} {}", cluster.data_of(SERVER).display());
    let fs = cluster.connect().await.unwrap();
    for number in 0..32 {
        fs.write(format!("/{number}"), vec![7; 70_000]).replication(3).await.unwrap();
    }
    // After a clean stop, the chunk files have all data.
    cluster.stop_cleanly(SERVER).await.unwrap();
    for replica in std::fs::read_dir(cluster.data_of(SERVER).join("chunks")).unwrap() {
        let file = std::fs::File::options().write(true).open(replica.unwrap().path()).unwrap();
        file.write_all_at(b"rot", 1).unwrap();
    }
    cluster.restart(SERVER).unwrap();
    cluster.wait_until_up().await.unwrap();
    operate(&cluster, "scrub --no-wait");
    see(&cluster, "disk_failing", &["GfsFinding"]).await;
    until_check_fails(&cluster, "disk_failing", |found| found["subject"] == name).await;
    operate(&cluster, &format!("disk undrain {disk}"));
    see_green(&cluster).await;

    cluster.join(Role::Chunkserver).unwrap();
    cluster.wait_until_up().await.unwrap();
    see_green(&cluster).await;
    operate(&cluster, &format!("disk drain {disk}"));
    see(&cluster, "disk_draining", &["GfsFinding"]).await;
    let is_empty = |found: &serde_json::Value| found["text"].as_str().unwrap().contains("can be removed");
    let drained = until_check_fails(&cluster, "disk_draining", is_empty).await;
    operate(&cluster, drained["command"].as_str().unwrap().strip_prefix("gfs ").unwrap());
    see_green(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn overdue_scrub_is_found() {
    require!(Need::Program("cc"));
    let mut cluster = start_with_slow_disks(unsecured(Shape::default())).await;
    // Each read of the slow disk takes 0.3 s, so a pass takes many times its period.
    store(&cluster, "/file", 24 << 20, 3).await;
    cluster.set_flag(SERVER, "--scrub-period", Some("1s")).unwrap();
    cluster.restart_cleanly(SERVER).await.unwrap();
    let flag = slow_disk_flag(&cluster, SERVER);
    std::fs::write(&flag, "").unwrap();
    see(&cluster, "scrub_overdue", &["GfsFinding"]).await;
    std::fs::remove_file(flag).unwrap();
    cluster.set_flag(SERVER, "--scrub-period", Some("1d")).unwrap();
    cluster.restart_cleanly(SERVER).await.unwrap();
    see_green(&cluster).await;
}
