//! Chunks with enough replicas, but in fewer racks than the live servers allow.

use std::collections::BTreeMap;

use gfs_proto::id::ChunkHandle;
use gfs_proto::time::{Moment, UnixMs};
use gfs_state::Chunk;

#[derive(Debug, Default)]
pub(crate) struct MisplacedChunks {
    chunks: BTreeMap<ChunkHandle, TooFewRacks>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct TooFewRacks {
    /// Since when the chunk is in too few racks.
    pub(crate) since: Moment,
    /// End of the chunk's lease, if it has one. Until then a client may be writing.
    pub(crate) leased_until: Option<UnixMs>,
}

impl MisplacedChunks {
    pub(crate) fn chunks(&self) -> &BTreeMap<ChunkHandle, TooFewRacks> {
        &self.chunks
    }

    /// `misplaced` is the chunk's row if it is in too few racks.
    pub(super) fn set_misplaced(&mut self, handle: ChunkHandle, misplaced: Option<&Chunk>, now: Moment) {
        if let Some(chunk) = misplaced {
            let since = self.chunks.get(&handle).map_or(now, |known| known.since);
            let leased_until = chunk.lease.as_ref().map(|lease| lease.expires_at);
            self.chunks.insert(handle, TooFewRacks { since, leased_until });
        } else {
            self.chunks.remove(&handle);
        }
    }
}
