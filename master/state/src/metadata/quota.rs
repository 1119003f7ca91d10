//! Quotas: limits on the entries and bytes below a directory (docs/use/permissions.md, Quotas).
//!
//! For users, a quota also counts what was deleted below its directory and still takes space. Each deleted entry
//! remembers the directories that were above it, and how much it has added to the *trash sums* of those with a quota.

use std::fmt::Display;

use gfs_proto::id::{ChunkIndex, EntryId};

use crate::change::Change;
use crate::lookup::{file_versions, holders, read};
use crate::metadata::directory_sums;
use crate::schema::attributes::{Changes, TRASH_INHERITED};
use crate::schema::command::{UNDO_LEVEL, USER_TRASH_LEVEL};
use crate::schema::format::{self, Entry, Place, Sums};
use crate::schema::reply::{Denial, Quota, Rejected};
use crate::schema::table::{Table, View};

impl Entry {
    pub(crate) fn has_quota(&self) -> bool {
        self.more.entries_max > 0 || self.more.bytes_max > 0
    }
    /// Of a deleted entry: the directories that were above it and had a quota.
    pub(crate) fn former_quotas(&self) -> impl Iterator<Item = EntryId> {
        self.more.deleted_from.iter().filter(|former| former.had_quota).map(|former| former.id)
    }
    /// Of a deleted entry: what it has added to the trash sums. These count all kinds of entries as files.
    pub(crate) fn counted_in_trash(&self) -> Sums {
        Sums { files: self.more.counted_entries, bytes: self.more.counted_bytes, ..Sums::default() }
    }
}

/// What was deleted below a directory while it had a quota, and still takes space.
pub fn trash_sums(view: &dyn View, directory: EntryId) -> Result<Sums, Rejected> {
    Ok(read::row(view, Table::Entry, &format::trash_sums_key(directory))?.unwrap_or_default())
}

/// What lies below a directory, and the old versions that a directory above keeps of it.
fn kept_sums(view: &dyn View, directory: EntryId) -> Result<Sums, Rejected> {
    let origin = file_versions::origin(view, directory)?;
    let kept_above = Sums { versions: origin.versions, version_bytes: origin.bytes, ..Sums::default() };
    Ok(read::directory_sums(view, directory)?.plus(kept_above))
}

/// The trash that counts for the view's caller. Administrators can empty any trash, so none counts for them.
fn trash_of_caller(view: &dyn View, directory: EntryId) -> Result<Sums, Rejected> {
    if view.actor().is_some() { trash_sums(view, directory) } else { Ok(Sums::default()) }
}

/// Updates the trash sums after a deleted entry has changed its size or its expiry date. An expired entry counts
/// only while a session holds it.
pub(crate) fn recount_deleted(change: &mut Change<'_>, entry: &Entry) -> Result<(), Rejected> {
    if entry.former_quotas().next().is_none() {
        return Ok(());
    }
    let mut entry = read::entry(change.view(), entry.id).map_err(|_| Rejected::Damaged {})?;
    let is_restorable = matches!(entry.place, Place::Trash { collect_at } if collect_at > change.now());
    let takes_space = is_restorable || (entry.more.held && holders::is_held(change.view(), entry.id)?);
    let sums = if takes_space { directory_sums::subtree_sums(change, &entry)? } else { Sums::default() };
    let before = entry.counted_in_trash();
    (entry.more.counted_entries, entry.more.counted_bytes) = (sums.entries(), sums.all_bytes());
    if entry.counted_in_trash() != before {
        replace_in_trash_sums(change, &entry, before, entry.counted_in_trash())?;
        change.put_entry(&entry);
    }
    Ok(())
}

/// Takes a deleted entry out of the trash sums, because it is restored or collected.
pub(crate) fn uncount_deleted(change: &mut Change<'_>, entry: &Entry) -> Result<(), Rejected> {
    if entry.counted_in_trash() == Sums::default() {
        return Ok(());
    }
    replace_in_trash_sums(change, entry, entry.counted_in_trash(), Sums::default())
}

fn replace_in_trash_sums(
    change: &mut Change<'_>,
    deleted: &Entry,
    old: Sums,
    new: Sums,
) -> Result<(), Rejected> {
    for directory in existing_former_quotas(change.view(), deleted)? {
        let sums = trash_sums(change.view(), directory.id)?.plus(new).minus(old);
        change.put_trash_sums(directory.id, sums);
    }
    Ok(())
}

fn existing_former_quotas(view: &dyn View, deleted: &Entry) -> Result<Vec<Entry>, Rejected> {
    let rows = deleted.former_quotas().map(|id| read::row(view, Table::Entry, &format::entry_key(id)));
    rows.filter_map(Result::transpose).collect()
}

/// What a change adds below a directory.
#[derive(Clone, Copy)]
enum Growth {
    By(Sums),
    /// Bytes that the sums include already, or whose number is not known yet.
    Written,
}

/// The limit of a directory that `used` would pass, if there is one.
fn passed_limit(directory: &Entry, used: Sums, growth: Growth) -> Option<(Quota, u64)> {
    let (total, adds_entries, adds_bytes) = match growth {
        Growth::By(added) => (used.plus(added), added.entries() > 0, added.all_bytes() > 0),
        Growth::Written => (used, false, true),
    };
    let (entries_max, bytes_max) = (directory.more.entries_max, directory.more.bytes_max);
    if adds_entries && entries_max > 0 && total.entries() > entries_max {
        return Some((Quota::Entries {}, entries_max));
    }
    (adds_bytes && bytes_max > 0 && total.all_bytes() > bytes_max).then_some((Quota::Bytes {}, bytes_max))
}

fn check_directory(view: &dyn View, directory: &Entry, growth: Growth) -> Result<(), Rejected> {
    if !directory.has_quota() {
        return Ok(());
    }
    let kept = kept_sums(view, directory.id)?;
    let names_versions = read::cluster_level(view)? >= UNDO_LEVEL;
    let current = if names_versions { Sums { versions: 0, version_bytes: 0, ..kept } } else { kept };
    let totals = [
        (current, Quota::Entries {}, Quota::Bytes {}),
        (kept, Quota::EntriesWithVersions {}, Quota::BytesWithVersions {}),
        (
            kept.plus(trash_of_caller(view, directory.id)?),
            Quota::EntriesWithTrash {},
            Quota::BytesWithTrash {},
        ),
    ];
    let passed = totals.into_iter().find_map(|(used, entries, bytes)| {
        let (what, limit) = passed_limit(directory, used, growth)?;
        Some((if what == (Quota::Bytes {}) { bytes } else { entries }, limit))
    });
    let Some((what, limit)) = passed else { return Ok(()) };
    let directory = directory_sums::path_text(&directory_sums::directories_down_to(view, directory.id)?);
    Err(Rejected::OverQuota { directory, what, limit })
}

/// Fails if adding `added` would exceed the quota of a directory in `ancestors`.
pub(crate) fn check_addition(view: &dyn View, ancestors: &[Entry], added: Sums) -> Result<(), Rejected> {
    ancestors.iter().try_for_each(|directory| check_directory(view, directory, Growth::By(added)))
}

/// Checks the quotas for a move. Skips directories above both the old and the new place: their totals stay.
pub(crate) fn check_move(
    change: &Change<'_>,
    from: &[Entry],
    to: &[Entry],
    entry: &Entry,
) -> Result<(), Rejected> {
    if !change.cluster_has_attributes() {
        return Ok(());
    }
    let entered = to.get(directory_sums::common_prefix_length(from, to)..).unwrap_or_default();
    check_addition(change.view(), entered, directory_sums::subtree_sums(change, entry)?)
}

/// Checks that the quotas allow a file to grow by this many bytes.
pub fn check_growth(view: &dyn View, file: &Entry, bytes: u64) -> Result<(), Rejected> {
    check_file(view, file, Growth::By(Sums { bytes, ..Sums::default() }))
}

/// Refuses a user's write to a chunk that can make the file longer, if a quota is exceeded. Chunkservers know no
/// quotas, so the masters learn only afterwards how much was written.
pub fn check_write(view: &dyn View, file: EntryId, index: ChunkIndex) -> Result<(), Rejected> {
    if view.actor().is_none() {
        return Ok(());
    }
    let file = read::file_by_id(view, file)?;
    let chunk_bytes = u64::from(read::settings(view)?.chunk_bytes.raw());
    let can_grow = (u64::from(index.raw()) + 1) * chunk_bytes > file.own_sums().bytes;
    if can_grow { check_file(view, &file, Growth::Written) } else { Ok(()) }
}

fn check_file(view: &dyn View, file: &Entry, growth: Growth) -> Result<(), Rejected> {
    quotas_of_file(view, file)?.iter().try_for_each(|directory| check_directory(view, directory, growth))
}

/// The directories whose quotas count a file. For a user they include those from which it was deleted: a deleted
/// file that is held open can still grow.
fn quotas_of_file(view: &dyn View, file: &Entry) -> Result<Vec<Entry>, Rejected> {
    let former = |top: &Entry| match view.actor() {
        Some(_) => existing_former_quotas(view, top),
        None => Ok(Vec::new()),
    };
    let mut found = former(file)?;
    for directory in directory_sums::directories_counting(view, file)? {
        let ancestors = directory_sums::directories_down_to(view, directory)?;
        found.extend(former(ancestors.first().ok_or(Rejected::Damaged {})?)?);
        found.extend(ancestors.into_iter().filter(Entry::has_quota));
    }
    Ok(found)
}

/// Checks the final length that a user has given a file at the end of its upload. The sums must include it.
pub(crate) fn check_final_length(change: &Change<'_>, before: &Entry, after: &Entry) -> Result<(), Rejected> {
    let view = change.view();
    if !limits_users(change) || quotas_of_file(view, after)?.is_empty() {
        return Ok(());
    }
    let (reported, length) = (before.own_sums().bytes, after.own_sums().bytes);
    // Bytes that replicas have reported must not vanish from the sums.
    if length < reported {
        return Err(Rejected::Changed { entry: after.id });
    }
    if length > 0 { check_file(view, after, Growth::Written) } else { Ok(()) }
}

fn limits_users(change: &Change<'_>) -> bool {
    change.level() >= USER_TRASH_LEVEL && change.view().actor().is_some()
}

/// Refuses a user's time in the trash that is longer than that of the nearest directory with a quota. `ancestors` end
/// at the entry's directory. `present` is the entry that is changed or replaced: its time may be kept.
pub(crate) fn check_trash_time(
    change: &Change<'_>,
    ancestors: &[Entry],
    present: Option<&Entry>,
    changes: &Changes,
    what: impl Display,
) -> Result<(), Rejected> {
    let Some(wanted) = changes.trash_ms.filter(|_| limits_users(change)) else { return Ok(()) };
    let wanted = Some(wanted).filter(|time| *time != TRASH_INHERITED);
    if wanted == present.and_then(|entry| entry.more.trash_ms) {
        return Ok(());
    }
    let view = change.view();
    let limit =
        match (present.filter(|entry| entry.has_quota()), ancestors.iter().rposition(Entry::has_quota)) {
            (Some(directory), _) => {
                directory_sums::nearest_trash_ms(view, ancestors.iter().chain([directory]))?
            }
            (None, Some(depth)) => directory_sums::nearest_trash_ms(view, ancestors.iter().take(depth + 1))?,
            (None, None) => return Ok(()),
        };
    let time = wanted.map_or_else(|| directory_sums::nearest_trash_ms(view, ancestors.iter()), Ok)?;
    if time <= limit { Ok(()) } else { Err(Denial::TrashTime {}.refuse(what)) }
}

/// The free bytes under the tightest quota of a directory in `ancestors`; `None` without a quota.
pub fn bytes_left(view: &dyn View, ancestors: &[Entry]) -> Result<Option<u64>, Rejected> {
    let mut left: Option<u64> = None;
    for limited in ancestors.iter().filter(|directory| directory.more.bytes_max > 0) {
        let used = kept_sums(view, limited.id)?.plus(trash_of_caller(view, limited.id)?);
        let free = limited.more.bytes_max.saturating_sub(used.all_bytes());
        left = Some(left.map_or(free, |left| left.min(free)));
    }
    Ok(left)
}

/// Like [`bytes_left`], for entries.
pub fn entries_left(view: &dyn View, ancestors: &[Entry]) -> Result<Option<u64>, Rejected> {
    let mut left: Option<u64> = None;
    for limited in ancestors.iter().filter(|directory| directory.more.entries_max > 0) {
        let used = kept_sums(view, limited.id)?.plus(trash_of_caller(view, limited.id)?);
        let free = limited.more.entries_max.saturating_sub(used.entries());
        left = Some(left.map_or(free, |left| left.min(free)));
    }
    Ok(left)
}
