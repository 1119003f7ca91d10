//! The life cycle of a replica: creation, new versions, emptying, deletion. Every step is one durable record.

use std::cmp::Ordering;
use std::sync::Arc;

use gfs_proto::fault;
use gfs_proto::id::{ChunkHandle, ChunkVersion};
use parking_lot::MutexGuard;

use super::replacement::Replacement;
use crate::store::disk::chunk::{Chunk, LentBlocks, State};
use crate::store::disk::free_space::Reservation;
use crate::store::disk::state::{Disk, SMALL_RECORD_BYTES, Storage};
use crate::store::formats::records::{Meta, Record};
use crate::store::log::{AppendOptions, LogPermit};
use crate::store::types::content::{Membership, ReplicaState};
use crate::store::types::error::{Error, Result};
use crate::store::types::request_ids::Lineage;
use crate::store::types::ticket::Completion;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum EmptyReplicaKind {
    /// This is the chunk's first grant, so the chunk is empty, and the replica is whole.
    Fresh(Option<Lineage>),
    /// The replica joins an existing chunk, and has to adopt its content.
    Partial,
}

impl EmptyReplicaKind {
    fn meta(self, version: ChunkVersion, generation: u64) -> Meta {
        let mut empty = Meta::empty(version, generation);
        match self {
            Self::Fresh(lineage) => {
                empty.content.requests.set_lineage(lineage, usize::MAX);
                Meta { adopted: version, ..empty }
            }
            Self::Partial => Meta { partial: true, ..empty },
        }
    }
}

/// Makes an empty replica. `None` if the disk has one of this chunk already.
pub(crate) fn create_empty(
    disk: &Arc<Disk>,
    handle: ChunkHandle,
    version: ChunkVersion,
    empty: EmptyReplicaKind,
) -> Result<Option<ReplicaState>> {
    disk.check_space(0)?;
    disk.check_inodes(Reservation::Replica)?;
    let meta = empty.meta(version, disk.next_generation());
    let state = State { meta, ..State::default() };
    let added = add_to_disk(disk, handle, state, SMALL_RECORD_BYTES, AppendOptions::with_sync())?;
    let Some((chunk, sequence)) = added else { return Ok(None) };
    let summary = chunk.replica_state();
    fault::at("store::replica::made");
    disk.log.wait_durable(sequence)?;
    Ok(Some(summary))
}

/// Adds a replica, and returns it with the sequence of its record, which takes at most `record_bytes`. `None` if
/// the disk has one of this chunk already.
pub(crate) fn add_to_disk(
    disk: &Disk,
    handle: ChunkHandle,
    state: State,
    record_bytes: usize,
    options: AppendOptions,
) -> Result<Option<(Arc<Chunk>, u64)>> {
    let mut permit = disk.log.reserve(record_bytes)?;
    let record = Record::Full { handle, meta: state.meta.clone() };
    let chunk = Chunk::new(handle, state);
    let mut chunks = disk.chunks.write();
    if chunks.get(handle).is_some() {
        return Ok(None);
    }
    chunks.insert(chunk.clone());
    // This lock is free: no other thread knows the chunk yet.
    let sequence = disk.log_record(&chunk, &mut chunk.state.lock(), &mut permit, &record, options);
    Ok(Some((chunk, sequence)))
}

/// The remaining work after a replica was emptied.
pub(crate) struct OldFileCleanup {
    sequence: u64,
    old: Option<Storage>,
    /// The length of the old file, if its space may be freed gradually.
    gradual_bytes: Option<u32>,
    waiters: Vec<Completion>,
}

/// Gives a locked replica the content in `replacement`, or empties it, durably. Its old file is removed when the log
/// record about that is durable.
pub(super) fn replace_content(
    disk: &Arc<Disk>,
    chunk: &Arc<Chunk>,
    mut state: MutexGuard<'_, State>,
    permit: &mut LogPermit<'_>,
    meta: Meta,
    replacement: Option<&Replacement>,
) -> Result<ReplicaState> {
    disk.check_writable()?;
    let old = disk.storage_of(chunk, &state);
    let waiters = std::mem::take(&mut state.sync_waiters);
    state.meta = meta;
    disk.damaged.forget(chunk.handle);
    state.created = false;
    state.restored = false;
    state.overlays.clear();
    state.lent_blocks = LentBlocks::None;
    state.unsynced = false;
    state.adoption += 1;
    state.writes = 0;
    state.writes_synced = 0;
    if let Some(replacement) = replacement {
        replacement.install(disk, &mut state);
    }
    let options = replacement.map_or_else(AppendOptions::with_sync, Replacement::append_options);
    let record = Record::Full { handle: chunk.handle, meta: state.meta.clone() };
    let sequence = disk.log_record(chunk, &mut state, permit, &record, options);
    let summary = state.replica_state(chunk.handle);
    drop(state);
    OldFileCleanup { sequence, old, gradual_bytes: None, waiters }.finish(disk, chunk.handle)?;
    Ok(summary)
}

impl OldFileCleanup {
    pub(crate) fn finish(self, disk: &Arc<Disk>, handle: ChunkHandle) -> Result<()> {
        self.waiters.iter().for_each(|waiter| waiter.finish(Err(Error::AdoptionOvertaken { handle })));
        disk.log.wait_durable(self.sequence)?;
        fault::at("store::emptied::before_file");
        match (self.old, self.gradual_bytes) {
            (Some(Storage::File(path)), Some(length)) => disk.remove_gradually(&path, length),
            (old, _) => disk.free_storage(old),
        }
    }
}

/// How a replica's stored version compares with a new one.
enum VersionComparison<'a> {
    Lower(MutexGuard<'a, State>),
    /// The replica has the same version. Contains the sequence of its newest record, and its state.
    Same(u64, ReplicaState),
}

/// Compares the stored version with a new one, under the replica's lock. Versions never go back (trap T50).
fn lock_and_compare_version(chunk: &Chunk, version: ChunkVersion) -> Result<VersionComparison<'_>> {
    let state = chunk.state.lock();
    let handle = chunk.handle;
    let here = state.meta.version;
    if state.removed {
        return Err(Error::NoSuchChunk { handle });
    }
    match here.cmp(&version) {
        Ordering::Less => Ok(VersionComparison::Lower(state)),
        Ordering::Equal => Ok(VersionComparison::Same(state.last_sequence, state.replica_state(handle))),
        Ordering::Greater => Err(Error::VersionMismatch { handle, asked: version, here }),
    }
}

/// Empties an existing replica, because the first grant of its chunk was not confirmed and is made again.
pub(crate) fn recreate_empty(
    disk: &Arc<Disk>,
    chunk: &Arc<Chunk>,
    version: ChunkVersion,
    lineage: Option<Lineage>,
) -> Result<ReplicaState> {
    let mut permit = disk.log.reserve(SMALL_RECORD_BYTES)?;
    let handle = chunk.handle;
    let state = match lock_and_compare_version(chunk, version)? {
        VersionComparison::Lower(state) => state,
        VersionComparison::Same(sequence, summary) if summary.adopted == version => {
            return sync_log_for_repeated_order(disk, sequence, summary);
        }
        VersionComparison::Same(..) => {
            return Err(Error::VersionMismatch { handle, asked: version, here: version });
        }
    };
    let meta = EmptyReplicaKind::Fresh(lineage).meta(version, disk.next_generation());
    replace_content(disk, chunk, state, &mut permit, meta, None)
}

pub(crate) fn store_version(
    disk: &Arc<Disk>,
    chunk: &Arc<Chunk>,
    version: ChunkVersion,
    membership: Membership,
) -> Result<ReplicaState> {
    let mut permit = disk.log.reserve(SMALL_RECORD_BYTES)?;
    let handle = chunk.handle;
    let mut state = match lock_and_compare_version(chunk, version)? {
        VersionComparison::Lower(state) => state,
        VersionComparison::Same(sequence, summary) => {
            return sync_log_for_repeated_order(disk, sequence, summary);
        }
    };
    state.adoption += 1;
    if membership == Membership::Joiner {
        let empty = EmptyReplicaKind::Partial.meta(version, disk.next_generation());
        return replace_content(disk, chunk, state, &mut permit, empty, None);
    }
    fault::at("store::version::before_record");
    state.meta.version = version;
    let record = Record::Version { handle, version };
    let sequence = disk.log_record(chunk, &mut state, &mut permit, &record, AppendOptions::with_sync());
    let summary = state.replica_state(handle);
    drop(state);
    disk.log.wait_durable(sequence)?;
    fault::at("store::version::stored");
    Ok(summary)
}

/// Raises a replica's version to that of an empty duplicate on another disk. The replica may lack mutations that were
/// acknowledged since, so it becomes partial. If no other replica is left, an operator may accept this one.
pub(crate) fn raise_version_as_partial(disk: &Disk, chunk: &Arc<Chunk>, version: ChunkVersion) -> Result<()> {
    let bytes = chunk.state.lock().meta.content.encoded_bytes() + SMALL_RECORD_BYTES;
    let mut permit = disk.log.reserve(bytes)?;
    let mut state = chunk.state.lock();
    state.meta.version = version;
    state.meta.partial = true;
    let record = Record::Full { handle: chunk.handle, meta: state.meta.clone() };
    let sequence = disk.log_record(chunk, &mut state, &mut permit, &record, AppendOptions::with_sync());
    drop(state);
    disk.log.wait_durable(sequence)
}

/// Answers an order that the leader has sent again, once the first order's log record (`sequence`) is durable.
fn sync_log_for_repeated_order(disk: &Disk, sequence: u64, summary: ReplicaState) -> Result<ReplicaState> {
    if disk.log.durable_sequence() < sequence {
        let mut permit = disk.log.reserve(SMALL_RECORD_BYTES)?;
        let nothing = Record::Forget { clients: Vec::new() }.encode();
        let sequence = disk.log.append(&mut permit, nothing, AppendOptions::with_sync());
        disk.log.wait_durable(sequence)?;
    }
    Ok(summary)
}

/// Removes a replica if its version is at most `version_max`.
pub(crate) fn delete(disk: &Arc<Disk>, chunk: &Arc<Chunk>, version_max: ChunkVersion) -> Result<bool> {
    let cleanup = log_deletion(disk, chunk, version_max, AppendOptions::with_sync())?;
    cleanup.map_or(Ok(false), |cleanup| cleanup.finish(disk, chunk.handle).map(|()| true))
}

/// Like [`delete`], but doesn't wait for the log. The caller makes sure that it is synced, and finishes the cleanup.
pub(crate) fn log_deletion(
    disk: &Disk,
    chunk: &Arc<Chunk>,
    version_max: ChunkVersion,
    options: AppendOptions,
) -> Result<Option<OldFileCleanup>> {
    let mut permit = disk.log.reserve(SMALL_RECORD_BYTES)?;
    let handle = chunk.handle;
    let mut state = chunk.state.lock();
    if state.removed || state.meta.version > version_max {
        return Ok(None);
    }
    let old = disk.storage_of(chunk, &state);
    let waiters = std::mem::take(&mut state.sync_waiters);
    fault::at("store::delete::before_record");
    state.removed = true;
    disk.damaged.forget(handle);
    state.overlays.clear();
    let record = Record::Delete { handle };
    let sequence = disk.log_record(chunk, &mut state, &mut permit, &record, options);
    // Remove the chunk from the list while it is locked, so that no lookup finds a chunk that is being removed.
    disk.chunks.write().remove(handle);
    let gradual_bytes = disk.may_free_gradually(&state).then(|| state.length());
    Ok(Some(OldFileCleanup { sequence, old, gradual_bytes, waiters }))
}
