//! Verifies the blocks of a replica, and checks bad blocks again, so that a replica counts again when its disk recovers.

use std::ops::Range;
use std::sync::Arc;

use gfs_proto::blocks::BadBlocks;
use gfs_proto::size::BLOCK_BYTES;

use super::read::{self, ReadFrom};
use crate::store::disk::chunk::Chunk;
use crate::store::disk::state::Disk;
use crate::store::formats::checksums;
use crate::store::types::error::{Error, Result};

/// Maximum number of blocks that are read at a time.
pub(crate) const PIECE_BLOCKS: u32 = 16;
/// Maximum number of damaged replicas that one round checks again.
const RECHECKS_MAX: usize = 256;

/// Verifies those of these blocks that the replica has, and records the bad ones. Returns the number of bytes.
pub(crate) fn verify_blocks(
    disk: &Disk,
    chunk: &Arc<Chunk>,
    blocks: Range<u32>,
    from: ReadFrom,
) -> Result<u32> {
    let start = checksums::start_of(blocks.start);
    let length =
        chunk.state.lock().length().saturating_sub(start).min((blocks.end - blocks.start) * BLOCK_BYTES);
    match read::read_blocks_of(disk, chunk, start, length, from) {
        Ok(_) | Err(Error::Corrupt { .. } | Error::Unreadable { .. }) => Ok(length),
        // The chunk is shorter, or was removed meanwhile.
        Err(Error::OutOfRange { .. } | Error::NoSuchChunk { .. }) => Ok(0),
        Err(error) => Err(error),
    }
}

/// Verifies all blocks, and returns the bad ones.
pub(crate) fn verify(disk: &Disk, chunk: &Arc<Chunk>, from: ReadFrom) -> Result<BadBlocks> {
    let mut first = 0;
    while verify_blocks(disk, chunk, first..first + PIECE_BLOCKS, from)? > 0 {
        first += PIECE_BLOCKS;
    }
    Ok(disk.damaged.of(chunk.handle))
}

/// One round: reads the bad blocks of the damaged replicas that are due.
pub(crate) fn recheck_damaged_replicas(disk: &Disk) -> Result<()> {
    for recheck in disk.damaged.begin_round(RECHECKS_MAX) {
        let Some(chunk) = disk.chunk(recheck.handle) else { continue };
        disk.look_for_missing_file(&chunk);
        if recheck.is_first {
            verify(disk, &chunk, ReadFrom::Device)?;
            continue;
        }
        // A replica that is still bad costs one read, however many of its blocks are.
        for block in disk.damaged.of(chunk.handle).iter() {
            verify_blocks(disk, &chunk, block..block + 1, ReadFrom::Device)?;
            if disk.damaged.of(chunk.handle).contains(block) {
                break;
            }
        }
    }
    Ok(())
}
