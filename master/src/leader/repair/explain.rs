//! Says what is wrong with a chunk, and which step its repair is at. It asks the functions that plan repairs, in their
//! order, and starts nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use gfs_plan::copy_limits::{Direction, PlannedCopy, Priority};
use gfs_plan::health::Health;
use gfs_plan::repair::{RepairBackoffs, is_move_due};
use gfs_proto::Result;
use gfs_proto::id::{ChunkHandle, ServerId};
use gfs_proto::time::Moment;
use gfs_state::Chunk;
use gfs_state::admin::checks::are_deletions_stopped;
use gfs_state::lookup::read;

use super::priorities::{PlanOutcome, RepairPlanner, is_restorable, most_urgent_running};
use super::repairer::{RepairJob, RepairPurpose, Repairer, Repairs};
use crate::cluster::{KnownReplica, Obstacle, chunk_health};

/// Heartbeats wait while this many chunks are explained.
const CHUNKS_PER_LOCK: usize = 64;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Problem {
    /// The chunk has too few whole replicas, or none.
    Unhealthy(Health),
    Surplus,
    /// A member is being drained; the drain began at this moment.
    Draining(Moment),
    /// The chunk has been in too few racks since this moment.
    Misplaced(Moment),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum RepairStep {
    /// The leader has just started, and chunkservers are still reporting.
    Counting,
    Running(PlannedCopy),
    /// Another grant of the chunk is under way.
    Granting,
    /// No live server has the whole content.
    NoSource,
    /// The missing replicas are on servers in maintenance.
    Maintenance,
    /// The repair would take a replica away from a server, and deletions are stopped.
    DeletionsStopped,
    /// A silent server has this long to come back.
    Delayed(Duration),
    /// A move waits a little, and longer while a client may be writing.
    MoveDelayed {
        is_leased: bool,
    },
    /// No server can take a replica.
    NoServer,
    /// The last attempt has failed with this error.
    Failed(String),
    /// Chunks with fewer replicas come first.
    Behind,
    /// The servers that it needs are busy with other copies.
    Busy,
    /// Nothing keeps it from beginning.
    Next,
}

#[derive(Debug)]
pub(crate) struct ChunkExplanation {
    pub(crate) replicas: Vec<KnownReplica>,
    pub(crate) trouble: Option<(Problem, RepairStep)>,
}

/// Whether a server can get a replica now.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Intake {
    Open,
    /// It receives as many copies as it may.
    Busy,
    /// Its disks keep failing, so it gets a replica only if a write would otherwise be refused.
    LastResort,
    Closed(Obstacle),
}

/// What a step of the repair would know at this moment.
struct Inquiry<'a> {
    repairer: &'a Repairer,
    planner: RepairPlanner<'a>,
    under_way: &'a BTreeMap<ChunkHandle, RepairJob>,
    backoffs: &'a RepairBackoffs,
    takers: Vec<ServerId>,
    lost_after: Duration,
}

impl Repairer {
    pub(crate) fn explain_chunks(&self, chunks: &[Chunk]) -> Result<Vec<ChunkExplanation>> {
        let mut explained = Vec::new();
        for batch in chunks.chunks(CHUNKS_PER_LOCK) {
            let mut repairs = self.repairs.lock();
            let Repairs { under_way, traffic, backoffs, .. } = &mut *repairs;
            self.context.soft.with(|cluster, view, now| -> Result<()> {
                let candidates = cluster.placement_candidates(
                    read::settings(view)?.chunk_bytes.raw(),
                    &BTreeSet::new(),
                    now,
                );
                let takers = candidates.iter().map(|candidate| candidate.server).collect();
                let planner = RepairPlanner::new(cluster, view, now, self.context.clock.wall(), traffic)?;
                let lost_after = Duration::from_millis(read::lost_after_ms(view)?);
                let mut inquiry =
                    Inquiry { repairer: self, planner, under_way, backoffs, takers, lost_after };
                explained.extend(batch.iter().map(|chunk| inquiry.explain(chunk)));
                Ok(())
            })?;
        }
        Ok(explained)
    }

    pub(crate) fn intake_of(&self, server: ServerId) -> Result<Intake> {
        let repairs = self.repairs.lock();
        self.context.soft.with(|cluster, view, now| {
            let chunk_bytes = read::settings(view)?.chunk_bytes.raw();
            Ok(match cluster.try_candidate(server, chunk_bytes, now) {
                Err(obstacle) => Intake::Closed(obstacle),
                Ok(candidate) if candidate.failing => Intake::LastResort,
                Ok(_) if repairs.traffic.can_start_copy(server, Direction::In, Priority::Repair, now) => {
                    Intake::Open
                }
                Ok(_) => Intake::Busy,
            })
        })
    }
}

impl Inquiry<'_> {
    fn explain(&mut self, chunk: &Chunk) -> ChunkExplanation {
        let RepairPlanner { cluster, view, now, .. } = self.planner;
        let replicas = cluster.known_replicas(chunk, view, now);
        let problem = self.problem_of(chunk, chunk_health(chunk, &replicas));
        ChunkExplanation { replicas, trouble: problem.map(|problem| (problem, self.step_of(chunk, problem))) }
    }

    fn problem_of(&self, chunk: &Chunk, health: Health) -> Option<Problem> {
        let cluster = self.planner.cluster;
        if health != Health::Healthy {
            return Some(Problem::Unhealthy(health));
        }
        if cluster.counted.surplus().contains(&chunk.handle) {
            return Some(Problem::Surplus);
        }
        let drain = cluster.plans.drains().values().find(|drain| drain.chunks.contains(&chunk.handle));
        let misplaced = cluster.misplaced.chunks().get(&chunk.handle);
        let leaving =
            drain.map(|drain| drain.since).or(cluster.on_bad_disks.leaving().get(&chunk.handle).copied());
        leaving.map(Problem::Draining).or(misplaced.map(|known| Problem::Misplaced(known.since)))
    }

    fn step_of(&mut self, chunk: &Chunk, problem: Problem) -> RepairStep {
        let RepairPlanner { cluster, view, now, wall, .. } = self.planner;
        let handle = chunk.handle;
        if let Some(job) = self.under_way.get(&handle) {
            return RepairStep::Running(job.copy.clone());
        }
        if self.repairer.grants.is_running(handle) {
            return RepairStep::Granting;
        }
        if !self.repairer.context.soft.is_ready_for_repair(cluster, view, now) {
            return RepairStep::Counting;
        }
        let is_leased = chunk.lease.as_ref().is_some_and(|lease| lease.expires_at > wall);
        if !matches!(problem, Problem::Unhealthy(_)) && are_deletions_stopped(view) {
            return RepairStep::DeletionsStopped;
        }
        match problem {
            Problem::Unhealthy(_) if cluster.on_bad_disks.has_repairable_blocks(handle) => {
                self.last_failure(handle).unwrap_or(RepairStep::Next)
            }
            Problem::Unhealthy(Health::BelowGoal) => self.step_of_weak_chunk(handle),
            Problem::Unhealthy(_) if !is_restorable(cluster, view, handle, now) => RepairStep::NoSource,
            Problem::Unhealthy(_) | Problem::Surplus => self.last_failure(handle).unwrap_or(RepairStep::Next),
            Problem::Draining(since) if is_leased && !is_move_due(now.since(since), true) => {
                RepairStep::MoveDelayed { is_leased }
            }
            Problem::Misplaced(since) if !is_move_due(now.since(since), is_leased) => {
                RepairStep::MoveDelayed { is_leased }
            }
            Problem::Draining(_) | Problem::Misplaced(_) => self.step_of_copy(handle, RepairPurpose::Move),
        }
    }

    fn step_of_weak_chunk(&mut self, handle: ChunkHandle) -> RepairStep {
        let RepairPlanner { cluster, now, .. } = self.planner;
        // The replicas of a server that has just come or gone are still being counted.
        let Some(weakness) = cluster.counted.weak().get(handle).filter(|weakness| weakness.live > 0) else {
            return RepairStep::Counting;
        };
        let Some(rank) = weakness.repair_rank() else { return RepairStep::Maintenance };
        // This comes before the delay, because waiting would not help.
        if !cluster.any_can_take_replica(handle, rank.stage.live, &self.takers) {
            return RepairStep::NoServer;
        }
        let left = cluster.repair_delay(self.lost_after, now)(rank).saturating_sub(now.since(weakness.since));
        if !left.is_zero() {
            return RepairStep::Delayed(left);
        }
        if most_urgent_running(self.under_way, now).is_some_and(|first| first < rank.stage) {
            return RepairStep::Behind;
        }
        self.step_of_copy(handle, RepairPurpose::Add(rank.stage))
    }

    fn step_of_copy(&mut self, handle: ChunkHandle, purpose: RepairPurpose) -> RepairStep {
        match self.planner.choose_job(handle, purpose.into()).err() {
            Some(PlanOutcome::Impossible) => RepairStep::NoServer,
            Some(PlanOutcome::Later) => self.last_failure(handle).unwrap_or(RepairStep::Busy),
            Some(PlanOutcome::Planned) | None => self.last_failure(handle).unwrap_or(RepairStep::Next),
        }
    }

    fn last_failure(&self, handle: ChunkHandle) -> Option<RepairStep> {
        self.backoffs.last_error(handle).map(|error| RepairStep::Failed(error.to_owned()))
    }
}
