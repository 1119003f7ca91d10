//! A full cluster refuses writes instead of letting them wait, and a failed disk is not taken for a full one.

use std::io::Write;

use gfs_client::fs::ErrorKind;
use gfs_tests::{Cluster, Mounted, Need, Role, Shape, require};

use super::seen::{see, see_no_more, until_check_fails};
use super::{operate, store, unsecured};
use crate::s3::keys::{Gateway, Key};
use crate::{complaint, until_printed};

#[track_caller]
fn assert_refused<T>(outcome: gfs_client::fs::Result<T>) {
    let error = outcome.err().unwrap();
    assert_eq!((error.kind(), error.is_timeout()), (ErrorKind::Full, false), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn full_cluster_refuses_writes_everywhere() {
    require!(Need::Disks, Need::Fuse);
    let shape = Shape { chunk_bytes: 4 << 20, disk_bytes: Some(2 << 30), ..Shape::default() };
    let mut cluster = Cluster::start(unsecured(shape)).await.unwrap();
    let (gateway, key) = (Gateway::start_with(&cluster, &[]).await, Key::new(&cluster, &[]));
    let mount = Mounted::new(&cluster, "mount", &[]).unwrap();
    let fs = cluster.connect().await.unwrap();
    fs.create_dir("/bucket").await.unwrap();
    let mut begun = Vec::new();
    for replication in [1, 3] {
        let file = fs.create(format!("/begun-{replication}")).replication(replication).await.unwrap();
        file.write_at(0, "x").await.unwrap();
        begun.push(file);
    }

    for name in cluster.names(Role::Chunkserver) {
        cluster.fill_disk(&name, 100 << 20).unwrap();
    }
    see(&cluster, "chunkservers_full", &["GfsProblem"]).await;
    until_printed(&cluster, "cluster status", &["The cluster is full: nothing can be written."]).await;
    assert_refused(fs.write("/small", "x").await);
    assert_refused(fs.write("/large", vec![7; 3 << 20]).await);
    assert_refused(fs.create("/log").await.unwrap().append("x").await);
    // More than the 1 MiB that a chunkserver writes before it looks at its free space again.
    for file in &begun {
        let error = file.write_at(1, vec![7; 3 << 20]).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Full, "{error}");
    }
    let said = complaint(&cluster.run_gfs(&["put", "/etc/passwd", "/put"]).unwrap());
    assert!(said.contains("the cluster is full") && !said.contains("gave up"), "{said}");

    let answer = gateway.ask(&key, "PUT /bucket/key", &["--data-binary", "x"]);
    assert!(answer.starts_with("HTTP/1.1 507"), "{answer}");
    assert!(operate(&cluster, &format!("health {}", gateway.address)).starts_with("full: "));
    let mut file = std::fs::File::create(mount.point().join("mounted")).unwrap();
    let refused = file.write_all(b"x").and_then(|()| file.sync_all()).unwrap_err();
    assert_eq!(refused.kind(), std::io::ErrorKind::StorageFull);

    cluster.mend_disks().unwrap();
    see_no_more(&cluster, "chunkservers_full").await;
    drop(file);
    std::fs::write(mount.point().join("mounted"), "there is room").unwrap();
    mount.stop().unwrap();
    gateway.stop();
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_disk_is_named_first_and_is_not_full() {
    require!(Need::Disks);
    let shape = Shape { chunkservers: 1, disk_bytes: Some(2 << 30), ..Shape::default() };
    let mut cluster = Cluster::start(unsecured(shape)).await.unwrap();
    cluster.judge_elsewhere();
    operate(&cluster, "cluster set --min-replicas 1");
    store(&cluster, "/file", 200_000, 1).await;
    cluster.kill_disk("chunkserver-1").unwrap();
    let put = complaint(&cluster.run_gfs(&["put", "--timeout", "3s", "/etc/passwd", "/put"]).unwrap());
    until_check_fails(&cluster, "disk_failed", |found| found["color"] == "red").await;
    let status =
        until_printed(&cluster, "cluster status", &["Some files can't be read. Nothing can be written."])
            .await;
    assert!(
        status.lines().find(|line| line.starts_with("problem")).unwrap().contains("The disk"),
        "{status}"
    );
    for words in ["is full", "no space", "delete", "remove them", "trash empty"] {
        assert!(!status.contains(words) && !put.contains(words), "{put}{status}");
    }
}
