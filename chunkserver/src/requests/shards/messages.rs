//! The fields that several orders and replies share.

use gfs_proto::coding::{DescriptionHash, ShardHandle, ShardIndex};
use gfs_proto::{Error, Result, pb};

use crate::codec::Description;
use crate::requests::grant::parse_chunk_handle;

pub(super) fn parse_shard(handle: u64, index: u32) -> Result<ShardHandle> {
    let index =
        ShardIndex::new(index).ok_or_else(|| Error::bad_argument(format!("invalid shard index {index}")))?;
    Ok(ShardHandle::new(parse_chunk_handle(handle)?, index))
}

pub(super) fn parse_hash(bytes: &[u8]) -> Result<DescriptionHash> {
    DescriptionHash::from_slice(bytes)
        .ok_or_else(|| Error::bad_argument("the hash of a shard's metadata must be 32 bytes long"))
}

pub(super) fn parse_summary_hash(summary: Option<&pb::DescriptionSummary>) -> Result<DescriptionHash> {
    parse_hash(&summary.ok_or_else(|| Error::bad_argument("the request lacks the shards' metadata"))?.hash)
}

pub(super) fn summarize(description: &Description) -> pb::DescriptionSummary {
    pb::DescriptionSummary {
        data_shards: description.code().data().into(),
        parity_shards: description.code().parity().into(),
        length: description.content().length,
        sealed: description.content().sealed,
        source_version: description.source_version().raw(),
        hash: description.hash().to_message(),
    }
}
