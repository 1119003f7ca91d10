//! Deleted entries: kept in the trash until they expire, then collected in bounded steps (GFS §4.4).
//!
//! Deleted entries are listed by id, so two deletions of one name don't clash (traps T18). A deleted
//! directory keeps its entries, and deleted files keep their chunks.

use std::collections::BTreeMap;
use std::time::Duration;

use gfs_proto::id::{ChunkIndex, EntryId};
use gfs_proto::time::UnixMs;

use crate::change::Change;
use crate::chunks::copy_on_write;
use crate::lookup::{file_versions, path_permissions, read};
use crate::metadata::{directory_sums, quota, version_origins};
use crate::namespace::entries::NameSlot;
use crate::namespace::{held_files, links, returning, versions};
use crate::schema::actor::ActorKind;
use crate::schema::attributes::{Attributes, FormerDirectory};
use crate::schema::codec::{DecodeError, decode};
use crate::schema::command::{UNDO_LEVEL, USER_TRASH_LEVEL};
use crate::schema::format::{self, Entry, Place, Sums, TrashRecord};
use crate::schema::reply::{Applied, Rejected};
use crate::schema::table::{Row, Table};

/// Maximum number of chunks and names that one command collects, so that no command holds up the log.
const STEPS_MAX: u32 = 4096;

/// Moves an entry with only one name into the trash. Returns the time until which it can be restored. With
/// `forever`, this time is now.
pub(crate) fn move_to_trash(
    change: &mut Change<'_>,
    entry: Entry,
    slot: &NameSlot,
    forever: bool,
) -> Result<UnixMs, Rejected> {
    move_to_trash_from(change, entry, (slot, &[]), forever)
}

/// Like [`move_to_trash`], for a name that is a path. `below` are the directories on that path.
pub(crate) fn move_to_trash_from(
    change: &mut Change<'_>,
    mut entry: Entry,
    (slot, below): (&NameSlot, &[FormerDirectory]),
    forever: bool,
) -> Result<UnixMs, Rejected> {
    let trash_ms = if forever {
        0
    } else {
        directory_sums::nearest_trash_ms(change.view(), slot.ancestors.iter().chain([&entry]))?
    };
    let deleted_at = change.now();
    // The date `u64::MAX` is reserved: it marks the unfinished copy of a snapshot, which waits in the trash.
    let last = UnixMs::from_raw(u64::MAX - 1);
    let collect_at = deleted_at.plus(Duration::from_millis(trash_ms)).min(last);
    change.detach_entry(&entry);
    entry.more.forget_version();
    let path = slot.path();
    if change.cluster_has_attributes() {
        entry.mark_attributes_changed(change.date(), change.change_counter());
    }
    if change.level() >= USER_TRASH_LEVEL {
        entry.more.deleted_from = slot.ancestors.iter().map(FormerDirectory::of).collect();
    }
    if change.level() >= UNDO_LEVEL {
        entry.more.deleted_from.extend(returning::last_rights(change.view(), below)?);
        entry.more.deleted_in = change.change_counter();
        entry.more.deleted_by =
            change.view().actor().filter(|actor| actor.kind == ActorKind::User {}).map(|actor| actor.uid);
        // The removal of another session was given up.
        entry.more.removal.take_if(|(client, _)| change.client() != Some(*client));
    }
    let trashed = TrashRecord { entry: entry.id, path, deleted_at, collect_at };
    change.put_in_trash(&mut entry, &trashed);
    quota::recount_deleted(change, &entry)?;
    Ok(collect_at)
}

/// Records in the trash that a file loses one of several names, so that this can be undone.
pub(crate) fn note_removed_link(
    change: &mut Change<'_>,
    file: &Entry,
    slot: &NameSlot,
) -> Result<(), Rejected> {
    if change.level() >= UNDO_LEVEL
        && directory_sums::nearest_trash_ms(change.view(), slot.ancestors.iter().chain([file]))? > 0
    {
        let record = link_record(change, file)?;
        move_to_trash(change, record, slot, false)?;
    }
    Ok(())
}

/// An empty entry that stands for a name of this file. It has no place yet.
pub(crate) fn link_record(change: &mut Change<'_>, file: &Entry) -> Result<Entry, Rejected> {
    let Attributes { mode, owner, group, trash_ms, .. } = file.more;
    let more = Attributes { mode, owner, group, trash_ms, link_to: Some(file.id), ..Attributes::default() };
    Ok(Entry {
        id: change.allocate_entry_id(&file.kind)?,
        place: Place::Root {},
        chunk_count: 0,
        more,
        ..file.clone()
    })
}

/// An entry that a client has deleted, with its row in the trash.
pub(crate) fn find_deleted(change: &Change<'_>, id: EntryId) -> Result<(Entry, TrashRecord), Rejected> {
    let entry = match read::entry(change.view(), id) {
        Err(Rejected::NoSuchEntry { entry }) => return Err(Rejected::NotInTrash { entry }),
        found => found?,
    };
    let Place::Trash { collect_at } = entry.place else {
        return Err(Rejected::NotInTrash { entry: id });
    };
    let trashed = read::row(change.view(), Table::Trash, &format::trash_key(collect_at, id))?;
    let trashed: TrashRecord = trashed.ok_or(Rejected::Damaged {})?;
    // Only an entry that a client has deleted has a path. Other entries belong to a tree that is being
    // collected, or to an unfinished snapshot.
    if trashed.path.is_empty() || !path_permissions::may_use_deleted(change.view(), &trashed, &entry)? {
        return Err(Rejected::NotInTrash { entry: id });
    }
    Ok((entry, trashed))
}

/// Makes a deleted entry expire now, so that it is collected.
pub(crate) fn expire_now(change: &mut Change<'_>, id: EntryId) -> Result<Applied, Rejected> {
    let (mut entry, mut trashed) = find_deleted(change, id)?;
    change.detach_entry(&entry);
    trashed.collect_at = trashed.collect_at.min(change.now());
    change.put_in_trash(&mut entry, &trashed);
    quota::recount_deleted(change, &entry)?;
    Ok(Applied::Deleted { entry: id, collect_at: trashed.collect_at })
}

/// Expired entries by their key in the trash, which is the order of collection.
type ExpiredEntries = BTreeMap<Vec<u8>, TrashRecord>;

/// Removes expired entries, in at most `limit` steps.
pub(crate) fn collect_expired(change: &mut Change<'_>, limit: u32) -> Result<Applied, Rejected> {
    let limit = limit.clamp(1, STEPS_MAX);
    // Read the expired entries only once, because a later scan would have to skip all rows removed so far.
    // Each entry takes at least one step, so this command can't finish more than `limit` entries. One more is
    // read, to tell the caller whether any are left.
    let mut due = read_expired_entries(change, limit as usize + 1)?;
    let mut left = limit;
    while left > 0 {
        let Some((key, trashed)) = due.pop_first() else { break };
        let entry = read::entry(change.view(), trashed.entry).map_err(|_| Rejected::Damaged {})?;
        let taken = if held_files::postpone_collection_if_held(change, &entry, &trashed)? {
            1
        } else if !entry.is_directory() {
            delete_file_step(change, entry, left)?
        } else {
            let (taken, parts) = delete_directory_step(change, &entry, &trashed, left)?;
            due.extend(parts);
            taken
        };
        // The step limit was reached before the entry was fully removed.
        if change.view().get(Table::Trash, &key).is_some() {
            due.insert(key, trashed);
        }
        left = left.saturating_sub(taken);
    }
    Ok(Applied::Collected { steps: limit - left, more: !due.is_empty() })
}

fn read_expired_entries(change: &Change<'_>, limit: usize) -> Result<ExpiredEntries, Rejected> {
    let rows = change.view().scan(Table::Trash, &[], &format::trash_key_after(change.now()), limit);
    let entry = |(key, row): Row| decode(&row).map(|trashed| (key, trashed));
    rows.into_iter()
        .map(entry)
        .collect::<Result<ExpiredEntries, DecodeError>>()
        .map_err(|_| Rejected::Damaged {})
}

/// Removes chunks from the end of a file, then the file. Returns the steps taken, at least one.
fn delete_file_step(change: &mut Change<'_>, mut file: Entry, limit: u32) -> Result<u32, Rejected> {
    let keep = file.chunk_count.saturating_sub(limit);
    let dropped = file.chunk_count - keep;
    for index in (keep..file.chunk_count).map(ChunkIndex::from_raw) {
        let handle = read::file_chunk(change.view(), file.id, index)?;
        change.remove_file_chunk(file.id, index);
        change.put_or_remove_watched_chunk(handle, file.id, None);
        copy_on_write::unreference_and_remove_if_last(change, handle)?;
    }
    // The length is unknown now, because the new last chunk may have any length.
    file.more.length = None;
    if dropped < limit {
        remove_for_good(change, &file)?;
        return Ok(dropped + 1);
    }
    file.chunk_count = keep;
    change.put_entry(&file);
    Ok(dropped)
}

/// Moves the entries of a directory into the trash, with the same expiry date as the directory. Then removes
/// the directory. Returns the number of steps, at least one, and the moved entries.
fn delete_directory_step(
    change: &mut Change<'_>,
    directory: &Entry,
    trashed: &TrashRecord,
    limit: u32,
) -> Result<(u32, ExpiredEntries), Rejected> {
    if directory.has_versions() {
        let (taken, parts) = delete_file_versions_step(change, directory, trashed, limit)?;
        if taken > 0 {
            return Ok((taken, parts));
        }
    }
    let from = format::name_key(directory.id, "");
    let until = format::names_end_key(directory.id);
    let names = change.view().scan(Table::Name, &from, &until, limit as usize);
    let mut parts = ExpiredEntries::new();
    let mut lost = Sums::default();
    let mut subdirectories = 0;
    for (key, id) in &names {
        let id: EntryId = decode(id).map_err(|_| Rejected::Damaged {})?;
        let mut entry = read::entry(change.view(), id).map_err(|_| Rejected::Damaged {})?;
        if change.cluster_has_attributes() {
            lost = lost.plus(directory_sums::subtree_sums(change, &entry)?);
            subdirectories += directory_sums::one_if_counted_directory(change, &entry);
        }
        if entry.more.further_names > 0 {
            let name = format::parse_name_key(key).ok_or(Rejected::Damaged {})?;
            links::remove_one_name(change, &mut entry, directory.id, name)?;
            change.put_entry(&entry);
            continue;
        }
        put_part_in_trash(change, directory, trashed, entry, &mut parts);
    }
    directory_sums::update_sums(
        change,
        std::slice::from_ref(directory),
        directory_sums::SumsChange::removing(lost),
    )?;
    let moved = u32::try_from(names.len()).unwrap_or(limit);
    if moved < limit {
        remove_for_good(change, directory)?;
        return Ok((moved + 1, parts));
    }
    if subdirectories > 0 {
        let mut directory = directory.clone();
        directory.more.subdirectories = directory.more.subdirectories.saturating_add_signed(-subdirectories);
        change.put_entry(&directory);
    }
    Ok((moved, parts))
}

/// Like [`delete_directory_step`], for the old versions that the directory keeps. Takes no step if none is left.
fn delete_file_versions_step(
    change: &mut Change<'_>,
    directory: &Entry,
    trashed: &TrashRecord,
    limit: u32,
) -> Result<(u32, ExpiredEntries), Rejected> {
    let rows = file_versions::first_rows(change.view(), directory.id, limit as usize);
    let mut parts = ExpiredEntries::new();
    for row in &rows {
        let (at, file_version) = file_versions::decode_file_version(row)?;
        if let Some(file) =
            versions::take_file_version(change, std::slice::from_ref(directory), &at, &file_version)?
        {
            put_part_in_trash(change, directory, trashed, file, &mut parts);
        }
    }
    Ok((u32::try_from(rows.len()).unwrap_or(limit), parts))
}

fn put_part_in_trash(
    change: &mut Change<'_>,
    directory: &Entry,
    trashed: &TrashRecord,
    mut entry: Entry,
    parts: &mut ExpiredEntries,
) {
    change.detach_entry(&entry);
    // A file that a session holds outlasts the directory, and then counts for these quotas by itself.
    let quotas = directory.more.deleted_from.iter().filter(|former| former.had_quota);
    entry.more.deleted_from = quotas.cloned().collect();
    let part = TrashRecord { entry: entry.id, path: String::new(), ..trashed.clone() };
    change.put_in_trash(&mut entry, &part);
    parts.insert(format::trash_key(part.collect_at, entry.id), part);
}

/// Removes a deleted entry that has no chunks or names left.
pub(crate) fn remove_for_good(change: &mut Change<'_>, entry: &Entry) -> Result<(), Rejected> {
    if entry.is_directory() {
        version_origins::keep_last_rights(change, entry)?;
    }
    change.detach_entry(entry);
    quota::uncount_deleted(change, entry)?;
    change.remove_entry(entry)
}

#[cfg(test)]
mod tests {
    use gfs_proto::path::FilePath;
    use std::cell::Cell;

    use gfs_proto::id::LogIndex;

    use super::*;
    use crate::tests::{Counting, World};
    use crate::{Command, MemoryState, Proposal, apply};

    /// Collects in the simple way: looks up the next expired entry before each step.
    fn collect_one_by_one(change: &mut Change<'_>, limit: u32) -> Result<Applied, Rejected> {
        let mut left = limit;
        while left > 0 {
            let Some((_, trashed)) = read_expired_entries(change, 1)?.pop_first() else { break };
            let entry = read::entry(change.view(), trashed.entry)?;
            let taken = if !entry.is_directory() {
                delete_file_step(change, entry, left)?
            } else {
                delete_directory_step(change, &entry, &trashed, left)?.0
            };
            left = left.saturating_sub(taken);
        }
        let more = !read_expired_entries(change, 1)?.is_empty();
        Ok(Applied::Collected { steps: limit - left, more })
    }

    #[test]
    fn collecting_a_file_takes_at_most_three_reads() {
        let mut memory = World::with_servers().memory;
        let propose = |memory: &mut MemoryState, number: u64, command: Command| {
            let proposal = Proposal::internal(UnixMs::from_raw(0), command);
            let outcome = apply(memory, LogIndex::from_raw(number), &proposal);
            assert!(outcome.reply.is_ok(), "{proposal}");
            memory.write(outcome.writes);
        };
        for number in 0..1000 {
            let path = FilePath::parse(&format!("/f{number}")).unwrap();
            let create = Command::Create { path: path.clone(), replication: 0 };
            propose(&mut memory, 10 + 2 * number, create);
            propose(&mut memory, 11 + 2 * number, Command::Delete { path, recursive: false });
        }
        let view = Counting { base: &memory, rows: Cell::new(0) };
        let proposal = Proposal::internal(UnixMs::from_raw(1_000_000), Command::CollectTrash { limit: 1000 });
        let outcome = apply(&view, LogIndex::from_raw(9999), &proposal);
        assert_eq!(outcome.reply, Ok(Applied::Collected { steps: 1000, more: false }));
        assert!(view.rows.get() <= 3000, "{} rows", view.rows.get());
    }

    #[test]
    fn batched_collection_equals_one_by_one_collection() {
        let mut world = World::with_servers();
        for line in [
            // `/old` has a lower id than `/t`, so it comes first in the trash, although `/t` contains it.
            "create /old",
            "mkdir -p /t/a/b",
            "mv /old /t/old",
            "create /t/f",
            "create /t/a/g",
            "add e6 0 s1 s1",
            "add e6 1 s1 s1",
            "add e7 0 s2 s2",
            "create /x",
            "add e8 0 s1 s1",
            "rm -r /t",
            "rm /x",
            "now 500",
            "create /y",
            "create /z",
            "rm /y",
            "rm /z",
            "expedite e10",
            "now 900",
            "create /late",
            "rm /late",
        ] {
            let answer = world.line(line);
            assert!(!answer.contains("rejected"), "{line}: {answer}");
        }
        let change = || Change::new(&world.memory, LogIndex::from_raw(99), UnixMs::from_raw(1500)).unwrap();
        for limit in 1..=20 {
            let (mut at_once, mut one_by_one) = (change(), change());
            let collected = collect_expired(&mut at_once, limit);
            assert_eq!(collected, collect_one_by_one(&mut one_by_one, limit), "limit {limit}");
            assert_eq!(at_once.into_parts(), one_by_one.into_parts(), "limit {limit}");
            assert_eq!(collected, Ok(Applied::Collected { steps: limit.min(18), more: limit < 18 }));
        }
    }
}
