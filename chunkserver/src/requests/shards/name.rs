//! A member's part in a grant of shards. Shards never change, so there is no primary and nothing to reconcile.

use gfs_proto::coding::{DescriptionHash, SHARDS_MAX, ShardHandle};
use gfs_proto::id::ChunkVersion;
use gfs_proto::{Error, Result, pb};

use super::messages::{parse_hash, parse_shard};
use crate::requests::coded_read::verify_shard;
use crate::requests::grant::{parse_chunk_handle, parse_version};
use crate::state::change_journal::Change;
use crate::state::chunk::summary_of;
use crate::state::server::Chunkserver;

#[derive(Clone, Copy)]
struct Naming {
    version: ChunkVersion,
    hash: DescriptionHash,
    verify: bool,
    keeps_readers: bool,
}

/// Waits for the disk.
pub(super) fn name_shards(
    server: &Chunkserver,
    order: &pb::NameShardsRequest,
) -> Result<pb::NameShardsReply> {
    server.check_order_and_note_term(order.head.clone())?;
    let (handle, version) = (parse_chunk_handle(order.handle)?, parse_version(order.version)?);
    let hash = parse_hash(&order.description_hash)?;
    if !(1..=usize::from(SHARDS_MAX)).contains(&order.indexes.len()) {
        return Err(Error::bad_argument(format!("a request must name 1 to {SHARDS_MAX} shards")));
    }
    let serving = server.serving_shards(handle);
    let mut stored_lengths = Vec::new();
    for index in &order.indexes {
        let shard = parse_shard(order.handle, *index)?;
        // Guard former_member_keeps_readers: a shard that is taken back may have missed a grant that refused them.
        let keeps_readers = order.keeps_readers && serving.contains(&shard);
        stored_lengths.push(name_shard(
            server,
            shard,
            Naming { version, hash, verify: order.verify, keeps_readers },
        )?);
    }
    server.exclude_older_pieces(handle, version);
    tracing::debug!(%handle, %version, indexes = ?order.indexes, "shards named");
    Ok(pb::NameShardsReply { epoch: server.epoch().raw(), stored_lengths })
}

fn name_shard(server: &Chunkserver, shard: ShardHandle, naming: Naming) -> Result<u32> {
    let (handle, absent) = (shard.stored(), Error::NoSuchChunk { handle: shard.chunk() });
    let before = server.piece_summary(handle).ok_or_else(|| absent.clone())?;
    server.check_disk_responds(handle)?;
    // Guard flag_ends_shard: a shard from an older copy of its directory is as good as any, if it matches its hash.
    let must_verify = naming.verify || before.partial;
    match server.shard_description(shard) {
        // Guard named_unchecked: this shard is from another time at which the chunk was coded.
        Ok(description) if description.hash() != naming.hash => return Err(absent),
        Ok(description) if must_verify => verify_shard(server, &description, shard.index())?,
        // Guard one_block_ends_shard: a member with a bad header keeps its place until it is repaired.
        Err(Error::Corrupt { .. } | Error::Unreadable { .. }) if !must_verify => {}
        checked => drop(checked?),
    }
    server.with_chunk_or_create(handle, |state| {
        let replica = state.replica.as_mut().ok_or(absent)?;
        // The checks ran without the lock. A shard gets another description only with a higher version.
        if replica.summary() != before {
            return Err(Error::Busy { what: format!("shard {shard}") });
        }
        let named = server.call_store(handle, || server.store.adopt_own_shard(handle, naming.version))?;
        replica.on_named(summary_of(&named), naming.keeps_readers);
        state.wake_waiters_and_drop_tickets();
        server.record_change(handle, Change::Changed);
        Ok(named.length)
    })
}
