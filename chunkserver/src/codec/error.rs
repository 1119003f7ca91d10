//! Why shards can't be described, computed or accepted.

use gfs_proto::coding::ShardHandle;

#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum CodecError {
    /// The replica has to stay a replica.
    #[error("the chunk can't be erasure coded: {0}")]
    NotCodable(&'static str),
    /// Another shard may have an intact copy of the description.
    #[error("an erasure-coded shard has a damaged header or damaged metadata")]
    BadHeader,
    #[error("a shard has format {0}, which this release can't read: upgrade this chunkserver")]
    UnknownFormat(u32),
    /// `block` counts from the start of the payload.
    #[error("block {block} of shard {shard} does not match its checksum")]
    BadBlock { shard: ShardHandle, block: u32 },
    #[error("shard {shard} does not match its hash")]
    BadHash { shard: ShardHandle },
    /// The caller has passed the wrong number, indexes or lengths of shards.
    #[error(
        "erasure coding was given shards whose number, indexes or lengths don't match the erasure code; this is a bug in gfs"
    )]
    WrongShards,
}

impl From<CodecError> for gfs_proto::Error {
    fn from(error: CodecError) -> Self {
        Self::internal(error)
    }
}
