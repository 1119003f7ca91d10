//! Takes host locks from the masters, and gives them back.

use std::collections::BTreeSet;
use std::time::Duration;

use fuser::Errno;
use gfs_client::fs::{Cause, Error, HostGrant, LockAnswer, Result};
use gfs_proto::locks::{Coverage, LockTarget, UNLOCKED_FILES_MAX};
use tokio::time::Instant;

use super::calls::LockCall;
use super::file_locks::{Ask, Duty, FileLocks, Reach};
use super::{Locks, TableState};
use crate::errno::{cause_of_refusal, is_denied, is_not_found, is_too_large, to_errno};

/// An unused host lock goes back after this time. Until then, programs get it without a call to the masters.
const IDLE: Duration = Duration::from_secs(10);
const TICK: Duration = Duration::from_secs(1);
/// How long the mount locks by itself after the masters have said that the cluster is too old.
const OLD_CLUSTER_PAUSE: Duration = Duration::from_secs(2);
/// Pause after a failure to save or to give back.
const PAUSE: Duration = Duration::from_secs(1);

pub(super) enum AskOutcome {
    /// The program has its lock.
    Locked,
    /// Another host has the lock.
    InUse,
    /// Something has changed: the caller must look again.
    Again,
}

/// A request to the masters, listed with its file until this value is dropped.
pub(super) struct PendingAsk {
    locks: Locks,
    target: LockTarget,
    number: u64,
    ask: Ask,
    losses: u64,
    is_refreshing: bool,
}

impl Drop for PendingAsk {
    fn drop(&mut self) {
        if let Some(file) = self.locks.table.state.lock().files.get_mut(&self.target) {
            file.asks.remove(&self.number);
            file.refreshing -= usize::from(self.is_refreshing);
            self.locks.settle(self.target, file);
        }
    }
}

impl Locks {
    /// The result must be dropped while the table is not locked.
    pub(super) fn begin_ask(&self, state: &mut TableState, target: LockTarget, ask: Ask) -> PendingAsk {
        let number = state.next_ask;
        state.next_ask += 1;
        let file = state.files.entry(target).or_default();
        file.asks.insert(number, ask);
        file.is_registered = true;
        let losses = state.session(self.group()).losses;
        PendingAsk { locks: self.clone(), target, number, ask, losses, is_refreshing: false }
    }

    /// Asks the masters once. If they grant the lock, empties the caches, and gives `call` its lock before anybody else gets one.
    pub(super) async fn ask(
        &self,
        mut pending: PendingAsk,
        waited: Option<Duration>,
        call: Option<LockCall>,
    ) -> Result<AskOutcome> {
        let target = pending.target;
        self.tree.files.announce_file(target.file).await;
        let grant = match self.host().take(target, pending.ask.range, waited).await {
            Ok(LockAnswer::Granted(grant)) => grant,
            Ok(LockAnswer::InTheWay(_) | LockAnswer::Free) => return Ok(AskOutcome::InUse),
            Err(error) if is_beyond_masters(&error) => {
                self.lock_on_this_host(target, &error);
                return Ok(AskOutcome::Again);
            }
            Err(error) => return Err(error),
        };
        if !self.try_accept(&mut pending, &grant).await {
            return Ok(AskOutcome::Again);
        }
        // Guard cache_kept: what other holders wrote before they unlocked must be seen, in all files.
        let has_news = grant.others_released > self.table.state.lock().session(self.group()).refreshed_token;
        match has_news {
            true => self.tree.distrust_all_caches(self.group()).await,
            false => self.tree.distrust_caches_of(target.file).await,
        }
        let mut state = self.table.state.lock();
        let session = state.session(self.group());
        if has_news {
            session.refreshed_token = session.refreshed_token.max(grant.token);
        }
        let is_same_session = session.losses == pending.losses && self.host().is_valid();
        let Some(file) = state.files.get_mut(&target).filter(|_| is_same_session) else {
            return Ok(AskOutcome::Again);
        };
        if grant.token > file.token {
            (file.host, file.token) = (grant.ranges, grant.token);
        }
        let is_locked = call.is_some_and(|LockCall { range, locker, .. }| {
            let is_free = file.programs.conflict(locker.owner, range).is_none();
            is_free && file.host.covers(file.needed_for(range)) && file.programs.lock(locker, range).is_ok()
        });
        Ok(if is_locked { AskOutcome::Locked } else { AskOutcome::Again })
    }

    /// Whether a grant still holds. It doesn't if the mount has given back since, without knowing of it.
    async fn try_accept(&self, pending: &mut PendingAsk, grant: &HostGrant) -> bool {
        loop {
            let mut changed = {
                let mut state = self.table.state.lock();
                let Some(file) = state.files.get_mut(&pending.target) else { return false };
                if !file.is_returning {
                    pending.is_refreshing = grant.rev > file.returned_rev;
                    file.refreshing += usize::from(pending.is_refreshing);
                    return pending.is_refreshing;
                }
                file.changed.subscribe()
            };
            changed.changed().await.ok();
        }
    }

    fn lock_on_this_host(&self, target: LockTarget, error: &Error) {
        let mut state = self.table.state.lock();
        let reach = if is_not_found(error) { Reach::Host } else { Reach::HostUntilUpgrade };
        if reach == Reach::HostUntilUpgrade
            && state.old_cluster_until.replace(Instant::now() + OLD_CLUSTER_PAUSE).is_none()
        {
            tracing::warn!("locks apply only within this host until all masters are upgraded");
        }
        let file = state.files.entry(target).or_default();
        (file.reach, file.is_registered) = (reach, !file.host.is_empty());
    }

    /// Call this after each change of a file's locks. It starts what the mount owes other hosts, and wakes the calls that wait.
    pub(super) fn settle(&self, target: LockTarget, file: &mut FileLocks) {
        file.used = Instant::now();
        for duty in file.take_duties(file.used) {
            let locks = self.clone();
            tokio::spawn(async move {
                match duty {
                    Duty::GiveBack(kept) => locks.give_back(vec![(target, kept)]).await,
                    Duty::Keep { recall, range } => locks.host().keep(recall, range).await,
                    Duty::LookAgain(at) => locks.settle_at(target, at).await,
                }
            });
        }
        file.changed.send_replace(());
    }

    async fn settle_at(&self, target: LockTarget, at: Instant) {
        tokio::time::sleep_until(at).await;
        if let Some(file) = self.table.state.lock().files.get_mut(&target) {
            self.settle(target, file);
        }
    }

    /// Tries until the masters have the locks back, or the locks are lost. The files must be marked as returning.
    async fn give_back(&self, kept: Vec<(LockTarget, Coverage)>) {
        let (mut rev, losses) = (0, self.losses());
        while self.losses() == losses {
            // Guard returned_unsaved: programs lock one file and change others.
            self.tree.wait_for_abandoned_changes(self.group()).await;
            let saved = self.tree.files.save_all_for_next_holder(self.group()).await;
            if self.host().is_lost() {
                break;
            }
            let returned = match saved {
                Ok(()) => self.host().give_back(&kept).await.map_err(|error| error.to_string()),
                Err(error) => Err(format!("a file can't be saved: {error:?}")),
            };
            match returned {
                Ok(at) => {
                    rev = at;
                    break;
                }
                Err(error) => tracing::debug!(error, "can't give locks back yet"),
            }
            tokio::time::sleep(PAUSE).await;
        }
        let mut state = self.table.state.lock();
        for (target, kept) in kept {
            let Some(file) = state.files.get_mut(&target) else { continue };
            (file.is_returning, file.returned_rev) = (false, rev.max(file.returned_rev));
            file.is_registered = !kept.is_empty() || !file.asks.is_empty();
            self.settle(target, file);
        }
    }

    /// Passes each new recall to its file. Never returns.
    pub(super) async fn follow_recalls(&self) {
        let following = self.host().follow_recalls(|recalls| {
            let mut state = self.table.state.lock();
            let present: BTreeSet<u64> = recalls.iter().map(|recall| recall.id).collect();
            let recalled: BTreeSet<LockTarget> = recalls.iter().map(|recall| recall.target).collect();
            let (next_ask, session) = (state.next_ask, state.session(self.group()));
            let seen = std::mem::replace(&mut session.seen_recalls, present.clone());
            let mut touched = std::mem::replace(&mut session.recalled, recalled);
            touched.extend(&session.recalled);
            for recall in recalls.into_iter().filter(|recall| !seen.contains(&recall.id)) {
                state.files.entry(recall.target).or_default().recalls.push((recall, next_ask));
            }
            for target in touched {
                let Some(file) = state.files.get_mut(&target) else { continue };
                file.recalls.retain(|(recall, _)| present.contains(&recall.id));
                self.settle(target, file);
            }
        });
        following.await;
    }

    /// Never returns.
    pub(super) async fn return_idle_and_register_local(&self) {
        loop {
            tokio::time::sleep(TICK).await;
            let (mut idle, mut local) = (Vec::new(), Vec::new());
            self.table.state.lock().files.retain(|target, file| {
                if !self.is_in_group(*target) {
                    return true;
                }
                if file.reach == Reach::HostUntilUpgrade && !file.programs.is_empty() {
                    local.push(*target);
                }
                let is_due = file.is_idle() && file.used.elapsed() >= IDLE;
                let stays = !is_due || file.is_registered;
                if is_due && file.is_registered {
                    idle.push((*target, file.begin_returning()));
                }
                stays
            });
            for kept in idle.chunks(UNLOCKED_FILES_MAX) {
                let (locks, kept) = (self.clone(), kept.to_vec());
                tokio::spawn(async move { locks.give_back(kept).await });
            }
            for target in local {
                self.register_local(target).await;
            }
        }
    }

    /// Asks for the host locks around locks that programs have taken while the cluster was too old.
    async fn register_local(&self, target: LockTarget) {
        loop {
            let pending = {
                let mut state = self.table.state.lock();
                let is_old_cluster = state.old_cluster_until.is_some_and(|until| Instant::now() < until);
                let Some(file) = state.files.get_mut(&target) else { return };
                if is_old_cluster || file.is_returning || file.reach != Reach::HostUntilUpgrade {
                    return;
                }
                let Some(range) = file.in_use().iter().find(|range| !file.host.covers(*range)) else {
                    file.reach = Reach::Cluster;
                    return;
                };
                self.begin_ask(&mut state, target, Ask { range, waits: false })
            };
            match self.ask(pending, None, None).await {
                Ok(AskOutcome::Again | AskOutcome::Locked) => {}
                Ok(AskOutcome::InUse) => {
                    let file = self.tree.files.shared.names.path(target.file, self.tree.view.root);
                    tracing::warn!(
                        file,
                        "another host has locked this file before the upgrade too: both keep their locks"
                    );
                    self.table.state.lock().files.entry(target).or_default().reach = Reach::Host;
                    return;
                }
                Err(error) => return tracing::debug!(%target, %error, "can't register a lock yet"),
            }
        }
    }

    /// Gives all locks back when the mount ends. If not all was saved, they pass on only when no write can land any more.
    pub(super) async fn end(&self, is_all_saved: bool) {
        let targets: Vec<LockTarget> = {
            let state = self.table.state.lock();
            state
                .files
                .iter()
                .filter(|(target, file)| is_all_saved && file.is_registered && self.is_in_group(**target))
                .map(|(target, _)| *target)
                .collect()
        };
        self.host().end(&targets).await;
    }
}

/// Whether the masters can't lock the file for anybody: it is gone, or the cluster is too old.
pub(super) fn is_beyond_masters(error: &Error) -> bool {
    is_not_found(error) || matches!(cause_of_refusal(error), Some(Cause::NotUpgraded { .. }))
}

pub(super) fn lock_errno(error: &Error) -> Errno {
    // Programs take `EACCES` to mean that another one has the lock.
    if is_denied(error) || is_too_large(error) || matches!(error.cause(), Some(Cause::NotLoggedIn { .. })) {
        tracing::warn!(%error, "a program's lock fails with ENOLCK");
        return Errno::ENOLCK;
    }
    to_errno(error)
}
