//! The state of the task that keeps a session's locks valid.

use gfs_types::pb;
use parking_lot::Mutex;
use tokio::sync::watch;

#[derive(Debug, Default)]
pub(crate) struct LockWatch {
    state: Mutex<WatchState>,
    /// What other clients want, by the leader's last answer.
    recalls: watch::Sender<Vec<pb::LockRecall>>,
    fencing: tokio::sync::Mutex<()>,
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
    pub(crate) fn subscribe_to_recalls(&self) -> watch::Receiver<Vec<pb::LockRecall>> {
        self.recalls.subscribe()
    }
    pub(crate) fn publish_recalls(&self, new: Vec<pb::LockRecall>) {
        self.recalls.send_if_modified(|recalls| std::mem::replace(recalls, new) != *recalls);
    }

    /// Hold the result while the client waits for the end of an old mark.
    pub(crate) fn turn_to_fence(&self) -> impl Future<Output = tokio::sync::MutexGuard<'_, ()>> {
        self.fencing.lock()
    }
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
