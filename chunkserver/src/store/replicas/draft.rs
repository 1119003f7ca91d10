//! Makes a replica that has content from the start. If the content is small, one sync of the log makes the
//! replica and its content durable.

use std::sync::Arc;

use bytes::Bytes;
use gfs_proto::id::{ChunkHandle, ChunkVersion, Serial};
use gfs_proto::net::blocking;
use gfs_proto::pb::MutationKind;

use super::{apply, life_cycle};
use crate::store::disk::chunk::State;
use crate::store::disk::free_space::Reservation;
use crate::store::disk::pack::Occupant;
use crate::store::disk::state::{Disk, SMALL_RECORD_BYTES};
use crate::store::formats::records::Meta;
use crate::store::log::{AppendOptions, SyncLevel};
use crate::store::types::content::{Content, Durability, Mutation, ReplicaState};
use crate::store::types::error::{Error, Result};
use crate::store::types::ticket::{Completion, Ticket};

/// Makes a replica at the first version, with this content as its first mutation. Replica and content are
/// durable when the returned future (`Ticket`) completes. Before that, a crash can leave the replica empty.
pub(crate) fn create_with_content(
    disk: &Arc<Disk>,
    handle: ChunkHandle,
    data: Bytes,
) -> Result<(ReplicaState, Ticket)> {
    let length =
        u32::try_from(data.len()).ok().filter(|length| *length <= disk.options.chunk_bytes_max.raw());
    if let Some(length) = length.filter(|length| disk.packs.accepts(*length)) {
        return create_in_pack(disk, handle, meta_of_draft(disk, length, vec![crc32fast::hash(&data)]), data);
    }
    let mut meta = meta_of_draft(disk, 0, Vec::new());
    let (version, serial) = (meta.version, std::mem::take(&mut meta.content.serial));
    let state = State { meta, ..State::default() };
    let options = AppendOptions { sync_level: SyncLevel::WithNext, ..AppendOptions::without_sync() };
    let added = life_cycle::add_to_disk(disk, handle, state, SMALL_RECORD_BYTES, options)?;
    let Some((chunk, _)) = added else {
        return Err(Error::VersionMismatch { handle, asked: version, here: version });
    };
    let mutation = Mutation {
        version,
        serial,
        kind: MutationKind::Write,
        offset: 0,
        data,
        block_crcs: Vec::new(),
        request: None,
        first_unacked: 0,
        durability: Durability::Synced,
    };
    match apply::apply(disk, &chunk, &mutation) {
        Ok(ticket) => Ok((chunk.replica_state(), ticket)),
        Err(error) => {
            // Delete the empty replica now. Otherwise it stays until the leader has it deleted as garbage.
            if let Err(stays) = blocking(|| life_cycle::delete(disk, &chunk, version)) {
                tracing::debug!(%handle, error = %stays, "could not delete the replica of a failed draft");
            }
            Err(error)
        }
    }
}

/// The metadata of a replica whose first mutation has written this content.
pub(super) fn meta_of_draft(disk: &Disk, length: u32, block_crcs: Vec<u32>) -> Meta {
    let (version, serial) = (ChunkVersion::NONE.next(), Serial::default().next());
    let content = Content { length, block_crcs, serial, ..Content::default() };
    // The commit mark can be set already: nobody reads this replica before the masters have created its file, and
    // by then the content is committed.
    Meta {
        adopted: version,
        commit_mark: Some(serial),
        content,
        ..Meta::empty(version, disk.next_generation())
    }
}

/// One record has the replica and its content, so a crash leaves both or neither.
pub(super) fn create_in_pack(
    disk: &Disk,
    handle: ChunkHandle,
    meta: Meta,
    data: Bytes,
) -> Result<(ReplicaState, Ticket)> {
    let length = meta.content.length;
    let place = disk.write_to_pack(Occupant { handle, length }, &data, Reservation::Replica)?;
    let state = State { meta: Meta { packed: Some(place), ..meta }, ..State::default() };
    let added = add_durably(disk, handle, state, data);
    if added.is_err() {
        blocking(|| disk.free_place(place, length))?;
    }
    added
}

/// Adds a replica with a record that also holds `data`. The ticket completes when that is durable.
pub(super) fn add_durably(
    disk: &Disk,
    handle: ChunkHandle,
    state: State,
    data: Bytes,
) -> Result<(ReplicaState, Ticket)> {
    let (version, summary) = (state.meta.version, state.replica_state(handle));
    let completion = Completion::default();
    let ticket = Ticket::new(0, state.meta.content.length, completion.clone());
    let record_bytes = SMALL_RECORD_BYTES + state.meta.content.encoded_bytes() + data.len();
    let done = Box::new(move |result| completion.finish(result));
    let options = AppendOptions { data, sync_level: SyncLevel::Durable, done: Some(done) };
    let added = life_cycle::add_to_disk(disk, handle, state, record_bytes, options)?;
    added.map(|_| (summary, ticket)).ok_or(Error::VersionMismatch { handle, asked: version, here: version })
}
