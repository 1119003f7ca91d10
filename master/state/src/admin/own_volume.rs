//! The commands of a volume: its beginning, the rows that it copies from the root group, and its end.

use gfs_proto::id::{ChunkHandle, EntryId};
use gfs_proto::time::UnixMs;
use gfs_proto::volume::Group;

use crate::admin::access;
use crate::change::Change;
use crate::lookup::volumes::{group_with_range, own_volume};
use crate::lookup::{file_versions, read};
use crate::namespace::delegated_directories;
use crate::namespace::entries::{self, BorderDirectory};
use crate::schema::access::UserRow;
use crate::schema::attributes::Changes;
use crate::schema::codec::Framed;
use crate::schema::format::{Server, system};
use crate::schema::reply::{Applied, Rejected};
use crate::schema::table::View;
use crate::schema::volumes::{NewVolume, OwnVolume, RootNews, RootPosition, SharedSettings, VolumeRefusal};

/// Maximum number of users that one command looks at, so that no command holds up the log.
const USERS_MAX: usize = 4096;

/// Turns a group that has just been created into a volume. A repeat changes nothing.
pub(crate) fn become_volume(change: &mut Change<'_>, new: &NewVolume) -> Result<Applied, Rejected> {
    let mut counters = read::counters(change.view())?;
    let is_empty = (counters.files, counters.directories, counters.chunks) == (0, 1, 0);
    let ids = new.above.iter().filter(|id| **id > EntryId::ROOT && Group::ROOT.owns(id.raw()));
    let is_whole = ids.collect::<std::collections::BTreeSet<_>>().len() == new.above.len()
        && new.above.len() + 1 == new.path.names().count();
    match group_with_range(change.view())? {
        Some(group) if group == new.group && !group.is_root() => return Ok(Applied::Done {}),
        None if is_empty && is_whole && !new.group.is_root() => {}
        Some(_) | None => return Err(VolumeRefusal::WrongGroup {}.into()),
    }
    let top = new.group.top_directory();
    counters.next_entry = EntryId::from_raw(top.raw() + 1);
    counters.next_chunk = ChunkHandle::from_raw(top.raw());
    change.put_counters(&counters);
    change.put_first_id_after_skip(new.group.ids().start);
    change.put_or_remove_uncounted(None);
    let mut root = read::entry(change.view(), EntryId::ROOT)?;
    root.more.stands_for = Some(Group::ROOT);
    change.put_entry(&root);
    let copy = |id: &EntryId| BorderDirectory {
        id: *id,
        stands_for: Some(Group::ROOT),
        attributes: Changes::default(),
    };
    let top = BorderDirectory { id: top, stands_for: None, attributes: new.top.clone() };
    let mut parent = EntryId::ROOT;
    for (name, directory) in new.path.names().zip(new.above.iter().map(copy).chain([top])) {
        entries::insert_border_directory(change, parent, name, &directory)?;
        parent = directory.id;
    }
    let own = OwnVolume {
        group: new.group,
        path: new.path.clone(),
        root_cluster: new.root_cluster,
        root_masters: new.root_masters.clone(),
        position: RootPosition::default(),
        hashes: None,
        updated_at: UnixMs::default(),
        first_id_at_update: 0,
        is_retired: false,
    };
    change.put_system_row(system::OWN_VOLUME.to_vec(), &own);
    Ok(Applied::Done {})
}

/// Applies one call of an update. The answer says whether the same news has more to do.
pub(crate) fn follow_root(
    change: &mut Change<'_>,
    position: RootPosition,
    news: &RootNews,
) -> Result<Applied, Rejected> {
    let mut own = own_volume(change.view())?.ok_or(VolumeRefusal::WrongGroup {})?;
    // Guard update_of_old_leader: it could bring back a user who has been removed since.
    if position < own.position {
        return Err(VolumeRefusal::OldNews {}.into());
    }
    own.position = position;
    let mut more = false;
    match news {
        RootNews::Contact { root_masters, hashes, may_serve } => {
            own.root_masters.clone_from(root_masters);
            if *may_serve && own.hashes == Some(*hashes) {
                own.updated_at = change.date();
                own.first_id_at_update = read::first_id_after_skip(change.view())?;
            }
        }
        RootNews::Users { after, is_last, users } => {
            own.hashes = None;
            let present = users_in_page(change.view(), after, *is_last, users)?;
            more = present.len() == USERS_MAX;
            access::replace_users(change, &present, users)?;
        }
        RootNews::Servers { servers } => {
            own.hashes = None;
            servers.iter().try_for_each(|Framed(server)| copy_server(change, server))?;
        }
        RootNews::Settings { settings, hashes } => {
            own.hashes = Some(*hashes);
            copy_settings(change, settings);
        }
    }
    change.put_system_row(system::OWN_VOLUME.to_vec(), &own);
    Ok(Applied::Stepped { more })
}

/// Whether a page of users or chunkservers has only what the volume has already.
pub fn has_rows_of(view: &dyn View, news: &RootNews) -> Result<bool, Rejected> {
    match news {
        RootNews::Users { after, is_last, users } => {
            Ok(users_in_page(view, after, *is_last, users)? == *users)
        }
        RootNews::Servers { servers } => servers.iter().try_fold(true, |has_all, Framed(server)| {
            Ok(has_all && read::server(view, server.server)?.as_ref() == Some(server))
        }),
        RootNews::Contact { .. } | RootNews::Settings { .. } => Ok(false),
    }
}

/// The volume's users in the range of names that a page covers.
fn users_in_page(
    view: &dyn View,
    after: &str,
    is_last: bool,
    page: &[UserRow],
) -> Result<Vec<UserRow>, Rejected> {
    let mut present = access::user_rows(view, after, USERS_MAX)?;
    present.retain(|row| is_last || page.last().is_some_and(|last| row.user.name <= last.user.name));
    Ok(present)
}

/// A chunkserver's row is never removed, because chunks may name it. A root group that was restored may lack it.
fn copy_server(change: &mut Change<'_>, server: &Server) -> Result<(), Rejected> {
    if let Some(old) = read::server(change.view(), server.server)? {
        change.remove_system_row(system::server_uuid_key(old.uuid));
    }
    change.mark_server_id_used(server.server)?;
    change.put_server(server);
    Ok(())
}

fn copy_settings(change: &mut Change<'_>, settings: &SharedSettings) {
    match &settings.access {
        Some(access) => change.put_system_row(system::ACCESS.to_vec(), access),
        None => change.remove_system_row(system::ACCESS.to_vec()),
    }
    change.put_system_row(system::REVOKED.to_vec(), &settings.revoked);
    change.put_min_replicas(settings.min_replicas);
    change.put_lost_after(settings.lost_after_ms);
    change.put_repair_rate(settings.repair_rate);
}

/// The settings that the root group sends to its volumes.
pub fn shared_settings(view: &dyn View) -> Result<SharedSettings, Rejected> {
    Ok(SharedSettings {
        access: access::settings(view)?,
        revoked: access::revoked_keys(view)?,
        min_replicas: read::min_replicas(view)?,
        lost_after_ms: read::lost_after_ms(view)?,
        repair_rate: read::repair_rate(view)?,
    })
}

/// Makes the top directory of an empty volume a stand-in, so that the volume refuses all names. Only then does the root
/// group free the stub, so two groups never accept the same name.
pub(crate) fn retire(change: &mut Change<'_>) -> Result<Applied, Rejected> {
    let mut own = own_volume(change.view())?.ok_or(VolumeRefusal::WrongGroup {})?;
    let mut top = read::entry(change.view(), own.group.top_directory())?;
    change.respect_delegations();
    delegated_directories::check_not_delegated(change, top.id)?;
    let (counters, path) = (read::counters(change.view())?, own.path.clone());
    if !file_versions::is_empty(change.view(), &top) {
        return Err(VolumeRefusal::HasEntries { path }.into());
    }
    if read::count_restorable(change.view(), change.now(), read::PAGE_ROWS_MAX)?.0 > 0 {
        return Err(VolumeRefusal::HasTrash { path }.into());
    }
    if counters.files + counters.chunks > 0 || counters.directories > path.names().count() as u64 + 1 {
        return Err(VolumeRefusal::StillCollecting { path }.into());
    }
    top.more.stands_for = Some(Group::ROOT);
    change.put_entry(&top);
    own.is_retired = true;
    change.put_system_row(system::OWN_VOLUME.to_vec(), &own);
    Ok(Applied::Done {})
}
