//! Several writers append to one new file at the same time. Each record must be there once, in its writer's order.

use std::fs::File;
use std::io::Write;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use futures::future::try_join_all;
use gfs_tests::TIMEOUT;
use tokio::time::sleep;

use super::ways::{Way, Ways, absolute};

const WRITERS: usize = 3;
const RECORDS_PER_WRITER: usize = 15;
const PAUSE: Duration = Duration::from_millis(500);

/// Appends lines through both mounts and the SDK, and returns the file's content.
pub(super) async fn append_lines(ways: &Ways, path: &str) -> Result<Bytes> {
    let file = &ways.fs.create(absolute(path)).parents().await?;
    let writers: [Way; WRITERS] = [Way::Sdk, Way::Mount(0), Way::Mount(1)];
    try_join_all(writers.into_iter().enumerate().map(async |(writer, way)| {
        for number in 0..RECORDS_PER_WRITER {
            let line = record(path, writer, number);
            if let Way::Mount(mount) = way {
                let append = move |local| {
                    let mut file = File::options().append(true).open(local)?;
                    file.write_all(line.as_bytes())?;
                    file.sync_data()
                };
                ways.on_mount(mount, path, append).await?;
            } else {
                file.append(line).await?;
            }
            sleep(PAUSE).await;
        }
        anyhow::Ok(())
    }))
    .await?;
    file.report_length().await?;
    let content = ways.fs.read(absolute(path)).await?;
    check_exactly_once(path, content.split_inclusive(|byte| *byte == b'\n'))?;
    Ok(content)
}

/// Appends records to a log, and returns the content of its file.
pub(super) async fn append_records(ways: &Ways, path: &str) -> Result<Bytes> {
    try_join_all((0..WRITERS).map(async |writer| {
        let log = ways.fs.log(absolute(path)).parents().await?;
        for number in 0..RECORDS_PER_WRITER {
            log.append(record(path, writer, number)).await?;
            sleep(PAUSE).await;
        }
        anyhow::Ok(())
    }))
    .await?;
    let (mut records, mut payloads) = (ways.fs.log(absolute(path)).await?.read(), Vec::new());
    while let Some(record) = records.next().await? {
        payloads.push(record.payload);
    }
    check_exactly_once(path, payloads.iter().map(|payload| &payload[..]))?;
    let content = ways.fs.read(absolute(path)).await?;
    // A mount reads up to the length that the masters know. A log has no call that reports it, so they learn it a bit later.
    let started = Instant::now();
    while ways.fs.attributes(absolute(path)).await?.length != Some(content.len() as u64) {
        ensure!(started.elapsed() < TIMEOUT, "the masters don't learn the length of {path}");
        sleep(PAUSE).await;
    }
    Ok(content)
}

fn record(path: &str, writer: usize, number: usize) -> String {
    format!("{writer} {number} {}\n", path.repeat(1 + number * 7 % 100))
}

fn check_exactly_once<'a>(path: &str, records: impl Iterator<Item = &'a [u8]>) -> Result<()> {
    let mut counts = [0; WRITERS];
    for found in records {
        let writer = (0..WRITERS).find(|writer| found == record(path, *writer, counts[*writer]).as_bytes());
        let text = || String::from_utf8_lossy(found);
        counts[writer.with_context(|| format!("{path} has {:?} after {counts:?} records", text()))?] += 1;
    }
    ensure!(counts == [RECORDS_PER_WRITER; WRITERS], "{path} has only {counts:?} records of its writers");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_repeated_and_torn_records_are_found() {
        let of_all_writers = |number| (0..WRITERS).map(move |writer| record("log", writer, number));
        let check_after = |change: fn(&mut Vec<String>)| {
            let mut records: Vec<_> = (0..RECORDS_PER_WRITER).flat_map(of_all_writers).collect();
            change(&mut records);
            check_exactly_once("log", records.iter().map(String::as_bytes))
        };
        check_after(|records| records.swap(0, 1)).unwrap();
        check_after(|records| records.swap(0, WRITERS)).unwrap_err();
        check_after(|records| drop(records.remove(7))).unwrap_err();
        check_after(|records| drop(records.pop())).unwrap_err();
        check_after(|records| records.push(records[7].clone())).unwrap_err();
        check_after(|records| records[7].truncate(5)).unwrap_err();
    }
}
