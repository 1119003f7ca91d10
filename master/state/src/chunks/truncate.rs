//! Truncation of files. Chunks after the new end move to a hidden file, the *tail*. While the tail exists, the leader
//! raises the versions of these chunks, so that readers with an old location are refused (traps T15).

use std::time::Duration;

use gfs_proto::id::{ChunkHandle, ChunkIndex, ChunkVersion, EntryId};

use crate::change::Change;
use crate::chunks::copy_on_write;
use crate::events::note;
use crate::lookup::permissions::{self, DataUse};
use crate::lookup::{frozen, read};
use crate::metadata::{directory_sums, extended_attributes};
use crate::schema::attributes::Attributes;
use crate::schema::command::{FREED_TAILS_LEVEL, TruncatedCopy};
use crate::schema::format::{Entry, Place, TrashRecord};
use crate::schema::reply::{Applied, GrantRule, Limit, Rejected};
use crate::schema::table::View;

/// Maximum number of chunks that one command cuts off, so that no command holds up the log. The leader
/// truncates a larger file in steps.
pub const TAIL_CHUNKS_MAX: u32 = 1024;
/// How long the hidden file with the removed chunks is kept. The leader needs much less time to raise the
/// versions of these chunks.
pub(super) const TAIL_KEPT: Duration = Duration::from_secs(60);

pub(crate) fn truncate(
    change: &mut Change<'_>,
    file: EntryId,
    length: u64,
    cut: Option<&TruncatedCopy>,
) -> Result<Applied, Rejected> {
    let old = resizable_file(change, file)?;
    let Some(present) = old.length() else {
        let last = ChunkIndex::from_raw(old.chunk_count.saturating_sub(1));
        return Err(Rejected::StillWritable { handle: read::file_chunk(change.view(), file, last)? });
    };
    if length > present {
        return Err(Rejected::BadLength { asked: length, limit: present });
    }
    let chunk_bytes = u64::from(read::settings(change.view())?.chunk_bytes.raw());
    let chunks = |length: u64| u32::try_from(length.div_ceil(chunk_bytes)).map_err(|_| Rejected::Damaged {});
    let mut kept = chunks(length)?;
    let used = chunks(present)?;
    if length < present {
        replace_last_chunk_by_cut_copy(change, &old, kept, used, cut)?;
    } else {
        // The length stays, but many empty chunks may follow the end. One command removes only some of them.
        kept = kept.max(old.chunk_count.saturating_sub(TAIL_CHUNKS_MAX));
    }
    end_file(change, &old, kept, length)
}

/// Like [`truncate`], if it removes and replaces only these chunks.
pub(crate) fn truncate_frozen(
    change: &mut Change<'_>,
    file: EntryId,
    length: u64,
    cut: Option<&TruncatedCopy>,
    frozen: &[(ChunkHandle, ChunkVersion)],
) -> Result<Applied, Rejected> {
    let first = first_frozen_index(change.view(), &resizable_file(change, file)?, frozen)?;
    let truncated = truncate(change, file, length, cut)?;
    let unchanged = read::file_by_id(change.view(), file)?.chunk_count.saturating_sub(cut.is_some().into());
    // Guard cut_unfrozen: readers with a cached location would go on reading that chunk.
    if unchanged < first {
        Err(Rejected::StillWritable { handle: ChunkHandle::default() })
    } else {
        Ok(truncated)
    }
}

pub(super) fn resizable_file(change: &Change<'_>, file: EntryId) -> Result<Entry, Rejected> {
    let entry = permissions::file_for(change.view(), file, DataUse::Write)?;
    if !read::has_path_or_is_held(change.view(), file)? {
        return Err(Rejected::NoSuchEntry { entry: file });
    }
    frozen::check_not_frozen(change.view(), file)?;
    Ok(entry)
}

/// Checks that the file ends with these chunks, and that their revocations still wait at these versions.
pub(super) fn first_frozen_index(
    view: &dyn View,
    file: &Entry,
    frozen: &[(ChunkHandle, ChunkVersion)],
) -> Result<u32, Rejected> {
    let first = u32::try_from(frozen.len()).ok().and_then(|count| file.chunk_count.checked_sub(count));
    let first = first.ok_or(Rejected::StillWritable { handle: ChunkHandle::default() })?;
    for (index, &(handle, version)) in (first..).map(ChunkIndex::from_raw).zip(frozen) {
        let chunk =
            read::chunk(view, read::file_chunk(view, file.id, index)?).map_err(|_| Rejected::Damaged {})?;
        let waits = chunk.pending.is_some_and(|pending| pending.version == version && !pending.writer);
        if chunk.handle != handle || !waits {
            return Err(Rejected::StillWritable { handle });
        }
    }
    Ok(first)
}

/// Gives a file this length and its first `kept` chunks.
pub(super) fn end_file(
    change: &mut Change<'_>,
    old: &Entry,
    kept: u32,
    length: u64,
) -> Result<Applied, Rejected> {
    // The leader has frozen these chunks, so their servers refuse readers with an old location already.
    let kept_for = if change.level() >= FREED_TAILS_LEVEL { Duration::ZERO } else { TAIL_KEPT };
    let tail = move_chunks_to_hidden_tail(change, old, kept, kept_for)?;
    let mut new = old.clone();
    new.chunk_count = kept;
    new.more.length = (kept > 0).then_some(length);
    extended_attributes::mark_file_written(change, &mut new)?;
    note::written(change, &mut new)?;
    change.put_entry(&new);
    directory_sums::update_sums_for_new_length(change, old, &new)?;
    Ok(Applied::Truncated { tail, entry: new })
}

/// Replaces the last remaining chunk by a copy of its first bytes.
fn replace_last_chunk_by_cut_copy(
    change: &mut Change<'_>,
    file: &Entry,
    kept: u32,
    used: u32,
    cut: Option<&TruncatedCopy>,
) -> Result<(), Rejected> {
    let Some(cut) = cut else {
        // Without a copy, the last remaining chunk would keep data after the new end.
        let is_too_long = kept == used && kept > 0;
        return if is_too_long { Err(Rejected::BadGrant { rule: GrantRule::Copy {} }) } else { Ok(()) };
    };
    let last = kept.checked_sub(1).ok_or(Rejected::BadGrant { rule: GrantRule::Copy {} })?;
    replace_frozen_chunk(change, file, ChunkIndex::from_raw(last), cut)
}

pub(super) fn replace_frozen_chunk(
    change: &mut Change<'_>,
    file: &Entry,
    index: ChunkIndex,
    cut: &TruncatedCopy,
) -> Result<(), Rejected> {
    let &TruncatedCopy { old, version, copy, ref members } = cut;
    let chunk_copy = copy_on_write::ChunkCopy { file: file.id, index, old, version, copy, members };
    copy_on_write::replace_chunk_by_copy(change, file, &chunk_copy, 1)?;
    // The length of the copy is known, so no replica has to report it.
    change.put_or_remove_watched_chunk(copy, file.id, None);
    Ok(())
}

/// Moves all chunks of a file from index `kept` on to a hidden file.
pub(crate) fn move_chunks_to_hidden_tail(
    change: &mut Change<'_>,
    file: &Entry,
    kept: u32,
    kept_for: Duration,
) -> Result<Option<EntryId>, Rejected> {
    let count = file.chunk_count.saturating_sub(kept);
    Limit::Truncation {}.check_u64(count.into(), TAIL_CHUNKS_MAX.into())?;
    if count == 0 {
        return Ok(None);
    }
    let id = change.allocate_entry_id(&file.kind)?;
    let now = change.now();
    for index in 0..count {
        let from = ChunkIndex::from_raw(kept + index);
        let handle = read::file_chunk(change.view(), file.id, from)?;
        change.remove_file_chunk(file.id, from);
        change.put_or_remove_watched_chunk(handle, file.id, None);
        change.put_file_chunk(id, ChunkIndex::from_raw(index), handle);
    }
    let collect_at = now.plus(kept_for);
    let mut tail = Entry {
        id,
        place: Place::Trash { collect_at },
        created_at: now,
        chunk_count: count,
        // No client reads this length. `None` would mean that a replica still has to report it.
        more: Attributes { length: Some(0), ..Attributes::default() },
        ..file.clone()
    };
    // The empty path means that the hidden file can't be restored.
    let trashed = TrashRecord { entry: id, path: String::new(), deleted_at: now, collect_at };
    change.put_in_trash(&mut tail, &trashed);
    Ok(Some(id))
}
