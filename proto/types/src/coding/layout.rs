//! Which shard has which bytes of a chunk.
//!
//! The *payload* of a shard is what follows its header. The chunk is cut at block borders into k consecutive ranges,
//! which are the payloads of the data shards. So the last data shards can be short or empty; parity is computed as if
//! they were filled with zeros.

use std::ops::Range;

use super::code::Code;
use super::shard_id::ShardIndex;
use crate::size::{BLOCK_BYTES, PAGE_BYTES};

/// The space that a shard of this length usually takes. Its header has one block, most of which is a hole, except in a pack.
pub fn usual_shard_bytes(length: u32) -> u32 {
    if length <= BLOCK_BYTES { length } else { length - BLOCK_BYTES + PAGE_BYTES }
}

/// The layout of one coded chunk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Layout {
    code: Code,
    length: u32,
}

/// Consecutive bytes of a chunk that lie in one data shard.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Part {
    pub index: ShardIndex,
    pub chunk_offset: u32,
    pub payload_offset: u32,
    pub length: u32,
}

impl Layout {
    /// `length` must be the exact length of the chunk, never a rounded one from a report.
    pub const fn new(code: Code, length: u32) -> Self {
        Self { code, length }
    }
    pub const fn code(self) -> Code {
        self.code
    }
    pub const fn length(self) -> u32 {
        self.length
    }

    /// The number of blocks in the payload of a parity shard or a full data shard.
    pub fn shard_blocks(self) -> u32 {
        self.length.div_ceil(BLOCK_BYTES).div_ceil(self.code.data().into())
    }
    /// The length of the payload of a parity shard or a full data shard.
    pub fn shard_bytes(self) -> u32 {
        self.shard_blocks() * BLOCK_BYTES
    }
    /// The bytes of the chunk that a shard has. Empty for a parity shard.
    pub fn chunk_range(self, index: ShardIndex) -> Range<u32> {
        let border = |number: u32| self.shard_bytes().saturating_mul(number).min(self.length);
        border(index.into())..border(u32::from(index) + 1)
    }
    pub fn payload_length(self, index: ShardIndex) -> u32 {
        let range = self.chunk_range(index);
        if self.code.is_data(index) { range.end - range.start } else { self.shard_bytes() }
    }
    /// The space that all shards take, if the chunk has no holes.
    pub fn stored_bytes(self) -> u64 {
        let of_shard = |index| usual_shard_bytes(self.payload_length(index) + BLOCK_BYTES);
        self.code.indexes().map(|index| u64::from(of_shard(index))).sum()
    }

    /// The most space that all shards take, if the chunk has only this many bytes outside its holes.
    pub fn stored_bytes_with_holes(self, data_bytes: u32) -> u64 {
        let parity = u64::from(self.code.parity()) * u64::from(self.shard_bytes().saturating_sub(data_bytes));
        let holes = if data_bytes < self.length { u64::from(self.length - data_bytes) + parity } else { 0 };
        self.stored_bytes().saturating_sub(holes)
    }

    /// Splits a range of the chunk at the borders of the data shards. Leaves out bytes past the end of the chunk.
    pub fn parts(self, range: Range<u32>) -> impl Iterator<Item = Part> + Clone {
        self.code.data_indexes().filter_map(move |index| {
            let shard = self.chunk_range(index);
            let (start, end) = (range.start.max(shard.start), range.end.min(shard.end));
            (start < end).then(|| Part {
                index,
                chunk_offset: start,
                payload_offset: start - shard.start,
                length: end - start,
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_data_shards_are_short_or_empty() {
        let layout = Layout::new(Code::new(4, 2).unwrap(), 4 * BLOCK_BYTES + 1);
        let lengths: Vec<u32> = layout.code().indexes().map(|index| layout.payload_length(index)).collect();
        let full = 2 * BLOCK_BYTES;
        assert_eq!(lengths, [full, full, 1, 0, full, full]);
        assert_eq!(layout.stored_bytes(), u64::from(9 * BLOCK_BYTES + 5 * PAGE_BYTES + 1));
    }

    #[test]
    fn parts_cover_a_range_exactly_once() {
        for code in (0..256).filter_map(Code::from_raw) {
            for length in [8, BLOCK_BYTES, 15 * BLOCK_BYTES + 1, 64 << 20, u32::MAX] {
                let layout = Layout::new(code, length);
                let mut next = 7;
                for part in layout.parts(7..u32::MAX) {
                    assert_eq!(part.chunk_offset, next);
                    assert_eq!(u32::from(part.index) * layout.shard_bytes() + part.payload_offset, next);
                    next += part.length;
                }
                assert_eq!(next, length, "{code}");
            }
        }
    }
}
