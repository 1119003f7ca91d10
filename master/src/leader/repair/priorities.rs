//! Decides what repair does next: first chunks that can't be read, then bad blocks, then the chunks with the fewest
//! replicas, then surplus replicas, then moves.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use gfs_plan::copy_limits::{CopyTraffic, Direction, PlannedCopy, Priority};
use gfs_plan::grant_members::ChosenMembers;
use gfs_plan::placement::{self, Candidate};
use gfs_plan::repair::{self, BACKOFFS_MAX, RepairBackoffs, RepairRank, RepairStage};
use gfs_proto::Result;
use gfs_proto::id::{ChunkHandle, ServerId};
use gfs_proto::size::BLOCK_BYTES;
use gfs_proto::time::{Moment, UnixMs};
use gfs_state::admin::checks::are_deletions_stopped;
use gfs_state::lookup::deleted_chunks::is_only_in_trash;
use gfs_state::lookup::read;
use gfs_state::{Chunk, View};

use super::relatives::BusyFiles;
use super::repairer::{RepairJob, RepairPurpose, Repairer, Repairs};
use super::shards::ShardPlanner;
use crate::cluster::{Cluster, Drain, NewReplicas};
use crate::leader::grants::bulk::BulkGrant;
use crate::leader::grants::older_replicas::heirs_of_members;
use crate::leader::grants::options::{AvailableServers, GrantOptions, plan_grant};

/// A repair holds up less urgent repairs for at most this long, so that a stuck repair does not stop all others.
const STAGE_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum number of chunks that one step examines. This is twice the number of chunks that can be in backoff
/// after a failed repair, so a step always gets past those.
const SEARCHED_MAX: usize = 2 * BACKOFFS_MAX;
/// Chunks that a paced step examines for each repair that it may start. The servers of some are busy.
const LOOKED_AT_PER_START: usize = 4;
/// A step ends when it has found this many chunks that belong only to deleted files. They are repaired last.
const DELETED_MAX: usize = 1024;

/// Maximum number of chunks whose blocks are repaired at a time, so that a bad disk leaves room for other repairs.
const BLOCK_REPAIRS_MAX: usize = 16;
/// The repair rate is divided by this number for rebalancing, which is not urgent.
const BALANCE_PART: u64 = 10;

/// After this many failures a chunk goes to any server, even if it then shares no bytes with its relatives.
const SHARING_FAILURES_MAX: u32 = 4;

/// Plans the repairs that begin in one step.
pub(crate) struct RepairPlanner<'a> {
    pub(crate) cluster: &'a Cluster,
    pub(crate) view: &'a dyn View,
    pub(crate) now: Moment,
    pub(crate) wall: UnixMs,
    pub(super) chunk_bytes: u32,
    traffic: &'a mut CopyTraffic,
    /// Of the repair that is being planned.
    pub(super) priority: Priority,
    busy_files: BusyFiles,
    bytes_per_second: u64,
    /// Number of replicas that a write needs.
    min_replicas: u32,
    jobs: Vec<(ChunkHandle, RepairJob)>,
    /// The chunks of `jobs`.
    planned: BTreeSet<ChunkHandle>,
    starts_left: usize,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum PlanOutcome {
    Planned,
    /// The servers that are needed are busy with other copies: try again later.
    Later,
    /// No server can take a replica.
    Impossible,
}

pub(crate) struct RepairRequest {
    pub(crate) purpose: RepairPurpose,
    /// Members that lose their replica.
    pub(crate) leaves: BTreeSet<ServerId>,
    /// The only server that may get a new replica; `None` for any.
    pub(crate) joins: Option<ServerId>,
    /// Whether a server with relatives of the chunk is preferred.
    pub(crate) keeps_sharing: bool,
}

impl From<RepairPurpose> for RepairRequest {
    fn from(purpose: RepairPurpose) -> Self {
        Self { purpose, leaves: BTreeSet::new(), joins: None, keeps_sharing: true }
    }
}

impl RepairRequest {
    fn after_failures(purpose: RepairPurpose, failures: Option<u32>) -> Self {
        Self {
            keeps_sharing: failures.is_none_or(|failures| failures < SHARING_FAILURES_MAX),
            ..purpose.into()
        }
    }
}

impl<'a> RepairPlanner<'a> {
    pub(super) fn new(
        cluster: &'a Cluster,
        view: &'a dyn View,
        now: Moment,
        wall: UnixMs,
        traffic: &'a mut CopyTraffic,
    ) -> Result<Self> {
        let (bytes_per_second, min_replicas) = (read::repair_rate(view)?, read::min_replicas(view)?);
        traffic.set_server_count(cluster.servers.len());
        Ok(Self {
            cluster,
            view,
            now,
            wall,
            chunk_bytes: read::settings(view)?.chunk_bytes.raw(),
            traffic,
            priority: Priority::Repair,
            busy_files: BusyFiles::default(),
            bytes_per_second,
            min_replicas,
            jobs: Vec::new(),
            planned: BTreeSet::new(),
            starts_left: usize::MAX,
        })
    }

    fn is_full(&self) -> bool {
        self.traffic.free_slots() == 0 || self.starts_left == 0
    }

    /// Plans a repair of a chunk, unless the servers that it needs are busy with other copies.
    pub(crate) fn plan_repair(&mut self, handle: ChunkHandle, wanted: RepairRequest) -> PlanOutcome {
        match self.choose_job(handle, wanted) {
            Ok(job) => {
                self.add_job(handle, job);
                PlanOutcome::Planned
            }
            Err(outcome) => outcome,
        }
    }

    /// The repair that could begin now, or why none can. Reserves nothing.
    pub(super) fn choose_job(
        &mut self,
        handle: ChunkHandle,
        wanted: RepairRequest,
    ) -> Result<RepairJob, PlanOutcome> {
        let is_planned = self.planned.contains(&handle);
        if self.is_full() || is_planned || self.busy_files.has_relative_of(self.cluster, handle) {
            return Err(PlanOutcome::Later);
        }
        self.priority = wanted.purpose.priority();
        let chunk = self.chunk_unless_deleted(handle).ok_or(PlanOutcome::Later)?;
        if let Some(shards) = ShardPlanner::new(self, &chunk) {
            return shards.choose_job(&wanted);
        }
        let RepairRequest { purpose, leaves, joins, keeps_sharing } = wanted;
        let is_leased = chunk.lease.as_ref().is_some_and(|lease| lease.expires_at > self.wall);
        let relatives = self.cluster.servers.relatives_of(&chunk);
        let mut candidates = self.candidates_for(&chunk, is_leased);
        if keeps_sharing && joins.is_none() && !relatives.is_empty() {
            let with_relatives = self.candidates_with_relatives(&chunk, &relatives, &candidates);
            if !with_relatives.is_empty() {
                candidates = with_relatives;
            }
        }
        let far = joins.filter(|joins| candidates.iter().all(|candidate| candidate.server != *joins));
        candidates.extend(far.and_then(|far| self.cluster.candidate(far, self.chunk_bytes, self.now)));
        for candidate in &mut candidates {
            let is_meant = joins.is_none_or(|joins| joins == candidate.server);
            candidate.busy = !is_meant || !self.can_start_copy(candidate.server, Direction::In);
        }
        // The same members are chosen whether or not the grant allows writes, so plan a grant without writes.
        let mut options =
            GrantOptions { wanted_members: purpose.wanted_members(), leaves, ..GrantOptions::read_only() };
        let servers = AvailableServers { avoid: &BTreeSet::new(), older: &[], candidates: &candidates };
        let choose = |options: &GrantOptions| {
            plan_grant(self.cluster, &chunk, options, &servers, self.min_replicas, self.now)
        };
        let Ok(mut choice) = choose(&options) else {
            let is_any_busy = candidates.iter().any(|candidate| candidate.busy);
            return Err(if is_any_busy { PlanOutcome::Later } else { PlanOutcome::Impossible });
        };
        let can_send = |choice: &ChosenMembers| {
            choice.joiners().is_empty() || self.can_start_copy(choice.primary, Direction::Out)
        };
        if !can_send(&choice) && !is_leased {
            // The primary already sends as many copies as it may. No client has a lease that names this
            // primary, so another member can take its place and send the content.
            options.avoid_as_primary = Some(choice.primary);
            choice = choose(&options).unwrap_or(choice);
        }
        if !can_send(&choice) {
            return Err(PlanOutcome::Later);
        }
        let to = choice.joiners();
        let bytes =
            to.iter().map(|server| self.cluster.servers.bytes_to_copy(&chunk, *server, &relatives)).max();
        let bytes = bytes.unwrap_or_else(|| self.cluster.servers.chunk_length(&chunk)).into();
        let copy = PlannedCopy { from: choice.primary, also_from: Vec::new(), to, bytes };
        let GrantOptions { leaves, avoid_as_primary, .. } = options;
        let mut job = RepairJob { leaves, avoid_as_primary, ..RepairJob::new(purpose, copy, self.now) };
        if job.is_done(&chunk, &choice.members) {
            job.bulk = BulkGrant::plan(self.cluster, self.view, &chunk, &choice, self.now).map(Box::new);
        }
        Ok(job)
    }

    /// The servers that can take a new replica. If no other has room for a client's write, room for this replica is enough: what
    /// has fitted on a lost disk must fit on an equal one.
    fn candidates_for(&self, chunk: &Chunk, is_leased: bool) -> Vec<Candidate> {
        let with_room = |chunk_bytes| {
            self.cluster.nearby_candidates(NewReplicas::of(chunk, chunk_bytes), &BTreeSet::new(), self.now)
        };
        let candidates = with_room(self.chunk_bytes);
        if is_leased || candidates.iter().any(|candidate| !chunk.members.contains(&candidate.server)) {
            return candidates;
        }
        let space = self.cluster.servers.replica_space(chunk);
        let bytes = space.map_or_else(|| self.cluster.servers.chunk_length(chunk), |space| space.data_bytes);
        with_room(Candidate::chunk_bytes_for(bytes).min(self.chunk_bytes))
    }

    pub(super) fn can_start_copy(&self, server: ServerId, direction: Direction) -> bool {
        self.traffic.can_start_copy(server, direction, self.priority, self.now)
    }

    /// The soft state may not know yet that a chunk was deleted. The step must go on nevertheless: the repairs that it
    /// has planned already hold their share of the traffic until they end.
    fn chunk_unless_deleted(&self, handle: ChunkHandle) -> Option<Chunk> {
        read::chunk(self.view, handle).ok()
    }

    pub(super) fn add_job(&mut self, handle: ChunkHandle, job: RepairJob) {
        let part = if job.purpose == RepairPurpose::Balance { BALANCE_PART } else { 1 };
        self.traffic.start_copy(&job.copy, job.purpose.priority(), self.bytes_per_second / part, self.now);
        self.busy_files.add(self.cluster, handle, &job);
        self.starts_left = self.starts_left.saturating_sub(job.weight);
        self.planned.insert(handle);
        self.jobs.push((handle, job));
    }
}

/// The next chunks with too few replicas, the most urgent first. The callback `failures` returns how often a
/// chunk's repair has failed, or `None` if the chunk can't be repaired now.
fn next_weak_chunks_marking_trash(
    cluster: &mut Cluster,
    view: &dyn View,
    lost_after: Duration,
    now: Moment,
    passed: &mut usize,
    limit: usize,
    failures: impl Fn(&Cluster, RepairRank, ChunkHandle) -> Option<u32>,
) -> Vec<(RepairRank, ChunkHandle)> {
    let mut fresh = Vec::new();
    let mut failed = Vec::new();
    let mut deleted = Vec::new();
    let mut looked_at = 0;
    for (rank, handle) in cluster.chunks_due_for_repair(lost_after, now).skip(*passed).take(SEARCHED_MAX) {
        if fresh.len() == limit || deleted.len() == DELETED_MAX {
            break;
        }
        looked_at += 1;
        let Some(failures) = failures(cluster, rank, handle) else { continue };
        if !rank.stage.deleted && is_only_in_trash(view, handle) {
            deleted.push(handle);
        } else if failures == 0 {
            fresh.push((rank, handle));
        } else if failed.len() < repair::LOOKED_AT_MAX {
            failed.push((rank, handle));
        }
    }
    // Guard unrepairable_first: if none of these chunks can be repaired, the next step skips them.
    *passed = if looked_at == SEARCHED_MAX && fresh.is_empty() { *passed + looked_at } else { 0 };
    deleted.into_iter().for_each(|handle| cluster.counted.set_only_in_trash(handle, true));
    // Of chunks with equal rank, those whose repair has failed come last.
    fresh.append(&mut failed);
    fresh.sort_by_key(|(rank, _)| *rank);
    fresh
}

/// The next chunks without a current replica, starting at the handle `searched`. Moves `searched` past them for
/// the next call, or back to the start after the last chunk.
fn next_unreadable_chunks(cluster: &Cluster, searched: &mut ChunkHandle) -> Vec<ChunkHandle> {
    let unreadable = cluster.counted.unreadable().iter_from(*searched).map(|(handle, ())| handle);
    let unreadable: Vec<ChunkHandle> = unreadable.take(repair::LOOKED_AT_MAX).collect();
    let last = unreadable.last().filter(|_| unreadable.len() == repair::LOOKED_AT_MAX);
    *searched = ChunkHandle::from_raw(last.map_or(0, |last| last.raw() + 1));
    unreadable
}

/// The urgency of the most urgent repair under way. Less urgent ones wait for it.
pub(super) fn most_urgent_running(
    under_way: &BTreeMap<ChunkHandle, RepairJob>,
    now: Moment,
) -> Option<RepairStage> {
    let running = under_way.values().filter(|job| now.since(job.began) < STAGE_TIMEOUT);
    running.filter_map(|job| job.purpose.stage()).min()
}

/// Whether live servers that are not members may hold the whole content of a chunk.
pub(super) fn is_restorable(cluster: &Cluster, view: &dyn View, handle: ChunkHandle, now: Moment) -> bool {
    read::chunk(view, handle).is_ok_and(|chunk| {
        let points = read::older_points(view, handle).unwrap_or_default();
        (!points.is_empty()
            || chunk.version > chunk.confirmed
            || cluster.has_version_newer_than_state(&chunk)
            || !heirs_of_members(cluster, view, &chunk, now).is_empty())
            && !cluster.non_members_with_whole_replica(&chunk, &BTreeSet::new(), now).is_empty()
    })
}

impl RepairPlanner<'_> {
    /// The next chunks to move off drained servers. A weak chunk must be repaired before it moves, unless its missing
    /// replicas are all on servers in maintenance: repair doesn't replace those.
    fn next_chunks_to_drain(&self, is_eligible: impl Fn(ChunkHandle) -> bool) -> Vec<ChunkHandle> {
        let drains = self.cluster.plans.drains().values().filter(|drain| !drain.chunks.is_empty());
        let count = drains.clone().count().max(1);
        // All drains go on at the same time.
        let next_of = |drain: &Drain| {
            let chunks =
                drain.chunks.iter().take(SEARCHED_MAX.div_ceil(count)).filter(|handle| is_eligible(**handle));
            self.next_movable_chunks(chunks.map(|handle| (*handle, drain.since)))
                .into_iter()
                .take(repair::LOOKED_AT_MAX.div_ceil(count))
        };
        drains.flat_map(next_of).collect()
    }

    /// Those of these chunks that may move now. Each comes with the time since which it has to.
    fn next_movable_chunks(&self, chunks: impl Iterator<Item = (ChunkHandle, Moment)>) -> Vec<ChunkHandle> {
        let Self { cluster, view, now, wall, .. } = *self;
        let is_movable = |(handle, _): &(ChunkHandle, Moment)| {
            cluster.counted.weak().get(*handle).is_none_or(|weak| weak.live > 0 && !weak.needs_repair())
        };
        let is_due = |(handle, since): &(ChunkHandle, Moment)| {
            let lease = read::chunk(view, *handle).ok().and_then(|chunk| chunk.lease);
            let is_leased = lease.is_some_and(|lease| lease.expires_at > wall);
            !is_leased || repair::is_move_due(now.since(*since), true)
        };
        chunks
            .filter(is_movable)
            .filter(is_due)
            .map(|(handle, _)| handle)
            .take(repair::LOOKED_AT_MAX)
            .collect()
    }

    /// The next chunks to move off disks that are being emptied.
    fn next_leaving_chunks(&self, is_eligible: impl Fn(ChunkHandle) -> bool) -> Vec<ChunkHandle> {
        let leaving = self.cluster.on_bad_disks.leaving().iter().take(SEARCHED_MAX);
        let leaving = leaving.map(|(handle, since)| (*handle, *since));
        self.next_movable_chunks(leaving.filter(|(handle, _)| is_eligible(*handle)))
    }

    /// The next chunks with lost blocks whose other blocks have to be copied.
    fn next_chunks_with_gaps(
        &self,
        searched: &mut ChunkHandle,
        is_eligible: impl Fn(ChunkHandle) -> bool,
    ) -> Vec<ChunkHandle> {
        let Self { cluster, view, now, .. } = *self;
        let mut all = cluster.on_bad_disks.with_gaps().range(*searched..).copied();
        let mut next: Vec<ChunkHandle> = all.by_ref().take(repair::LOOKED_AT_MAX).collect();
        *searched = all.next().unwrap_or_default();
        next.retain(|handle| {
            is_eligible(*handle)
                && !cluster.on_bad_disks.has_repairable_blocks(*handle)
                && read::chunk(view, *handle)
                    .is_ok_and(|chunk| cluster.has_to_copy_around_gaps(&chunk, view, now))
        });
        next
    }

    fn next_misplaced_chunks(&self, is_eligible: impl Fn(ChunkHandle) -> bool) -> Vec<ChunkHandle> {
        let Self { cluster, now, wall, .. } = *self;
        let misplaced = cluster.misplaced.chunks().iter().take(SEARCHED_MAX).filter(|(handle, known)| {
            let is_leased = known.leased_until.is_some_and(|end| end > wall);
            repair::is_move_due(now.since(known.since), is_leased) && is_eligible(**handle)
        });
        misplaced.map(|(handle, _)| *handle).take(repair::LOOKED_AT_MAX).collect()
    }

    /// The members to remove from a chunk with too many replicas. The remaining members are certainly whole.
    fn surplus_members(&self, chunk: &Chunk) -> BTreeSet<ServerId> {
        let Self { cluster, chunk_bytes, now, wall, .. } = *self;
        let mut current = cluster.usable_current_members(chunk, &BTreeSet::new(), now);
        current.retain(|(server, _)| cluster.has_whole_replica(chunk, *server, now));
        let lease = chunk.lease.as_ref().filter(|lease| lease.expires_at > wall);
        let primary = lease.map(|lease| lease.primary);
        let stays = chunk.members.iter().filter(|server| !cluster.is_leaving(**server, chunk.handle));
        let candidates: Vec<Candidate> =
            stays.filter_map(|server| cluster.candidate(*server, chunk_bytes, now)).collect();
        // Relatives leave the same servers. Otherwise each server would keep their shared file.
        let salt = cluster
            .servers
            .relatives_of(chunk)
            .first()
            .map_or(chunk.handle, |first| chunk.handle.min(*first));
        placement::choose_surplus_members(&current, &candidates, chunk.goal, primary, salt.raw())
    }

    /// Plans grants that make unreadable chunks readable again, by taking back former members that still have all their data.
    fn plan_restores(&mut self, unreadable: Vec<ChunkHandle>, is_eligible: impl Fn(ChunkHandle) -> bool) {
        for handle in unreadable {
            if !self.is_full()
                && is_eligible(handle)
                && is_restorable(self.cluster, self.view, handle, self.now)
            {
                let job = RepairJob::new(RepairPurpose::Restore, PlannedCopy::default(), self.now);
                self.add_job(handle, job);
            }
        }
    }

    /// Plans up to `count` grants in which the members of a chunk repair each other.
    fn plan_block_repairs(&mut self, count: usize, failures: impl Fn(ChunkHandle) -> Option<u32>) {
        let (cluster, limit) = (self.cluster, self.jobs.len() + count);
        let chunks = cluster.on_bad_disks.repairable().iter().take(SEARCHED_MAX);
        for (handle, since) in
            chunks.filter(|(handle, _)| failures(**handle).is_some()).take(repair::LOOKED_AT_MAX)
        {
            if self.jobs.len() >= limit || self.is_full() {
                break;
            }
            let is_planned = self.planned.contains(handle);
            let Some(chunk) = self.chunk_unless_deleted(*handle).filter(|_| !is_planned) else { continue };
            let in_place =
                |shards: ShardPlanner<'_>| shards.choose_job_in_place(*since, failures(*handle).unwrap_or(0));
            let for_shards = ShardPlanner::new(self, &chunk).map(in_place);
            if let Some(chosen) = for_shards {
                chosen.into_iter().for_each(|job| self.add_job(*handle, job));
                continue;
            }
            let to = cluster.servers.members_due_for_block_repair(&chunk, *since, self.now);
            let from = chunk.members.iter().find(|server| !to.contains(server)).or(to.first()).copied();
            let can_receive = |server: &ServerId| self.can_start_copy(*server, Direction::In);
            let Some(from) = from.filter(|_| !to.is_empty() && to.iter().all(can_receive)) else { continue };
            let blocks = to
                .iter()
                .filter_map(|server| Some(cluster.servers.bad_blocks(*server, *handle)?.iter().count()))
                .max();
            let copy = PlannedCopy {
                from,
                also_from: Vec::new(),
                to,
                bytes: blocks.unwrap_or(0) as u64 * u64::from(BLOCK_BYTES),
            };
            self.add_job(*handle, RepairJob::new(RepairPurpose::Blocks, copy, self.now));
        }
    }

    /// Plans new replicas of weak chunks. `running` is the urgency of the most urgent repair that is under way.
    fn plan_missing_replicas(
        &mut self,
        weak: Vec<(RepairRank, ChunkHandle)>,
        running: Option<RepairStage>,
        backoffs: &mut RepairBackoffs,
    ) {
        let mut first = running;
        for (rank, handle) in weak {
            // Guard third_before_second: less urgent repairs wait for more urgent ones. So every chunk gets its second
            // replica before any gets its third.
            if first.is_some_and(|first| first < rank.stage) {
                break;
            }
            let failures = backoffs.failures_unless_paused(handle, self.now);
            match self
                .plan_repair(handle, RepairRequest::after_failures(RepairPurpose::Add(rank.stage), failures))
            {
                PlanOutcome::Planned | PlanOutcome::Later => first = Some(rank.stage),
                PlanOutcome::Impossible => backoffs.record_failure(handle, self.now),
            }
        }
    }

    fn plan_surplus_removals(&mut self, chunks: Vec<ChunkHandle>, backoffs: &mut RepairBackoffs) {
        for handle in chunks {
            let Some(chunk) = self.chunk_unless_deleted(handle) else { continue };
            let leaves = self.surplus_members(&chunk);
            let wanted = RepairRequest { leaves, ..RepairPurpose::Trim.into() };
            if wanted.leaves.is_empty() || self.plan_repair(handle, wanted) == PlanOutcome::Impossible {
                backoffs.record_failure(handle, self.now);
            }
        }
    }
}

impl Repairer {
    /// Chooses the chunks to repair now and marks them as under way.
    pub(crate) fn plan_and_reserve_repairs(&self) -> Result<Vec<(ChunkHandle, RepairJob)>> {
        let mut repairs = self.repairs.lock();
        if repairs.traffic.free_slots() == 0 {
            return Ok(Vec::new());
        }
        let jobs = self.context.soft.with(|cluster, view, now| {
            if cluster.is_taking_many_reports(now) || cluster.silences.is_mass_silence {
                return Ok(Vec::new());
            }
            repairs.backoffs.retain(|handle| {
                cluster.counted.weak().contains(handle)
                    || cluster.on_bad_disks.has_repairable_blocks(handle)
                    || cluster.on_bad_disks.leaving().contains_key(&handle)
                    || cluster.misplaced.chunks().contains_key(&handle)
                    || cluster.counted.surplus().contains(&handle)
                    || cluster.plans.drains().values().any(|drain| drain.chunks.contains(&handle))
            });
            self.plan_repairs(&mut repairs, cluster, view, now)
        })?;
        repairs.under_way.extend(jobs.iter().cloned());
        Ok(jobs)
    }

    fn plan_repairs(
        &self,
        repairs: &mut Repairs,
        cluster: &mut Cluster,
        view: &dyn View,
        now: Moment,
    ) -> Result<Vec<(ChunkHandle, RepairJob)>> {
        let Repairs {
            under_way,
            traffic,
            backoffs,
            searched,
            searched_gaps,
            searched_relatives,
            passed,
            balance,
            pace,
            replacements,
            ..
        } = repairs;
        let wall = self.context.clock.wall();
        let chunk_bytes = read::settings(view)?.chunk_bytes.raw();
        let servers = cluster.servers_that_take_replicas(Candidate::chunk_bytes_for(0).min(chunk_bytes), now);
        let mut busy_files = BusyFiles::default();
        under_way.iter().for_each(|(handle, job)| busy_files.add(cluster, *handle, job));
        let failures = |backoffs: &RepairBackoffs, handle: ChunkHandle| {
            let is_eligible = !under_way.contains_key(&handle) && !self.grants.is_running(handle);
            is_eligible.then(|| backoffs.failures_unless_paused(handle, now)).flatten()
        };
        let lost_after = Duration::from_millis(read::lost_after_ms(view)?);
        let repair_failures = |cluster: &Cluster, rank: RepairRank, handle| {
            let can_be_joined = cluster.any_can_take_replica(handle, rank.stage.live, &servers);
            // Bad blocks are repaired first: a new replica would need them.
            failures(backoffs, handle).filter(|_| {
                can_be_joined
                    && !cluster.on_bad_disks.has_repairable_blocks(handle)
                    && !busy_files.has_relative_of(cluster, handle)
            })
        };
        // In a small cluster, the limit of repairs per server already protects the leader.
        let starts_max = match (cluster.is_crowded(), cluster.is_counted()) {
            (false, _) => usize::MAX,
            (true, true) => pace.starts_per_step(),
            (true, false) => pace.starts_while_counting(),
        };
        let limit = starts_max.saturating_mul(LOOKED_AT_PER_START).min(repair::LOOKED_AT_MAX);
        let weak =
            next_weak_chunks_marking_trash(cluster, view, lost_after, now, passed, limit, repair_failures);
        let mut slowly_written = cluster.paces.take_slowly_written_chunks();
        // Like rebalancing, these moves wait until nothing else is under way.
        let is_quiet = weak.is_empty() && under_way.values().all(|job| job.purpose == RepairPurpose::Balance);
        let reunions =
            if is_quiet { cluster.next_reunions(view, searched_relatives, now) } else { Vec::new() };
        let cluster = &*cluster;
        let mut planner = RepairPlanner::new(cluster, view, now, wall, traffic)?;
        (planner.starts_left, planner.busy_files) = (starts_max, busy_files.clone());
        planner.plan_restores(next_unreadable_chunks(cluster, searched), |handle| {
            failures(backoffs, handle).is_some()
        });
        let running = under_way.values().filter(|job| job.purpose == RepairPurpose::Blocks).count();
        planner.plan_block_repairs(BLOCK_REPAIRS_MAX.saturating_sub(running), |handle| {
            failures(backoffs, handle)
        });
        planner.plan_missing_replicas(weak, most_urgent_running(under_way, now), backoffs);
        // All further jobs take a replica away from a server.
        if are_deletions_stopped(view) || planner.starts_left == 0 {
            return Ok(planner.jobs);
        }
        let is_eligible = |handle: ChunkHandle| {
            failures(backoffs, handle).is_some() && !busy_files.has_relative_of(cluster, handle)
        };
        slowly_written.retain(|handle| is_eligible(*handle));
        planner.plan_replacements(slowly_written, replacements);
        let surplus = cluster.counted.surplus().iter().copied().take(SEARCHED_MAX);
        let surplus: Vec<_> =
            surplus.filter(|handle| is_eligible(*handle)).take(repair::LOOKED_AT_MAX).collect();
        let mut moved = planner.next_chunks_to_drain(is_eligible);
        moved.extend(planner.next_leaving_chunks(is_eligible));
        moved.extend(planner.next_misplaced_chunks(is_eligible));
        moved.extend(planner.next_chunks_with_gaps(searched_gaps, is_eligible));
        let moves = under_way.values().filter(|job| job.purpose == RepairPurpose::Balance).count();
        let is_idle = planner.jobs.is_empty() && moves == under_way.len();
        let has_other_work = !is_idle || !surplus.is_empty() || !moved.is_empty();
        let imbalance = balance.measure_imbalance(cluster, under_way, chunk_bytes, now);
        if !has_other_work {
            let moving = under_way.values().map(|job| job.copy.slots()).sum();
            planner.plan_reunions(&reunions, is_eligible);
            planner.plan_moves(imbalance, balance, moving, is_eligible);
        }
        planner.plan_surplus_removals(surplus, backoffs);
        for handle in moved {
            let failed = backoffs.failures_unless_paused(handle, now);
            let wanted = RepairRequest::after_failures(RepairPurpose::Move, failed);
            if planner.plan_repair(handle, wanted) == PlanOutcome::Impossible {
                backoffs.record_failure(handle, now);
            }
        }
        Ok(planner.jobs)
    }
}
