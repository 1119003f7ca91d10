//! Which group this state is, which volumes it has, and which entries belong to other groups.
//!
//! Where a path crosses a border, each side has a *stand-in* for the other's directories: the root group has a stub for
//! the top directory of each volume, and a volume has empty copies of the directories above its top directory. A stand-in
//! has the id of its original, and takes no names.

use gfs_proto::id::EntryId;
use gfs_proto::path::FilePath;
use gfs_proto::volume::Group;

use crate::lookup::read;
use crate::schema::address::Address;
use crate::schema::format::{Entry, system};
use crate::schema::reply::Rejected;
use crate::schema::table::{Table, View};
use crate::schema::volumes::{OwnVolume, VolumeList, VolumeRow};

/// The root group's volumes; empty in a volume.
pub fn volume_list(view: &dyn View) -> Result<VolumeList, Rejected> {
    Ok(read::row(view, Table::System, &system::VOLUMES)?.unwrap_or_default())
}

/// `None` in the root group.
pub fn own_volume(view: &dyn View) -> Result<Option<OwnVolume>, Rejected> {
    read::row(view, Table::System, &system::OWN_VOLUME)
}

/// The group to whose range this state keeps its ids; `None` in a cluster that has never had a volume.
pub fn group_with_range(view: &dyn View) -> Result<Option<Group>, Rejected> {
    let has_had_volumes = || view.get(Table::System, &system::VOLUMES).is_some();
    Ok(own_volume(view)?.map(|own| own.group).or_else(|| has_had_volumes().then_some(Group::ROOT)))
}

/// The refusal for an id that has no row. Only its own group can say that an entry does not exist.
pub(crate) fn refuse_missing_id(view: &dyn View, id: EntryId) -> Rejected {
    let missing = Rejected::NoSuchEntry { entry: id };
    // The counters are in memory, so most misses read nothing from the disk.
    let is_near = |next: EntryId| Group::of_id(next.raw()).owns(id.raw());
    if read::counters(view).map_or(true, |counters| is_near(counters.next_entry)) {
        return missing;
    }
    match group_with_range(view) {
        Ok(Some(_)) => Rejected::Elsewhere { asked: Address::of_id(id), path: None },
        Ok(None) => missing,
        Err(damaged) => damaged,
    }
}

/// Refuses a stand-in at which the address `asked` ends.
pub(crate) fn check_is_here(view: &dyn View, entry: &Entry, asked: &Address) -> Result<(), Rejected> {
    if !entry.is_stand_in() {
        return Ok(());
    }
    Err(Rejected::Elsewhere { asked: asked.clone(), path: Some(path_at_border(view, entry)?) })
}

/// The path of a stand-in, a volume's top directory, or a directory above a stub. None of them can move.
pub(crate) fn path_at_border(view: &dyn View, entry: &Entry) -> Result<FilePath, Rejected> {
    let path = read::path_of(view, entry.id)?.and_then(|path| FilePath::parse(&path).ok());
    path.ok_or(Rejected::Damaged {})
}

/// Refuses to take its name from a stub, or from a volume's top directory. `directory` contains the entry.
pub(crate) fn check_is_no_volume(view: &dyn View, directory: &Entry, entry: &Entry) -> Result<(), Rejected> {
    if !entry.is_stand_in() && !directory.is_stand_in() {
        return Ok(());
    }
    let volume = path_at_border(view, entry)?;
    Err(Rejected::HoldsVolume { path: volume.clone(), volume })
}

/// Refuses to move, remove or copy a directory above a stub.
pub(crate) fn check_has_no_volume_below(view: &dyn View, entry: &Entry) -> Result<(), Rejected> {
    let Some(row) = volumes_below(view, entry)?.into_iter().next() else { return Ok(()) };
    Err(Rejected::HoldsVolume { path: path_at_border(view, entry)?, volume: row.path })
}

pub fn volumes_below(view: &dyn View, entry: &Entry) -> Result<Vec<VolumeRow>, Rejected> {
    if entry.more.volumes_below == 0 {
        return Ok(Vec::new());
    }
    let path = path_at_border(view, entry)?;
    Ok(volume_list(view)?.in_tree().filter(|row| row.path.is_within(&path)).cloned().collect())
}
