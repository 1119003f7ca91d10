//! Tracks which blocks of a replica change while future members fetch it (docs/develop/protocol.md, Prefetch).

use gfs_proto::blocks::BlockSet;
use gfs_proto::size::BLOCK_BYTES;

/// Only whole blocks are offered, so bytes that are added at the end change nothing that was fetched.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Offer {
    pub(crate) id: u64,
    pub(crate) overwritten: BlockSet,
}

impl Offer {
    pub(super) fn new(id: u64) -> Self {
        Self { id, overwritten: BlockSet::default() }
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
