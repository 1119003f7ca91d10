//! Rebalancing: when there is nothing to repair, replicas move from chunkservers with more than their share
//! of bytes to those with less.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use gfs_plan::copy_limits::{Direction, Priority, slots_for};
use gfs_plan::rebalance::{Imbalance, ServerLoad};
use gfs_proto::id::{ChunkHandle, ServerId};
use gfs_proto::time::{Moment, UnixMs};
use gfs_state::Chunk;
use gfs_state::lookup::read;

use super::priorities::{PlanOutcome, RepairPlanner, RepairRequest};
use super::repairer::{RepairJob, RepairPurpose};
use crate::cluster::{Cluster, Server};

/// Number of slots for moves: at least this many, and `MOVE_SLOTS_PER_SERVER` for each server. A large chunk takes 16.
const MOVE_SLOTS: usize = 128;
const MOVE_SLOTS_PER_SERVER: usize = 16;
/// Maximum number of replicas that one step looks at.
const SEARCHED_MAX: usize = 1000;
/// How long to ignore a server if none of its replicas can move without leaving a chunk in fewer racks.
const REST: Duration = Duration::from_secs(15);
/// While a server has more replicas than this to delete, its load is uncertain, so nothing moves.
const GARBAGE_MAX: usize = 1000;
/// How long a large cluster that was evenly filled is not measured again.
const EVEN_FOR: Duration = Duration::from_secs(2);
/// How long to measure the speed before estimating the remaining time.
const MEASURED_MIN: Duration = Duration::from_secs(5);

/// How unevenly the chunkservers are filled.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct RebalanceProgress {
    /// Number of bytes that have to move.
    pub(crate) left_bytes: u64,
    /// How long the moves will take at the present speed, if the speed is known.
    pub(crate) left_time: Option<Duration>,
}

#[derive(Debug, Default)]
pub(crate) struct Rebalancing {
    /// Set while the servers are unevenly filled.
    totals: Option<MoveTotals>,
    /// By server: where to continue the search for replicas that can move.
    searched: BTreeMap<ServerId, MoveSearch>,
    /// Servers that are ignored for now because none of their replicas can move, and since when.
    resting: BTreeMap<ServerId, Moment>,
    measured_at: Moment,
}

/// A search for replicas that can move off one server. Each step looks at some of the replicas.
#[derive(Clone, Copy, Debug, Default)]
struct MoveSearch {
    /// The last replica that was examined.
    last: Option<ChunkHandle>,
    /// Whether the search has found a replica that can move.
    found: bool,
}

#[derive(Clone, Copy, Debug)]
struct MoveTotals {
    at: Moment,
    moved_bytes: u64,
    left_bytes: u64,
}

impl Rebalancing {
    pub(crate) fn count_moved_bytes(&mut self, bytes: u64) {
        if let Some(totals) = &mut self.totals {
            totals.moved_bytes = totals.moved_bytes.saturating_add(bytes);
        }
    }

    /// Compares how full the servers are. Moves under way count as done. Returns `None` if the servers are evenly
    /// filled, or if nothing can move now.
    pub(crate) fn measure_imbalance(
        &mut self,
        cluster: &Cluster,
        under_way: &BTreeMap<ChunkHandle, RepairJob>,
        chunk_bytes: u32,
        now: Moment,
    ) -> Option<Imbalance> {
        if cluster.is_crowded() && self.totals.is_none() && now.since(self.measured_at) < EVEN_FOR {
            return None;
        }
        self.measured_at = now;
        self.resting.retain(|_, since| now.since(*since) < REST);
        let mut loads = Vec::new();
        for (id, server) in cluster.servers.iter() {
            if !server.is_alive(now) || cluster.is_slow_or_draining(*id) {
                continue;
            }
            if !server.has_full_report() || server.denied.len() > GARBAGE_MAX {
                // This server's load is uncertain, so nothing moves for now.
                return None;
            }
            loads.push(server_load(*id, server));
        }
        for job in under_way.values().filter(|job| job.purpose == RepairPurpose::Balance) {
            for server in job.leaves.iter().chain(&job.copy.to) {
                let Ok(place) = loads.binary_search_by_key(server, |load| load.server) else { continue };
                let load = &mut loads[place];
                if job.leaves.contains(&load.server) {
                    load.replica_bytes = load.replica_bytes.saturating_sub(job.copy.bytes);
                } else {
                    load.replica_bytes = load.replica_bytes.saturating_add(job.copy.bytes);
                }
            }
        }
        let imbalance = Imbalance::measure(loads, chunk_bytes, self.totals.is_some());
        let overfull = imbalance.as_ref().map(Imbalance::overfull_servers).unwrap_or_default();
        if overfull.iter().all(|server| self.resting.contains_key(server)) {
            self.totals = None;
            return None;
        }
        let left_bytes = imbalance.as_ref().map_or(0, Imbalance::bytes_to_move);
        let totals = self.totals.get_or_insert(MoveTotals { at: now, moved_bytes: 0, left_bytes });
        totals.left_bytes = left_bytes;
        imbalance
    }

    /// How much data has to move; `None` if the servers are evenly filled.
    pub(crate) fn progress(&self, now: Moment) -> Option<RebalanceProgress> {
        let MoveTotals { at, moved_bytes, left_bytes } = self.totals?;
        let took = now.since(at);
        let is_measured = took >= MEASURED_MIN && moved_bytes > 0;
        let left_time = is_measured.then(|| {
            let millis = took.as_millis() * u128::from(left_bytes) / u128::from(moved_bytes);
            Duration::from_millis(u64::try_from(millis).unwrap_or(u64::MAX))
        });
        Some(RebalanceProgress { left_bytes, left_time })
    }
}

/// What a server holds, without the replicas that it is about to delete.
fn server_load(id: ServerId, server: &Server) -> ServerLoad {
    let garbage = server.denied_bytes(GARBAGE_MAX);
    ServerLoad {
        server: id,
        rack: server.rack.clone(),
        replica_bytes: server.replica_bytes().saturating_sub(garbage),
        free_bytes: server.space.free_bytes.saturating_add(garbage),
    }
}

/// Whether a replica may move now: its chunk needs no repair, and no client can be writing the chunk.
pub(super) fn may_move(cluster: &Cluster, chunk: &Chunk, wall: UnixMs) -> bool {
    let is_leased = chunk.lease.as_ref().is_some_and(|lease| lease.expires_at > wall);
    let has_other_work = cluster.counted.weak().contains(chunk.handle)
        || cluster.misplaced.chunks().contains_key(&chunk.handle)
        || cluster.counted.surplus().contains(&chunk.handle);
    chunk.pending.is_none() && !is_leased && !has_other_work
}

impl RepairPlanner<'_> {
    pub(crate) fn plan_moves(
        &mut self,
        imbalance: Option<Imbalance>,
        balance: &mut Rebalancing,
        used_slots: usize,
        is_open: impl Fn(ChunkHandle) -> bool,
    ) {
        let Some(mut imbalance) = imbalance else { return };
        let Self { cluster, view, .. } = *self;
        self.priority = Priority::Rebalancing;
        let mut free_slots =
            MOVE_SLOTS.max(MOVE_SLOTS_PER_SERVER * cluster.servers.len()).saturating_sub(used_slots);
        let mut searches = SEARCHED_MAX;
        // A busy receiver must not hold up the others.
        imbalance.leave_out_receivers(|server| !self.can_start_copy(server, Direction::In));
        for from in imbalance.overfull_servers() {
            let Some(server) = cluster.server(from) else { continue };
            if !imbalance.has_receiver() {
                return;
            }
            let mut search = balance.searched.remove(&from).unwrap_or_default();
            let begin = ChunkHandle::from_raw(search.last.map_or(0, |last| last.raw().saturating_add(1)));
            for (stored, replica) in server.replicas.iter_from(begin) {
                if free_slots == 0 || searches == 0 {
                    break;
                }
                searches -= 1;
                search.last = Some(stored);
                let handle = stored.chunk();
                // Moving one replica of a shared file frees nothing.
                let (bytes, is_shared) =
                    (server.stored_bytes_of(stored), server.footprints.shared_file_of(stored).is_some());
                if bytes == 0 || is_shared || replica.length > self.chunk_bytes || !is_open(handle) {
                    continue;
                }
                let chunk = read::chunk(view, handle);
                let Some(chunk) = chunk.ok().filter(|chunk| {
                    chunk.names_piece(from, stored.shard_index()) && may_move(cluster, chunk, self.wall)
                }) else {
                    continue;
                };
                let racks = cluster.usable_current_members(&chunk, &BTreeSet::new(), self.now);
                let choose = if stored.is_shard() {
                    Imbalance::choose_shard_receiver
                } else {
                    Imbalance::choose_receiver
                };
                let Some(to) = choose(&imbalance, from, &racks, bytes.into()) else {
                    continue;
                };
                search.found = true;
                let leaves = BTreeSet::from([from]);
                let wanted = RepairRequest { leaves, joins: Some(to), ..RepairPurpose::Balance.into() };
                if self.plan_repair(handle, wanted) == PlanOutcome::Planned {
                    imbalance.record_move(from, to, bytes.into());
                    free_slots = free_slots.saturating_sub(slots_for(bytes.into()));
                    if !self.can_start_copy(to, Direction::In) {
                        imbalance.leave_out_receivers(|server| server == to);
                    }
                    if !imbalance.has_receiver() {
                        free_slots = 0;
                    }
                } else {
                    // The servers are busy with other copies, so no further move begins in this step.
                    free_slots = 0;
                }
            }
            if free_slots == 0 || searches == 0 {
                balance.searched.insert(from, search);
                break;
            }
            if !search.found && !imbalance.has_left_out_receivers() {
                balance.resting.insert(from, self.now);
            }
        }
    }
}
