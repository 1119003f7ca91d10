//! The part of `mounted-ends` in which all hosts overwrite the same pages in place, while they set the file's length.
//!
//! A file grows only once, so each round has several of them, which the clients use one after the other.

use anyhow::Result;
use gfs_client::fs::{self, Gfs};
use rand::RngExt;
use rand::rngs::StdRng;

use crate::check::ends::{FileId, Way};
use crate::check::pages::{Call, Change, FILE_BYTES, OFFSETS, Written};

pub(super) const FILES_PER_ROUND: usize = 8;
/// So many calls set the length of a new file at about the same time.
const RACING_CALLS: u64 = 3;

pub(super) fn name_of(directory: impl std::fmt::Display, number: usize) -> String {
    format!("{directory}/pages-{number}")
}

/// A moment in the use of a file of pages.
#[derive(Clone, Copy)]
pub(super) struct Turn {
    file: FileId,
    /// How many operations all clients have begun since they moved to this file.
    step: u64,
}

impl Turn {
    pub(super) fn at(tick: u64, round_operations: u64) -> Result<Self> {
        let steps = round_operations / FILES_PER_ROUND as u64;
        let file = FileId {
            round: tick / round_operations,
            name: usize::try_from(tick % round_operations / steps)?,
        };
        Ok(Self { file, step: tick % steps })
    }

    /// `None` if the client does something else. `way` is its choice for a call that is neither mapped nor a command.
    pub(super) fn choose(self, dice: &mut StdRng, tag: u64, way: Way) -> Option<Call> {
        let last = OFFSETS.len() - 1;
        let write = |first: usize, pages| Change::Write(Written { offset: OFFSETS[first], pages, tag });
        let first = dice.random_range(0..last);
        let overwrite = write(first, if first + 1 < last { dice.random_range(1..=2) } else { 1 });
        let (change, way) = match (self.step, dice.random_range(0..100)) {
            // The only write of the last page races with the calls that make the file grow. A later one would hide its loss.
            (0, _) => (write(last, 1), way),
            (1..=RACING_CALLS, 0..80) | (_, 0..2) => (Change::Truncate, way),
            (1..=RACING_CALLS, _) => (Change::Allocate, way),
            (_, 2..6) if way == Way::Sdk => (Change::Truncate, Way::Command),
            (_, 2..6) => (overwrite, Way::Mapped),
            (_, 6..25) => (overwrite, way),
            _ => return None,
        };
        Some(Call { file: self.file, change, way })
    }
}

pub(super) async fn through_sdk(client: &Gfs, path: String, change: Change) -> fs::Result<()> {
    let file = client.open(path).await?;
    match change {
        Change::Write(written) => file.write_at(written.offset, written.bytes()).await,
        Change::Truncate => file.truncate(FILE_BYTES).await.map(drop),
        Change::Allocate => file.extend(FILE_BYTES).await.map(drop),
    }
}
