//! Gives the stored bytes of a shard to another chunkserver. This needs no validation and no version: a shard never changes,
//! and the reader names its description.

use gfs_proto::coding::ShardHandle;
use gfs_proto::net::blocking;
use gfs_proto::{Error, Result};

use super::own_piece::verify_shard;
use crate::data::{ExpectedShard, ReadPlan, ReadRequest};
use crate::requests::read::{is_quick_to_read, plan_parts, run_read_locked};
use crate::state::chunk::State;
use crate::state::server::Chunkserver;

/// Like `read_chunk`, for the handle of a shard. Never waits for another server.
///
/// An empty read with `verify` asks this server to compare the whole shard with its hash.
pub(crate) fn read_for_sibling(
    server: &Chunkserver,
    request: &ReadRequest,
    expected: &ExpectedShard,
) -> Result<Option<ReadPlan>> {
    let handle = request.handle;
    let shard = ShardHandle::from_stored(handle).ok_or(Error::NoSuchChunk { handle })?;
    let chunk = server.chunk_for_request(handle)?;
    if request.length == 0 && request.reports_damage {
        blocking(|| verify_shard(server, &*server.shard_description(shard)?, shard.index()))?;
    }
    run_read_locked(server, &chunk, is_quick_to_read(server, request), |state: &mut State| {
        // Guard one_block_ends_shard: neither bad blocks nor flags are a reason to refuse, as the reader checks each block.
        let stored_length = state.replica(handle)?.summary().end.length;
        if !is_expected_shard(server, shard, expected)? {
            return Err(Error::NoSuchChunk { handle });
        }
        let length = stored_length.saturating_sub(request.offset).min(request.length);
        let parts = plan_parts(server, &ReadRequest { length, ..*request })?;
        Ok(parts.map(|parts| ReadPlan { committed_length: stored_length, sealed: true, parts }))
    })
}

fn is_expected_shard(server: &Chunkserver, shard: ShardHandle, expected: &ExpectedShard) -> Result<bool> {
    match server.shard_description(shard) {
        Ok(description) => Ok(description.hash() == expected.description),
        Err(Error::Corrupt { .. } | Error::Unreadable { .. }) if !expected.header_crcs.is_empty() => {
            Ok(server.store.content(shard.stored())?.block_crcs.starts_with(&expected.header_crcs))
        }
        Err(error) => Err(error),
    }
}
