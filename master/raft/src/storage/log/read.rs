//! Reads entries of the masters' log: the newest from memory, older ones from the disk.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds};
use std::sync::Arc;

use gfs_proto::net::blocking;
use gfs_proto::size::MESSAGE_BYTES_MAX;
use openraft::storage::RaftLogReader;
use rocksdb::{DBRawIterator, ReadOptions};

use super::tail::next_index;
use super::{ENTRIES, SharedLog, column_family};
use crate::storage::codec::{self, EntryRow};
use crate::storage::failure::damage_error;
use crate::storage::types::{Entry, TypeConfig, Vote};

/// Maximum size of the entries in one message, or in one piece of a long read. A single entry may be larger.
const PIECE_BYTES_MAX: usize = 2 << 20;
const _: () = assert!(2 * PIECE_BYTES_MAX < MESSAGE_BYTES_MAX);

#[derive(Clone)]
pub(crate) struct LogReader {
    shared: Arc<SharedLog>,
}

impl LogReader {
    pub(crate) fn new(shared: Arc<SharedLog>) -> Self {
        Self { shared }
    }

    /// The entries with `from <= index < until`, up to about `bytes_max` bytes. The first may exceed that limit.
    fn read(&self, from: u64, until: u64, bytes_max: usize) -> io::Result<Vec<Entry>> {
        self.shared.poison.check()?;
        let mut entries = Vec::new();
        let mut bytes = 0;
        let mut push = |entry: Entry| {
            bytes += encoded_size(&entry);
            let more = entries.is_empty() || bytes <= bytes_max;
            if more {
                entries.push(entry);
            }
            more
        };
        // Open the iterator while `tail` is locked: otherwise the log could change in between, and the entries on the
        // disk might not match the cached ones. A RocksDB snapshot is not enough, because a purge deletes files even if
        // a snapshot needs them. An iterator keeps its files.
        let tail = self.shared.tail.read();
        let from = from.max(next_index(tail.last_purged()));
        let until = until.min(next_index(tail.last_log_id()));
        let cached = tail.first_cached();
        if from < until.min(cached) {
            let rows = self.open_iterator(until.min(cached))?;
            // Before the first purge, the log may begin at any index.
            let has_first = tail.last_purged().is_some();
            let newer: Vec<Entry> = tail.cached_entries(cached, until).cloned().collect();
            drop(tail);
            let older =
                blocking(|| self.read_from_disk(rows, from..until.min(cached), has_first, &mut push))?;
            if older {
                newer.into_iter().all(push);
            }
        } else if from < until {
            tail.cached_entries(from, until).cloned().all(push);
        }
        Ok(entries)
    }

    /// Opens an iterator over the entries on the disk below `until`, without reading any.
    fn open_iterator(&self, until: u64) -> io::Result<DBRawIterator<'_>> {
        let mut options = ReadOptions::default();
        options.set_iterate_upper_bound(until.to_be_bytes());
        Ok(self.shared.db.raw_iterator_cf_opt(column_family(&self.shared.db, ENTRIES)?, options))
    }

    /// Passes the `wanted` entries to `push`; a gap is an error. If `has_first` is false, the log may begin after the
    /// start of `wanted`. Returns false if `push` declined an entry.
    fn read_from_disk(
        &self,
        mut rows: DBRawIterator<'_>,
        wanted: Range<u64>,
        has_first: bool,
        push: &mut impl FnMut(Entry) -> bool,
    ) -> io::Result<bool> {
        // Seek to the first wanted entry. A scan from the start would step over the tombstones of purged entries.
        rows.seek(wanted.start.to_be_bytes());
        let mut expected = has_first.then_some(wanted.start);
        while let Some(value) = rows.value() {
            let entry = codec::from_disk::<EntryRow>(value.to_vec())?.into_entry()?;
            let index = entry.log_id.index;
            if let Some(missing) = expected.filter(|expected| *expected != index) {
                return Err(self.fail_on_missing_entry(missing));
            }
            expected = Some(index + 1);
            if !push(entry) {
                return Ok(false);
            }
            rows.next();
        }
        self.shared.poison.record_if_error(rows.status())?;
        match expected.filter(|expected| *expected < wanted.end) {
            Some(missing) => Err(self.fail_on_missing_entry(missing)),
            None => Ok(true),
        }
    }

    /// Stops this master: without one of its entries, its log can't be used.
    fn fail_on_missing_entry(&self, index: u64) -> io::Error {
        let what = format!("the log lacks entry {index}, although later ones are there");
        self.shared.poison.record_failure(damage_error(what))
    }
}

fn encoded_size(entry: &Entry) -> usize {
    prost::Message::encoded_len(&EntryRow::from(entry))
}

fn half_open_bounds(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let from = match range.start_bound() {
        Bound::Included(index) => *index,
        Bound::Excluded(index) => index.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let until = match range.end_bound() {
        Bound::Included(index) => index.saturating_add(1),
        Bound::Excluded(index) => *index,
        Bound::Unbounded => u64::MAX,
    };
    (from, until)
}

impl RaftLogReader<TypeConfig> for LogReader {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + Send>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, io::Error> {
        let (from, until) = half_open_bounds(&range);
        self.read(from, until, usize::MAX)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<Entry>, io::Error> {
        self.read(start, end, PIECE_BYTES_MAX)
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        self.shared.poison.check()?;
        Ok(*self.shared.vote.lock())
    }
}
