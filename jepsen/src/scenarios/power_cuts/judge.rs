//! Compares the data after a power cut with the answers that clients got.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use bytes::{Bytes, BytesMut};
use gfs_client::fs::{Admin, File, Gfs};
use gfs_client::{Chunk, Error, Server};
use gfs_proto::id::ChunkIndex;
use gfs_tests::Cluster;

use super::decide::{self, Decided};
use super::load::{Answers, CELL_BYTES, LOG, NAMES, cell};
use super::{Promise, Round};
use crate::workload::append::{Scan, scan_chunks};

/// How long to wait until every replica can be read.
pub(super) const TIMEOUT: Duration = Duration::from_secs(60);
/// How long to wait if a chunk may need an operator's decision. Such a chunk stays unreadable, so a longer
/// wait is useless.
const TIMEOUT_WAITING: Duration = Duration::from_secs(8);
/// Pause between two attempts.
pub(super) const AGAIN: Duration = Duration::from_millis(50);
/// Bytes of one read of a replica.
const PIECE_BYTES: u32 = 1 << 20;

/// Length and checksum of a file whose content was correct.
pub(super) type Kept = (u64, u32);

/// Results of a round.
#[derive(Default)]
pub(super) struct Judged {
    pub(super) findings: Vec<String>,
    pub(super) replicas: u64,
    pub(super) waiting: u64,
    pub(super) decided: u64,
    /// Good files by path.
    pub(super) kept: BTreeMap<String, Kept>,
}

/// Reads every replica of every file, and compares the content with the answers that clients got.
pub(super) async fn judge(round: &Round, answers: &Answers, cluster: &Cluster) -> Result<Judged> {
    let client = cluster.connect().await?;
    let mut judged = Judged::default();
    let mut waiting = Vec::new();
    let mut paths = vec![round.path(LOG)];
    paths.extend(answers.cells.keys().cloned().chain(answers.puts.keys().cloned()));
    for path in paths {
        let file = client.open(&path).await.with_context(|| format!("{path} is gone"))?;
        let content = judged.content(&client.admin(), &file, &path, round).await?;
        if path == round.path(LOG) {
            judged.log(&content, answers, client.chunk_bytes().raw());
        } else if let Some(cells) = answers.cells.get(&path) {
            judged.cells(&content, &path, cells);
        } else if content.waiting.is_empty() && answers.puts.get(&path) != Some(&sum(&content.bytes)) {
            let stored = answers.puts.get(&path);
            judged.findings.push(format!(
                "lost: {path} no longer has the length and checksum that were stored: {stored:?}"
            ));
        }
        let chunk_bytes = u64::from(file.chunk_bytes().raw());
        let indices =
            content.waiting.iter().filter_map(|range| u32::try_from(range.start / chunk_bytes).ok());
        waiting.extend(indices.map(|index| (path.clone(), index)));
        if content.waiting.is_empty() {
            judged.kept.insert(path, sum(&content.bytes));
        }
    }
    if judged.waiting > 0 {
        judged.check_reports(&client).await?;
        judged.decide(&client, &waiting).await?;
    }
    judged.names(round, &client, answers).await?;
    Ok(judged)
}

fn sum(content: &[u8]) -> Kept {
    (content.len() as u64, crc32fast::hash(content))
}

/// Reads the good files of the last round again, then deletes them.
pub(super) async fn look_again(round: &Round, kept: BTreeMap<String, Kept>) -> Result<Vec<String>> {
    let mut findings = Vec::new();
    let client = round.connect().await?;
    let mut directories = std::collections::BTreeSet::new();
    for (path, before) in kept {
        let file = client.open(&path).await.with_context(|| format!("{path} is gone"))?;
        let content = with_retries(TIMEOUT, async || {
            let length = file.len().await?;
            Ok(file.read_at(0, length).await?)
        });
        let now = match content.await {
            Ok(content) => sum(&content),
            // A chunk of the file may wait for an operator's decision by now.
            Err(_) if round.promise == Promise::Replicated => continue,
            Err(error) => {
                return Err(error).with_context(|| {
                    format!("{path} was readable before the last power cut, but isn't now")
                });
            }
        };
        if now != before {
            findings.push(format!("changed: {path} had length and checksum {before:?}, and now has {now:?}"));
        }
        directories.extend(path.rsplit_once('/').map(|(directory, _)| directory.to_owned()));
    }
    for directory in directories {
        client.remove(&directory).recursive().await?;
    }
    Ok(findings)
}

/// Repeats an attempt until it succeeds or times out, because servers restart one after the other. An error
/// about damage is returned at once.
pub(super) async fn with_retries<T>(
    timeout: Duration,
    mut attempt: impl AsyncFnMut() -> gfs_client::Result<T>,
) -> gfs_client::Result<T> {
    let until = Instant::now() + timeout;
    loop {
        match attempt().await {
            Err(error @ Error::Corrupt { .. }) => return Err(error),
            Err(_) if Instant::now() < until => tokio::time::sleep(AGAIN).await,
            outcome => return outcome,
        }
    }
}

/// The content of a file, and the ranges that can't be read before an operator's decision.
#[derive(Default)]
struct Content {
    bytes: Vec<u8>,
    waiting: Vec<Range<u64>>,
}

impl Content {
    fn waits(&self, offset: u64, length: u64) -> bool {
        self.waiting.iter().any(|range| offset < range.end && range.start < offset.saturating_add(length))
    }
}

impl Judged {
    /// Reads a file from every current replica.
    async fn content(&mut self, admin: &Admin, file: &File, path: &str, round: &Round) -> Result<Content> {
        let timeout = match round.promise {
            Promise::Synced => TIMEOUT,
            Promise::Replicated => TIMEOUT_WAITING,
        };
        let located = with_retries(timeout, async || {
            let chunks = admin.chunks(file).await?;
            // Waiting for all replicas in every round would take too long.
            let enough = |chunk: &Chunk| match (round.promise, round.waits_for_replicas) {
                (Promise::Synced, true) => chunk.goal as usize,
                (Promise::Synced, false) => 1,
                (Promise::Replicated, _) => 0,
            };
            match chunks.iter().find(|chunk| chunk.replicas.len() < enough(chunk)) {
                Some(chunk) => Err(Error::unavailable(format!("{chunk:?}"))),
                None => Ok(chunks),
            }
        });
        let mut content = Content::default();
        for chunk in located.await.with_context(|| format!("can't locate the replicas of {path}"))? {
            let start = u64::from(chunk.index.raw()) * u64::from(file.chunk_bytes().raw());
            content.bytes.resize(usize::try_from(start)?, 0);
            match self.chunk(admin, file, &chunk, timeout).await {
                Ok(bytes) => content.bytes.extend_from_slice(&bytes),
                Err(Error::Corrupt { .. }) => self.findings.push(format!("damage: {path}: {chunk:?}")),
                Err(error) if round.promise == Promise::Synced => {
                    bail!("{path}: {chunk:?} can't be read: {error}");
                }
                Err(_) => {
                    self.waiting += 1;
                    content.waiting.push(start..start + u64::from(file.chunk_bytes().raw()));
                }
            }
        }
        Ok(content)
    }

    /// Reads a chunk from each of its replicas.
    async fn chunk(
        &mut self,
        admin: &Admin,
        file: &File,
        chunk: &Chunk,
        timeout: Duration,
    ) -> gfs_client::Result<Bytes> {
        let mut first: Option<Bytes> = None;
        for server in &chunk.replicas {
            let bytes =
                with_retries(timeout, async || replica(admin, file, chunk.index, server).await).await?;
            self.replicas += 1;
            match &first {
                None => first = Some(bytes),
                Some(other) if *other == bytes => {}
                Some(_) => self.findings.push(format!("different: replicas of {chunk:?}")),
            }
        }
        first.ok_or_else(|| Error::unavailable("the chunk has no current replica"))
    }

    /// Checks that the masters report the unreadable chunks.
    async fn check_reports(&mut self, client: &Gfs) -> Result<()> {
        let waiting = self.waiting;
        let reported = with_retries(TIMEOUT, async || {
            let status = client.admin().cluster_status().await?;
            match status.chunks_without_replica {
                reported if reported < waiting => {
                    Err(Error::unavailable(format!("only {reported} chunks are reported as unreadable")))
                }
                reported => Ok(reported),
            }
        });
        if let Err(error) = reported.await {
            self.findings.push(format!(
                "silent: {waiting} chunks can't be read, and the masters don't report them: {error}"
            ));
        }
        Ok(())
    }

    /// Makes the operator's decision about each unreadable chunk that needs one.
    async fn decide(&mut self, client: &Gfs, waiting: &[(String, u32)]) -> Result<()> {
        for (path, index) in waiting {
            let file = client.open(path).await?;
            match decide::decide(client, &file, path, *index).await.with_context(|| path.clone())? {
                Decided::Healed => {}
                Decided::By => self.decided += 1,
                Decided::Broken(what) => self.findings.push(what),
            }
        }
        Ok(())
    }

    /// Checks that the file of records has each acknowledged record once, at its offset, and no foreign
    /// content. Bytes that clients read before the cut must still be there.
    fn log(&mut self, content: &Content, answers: &Answers, chunk_bytes: u32) {
        let mut records = Vec::new();
        for (index, scan) in scan_chunks(&content.bytes, chunk_bytes).enumerate() {
            let Scan { records: found, damage, gaps, .. } = scan;
            records.extend(found);
            if !damage.is_empty() || !gaps.is_empty() {
                self.findings.push(format!("damage: chunk {index} of the log: {damage:?}, gaps {gaps:?}"));
            }
        }
        let mut places = BTreeMap::new();
        for (at, record) in &records {
            if let Some((other, _)) = places.insert((record.producer, record.sequence), (*at, *record)) {
                self.findings.push(format!("twice: {record:?} at {other} and {at}"));
            }
        }
        for (record, place) in &answers.appends {
            match (places.remove(&(record.producer, record.sequence)), place) {
                (Some((at, there)), Some(place)) if there == *record && at == *place => {}
                (Some((_, there)), None) if there == *record => {}
                (None, None) => {}
                (None, Some(place)) if content.waits(*place, record.length.into()) => {}
                (there, _) => self
                    .findings
                    .push(format!("lost: {record:?} should be at {place:?}, but the log has {there:?}")),
            }
        }
        self.findings.extend(places.keys().map(|id| format!("phantom: record {id:?} was never appended")));
        for (from, bytes) in &answers.seen {
            let start = usize::try_from(*from).unwrap_or(usize::MAX);
            let now = content.bytes.get(start..start.saturating_add(bytes.len()));
            if now != Some(bytes) && !content.waits(*from, bytes.len() as u64) {
                self.findings.push(format!(
                    "taken back: {} bytes at {from} were read before the power cut, and are gone or different",
                    bytes.len()
                ));
            }
        }
    }

    fn cells(&mut self, content: &Content, path: &str, cells: &BTreeMap<u64, Vec<u64>>) {
        let hole = vec![0; CELL_BYTES];
        for (index, may_hold) in cells {
            let start = usize::try_from(*index).unwrap_or(usize::MAX) * CELL_BYTES;
            let there = content.bytes.get(start..start + CELL_BYTES).unwrap_or(&hole);
            let fits = |tag: &u64| if *tag == 0 { there == hole } else { there == cell(*tag, *index) };
            if !may_hold.iter().any(fits) && !content.waits(start as u64, CELL_BYTES as u64) {
                let begins = there.get(..16);
                self.findings.push(format!(
                    "lost: cell {index} of {path} should hold one of the tags {may_hold:?}, but begins with {begins:?}"
                ));
            }
        }
    }

    async fn names(&mut self, round: &Round, client: &Gfs, answers: &Answers) -> Result<()> {
        let entries = client.list(round.path(NAMES)).await?;
        let there: std::collections::BTreeSet<String> = entries.into_iter().map(|entry| entry.name).collect();
        for name in answers.names.difference(&there) {
            self.findings.push(format!("lost: {name} is not in its directory"));
        }
        for name in there.difference(&answers.names).filter(|name| !answers.unsure.contains(*name)) {
            self.findings.push(format!("phantom: {name} should not exist"));
        }
        Ok(())
    }
}

/// Reads a whole replica. The version is looked up for each piece, because a restart may raise it meanwhile.
pub(super) async fn replica(
    admin: &Admin,
    file: &File,
    index: ChunkIndex,
    server: &Server,
) -> gfs_client::Result<Bytes> {
    let mut bytes = BytesMut::new();
    while bytes.len() < file.chunk_bytes().raw() as usize {
        let chunks = admin.chunks(file).await?;
        let chunk = chunks.iter().find(|chunk| chunk.index == index);
        let missing = || Error::NotFound { what: format!("a replica of chunk {index} on {}", server.id) };
        let chunk = chunk.ok_or_else(missing)?;
        let current = chunk.replicas.iter().find(|replica| replica.id == server.id).ok_or_else(missing)?;
        let offset = u32::try_from(bytes.len()).map_err(Error::internal)?;
        let piece = admin.read_replica(chunk, current, offset, PIECE_BYTES).await?.bytes;
        if piece.is_empty() {
            break;
        }
        bytes.extend_from_slice(&piece);
    }
    Ok(bytes.freeze())
}
