//! The state of one opened file: its known chunks and length, and the writes that are not synced yet.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::sync::atomic::AtomicU32;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use gfs_types::id::{ChunkHandle, ChunkIndex, ChunkVersion, EntryId};
use gfs_types::time::Moment;
use parking_lot::Mutex;

use crate::state::call_batching::{GroupAnswer, Groups};
use crate::state::location_cache::Lease;

/// After a push along a chain has failed, no data is pushed along it for this time. The servers may reach
/// each other again later.
const CHAIN_PAUSE: Duration = Duration::from_secs(30);

/// State shared by all handles and streams of one opened file.
#[derive(Debug, Default)]
pub(crate) struct FileState {
    pub(crate) id: EntryId,
    /// The wanted number of replicas when the file was opened; 0 if it is not known.
    pub(crate) replication: AtomicU32,
    /// Locked briefly, never across `.await`.
    size: Mutex<KnownSize>,
    /// Chunks that were written without being synced.
    pub(crate) unsynced: Mutex<UnsyncedChunks>,
    /// Written chunks whose lengths the masters don't know yet.
    pub(crate) unreported: Mutex<UnreportedChunks>,
    pub(crate) lease_locks: KeyedLocks<ChunkIndex>,
    /// Held while adding chunks, because each new chunk goes to the end of the file.
    pub(crate) add_chunk_lock: tokio::sync::Mutex<()>,
    /// The chunk and version for which a push along the chain last failed, and the time of the failure.
    broken_chain: Mutex<Option<(ChunkHandle, ChunkVersion, Moment)>>,
    /// Held by the appender that looks for the chunk after a sealed one. Other appenders wait for its result.
    pub(crate) next_chunk_lock: tokio::sync::Mutex<()>,
    /// Records that wait to be appended together. Each gets its offset.
    pub(crate) append_groups: Groups<Bytes, GroupAnswer<u64>>,
}

impl FileState {
    pub(crate) fn new(id: EntryId, chunk_count: u32) -> Self {
        let size = Mutex::new(KnownSize { chunks: chunk_count, ..KnownSize::default() });
        Self { id, size, ..Self::default() }
    }
    /// The last known number of chunks. Other clients may have extended or truncated the file since.
    pub(crate) fn chunk_count(&self) -> u32 {
        self.size.lock().chunks
    }
    /// Whether the chunk count may be too large: it was derived from a lease, and the file may have been truncated
    /// since.
    pub(crate) fn is_count_uncertain(&self) -> bool {
        self.size.lock().is_count_uncertain
    }
    /// Notes the number of chunks that the masters reported, and the log index of their state.
    pub(crate) fn update_chunk_count(&self, count: u32, rev: u64) {
        let mut size = self.size.lock();
        if rev < size.rev {
            return;
        }
        let was_truncated = count < size.chunks;
        (size.chunks, size.rev, size.is_count_uncertain) = (count, rev, false);
        if was_truncated {
            size.end = FileEnd::default();
            self.unsynced.lock().chunks.retain(|index, _| index.raw() < count);
            self.unreported.lock().drop_chunks_from(count);
        }
    }
    /// Notes that this chunk exists, because it has a lease.
    pub(crate) fn raise_chunk_count_to_include(&self, index: ChunkIndex) {
        let mut size = self.size.lock();
        (size.chunks, size.is_count_uncertain) = (size.chunks.max(index.raw().saturating_add(1)), true);
    }
    /// The last known end of the acknowledged data.
    pub(crate) fn known_end(&self) -> FileEnd {
        self.size.lock().end
    }
    /// Notes the end of acknowledged data.
    pub(crate) fn update_end(&self, end: FileEnd) {
        let mut size = self.size.lock();
        let known = size.end;
        // A truncation or a copy on write has put another chunk at this position.
        let replaces =
            known.index == end.index && known.handle != end.handle && end.handle != ChunkHandle::default();
        if end.length > known.length || replaces {
            size.end = end;
        }
    }
    pub(crate) fn forget_end(&self) {
        self.size.lock().end = FileEnd::default();
    }
    /// Notes a chunk's length after a write, to report it to the masters later. 0 (the primary sent no length) is
    /// ignored.
    pub(crate) fn add_write(&self, index: ChunkIndex, handle: ChunkHandle, length: u32) {
        if length > 0 {
            self.unreported.lock().add_write(WrittenChunk { index, handle, length });
        }
    }
    /// Notes that a push along the members of this lease failed. For a while, data at this version is sent to
    /// the primary in the request, and the primary distributes the data. This works even if two live members
    /// can't reach each other.
    pub(crate) fn mark_chain_broken(&self, lease: &Lease, now: Moment) {
        *self.broken_chain.lock() = Some((lease.handle, lease.version, now));
    }
    /// Whether data can be pushed along the members of this lease: no push has failed recently.
    pub(crate) fn has_no_recent_push_failure(&self, lease: &Lease, now: Moment) -> bool {
        let is_this = |(handle, version, since)| {
            (handle, version) == (lease.handle, lease.version) && now.since(since) < CHAIN_PAUSE
        };
        !self.broken_chain.lock().is_some_and(is_this)
    }
}

/// The end of a file's acknowledged data.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct FileEnd {
    /// The length of the file.
    pub(crate) length: u64,
    /// The index and handle of the chunk with the last byte. The handle is 0 if it is not known.
    pub(crate) index: ChunkIndex,
    pub(crate) handle: ChunkHandle,
}

/// The known size of a file.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
struct KnownSize {
    chunks: u32,
    /// The log index of the state that `chunks` comes from.
    rev: u64,
    /// Whether `chunks` may be too large, see [`FileState::is_count_uncertain`].
    is_count_uncertain: bool,
    end: FileEnd,
}

/// A chunk that was written, and its committed length.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct WrittenChunk {
    pub(crate) index: ChunkIndex,
    pub(crate) handle: ChunkHandle,
    pub(crate) length: u32,
}

/// The written chunks whose lengths must be reported to the masters to make the file's attributes exact.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct UnreportedChunks {
    /// The written chunk with the highest index: it decides the length of the file.
    last: Option<WrittenChunk>,
    /// The chunk that was written most recently. It is reported too, so that the file's change counter rises even
    /// if the masters already know the last write to `last`.
    latest: Option<WrittenChunk>,
}

impl UnreportedChunks {
    fn add_write(&mut self, written: WrittenChunk) {
        let is_later = |known: &WrittenChunk| match written.index.cmp(&known.index) {
            Ordering::Less => false,
            Ordering::Equal => known.handle != written.handle || known.length < written.length,
            Ordering::Greater => true,
        };
        if self.last.as_ref().is_none_or(is_later) {
            self.last = Some(written);
        }
        self.latest = Some(written);
    }
    /// Clears the chunks after a report, unless a write has changed them since: then all are reported again.
    pub(crate) fn mark_reported(&mut self, reported: Self) {
        if *self == reported {
            *self = Self::default();
        }
    }
    /// The chunks to report: one or two. The chunk with the end of the file comes last.
    pub(crate) fn chunks(self) -> impl Iterator<Item = WrittenChunk> {
        let is_other = |latest: &WrittenChunk| self.last.is_none_or(|last| last.index != latest.index);
        self.latest.filter(is_other).into_iter().chain(self.last)
    }
    /// Forgets chunks that a truncation has removed.
    fn drop_chunks_from(&mut self, count: u32) {
        let is_there = |written: &WrittenChunk| written.index.raw() < count;
        (self.last, self.latest) = (self.last.filter(is_there), self.latest.filter(is_there));
    }
}

/// One lock for each key, such as a chunk or the id of a held file. The lock of a chunk is held while its
/// lease is requested: overlapping writes share the answer, and a chunk that gets no lease does not delay
/// other chunks.
#[derive(Debug)]
pub(crate) struct KeyedLocks<K> {
    /// Locked briefly, never across `.await`.
    taken: Mutex<BTreeMap<K, Weak<tokio::sync::Mutex<()>>>>,
}

impl<K> Default for KeyedLocks<K> {
    fn default() -> Self {
        Self { taken: Mutex::default() }
    }
}

impl<K: Ord> KeyedLocks<K> {
    pub(crate) fn lock_for(&self, key: K) -> Arc<tokio::sync::Mutex<()>> {
        let mut taken = self.taken.lock();
        if let Some(turn) = taken.get(&key).and_then(Weak::upgrade) {
            return turn;
        }
        taken.retain(|_, turn| turn.strong_count() > 0);
        let turn = Arc::default();
        taken.insert(key, Arc::downgrade(&turn));
        turn
    }
}

/// The grant under which a mutation was acknowledged.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Grant {
    /// The chunk's handle. After a copy on write it is another one, and versions start again.
    pub(crate) handle: ChunkHandle,
    pub(crate) version: ChunkVersion,
    /// How many times an operator had accepted a replica as the chunk's content before this grant.
    pub(crate) decisions: u64,
}

impl Grant {
    pub(crate) fn from_lease(lease: &Lease) -> Self {
        Self { handle: lease.handle, version: lease.version, decisions: lease.decisions }
    }
    /// Whether unsynced data that was acknowledged under `before` may be lost. This is so if an operator has
    /// accepted a replica since, which may lack the data (docs/develop/decisions/0020).
    pub(crate) fn may_have_lost_writes_since(&self, before: &Self) -> bool {
        self.decisions != before.decisions
    }
}

/// The chunks of a file that were written without being synced.
#[derive(Debug, Default)]
pub(crate) struct UnsyncedChunks {
    writes: u64,
    pub(crate) chunks: BTreeMap<ChunkIndex, UnsyncedWrites>,
}

/// The unsynced writes of one chunk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct UnsyncedWrites {
    /// Sequence number of the chunk's last unsynced write, among the unsynced writes of this file.
    pub(crate) last: u64,
    /// The grant under which the first unsynced write was acknowledged.
    pub(crate) since: Grant,
}

impl UnsyncedChunks {
    pub(crate) fn add_write(&mut self, index: ChunkIndex, grant: Grant) {
        self.writes += 1;
        let written = UnsyncedWrites { last: self.writes, since: grant };
        self.chunks.entry(index).and_modify(|chunk| chunk.last = written.last).or_insert(written);
    }
    /// Notes a sync under `grant`. It covers the writes up to number `write`; later writes remain unsynced.
    pub(crate) fn mark_synced(&mut self, index: ChunkIndex, write: u64, grant: Grant) {
        match self.chunks.get_mut(&index) {
            Some(written) if written.last != write => written.since = grant,
            Some(_) | None => {
                self.chunks.remove(&index);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sync_covers_only_earlier_writes() {
        let [first, second] = [0, 1].map(ChunkIndex::from_raw);
        let grant = Grant::default();
        let mut unsynced = UnsyncedChunks::default();
        unsynced.add_write(first, grant);
        unsynced.add_write(second, grant);
        let seen = unsynced.chunks.clone();
        // Chunk 0 is written again during the sync.
        unsynced.add_write(first, grant);
        for (index, written) in seen {
            unsynced.mark_synced(index, written.last, Grant::default());
        }
        assert_eq!(unsynced.chunks.keys().copied().collect::<Vec<_>>(), [first]);
        let (again, written) = unsynced.chunks.first_key_value().map(|(index, it)| (*index, *it)).unwrap();
        unsynced.mark_synced(again, written.last, Grant::default());
        assert!(unsynced.chunks.is_empty());
    }
}
