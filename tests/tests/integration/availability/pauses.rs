//! Work resumes where it stopped when the masters were away.

use std::time::Duration;

use futures::future::try_join_all;
use gfs_tests::{Cluster, Role, Shape};

use crate::until_printed;

#[tokio::test(flavor = "multi_thread")]
async fn chunkservers_serve_again_after_a_pause_of_the_master_without_a_full_report() {
    let log = Some("info,gfs_chunkserver::masters::heartbeat=debug");
    let mut cluster = Cluster::start(Shape { chunkservers: 12, log, ..Shape::default() }).await.unwrap();
    let fs = cluster.connect().await.unwrap();
    let paths: Vec<String> = (0..100).map(|number| format!("/{number}")).collect();
    try_join_all(paths.iter().map(|path| fs.write(path, path).into_future())).await.unwrap();
    until_printed(&cluster, "fsck", &[]).await;
    // A server of a new cluster may have to register and report twice before it serves.
    for name in cluster.names(Role::Chunkserver) {
        let address = cluster.address_of(&name).unwrap();
        let is_ready = async || {
            let (_, answer) = crate::monitoring::metrics::http_get(&address, "/readyz").await?;
            anyhow::ensure!(answer == "ready\n", "{answer}");
            Ok(())
        };
        gfs_tests::eventually("the server is ready", gfs_tests::TIMEOUT, is_ready).await.unwrap();
    }
    let full_reports = cluster.logged("beginning a full report").len();
    assert!(full_reports >= 12);

    cluster.pause("master-1").unwrap();
    tokio::time::sleep(Duration::from_secs(5)).await;
    cluster.resume("master-1").unwrap();
    for path in &paths {
        assert_eq!(fs.read(path).await.unwrap(), path.as_bytes());
    }
    until_printed(&cluster, "fsck", &[]).await;
    let has_lapsed = |name: &String| !cluster.logged_by(name, "no leader has answered in time").is_empty();
    assert!(cluster.names(Role::Chunkserver).iter().any(has_lapsed));
    assert_eq!(cluster.logged("beginning a full report").len(), full_reports);
}
