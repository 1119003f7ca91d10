//! What identifies a shard: its index, the handle under which it is stored, and the hash of its description.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::code::SHARDS_MAX;
use crate::id::ChunkHandle;

/// The handles of chunks fit into this many bits. The bits above them hold a shard's index plus one.
const CHUNK_BITS: u32 = 56;

/// Position of a shard in its code, from 0. The data shards come first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(transparent)]
pub struct ShardIndex(u8);

impl ShardIndex {
    /// The index with this number, if any code has it.
    pub fn new(number: u32) -> Option<Self> {
        u8::try_from(number).ok().filter(|number| *number < SHARDS_MAX).map(Self)
    }
    /// The indexes of the largest code, in ascending order.
    pub fn all() -> impl Iterator<Item = Self> + Clone {
        (0..SHARDS_MAX).map(Self)
    }
    pub const fn raw(self) -> u8 {
        self.0
    }
}

impl From<ShardIndex> for u32 {
    fn from(index: ShardIndex) -> Self {
        index.0.into()
    }
}
impl From<ShardIndex> for usize {
    fn from(index: ShardIndex) -> Self {
        index.0.into()
    }
}
impl fmt::Display for ShardIndex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}
debug_as_display!(ShardIndex);
impl<'de> Deserialize<'de> for ShardIndex {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::new(u8::deserialize(deserializer)?.into())
            .ok_or_else(|| serde::de::Error::custom("the shard index is too large"))
    }
}

/// Identifies one shard of a chunk. As text it is `c17.2`.
///
/// It is not `Serialize`, because its number is above 2^53, where JSON is not exact.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ShardHandle {
    chunk: ChunkHandle,
    index: ShardIndex,
}

impl ShardHandle {
    /// Given the stored handle of a shard instead of a chunk's handle, this names a shard of the same chunk.
    pub const fn new(chunk: ChunkHandle, index: ShardIndex) -> Self {
        Self { chunk: ChunkHandle::from_raw(chunk.raw() % (1 << CHUNK_BITS)), index }
    }
    /// Reads [`Self::stored`]. `None` for the handle of a replica.
    pub fn from_stored(stored: ChunkHandle) -> Option<Self> {
        let number = u32::try_from(stored.raw() >> CHUNK_BITS).ok()?.checked_sub(1)?;
        Some(Self::new(stored, ShardIndex::new(number)?))
    }
    /// The handle that the shard has in a chunkserver's store and reports.
    pub const fn stored(self) -> ChunkHandle {
        ChunkHandle::from_raw((self.index.0 as u64 + 1) << CHUNK_BITS | self.chunk.raw())
    }
    pub const fn chunk(self) -> ChunkHandle {
        self.chunk
    }
    pub const fn index(self) -> ShardIndex {
        self.index
    }
}

impl fmt::Display for ShardHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.chunk, self.index)
    }
}
debug_as_display!(ShardHandle);

impl ChunkHandle {
    /// Whether this is the stored handle of a shard.
    pub fn is_shard(self) -> bool {
        self.shard_index().is_some()
    }
    /// The index, if this is the stored handle of a shard.
    pub fn shard_index(self) -> Option<ShardIndex> {
        ShardHandle::from_stored(self).map(ShardHandle::index)
    }
    /// The chunk to which the replica or shard with this stored handle belongs.
    pub fn chunk(self) -> Self {
        ShardHandle::from_stored(self).map_or(self, ShardHandle::chunk)
    }
    /// The stored handles of all pieces that this chunk can have: the replica, then the shards.
    pub fn pieces(self) -> impl Iterator<Item = Self> + Clone {
        let shards = ShardIndex::all().map(move |index| ShardHandle::new(self, index).stored());
        std::iter::once(self.chunk()).chain(shards)
    }
}

/// `c17` for a chunk, and `c17.2` for the stored handle of one of its shards.
impl fmt::Display for ChunkHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match ShardHandle::from_stored(*self) {
            Some(shard) => fmt::Display::fmt(&shard, f),
            None => write!(f, "c{}", self.raw()),
        }
    }
}

/// The SHA-256 of the description that all shards of a chunk share. Shards fit together only if it is equal.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct DescriptionHash([u8; 32]);

impl DescriptionHash {
    pub const fn from_bytes(bytes: [u8; 32]) -> Self {
        Self(bytes)
    }
    /// The hash with these bytes, if there are 32 of them.
    pub fn from_slice(bytes: &[u8]) -> Option<Self> {
        bytes.try_into().ok().map(Self)
    }
    pub const fn bytes(self) -> [u8; 32] {
        self.0
    }
    /// The hash as a field of a message.
    pub fn to_message(self) -> bytes::Bytes {
        bytes::Bytes::copy_from_slice(&self.0)
    }
}

/// Shows the first eight bytes, which is enough to tell hashes apart in a log.
impl fmt::Display for DescriptionHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0[..8].iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}
debug_as_display!(DescriptionHash);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::volume::{Group, VOLUMES_MAX};

    #[test]
    fn stored_handle_has_the_index_in_its_top_byte() {
        let chunk = ChunkHandle::from_raw(17);
        let shard = ShardHandle::new(chunk, ShardIndex::new(2).unwrap());
        assert_eq!((shard.stored().raw(), shard.to_string().as_str()), (0x0300_0000_0000_0011, "c17.2"));
        assert_eq!(ShardHandle::from_stored(shard.stored()), Some(shard));
        assert_eq!([chunk, shard.stored()].map(|handle| handle.to_string()), ["c17", "c17.2"]);
        assert_eq!(chunk.pieces().map(ChunkHandle::chunk).collect::<Vec<_>>(), [chunk; 16]);
        assert!(![17, 16 << 56, u64::MAX].map(ChunkHandle::from_raw).into_iter().any(ChunkHandle::is_shard));
    }

    #[test]
    fn shards_belong_to_the_group_of_their_chunk() {
        for group in [0, 1, VOLUMES_MAX].into_iter().filter_map(Group::from_number) {
            for chunk in [group.ids().start, group.ids().end - 1].map(ChunkHandle::from_raw) {
                for (piece, range) in chunk.pieces().zip(group.piece_ranges()) {
                    assert_eq!(Group::of_id(piece.raw()), group);
                    assert!(range.contains(&piece.raw()));
                }
            }
        }
    }
}
