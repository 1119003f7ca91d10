//! Which entries can't change, because a large snapshot of them is being built (`namespace/large_snapshot.rs`).
//! Only a snapshot that began before cluster version 17 freezes its source.

use gfs_proto::id::EntryId;

use crate::lookup::{file_versions, read};
use crate::schema::format::{Entry, Place, system};
use crate::schema::reply::Rejected;
use crate::schema::table::{Table, View};

/// Refuses to change the names in a directory, or the chunk list of a file, that a running snapshot has frozen.
pub fn check_not_frozen(view: &dyn View, entry: EntryId) -> Result<(), Rejected> {
    match read::running_snapshot(view)? {
        Some(build)
            if view.get(Table::System, &system::CUT).is_none()
                && is_or_has_name_below(view, entry, build.source)? =>
        {
            Err(Rejected::Frozen { entry: build.source })
        }
        Some(_) | None => Ok(()),
    }
}

/// Whether `entry` is `above`, or has a name below the directory `above`.
pub fn is_or_has_name_below(view: &dyn View, entry: EntryId, above: EntryId) -> Result<bool, Rejected> {
    let found = read::entry(view, entry).map_err(|_| Rejected::Damaged {})?;
    if found.more.further_names == 0 {
        return is_at_or_below(view, entry, above);
    }
    for (directory, _) in read::names_of(view, &found)? {
        if is_at_or_below(view, directory, above)? {
            return Ok(true);
        }
    }
    Ok(entry == above)
}

fn is_at_or_below(view: &dyn View, entry: EntryId, above: EntryId) -> Result<bool, Rejected> {
    let mut at = entry;
    for _ in 0..read::CLIMB_MAX {
        if at == above {
            return Ok(true);
        }
        match read::entry(view, at).map_err(|_| Rejected::Damaged {})?.place {
            Place::In { parent, .. } => at = parent,
            Place::Root {} | Place::Trash { .. } | Place::Edition { .. } => return Ok(false),
        }
    }
    // The entry is too deep to check, so assume that it is in the frozen tree.
    Ok(true)
}

/// Reads the stored row of an entry that was looked up, or refuses if the entry can't be changed.
pub(crate) fn read_changeable_entry(view: &dyn View, named: &Entry) -> Result<Entry, Rejected> {
    if !read::has_path_or_is_held(view, named.id)? && !file_versions::is_kept(view, named)? {
        return Err(Rejected::NoSuchEntry { entry: named.id });
    }
    // While a snapshot of a tree is built, attributes in the tree are frozen: entries that are already copied
    // would miss the change.
    check_not_frozen(view, named.id)?;
    read::entry(view, named.id)
}
