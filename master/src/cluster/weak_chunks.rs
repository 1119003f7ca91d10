//! Tracks weak chunks (those with too few live replicas) in the order of their repair, and chunks with too many.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use gfs_plan::repair::RepairRank;
use gfs_proto::coding::{Layout, SHARDS_MAX};
use gfs_proto::id::{ChunkHandle, ChunkVersion, ServerId};
use gfs_proto::time::{Moment, UnixMs};
use gfs_state::lookup::deleted_chunks::is_only_in_trash;
use gfs_state::{Chunk, View};

use super::chunk_faults::{LASTING, WEAK_MAX};
use super::handle_map::{Packable, PackedMap, PackedSet};
use super::lease_cursor::LeaseKey;
use super::server_table::ServerTable;
use super::{Cluster, SILENCE, Server, ShardCensus, copies_goal, stored_handle};

/// Chunks that become weak within this time share one `since`. Each further value costs some hundred bytes.
const SINCE_STEP: Duration = Duration::from_secs(1);

/// How long an ended lease of a weak chunk is remembered.
const LEASE_MARGIN_MS: u64 = 3_600_000;
/// The least time for which repair waits if a whole large rack is silent: a switch restarts sooner than a rack is copied.
const RACK_LOST_AFTER: Duration = Duration::from_secs(120);

/// A chunk's lack of replicas: how many it has, and how many are wanted (`goal`).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Weakness {
    /// Number of current replicas on live servers. If some are damaged, the fewest copies that any block has. For a coded
    /// chunk, its margin plus one.
    pub(crate) live: u32,
    pub(crate) goal: u32,
    /// Number of current replicas on silent servers in maintenance.
    pub(crate) in_maintenance: u32,
    /// Since when the chunk has had too few replicas; up to [`SINCE_STEP`] too early.
    pub(crate) since: Moment,
    /// End of the chunk's lease, if it has one. Until then a client may be waiting for a working primary.
    pub(crate) leased_until: Option<UnixMs>,
    /// Whether the chunk belongs only to deleted files; false until this was checked.
    pub(crate) deleted: bool,
    pub(crate) is_coded: bool,
    /// Whether the chunk is coded, and lacks only shards of silent servers.
    pub(crate) awaits_shards: bool,
}

impl Packable for Weakness {
    type Kind = Self;

    fn split(self) -> (Self, u64) {
        let has_lease = self.leased_until.map(|_| UnixMs::default());
        (Self { leased_until: has_lease, ..self }, self.leased_until.map_or(0, UnixMs::raw))
    }
    fn join(kind: Self, number: u64) -> Self {
        Self { leased_until: kind.leased_until.map(|_| UnixMs::from_raw(number)), ..kind }
    }
}

impl Weakness {
    /// Whether repair adds a replica, as soon as a server can take it.
    pub(crate) fn needs_repair(&self) -> bool {
        self.repair_rank().is_some()
    }

    /// The chunk's place in the order of repairs; `None` if repair can't or needn't add a replica. Replicas on silent
    /// servers in maintenance are not replaced.
    pub(crate) fn repair_rank(&self) -> Option<RepairRank> {
        let is_short = self.live + self.in_maintenance < self.goal;
        let mut rank = RepairRank::new(self.live, self.goal, self.deleted).filter(|_| is_short)?;
        rank.awaits_shards = self.awaits_shards;
        Some(rank)
    }
}

/// The chunks with the wrong number of replicas. The sets depend on each other, so only this file changes them.
#[derive(Debug, Default)]
pub(crate) struct MiscountedChunks {
    weak: PackedMap<Weakness>,
    /// The weak chunks that can be repaired, by rank. Within a rank, the chunk that has been weak for the
    /// longest time comes first. A step of the repair looks only at the first ones.
    queue: BTreeMap<RepairRank, BTreeMap<Moment, PackedSet>>,
    /// Chunks without a live current replica.
    unreadable: PackedSet,
    /// Chunks with more live current replicas than wanted.
    surplus: BTreeSet<ChunkHandle>,
    /// The `since` of the chunk that became weak last.
    newest_since: Option<Moment>,
    /// The readable weak chunks whose leases end after `leases_over_at`, by that end. Some leases may have ended.
    leased: BTreeSet<LeaseKey>,
    leases_over_at: UnixMs,
}

impl MiscountedChunks {
    pub(crate) fn weak(&self) -> &PackedMap<Weakness> {
        &self.weak
    }

    pub(crate) fn unreadable(&self) -> &PackedSet {
        &self.unreadable
    }

    pub(crate) fn surplus(&self) -> &BTreeSet<ChunkHandle> {
        &self.surplus
    }

    pub(crate) fn leased(&self) -> &BTreeSet<LeaseKey> {
        &self.leased
    }

    /// `clock` is that of the state. It may once have been ahead of the leases' clock, so it counts only with a margin.
    pub(super) fn forget_ended_leases(&mut self, clock: UnixMs) {
        self.leases_over_at = UnixMs::from_raw(clock.raw().saturating_sub(LEASE_MARGIN_MS));
        self.leased = self.leased.split_off(&(self.leases_over_at, ChunkHandle::default()));
    }

    /// Since when a chunk counts as weak that is weak now.
    fn weak_since(&mut self, handle: ChunkHandle, now: Moment) -> Moment {
        if let Some(weakness) = self.weak.get(handle) {
            return weakness.since;
        }
        let shared = self.newest_since.filter(|newest| now.since(*newest) < SINCE_STEP);
        *self.newest_since.insert(shared.unwrap_or(now))
    }

    fn set_weakness(&mut self, handle: ChunkHandle, weakness: Option<Weakness>) {
        if weakness.is_none() && self.weak.is_empty() {
            return;
        }
        let place = |weakness: Weakness| weakness.repair_rank().map(|rank| (rank, weakness.since));
        let before = self.weak.set(handle, weakness);
        if let Some(end) = before.and_then(|before| before.leased_until) {
            self.leased.remove(&(end, handle));
        }
        self.leased.extend(
            weakness
                .filter(|weak| weak.live > 0)
                .and_then(|weak| weak.leased_until)
                .filter(|end| *end > self.leases_over_at)
                .map(|end| (end, handle)),
        );
        let before = before.and_then(place);
        self.unreadable.set(handle, weakness.is_some_and(|weakness| weakness.live == 0).then_some(()));
        let after = weakness.and_then(place);
        if before == after {
            return;
        }
        if let Some((rank, since)) = before
            && let Some(queue) = self.queue.get_mut(&rank)
            && let Some(chunks) = queue.get_mut(&since)
        {
            chunks.remove(handle);
            if chunks.is_empty() {
                queue.remove(&since);
            }
            if queue.is_empty() {
                self.queue.remove(&rank);
            }
        }
        if let Some((rank, since)) = after {
            self.queue.entry(rank).or_default().entry(since).or_default().insert(handle, ());
        }
    }

    /// Whether the first count has found chunks without replicas, which may still be new ones. They may as well be long lost.
    pub(crate) fn has_doubtful_chunks(&self, first_count: Moment, now: Moment) -> bool {
        let is_doubtful = |handle| {
            let weak = self.weak.get(handle);
            weak.is_some_and(|weak| weak.since <= first_count && now.since(weak.since) < LASTING)
        };
        self.unreadable.handles().take(WEAK_MAX).any(is_doubtful)
    }

    /// Notes whether a weak chunk belongs only to deleted files.
    pub(crate) fn set_only_in_trash(&mut self, handle: ChunkHandle, deleted: bool) {
        if let Some(weakness) = self.weak.get(handle) {
            self.set_weakness(handle, Some(Weakness { deleted, ..weakness }));
        }
    }

    /// Corrects the rank of a weak chunk if its deleted file has been undeleted.
    pub(super) fn rerank_if_undeleted(&mut self, handle: ChunkHandle, view: &dyn View) {
        let is_marked = self.weak.get(handle).is_some_and(|weakness| weakness.deleted);
        if is_marked && !is_only_in_trash(view, handle) {
            self.set_only_in_trash(handle, false);
        }
    }
}

impl ServerTable {
    /// Whether no server has restarted or fallen silent within the last `lost_after`, and no disk hangs. Then no missing
    /// replica is about to come back (a disk was lost, or a file's replication was raised), and repair can start at once.
    fn expects_no_server_back(&self, lost_after: Duration, now: Moment) -> bool {
        self.values().all(|server| {
            let since = if server.is_alive(now) { server.registered } else { server.last_heard };
            now.since(since) >= lost_after && !server.has_hanging_disk()
        })
    }

    /// Length of a chunk in bytes, to within half a percent: the greatest that a member has reported.
    pub(crate) fn chunk_length(&self, chunk: &Chunk) -> u32 {
        if let Some(form) = chunk.coded() {
            return form.length;
        }
        let length = |id: &ServerId| Some(self.get(id)?.replicas.get(chunk.handle)?.length);
        chunk.members.iter().filter_map(length).max().unwrap_or_default()
    }

    /// Sets the length of replicas whose servers have not reported them yet.
    pub(crate) fn fill_in_length(&mut self, handle: ChunkHandle, members: &[ServerId], length: u32) {
        for id in members {
            if let Some(server) = self.get_mut(id)
                && let Some(replica) = server.replicas.get(handle).filter(|replica| replica.length == 0)
            {
                server.record_replica(handle, super::ReportedReplica { length, ..replica });
            }
        }
    }

    /// About how many bytes each member stores.
    pub(crate) fn piece_length(&self, chunk: &Chunk) -> u32 {
        chunk.coded().map_or_else(
            || self.chunk_length(chunk),
            |form| Layout::new(form.code, form.length).shard_bytes(),
        )
    }
}

impl Cluster {
    /// How long a chunk of each rank has to lack replicas before it is repaired.
    pub(crate) fn repair_delay(
        &self,
        lost_after: Duration,
        now: Moment,
    ) -> impl Fn(RepairRank) -> Duration + Copy + use<> {
        let is_rack_awaited =
            self.racks.silent_one_heard.is_some_and(|heard| now.since(heard) < RACK_LOST_AFTER);
        let lost_after = if is_rack_awaited { lost_after.max(RACK_LOST_AFTER) } else { lost_after };
        let lost_after =
            if self.servers.expects_no_server_back(lost_after, now) { Duration::ZERO } else { lost_after };
        // A server that has just ended may be back in a moment. It gets as much time as one that falls silent.
        let has_just_left = |server: &Server| server.has_left && now.since(server.last_heard) < SILENCE;
        let weak_for_min = if self.servers.values().any(has_just_left) { SILENCE } else { Duration::ZERO };
        let shards_lost_after = self.plans.shards_lost_after.max(lost_after);
        move |rank| {
            rank.delay(if rank.awaits_shards { shards_lost_after } else { lost_after }).max(weak_for_min)
        }
    }

    /// The chunks to repair now, the most urgent first.
    pub(crate) fn chunks_due_for_repair(
        &self,
        lost_after: Duration,
        now: Moment,
    ) -> impl Iterator<Item = (RepairRank, ChunkHandle)> {
        // `repair_delay` visits every server, so skip it if no chunk needs repair.
        let delay = (!self.counted.queue.is_empty()).then(|| self.repair_delay(lost_after, now));
        self.counted.queue.iter().flat_map(move |(rank, chunks)| {
            let is_due = move |weak_for| delay.is_some_and(|delay| weak_for >= delay(*rank));
            let due = chunks.iter().take_while(move |(since, _)| is_due(now.since(**since)));
            due.flat_map(|(_, chunks)| chunks.handles()).map(move |handle| (*rank, handle))
        })
    }

    /// Whether a replica is certainly whole: its server is alive, and has listed the replica in a full report.
    pub(crate) fn has_whole_replica(&self, chunk: &Chunk, id: ServerId, now: Moment) -> bool {
        self.servers.get(&id).is_some_and(Server::has_full_report)
            && self.live_current_replica(chunk, id, now).is_some_and(|replica| !replica.damaged)
    }

    /// Whether a chunk has all its replicas, and none of them is damaged.
    pub(crate) fn is_healthy(&self, chunk: &Chunk, now: Moment) -> bool {
        if chunk.coded().is_some() {
            return self.is_complete(chunk, now) && !self.is_restored(chunk.handle);
        }
        let has_all = chunk.members.len() >= chunk.goal as usize;
        chunk.confirmed == ChunkVersion::NONE
            || (has_all
                && !(self.has_seen_shards() && self.is_restored(chunk.handle))
                && chunk.members.iter().all(|server| self.has_whole_replica(chunk, *server, now)))
    }

    /// Whether one of `servers`, which are alive, has no usable piece of a chunk yet, so that it could take one.
    /// `live` is the number of current replicas.
    pub(crate) fn any_can_take_replica(&self, handle: ChunkHandle, live: u32, servers: &[ServerId]) -> bool {
        let holds = |id: &ServerId| {
            self.servers.get(id).is_some_and(|server: &Server| {
                let replica = server.replicas.get(handle).map(|replica| (handle, replica));
                let shards = server
                    .replicas
                    .shards_of(handle)
                    .map(|(index, it)| (stored_handle(handle, Some(index)), it));
                let mut pieces = replica.into_iter().chain(shards);
                pieces.any(|(stored, it)| it.hangs || (it.has_content() && !server.denied.contains(&stored)))
            })
        };
        // With more servers than replicas, at least one server has none. Then the replicas need not be checked.
        let is_coded =
            self.has_seen_shards() && self.counted.weak.get(handle).is_some_and(|weak| weak.is_coded);
        let holders_max = if is_coded { u32::from(SHARDS_MAX) } else { live };
        u32::try_from(servers.len()).unwrap_or(u32::MAX) > holders_max || !servers.iter().all(holds)
    }

    /// Records whether `live`, the number of current replicas on live servers, is too low or too high. `census` matters only for
    /// a weak coded chunk.
    pub(super) fn update_replica_count(
        &mut self,
        handle: ChunkHandle,
        chunk: Option<&Chunk>,
        live: u32,
        census: &ShardCensus,
        now: Moment,
    ) {
        // A chunk that was never confirmed has no content to lose.
        let confirmed = chunk.filter(|chunk| chunk.confirmed != ChunkVersion::NONE);
        if let Some(chunk) = confirmed {
            self.lowest_goal.add(copies_goal(chunk));
        }
        let weakness = confirmed.filter(|chunk| live < copies_goal(chunk)).map(|chunk| Weakness {
            live,
            goal: copies_goal(chunk),
            in_maintenance: match chunk.coded() {
                None => self.count_replicas_in_maintenance(chunk, now),
                Some(_) if self.plans.maintained().is_empty() => 0,
                Some(_) => {
                    let is_maintained = |server: ServerId| self.plans.maintained().contains(&server);
                    self.servers.copies_after_return(chunk, census, &is_maintained).saturating_sub(live)
                }
            },
            is_coded: chunk.coded().is_some(),
            awaits_shards: !census.away.is_empty()
                && self.servers.copies_after_return(chunk, census, &|_| true) >= copies_goal(chunk),
            since: self.counted.weak_since(handle, now),
            leased_until: chunk.lease.as_ref().map(|lease| lease.expires_at),
            deleted: self.counted.weak.get(handle).is_some_and(|weakness| weakness.deleted),
        });
        self.counted.set_weakness(handle, weakness);
        let has_surplus = confirmed.is_some_and(|chunk| live > copies_goal(chunk));
        super::set_listed(&mut self.counted.surplus, handle, has_surplus);
    }
}
