//! Background verification, which finds damage in rarely read chunks (GFS §5.2).

use std::sync::Arc;

use gfs_proto::id::ChunkHandle;
use gfs_proto::size::BLOCK_BYTES;

use crate::store::disk::chunk::Chunk;
use crate::store::disk::state::Disk;
use crate::store::formats::checksums;
use crate::store::replicas::read;
use crate::store::types::error::{Error, Result};

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ScrubReport {
    /// Chunks that were read to their end.
    pub chunks: u64,
    pub bytes: u64,
    /// Blocks whose checksum does not match.
    pub corrupt: Vec<(ChunkHandle, u32)>,
}

/// Maximum number of bytes that are read at a time.
const PIECE_BYTES: u32 = 16 * BLOCK_BYTES;

/// Position of the scrubber: a chunk, and the next byte to verify in it. If the chunk was deleted, the
/// scrubber goes on with the next one.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ScrubCursor {
    pub(crate) handle: ChunkHandle,
    offset: u32,
}

impl ScrubCursor {
    pub(crate) fn at_start_of(handle: ChunkHandle) -> Self {
        Self { handle, offset: 0 }
    }

    /// Verifies the next piece of a chunk. Returns `false` at the end of the chunk.
    pub(crate) fn verify_next_piece(
        &mut self,
        disk: &Arc<Disk>,
        chunk: &Arc<Chunk>,
        scrubbed: &mut ScrubReport,
    ) -> Result<bool> {
        let length = chunk.state.lock().length();
        let piece = length.saturating_sub(self.offset).min(PIECE_BYTES);
        if piece == 0 {
            scrubbed.chunks += 1;
            return Ok(false);
        }
        match read::read(disk, chunk, self.offset, piece) {
            Ok(_) => self.offset += piece,
            Err(Error::Corrupt { handle, block }) => {
                scrubbed.corrupt.push((handle, block));
                // Continue after the damaged block.
                self.offset = checksums::start_of(block).saturating_add(BLOCK_BYTES);
            }
            // The chunk was changed or removed meanwhile.
            Err(Error::OutOfRange { .. } | Error::NoSuchChunk { .. }) => return Ok(false),
            Err(error) => return Err(error),
        }
        scrubbed.bytes += u64::from(piece);
        metrics::counter!("gfs_scrubbed_bytes_total").increment(piece.into());
        Ok(true)
    }
}

pub(crate) fn verify(disk: &Arc<Disk>, chunk: &Arc<Chunk>) -> Result<Vec<u32>> {
    let mut scrubbed = ScrubReport::default();
    let mut cursor = ScrubCursor::at_start_of(chunk.handle);
    while cursor.verify_next_piece(disk, chunk, &mut scrubbed)? {}
    Ok(scrubbed.corrupt.into_iter().map(|(_, block)| block).collect())
}
