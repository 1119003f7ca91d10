//! Only replicas in use have a [`Chunk`]. It is made from the store at the first request, and dropped after some idle time,
//! which the replica can't tell from a restart (docs/develop/decisions/0079).

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use gfs_proto::id::ChunkHandle;
use gfs_proto::{Error, Result};
use parking_lot::Mutex;

use crate::replica::{ChangeNumber, ChunkValidation, CommitState, Replica};
use crate::state::chunk::{Chunk, summary_of};
use crate::state::server::Chunkserver;
use crate::store::ReplicaState;

/// How often idle chunks are looked for.
pub(crate) const UNLOAD_PERIOD: Duration = Duration::from_secs(5);
/// A chunk is dropped after this many periods without use. One with a grant waits until its lease is long over.
const IDLE_ROUNDS: u32 = 2;
const IDLE_ROUNDS_WITH_GRANT: u32 = 60;
/// Number of chunks that are listed at a time, while the list of all is locked.
const PAGE_CHUNKS: usize = 1024;

#[derive(Default)]
pub(super) struct LoadedChunks {
    pub(super) by_handle: BTreeMap<ChunkHandle, Arc<Chunk>>,
    /// No replica that is not loaded was first reported after this change.
    pub(super) others_reported_by: ChangeNumber,
}

/// Handles of the new chunks that are being made, for copy on write or a truncation.
#[derive(Default)]
pub(crate) struct CopiesInProgress(Mutex<BTreeSet<ChunkHandle>>);

/// Ends the copy when it is dropped.
pub(crate) struct CopyInProgress<'a>(&'a CopiesInProgress, ChunkHandle);

impl CopiesInProgress {
    pub(crate) fn begin(&self, copy: ChunkHandle) -> Result<CopyInProgress<'_>> {
        let is_first = self.0.lock().insert(copy);
        if is_first {
            Ok(CopyInProgress(self, copy))
        } else {
            Err(Error::Busy {
                what: format!("chunk {copy}, which another request is already creating as a copy,"),
            })
        }
    }
}

impl Drop for CopyInProgress<'_> {
    fn drop(&mut self) {
        self.0.0.lock().remove(&self.1);
    }
}

impl Chunkserver {
    pub(super) fn find_or_load(&self, chunks: &mut LoadedChunks, handle: ChunkHandle) -> Option<Arc<Chunk>> {
        if let Some(chunk) = chunks.by_handle.get(&handle) {
            chunk.idle_rounds.store(0, Ordering::Relaxed);
            return Some(chunk.clone());
        }
        let replica = self.replica_from(&self.idle_replica(handle)?, chunks.others_reported_by);
        Some(chunks.by_handle.entry(handle).or_insert(Chunk::new(handle, Some(replica))).clone())
    }

    /// The state of a replica that is not loaded.
    pub(super) fn idle_replica(&self, handle: ChunkHandle) -> Option<ReplicaState> {
        self.is_listed(handle).then(|| self.store.settled_state(handle))?
    }

    /// Whether a replica of the store is this group's, and not a copy that is still being made.
    // Guard foreign_replica_reported: a leader deletes the reported replicas that it doesn't know.
    pub(super) fn is_listed(&self, handle: ChunkHandle) -> bool {
        self.owns(handle.raw()) && !self.copying.0.lock().contains(&handle)
    }

    fn replica_from(&self, state: &ReplicaState, first_change: ChangeNumber) -> Replica {
        let validation = ChunkValidation { first_change, ..ChunkValidation::default() };
        // A shard holds only committed data, so it counts as committed even if a power cut has erased its mark.
        let is_marked = state.commit_mark.is_some_and(|mark| mark >= state.serial);
        let commit = CommitState::committed_if(is_marked || state.handle.is_shard());
        Replica::from_disk(self.own_id(), state.handle, summary_of(state), commit, validation)
    }

    pub(crate) fn loaded_chunk(&self, handle: ChunkHandle) -> Option<Arc<Chunk>> {
        self.chunks.lock().by_handle.get(&handle).cloned()
    }

    /// In the order of their handles.
    pub(crate) fn loaded_chunks(&self) -> impl Iterator<Item = Arc<Chunk>> {
        let page_after = |last: Option<ChunkHandle>| {
            let chunks = self.chunks.lock();
            let rest = chunks.by_handle.range((last.map_or(Unbounded, Excluded), Unbounded));
            Some(rest.take(PAGE_CHUNKS).map(|(_, chunk)| chunk.clone()).collect::<Vec<_>>())
                .filter(|page| !page.is_empty())
        };
        std::iter::successors(page_after(None), move |page| page_after(Some(page.last()?.handle))).flatten()
    }

    /// Call this once in each [`UNLOAD_PERIOD`].
    pub(crate) fn unload_idle_chunks(&self) {
        let is_idle = |chunk: &Arc<Chunk>| chunk.idle_rounds.fetch_add(1, Ordering::Relaxed) >= IDLE_ROUNDS;
        let idle: Vec<ChunkHandle> = self.loaded_chunks().filter(is_idle).map(|chunk| chunk.handle).collect();
        for handle in idle {
            let mut chunks = self.chunks.lock();
            // Nobody else can get the chunk while the list is locked.
            let unused = chunks.by_handle.get(&handle).filter(|chunk| Arc::strong_count(chunk) == 1);
            if let Some(first_change) = unused.and_then(|chunk| self.first_change_if_unloadable(chunk)) {
                chunks.by_handle.remove(&handle);
                chunks.others_reported_by = chunks.others_reported_by.max(first_change);
            }
        }
    }

    fn first_change_if_unloadable(&self, chunk: &Chunk) -> Option<ChangeNumber> {
        chunk.try_with_state(Duration::ZERO, |state| {
            let replica = state.replica.as_ref()?;
            let may_be_in_use = replica.grant().is_some() || replica.offer().is_some();
            let rounds_min = if may_be_in_use { IDLE_ROUNDS_WITH_GRANT } else { IDLE_ROUNDS };
            if chunk.idle_rounds.load(Ordering::Relaxed) <= rounds_min {
                return None;
            }
            let stored = self.replica_from(&self.store.settle(chunk.handle)?, replica.first_change());
            replica.can_be_replaced_by(&stored, &self.fence.lock()).then(|| replica.first_change())
        })?
    }
}
