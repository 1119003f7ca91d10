//! Which replicas are garbage (GFS §4.4, §4.5): never the last good copy of a live chunk (traps T21 to T25).

use gfs_proto::id::ChunkHandle;

/// What the committed state says of a replica's chunk and server.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Membership {
    NoSuchChunk,
    /// The server is a confirmed member or a member of the pending grant.
    Member,
    /// The replica has a higher version than the state has given out for its chunk.
    NewerThanState,
    Outsider {
        /// Whether a grant is under way.
        pending: bool,
        /// Whether the chunk was ever confirmed.
        confirmed: bool,
        /// Number of current replicas on other live servers that have sent a full report.
        good_elsewhere: u32,
        /// Number of replicas wanted.
        goal: u32,
    },
}

/// Why a replica stays although its server may not serve it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum KeepReason {
    Member,
    /// The handle is higher than all that the masters have given out, so the chunk may be newer than their state.
    HandleTooNew,
    /// The chunk has a pending grant, or too few good replicas elsewhere.
    MayBeNeeded,
    /// The masters' state may have been restored from a copy that is older than this replica. An operator decides what
    /// happens to the replica (docs/develop/decisions/0026).
    Orphan,
    /// The masters' state was restored from an older copy, and this replica may be the only one with the later writes.
    NewerThanState,
    UnpublishedDraft,
    /// The replica belongs to a running copy on write or truncation, whose new chunk is not in the state yet. Or it may be
    /// a new piece that a grant is about to name.
    UnfinishedCopy,
}

/// Why a replica must stay, judging by its server's membership; `None` if it may go. Only a leader that has applied the
/// first entry of its term may call this. `next_handle` is the next handle that the state will give out.
pub fn keep_reason_from_membership(
    handle: ChunkHandle,
    membership: Membership,
    next_handle: ChunkHandle,
) -> Option<KeepReason> {
    match membership {
        Membership::Member => Some(KeepReason::Member),
        // Guard newest_swept: the members that the state names may all be older than this replica.
        Membership::NewerThanState => Some(KeepReason::NewerThanState),
        // Trap T23: a handle that this state has not given out yet may belong to a chunk that is newer than the state.
        // Trap T24: a lower handle without a chunk is garbage, because handles are logged before any server learns of
        // them, and are never reused.
        Membership::NoSuchChunk => (handle >= next_handle).then_some(KeepReason::HandleTooNew),
        // Trap T21: a stale replica is garbage only if other servers have as many good replicas as wanted. A
        // pending grant may still need the stale one.
        Membership::Outsider { pending, confirmed, good_elsewhere, goal } => {
            (pending || !confirmed || good_elsewhere < goal.max(1)).then_some(KeepReason::MayBeNeeded)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_garbage(handle: u64, chunk: Membership) -> bool {
        keep_reason_from_membership(ChunkHandle::from_raw(handle), chunk, ChunkHandle::from_raw(100))
            .is_none()
    }
    fn outsider(pending: bool, confirmed: bool, good_elsewhere: u32) -> Membership {
        Membership::Outsider { pending, confirmed, good_elsewhere, goal: 3 }
    }

    #[test]
    fn unknown_chunk_is_garbage_only_if_handle_was_given_out() {
        assert!(is_garbage(99, Membership::NoSuchChunk));
        assert!(!is_garbage(100, Membership::NoSuchChunk));
        assert!(!is_garbage(u64::MAX, Membership::NoSuchChunk));
    }

    #[test]
    fn stale_replica_is_kept_until_enough_others_are_good() {
        assert!(is_garbage(1, outsider(false, true, 3)));
        assert!(!is_garbage(1, outsider(false, true, 2)));
        assert!(!is_garbage(1, outsider(true, true, 3)), "a grant is under way");
        assert!(!is_garbage(1, outsider(false, false, 3)), "never confirmed: no replica is known to be good");
    }

    #[test]
    fn a_member_is_never_garbage() {
        assert!(!is_garbage(1, Membership::Member));
    }
}
