//! Tracks which blocks of a replica change while future members fetch it (docs/develop/protocol.md, Prefetch).

use std::time::Duration;

use gfs_proto::blocks::BlockSet;
use gfs_proto::size::BLOCK_BYTES;
use gfs_proto::time::Moment;

/// A server that never joins must not read for ever. The largest chunk takes 18 minutes at the lowest repair rate.
const OPEN_MAX: Duration = Duration::from_secs(30 * 60);

/// Only whole blocks are offered, so bytes that are added at the end change nothing that was fetched.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Offer {
    pub(crate) id: u64,
    pub(crate) overwritten: BlockSet,
    began: Moment,
}

impl Offer {
    pub(super) fn new(id: u64, began: Moment) -> Self {
        Self { id, overwritten: BlockSet::default(), began }
    }

    /// Whether blocks may still be fetched.
    pub(crate) fn is_open(&self, now: Moment) -> bool {
        now.since(self.began) < OPEN_MAX
    }

    /// Notes a mutation of a replica that had `length_before` bytes.
    // Guard overwritten_after_prefetch: equal checksums don't prove equal bytes (docs/develop/decisions/0022).
    pub(super) fn record_write(&mut self, offset: u32, length: u32, length_before: u32) {
        let end = offset.saturating_add(length).min(length_before);
        if offset < end {
            for block in offset / BLOCK_BYTES..end.div_ceil(BLOCK_BYTES) {
                self.overwritten.insert(block);
            }
        }
    }
}
