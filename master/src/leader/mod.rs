//! The leader's work: granting leases, repair, deletion of garbage, expiry of trash and sessions. It runs
//! while this master leads; everything that the next leader needs is in the replicated state.
//!
//! May use: `cluster`.

mod address_probe;
mod background;
mod coding;
mod files;
mod former_masters;
mod garbage;
mod grants;
mod leases;
mod parts;
pub(crate) mod repair;
pub(crate) mod self_check;
pub(crate) mod shared;
pub(crate) mod surveys;

use std::sync::Arc;
use std::time::Duration;

use gfs_proto::time::Moment;
use gfs_proto::{Environment, Error, Result};
use gfs_raft::{Leadership, Node};
use gfs_state::View;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::cluster::{Cluster, Reign};
use background::Duties;

pub(crate) use background::lease_extension_threshold;
pub(crate) use files::append_across::AppendAcross;
pub(crate) use files::truncate::Truncation;
pub(crate) use leases::client_leases::{ClientLease, FailureHint};
pub(crate) use leases::copy_on_write::ChunkPosition;
pub(crate) use leases::writers::LeaseBlock;
pub(crate) use parts::LeaderParts;
pub(crate) use shared::errors::{busy_error, explain_if_frozen, old_chunkserver_error};
pub(crate) use shared::interfaces::{ClientRequest, SoftState};

/// How often silent servers are looked for in the soft state.
const WATCH_PERIOD: Duration = Duration::from_millis(250);
/// The shortest pause between two steps of the scan. Timers round it up to a millisecond.
const SCAN_PAUSE: Duration = Duration::from_micros(1);

/// Runs the leader's work while this master leads, and keeps the soft state up to date at all times.
pub(crate) struct Leader {
    node: Node,
    pub(crate) soft: Arc<SoftState>,
    pub(crate) parts: Arc<LeaderParts>,
    duties: Arc<Duties>,
    reign: watch::Sender<Option<Reign>>,
}

impl Leader {
    pub(crate) fn new(node: Node, environment: &Environment) -> Arc<Self> {
        let clock = environment.clock.clone();
        let log = Arc::new(shared::interfaces::RaftLog { node: node.clone() });
        let soft = Arc::new(SoftState::new(log.clone(), clock.clone(), node.scale()));
        let orders = Arc::new(shared::grpc_orders::GrpcOrders::new(environment.net.clone()));
        let parts = LeaderParts::new(log, orders, soft.clone(), clock, node.cluster());
        let duties = Duties::new(parts.clone());
        Arc::new(Self { node, soft, parts, duties, reign: watch::Sender::new(None) })
    }

    /// The leader's background work. Heartbeat handlers give it leases to extend and failure reports to check.
    pub(crate) fn duties(&self) -> &Duties {
        &self.duties
    }
    /// This master's current term as leader; [`Error::NotLeader`] if it does not lead.
    pub(crate) fn require_leadership(&self) -> Result<Reign> {
        self.reign.borrow().clone().ok_or_else(|| self.not_leader_error())
    }

    /// The error for calls that only the leader can answer, with the leader's address if known.
    pub(crate) fn not_leader_error(&self) -> Error {
        let leadership = self.node.leadership().borrow().clone();
        let elsewhere = leadership.leader.filter(|_| !leadership.leading);
        Error::NotLeader { leader: elsewhere.map(|(_, address)| address) }
    }

    /// Fails unless all masters know the commands of this cluster version.
    pub(crate) fn check_cluster_version(&self, version: u32) -> Result<()> {
        shared::cluster_version::check_cluster_version(&*self.parts.context.log, version)
    }

    /// Sets the reign without starting its background work.
    #[cfg(test)]
    pub(crate) fn set_reign_without_work(&self, reign: Reign) {
        self.reign.send_replace(Some(reign));
    }

    /// Starts the leader's work whenever this master becomes the leader, and ends the work with the term.
    /// Keeps the soft state up to date all the time. Returns after `stop`.
    pub(crate) async fn run(self: Arc<Self>, stop: CancellationToken) {
        let watching = self.node.tasks().task("watch", "notices chunkservers that are down", &stop);
        let watching = watching.every(WATCH_PERIOD, || self.watch_servers());
        let yielding = self.node.tasks().task("reports", "lets a master with more reports lead", &stop);
        let yielding = yielding.every(WATCH_PERIOD, || self.hand_over_if_reports_lack());
        tokio::join!(watching, yielding, self.follow_leadership(&stop));
        self.parts.wait_for_tasks().await;
    }

    async fn watch_servers(&self) -> Result<()> {
        let is_leader = self.reign.borrow().is_some();
        let began = self.soft.with(|cluster, view, now| {
            cluster.silences.note_role(is_leader);
            cluster.tick(view, now);
            now
        });
        let step = |cluster: &mut Cluster, view: &dyn View, now: Moment| {
            let has_stepped = now.since(began) < WATCH_PERIOD && cluster.scan_if_due(view, now);
            has_stepped.then(|| cluster.pause_after_step(self.parts.context.clock.moment().since(now)))
        };
        while let Some(pause) = self.soft.with(step) {
            tokio::time::sleep(pause.clamp(SCAN_PAUSE, WATCH_PERIOD)).await;
        }
        Ok(())
    }

    async fn hand_over_if_reports_lack(&self) -> Result<()> {
        let examined = self.soft.with(|cluster, _, now| cluster.examined_replicas(now));
        self.node.set_examined_replicas(examined.count);
        if examined.is_growing && self.require_leadership().is_ok() && self.node.lacks_reports(self.node.id())
        {
            tracing::info!(
                "handing over leadership: another master already has the reports of the chunkservers"
            );
            self.node.hand_over_to_best_voter().await;
        }
        Ok(())
    }

    async fn follow_leadership(&self, stop: &CancellationToken) {
        let mut leadership = self.node.leadership();
        let tasks = TaskTracker::new();
        loop {
            let now = leadership.borrow_and_update().clone();
            if now.leading {
                // Leases are dated by the masters' common time. Right after a start this time is unknown, so
                // wait for it.
                self.node.date().await;
            }
            self.change_reign(&now, stop, &tasks);
            tokio::select! {
                () = stop.cancelled() => break,
                changed = leadership.changed() => if changed.is_err() { break },
            }
        }
        self.change_reign(&Leadership::default(), stop, &tasks);
        tasks.close();
        tasks.wait().await;
    }

    /// Ends the current reign if its term is over, and begins one if this master has become the leader.
    fn change_reign(&self, now: &Leadership, stop: &CancellationToken, tasks: &TaskTracker) {
        let current = self.reign.borrow().clone();
        if let Some(reign) = &current {
            if now.leading && now.term == reign.term {
                return;
            }
            tracing::info!(term = %reign.term, "leadership ended");
            reign.over.cancel();
            self.reign.send_replace(None);
        }
        if now.leading {
            // Guard no_term_start: the clock is read after the term began, so the moment is never too early.
            let started = self.parts.context.clock.moment();
            let reign = Reign { term: now.term, started, over: stop.child_token() };
            tracing::info!(term = %reign.term, "leadership began");
            self.parts.copies.begin_reign();
            self.parts.unlinks.begin_reign();
            self.parts.drafts.begin_reign();
            tasks.spawn(self.duties.clone().run(self.node.clone(), reign.clone()));
            self.reign.send_replace(Some(reign));
        }
    }
}

#[cfg(any(test, fuzzing))]
pub(crate) mod fuzz;
#[cfg(any(test, fuzzing))]
#[allow(clippy::unwrap_used, clippy::panic, reason = "test code")]
#[cfg_attr(fuzzing, allow(dead_code, reason = "fuzzing uses only a part"))]
mod testing;
#[cfg(test)]
mod tests;
