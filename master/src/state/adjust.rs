//! Commands that change the attributes of files and directories.

use crate::state::attributes::{Changes, Condition};
use crate::state::build;
use crate::state::change::Change;
use crate::state::claim;
use crate::state::extended;
use crate::state::format::Entry;
use crate::state::goal;
use crate::state::namespace::{self, MovedEntry};
use crate::state::quota;
use crate::state::reach;
use crate::state::read;
use crate::state::reply::{Applied, Rejected};
use crate::state::rights::{self, DataUse};
use crate::state::tree;
use crate::state::walk::{self, Address};
use crate::state::writes;

/// Changes the attributes of an entry. A deleted entry can still be changed while a session keeps it open.
pub(crate) fn change_attributes(
    change: &mut Change<'_>,
    at: &Address,
    condition: Condition,
    changes: &Changes,
) -> Result<Applied, Rejected> {
    let named = walk::look_up(change.view(), at)?;
    let changes = &*rights::allowed_changes(change.view(), &named, changes, at)?;
    if changes.trash_ms.is_some() {
        let above = named.parent().map(|parent| tree::directories_down_to(change.view(), parent));
        quota::check_trash_time(change, &above.transpose()?.unwrap_or_default(), Some(&named), changes, at)?;
    }
    condition.check(&named)?;
    let mut entry = read_changeable_entry(change, &named)?;
    apply_changes(change, &mut entry, changes)?;
    change.put_entry(&entry);
    Ok(Applied::Entry { entry: Entry { place: named.place, ..entry } })
}

/// Reads the stored row of an entry that was looked up, or refuses if the entry can't be changed.
pub(crate) fn read_changeable_entry(change: &Change<'_>, named: &Entry) -> Result<Entry, Rejected> {
    if !read::has_path_or_is_held(change.view(), named.id)? {
        return Err(Rejected::NoSuchEntry { entry: named.id });
    }
    // While a snapshot of a tree is built, attributes in the tree are frozen: entries that are already copied
    // would miss the change.
    build::check_not_frozen(change.view(), named.id)?;
    read::entry(change.view(), named.id)
}

/// Applies attribute changes to an entry; the caller stores the entry. A new replication also applies to the
/// chunks of the file.
fn apply_changes(change: &mut Change<'_>, entry: &mut Entry, changes: &Changes) -> Result<(), Rejected> {
    namespace::check_replication(changes)?;
    if entry.is_directory() && changes.mode.or(changes.owner).or(changes.group).is_some() {
        claim::check_not_claimed_by_actor(change, entry.id)?;
        reach::raise_epoch_if_directory(change, entry);
    }
    entry.apply_changes(changes, change.date())?;
    extended::put_attributes(change, entry, &changes.extended)?;
    entry.mark_attributes_changed(change.date(), change.change_counter());
    let Some(replication) = changes.replication.filter(|_| entry.is_file()) else { return Ok(()) };
    let replication = match (replication, entry.parent()) {
        (0, Some(parent)) => {
            tree::inherited_replication(change.view(), &tree::directories_down_to(change.view(), parent)?)?
        }
        (0, None) => read::settings(change.view())?.replication,
        (replication, _) => replication,
    };
    if replication != entry.replication {
        entry.replication = replication;
        goal::start_replication_change(change, entry)?;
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
    let MovedEntry { slot, mut entry, replaced } = moved;
    let before = entry.clone();
    let changes = &*rights::changes_of_move(change.view(), &entry, changes, &slot.name)?;
    // A file may take over the time of the file that it replaces.
    let present = if entry.is_directory() { Some(&entry) } else { slot.entry.as_ref() };
    quota::check_trash_time(change, &slot.ancestors, present, changes, &slot.name)?;
    if let Some(length) = length {
        rights::check_data(change.view(), &entry, DataUse::Write)?;
        writes::set_length_and_unwatch(change, &mut entry, length)?;
    }
    if *changes != Changes::default() {
        apply_changes(change, &mut entry, changes)?;
    }
    change.put_entry(&entry);
    tree::update_sums_for_new_length(change, &before, &entry)?;
    if length.is_some() {
        quota::check_final_length(change, &before, &entry)?;
    }
    let replaced = replaced.map(|(old, _)| old);
    Ok(Applied::Moved { replaced, entry: entry.with_name_if_hard_linked(slot.parent, &slot.name) })
}
