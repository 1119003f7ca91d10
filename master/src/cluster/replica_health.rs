//! What is known of the replicas of one chunk, for `gfs fsck`.

use std::collections::BTreeSet;

use gfs_plan::health::{Health, ReplicaState, judge_damaged, judge_health};
use gfs_proto::blocks::{BadBlocks, BlockSet};
use gfs_proto::coding::ShardIndex;
use gfs_proto::id::{ChunkVersion, ServerId};
use gfs_proto::time::Moment;
use gfs_state::lookup::read;
use gfs_state::{Chunk, View};

use super::shard_health::coded_health;
use super::{Cluster, ReportedReplica, Server};

/// What is known of one server's replica or shard of a chunk.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct KnownReplica {
    pub(crate) server: ServerId,
    /// `None` for a replica.
    pub(crate) shard: Option<ShardIndex>,
    /// Whether the piece is from a time that the masters have lost in a restore.
    pub(crate) is_newer_than_state: bool,
    /// Whether the confirmed grant names this piece.
    pub(crate) member: bool,
    pub(crate) state: ReplicaState,
    /// The version that the server reported; [`ChunkVersion::NONE`] if it has reported no replica.
    pub(crate) version: ChunkVersion,
    /// Set if the replica is current and serves its other blocks.
    pub(crate) bad_blocks: Option<BadBlocks>,
}

impl KnownReplica {
    /// Whether this is a member that may be able to supply blocks, now or later.
    pub(crate) fn may_have_blocks(&self) -> bool {
        self.member
            && !matches!(self.state, ReplicaState::Missing | ReplicaState::Stale | ReplicaState::Partial)
    }
}

/// The blocks that are known to be corrupt in each of these replicas. One that is only unreadable may come back.
pub(crate) fn corrupt_in_all<'a>(replicas: impl Iterator<Item = &'a KnownReplica>) -> BlockSet {
    let corrupt = replicas.map(|replica| replica.bad_blocks.clone().unwrap_or_default().corrupt);
    corrupt.reduce(|all, one| all.iter().filter(|block| one.contains(*block)).collect()).unwrap_or_default()
}

impl Cluster {
    /// Live servers that have reported a replica with the content without being confirmed members, with their racks.
    /// If the masters were restored from a backup and don't know the newest version, only replicas of that one count.
    pub(crate) fn non_members_with_whole_replica(
        &self,
        chunk: &Chunk,
        avoid: &BTreeSet<ServerId>,
        now: Moment,
    ) -> Vec<(ServerId, String)> {
        let newest = self.version_newer_than_state(chunk);
        let is_whole = |(id, server, replica): &(ServerId, &Server, ReportedReplica)| {
            server.is_usable(now)
                && chunk.coded().is_none()
                && !avoid.contains(id)
                && !chunk.members.contains(id)
                && replica.version >= newest
                && replica.has_content()
        };
        self.replicas_of(chunk).filter(is_whole).map(|(id, server, _)| (id, server.rack.clone())).collect()
    }

    /// The confirmed members of a chunk and all other servers that hold a replica of it, by id. A silent server that
    /// an operator has removed is listed without a replica, because its replicas won't come back. The shards follow.
    pub(crate) fn known_replicas(&self, chunk: &Chunk, view: &dyn View, now: Moment) -> Vec<KnownReplica> {
        let is_forgotten = |id| read::server(view, id).ok().flatten().is_some_and(|row| row.is_forgotten());
        let others = self.replicas_of(chunk).map(|(id, ..)| id);
        let members = if chunk.coded().is_some() { &[][..] } else { &chunk.members };
        let all: BTreeSet<ServerId> = members.iter().copied().chain(others).collect();
        let known = |id: ServerId| {
            let server = self.servers.get(&id);
            let version =
                server.and_then(|server| server.replicas.get(chunk.handle)).map(|replica| replica.version);
            let mut state = replica_state(chunk, id, server.filter(|server| server.is_alive(now)));
            if state == ReplicaState::Away && is_forgotten(id) {
                state = ReplicaState::Missing;
            }
            let member = members.contains(&id);
            let is_damaged = matches!(state, ReplicaState::Corrupt | ReplicaState::Unreadable)
                && self.live_current_replica(chunk, id, now).is_some();
            let bad_blocks = self.servers.bad_blocks(id, chunk.handle).filter(|_| is_damaged).cloned();
            let version = version.unwrap_or_default();
            let is_newer_than_state = version > chunk.version && self.is_restored(chunk.handle);
            KnownReplica { server: id, shard: None, is_newer_than_state, member, state, version, bad_blocks }
        };
        all.into_iter().map(known).chain(self.known_shards(chunk, &is_forgotten, now)).collect()
    }
}

/// The health of a chunk. A chunk that was never confirmed has no content to lose.
pub(crate) fn chunk_health(chunk: &Chunk, replicas: &[KnownReplica]) -> Health {
    if chunk.confirmed == ChunkVersion::NONE {
        return Health::Healthy;
    }
    // Only the descriptions of the shards tell which content is the newest, and whether enough of it is there.
    let is_undecided =
        replicas.iter().any(|it| it.is_newer_than_state) && replicas.iter().any(|it| it.shard.is_some());
    if is_undecided || chunk.history.restored_content.is_some() {
        return Health::Away;
    }
    if let Some(form) = chunk.coded() {
        return coded_health(form, replicas);
    }
    let members = || replicas.iter().filter(|replica| replica.member);
    let damaged: Vec<&BadBlocks> = members().filter_map(|replica| replica.bad_blocks.as_ref()).collect();
    let others: Vec<ReplicaState> =
        members().filter(|replica| replica.bad_blocks.is_none()).map(|replica| replica.state).collect();
    if damaged.is_empty() {
        judge_health(chunk.goal, &others)
    } else {
        judge_damaged(chunk.goal, &damaged, &others)
    }
}

/// State of a server's replica of a chunk; `server` is `None` if the server is not alive.
fn replica_state(chunk: &Chunk, id: ServerId, server: Option<&Server>) -> ReplicaState {
    let Some(server) = server else { return ReplicaState::Away };
    // What a server reported before a restart does not count: a power cut may have damaged its replicas.
    if !server.has_full_report() {
        return ReplicaState::Unreported;
    }
    match server.replicas.get(chunk.handle) {
        None => ReplicaState::Missing,
        Some(replica) if replica.is_whole(chunk, id) => ReplicaState::Whole,
        Some(replica) if replica.is_current(chunk, id) => match server.bad_blocks.get(&chunk.handle) {
            Some(bad) if !bad.corrupt.is_empty() => ReplicaState::Corrupt,
            Some(_) | None => ReplicaState::Unreadable,
        },
        Some(replica) if replica.corrupt => ReplicaState::Corrupt,
        Some(replica)
            if chunk.coded().is_some()
                || !chunk.members.contains(&id)
                || replica.version < chunk.confirmed =>
        {
            ReplicaState::Stale
        }
        Some(replica) if replica.hangs => ReplicaState::Unreadable,
        Some(_) => ReplicaState::Partial,
    }
}
