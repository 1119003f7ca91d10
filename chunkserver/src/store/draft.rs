//! Makes a replica that has content from the start. If the content is small, one sync of the log makes the
//! replica and its content durable.

use std::sync::Arc;

use bytes::Bytes;
use gfs_proto::id::{ChunkHandle, ChunkVersion, Serial};
use gfs_proto::net::blocking;
use gfs_proto::pb::MutationKind;

use super::apply;
use super::chunk::State;
use super::content::{Durability, Mutation, ReplicaState};
use super::disk::{Disk, SMALL_RECORD_BYTES};
use super::error::{Error, Result};
use super::format::Meta;
use super::log::AppendOptions;
use super::replica;
use super::ticket::Ticket;

/// Makes a replica at the first version, with this content as its first mutation. Replica and content are
/// durable when the returned future (`Ticket`) completes. Before that, a crash can leave the replica empty.
pub(crate) fn create_with_content(
    disk: &Arc<Disk>,
    handle: ChunkHandle,
    data: Bytes,
) -> Result<(ReplicaState, Ticket)> {
    let version = ChunkVersion::NONE.next();
    let serial = Serial::default().next();
    let empty = Meta::empty(version, disk.next_generation());
    // The commit mark can be set already: nobody reads this replica before the masters have created its file, and
    // by then the content is committed.
    let meta = Meta { adopted: version, commit_mark: Some(serial), ..empty };
    let state = State { meta, ..State::default() };
    let added = replica::add_to_disk(disk, handle, state, SMALL_RECORD_BYTES, AppendOptions::without_sync())?;
    let Some((chunk, _)) = added else {
        return Err(Error::VersionMismatch { handle, asked: version, here: version });
    };
    let mutation = Mutation {
        version,
        serial,
        kind: MutationKind::Write,
        offset: 0,
        data,
        request: None,
        first_unacked: 0,
        durability: Durability::Synced,
    };
    match apply::apply(disk, &chunk, &mutation) {
        Ok(ticket) => Ok((chunk.replica_state(), ticket)),
        Err(error) => {
            // Delete the empty replica now. Otherwise it stays until the leader has it deleted as garbage.
            if let Err(stays) = blocking(|| replica::delete(disk, &chunk, version)) {
                tracing::debug!(%handle, error = %stays, "could not delete the replica of a failed draft");
            }
            Err(error)
        }
    }
}
