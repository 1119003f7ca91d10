//! Chunkservers that an operator stops, under load.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use gfs_client::File;
use gfs_tests::{Cluster, Role, Shape};

const RECORD: &str = "a record";

/// Appends records until `stop`. Returns the longest time that an append took.
async fn append(file: File, stop: Arc<AtomicBool>) -> Duration {
    let mut end = RECORD.len() as u64;
    let mut longest = Duration::ZERO;
    while !stop.load(Ordering::Relaxed) {
        let began = Instant::now();
        let offset = file.append(RECORD.into()).await.unwrap();
        assert_eq!(offset, end, "each record must be in the log once");
        end += RECORD.len() as u64;
        longest = longest.max(began.elapsed());
    }
    longest
}

#[tokio::test(flavor = "multi_thread")]
async fn appends_go_on_when_chunkservers_are_stopped() {
    let mut cluster = Cluster::start(Shape { chunkservers: 4, ..Shape::default() }).await.unwrap();
    let client = cluster.client().await.unwrap();
    let file = client.create("/log", 0).await.unwrap();
    file.append(RECORD.into()).await.unwrap();
    // In the first seconds of its term, a leader waits before it replaces a stopped server, because an
    // earlier leader may have allowed the server to serve reads. Let these seconds pass.
    tokio::time::sleep(Duration::from_secs(4)).await;
    let stop = Arc::new(AtomicBool::new(false));
    let appending = tokio::spawn(append(file.clone(), stop.clone()));
    for name in cluster.names(Role::Chunkserver).into_iter().take(2) {
        cluster.stop_cleanly(&name).await.unwrap();
    }
    stop.store(true, Ordering::Relaxed);
    let longest = appending.await.unwrap();
    // A vanished chunkserver would delay appends for more than three seconds.
    assert!(longest < Duration::from_secs(1), "{longest:?}");
}
