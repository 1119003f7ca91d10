//! What a client has learnt from storing small files, so that the next ones need fewer requests.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use crate::state::spare_drafts::SpareDrafts;

/// After this many uploads in a row that replaced nothing, a client stores small files without first looking up
/// the target. If the name is taken after all, the file has to be sent again.
const NEW_FILES_BEFORE_GUESS: u32 = 4;

#[derive(Default)]
pub(crate) struct SmallFiles {
    spare_drafts: SpareDrafts,
    new_files_in_a_row: AtomicU32,
    leader_can_inherit: AtomicBool,
}

impl SmallFiles {
    pub(crate) fn spare_drafts(&self) -> &SpareDrafts {
        &self.spare_drafts
    }

    /// Whether the leader keeps the attributes of replaced small files. False from a refusal until the next new drafts.
    pub(crate) fn can_leader_inherit(&self) -> bool {
        self.leader_can_inherit.load(Ordering::Relaxed)
    }
    pub(crate) fn set_leader_can_inherit(&self, can_inherit: bool) {
        self.leader_can_inherit.store(can_inherit, Ordering::Relaxed);
    }

    pub(crate) fn is_next_name_probably_free(&self) -> bool {
        self.new_files_in_a_row.load(Ordering::Relaxed) >= NEW_FILES_BEFORE_GUESS
    }
    pub(crate) fn note_free_name(&self) {
        self.new_files_in_a_row.fetch_add(1, Ordering::Relaxed);
    }
    pub(crate) fn note_taken_name(&self) {
        self.new_files_in_a_row.store(0, Ordering::Relaxed);
    }
}
