//! What is known of the shards of one chunk, for `gfs fsck`.

use std::collections::BTreeSet;

use gfs_plan::health::{Health, ReplicaState};
use gfs_plan::margin::{HEADER_BLOCK, LiveShard, equivalent_copies};
use gfs_proto::blocks::BadBlocks;
use gfs_proto::coding::ShardIndex;
use gfs_proto::id::ServerId;
use gfs_proto::time::Moment;
use gfs_state::{Chunk, CodedForm};

use super::{Cluster, KnownReplica, ReportedShard, stored_handle};

impl Cluster {
    /// The named and the reported shards of a chunk, by index.
    pub(super) fn known_shards(
        &self,
        chunk: &Chunk,
        is_forgotten: &dyn Fn(ServerId) -> bool,
        now: Moment,
    ) -> Vec<KnownReplica> {
        let named = chunk.coded().map_or(&[][..], |form| &form.shards);
        let reported = self.shards_of(chunk.handle, &chunk.members);
        let all: BTreeSet<_> =
            named.iter().copied().chain(reported.iter().map(ReportedShard::place)).collect();
        let known = |(index, server): (ShardIndex, ServerId)| {
            let shard = reported.iter().find(|shard| shard.place() == (index, server));
            let bad = self.servers.bad_blocks(server, stored_handle(chunk.handle, Some(index)));
            let state = match (self.servers.get(&server).filter(|it| it.is_alive(now)), shard) {
                (None, _) if is_forgotten(server) => ReplicaState::Missing,
                (None, _) => ReplicaState::Away,
                (Some(holder), _) if !holder.has_full_report() => ReplicaState::Unreported,
                (Some(_), None) => ReplicaState::Missing,
                (Some(_), Some(shard)) => shard_state(chunk, shard, bad),
            };
            let is_left_out = |shard: &ReportedShard| {
                !shard.is_named(chunk)
                    && chunk.coded().is_some_and(|form| shard.report.version >= form.source)
            };
            let is_damaged = matches!(state, ReplicaState::Corrupt | ReplicaState::Unreadable)
                && shard.is_some_and(|shard| shard.is_current(chunk) || is_left_out(shard));
            let version = shard.map(|shard| shard.report.version).unwrap_or_default();
            KnownReplica {
                server,
                shard: Some(index),
                is_newer_than_state: version > chunk.version && self.is_restored(chunk.handle),
                member: named.contains(&(index, server)),
                state,
                version,
                bad_blocks: bad.filter(|_| is_damaged).cloned(),
            }
        };
        all.into_iter().map(known).collect()
    }
}

fn shard_state(chunk: &Chunk, shard: &ReportedShard, bad: Option<&BadBlocks>) -> ReplicaState {
    if shard.report.corrupt || bad.is_some_and(|bad| !bad.corrupt.is_empty()) {
        ReplicaState::Corrupt
    } else if shard.report.damaged || shard.report.hangs {
        ReplicaState::Unreadable
    } else if shard.is_current(chunk) {
        ReplicaState::Whole
    } else {
        ReplicaState::Stale
    }
}

/// A coded chunk never waits for a decision: a shard either matches its hash or is useless.
pub(super) fn coded_health(form: &CodedForm, pieces: &[KnownReplica]) -> Health {
    let is_live =
        |it: &&KnownReplica| it.member && (it.state == ReplicaState::Whole || it.bad_blocks.is_some());
    let live = pieces
        .iter()
        .filter(is_live)
        .map(|it| LiveShard { server: it.server, bad_blocks: it.bad_blocks.as_ref() });
    match equivalent_copies(form.code, &live.collect::<Vec<_>>()) {
        0 if may_recover(form, pieces) => Health::Away,
        0 => Health::Lost,
        copies if copies <= u32::from(form.code.parity()) => Health::BelowGoal,
        _ => Health::Healthy,
    }
}

/// Whether each block would be in k shards if all silent servers and unreadable disks came back.
fn may_recover(form: &CodedForm, pieces: &[KnownReplica]) -> bool {
    let is_decodable = |block: Option<u32>| {
        let may_have_it = |piece: &&KnownReplica| match &piece.bad_blocks {
            Some(bad) => block.is_none_or(|block| !bad.corrupt.contains(block)),
            None => {
                (piece.member || piece.version >= form.source)
                    && !matches!(piece.state, ReplicaState::Missing | ReplicaState::Corrupt)
            }
        };
        let indexes: BTreeSet<ShardIndex> =
            pieces.iter().filter(may_have_it).filter_map(|piece| piece.shard).collect();
        indexes.len() >= if block == Some(HEADER_BLOCK) { 1 } else { usize::from(form.code.data()) }
    };
    let mut corrupt =
        pieces.iter().filter_map(|piece| piece.bad_blocks.as_ref()).flat_map(|bad| bad.corrupt.iter());
    is_decodable(None) && corrupt.all(|block| is_decodable(Some(block)))
}
