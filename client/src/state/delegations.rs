//! What a client knows about the directories that are delegated to it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use gfs_types::id::EntryId;
use gfs_types::pb;
use gfs_types::time::{Clock, Moment, VALIDITY};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::watch;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum DelegationState {
    /// Nobody else wants the directory.
    Ours,
    /// Another client wants to add a name.
    Wanted,
    /// Other clients may have added names.
    Lost,
}

/// Locked briefly, never across `.await`.
#[derive(Debug, Default)]
pub(crate) struct Delegations(Mutex<DelegatedDirectories>);

/// What the masters have answered to a request for a delegation.
pub(crate) struct Granted {
    pub(crate) directory: EntryId,
    pub(crate) session: u64,
    pub(crate) sent: Moment,
    /// Newly reserved ids, if any.
    pub(crate) ids: Range<u64>,
}

impl Delegations {
    /// Notes a request, and returns how many reserved ids are left. `None` if the directory is requested, delegated or
    /// being given back already.
    pub(crate) fn begin_request(&self, directory: EntryId) -> Option<u64> {
        let mut all = self.0.lock();
        let is_known = all.directories.contains_key(&directory) || all.returning.contains(&directory);
        (!is_known && all.asked.insert(directory)).then(|| all.ids.end - all.ids.start)
    }
    pub(crate) fn end_request(&self, directory: EntryId) {
        self.0.lock().asked.remove(&directory);
    }

    /// Like [`Self::begin_request`], for a directory that is yet to be made.
    pub(crate) fn begin_request_for_new(&self) -> Option<u64> {
        let mut all = self.0.lock();
        if all.has_unknown {
            return None;
        }
        all.asked_for_new += 1;
        Some(all.ids.end - all.ids.start)
    }
    pub(crate) fn end_request_for_new(&self) {
        self.0.lock().asked_for_new -= 1;
    }

    /// Returns whether the caller must start the task that watches the delegations.
    pub(crate) fn add(
        &self,
        granted: Granted,
        state: watch::Sender<DelegationState>,
        clock: &dyn Clock,
    ) -> bool {
        let mut all = self.0.lock();
        all.extend_validity(granted.session, granted.sent, clock.moment());
        if !granted.ids.is_empty() {
            all.ids = granted.ids;
        }
        all.directories.insert(granted.directory, state);
        !std::mem::replace(&mut all.is_watched, true)
    }

    pub(crate) fn valid_until(&self) -> Moment {
        self.0.lock().until
    }
    pub(crate) fn take_reserved_id(&self) -> Option<EntryId> {
        self.0.lock().ids.next().map(EntryId::from_raw)
    }
    pub(crate) fn mark_all_lost(&self) {
        self.0.lock().mark_all_lost();
    }

    /// Ends the delegation that has this state. Returns a runtime if the caller must start the task that gives back.
    pub(crate) fn end(&self, directory: EntryId, state: &watch::Receiver<DelegationState>) -> Option<Handle> {
        let mut all = self.0.lock();
        // If the directory was delegated again meanwhile, leave the newer delegation alone.
        all.directories.get(&directory).filter(|newest| newest.subscribe().same_channel(state))?;
        all.directories.remove(&directory);
        all.give_back(directory)
    }

    /// The session, and the directories to give back. After `None` the task that gives back must end.
    pub(crate) fn next_to_give_back(&self) -> Option<(u64, Vec<u64>)> {
        let mut all = self.0.lock();
        all.is_returning = !all.returning.is_empty();
        all.is_returning.then(|| (all.session, all.returning.iter().map(|id| id.raw()).collect()))
    }
    pub(crate) fn note_given_back(&self, directories: &[u64]) {
        self.0.lock().returning.retain(|directory| !directories.contains(&directory.raw()));
    }

    /// After `None` the task that watches must end.
    pub(crate) fn next_watch_request(&self) -> Option<pb::WatchRequest> {
        let mut all = self.0.lock();
        all.is_watched = !all.directories.is_empty();
        all.has_unknown &= all.is_watched;
        let wanted = all.directories.iter().filter(|(_, state)| *state.borrow() == DelegationState::Wanted);
        let returning = wanted.map(|(id, _)| id).chain(&all.returning).map(|id| id.raw()).collect();
        all.is_watched.then_some(pb::WatchRequest { client: all.session, returning })
    }

    /// Notes the answer to a watch request that was sent at `sent`. The result is that of [`Self::end`].
    pub(crate) fn renew(
        &self,
        session: u64,
        sent: Moment,
        wanted: Vec<u64>,
        clock: &dyn Clock,
    ) -> Option<Handle> {
        let (mut all, mut runtime) = (self.0.lock(), None);
        all.extend_validity(session, sent, clock.moment());
        all.has_unknown = false;
        for directory in wanted.into_iter().map(EntryId::from_raw) {
            if let Some(state) = all.directories.get(&directory) {
                state.send_replace(DelegationState::Wanted);
            } else if all.asked_for_new > 0 {
                // Guard claimed_while_returned: the answer that grants this directory may be on its way.
                all.has_unknown = true;
            } else if !all.asked.contains(&directory) {
                // This client missed the reply that granted this delegation. Give it back.
                runtime = all.give_back(directory).or(runtime);
            }
        }
        runtime
    }
}

#[derive(Debug, Default)]
struct DelegatedDirectories {
    directories: BTreeMap<EntryId, watch::Sender<DelegationState>>,
    /// Directories whose delegation was requested.
    asked: BTreeSet<EntryId>,
    /// Number of requests that make a directory and ask for its delegation.
    asked_for_new: usize,
    /// Whether another client wants a directory that this one doesn't know. No more such requests begin then, so that it can be
    /// given back.
    has_unknown: bool,
    /// Directories to give back.
    returning: BTreeSet<EntryId>,
    /// Reserved ids that were not used yet.
    ids: Range<u64>,
    /// The session that has the delegations.
    session: u64,
    /// Until when the delegations are valid. After that, the masters let other clients add names.
    until: Moment,
    /// Whether `renew_and_watch_delegations` runs. `is_returning`: whether `give_back_dropped_delegations` runs.
    is_watched: bool,
    is_returning: bool,
}

impl DelegatedDirectories {
    /// Extends the delegations after the masters have answered a request that was sent at `sent`. If the delegations
    /// had expired before, they are lost: other clients may have added names.
    fn extend_validity(&mut self, session: u64, sent: Moment, now: Moment) {
        if now >= self.until || session != self.session {
            self.mark_all_lost();
        }
        if session != self.session {
            // Drop the old session's reserved ids: the masters would refuse them from a user's new session.
            self.ids = 0..0;
        }
        self.session = session;
        self.until = self.until.max(sent.plus(VALIDITY));
    }
    /// Notes that other clients may have added names.
    fn mark_all_lost(&mut self) {
        for state in std::mem::take(&mut self.directories).into_values() {
            state.send_replace(DelegationState::Lost);
        }
    }

    fn give_back(&mut self, directory: EntryId) -> Option<Handle> {
        // Without a tokio runtime the program is about to end. The delegation then ends with the session.
        let runtime = Handle::try_current().ok()?;
        self.returning.insert(directory);
        (!std::mem::replace(&mut self.is_returning, true)).then_some(runtime)
    }
}

#[cfg(test)]
mod tests {
    use gfs_types::time::SystemClock;

    use super::*;

    #[tokio::test]
    async fn unknown_directory_is_given_back_only_when_no_grant_is_on_its_way() {
        let (delegations, clock) = (Delegations::default(), SystemClock::new());
        let is_given_back = || delegations.renew(1, clock.moment(), vec![7], &clock).is_some();
        assert!(delegations.begin_request_for_new().is_some());
        assert!(!is_given_back());
        assert!(delegations.begin_request_for_new().is_none(), "or the other client could wait for ever");
        delegations.end_request_for_new();
        assert!(is_given_back());
        assert!(delegations.begin_request_for_new().is_some());
    }
}
