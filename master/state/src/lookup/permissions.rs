//! What an actor may do with an entry that it has reached: the rules of Linux, with the differences in
//! docs/reference/permission-rules.md. Without an actor, every check passes.

use std::borrow::Cow;
use std::fmt::Display;

use gfs_proto::id::EntryId;

use crate::lookup::{confinement, path_permissions, read};
use crate::schema::actor::{
    Actor, GROUP_EXECUTES, READ, SEARCH, SET_GID, SET_UID, STICKY, WRITE, without_set_id_bits,
};
use crate::schema::attributes::{Changes, MODE_MASK};
use crate::schema::command::Command;
use crate::schema::format::{Entry, EntryKind};
use crate::schema::reply::{Denial, Rejected};
use crate::schema::table::View;

/// Prefixes of the extended attributes that belong to root.
const ROOT_PREFIXES: [&str; 3] = ["trusted.", "security.", "system."];
/// The extended attribute with the secret and rights of an S3 key. No actor can read or set it on any file.
const KEY_RECORD: &str = "trusted.gfs.key";
/// Prefix of the extended attributes of S3 objects. Gateways set them while acting for users, so they follow the
/// rules for `user.` attributes, not those for `trusted.`.
const OBJECT_PREFIX: &str = "trusted.gfs.s3";

/// Refuses with `denial` if there is an actor for which `is_allowed` is false.
pub(crate) fn require(
    view: &dyn View,
    what: impl Display,
    denial: Denial,
    is_allowed: impl FnOnce(&Actor) -> bool,
) -> Result<(), Rejected> {
    if view.actor().is_none_or(is_allowed) { Ok(()) } else { Err(denial.refuse(what)) }
}

/// Lets actors run only the commands listed here, which check rights themselves. A new command is refused for
/// actors until it is added.
pub(crate) fn check_command(view: &dyn View, command: &Command) -> Result<(), Rejected> {
    require(view, "this command", Denial::Reserved {}, |_| {
        matches!(
            command,
            Command::Mkdir { .. }
                | Command::Create { .. }
                | Command::Delete { .. }
                | Command::Rename { .. }
                | Command::Undelete { .. }
                | Command::PutBack { .. }
                | Command::Expedite { .. }
                | Command::AddChunk { .. }
                | Command::Snapshot { .. }
                | Command::CopyFile { .. }
                | Command::BeginSnapshot { .. }
                | Command::BuildSnapshot { .. }
                | Command::Make { .. }
                | Command::Link { .. }
                | Command::Remove { .. }
                | Command::Move { .. }
                | Command::MoveIf { .. }
                | Command::Change { .. }
                | Command::ChangeAll { .. }
                | Command::SetExtended { .. }
                | Command::Truncate { .. }
                | Command::TruncateFrozen { .. }
                | Command::AppendAcross { .. }
                | Command::Hold { .. }
                | Command::Release { .. }
                | Command::Publish { .. }
                | Command::PublishInto { .. }
                | Command::PublishAll { .. }
                | Command::Add { .. }
                | Command::Claim { .. }
                | Command::Unclaim { .. }
                | Command::Lock { .. }
                | Command::Unlock { .. }
                | Command::SetVersions { .. }
                | Command::MarkDeleted { .. }
                | Command::RemoveVersion { .. }
                | Command::RestoreVersion { .. }
                | Command::Retain { .. }
                // Clients can't send this command: the leader builds it after checking their right to write.
                | Command::NoteWrites { .. }
        )
    })
}

// The content of files.

/// What a caller wants to do with the content of a file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DataUse {
    Read,
    Write,
    /// To keep the file usable after its deletion. Needs read or write permission.
    Hold,
}

/// Whether the actor may use the content of a file that it has reached. The owner always may: programs create a
/// read-only file and then write it through the open descriptor, and the masters don't know about descriptors.
pub fn check_data(view: &dyn View, file: &Entry, wanted: DataUse) -> Result<(), Rejected> {
    if wanted == DataUse::Write {
        file.check_is_mutable()?;
    }
    let Some(actor) = view.actor().filter(|actor| !actor.owns(file)) else { return Ok(()) };
    let denial = match wanted {
        DataUse::Read if !actor.may(file, READ) => Denial::Read {},
        DataUse::Hold if !actor.may(file, READ) && !actor.may(file, WRITE) => Denial::Read {},
        DataUse::Write if !actor.may(file, WRITE) => Denial::Write {},
        // Chunkservers handle writes and can't clear the set-uid and set-gid bits, so the writer must clear them first.
        DataUse::Write if without_set_id_bits(file.mode()) != file.mode() => Denial::SetId {},
        DataUse::Read | DataUse::Write | DataUse::Hold => return Ok(()),
    };
    Err(denial.refuse(file.id))
}

/// A file by its id, if the actor can reach it and may use its content.
pub fn file_for(view: &dyn View, id: EntryId, wanted: DataUse) -> Result<Entry, Rejected> {
    let file = path_permissions::entry_by_id(view, id)?;
    if !file.is_file() {
        return Err(Rejected::NotAFile { entry: id });
    }
    check_data(view, &file, wanted)?;
    // `file` may carry the name of another hard link. Commands write the result back, so return the stored row.
    if view.actor().is_some() && file.more.further_names > 0 { read::entry(view, id) } else { Ok(file) }
}

/// Like [`file_for`], but reads nothing if there is no actor.
pub fn check_file(view: &dyn View, id: EntryId, wanted: DataUse) -> Result<(), Rejected> {
    if view.actor().is_some() { file_for(view, id, wanted).map(drop) } else { Ok(()) }
}

// Names.

pub fn check_list(view: &dyn View, directory: &Entry, what: impl Display) -> Result<(), Rejected> {
    require(view, what, Denial::List {}, |actor| actor.may(directory, READ | SEARCH))
}

pub(crate) fn check_add(view: &dyn View, directory: &Entry, what: impl Display) -> Result<(), Rejected> {
    require(view, what, Denial::ChangeNames {}, |actor| actor.may(directory, WRITE | SEARCH))
}

/// Whether the actor may take a name away from an entry: remove it, move it, or give it to another entry.
pub(crate) fn check_remove(
    view: &dyn View,
    directory: &Entry,
    entry: &Entry,
    what: impl Display,
) -> Result<(), Rejected> {
    check_add(view, directory, &what)?;
    require(view, what, Denial::Sticky {}, |actor| {
        directory.mode() & STICKY == 0 || actor.owns(entry) || actor.owns(directory)
    })
}

/// To move a directory to another parent, the actor needs write permission on the moved directory, as on Linux.
pub(crate) fn check_new_parent(view: &dyn View, moved: &Entry, what: impl Display) -> Result<(), Rejected> {
    require(view, what, Denial::Write {}, |actor| !moved.is_directory() || actor.may(moved, WRITE))
}

/// One command can't check all entries of a tree, so only the owner of its top directory may remove or copy the tree.
pub(crate) fn check_whole_tree(view: &dyn View, top: &Entry, what: impl Display) -> Result<(), Rejected> {
    require(view, what, Denial::Tree {}, |actor| actor.owns(top))
}

/// Whether the actor may make a hard link to an entry, by the rule of Linux's `fs.protected_hardlinks`.
pub(crate) fn check_hard_link(view: &dyn View, entry: &Entry, what: impl Display) -> Result<(), Rejected> {
    let is_plain = entry.is_file() && without_set_id_bits(entry.mode()) == entry.mode();
    require(view, what, Denial::HardLink {}, |actor| {
        actor.owns(entry) || (is_plain && actor.may(entry, READ | WRITE))
    })
}

// Snapshots.

pub(crate) fn check_copy(view: &dyn View, source: &Entry, what: impl Display) -> Result<(), Rejected> {
    if source.is_file() {
        require(view, what, Denial::Read {}, |actor| actor.owns(source) || actor.may(source, READ))
    } else {
        check_whole_tree(view, source, what)
    }
}

/// Takes the set-uid and set-gid bits from a program that an actor has copied.
pub(crate) fn restrict_copy(view: &dyn View, copy: &mut Entry) {
    if view.actor().is_some_and(|actor| !actor.has_root()) && !copy.is_directory() {
        copy.more.mode = copy.more.mode.map(|mode| mode & !(SET_UID | SET_GID));
    }
}

/// Makes the copy of another user's file belong to the actor, like a new file in `directory`.
pub(crate) fn adopt_copy(view: &dyn View, directory: &Entry, copy: &mut Entry) {
    if let Some(actor) = view.actor().filter(|actor| !actor.owns(copy)) {
        copy.more.owner = Some(actor.default_owner());
        copy.more.group = Some(inherited_group(directory).unwrap_or(actor.default_group()));
    }
}

// Attributes.

fn inherited_group(directory: &Entry) -> Option<u32> {
    (directory.mode() & SET_GID != 0).then(|| directory.group_or_root())
}

/// The attributes of a new entry in `directory`. If the actor may not set the wanted owner or group, the entry
/// gets the default one instead.
pub(crate) fn initial_changes<'a>(
    view: &dyn View,
    directory: &Entry,
    kind: &EntryKind,
    changes: &'a Changes,
    what: impl Display,
) -> Result<Cow<'a, Changes>, Rejected> {
    let Some(actor) = view.actor() else { return Ok(Cow::Borrowed(changes)) };
    check_not_reserved(view, changes, &what)?;
    if actor.has_root() {
        return Ok(Cow::Borrowed(changes));
    }
    if matches!(kind, EntryKind::CharacterDevice { .. } | EntryKind::BlockDevice { .. }) {
        return Err(Denial::Reserved {}.refuse(what));
    }
    let inherited = inherited_group(directory);
    let group = inherited.unwrap_or(actor.default_group());
    let is_directory = *kind == EntryKind::Directory {};
    let mut changes = with_allowed_ids(actor, changes, OwnerAndGroup { owner: actor.default_owner(), group });
    if is_directory && inherited.is_some() {
        changes.mode = Some(changes.mode.unwrap_or(0o755) | SET_GID);
    } else if !changes.group.is_some_and(|group| actor.is_in_group(group)) {
        changes.mode =
            changes.mode.map(|mode| if mode & GROUP_EXECUTES == 0 { mode } else { mode & !SET_GID });
    }
    Ok(Cow::Owned(changes))
}

/// The attributes that a move sets on a file that was uploaded under a temporary name. As for a new entry, an
/// owner or group that the actor may not set is ignored, so that a user can replace another user's file.
pub(crate) fn changes_of_move<'a>(
    view: &dyn View,
    entry: &Entry,
    changes: &'a Changes,
    what: impl Display,
) -> Result<Cow<'a, Changes>, Rejected> {
    let Some(actor) = view.actor().filter(|_| *changes != Changes::default()) else {
        return Ok(Cow::Borrowed(changes));
    };
    require(view, &what, Denial::Owner {}, |actor| actor.owns(entry))?;
    check_not_reserved(view, changes, what)?;
    let present = OwnerAndGroup { owner: entry.owner_or_root(), group: entry.group_or_root() };
    let mut allowed = with_allowed_ids(actor, changes, present);
    (allowed.owner, allowed.group) = (changes.owner.and(allowed.owner), changes.group.and(allowed.group));
    allowed.mode = mode_after(actor, entry, &allowed);
    Ok(Cow::Owned(allowed))
}

#[derive(Clone, Copy)]
struct OwnerAndGroup {
    owner: u32,
    group: u32,
}

/// Sets the owner and the group: the wanted ones if the actor may set them, else those of `fallback`. If the
/// wanted owner or group is replaced, its set-uid or set-gid bit is dropped.
fn with_allowed_ids(actor: &Actor, changes: &Changes, fallback: OwnerAndGroup) -> Changes {
    let owner = changes.owner.filter(|owner| actor.is_user(*owner)).unwrap_or(fallback.owner);
    let group = changes.group.filter(|group| actor.is_in_group(*group)).unwrap_or(fallback.group);
    let bit_if_replaced = |wanted: Option<u32>, id, bit| if wanted.unwrap_or(id) == id { 0 } else { bit };
    let dropped =
        bit_if_replaced(changes.owner, owner, SET_UID) | bit_if_replaced(changes.group, group, SET_GID);
    let mode = changes.mode.map(|mode| mode & !dropped);
    Changes { owner: Some(owner), group: Some(group), mode, ..changes.clone() }
}

/// Checks a change of an entry's attributes. Returns the change, with the mode adjusted as Linux would adjust it.
pub(crate) fn allowed_changes<'a>(
    view: &dyn View,
    entry: &Entry,
    changes: &'a Changes,
    what: impl Display,
) -> Result<Cow<'a, Changes>, Rejected> {
    let Some(actor) = view.actor() else { return Ok(Cow::Borrowed(changes)) };
    check_not_reserved(view, changes, &what)?;
    if changes.trash_ms.is_some() && confinement::is_top(view, entry.id) {
        return Err(Denial::Reserved {}.refuse(what));
    }
    for (name, _) in &changes.extended {
        check_set_extended(view, entry, name, &what)?;
    }
    if !actor.owns(entry) {
        return check_changes_of_writer(actor, entry, changes)
            .map(|()| Cow::Borrowed(changes))
            .map_err(|denial| denial.refuse(what));
    }
    let is_owner_allowed = changes.owner.is_none_or(|owner| actor.is_user(owner));
    let is_group_allowed =
        changes.group.is_none_or(|group| group == entry.group_or_root() || actor.is_in_group(group));
    if !is_owner_allowed || !is_group_allowed {
        return Err(Denial::GiveAway {}.refuse(what));
    }
    Ok(Cow::Owned(Changes { mode: mode_after(actor, entry, changes), ..changes.clone() }))
}

/// A writer that is not the owner may set the times to now, set extended attributes, and remove the set-uid and
/// set-gid bits of a file.
fn check_changes_of_writer(actor: &Actor, entry: &Entry, changes: &Changes) -> Result<(), Denial> {
    let may_write = actor.may(entry, WRITE);
    let plain = without_set_id_bits(entry.mode());
    let may_clear = may_write && entry.is_file() && plain != entry.mode();
    let allowed = Changes {
        mode: changes.mode.filter(|mode| may_clear && mode & MODE_MASK == plain),
        modified_now: changes.modified_now,
        accessed_now: changes.accessed_now,
        extended: changes.extended.clone(),
        ..Changes::default()
    };
    if *changes != allowed {
        return Err(Denial::Owner {});
    }
    if may_write { Ok(()) } else { Err(Denial::Write {}) }
}

/// The mode to store when an entry's owner applies `changes`; `None` leaves the mode as it is.
fn mode_after(actor: &Actor, entry: &Entry, changes: &Changes) -> Option<u32> {
    if actor.has_root() {
        return changes.mode;
    }
    let unless_member = |mode: u32, group| if actor.is_in_group(group) { mode } else { mode & !SET_GID };
    if let Some(mode) = changes.mode {
        return Some(unless_member(mode, changes.group.unwrap_or(entry.group_or_root())));
    }
    let is_chown = changes.owner.or(changes.group).is_some() && !entry.is_directory();
    let cleared = unless_member(without_set_id_bits(entry.mode()), entry.group_or_root());
    (is_chown && cleared != entry.mode()).then_some(cleared)
}

/// Refuses an actor's change that sets a quota, or an extended attribute that is reserved for administrators.
fn check_not_reserved(view: &dyn View, changes: &Changes, what: impl Display) -> Result<(), Rejected> {
    require(view, what, Denial::Reserved {}, |actor| {
        changes.entries_max.or(changes.bytes_max).is_none()
            && changes.extended.iter().all(|(name, _)| !is_reserved_attribute(actor, name))
    })
}

// Extended attributes.

fn is_reserved_attribute(actor: &Actor, name: &str) -> bool {
    let is_of_root = ROOT_PREFIXES.iter().any(|prefix| name.starts_with(prefix));
    name.starts_with(KEY_RECORD) || (is_of_root && !actor.has_root() && !name.starts_with(OBJECT_PREFIX))
}

/// Whether the actor may know that an extended attribute with this name exists.
pub fn is_attribute_visible(view: &dyn View, name: &str) -> bool {
    view.actor().is_none_or(|actor| !is_reserved_attribute(actor, name))
}

pub fn check_read_extended(view: &dyn View, entry: &Entry, what: impl Display) -> Result<(), Rejected> {
    require(view, what, Denial::Read {}, |actor| actor.may(entry, READ))
}

pub(crate) fn check_set_extended(
    view: &dyn View,
    entry: &Entry,
    name: &str,
    what: impl Display,
) -> Result<(), Rejected> {
    require(view, &what, Denial::Reserved {}, |actor| {
        // The mode of a link or special file doesn't say who may set its attributes, so only root may.
        !is_reserved_attribute(actor, name) && (entry.is_file() || entry.is_directory() || actor.has_root())
    })?;
    // Administrators keep notes about the directory of a token there.
    if name.starts_with("trusted.") && confinement::is_top(view, entry.id) {
        return Err(Denial::Reserved {}.refuse(what));
    }
    let is_sticky = entry.is_directory() && entry.mode() & STICKY != 0;
    require(view, &what, Denial::Owner {}, |actor| !is_sticky || actor.owns(entry))?;
    require(view, what, Denial::Write {}, |actor| actor.may(entry, WRITE))
}
