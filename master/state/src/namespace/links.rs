//! Files with several names (hard links). One name is stored in the row of the file, each other name in a row
//! of its own.

use gfs_proto::id::EntryId;

use crate::change::Change;
use crate::events::note;
use crate::lookup::{frozen, path_walk, permissions, read};
use crate::metadata::{directory_sums, quota};
use crate::namespace::delegated_directories;
use crate::namespace::entries::NameSlot;
use crate::namespace::versions::{self, Arrival};
use crate::schema::address::Address;
use crate::schema::format::{Entry, Place, Sums};
use crate::schema::reply::{Applied, Limit, Rejected};

pub(crate) fn add_hard_link(
    change: &mut Change<'_>,
    at: &Address,
    target: &Address,
) -> Result<Applied, Rejected> {
    let found = path_walk::look_up(change.view(), at)?;
    if found.is_directory() {
        return Err(Rejected::IsADirectory { path: at.path.clone() });
    }
    let entry = read::entry(change.view(), found.id)?;
    let is_live = read::has_path(change.view(), entry.id)?;
    // A file in the trash has no name, and can't get a new hard link.
    if !is_live || !matches!(entry.place, Place::In { .. }) {
        return Err(Rejected::NoSuchEntry { entry: entry.id });
    }
    check_has_room_for_name(&entry)?;
    let slot = NameSlot::find_free(change, target)?;
    permissions::check_hard_link(change.view(), &entry, at)?;
    permissions::check_add(change.view(), slot.directory()?, target)?;
    frozen::check_not_frozen(change.view(), slot.parent)?;
    delegated_directories::check_not_delegated(change, slot.parent)?;
    add_name(change, entry, &slot)
}

fn check_has_room_for_name(entry: &Entry) -> Result<(), Rejected> {
    Limit::Names {}.check(entry.more.further_names as usize + 2, read::NAMES_PER_FILE_MAX + 1)
}

/// Gives an entry one more name. The caller has checked that the name may be added.
pub(crate) fn add_name(
    change: &mut Change<'_>,
    mut entry: Entry,
    slot: &NameSlot,
) -> Result<Applied, Rejected> {
    check_has_room_for_name(&entry)?;
    frozen::check_not_frozen(change.view(), entry.id)?;
    quota::check_addition(change.view(), &slot.ancestors, entry.own_sums())?;
    entry.check_is_mutable()?;
    entry.more.further_names += 1;
    versions::note_arrival(change, (&slot.ancestors, &slot.name), &mut entry, Arrival::Brought)?;
    change.put_name(slot.parent, &slot.name, entry.id);
    change.put_further_name_row(entry.id, slot.parent, &slot.name);

    entry.mark_attributes_changed(change.date(), change.change_counter());
    change.put_entry(&entry);
    directory_sums::update_ancestors_after_add(change, &slot.ancestors, &entry)?;
    note::created(change, slot.as_name(), &entry)?;
    Ok(Applied::Entry { entry: entry.with_name_if_hard_linked(slot.parent, &slot.name) })
}

/// Gives a file in a new snapshot one more name. Returns what the caller must add to the sums of the directories.
pub(super) fn add_name_to_copy(
    change: &mut Change<'_>,
    copy: EntryId,
    directory: EntryId,
    name: &str,
) -> Result<Sums, Rejected> {
    let mut file = read::entry(change.view(), copy).map_err(|_| Rejected::Damaged {})?;
    file.more.further_names += 1;
    change.put_name(directory, name, copy);
    change.put_further_name_row(copy, directory, name);
    change.put_entry(&file);
    Ok(file.own_sums())
}

fn is_main_name(entry: &Entry, directory: EntryId, found: &str) -> bool {
    matches!(&entry.place, Place::In { parent, name } if *parent == directory && name == found)
}

/// Removes one of several names of a file. The caller stores the file.
pub(crate) fn remove_one_name(
    change: &mut Change<'_>,
    file: &mut Entry,
    parent: EntryId,
    name: &str,
) -> Result<(), Rejected> {
    change.remove_name(parent, name);
    if is_main_name(file, parent, name) {
        let (parent, name) =
            read::names_of(change.view(), file)?.into_iter().nth(1).ok_or(Rejected::Damaged {})?;
        change.remove_further_name_row(file.id, parent, &name);
        file.place = Place::In { parent, name };
    } else {
        change.remove_further_name_row(file.id, parent, name);
    }
    file.more.further_names = file.more.further_names.checked_sub(1).ok_or(Rejected::Damaged {})?;
    Ok(())
}

/// Replaces one name of an entry by a new name, which must be free, and stores the entry.
pub(crate) fn move_name(change: &mut Change<'_>, entry: &mut Entry, from: &NameSlot, to: &NameSlot) {
    if is_main_name(entry, from.parent, &from.name) {
        change.detach_entry(entry);
        change.put_in_directory(entry, to.parent, &to.name);
        return;
    }
    change.remove_name(from.parent, &from.name);
    change.remove_further_name_row(entry.id, from.parent, &from.name);
    change.put_name(to.parent, &to.name, entry.id);
    change.put_further_name_row(entry.id, to.parent, &to.name);
    change.put_entry(entry);
}
