//! Damage to the files in which a chunkserver keeps its own metadata, while it is down after a crash.

use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};

use anyhow::Result;
use gfs_tests::Role;
use rand::Rng;
use rand::seq::IndexedRandom;

use super::Nemesis;

/// How long the damaged server runs before the others: mostly long enough for grants without them.
const ALONE_MS: Range<u64> = 2000..6000;
/// How a record of the log begins, and where its sequence number and its payload are (`chunkserver/src/store/formats/records.rs`).
const MAGIC: &[u8] = b"GLR1";
const SEQUENCE_AT: usize = 16;
const PAYLOAD_AT: usize = 40;
/// Older records are often covered by a table.
const RECENT_RECORDS: usize = 20;

impl Nemesis<'_> {
    /// All chunkservers crash. One gets a flipped bit in its last or another recent log record, and starts first.
    pub(super) async fn damage_log(&mut self) -> Result<()> {
        self.wait_until_whole().await?;
        let name = self.any(Role::Chunkserver)?;
        self.recorder.nemesis(&format!("kill -9 all chunkservers; the log of {name} is damaged"))?;
        self.cluster.names(Role::Chunkserver).iter().try_for_each(|name| self.cluster.kill(name))?;
        let mut records = Vec::new();
        for path in files_named(&self.cluster.data_of(&name), &["log-"])? {
            let bytes = fs::read(&path)?;
            let starts = (0..bytes.len()).step_by(8).filter(|at| bytes[*at..].starts_with(MAGIC));
            let sequence =
                |at: usize| bytes.get(at + SEQUENCE_AT..)?.first_chunk().copied().map(u64::from_le_bytes);
            records.extend(starts.map(|at| (sequence(at), path.clone(), at + PAYLOAD_AT)));
        }
        records.sort();
        let recent = if self.dice.random() { 1 } else { RECENT_RECORDS };
        if let Some((_, path, at)) = records[records.len().saturating_sub(recent)..].choose(&mut self.dice) {
            self.flip_bit(path, *at..*at + 1)?;
        }
        self.cluster.restart(&name)?;
        self.wait(ALONE_MS).await;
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
        if let Some(path) = files.choose(&mut self.dice) {
            self.flip_bit(path, 0..usize::MAX)?;
        }
        self.cluster.restart(&name)?;
        self.cluster.wait_until_up().await
    }

    pub(super) fn flip_bit(&mut self, path: &Path, within: Range<usize>) -> Result<()> {
        let mut bytes = fs::read(path)?;
        let within = within.start..within.end.min(bytes.len());
        if !within.is_empty() {
            bytes[self.dice.random_range(within)] ^= 1 << self.dice.random_range(0..8);
            fs::write(path, bytes)?;
            self.struck();
        }
        Ok(())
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
