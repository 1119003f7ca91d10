//! Reads and verifies the pieces of this server. These calls wait for the disk.

use std::ops::Range;

use bytes::Bytes;
use gfs_proto::coding::{ShardHandle, ShardIndex};
use gfs_proto::id::ChunkHandle;
use gfs_proto::size::BLOCK_BYTES;
use gfs_proto::{Error, Result};

use crate::codec::{Description, ShardVerifier};
use crate::requests::read::report_if_bad_block;
use crate::state::server::Chunkserver;
use crate::store::ReadFrom;

/// Verifies all blocks of a shard on the device, and then its hash. If only that is wrong, the whole payload counts as
/// damaged, because nothing tells which blocks are.
/// Fails with [`Error::Corrupt`] or [`Error::Unreadable`].
pub(crate) fn verify_shard(server: &Chunkserver, description: &Description, index: ShardIndex) -> Result<()> {
    let shard = ShardHandle::new(description.handle(), index);
    let handle = shard.stored();
    let was_wrong = server.store.has_wrong_hash(handle);
    if !was_wrong {
        check_all_blocks(server, handle)?;
    }
    let length = server.call_store(handle, || server.store.state(handle))?.length;
    let mut verifier = ShardVerifier::new(description, index);
    for offset in (description.header_bytes()..length).step_by(BLOCK_BYTES as usize) {
        verifier.update(&read_own_piece(server, handle, offset..length.min(offset + BLOCK_BYTES))?);
    }
    if verifier.finish().is_ok() {
        if was_wrong {
            server.store.forget_wrong_hash(handle);
            check_all_blocks(server, handle)?;
        }
        return Ok(());
    }
    // A shard with another description may have replaced this one meanwhile.
    if server.shard_description(shard)?.hash() == description.hash() {
        tracing::warn!(%shard, "damaged shard found, to be replaced: hash mismatch");
        let payload = description.header_bytes() / BLOCK_BYTES..length.div_ceil(BLOCK_BYTES);
        server.call_store(handle, || server.store.mark_wrong_hash(handle, payload))?;
        server.report_condition(handle);
    }
    Err(Error::Corrupt { handle: shard.chunk(), block: 0 })
}

/// Verifies a piece on the device, and fails with its first bad block.
pub(crate) fn check_all_blocks(server: &Chunkserver, piece: ChunkHandle) -> Result<()> {
    let (bad, handle) = (server.verify_replica(piece, ReadFrom::Device)?, piece.chunk());
    if let Some(block) = bad.corrupt.iter().next() {
        return Err(Error::Corrupt { handle, block });
    }
    let unreadable = bad.unreadable.iter().next();
    unreadable.map_or(Ok(()), |block| Err(Error::Unreadable { handle, block, cause: "I/O error".into() }))
}

/// Verified bytes of the piece with this stored handle.
pub(crate) fn read_own_piece(server: &Chunkserver, piece: ChunkHandle, range: Range<u32>) -> Result<Bytes> {
    let read = server.call_store(piece, || server.store.read(piece, range.start, range.end - range.start));
    read.map(|read| read.data).inspect_err(|error| report_if_bad_block(server, piece, error))
}
