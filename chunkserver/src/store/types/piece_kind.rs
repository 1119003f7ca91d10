//! The word for a replica or a shard in messages.

use gfs_proto::id::ChunkHandle;

pub(crate) fn piece_kind(stored: ChunkHandle) -> &'static str {
    if stored.is_shard() { "shard" } else { "replica" }
}
