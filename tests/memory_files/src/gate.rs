//! Blocks operations on some files in memory, so that a test can see which threads wait.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};

use super::FileOperation;

/// How long a test waits for threads to reach a gate.
const PATIENCE: Duration = Duration::from_secs(20);

/// Blocks an operation on some files until this value is dropped.
#[must_use = "dropping it unblocks all threads"]
pub struct BlockedOperations(pub(super) Arc<Gate>);

/// The state shared with blocked threads.
pub(super) struct Gate {
    step: FileOperation,
    part: String,
    state: Mutex<GateState>,
    changed: Condvar,
}

#[derive(Default)]
struct GateState {
    count: usize,
    open: bool,
}

impl Gate {
    pub(super) fn new(step: FileOperation, part: &str) -> Self {
        Self { step, part: part.to_owned(), state: Mutex::default(), changed: Condvar::new() }
    }
    /// If the operation `step` is blocked, returns the text that the paths of the affected files contain.
    pub(super) fn blocked_path_part(&self, step: FileOperation) -> Option<&str> {
        (self.step == step).then_some(&self.part)
    }
    /// Waits until the gate is open. The caller must hold no lock.
    pub(super) fn wait_until_open(&self) {
        let mut state = self.state.lock();
        state.count += 1;
        self.changed.notify_all();
        while !state.open {
            self.changed.wait(&mut state);
        }
        state.count -= 1;
    }
}

impl BlockedOperations {
    /// Waits until this many threads are blocked. Returns whether that happened in time.
    pub fn wait_for_blocked_threads(&self, count: usize) -> bool {
        let deadline = Instant::now() + PATIENCE;
        let mut state = self.0.state.lock();
        while state.count < count {
            if self.0.changed.wait_until(&mut state, deadline).timed_out() {
                return false;
            }
        }
        true
    }
}

impl Drop for BlockedOperations {
    fn drop(&mut self) {
        self.0.state.lock().open = true;
        self.0.changed.notify_all();
    }
}

impl std::fmt::Debug for BlockedOperations {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Held({:?} {})", self.0.step, self.0.part)
    }
}
