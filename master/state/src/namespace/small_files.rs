//! Makes or fills a small file with one commit: chunkservers already store its content (docs/develop/protocol.md, Small files).

use gfs_proto::id::{ChunkHandle, ChunkIndex, ChunkVersion, EntryId, ServerId};
use gfs_proto::size::REPLICATION_MAX;

use crate::change::Change;
use crate::chunks::lease;
use crate::events::note;
use crate::lookup::permissions::{self, DataUse};
use crate::lookup::{frozen, path_walk, read};
use crate::metadata::{directory_sums, extended_attributes, quota};
use crate::namespace::entries::{self, NameSlot, NewEntry};
use crate::namespace::versions::Arrival;
use crate::schema::address::Address;
use crate::schema::attributes::{Changes, Condition};
use crate::schema::codec::Framed;
use crate::schema::command::SmallFile;
use crate::schema::format::{Chunk, DraftRange, Entry, EntryKind};
use crate::schema::reply::{Applied, Limit, Rejected};
use crate::schema::table::View;

/// Maximum number of ranges of handles that are reserved for drafts at one time. The leader gives up each
/// range after a minute.
pub(crate) const OPEN_MAX: usize = 256;
/// Maximum number of handles that one command reserves for drafts.
pub const HANDLES_MAX: u32 = 1 << 16;

/// Reserves handles for drafts, and ends the reservation of the ranges in `given_up`. Drafts in these ranges that
/// have not become a file's chunk are garbage from then on.
pub(crate) fn reserve_handles(
    change: &mut Change<'_>,
    count: u32,
    given_up: &[ChunkHandle],
) -> Result<Applied, Rejected> {
    let mut open = read::draft_ranges(change.view())?;
    open.retain(|range| !given_up.contains(&range.from));
    if count > HANDLES_MAX || open.len() >= OPEN_MAX {
        return Err(Rejected::TooLarge {
            what: Limit::Drafts {},
            size: count.into(),
            limit: HANDLES_MAX.into(),
        });
    }
    let from = change.reserve_handles(count)?;
    if count > 0 {
        open.push(DraftRange { from, until: ChunkHandle::from_raw(from.raw() + u64::from(count)) });
    }
    change.put_or_remove_draft_ranges(&open);
    Ok(Applied::Reserved { handle: from })
}

pub(crate) struct NewFile<'a> {
    pub at: &'a Address,
    /// The reserved id of the new file; `None` to assign one.
    pub id: Option<EntryId>,
    pub replace: bool,
    pub condition: Condition,
    pub length: u64,
    pub handle: ChunkHandle,
    /// The servers that store the draft; none for an empty file.
    pub members: &'a [ServerId],
    pub changes: &'a Changes,
}

/// Makes a file together with its content. An older file with the same name loses this name, as if the name
/// had been removed.
pub(crate) fn publish_file(change: &mut Change<'_>, file: &NewFile<'_>) -> Result<Applied, Rejected> {
    entries::check_replication(file.changes)?;
    let limit = read::settings(change.view())?.chunk_bytes.raw();
    let is_empty = file.members.is_empty();
    if file.length > limit.into() || is_empty != (file.length == 0) {
        return Err(Rejected::BadLength { asked: file.length, limit: limit.into() });
    }
    let path = || file.at.path.clone();
    let slot = match NameSlot::find(change, file.at) {
        Err(Rejected::Root {}) => return Err(Rejected::IsADirectory { path: path() }),
        found => found?,
    };
    match &slot.entry {
        Some(old) if old.is_directory() => return Err(Rejected::IsADirectory { path: path() }),
        Some(_) if !file.replace => return Err(Rejected::AlreadyExists { path: path() }),
        Some(old) => file.condition.check(old)?,
        None if file.condition.is_empty() => {}
        None => return Err(Rejected::NotFound { path: path() }),
    }
    match &slot.entry {
        Some(old) => permissions::check_remove(change.view(), slot.directory()?, old, file.at)?,
        None => permissions::check_add(change.view(), slot.directory()?, file.at)?,
    }
    quota::check_trash_time(change, &slot.ancestors, slot.entry.as_ref(), file.changes, file.at)?;
    frozen::check_not_frozen(change.view(), slot.parent)?;
    let replaced = slot.entry.as_ref().map(|old| old.id);
    if let Some(old) = slot.entry.clone() {
        entries::unlink_and_trash_if_last(change, &slot, old, false)?;
    }
    let new = NewEntry {
        name: &slot.name,
        kind: EntryKind::File {},
        changes: &file.changes.replacing(slot.entry.as_ref()),
        reserved_id: file.id,
        length: Some(file.length).filter(|length| *length > 0),
        // The client of a reserved id has the file open, and may write more.
        arrival: if file.id.is_none() { Arrival::Uploaded } else { Arrival::Brought },
    };
    let entry = entries::insert_entry(change, &slot.ancestors, new)?;
    if !is_empty {
        put_draft_as_chunk(change, &entry, file.handle, file.members)?;
    }
    Ok(Applied::Moved { replaced, entry })
}

/// Makes as many of these files as possible. Their client learns why one was left out when it sends that one alone.
pub(crate) fn publish_new_files(
    change: &mut Change<'_>,
    files: &[Framed<SmallFile>],
) -> Result<Applied, Rejected> {
    let publish = |Framed(file): &Framed<SmallFile>| {
        let &SmallFile { ref at, id, length, handle, ref members, ref changes } = file;
        let file = NewFile {
            at,
            id,
            replace: false,
            condition: Condition::default(),
            length,
            handle,
            members,
            changes,
        };
        match change.try_part(|change| publish_file(change, &file)) {
            Ok(Applied::Moved { entry, .. }) => Ok(Some(Framed(entry))),
            Err(damaged @ Rejected::Damaged {}) => Err(damaged),
            Ok(_) | Err(_) => Ok(None),
        }
    };
    Ok(Applied::Published { files: files.iter().map(publish).collect::<Result<_, _>>()? })
}

/// Gives an empty file its content.
pub(crate) fn publish_into_empty_file(
    change: &mut Change<'_>,
    file: EntryId,
    length: u64,
    handle: ChunkHandle,
    members: &[ServerId],
) -> Result<Applied, Rejected> {
    let limit = read::settings(change.view())?.chunk_bytes.raw().into();
    if length == 0 || length > limit {
        return Err(Rejected::BadLength { asked: length, limit });
    }
    let old = permissions::file_for(change.view(), file, DataUse::Write)?;
    if !read::has_path_or_is_held(change.view(), file)? {
        return Err(Rejected::NoSuchEntry { entry: file });
    }
    if old.chunk_count > 0 {
        return Err(Rejected::Changed { entry: file });
    }
    frozen::check_not_frozen(change.view(), file)?;
    quota::check_growth(change.view(), &old, length)?;
    put_draft_as_chunk(change, &old, handle, members)?;
    let mut new = Entry { chunk_count: 1, ..old.clone() };
    new.more.length = Some(length);
    extended_attributes::mark_file_written(change, &mut new)?;
    note::written(change, &mut new)?;
    change.put_entry(&new);
    directory_sums::update_sums_for_new_length(change, &old, &new)?;
    Ok(Applied::Entry { entry: new })
}

/// How many replicas a new file at this address gets. If the directory does not exist yet, the nearest one above decides.
/// The address may also be that of an existing empty file.
pub fn replication_at(view: &dyn View, at: &Address, replication: u32) -> Result<u32, Rejected> {
    if replication > 0 {
        return Ok(replication.min(REPLICATION_MAX));
    }
    if at.path.is_root()
        && let Ok(file) = permissions::file_for(view, at.base, DataUse::Write)
    {
        return Ok(file.replication);
    }
    let parent =
        |at: &Address| at.path.split().map(|(path, _)| Address { base: at.base, path, follow: true });
    let found = std::iter::successors(parent(at), parent).find_map(|at| path_walk::look_up(view, &at).ok());
    match found {
        Some(directory) => directory_sums::inherited_replication(
            view,
            &directory_sums::directories_down_to(view, directory.id)?,
        ),
        None => directory_sums::inherited_replication(view, &[]),
    }
}

/// Turns a draft into the only chunk of a file. All members already have the content, so the chunk starts with a
/// confirmed grant that allows no mutations.
fn put_draft_as_chunk(
    change: &mut Change<'_>,
    file: &Entry,
    handle: ChunkHandle,
    members: &[ServerId],
) -> Result<(), Rejected> {
    match lease::check_members(change.view(), members, |_| false) {
        // `NoSuchChunk` makes the client store the file again, on other servers.
        Err(Rejected::Draining { .. }) => return Err(Rejected::NoSuchChunk { handle }),
        checked => checked?,
    }
    // Guard draft_published_late: once its handle is no longer reserved, chunkservers may have deleted the draft.
    if !read::is_in_draft_ranges(&read::draft_ranges(change.view())?, handle) {
        return Err(Rejected::NoSuchChunk { handle });
    }
    let version = ChunkVersion::NONE.next();
    if let Ok(Chunk { version: here, .. }) = read::chunk(change.view(), handle) {
        return Err(Rejected::VersionMismatch { handle, asked: version, here });
    }
    change.increment_chunk_count()?;
    change.put_chunk(&Chunk::already_written(handle, file.id, file.replication, members));
    change.put_file_chunk(file.id, ChunkIndex::default(), handle);
    Ok(())
}
