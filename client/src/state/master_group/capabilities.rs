//! Remembers which calls the masters have refused because they are too old.

use std::time::Duration;

use gfs_types::Error;
use gfs_types::time::Moment;
use parking_lot::Mutex;

use super::MasterGroup;

/// How long a client avoids a call that the servers have refused because they are too old.
const UNSUPPORTED_FOR: Duration = Duration::from_secs(60);

/// Calls that older masters lack, and that a client can do without.
#[derive(Clone, Copy)]
pub(crate) enum Capability {
    Files,
    Delegations,
    Drafts,
    /// Groups of new files and of lookups.
    Groups,
    ChangeGroups,
}

/// For each [`Capability`], when the masters last refused it. Locked briefly, never across `.await`.
#[derive(Default)]
pub(super) struct MasterCapabilities([Mutex<Option<Moment>>; Capability::ChangeGroups as usize + 1]);

impl MasterCapabilities {
    pub(super) fn mark_missing(&self, capability: Capability, now: Moment) {
        *self.0[capability as usize].lock() = Some(now);
    }
}

impl MasterGroup {
    /// Whether the masters refused these calls a short time ago. Optional calls are skipped then.
    pub(crate) fn lacks(&self, capability: Capability) -> bool {
        let now = self.now();
        self.capabilities.0[capability as usize]
            .lock()
            .is_some_and(|since| now.since(since) < UNSUPPORTED_FOR)
    }

    /// Remembers the error of such a call, if it says that the masters are too old.
    pub(crate) fn note_refusal(&self, capability: Capability, error: &Error) {
        if matches!(error, Error::NotUpgraded { .. }) {
            self.capabilities.mark_missing(capability, self.now());
        }
    }
}
