//! A session can get a directory delegation: until the delegation ends, only that session can add names there. So its
//! client can make files in the directory before the masters know them (docs/develop/protocol.md, Directory
//! delegations).

use gfs_proto::id::{ClientId, EntryId};
use gfs_proto::versions::VersionRule;

use crate::change::Change;
use crate::lookup::read::{self, claiming_session};
use crate::lookup::{path_permissions, path_walk, permissions, volumes};
use crate::namespace::large_snapshot;
use crate::schema::address::Address;
use crate::schema::command::{CLAIMS_LEVEL, PRECONDITIONS_LEVEL};
use crate::schema::file_versions::refusal;
use crate::schema::reply::{Applied, Limit, Rejected};

/// Maximum number of ids that one command reserves.
pub(crate) const IDS_MAX: u32 = gfs_proto::limits::RESERVED_IDS_MAX;
/// Number of ranges of reserved file ids that a user's session remembers. Older ranges are not needed: a client
/// takes ids from its newest range, and tells the masters of each new file within a second.
const RANGES_MAX: usize = 64;

/// Refuses to add a name to a directory that is delegated to another client, and to remove such a directory. The
/// leader's own commands are not refused.
pub(crate) fn check_not_delegated(change: &Change<'_>, directory: EntryId) -> Result<(), Rejected> {
    match change.client() {
        Some(client) if change.level() >= CLAIMS_LEVEL => {
            check_not_delegated_to_other(change, directory, client)
        }
        Some(_) | None => Ok(()),
    }
}

/// Refuses to change the mode or owner of a directory that is delegated to another user's session. That client may
/// have made files there that the masters don't know yet. Under the new mode or owner they could be refused.
pub(crate) fn check_not_delegated_to_actor(change: &Change<'_>, directory: EntryId) -> Result<(), Rejected> {
    match check_not_delegated(change, directory) {
        Err(Rejected::Claimed { client, .. })
            if read::session(change.view(), client)?.owner.actor.is_none() =>
        {
            Ok(())
        }
        checked => checked,
    }
}

/// Whether the command may give this reserved id to a new file. A user may use only ids that its own session has
/// reserved: any other id may be reserved by another user, or have belonged to another user's file.
pub(crate) fn may_use_id(change: &Change<'_>, id: EntryId) -> Result<bool, Rejected> {
    let Some(client) = change.client().filter(|_| change.view().actor().is_some()) else { return Ok(true) };
    let ranges = read::session(change.view(), client)?.owner.reserved_ids;
    Ok(ranges.iter().any(|(first, end)| (*first..*end).contains(&id)))
}

pub(crate) fn check_not_delegated_to_other(
    change: &Change<'_>,
    directory: EntryId,
    asking: ClientId,
) -> Result<(), Rejected> {
    let Some(client) = claiming_session(change.view(), directory)?.filter(|holder| *holder != asking) else {
        return Ok(());
    };
    match read::session(change.view(), client) {
        Ok(_) => Err(Rejected::Claimed { directory, client }),
        Err(Rejected::SessionExpired { .. }) => Ok(()),
        Err(damaged) => Err(damaged),
    }
}

/// A large snapshot takes its name in its last step, which can't wait for the recall of a delegation.
fn check_is_no_target_of_snapshot(
    change: &Change<'_>,
    directory: EntryId,
    asking: ClientId,
) -> Result<(), Rejected> {
    let build = read::running_snapshot(change.view())?.filter(|_| change.level() >= PRECONDITIONS_LEVEL);
    let Some(build) = build.filter(|build| build.request.client != asking) else { return Ok(()) };
    match large_snapshot::find_target(change, &build) {
        Ok(slot) if slot.parent == directory => {
            Err(Rejected::Claimed { directory, client: build.request.client })
        }
        Ok(_) | Err(_) => Ok(()),
    }
}

/// Delegates a directory to a session, and reserves ids for new files.
pub(crate) fn delegate_directory(
    change: &mut Change<'_>,
    directory: EntryId,
    client: ClientId,
    ids: u32,
) -> Result<Applied, Rejected> {
    Limit::Ids {}.check(ids as usize, IDS_MAX as usize)?;
    let session = read::session(change.view(), client)?;
    let entry = path_permissions::entry_by_id(change.view(), directory)?;
    volumes::check_is_here(change.view(), &entry, &Address::of_id(directory))?;
    if !entry.is_directory() {
        return Err(Rejected::NoSuchEntry { entry: directory });
    }
    let ancestors = path_walk::directories_from_root(change.view(), directory)?;
    permissions::check_add(change.view(), &entry, directory)?;
    if ancestors.iter().any(|above| above.more.lock.is_some()) {
        return Err(refusal(VersionRule::OnlyUploads, directory));
    }
    check_not_delegated_to_other(change, directory, client)?;
    check_is_no_target_of_snapshot(change, directory, client)?;
    change.put_or_remove_delegation(directory, Some(client));
    let first = change.reserve_entry_ids(ids)?;
    if session.owner.actor.is_some() && ids > 0 {
        let mut new = session.clone();
        let ranges = &mut new.owner.reserved_ids;
        ranges.push((first, EntryId::from_raw(first.raw() + u64::from(ids))));
        ranges.drain(..ranges.len().saturating_sub(RANGES_MAX));
        change.put_session(&session, &new);
    }
    let may_list = permissions::check_list(change.view(), &entry, directory).is_ok();
    Ok(Applied::Claimed { first, is_empty: may_list && read::is_empty(change.view(), directory) })
}

/// Ends a session's delegations. Delegations of other sessions stay.
pub(crate) fn end_delegations(
    change: &mut Change<'_>,
    client: ClientId,
    directories: &[EntryId],
) -> Result<Applied, Rejected> {
    for directory in directories {
        if claiming_session(change.view(), *directory)? == Some(client) {
            change.put_or_remove_delegation(*directory, None);
        }
    }
    Ok(Applied::Done {})
}
