//! Updates the directories above a name that is added or removed: their totals of entries and bytes (*sums*),
//! times, and numbers of subdirectories. Does nothing below cluster version 2.
//!
//! `ancestors` are always the directories on the path from the root, or from a deleted directory, down to the directory
//! that has the name. The sums of a directory are in a row of their own, so that a change writes only small rows.

use std::collections::BTreeMap;

use gfs_proto::id::EntryId;

use crate::change::Change;
use crate::lookup::{path_walk, read};
use crate::metadata::{quota, version_origins};
use crate::schema::format::{Entry, Sums};
use crate::schema::reply::Rejected;
use crate::schema::table::{Table, View};

/// The entries and bytes that one name of this entry adds to the directories above, including its subtree.
pub(crate) fn subtree_sums(change: &Change<'_>, entry: &Entry) -> Result<Sums, Rejected> {
    let own = if change.is_in_sums(entry.id) { entry.own_sums() } else { Sums::default() };
    let below =
        if entry.is_directory() { read::directory_sums(change.view(), entry.id)? } else { Sums::default() };
    Ok(own.plus(below))
}

#[derive(Clone, Copy)]
pub(crate) struct SumsChange {
    removed: Sums,
    added: Sums,
}

impl SumsChange {
    pub(crate) fn adding(added: Sums) -> Self {
        Self { removed: Sums::default(), added }
    }

    pub(crate) fn replacing(removed: Sums, added: Sums) -> Self {
        Self { removed, added }
    }

    pub(crate) fn removing(removed: Sums) -> Self {
        Self { removed, added: Sums::default() }
    }
}

pub(crate) fn update_sums(
    change: &mut Change<'_>,
    ancestors: &[Entry],
    by: SumsChange,
) -> Result<(), Rejected> {
    if !change.cluster_has_attributes() || by.removed == by.added {
        return Ok(());
    }
    for directory in ancestors {
        let sums = read::directory_sums(change.view(), directory.id)?;
        change.put_sums(directory.id, sums.plus(by.added).minus(by.removed));
    }
    Ok(())
}

/// Updates the totals of `ancestors`, and the times of the last one, after an entry got a name in the last one.
pub(crate) fn update_ancestors_after_add(
    change: &mut Change<'_>,
    ancestors: &[Entry],
    entry: &Entry,
) -> Result<(), Rejected> {
    if !change.cluster_has_attributes() {
        return Ok(());
    }
    let sums = subtree_sums(change, entry)?;
    update_sums(change, ancestors, SumsChange::adding(sums))?;
    update_parent_times_and_count(change, ancestors, one_if_counted_directory(change, entry))
}

/// Updates the totals of `ancestors`, and the times of the last one, when an entry loses its name in the last one.
pub(crate) fn update_ancestors_after_removal(
    change: &mut Change<'_>,
    ancestors: &[Entry],
    entry: &Entry,
) -> Result<(), Rejected> {
    if !change.cluster_has_attributes() {
        return Ok(());
    }
    let sums = subtree_sums(change, entry)?;
    update_sums(change, ancestors, SumsChange::removing(sums))?;
    update_parent_times_and_count(change, ancestors, -one_if_counted_directory(change, entry))
}

/// Updates the directories after an entry has moved. `from` and `to` are its old and its new ancestors.
pub(crate) fn update_ancestors_after_move(
    change: &mut Change<'_>,
    from: &[Entry],
    to: &[Entry],
    entry: &Entry,
) -> Result<(), Rejected> {
    if !change.cluster_has_attributes() {
        return Ok(());
    }
    let sums = subtree_sums(change, entry)?;
    let common = common_prefix_length(from, to);
    update_sums(change, from.get(common..).unwrap_or_default(), SumsChange::removing(sums))?;
    update_sums(change, to.get(common..).unwrap_or_default(), SumsChange::adding(sums))?;
    let subdirectory = one_if_counted_directory(change, entry);
    update_parent_times_and_count(change, from, -subdirectory)?;
    update_parent_times_and_count(change, to, subdirectory)
}

/// 1 for a directory that is counted in its ancestors' totals, else 0. Just after the upgrade to cluster
/// version 2, older directories are not counted yet.
pub(crate) fn one_if_counted_directory(change: &Change<'_>, entry: &Entry) -> i32 {
    i32::from(entry.is_directory() && change.is_in_sums(entry.id))
}

pub(crate) fn common_prefix_length(one: &[Entry], other: &[Entry]) -> usize {
    one.iter().zip(other).take_while(|(one, other)| one.id == other.id).count()
}

/// Updates the times of the last directory in `ancestors`, and adds `subdirectories` to its count.
fn update_parent_times_and_count(
    change: &mut Change<'_>,
    ancestors: &[Entry],
    subdirectories: i32,
) -> Result<(), Rejected> {
    let Some(directory) = ancestors.last() else { return Ok(()) };
    // Read the directory again: this command may have changed it already.
    let mut directory = read::entry(change.view(), directory.id).map_err(|_| Rejected::Damaged {})?;
    directory.mark_content_changed(change.date(), change.change_counter());
    directory.more.subdirectories = directory.more.subdirectories.saturating_add_signed(subdirectories);
    change.put_entry(&directory);
    Ok(())
}

/// The path of the last directory in `ancestors`.
pub(crate) fn path_text(ancestors: &[Entry]) -> String {
    let path: String = ancestors.iter().skip(1).flat_map(|directory| ["/", directory.name()]).collect();
    if path.is_empty() { "/".to_owned() } else { path }
}

/// Wanted replicas of a new file: the setting of the nearest directory that has one, or the cluster's default.
pub fn inherited_replication(view: &dyn View, ancestors: &[Entry]) -> Result<u32, Rejected> {
    let nearest = ancestors.iter().rev().map(|directory| directory.more.replication).find(|count| *count > 0);
    nearest.map_or_else(|| Ok(read::settings(view)?.replication), Ok)
}

/// How long the last of these entries, each inside the one before it, stays in the trash: its own setting, that of
/// the nearest directory that has one, or the cluster's default.
pub fn nearest_trash_ms<'a>(
    view: &dyn View,
    entries: impl DoubleEndedIterator<Item = &'a Entry>,
) -> Result<u64, Rejected> {
    let nearest = entries.rev().find_map(|entry| entry.more.trash_ms);
    nearest.map_or_else(|| Ok(read::settings(view)?.trash_ms), Ok)
}

/// Updates the byte totals of the directories above each name of a file, after the file's length has changed.
pub(crate) fn update_sums_for_new_length(
    change: &mut Change<'_>,
    old: &Entry,
    new: &Entry,
) -> Result<(), Rejected> {
    let mut by = SumsChange { removed: old.own_sums(), added: new.own_sums() };
    if by.removed == by.added || !change.is_in_sums(new.id) {
        return Ok(());
    }

    if let Some(at) = new.file_version_key() {
        by = SumsChange::replacing(Sums::of_file_version(Some(old)), Sums::of_file_version(Some(new)));
        let file_version =
            read::row(change.view(), Table::Entry, &at.row_key())?.ok_or(Rejected::Damaged {})?;
        version_origins::recount(change, (at, &file_version), by.removed, by.added)?;
    }
    for directory in directories_counting(change.view(), new)? {
        let ancestors = directories_down_to(change.view(), directory)?;
        update_sums(change, &ancestors, by)?;
        quota::recount_deleted(change, ancestors.first().ok_or(Rejected::Damaged {})?)?;
    }
    quota::recount_deleted(change, new)
}

/// The directories of a file's names; for an old version, the one that keeps it.
pub(crate) fn directories_counting(view: &dyn View, file: &Entry) -> Result<Vec<EntryId>, Rejected> {
    let names = read::names_of(view, file)?.into_iter().map(|(directory, _)| directory);
    Ok(names.chain(file.file_version_key().map(|at| at.top)).collect())
}

/// The directories from the root, or from the trash, down to `directory`, which must exist.
pub fn directories_down_to(view: &dyn View, directory: EntryId) -> Result<Vec<Entry>, Rejected> {
    path_walk::directories_down_to(view, directory).map_err(|_| Rejected::Damaged {})
}

/// Computes the totals of the directories in a new snapshot, and adds them to `ancestors` if their quotas allow.
/// `made` has the snapshot's entries, each with its original's id, and parents before their children.
pub(crate) fn check_quotas_and_sum_copied_tree(
    change: &mut Change<'_>,
    ancestors: &[Entry],
    made: &mut [(EntryId, Entry)],
) -> Result<(), Rejected> {
    if !change.cluster_has_attributes() {
        return Ok(());
    }
    let mut below: BTreeMap<EntryId, (Sums, u32)> = BTreeMap::new();
    for (_, entry) in made.iter_mut().rev() {
        let (sums, subdirectories) = below.remove(&entry.id).unwrap_or_default();
        entry.more.subdirectories = subdirectories;
        entry.mark_attributes_changed(change.date(), change.change_counter());
        change.put_entry(entry);
        change.put_sums(entry.id, sums);
        let above = below.entry(entry.parent().ok_or(Rejected::Damaged {})?).or_default();
        above.0 = above.0.plus(sums).plus(entry.own_sums());
        above.1 += u32::from(entry.is_directory());
    }
    let (sums, subdirectories) =
        ancestors.last().and_then(|parent| below.remove(&parent.id)).unwrap_or_default();
    quota::check_addition(change.view(), ancestors, sums)?;
    update_sums(change, ancestors, SumsChange::adding(sums))?;
    update_parent_times_and_count(change, ancestors, i32::from(subdirectories > 0))
}

/// Adds the new entries in a directory of an unfinished snapshot to the totals of the directories above them. Their
/// times don't change: they are copied from the original directories.
pub(crate) fn add_copied_entries_to_sums(
    change: &mut Change<'_>,
    directory: EntryId,
    added: Sums,
) -> Result<(), Rejected> {
    if !change.cluster_has_attributes() || added == Sums::default() {
        return Ok(());
    }
    let ancestors = directories_down_to(change.view(), directory)?;
    update_sums(change, &ancestors, SumsChange::adding(added))?;
    (0..added.directories).try_for_each(|_| increment_subdirectory_count(change, &ancestors))
}

/// Adds 1 to the subdirectory count of the last directory in `ancestors`, without changing its times.
pub(crate) fn increment_subdirectory_count(
    change: &mut Change<'_>,
    ancestors: &[Entry],
) -> Result<(), Rejected> {
    let Some(directory) = ancestors.last() else { return Ok(()) };
    let mut directory = read::entry(change.view(), directory.id).map_err(|_| Rejected::Damaged {})?;
    directory.more.subdirectories = directory.more.subdirectories.saturating_add(1);
    change.put_entry(&directory);
    Ok(())
}
