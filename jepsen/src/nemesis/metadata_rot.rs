//! Damage to the files in which a chunkserver keeps its own metadata, while it is down after a crash.

use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Result;
use futures::StreamExt;
use gfs_tests::{Cluster, Role};
use rand::RngExt;
use rand::seq::IndexedRandom;

use super::Nemesis;
use crate::all_files::{client, files};

/// How long the damaged server runs before the others: mostly long enough for grants without them.
const ALONE_MS: Range<u64> = 2000..6000;
/// The same after a crash at rest: longer than the masters wait for the others before they let one replica decide.
const LONG_ALONE_MS: Range<u64> = 24_000..27_000;
const AT_REST_SHARE: f64 = 0.4;
/// How many files are asked for their lengths at a time, and the pause between two rounds.
const ASKED_MAX: usize = 64;
const ASKING_PAUSE: Duration = Duration::from_secs(1);
/// How a record of the log begins, and where its sequence number and its payload are (`chunkserver/src/store/formats/records.rs`).
const MAGIC: &[u8] = b"GLR1";
const SEQUENCE_AT: usize = 16;
const PAYLOAD_AT: usize = 40;
/// The record type of a write to a chunk. A record's type is the first byte of its payload.
const MUTATION: u8 = 9;
/// Older records are often covered by a table.
const RECENT_RECORDS: usize = 20;

impl Nemesis<'_> {
    /// All chunkservers crash. One gets a flipped bit in its last or another recent log record, and starts first.
    ///
    /// Under load the last record is rarely acknowledged, so some crashes come while the clients pause. Then the last mutation is
    /// damaged, and so are the records after it, which would reveal its loss.
    pub(super) async fn damage_log(&mut self) -> Result<()> {
        self.wait_until_whole().await?;
        let name = self.any(Role::Chunkserver)?;
        let (recorder, is_at_rest) = (self.recorder, self.dice.random_bool(AT_REST_SHARE));
        let quiet = if is_at_rest { Some(recorder.quiet().await) } else { None };
        self.recorder.nemesis(&format!("kill -9 all chunkservers; the log of {name} is damaged"))?;
        self.cluster.names(Role::Chunkserver).iter().try_for_each(|name| self.cluster.kill(name))?;
        drop(quiet);
        let mut records = Vec::new();
        for path in files_named(&self.cluster.data_of(&name), &["log-"])? {
            let bytes = fs::read(&path)?;
            let starts = (0..bytes.len()).step_by(8).filter(|at| bytes[*at..].starts_with(MAGIC));
            let sequence =
                |at: usize| bytes.get(at + SEQUENCE_AT..)?.first_chunk().copied().map(u64::from_le_bytes);
            let is_mutation = |at: usize| bytes.get(at + PAYLOAD_AT) == Some(&MUTATION);
            records.extend(starts.map(|at| (sequence(at), path.clone(), at + PAYLOAD_AT, is_mutation(at))));
        }
        records.sort();
        let damaged: Vec<_> = match records.iter().rposition(|(.., is_mutation)| *is_mutation) {
            Some(last_mutation) if is_at_rest => records[last_mutation..].iter().collect(),
            _ => {
                let recent = if self.dice.random() { 1 } else { RECENT_RECORDS };
                records[records.len().saturating_sub(recent)..].choose(&mut self.dice).into_iter().collect()
            }
        };
        let mut has_flipped = false;
        for (_, path, at, _) in damaged {
            has_flipped |= self.flip_bit(path, *at..*at + 1)?;
        }
        self.cluster.restart(&name)?;
        let alone_ms = self.dice.random_range(if is_at_rest { LONG_ALONE_MS } else { ALONE_MS });
        tokio::time::timeout(Duration::from_millis(alone_ms), keep_asking_for_lengths(self.cluster))
            .await
            .ok();
        // Count the fault only now, or a short run would start the other servers before this one has been alone long enough.
        if has_flipped {
            self.struck();
        }
        self.recorder.nemesis("start the other chunkservers")?;
        self.cluster.restart_all()
    }

    /// A chunkserver crashes, and gets a flipped bit in a table or in its identity. It must start with all its replicas.
    pub(super) async fn damage_table(&mut self) -> Result<()> {
        self.cluster.wait_until_up().await?;
        let name = self.any(Role::Chunkserver)?;
        self.recorder.nemesis(&format!("kill -9 {name}, and damage a table or its identity"))?;
        self.cluster.kill(&name)?;
        let mut files = files_named(&self.cluster.data_of(&name), &["table-", "identity"])?;
        // The kill may have come while a copy was written.
        files.retain(|path| fs::read(path).ok() == fs::read(path.with_extension("copy")).ok());
        if let Some(path) = files.choose(&mut self.dice)
            && self.flip_bit(path, 0..usize::MAX)?
        {
            self.struck();
        }
        self.cluster.restart(&name)?;
        self.cluster.wait_until_up().await
    }

    /// Returns false if the file has no byte in this range.
    pub(super) fn flip_bit(&mut self, path: &Path, within: Range<usize>) -> Result<bool> {
        let mut bytes = fs::read(path)?;
        let within = within.start..within.end.min(bytes.len());
        if within.is_empty() {
            return Ok(false);
        }
        bytes[self.dice.random_range(within)] ^= 1 << self.dice.random_range(0..8);
        fs::write(path, bytes)?;
        Ok(true)
    }
}

/// Makes the masters decide where the files end, even if the workload only writes. Never returns.
async fn keep_asking_for_lengths(cluster: &Cluster) {
    loop {
        if let Ok(client) = client(cluster).await {
            let files = futures::stream::iter(files(&client).await.unwrap_or_default());
            files.for_each_concurrent(ASKED_MAX, |file| async move { drop(file.len().await) }).await;
        }
        tokio::time::sleep(ASKING_PAUSE).await;
    }
}

/// The files without an extension whose names have one of these beginnings, in order.
fn files_named(directory: &Path, beginnings: &[&str]) -> Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if !name.contains('.') && beginnings.iter().any(|beginning| name.starts_with(beginning)) {
            found.push(entry.path());
        }
    }
    found.sort();
    Ok(found)
}
