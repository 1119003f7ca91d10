//! Chunkservers that an operator stops, under load.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use gfs_client::fs::File;
use gfs_tests::{Cluster, Role, Shape, TIMEOUT, eventually};

use crate::availability::failover::{END_REPORTED, until_logged};
use crate::chunkserver_at;
use crate::monitoring::metrics::http_get;

const RECORD: &str = "a record";

/// Appends records until `stop`. Returns the longest time that an append took.
async fn append(file: File, stop: Arc<AtomicBool>) -> Duration {
    let mut end = RECORD.len() as u64;
    let mut longest = Duration::ZERO;
    while !stop.load(Ordering::Relaxed) {
        let began = Instant::now();
        let offset = file.append_padded(RECORD).await.unwrap();
        assert_eq!(offset, end, "each record must be in the log once");
        end += RECORD.len() as u64;
        longest = longest.max(began.elapsed());
    }
    longest
}

#[tokio::test(flavor = "multi_thread")]
async fn appends_go_on_when_chunkservers_are_stopped() {
    stop_two_chunkservers(Duration::ZERO).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a timing claim; make test-timing runs it"]
async fn timing_stopped_chunkservers_delay_no_append() {
    // In the first seconds of its term, a leader waits before it replaces a stopped server, because an
    // earlier leader may have allowed the server to serve reads. Let these seconds pass.
    let longest = stop_two_chunkservers(Duration::from_secs(4)).await;
    // A vanished chunkserver would delay appends for more than three seconds.
    assert!(longest < Duration::from_secs(1), "{longest:?}");
}

/// Stops two of four chunkservers during appends. Returns the longest time that an append took.
async fn stop_two_chunkservers(warm_up: Duration) -> Duration {
    let mut cluster = Cluster::start(Shape { chunkservers: 4, ..Shape::default() }).await.unwrap();
    let client = cluster.connect().await.unwrap();
    let file = client.create("/log").await.unwrap();
    file.append_padded(RECORD).await.unwrap();
    tokio::time::sleep(warm_up).await;
    let stop = Arc::new(AtomicBool::new(false));
    let appending = tokio::spawn(append(file.clone(), stop.clone()));
    for name in cluster.names(Role::Chunkserver).into_iter().take(2) {
        let address = cluster.address_of(&name).unwrap();
        let id = chunkserver_at(&cluster, &address).await;
        // A server that no leader has answered yet serves no reads, and has nobody to tell.
        let is_ready = async || {
            let (status, reason) = http_get(&address, "/readyz").await?;
            anyhow::ensure!(status.contains("200"), "{status}: {reason}");
            Ok(())
        };
        eventually("the server is ready", TIMEOUT, is_ready).await.unwrap();
        cluster.stop_cleanly(&name).await.unwrap();
        // The server tells the leader, which therefore need not wait for missing heartbeats.
        until_logged(&cluster, &format!("{END_REPORTED} server={id}")).await;
    }
    stop.store(true, Ordering::Relaxed);
    let longest = appending.await.unwrap();
    file.append_padded(RECORD).await.unwrap();
    longest
}
