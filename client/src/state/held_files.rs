//! The files that this client holds: the masters keep them even after their last name is deleted.

use std::collections::BTreeMap;
use std::sync::Arc;

use gfs_types::id::EntryId;
use parking_lot::Mutex;

use crate::state::file_state::KeyedLocks;

#[derive(Debug, Default)]
pub(crate) struct HeldFiles {
    /// How often each file is held; never 0. Locked briefly, never across `.await`.
    counts: Mutex<BTreeMap<EntryId, usize>>,
    /// Allows one hold or release request at a time for each file, so that they reach the masters in order.
    turns: KeyedLocks<EntryId>,
}

impl HeldFiles {
    pub(crate) fn turn_of(&self, id: EntryId) -> Arc<tokio::sync::Mutex<()>> {
        self.turns.lock_for(id)
    }
    pub(crate) fn ids(&self) -> Vec<EntryId> {
        self.counts.lock().keys().copied().collect()
    }
    pub(crate) fn contains(&self, id: EntryId) -> bool {
        self.counts.lock().contains_key(&id)
    }
    pub(crate) fn increment(&self, id: EntryId) {
        *self.counts.lock().entry(id).or_default() += 1;
    }
    /// Returns whether that was the last hold of the file.
    pub(crate) fn decrement(&self, id: EntryId) -> bool {
        let mut counts = self.counts.lock();
        let Some(count) = counts.get_mut(&id) else { return false };
        *count -= 1;
        *count == 0 && counts.remove(&id).is_some()
    }
}
