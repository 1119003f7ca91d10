//! What bad disks mean for chunks: the blocks that their replicas lack, and the replicas that have to leave a disk
//! (docs/develop/protocol.md, Damaged blocks).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use gfs_plan::health::{fewest_copies, lost_blocks};
use gfs_proto::blocks::BadBlocks;
use gfs_proto::id::{ChunkHandle, ServerId};
use gfs_proto::pb;
use gfs_proto::time::Moment;
use gfs_state::Chunk;
use gfs_state::schema::table::View;

use super::replica_health::{KnownReplica, corrupt_in_all};
use super::server_table::ServerTable;
use super::{Cluster, Server};

/// Unreadable blocks are repaired after this time. Until then their disk may recover.
const UNREADABLE_GRACE: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(crate) struct ChunksOnBadDisks {
    /// Chunks of which one live member lacks a block that another one has, and since when. Also coded chunks with a
    /// shard that can be replaced where it is, or taken back.
    repairable: BTreeMap<ChunkHandle, Moment>,
    /// Chunks with a member whose disk is being emptied, and since when.
    leaving: BTreeMap<ChunkHandle, Moment>,
    /// Chunks with a block that no live member can supply or decode.
    with_gaps: BTreeSet<ChunkHandle>,
}

/// To which lists of [`ChunksOnBadDisks`] a chunk belongs.
pub(super) struct DiskTrouble {
    pub(super) is_repairable: bool,
    pub(super) is_leaving: bool,
    pub(super) has_gaps: bool,
}

impl ChunksOnBadDisks {
    pub(crate) fn repairable(&self) -> &BTreeMap<ChunkHandle, Moment> {
        &self.repairable
    }

    pub(crate) fn leaving(&self) -> &BTreeMap<ChunkHandle, Moment> {
        &self.leaving
    }

    pub(crate) fn with_gaps(&self) -> &BTreeSet<ChunkHandle> {
        &self.with_gaps
    }

    pub(crate) fn has_repairable_blocks(&self, handle: ChunkHandle) -> bool {
        self.repairable.contains_key(&handle)
    }

    pub(super) fn set(&mut self, handle: ChunkHandle, trouble: DiskTrouble, now: Moment) {
        let Self { repairable, leaving, with_gaps } = self;
        super::set_listed(with_gaps, handle, trouble.has_gaps);
        for (chunks, belongs) in [(repairable, trouble.is_repairable), (leaving, trouble.is_leaving)] {
            if belongs {
                chunks.entry(handle).or_insert(now);
            } else {
                chunks.remove(&handle);
            }
        }
    }
}

impl Server {
    fn working_disks(&self) -> impl Iterator<Item = Option<&pb::DiskHealth>> {
        self.space.disks.iter().filter(|disk| disk.failure.is_empty()).map(|disk| disk.health.as_ref())
    }

    fn are_all_disks(&self, is_so: impl Fn(&pb::DiskHealth) -> bool) -> bool {
        self.working_disks().next().is_some() && self.working_disks().all(|health| health.is_some_and(&is_so))
    }

    pub(super) fn has_only_drained_disks(&self) -> bool {
        self.are_all_disks(|health| health.draining)
    }

    /// Whether each of its disks is being emptied.
    pub(super) fn has_only_bad_disks(&self) -> bool {
        self.are_all_disks(|health| health.draining || health.failing)
    }

    pub(super) fn has_hanging_disk(&self) -> bool {
        self.space.disks.iter().any(|disk| disk.health.as_ref().is_some_and(|health| health.hangs))
    }
}

impl ServerTable {
    /// `None` for a replica without bad blocks.
    pub(crate) fn bad_blocks(&self, server: ServerId, handle: ChunkHandle) -> Option<&BadBlocks> {
        self.get(&server)?.bad_blocks.get(&handle)
    }

    fn bad_blocks_of(&self, servers: &[ServerId], handle: ChunkHandle) -> Vec<Option<&BadBlocks>> {
        servers.iter().map(|server| self.bad_blocks(*server, handle)).collect()
    }

    /// How many of these servers, which have current replicas, can supply the block that is worst off.
    pub(crate) fn fewest_copies(&self, servers: &[ServerId], handle: ChunkHandle) -> u32 {
        fewest_copies(&self.bad_blocks_of(servers, handle))
    }

    /// How many blocks none of these servers can supply.
    pub(crate) fn count_gaps(&self, servers: &[ServerId], handle: ChunkHandle) -> usize {
        lost_blocks(&self.bad_blocks_of(servers, handle)).count()
    }

    /// The members with bad blocks, once it is time to repair them.
    pub(crate) fn members_due_for_block_repair(
        &self,
        chunk: &Chunk,
        since: Moment,
        now: Moment,
    ) -> Vec<ServerId> {
        let bad = |server: &ServerId| self.bad_blocks(*server, chunk.handle);
        let is_due =
            chunk.members.iter().any(|server| self.is_block_repair_due(*server, chunk.handle, since, now));
        chunk.members.iter().copied().filter(|server| is_due && bad(server).is_some()).collect()
    }

    pub(crate) fn is_block_repair_due(
        &self,
        server: ServerId,
        stored: ChunkHandle,
        since: Moment,
        now: Moment,
    ) -> bool {
        self.bad_blocks(server, stored)
            .is_some_and(|bad| !bad.corrupt.is_empty() || now.since(since) >= UNREADABLE_GRACE)
    }

    pub(crate) fn has_hanging_shard(&self, server: ServerId, handle: ChunkHandle) -> bool {
        let server = self.get(&server).filter(|server| server.has_hanging_disk());
        server.is_some_and(|it| it.replicas.shards_of(handle).any(|(_, shard)| shard.hangs))
    }

    /// Whether an operator drains the disk of a replica, and all bad blocks of `other` are corrupt there, too. Without an operator
    /// the replica stays: its disk may read those blocks correctly again.
    pub(super) fn is_drained_and_no_better(
        &self,
        id: ServerId,
        other: ServerId,
        handle: ChunkHandle,
    ) -> bool {
        let is_drained = self.get(&id).is_some_and(|server| {
            server.replicas.get(handle).is_some_and(|replica| replica.leaving)
                && server.space.disks.iter().any(|disk| disk.health.as_ref().is_some_and(|it| it.draining))
        });
        let both = self.bad_blocks(id, handle).zip(self.bad_blocks(other, handle));
        is_drained && both.is_some_and(|(own, others)| others.iter().all(|block| own.corrupt.contains(block)))
    }

    /// Whether a server should not join a grant of a chunk, because that would empty its replica. It can't if its disk
    /// hangs. And while the chunk `has_gaps`, even a stale replica may be worth a lot.
    pub(crate) fn keeps_its_replica(&self, server: ServerId, handle: ChunkHandle, has_gaps: bool) -> bool {
        let server = self.get(&server).filter(|server| has_gaps || server.has_hanging_disk());
        server
            .and_then(|it| it.replicas.get(handle))
            .is_some_and(|it| it.hangs || (has_gaps && it.length > 0))
    }

    pub(crate) fn has_only_bad_disks(&self, server: ServerId) -> bool {
        self.get(&server).is_some_and(Server::has_only_bad_disks)
    }
}

impl Cluster {
    /// The fewest copies that any block has on the usable members other than those in `avoid`. For a coded chunk, its
    /// margin plus one.
    pub(crate) fn usable_copies(&self, chunk: &Chunk, avoid: &BTreeSet<ServerId>, now: Moment) -> u32 {
        if chunk.coded().is_some() {
            return self.servers.copies_in_shards(chunk, &self.servers.usable_shards(chunk, avoid, now));
        }
        let members = self.usable_current_members(chunk, avoid, now);
        self.servers
            .fewest_copies(&members.into_iter().map(|(server, _)| server).collect::<Vec<_>>(), chunk.handle)
    }

    /// `live` has the chunk's live members with a current replica if one of them is damaged, and is empty otherwise.
    pub(super) fn update_bad_disks(
        &mut self,
        handle: ChunkHandle,
        live: &[ServerId],
        is_leaving: bool,
        now: Moment,
    ) {
        let gaps = self.servers.count_gaps(live, handle);
        let lacks_more = |bad: &BadBlocks| bad.iter().count() > gaps;
        let is_repairable = self.servers.bad_blocks_of(live, handle).into_iter().flatten().any(lacks_more);
        self.on_bad_disks.set(handle, DiskTrouble { is_repairable, is_leaving, has_gaps: gaps > 0 }, now);
    }

    /// Whether the other blocks of a chunk with gaps lack a replica, or have to leave a disk. They wait while a gap may close.
    pub(crate) fn has_to_copy_around_gaps(&self, chunk: &Chunk, view: &dyn View, now: Moment) -> bool {
        if let Some(form) = chunk.coded() {
            let live = self.shard_census(chunk, form, now).live;
            return live.iter().any(|shard| !shard.report.damaged && self.plans.has_to_leave(shard));
        }
        let mut replicas = self.known_replicas(chunk, view, now);
        replicas.retain(KnownReplica::may_have_blocks);
        let servers: Vec<ServerId> = replicas.iter().map(|replica| replica.server).collect();
        let lost = corrupt_in_all(replicas.iter()).count() as usize;
        let leaves =
            |server: &ServerId| self.plans.is_draining(*server) || self.is_leaving(*server, chunk.handle);
        lost > 0
            && lost == self.servers.count_gaps(&servers, chunk.handle)
            && (servers.len() < chunk.goal as usize || servers.iter().any(leaves))
    }

    pub(crate) fn is_leaving(&self, server: ServerId, handle: ChunkHandle) -> bool {
        self.on_bad_disks.leaving.contains_key(&handle)
            && self.servers.get(&server).and_then(|it| it.replicas.get(handle)).is_some_and(|it| it.leaving)
    }
}
