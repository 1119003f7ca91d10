//! Health checks of gateways and mounts.

use std::io::Write;

use gfs_tests::{Cluster, Mounted, Need, Shape, free_address, require};

use super::seen::{see, see_at_gateway, see_green};
use super::{operate, store, unsecured};
use crate::s3::keys::{Gateway, Key};

#[tokio::test(flavor = "multi_thread")]
async fn status_lists_the_tasks_of_every_kind_of_server() {
    let cluster = Cluster::start(Shape { shadows: 1, ..Shape::default() }).await.unwrap();
    let _gateway = Gateway::start(&cluster).await;
    let purposes =
        ["extends leases", "shortens the log", "verifies the checksums", "removes abandoned uploads"];
    let servers = ["tasks of master ", "tasks of chunkserver s3: ", "tasks of gateway "];
    crate::until_printed(&cluster, "cluster status --tasks", &[&purposes[..], &servers].concat()).await;
    let status = crate::json_lines(&cluster.run_gfs(&["cluster", "status", "--json"]).unwrap()).remove(0);
    let tasks = status["server_tasks"].as_array().unwrap();
    assert!(
        tasks.iter().any(|task| task["server"] == "chunkserver s3" && task["name"] == "scrub"),
        "{status}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn errors_of_a_gateway_are_found() {
    let mut cluster = Cluster::start(unsecured(Shape::default())).await.unwrap();
    store(&cluster, "/bucket/key", 100, 3).await;
    let metrics = free_address().unwrap();
    let gateway = Gateway::start_with(&cluster, &["--metrics", &metrics]).await;
    let key = Key::new(&cluster, &[]);
    // The gateway tries for half a minute.
    cluster.pause("master-1").unwrap();
    let answer = gateway.ask(&key, "GET /bucket/key", &[]);
    cluster.resume("master-1").unwrap();
    assert!(answer.starts_with("HTTP/1.1 50"), "{answer}");
    see(&cluster, "gateway_errors", &[]).await;
    see_at_gateway(&cluster, &metrics, &["GfsGatewayErrors"]).await;
    // A running gateway reports the error for five minutes.
    gateway.stop();
    see_green(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_writes_of_a_mount_are_found() {
    require!(Need::Fuse);
    let mut cluster = Cluster::start(unsecured(Shape::default())).await.unwrap();
    store(&cluster, "/home/full", 100, 3).await;
    let mount = Mounted::new(&cluster, "mount", &[]).unwrap();
    let mut file = std::fs::File::create(mount.point().join("home/lost")).unwrap();
    operate(&cluster, "set /home max-bytes=100");
    file.write_all(b"beyond the quota").unwrap();
    file.sync_all().unwrap_err();
    drop(file);
    see(&cluster, "mount_lost_writes", &["GfsFinding"]).await;

    operate(&cluster, "set /home max-bytes=1MB");
    std::fs::write(mount.point().join("home/lost"), "within the quota").unwrap();
    mount.stop().unwrap();
    // The leader keeps the last report of that mount for 150 s, but only in its memory.
    cluster.restart_cleanly("master-1").await.unwrap();
    see_green(&cluster).await;
}
