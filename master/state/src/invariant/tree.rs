//! Invariants of attributes, hard links, and the totals (entries and bytes) of directories.

use std::collections::{BTreeMap, BTreeSet};

use gfs_proto::id::EntryId;

use super::{all_rows, decode_row, ensure};
use crate::lookup::read;
use crate::metadata::quota;
use crate::schema::attributes::{Attributes, Sums};
use crate::schema::command::ATTRIBUTES_LEVEL;
use crate::schema::format::{self, Entry, Place, UncountedEntries, WatchedChunk, system};
use crate::schema::table::{Table, View};

type Entries = BTreeMap<u64, Entry>;

/// Each entry knows the number of its additional hard links.
pub(super) fn check_link_counts(view: &dyn View, entries: &Entries) -> Result<(), String> {
    for entry in entries.values() {
        let (from, until) = format::link_key_range(entry.id);
        let count = view.scan(Table::Entry, &from, &until, usize::MAX).len();
        ensure(count == entry.more.further_names as usize, || {
            format!("{entry} has {count} further names, not {}", entry.more.further_names)
        })?;
        let may_have = !entry.is_directory() && matches!(entry.place, Place::In { .. });
        ensure(count == 0 || may_have, || format!("{entry} can't have further names"))?;
    }
    Ok(())
}

/// Checks the totals and subdirectory counts of directories, and the lengths of files.
pub(super) fn check(view: &dyn View, entries: &Entries) -> Result<(), String> {
    let level = read::cluster_level(view).map_err(|error| error.to_string())?;
    if level < ATTRIBUTES_LEVEL {
        return check_below_cluster_version_2(view, entries);
    }
    let filling = read::uncounted_entries(view).map_err(|error| error.to_string())?;
    let is_counted =
        |id: EntryId| filling.is_none_or(|UncountedEntries { next, until }| !(next..until).contains(&id));
    let mut sums: BTreeMap<EntryId, Sums> = BTreeMap::new();
    let mut subdirectories: BTreeMap<EntryId, u32> = BTreeMap::new();
    for (key, id) in all_rows(view, Table::Name) {
        let id: EntryId = decode_row(&(key.clone(), id))?;
        let entry = entries.get(&id.raw()).ok_or_else(|| format!("{id} has a name, but does not exist"))?;
        if !is_counted(id) {
            continue;
        }
        let number = key.get(..8).and_then(|parent| parent.try_into().ok()).map(u64::from_be_bytes);
        let mut above = number.map(EntryId::from_raw);
        *subdirectories.entry(above.unwrap_or_default()).or_default() += u32::from(entry.is_directory());
        while let Some(directory) = above {
            let known = sums.entry(directory).or_default();
            *known = known.plus(entry.own_sums());
            above = entries.get(&directory.raw()).and_then(Entry::parent);
        }
    }
    for (top, file_version) in super::file_versions::sums(view, entries)? {
        for directory in std::iter::successors(Some(top), |id| entries.get(&id.raw())?.parent()) {
            let known = sums.entry(directory).or_default();
            *known = known.plus(file_version);
        }
    }
    check_watched_chunks(view, entries, &is_counted)?;
    check_extra_rows(view, entries)?;
    check_trash_sums(view, entries)?;
    super::file_versions::check_origins(view, entries)?;
    let chunk_bytes = read::settings(view).map_err(|error| error.to_string())?.chunk_bytes.raw();
    for entry in entries.values() {
        let stored = read::directory_sums(view, entry.id).map_err(|error| error.to_string())?;
        let counted = sums.remove(&entry.id).unwrap_or_default();
        ensure(stored == counted, || format!("{entry} has {counted:?} below it, not {stored:?}"))?;
        let count = subdirectories.remove(&entry.id).unwrap_or_default();
        ensure(count == entry.more.subdirectories, || {
            format!("{entry} has {count} subdirectories, not {}", entry.more.subdirectories)
        })?;
        let most = u64::from(entry.chunk_count) * u64::from(chunk_bytes);
        ensure(entry.more.length.is_none_or(|length| length <= most && entry.chunk_count > 0), || {
            format!("{entry} can't have {:?} bytes", entry.more.length)
        })?;
    }
    Ok(())
}

/// Only deleted entries have former directories, and the trash sums of a directory are what these entries count.
fn check_trash_sums(view: &dyn View, entries: &Entries) -> Result<(), String> {
    let mut sums: BTreeMap<EntryId, Sums> = BTreeMap::new();
    for entry in entries.values() {
        let is_deleted = matches!(entry.place, Place::Trash { .. });
        ensure(is_deleted || entry.more.deleted_from.is_empty(), || format!("{entry} is not deleted"))?;
        for directory in entry.former_quotas() {
            let known = sums.entry(directory).or_default();
            *known = known.plus(entry.counted_in_trash());
        }
    }
    for entry in entries.values().filter(|entry| entry.is_directory()) {
        let stored = quota::trash_sums(view, entry.id).map_err(|error| error.to_string())?;
        let counted = sums.remove(&entry.id).unwrap_or_default();
        ensure(stored == counted, || format!("{entry} has {counted:?} in the trash, not {stored:?}"))?;
    }
    Ok(())
}

/// Each chunk on the list of watched chunks belongs to its file. A file of unknown length has a chunk on
/// the list, unless the file is being copied or collected, or the upgrade to cluster version 2 has not reached it yet.
fn check_watched_chunks(
    view: &dyn View,
    entries: &Entries,
    is_counted: &dyn Fn(EntryId) -> bool,
) -> Result<(), String> {
    let mut listed = BTreeSet::new();
    for row in view.scan(Table::System, &[system::WATCHED], &[system::WATCHED + 1], usize::MAX) {
        let noted: WatchedChunk = decode_row(&row)?;
        let (handle, file) = system::parse_watched_chunk_key(&row.0)
            .ok_or_else(|| format!("the key {:02x?} has no chunk", row.0))?;
        let found = read::file_chunk(view, file, noted.index);
        ensure(found == Ok(handle), || format!("{noted:?} says {handle}, but {file} has {found:?} there"))?;
        listed.insert(file);
    }
    let now = read::clock(view).map_err(|error| error.to_string())?;
    let copied = read::running_snapshot(view).map_err(|error| error.to_string())?.map(|build| build.copy);
    for entry in entries.values().filter(|entry| entry.length().is_none()) {
        let is_due = matches!(entry.place, Place::Trash { collect_at } if collect_at <= now);
        let may_lack = !is_counted(entry.id) || is_due || copied == Some(entry.id);
        ensure(may_lack || listed.contains(&entry.id), || {
            format!("the length of {entry} is unknown, but no report about its chunks is expected")
        })?;
    }
    for (key, _) in view.scan(Table::System, &[system::GOALS], &[system::GOALS + 1], usize::MAX) {
        let file = system::parse_goal_key(&key).and_then(|file| entries.get(&file.raw()));
        ensure(file.is_some_and(Entry::is_file), || format!("the key {key:02x?} names no file"))?;
    }
    Ok(())
}

/// Extended attributes and holders belong to an existing entry, and agree with the fields of that entry.
fn check_extra_rows(view: &dyn View, entries: &Entries) -> Result<(), String> {
    let mut extended: BTreeMap<u64, (u32, usize)> = BTreeMap::new();
    for (key, row) in all_rows(view, Table::Entry).into_iter().filter(|(key, _)| key.len() > 8) {
        let id = key.get(..8).and_then(|id| id.try_into().ok()).map(u64::from_be_bytes).unwrap_or_default();
        let entry = entries.get(&id).ok_or_else(|| format!("the row {key:02x?} belongs to no entry"))?;
        match key.get(8) {
            Some(1 | 6) => ensure(entry.is_directory(), || format!("{entry} has sums, but is no directory"))?,
            Some(2) => {
                let value: Vec<u8> = decode_row(&(key.clone(), row))?;
                let sums = extended.entry(id).or_default();
                *sums = (sums.0 + 1, sums.1 + value.len());
            }
            Some(3) => {}
            Some(4) => ensure(entry.more.held, || format!("{entry} has holders, but `held` is false"))?,
            Some(5) => ensure(entry.is_directory(), || format!("{entry} is delegated, but is no directory"))?,
            Some(7..=10) => {
                ensure(entry.has_versions(), || format!("{entry} has old file versions, but no versioning"))?
            }
            _ => return Err(format!("unknown key {key:02x?}")),
        }
    }
    for (id, entry) in entries {
        let known = (entry.more.extended, entry.more.extended_bytes as usize);
        let found = extended.remove(id).unwrap_or_default();
        ensure(found == known, || {
            format!("{entry} has extended attributes (count, bytes) {found:?}, not {known:?}")
        })?;
    }
    Ok(())
}

/// Below cluster version 2, the state only has rows that release 0.1 (commit 5ff9131) also writes.
fn check_below_cluster_version_2(view: &dyn View, entries: &Entries) -> Result<(), String> {
    let rows = all_rows(view, Table::Entry);
    ensure(rows.len() == entries.len(), || "an entry has further rows below cluster version 2".to_owned())?;
    let is_plain = |entry: &Entry| entry.more == Attributes::default();
    ensure(entries.values().all(is_plain), || "an entry has attributes below cluster version 2".to_owned())?;
    let new = [&system::UNCOUNTED[..], &[system::WATCHED], &[system::GOALS]];
    let is_new = |key: &[u8]| new.iter().any(|prefix| key.starts_with(prefix));
    let system = all_rows(view, Table::System);
    ensure(!system.iter().any(|(key, _)| is_new(key)), || {
        "the state has rows of cluster version 2 before that version".to_owned()
    })
}
