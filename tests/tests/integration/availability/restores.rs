//! What a restore ends, and the backups that it needs.

use std::process::Command;
use std::time::{Duration, SystemTime};

use gfs_tests::{Cluster, Shape, TIMEOUT, eventually, gfs_binary, workspace};

use crate::security::authentication::operate;
use crate::{complaint, printed};

#[tokio::test(flavor = "multi_thread")]
async fn former_masters_stop_when_they_wake_up() {
    let mut cluster = Cluster::start(Shape { masters: 3, ..Shape::default() }).await.unwrap();
    let fs = cluster.connect().await.unwrap();
    fs.write("/kept", "kept").await.unwrap();
    let backup = cluster.directory().join("backup").display().to_string();
    operate(&cluster, &["backup", &backup, "--unencrypted"]);
    let former = ["master-2", "master-3"];
    for name in former {
        cluster.pause(name).unwrap();
        cluster.excuse(name).unwrap();
    }
    cluster.kill("master-1").unwrap();
    cluster.empty_data("master-1", false).unwrap();
    let (data, address) = (cluster.data_of("master-1"), cluster.address_of("master-1").unwrap());
    operate(&cluster, &["restore", &backup, "--data", data.to_str().unwrap(), "--listen", &address]);
    cluster.restart("master-1").unwrap();
    assert_eq!(fs.read("/kept").await.unwrap(), "kept");

    for name in former {
        cluster.resume(name).unwrap();
    }
    for name in former {
        let (_, told) = cluster.wait_for_end(name).await.unwrap();
        assert!(told.contains("removed from the group"), "{told}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn expired_backups_go_before_a_new_one_is_tried_but_three_stay() {
    let root = tempfile::tempdir().unwrap();
    let [programs, scripts, backups] = ["bin", "sbin", "backups"].map(|name| root.path().join(name));
    for directory in [&programs, &scripts, &backups] {
        std::fs::create_dir(directory).unwrap();
    }
    std::os::unix::fs::symlink(gfs_binary().unwrap(), programs.join("gfs")).unwrap();
    std::os::unix::fs::symlink(workspace().join("deploy/gfs-keep-backups"), scripts.join("keep")).unwrap();
    for day in 1..=5 {
        for ending in ["", ".volume-1"] {
            let file =
                std::fs::File::create(backups.join(format!("gfs-2020-01-0{day}.backup{ending}"))).unwrap();
            file.set_modified(SystemTime::now() - Duration::from_hours(30 * 24)).unwrap();
        }
    }
    let failed =
        Command::new(scripts.join("keep")).arg(&backups).args(["3", "--no-such-flag"]).output().unwrap();
    assert!(!failed.status.success());
    let left = printed(&Command::new("ls").arg(&backups).output().unwrap());
    assert!(left.lines().count() == 6 && left.starts_with("gfs-2020-01-03"), "{left}");
}

/// Stops all servers, and starts only the master, from this backup.
fn restore_master_alone(cluster: &mut Cluster, backup: &str) {
    for name in ["master-1", "chunkserver-1", "chunkserver-2", "chunkserver-3"] {
        cluster.kill(name).unwrap();
    }
    cluster.empty_data("master-1", false).unwrap();
    let (data, address) = (cluster.data_of("master-1"), cluster.address_of("master-1").unwrap());
    operate(cluster, &["restore", backup, "--data", data.to_str().unwrap(), "--listen", &address]);
    cluster.restart("master-1").unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn restored_files_wait_for_chunkservers_that_start_late() {
    let mut cluster = Cluster::start(Shape::default()).await.unwrap();
    let fs = cluster.connect().await.unwrap();
    fs.write("/grown", vec![1; 100_000]).await.unwrap();
    let backup = cluster.directory().join("backup").display().to_string();
    operate(&cluster, &["backup", &backup, "--unencrypted"]);
    let grown = vec![2; 3 << 20];
    let file = fs.open("/grown").await.unwrap();
    file.write_at(0, &grown).await.unwrap();
    file.flush().await.unwrap();

    restore_master_alone(&mut cluster, &backup);
    let refused = cluster.run_gfs(&["--timeout", "14s", "cat", "/grown"]).unwrap();
    assert!(complaint(&refused).contains("gfs server forget s1"), "{refused:?}");
    // Two servers have all chunks, and the advice works for the third.
    (1..=2).for_each(|number| cluster.restart(&format!("chunkserver-{number}")).unwrap());
    cluster.wait_until_up().await.unwrap();
    let status =
        cluster.wait_for_status("the replicas are counted", TIMEOUT, |status| status.counted).await.unwrap();
    let silent = status.servers.iter().find(|server| !server.alive).unwrap();
    operate(&cluster, &["server", "forget", &format!("s{}", silent.id)]);
    assert!(cluster.connect().await.unwrap().read("/grown").await.unwrap() == grown);
}

#[tokio::test(flavor = "multi_thread")]
async fn restored_snapshot_never_shows_later_writes() {
    let mut cluster = Cluster::start(Shape::default()).await.unwrap();
    let fs = cluster.connect().await.unwrap();
    let (old, new) = (vec![1; 100_000], vec![2; 100_000]);
    fs.write("/source", old.clone()).await.unwrap();
    fs.copy("/source", "/snapshot").await.unwrap();
    let backup = cluster.directory().join("backup").display().to_string();
    operate(&cluster, &["backup", &backup, "--unencrypted"]);
    fs.remove("/snapshot").forever().await.unwrap();
    let is_collected = async || {
        anyhow::ensure!(fs.admin().cluster_status().await?.files == 1);
        Ok(())
    };
    eventually("the snapshot is collected", TIMEOUT, is_collected).await.unwrap();
    let file = fs.open("/source").await.unwrap();
    file.write_at(0, &new).await.unwrap();
    file.flush().await.unwrap();

    restore_master_alone(&mut cluster, &backup);
    (1..=3).for_each(|number| cluster.restart(&format!("chunkserver-{number}")).unwrap());
    let source = cluster.connect().await.unwrap().read("/source").await.unwrap();
    assert!(source == old || source == new);
    let snapshot = cluster.run_gfs(&["--timeout", "15s", "cat", "/snapshot"]).unwrap();
    if snapshot.status.success() {
        assert!(snapshot.stdout == old, "the snapshot has changed");
    } else {
        // The snapshot was deleted for good, so its replicas may have been collected before the restore.
        let checked = cluster.run_gfs(&["fsck"]).unwrap();
        let report = String::from_utf8_lossy(&checked.stdout);
        let is_lost = report.lines().any(|line| line.starts_with("/snapshot ") && line.contains(" lost: "));
        assert!(checked.status.code() == Some(6) && is_lost, "{snapshot:?}: {checked:?}");
    }
}
