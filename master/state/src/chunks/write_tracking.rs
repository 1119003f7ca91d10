//! Keeps the lengths, modification times and change counters of files up to date while clients write.
//!
//! Clients write to chunkservers, not to masters. So the masters *watch* the chunks that clients may write:
//! they keep a list of them. For each chunk, the list has the last known *point*: a version, and the number
//! of mutations since. It identifies the content of the chunk.
//!
//! Chunkservers report points and lengths in heartbeats, and writers report them when they close a file. A
//! later point than the one on the list means that the content has changed. An earlier point is ignored.
//! After the lease has ended, a last report removes the chunk from the list. So no change is lost if the
//! leader, the writer or the primary is killed.
//!
//! For a file of unknown length, the list also has the last chunk, with version 0 as its point.

use std::collections::BTreeSet;
use std::ops::Range;

use gfs_proto::id::{ChunkHandle, ChunkIndex, ChunkVersion, EntryId};

use crate::change::Change;
use crate::events::note;
use crate::lookup::file_versions;
use crate::lookup::read::{self, Page};
use crate::metadata::{directory_sums, extended_attributes};
use crate::schema::codec::decode;
use crate::schema::command::{INCARNATIONS_LEVEL, LATE_REPORTS_LEVEL, PRECONDITIONS_LEVEL, WriteReport};
use crate::schema::format::{self, Chunk, Entry, Point, WatchedChunk, system};
use crate::schema::reply::{Applied, Limit, Rejected};
use crate::schema::share_links::LinkCondition;
use crate::schema::table::{Table, View};

/// Maximum number of chunks in one `NoteWrites` command.
pub const WRITES_MAX: usize = 4096;
/// Maximum number of files that one report about a chunk updates: the written file, and its snapshots that share
/// the chunk. The remaining files get their lengths from later reports.
const FILES_MAX: usize = 64;
/// When a file's final length is set, at most this many of its last chunks are taken off the list of watched
/// chunks. Earlier chunks were written long ago, so the leader has already taken them off.
const UNWATCHED_MAX: u32 = 1024;
/// A length counts as inexact if the file may end in more chunks than this, so that a lookup reads few rows.
const ENDING_CHUNKS_MAX: usize = 17;
/// Marks a chunk that is watched only because the length of its file is unknown.
const UNKNOWN: Point = Point { version: ChunkVersion::NONE, serial: 0 };

/// Whether the chunk is on the list of chunks that clients may be writing. It must be on the list before a
/// client gets a lease: [`ExpectWrites`] puts it there.
///
/// [`ExpectWrites`]: crate::Command::ExpectWrites
pub fn expects_writes(view: &dyn View, handle: ChunkHandle, file: EntryId) -> Result<bool, Rejected> {
    let watched: Option<WatchedChunk> =
        read::row(view, Table::System, &system::watched_chunk_key(handle, file))?;
    Ok(watched.is_some_and(|watched| watched.point != UNKNOWN))
}

/// Those of these files whose first chunk [`expects_writes`], with two batched reads. Each file must have a chunk.
pub fn files_with_writable_first_chunk(
    view: &dyn View,
    files: &[EntryId],
) -> Result<BTreeSet<EntryId>, Rejected> {
    let keys: Vec<_> =
        files.iter().map(|file| format::file_chunk_key(*file, ChunkIndex::from_raw(0))).collect();
    let handles: Vec<ChunkHandle> = read::referenced_rows(view, Table::FileChunk, &keys)?;
    let keys: Vec<_> = handles
        .into_iter()
        .zip(files)
        .map(|(handle, file)| system::watched_chunk_key(handle, *file))
        .collect();
    let mut writable = BTreeSet::new();
    for (file, value) in files.iter().zip(view.values(Table::System, &keys)) {
        let Some(value) = value else { continue };
        let watched: WatchedChunk = decode(&value).map_err(|_| Rejected::Damaged {})?;
        if watched.point != UNKNOWN {
            writable.insert(*file);
        }
    }
    Ok(writable)
}

/// One page of the watched chunks, from handle `from` on. When the lease of such a chunk has ended, the
/// leader asks one of its replicas for a last report.
pub fn watched_chunks(
    view: &dyn View,
    from: ChunkHandle,
    limit: usize,
) -> Result<Page<ChunkHandle>, Rejected> {
    let limit = limit.min(read::PAGE_ROWS_MAX);
    let rows =
        view.scan(Table::System, &system::first_watched_chunk_key(from), &[system::WATCHED + 1], limit);
    let handle =
        |(key, _): &(Vec<u8>, Vec<u8>)| system::parse_watched_chunk_key(key).map(|(handle, _)| handle);
    let items: Option<Vec<ChunkHandle>> = rows.iter().map(handle).collect();
    let mut items = items.ok_or(Rejected::Damaged {})?;
    items.dedup();
    Ok(Page { items, more: rows.len() == limit })
}

/// The chunks of a file that are on the list of watched chunks, each with its last known point.
pub fn watched_chunks_of(view: &dyn View, file: EntryId) -> Result<Vec<(ChunkHandle, Point)>, Rejected> {
    let until = format::file_chunks_end_key(file);
    let mut found = Vec::new();
    let mut from = format::file_chunk_key(file, ChunkIndex::default());
    loop {
        let rows = view.scan(Table::FileChunk, &from, &until, read::PAGE_ROWS_MAX);
        for (_, row) in &rows {
            let handle: ChunkHandle = decode(row).map_err(|_| Rejected::Damaged {})?;
            let watched: Option<WatchedChunk> =
                read::row(view, Table::System, &system::watched_chunk_key(handle, file))?;
            found.extend(watched.map(|watched| (handle, watched.point)));
        }
        let Some((last, _)) = rows.last().filter(|_| rows.len() == read::PAGE_ROWS_MAX) else {
            return Ok(found);
        };
        from.clone_from(last);
        from.push(0);
    }
}

/// Puts a chunk on the list of watched chunks, because a client may write it from now on.
pub(crate) fn watch_chunk(change: &mut Change<'_>, file: EntryId, index: ChunkIndex, chunk: &Chunk) {
    // Guard link_serves_new_content: the masters learn of the write itself only later.
    change.end_share_links_with(LinkCondition::Content(file));
    if change.cluster_has_attributes() {
        let point = Point { version: chunk.version, serial: 0 };
        change.put_or_remove_watched_chunk(chunk.handle, file, Some(&WatchedChunk { index, point }));
    }
}

/// Watches a chunk that gets a lease, if it ends its file. `ExpectWrites` comes one commit later, and masters that
/// are restored from a backup of that moment would otherwise never learn that the file has grown.
pub(crate) fn watch_if_last_of_file(change: &mut Change<'_>, chunk: &Chunk) -> Result<(), Rejected> {
    let file = match read::file_by_id(change.view(), chunk.file) {
        Ok(file) => file,
        Err(damaged @ Rejected::Damaged {}) => return Err(damaged),
        Err(_) => return Ok(()),
    };
    if let Some(last) = file.chunk_count.checked_sub(1).map(ChunkIndex::from_raw)
        && file.check_is_mutable().is_ok()
        && read::file_chunk(change.view(), file.id, last)? == chunk.handle
        && index_of_watched(change.view(), chunk)?.is_none()
    {
        watch_chunk(change, file.id, last, chunk);
    }
    Ok(())
}

/// Updates the list of watched chunks after a copy has replaced a chunk of a file.
pub(crate) fn unwatch_old_and_watch_copy(
    change: &mut Change<'_>,
    file: EntryId,
    index: ChunkIndex,
    old: ChunkHandle,
    new: &Chunk,
) -> Result<(), Rejected> {
    let before: Option<WatchedChunk> =
        read::row(change.view(), Table::System, &system::watched_chunk_key(old, file))?;
    change.put_or_remove_watched_chunk(old, file, None);
    match before {
        // The copy is as long as the old chunk, whose length is not known yet.
        Some(WatchedChunk { point: UNKNOWN, .. }) => {
            change.put_or_remove_watched_chunk(
                new.handle,
                file,
                Some(&WatchedChunk { index, point: UNKNOWN }),
            );
        }
        Some(_) | None => watch_chunk(change, file, index, new),
    }
    Ok(())
}

/// Puts an existing chunk on the list of watched chunks, before a client gets a lease to write it.
pub(crate) fn expect_writes(
    change: &mut Change<'_>,
    file: EntryId,
    index: ChunkIndex,
    handle: ChunkHandle,
) -> Result<Applied, Rejected> {
    let mut entry = read::file_by_id(change.view(), file)?;
    entry.check_is_mutable()?;
    let is_there = index.raw() < entry.chunk_count && read::file_chunk(change.view(), file, index)? == handle;
    if !is_there {
        return Err(Rejected::NoSuchChunk { handle });
    }
    let mut chunk = read::chunk(change.view(), handle).map_err(|_| Rejected::Damaged {})?;
    // `chunk.file` may still name a file that shared this chunk through a snapshot and no longer has it.
    if chunk.file != file {
        // The guards of an immutable file find it by its chunk.
        if file_versions::immutable_file_of(change.view(), &chunk)?.is_some() {
            return Err(Rejected::Shared { handle });
        }
        chunk.file = file;
        change.put_chunk_without_notifying(&chunk);
    }
    match read::row::<WatchedChunk>(change.view(), Table::System, &system::watched_chunk_key(handle, file))? {
        Some(watched) if watched.point != UNKNOWN => return Ok(Applied::Done {}),
        // Reports about a chunk at point `UNKNOWN` don't update the modification time, so update it now.
        Some(_) => {
            extended_attributes::mark_file_written(change, &mut entry)?;
            note::being_written(change, &mut entry)?;
            change.put_entry(&entry);
        }
        None => watch_chunk(change, file, index, &chunk),
    }
    Ok(Applied::Done {})
}

/// Keeps a grant's new version from being mistaken for a write. `sources` are the points with the same content as
/// the new version. If the chunk's last known point is one of them, it becomes (new version, 0 mutations).
pub(crate) fn update_point_after_grant(
    change: &mut Change<'_>,
    chunk: &Chunk,
    sources: &[Point],
) -> Result<(), Rejected> {
    if !change.cluster_has_attributes() || sources.is_empty() {
        return Ok(());
    }
    let key = system::watched_chunk_key(chunk.handle, chunk.file);
    if let Some(watched) = read::row::<WatchedChunk>(change.view(), Table::System, &key)?
        && sources.contains(&watched.point)
    {
        let point = Point { version: chunk.confirmed, serial: 0 };
        change.put_or_remove_watched_chunk(
            chunk.handle,
            chunk.file,
            Some(&WatchedChunk { point, ..watched }),
        );
    }
    Ok(())
}

/// Updates files from the reports of replicas. `is_final` means that the leases had ended before the replicas reported.
pub(crate) fn apply_reports(
    change: &mut Change<'_>,
    writes: &[WriteReport],
    is_final: bool,
) -> Result<Applied, Rejected> {
    Limit::Writes {}.check(writes.len(), WRITES_MAX)?;
    for report in writes {
        let chunk = match read::chunk(change.view(), report.handle) {
            Err(Rejected::NoSuchChunk { .. }) => continue,
            found => found?,
        };
        // The lease may have been extended since the leader checked it.
        let is_over = chunk.lease.as_ref().is_none_or(|lease| lease.expires_at <= change.date());
        // Guard final_report_overtaken: a new lease, a write and a revocation may all have come since the leader asked.
        let is_overtaken = change.level() >= PRECONDITIONS_LEVEL && report.point.version < chunk.confirmed;
        let is_finished = is_final && is_over && chunk.pending.is_none() && !is_overtaken;
        let after = ChunkHandle::from_raw(report.handle.raw().saturating_add(1));
        let from = system::first_watched_chunk_key(report.handle);
        let until = system::first_watched_chunk_key(after);
        for (key, watched) in change.view().scan(Table::System, &from, &until, FILES_MAX) {
            let (_, file) = system::parse_watched_chunk_key(&key).ok_or(Rejected::Damaged {})?;
            let watched: WatchedChunk = decode(&watched).map_err(|_| Rejected::Damaged {})?;
            let is_older = is_later(watched.point, report.point);
            // Making a snapshot revokes the chunk's lease, which raises its version. So a report of an older version
            // may describe the content before the snapshot. `is_older` misses that, because the point is unknown.
            let may_precede_snapshot = change.level() >= LATE_REPORTS_LEVEL
                && watched.point == UNKNOWN
                && chunk.file != file
                && report.point.version < chunk.confirmed;
            if is_older || may_precede_snapshot || report.point.version > chunk.version {
                continue;
            }
            // A client reports when it closes or syncs the file.
            apply_report(change, file, &watched, report, is_finished || change.client().is_some())?;
            let watched = WatchedChunk { point: report.point, ..watched };
            change.put_or_remove_watched_chunk(report.handle, file, (!is_finished).then_some(&watched));
        }
    }
    Ok(Applied::Done {})
}

fn is_later(one: Point, other: Point) -> bool {
    (one.version, one.serial) > (other.version, other.serial)
}

fn apply_report(
    change: &mut Change<'_>,
    file: EntryId,
    watched: &WatchedChunk,
    report: &WriteReport,
    is_complete: bool,
) -> Result<(), Rejected> {
    let old = read::file_by_id(change.view(), file).map_err(|_| Rejected::Damaged {})?;
    let mut new = old.clone();
    let chunk_bytes = u64::from(read::settings(change.view())?.chunk_bytes.raw());
    let start = u64::from(watched.index.raw()) * chunk_bytes;
    let length = u64::from(report.length).min(chunk_bytes);
    let is_last = watched.index.raw().saturating_add(1) == old.chunk_count || watched.point == UNKNOWN;
    match old.more.length {
        // A later chunk has data, so this chunk does not determine the length.
        Some(known) if known > start + chunk_bytes => {}
        // An operator has accepted a replica without any data, so the length must be found again.
        Some(known) if length == 0 && known > start => new.more.length = None,
        Some(_) if length == 0 => {}
        None if !is_last || length == 0 => {}
        Some(_) | None => new.more.length = Some(start + length),
    }
    if new.more.length.is_none() && length == 0 && (is_last || old.more.length.is_some()) {
        // The chunk before this one may be the last one with data.
        match watched.index.raw().checked_sub(1).map(ChunkIndex::from_raw) {
            Some(index) => watch_for_length(change, &new, index)?,
            None => new.more.length = Some(0),
        }
    }
    if is_later(report.point, watched.point) && watched.point != UNKNOWN {
        extended_attributes::mark_file_written(change, &mut new)?;
        note::being_written(change, &mut new)?;
    } else if new != old {
        new.more.change = change.change_counter();
        // An accepted replica may be shorter. A length that was only unknown is no change of the content.
        if old.more.length.is_some() {
            note::being_written(change, &mut new)?;
        }
    } else if watched.point == UNKNOWN && length > 0 && change.level() >= LATE_REPORTS_LEVEL {
        // Without a known point, we can't tell whether the chunk was written. Raise the counter in case it was.
        new.more.change = change.change_counter();
    }
    if is_complete && new.more.owes_event {
        note::written(change, &mut new)?;
    }
    if new != old {
        change.put_entry(&new);
        directory_sums::update_sums_for_new_length(change, &old, &new)?;
    }
    Ok(())
}

/// Puts a chunk on the list of watched chunks, to learn the unknown length of its file.
fn watch_for_length(change: &mut Change<'_>, file: &Entry, index: ChunkIndex) -> Result<(), Rejected> {
    let handle = read::file_chunk(change.view(), file.id, index)?;
    change.put_or_remove_watched_chunk(handle, file.id, Some(&WatchedChunk { index, point: UNKNOWN }));
    Ok(())
}

/// Call this before the last chunk of a file of unknown length gets a successor: its report would cut the length short.
pub(crate) fn stop_watching_for_length(change: &mut Change<'_>, file: &Entry) -> Result<(), Rejected> {
    let Some(last) = file.chunk_count.checked_sub(1).filter(|_| change.level() >= INCARNATIONS_LEVEL) else {
        return Ok(());
    };
    let handle = read::file_chunk(change.view(), file.id, ChunkIndex::from_raw(last))?;
    if !expects_writes(change.view(), handle, file.id)? {
        change.put_or_remove_watched_chunk(handle, file.id, None);
    }
    Ok(())
}

/// The index of a watched chunk in the file through which it is written.
pub fn index_of_watched(view: &dyn View, chunk: &Chunk) -> Result<Option<ChunkIndex>, Rejected> {
    let watched: Option<WatchedChunk> =
        read::row(view, Table::System, &system::watched_chunk_key(chunk.handle, chunk.file))?;
    Ok(watched.map(|watched| watched.index))
}

/// If the length of a file is unknown, puts its last chunk on the list of watched chunks.
pub(crate) fn watch_if_length_unknown(change: &mut Change<'_>, file: &Entry) -> Result<(), Rejected> {
    match file.chunk_count.checked_sub(1) {
        Some(last) if file.more.length.is_none() => {
            watch_for_length(change, file, ChunkIndex::from_raw(last))
        }
        Some(_) | None => Ok(()),
    }
}

/// The chunks in which a file may end: from the one with its recorded end on. There can be several, because a writer adds the
/// chunks up to its own, and may fail before it writes.
pub fn chunks_from_recorded_end(view: &dyn View, file: &Entry) -> Result<Range<u32>, Rejected> {
    let last = file.chunk_count.saturating_sub(1);
    if last == 0 {
        return Ok(0..file.chunk_count);
    }
    let full = file.length().unwrap_or(0) / u64::from(read::settings(view)?.chunk_bytes.raw());
    Ok(u32::try_from(full).map_or(last, |full| full.min(last))..file.chunk_count)
}

/// Whether a client may have made a file longer since the masters stored its length.
pub fn may_have_unrecorded_growth(view: &dyn View, file: &Entry) -> Result<bool, Rejected> {
    let mut chunks = chunks_from_recorded_end(view, file)?;
    if chunks.len() > ENDING_CHUNKS_MAX {
        return Ok(true);
    }
    chunks.try_fold(false, |found, index| {
        Ok(found
            || expects_writes(view, read::file_chunk(view, file.id, ChunkIndex::from_raw(index))?, file.id)?)
    })
}

/// The length of a file for its snapshot. If it may be outdated, that of the snapshot is unknown until a replica reports it.
pub(crate) fn final_length(view: &dyn View, file: &Entry) -> Result<Option<u64>, Rejected> {
    let Some(last) = file.chunk_count.checked_sub(1) else { return Ok(None) };
    let is_outdated = if read::cluster_level(view)? >= PRECONDITIONS_LEVEL {
        may_have_unrecorded_growth(view, file)?
    } else {
        let handle = read::file_chunk(view, file.id, ChunkIndex::from_raw(last))?;
        view.get(Table::System, &system::watched_chunk_key(handle, file.id)).is_some()
    };
    Ok(file.more.length.filter(|_| !is_outdated))
}

/// Gives a snapshot with all its chunks the [`final_length`] of its original. The caller stores it.
pub(crate) fn set_length_of_copy(
    change: &mut Change<'_>,
    length: Option<u64>,
    copy: &mut Entry,
) -> Result<(), Rejected> {
    if copy.chunk_count == 0 || !change.cluster_has_attributes() {
        return Ok(());
    }
    copy.more.length = length;
    watch_if_length_unknown(change, copy)
}

/// Sets the final length of a new file that only one client has written, and stops watching its chunks. The caller
/// stores the entry.
pub(crate) fn set_length_and_unwatch(
    change: &mut Change<'_>,
    file: &mut Entry,
    length: u64,
) -> Result<(), Rejected> {
    let chunk_bytes = read::settings(change.view())?.chunk_bytes.raw();
    let limit = u64::from(file.chunk_count) * u64::from(chunk_bytes);
    if !file.is_file() || length > limit {
        return Err(Rejected::BadLength { asked: length, limit });
    }
    change.end_share_links_with(LinkCondition::Content(file.id));
    file.more.length = (file.chunk_count > 0).then_some(length);
    for index in file.chunk_count.saturating_sub(UNWATCHED_MAX)..file.chunk_count {
        let handle = read::file_chunk(change.view(), file.id, ChunkIndex::from_raw(index))?;
        change.put_or_remove_watched_chunk(handle, file.id, None);
    }
    Ok(())
}
