//! Makes a piece that was written outside any grant one of this server's pieces.

use gfs_proto::id::{ChunkHandle, ChunkVersion};
use gfs_proto::{Error, Result};

use crate::replica::{CommitState, Replica, ReplicaSummary};
use crate::state::change_journal::Change;
use crate::state::chunk::summary_of;
use crate::state::server::Chunkserver;
use crate::store::{PieceMeta, SyncedPiece};

/// Commits a piece, and reports it. If this server has one with the same handle and version, `replaces` decides
/// under its lock whether that one is replaced or kept.
pub(super) fn install_piece(
    server: &Chunkserver,
    handle: ChunkHandle,
    piece: SyncedPiece,
    meta: PieceMeta,
    replaces: &dyn Fn(ReplicaSummary) -> Result<bool>,
) -> Result<()> {
    server.with_chunk_or_create(handle, |state| {
        // Guard late_order_replaces: a grant may have named the present piece while the new one was written.
        if let Some(held) = held_at(handle, state.replica.as_ref().map(Replica::summary), meta.version)?
            && !replaces(held)?
        {
            return Ok(());
        }
        let made = summary_of(&server.call_store(handle, || piece.commit(meta))?);
        match &mut state.replica {
            Some(replica) => {
                replica.on_remade(made, server.now());
                server.record_change(handle, Change::Changed);
            }
            None => state.replica = Some(server.record_new_replica(handle, made, CommitState::Committed)),
        }
        state.wake_waiters_and_drop_tickets();
        Ok(())
    })
}

/// Returns `held` if it has the version of an order, and `None` if it is older.
/// Fails with [`Error::VersionMismatch`] if it is newer.
pub(super) fn held_at(
    piece: ChunkHandle,
    held: Option<ReplicaSummary>,
    asked: ChunkVersion,
) -> Result<Option<ReplicaSummary>> {
    match held {
        Some(held) if held.version > asked => {
            Err(Error::VersionMismatch { handle: piece.chunk(), asked, here: held.version })
        }
        held => Ok(held.filter(|held| held.version == asked)),
    }
}
