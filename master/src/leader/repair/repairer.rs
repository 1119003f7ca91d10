//! Repair: makes missing replicas (GFS §4.3), removes surplus ones, and moves replicas: off a drained server, to a rack
//! without a replica of the chunk, or to an emptier server. `priorities.rs` decides what comes next.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use gfs_plan::copy_limits::{CopyTraffic, Ended, PlannedCopy, Priority, SMALL_COPY_BYTES};
use gfs_plan::grant_members::WantedMembers;
use gfs_plan::repair::{RepairBackoffs, RepairStage};
use gfs_plan::repair_pace::RepairPace;
use gfs_proto::id::{ChunkHandle, ServerId};
use gfs_proto::time::Moment;
use gfs_proto::{Error, Result};
use gfs_state::Chunk;
use parking_lot::Mutex;

use super::prefetch::prefetch;
use super::rebalance::Rebalancing;
use super::slow_members::Replacements;
use crate::cluster::{Cluster, Reign, stored_handle};
use crate::leader::grants::bulk::{BulkGrant, BulkGroup};
use crate::leader::grants::forms::ShardChange;
use crate::leader::grants::options::GrantOptions;
use crate::leader::grants::start::Grants;
use crate::leader::leases::writers::is_file_writable;
use crate::leader::shared::context::Context;

pub(crate) struct Repairer {
    pub(crate) context: Arc<Context>,
    pub(crate) grants: Arc<Grants>,
    pub(crate) repairs: Mutex<Repairs>,
}

#[derive(Default)]
pub(crate) struct Repairs {
    pub(crate) under_way: BTreeMap<ChunkHandle, RepairJob>,
    pub(crate) traffic: CopyTraffic,
    pub(crate) backoffs: RepairBackoffs,
    pub(crate) balance: Rebalancing,
    pub(crate) replacements: Replacements,
    /// Where the next search for chunks without a current replica starts.
    pub(crate) searched: ChunkHandle,
    /// The same for chunks with lost blocks.
    pub(crate) searched_gaps: ChunkHandle,
    /// The same for chunks that share a file.
    pub(crate) searched_relatives: ChunkHandle,
    /// How many weak chunks the next search skips, because the last searches could repair none of them.
    pub(crate) passed: usize,
    pub(crate) pace: RepairPace,
    finished: FinishedCounts,
}

/// While repairs end quickly, the next ones begin after this time, and not only at the next tick.
const REFILL_PAUSE: Duration = Duration::from_millis(20);
/// Maximum number of times that one tick starts repairs.
const REFILLS_MAX: usize = 5;
/// How many such pauses a repair of blocks waits for the reports of its result.
const REPORT_WAITS: usize = 50;
/// How often the number of finished repairs is logged.
const LOG_PERIOD: Duration = Duration::from_secs(10);

/// Finished repairs that are not logged yet.
#[derive(Debug, Default)]
struct FinishedCounts {
    repaired: u64,
    moved: u64,
    trimmed: u64,
    logged: Moment,
}

impl FinishedCounts {
    fn count_repair(&mut self, purpose: RepairPurpose) {
        match purpose {
            RepairPurpose::Restore | RepairPurpose::Blocks | RepairPurpose::Add(_) => self.repaired += 1,
            RepairPurpose::Move | RepairPurpose::Balance => self.moved += 1,
            RepairPurpose::Trim => self.trimmed += 1,
        }
    }

    fn log_if_due(&mut self, now: Moment) {
        let Self { repaired, moved, trimmed, logged } = *self;
        if repaired + moved + trimmed > 0 && now.since(logged) >= LOG_PERIOD {
            tracing::info!(
                repaired,
                moved,
                trimmed,
                "chunks got new replicas or shards, or lost surplus ones"
            );
            *self = Self { logged: now, ..Self::default() };
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum RepairPurpose {
    /// A chunk without a current replica gets former members back whose replicas still have all data.
    Restore,
    /// The members of a chunk replace their bad blocks by those of the others. A coded chunk also takes shards back.
    Blocks,
    /// A chunk with too few replicas gets one more.
    Add(RepairStage),
    /// A chunk with too many replicas loses some.
    Trim,
    /// A replica moves off a drained or slow server or a bad disk, or to a rack that has no replica.
    Move,
    /// A replica moves to an emptier server.
    Balance,
}

#[derive(Clone, Debug)]
pub(crate) struct RepairJob {
    pub(crate) purpose: RepairPurpose,
    pub(crate) copy: PlannedCopy,
    /// Members that lose their replica.
    pub(crate) leaves: BTreeSet<ServerId>,
    /// The primary, if it is busy sending other replicas. Another member then becomes the primary and sends this one.
    pub(crate) avoid_as_primary: Option<ServerId>,
    /// What the repair does if the chunk is coded.
    pub(crate) shards: Option<ShardChange>,
    /// Set if a bulk grant can do the repair.
    pub(crate) bulk: Option<Box<BulkGrant>>,
    /// As how many starts it counts in the [`RepairPace`].
    pub(crate) weight: usize,
    pub(crate) began: Moment,
}

impl RepairPurpose {
    /// How many members the repair's grant should have.
    pub(crate) fn wanted_members(self) -> WantedMembers {
        match self {
            Self::Restore | Self::Trim | Self::Balance => WantedMembers::Goal,
            Self::Blocks => WantedMembers::Survivors,
            Self::Add(_) => WantedMembers::Next,
            Self::Move => WantedMembers::Spread,
        }
    }
    pub(crate) fn priority(self) -> Priority {
        match self {
            Self::Restore | Self::Blocks | Self::Add(_) => Priority::Repair,
            Self::Trim | Self::Move => Priority::Drain,
            Self::Balance => Priority::Rebalancing,
        }
    }

    /// The urgency of a repair that adds a missing replica; `None` for other repairs.
    pub(crate) fn stage(self) -> Option<RepairStage> {
        match self {
            Self::Add(stage) => Some(stage),
            Self::Restore | Self::Blocks | Self::Trim | Self::Move | Self::Balance => None,
        }
    }
}

impl RepairJob {
    /// A repair of a chunk with replicas, in which no member leaves.
    pub(super) fn new(purpose: RepairPurpose, copy: PlannedCopy, began: Moment) -> Self {
        Self {
            purpose,
            copy,
            leaves: BTreeSet::new(),
            avoid_as_primary: None,
            shards: None,
            bulk: None,
            weight: 1,
            began,
        }
    }

    /// Whether the repair is done once a chunk has these members.
    pub(super) fn is_done(&self, before: &Chunk, members: &[ServerId]) -> bool {
        let count = u32::try_from(members.len()).unwrap_or(u32::MAX);
        let has_left = |server: &ServerId| !members.contains(server);
        match self.purpose {
            RepairPurpose::Restore | RepairPurpose::Blocks => true,
            RepairPurpose::Add(stage) => count > stage.live,
            RepairPurpose::Trim | RepairPurpose::Balance => self.leaves.iter().all(has_left),
            RepairPurpose::Move => {
                let is_changed =
                    count as usize != before.members.len() || before.members.iter().any(has_left);
                count >= before.goal && is_changed
            }
        }
    }
}

impl Repairs {
    /// Forgets failures of an earlier reign: other masters have led since.
    pub(crate) fn forget_failures(&mut self) {
        self.backoffs = RepairBackoffs::default();
    }

    fn finish_repair(&mut self, handle: ChunkHandle, failure: Option<Error>, now: Moment) {
        let failed = failure.is_some();
        if let Some(job) = self.under_way.remove(&handle) {
            self.traffic.finish_copy(
                &job.copy,
                job.purpose.priority(),
                Ended::of_copy(job.began, now, failed),
            );
            if !failed {
                self.finished.count_repair(job.purpose);
            }
            if job.purpose == RepairPurpose::Balance && !failed {
                self.balance.count_moved_bytes(job.copy.bytes);
            }
        }
        if let Some(error) = failure {
            self.backoffs.record_error(handle, error.to_string(), now);
        }
    }
}

impl Repairer {
    pub(crate) fn new(context: Arc<Context>, grants: Arc<Grants>) -> Arc<Self> {
        Arc::new(Self { context, grants, repairs: Mutex::default() })
    }

    /// The number of grants under way that are no repairs.
    pub(crate) fn count_other_grants(&self) -> usize {
        self.grants.running_count().saturating_sub(self.repairs.lock().under_way.len())
    }

    /// Starts repairs, and repeats that after short pauses until a pass starts none and sees none end.
    /// Small chunks are copied within milliseconds.
    pub(crate) async fn start_repairs_as_others_end(self: &Arc<Self>, reign: &Reign) -> Result<()> {
        let under_way = || self.repairs.lock().under_way.len();
        for _ in 0..REFILLS_MAX {
            let started = self.start_due_repairs(reign)?;
            let before = under_way();
            if before == 0 {
                break;
            }
            let due = tokio::time::Instant::now() + REFILL_PAUSE;
            tokio::time::sleep_until(due).await;
            self.repairs.lock().pace.note_step(started, due.elapsed());
            if (started == 0 && under_way() == before) || reign.over.is_cancelled() {
                break;
            }
        }
        Ok(())
    }

    /// Returns the sum of their [`RepairJob::starts`].
    pub(crate) fn start_due_repairs(self: &Arc<Self>, reign: &Reign) -> Result<usize> {
        let soft = &self.context.soft;
        if !soft.with(|cluster, view, now| soft.is_ready_for_repair(cluster, view, now)) {
            return Ok(0);
        }
        self.repairs.lock().finished.log_if_due(self.context.clock.moment());
        let jobs = self.plan_and_reserve_repairs()?;
        let started: usize = jobs.iter().map(|(_, job)| job.weight).sum();
        let (mut in_bulk, mut grants) = (BTreeMap::new(), Vec::new());
        for (handle, mut job) in jobs {
            if let Some(grant) = job.bulk.take() {
                grants.push(*grant);
                in_bulk.insert(handle, (job, self.grants.batch_steps_of(handle)));
            } else {
                self.start_repair(reign, handle, job);
            }
        }
        for group in BulkGroup::divide(grants) {
            let jobs: Vec<_> = group.handles().filter_map(|handle| in_bulk.remove_entry(&handle)).collect();
            let (repairer, reign) = (self.clone(), reign.clone());
            self.context.tasks.spawn(async move {
                let done = repairer.grants.run_in_bulk(&reign, group).await;
                let done = done
                    .inspect_err(|error| tracing::debug!(%error, "bulk grants failed"))
                    .unwrap_or_default();
                for (handle, (job, batched)) in jobs {
                    drop(batched);
                    if done.contains(&handle) {
                        repairer.repairs.lock().finish_repair(handle, None, repairer.context.clock.moment());
                    } else {
                        repairer.start_repair(&reign, handle, job);
                    }
                }
            });
        }
        Ok(started)
    }

    /// Starts a repair with a grant of its own.
    fn start_repair(self: &Arc<Self>, reign: &Reign, handle: ChunkHandle, job: RepairJob) {
        let (repairer, reign) = (self.clone(), reign.clone());
        let is_small = job.shards.is_none() && job.copy.bytes <= SMALL_COPY_BYTES;
        let is_urgent = matches!(job.purpose, RepairPurpose::Restore | RepairPurpose::Blocks);
        let batched = (is_small && !is_urgent).then(|| self.grants.batch_steps_of(handle));
        self.context.tasks.spawn(async move {
            let outcome = repairer.run_repair(&reign, handle, &job).await;
            drop(batched);
            if let Err(error) = &outcome {
                tracing::debug!(%handle, %error, "chunk not repaired yet");
            }
            // A repair that was stopped by the end of the reign does not count as failed.
            let failure = outcome.err().filter(|_| !reign.over.is_cancelled());
            repairer.repairs.lock().finish_repair(handle, failure, repairer.context.clock.moment());
        });
    }

    fn repair_options(&self, chunk: &Chunk, job: &RepairJob) -> GrantOptions {
        let wall = self.context.clock.wall();
        // If the chunk's lease has not expired, a client may still be writing, so the new grant allows writes, too.
        let writer = chunk.lease.as_ref().is_some_and(|lease| lease.expires_at > wall);
        // Only the planned servers may join, because bandwidth is reserved only for them.
        let is_planned = !matches!(job.purpose, RepairPurpose::Restore | RepairPurpose::Blocks);
        let joiners = is_planned.then(|| job.copy.to.iter().copied().collect());
        GrantOptions {
            writer: writer && is_file_writable(&*self.context.log, chunk),
            wanted_members: job.purpose.wanted_members(),
            leaves: job.leaves.clone(),
            joiners,
            avoid_as_primary: job.avoid_as_primary,
            ..GrantOptions::writable()
        }
    }

    /// Waits for the members' reports. Until they have come, the chunk would be repaired again.
    async fn wait_for_repaired_blocks(&self, is_damaged: &(dyn Fn(&Cluster) -> bool + Sync)) -> Result<()> {
        for _ in 0..REPORT_WAITS {
            if !self.context.soft.with(|cluster, _, _| is_damaged(cluster)) {
                return Ok(());
            }
            tokio::time::sleep(REFILL_PAUSE).await;
        }
        Err(Error::unavailable("the repair did not succeed: a replica or shard still has bad blocks"))
    }

    /// Guard clone_without_grant: a new replica becomes a member only by joining a grant.
    async fn run_repair(&self, reign: &Reign, handle: ChunkHandle, job: &RepairJob) -> Result<()> {
        if job.shards.is_none() && job.purpose != RepairPurpose::Blocks {
            prefetch(&self.context, reign, handle, &job.copy).await;
        }
        let before = self.context.chunk(handle)?;
        // The chunk has changed its form since the repair was planned.
        if before.coded().is_some() != job.shards.is_some() {
            return Ok(());
        }
        if let Some(change) = &job.shards {
            self.grants.change_shards(reign, handle, change).await?;
            tracing::debug!(%handle, ?change, "shards repaired or moved");
            let is_damaged = |cluster: &Cluster| {
                change.make.iter().any(|&(index, server)| {
                    cluster.servers.bad_blocks(server, stored_handle(handle, Some(index))).is_some()
                })
            };
            return self.wait_for_repaired_blocks(&is_damaged).await;
        }
        self.grants.run_or_await_grant(reign, handle, self.repair_options(&before, job)).await?;
        let mut after = self.context.chunk(handle)?;
        // Moving a chunk's only replica takes two grants: the second removes the old replica once the new one is whole.
        if job.purpose == RepairPurpose::Balance && after.members.len() > before.members.len() {
            self.grants.run_or_await_grant(reign, handle, self.repair_options(&after, job)).await?;
            after = self.context.chunk(handle)?;
        }
        // A grant succeeds even if its new member has failed, so check that the members have changed as planned.
        if !job.is_done(&before, &after.members) {
            return Err(Error::unavailable(
                "the repair of a chunk did not finish: no new replica was made, or an old one was not removed",
            ));
        }
        if job.purpose == RepairPurpose::Blocks {
            self.wait_for_repaired_blocks(&|cluster: &Cluster| {
                cluster.on_bad_disks.has_repairable_blocks(handle)
            })
            .await?;
        }
        // A lost server causes many repairs, so each gets only a debug line. `FinishedCounts` logs their number.
        match job.purpose {
            RepairPurpose::Move | RepairPurpose::Balance => tracing::debug!(%handle, "replica moved"),
            RepairPurpose::Trim => tracing::debug!(%handle, "surplus replicas removed from a chunk"),
            RepairPurpose::Restore | RepairPurpose::Blocks | RepairPurpose::Add(_) => {
                tracing::debug!(%handle, "chunk repaired")
            }
        }
        Ok(())
    }
}
