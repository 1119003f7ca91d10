//! The soft state (GFS §2.6.2): which chunkservers are alive and what they hold, from their reports. Every
//! master and shadow keeps it, so a new leader has it at once. None of it is in the log.
//!
//! May use: nothing beside it.

mod bad_disks;
mod candidates;
mod chunk_faults;
mod denied;
mod drain;
mod duplicate_servers;
mod fence;
mod footprints;
mod freezing_servers;
mod full_servers;
mod handle_map;
pub(crate) mod lease_cursor;
mod misplaced;
mod neighbours;
mod orphans;
mod piece_map;
mod reachability;
mod replica_health;
mod scan;
mod server;
mod server_table;
mod shard_drain;
mod shard_health;
mod shard_placement;
mod shards;
mod silences;
mod silent_servers;
mod single_replica_leases;
mod slow_servers;
mod strays;
mod weak_chunks;
pub(crate) use denied::Denials;
pub(crate) use drain::Drain;
pub(crate) use neighbours::NewReplicas;
pub(crate) use replica_health::corrupt_in_all;

use std::collections::BTreeSet;
use std::time::Duration;

use gfs_plan::garbage::Membership;
use gfs_proto::id::{ChunkHandle, ChunkVersion, Epoch, ServerId};
use gfs_proto::size::REPLICATION_MAX;
use gfs_proto::time::{HEARTBEAT_PERIOD, Moment};
use gfs_raft::ScaleThresholds;
use gfs_state::lookup::read;
use gfs_state::{Chunk, View};

use server_table::ServerTable;

pub(crate) use candidates::Obstacle;
pub(crate) use drain::DrainProgress;
pub(crate) use duplicate_servers::Admission;
pub(crate) use fence::{FENCE, Reign, fence_end};
pub(crate) use footprints::Reunion;
pub(crate) use full_servers::Shortage;
pub(crate) use piece_map::stored_handle;
pub(crate) use replica_health::{KnownReplica, chunk_health};
pub(crate) use server::{
    DiskSpace, EarlierReports, Registration, Report, ReportPart, ReportedReplica, Server,
};
pub(crate) use shard_drain::RackCheck;
pub(crate) use shards::{ReportedShard, ShardCensus, copies_goal, servers_goal};
pub(crate) use slow_servers::Pace;

/// A server without a heartbeat for this long is silent.
pub(crate) const SILENCE: Duration = HEARTBEAT_PERIOD.saturating_mul(6);
/// If this master's own process was paused for longer than this, the pause does not count as silence of the
/// chunkservers (trap T46).
const OWN_PAUSE: Duration = Duration::from_millis(1500);
// A shorter pause can't make a live server look silent.
const _: () = assert!(OWN_PAUSE.as_millis() + HEARTBEAT_PERIOD.as_millis() < SILENCE.as_millis());
/// Maximum number of chunks that one heartbeat answer may deny to a server, that is, forbid it to serve. If there
/// are more, the heartbeat is not answered.
const DENIED_MAX: usize = 1 << 20;
/// While a server has more replicas than this to delete, the leader removes expired trash slowly.
const DELETION_BACKLOG_LONG: usize = 100_000;
/// While a server has more replicas than this to delete, the leader removes no expired trash. At `DENIED_MAX` the
/// server would stop serving reads.
const DELETION_BACKLOG_MAX: usize = DENIED_MAX / 2;
const _: () = assert!(DELETION_BACKLOG_LONG < DELETION_BACKLOG_MAX);
/// If a server's deletions have failed for this long, its backlog no longer delays the removal of expired trash.
/// An operator has to look at that server.
pub(crate) const DELETION_TIMEOUT: Duration = Duration::from_secs(60);
/// How often each server's count of recently placed replicas is halved, so that old placements fade.
const RECENT_HALVING: Duration = Duration::from_secs(10);

/// What the chunkservers have reported, and what the master concludes from these reports and the replicated state. A question
/// that one part can answer is a method of that part. The methods of `Cluster` combine several.
#[derive(Debug, Default)]
pub(crate) struct Cluster {
    pub(crate) servers: ServerTable,
    pub(crate) processes: duplicate_servers::Processes,
    /// The chunkservers that are being drained or are in maintenance.
    pub(crate) plans: drain::PlannedServers,
    /// Which servers are far slower than their peers.
    pub(crate) paces: slow_servers::PaceTracker,
    pub(crate) silences: silences::Silences,
    pub(crate) strays: strays::Strays,
    /// Chunks with fewer or more live current replicas than wanted.
    pub(crate) counted: weak_chunks::MiscountedChunks,
    pub(crate) on_bad_disks: bad_disks::ChunksOnBadDisks,
    pub(crate) misplaced: misplaced::MisplacedChunks,
    pub(crate) single_replica_leases: single_replica_leases::SingleReplicaLeases,
    /// Chunks that need a grant, because a data directory or the masters' state was restored from an older copy.
    restored: BTreeSet<ChunkHandle>,
    unchecked_relatives: footprints::UncheckedRelatives,
    scale: ScaleThresholds,
    rings: neighbours::Rings,
    racks: silent_servers::Racks,
    /// The highest shard index that was reported, plus one.
    shard_indexes: usize,
    scan: scan::Scan,
    lowest_goal: chunk_faults::LowestGoal,
    ticks: silent_servers::Ticks,
}

/// How many replicas wait for their deletion on the server that is furthest behind.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum DeletionBacklog {
    Short,
    Long,
    Full,
}

/// Why the leader can't answer a heartbeat.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum HeartbeatRefusal {
    /// This master has missed reports of the server, so the server must send a full one.
    ReportsMissing,
    /// The server holds more replicas that it may not serve than one answer can list. The sweep (garbage collection)
    /// finds these replicas in the server's reports and deletes them, so the server need not report again.
    DeniesTooMany,
    /// The scan has not compared the server's replicas with the state yet.
    NotExamined,
}

/// What the leader needs of a heartbeat to answer it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HeartbeatHead {
    pub(crate) epoch: Epoch,
    /// The number of the last batch of reports that the server got an answer to.
    pub(crate) reported: u64,
    pub(crate) takes_ranges: bool,
}

/// Adds a chunk to a set, or removes it.
fn set_listed(chunks: &mut BTreeSet<ChunkHandle>, handle: ChunkHandle, is_listed: bool) {
    if is_listed {
        chunks.insert(handle);
    } else {
        chunks.remove(&handle);
    }
}

impl Cluster {
    pub(crate) fn new(scale: ScaleThresholds) -> Self {
        Self { scale, ..Self::default() }
    }

    pub(crate) fn server(&self, server: ServerId) -> Option<&Server> {
        self.servers.get(&server)
    }

    /// The reported replicas of a chunk with these confirmed members, in the order of their servers' ids.
    fn replicas_with(
        &self,
        handle: ChunkHandle,
        members: &[ServerId],
    ) -> impl Iterator<Item = (ServerId, &Server, ReportedReplica)> + use<'_> {
        self.strays.possible_holders(handle, members).into_iter().filter_map(move |id| {
            let server = self.servers.get(&id)?;
            Some((id, server, server.replicas.get(handle)?))
        })
    }

    fn replicas_of(
        &self,
        chunk: &Chunk,
    ) -> impl Iterator<Item = (ServerId, &Server, ReportedReplica)> + use<'_> {
        self.replicas_with(chunk.handle, &chunk.members)
    }

    /// Whether heartbeats take so much of a master's time that servers should send fewer and shorter ones.
    pub(crate) fn is_crowded(&self) -> bool {
        self.servers.len().max(self.scan.servers_in_state) > self.scale.crowded_above
    }

    pub(crate) fn is_very_crowded(&self) -> bool {
        self.servers.len().max(self.scan.servers_in_state) > self.scale.very_crowded_above
    }

    /// The first chunks from a handle on that these servers hold, or may hold without having reported them yet.
    pub(crate) fn chunks_on(
        &self,
        servers: &BTreeSet<ServerId>,
        from: ChunkHandle,
        limit: usize,
    ) -> Vec<ChunkHandle> {
        let mut found: Vec<_> =
            self.counted.weak().iter_from(from).take(limit).map(|(handle, _)| handle).collect();
        for run in
            servers.iter().filter_map(|id| self.servers.get(id)).flat_map(|it| it.replicas.runs_from(from))
        {
            let last = found.get(limit - 1).copied();
            let handles = run.take(limit).map(|(stored, _)| stored.chunk());
            found.extend(handles.take_while(|handle| last.is_none_or(|last| *handle < last)));
            found.sort();
            found.dedup();
            found.truncate(limit);
        }
        found
    }

    /// Records a registration. If it begins a new epoch, the server has to send a full report.
    pub(crate) fn register(&mut self, id: ServerId, registration: Registration, now: Moment) {
        self.scan_if_back_or_moved(id, &registration, now);
        match self.servers.get_mut(&id) {
            Some(server) => server.register(registration, now),
            None => {
                self.servers.insert(id, Server::new(registration, now));
                self.rings.insert(id);
            }
        }
    }

    /// Like [`Cluster::register`], for a process whose validation has lapsed. Returns whether its earlier reports still count.
    pub(crate) fn register_again(
        &mut self,
        id: ServerId,
        registration: Registration,
        earlier: EarlierReports,
        now: Moment,
    ) -> bool {
        self.scan_if_back_or_moved(id, &registration, now);
        let Some(server) = self.servers.get_mut(&id).filter(|server| server.has_reports(earlier)) else {
            self.register(id, registration, now);
            return false;
        };
        server.register_keeping_reports(registration, earlier, now);
        true
    }

    /// A server may come back before a tick has seen it silent.
    fn scan_if_back_or_moved(&mut self, id: ServerId, registration: &Registration, now: Moment) {
        let Some(server) = self.servers.get(&id) else { return };
        if server.rack != registration.rack || (!server.is_alive(now) && !self.is_crowded()) {
            self.scan.add_server(id);
        }
    }

    /// Adds one batch of a report. Returns false if a batch is missing and a full report is needed.
    pub(crate) fn add_report(&mut self, id: ServerId, report: &Report, view: &dyn View, now: Moment) -> bool {
        let is_crowded = self.is_crowded();
        let Some(server) = self.servers.get_mut(&id) else { return false };
        let mut changed = Vec::new();
        let Some(gone) = server.apply_report(report, is_crowded, |handle| changed.push(handle)) else {
            return false;
        };
        server.remember_lost_replicas(&gone, now);
        self.shard_indexes = self.shard_indexes.max(server.replicas.index_count());
        if server.is_unexamined && report.full.is_some_and(|part| part.last) {
            self.scan.add_unexamined(id);
        }
        // `view` may miss a grant that was prepared just now. The next `SoftState::with` then refreshes that chunk.
        for handle in changed.into_iter().chain(gone) {
            self.strays.note_possible_holder(handle, id);
            self.refresh_chunk(handle, view, now);
        }
        true
    }

    /// Reads one chunk from the replicated state, and updates its soft state. After a read error, the chunk counts as
    /// deleted, which only stops servers from serving it. Code that deletes replicas must not rely on that result.
    pub(crate) fn refresh_chunk(&mut self, handle: ChunkHandle, view: &dyn View, now: Moment) {
        let handle = handle.chunk();
        self.update_chunk(handle, read::chunk(view, handle).ok().as_ref(), now);
    }

    /// Updates what is known of one chunk: which servers may serve it, and whether it lacks replicas. `chunk` is
    /// what the state says now.
    pub(crate) fn update_chunk(&mut self, handle: ChunkHandle, chunk: Option<&Chunk>, now: Moment) {
        let confirmed = chunk.map_or(&[][..], |chunk| &chunk.members);
        let held: Vec<_> =
            self.replicas_with(handle, confirmed).map(|(id, _, replica)| (id, replica)).collect();
        let shards = self.shards_by_row(handle, chunk);

        self.strays.forget_chunk(handle);
        self.strays.note_strays(handle, chunk, &held, &shards);
        self.update_chunk_with_pieces(handle, chunk, &held, &shards, now);
    }

    fn allow_or_deny(&mut self, id: ServerId, stored: ChunkHandle, may_serve: bool, now: Moment) {
        let Some(server) = self.servers.get_mut(&id) else { return };
        if may_serve {
            server.allow(stored);
        } else {
            server.deny(stored);
        }
        if !server.is_alive(now) {
            self.silences.note_counted_without(id, stored.chunk());
        }
    }

    /// `held` and `shards` must have all reported pieces of the chunk.
    fn update_chunk_with_pieces(
        &mut self,
        handle: ChunkHandle,
        chunk: Option<&Chunk>,
        held: &[(ServerId, ReportedReplica)],
        shards: &[ReportedShard],
        now: Moment,
    ) {
        let reports = held.iter().map(|(_, replica)| *replica).chain(shards.iter().map(|shard| shard.report));
        let newest = match chunk {
            // Guard restore_falls_back: the confirmed form is outdated, so no piece counts until the pending grant is confirmed.
            Some(chunk) if chunk.history.restored_content.is_some() => ChunkVersion::from_raw(u64::MAX),
            Some(chunk) => orphans::newest_beyond(chunk, reports),
            None => ChunkVersion::NONE,
        };
        let may_serve =
            |chunk: &Chunk, id, version| version >= newest && fence::may_serve(chunk, id, version);
        // Guard old_piece_validated: a member may serve only the piece that the row names.
        for (id, replica) in held {
            let serves =
                chunk.is_some_and(|chunk| chunk.coded().is_none() && may_serve(chunk, *id, replica.version));
            self.allow_or_deny(*id, handle, serves, now);
        }
        for shard in shards {
            let serves = chunk.is_some_and(|chunk| {
                shard.is_named(chunk)
                    && !chunk.changes_form()
                    && may_serve(chunk, shard.server, shard.report.version)
            });
            self.allow_or_deny(shard.server, stored_handle(handle, Some(shard.index)), serves, now);
        }
        self.update_list_of_single_replica_leases(handle, chunk, now);
        match chunk.and_then(|chunk| Some((chunk, chunk.coded()?))) {
            None => self.update_replicated_chunk(handle, chunk, held, newest, now),
            Some((chunk, form)) if newest == ChunkVersion::NONE => {
                self.restored.remove(&handle);
                self.update_coded_chunk(chunk, form, shards, now);
            }
            Some((chunk, form)) => {
                self.restored.insert(handle);
                let shards: Vec<_> =
                    shards.iter().copied().filter(|it| it.report.version >= newest).collect();
                self.update_coded_chunk(chunk, form, &shards, now);
            }
        }
    }

    /// Updates the lists that repair works from. Replicas below `newest` don't count.
    fn update_replicated_chunk(
        &mut self,
        handle: ChunkHandle,
        chunk: Option<&Chunk>,
        held: &[(ServerId, ReportedReplica)],
        newest: ChunkVersion,
        now: Moment,
    ) {
        let mut live = 0;
        let (mut is_damaged, mut is_leaving) = (false, false);
        let mut is_restored = newest != ChunkVersion::NONE;
        let (mut racks, mut rack_count) = ([""; REPLICATION_MAX as usize], 0);
        for (id, replica) in held {
            let Some(server) = self.servers.get(id) else { continue };
            let is_newest = replica.version >= newest;
            let current = is_newest && chunk.is_some_and(|chunk| replica.is_current(chunk, *id));
            is_restored |= chunk.is_some_and(|chunk| replica.is_current_but_from_older_copy(chunk, *id))
                && server.is_alive(now);
            if current && server.is_alive(now) {
                live += 1;
                is_damaged |= replica.damaged;
                is_leaving |= replica.leaving;
                if rack_count < racks.len() && !racks[..rack_count].contains(&server.rack.as_str()) {
                    racks[rack_count] = &server.rack;
                    rack_count += 1;
                }
            }
        }
        set_listed(&mut self.restored, handle, is_restored);
        let mut members = Vec::new();
        if let Some(chunk) = chunk.filter(|_| is_damaged) {
            members.extend(
                chunk
                    .members
                    .iter()
                    .filter(|server| self.live_current_replica(chunk, **server, now).is_some()),
            );
            // A chunk is as safe as its weakest block.
            live = self.servers.fewest_copies(&members, handle);
        }
        self.update_bad_disks(handle, &members, is_leaving, now);
        self.plans.update_drain_membership(handle, chunk);
        self.note_whether_shared(handle, chunk);
        self.update_replica_count(handle, chunk, live, &ShardCensus::default(), now);
        let could_be = self.racks.usable.min(live as usize);
        self.misplaced.set_misplaced(
            handle,
            chunk.filter(|chunk| live >= chunk.goal && rack_count < could_be),
            now,
        );
    }

    fn live_current_replica(&self, chunk: &Chunk, id: ServerId, now: Moment) -> Option<ReportedReplica> {
        let replica =
            self.servers.get(&id).filter(|server| server.is_alive(now))?.replicas.get(chunk.handle)?;
        (replica.version >= self.version_newer_than_state(chunk) && replica.is_current(chunk, id))
            .then_some(replica)
    }

    /// Confirmed members that are alive, not in `avoid`, and current as far as is known. A member that has not
    /// reported the chunk is included: it reports its replica when it stores the new version.
    pub(crate) fn usable_current_members(
        &self,
        chunk: &Chunk,
        avoid: &BTreeSet<ServerId>,
        now: Moment,
    ) -> Vec<(ServerId, String)> {
        if chunk.coded().is_some() {
            let shards = self.servers.usable_shards(chunk, avoid, now);
            let holders = chunk.members.iter().filter(|id| shards.iter().any(|(_, server)| server == *id));
            return holders.map(|id| (*id, self.servers.rack_of(*id).to_owned())).collect();
        }
        let newest = self.version_newer_than_state(chunk);
        let usable = |id: &ServerId| {
            let server =
                self.servers.get(id).filter(|server| server.is_usable(now) && !avoid.contains(id))?;
            let is_current =
                |replica: ReportedReplica| replica.version >= newest && replica.is_current(chunk, *id);
            server.replicas.get(chunk.handle).is_none_or(is_current).then(|| (*id, server.rack.clone()))
        };
        chunk.members.iter().filter_map(usable).collect()
    }

    /// Confirmed members that can be the base of a grant: those with a current replica, and those whose data directory
    /// was restored from an older copy. The grant compares the content of all of them.
    pub(crate) fn base_members(
        &self,
        chunk: &Chunk,
        avoid: &BTreeSet<ServerId>,
        now: Moment,
    ) -> Vec<(ServerId, String)> {
        if chunk.coded().is_some() {
            return Vec::new();
        }
        let mut base = self.usable_current_members(chunk, avoid, now);
        if base.is_empty() && !self.servers.has_only_restored_replicas(chunk, now) {
            return base;
        }
        let restored = chunk.members.iter().filter_map(|id| {
            let server =
                self.servers.get(id).filter(|server| server.is_usable(now) && !avoid.contains(id))?;
            server
                .replicas
                .get(chunk.handle)?
                .is_current_but_from_older_copy(chunk, *id)
                .then(|| (*id, server.rack.clone()))
        });
        base.extend(restored);
        base
    }

    /// Chunks after `handle` that need a grant, because a live member runs on an older copy of its data
    /// directory, or because the masters lost their latest state and replicas have newer versions.
    pub(crate) fn restored_chunks_after(&self, handle: ChunkHandle) -> impl Iterator<Item = ChunkHandle> {
        let after = (std::ops::Bound::Excluded(handle), std::ops::Bound::Unbounded);
        self.restored.range(after).copied()
    }

    /// Records a confirmed grant that began at `since`. All members have stored and adopted `version`, so their earlier
    /// reports of the chunk no longer count. But a replica that a member has lost after `since` stays lost.
    ///
    /// For example, a member may have reported during the grant that its replica was partial. If that report
    /// still counted, repair would clone the chunk to this member again, and the member would drop its good replica.
    /// Only two kinds of reports still count, because they may be newer than the grant: those of an epoch that began
    /// after `since`, as after a power cut, and reports of damage at this same version.
    pub(crate) fn record_adoption(
        &mut self,
        handle: ChunkHandle,
        version: ChunkVersion,
        members: &[ServerId],
        since: Moment,
    ) {
        let known = |id: &ServerId| Some(self.servers.get(id)?.replicas.get(handle)?.length);
        // All members have the same content, so they all have the greatest length that one of them reported.
        let length = members.iter().filter_map(known).max().unwrap_or_default();
        for id in members {
            let Some(server) = self.servers.get_mut(id) else { continue };
            if server.lost.get(&handle).is_some_and(|lost| *lost >= since) {
                continue;
            }
            let mut replica = server.replicas.get(handle).unwrap_or_default();
            if replica.version < version && handle.is_shard() {
                // Naming a shard repairs none of its blocks.
                replica = ReportedReplica { version, partial: false, restored: false, ..replica };
            } else if replica.version < version {
                replica = ReportedReplica { version, length, ..ReportedReplica::default() };
            } else if replica.version == version && server.registered <= since {
                replica = ReportedReplica { partial: false, restored: false, length, ..replica };
            }
            server.record_replica(handle, replica);
            self.shard_indexes = self.shard_indexes.max(server.replicas.index_count());
            self.strays.note_possible_holder(handle, *id);
        }
    }

    /// Records that a server has deleted a replica on our order. If a later grant has already given the
    /// server a newer replica, the newer one stays recorded.
    pub(crate) fn record_deleted_replica(
        &mut self,
        id: ServerId,
        handle: ChunkHandle,
        version: ChunkVersion,
    ) {
        if let Some(server) = self.servers.get_mut(&id)
            && server.replicas.get(handle).is_none_or(|replica| replica.version <= version)
        {
            server.drop_replica(handle);
            if !server.replicas.has_piece_of(handle.chunk()) {
                self.strays.remove(handle, id);
            }
        }
    }

    /// What the replicated state says about a server's replica or shard. This decides whether it is garbage.
    pub(crate) fn membership_of(
        &self,
        id: ServerId,
        stored: ChunkHandle,
        chunk: Option<&Chunk>,
        now: Moment,
    ) -> Membership {
        let Some(chunk) = chunk else { return Membership::NoSuchChunk };
        if stored.is_shard()
            || chunk.coded().is_some()
            || !self.shards_of(chunk.handle, &chunk.members).is_empty()
        {
            return self.membership_among_shards(id, stored, chunk, now);
        }
        let pending = chunk.pending.as_ref();
        if chunk.members.contains(&id) || pending.is_some_and(|pending| pending.members.contains(&id)) {
            return Membership::Member;
        }
        let own = self.servers.get(&id).and_then(|server| server.replicas.get(chunk.handle));
        if own.is_some_and(|replica| replica.version > chunk.version) {
            return Membership::NewerThanState;
        }
        let newest = self.version_newer_than_state(chunk);
        // Trap T22: a server counts only after its full report.
        let is_good = |(other, server, replica): &(ServerId, &Server, ReportedReplica)| {
            server.has_full_report()
                && server.is_alive(now)
                && replica.version >= newest
                && replica.is_current(chunk, *other)
                && (!replica.damaged || self.servers.is_drained_and_no_better(id, *other, chunk.handle))
        };
        let good = self.replicas_of(chunk).filter(is_good).count();
        Membership::Outsider {
            pending: pending.is_some(),
            confirmed: chunk.confirmed != ChunkVersion::NONE,
            good_elsewhere: u32::try_from(good).unwrap_or(u32::MAX),
            goal: chunk.goal,
        }
    }
}

#[cfg(test)]
mod tests;
