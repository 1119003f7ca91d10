//! The state of the task that keeps a session's locks valid.

use gfs_types::pb;
use parking_lot::Mutex;
use tokio::sync::watch;

#[derive(Debug, Default)]
pub(crate) struct LockWatch {
    state: Mutex<WatchState>,
    /// What other clients want, by the leader's last answer.
    pub(crate) recalls: watch::Sender<Vec<pb::LockRecall>>,
    /// Held while the client waits for the end of an old mark.
    pub(crate) fencing: tokio::sync::Mutex<()>,
}

#[derive(Debug, Default)]
struct WatchState {
    is_running: bool,
    requests: LockRequests,
}

/// The requests for locks so far.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct LockRequests {
    begun: u64,
    ended: u64,
}

impl LockWatch {
    /// Returns whether the caller must start the task.
    pub(crate) fn begin_request(&self) -> bool {
        let mut state = self.state.lock();
        state.requests.begun += 1;
        !std::mem::replace(&mut state.is_running, true)
    }

    pub(crate) fn end_request(&self) {
        self.state.lock().requests.ended += 1;
    }

    pub(crate) fn requests(&self) -> LockRequests {
        self.state.lock().requests
    }

    /// Whether the task may end, because no request has been under way since it saw `before`.
    pub(crate) fn try_stop(&self, before: LockRequests) -> bool {
        let mut state = self.state.lock();
        state.is_running = state.requests != before || before.begun != before.ended;
        !state.is_running
    }
}
