//! Plans the answer to a read: whole blocks are sent straight from the file with the stored checksums, the
//! rest is read and verified.

use std::sync::Arc;

use bytes::Bytes;
use gfs_proto::Result;
use gfs_proto::id::ChunkHandle;
use gfs_proto::size::BLOCK_BYTES;

use crate::store::files::File;
use crate::store::{self, Store};

#[derive(Clone)]
pub(crate) struct ReadPlan {
    pub(crate) committed_length: u32,
    pub(crate) sealed: bool,
    /// The parts to send, in order.
    pub(crate) parts: Vec<ReadPart>,
}

#[derive(Clone)]
pub(crate) enum ReadPart {
    /// Verified bytes with the checksums of their pieces.
    Bytes(Bytes, Vec<u32>),
    /// Whole blocks of a file, to be sent without reading them.
    File(FileRange),
}

/// Whole blocks of a chunk file with their stored checksums.
#[derive(Clone)]
pub(crate) struct FileRange {
    pub(crate) file: Arc<dyn File>,
    pub(crate) offset: u64,
    /// Number of bytes, a multiple of a block.
    pub(crate) length: u32,
    /// The stored checksums, one for each block.
    pub(crate) crcs: Vec<u32>,
}

/// The chunk from which [`plan_parts_and_read_edges`] reads.
pub(crate) trait ChunkSource {
    /// Reads and verifies bytes, and waits for the disk. The checksums are those of
    /// `size::block_pieces(offset, length)`.
    fn read_verified(&self, offset: u32, length: u32) -> Result<(Bytes, Vec<u32>)>;

    /// The file and the checksums of whole blocks; both arguments are multiples of the block size. `None` if
    /// some of the data is not in the file yet.
    fn file_range(&self, offset: u32, length: u32) -> Result<Option<FileRange>>;
}

pub(crate) struct StoredChunk<'a> {
    pub(crate) store: &'a Store,
    pub(crate) handle: ChunkHandle,
}

impl ChunkSource for StoredChunk<'_> {
    fn read_verified(&self, offset: u32, length: u32) -> Result<(Bytes, Vec<u32>)> {
        let read = self.store.read(self.handle, offset, length)?;
        Ok((read.data, read.crcs))
    }
    fn file_range(&self, offset: u32, length: u32) -> Result<Option<FileRange>> {
        match self.store.file_range(self.handle, offset, length) {
            Ok(store::FileRange { file, crcs }) => {
                Ok(Some(FileRange { file, offset: offset.into(), length, crcs }))
            }
            Err(store::Error::NotFromFile { .. }) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }
}

/// Plans how to send `offset..offset + length`, which the chunk must hold. Whole blocks go straight from the file.
/// Partial blocks at both ends are read and verified now; with `verify`, all blocks are. Returns `None` if some data is
/// not in the file yet: call again with `verify`. Waits for the disk.
pub(crate) fn plan_parts_and_read_edges(
    source: &impl ChunkSource,
    offset: u32,
    length: u32,
    verify: bool,
) -> Result<Option<Vec<ReadPart>>> {
    let end = u64::from(offset) + u64::from(length);
    let block = u64::from(BLOCK_BYTES);
    let first = u64::from(offset).next_multiple_of(block);
    let last = end / block * block;
    let read = |from: u64, to: u64| {
        source
            .read_verified(position_to_u32(from), position_to_u32(to - from))
            .map(|(bytes, crcs)| ReadPart::Bytes(bytes, crcs))
    };
    if length == 0 {
        return Ok(Some(Vec::new()));
    }
    if verify || first >= last {
        return Ok(Some(vec![read(offset.into(), end)?]));
    }
    let Some(whole) = source.file_range(position_to_u32(first), position_to_u32(last - first))? else {
        return Ok(None);
    };
    let mut parts = Vec::with_capacity(3);
    if u64::from(offset) < first {
        parts.push(read(offset.into(), first)?);
    }
    parts.push(ReadPart::File(whole));
    if last < end {
        parts.push(read(last, end)?);
    }
    assert_eq!(parts.iter().map(ReadPart::length).sum::<u32>(), length);
    Ok(Some(parts))
}

/// Converts a position in a chunk to 32 bits. It always fits, because a chunk has at most 1 GiB.
fn position_to_u32(bytes: u64) -> u32 {
    u32::try_from(bytes).unwrap_or(u32::MAX)
}

impl ReadPart {
    pub(crate) fn length(&self) -> u32 {
        match self {
            Self::Bytes(bytes, _) => position_to_u32(bytes.len() as u64),
            Self::File(range) => range.length,
        }
    }
    pub(crate) fn crcs(&self) -> &[u32] {
        match self {
            Self::Bytes(_, crcs) => crcs,
            Self::File(range) => &range.crcs,
        }
    }
}
impl ReadPlan {
    pub(crate) fn length(&self) -> u32 {
        self.parts.iter().map(ReadPart::length).sum()
    }
}
