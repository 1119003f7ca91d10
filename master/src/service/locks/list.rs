//! Lists who holds and who waits for locks.

use std::collections::BTreeSet;

use gfs_proto::id::{ClientId, EntryId};
use gfs_proto::locks::ranges::{LockMode, Span};
use gfs_proto::locks::{LockKind, LockRange, LockTarget};
use gfs_proto::{Result, pb};
use gfs_state::lookup::{confinement, locks, path_permissions, read};
use gfs_state::schema::command::LOCKS_LEVEL;
use gfs_state::schema::locks::HolderInfo;
use gfs_state::{Rejected, View};

use super::LockService;
use crate::service::to_millis;

/// Maximum size of an answer, in locks and in the bytes of their paths.
const LISTED_MAX: usize = 2000;
const PATHS_BYTES_MAX: usize = 1 << 20;
/// Maximum number of targets that one call looks at. A user may see none of them.
const SEARCHED_MAX: usize = 20_000;

/// The target that needs the fewest rights.
pub(super) fn weakest(file: EntryId) -> LockTarget {
    LockTarget { file, kind: LockKind::Flock }
}

impl LockService {
    /// `file` is 0 for all files.
    pub(super) async fn list_locks(&self, file: u64) -> Result<pb::LockList> {
        let reign = self.context.require_leadership()?;
        let _permit = self.context.acquire_call_permit()?;
        self.context.node.require_level(LOCKS_LEVEL).await?;
        self.context.catch_up_with_leader().await?;
        let (now, date, view) = (self.context.moment(), self.context.wall(), self.context.caller_view());
        let targets: BTreeSet<LockTarget> = match file {
            0 => locks::targets(&view, SEARCHED_MAX)?.into_iter().collect(),
            file => [LockKind::Flock, LockKind::Fcntl]
                .map(|kind| LockTarget { file: EntryId::from_raw(file), kind })
                .into(),
        };
        let mut list = pb::LockList::default();
        list.is_cut = targets.len() >= SEARCHED_MAX;
        let mut paths_bytes = 0;
        for target in targets {
            let Some(path) = visible_path(&view, target.file)? else { continue };
            let mut found = Vec::new();
            for (client, range) in locks::held_ranges(&view, target)? {
                let (Some(holder), Some(grant)) =
                    (locks::holder(&view, client)?, locks::last_grant(&view, client, target)?)
                else {
                    continue;
                };
                let mut lock = listed(target, range, client, holder.about);
                (lock.token, lock.age_ms) = (grant.token, to_millis(date.since(grant.at)));
                lock.silent_ms = to_millis(self.lock_queues.silence(client, &reign, now));
                lock.is_ended = read::session(&view, client).is_err();
                found.push(lock);
            }
            for wait in self.lock_queues.waits_for(target, now) {
                let age_ms = to_millis(wait.waited(now));
                let mut lock = listed(target, wait.range, wait.client, wait.about);
                (lock.is_waiting, lock.age_ms) = (true, age_ms);
                found.push(lock);
            }
            for mut lock in found {
                paths_bytes += path.len();
                if list.locks.len() == LISTED_MAX || paths_bytes > PATHS_BYTES_MAX {
                    list.is_cut = true;
                    return view.check().map(|()| list);
                }
                lock.path.clone_from(&path);
                list.locks.push(lock);
            }
        }
        view.check().map(|()| list)
    }
}

/// `None` if the caller may not use the file; empty if it is deleted.
fn visible_path(view: &dyn View, file: EntryId) -> Result<Option<String>, Rejected> {
    if view.actor().is_some() && locks::check_may_lock(view, weakest(file), LockMode::Shared).is_err() {
        return Ok(None);
    }
    if confinement::of(view).is_some() {
        // The file may have another name outside.
        let entry = path_permissions::entry_by_id(view, file)?;
        let directory = entry.parent().map(|parent| read::path_of(view, parent)).transpose()?.flatten();
        return Ok(Some(directory.map(|path| format!("{path}/{}", entry.name())).unwrap_or_default()));
    }
    match read::path_of(view, file) {
        Err(Rejected::NoSuchEntry { .. }) => Ok(Some(String::new())),
        path => Ok(Some(path?.unwrap_or_default())),
    }
}

fn listed(target: LockTarget, range: LockRange, client: ClientId, about: HolderInfo) -> pb::ListedLock {
    let mut lock = pb::ListedLock::default();
    (lock.file, lock.is_fcntl) = (target.file.raw(), target.kind == LockKind::Fcntl);
    (lock.start, lock.end) = (range.span.start(), Some(range.span.end()).filter(|end| *end < Span::END));
    lock.is_exclusive = range.mode == LockMode::Exclusive;
    (lock.session, lock.name, lock.user) = (client.raw(), about.name, about.user);
    lock
}
