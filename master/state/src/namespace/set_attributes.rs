//! Commands that change the attributes of files and directories.

use std::collections::BTreeSet;

use crate::change::Change;
use crate::chunks::{set_replication, write_tracking};
use crate::events::note;
use crate::lookup::frozen::read_changeable_entry;
use crate::lookup::permissions::{self, DataUse};
use crate::lookup::{path_walk, read};
use crate::metadata::private_directories::close_if_private;
use crate::metadata::{directory_sums, extended_attributes, quota};
use crate::namespace::entries::{self, MovedEntry};
use crate::namespace::{delegated_directories, object_lock, versions};
use crate::schema::address::Address;
use crate::schema::attributes::{Changes, Condition, SEARCH_FOR_ALL};
use crate::schema::codec::Framed;
use crate::schema::command::{AttributeChange, UNDO_LEVEL};
use crate::schema::format::Entry;
use crate::schema::reply::{Applied, Denial, Rejected};

/// Changes the attributes of an entry. A deleted entry can still be changed while a session keeps it open.
pub(crate) fn change_attributes(
    change: &mut Change<'_>,
    at: &Address,
    condition: Condition,
    changes: &Changes,
) -> Result<Applied, Rejected> {
    let named = path_walk::look_up(change.view(), at)?;
    object_lock::check_changes(&named, changes)?;
    let changes = &*permissions::allowed_changes(change.view(), &named, changes, at)?;
    if changes.trash_ms.is_some() {
        let above = named.parent().map(|parent| directory_sums::directories_down_to(change.view(), parent));
        quota::check_trash_time(change, &above.transpose()?.unwrap_or_default(), Some(&named), changes, at)?;
    }
    // Guard closed_above_volume: clients go straight to the volume, which does not know this mode.
    if named.more.volumes_below > 0
        && changes.mode.is_some_and(|mode| mode & SEARCH_FOR_ALL != SEARCH_FOR_ALL)
    {
        return Err(Denial::AboveVolume {}.refuse(at));
    }
    condition.check(&named)?;
    // What can still be restored needs its replicas, too.
    let reaches_trash = change.level() >= UNDO_LEVEL
        && changes.sets_only_replication()
        && !read::has_path(change.view(), named.id)?;
    let mut entry = if reaches_trash {
        read::entry(change.view(), named.id)?
    } else {
        read_changeable_entry(change.view(), &named)?
    };
    apply_changes(change, &mut entry, changes)?;
    if changes.mode.is_some() || entry.group_or_root() != named.group_or_root() {
        versions::limit_old_versions(change, &named, &entry)?;
    }
    change.put_entry(&entry);
    note::attributes_changed(change, &entry, names_of_extended(changes))?;
    Ok(Applied::Entry { entry: Entry { place: named.place, ..entry } })
}

/// Changes several entries in the given order, and leaves out the changes that are refused.
pub(crate) fn change_all(
    change: &mut Change<'_>,
    parts: &[Framed<AttributeChange>],
) -> Result<Applied, Rejected> {
    let mut changed = BTreeSet::new();
    let mut files = Vec::with_capacity(parts.len());
    for Framed(part) in parts {
        let outcome = change.try_part(|change| {
            let applied = change_attributes(change, &part.at, Condition::default(), &part.changes)?;
            // All parts have the same change counter, so a condition could not tell two changes of one entry apart.
            if let Applied::Entry { entry } = &applied
                && !changed.insert(entry.id)
            {
                return Err(Rejected::Changed { entry: entry.id });
            }
            Ok(applied)
        });
        files.push(match outcome {
            Ok(Applied::Entry { entry }) => Some(Framed(entry)),
            Err(damaged @ Rejected::Damaged {}) => return Err(damaged),
            Ok(_) | Err(_) => None,
        });
    }
    Ok(Applied::Published { files })
}

fn names_of_extended(changes: &Changes) -> impl Iterator<Item = &str> + Clone {
    changes.extended.iter().map(|(name, _)| name.as_str())
}

/// Applies attribute changes to an entry; the caller stores the entry. A new replication also applies to the
/// chunks of the file.
fn apply_changes(change: &mut Change<'_>, entry: &mut Entry, changes: &Changes) -> Result<(), Rejected> {
    entries::check_replication(changes)?;
    if entry.is_directory() && changes.mode.or(changes.owner).or(changes.group).is_some() {
        delegated_directories::check_not_delegated_to_actor(change, entry.id)?;
        change.raise_epoch_if_directory(entry);
    }
    entry.apply_changes(changes, change.date())?;
    extended_attributes::put_attributes(change, entry, &changes.extended)?;
    if change.level() >= UNDO_LEVEL && entry.is_file() && changes.sets_only_replication() {
        // Keep the time of change: S3 lifecycles count from it, and would start over.
        entry.more.change = change.change_counter();
    } else {
        entry.mark_attributes_changed(change.date(), change.change_counter());
    }
    let Some(replication) = changes.replication.filter(|_| entry.is_file()) else { return Ok(()) };
    let replication = match (replication, entry.parent()) {
        (0, Some(parent)) => directory_sums::inherited_replication(
            change.view(),
            &directory_sums::directories_down_to(change.view(), parent)?,
        )?,
        (0, None) => read::settings(change.view())?.replication,
        (replication, _) => replication,
    };
    if replication != entry.replication {
        entry.replication = replication;
        set_replication::start_replication_change(change, entry)?;
    }
    Ok(())
}

/// Completes a move: stores the moved entry with its changed attributes and, if `length` is given, its final length.
pub(crate) fn finish_move(
    change: &mut Change<'_>,
    moved: MovedEntry,
    length: Option<u64>,
    changes: &Changes,
) -> Result<Applied, Rejected> {
    let MovedEntry { from, slot, mut entry, replaced } = moved;
    let before = entry.clone();
    let changes = changes.replacing(slot.entry.as_ref());
    let changes = &*permissions::changes_of_move(change.view(), &entry, &changes, &slot.name)?;
    // A file may take over the time of the file that it replaces.
    let present = if entry.is_directory() { Some(&entry) } else { slot.entry.as_ref() };
    quota::check_trash_time(change, &slot.ancestors, present, changes, &slot.name)?;
    if let Some(length) = length {
        permissions::check_data(change.view(), &entry, DataUse::Write)?;
        write_tracking::set_length_and_unwatch(change, &mut entry, length)?;
    }
    if *changes != Changes::default() {
        apply_changes(change, &mut entry, changes)?;
    }
    // An upload gets its mode with its final name.
    if changes.mode.is_some() {
        close_if_private(change, slot.directory()?, &mut entry)?;
    }
    if object_lock::protect_if_locked(change, (&slot.ancestors, &slot.name), &mut entry, changes)? {
        object_lock::close_chunks(change, &entry, length.is_some())?;
    }
    change.put_entry(&entry);
    directory_sums::update_sums_for_new_length(change, &before, &entry)?;
    if length.is_some() {
        quota::check_final_length(change, &before, &entry)?;
    }
    if let Some(from) = &from {
        note::moved(change, from.as_name(), slot.as_name(), &entry)?;
    }
    // The move does not tell those who know the entry by another name.
    if (from.is_none() || entry.more.further_names > 0) && entry != before {
        note::attributes_changed(change, &entry, names_of_extended(changes))?;
    }
    let replaced = replaced.map(|(old, _)| old);
    Ok(Applied::Moved { replaced, entry: entry.with_name_if_hard_linked(slot.parent, &slot.name) })
}
