//! One member of the master group: the interface of this module to the rest of the master.

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::join_all;
use gfs_proto::id::{ClusterId, LogIndex, MasterId, Uuid};
use gfs_proto::leader::Master;
use gfs_proto::size::MESSAGE_BYTES_MAX;
use gfs_proto::tasks::TaskRunner;
use gfs_proto::time::{Clock, UnixMs};
use gfs_proto::trace::{self, Place, Waiting};
use gfs_proto::{Environment, Error, Result, fault, pb};
use gfs_state::lookup::read;
use gfs_state::{Applied, Command, Master as MasterRow, Proposal, Rejected};
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ClientWriteError, Fatal, ForwardReason, ForwardToLeader, RaftError};
use openraft::impls::ProgressResponder;
use tokio::sync::{Semaphore, broadcast, watch};
use tokio_util::sync::CancellationToken;

use super::failover::Succession;
use super::hand_over::handing_over_error;
use super::membership::{self, Members, convert_write_error};
use super::reports::clock::GroupClock;
use super::reports::cluster_version::{self, VersionReport, VersionReports};
use super::reports::disk_space::FreeSpace;
use super::scale::ScaleThresholds;
use super::service::RaftService;
use super::storage::failure::{NodeFailure, StoreError};
use super::storage::poison::Poison;
use super::storage::state_machine::Notifiers;
use super::storage::store::{ReadView, StateStore};
use super::storage::types::{EncodedProposal, LogLeader, Metrics, Raft, TypeConfig};
use super::storage::{log, types};
use super::term_scope::bound_term;
use super::transport::network::Network;
use super::transport::shared_rounds::RequestCoalescer;
use super::{ChangedChunks, Leadership, Member, NodeConfig, ReadIndex, StartMode, start};
use crate::identity::DataDir;

const LOG_TARGET: &str = "gfs_master::raft::node";

/// Maximum size of an encoded proposal: a larger log entry would delay all others (GFS §2.6.3).
const PROPOSAL_BYTES_MAX: usize = 1 << 20;
const _: () = assert!(2 * PROPOSAL_BYTES_MAX < MESSAGE_BYTES_MAX);
/// Maximum number of concurrent proposals; further ones are refused at once.
pub(super) const PROPOSALS_MAX: usize = 8192;
/// Timeout of a proposal. After a timeout, the proposal may or may not be committed.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(10);
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);

/// A running member of the master group. Clones refer to the same node.
#[derive(Clone)]
pub struct Node {
    pub(super) inner: Arc<NodeInner>,
}

pub(super) struct NodeInner {
    pub(super) raft: Raft,
    pub(super) cluster: ClusterId,
    pub(super) id: MasterId,
    pub(super) scale: ScaleThresholds,
    pub(super) store: Arc<StateStore>,
    pub(super) log: Weak<log::SharedLog>,
    pub(super) log_while_open: Weak<()>,
    pub(super) log_poison: Arc<Poison>,
    pub(super) notifiers: Notifiers,
    pub(super) network: Arc<Network>,
    pub(super) clock: Arc<GroupClock>,
    pub(super) room: Arc<FreeSpace>,
    pub(super) tasks: TaskRunner,
    pub(super) levels: Arc<VersionReports>,
    pub(super) members: Arc<Members>,
    pub(super) succession: Arc<Succession>,
    pub(super) leadership: watch::Receiver<Leadership>,
    pub(super) stop: CancellationToken,
    pub(super) read_here: RequestCoalescer<ReadIndex>,
    pub(super) read_for_crowd: RequestCoalescer<ReadIndex>,
    pub(super) read_there: RequestCoalescer<ReadIndex>,
    pub(super) admission: Semaphore,
    /// Dropped last: the directory stays locked until the stores are closed.
    pub(super) data_dir: DataDir,
}

impl NodeInner {
    /// See [`Node::until_failed`].
    pub(super) async fn until_failed(&self) -> NodeFailure {
        // `leadership` closes when openraft stops. openraft's metrics do too, but would also wake the caller at each message.
        let mut changes = self.leadership.clone();
        let fatal = async {
            while changes.changed().await.is_ok() {}
            match &self.raft.metrics().borrow_watched().running_state {
                Err(fatal) if !self.stop.is_cancelled() => fatal.to_string(),
                Ok(()) | Err(_) => "raft has stopped".to_owned(),
            }
        };
        let error = tokio::select! {
            biased;
            error = self.log_poison.until_failed() => error,
            error = self.store.poison.until_failed() => error,
            what = fatal => StoreError::of(&std::io::Error::other(what)),
            () = self.members.removed_before_start.cancelled() => return self.data_dir.removed_member_error().into(),
        };
        error.with_context("this master has failed").into_node_failure(self.data_dir.dir())
    }
}

impl std::fmt::Debug for Node {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Node({})", self.inner.id)
    }
}

impl Drop for NodeInner {
    fn drop(&mut self) {
        self.stop.cancel();
        // A node can be dropped without a shutdown, so stop openraft here.
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            let raft = self.raft.clone();
            runtime.spawn(async move {
                if let Err(error) = raft.shutdown().await {
                    tracing::debug!(target: LOG_TARGET, %error, "raft did not stop cleanly");
                }
            });
        }
    }
}

pub(super) fn stopped_error(why: &Fatal<TypeConfig>) -> Error {
    Error::unavailable(format!("this master is stopping or has failed: {why}"))
}

/// The error for a request that another node must answer.
pub(super) fn not_leading_error(forward: &ForwardToLeader<TypeConfig>) -> Error {
    match forward.reason {
        ForwardReason::NotLeader => {
            Error::NotLeader { leader: forward.leader_node.as_ref().map(|node| node.address.clone()) }
        }
        ForwardReason::LeadershipTransfer => handing_over_error(),
        ForwardReason::LeaseExpired => Error::unavailable("the leader has no quorum: too few masters answer"),
    }
}

/// Whether this node leads, and has applied an entry of its term.
fn is_established_leader(metrics: &Metrics) -> bool {
    types::is_leader(metrics)
        && metrics.last_applied.is_some_and(|last| last.leader_id.term == metrics.current_term)
}

/// Appends a proposal to the log and waits until it is applied.
pub(super) async fn propose(
    raft: &Raft,
    proposal: &Proposal,
) -> Result<(LogIndex, Result<Applied, Rejected>)> {
    propose_in(None, raft, proposal).await
}

/// Like [`propose`], but only in this Raft term, if there is one.
async fn propose_in(
    term: Option<u64>,
    raft: &Raft,
    proposal: &Proposal,
) -> Result<(LogIndex, Result<Applied, Rejected>)> {
    let bytes = proposal.encode();
    if bytes.len() > PROPOSAL_BYTES_MAX {
        let limit = PROPOSAL_BYTES_MAX as u64;
        return Err(Error::TooLarge { what: "a command".into(), size: bytes.len() as u64, limit });
    }
    fault::try_reach("raft::propose::before").await?;
    let is_established = is_established_leader(&raft.metrics().borrow_watched());
    let proposal = EncodedProposal(bytes.into());
    let write = async {
        let Some(term) = term else { return raft.client_write(proposal).await };
        // Guard proposed_in_later_term
        let (responder, answer) = ProgressResponder::complete_only();
        raft.write(proposal).with_leader(LogLeader::new(term)).responder(responder).await?;
        answer.await.map_err(|_| Fatal::Stopped)?.map_err(RaftError::APIError)
    };
    let written = tokio::time::timeout(PROPOSE_TIMEOUT, write)
        .await
        .map_err(|_| Error::unavailable("the command was not committed in time: its outcome is unknown"))?;
    let answer = written.map_err(|error| {
        if matches!(error, RaftError::APIError(ClientWriteError::LogEntryDiscarded(_))) {
            return Error::unavailable("the leader changed: the outcome of the request is unknown");
        }
        // A new leader has no quorum before its first entry. After `Unavailable`, clients would avoid it for a second.
        if let RaftError::APIError(ClientWriteError::ForwardToLeader(forward)) = &error
            && matches!(forward.reason, ForwardReason::LeaseExpired)
            && !is_established
        {
            return Error::NotLeader { leader: None };
        }
        convert_write_error(error)
    })?;
    fault::try_reach("raft::propose::committed").await?;
    let reply = answer.data.state.ok_or_else(|| {
        Error::internal("a metadata change was applied, but produced no result for the caller")
    })?;
    Ok((reply.decided_at, reply.result))
}

impl Node {
    /// Starts this node. With an empty directory it first creates or joins a cluster.
    #[gfs_proto::boxed]
    pub async fn start(
        config: NodeConfig,
        start_mode: &StartMode,
        environment: &Environment,
    ) -> Result<Self> {
        Self::start_or_explain(config, start_mode, environment).await.map_err(|failure| failure.error)
    }

    /// Like [`Self::start`], but also tells the kind of a failure.
    pub async fn start_or_explain(
        config: NodeConfig,
        mode: &StartMode,
        environment: &Environment,
    ) -> Result<Self, NodeFailure> {
        Ok(Self { inner: Arc::new(start::start(config, mode, environment).await?) })
    }

    pub fn id(&self) -> MasterId {
        self.inner.id
    }

    /// Tells a master of the group before a restore that it is replaced. Fails unless it answers.
    #[gfs_proto::boxed]
    pub async fn tell_replaced(&self, former: MasterId, address: &str) -> Result<()> {
        self.inner.members.network.tell_replaced(former.raw(), address, self.address()).await
    }

    /// Where this master is reached. The membership has its former address for a moment after a move.
    pub fn address(&self) -> &str {
        &self.inner.members.own_address
    }

    pub fn cluster(&self) -> ClusterId {
        self.inner.cluster
    }
    pub fn scale(&self) -> ScaleThresholds {
        self.inner.scale
    }

    /// Appends a command to the log and applies it. The call can safely be repeated with the same request id.
    /// Returns the answer, and the index of the entry that decided it.
    ///
    /// # Errors
    /// [`Error::NotLeader`] with the leader's address, if known. [`Error::Busy`], [`Error::MastersFull`] and
    /// [`Error::TooLarge`] mean that the command was not appended. After [`Error::Unavailable`] the command
    /// may have been applied: repeat the call with the same request id.
    #[gfs_proto::boxed]
    pub async fn propose(&self, proposal: Proposal) -> Result<(LogIndex, Result<Applied, Rejected>)> {
        let busy = |_| Error::Busy { what: "the master's queue of metadata changes".into() };
        let _permit = self.inner.admission.try_acquire().map_err(busy)?;
        if proposal.command.grows_state() {
            self.check_room_to_grow()?;
        }
        self.check_ids_are_safe()?;
        // Guard level: a master stops at a command that it doesn't know, so none may enter the log too early.
        self.require_level(proposal.command.required_level()).await?;
        let waiting = trace::waiting(Place::Commit);
        let term = bound_term().map(|term| self.inner.network.restart.raft_term_of(term));
        let decided = propose_in(term, &self.inner.raft, &proposal).await;
        self.end_wait_for_masters(waiting);
        decided
    }

    /// Tells this master's own disk from the other masters in the current call's note.
    pub(super) fn end_wait_for_masters(&self, waiting: Waiting) {
        let log = &self.inner.log;
        waiting.end_with_disk(|began| log.upgrade().map_or(Duration::ZERO, |log| log.disk_time_since(began)));
    }

    /// Checks that the cluster version is at least `level`. Raises it first if all masters allow that, as they do right
    /// after the start of a cluster.
    ///
    /// # Errors
    /// [`Error::NotUpgraded`] names what keeps the version lower.
    pub async fn require_level(&self, level: u32) -> Result<()> {
        if self.try_reach_cluster_version(level).await? {
            Ok(())
        } else {
            Err(self.version_too_low_error(level))
        }
    }

    /// Like [`Node::require_level`], for callers that must not wait for a silent master: that gives [`Error::NotUpgraded`], too.
    #[gfs_proto::boxed]
    pub async fn require_level_now(&self, level: u32) -> Result<()> {
        if self.try_reach_cluster_version(level).await? {
            return Ok(());
        }
        let error = self.version_too_low_error(level);
        Err(if let Error::Unavailable { what } = error { Error::NotUpgraded { what } } else { error })
    }

    async fn try_reach_cluster_version(&self, level: u32) -> Result<bool> {
        if level == 0 || read::cluster_level(&self.view())? >= level {
            return Ok(true);
        }
        Box::pin(self.try_raise_cluster_version_to(level)).await
    }

    async fn try_raise_cluster_version_to(&self, level: u32) -> Result<bool> {
        // After `NotUpgraded` a client tries an older call with a new request id. That is safe only if no earlier
        // leader has applied the command. So only the leader refuses, and only with the newest state.
        self.check_leading()?;
        self.read_index().await?;
        Ok(read::cluster_level(&self.view())? >= level
            || self.raise_to_common_cluster_version().await? >= level)
    }

    /// Raises the cluster version to the highest one that every master allows, as after an upgrade. Returns the
    /// cluster version afterwards.
    #[gfs_proto::boxed]
    pub async fn raise_to_common_cluster_version(&self) -> Result<u32> {
        let (present, common) = (read::cluster_level(&self.view())?, self.common_level());
        if common > present {
            let raise = Proposal::internal(self.date().await, Command::RaiseLevel { level: common });
            propose(&self.inner.raft, &raise).await?.1?;
            tracing::info!(target: LOG_TARGET, version = common, "raised the cluster version: all masters support it");
        }
        Ok(present.max(common))
    }

    /// Refuses to give out new ids until this leader has skipped those that may be in use already
    /// (docs/develop/decisions/0026).
    pub(super) fn check_ids_are_safe(&self) -> Result<()> {
        let must_wait = !self.inner.network.restart.ids_are_safe() && types::is_leader(&self.metrics());
        if must_wait { Err(Error::NotLeader { leader: None }) } else { Ok(()) }
    }

    /// Whether this master has the state after the last skip of ids, which follows each restart of all masters.
    pub fn ids_are_safe(&self) -> bool {
        self.inner.network.restart.ids_are_safe()
    }

    /// Fails with [`Error::MastersFull`] if the masters' disks are nearly full (decision 0025).
    pub fn check_room_to_grow(&self) -> Result<()> {
        self.inner.room.check_room_to_grow()
    }

    /// Makes one call to the leader, which must be another master.
    pub async fn ask_leader<T, F>(&self, call: impl FnOnce(Master) -> F) -> Result<T>
    where
        F: Future<Output = Result<tonic::Response<T>, tonic::Status>>,
    {
        let leader = self.inner.leadership.borrow().leader.clone().filter(|(id, _)| *id != self.inner.id);
        let (_, address) = leader.ok_or_else(|| Error::unavailable("no leader is known"))?;
        self.inner.network.ask_master(&address, call).await
    }

    /// On the leader: how far a master's clock is ahead of the masters' common time, if it is far off.
    pub fn wrong_clock_ms(&self, master: MasterId) -> Option<i64> {
        self.inner.clock.wrong_clock_ms(master)
    }

    /// The background tasks that run whether this master leads or not.
    pub fn tasks(&self) -> &TaskRunner {
        &self.inner.tasks
    }

    /// A clock with the masters' common wall time (decision 0023) and this machine's monotonic time.
    pub fn clock(&self) -> Arc<dyn Clock> {
        self.inner.clock.clone()
    }

    /// The masters' common time, for use as the date of a command. Right after a start, the call may wait up
    /// to a second until the time is known.
    pub async fn date(&self) -> UnixMs {
        self.inner.clock.date().await
    }

    /// On the leader: whether the master whose data directory has this uuid is a member.
    #[gfs_proto::boxed]
    pub async fn is_member_by_uuid(&self, uuid: Uuid) -> Result<bool> {
        let index = self.leader_read_index().await?.index;
        self.until_applied(index).await?;
        let known = read::masters(&self.view())?.into_iter().find(|known| known.uuid == uuid);
        match known {
            Some(known) => self.wait_and_check_member(known.master, index).await,
            None => Ok(false),
        }
    }

    /// Whether the membership committed up to this index contains this master.
    pub(super) async fn wait_and_check_member(&self, master: MasterId, index: LogIndex) -> Result<bool> {
        if self.membership().iter().any(|member| member.id == master) {
            return Ok(true);
        }
        // A new leader may not have applied the log entry that added the master, so wait for that entry.
        self.until_applied(index).await?;
        Ok(self.inner.store.last_applied().1.membership().get_node(&master.raw()).is_some())
    }

    /// On the leader: the highest cluster version that every member allows.
    pub fn common_level(&self) -> u32 {
        let members = self.membership();
        let others = members.iter().map(|member| member.id).filter(|master| *master != self.inner.id);
        self.inner.levels.common_level(others, self.inner.network.own.report().level)
    }

    /// What a master has reported about itself: its release and the cluster version that it allows. `None` if
    /// this node has no report.
    pub fn version_report_of(&self, master: MasterId) -> Option<VersionReport> {
        if master == self.inner.id {
            Some(self.inner.network.own.report())
        } else {
            self.inner.levels.report_of(master)
        }
    }

    /// On the leader: why the cluster version is below `version`, and what to do about it.
    pub fn version_too_low_error(&self, version: u32) -> Error {
        let with_report = |member: Member| (member.clone(), self.version_report_of(member.id));
        let masters: Vec<_> = self.membership().into_iter().map(with_report).collect();
        cluster_version::version_too_low_error(version, &masters)
    }

    /// Keeps the cluster version from rising (`hold`), or lets it rise again. Returns the present version.
    #[gfs_proto::boxed]
    pub async fn hold_version(&self, hold: bool) -> Result<u32> {
        let version = read::cluster_level(&self.view())?;
        let held = hold.then_some(version);
        let network = self.inner.network.clone();
        let stored =
            self.inner.network.environment.workers.run(move || network.own.store_version_limit(held)).await?;
        stored.map_err(Error::unavailable)?;
        Ok(version)
    }

    /// Free bytes on a master's disk, minus the headroom that masters keep free. `None` without a recent
    /// report, or if the disk's size is unknown.
    pub fn free_bytes(&self, master: MasterId) -> Option<u64> {
        self.inner.room.known_free_bytes(master)
    }

    /// For how long the disk of a master has hung, if it does. Only the leader knows that of the other masters.
    pub fn disk_hangs_for(&self, master: MasterId) -> Option<Duration> {
        let disk = self.inner.network.disk_of(master);
        disk.hangs().then(|| Duration::from_secs(disk.wait_s.into()))
    }

    pub fn view(&self) -> ReadView {
        self.inner.store.view()
    }

    pub fn applied_index(&self) -> LogIndex {
        *self.inner.notifiers.applied.borrow()
    }

    /// Index of the last entry applied on this node.
    pub fn watch_applied_index(&self) -> watch::Receiver<LogIndex> {
        self.inner.notifiers.applied.subscribe()
    }

    /// Is notified when a commit has changed a queue of events of this directory.
    pub fn event_bell(&self, directory: gfs_proto::id::EntryId) -> &tokio::sync::Notify {
        self.inner.notifiers.event_bells.of(directory)
    }

    /// The current leader and all later changes.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.inner.leadership.clone()
    }

    /// Receives the chunks that each new log entry changes. A receiver that falls behind gets `Lagged` and
    /// has to read the state again.
    pub fn subscribe_to_changed_chunks(&self) -> broadcast::Receiver<ChangedChunks> {
        self.inner.notifiers.touched.subscribe()
    }

    pub(super) fn metrics(&self) -> Metrics {
        self.inner.members.metrics()
    }

    pub fn membership(&self) -> Vec<Member> {
        membership::list_members(&self.inner.raft.metrics().borrow_watched())
    }

    /// Whether a master votes. During a membership change: whether it votes in both the old and the new membership.
    pub fn is_voter(&self, master: MasterId) -> bool {
        membership::is_voter(&self.metrics(), master)
    }

    /// Whether a master is the only voter of a group that has had at least three, as after `gfs master recover`.
    pub fn is_last_voter(&self, master: MasterId) -> bool {
        let voters = membership::list_voters(&self.metrics());
        let had_three = |known: Vec<MasterRow>| known.iter().filter(|known| !known.shadow).count() >= 3;
        voters == [master] && read::masters(&self.view()).is_ok_and(had_three)
    }

    /// Why this master reaches no leader: the voters that don't answer it, or else `error`.
    #[gfs_proto::boxed]
    pub async fn explain_lack_of_leader(&self, error: &Error) -> String {
        let others = self.membership().into_iter().filter(|member| member.voter && member.id != self.id());
        let name_if_silent = |member: Member| async move {
            let ask = |mut master: Master| async move { master.leader(pb::LeaderRequest {}).await };
            let answer = self.inner.network.ask_master(&member.address, ask).await;
            answer.is_err().then(|| format!("{} at {}", member.id.name(), member.address))
        };
        let silent: Vec<String> = join_all(others.map(name_if_silent)).await.into_iter().flatten().collect();
        match silent.is_empty() {
            true => format!("{} says: {error}", self.id().name()),
            false => format!("{} gets no answer from {}", self.id().name(), silent.join(", ")),
        }
    }

    /// On the leader: how many entries each other member is behind.
    pub fn replication_lags(&self) -> Vec<(MasterId, u64)> {
        membership::replication_lags(&self.metrics(), &self.inner.network)
    }

    /// On the leader: how long ago each other member answered. Members that never answered are left out.
    pub fn times_since_answer(&self) -> Vec<(MasterId, Duration)> {
        membership::times_since_answer(&self.metrics())
    }

    /// Answers `Peer.Join`: gives the caller an id and adds it as a learner. A repeated call returns the same
    /// id. The learner is promoted once it has caught up, unless it is a shadow.
    ///
    /// # Errors
    /// [`Error::NotLeader`] if this node doesn't lead; [`Error::Unavailable`] if the join is unfinished:
    /// repeat the call.
    #[gfs_proto::boxed]
    pub async fn join(&self, uuid: Uuid, address: &str, shadow: bool) -> Result<MasterId> {
        self.check_ids_are_safe()?;
        self.inner.members.join(uuid, address, shadow).await
    }

    /// Adds a member without a vote.
    #[gfs_proto::boxed]
    pub async fn add_learner(&self, id: MasterId, address: &str, shadow: bool) -> Result<()> {
        self.inner.members.add_learner(id, address, shadow).await
    }

    /// Fails with [`Error::NotLeader`] unless this node believes that it leads.
    pub(super) fn check_leading(&self) -> Result<()> {
        let Leadership { leader, leading, .. } = self.inner.leadership.borrow().clone();
        if leading { Ok(()) } else { Err(Error::NotLeader { leader: leader.map(|(_, address)| address) }) }
    }

    /// Requests a checkpoint outside of the schedule.
    #[cfg(test)]
    pub(super) async fn request_checkpoint(&self) -> Result<()> {
        self.inner.raft.trigger().snapshot().await.map_err(Error::unavailable)
    }

    /// The gRPC service for the other masters' Raft messages.
    pub fn raft_service(&self) -> pb::raft_server::RaftServer<RaftService> {
        pb::raft_server::RaftServer::new(RaftService::new(&self.inner))
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX)
    }

    /// Waits until the group has removed this node. The process must then exit, but without an error.
    #[gfs_proto::boxed]
    pub async fn until_removed(&self) {
        self.inner.members.removed_while_running.cancelled().await;
    }

    /// Waits until the node has failed permanently, for example after a disk error. The process must then exit.
    #[gfs_proto::boxed]
    pub async fn until_failed(&self) -> Error {
        self.inner.until_failed().await.error
    }

    /// The kind of the failure that has stopped this node, if any.
    pub fn failure_kind(&self) -> Option<super::StoreFailure> {
        futures::FutureExt::now_or_never(self.inner.until_failed()).map(|failure| failure.kind)
    }

    /// Hands over leadership if this node has it, stops, and closes the log. The state is closed when the
    /// last clone and the last view are dropped.
    #[gfs_proto::boxed]
    pub async fn shutdown(&self) {
        self.withdraw_from_elections();
        self.hand_over_to_best_voter().await;
        self.stop_without_hand_over().await;
    }

    /// Sets what this master reports to the leader.
    pub fn set_examined_replicas(&self, count: u64) {
        self.inner.network.examined.record(self.id(), count, self.inner.clock.moment());
    }

    /// On the leader: whether another voter has examined far more replicas than `master`.
    pub fn lacks_reports(&self, master: MasterId) -> bool {
        let can_lead = |id| self.is_voter(id) && self.disk_hangs_for(id).is_none();
        self.inner.network.examined.is_far_behind(master, can_lead, self.inner.clock.moment())
    }

    pub(super) async fn stop_without_hand_over(&self) {
        self.inner.stop.cancel();
        if let Err(error) = self.inner.raft.shutdown().await {
            tracing::warn!(target: LOG_TARGET, %error, "raft did not stop cleanly");
        }
        let closed = async {
            // Wait until both stores are unused: the log's writer may still be writing its queue, and
            // openraft's state machine task may still run.
            while self.inner.log_while_open.strong_count() > 0 || Arc::strong_count(&self.inner.store) > 1 {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        if tokio::time::timeout(CLOSE_TIMEOUT, closed).await.is_err() {
            tracing::warn!(target: LOG_TARGET, "stopping although the log or the state is still in use");
        }
    }
}
