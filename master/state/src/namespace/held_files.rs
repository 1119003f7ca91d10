//! Sessions can hold files open. As POSIX demands, a held file stays readable and writable after its last name is
//! removed. When a session ends, its holds no longer count, although their rows remain.

use std::time::Duration;

use gfs_proto::id::{ClientId, EntryId};

use crate::change::Change;
use crate::lookup::holders::{holding_sessions, is_held};
use crate::lookup::permissions::{self, DataUse};
use crate::lookup::read;
use crate::metadata::{directory_sums, quota};
use crate::schema::command::{RELEASED_QUOTA_LEVEL, SHARING_LEVEL};
use crate::schema::format::{self, Entry, Place, TrashRecord};
use crate::schema::reply::{Applied, Limit, Rejected};
use crate::schema::table::Table;

/// Maximum number of sessions that hold one file. A lookup of a deleted file may have to check all of them.
const HOLDERS_MAX: usize = 1000;
/// If a deleted file expires while a session holds it, the collection is put off for this time.
const HELD: Duration = Duration::from_secs(60);

pub(crate) fn hold_file(
    change: &mut Change<'_>,
    file: EntryId,
    client: ClientId,
) -> Result<Applied, Rejected> {
    read::session(change.view(), client)?;
    let mut entry = permissions::file_for(change.view(), file, DataUse::Hold)?;
    // An old version stays without a hold, which would make it writable.
    if entry.file_version_key().is_some() {
        return Ok(Applied::Entry { entry });
    }
    // Refuse a deleted file that has expired: garbage collection may have removed some of its chunks already.
    if !may_be_held(change, &entry)? {
        return Err(Rejected::NoSuchEntry { entry: file });
    }
    // The cut of a large snapshot makes its top entry anew, without holders.
    let is_unfinished = read::running_snapshot(change.view())?.is_some_and(|build| build.root == file);
    if is_unfinished && change.level() >= SHARING_LEVEL {
        return Err(Rejected::NoSuchEntry { entry: file });
    }
    let mut holders = 0;
    let mut gone = Vec::new();
    for other in holding_sessions(change.view(), file)? {
        match read::session(change.view(), other) {
            Ok(_) => holders += usize::from(other != client),
            Err(Rejected::SessionExpired { .. }) => gone.push(other),
            Err(damaged) => return Err(damaged),
        }
    }
    Limit::Holders {}.check(holders + 1, HOLDERS_MAX)?;
    gone.into_iter().for_each(|other| change.remove_file_holder(file, other));
    change.put_file_holder(file, client);
    if !entry.more.held {
        entry.more.held = true;
        change.put_entry(&entry);
    }
    Ok(Applied::Entry { entry })
}

pub(crate) fn release_file(
    change: &mut Change<'_>,
    file: EntryId,
    client: ClientId,
) -> Result<Applied, Rejected> {
    match read::file_by_id(change.view(), file) {
        Ok(entry) if entry.more.held => {
            change.remove_file_holder(file, client);
            free_if_expired(change, entry)?;
        }
        // The file is already collected, or was never held.
        Ok(_) | Err(Rejected::NoSuchEntry { .. }) => {}
        // Don't reveal to a user that a guessed id exists.
        Err(Rejected::NotAFile { .. }) if change.view().actor().is_some() => {}
        Err(rejected) => return Err(rejected),
    }
    Ok(Applied::Done {})
}

/// Frees the quota of an expired file that has lost its last holder, and lets it be collected.
fn free_if_expired(change: &mut Change<'_>, mut file: Entry) -> Result<(), Rejected> {
    let Place::Trash { collect_at } = file.place else { return Ok(()) };
    let has_expired = file.more.is_overdue || collect_at <= change.now();
    if change.level() < RELEASED_QUOTA_LEVEL || !has_expired || is_held(change.view(), file.id)? {
        return Ok(());
    }
    let trashed = read::row(change.view(), Table::Trash, &format::trash_key(collect_at, file.id))?;
    let mut trashed: TrashRecord = trashed.ok_or(Rejected::Damaged {})?;
    trashed.collect_at = collect_at.min(change.now());
    change.detach_entry(&file);
    change.put_in_trash(&mut file, &trashed);
    quota::recount_deleted(change, &file)
}

fn may_be_held(change: &Change<'_>, entry: &Entry) -> Result<bool, Rejected> {
    if is_held(change.view(), entry.id)? {
        return Ok(true);
    }
    let top = match entry.parent() {
        Some(parent) => directory_sums::directories_down_to(change.view(), parent)?.into_iter().next(),
        None => Some(entry.clone()),
    };
    // A file with several hard links survives the collection of a deleted directory that has one of them.
    let is_due = |place: &Place| matches!(place, Place::Trash { collect_at } if *collect_at <= change.now());
    Ok(entry.more.further_names > 0 || !top.is_some_and(|top| is_due(&top.place)))
}

/// Puts off the collection of a deleted file if a session holds it. Returns whether it was put off.
pub(crate) fn postpone_collection_if_held(
    change: &mut Change<'_>,
    file: &Entry,
    trashed: &TrashRecord,
) -> Result<bool, Rejected> {
    if !file.more.held || !is_held(change.view(), file.id)? {
        return Ok(false);
    }
    let mut file = file.clone();
    change.detach_entry(&file);
    file.more.is_overdue = change.level() >= RELEASED_QUOTA_LEVEL;
    let collect_at = change.now().plus(HELD);
    change.put_in_trash(&mut file, &TrashRecord { collect_at, ..trashed.clone() });
    quota::recount_deleted(change, &file)?;
    Ok(true)
}
