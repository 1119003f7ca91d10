//! Chunks that files share after a snapshot: their references, and the copy that a file gets before it is written
//! (GFS §3.4; docs/develop/decisions/0013).
//!
//! To keep the rules of the protocol (protocol.md, Snapshot), the state refuses:
//! - a snapshot of a chunk that may still be written
//! - a grant to write a shared chunk
//! - a grant to write a copy before the chunk that it was copied from has a new version

use gfs_proto::id::{ChunkHandle, ChunkIndex, ChunkVersion, EntryId, ServerId};

use crate::change::Change;
use crate::chunks::{lease, write_tracking};
use crate::lookup::{cut, frozen, read};
use crate::schema::command::ONCE_SHARED_LEVEL;
use crate::schema::format::{self, Chunk, CopyOrigin, Entry, system};
use crate::schema::reply::{Applied, GrantRule, Rejected};
use crate::schema::table::View;

/// Whether a chunk can't be written at the moment: it has no lease, no pending grant and no [`CopyOrigin`].
pub fn is_read_only(view: &dyn View, chunk: &Chunk) -> Result<bool, Rejected> {
    Ok(chunk.lease.is_none() && chunk.pending.is_none() && read::copy_origin(view, chunk.handle)?.is_none())
}

/// Whether a file must get a copy of its chunk before it is written.
pub fn is_shared(view: &dyn View, chunk: &Chunk, file: EntryId) -> Result<bool, Rejected> {
    Ok(chunk.references > 1 || cut::needs_chunk(view, chunk, file)?)
}

/// Gives a chunk to one more file, a snapshot. `goal_min` is its replication, which may not have reached the chunk yet.
pub(crate) fn share_chunk(
    change: &mut Change<'_>,
    handle: ChunkHandle,
    goal_min: Option<u32>,
) -> Result<(), Rejected> {
    let mut chunk = read::chunk(change.view(), handle).map_err(|_| Rejected::Damaged {})?;
    chunk.references = chunk.references.checked_add(1).ok_or(Rejected::Exhausted {})?;
    chunk.history.was_shared |= change.level() >= ONCE_SHARED_LEVEL;
    match goal_min.filter(|goal| *goal > chunk.goal) {
        Some(goal) => change.put_chunk(&Chunk { goal, ..chunk }),
        None => change.put_chunk_without_notifying(&chunk),
    }
    Ok(())
}

pub(crate) struct ChunkCopy<'a> {
    pub file: EntryId,
    pub index: ChunkIndex,
    pub old: ChunkHandle,
    pub version: ChunkVersion,
    pub copy: ChunkHandle,
    pub members: &'a [ServerId],
}

/// Replaces a shared chunk of a file by the file's own copy. Guard *bump_before_map*: the leader raises the old
/// chunk's version only after this command. Otherwise a reader could look up the old chunk at its new version,
/// and would never be refused there, so it would miss writes to the copy.
pub(crate) fn copy_on_write(
    change: &mut Change<'_>,
    chunk_copy: &ChunkCopy<'_>,
) -> Result<Applied, Rejected> {
    let entry = read::file_by_id(change.view(), chunk_copy.file)?;
    entry.check_is_mutable()?;
    if !read::has_path_or_is_held(change.view(), chunk_copy.file)? {
        return Err(Rejected::NoSuchEntry { entry: chunk_copy.file });
    }
    frozen::check_not_frozen(change.view(), chunk_copy.file)?;
    replace_chunk_by_copy(change, &entry, chunk_copy, 2)?;
    Ok(Applied::Done {})
}

/// Replaces a chunk of a file by a copy. Unless `references_min` is 1, the chunk must be shared, or have been.
pub(crate) fn replace_chunk_by_copy(
    change: &mut Change<'_>,
    entry: &Entry,
    chunk_copy: &ChunkCopy<'_>,
    references_min: u32,
) -> Result<(), Rejected> {
    let &ChunkCopy { file, index, old, version, copy, members } = chunk_copy;
    let current = if index.raw() < entry.chunk_count {
        read::file_chunk(change.view(), file, index)?
    } else {
        return Err(Rejected::BadChunkCount { expected: index.raw(), found: entry.chunk_count });
    };
    // Another command has replaced the chunk already: this copy is garbage.
    if current != old {
        return Err(Rejected::NoSuchChunk { handle: old });
    }
    let shared = read::chunk(change.view(), old).map_err(|_| Rejected::Damaged {})?;
    if shared.version != version {
        return Err(Rejected::VersionMismatch { handle: old, asked: version, here: shared.version });
    }
    lease::check_is_not_outdated(&shared)?;
    // A truncation may copy a chunk while the grant that revokes its lease is still pending.
    let is_revoked = shared.lease.is_none() && shared.pending.as_ref().is_some_and(|pending| !pending.writer);
    let is_frozen = references_min == 1 && is_revoked && read::copy_origin(change.view(), old)?.is_none();
    if !is_frozen && !is_read_only(change.view(), &shared)? {
        return Err(Rejected::StillWritable { handle: old });
    }
    let next = read::next_chunk_handle(change.view())?;
    let is_new = matches!(read::chunk(change.view(), copy), Err(Rejected::NoSuchChunk { .. }));
    let needs_copy =
        references_min == 1 || shared.history.was_shared || is_shared(change.view(), &shared, file)?;
    if !needs_copy || copy >= next || !is_new {
        return Err(Rejected::BadGrant { rule: GrantRule::Copy {} });
    }
    // Any server can decode a coded chunk into the copy.
    let is_coded = shared.coded().is_some();
    lease::check_members(change.view(), members, |server| !is_coded || shared.members.contains(server))?;
    // Only confirmed members are sure to have copied all acknowledged data (traps T16).
    if !is_coded && !members.iter().all(|server| shared.members.contains(server)) {
        return Err(Rejected::BadGrant { rule: GrantRule::BaseConfirmed {} });
    }
    change.increment_chunk_count()?;
    let own = Chunk::already_written(copy, file, entry.replication, members);
    change.put_chunk(&own);
    // Copy the count of operators' `fsck --accept` decisions: from it, writers learn that data may be lost.
    let decisions = read::decision_count(change.view(), old)?;
    if decisions > 0 {
        change.put_decision_count(copy, decisions);
    }
    // The number of references to the old chunk stays the same: the file no longer refers to the chunk, but
    // the copy's `CopyOrigin` record does.
    change.put_copy_origin(copy, &CopyOrigin { handle: old, version });
    change.put_file_chunk(file, index, copy);
    write_tracking::unwatch_old_and_watch_copy(change, file, index, old, &own)
}

/// Removes the [`CopyOrigin`] record of a copy if the old chunk has a newer version. Returns whether the copy has
/// no such record any more.
///
/// Guard *copy_without_bump*: until the old chunk has a newer version, readers with a cached location could
/// still read old data from it.
pub(crate) fn drop_origin_if_superseded(
    change: &mut Change<'_>,
    copy: ChunkHandle,
) -> Result<bool, Rejected> {
    let Some(origin) = read::copy_origin(change.view(), copy)? else { return Ok(true) };
    let old = read::chunk(change.view(), origin.handle).map_err(|_| Rejected::Damaged {})?;
    if old.confirmed <= origin.version {
        return Ok(false);
    }
    change.remove_copy_origin(copy);
    unreference_and_remove_if_last(change, origin.handle)?;
    Ok(true)
}

/// Drops one reference to a chunk, and removes the chunk if that was the last. Removing a copy also drops the reference
/// of its [`CopyOrigin`] record to the old chunk.
pub(crate) fn unreference_and_remove_if_last(
    change: &mut Change<'_>,
    handle: ChunkHandle,
) -> Result<(), Rejected> {
    let mut next = Some(handle);
    // A copy can't be copied again while it has a `CopyOrigin` record, so this loop runs at most twice.
    while let Some(handle) = next.take() {
        let mut chunk = read::chunk(change.view(), handle).map_err(|_| Rejected::Damaged {})?;
        chunk.references = chunk.references.checked_sub(1).ok_or(Rejected::Damaged {})?;
        if chunk.references > 0 {
            change.put_chunk_without_notifying(&chunk);
            continue;
        }
        if keep_for_snapshot(change, handle)? {
            break;
        }
        if let Some(origin) = read::copy_origin(change.view(), handle)? {
            change.remove_copy_origin(handle);
            next = Some(origin.handle);
        }
        change.remove_chunk(handle)?;
    }
    Ok(())
}

/// Takes over the last reference to a chunk, if the running snapshot may need it. Returns whether it has.
fn keep_for_snapshot(change: &mut Change<'_>, handle: ChunkHandle) -> Result<bool, Rejected> {
    let keeps = cut::active(change.view())?.is_some_and(|cut| handle < cut.next_chunk);
    if keeps {
        change.put_system_row([vec![system::SAVED_CHUNKS], format::chunk_key(handle)].concat(), &handle);
    }
    Ok(keeps)
}
