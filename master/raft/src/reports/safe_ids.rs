//! Whether this master may lead without skipping ids (`raft/id_skip.rs`). Leaders report it to the other masters.

use std::sync::atomic::{AtomicU64, Ordering};

use gfs_proto::id::Term;
use tokio::sync::watch;

/// What this master knows about restored states and skipped ids.
#[derive(Debug)]
pub(crate) struct IdSkipState {
    ids_are_safe: watch::Sender<bool>,
    /// The first id after the last range of skipped ids; 0 if none were skipped. Terms sent to chunkservers are the
    /// Raft term plus this number, so that they exceed any term that chunkservers saw before a restore.
    first_id: AtomicU64,
}

impl IdSkipState {
    /// For a master that has just started. `ids_are_safe` tells whether it can lead without skipping ids.
    pub(crate) fn new(ids_are_safe: bool) -> Self {
        Self { ids_are_safe: watch::Sender::new(ids_are_safe), first_id: AtomicU64::new(0) }
    }

    /// Whether this master can lead without skipping ids.
    pub(crate) fn ids_are_safe(&self) -> bool {
        *self.ids_are_safe.borrow()
    }
    pub(crate) fn subscribe(&self) -> watch::Receiver<bool> {
        self.ids_are_safe.subscribe()
    }
    pub(crate) fn mark_ids_safe(&self) {
        self.ids_are_safe.send_if_modified(|ids_are_safe| !std::mem::replace(ids_are_safe, true));
    }

    /// Converts a Raft term to the term that masters send to chunkservers. The result is higher than all terms that
    /// were used before the state was restored from an older copy.
    pub(crate) fn term_for_chunkservers(&self, raft_term: u64) -> Term {
        Term::from_raw(self.first_id().saturating_add(raft_term))
    }
    /// The reverse. A term from before the last skip of ids gives one that is long over.
    pub(crate) fn raft_term_of(&self, term: Term) -> u64 {
        term.raw().saturating_sub(self.first_id())
    }
    /// The first id after the last skipped ids.
    pub(crate) fn first_id(&self) -> u64 {
        self.first_id.load(Ordering::Relaxed)
    }
    pub(crate) fn set_first_id(&self, first: u64) {
        self.first_id.store(first, Ordering::Relaxed);
    }
}
