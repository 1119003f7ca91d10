//! What happens to versions when names come and go (docs/develop/decisions/0055). The commands for names call this with the
//! directories that they have read anyway, so a name without versions costs no further row.

use gfs_proto::time::UnixMs;
use gfs_proto::versions::{VersionId, VersionRule, Versioning};

use crate::change::Change;
use crate::lookup::file_versions::{self, VersionedName};
use crate::lookup::read;
use crate::metadata::directory_sums::{self, SumsChange};
use crate::metadata::version_origins;
use crate::namespace::entries::{NameSlot, RemoveOptions};
use crate::namespace::trash;
use crate::schema::address::Address;
use crate::schema::attributes::{FormerDirectory, Sums};
use crate::schema::command::{FILE_COPIES_LEVEL, UNDO_LEVEL};
use crate::schema::file_versions::{
    Edition, EditionKey, FormerVersion, VersionLimit, end_of_key, key_prefix, limit_key, marker_key,
    null_key, order_of_file, order_of_marker, refusal,
};
use crate::schema::format::{Entry, Place};
use crate::schema::reply::Rejected;
use crate::schema::table::{Table, View};

/// How many earlier paths a file remembers. Ransomware renames a file once or twice.
const EARLIER_PATHS_MAX: usize = 3;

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

    /// This name as a file stores it among its earlier paths; `None` if it has no versions.
    pub(crate) fn to_earlier_path(&self, change: &Change<'_>) -> Option<String> {
        let name = self.versioned()?;
        let is_relative = change.level() >= FILE_COPIES_LEVEL;
        Some(if is_relative { format!("{}/{}", name.top.id.raw(), name.key) } else { self.path() })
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
    // The id belongs to the file, and another of its names may have versions.
    let keeps_id = change.level() >= UNDO_LEVEL && entry.more.has_version_id && entry.more.further_names > 0;
    entry.more.has_version_id =
        keeps_id || name.as_ref().is_some_and(|name| name.top.more.versioning == Versioning::On);
    entry.more.former_version = None;
    let Some(name) = name else { return Ok(()) };
    discard_null_if_suspended(change, &name)?;
    outdate_marker(change, &name)
}

/// Records when a file gets its path, and the path at which it was a version before. The caller stores the file.
pub(crate) fn note_new_path(
    change: &Change<'_>,
    entry: &mut Entry,
    earlier: Option<String>,
    has_versions: bool,
) {
    if change.level() < UNDO_LEVEL || !entry.is_file() {
        return;
    }
    let since = entry.more.current_since.unwrap_or(entry.created_at);
    let paths = &mut entry.more.earlier_paths;
    paths.extend(earlier.map(|path| (path, since)));
    paths.drain(..paths.len().saturating_sub(if has_versions { EARLIER_PATHS_MAX } else { 0 }));
    entry.more.current_since = has_versions.then(|| change.date());
}

/// Closes the old versions of a file for those who may not read it after a change of its mode or group. Opening the file
/// doesn't open them: the name may have belonged to another user's file.
pub(crate) fn limit_old_versions(change: &mut Change<'_>, old: &Entry, new: &Entry) -> Result<(), Rejected> {
    let others = if new.mode() & 0o004 == 0 { 0o007 } else { 0 };
    let loses_group = new.mode() & 0o040 == 0 || (new.group_or_root() != old.group_or_root() && others != 0);
    let closed_bits = others | if loses_group { 0o070 } else { 0 };
    if change.level() < UNDO_LEVEL || !new.is_file() || closed_bits == 0 {
        return Ok(());
    }
    for (parent, name) in read::names_of(change.view(), new)? {
        let ancestors = directory_sums::directories_down_to(change.view(), parent)?;
        let Some(name) = VersionedName::of(&ancestors, &name) else { continue };
        if !file_versions::newest(change.view(), &name, 1)?.is_empty() {
            let key = limit_key(name.top.id, &name.key);
            let before: Option<VersionLimit> = read::row(change.view(), Table::Entry, &key)?;
            let closed_bits = closed_bits | before.map_or(0, |before| before.closed_bits);
            change.put_entry_row(
                key,
                &VersionLimit { order: order_of_file(change.change_counter()), closed_bits },
            );
        }
    }
    Ok(())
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
    file.more.former_version = None;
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
    put_file_version(change, name, (&at, file_version), file)?;
    Ok(at)
}

/// Writes the rows of a file version, and counts it. The caller stores its file.
pub(crate) fn put_file_version(
    change: &mut Change<'_>,
    name: &VersionedName<'_>,
    (at, file_version): (&EditionKey, &Edition),
    file: Option<&Entry>,
) -> Result<(), Rejected> {
    change.put_entry_row(at.row_key(), file_version);
    if file_version.is_null {
        change.put_entry_row(null_key(at.top, &at.key), &at.order);
    }
    if file.is_none() {
        change.put_entry_row(marker_key(at.top, at.order), &at.key);
    }
    let sums = Sums::of_file_version(file);
    version_origins::recount(change, (at, file_version), Sums::default(), sums)?;
    directory_sums::update_sums(change, name.down_to_top, SumsChange::adding(sums))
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
    let file = file.map(|file| file_versions::with_limited_mode(change.view(), file)).transpose()?;
    change.remove_entry_row(at.row_key());
    let limit = limit_key(at.top, &at.key);
    let is_last = || {
        change
            .view()
            .scan(Table::Entry, &key_prefix(at.top, &at.key), &end_of_key(at.top, &at.key), 1)
            .is_empty()
    };
    if change.view().get(Table::Entry, &limit).is_some() && is_last() {
        change.remove_entry_row(limit);
    }
    version_origins::recount(
        change,
        (at, file_version),
        Sums::of_file_version(file.as_ref()),
        Sums::default(),
    )?;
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
    let is_hidden = change.level() >= UNDO_LEVEL
        && file_versions::newest(change.view(), name, 1)?
            .pop()
            .is_some_and(|(_, newest)| newest.old_since.is_none());
    let Some(mut file) = take_file_version(change, name.down_to_top, at, file_version)? else {
        return Ok(());
    };
    remember_place(change, &mut file, (at, file_version), is_hidden.then_some(UnixMs::from_raw(u64::MAX)));
    // The directories below the top may be gone.
    let slot =
        NameSlot { ancestors: name.down_to_top.to_vec(), parent: at.top, name: at.key.clone(), entry: None };
    trash::move_to_trash_from(change, file, (&slot, &file_version.directories), false).map(drop)
}

/// Records in a file its position among the old versions before it leaves them, so that an undelete can put it back there.
pub(crate) fn remember_place(
    change: &Change<'_>,
    file: &mut Entry,
    (at, file_version): (&EditionKey, &Edition),
    hidden_until: Option<UnixMs>,
) {
    if change.level() >= UNDO_LEVEL {
        let old_since = file_version.old_since.unwrap_or(file_version.made_at);
        file.more.former_version =
            Some(FormerVersion { order: at.order, is_null: file_version.is_null, old_since, hidden_until });
    }
}

/// Like [`remember_place`], for the current file. One that was promoted keeps its place below the versions removed before it.
pub(crate) fn remember_place_of_current(change: &Change<'_>, file: &mut Entry) {
    if change.level() >= UNDO_LEVEL {
        let (order, is_null) = (order_of_file(change.change_counter()), !file.more.has_version_id);
        file.more.former_version.get_or_insert(FormerVersion {
            order,
            is_null,
            old_since: change.date(),
            hidden_until: None,
        });
    }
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
