//! Snapshots that one command makes (GFS §3.4; docs/develop/decisions/0013). The copy shares its chunks with the
//! source (`chunks/copy_on_write.rs`). `large_snapshot.rs` copies trees that are too large for one command.

use std::collections::{BTreeMap, BTreeSet};

use gfs_proto::id::{ChunkIndex, EntryId, RequestId};
use gfs_proto::path::FilePath;

use crate::change::Change;
use crate::chunks::copy_on_write::{self, is_read_only};
use crate::chunks::write_tracking;
use crate::events::note;
use crate::lookup::{frozen, path_permissions, permissions, read, volumes};
use crate::metadata::private_directories::close_if_private;
use crate::metadata::{directory_sums, extended_attributes, quota};
use crate::namespace::entries::NameSlot;
use crate::namespace::versions::{self, Arrival};
use crate::namespace::{delegated_directories, links};
use crate::schema::address::Address;
use crate::schema::command::SNAPSHOT_IDS_LEVEL;
use crate::schema::format::{self, Chunk, Entry, Place};
use crate::schema::reply::{Applied, Limit, Rejected};
use crate::schema::table::{Table, View};

/// Maximum number of files, directories and chunks of one snapshot, so that no command holds up the log.
pub(crate) const SNAPSHOT_ROWS_MAX: u64 = 512;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct SnapshotContent {
    /// Files and directories; each comes after the directory that contains it. The source is the first.
    pub entries: Vec<Entry>,
    /// The chunks of each file, file by file in the order of the entries.
    pub chunks: Vec<(EntryId, Chunk)>,
    /// The files among the entries that have hard links in the source, once under each further name.
    pub further_names: Vec<Entry>,
}

/// The entries and chunks that a snapshot of `source` would contain.
///
/// # Errors
/// [`Rejected::TooLarge`] if one command can't copy them all.
pub fn list_snapshot_content(view: &dyn View, source: Entry) -> Result<SnapshotContent, Rejected> {
    let mut content = SnapshotContent { entries: vec![source], ..SnapshotContent::default() };
    let (keeps_links, mut listed) = (read::cluster_level(view)? >= SNAPSHOT_IDS_LEVEL, BTreeSet::new());
    let mut at = 0;
    let mut extended = 0;
    while let Some(entry) = content.entries.get(at).cloned() {
        at += 1;
        extended += u64::from(extended_attributes::copy_cost_in_rows(&entry));
        let chunks = content.chunks.len() as u64 + u64::from(entry.chunk_count);
        let size = (content.entries.len() + content.further_names.len()) as u64 + chunks + extended;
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
            let named = read::entry_of_name_row(view, entry.id, row)?;
            if keeps_links && !listed.insert(named.id) {
                content.further_names.push(named);
            } else {
                content.entries.push(named);
            }
        }
    }
    Ok(content)
}

fn check_size(size: u64) -> Result<(), Rejected> {
    Limit::Snapshot {}.check_u64(size, SNAPSHOT_ROWS_MAX)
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
    // Guard snapshot_without_volume: the copy would silently lack the volume's files.
    volumes::check_has_no_volume_below(change.view(), &root)?;
    if target.is_within(source) && target != source && !root.is_file() {
        return Err(Rejected::IntoItself { source: source.clone(), target: target.clone() });
    }
    let slot = NameSlot::find_free(change, &Address::from(target))?;
    // A symbolic link in the path of the target can lead back into the source.
    if slot.ancestors.iter().any(|above| above.id == root.id) {
        return Err(Rejected::IntoItself { source: source.clone(), target: target.clone() });
    }
    permissions::check_copy(change.view(), &root, source)?;
    copy_into(change, root, &slot, target)
}

/// Copies the file with this id. Unlike a path, the id also leads to an old version.
pub(crate) fn copy_file(change: &mut Change<'_>, id: EntryId, target: &Address) -> Result<Applied, Rejected> {
    let file = path_permissions::entry_by_id(change.view(), id)?;
    if !file.is_file() {
        return Err(Rejected::NotAFile { entry: id });
    }
    if matches!(file.place, Place::Trash { .. }) {
        return Err(Rejected::NoSuchEntry { entry: id });
    }
    permissions::check_copy(change.view(), &file, id)?;
    let slot = NameSlot::find_free(change, target)?;
    copy_into(change, file, &slot, &target.path)
}

fn copy_into(
    change: &mut Change<'_>,
    root: Entry,
    slot: &NameSlot,
    target: &FilePath,
) -> Result<Applied, Rejected> {
    permissions::check_add(change.view(), slot.directory()?, target)?;
    frozen::check_not_frozen(change.view(), slot.parent)?;
    delegated_directories::check_not_delegated(change, slot.parent)?;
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
            Place::In { .. } | Place::Root {} | Place::Trash { .. } | Place::Edition { .. } => {
                (slot.parent, slot.name.clone())
            }
        };
        let id = change.allocate_entry_id(&old.kind)?;
        let more = old.more.for_copy(change.change_counter());
        let mut entry = Entry { id, created_at: now, more, ..old.clone() };
        permissions::restrict_copy(change.view(), &mut entry);
        if made.is_empty() {
            permissions::adopt_copy(change.view(), slot.directory()?, &mut entry);
            close_if_private(change, slot.directory()?, &mut entry)?;
            versions::note_arrival(change, (&slot.ancestors, &slot.name), &mut entry, Arrival::Brought)?;
        }
        extended_attributes::copy_attributes(change, old, &mut entry)?;
        change.put_in_directory(&mut entry, parent, &name);
        copies.insert(old.id, entry.id);
        made.push((old.id, entry));
    }
    share_chunks(change, &content, &made)?;
    for (original, (_, copy)) in content.entries.iter().zip(&mut made) {
        let length = write_tracking::final_length(change.view(), original)?;
        write_tracking::set_length_of_copy(change, length, copy)?;
    }
    directory_sums::check_quotas_and_sum_copied_tree(change, &slot.ancestors, &mut made)?;
    for old in &content.further_names {
        let copy_of =
            |id: Option<EntryId>| id.and_then(|id| copies.get(&id).copied()).ok_or(Rejected::Damaged {});
        let directory = copy_of(old.parent())?;
        let sums = links::add_name_to_copy(change, copy_of(Some(old.id))?, directory, old.name())?;
        quota::check_addition(change.view(), &slot.ancestors, sums)?;
        directory_sums::add_copied_entries_to_sums(change, directory, sums)?;
    }
    let (_, entry) = made.into_iter().next().ok_or(Rejected::Damaged {})?;
    note::created(change, slot.as_name(), &entry)?;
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
            let goal_min = (change.level() >= SNAPSHOT_IDS_LEVEL).then_some(entry.replication);
            copy_on_write::share_chunk(change, chunk.handle, goal_min)?;
            change.put_file_chunk(entry.id, index, chunk.handle);
        }
    }
    Ok(())
}
