//! What a replica knows to be committed, and which bytes may still change (promise P3).

use std::collections::VecDeque;

use gfs_proto::id::Serial;

/// A position in the order of a chunk's mutations, with the chunk's length and seal at that point.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct ChunkPosition {
    /// The last mutation of this version.
    pub(crate) serial: Serial,
    /// Length of the chunk in bytes.
    pub(crate) length: u32,
    /// Whether the chunk is closed to appends.
    pub(crate) sealed: bool,
}

/// A mutation that this replica has applied.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct AppliedMutation {
    /// First byte that the mutation touched.
    pub(crate) offset: u32,
    pub(crate) length: u32,
    /// The position after the mutation.
    pub(crate) after: ChunkPosition,
}

/// Whether content that was found on the disk or adopted is known to be committed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum CommitState {
    /// All of the content is committed.
    Committed,
    Unknown,
}

impl CommitState {
    pub(crate) fn committed_if(is_known: bool) -> Self {
        if is_known { Self::Committed } else { Self::Unknown }
    }
}

/// How far the content is known to be committed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct CommitProgress {
    /// The position before the first mutation in `in_flight`.
    base: ChunkPosition,
    /// Whether `base` is known to be committed.
    is_base_committed: bool,
    /// The mutations applied after `base`, in order and without gaps.
    in_flight: VecDeque<AppliedMutation>,
}

impl CommitProgress {
    pub(crate) fn starting_at(position: ChunkPosition, commit: CommitState) -> Self {
        let is_base_committed = commit == CommitState::Committed;
        Self { base: position, is_base_committed, in_flight: VecDeque::new() }
    }

    /// The position after the last mutation applied.
    pub(crate) fn applied_position(&self) -> ChunkPosition {
        self.in_flight.back().map_or(self.base, |last| last.after)
    }

    /// The last position known to be committed, if any is.
    pub(crate) fn committed_position(&self) -> Option<ChunkPosition> {
        self.is_base_committed.then_some(self.base)
    }

    pub(crate) fn is_all_committed(&self) -> bool {
        self.is_base_committed && self.in_flight.is_empty()
    }

    pub(crate) fn record_applied(&mut self, applied: AppliedMutation) {
        self.in_flight.push_back(applied);
    }

    /// Learns that everything up to a serial is committed.
    pub(crate) fn mark_committed(&mut self, committed: Serial) {
        // Ignore a serial below `base`: it doesn't show that `base` is committed. Ignore one above the last
        // applied serial too: this replica has then lost mutations, so its content is not certain
        // (guard restart_is_clean).
        if committed < self.base.serial || committed > self.applied_position().serial {
            return;
        }
        self.is_base_committed = true;
        while let Some(first) = self.in_flight.pop_front_if(|first| first.after.serial <= committed) {
            self.base = first.after;
        }
    }

    /// The last uncommitted mutation that overwrites bytes of this range. Only bytes below the committed length count,
    /// because readers may have seen those.
    pub(crate) fn last_uncommitted_overwrite(&self, offset: u32, length: u32) -> Option<Serial> {
        let end = (u64::from(offset) + u64::from(length)).min(self.base.length.into());
        let overlaps = |open: &&AppliedMutation| {
            u64::from(open.offset) < end
                && u64::from(offset) < u64::from(open.offset) + u64::from(open.length)
        };
        self.in_flight.iter().rev().find(overlaps).map(|open| open.after.serial)
    }

    /// Whether a range is committed and no mutation in flight touches it, so that its bytes are certain. Always false
    /// for an empty range: such a read asks for the length, which mutations in flight may change.
    pub(crate) fn is_range_committed(&self, offset: u32, length: u32) -> bool {
        self.is_base_committed
            && length > 0
            && u64::from(offset) + u64::from(length) <= self.base.length.into()
            && self.last_uncommitted_overwrite(offset, length).is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn length_is_unknown_while_an_append_is_in_flight() {
        let position =
            |serial, length| ChunkPosition { serial: Serial::from_raw(serial), length, sealed: false };
        let mut progress = CommitProgress::starting_at(position(1, 100), CommitState::Committed);
        progress.record_applied(AppliedMutation { offset: 100, length: 50, after: position(2, 150) });
        assert!(progress.is_range_committed(0, 100));
        assert!(!progress.is_range_committed(0, 0), "the append in flight may be committed already");
    }

    #[test]
    fn committed_position_is_unknown_after_losing_mutations() {
        let position =
            |serial, length| ChunkPosition { serial: Serial::from_raw(serial), length, sealed: false };
        // The replica has restarted with two mutations, and does not know whether they are committed.
        let mut progress = CommitProgress::starting_at(position(2, 100), CommitState::Unknown);
        progress.mark_committed(Serial::from_raw(3));
        assert_eq!(
            progress.committed_position(),
            None,
            "the replica lacks the third mutation, which is committed"
        );
        // A committed serial below the last mutation held says nothing about the later ones.
        progress.mark_committed(Serial::from_raw(1));
        assert_eq!(progress.committed_position(), None);
        progress.mark_committed(Serial::from_raw(2));
        assert_eq!(progress.committed_position(), Some(position(2, 100)));
        progress.record_applied(AppliedMutation { offset: 100, length: 50, after: position(3, 150) });
        progress.mark_committed(Serial::from_raw(4));
        assert_eq!(progress.committed_position(), Some(position(2, 100)));
        progress.mark_committed(Serial::from_raw(3));
        assert!(progress.is_all_committed());
    }
}
