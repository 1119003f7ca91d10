//! Sets of the blocks of one chunk, and the bad blocks of a replica (docs/develop/protocol.md, Damaged blocks).

use std::ops::Range;

use super::size::{BLOCK_BYTES, CHUNK_BYTES_MAX};
use crate::pb;

/// Size of the bitmap of the largest chunk.
const BITMAP_BYTES_MAX: usize = (CHUNK_BYTES_MAX / BLOCK_BYTES / 8) as usize;

/// Indexes of blocks. Block `n` is bit `n % 8` of byte `n / 8`, also in messages.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct BlockSet {
    /// Never ends with a zero, so that equal sets are equal values.
    bitmap: Vec<u8>,
}

impl BlockSet {
    /// Ignores blocks beyond the largest chunk.
    pub fn from_bitmap(bitmap: &[u8]) -> Self {
        let mut set = Self { bitmap: bitmap.iter().copied().take(BITMAP_BYTES_MAX).collect() };
        set.trim();
        set
    }
    pub fn bitmap(&self) -> &[u8] {
        &self.bitmap
    }

    pub fn is_empty(&self) -> bool {
        self.bitmap.is_empty()
    }
    pub fn count(&self) -> u32 {
        self.bitmap.iter().map(|byte| byte.count_ones()).sum()
    }
    pub fn contains(&self, block: u32) -> bool {
        self.bitmap.get(block as usize / 8).is_some_and(|byte| byte >> (block % 8) & 1 == 1)
    }
    /// In ascending order.
    pub fn iter(&self) -> impl Iterator<Item = u32> + '_ {
        (0..).take(self.bitmap.len() * 8).filter(|block| self.contains(*block))
    }

    /// Returns whether the block is new in the set.
    pub fn insert(&mut self, block: u32) -> bool {
        let (is_new, index) = (!self.contains(block), block as usize / 8);
        self.bitmap.resize(self.bitmap.len().max(index + 1), 0);
        self.bitmap[index] |= 1 << (block % 8);
        is_new
    }
    pub fn remove(&mut self, block: u32) {
        if let Some(byte) = self.bitmap.get_mut(block as usize / 8) {
            *byte &= !(1 << (block % 8));
            self.trim();
        }
    }

    fn trim(&mut self) {
        while self.bitmap.pop_if(|byte| *byte == 0).is_some() {}
    }
}

impl FromIterator<u32> for BlockSet {
    fn from_iter<I: IntoIterator<Item = u32>>(blocks: I) -> Self {
        let mut set = Self::default();
        for block in blocks {
            set.insert(block);
        }
        set
    }
}

/// The blocks that a replica can't supply. No block is in both sets.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct BadBlocks {
    /// Their bytes don't match their checksums.
    pub corrupt: BlockSet,
    /// They could not be read, which says nothing about their bytes.
    pub unreadable: BlockSet,
}

impl BadBlocks {
    pub fn is_empty(&self) -> bool {
        self.corrupt.is_empty() && self.unreadable.is_empty()
    }
    pub fn contains(&self, block: u32) -> bool {
        self.corrupt.contains(block) || self.unreadable.contains(block)
    }
    pub fn overlaps(&self, mut blocks: Range<u32>) -> bool {
        !self.is_empty() && blocks.any(|block| self.contains(block))
    }
    pub fn iter(&self) -> impl Iterator<Item = u32> + '_ {
        self.corrupt.iter().chain(self.unreadable.iter())
    }
    pub fn remove(&mut self, block: u32) {
        self.corrupt.remove(block);
        self.unreadable.remove(block);
    }

    /// `None` if no block is bad.
    pub fn to_message(&self) -> Option<pb::BadBlocks> {
        (!self.is_empty()).then(|| pb::BadBlocks {
            corrupt: self.corrupt.bitmap().to_vec().into(),
            unreadable: self.unreadable.bitmap().to_vec().into(),
        })
    }
}

impl From<&pb::BadBlocks> for BadBlocks {
    fn from(message: &pb::BadBlocks) -> Self {
        Self {
            corrupt: BlockSet::from_bitmap(&message.corrupt),
            unreadable: BlockSet::from_bitmap(&message.unreadable),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_set_equals_its_bitmap_whatever_was_removed() {
        let mut set: BlockSet = [0, 9, 1023].into_iter().collect();
        assert_eq!((set.count(), set.insert(9), set.insert(3)), (3, false, true));
        set.remove(1023);
        assert_eq!(set.bitmap(), [0b1001, 0b10]);
        assert_eq!(set, BlockSet::from_bitmap(&[0b1001, 0b10, 0, 0]));
        assert_eq!(set.iter().collect::<Vec<_>>(), [0, 3, 9]);
    }

    #[test]
    fn a_long_bitmap_is_cut_at_the_largest_chunk() {
        assert_eq!(BlockSet::from_bitmap(&[0xff; 1 << 14]).count(), CHUNK_BYTES_MAX / BLOCK_BYTES);
    }
}
