//! Walks a changing set of leases in batches, pass after pass.

use std::collections::BTreeSet;

use gfs_proto::id::ChunkHandle;
use gfs_proto::time::UnixMs;

/// The end of a lease, and its chunk.
pub(crate) type LeaseKey = (UnixMs, ChunkHandle);

#[derive(Default)]
pub(crate) struct LeaseCursor {
    /// The start of the next batch; `None` between two passes.
    next: Option<LeaseKey>,
    /// The last lease when the pass began. Extended leases move behind it, and would otherwise keep the pass from ending.
    last: LeaseKey,
}

impl LeaseCursor {
    /// The next leases that end after `wall`, at most `limit`.
    pub(crate) fn take_batch(
        &mut self,
        leases: &BTreeSet<LeaseKey>,
        wall: UnixMs,
        limit: usize,
    ) -> Vec<LeaseKey> {
        if self.next.is_none() {
            self.last = leases.last().copied().unwrap_or_default();
        }
        let first: LeaseKey = self.next.unwrap_or_default().max((wall, ChunkHandle::from_raw(u64::MAX)));
        let last = self.last;
        let mut rest = leases.range(first..).copied().take_while(|lease| *lease <= last);
        let batch: Vec<LeaseKey> = rest.by_ref().take(limit).collect();
        self.next = rest.next();
        batch
    }

    /// Makes the next batch start at this lease of the last batch.
    pub(crate) fn rewind_to(&mut self, lease: LeaseKey) {
        self.next = Some(lease);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lease(end: u64) -> LeaseKey {
        (UnixMs::from_raw(end), ChunkHandle::from_raw(1))
    }

    #[test]
    fn batches_are_bounded_and_skip_ended_leases() {
        let leases: BTreeSet<LeaseKey> = (1..=1000).map(lease).collect();
        let (mut cursor, wall) = (LeaseCursor::default(), UnixMs::from_raw(500));
        assert_eq!(cursor.take_batch(&leases, wall, 2), [501, 502].map(lease));
        assert_eq!(cursor.take_batch(&leases, wall, 2), [503, 504].map(lease));
        cursor.rewind_to(lease(504));
        assert_eq!(cursor.take_batch(&leases, wall, 2), [504, 505].map(lease));
        assert!(cursor.take_batch(&leases, UnixMs::from_raw(2000), 2).is_empty());
    }

    #[test]
    fn pass_ends_although_later_leases_arrive() {
        let mut leases: BTreeSet<LeaseKey> = (1..=3).map(lease).collect();
        let (mut cursor, wall) = (LeaseCursor::default(), UnixMs::default());
        assert_eq!(cursor.take_batch(&leases, wall, 2), [1, 2].map(lease));
        leases.extend([4, 5].map(lease));
        assert_eq!(cursor.take_batch(&leases, wall, 2), [lease(3)]);
        assert_eq!(cursor.take_batch(&leases, wall, 9), [1, 2, 3, 4, 5].map(lease));
    }
}
