//! What the leader remembers about changes of form: which pieces are unfinished, and when chunks were turned back.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use gfs_proto::id::ChunkHandle;
use gfs_proto::time::Moment;
use gfs_state::Chunk;
use parking_lot::Mutex;

/// A chunk that was turned back rests for at most this long before it is coded again.
const TURNED_BACK_MEMORY: Duration = Duration::from_secs(600);
/// Maximum number of turned-back chunks to remember. The oldest are evicted, and may then be coded again early.
const TURNED_BACK_MAX: usize = 100_000;

#[derive(Default)]
pub(crate) struct FormChanges {
    /// The number of [`UnfinishedPieces`] of each chunk. The limits on grants, repairs and codings bound it.
    unfinished: Mutex<BTreeMap<ChunkHandle, usize>>,
    turned_back: Mutex<TurnedBack>,
}

#[derive(Default)]
struct TurnedBack {
    latest: BTreeMap<ChunkHandle, Moment>,
    in_order: VecDeque<(Moment, ChunkHandle)>,
}

impl TurnedBack {
    fn record(&mut self, handle: ChunkHandle, now: Moment) {
        while let Some((moment, earliest)) = self.in_order.front().copied()
            && (now.since(moment) >= TURNED_BACK_MEMORY || self.in_order.len() >= TURNED_BACK_MAX)
        {
            self.in_order.pop_front();
            if self.latest.get(&earliest) == Some(&moment) {
                self.latest.remove(&earliest);
            }
        }
        self.in_order.push_back((now, handle));
        self.latest.insert(handle, now);
    }
}

/// Keeps the sweep away from a chunk's pieces until it is dropped.
pub(super) struct UnfinishedPieces<'a> {
    changes: &'a FormChanges,
    handle: ChunkHandle,
}

impl Drop for UnfinishedPieces<'_> {
    fn drop(&mut self) {
        let mut unfinished = self.changes.unfinished.lock();
        if let Some(count @ 2..) = unfinished.remove(&self.handle) {
            unfinished.insert(self.handle, count - 1);
        }
    }
}

impl FormChanges {
    pub(super) fn protect_pieces(&self, handle: ChunkHandle) -> UnfinishedPieces<'_> {
        *self.unfinished.lock().entry(handle).or_default() += 1;
        UnfinishedPieces { changes: self, handle }
    }

    pub(super) fn has_unfinished_pieces(&self, handle: ChunkHandle) -> bool {
        self.unfinished.lock().contains_key(&handle)
    }

    pub(super) fn turned_back_at(&self, handle: ChunkHandle) -> Option<Moment> {
        self.turned_back.lock().latest.get(&handle).copied()
    }

    /// Records that the pending grant of `chunk` was confirmed. Tests under faults count the log lines.
    pub(crate) fn record_confirm(&self, chunk: &Chunk, now: Moment) {
        let handle = chunk.handle;
        match (chunk.coded(), chunk.pending_coded()) {
            (None, Some(coded)) => {
                metrics::counter!("gfs_chunks_coded_total").increment(1);
                tracing::debug!(target: "gfs::coding", %handle, %coded, "chunk coded");
            }
            (Some(_), None) => {
                self.turned_back.lock().record(handle, now);
                metrics::counter!("gfs_chunks_turned_back_total").increment(1);
                tracing::debug!(target: "gfs::coding", %handle, "chunk turned back");
            }
            (None, None) | (Some(_), Some(_)) => {}
        }
    }
}
