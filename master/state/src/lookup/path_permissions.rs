//! Which entries an actor can reach. For a path, each directory is checked from the top down. For an entry id, the
//! directories above the entry are checked, so that a guessed id can't bypass a private directory.

use gfs_proto::access::Confinement;
use gfs_proto::id::EntryId;

use crate::lookup::{confinement, file_versions, holders, read};
use crate::schema::actor::{Actor, SEARCH, STICKY};
use crate::schema::command::USER_TRASH_LEVEL;
use crate::schema::file_versions::EditionKey;
use crate::schema::format::{self, Entry, Place, TrashRecord, system};
use crate::schema::reply::{Denial, Rejected};
use crate::schema::table::{Table, View};

/// The directory in the root that only administrators and gateways can use, whatever its mode.
const RESERVED: &str = ".gfs";
/// How many hard links of a file are tried to find one that the actor can reach. Each try walks up to the root.
const NAMES_TRIED: usize = 8;
/// The mode bits of a directory like `/tmp`: sticky, and writable by others.
const SHARED_DIRECTORY: u32 = STICKY | 0o002;

/// A number that rises when the mode, owner, group or place of any directory changes.
fn directory_epoch(view: &dyn View) -> Result<u64, Rejected> {
    Ok(read::row(view, Table::System, &system::DIRECTORY_EPOCH)?.unwrap_or_default())
}

/// Whether actors can neither see nor use this name in a directory.
pub fn is_reserved(directory: EntryId, name: &str) -> bool {
    directory == EntryId::ROOT && name == RESERVED
}

/// Whether the actor may look up a name in a directory that it has reached.
pub fn check_name(view: &dyn View, directory: &Entry, name: &str) -> Result<(), Denial> {
    match view.actor() {
        Some(actor) if !actor.may(directory, SEARCH) => Err(Denial::Search {}),
        Some(_) if is_reserved(directory.id, name) => Err(Denial::Reserved {}),
        Some(_) | None => Ok(()),
    }
}

/// Refuses to follow another user's symbolic link in a directory like `/tmp`, unless that user owns the directory.
pub(crate) fn check_link(view: &dyn View, directory: &Entry, link: &Entry) -> Result<(), Denial> {
    let is_foreign = |actor: &Actor| !actor.owns(link) && link.owner_or_root() != directory.owner_or_root();
    let is_shared = directory.mode() & SHARED_DIRECTORY == SHARED_DIRECTORY;
    if is_shared && view.actor().is_some_and(is_foreign) { Err(Denial::ForeignLink {}) } else { Ok(()) }
}

/// Looks up an entry by its id, if the actor can reach it. A file with several names is returned under a name that the
/// actor can reach.
pub fn entry_by_id(view: &dyn View, id: EntryId) -> Result<Entry, Rejected> {
    let entry = file_versions::with_limited_mode(view, read::entry(view, id)?)?;
    let Some(actor) = view.actor() else { return Ok(entry) };
    let mut best = match &entry.place {
        Place::Root {} if actor.confinement.is_some() => Reach::Outside,
        Place::Root {} => Reach::Open,
        Place::In { .. } if confinement::is_top(view, id) => reach_of_top(view)?,
        Place::Trash { .. } => reach_of_deleted(view, &entry)?,
        Place::In { parent, name } => reach_of_name(view, actor, *parent, name)?,
        Place::Edition { at } => reach_of_file_version(view, actor, at)?,
    };
    if best == Reach::Open {
        return Ok(entry);
    }
    for (parent, name) in read::names_of(view, &entry)?.into_iter().take(NAMES_TRIED).skip(1) {
        best = best.min(reach_of_name(view, actor, parent, &name)?);
        if best == Reach::Open {
            return Ok(entry.with_name_if_hard_linked(parent, &name));
        }
    }
    // A user may keep using a deleted file that it holds open, even if the file belongs to another user.
    if best == Reach::Deleted && entry.more.held && holders::is_held_by(view, id, actor)? {
        return Ok(entry);
    }
    best.check(id).map(|()| entry)
}

/// Checks that the actor can reach the entry by the name in `entry.place`. Other hard links are not tried.
pub fn check_main_name(view: &dyn View, entry: &Entry) -> Result<(), Rejected> {
    match (view.actor(), &entry.place) {
        (Some(actor), Place::In { parent, name }) => {
            reach_of_name(view, actor, *parent, name)?.check(entry.id)
        }
        (Some(_) | None, _) => Ok(()),
    }
}

/// Whether the view's caller may list, read, restore and expire a deleted entry.
pub(crate) fn may_use_deleted(
    view: &dyn View,
    trashed: &TrashRecord,
    entry: &Entry,
) -> Result<bool, Rejected> {
    let Some(actor) = view.actor() else { return Ok(true) };
    // An empty `path` marks a part of a tree being collected, or of an unfinished snapshot: always refuse it.
    let top = trashed.path.split('/').nth(1);
    if !is_responsible_for_deleted(actor, entry) || top.is_none_or(|top| is_reserved(EntryId::ROOT, top)) {
        return Ok(false);
    }
    let Some(above) = confinement::count_above_top(view, &entry.more.deleted_from)? else { return Ok(false) };
    // The record would show a path outside, if the directory has come from there.
    if actor.confinement.as_ref().is_some_and(|to| !to.covers(&trashed.path)) {
        return Ok(false);
    }
    if entry.more.deleted_from.is_empty() {
        return Ok(
            read::cluster_level(view)? < USER_TRASH_LEVEL || may_search_above(view, actor, &trashed.path)?
        );
    }
    for former in entry.more.deleted_from.iter().skip(above) {
        let present: Option<Entry> = read::row(view, Table::Entry, &format::entry_key(former.id))?;
        if !present.map_or_else(|| actor.could_search(former), |directory| actor.may(&directory, SEARCH)) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// A deleted entry is the business of its owner, and of the user who has deleted it. A file is also that of the owner of
/// its directory, who could have moved it anywhere.
fn is_responsible_for_deleted(actor: &Actor, entry: &Entry) -> bool {
    let directory =
        entry.more.deleted_from.last().filter(|_| entry.more.deleted_in > 0 && !entry.is_directory());
    actor.owns(entry)
        || entry.more.deleted_by.is_some_and(|user| actor.is_user(user))
        || directory.is_some_and(|directory| actor.is_user(directory.owner))
}

/// Whether the actor may search those directories above a path that exist. An entry that was deleted before cluster
/// version 9 has only its path.
fn may_search_above(view: &dyn View, actor: &Actor, path: &str) -> Result<bool, Rejected> {
    let mut next = Some(EntryId::ROOT);
    for name in path.split('/').skip(1) {
        let Some(id) = next else { break };
        let above = read::entry(view, id).map_err(|_| Rejected::Damaged {})?;
        if above.is_directory() && !actor.may(&above, SEARCH) {
            return Ok(false);
        }
        next = read::child_id(view, id, name)?;
    }
    Ok(true)
}

/// Whether the actor can reach an entry from the root, and if not, why. Ordered from best to worst.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Reach {
    Open,
    /// The actor can't search a directory above the entry.
    Closed,
    /// The entry is in the trash, and the actor may not use it there.
    Deleted,
    /// The actor is confined to another directory.
    Outside,
}

impl Reach {
    fn check(self, entry: EntryId) -> Result<(), Rejected> {
        match self {
            Self::Open => Ok(()),
            Self::Closed => Err(Denial::Search {}.refuse(entry)),
            Self::Deleted => Err(Rejected::NoSuchEntry { entry }),
            Self::Outside => Err(Denial::Outside {}.refuse(entry)),
        }
    }
}

fn reach_of_deleted(view: &dyn View, entry: &Entry) -> Result<Reach, Rejected> {
    let Place::Trash { collect_at } = entry.place else { return Ok(Reach::Closed) };
    if confinement::count_above_top(view, &entry.more.deleted_from)?.is_none() {
        return Ok(Reach::Outside);
    }
    let trashed = read::row(view, Table::Trash, &format::trash_key(collect_at, entry.id))?;
    let trashed: TrashRecord = trashed.ok_or(Rejected::Damaged {})?;
    Ok(if may_use_deleted(view, &trashed, entry)? { Reach::Open } else { Reach::Deleted })
}

fn reach_of_file_version(view: &dyn View, actor: &Actor, at: &EditionKey) -> Result<Reach, Rejected> {
    let top = read::entry(view, at.top).map_err(|_| Rejected::Damaged {})?;
    let file_version = read::row(view, Table::Entry, &at.row_key())?.ok_or(Rejected::Damaged {})?;
    let below_top =
        if file_versions::may_see(view, &top, &file_version, None)? { Reach::Open } else { Reach::Deleted };
    let of_top = reach_of_name(view, actor, at.top, "")?;
    // The versions may be kept above the directory of a confined actor.
    Ok(if of_top == Reach::Outside && below_top == Reach::Open { Reach::Open } else { of_top.max(below_top) })
}

/// Whether the view's actor is confined to a directory that neither is this one, nor lies above it.
pub(crate) fn is_outside(view: &dyn View, directory: EntryId) -> Result<bool, Rejected> {
    let Some(actor) = view.actor().filter(|actor| actor.confinement.is_some()) else { return Ok(false) };
    Ok(reach_of_name(view, actor, directory, "")? == Reach::Outside)
}

fn reach_of_top(view: &dyn View) -> Result<Reach, Rejected> {
    let is_in_place = confinement::of(view).map_or(Ok(true), |to| confinement::is_in_place(view, to))?;
    Ok(if is_in_place { Reach::Open } else { Reach::Outside })
}

fn reach_of_name(view: &dyn View, actor: &Actor, directory: EntryId, name: &str) -> Result<Reach, Rejected> {
    if is_reserved(directory, name) && actor.confinement.is_none() {
        return Ok(Reach::Closed);
    }
    let cache = view.search_cache();
    let epoch = if cache.is_some() { directory_epoch(view)? } else { 0 };
    if cache.is_some_and(|cache| cache.contains(actor.token, directory, epoch)) {
        return Ok(Reach::Open);
    }
    if let Some(to) = &actor.confinement {
        let (reach, is_live) = climb_to_top(view, actor, to, directory)?;
        if let Some(cache) = cache.filter(|_| reach == Reach::Open && is_live) {
            cache.insert(actor.token, directory, epoch);
        }
        return Ok(reach);
    }
    let mut at = directory;
    for _ in 0..read::CLIMB_MAX {
        let above = read::entry(view, at).map_err(|_| Rejected::Damaged {})?;
        if !actor.may(&above, SEARCH) {
            return Ok(Reach::Closed);
        }
        match &above.place {
            Place::In { parent, name } if is_reserved(*parent, name) => return Ok(Reach::Closed),
            Place::In { parent, .. } => at = *parent,
            Place::Trash { .. } | Place::Edition { .. } => return reach_of_deleted(view, &above),
            Place::Root {} => {
                if let Some(cache) = cache {
                    cache.insert(actor.token, directory, epoch);
                }
                return Ok(Reach::Open);
            }
        }
    }
    Ok(Reach::Closed)
}

/// The reach of a confined actor, for which the modes above its directory don't count. Also tells whether the directory
/// lies outside of the trash.
// Guard id_escapes: ids can be guessed.
fn climb_to_top(
    view: &dyn View,
    actor: &Actor,
    to: &Confinement,
    directory: EntryId,
) -> Result<(Reach, bool), Rejected> {
    let (mut at, mut reach) = (directory, Reach::Open);
    for _ in 0..read::CLIMB_MAX {
        let above = read::entry(view, at).map_err(|_| Rejected::Damaged {})?;
        if !actor.may(&above, SEARCH) {
            reach = Reach::Closed;
        }
        match &above.place {
            _ if at == to.directory => return Ok((reach.max(reach_of_top(view)?), true)),
            Place::In { parent, .. } => at = *parent,
            Place::Trash { .. } => {
                let deleted = reach_of_deleted(view, &above)?;
                // As for other actors, a hold does not open a directory that the actor may not search.
                return Ok((
                    if deleted == Reach::Outside || reach == Reach::Open { deleted } else { reach },
                    false,
                ));
            }
            Place::Root {} | Place::Edition { .. } => break,
        }
    }
    Ok((Reach::Outside, false))
}
