//! Size limits, and the arithmetic of offsets, chunks and blocks.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::id::ChunkIndex;

/// Size of a block, the part of a chunk that has its own checksum (GFS §5.2).
pub const BLOCK_BYTES: u32 = 64 * 1024;
/// Default size of a chunk (GFS §2.5).
pub const CHUNK_BYTES_DEFAULT: u32 = 64 * 1024 * 1024;
/// Smallest chunk size that a cluster may have.
pub const CHUNK_BYTES_MIN: u32 = 4 * BLOCK_BYTES;
/// Largest chunk size that a cluster may have.
pub const CHUNK_BYTES_MAX: u32 = 1024 * 1024 * 1024;
/// A chunkserver gets new chunks only while it has free space for this many full chunks.
pub const ROOM_CHUNKS: u64 = 2;
/// The unit in which file systems allocate space, and so the smallest hole.
pub const PAGE_BYTES: u32 = 4096;
/// Largest number of chunks in a file.
pub const CHUNKS_PER_FILE_MAX: u32 = 1 << 24;
/// Largest payload of a data frame, and so of one write or append request.
pub const PAYLOAD_BYTES_MAX: u32 = 16 * 1024 * 1024;
/// Longest file that is stored as a draft, in one request. A longer file is stored in several steps, while
/// its source is still being read.
pub const DRAFT_BYTES_MAX: u32 = 1024 * 1024;
/// Longest draft that is sent in parts. Its sender keeps it in memory, to store it in another way after a failure.
pub const LONG_DRAFT_BYTES_MAX: u32 = 32 * 1024 * 1024;
/// Maximum number of files that one call makes or looks up.
pub const GROUP_MAX: usize = 64;
/// Maximum number of replicas that one order deletes. A chunkserver needs far less than the order's timeout for them.
pub const DELETIONS_MAX: usize = 512;
/// Default number of replicas (GFS §2.3).
pub const REPLICATION_DEFAULT: u32 = 3;
/// Largest number of replicas that a file may ask for.
pub const REPLICATION_MAX: u32 = 16;
/// Largest gRPC message that servers and clients accept.
pub const MESSAGE_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Longest address of a server: a host name and a port. The replicated state refuses longer ones.
pub const ADDRESS_BYTES_MAX: usize = 300;
/// Longest name of a rack. The replicated state refuses longer ones.
pub const RACK_BYTES_MAX: usize = 255;
/// Maximum number of leases, and of failures, in one heartbeat. If there are more, successive heartbeats take turns.
pub const HEARTBEAT_ENTRIES_MAX: usize = 1024;
/// Maximum number of servers whose times for mutations one heartbeat reports. In a larger cluster, other chunkservers
/// compare the rest.
pub const TIMED_SERVERS_MAX: usize = 64;
/// Maximum number of clients in a chunkserver's question which sessions have expired.
pub const ASKED_SESSIONS_MAX: usize = 8192;

// A chunk consists of whole blocks, and a draft travels in one frame.
const _: () = assert!(CHUNK_BYTES_DEFAULT.is_multiple_of(BLOCK_BYTES));
const _: () = assert!(CHUNK_BYTES_MIN <= CHUNK_BYTES_DEFAULT && CHUNK_BYTES_DEFAULT <= CHUNK_BYTES_MAX);
const _: () = assert!(DRAFT_BYTES_MAX <= PAYLOAD_BYTES_MAX);
const _: () = assert!(REPLICATION_DEFAULT <= REPLICATION_MAX);

/// A byte position in a file.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ByteOffset(u64);

impl ByteOffset {
    /// The position `raw` bytes after the start of the file.
    pub const fn from_raw(raw: u64) -> Self {
        Self(raw)
    }
    /// Number of bytes before this position.
    pub const fn raw(self) -> u64 {
        self.0
    }
}
impl fmt::Display for ByteOffset {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The chunk size of a cluster: a multiple of a block, from [`CHUNK_BYTES_MIN`] to [`CHUNK_BYTES_MAX`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(try_from = "u32", into = "u32")]
pub struct ChunkBytes(u32);

/// A number that can't be a chunk size.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error(
    "a chunk size must be a multiple of 64 KiB from {CHUNK_BYTES_MIN} to {CHUNK_BYTES_MAX} bytes, not {0}"
)]
pub struct ChunkBytesError(pub u64);

impl ChunkBytes {
    /// The default size, 64 MiB.
    pub const DEFAULT: Self = Self(CHUNK_BYTES_DEFAULT);

    pub fn parse(bytes: u64) -> Result<Self, ChunkBytesError> {
        match u32::try_from(bytes) {
            Ok(size) if size % BLOCK_BYTES == 0 && (CHUNK_BYTES_MIN..=CHUNK_BYTES_MAX).contains(&size) => {
                Ok(Self(size))
            }
            _ => Err(ChunkBytesError(bytes)),
        }
    }
    pub const fn raw(self) -> u32 {
        self.0
    }
    /// Largest record that can be appended: a quarter of a chunk (GFS §3.3), but at most [`PAYLOAD_BYTES_MAX`].
    pub const fn record_bytes_max(self) -> u32 {
        let quarter = self.0 / 4;
        if quarter < PAYLOAD_BYTES_MAX { quarter } else { PAYLOAD_BYTES_MAX }
    }
    /// The chunk that contains a position, and the position within it; `None` beyond the largest file.
    pub fn locate(self, offset: ByteOffset) -> Option<(ChunkIndex, u32)> {
        let index = u32::try_from(offset.0 / u64::from(self.0)).ok()?;
        let within = u32::try_from(offset.0 % u64::from(self.0)).ok()?;
        (index < CHUNKS_PER_FILE_MAX).then_some((ChunkIndex::from_raw(index), within))
    }
    /// The position in the file at which a chunk begins.
    pub fn start_of(self, index: ChunkIndex) -> ByteOffset {
        ByteOffset(u64::from(index.raw()) * u64::from(self.0))
    }
    /// Largest size of a file.
    pub fn file_bytes_max(self) -> u64 {
        u64::from(CHUNKS_PER_FILE_MAX) * u64::from(self.0)
    }
}
impl TryFrom<u32> for ChunkBytes {
    type Error = ChunkBytesError;
    fn try_from(bytes: u32) -> Result<Self, ChunkBytesError> {
        Self::parse(bytes.into())
    }
}
impl From<ChunkBytes> for u32 {
    fn from(size: ChunkBytes) -> Self {
        size.0
    }
}

/// Cuts a range of a chunk into pieces at the block borders, and returns the length of each piece. A data
/// frame has one checksum for each of these pieces.
pub fn block_pieces(offset: u32, length: u32) -> impl Iterator<Item = u32> {
    let mut at = u64::from(offset);
    let end = at + u64::from(length);
    std::iter::from_fn(move || {
        if at >= end {
            return None;
        }
        let border = (at / u64::from(BLOCK_BYTES) + 1) * u64::from(BLOCK_BYTES);
        let piece = border.min(end) - at;
        at += piece;
        u32::try_from(piece).ok()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn payload_pieces_end_where_blocks_end() {
        assert_eq!(block_pieces(0, 0).count(), 0);
        assert_eq!(block_pieces(65_535, 2).collect::<Vec<_>>(), [1, 1]);
        assert_eq!(block_pieces(10, 200_000).sum::<u32>(), 200_000);
        assert_eq!(block_pieces(u32::MAX, u32::MAX).map(u64::from).sum::<u64>(), u64::from(u32::MAX));
    }

    #[test]
    fn a_position_belongs_to_one_chunk() {
        let size = ChunkBytes::parse(1 << 20).unwrap();
        let (index, within) = size.locate(ByteOffset::from_raw((3 << 20) + 5)).unwrap();
        assert_eq!((index.raw(), within), (3, 5));
        assert_eq!(size.start_of(index).raw(), 3 << 20);
        assert_eq!(size.locate(ByteOffset::from_raw(u64::MAX)), None);
        assert!(ChunkBytes::parse(100).is_err() && ChunkBytes::parse(u64::MAX).is_err());
    }
}
