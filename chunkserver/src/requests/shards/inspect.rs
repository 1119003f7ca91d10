//! Verifies a stored shard, and tells the leader what it is. These calls wait for the disk.

use std::ops::Range;

use bytes::Bytes;
use gfs_proto::coding::{ShardHandle, ShardIndex};
use gfs_proto::id::ChunkHandle;
use gfs_proto::size::BLOCK_BYTES;
use gfs_proto::{Error, Result, pb};

use super::messages::{parse_shard, summarize};
use crate::codec::{Description, ShardVerifier};
use crate::requests::grant::with_place;
use crate::state::server::Chunkserver;
use crate::store::ReadFrom;

impl Chunkserver {
    pub(super) fn inspect_shard(
        &self,
        order: &pb::ReadDescriptionRequest,
    ) -> Result<pb::ReadDescriptionReply> {
        self.check_order_and_note_term(order.head.clone())?;
        let shard = parse_shard(order.handle, order.index)?;
        self.check_disk_responds(shard.stored())?;
        let description = match self.shard_description(shard) {
            Err(Error::NoSuchChunk { .. } | Error::Corrupt { .. } | Error::Unreadable { .. }) => None,
            read => Some(read?),
        };
        let to_verify = description.as_ref().filter(|_| order.verify);
        let is_corrupt = match to_verify.map(|description| self.verify_shard(description, shard.index())) {
            None | Some(Ok(()) | Err(Error::Unreadable { .. })) => false,
            Some(Err(Error::Corrupt { .. })) => true,
            Some(Err(error)) => return Err(error),
        };
        let inspect = pb::InspectReplicaRequest {
            head: order.head.clone(),
            handle: shard.stored().raw(),
            place: false,
        };
        let mut state = self.inspect_replica(&inspect)?;
        state.corrupt |= is_corrupt;
        if let Some(description) = &description {
            state = with_place(state, &description.content().requests);
        }
        Ok(pb::ReadDescriptionReply { summary: description.as_deref().map(summarize), shard: Some(state) })
    }

    /// Verifies all blocks of a shard on the device, and then its SHA-256.
    /// Fails with [`Error::Corrupt`] or [`Error::Unreadable`].
    pub(super) fn verify_shard(&self, description: &Description, index: ShardIndex) -> Result<()> {
        let handle = ShardHandle::new(description.handle(), index).stored();
        self.check_all_blocks(handle)?;
        let length = self.call_store(handle, || self.store.state(handle))?.length;
        let mut verifier = ShardVerifier::new(description, index);
        for offset in (description.header_bytes()..length).step_by(BLOCK_BYTES as usize) {
            verifier.update(&self.read_own_piece(handle, offset..length.min(offset + BLOCK_BYTES))?);
        }
        verifier.finish().map_err(|error| {
            tracing::warn!(%error, "stored shard refused");
            Error::Corrupt { handle: handle.chunk(), block: 0 }
        })
    }

    /// Verifies a piece on the device, and fails with its first bad block.
    pub(super) fn check_all_blocks(&self, piece: ChunkHandle) -> Result<()> {
        let (bad, handle) = (self.verify_replica(piece, ReadFrom::Device)?, piece.chunk());
        if let Some(block) = bad.corrupt.iter().next() {
            return Err(Error::Corrupt { handle, block });
        }
        let unreadable = bad.unreadable.iter().next();
        unreadable.map_or(Ok(()), |block| Err(Error::Unreadable { handle, block, cause: "I/O error".into() }))
    }

    /// Verified bytes of the piece with this stored handle.
    pub(super) fn read_own_piece(&self, piece: ChunkHandle, range: Range<u32>) -> Result<Bytes> {
        let read = self.call_store(piece, || self.store.read(piece, range.start, range.end - range.start));
        read.map(|read| read.data).inspect_err(|error| self.report_if_bad_block(piece, error))
    }
}
