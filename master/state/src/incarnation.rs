//! A restored or recovered group of masters is a new incarnation: it honours nothing that its predecessors gave out in the
//! lost period (docs/develop/decisions/0076).

use gfs_proto::id::{MasterId, ServerId};
use gfs_proto::volume::Group;

use crate::change::Change;
use crate::locks;
use crate::lookup::{read, volumes};
use crate::schema::command::{INCARNATIONS_LEVEL, LOCKS_LEVEL, PRECONDITIONS_LEVEL, RESTORE_CHECKS_LEVEL};
use crate::schema::format::{Incarnation, system};
use crate::schema::reply::{Applied, Rejected};
use crate::schema::table::{Table, View};

/// More chunkservers than this rarely join between two backups. People read these ids, so they stay small.
const SKIPPED_SERVER_IDS: u64 = 100;

pub fn current(view: &dyn View) -> Result<Option<Incarnation>, Rejected> {
    read::row(view, Table::System, &system::INCARNATION)
}

/// Whether clients must wait before they use the content of files, or take locks.
pub fn is_restoring(view: &dyn View) -> Result<bool, Rejected> {
    Ok(current(view)?.is_some_and(|incarnation| incarnation.is_restoring))
}

/// Ids were skipped, and the sessions ended, just before.
pub(crate) fn begin(change: &mut Change<'_>, former: &[(MasterId, String)]) -> Result<Applied, Rejected> {
    // They may have ended in the lost period.
    change.end_all_share_links();
    if change.level() >= LOCKS_LEVEL {
        locks::void_unknown_marks(change)?;
    }
    // Servers that have joined after the backup come back with their ids. Volumes would take a new one with the same id for them.
    let skips_server_ids = match volumes::group_with_range(change.view())? {
        Some(group) => group == Group::ROOT && change.level() >= PRECONDITIONS_LEVEL,
        None => change.level() >= RESTORE_CHECKS_LEVEL,
    };
    if skips_server_ids {
        let next = read::counters(change.view())?.next_server.raw();
        change.mark_server_id_used(ServerId::from_raw(next.saturating_add(SKIPPED_SERVER_IDS - 1)))?;
    }
    if change.level() >= INCARNATIONS_LEVEL {
        let incarnation =
            Incarnation { began_at: change.date(), is_restoring: true, former: former.to_vec() };
        change.put_system_row(system::INCARNATION.to_vec(), &incarnation);
    }
    Ok(Applied::Done {})
}

pub(crate) fn end_restore(change: &mut Change<'_>) -> Result<Applied, Rejected> {
    if let Some(incarnation) = current(change.view())? {
        change.put_system_row(
            system::INCARNATION.to_vec(),
            &Incarnation { is_restoring: false, ..incarnation },
        );
    }
    Ok(Applied::Done {})
}
