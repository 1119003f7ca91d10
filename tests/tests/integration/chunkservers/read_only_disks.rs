//! A chunkserver whose file system is mounted read-only.

use std::time::Duration;

use anyhow::ensure;
use gfs_client::fs::Gfs;
use gfs_tests::{Cluster, Need, Role, Shape, eventually, require};

use crate::{chunkserver_at, complaint, until_printed};

const SERVER: &str = "chunkserver-1";
const REPAIR_TIMEOUT: Duration = Duration::from_secs(60);
/// A packed replica, one with a file of its own, and a file that was being appended to.
const FILES: [(&str, usize); 3] = [("/small", 1000), ("/large", 3 << 20), ("/log", 200)];

/// A secured cluster with one chunkserver.
async fn cluster_with_files() -> (Cluster, Gfs) {
    let shape = Shape { chunkservers: 1, closed: true, disk_bytes: Some(3 << 30), ..Shape::default() };
    let mut cluster = Cluster::start(shape).await.unwrap();
    cluster.expect_error("disk can't be written");
    let fs = cluster.connect().await.unwrap();
    for (path, length) in FILES {
        let appended = if path == "/log" { 100 } else { 0 };
        fs.upload(path, &vec![7; length - appended][..]).replication(1).await.unwrap();
    }
    fs.open("/log").await.unwrap().write_at(100, vec![7; 100]).await.unwrap();
    (cluster, fs)
}

/// The only chunkserver has lost power, and has then started with a read-only disk.
async fn after_a_power_cut() -> (Cluster, Gfs) {
    let (mut cluster, fs) = cluster_with_files().await;
    cluster.cut_power_of(SERVER).unwrap();
    cluster.remount_disk_with(SERVER, "ro").unwrap();
    cluster.restart(SERVER).unwrap();
    until_printed(&cluster, "disk list", &["failing", "Read-only file system"]).await;
    // After a power cut, a read needs a grant, and no other server can join that.
    assert!(!cluster.run_gfs(&["--timeout", "3s", "cat", "/log"]).unwrap().status.success());
    (cluster, fs)
}

async fn until_all_are_read(cluster: &Cluster) {
    for (path, length) in FILES {
        let read = async || {
            let output = cluster.run_gfs(&["--timeout", "5s", "cat", path])?;
            ensure!(output.status.success(), "{path}: {}", String::from_utf8_lossy(&output.stderr));
            Ok(output.stdout)
        };
        assert!(
            eventually("the file is read", REPAIR_TIMEOUT, read).await.unwrap() == vec![7; length],
            "{path}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn last_replicas_are_copied_from_a_read_only_disk() {
    require!(Need::Disks);
    let (mut cluster, fs) = after_a_power_cut().await;
    let server = chunkserver_at(&cluster, &cluster.address_of(SERVER).unwrap()).await;
    let disk = cluster.data_of(SERVER).display().to_string();
    let refusal = complaint(&cluster.run_gfs(&["disk", "undrain", &server, &disk]).unwrap());
    assert!(refusal.contains("repair its file system"), "{refusal}");

    // From the second start on, the directory counts as an older copy.
    cluster.restart_cleanly(SERVER).await.unwrap();
    cluster.join(Role::Chunkserver).unwrap();
    let has_moved = async || {
        let address = cluster.address_of(SERVER).unwrap();
        for (path, _) in FILES {
            let chunks = super::chunks_of(&fs, path).await?;
            let has_left =
                |chunk: &gfs_client::Chunk| matches!(&chunk.replicas[..], [only] if only.address != address);
            ensure!(chunks.iter().all(has_left), "{path}: {chunks:?}");
        }
        Ok(())
    };
    eventually("the replicas have moved", REPAIR_TIMEOUT, has_moved).await.unwrap();
    cluster.kill(SERVER).unwrap();
    until_all_are_read(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn repaired_disk_is_used_again_without_a_decision() {
    require!(Need::Disks);
    let (mut cluster, fs) = after_a_power_cut().await;
    let write = async { fs.open("/large").await?.write_at(0, vec![7; 100]).await };
    assert!(!matches!(tokio::time::timeout(Duration::from_secs(3), write).await, Ok(Ok(()))));
    cluster.stop_cleanly(SERVER).await.unwrap();
    cluster.remount_disk_with(SERVER, "rw").unwrap();
    cluster.restart(SERVER).unwrap();
    until_all_are_read(&cluster).await;
    fs.open("/log").await.unwrap().write_at(200, vec![7; 100]).await.unwrap();
    assert_eq!(fs.read("/log").await.unwrap(), vec![7; 300]);
}

#[tokio::test(flavor = "multi_thread")]
async fn replicas_move_to_another_disk_of_the_server() {
    require!(Need::Disks);
    let (mut cluster, _) = cluster_with_files().await;
    cluster.cut_power_of(SERVER).unwrap();
    cluster.remount_disk_with(SERVER, "ro").unwrap();
    let second = cluster.directory().join("second").display().to_string();
    let both = format!("{},{second}", cluster.data_of(SERVER).display());
    cluster.set_flag(SERVER, "--add-disks", None).unwrap();
    cluster.set_flag(SERVER, "--data", Some(&both)).unwrap();
    cluster.restart(SERVER).unwrap();
    until_all_are_read(&cluster).await;
    cluster.set_flag(SERVER, "--data", Some(&second)).unwrap();
    cluster.restart_cleanly(SERVER).await.unwrap();
    until_all_are_read(&cluster).await;
}
