//! The leader's background work: leases, abandoned grants, repair, deletion of garbage, snapshots of large
//! trees, expiry. Each tick does one bounded step; the next tick finds what is left to do.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use gfs_proto::id::{ChunkHandle, ChunkVersion, ServerId};
use gfs_proto::tasks::TaskRunner;
use gfs_proto::time::{Clock, Moment, UnixMs};
use gfs_proto::{Error, Result, fault};
use gfs_raft::{Node, within_term};
use gfs_state::admin::checks::are_deletions_stopped;
use gfs_state::admin::version_upgrade::FILL_ROWS_MAX;
use gfs_state::chunks::lease::LEASES_PER_COMMAND_MAX;
use gfs_state::chunks::set_replication;
use gfs_state::lookup::read;
use gfs_state::{Applied, Command, Rejected, Server};
use parking_lot::Mutex;

use super::address_probe::probe_server_addresses;
use super::coding::coder::{CODING_PERIOD, Coder};
use super::former_masters::{FORMER_MASTERS_PERIOD, stop_former_masters};
use super::garbage::abandoned_files::{ABANDONED_PERIOD, AbandonedFiles};
use super::garbage::ended_holders::{ENDED_HOLDERS_PERIOD, EndedHolders};
use super::garbage::old_events::{OLD_EVENTS_PERIOD, OldEvents};
use super::garbage::sweep::{SWEEP_PERIOD, Sweeper};
use super::garbage::trash_size::TrashSize;
use super::grants::driver::LEASE;
use super::grants::options::GrantOptions;
use super::leases::writers::is_file_writable;
use super::parts::LeaderParts;
use super::repair::lost_chunks::{finish_restore, replace_lost_chunks};
use super::repair::repairer::Repairer;
use super::repair::restored_replicas::start_grants_for_restored;
use super::self_check::rounds::{Rounds, SELF_CHECK_PERIOD};
use super::shared::interfaces::{Log, SoftState};
use super::surveys::machines::MachineSurvey;
use super::surveys::space::SpaceSurvey;

use crate::cluster::lease_cursor::{LeaseCursor, LeaseKey};
use crate::cluster::{DeletionBacklog, Reign};

/// How often leases are extended and reported failures are checked.
const LEASES_PERIOD: Duration = Duration::from_millis(100);
/// A lease in use is extended when a third of it has passed.
const EXTEND_BELOW_MS: u64 = LEASE.as_secs() * 1000 * 2 / 3;
/// Maximum number of leases that one command extends, and maximum number of requests that wait for the next command.
const EXTENSIONS_MAX: usize = 1024;
const _: () = assert!(EXTENSIONS_MAX <= LEASES_PER_COMMAND_MAX);
/// Maximum number of reported failures that wait to be checked.
const FAILURES_MAX: usize = 1024;
/// How often the leader looks for abandoned grants and silent primaries.
const STALLED_PERIOD: Duration = Duration::from_millis(500);
/// While this many grants other than repairs are under way, the leader resumes no abandoned grant.
const RESUMED_MAX: usize = 64;
/// How often the leader probes chunkservers that have not answered at their address yet.
const REACH_PERIOD: Duration = Duration::from_secs(1);
/// How often repair and the sweep (the deletion of garbage replicas) take a step.
const REPAIR_PERIOD: Duration = Duration::from_millis(100);
/// Maximum number of chunks that a search for silent primaries examines.
pub(super) const SEARCH_BATCH: usize = 2000;
/// How often the leader looks for an unfinished snapshot.
const BUILD_PERIOD: Duration = Duration::from_millis(100);
/// How often the leader records what clients have written, and asks for the lengths of chunks whose leases have ended.
const WRITES_PERIOD: Duration = Duration::from_secs(1);
/// Period of two tasks: counting entries from before cluster version 2 in their directories' totals of files and
/// bytes, and applying a file's changed replication to its chunks.
const FILES_PERIOD: Duration = Duration::from_millis(100);
/// Maximum number of chunks to which one step applies the changed replication of their files.
const GOALS_MAX: u32 = 1000;
/// Maximum number of such steps per tick. Each is a small command, so that it doesn't hold up the log.
const GOAL_ROUNDS_MAX: usize = 16;
/// After a restore from a backup: how often the leader looks for lost chunks whose later copies can replace them.
const LOST_PERIOD: Duration = Duration::from_secs(3);
/// How often the leader measures the next batch of trash entries. The total tells operators the size of the trash.
const TRASH_PERIOD: Duration = Duration::from_secs(1);
/// How often the passes over all files and chunks take a step.
const SURVEY_PERIOD: Duration = Duration::from_millis(50);
/// How often expired trash and sessions are looked for, and how many one command removes.
const EXPIRY_PERIOD: Duration = Duration::from_secs(1);
const EXPIRY_BATCH: u32 = 1000;
/// How often the leader looks for chunks made by copy on write or truncation that still lack their first grant. At
/// the same time, it releases the handles of copies whose command got no answer.
const COPIES_PERIOD: Duration = Duration::from_secs(15);
/// Maximum number of expiry commands of one kind per tick. Each command is small, so that it doesn't hold up the
/// log. With one command per tick, many clients could add trash and sessions faster than they are removed.
const EXPIRY_ROUNDS_MAX: usize = 32;

/// A lease in use is extended when less time than this is left of it (GFS §3.1).
pub(crate) fn lease_extension_threshold() -> Duration {
    Duration::from_millis(fault::tunable_value("extend_below_ms", EXTEND_BELOW_MS))
}

type FailureReports = BTreeMap<(ChunkHandle, ChunkVersion, ServerId), BTreeSet<ServerId>>;

/// Runs the leader's periodic tasks, and implements those that are too small for a module of their own.
pub(crate) struct Duties {
    log: Arc<dyn Log>,
    soft: Arc<SoftState>,
    clock: Arc<dyn Clock>,
    parts: Arc<LeaderParts>,
    pub(super) sweeper: Sweeper,
    pub(crate) repairer: Arc<Repairer>,
    pub(crate) coder: Arc<Coder>,
    abandoned: AbandonedFiles,
    ended_holders: EndedHolders,
    old_events: OldEvents,
    inbox: Mutex<HeartbeatRequests>,
    positions: Mutex<SearchPositions>,
    pub(super) compared: Mutex<ChunkHandle>,
    pub(super) trash: TrashSize,
    pub(crate) space: SpaceSurvey,
    pub(crate) machines: MachineSurvey,
    pub(crate) health: TaskRunner,
    pub(crate) rounds: Rounds,
}

#[derive(Default)]
struct SearchPositions {
    /// The chunk at which the next search for abandoned grants starts.
    pending: ChunkHandle,
    /// The lease at which the next search for silent primaries starts.
    weak: LeaseCursor,
}

#[derive(Default)]
struct HeartbeatRequests {
    extensions: BTreeMap<ChunkHandle, ChunkVersion>,
    failures: FailureReports,
}

impl Duties {
    pub(super) fn new(parts: Arc<LeaderParts>) -> Arc<Self> {
        let repairer = Repairer::new(parts.context.clone(), parts.grants.clone());
        Arc::new(Self {
            log: parts.context.log.clone(),
            soft: parts.context.soft.clone(),
            clock: parts.context.clock.clone(),
            health: TaskRunner::new(parts.context.clock.clone()),
            sweeper: Sweeper::new(parts.clone()),
            rounds: Rounds::new(parts.context.clock.clone()),
            coder: Coder::new(repairer.clone()),
            repairer,
            parts,
            abandoned: AbandonedFiles::default(),
            ended_holders: EndedHolders::default(),
            old_events: OldEvents::default(),
            inbox: Mutex::default(),
            positions: Mutex::default(),
            compared: Mutex::default(),
            trash: TrashSize::default(),
            space: SpaceSurvey::default(),
            machines: MachineSurvey::default(),
        })
    }

    /// Total length of the files in the trash; `None` until the leader has added them up.
    pub(crate) fn trash_bytes(&self) -> Option<u64> {
        self.trash.bytes()
    }

    /// Returns whether the pass needs more steps.
    pub(crate) fn advance_space_survey(&self) -> Result<bool> {
        self.space.advance(&self.parts.context)
    }

    /// How unevenly the chunkservers are filled; `None` if the difference is small.
    pub(crate) fn rebalance_progress(&self) -> Option<super::repair::rebalance::RebalanceProgress> {
        self.repairer.repairs.lock().balance.progress(self.clock.moment())
    }

    /// Queues the extension of a lease in use. If the queue is full, the next heartbeat requests it again.
    pub(crate) fn request_extension(&self, handle: ChunkHandle, version: ChunkVersion) {
        let mut inbox = self.inbox.lock();
        if inbox.extensions.len() < EXTENSIONS_MAX {
            inbox.extensions.insert(handle, version);
        }
    }

    /// Queues a report that a member has failed, to be checked later. If the queue is full, the next heartbeat
    /// repeats the report.
    pub(crate) fn add_failure_report(
        &self,
        reporter: ServerId,
        handle: ChunkHandle,
        version: ChunkVersion,
        accused: ServerId,
    ) {
        let mut inbox = self.inbox.lock();
        if inbox.failures.len() < FAILURES_MAX {
            inbox.failures.entry((handle, version, reporter)).or_default().insert(accused);
        }
    }

    /// Runs the periodic tasks until this master's term as leader is over.
    pub(super) async fn run(self: Arc<Self>, node: Node, reign: Reign) {
        self.begin_reign();
        let (duties, parts, node, reign) = (&*self, &*self.parts, &node, &reign);
        macro_rules! ticking {
            ($name:literal: $purpose:literal, $period:expr, $tick:expr) => {
                duties
                    .health
                    .task($name, $purpose, &reign.over)
                    .every($period, move || within_term(reign.term, async move { $tick }))
            };
        }
        tokio::join!(
            ticking!("leases": "extends leases", LEASES_PERIOD, duties.handle_heartbeat_requests(reign).await),
            ticking!("care": "finishes pending leases and replaces primaries that are down", STALLED_PERIOD, duties.resume_grants_and_fix_primaries(reign)),
            ticking!("compare": "checks replicas on outdated disks",
                STALLED_PERIOD,
                start_grants_for_restored(
                    &parts.context,
                    &parts.grants,
                    reign,
                    &duties.repairer,
                    &duties.compared
                )
                .await
            ),
            ticking!("reach": "checks the addresses of chunkservers", REACH_PERIOD, probe_server_addresses(&parts.context, reign).await),
            ticking!("repair": "replaces and moves replicas", REPAIR_PERIOD, duties.repairer.start_repairs_as_others_end(reign).await),
            ticking!("coding": "erasure codes cold chunks", CODING_PERIOD, duties.coder.search_and_start_conversions(reign).await),
            ticking!("sweep": "deletes garbage on chunkservers", SWEEP_PERIOD, duties.sweeper.sweep_garbage(node, reign).await),
            duties.sweeper.sweep_on_request(node, reign),
            ticking!("self-check": "compares the states of the masters", SELF_CHECK_PERIOD, duties.rounds.compare_if_due(node, reign).await),
            ticking!("build": "continues large snapshots", BUILD_PERIOD, parts.snapshots.continue_large_snapshot(reign).await),
            ticking!("expiry": "expires old sessions and empties old trash", EXPIRY_PERIOD, duties.expire_trash_sessions_and_plans().await),
            ticking!("writes": "records what clients have written", WRITES_PERIOD, parts.lengths.record_reported_writes().await),
            ticking!("lengths": "records the final lengths of chunks", WRITES_PERIOD, {
                parts.lengths.record_final_lengths_or_revoke(reign).await?;
                parts.lengths.revoke_idle_leases_of_single_replicas(reign)
            }),
            ticking!("lost": "replaces chunks that a restore has lost", LOST_PERIOD, replace_lost_chunks(&parts.context, reign).await),
            ticking!("restore": "completes the files after a restore", FILES_PERIOD, finish_restore(&parts.context, reign).await),
            ticking!("former": "stops the masters from before a restore", FORMER_MASTERS_PERIOD, stop_former_masters(&parts.context, node).await),
            ticking!("trash": "adds up the size of the trash", TRASH_PERIOD, duties.trash.add_up_next_page(&parts.context)),
            ticking!("surveys": "adds up the used space, and finds the machines that files depend on", SURVEY_PERIOD, {
                duties.advance_space_survey()?;
                duties.machines.advance(&parts.context)
            }),
            ticking!("files": "applies changes of replication", FILES_PERIOD, duties.advance_file_updates().await),
            ticking!("drafts": "discards unfinished uploads of small files", EXPIRY_PERIOD, parts.drafts.give_up_expired_drafts(reign).await),
            ticking!("abandoned": "removes abandoned uploads", ABANDONED_PERIOD, duties.abandoned.remove_next(parts, reign).await),
            ticking!("copies": "finishes copies of shared chunks", COPIES_PERIOD, {
                parts.copies.detach_remaining_copies(reign)?;
                parts.copies.release_undecided_handles().await
            }),
            ticking!("locks": "frees the locks of ended sessions", ENDED_HOLDERS_PERIOD, duties.ended_holders.free_fenced(&parts.context).await),
            ticking!("events": "removes old events", OLD_EVENTS_PERIOD, duties.old_events.trim(&parts.context).await),
            ticking!("level": "raises the cluster version", EXPIRY_PERIOD, node.raise_to_common_cluster_version().await.map(drop)),
        );
    }

    /// Forgets requests, failures and reports from an earlier reign: another master may have led since.
    pub(super) fn begin_reign(&self) {
        *self.inbox.lock() = HeartbeatRequests::default();
        self.repairer.repairs.lock().forget_failures();
        self.coder.begin_reign();
        self.abandoned.forget();

        self.parts.snapshots.begin_reign();
        self.trash.forget();
        self.space.forget();
        self.machines.forget();
        self.rounds.begin_reign();
        self.parts.lengths.begin_reign();
    }

    /// Extends the leases in use with one command, and checks reported failures.
    pub(super) async fn handle_heartbeat_requests(&self, reign: &Reign) -> Result<()> {
        let HeartbeatRequests { extensions, failures } = std::mem::take(&mut *self.inbox.lock());
        for ((handle, version, reporter), accused) in failures {
            if self.parts.grants.is_running(handle) {
                continue;
            }
            let primaries = self.parts.primaries.clone();
            let reign = reign.clone();
            self.parts.context.tasks.spawn(async move {
                let handled =
                    primaries.handle_failure_report(&reign, reporter, handle, version, accused).await;
                if let Err(error) = handled {
                    tracing::debug!(%handle, %error, "no new grant after a reported failure");
                }
            });
        }
        if extensions.is_empty() {
            return Ok(());
        }
        fault::try_reach("leader::before_extend").await?;
        let expires_at = self.clock.wall().plus(LEASE);
        let leases = self.leases_of_writable_files(extensions)?;
        if leases.is_empty() {
            return Ok(());
        }
        self.log.propose(Command::ExtendLeases { leases, expires_at }).await?.map(drop).map_err(Error::from)
    }

    /// The leases whose file still exists (docs/develop/decisions/0015).
    fn leases_of_writable_files(
        &self,
        extensions: BTreeMap<ChunkHandle, ChunkVersion>,
    ) -> Result<Vec<(ChunkHandle, ChunkVersion)>> {
        let mut leases = Vec::with_capacity(extensions.len());
        for (handle, version) in extensions {
            match read::chunk(&*self.log.view(), handle) {
                Ok(chunk) if is_file_writable(&*self.log, &chunk) => leases.push((handle, version)),
                Ok(_) | Err(Rejected::NoSuchChunk { .. }) => {}
                Err(damaged) => return Err(damaged.into()),
            }
        }
        Ok(leases)
    }

    /// Resumes pending grants that were abandoned, as when a leader died, and replaces silent primaries of leased
    /// chunks.
    pub(super) fn resume_grants_and_fix_primaries(&self, reign: &Reign) -> Result<()> {
        let mut room = RESUMED_MAX.saturating_sub(self.repairer.count_other_grants());
        let from = self.positions.lock().pending;
        let pending = read::pending_grants(&*self.log.view(), from, RESUMED_MAX)?;
        // A grant can keep failing while a server is silent, so the next tick continues after these chunks.
        let next = pending.items.last().filter(|_| pending.more).map(|last| last.raw() + 1);
        self.positions.lock().pending = ChunkHandle::from_raw(next.unwrap_or_default());
        for handle in pending.items {
            if self.parts.grants.is_running(handle) {
                continue;
            }
            if room == 0 {
                self.positions.lock().pending = handle;
                break;
            }
            let chunk = read::chunk(&*self.log.view(), handle)?;
            let writer = chunk.pending.as_ref().is_some_and(|pending| pending.writer);
            self.parts.grants.start_grant(reign, handle, GrantOptions::new(writer))?;
            room -= 1;
        }
        if !self.soft.servers_had_time_to_report() {
            return Ok(());
        }
        for handle in self.next_chunks_with_silent_primary(room) {
            if !self.parts.grants.is_running(handle) {
                let primaries = self.parts.primaries.clone();
                let reign = reign.clone();
                self.parts.context.tasks.spawn(async move {
                    if let Err(error) = primaries.replace_primary(&reign, handle, BTreeSet::new()).await {
                        tracing::debug!(%handle, %error, "silent primary not replaced yet");
                    }
                });
            }
        }
        Ok(())
    }

    /// Leased chunks whose primary sends no heartbeats.
    fn next_chunks_with_silent_primary(&self, limit: usize) -> BTreeSet<ChunkHandle> {
        let wall = self.clock.wall();
        let mut positions = self.positions.lock();
        self.soft.with(|cluster, view, now| {
            let mut leases = positions.weak.take_batch(cluster.counted.leased(), wall, SEARCH_BATCH);
            leases.retain(|(_, handle): &LeaseKey| {
                let lease = read::chunk(view, *handle).ok().and_then(|chunk| chunk.lease);
                lease.is_some_and(|lease| !cluster.servers.is_alive(lease.primary, now))
            });
            if let Some(left) = leases.get(limit) {
                positions.weak.rewind_to(*left);
            }
            leases.into_iter().take(limit).map(|(_, handle)| handle).collect()
        })
    }

    /// Takes a step of two tasks: counts entries from before cluster version 2 in their directories' totals of files
    /// and bytes, and applies a file's changed replication to its chunks.
    pub(super) async fn advance_file_updates(&self) -> Result<()> {
        let (is_filling, has_goal) = {
            let view = self.log.view();
            (
                read::uncounted_entries(&*view)?.is_some(),
                set_replication::next_file_with_pending_goal(&*view)?.is_some(),
            )
        };
        if is_filling {
            self.log.propose(Command::Fill { limit: FILL_ROWS_MAX }).await??;
        }
        if !has_goal {
            return Ok(());
        }
        for _ in 0..GOAL_ROUNDS_MAX {
            let stepped = self.log.propose(Command::FollowGoal { limit: GOALS_MAX }).await??;
            if stepped == (Applied::Stepped { more: false }) {
                tracing::info!("all chunks have the replication that was set for their files");
                break;
            }
        }
        Ok(())
    }

    /// Removes sessions and deleted files whose date has passed, and ends the maintenance of chunkservers.
    pub(super) async fn expire_trash_sessions_and_plans(&self) -> Result<()> {
        let now = self.clock.wall();
        let (sessions, trash) = {
            let view = self.log.view();
            // The state's clock never goes back, so it can be ahead of `now` if most masters' clocks were once ahead.
            let latest = now.max(read::clock(&*view)?);
            let due = |date: Option<UnixMs>| date.is_some_and(|date| date <= latest);
            let trash = !are_deletions_stopped(&*view) && due(read::next_trash_expiry(&*view)?);
            (due(read::next_session_end(&*view)?), trash)
        };
        if sessions {
            self.expire_sessions().await?;
        }
        if trash {
            self.collect_trash().await?;
        }
        self.end_expired_maintenance(now).await
    }

    async fn end_expired_maintenance(&self, now: UnixMs) -> Result<()> {
        let is_over = |row: &Server| row.plans.maintenance_until.is_some_and(|until| until <= now);
        let maintained = self.soft.with(|cluster, _, _| cluster.plans.maintained().clone());
        for server in maintained {
            let _turn = self.parts.server_plans.lock().await;
            let row = read::server(&*self.log.view(), server)?;
            if !row.as_ref().is_some_and(is_over) {
                continue;
            }
            tracing::info!(%server, "the maintenance of a chunkserver is over");
            let maintenance_until = Some(UnixMs::default());
            self.log.propose(Command::PlanServer { server, drains: None, maintenance_until }).await??;
        }
        Ok(())
    }

    /// Removes expired sessions until none is left or the next tick is due.
    async fn expire_sessions(&self) -> Result<()> {
        let begun = self.clock.moment();
        for _ in 0..EXPIRY_ROUNDS_MAX {
            fault::try_reach("leader::before_expire").await?;
            let expired = self.log.propose(Command::ExpireSessions { limit: EXPIRY_BATCH }).await??;
            if !matches!(expired, Applied::SessionsExpired { more: true, .. })
                || self.is_next_expiry_due(begun)
            {
                break;
            }
        }
        Ok(())
    }

    /// Removes expired trash until none is left or the next tick is due. Slows down while a server has many replicas to
    /// delete, because each heartbeat answer to that server lists all of them.
    async fn collect_trash(&self) -> Result<()> {
        let begun = self.clock.moment();
        for round in 0..EXPIRY_ROUNDS_MAX {
            match self.soft.with(|cluster, _, now| cluster.servers.deletion_backlog(now)) {
                DeletionBacklog::Short => {}
                DeletionBacklog::Long if round == 0 => {}
                DeletionBacklog::Long | DeletionBacklog::Full => break,
            }
            fault::try_reach("leader::before_collect").await?;
            let collected = self.log.propose(Command::CollectTrash { limit: EXPIRY_BATCH }).await??;
            if !matches!(collected, Applied::Collected { more: true, .. }) || self.is_next_expiry_due(begun) {
                break;
            }
        }
        Ok(())
    }

    fn is_next_expiry_due(&self, begun: Moment) -> bool {
        self.clock.moment().since(begun) >= EXPIRY_PERIOD
    }
}
