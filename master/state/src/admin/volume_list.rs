//! The root group's list of volumes, and their stubs.

use gfs_proto::id::{ClusterId, EntryId, MasterId};
use gfs_proto::path::FilePath;
use gfs_proto::size::ADDRESS_BYTES_MAX;
use gfs_proto::versions::VersionRule;
use gfs_proto::volume::{Group, VolumeState};

use crate::change::Change;
use crate::id_skip;
use crate::lookup::coding_rules::nearest_rule;
use crate::lookup::volumes::{own_volume, volume_list};
use crate::lookup::{frozen, path_permissions, path_walk, read};
use crate::metadata::{directory_sums, extended_attributes};
use crate::namespace::delegated_directories;
use crate::namespace::entries::{self, NameSlot};
use crate::schema::address::Address;
use crate::schema::attributes::{Changes, SEARCH_FOR_ALL};
use crate::schema::file_versions::refusal;
use crate::schema::format::{Entry, system};
use crate::schema::reply::{Applied, Limit, Rejected};
use crate::schema::table::View;
use crate::schema::volumes::{NewVolume, VolumeList, VolumeRefusal, VolumeRow};

/// Lists a volume and makes its stub. A volume that is listed with this cluster id gets the new addresses. One that
/// is not in the tree gets no stub: an operator gives up a volume that a restored root group has never listed.
pub(crate) fn add_volume(change: &mut Change<'_>, new: &VolumeRow) -> Result<Applied, Rejected> {
    let mut list = volume_list(change.view())?;
    check_masters(&new.masters)?;
    if new.group.is_root() || own_volume(change.view())?.is_some() {
        return Err(VolumeRefusal::WrongGroup {}.into());
    }
    let known = list.volumes.iter().find(|row| row.group == new.group || row.cluster == new.cluster);
    if let Some(known) = known {
        if (known.group, known.cluster, &known.path) != (new.group, new.cluster, &new.path) {
            return Err(VolumeRefusal::NumberTaken { volume: known.path.clone() }.into());
        }
        // Guard volume_made_twice: an empty group would give out the ids of the one that has served again.
        if !new.state.is_in_tree() || (new.state == VolumeState::New && known.state != VolumeState::New) {
            return Err(VolumeRefusal::Listed { path: new.path.clone() }.into());
        }
    }
    if new.state.is_in_tree() && !known.is_some_and(|known| known.state.is_in_tree()) {
        check_path_is_free(&list, &new.path)?;
        check_ids_are_in_range(change)?;
        make_stub(change, new.group, &new.path)?;
        list.serial = change.change_counter();
    }
    list.volumes.retain(|row| row.group != new.group);
    list.volumes.push(VolumeRow { serial: change.change_counter(), ..new.clone() });
    list.volumes.sort_by_key(|row| row.group);
    change.put_system_row(system::VOLUMES.to_vec(), &list);
    Ok(Applied::Done {})
}

/// Changes the state or the masters of a volume in the tree, if its row is still `before`.
pub(crate) fn change_volume(
    change: &mut Change<'_>,
    before: &VolumeRow,
    state: VolumeState,
    masters: &[(MasterId, String)],
) -> Result<Applied, Rejected> {
    check_masters(masters)?;
    let mut list = volume_list(change.view())?;
    let row = list.volumes.iter_mut().find(|row| *row == before && row.state.is_in_tree());
    let row = row.ok_or(VolumeRefusal::Changed {})?;
    (row.state, row.masters, row.serial) = (state, masters.to_vec(), change.change_counter());
    if !state.is_in_tree() {
        remove_stub(change, before.group)?;
        list.serial = change.change_counter();
    }
    change.put_system_row(system::VOLUMES.to_vec(), &list);
    Ok(Applied::Done {})
}

fn check_masters(masters: &[(MasterId, String)]) -> Result<(), Rejected> {
    masters.iter().try_for_each(|(_, address)| Limit::Address {}.check(address.len(), ADDRESS_BYTES_MAX))
}

fn check_path_is_free(list: &VolumeList, path: &FilePath) -> Result<(), VolumeRefusal> {
    if path.names().next().is_none_or(|top| path_permissions::is_reserved(EntryId::ROOT, top)) {
        return Err(VolumeRefusal::ReservedPath {});
    }
    match list.in_tree().find(|row| row.path.is_within(path) || path.is_within(&row.path)) {
        Some(row) if row.path == *path => Err(VolumeRefusal::Listed { path: path.clone() }),
        Some(row) => Err(VolumeRefusal::Nested { path: path.clone(), volume: row.path.clone() }),
        None => Ok(()),
    }
}

/// Guard root_out_of_range: ids that were computed from a date after 2095 lie in the range of a volume.
fn check_ids_are_in_range(change: &Change<'_>) -> Result<(), Rejected> {
    let counters = read::counters(change.view())?;
    let next = [counters.next_entry.raw(), counters.next_chunk.raw(), id_skip::id_from_log_index(change)?];
    let are_in_range = next.iter().all(|id| Group::ROOT.ids().contains(id));
    if are_in_range { Ok(()) } else { Err(VolumeRefusal::OutOfRange {}.into()) }
}

/// Puts a stub at `path`, and makes missing parents. An empty directory there is replaced, and passes on its attributes.
fn make_stub(change: &mut Change<'_>, group: Group, path: &FilePath) -> Result<(), Rejected> {
    // The holder of a delegation may have promised names in the directory, or the name of the stub.
    change.respect_delegations();
    let through_link = || VolumeRefusal::ThroughLink { path: path.clone() }.into();
    let (parent, _) = path.split().ok_or(VolumeRefusal::ReservedPath {})?;
    match entries::mkdir(change, &parent, true) {
        Err(Rejected::Elsewhere { .. }) => return Err(through_link()),
        made => made?,
    };
    let slot = NameSlot::find(change, &Address::from(path))?;
    if directory_sums::path_text(&slot.ancestors) != parent.as_str() {
        return Err(through_link());
    }
    if let Some(at) = slot.ancestors.iter().position(|above| above.mode() & SEARCH_FOR_ALL != SEARCH_FOR_ALL)
    {
        let directory = directory_sums::path_text(&slot.ancestors[..=at]);
        return Err(VolumeRefusal::ClosedAbove { directory }.into());
    }
    if slot.ancestors.iter().chain(&slot.entry).any(Entry::has_versions) {
        return Err(refusal(VersionRule::Border, path));
    }
    frozen::check_not_frozen(change.view(), slot.parent)?;
    let mut attributes = Changes::default();
    match &slot.entry {
        Some(old) if old.is_directory() && read::is_empty(change.view(), old.id) => {
            frozen::check_not_frozen(change.view(), old.id)?;
            attributes = attributes_of(change.view(), old)?;
            entries::unlink_and_trash_if_last(change, &slot, old.clone(), true)?;
        }
        Some(_) => return Err(VolumeRefusal::DirectoryInUse { path: path.clone() }.into()),
        None => delegated_directories::check_not_delegated(change, slot.parent)?,
    }
    let stub = entries::BorderDirectory { id: group.top_directory(), stands_for: Some(group), attributes };
    entries::insert_border_directory(change, slot.parent, &slot.name, &stub)?;
    count_volume_below(change, &slot.ancestors, 1)
}

fn remove_stub(change: &mut Change<'_>, group: Group) -> Result<(), Rejected> {
    let stub = read::entry(change.view(), group.top_directory()).map_err(|_| Rejected::Damaged {})?;
    let above = path_walk::directories_from_root(change.view(), stub.parent().ok_or(Rejected::Damaged {})?)?;
    directory_sums::update_ancestors_after_removal(change, &above, &stub)?;
    change.detach_entry(&stub);
    change.remove_entry(&stub)?;
    count_volume_below(change, &above, -1)
}

fn count_volume_below(change: &mut Change<'_>, directories: &[Entry], by: i32) -> Result<(), Rejected> {
    for directory in directories {
        // Read it again: the command has changed its times and counts.
        let mut directory = read::entry(change.view(), directory.id)?;
        directory.more.volumes_below = directory.more.volumes_below.saturating_add_signed(by);
        change.put_entry(&directory);
    }
    Ok(())
}

/// The changes that give a new directory the attributes of this one.
fn attributes_of(view: &dyn View, directory: &Entry) -> Result<Changes, Rejected> {
    let more = &directory.more;
    Ok(Changes {
        mode: more.mode,
        owner: more.owner,
        group: more.group,
        replication: Some(more.replication),
        trash_ms: more.trash_ms,
        coding: more.coding.map(Some),
        entries_max: Some(more.entries_max),
        bytes_max: Some(more.bytes_max),
        extended: extended_attributes::list(view, directory.id)?,
        ..Changes::default()
    })
}

/// What the first master of a listed volume begins with; `None` if no volume in the tree has this cluster id.
pub fn describe_new_volume(
    view: &dyn View,
    cluster: ClusterId,
    root_masters: Vec<String>,
) -> Result<Option<NewVolume>, Rejected> {
    let list = volume_list(view)?;
    let Some(row) = list.in_tree().find(|row| row.cluster == cluster) else { return Ok(None) };
    let settings = read::settings(view)?;
    let mut above = path_walk::directories_from_root(view, row.group.top_directory())?;
    let coding = nearest_rule(&above).map(Some);
    let stub = above.pop().ok_or(Rejected::Damaged {})?;
    Ok(Some(NewVolume {
        group: row.group,
        path: row.path.clone(),
        root_cluster: settings.cluster,
        root_masters,
        chunk_bytes: settings.chunk_bytes,
        replication: directory_sums::inherited_replication(view, &above)?,
        trash_ms: directory_sums::nearest_trash_ms(view, above.iter())?,
        session_ms: settings.session_ms,
        above: above.iter().skip(1).map(|directory| directory.id).collect(),
        top: Changes { coding, ..attributes_of(view, &stub)? },
    }))
}
