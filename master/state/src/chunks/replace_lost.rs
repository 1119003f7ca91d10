//! Repairs files after a restore from a backup: replaces chunks that no longer exist by their newer copies.
//!
//! A file gets a copy of a chunk when it is truncated, or written while a snapshot shares the chunk. If that was
//! after the backup, the restored masters know only the old chunk, but chunkservers may have only the copy.

use gfs_proto::id::{ChunkHandle, ChunkIndex, ChunkVersion, EntryId, ServerId};

use crate::change::Change;
use crate::chunks::{copy_on_write, lease, truncate, write_tracking};
use crate::events::note;
use crate::lookup::{frozen, read};
use crate::metadata::{directory_sums, extended_attributes};
use crate::schema::command::{INCARNATIONS_LEVEL, PRECONDITIONS_LEVEL, RESTORE_CHECKS_LEVEL};
use crate::schema::format::Chunk;
use crate::schema::reply::{Applied, GrantRule, Rejected};
use crate::{id_skip, incarnation};

/// Arguments of [`replace_lost_chunk`], as in [`Command::ReplaceLost`](crate::Command::ReplaceLost).
pub(crate) struct Replacement<'a> {
    pub file: EntryId,
    pub index: ChunkIndex,
    pub lost: ChunkHandle,
    pub copy: ChunkHandle,
    pub members: &'a [ServerId],
    pub is_last: bool,
}

/// Replaces a chunk that has no replicas after a restore by its copy-on-write copy. With `is_last`, the file
/// ends at this chunk, and its length is unknown until a replica reports it.
pub(crate) fn replace_lost_chunk(
    change: &mut Change<'_>,
    replacement: &Replacement<'_>,
) -> Result<Applied, Rejected> {
    let &Replacement { file, index, lost, copy, members, is_last } = replacement;
    let old = read::file_by_id(change.view(), file)?;
    old.check_is_mutable()?;
    frozen::check_not_frozen(change.view(), file)?;
    let is_there = index.raw() < old.chunk_count && read::file_chunk(change.view(), file, index)? == lost;
    let is_added = change.level() >= INCARNATIONS_LEVEL
        && lost == ChunkHandle::default()
        && index.raw() == old.chunk_count;
    if !is_there && !is_added {
        return Err(Rejected::NoSuchChunk { handle: lost });
    }
    if is_last && change.level() >= PRECONDITIONS_LEVEL && index.raw().saturating_add(1) < old.chunk_count {
        // A client has added this chunk since the restore, so it is not lost.
        let last = read::file_chunk(change.view(), file, ChunkIndex::from_raw(old.chunk_count - 1))?;
        if last.raw() >= read::first_id_after_skip(change.view())? {
            return Err(Rejected::Changed { entry: file });
        }
    }
    // Once clients use the restored files, a chunk with a new grant may have acknowledged writes that the copy lacks.
    // The skip of ids that made the copy an orphan marks the restore, however often all masters have restarted since.
    if change.level() >= RESTORE_CHECKS_LEVEL
        && !incarnation::is_restoring(change.view())?
        && let Some(first) = read::end_of_skipped_range(change.view(), copy)?
    {
        for at in (index.raw()..old.chunk_count).take_while(|at| is_last || *at == index.raw()) {
            let handle = read::file_chunk(change.view(), file, ChunkIndex::from_raw(at))?;
            if !id_skip::was_confirmed_before(&read::chunk(change.view(), handle)?, first.raw()) {
                return Err(Rejected::Changed { entry: file });
            }
        }
    }
    // The copy must be an orphan, made after the backup: then no other file has this chunk.
    if copy.is_shard() || !read::is_orphaned(change.view(), copy, ChunkVersion::NONE)? || members.is_empty() {
        return Err(Rejected::BadGrant { rule: GrantRule::Copy {} });
    }
    lease::check_members(change.view(), members, |_| true)?;
    // Start at version 1, although the replicas have a higher one. The next grant compares the replicas and gives
    // all of them a new version. If the copy is coded, that grant finds its shards, which are newer than this row.
    change.increment_chunk_count()?;
    change.put_chunk(&Chunk::already_written(copy, file, old.replication, members));
    change.put_file_chunk(file, index, copy);
    if !is_added {
        change.put_or_remove_watched_chunk(lost, file, None);
        copy_on_write::unreference_and_remove_if_last(change, lost)?;
    }
    let mut new = old.clone();
    if is_last || is_added {
        write_tracking::stop_watching_for_length(change, &old)?;
        new.chunk_count = index.raw() + 1;
        truncate::move_chunks_to_hidden_tail(change, &old, new.chunk_count, truncate::TAIL_KEPT)?;
        new.more.length = None;
        write_tracking::watch_if_length_unknown(change, &new)?;
    }
    extended_attributes::mark_file_written(change, &mut new)?;
    note::written(change, &mut new)?;
    change.put_entry(&new);
    directory_sums::update_sums_for_new_length(change, &old, &new)?;
    Ok(Applied::Done {})
}
