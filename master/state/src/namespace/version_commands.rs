//! The commands that turn versions on, and that add, remove and restore single versions.

use gfs_proto::versions::{VersionId, VersionRule, Versioning};

use crate::change::Change;
use crate::events::note;
use crate::lookup::file_versions::{self, Version, VersionPath, VersionedName};
use crate::lookup::permissions::{self, DataUse};
use crate::lookup::{frozen, path_permissions, path_walk, read};
use crate::metadata::directory_sums::{self, SumsChange};
use crate::metadata::quota;
use crate::namespace::entries::{self, NameSlot, RemoveOptions};
use crate::namespace::returning::{self, Successor};
use crate::namespace::{delegated_directories, object_lock, trash, versions};
use crate::schema::address::Address;
use crate::schema::attributes::{Condition, FormerDirectory, Sums};
use crate::schema::command::KindFilter;
use crate::schema::file_versions::{Edition, EditionKey, ObjectLock, VersionRemoval, refusal};
use crate::schema::format::Entry;
use crate::schema::reply::{Applied, Denial, Rejected};

/// How many file versions a restore without an id looks at to find a file behind the markers.
const MARKERS_SKIPPED_MAX: usize = 1000;

pub(crate) fn configure(
    change: &mut Change<'_>,
    at: &Address,
    versioning: Option<Versioning>,
    lock: Option<ObjectLock>,
) -> Result<Applied, Rejected> {
    let view = change.view();
    let old = frozen::read_changeable_entry(view, &path_walk::look_up(view, at)?)?;
    if !old.is_directory() {
        return Err(Rejected::NotADirectory { path: at.path.clone() });
    }
    permissions::require(view, at, Denial::Reserved {}, |_| lock.is_none())?;
    permissions::require(view, at, Denial::Owner {}, |actor| actor.owns(&old))?;
    // The totals tell whether a tree has versions or locks.
    if read::uncounted_entries(view)?.is_some() {
        return Err(Rejected::TooEarly {});
    }
    let mut ancestors = path_walk::directories_from_root(view, old.id)?;
    let is_reserved =
        |entry: &Entry| entry.parent().is_some_and(|id| path_permissions::is_reserved(id, entry.name()));
    let is_at_border =
        old.parent().is_none() || old.more.volumes_below > 0 || ancestors.iter().any(is_reserved);
    ancestors.pop();
    let below = read::directory_sums(view, old.id)?;
    let mut new = old.clone();
    new.more.versioning = versioning.or(lock.map(|_| Versioning::On)).unwrap_or(old.more.versioning);
    let rules = [
        (VersionRule::Border, new.has_versions() && is_at_border),
        (VersionRule::Nested, ancestors.iter().any(Entry::has_versions) || below.versioned > 0),
        (
            VersionRule::LockNeedsVersions,
            lock.or(old.more.lock).is_some() && new.more.versioning != Versioning::On,
        ),
        (VersionRule::HasVersions, !new.has_versions() && below.versions > 0),
        (
            VersionRule::LockNeedsEmpty,
            lock.is_some() && old.more.lock.is_none() && below.files + below.versions > 0,
        ),
    ];
    if let Some((rule, _)) = rules.into_iter().find(|(_, is_broken)| *is_broken) {
        return Err(refusal(rule, at));
    }
    if let Some(lock) = lock {
        delegated_directories::check_not_delegated(change, old.id)?;
        new.more.lock = Some(object_lock::checked_settings(change, lock, old.more.lock, at)?);
    }
    new.mark_attributes_changed(change.date(), change.change_counter());
    change.put_entry(&new);
    note::attributes_changed(change, &new, std::iter::empty())?;
    directory_sums::update_sums(change, &ancestors, SumsChange::replacing(old.own_sums(), new.own_sums()))?;
    Ok(Applied::Entry { entry: new })
}

impl VersionPath {
    fn as_name(&self) -> note::Name<'_> {
        note::Name { ancestors: &self.ancestors, name: &self.rest }
    }
    /// The last directory that exists, with the rest of the path as the name.
    fn slot(&self) -> Result<NameSlot, Rejected> {
        let parent = self.ancestors.last().ok_or(Rejected::Damaged {})?.id;
        Ok(NameSlot {
            ancestors: self.ancestors.clone(),
            parent,
            name: self.rest.clone(),
            entry: self.entry.clone(),
        })
    }
}

/// Adds a delete marker. An entry that has the name is removed, unless it is a directory.
pub(crate) fn mark_deleted(change: &mut Change<'_>, at: &Address) -> Result<Applied, Rejected> {
    let path = VersionPath::find(change.view(), at)?;
    let name = path.require_name(at)?;
    let deleted = path.entry.as_ref().filter(|entry| !entry.is_directory());
    if deleted.is_some() {
        let (only, condition) = (&KindFilter::File {}, Condition::default());
        let options = RemoveOptions { recursive: false, only, forever: false, condition };
        if let marked @ Applied::Marked { .. } = entries::remove(change, at, &options)? {
            return Ok(marked);
        }
    } else {
        permissions::check_add(change.view(), path.ancestors.last().ok_or(Rejected::Damaged {})?, at)?;
        quota::check_addition(change.view(), name.down_to_top, Sums::of_file_version(None))?;
    }
    let marker = versions::add_marker(change, &name, deleted)?;
    note::marked(change, path.as_name(), None, marker)?;
    Ok(Applied::Marked { file: None, marker })
}

pub(crate) fn remove_version(
    change: &mut Change<'_>,
    at: &Address,
    id: VersionId,
    options: &VersionRemoval,
) -> Result<Applied, Rejected> {
    let view = change.view();
    let path = VersionPath::find(view, at)?;
    let name = path.require_name(at)?;
    let is_owner = file_versions::acts_as_owner(view, name.top)?;
    permissions::require(view, at, Denial::Versions {}, |_| is_owner)?;
    let version = path.version(view, Some(id), at)?;
    let (file, is_latest) = match &version {
        Version::Current(file) => (Some(file.clone()), true),
        Version::Old(place, file_version) => (
            file_version.file.map(|id| read::entry(view, id)).transpose()?,
            file_versions::old_since(view, place, file_version)?.is_none(),
        ),
    };
    let count = file_versions::newest(view, &name, 2)?.len() + usize::from(path.current().is_some());
    if (options.only_if_old && is_latest) || (options.only_if_alone && count > 1) {
        return Err(Rejected::Changed { entry: path.current().unwrap_or(name.top).id });
    }
    if let Some(file) = &file {
        object_lock::check_is_unprotected(change, file, options.bypasses_governance, at)?;
    }
    match version {
        Version::Current(file) => {
            let slot = path.slot()?;
            let version = path.id_of_current(change.view(), &file);
            note::version_removed(change, path.as_name(), Some(&file), version, &[])?;
            if let Some(mut file) = unlink_current(change, &slot, file, at)? {
                versions::remember_place_of_current(change, &mut file);
                trash::move_to_trash(change, file, &slot, false)?;
            }
        }
        Version::Old(place, file_version) => {
            let version = file_version.id(&place);
            note::version_removed(change, path.as_name(), file.as_ref(), version, &file_version.directories)?;
            versions::discard_file_version(change, &name, &place, &file_version)?;
        }
    }
    if is_latest {
        promote_newest(change, (&path, at), options, file.is_none())?;
    }
    Ok(Applied::VersionRemoved { file: file.map(|file| file.id) })
}

/// Takes a file out of the totals, and returns it if this is its only name. The caller then gives it a new place.
fn unlink_current(
    change: &mut Change<'_>,
    slot: &NameSlot,
    file: Entry,
    at: &Address,
) -> Result<Option<Entry>, Rejected> {
    permissions::check_remove(change.view(), slot.directory()?, &file, at)?;
    frozen::check_not_frozen(change.view(), slot.parent)?;
    if !file.is_file() || file.more.further_names > 0 {
        return entries::unlink_and_trash_if_last(change, slot, file, false).map(|_| None);
    }
    directory_sums::update_ancestors_after_removal(change, &slot.ancestors, &file)?;
    Ok(Some(file))
}

/// Makes the newest old version or marker the latest. A file stays an old version if it can't have its name.
fn promote_newest(
    change: &mut Change<'_>,
    (path, at): (&VersionPath, &Address),
    options: &VersionRemoval,
    was_hidden: bool,
) -> Result<(), Rejected> {
    let name = path.require_name(at)?;
    let Some((place, file_version)) = file_versions::newest(change.view(), &name, 1)?.pop() else {
        return Ok(());
    };
    if file_version.file.is_none() {
        change.put_entry_row(place.row_key(), &Edition { old_since: None, ..file_version });
        return Ok(());
    }
    if !file_versions::may_see(change.view(), name.top, &file_version, None)? {
        return Ok(());
    }
    let promoted = change.try_part(|change| {
        let file = versions::take_file_version(change, name.down_to_top, &place, &file_version)?;
        let mut file = file.ok_or(Rejected::Damaged {})?;
        versions::remember_place(
            change,
            &mut file,
            (&place, &file_version),
            was_hidden.then(|| change.now()),
        );
        name_again(change, path, at, (file, &file_version), &options.for_directories)
    });
    match promoted {
        Ok(_)
        | Err(Rejected::AlreadyExists { .. } | Rejected::Versions { rule: VersionRule::Private, .. }) => {
            Ok(())
        }
        Err(rejected) => Err(rejected),
    }
}

pub(crate) fn restore_version(
    change: &mut Change<'_>,
    at: &Address,
    id: Option<VersionId>,
) -> Result<Applied, Rejected> {
    let view = change.view();
    let path = VersionPath::find(view, at)?;
    let name = path.require_name(at)?;
    let (place, file_version) = match id.map(|id| path.version(view, Some(id), at)).transpose()? {
        Some(Version::Current(entry)) => return Ok(Applied::Moved { replaced: None, entry }),
        Some(Version::Old(place, file_version)) => (place, file_version),
        None => {
            let newest = newest_file(change, &name, at)?;
            path.entry
                .as_ref()
                .map_or(Ok(newest), |_| Err(Rejected::AlreadyExists { path: at.path.clone() }))?
        }
    };
    let file = versions::take_file_version(change, name.down_to_top, &place, &file_version)?;
    let mut file = file.ok_or_else(|| refusal(VersionRule::IsMarker, at))?;
    versions::note_new_path(change, &mut file, path.slot()?.to_earlier_path(change), true);
    permissions::check_data(change.view(), &file, DataUse::Read)?;
    versions::outdate_marker(change, &name)?;
    if let Some(current) = path.entry.clone().filter(|entry| !entry.is_directory())
        && let Some(current) = unlink_current(change, &path.slot()?, current, at)?
    {
        versions::keep(change, &name, current)?;
    }
    let entry = name_again(change, &path, at, (file, &file_version), &[])?;
    Ok(Applied::Moved { replaced: path.entry.map(|old| old.id), entry })
}

fn newest_file(
    change: &Change<'_>,
    name: &VersionedName<'_>,
    at: &Address,
) -> Result<(EditionKey, Edition), Rejected> {
    let all = file_versions::newest(change.view(), name, MARKERS_SKIPPED_MAX)?;
    match all.into_iter().find(|(_, file_version)| file_version.file.is_some()) {
        Some(found) if file_versions::may_see(change.view(), name.top, &found.1, None)? => Ok(found),
        Some(_) | None => Err(refusal(VersionRule::NoSuchVersion, at)),
    }
}

/// Gives the file of a former file version its name. Makes missing directories as they were, with these extended
/// attributes.
fn name_again(
    change: &mut Change<'_>,
    path: &VersionPath,
    at: &Address,
    (mut file, file_version): (Entry, &Edition),
    extended: &[(String, Vec<u8>)],
) -> Result<Entry, Rejected> {
    let depth = path.require_name(at)?.down_to_top.len();
    let former = returning::last_rights(change.view(), &file_version.directories)?;
    let mut ancestors = path.ancestors.clone();
    let mut names = path.rest.split('/');
    let (parent, name) = loop {
        let parent = ancestors.last().ok_or(Rejected::Damaged {})?;
        let name = names.next().ok_or(Rejected::Damaged {})?;
        if read::child_id(change.view(), parent.id, name)?.is_some() {
            return Err(Rejected::AlreadyExists { path: at.path.clone() });
        }
        let Some(was) = former.get(ancestors.len() - depth) else { break (parent, name) };
        returning::make_again(change, &mut ancestors, &Successor { name, was, extended, is_in_place: true })?;
    };
    permissions::check_add(change.view(), parent, at)?;
    frozen::check_not_frozen(change.view(), parent.id)?;
    delegated_directories::check_not_delegated(change, parent.id)?;
    let below_top = ancestors.get(depth..).unwrap_or_default();
    quota::check_addition(change.view(), below_top, file.own_sums())?;
    let present: Vec<_> = below_top.iter().map(FormerDirectory::of).collect();
    returning::close_if_exposed(change, &mut file, (&former, &present), at)?;
    change.put_in_directory(&mut file, parent.id, name);
    directory_sums::update_ancestors_after_add(change, &ancestors, &file)?;
    note::created(change, note::Name { ancestors: &ancestors, name }, &file)?;
    Ok(file)
}
