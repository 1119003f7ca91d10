//! Tests of the memory that all writers of a connection share.

use std::time::Duration;

use futures::FutureExt;
use gfs_types::Error as Cause;
use tokio::io::AsyncWriteExt;
use tokio::time::timeout;

use super::{pattern, start};
use crate::fake::{Fake, Verdict};
use crate::fs::{Gfs, Writer};

const MIB: usize = 1 << 20;
const BUDGET_BYTES: usize = 8 * MIB;
/// In virtual time, only a deadlock takes this long.
const DEADLOCK: Duration = Duration::from_secs(600);

async fn start_writers(count: usize) -> (Fake, Gfs, Vec<Writer>) {
    let (fake, fs) = start().await;
    fs.core().write_budget.set_limit(BUDGET_BYTES as u64);
    let mut writers = Vec::new();
    for number in 0..count {
        writers.push(fs.create(format!("/{number}")).await.unwrap().writer(0));
    }
    (fake, fs, writers)
}

#[tokio::test(start_paused = true)]
async fn two_hundred_idle_writers_keep_the_budget() {
    let (_fake, _fs, mut writers) = start_writers(200).await;
    let data = pattern(2 * MIB);
    for (number, writer) in writers.iter_mut().enumerate() {
        // Some have only unsynced units, the others only an incomplete one.
        let length = if number.is_multiple_of(20) { 2 * MIB } else { 200_000 };
        timeout(DEADLOCK, writer.write_slice(&data[..length])).await.unwrap().unwrap();
    }
    let kept: usize = writers.into_iter().flat_map(Writer::into_unstored).map(|(_, data)| data.len()).sum();
    assert!(kept <= BUDGET_BYTES, "{kept} bytes");
}

#[tokio::test(start_paused = true)]
async fn one_task_drives_two_thousand_writers() {
    let (fake, fs, mut writers) = start_writers(2000).await;
    let data = pattern(10_000);
    for part in data.chunks(5000) {
        for writer in &mut writers {
            timeout(DEADLOCK, writer.write_all(part)).await.unwrap().unwrap();
        }
    }
    for (number, writer) in writers.into_iter().enumerate() {
        assert_eq!(writer.finish().await.unwrap(), 10_000);
        assert!(fake.with(|cluster| cluster.content(&format!("/{number}"))) == data);
    }
    assert_eq!(fs.core().write_budget.free_bytes(), BUDGET_BYTES);
}

#[tokio::test(start_paused = true)]
async fn abandoned_and_failed_writers_block_nobody() {
    let (fake, fs, mut writers) = start_writers(30).await;
    fake.once(" write ", Verdict::Refuse(Cause::bad_argument("no")));
    let data = pattern(2 * MIB);
    for writer in &mut writers {
        drop(writer.write_slice(&data).now_or_never());
    }
    let mut last = fs.create("/last").await.unwrap().writer(0);
    timeout(DEADLOCK, last.write_slice(&data)).await.unwrap().unwrap();
    let mut failures = 0;
    for writer in writers.into_iter().chain([last]) {
        failures += usize::from(writer.finish().await.is_err());
    }
    assert_eq!(failures, 1);
}

#[tokio::test(start_paused = true)]
async fn writers_within_the_budget_do_not_sync_early() {
    let (fake, _fs, mut writers) = start_writers(2).await;
    for writer in &mut writers {
        writer.write_slice(&pattern(2 * MIB + 1)).await.unwrap();
    }
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(fake.with(|cluster| cluster.calls(" write ").len()), 4);
}
