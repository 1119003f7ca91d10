//! The clients of a round, and the answers that they got.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use anyhow::{Context, Result};
use bytes::{BufMut, Bytes, BytesMut};
use gfs_client::Error;
use gfs_client::fs::ErrorKind;
use gfs_client::record::{self, RecordId};
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IteratorRandom;
use tokio::task::JoinSet;

use super::{Promise, Round};
use crate::check::append::Record;
use crate::history::outcome::Outcome;

const APPENDERS: u64 = 4;
const WRITERS: u64 = 2;
/// The file of all records of a round.
pub(super) const LOG: &str = "log";
/// The directory in which clients create, rename and delete files.
pub(super) const NAMES: &str = "names";
/// Payload sizes. Small ones travel inside the request and through the chunkservers' logs; some large ones go
/// directly to the chunk files.
const SMALL_BYTES: std::ops::Range<usize> = 0..3000;
const LARGE_BYTES: std::ops::Range<usize> = 60_000..200_000;
const LARGE_PERCENT: u32 = 8;
/// Size of a cell, the unit in which writes at given offsets are judged.
pub(super) const CELL_BYTES: usize = 512;
/// Number of cells in a file. They fill more than one chunk.
const CELLS: u64 = 2600;
const CELLS_WRITTEN: std::ops::Range<u64> = 1..40;
const CELLS_WRITTEN_LARGE: std::ops::Range<u64> = 150..600;
const PUT_BYTES: std::ops::Range<usize> = 1_500_000..4_000_000;
const READ_BYTES: u64 = 64 << 10;

/// The answers that the clients of a round got.
#[derive(Default)]
pub(super) struct Answers {
    pub(super) acknowledged: u64,
    pub(super) unknown: u64,
    pub(super) findings: Vec<String>,
    /// Every record sent, with its offset if it was acknowledged.
    pub(super) appends: Vec<(Record, Option<u64>)>,
    /// For each file, the tags that each cell may have. The tag of the last acknowledged write comes first; 0
    /// is a hole.
    pub(super) cells: BTreeMap<String, BTreeMap<u64, Vec<u64>>>,
    /// Names that exist, and names of unknown state.
    pub(super) names: BTreeSet<String>,
    pub(super) unsure: BTreeSet<String>,
    /// Length and checksum of stored files.
    pub(super) puts: BTreeMap<String, (u64, u32)>,
    /// Offsets and bytes that readers got from the file of records.
    pub(super) seen: Vec<(u64, Bytes)>,
}

impl Answers {
    pub(super) fn add(&mut self, mut other: Self) {
        self.acknowledged += other.acknowledged;
        self.unknown += other.unknown;
        self.findings.append(&mut other.findings);
        self.appends.append(&mut other.appends);
        self.cells.append(&mut other.cells);
        self.names.append(&mut other.names);
        self.unsure.append(&mut other.unsure);
        self.puts.append(&mut other.puts);
        self.seen.append(&mut other.seen);
    }

    /// Counts the outcome of a call.
    fn note<T>(&mut self, result: Result<T, impl Into<Error>>) -> Outcome<T> {
        let outcome = Outcome::of_mutation(result);
        match &outcome {
            Outcome::Ok { .. } => self.acknowledged += 1,
            Outcome::Info { .. } => self.unknown += 1,
            Outcome::Fail { reason, .. } => {
                self.findings.push(format!("a call was refused for no valid reason: {reason}"));
            }
        }
        outcome
    }
}

/// Creates the files and starts the clients.
pub(super) async fn start(round: &Arc<Round>) -> Result<JoinSet<Result<Answers>>> {
    let client = round.connect().await?;
    client.create_dir(&round.directory).await?;
    client.create_dir(round.path(NAMES)).await?;
    client.create(round.path(LOG)).await?;
    let mut clients = JoinSet::new();
    for number in 0..APPENDERS {
        clients.spawn(append(round.clone(), number));
    }
    for number in 0..WRITERS {
        clients.spawn(write(round.clone(), number));
    }
    clients.spawn(rename(round.clone()));
    clients.spawn(put(round.clone()));
    clients.spawn(read(round.clone()));
    Ok(clients)
}

/// Random bytes.
fn noise(dice: &mut StdRng, length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    dice.fill(&mut bytes[..]);
    bytes
}

async fn append(round: Arc<Round>, number: u64) -> Result<Answers> {
    let mut answers = Answers::default();
    let mut dice = round.dice(number);
    let file = round.connect().await?.open(round.path(LOG)).await?;
    for sequence in 1.. {
        if !round.goes_on() {
            break;
        }
        let large = dice.random_range(0..100) < LARGE_PERCENT;
        let length = dice.random_range(if large { LARGE_BYTES } else { SMALL_BYTES });
        let payload = noise(&mut dice, length);
        let bytes = record::encode(RecordId { producer: number, sequence }, &payload)
            .context("the payload is too large")?;
        let length = u32::try_from(bytes.len())?;
        let crc = crc32fast::hash(&payload);
        let record = Record { producer: number, sequence, length, crc };
        let place = match answers.note(file.append_padded(bytes).await) {
            Outcome::Ok { value } => {
                round.appended.fetch_add(1, Ordering::Relaxed);
                Some(value)
            }
            Outcome::Fail { .. } | Outcome::Info { .. } => None,
        };
        answers.appends.push((record, place));
    }
    Ok(answers)
}

/// The bytes of a cell: its tag and index, repeated.
pub(super) fn cell(tag: u64, index: u64) -> Bytes {
    let mut bytes = BytesMut::with_capacity(CELL_BYTES);
    while bytes.len() < CELL_BYTES {
        bytes.put_u64_le(tag);
        bytes.put_u64_le(index);
    }
    bytes.freeze()
}

async fn write(round: Arc<Round>, number: u64) -> Result<Answers> {
    let mut answers = Answers::default();
    let mut dice = round.dice(100 + number);
    let path = round.path(&format!("cells-{number}"));
    let file = round.connect().await?.create(&path).await?;
    let mut cells: BTreeMap<u64, Vec<u64>> = BTreeMap::new();
    for tag in 1_u64.. {
        if !round.goes_on() {
            break;
        }
        let large = dice.random_range(0..100) < LARGE_PERCENT;
        let count = dice.random_range(if large { CELLS_WRITTEN_LARGE } else { CELLS_WRITTEN });
        let first = dice.random_range(0..CELLS);
        let mut bytes = BytesMut::new();
        (first..first + count).for_each(|index| bytes.extend_from_slice(&cell(tag, index)));
        let written = answers.note(file.write_at(first * CELL_BYTES as u64, bytes.freeze()).await);
        for index in first..first + count {
            let may_hold = cells.entry(index).or_insert_with(|| vec![0]);
            match &written {
                Outcome::Ok { .. } => *may_hold = vec![tag],
                // The write may still take effect, even after a later write.
                Outcome::Info { .. } => may_hold.push(tag),
                Outcome::Fail { .. } => {}
            }
        }
        if matches!(written, Outcome::Info { .. }) {
            break;
        }
    }
    answers.cells.insert(path, cells);
    Ok(answers)
}

/// Creates, renames and deletes files.
async fn rename(round: Arc<Round>) -> Result<Answers> {
    let mut answers = Answers::default();
    let mut dice = round.dice(200);
    let client = round.connect().await?;
    let path = |name: &str| round.path(&format!("{NAMES}/{name}"));
    for number in 0_u64.. {
        if !round.goes_on() {
            break;
        }
        let old = answers.names.iter().choose(&mut dice).cloned();
        let new = format!("n{number}");
        let (outcome, gone, come) = match (dice.random_range(0..4), old) {
            (0, Some(old)) => (answers.note(client.remove(path(&old)).await), Some(old), None),
            (1, Some(old)) => {
                (answers.note(client.rename(path(&old), path(&new)).await.map(drop)), Some(old), Some(new))
            }
            (2, _) => (answers.note(client.create_dir(path(&new)).await.map(drop)), None, Some(new)),
            _ => (answers.note(client.create(path(&new)).await.map(drop)), None, Some(new)),
        };
        match outcome {
            Outcome::Ok { .. } => {
                gone.iter().for_each(|name| {
                    answers.names.remove(name);
                });
                answers.names.extend(come);
            }
            Outcome::Info { .. } => answers.unsure.extend(gone.into_iter().chain(come)),
            Outcome::Fail { .. } => {}
        }
        answers.names.retain(|name| !answers.unsure.contains(name));
    }
    Ok(answers)
}

/// Stores files of several chunks.
async fn put(round: Arc<Round>) -> Result<Answers> {
    let mut answers = Answers::default();
    let mut dice = round.dice(300);
    let client = round.connect().await?;
    for number in 0_u64.. {
        if !round.goes_on() {
            break;
        }
        let length = dice.random_range(PUT_BYTES);
        let bytes = noise(&mut dice, length);
        let path = round.path(&format!("put-{number}"));
        match client.upload(&path, &bytes[..]).only_new().await {
            Ok(stored) => {
                let length = stored.length.context("a stored file has no length")?;
                answers.acknowledged += 1;
                answers.puts.insert(path, (length, crc32fast::hash(&bytes)));
            }
            Err(error) if error.kind() == ErrorKind::Local => return Err(error.into()),
            Err(_) => answers.unknown += 1,
        }
    }
    Ok(answers)
}

/// Reads the file of records, mostly near its end.
async fn read(round: Arc<Round>) -> Result<Answers> {
    let mut answers = Answers::default();
    let mut dice = round.dice(400);
    let file = round.connect().await?.open(round.path(LOG)).await?;
    while round.goes_on() {
        let Ok(length) = file.len().await else { continue };
        let from = if dice.random_range(0..3) == 0 { dice.random_range(0..=length) } else { length };
        let from = from.saturating_sub(READ_BYTES / 2);
        match file.read_at(from, READ_BYTES).await.map_err(Error::from) {
            Ok(bytes) => answers.seen.push((from, bytes)),
            Err(error) if error.is_damage() => {
                answers.findings.push(format!(
                    "wrong bytes: a read of the records at offset {from} found damage: {error}"
                ));
            }
            // All servers are back long before this timeout.
            Err(error @ Error::DeadlineExceeded { .. }) if round.promise == Promise::Synced => {
                answers
                    .findings
                    .push(format!("unreadable: a read of the records at offset {from} timed out: {error}"));
            }
            // No server is available yet.
            Err(_) => tokio::task::yield_now().await,
        }
    }
    Ok(answers)
}
