//! Snapshots and copy on write: files share chunks until one of the files is written (GFS §3.4;
//! docs/develop/decisions/0013). `build.rs` makes snapshots of trees that are too large for one command.
//!
//! To keep the rules of the protocol (protocol.md, Snapshot), the state refuses:
//! - a snapshot of a chunk that may still be written
//! - a grant to write a shared chunk
//! - a grant to write a copy before the chunk that it was copied from has a new version

use std::collections::BTreeMap;

use gfs_proto::id::{ChunkHandle, ChunkIndex, ChunkVersion, EntryId, RequestId, ServerId};
use gfs_proto::path::FilePath;

use crate::state::change::Change;
use crate::state::chunks::lease;
use crate::state::chunks::write_tracking;
use crate::state::lookup::path_walk::Address;
use crate::state::lookup::permissions;
use crate::state::lookup::read;
use crate::state::metadata::directory_sums;
use crate::state::metadata::extended_attributes;
use crate::state::namespace::claimed_directories;
use crate::state::namespace::entries::NameSlot;
use crate::state::namespace::large_snapshot;
use crate::state::schema::format::{self, Chunk, CopyOrigin, Entry, Place};
use crate::state::schema::reply::{Applied, GrantRule, Limit, Rejected};
use crate::state::schema::table::{Table, View};

/// Maximum number of files, directories and chunks of one snapshot, so that no command holds up the log.
pub const SNAPSHOT_ROWS_MAX: u64 = 512;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct SnapshotContent {
    /// Files and directories; each comes after the directory that contains it. The source is the first.
    pub entries: Vec<Entry>,
    /// The chunks of each file, file by file in the order of the entries.
    pub chunks: Vec<(EntryId, Chunk)>,
}

/// The entries and chunks that a snapshot of `source` would contain.
///
/// # Errors
/// [`Rejected::TooLarge`] if one command can't copy them all.
pub fn list_snapshot_content(view: &dyn View, source: Entry) -> Result<SnapshotContent, Rejected> {
    let mut content = SnapshotContent { entries: vec![source], chunks: Vec::new() };
    let mut at = 0;
    let mut extended = 0;
    while let Some(entry) = content.entries.get(at).cloned() {
        at += 1;
        extended += u64::from(extended_attributes::copy_cost_in_rows(&entry));
        let chunks = content.chunks.len() as u64 + u64::from(entry.chunk_count);
        let size = content.entries.len() as u64 + chunks + extended;
        check_size(size)?;
        if entry.is_file() {
            let chunks =
                read::file_chunks(view, entry.id, ChunkIndex::default(), entry.chunk_count as usize)?;
            content.chunks.extend(chunks.into_iter().map(|(_, chunk)| (entry.id, chunk)));
            continue;
        }
        let from = format::name_key(entry.id, "");
        let until = format::names_end_key(entry.id);
        let names = view.scan(Table::Name, &from, &until, read::PAGE_ROWS_MAX);
        check_size(size + names.len() as u64)?;
        for row in &names {
            content.entries.push(read::entry_of_name_row(view, entry.id, row)?);
        }
    }
    Ok(content)
}

fn check_size(size: u64) -> Result<(), Rejected> {
    Limit::Snapshot {}.check_u64(size, SNAPSHOT_ROWS_MAX)
}

/// Whether a chunk can't be written at the moment: it has no lease, no pending grant and no [`CopyOrigin`].
pub fn is_read_only(view: &dyn View, chunk: &Chunk) -> Result<bool, Rejected> {
    Ok(chunk.lease.is_none() && chunk.pending.is_none() && read::copy_origin(view, chunk.handle)?.is_none())
}

/// Copies a file or a small tree in one step. The copy shares all chunks.
pub(crate) fn make_snapshot(
    change: &mut Change<'_>,
    source: &FilePath,
    target: &FilePath,
    request: Option<RequestId>,
) -> Result<Applied, Rejected> {
    if let Some(build) = read::running_snapshot(change.view())?.filter(|build| Some(build.request) == request)
    {
        return Err(Rejected::Frozen { entry: build.source });
    }
    let root = read::stat(change.view(), source)?;
    if target.is_within(source) && target != source && !root.is_file() {
        return Err(Rejected::IntoItself { source: source.clone(), target: target.clone() });
    }
    let slot = NameSlot::find_free(change, &Address::from(target))?;
    // A symbolic link in the path of the target can lead back into the source.
    if slot.ancestors.iter().any(|above| above.id == root.id) {
        return Err(Rejected::IntoItself { source: source.clone(), target: target.clone() });
    }
    permissions::check_copy(change.view(), &root, source)?;
    permissions::check_add(change.view(), slot.directory()?, target)?;
    large_snapshot::check_not_frozen(change.view(), slot.parent)?;
    claimed_directories::check_not_claimed(change, slot.parent)?;
    let content = list_snapshot_content(change.view(), root)?;
    for (_, chunk) in &content.chunks {
        // Guard snapshot_under_lease: a mutation under an old lease would change both the original and the
        // copy (traps T14).
        if !is_read_only(change.view(), chunk)? {
            return Err(Rejected::StillWritable { handle: chunk.handle });
        }
    }
    let now = change.date();
    let mut copies: BTreeMap<EntryId, EntryId> = BTreeMap::new();
    let mut made: Vec<(EntryId, Entry)> = Vec::with_capacity(content.entries.len());
    for old in &content.entries {
        let (parent, name) = match &old.place {
            Place::In { parent, name } if !made.is_empty() => {
                // The parent directory was copied before its entries, so its copy is known.
                (copies.get(parent).copied().ok_or(Rejected::Damaged {})?, name.clone())
            }
            Place::In { .. } | Place::Root {} | Place::Trash { .. } => (slot.parent, slot.name.clone()),
        };
        let id = change.allocate_entry_id(&old.kind)?;
        let more = old.more.for_copy(change.change_counter());
        let mut entry = Entry { id, created_at: now, more, ..old.clone() };
        permissions::restrict_copy(change.view(), &mut entry);
        if made.is_empty() {
            permissions::adopt_copy(change.view(), slot.directory()?, &mut entry);
        }
        extended_attributes::copy_attributes(change, old, &mut entry)?;
        change.put_in_directory(&mut entry, parent, &name);
        copies.insert(old.id, entry.id);
        made.push((old.id, entry));
    }
    share_chunks(change, &content, &made)?;
    for (original, (_, copy)) in content.entries.iter().zip(&mut made) {
        write_tracking::set_length_of_copy(change, original, copy)?;
    }
    directory_sums::check_quotas_and_sum_copied_tree(change, &slot.ancestors, &mut made)?;
    let (_, entry) = made.into_iter().next().ok_or(Rejected::Damaged {})?;
    Ok(Applied::Entry { entry })
}

/// Adds the chunks of the original files to their copies.
fn share_chunks(
    change: &mut Change<'_>,
    content: &SnapshotContent,
    made: &[(EntryId, Entry)],
) -> Result<(), Rejected> {
    let mut chunks = content.chunks.iter().peekable();
    for (old, entry) in made.iter().filter(|(_, entry)| entry.is_file()) {
        for index in (0..entry.chunk_count).map(ChunkIndex::from_raw) {
            let next = chunks.next_if(|(file, _)| file == old);
            let (_, chunk) = next.ok_or(Rejected::Damaged {})?;
            // Read the chunk again: if two files of the tree share it, its number of references has changed.
            let mut chunk = read::chunk(change.view(), chunk.handle).map_err(|_| Rejected::Damaged {})?;
            chunk.references = chunk.references.checked_add(1).ok_or(Rejected::Exhausted {})?;
            change.put_chunk_without_notifying(&chunk);
            change.put_file_chunk(entry.id, index, chunk.handle);
        }
    }
    Ok(())
}

pub(crate) struct ChunkCopy<'a> {
    pub(crate) file: EntryId,
    pub(crate) index: ChunkIndex,
    pub(crate) old: ChunkHandle,
    pub(crate) version: ChunkVersion,
    pub(crate) copy: ChunkHandle,
    pub(crate) members: &'a [ServerId],
}

/// Replaces a shared chunk of a file by the file's own copy. Guard *bump_before_map*: the leader raises the old
/// chunk's version only after this command. Otherwise a reader could look up the old chunk at its new version,
/// and would never be refused there, so it would miss writes to the copy.
pub(crate) fn copy_on_write(
    change: &mut Change<'_>,
    chunk_copy: &ChunkCopy<'_>,
) -> Result<Applied, Rejected> {
    let entry = read::file_by_id(change.view(), chunk_copy.file)?;
    if !read::has_path_or_is_held(change.view(), chunk_copy.file)? {
        return Err(Rejected::NoSuchEntry { entry: chunk_copy.file });
    }
    large_snapshot::check_not_frozen(change.view(), chunk_copy.file)?;
    replace_chunk_by_copy(change, &entry, chunk_copy, 2)?;
    Ok(Applied::Done {})
}

/// Replaces a chunk of a file by a copy, if the chunk has at least `references_min` references.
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
    // A truncation may copy a chunk while the grant that revokes its lease is still pending.
    let is_revoked = shared.lease.is_none() && shared.pending.as_ref().is_some_and(|pending| !pending.writer);
    let is_frozen = references_min == 1 && is_revoked && read::copy_origin(change.view(), old)?.is_none();
    if !is_frozen && !is_read_only(change.view(), &shared)? {
        return Err(Rejected::StillWritable { handle: old });
    }
    let next = read::next_chunk_handle(change.view())?;
    let is_new = matches!(read::chunk(change.view(), copy), Err(Rejected::NoSuchChunk { .. }));
    if shared.references < references_min || copy >= next || !is_new {
        return Err(Rejected::BadGrant { rule: GrantRule::Copy {} });
    }
    lease::check_members(change.view(), members, |_| true)?;
    // Only confirmed members are sure to have copied all acknowledged data (traps T16).
    if !members.iter().all(|server| shared.members.contains(server)) {
        return Err(Rejected::BadGrant { rule: GrantRule::BaseConfirmed {} });
    }
    let first = ChunkVersion::NONE.next();
    change.increment_chunk_count()?;
    let own = Chunk {
        handle: copy,
        file,
        goal: entry.replication,
        references: 1,
        version: first,
        confirmed: first,
        members: members.to_vec(),
        pending: None,
        lease: None,
    };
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
        if let Some(origin) = read::copy_origin(change.view(), handle)? {
            change.remove_copy_origin(handle);
            next = Some(origin.handle);
        }
        change.remove_chunk(handle)?;
    }
    Ok(())
}
