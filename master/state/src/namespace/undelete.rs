//! Brings deleted entries back from the trash: under a name, as a hard link, or as an old version. Clients decide which
//! entries belong to a removal (`client/src/fs/undelete/`).

use gfs_proto::id::{ClientId, EntryId};
use gfs_proto::path::FilePath;
use gfs_proto::versions::{VersionId, VersionRule};

use crate::change::Change;
use crate::events::note;
use crate::lookup::file_versions::{self, VersionPath};
use crate::lookup::{frozen, path_walk, permissions, read};
use crate::metadata::private_directories::close_if_private;
use crate::metadata::{directory_sums, quota};
use crate::namespace::entries::NameSlot;
use crate::namespace::returning::{self, Successor};
use crate::namespace::versions::{self, Arrival};
use crate::namespace::{delegated_directories, links, trash};
use crate::schema::address::Address;
use crate::schema::attributes::{FormerDirectory, Sums};
use crate::schema::command::{RESTORED_LINK_EVENTS_LEVEL, UNDO_LEVEL};
use crate::schema::file_versions::{Edition, EditionKey, refusal};
use crate::schema::format::{Entry, Place, TrashRecord};
use crate::schema::reply::{Applied, Rejected};
use crate::schema::table::Table;

pub(crate) fn begin_removal(
    change: &mut Change<'_>,
    directory: EntryId,
    client: ClientId,
) -> Result<Applied, Rejected> {
    let mut directory =
        frozen::read_changeable_entry(change.view(), &read::entry(change.view(), directory)?)?;
    if directory.is_directory() {
        directory.more.removal = Some((client, change.change_counter()));
        change.put_entry(&directory);
    }
    Ok(Applied::Done {})
}

/// An expired entry may be half collected, so it can't be restored.
fn find_restorable(change: &Change<'_>, id: EntryId) -> Result<(Entry, TrashRecord), Rejected> {
    let (entry, trashed) = trash::find_deleted(change, id)?;
    if trashed.collect_at <= change.now() {
        Err(Rejected::NotInTrash { entry: id })
    } else {
        Ok((entry, trashed))
    }
}

/// Restores an entry into a directory that exists.
pub(crate) fn undelete(change: &mut Change<'_>, id: EntryId, target: &FilePath) -> Result<Applied, Rejected> {
    let (mut entry, _) = find_restorable(change, id)?;
    let slot = NameSlot::find_free(change, &Address::from(target))?;
    permissions::check_add(change.view(), slot.directory()?, target)?;
    frozen::check_not_frozen(change.view(), slot.parent)?;
    delegated_directories::check_not_delegated(change, slot.parent)?;
    let former = returning::last_rights(change.view(), &entry.more.deleted_from)?;
    if let Some(file) = entry.more.link_to {
        trash::remove_for_good(change, &entry)?;
        entry = linked_file(change, file, target)?;
    }
    let mode_before = entry.mode();
    if change.level() >= UNDO_LEVEL {
        let present: Vec<_> = slot.ancestors.iter().map(FormerDirectory::of).collect();
        returning::close_if_exposed(change, &mut entry, (&former, &present), target)?;
    }
    if matches!(entry.place, Place::In { .. }) {
        // The file's other names have the new mode, too.
        if entry.mode() != mode_before && change.level() >= RESTORED_LINK_EVENTS_LEVEL {
            note::attributes_changed(change, &entry, std::iter::empty())?;
        }
        return links::add_name(change, entry, &slot);
    }
    if entry.more.former_version.is_none() {
        versions::note_new_path(change, &mut entry, None, slot.versioned().is_some());
    }
    if entry.more.deleted_from.last().is_none_or(|former| former.id != slot.parent) {
        close_if_private(change, slot.directory()?, &mut entry)?;
    }
    quota::uncount_deleted(change, &entry)?;
    entry.more.forget_deletion();
    quota::check_move(change, &[], &slot.ancestors, &entry)?;
    change.detach_entry(&entry);
    if change.cluster_has_attributes() {
        entry.mark_attributes_changed(change.date(), change.change_counter());
    }
    versions::note_arrival(change, (&slot.ancestors, &slot.name), &mut entry, Arrival::Brought)?;
    change.put_in_directory(&mut entry, slot.parent, &slot.name);
    directory_sums::update_ancestors_after_add(change, &slot.ancestors, &entry)?;
    note::created(change, slot.as_name(), &entry)?;
    Ok(Applied::Entry { entry })
}

/// The file of a removed hard link. If that has lost its last name since, it leaves a record of this name in the trash.
fn linked_file(change: &mut Change<'_>, id: EntryId, target: &FilePath) -> Result<Entry, Rejected> {
    let file = read::entry(change.view(), id)?;
    permissions::check_hard_link(change.view(), &file, target)?;
    match file.place {
        Place::In { .. } => {}
        Place::Trash { .. } => {
            let (_, trashed) =
                find_restorable(change, id).map_err(|_| Rejected::NoSuchEntry { entry: id })?;
            let mut record = trash::link_record(change, &file)?;
            record.more.deleted_from.clone_from(&file.more.deleted_from);
            (record.more.deleted_in, record.more.deleted_by) = (file.more.deleted_in, file.more.deleted_by);
            let trashed = TrashRecord { entry: record.id, ..trashed };
            change.put_in_trash(&mut record, &trashed);
            quota::recount_deleted(change, &record)?;
        }
        Place::Root {} => return Err(Rejected::NoSuchEntry { entry: id }),
        // Taking it from there would leave a hole in the history of that path.
        Place::Edition { .. } => {
            return Err(refusal(VersionRule::LinkToOldVersion, format_args!("{target} ({id})")));
        }
    }
    Ok(file)
}

/// Like [`undelete`], but first makes the missing directories like those that the entry was in.
pub(crate) fn with_directories(
    change: &mut Change<'_>,
    id: EntryId,
    target: &FilePath,
) -> Result<Applied, Rejected> {
    let (entry, trashed) = find_restorable(change, id)?;
    let (directory, _) = target.split().ok_or_else(|| Rejected::AlreadyExists { path: target.clone() })?;
    let (mut ancestors, reached) =
        match path_walk::resolve_existing_prefix(change.view(), &Address::from(&directory)) {
            // `undelete` says where the whole path leads.
            Err(Rejected::Elsewhere { .. }) => return undelete(change, id, target),
            found => found?,
        };
    let former = returning::last_rights(change.view(), &entry.more.deleted_from)?;
    let missing: Vec<&str> = directory.names().skip(reached).collect();
    let existing = directory_sums::path_text(&ancestors);
    let rest = target.names().skip(reached).collect::<Vec<_>>().join("/");
    let is_in_place = trashed.path == format!("{}/{rest}", existing.trim_end_matches('/'));
    for (name, height) in missing.iter().zip((1..=missing.len()).rev()) {
        let parent = ancestors.last().ok_or(Rejected::Damaged {})?;
        if !parent.is_directory() || read::child_id(change.view(), parent.id, name)?.is_some() {
            return Err(Rejected::NotADirectory { path: directory.clone() });
        }
        // An entry that was deleted before cluster version 9 knows no directories.
        let like_parent = FormerDirectory::of(parent);
        let was = former.len().checked_sub(height).and_then(|at| former.get(at)).unwrap_or(&like_parent);
        returning::make_again(change, &mut ancestors, &Successor { name, was, extended: &[], is_in_place })?;
    }
    undelete(change, id, target)
}

/// Gives a removed version its place among the old versions again. If no file has the name, the key counts as deleted.
pub(crate) fn as_old_version(
    change: &mut Change<'_>,
    id: EntryId,
    target: &FilePath,
) -> Result<Applied, Rejected> {
    let (mut file, _) = find_restorable(change, id)?;
    let at = &Address::from(target);
    let path = VersionPath::find(change.view(), at)?;
    let name = path.require_name(at)?;
    let was = file.more.former_version.ok_or_else(|| refusal(VersionRule::NoSuchVersion, at))?;
    permissions::check_add(change.view(), path.ancestors.last().ok_or(Rejected::Damaged {})?, at)?;
    versions::check_arrival(change, (&path.ancestors, &path.rest), &file, Arrival::Brought)?;
    let place = EditionKey { top: name.top.id, key: name.key.clone(), order: was.order };
    if change.view().get(Table::Entry, &place.row_key()).is_some() {
        return Err(Rejected::AlreadyExists { path: target.clone() });
    }

    let former = returning::last_rights(change.view(), &file.more.deleted_from)?;
    let gone = former.len().checked_sub(path.rest.matches('/').count()).and_then(|at| former.get(at..));
    let gone = gone.ok_or_else(|| Rejected::NotFound { path: target.clone() })?;
    let present: Vec<_> =
        path.ancestors.iter().map(FormerDirectory::of).chain(gone.iter().cloned()).collect();
    returning::close_if_exposed(change, &mut file, (&former, &present), target)?;
    quota::uncount_deleted(change, &file)?;
    quota::check_addition(change.view(), &path.ancestors, Sums::of_file_version(Some(&file)))?;
    change.detach_entry(&file);
    file.more.forget_deletion();

    let has_null = file_versions::by_id(change.view(), place.top, &place.key, VersionId::Null)?.is_some()
        || path.current().is_some_and(|current| !current.more.has_version_id);
    file.more.has_version_id = !was.is_null || has_null;
    let file_version = Edition {
        file: Some(id),
        is_null: !file.more.has_version_id,
        made_at: was.old_since,
        old_since: Some(was.old_since),
        directories: present.into_iter().skip(name.down_to_top.len()).collect(),
        is_private: false,
    };
    let newest = file_versions::newest(change.view(), &name, 1)?.pop();
    let is_newest = newest.is_none_or(|(newest, _)| newest.order < place.order);
    if is_newest {
        versions::outdate_marker(change, &name)?;
    }
    versions::put_file_version(change, &name, (&place, &file_version), Some(&file))?;
    file.place = Place::Edition { at: place };
    change.put_entry(&file);
    if is_newest && path.current().is_none() {
        versions::add_marker(change, &name, None)?;
    }
    Ok(Applied::Entry { entry: file })
}
