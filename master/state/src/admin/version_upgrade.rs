//! The upgrade to cluster version 2, in bounded steps: counts existing entries in the totals (`Sums`) of their
//! directories.

use gfs_proto::id::EntryId;

use crate::change::{Change, trash_index};
use crate::chunks::write_tracking;
use crate::lookup::read;
use crate::metadata::directory_sums;
use crate::schema::codec::decode;
use crate::schema::command::{ATTRIBUTES_LEVEL, TRASH_INDEX_LEVEL, UNDO_LEVEL};
use crate::schema::file_versions::{OriginsStart, order_of_file};
use crate::schema::format::{self, Entry, UncountedEntries, system};
use crate::schema::reply::{Applied, Rejected};
use crate::schema::table::Table;

/// Maximum number of rows that one command reads, so that no command holds up the log.
pub const FILL_ROWS_MAX: u32 = 1000;

/// Raises the cluster version. On reaching version 2, marks all existing entries as missing in the directory
/// totals.
pub(crate) fn raise_cluster_version(change: &mut Change<'_>, level: u32) -> Result<Applied, Rejected> {
    change.put_cluster_version(change.level().max(level));
    if !change.cluster_has_attributes() && level >= ATTRIBUTES_LEVEL {
        let until = read::counters(change.view())?.next_entry;
        change.put_or_remove_uncounted(Some(UncountedEntries { next: EntryId::ROOT, until }));
    }
    if change.level() < UNDO_LEVEL && level >= UNDO_LEVEL {
        let entry = read::counters(change.view())?.next_entry;
        let start = OriginsStart { order: order_of_file(change.change_counter()), entry };
        change.put_system_row(system::ORIGINS_START.to_vec(), &start);
    }
    if change.level() < TRASH_INDEX_LEVEL && level >= TRASH_INDEX_LEVEL {
        trash_index::note_older_entries(change)?;
    }
    Ok(Applied::Done {})
}

/// Adds the next existing entries, in the order of their ids, to the totals of the directories above them.
pub(crate) fn add_old_entries_to_sums(change: &mut Change<'_>, limit: u32) -> Result<Applied, Rejected> {
    let Some(UncountedEntries { mut next, until }) = read::uncounted_entries(change.view())? else {
        return Ok(Applied::Stepped { more: false });
    };
    let limit = limit.clamp(1, FILL_ROWS_MAX) as usize;
    let from = format::entry_key(next);
    let end = format::entry_key(until);
    let rows = change.view().scan(Table::Entry, &from, &end, limit);
    for (key, row) in &rows {
        // A longer key belongs to an attribute or link of the previous entry.
        if key.len() != from.len() {
            continue;
        }
        let entry: Entry = decode(row).map_err(|_| Rejected::Damaged {})?;
        // Read the entry again: the number of its subdirectories may have changed in this command.
        let entry = read::entry(change.view(), entry.id).map_err(|_| Rejected::Damaged {})?;
        add_to_sums(change, &entry)?;
        next = EntryId::from_raw(entry.id.raw().saturating_add(1));
    }
    let more = rows.len() == limit;
    change.put_or_remove_uncounted(more.then_some(UncountedEntries { next, until }));
    Ok(Applied::Stepped { more })
}

/// Adds an entry to the totals of the directories above it. For a file of unknown length, also puts its last chunk
/// on the list of watched chunks, so that a replica reports the length.
fn add_to_sums(change: &mut Change<'_>, entry: &Entry) -> Result<(), Rejected> {
    for (directory, _) in read::names_of(change.view(), entry)? {
        let ancestors = directory_sums::directories_down_to(change.view(), directory)?;
        directory_sums::update_sums(
            change,
            &ancestors,
            directory_sums::SumsChange::adding(entry.own_sums()),
        )?;
        if entry.is_directory() {
            directory_sums::increment_subdirectory_count(change, &ancestors)?;
        }
    }
    if entry.is_file() { write_tracking::watch_if_length_unknown(change, entry) } else { Ok(()) }
}
