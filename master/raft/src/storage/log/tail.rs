//! Keeps the log's first and last index and its newest entries in memory, so that appended entries can be
//! read before they are written.

use std::collections::VecDeque;
use std::io;

use openraft::EntryPayload;

use super::size::LogSize;
use crate::storage::codec;
use crate::storage::types::{Entry, LogId};

/// Maximum size of written entries that stay in memory. Entries that are not written yet always stay.
const CACHE_BYTES_MAX: usize = 16 << 20;
/// Memory of an entry without its payload.
const ENTRY_BYTES: usize = 96;

#[derive(Debug)]
pub(crate) struct LogTail {
    purged: Option<LogId>,
    last: Option<LogId>,
    entries: VecDeque<Entry>,
    bytes: usize,
    /// All entries below this index have been written to RocksDB.
    written: u64,
    /// Number of truncations so far. A write that began before the last truncation may have written entries
    /// that were replaced since.
    generation: u64,
    /// The sizes of all entries, on the disk or not.
    sizes: LogSize,
}

pub(crate) fn next_index(id: Option<LogId>) -> u64 {
    id.map_or(0, |id| id.index + 1)
}

fn memory_cost(entry: &Entry) -> usize {
    match &entry.payload {
        EntryPayload::Normal(operation) => ENTRY_BYTES + operation.0.len(),
        EntryPayload::Blank | EntryPayload::Membership(_) => ENTRY_BYTES,
    }
}

impl LogTail {
    /// A log found on the disk, with no entry in memory.
    pub(crate) fn new(purged: Option<LogId>, last: Option<LogId>, sizes: LogSize) -> Self {
        let written = next_index(last);
        Self { purged, last, entries: VecDeque::new(), bytes: 0, written, generation: 0, sizes }
    }

    pub(crate) fn last_purged(&self) -> Option<LogId> {
        self.purged
    }
    pub(crate) fn last_log_id(&self) -> Option<LogId> {
        self.last
    }
    /// If the log is larger than `bytes_max`: the index of the last entry to purge, so that about half of
    /// `bytes_max` is left.
    pub(crate) fn purge_index_if_too_large(&self, bytes_max: u64) -> Option<u64> {
        self.sizes.purge_index_if_too_large(bytes_max)
    }
    /// Index of the first entry in memory. All later entries are in memory too.
    pub(crate) fn first_cached(&self) -> u64 {
        self.entries.front().map_or_else(|| next_index(self.last), |entry| entry.log_id.index)
    }

    /// Whether this entry is in the log and on the disk. `None` if only the disk can tell.
    pub(crate) fn has_durable_entry(&self, id: LogId) -> Option<bool> {
        if id.index >= self.written {
            return Some(false);
        }
        // A purged entry was committed, so it matches the entry that any leader has at this index.
        if id.index < next_index(self.purged) || self.last == Some(id) {
            return Some(true);
        }
        let is_cached = id.index >= self.first_cached();
        is_cached.then(|| self.cached_entries(id.index, id.index + 1).any(|entry| entry.log_id == id))
    }

    /// Appends entries. Returns the number of truncations so far, which is the entries' generation.
    pub(crate) fn append(&mut self, entries: Vec<Entry>) -> io::Result<u64> {
        for entry in entries {
            // An empty log may start at any index: openraft appends after a checkpoint.
            let expected = self.last.map_or(entry.log_id.index, |last| last.index + 1);
            if entry.log_id.index != expected {
                return Err(codec::invalid_data(&format!(
                    "can't append to the Raft log: entry {} does not directly follow the last entry, {:?}",
                    entry.log_id, self.last
                )));
            }
            self.bytes += memory_cost(&entry);
            self.sizes.add(entry.log_id.index, memory_cost(&entry) as u64);
            self.last = Some(entry.log_id);
            self.entries.push_back(entry);
        }
        Ok(self.generation)
    }

    /// Removes the entries after `last`. Returns the range of indexes to delete from the disk, if any.
    pub(crate) fn truncate_after(&mut self, last: Option<LogId>) -> Option<(u64, u64)> {
        let from = next_index(last);
        let until = next_index(self.last);
        if from >= until {
            return None;
        }
        while let Some(entry) = self.entries.pop_back_if(|entry| entry.log_id.index >= from) {
            self.bytes -= memory_cost(&entry);
        }
        self.last = last.max(self.purged);
        self.sizes.truncate_from(from);
        self.written = self.written.min(from);
        self.generation += 1;
        self.assert_bytes_are_counted();
        Some((from, until))
    }

    /// Removes the entries up to `id`. Returns the first index to delete from the disk, or `None` if they are
    /// purged already.
    pub(crate) fn purge(&mut self, id: LogId) -> Option<u64> {
        if self.purged >= Some(id) {
            return None;
        }
        let from = next_index(self.purged);
        while let Some(entry) = self.entries.pop_front_if(|entry| entry.log_id.index <= id.index) {
            self.bytes -= memory_cost(&entry);
        }
        self.purged = Some(id);
        self.sizes.purge(id.index);
        if next_index(self.last) <= id.index + 1 {
            self.last = Some(id);
        }
        self.written = self.written.max(id.index + 1);
        self.assert_bytes_are_counted();
        Some(from)
    }

    /// Records that RocksDB has the entries below `next`, so that they may leave memory. The record is skipped if the
    /// log was truncated after these entries were appended; `generation` is the value that `append` returned for them.
    pub(crate) fn mark_written_and_evict(&mut self, generation: u64, next: u64) {
        assert!(generation <= self.generation, "a write is from after the last truncation");
        if generation == self.generation {
            self.written = self.written.max(next);
        }
        while self.bytes > CACHE_BYTES_MAX
            && let Some(entry) = self.entries.pop_front_if(|entry| entry.log_id.index < self.written)
        {
            self.bytes -= memory_cost(&entry);
        }
    }

    /// The entries in memory with `from <= index < until`.
    pub(crate) fn cached_entries(&self, from: u64, until: u64) -> impl Iterator<Item = &Entry> {
        let first = self.first_cached();
        assert!(from >= first, "entry {from} has left memory: the caller must read it from the disk");
        let skip = usize::try_from(from - first).unwrap_or(usize::MAX);
        self.entries.iter().skip(skip).take_while(move |entry| entry.log_id.index < until)
    }

    fn assert_bytes_are_counted(&self) {
        assert_eq!(self.entries.is_empty(), self.bytes == 0, "the size of the cached entries is miscounted");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::types::{EncodedProposal, LogLeader};

    fn entry(term: u64, index: u64, bytes: usize) -> Entry {
        let log_id = LogId::new(LogLeader::new(term), index);
        Entry { log_id, payload: EntryPayload::Normal(EncodedProposal(vec![0; bytes].into())) }
    }

    #[test]
    fn unwritten_entries_stay_in_memory() {
        let mut tail = LogTail::new(None, None, LogSize::default());
        let big = CACHE_BYTES_MAX / 2;
        let old = tail.append(vec![entry(1, 0, big), entry(1, 1, big), entry(1, 2, big)]).unwrap();
        tail.mark_written_and_evict(old, 0);
        assert_eq!(tail.first_cached(), 0);
        assert_eq!(tail.truncate_after(Some(entry(1, 0, 0).log_id)), Some((1, 3)));
        let new = tail.append(vec![entry(2, 1, big), entry(2, 2, big)]).unwrap();
        tail.mark_written_and_evict(old, 3);
        assert_eq!(tail.cached_entries(0, 9).count(), 3);
        tail.mark_written_and_evict(new, 2);
        assert_eq!(tail.first_cached(), 2);
    }

    #[test]
    fn only_written_entries_of_this_log_count_as_durable() {
        let mut tail =
            LogTail::new(Some(entry(1, 4, 0).log_id), Some(entry(1, 9, 0).log_id), LogSize::default());
        let generation = tail.append(vec![entry(2, 10, 1), entry(2, 11, 1)]).unwrap();
        tail.mark_written_and_evict(generation, 11);
        let known = |term, index| tail.has_durable_entry(entry(term, index, 0).log_id);
        assert_eq!([known(1, 3), known(1, 7)], [Some(true), None], "purged, and on the disk only");
        assert_eq!([known(2, 10), known(1, 10)], [Some(true), Some(false)], "of another term");
        assert_eq!([known(2, 11), known(2, 12)], [Some(false), Some(false)], "not written yet");
    }

    #[test]
    fn log_refuses_gaps_but_allows_purge_past_its_end() {
        let mut tail = LogTail::new(None, None, LogSize::default());
        tail.append(vec![entry(1, 0, 1)]).unwrap();
        assert!(tail.append(vec![entry(1, 2, 1)]).is_err());
        assert_eq!(tail.purge(entry(1, 7, 0).log_id), Some(0));
        assert_eq!((tail.last_log_id().map(|id| id.index), tail.first_cached()), (Some(7), 8));
        assert_eq!(tail.purge(entry(1, 7, 0).log_id), None);
        tail.append(vec![entry(1, 8, 1)]).unwrap();
        assert_eq!(tail.cached_entries(8, 9).count(), 1);
    }
}
