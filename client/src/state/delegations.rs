//! What a client knows about the directories that are delegated to it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use gfs_types::id::EntryId;
use gfs_types::time::{Moment, VALIDITY};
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

#[derive(Debug, Default)]
pub(crate) struct DelegatedDirectories {
    pub(crate) directories: BTreeMap<EntryId, watch::Sender<DelegationState>>,
    /// Directories whose delegation was requested.
    pub(crate) asked: BTreeSet<EntryId>,
    /// Directories to give back.
    pub(crate) returning: BTreeSet<EntryId>,
    /// Reserved ids that were not used yet.
    pub(crate) ids: Range<u64>,
    /// The session that has the delegations.
    pub(crate) session: u64,
    /// Until when the delegations are valid. After that, the masters let other clients add names.
    pub(crate) until: Moment,
    /// Whether `renew_and_watch_delegations` runs. `is_returning`: whether `give_back_dropped_delegations` runs.
    pub(crate) is_watched: bool,
    pub(crate) is_returning: bool,
}

impl DelegatedDirectories {
    /// Extends the delegations after the masters have answered a request that was sent at `sent`. If the delegations
    /// had expired before, they are lost: other clients may have added names.
    pub(crate) fn extend_validity(&mut self, session: u64, sent: Moment, now: Moment) {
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
    pub(crate) fn mark_all_lost(&mut self) {
        for state in std::mem::take(&mut self.directories).into_values() {
            state.send_replace(DelegationState::Lost);
        }
    }
}
