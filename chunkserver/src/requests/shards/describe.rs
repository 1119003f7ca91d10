//! Computes the description of a chunk's shards from this server's replica.

use std::ops::Range;

use gfs_proto::coding::{CODED_REQUESTS_MAX, Code};
use gfs_proto::id::{ChunkHandle, ChunkVersion, Serial};
use gfs_proto::net::blocking;
use gfs_proto::size::BLOCK_BYTES;
use gfs_proto::{Error, Result, pb};

use super::budget::{Budget, Priority};
use super::messages::summarize;
use crate::codec::{Describer, Description, HashAlgorithm, Source};
use crate::requests::coded_read::read_own_piece;
use crate::requests::grant::{parse_chunk_handle, parse_version};
use crate::state::server::Chunkserver;

pub(super) async fn describe_chunk(
    server: &Chunkserver,
    order: &pb::DescribeChunkRequest,
    budget: &Budget,
) -> Result<pb::DescribeChunkReply> {
    server.check_order_and_note_term(order.head.clone())?;
    let (handle, version) = (parse_chunk_handle(order.handle)?, parse_version(order.version)?);
    let code = Code::new(order.data_shards, order.parity_shards)?;
    let memory = budget.reserve(code, Priority::Background).await?;
    let algorithm = if order.allows_xxh3 { HashAlgorithm::Xxh3 } else { HashAlgorithm::Sha256 };
    let description =
        blocking(|| compute_description(server, handle, version, code, algorithm, memory.step_bytes))?;
    Ok(pb::DescribeChunkReply {
        summary: Some(summarize(&description)),
        description: description.encoded().clone(),
    })
}

/// Locks the replica only for moments, so a writer never waits for this. It makes this call fail instead.
fn compute_description(
    server: &Chunkserver,
    handle: ChunkHandle,
    version: ChunkVersion,
    code: Code,
    algorithm: HashAlgorithm,
    step_bytes: u32,
) -> Result<Description> {
    check_unchanged_since(server, handle, version)?;
    let content = server.call_store(handle, || server.store.content(handle))?;
    if content.requests.len() > CODED_REQUESTS_MAX {
        let (size, limit) = (content.requests.len() as u64, CODED_REQUESTS_MAX as u64);
        return Err(Error::TooLarge {
            what: format!("the chunk can't be erasure coded yet: the list of recent writes to {handle}"),
            size,
            limit,
        });
    }
    let mut describer =
        Describer::new(Source { handle, version, content }, code, algorithm).map_err(Error::bad_argument)?;
    while let Some(ranges) = describer.next_stripe(step_bytes / BLOCK_BYTES) {
        let read = |range: Range<u32>| read_own_piece(server, handle, range);
        let stripe = ranges.into_iter().map(read).collect::<Result<Vec<_>>>()?;
        check_unchanged_since(server, handle, version)?;
        describer.add_stripe(&stripe.iter().map(|bytes| &bytes[..]).collect::<Vec<_>>())?;
    }
    Ok(describer.finish()?)
}

/// Checks that the replica has exactly the content that it adopted at this version.
fn check_unchanged_since(server: &Chunkserver, handle: ChunkHandle, version: ChunkVersion) -> Result<()> {
    let chunk = server.chunk_for_request(handle)?;
    let held = chunk.with_state(|state| state.replica(handle)?.summary_if_version_matches(version))?;
    let is_unchanged = !held.partial && held.adopted == version && held.end.serial == Serial::default();
    if is_unchanged { Ok(()) } else { Err(Error::NotValidated { handle, damaged: false }) }
}
