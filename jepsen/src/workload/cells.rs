//! Overlapping writes of tagged cells near the chunk borders of a file, with concurrent reads.

use std::sync::Arc;

use anyhow::Result;
use bytes::{BufMut, Bytes, BytesMut};
use futures::FutureExt;
use futures::future::BoxFuture;
use gfs_proto::Environment;
use rand::RngExt;
use rand::rngs::StdRng;

use super::{
    LAST_TIMEOUT, LAYOUTS_MAX, Minimum, Scene, TAGS_PER_CLIENT, TIMEOUT, Workload, demand, despite_faults,
    layout, read_replica,
};
use crate::check::cells::{Call, HOLE, Reply, TORN, check};
use crate::history::outcome::Outcome;

/// The file of all cells.
const PATH: &str = "/cells";
/// Bytes of a cell: tag, index, checksum of both, then the tag's lowest byte repeated.
const CELL_BYTES: usize = 64;
/// Number of chunks in the file. Most chunks are often idle. The replicas of an idle chunk know that all
/// their data is committed, and answer reads without asking the primary.
const CHUNKS: u64 = 16;
/// Number of chunks at the start of the file that get half of the operations and are always busy.
const BUSY_CHUNKS: u64 = 4;
/// Operations start at most this many cells from a chunk border.
const NEAR: u64 = 100;
/// Number of cells that an operation reads or writes. Some writes are too large to travel inside a request.
const SMALL: std::ops::Range<u64> = 1..60;
const LARGE: std::ops::Range<u64> = 1100..2000;
const LARGE_PERCENT: u32 = 4;
const WRITE_PERCENT: u32 = 50;
/// One in this many clients only reads. A client that also writes learns of a new primary with its next
/// write, and stops asking the old one. Only a client that never writes keeps asking a server that was
/// excluded but doesn't know it yet.
const ONE_READER_IN: u64 = 3;
/// Tag of the first write after the faults; lower than all tags of clients.
const FIRST_LAST_TAG: u64 = 1;

pub(super) const WORKLOAD: Workload = Workload {
    name: "cells",
    minimum: Minimum { all_per_second: 10, quiet_per_second: 20 },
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
    let per_chunk = u64::from(connected.chunk_bytes().raw()) / CELL_BYTES as u64;
    let file = despite_faults(|| connected.open(path)).await?;
    let mut process = scene.recorder.process();
    let mut tag = (number + 1) * TAGS_PER_CLIENT;
    let only_reads = number % ONE_READER_IN == 1;
    while scene.goes_on_after(process.performed()) {
        let (first, count) = range(&mut dice, per_chunk);
        let offset = first * CELL_BYTES as u64;
        if !only_reads && dice.random_range(0..100) < WRITE_PERCENT {
            scene.rest().await;
            tag += 1;
            let data = encode(tag, first, count);
            let write =
                async { Outcome::of_mutation(file.write_at(offset, data).await.map(|()| Reply::Written)) };
            process.perform(Call::Write { tag, first, count }, write).await?;
        } else {
            let read = async {
                let bytes = file.read_at(offset, count * CELL_BYTES as u64).await;
                // The file exists, so a refusal is wrong and must be told apart from a missing answer.
                Outcome::of_mutation(bytes.map(|bytes| Reply::Cells(decode(&bytes, first, count))))
            };
            process.perform(Call::Read { first, count }, read).await?;
        }
    }
    Ok(())
}

/// A range near a chunk border, often across it.
fn range(dice: &mut StdRng, per_chunk: u64) -> (u64, u64) {
    let chunks = if dice.random() { BUSY_CHUNKS } else { CHUNKS };
    let border = dice.random_range(0..chunks) * per_chunk;
    let first = (border + dice.random_range(0..2 * NEAR)).saturating_sub(NEAR);
    let large = dice.random_range(0..100) < LARGE_PERCENT;
    (first, dice.random_range(if large { LARGE } else { SMALL }))
}

fn encode(tag: u64, first: u64, count: u64) -> Bytes {
    let mut bytes = BytesMut::new();
    for cell in first..first + count {
        let start = bytes.len();
        bytes.put_u64_le(tag);
        bytes.put_u64_le(cell);
        let crc = crc32fast::hash(&bytes[start..]);
        bytes.put_u32_le(crc);
        bytes.put_bytes(tag.to_le_bytes()[0], CELL_BYTES - 20);
    }
    bytes.freeze()
}

/// Returns `count` cells as runs of equal cells: (count, tag). Cells after the end of `bytes` are holes.
fn decode(bytes: &[u8], first: u64, count: u64) -> Vec<(u64, u64)> {
    let mut runs: Vec<(u64, u64)> = Vec::new();
    let mut pieces = bytes.chunks(CELL_BYTES);
    for cell in first..first + count {
        let tag = pieces.next().map_or(HOLE, |piece| tag_of(piece, cell));
        match runs.last_mut() {
            Some((length, last)) if *last == tag => *length += 1,
            _ => runs.push((1, tag)),
        }
    }
    runs
}

fn tag_of(piece: &[u8], cell: u64) -> u64 {
    if piece.iter().all(|byte| *byte == 0) {
        return HOLE;
    }
    let tag = piece.first_chunk().map_or(TORN, |raw| u64::from_le_bytes(*raw));
    if encode(tag, cell, 1) == piece { tag } else { TORN }
}

pub(super) async fn finish(scene: Arc<Scene>, path: &str) -> Result<()> {
    let path = &scene.path(path);
    let client = scene.connect(LAST_TIMEOUT).await?;
    let chunk_bytes = client.chunk_bytes().raw();
    let cells_per_chunk = u64::from(chunk_bytes) / CELL_BYTES as u64;
    let (admin, file) = (client.admin(), client.open(path).await?);
    let mut process = scene.recorder.process();
    // A chunk looks healthy even if its primary accepts no more mutations, so write once more.
    let mut last = Vec::new();
    // At least one chunk, even if the file is empty.
    for chunk in 0..file.len().await?.div_ceil(u64::from(chunk_bytes)).max(1) {
        let tag = FIRST_LAST_TAG + chunk;
        let first = chunk * cells_per_chunk;
        let data = encode(tag, first, 1);
        let offset = first * CELL_BYTES as u64;
        let write =
            async { Outcome::of_mutation(file.write_at(offset, data).await.map(|()| Reply::Written)) };
        let written = process.perform(Call::Write { tag, first, count: 1 }, write).await?;
        last.push((format!("the last write to chunk {chunk}"), written));
    }
    'layout: for round in 1..=LAYOUTS_MAX {
        let look = async {
            Outcome::of_read(
                layout(&admin, &file).await.map(|servers| Reply::Layout { cells_per_chunk, servers }),
            )
        };
        let Outcome::Ok { value: Reply::Layout { servers, .. } } =
            process.perform(Call::Layout, look).await?
        else {
            break;
        };
        for (chunk, servers) in (0_u64..).zip(servers) {
            for server in servers {
                let scan = async {
                    let bytes = read_replica(&admin, &file, chunk, server).await;
                    let first = chunk * cells_per_chunk;
                    Outcome::of_read(bytes.map(|bytes| Reply::Cells(decode(&bytes, first, cells_per_chunk))))
                };
                let scanned = process.perform(Call::Scan { chunk, server }, scan).await?;
                if matches!(scanned, Outcome::Fail { .. }) && round < LAYOUTS_MAX {
                    continue 'layout;
                }
            }
        }
        break;
    }
    demand_all(&last)
}

fn demand_all(last: &[(String, Outcome<Reply>)]) -> Result<()> {
    last.iter().try_for_each(|(what, outcome)| demand(outcome, what))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn torn_cells_are_detected() {
        let mut bytes = [&encode(7, 3, 2)[..], &encode(9, 5, 1), &[0; CELL_BYTES]].concat();
        assert_eq!(decode(&bytes, 3, 6), [(2, 7), (1, 9), (3, HOLE)]);
        bytes[CELL_BYTES + 40] ^= 1;
        assert_eq!(decode(&bytes, 3, 3), [(1, 7), (1, TORN), (1, 9)]);
        assert_eq!(decode(&bytes[..CELL_BYTES + 10], 3, 2), [(1, 7), (1, TORN)]);
        // The cell is intact, but it is read at a wrong index.
        assert_eq!(decode(&encode(7, 3, 1), 4, 1), [(1, TORN)]);
    }
}
