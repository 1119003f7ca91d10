//! Appended records.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use gfs_tests::{Cluster, Role, Shape};

use crate::{json_lines, printed};

#[tokio::test(flavor = "multi_thread")]
async fn lines_appended_as_records_are_read_in_order() {
    let cluster = Cluster::start(Shape { chunk_bytes: 256 << 10, ..Shape::default() }).await.unwrap();
    let lines: String = (0..40).map(|number| format!("{number} {}\n", "x".repeat(20_000))).collect();
    let local = cluster.directory().join("lines");
    std::fs::write(&local, &lines).unwrap();
    let local = local.to_str().unwrap();
    let offsets = printed(&cluster.run_gfs(&["append", "--records", "/log", local]).unwrap());
    assert_eq!((offsets.lines().count(), offsets.lines().next()), (40, Some("0")));
    assert_eq!(printed(&cluster.run_gfs(&["cat", "--records", "/log"]).unwrap()), lines);
    let records = json_lines(&cluster.run_gfs(&["cat", "--records", "--json", "/log"]).unwrap());
    let printed_offsets: Vec<u64> = offsets.lines().map(|offset| offset.parse().unwrap()).collect();
    let found: Vec<u64> = records.iter().map(|record| record["position"].as_u64().unwrap()).collect();
    assert_eq!(printed_offsets, found);
    let from = records[38]["next"].to_string();
    let last = printed(&cluster.run_gfs(&["cat", "--records", "--from", &from, "/log"]).unwrap());
    assert!(last.starts_with("39 x") && last.lines().count() == 1, "{last}");
    printed(&cluster.run_gfs(&["append", "--records=whole", "/whole", "/proc/version"]).unwrap());
    let whole = printed(&cluster.run_gfs(&["cat", "--records", "/whole"]).unwrap());
    assert_eq!(whole.trim_end(), std::fs::read_to_string("/proc/version").unwrap().trim_end());
    let too_long = cluster.directory().join("long");
    std::fs::write(&too_long, "y".repeat(70_000)).unwrap();
    let output = cluster.run_gfs(&["append", "--records", "/log", too_long.to_str().unwrap()]).unwrap();
    assert_eq!(output.status.code(), Some(2));
}

#[tokio::test(flavor = "multi_thread")]
async fn joined_records_reach_a_waiting_reader_once_despite_kills() {
    const TASKS: usize = 64;
    const RECORDS: usize = 40 * TASKS;
    let shape = Shape { chunkservers: 4, chunk_bytes: 4 << 20, closed: true, ..Shape::default() };
    let mut cluster = Cluster::start(shape).await.unwrap();
    let fs = cluster.connect().await.unwrap();
    let log = &fs.log("/log").await.unwrap();
    let writers = (0..TASKS).map(|task| async move {
        for number in (task..RECORDS).step_by(TASKS) {
            log.append(format!("<record>{number:04000}")).await.unwrap();
        }
    });
    let mut records = cluster.connect().await.unwrap().log("/log").await.unwrap().read();
    let mut victims = cluster.names(Role::Chunkserver);
    let reader = async {
        let mut seen = BTreeSet::new();
        while seen.len() < RECORDS {
            tokio::time::timeout(Duration::from_secs(120), records.wait()).await.unwrap().unwrap();
            assert!(seen.insert(records.next().await.unwrap().unwrap().payload));
            if seen.len() % (RECORDS / 6) == 0
                && let Some(victim) = victims.pop()
            {
                cluster.kill(&victim).unwrap();
                cluster.restart(&victim).unwrap();
            }
        }
    };
    tokio::join!(join_all(writers), reader);
    // A reader would hide a second copy.
    let stored = fs.read("/log").await.unwrap();
    assert_eq!(String::from_utf8_lossy(&stored).matches("<record>").count(), RECORDS);
}
