//! A server can have several pieces of one chunk: a replica, and shards. This decides which of them serve clients.

use std::time::Duration;

use gfs_proto::coding::ShardHandle;
use gfs_proto::id::{ChunkHandle, ChunkVersion};
use gfs_proto::{Error, Result};

use crate::replica::ReplicaSummary;
use crate::state::chunk::summary_of;
use crate::state::server::Chunkserver;

/// How long an exclusion waits for the lock of a piece.
const EXCLUDE_TIMEOUT: Duration = Duration::from_secs(1);

impl Chunkserver {
    /// The shards from which clients may read this chunk, if they are validated. If there are none, the replica serves.
    pub(crate) fn serving_shards(&self, chunk: ChunkHandle) -> Vec<ShardHandle> {
        if !self.store.has_shards() {
            return Vec::new();
        }
        // Guard old_piece_serves: a server that stays a member is not fenced, so its older piece may still be validated
        // after the next write. A piece that waits for its grant has the version of the other form. Of these two, the
        // replica is the new one if it has not adopted that version.
        let rank = |piece: ChunkHandle| {
            let held = self.piece_summary(piece)?;
            Some((piece, (held.version, held.adopted, !piece.is_shard())))
        };
        let ranked: Vec<_> = self.store.pieces_of(chunk).into_iter().filter_map(rank).collect();
        let highest = ranked.iter().map(|(_, rank)| *rank).max();
        let newest = ranked.into_iter().filter(|(_, rank)| Some(*rank) == highest);
        newest.filter_map(|(piece, _)| ShardHandle::from_stored(piece)).collect()
    }

    /// The state of the piece with this stored handle. Neither loads it nor waits for its lock.
    pub(crate) fn piece_summary(&self, piece: ChunkHandle) -> Option<ReplicaSummary> {
        match self.loaded_chunk(piece) {
            Some(loaded) => loaded.last_summary(),
            None => self.idle_replica(piece).as_ref().map(summary_of),
        }
    }

    /// Makes all pieces of a chunk stop serving until they take part in a grant after `version`. If one has stored that
    /// version, or stays locked, continues with the others and returns the first error.
    pub(crate) fn exclude_pieces(&self, chunk: ChunkHandle, version: ChunkVersion) -> Result<()> {
        let has_shards = self.store.has_shards();
        let mut result = Ok(());
        for piece in chunk.pieces().take_while(|piece| has_shards || !piece.is_shard()) {
            result = result.and(self.exclude_piece(piece, version));
        }
        result
    }

    /// After some pieces have stored a version: ends the service of the others, and wakes their waiting readers. So they
    /// stay silent even if the newer piece is lost with its disk.
    pub(crate) fn exclude_older_pieces(&self, chunk: ChunkHandle, version: ChunkVersion) {
        if !self.store.has_shards() {
            return;
        }
        for piece in self.store.pieces_of(chunk) {
            if self.piece_summary(piece).is_some_and(|held| held.version < version)
                && let Err(error) = self.exclude_piece(piece, version)
            {
                tracing::debug!(%piece, %error, "could not exclude an older piece");
            }
        }
    }

    fn exclude_piece(&self, piece: ChunkHandle, version: ChunkVersion) -> Result<()> {
        let Some(loaded) = self.find_chunk(piece) else { return Ok(()) };
        let excluded = loaded.try_with_state(EXCLUDE_TIMEOUT, |state| {
            if let Some(replica) = &mut state.replica {
                replica.exclude(version, self.now())?;
                state.wake_waiters_and_drop_tickets();
                // Stop reporting a member's failure at the old version: the leader is already making a new grant.
                self.reports.forget_failure(piece);
            }
            Ok(())
        });
        // The lock was not free in time, so the disk may hang. After this error, the leader waits until this
        // server's permission to serve reads has expired.
        excluded.unwrap_or_else(|| Err(Error::Busy { what: piece.chunk().to_string() }))
    }
}
