//! Names a replica or a shard in messages.

use gfs_proto::coding::ShardHandle;
use gfs_proto::id::ChunkHandle;

/// `c17` for a replica, and `c17.2` for a shard, whose stored handle is a number that no command shows.
pub(crate) fn piece_name(stored: ChunkHandle) -> String {
    ShardHandle::from_stored(stored).map_or_else(|| stored.to_string(), |shard| shard.to_string())
}

pub(crate) fn piece_kind(stored: ChunkHandle) -> &'static str {
    if stored.is_shard() { "shard" } else { "replica" }
}
