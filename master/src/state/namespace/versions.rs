//! What happens to versions when names come and go (docs/develop/decisions/0055). The commands for names call this with the
//! directories that they have read anyway, so a name without versions costs no further row.

use gfs_proto::versions::{VersionId, VersionRule, Versioning};

use crate::state::change::Change;
use crate::state::lookup::file_versions::{self, VersionedName};
use crate::state::lookup::read;
use crate::state::metadata::directory_sums::{self, SumsChange};
use crate::state::namespace::entries::{NameSlot, RemoveOptions};
use crate::state::namespace::trash;
use crate::state::schema::address::Address;
use crate::state::schema::attributes::{FormerDirectory, Sums};
use crate::state::schema::file_versions::{
    Edition, EditionKey, marker_key, null_key, order_of_marker, refusal,
};
use crate::state::schema::format::{Entry, Place};
use crate::state::schema::reply::Rejected;
use crate::state::schema::table::View;

/// How an entry comes to its name.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Arrival {
    /// It is new and empty.
    Made,
    /// It is a new file with all its content.
    Uploaded,
    /// It is moved, linked, copied or restored.
    Brought,
}

impl NameSlot {
    pub(crate) fn versioned(&self) -> Option<VersionedName<'_>> {
        VersionedName::of(&self.ancestors, &self.name)
    }
}

/// Refuses an entry that may not get this name.
pub(crate) fn check_arrival(
    change: &Change<'_>,
    (ancestors, name): (&[Entry], &str),
    entry: &Entry,
    arrival: Arrival,
) -> Result<(), Rejected> {
    if !ancestors.iter().any(Entry::has_versions) {
        return Ok(());
    }
    let is_locked = VersionedName::of(ancestors, name).is_some_and(|name| name.top.more.lock.is_some());
    let is_new = arrival == Arrival::Uploaded || (arrival == Arrival::Made && entry.is_directory());
    if is_locked && !is_new {
        return Err(refusal(VersionRule::OnlyUploads, name));
    }
    if directory_sums::subtree_sums(change, entry)?.versioned > 0 {
        return Err(refusal(VersionRule::Nested, name));
    }
    Ok(())
}

/// Makes an entry the latest version of its name, if it may get that name. The caller stores the entry.
pub(crate) fn note_arrival(
    change: &mut Change<'_>,
    (ancestors, name): (&[Entry], &str),
    entry: &mut Entry,
    arrival: Arrival,
) -> Result<(), Rejected> {
    check_arrival(change, (ancestors, name), entry, arrival)?;
    let name = VersionedName::of(ancestors, name).filter(|_| entry.is_file());
    entry.more.has_version_id = name.as_ref().is_some_and(|name| name.top.more.versioning == Versioning::On);
    let Some(name) = name else { return Ok(()) };
    discard_null_if_suspended(change, &name)?;
    outdate_marker(change, &name)
}

/// Refuses a removal that would pass by the versions.
pub(crate) fn check_removal(
    view: &dyn View,
    slot: &NameSlot,
    entry: &Entry,
    options: &RemoveOptions<'_>,
    at: &Address,
) -> Result<(), Rejected> {
    if slot.versioned().is_none() {
        return Ok(());
    }
    let has_files =
        entry.is_directory() && options.recursive && read::directory_sums(view, entry.id)?.files > 0;
    match (options.forever, has_files) {
        (true, _) if has_files || entry.is_file() => Err(refusal(VersionRule::Forever, at)),
        (_, true) => Err(refusal(VersionRule::WholeTree, at)),
        (_, false) => Ok(()),
    }
}

/// Whether an entry that loses its last name becomes an old version.
pub(crate) fn becomes_old(name: &VersionedName<'_>, entry: &Entry) -> bool {
    entry.is_file() && (name.top.more.versioning == Versioning::On || entry.more.has_version_id)
}

/// Takes its only name from a file, and keeps it as an old version. The caller has taken it out of the totals. The file's
/// times and change counter stay: it is the version that it was.
pub(crate) fn keep(
    change: &mut Change<'_>,
    name: &VersionedName<'_>,
    mut file: Entry,
) -> Result<(), Rejected> {
    change.detach_entry(&file);
    // A key has one `null` version at most, but a moved directory can bring a second one.
    file.more.has_version_id |=
        file_versions::by_id(change.view(), name.top.id, &name.key, VersionId::Null)?.is_some();
    let file_version = Edition {
        file: Some(file.id),
        is_null: !file.more.has_version_id,
        made_at: change.date(),
        old_since: Some(change.date()),
        directories: name.below_top.iter().map(FormerDirectory::of).collect(),
        is_private: false,
    };
    file.place = Place::Edition { at: add_file_version(change, name, &file_version, Some(&file))? };
    change.put_entry(&file);
    Ok(())
}

/// Adds a delete marker to a key that has no file any more. `deleted` is the entry that has just lost the name.
pub(crate) fn add_marker(
    change: &mut Change<'_>,
    name: &VersionedName<'_>,
    deleted: Option<&Entry>,
) -> Result<VersionId, Rejected> {
    let mut marker = Edition {
        file: None,
        is_null: name.top.more.versioning != Versioning::On,
        made_at: change.date(),
        old_since: None,
        directories: name.below_top.iter().map(FormerDirectory::of).collect(),
        is_private: deleted.is_some_and(|entry| !entry.is_readable_by_others()),
    };
    // A repeated deletion must not show a name that the first one kept private.
    if deleted.is_none()
        && let Some((_, last)) = file_versions::newest(change.view(), name, 1)?.pop()
    {
        marker.is_private = file_versions::is_private(change.view(), &last)?;
        marker.directories.extend(last.directories.into_iter().skip(name.below_top.len()));
    }
    discard_null_if_suspended(change, name)?;
    Ok(marker.id(&add_file_version(change, name, &marker, None)?))
}

fn add_file_version(
    change: &mut Change<'_>,
    name: &VersionedName<'_>,
    file_version: &Edition,
    file: Option<&Entry>,
) -> Result<EditionKey, Rejected> {
    outdate_marker(change, name)?;
    let order = order_of_marker(change.change_counter()) - u64::from(file.is_some());
    let at = EditionKey { top: name.top.id, key: name.key.clone(), order };
    change.put_entry_row(at.row_key(), file_version);
    if file_version.is_null {
        change.put_entry_row(null_key(at.top, &at.key), &order);
    }
    if file.is_none() {
        change.put_entry_row(marker_key(at.top, order), &at.key);
    }
    directory_sums::update_sums(change, name.down_to_top, SumsChange::adding(Sums::of_file_version(file)))?;
    Ok(at)
}

/// Notes that a version has come after the newest stored one, if that is a marker.
pub(crate) fn outdate_marker(change: &mut Change<'_>, name: &VersionedName<'_>) -> Result<(), Rejected> {
    if let Some((at, marker)) = file_versions::newest(change.view(), name, 1)?.pop()
        && marker.old_since.is_none()
    {
        change.put_entry_row(at.row_key(), &Edition { old_since: Some(change.date()), ..marker });
    }
    Ok(())
}

/// Removes the rows of a file version, and returns its file. The caller gives that a new place.
pub(crate) fn take_file_version(
    change: &mut Change<'_>,
    down_to_top: &[Entry],
    at: &EditionKey,
    file_version: &Edition,
) -> Result<Option<Entry>, Rejected> {
    let file = file_version
        .file
        .map(|id| read::entry(change.view(), id).map_err(|_| Rejected::Damaged {}))
        .transpose()?;
    change.remove_entry_row(at.row_key());
    if file_version.is_null {
        change.remove_entry_row(null_key(at.top, &at.key));
    }
    if file.is_none() {
        change.remove_entry_row(marker_key(at.top, at.order));
    }
    directory_sums::update_sums(
        change,
        down_to_top,
        SumsChange::removing(Sums::of_file_version(file.as_ref())),
    )?;
    Ok(file)
}

/// Removes a file version. Its file goes to the trash. The caller has checked that no lock protects it.
pub(crate) fn discard_file_version(
    change: &mut Change<'_>,
    name: &VersionedName<'_>,
    at: &EditionKey,
    file_version: &Edition,
) -> Result<(), Rejected> {
    let Some(file) = take_file_version(change, name.down_to_top, at, file_version)? else { return Ok(()) };
    // The trash needs only the path and the directories that are certain to exist.
    let slot =
        NameSlot { ancestors: name.down_to_top.to_vec(), parent: at.top, name: at.key.clone(), entry: None };
    trash::move_to_trash(change, file, &slot, false).map(drop)
}

/// While versions are suspended, a new version replaces the `null` one. A locked directory can't suspend them.
fn discard_null_if_suspended(change: &mut Change<'_>, name: &VersionedName<'_>) -> Result<(), Rejected> {
    if name.top.more.versioning == Versioning::Suspended
        && let Some((at, file_version)) =
            file_versions::by_id(change.view(), name.top.id, &name.key, VersionId::Null)?
    {
        discard_file_version(change, name, &at, &file_version)?;
    }
    Ok(())
}
