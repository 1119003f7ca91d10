//! Which chunkservers can get shards.

use std::collections::BTreeSet;

use gfs_plan::coding_pace::RATE_DIVISOR;
use gfs_plan::disks;
use gfs_plan::placement::Candidate;
use gfs_plan::shard_placement::{Unplaceable, best_spread, pick_for_shards};
use gfs_proto::coding::{Code, Layout};
use gfs_proto::id::ServerId;
use gfs_proto::size::BLOCK_BYTES;
use gfs_proto::time::Moment;
use gfs_state::Chunk;

use super::server_table::ServerTable;
use super::{Cluster, NewReplicas};

/// Neighbours for each shard, in one search after the other. A search is widened if its racks are too uneven.
const NEIGHBOURS_PER_SHARD: [u32; 3] = [1, 4, 32];

/// A server is short of space if it has less free than its size divided by this.
const SHORT_SPACE_PARTS: u64 = 10;

impl ServerTable {
    pub(crate) fn set_knows_shards(&mut self, id: ServerId, knows_shards: bool) {
        if let Some(server) = self.get_mut(&id) {
            server.knows_shards = knows_shards;
        }
    }

    pub(crate) fn set_knows_parts_and_xxh3(&mut self, id: ServerId, knows: bool) {
        if let Some(server) = self.get_mut(&id) {
            server.knows_parts_and_xxh3 = knows;
        }
    }

    pub(crate) fn knows_shards(&self, id: ServerId) -> bool {
        self.get(&id).is_some_and(|server| server.knows_shards)
    }

    pub(crate) fn takes_shards(&self, candidate: &Candidate) -> bool {
        !candidate.failing && self.knows_shards(candidate.server)
    }

    fn coding_room_of(&self, server: ServerId) -> u64 {
        let Some(space) = self.get(&server).map(|server| &server.space) else { return 0 };
        let disks = space.disks.iter().filter(|disk| disks::is_in_service(disk));
        disks.map(|disk| disk.coding_room_bytes).fold(space.free_bytes, u64::max)
    }

    /// How fast each server may write the shards of a chunk: at the whole repair rate if one of its servers is nearly full.
    pub(crate) fn coding_rate(&self, chunk: &Chunk, repair_rate: u64, chunk_bytes: u32) -> u64 {
        let mut spaces = chunk.members.iter().filter_map(|id| Some(&self.get(id)?.space));
        let is_short = spaces.any(|space| {
            space.free_bytes
                < (space.total_bytes / SHORT_SPACE_PARTS).max(2 * Candidate::required_free_bytes(chunk_bytes))
        });
        if is_short { repair_rate } else { repair_rate.div_ceil(RATE_DIVISOR) }
    }

    pub(crate) fn rack_of(&self, server: ServerId) -> &str {
        self.get(&server).map_or("", |server| server.rack.as_str())
    }
}

impl Cluster {
    /// Servers near a chunk's members that can take shards. The members may be among them.
    pub(crate) fn shard_candidates(
        &self,
        chunk: &Chunk,
        code: Code,
        chunk_bytes: u32,
        now: Moment,
    ) -> Vec<Candidate> {
        let (best, mut candidates) = (self.racks.capacity.best_for(code), Vec::new());
        for neighbours in NEIGHBOURS_PER_SHARD {
            let goal = neighbours * u32::from(code.shards());
            let wanted = NewReplicas { goal, ..NewReplicas::of(chunk, chunk_bytes) };
            candidates = self.nearby_candidates(wanted, &BTreeSet::new(), now);
            for member in &chunk.members {
                if candidates.iter().all(|candidate| candidate.server != *member) {
                    candidates.extend(self.candidate(*member, chunk_bytes, now));
                }
            }
            candidates.retain(|candidate| self.servers.takes_shards(candidate));
            let is_enough =
                candidates.len() > usize::from(code.shards()) && best_spread(&candidates, code) <= best;
            if is_enough || goal as usize >= self.servers.len() {
                break;
            }
        }
        candidates
    }

    /// The server for each shard of a chunk that is to be coded, by index. The shards survive as many lost racks as the
    /// replicas, or `racks` if that is fewer.
    pub(crate) fn place_shards(
        &self,
        chunk: &Chunk,
        code: Code,
        racks: Option<u32>,
        chunk_bytes: u32,
        is_busy: &dyn Fn(ServerId) -> bool,
        now: Moment,
    ) -> Result<Vec<ServerId>, Unplaceable> {
        let used: BTreeSet<&str> = chunk.members.iter().map(|server| self.servers.rack_of(*server)).collect();
        // Replicas that are in too few racks would be moved.
        let replica_racks =
            u32::try_from(used.len().max(self.racks.usable)).unwrap_or(u32::MAX).min(chunk.goal);
        let wanted = replica_racks.saturating_sub(1).min(racks.unwrap_or(u32::MAX));
        let pick = |mut candidates: Vec<Candidate>| {
            candidates.iter_mut().for_each(|candidate| candidate.busy = is_busy(candidate.server));
            pick_for_shards(&candidates, code, &chunk.members, wanted, chunk.handle.raw())
        };
        match pick(self.shard_candidates(chunk, code, chunk_bytes, now)) {
            // Servers that are too full for clients can still take a shard. Otherwise a full cluster would never be coded.
            Err(Unplaceable::TooFewServers { .. } | Unplaceable::FewerRacks { .. }) => {
                let needed = u64::from(
                    Layout::new(code, self.servers.chunk_length(chunk)).shard_bytes() + BLOCK_BYTES,
                );
                let mut candidates = self.shard_candidates(chunk, code, 0, now);
                candidates.retain(|it| self.servers.coding_room_of(it.server) >= needed);
                pick(candidates)
            }
            picked => picked,
        }
    }
}
