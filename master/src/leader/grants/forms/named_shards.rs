//! Chooses the shards that a grant names, and those from which new pieces are made.

use std::collections::{BTreeMap, BTreeSet};

use gfs_proto::coding::ShardIndex;
use gfs_proto::id::ServerId;
use gfs_proto::time::Moment;
use gfs_proto::{Error, Result};
use gfs_state::{Chunk, CodedForm, Form};

use super::{PlacedShard, ShardChange};
use crate::cluster::Cluster;

/// The shards that usable servers may have, the best first: current ones, other named ones, and then unnamed ones.
fn available_shards(cluster: &Cluster, chunk: &Chunk, coded: &CodedForm, now: Moment) -> Vec<PlacedShard> {
    let mut reported = cluster.shards_of(chunk.handle, &chunk.members);
    reported.retain(|shard| {
        // A shard with a lower version is left over from an earlier coding.
        shard.report.version >= coded.source
            && coded.code.contains(shard.index)
            && !shard.report.hangs
            && cluster.server(shard.server).is_some_and(|server| server.is_usable(now))
    });
    reported.sort_by_key(|shard| (!coded.names(shard.index, shard.server), shard.report.damaged));
    let mut shards = cluster.servers.usable_shards(chunk, &BTreeSet::new(), now);
    shards.extend(reported.iter().map(|shard| (shard.index, shard.server)));
    shards
}

/// The first shard of each index, in the order of the indexes. Fails if there are too few to decode the chunk.
fn first_of_each_index(chunk: &Chunk, coded: &CodedForm, shards: &[PlacedShard]) -> Result<Vec<PlacedShard>> {
    let mut first = BTreeMap::<ShardIndex, ServerId>::new();
    for (index, server) in shards {
        first.entry(*index).or_insert(*server);
    }
    let (readable, needed) = (u32::try_from(first.len()).unwrap_or(u32::MAX), u32::from(coded.code.data()));
    if readable < needed {
        return Err(Error::TooFewShards { handle: chunk.handle, readable, needed });
    }
    Ok(first.into_iter().collect())
}

/// The sources of a new piece. They need not be named, because the piece is checked against the description.
pub(super) fn readable_shards(
    cluster: &Cluster,
    chunk: &Chunk,
    coded: &CodedForm,
    now: Moment,
) -> Result<Vec<PlacedShard>> {
    first_of_each_index(chunk, coded, &available_shards(cluster, chunk, coded, now))
}

/// The form of the next grant among the shards of a coded chunk. `failed` are the shards that earlier attempts could not name.
pub(super) fn choose_shards(
    cluster: &Cluster,
    chunk: &Chunk,
    coded: &CodedForm,
    change: &ShardChange,
    failed: &BTreeSet<PlacedShard>,
    now: Moment,
) -> Result<Form> {
    let mut available = available_shards(cluster, chunk, coded, now);
    available.retain(|shard| !failed.contains(shard));
    let mut wanted: Vec<PlacedShard> =
        change.added().filter(|shard| !failed.contains(shard) && coded.code.contains(shard.0)).collect();
    wanted.extend(available.iter().copied().filter(|shard| coded.shards.contains(shard)));
    // Verifying an unnamed shard takes time, so that is left to repair unless the grant needs the shard.
    let shards = first_of_each_index(chunk, coded, &wanted)
        .or_else(|_| first_of_each_index(chunk, coded, &[wanted, available].concat()))?;
    let is_taken_back = |shard: &PlacedShard| !coded.shards.contains(shard) && !change.make.contains(shard);
    let taken_back = shards.iter().copied().filter(is_taken_back).map(|(_, server)| server).collect();
    Ok(Form::Shards { coded: CodedForm { shards, ..coded.clone() }, taken_back })
}
