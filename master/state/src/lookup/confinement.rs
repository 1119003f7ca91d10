//! Where the directory of a confined token is (docs/develop/decisions/0062). `path_walk.rs` keeps paths in it, and
//! `path_permissions.rs` ids. For other callers, nothing here reads a row.

use std::fmt::Display;

use gfs_proto::access::Confinement;
use gfs_proto::id::EntryId;

use crate::lookup::read;
use crate::schema::attributes::FormerDirectory;
use crate::schema::format::Entry;
use crate::schema::reply::{Denial, Rejected};
use crate::schema::table::View;

/// The confinement of the view's actor.
pub fn of(view: &dyn View) -> Option<&Confinement> {
    view.actor()?.confinement.as_deref()
}

/// Whether this is the directory to which the view's actor is confined.
pub(crate) fn is_top(view: &dyn View, id: EntryId) -> bool {
    of(view).is_some_and(|to| to.directory == id)
}

/// Whether the directory still has its path. Otherwise the token reaches nothing.
pub(crate) fn is_in_place(view: &dyn View, to: &Confinement) -> Result<bool, Rejected> {
    let mut at = EntryId::ROOT;
    for name in to.names() {
        let Some(child) = read::child_id(view, at, name)? else { return Ok(false) };
        at = child;
    }
    Ok(at == to.directory)
}

/// Of the directories that were above an entry: how many lie above the actor's own. `None` if the entry was outside, or the
/// token reaches nothing any more.
pub(crate) fn count_above_top(
    view: &dyn View,
    former: &[FormerDirectory],
) -> Result<Option<usize>, Rejected> {
    let Some(to) = of(view) else { return Ok(Some(0)) };
    match former.iter().position(|directory| directory.id == to.directory) {
        Some(count) if is_in_place(view, to)? => Ok(Some(count)),
        Some(_) | None => Ok(None),
    }
}

/// Refuses unless the actor's directory is among these, which a walk has passed from the root on.
pub(crate) fn check_has_top(
    view: &dyn View,
    ancestors: &[Entry],
    what: impl Display,
) -> Result<(), Rejected> {
    let is_inside = |to: &Confinement| ancestors.iter().any(|above| above.id == to.directory);
    if of(view).is_none_or(is_inside) { Ok(()) } else { Err(Denial::Outside {}.refuse(what)) }
}
