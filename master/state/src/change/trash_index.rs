//! Keeps the index of the trash and its total size up to date.

use gfs_proto::time::UnixMs;

use super::Change;
use crate::lookup::read;
use crate::lookup::trash_index::{key_of, stored_total};
use crate::schema::codec::decode;
use crate::schema::command::TRASH_INDEX_LEVEL;
use crate::schema::format::{self, Entry, TrashRecord, system};
use crate::schema::reply::Rejected;
use crate::schema::table::Table;

/// Call this when the cluster version is raised to [`TRASH_INDEX_LEVEL`].
pub(crate) fn note_older_entries(change: &mut Change<'_>) -> Result<(), Rejected> {
    if !change.view().scan(Table::Trash, &[], &format::END, 1).is_empty() {
        let until = change.now().raw().saturating_add(read::settings(change.view())?.trash_ms);
        change.put_system_row(system::UNINDEXED_TRASH.to_vec(), &UnixMs::from_raw(until));
    }
    Ok(())
}

pub(crate) fn add(change: &mut Change<'_>, entry: &Entry, trashed: &TrashRecord) {
    if change.level() < TRASH_INDEX_LEVEL || trashed.path.is_empty() || trashed.collect_at <= change.now() {
        return;
    }
    let below = entry.is_directory().then(|| read::directory_sums(change.view(), entry.id).ok()).flatten();
    let bytes = entry.own_sums().bytes.saturating_add(below.map_or(0, |sums| sums.all_bytes()));
    change.put_system_row(key_of(trashed), &bytes);
    let total = stored_total(change.view()).saturating_add(bytes);
    put_total(change, total);
}

/// Call this before the row with this key is removed from the trash.
pub(crate) fn remove(change: &mut Change<'_>, trash_key: &[u8]) {
    if change.level() < TRASH_INDEX_LEVEL {
        return;
    }
    let Ok(Some(trashed)) = read::row::<TrashRecord>(change.view(), Table::Trash, trash_key) else { return };
    if let Some(bytes) = change.view().get(Table::System, &key_of(&trashed)) {
        change.remove_system_row(key_of(&trashed));
        let total = stored_total(change.view()).saturating_sub(decode(&bytes).unwrap_or_default());
        put_total(change, total);
    }
}

fn put_total(change: &mut Change<'_>, bytes: u64) {
    if bytes == 0 {
        change.remove_system_row(system::TRASH_BYTES.to_vec());
    } else {
        change.put_system_row(system::TRASH_BYTES.to_vec(), &bytes);
    }
}
