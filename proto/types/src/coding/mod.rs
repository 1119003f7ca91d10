//! What masters, chunkservers and clients share about erasure coding: codes, the ids of shards, and which shard has
//! which bytes of a chunk. Only chunkservers compute parity.
//!
//! May use: `error`, `id`, `units`.

mod code;
mod layout;
mod shard_id;
mod spread;

pub use code::{Code, SHARDS_MAX};
pub use layout::{Layout, Part, usual_shard_bytes};
pub use shard_id::{DescriptionHash, ShardHandle, ShardIndex};
pub use spread::Spread;

/// The cluster version from which chunks can be coded.
pub const CODING_LEVEL: u32 = 20;
/// A chunk with more request ids is not coded, because every shard stores all of them.
pub const CODED_REQUESTS_MAX: usize = 1000;
