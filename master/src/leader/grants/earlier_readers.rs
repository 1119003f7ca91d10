//! Decides whether a grant without a writer refuses readers that name an earlier version (docs/develop/protocol.md, Reading).
//!
//! The masters name the new version only after the confirm, so such readers wait for the whole grant, with all that it
//! copies. This is needed only if the chunk loses its place in a file.

use gfs_proto::Result;
use gfs_proto::id::ServerId;
use gfs_state::lookup::read;
use gfs_state::{Chunk, PendingGrant, View};

use super::freeze::FreezeGates;

/// Maximum number of copies whose originals are looked at. There are few, unless their grants keep failing.
const COPIES_MAX: usize = 1024;

/// What the members of a grant without a writer do with readers that name an earlier version.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum EarlierReaders {
    Kept,
    Refused,
}

impl EarlierReaders {
    /// Decides for a pending grant. While it is pending, no copy on write can replace the chunk.
    pub(crate) fn decide(
        view: &dyn View,
        gates: &FreezeGates,
        chunk: &Chunk,
        pending: &PendingGrant,
    ) -> Result<Self> {
        let is_refused = pending.writer
            || chunk.changes_form()
            || gates.is_closed(chunk.handle)
            || read::accepted_replica(view, chunk.handle)?.is_some()
            // Guard bump_keeps_readers: any confirmed grant counts as the new version that a copy's writer waits for.
            || may_be_replaced_by_copy(view, chunk)?;
        Ok(if is_refused { Self::Refused } else { Self::Kept })
    }

    pub(crate) fn are_kept_by(self, chunk: &Chunk, server: ServerId) -> bool {
        // Guard former_member_keeps_readers: a former member may have missed a grant that refused readers.
        self == Self::Kept && chunk.members.contains(&server)
    }
}

/// Whether a copy may have replaced the chunk in a file since its last confirmed grant.
fn may_be_replaced_by_copy(view: &dyn View, chunk: &Chunk) -> Result<bool> {
    let copies = read::copies_with_origin(view, COPIES_MAX)?;
    for copy in &copies {
        let origin = read::copy_origin(view, *copy)?;
        if origin.is_some_and(|origin| origin.handle == chunk.handle && chunk.confirmed <= origin.version) {
            return Ok(true);
        }
    }
    Ok(copies.len() == COPIES_MAX)
}
