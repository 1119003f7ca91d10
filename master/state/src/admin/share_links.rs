//! Makes share links. `change/share_links.rs` ends them.

use gfs_proto::access::User;
use gfs_proto::id::{ChunkIndex, EntryId};
use gfs_proto::path::FilePath;

use crate::admin::access;
use crate::change::Change;
use crate::lookup::permissions::{self, DataUse};
use crate::lookup::{path_permissions, path_walk, read, share_links};
use crate::schema::access::AccessRefusal;
use crate::schema::actor::Actor;
use crate::schema::address::Address;
use crate::schema::format::{Entry, system};
use crate::schema::reply::{Applied, Rejected};
use crate::schema::share_links::{LINKS_MAX, LINKS_OF_USER_MAX, LinkCondition, ShareLink, TURNED_OFF};
use crate::schema::table::{Overlay, Table, View};

/// Where a file is, without symbolic links.
pub struct Way {
    pub path: FilePath,
    pub directories: Vec<EntryId>,
}

/// The way to a file that the user may read: by this directory and name, or else by any that the user can reach.
pub fn find_way(
    view: &dyn View,
    user: &User,
    file: EntryId,
    name: Option<(EntryId, &str)>,
) -> Result<Way, Rejected> {
    let actor = Actor::of(user);
    let as_user = Overlay::new(view).acting_for(actor.as_ref());
    permissions::file_for(&as_user, file, DataUse::Read)?;
    let reached = path_permissions::entry_by_id(&as_user, file)?;
    let missing = || Rejected::NoSuchEntry { entry: file };
    let (directory, name) =
        name.or(reached.parent().map(|parent| (parent, reached.name()))).ok_or_else(missing)?;
    if read::child_id(view, directory, name)? != Some(file) {
        return Err(missing());
    }
    let above = path_walk::directories_from_root(view, directory)?;
    let path: String =
        above.iter().skip(1).map(Entry::name).chain([name]).flat_map(|name| ["/", name]).collect();
    let path = FilePath::parse(&path).map_err(|_| missing())?;
    path_walk::look_up(&as_user, &Address::from(&path)).map_err(|_| missing())?;
    Ok(Way { path, directories: above.iter().map(|above| above.id).collect() })
}

pub(crate) fn add(change: &mut Change<'_>, link: &ShareLink, token: u64) -> Result<Applied, Rejected> {
    if share_links::are_turned_off(change.view()) {
        return Err(AccessRefusal::LinksAreOff {}.into());
    }
    let user = access::user(change.view(), &link.user)?.map(|row| row.user);
    let user = user.filter(|user| user.id == token && !user.is_disabled);
    let user = user.ok_or_else(|| AccessRefusal::NoSuchUser { name: link.user.clone() })?;
    change.end_share_links(share_links::expired(change.view(), change.now()));
    match share_links::find(change.view(), link.secret)? {
        Some(old) if (&old.user, old.file) == (&link.user, link.file) => return Ok(Applied::Done {}),
        Some(_) => return Err(AccessRefusal::TokenInUse {}.into()),
        None => {}
    }
    let of_user = share_links::with_condition(change.view(), LinkCondition::User(&link.user));
    if share_links::count(change.view())? >= LINKS_MAX || of_user.len() >= LINKS_OF_USER_MAX {
        return Err(AccessRefusal::TooManyLinks {}.into());
    }
    if share_links::has_file(change.view(), link)? {
        check_file(change.view(), &user, link)?;
    }
    change.put_share_link(link)?;
    Ok(Applied::Done {})
}

fn check_file(view: &dyn View, user: &User, link: &ShareLink) -> Result<(), Rejected> {
    if !share_links::is_in_place(view, link)? {
        return Err(Rejected::NoSuchEntry { entry: link.file });
    }
    find_way(view, user, link.file, link.names().last())?;
    // A writer with a lease, or of a watched chunk, needs no command that would end the link.
    for index in (0..read::file_by_id(view, link.file)?.chunk_count).map(ChunkIndex::from_raw) {
        let handle = read::file_chunk(view, link.file, index)?;
        let chunk = read::chunk(view, handle).map_err(|_| Rejected::Damaged {})?;
        let is_watched = view.get(Table::System, &system::watched_chunk_key(handle, link.file)).is_some();
        if is_watched || chunk.lease.is_some() || chunk.pending.is_some_and(|grant| grant.writer) {
            return Err(Rejected::Unfinished { file: link.file, handle });
        }
    }
    Ok(())
}

pub(super) fn turn_on_or_off(change: &mut Change<'_>, is_on: bool) {
    if is_on {
        change.remove_system_row(TURNED_OFF.to_vec());
    } else {
        change.put_system_row(TURNED_OFF.to_vec(), &true);
        change.end_all_share_links();
    }
}
