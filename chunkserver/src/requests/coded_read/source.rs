//! Reads the stored bytes of one shard, from this server's store or from a sibling.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use gfs_proto::coding::{DescriptionHash, SHARDS_MAX, ShardHandle, ShardIndex};
use gfs_proto::frame::{Payload, payload_crcs};
use gfs_proto::id::{ChunkHandle, ChunkVersion};
use gfs_proto::link::{self, Links, Peer};
use gfs_proto::size::BLOCK_BYTES;
use gfs_proto::{Error, Result, pb};

use super::for_sibling::read_for_sibling;
use crate::codec::{Description, ShardHeader};
use crate::data::read::ReadPart;
use crate::data::{ExpectedShard, ReadRequest};
use crate::state::server::Chunkserver;

/// Timeout for an answer from the server that holds another shard.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// A shard is on two servers while it is moved.
const SOURCES_MAX: usize = 2 * SHARDS_MAX as usize;

/// A shard, and a server that has it.
pub(super) struct ShardSource {
    pub(super) shard: ShardHandle,
    pub(super) holder: Peer,
    /// Shows the chunk access token for this shard.
    links: Links,
}

/// Whether the bytes go from the holder's file to the socket, or the holder checks them first and records any damage.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Sending {
    FromFile,
    Verified,
}

impl ShardSource {
    /// Leaves out sources that are no shards. This server comes first.
    pub(super) fn parse_all(
        server: &Chunkserver,
        chunk: ChunkHandle,
        sources: &[pb::PieceSource],
    ) -> Vec<Self> {
        let parse = |source: &pb::PieceSource| {
            Some(Self {
                shard: ShardHandle::new(chunk, ShardIndex::new(source.index?)?),
                holder: Peer::from(source.server.as_ref()?),
                links: server.links.showing(&Vec::from_iter(source.pass.clone()).into()),
            })
        };
        let mut parsed: Vec<Self> = sources.iter().filter_map(parse).take(SOURCES_MAX).collect();
        parsed.sort_by_key(|source| source.holder.server != server.own_id());
        parsed
    }

    /// Reads whole blocks of the payload, up to its end, and checks them against the description.
    pub(super) async fn read_payload(
        &self,
        server: &Chunkserver,
        description: &Description,
        range: Range<u32>,
    ) -> Result<Bytes> {
        let (index, header_bytes) = (self.shard.index(), description.header_bytes());
        let end = range.end.next_multiple_of(BLOCK_BYTES).min(description.layout().payload_length(index));
        let stored = header_bytes + range.start..header_bytes + end.max(range.start);
        let mut expected = ExpectedShard { description: description.hash(), header_crcs: Vec::new() };
        let mut read = self.read_stored(server, stored.clone(), &expected, Sending::FromFile).await;
        if matches!(read, Err(Error::Corrupt { .. } | Error::Unreadable { .. })) {
            // The damage may have happened on the way, or be in the header only.
            expected.header_crcs = payload_crcs(0, &description.header(index));
            read = self.read_stored(server, stored.clone(), &expected, Sending::Verified).await;
        }
        let Payload { bytes, crcs, .. } = read?;
        let described = description.payload_crcs(index).get((range.start / BLOCK_BYTES) as usize..);
        if bytes.len() != stored.len() || !described.is_some_and(|described| described.starts_with(&crcs)) {
            return Err(Error::Corrupt { handle: self.shard.stored(), block: stored.start / BLOCK_BYTES });
        }
        Ok(bytes)
    }

    /// Asks the holder to compare the shard with its hash. It reports any damage to the masters itself.
    pub(super) async fn request_verification(&self, server: &Chunkserver, hash: DescriptionHash) {
        let expected = ExpectedShard { description: hash, header_crcs: Vec::new() };
        if let Err(error) = self.read_stored(server, 0..0, &expected, Sending::Verified).await {
            tracing::debug!(shard = %self.shard, %error, "verification of a shard failed");
        }
    }

    async fn read_description(&self, server: &Chunkserver, hash: DescriptionHash) -> Result<Description> {
        let expected = ExpectedShard { description: hash, header_crcs: Vec::new() };
        let mut header = self.read_stored(server, 0..BLOCK_BYTES, &expected, Sending::Verified).await?;
        let length = ShardHeader::length(&header.bytes)?;
        if length > BLOCK_BYTES {
            header = self.read_stored(server, 0..length, &expected, Sending::Verified).await?;
        }
        let description = ShardHeader::decode(&header.bytes)?.description;
        if description.hash() == hash {
            Ok(description)
        } else {
            Err(Error::NoSuchChunk { handle: self.shard.stored() })
        }
    }

    /// The bytes match the checksums that come with them.
    async fn read_stored(
        &self,
        server: &Chunkserver,
        range: Range<u32>,
        expected: &ExpectedShard,
        sending: Sending,
    ) -> Result<Payload> {
        let (handle, version) = (self.shard.stored(), ChunkVersion::NONE);
        let (offset, length) = (range.start, range.end - range.start);
        if self.holder.server == server.own_id() {
            let request = ReadRequest {
                handle,
                version,
                offset,
                length,
                verify: true,
                reports_damage: true,
                max_age: Duration::ZERO,
                timeout: ANSWER_TIMEOUT,
            };
            return match read_for_sibling(server, &request, expected)?.and_then(|mut plan| plan.parts.pop()) {
                Some(ReadPart::Bytes(bytes, crcs)) => Ok(Payload { offset, bytes, crcs }),
                Some(ReadPart::File(_)) | None => Ok(Payload::default()),
            };
        }
        let meta = pb::ReadMeta {
            verify: sending == Sending::Verified,
            description_hash: expected.description.to_message(),
            header_crcs: expected.header_crcs.clone(),
            ..pb::ReadMeta::default()
        };
        let range = link::Range { handle, version, offset, length };
        let began = server.now();
        let read = Box::pin(self.links.read_shard(&self.holder, &range, meta, ANSWER_TIMEOUT)).await;
        if let Err(Error::Unavailable { .. }) = read {
            server.siblings.avoid(self.holder.server, server.now());
        } else if read.is_ok() && sending == Sending::FromFile {
            server.siblings.record_latency(self.holder.server, server.now().since(began), server.now());
        }
        read
    }
}

/// Reads the description with this hash from the first source whose header is intact.
pub(crate) async fn fetch_description(
    server: &Chunkserver,
    handle: ChunkHandle,
    hash: DescriptionHash,
    sources: &[pb::PieceSource],
) -> Result<Arc<Description>> {
    let mut sources = ShardSource::parse_all(server, handle, sources);
    let now = server.now();
    sources.sort_by_cached_key(|source| server.siblings.is_avoided(source.holder.server, now));
    for source in sources {
        match source.read_description(server, hash).await {
            Ok(description) => return Ok(Arc::new(description)),
            Err(error) => tracing::debug!(shard = %source.shard, %error, "could not read a description"),
        }
    }
    Err(Error::NoReplica { handle })
}
