//! Files and directories: a lookup table of (directory, name) to entry (GFS §4.1).
//!
//! Differs from GFS §4.1: there are no path locks, because commands are applied one by one. The leader's locks only
//! order operations that take several commands. An entry refers to its directory by an id, so moving a directory costs
//! the same whatever its size (docs/develop/decisions/0007). The depth of a moved tree is therefore not checked: entries deeper
//! than the longest path still exist, but can't be named until the tree is moved up again.

use gfs_proto::id::EntryId;
use gfs_proto::path::FilePath;
use gfs_proto::size::REPLICATION_MAX;
use gfs_proto::time::UnixMs;
use gfs_proto::volume::Group;

use crate::change::Change;
use crate::events::note;
use crate::lookup::path_permissions;
use crate::lookup::permissions;
use crate::lookup::read;
use crate::lookup::{confinement, file_versions, frozen, path_walk, volumes};
use crate::metadata::private_directories::close_if_private;
use crate::metadata::{directory_sums, extended_attributes, quota};
use crate::namespace::versions::{self, Arrival};
use crate::namespace::{delegated_directories, links, object_lock, set_attributes, trash};
use crate::schema::address::Address;
use crate::schema::attributes::{Attributes, Changes, Condition};
use crate::schema::command::KindFilter;
use crate::schema::format::{Entry, EntryKind, Place};
use crate::schema::reply::{Applied, Denial, Limit, Rejected};
use crate::schema::table::View;

/// Longest target of a symbolic link in bytes, as on Linux.
const TARGET_BYTES_MAX: usize = 4095;

/// Where a path leads: its directory, its last name, and the entry with that name.
pub(crate) struct NameSlot {
    /// The directories from the root down to `parent`.
    pub ancestors: Vec<Entry>,
    /// The directory that contains the name, or could contain it.
    pub parent: EntryId,
    pub name: String,
    /// The stored entry with this name, if there is one.
    pub entry: Option<Entry>,
}

impl NameSlot {
    /// Finds the directory, name and entry of an address. The directory must exist.
    pub(crate) fn find(change: &Change<'_>, at: &Address) -> Result<Self, Rejected> {
        let view = change.view();
        let Some((path, name)) = at.path.split() else {
            return Self::of_entry_id(view, at.start_directory());
        };
        let mut ancestors = path_walk::resolve_directory(view, at, &path, name)?;
        let parent = ancestors.last().ok_or(Rejected::Damaged {})?;
        if !parent.is_directory() {
            return Err(Rejected::NotADirectory { path });
        }
        path_permissions::check_name(view, parent, name).map_err(|denial| denial.refuse(at))?;
        let parent = parent.id;
        if ancestors.first().is_some_and(|first| first.id != EntryId::ROOT) {
            ancestors = path_walk::directories_from_root(view, parent)?;
        }
        let entry = match read::child_id(view, parent, name)? {
            Some(id) => Some(read::entry(view, id).map_err(|_| Rejected::Damaged {})?),
            None => None,
        };
        Ok(Self { ancestors, parent, name: name.to_owned(), entry })
    }

    /// Finds the directory and name of an entry that is addressed by its id alone.
    fn of_entry_id(view: &dyn View, id: EntryId) -> Result<Self, Rejected> {
        if confinement::of(view).is_some() {
            path_permissions::entry_by_id(view, id)?;
        }
        let entry = read::entry(view, id)?;
        if !entry.is_stub() {
            volumes::check_is_here(view, &entry, &Address::of_id(id))?;
        }
        path_permissions::check_main_name(view, &entry)?;
        match &entry.place {
            Place::Root {} => Err(Rejected::Root {}),
            Place::Trash { .. } | Place::Edition { .. } => Err(Rejected::NoSuchEntry { entry: id }),
            Place::In { parent, name } => {
                let parent = *parent;
                let name = name.clone();
                Ok(Self {
                    ancestors: path_walk::directories_from_root(view, parent)?,
                    parent,
                    name,
                    entry: Some(entry),
                })
            }
        }
    }

    pub(crate) fn path(&self) -> String {
        format!("{}/{}", directory_sums::path_text(&self.ancestors).trim_end_matches('/'), self.name)
    }

    pub(crate) fn as_name(&self) -> note::Name<'_> {
        note::Name { ancestors: &self.ancestors, name: &self.name }
    }

    pub(crate) fn directory(&self) -> Result<&Entry, Rejected> {
        self.ancestors.last().ok_or(Rejected::Damaged {})
    }

    /// Like `find`, but refuses the address if an entry already has its name.
    pub(crate) fn find_free(change: &Change<'_>, at: &Address) -> Result<Self, Rejected> {
        // The root has no name, but it exists.
        if at.path.is_root() {
            return Err(Rejected::AlreadyExists { path: at.path.clone() });
        }
        let slot = match Self::find(change, at) {
            // Programs make their directory, and go on if it exists.
            Err(Rejected::Denied { why: Denial::Outside {}, .. })
                if path_walk::look_up(change.view(), at).is_ok() =>
            {
                return Err(Rejected::AlreadyExists { path: at.path.clone() });
            }
            found => found?,
        };
        match slot.entry {
            Some(_) => Err(Rejected::AlreadyExists { path: at.path.clone() }),
            None => Ok(slot),
        }
    }
}

pub(crate) fn make_root(change: &mut Change<'_>) {
    let now = change.now();
    change.put_entry(&Entry {
        id: EntryId::ROOT,
        kind: EntryKind::Directory {},
        place: Place::Root {},
        created_at: now,
        modified_at: now,
        replication: 0,
        chunk_count: 0,
        more: Attributes::default(),
    });
}

pub(crate) fn mkdir(change: &mut Change<'_>, path: &FilePath, parents: bool) -> Result<Applied, Rejected> {
    make_entry(
        change,
        &Address::from(path),
        EntryKind::Directory {},
        &Changes::default(),
        MissingParents::make_if(parents),
    )
}

pub(crate) fn create_file(
    change: &mut Change<'_>,
    path: &FilePath,
    replication: u32,
) -> Result<Applied, Rejected> {
    let changes = Changes { replication: Some(replication), ..Changes::default() };
    make_entry(change, &Address::from(path), EntryKind::File {}, &changes, MissingParents::Refuse)
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum MissingParents {
    /// Like `mkdir -p`: makes the parents, and an existing directory is no error.
    Make,
    Refuse,
}

impl MissingParents {
    pub(crate) fn make_if(parents: bool) -> Self {
        if parents { Self::Make } else { Self::Refuse }
    }
}

pub(crate) fn make_entry(
    change: &mut Change<'_>,
    at: &Address,
    kind: EntryKind,
    changes: &Changes,
    parents: MissingParents,
) -> Result<Applied, Rejected> {
    check_replication(changes)?;
    check_link_target(&kind)?;
    if parents == MissingParents::Make && kind == (EntryKind::Directory {}) {
        return Ok(Applied::Entry { entry: make_directories(change, at, changes)? });
    }
    if parents == MissingParents::Make
        && let Some((path, _)) = at.path.split()
    {
        let directory = Address { base: at.base, path, follow: true };
        match make_directories(change, &directory, &changes.owner_and_group_only()) {
            // The next step says where the whole address leads.
            Ok(_) | Err(Rejected::Elsewhere { .. }) => {}
            Err(rejected) => return Err(rejected),
        }
    }
    let slot = NameSlot::find_free(change, at)?;
    quota::check_trash_time(change, &slot.ancestors, None, changes, at)?;
    let entry = insert_entry(change, &slot.ancestors, NewEntry::without_content(&slot.name, kind, changes))?;
    Ok(Applied::Entry { entry })
}

pub(crate) fn check_replication(changes: &Changes) -> Result<(), Rejected> {
    Limit::Replication {}.check_u64(changes.replication.unwrap_or(0).into(), REPLICATION_MAX.into())
}

fn check_link_target(kind: &EntryKind) -> Result<(), Rejected> {
    let EntryKind::Symlink { target } = kind else { return Ok(()) };
    if target.is_empty() || target.contains('\0') {
        return Err(Rejected::Empty {});
    }
    Limit::Target {}.check(target.len(), TARGET_BYTES_MAX)
}

/// Makes a directory and its missing parents; existing directories are no error.
fn make_directories(change: &mut Change<'_>, at: &Address, changes: &Changes) -> Result<Entry, Rejected> {
    let (mut ancestors, reached) = path_walk::resolve_existing_prefix(change.view(), at)?;
    let last = ancestors.last().ok_or(Rejected::Damaged {})?;
    if !last.is_directory() {
        return Err(Rejected::AlreadyExists { path: at.path.clone() });
    }
    if ancestors.first().is_some_and(|first| first.id != EntryId::ROOT) {
        ancestors = path_walk::directories_from_root(change.view(), last.id)?;
    }
    let mut missing = at.path.names().skip(reached).peekable();
    while let Some(name) = missing.next() {
        let directory = ancestors.last().ok_or(Rejected::Damaged {})?.id;
        // Resolving the path stopped here, so if this name exists, it is a symbolic link to a missing target.
        if read::child_id(change.view(), directory, name)?.is_some() {
            return Err(Rejected::AlreadyExists { path: at.path.clone() });
        }
        let changes = if missing.peek().is_none() { changes.clone() } else { changes.owner_and_group_only() };
        quota::check_trash_time(change, &ancestors, None, &changes, at)?;
        let new = NewEntry::without_content(name, EntryKind::Directory {}, &changes);
        let made = insert_entry(change, &ancestors, new)?;
        ancestors.push(made);
    }
    ancestors.pop().ok_or(Rejected::Damaged {})
}

/// Checks that a new file's id was reserved and never used, and increments the number of files.
fn check_and_count_reserved_id(change: &mut Change<'_>, id: EntryId) -> Result<EntryId, Rejected> {
    let is_reserved =
        id < read::counters(change.view())?.next_entry && delegated_directories::may_use_id(change, id)?;
    if !is_reserved || !matches!(read::entry(change.view(), id), Err(Rejected::NoSuchEntry { .. })) {
        return Err(Rejected::Changed { entry: id });
    }
    change.increment_file_count()?;
    Ok(id)
}

pub(crate) struct NewEntry<'a> {
    pub name: &'a str,
    pub kind: EntryKind,
    pub changes: &'a Changes,
    /// An id that a client has reserved; `None` to assign one.
    pub(crate) reserved_id: Option<EntryId>,
    /// The length, if the file is made with content. The caller then stores the file's only chunk.
    pub length: Option<u64>,
    pub arrival: Arrival,
}

impl<'a> NewEntry<'a> {
    pub(crate) fn without_content(name: &'a str, kind: EntryKind, changes: &'a Changes) -> Self {
        Self { name, kind, changes, reserved_id: None, length: None, arrival: Arrival::Made }
    }
}

/// Makes an entry in the last directory of `ancestors`, where its name must be free. Its id is new, so a late
/// request for a deleted entry of the same name can't reach the new entry (traps T17).
pub(crate) fn insert_entry(
    change: &mut Change<'_>,
    ancestors: &[Entry],
    new: NewEntry<'_>,
) -> Result<Entry, Rejected> {
    let NewEntry { name, kind, changes, reserved_id, length, arrival } = new;
    let directory = ancestors.last().ok_or(Rejected::Damaged {})?;
    permissions::check_add(change.view(), directory, name)?;
    let changes = &*permissions::initial_changes(change.view(), directory, &kind, changes, name)?;
    let parent = directory.id;
    frozen::check_not_frozen(change.view(), parent)?;
    delegated_directories::check_not_delegated(change, parent)?;
    let is_file = kind == EntryKind::File {};
    let replication = match changes.replication {
        Some(replication) if is_file && replication > 0 => replication,
        Some(_) | None if is_file => directory_sums::inherited_replication(change.view(), ancestors)?,
        Some(_) | None => 0,
    };
    let id = match reserved_id {
        Some(id) => check_and_count_reserved_id(change, id)?,
        None => change.allocate_entry_id(&kind)?,
    };
    let now = change.date();
    let place = Place::In { parent, name: name.to_owned() };
    let more = Attributes { change: change.change_counter(), length, ..Attributes::default() };
    let chunk_count = u32::from(length.is_some());
    let mut entry =
        Entry { id, kind, place, created_at: now, modified_at: now, replication, chunk_count, more };
    versions::note_arrival(change, (ancestors, name), &mut entry, arrival)?;
    object_lock::protect_if_locked(change, (ancestors, name), &mut entry, changes)?;
    if change.cluster_has_attributes() {
        entry.apply_changes(changes, now)?;
        extended_attributes::put_attributes(change, &mut entry, &changes.extended)?;
        quota::check_addition(change.view(), ancestors, entry.own_sums())?;
    }
    close_if_private(change, directory, &mut entry)?;
    change.put_in_directory(&mut entry, parent, name);
    directory_sums::update_ancestors_after_add(change, ancestors, &entry)?;
    note::created(change, note::Name { ancestors, name }, &entry)?;
    Ok(entry)
}

/// A stand-in, or the top directory of a volume. Its id is the same in all groups.
pub(crate) struct BorderDirectory {
    pub id: EntryId,
    pub(crate) stands_for: Option<Group>,
    pub attributes: Changes,
}

/// Makes a directory at the border of a volume, whatever the rights and quotas. The name must be free.
pub(crate) fn insert_border_directory(
    change: &mut Change<'_>,
    parent: EntryId,
    name: &str,
    new: &BorderDirectory,
) -> Result<(), Rejected> {
    check_replication(&new.attributes)?;
    let now = change.date();
    let mut entry = Entry {
        id: new.id,
        kind: EntryKind::Directory {},
        place: Place::Root {},
        created_at: now,
        modified_at: now,
        replication: 0,
        chunk_count: 0,
        more: Attributes {
            change: change.change_counter(),
            stands_for: new.stands_for,
            ..Attributes::default()
        },
    };
    entry.apply_changes(&new.attributes, now)?;
    extended_attributes::put_attributes(change, &mut entry, &new.attributes.extended)?;
    change.increment_directory_count()?;
    change.put_in_directory(&mut entry, parent, name);
    let ancestors = path_walk::directories_from_root(change.view(), parent)?;
    directory_sums::update_ancestors_after_add(change, &ancestors, &entry)
}

/// Moves an entry into the trash, with everything below it.
pub(crate) fn delete(change: &mut Change<'_>, path: &FilePath, recursive: bool) -> Result<Applied, Rejected> {
    let options = RemoveOptions {
        recursive,
        only: &KindFilter::Any {},
        forever: false,
        condition: Condition::default(),
    };
    let removed = remove(change, &Address::from(path), &options)?;
    if let Applied::Removed { entry, collect_at: Some(collect_at) } = removed {
        return Ok(Applied::Deleted { entry, collect_at });
    }
    Ok(if let Applied::Marked { .. } = removed { removed } else { Applied::Done {} })
}

pub(crate) struct RemoveOptions<'a> {
    pub recursive: bool,
    pub only: &'a KindFilter,
    pub forever: bool,
    pub condition: Condition,
}

/// Removes a name. If the entry has no other hard link, it moves to the trash.
pub(crate) fn remove(
    change: &mut Change<'_>,
    at: &Address,
    options: &RemoveOptions<'_>,
) -> Result<Applied, Rejected> {
    let slot = NameSlot::find(change, at)?;
    let entry = slot.entry.clone().ok_or_else(|| Rejected::NotFound { path: at.path.clone() })?;
    // Before the rights: a volume does not know those of the directory above it.
    if *options.only != (KindFilter::File {}) {
        volumes::check_is_no_volume(change.view(), slot.directory()?, &entry)?;
    }
    permissions::check_remove(change.view(), slot.directory()?, &entry, at)?;
    options.condition.check(&entry)?;
    match options.only {
        KindFilter::Directory {} if !entry.is_directory() => {
            return Err(Rejected::NotADirectory { path: at.path.clone() });
        }
        KindFilter::File {} if entry.is_directory() => {
            return Err(Rejected::IsADirectory { path: at.path.clone() });
        }
        KindFilter::Any {} | KindFilter::Directory {} | KindFilter::File {} => {}
    }
    if !options.recursive && entry.is_directory() && !file_versions::is_empty(change.view(), &entry) {
        return Err(Rejected::NotEmpty { path: at.path.clone() });
    }
    versions::check_removal(change.view(), &slot, &entry, options, at)?;
    if change.view().actor().is_some()
        && entry.is_directory()
        && !file_versions::is_empty(change.view(), &entry)
    {
        permissions::check_whole_tree(change.view(), &entry, at)?;
    }
    frozen::check_not_frozen(change.view(), slot.parent)?;
    let id = entry.id;
    if let Some(name) = slot.versioned().filter(|_| entry.is_file() && entry.more.further_names == 0) {
        unlink_and_trash_if_last(change, &slot, entry.clone(), false)?;
        let marker = versions::add_marker(change, &name, Some(&entry))?;
        note::marked(change, slot.as_name(), Some(&entry), marker)?;
        return Ok(Applied::Marked { file: Some(id), marker });
    }
    note::removed(change, slot.as_name(), &entry)?;
    let collect_at = unlink_and_trash_if_last(change, &slot, entry, options.forever)?;
    Ok(Applied::Removed { entry: id, collect_at })
}

/// Removes the name in this slot. If that was the entry's last name, moves the entry to the trash and returns until
/// when it can be restored, or keeps it as an old version.
pub(crate) fn unlink_and_trash_if_last(
    change: &mut Change<'_>,
    slot: &NameSlot,
    mut entry: Entry,
    forever: bool,
) -> Result<Option<UnixMs>, Rejected> {
    if entry.is_directory() {
        check_name_may_end(change.view(), slot, &entry)?;
        object_lock::check_tree_removal(change, &entry, &slot.name)?;
        delegated_directories::check_not_delegated(change, entry.id)?;
    }
    change.raise_epoch_if_directory(&entry);
    directory_sums::update_ancestors_after_removal(change, &slot.ancestors, &entry)?;
    if entry.more.further_names == 0 {
        return match slot.versioned().filter(|name| versions::becomes_old(name, &entry)) {
            Some(name) => versions::keep(change, &name, entry).map(|()| None),
            None => trash::move_to_trash(change, entry, slot, forever).map(Some),
        };
    }
    if !forever {
        trash::note_removed_link(change, &entry, slot)?;
    }
    links::remove_one_name(change, &mut entry, slot.parent, &slot.name)?;
    entry.mark_attributes_changed(change.date(), change.change_counter());
    change.put_entry(&entry);
    Ok(None)
}

/// Guard volume_moved: clients go straight to a volume by its path, so no name on that path may change.
fn check_name_may_end(view: &dyn View, slot: &NameSlot, entry: &Entry) -> Result<(), Rejected> {
    volumes::check_is_no_volume(view, slot.directory()?, entry)?;
    volumes::check_has_no_volume_below(view, entry)
}

/// Moves an entry to another directory or name, with everything below it.
pub(crate) fn rename(
    change: &mut Change<'_>,
    source: &FilePath,
    target: &FilePath,
    replace: bool,
) -> Result<Applied, Rejected> {
    let source = &Address::from(source);
    let target = &Address::from(target);
    let moved = move_entry(change, source, target, replace, Condition::default())?;
    if moved.slot.versioned().is_some() {
        return set_attributes::finish_move(change, moved, None, &Changes::default());
    }
    if let Some(from) = &moved.from {
        note::moved(change, from.as_name(), moved.slot.as_name(), &moved.entry)?;
    }
    match moved.replaced {
        Some((entry, Some(collect_at))) => Ok(Applied::Deleted { entry, collect_at }),
        Some((_, None)) | None => Ok(Applied::Done {}),
    }
}

pub(crate) struct MovedEntry {
    /// The old place; `None` if nothing had to move.
    pub from: Option<NameSlot>,
    /// The new place. `slot.entry` is the entry that had this name before.
    pub(crate) slot: NameSlot,
    pub entry: Entry,
    /// The replaced entry, and until when it can be restored (`None` if it has other names).
    pub replaced: Option<(EntryId, Option<UnixMs>)>,
}

/// Moves an entry. `condition` applies to the entry that is replaced.
pub(crate) fn move_entry(
    change: &mut Change<'_>,
    source: &Address,
    target: &Address,
    replace: bool,
    condition: Condition,
) -> Result<MovedEntry, Rejected> {
    let from = NameSlot::find(change, source)?;
    let mut entry = from.entry.clone().ok_or_else(|| Rejected::NotFound { path: source.path.clone() })?;
    check_name_may_end(change.view(), &from, &entry)?;
    let to = NameSlot::find(change, target)?;
    // A directory moved below itself would be cut off from the root (traps T45).
    if to.ancestors.iter().any(|above| above.id == entry.id) {
        return Err(Rejected::IntoItself { source: source.path.clone(), target: target.path.clone() });
    }
    check_rights_to_move(change.view(), &from, &to, source, target)?;
    let arrival = object_lock::check_move(change, &from, &entry, source)?;
    match &to.entry {
        Some(old) => condition.check(old)?,
        None if condition.is_empty() => {}
        None => return Err(Rejected::NotFound { path: target.path.clone() }),
    }
    // The target is the same name, or another name of the same file: nothing has to move.
    if to.entry.as_ref().is_some_and(|old| old.id == entry.id) {
        return Ok(MovedEntry { from: None, slot: to, entry, replaced: None });
    }
    frozen::check_not_frozen(change.view(), from.parent)?;
    frozen::check_not_frozen(change.view(), to.parent)?;
    delegated_directories::check_not_delegated(change, to.parent)?;
    quota::check_move(change, &from.ancestors, &to.ancestors, &entry)?;
    let replaced = match to.entry.clone() {
        Some(_) if !replace => return Err(Rejected::AlreadyExists { path: target.path.clone() }),
        Some(old) => Some((old.id, remove_replaced_entry(change, &to, old, &entry, &target.path)?)),
        None => None,
    };
    if change.cluster_has_attributes() {
        entry.mark_attributes_changed(change.date(), change.change_counter());
    }
    change.raise_epoch_if_directory(&entry);
    versions::note_new_path(change, &mut entry, from.to_earlier_path(change), to.versioned().is_some());
    versions::note_arrival(change, (&to.ancestors, &to.name), &mut entry, arrival)?;
    if from.parent != to.parent {
        close_if_private(change, to.directory()?, &mut entry)?;
    }
    links::move_name(change, &mut entry, &from, &to);
    directory_sums::update_ancestors_after_move(change, &from.ancestors, &to.ancestors, &entry)?;
    Ok(MovedEntry { from: Some(from), slot: to, entry, replaced })
}

/// Checks the rights for a move, even if source and target are the same file. The leader ends the file's leases
/// before any move that passes this check, and a user without rights must not be able to cause that.
fn check_rights_to_move(
    view: &dyn View,
    from: &NameSlot,
    to: &NameSlot,
    source: &Address,
    target: &Address,
) -> Result<(), Rejected> {
    let entry = from.entry.as_ref().ok_or(Rejected::Damaged {})?;
    permissions::check_remove(view, from.directory()?, entry, source)?;
    match &to.entry {
        Some(old) => permissions::check_remove(view, to.directory()?, old, target)?,
        None => permissions::check_add(view, to.directory()?, target)?,
    }
    if from.parent == to.parent { Ok(()) } else { permissions::check_new_parent(view, entry, source) }
}

/// Frees the target name of a move. Files can't replace directories, and directories can only replace empty
/// directories.
fn remove_replaced_entry(
    change: &mut Change<'_>,
    slot: &NameSlot,
    old: Entry,
    new: &Entry,
    path: &FilePath,
) -> Result<Option<UnixMs>, Rejected> {
    match (old.is_directory(), new.is_directory()) {
        (false, true) => return Err(Rejected::NotADirectory { path: path.clone() }),
        (true, false) => return Err(Rejected::IsADirectory { path: path.clone() }),
        (true, true) if !file_versions::is_empty(change.view(), &old) => {
            return Err(Rejected::NotEmpty { path: path.clone() });
        }
        (false, false) | (true, true) => {}
    }
    unlink_and_trash_if_last(change, slot, old, false)
}
