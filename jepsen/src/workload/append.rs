//! Many clients append records to one file.

use std::sync::Arc;

use anyhow::{Context, Result};
use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use gfs_client::record::{self, HEAD_BYTES, RecordId};
use gfs_proto::Environment;
use rand::RngExt;
use rand::rngs::StdRng;

use super::{
    LAST_TIMEOUT, LAYOUTS_MAX, Minimum, Scene, TIMEOUT, Workload, demand, despite_faults, layout,
    read_replica,
};
pub(crate) use crate::check::append::Scan;
use crate::check::append::{Call, Record, Reply, check};
use crate::history::outcome::Outcome;

/// The file of all records.
const PATH: &str = "/log";
/// Producer id of the append after the faults.
pub(super) const LAST_PRODUCER: u64 = u64::MAX;
pub(super) const LAST: &str = "the last append";
/// Payloads are mostly small; some are too large to travel inside a request.
const SMALL_BYTES: std::ops::Range<usize> = 0..3000;
const LARGE_BYTES: std::ops::Range<usize> = 60_000..150_000;
const LARGE_PERCENT: u32 = 3;

pub(super) const WORKLOAD: Workload = Workload {
    name: "append",
    minimum: Minimum { all_per_second: 5, quiet_per_second: 25 },
    prepare: |scene| prepare(scene, PATH).boxed_local(),
    client: |scene, number| -> BoxFuture<'static, Result<()>> {
        let environment = scene.environment.clone();
        client(scene, number, PATH, environment).boxed()
    },
    finish: |scene| finish(scene, PATH).boxed_local(),
    check,
    ..Workload::PLAIN
};

pub(super) async fn prepare(scene: Arc<Scene>, path: &str) -> Result<()> {
    scene.connect(LAST_TIMEOUT).await?.create(scene.path(path)).await?;
    Ok(())
}

pub(super) async fn client(
    scene: Arc<Scene>,
    number: u64,
    path: &str,
    environment: Environment,
) -> Result<()> {
    let path = &scene.path(path);
    let mut dice = scene.dice(number);
    let connected = scene.connect_over(&environment, TIMEOUT).await?;
    let file = despite_faults(|| connected.open(path)).await?;
    let mut process = scene.recorder.process();
    let mut sequence = 0;
    while scene.goes_on_after(process.performed()) {
        scene.rest().await;
        sequence += 1;
        let (record, bytes) = record(number, sequence, &payload(&mut dice))?;
        let append = async { Outcome::of_mutation(file.append_padded(bytes).await.map(Reply::At)) };
        process.perform(Call::Append(record), append).await?;
    }
    Ok(())
}

/// Encodes a record.
pub(super) fn record(producer: u64, sequence: u64, payload: &[u8]) -> Result<(Record, Bytes)> {
    let bytes =
        record::encode(RecordId { producer, sequence }, payload).context("the payload is too large")?;
    let length = u32::try_from(bytes.len())?;
    let crc = crc32fast::hash(payload);
    Ok((Record { producer, sequence, length, crc }, bytes))
}

fn payload(dice: &mut StdRng) -> Vec<u8> {
    let large = dice.random_range(0..100) < LARGE_PERCENT;
    let length = dice.random_range(if large { LARGE_BYTES } else { SMALL_BYTES });
    let mut payload = vec![0; length];
    dice.fill(&mut payload[..]);
    payload
}

pub(super) async fn finish(scene: Arc<Scene>, path: &str) -> Result<()> {
    let path = &scene.path(path);
    let client = scene.connect(LAST_TIMEOUT).await?;
    let chunk_bytes = client.chunk_bytes().raw();
    let (admin, file) = (client.admin(), client.open(path).await?);
    let mut process = scene.recorder.process();
    // A chunk looks healthy even if its primary accepts no more mutations, so append once more.
    let (last, bytes) = record(LAST_PRODUCER, 1, b"after the faults")?;
    let append = async { Outcome::of_mutation(file.append_padded(bytes).await.map(Reply::At)) };
    let appended = process.perform(Call::Append(last), append).await?;
    'layout: for round in 1..=LAYOUTS_MAX {
        let look = async {
            Outcome::of_read(
                layout(&admin, &file)
                    .await
                    .map(|servers| Reply::Layout { chunk_bytes: chunk_bytes.into(), servers }),
            )
        };
        let Outcome::Ok { value: Reply::Layout { servers, .. } } =
            process.perform(Call::Layout, look).await?
        else {
            break;
        };
        for (chunk, servers) in (0_u32..).zip(servers) {
            let start = u64::from(chunk) * u64::from(chunk_bytes);
            for server in servers {
                let scan = async {
                    let bytes = read_replica(&admin, &file, chunk.into(), server).await;
                    Outcome::of_read(bytes.map(|bytes| Reply::Scan(scan(&bytes, start))))
                };
                let scanned = process.perform(Call::Scan { chunk, server }, scan).await?;
                if matches!(scanned, Outcome::Fail { .. }) && round < LAYOUTS_MAX {
                    continue 'layout;
                }
            }
        }
        break;
    }
    demand(&appended, LAST)
}

/// Scans each chunk separately: zeros are allowed only at its end, and no record crosses a border.
pub(crate) fn scan_chunks(bytes: &[u8], chunk_bytes: u32) -> impl Iterator<Item = Scan> {
    let chunks = (0_u64..).zip(bytes.chunks(chunk_bytes as usize));
    chunks.map(move |(index, chunk)| scan(chunk, index * u64::from(chunk_bytes)))
}

/// Finds all records, including repeated ones, and all bytes that belong to no record.
pub(crate) fn scan(bytes: &[u8], start: u64) -> Scan {
    let mut scan = Scan {
        length: bytes.len() as u64,
        hash: crc32fast::hash(bytes),
        records: vec![],
        damage: vec![],
        gaps: vec![],
    };
    let mut at = 0;
    while at < bytes.len() {
        let rest = &bytes[at..];
        let zeros = rest.iter().take_while(|byte| **byte == 0).count();
        if zeros == rest.len() {
            break;
        }
        let position = start + at as u64;
        if let Some((length, record)) = record_at(rest) {
            scan.records.push((position, record));
            at += length;
        } else if zeros > 0 {
            scan.gaps.push((position, zeros as u64));
            at += zeros;
        } else {
            scan.damage.push(position);
            // Continue at the next record header.
            at += 1 + rest[1..].windows(4).position(|window| window == b"GFSR").unwrap_or(rest.len());
        }
    }
    scan
}

fn record_at(rest: &[u8]) -> Option<(usize, Record)> {
    let payload_length = u32::from_le_bytes(*rest.get(4..)?.first_chunk()?) as usize;
    let length = payload_length.checked_add(HEAD_BYTES)?;
    // A new scanner each time, because a scanner skips repeated records.
    let mut scanner = record::Scanner::new(0);
    scanner.feed(rest.get(..length)?);
    let found = scanner.next_record().filter(|found| found.position == 0)?;
    let crc = crc32fast::hash(&found.payload);
    let record = Record {
        producer: found.id.producer,
        sequence: found.id.sequence,
        length: u32::try_from(length).ok()?,
        crc,
    };
    Some((length, record))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scan_separates_records_gaps_and_damage() {
        let record = |sequence| record::encode(RecordId { producer: 1, sequence }, b"xy").unwrap();
        let bytes = [&record(1)[..], &record(1), &[0; 5], &record(2), b"junk", &record(3), &[0; 9]].concat();
        let scan = scan(&bytes, 1000);
        let found: Vec<_> = scan.records.iter().map(|(at, record)| (*at, record.sequence)).collect();
        assert_eq!(found, [(1000, 1), (1034, 1), (1073, 2), (1111, 3)]);
        assert_eq!((scan.gaps, scan.damage), (vec![(1068, 5)], vec![1107]));
    }
}
