//! Gives the stored bytes of a shard to another chunkserver. This needs no validation and no version: a shard never changes,
//! and the reader names its description.

use gfs_proto::coding::ShardHandle;
use gfs_proto::net::blocking;
use gfs_proto::{Error, Result};

use crate::data::{ExpectedShard, ReadPlan, ReadRequest};
use crate::state::chunk::State;
use crate::state::server::Chunkserver;

impl Chunkserver {
    /// Like [`Self::read_chunk`], for the handle of a shard. Never waits for another server.
    ///
    /// An empty read with `verify` asks this server to compare the whole shard with its SHA-256.
    pub(crate) fn read_for_sibling(
        &self,
        request: &ReadRequest,
        expected: &ExpectedShard,
    ) -> Result<Option<ReadPlan>> {
        let handle = request.handle;
        let shard = ShardHandle::from_stored(handle).ok_or(Error::NoSuchChunk { handle })?;
        let chunk = self.chunk_for_request(handle)?;
        if request.length == 0 && request.reports_damage {
            blocking(|| self.verify_shard(&*self.shard_description(shard)?, shard.index()))?;
        }
        self.run_read_locked(&chunk, self.is_quick_to_read(request), |state: &mut State| {
            // Guard one_block_ends_shard: neither bad blocks nor flags are a reason to refuse, as the reader checks each block.
            let stored_length = state.replica(handle)?.summary().end.length;
            if !self.is_expected_shard(shard, expected)? {
                return Err(Error::NoSuchChunk { handle });
            }
            let length = stored_length.saturating_sub(request.offset).min(request.length);
            let parts = self.plan_parts(&ReadRequest { length, ..*request })?;
            Ok(parts.map(|parts| ReadPlan { committed_length: stored_length, sealed: true, parts }))
        })
    }

    fn is_expected_shard(&self, shard: ShardHandle, expected: &ExpectedShard) -> Result<bool> {
        match self.shard_description(shard) {
            Ok(description) => Ok(description.hash() == expected.description),
            Err(Error::Corrupt { .. } | Error::Unreadable { .. }) if !expected.header_crcs.is_empty() => {
                Ok(self.store.content(shard.stored())?.block_crcs.starts_with(&expected.header_crcs))
            }
            Err(error) => Err(error),
        }
    }
}
