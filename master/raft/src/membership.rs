//! Membership of the master group: joining, voting, leaving, and the regular check that corrects it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use gfs_proto::id::{MasterId, Uuid, master_names};
use gfs_proto::{Error, Result};
use gfs_state::{Applied, Command, Proposal};
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use openraft::{ChangeMembers, Instant as _};
use tokio::sync::Mutex;
use tokio_util::sync::CancellationToken;

use super::catch_up::CatchUp;
use super::hand_over::handing_over_error;
use super::node::{not_leading_error, propose, stopped_error};
use super::reports::apply_backlogs::BACKLOG_MIN;
use super::reports::clock::GroupClock;
use super::storage::types::{MasterNode, Metrics, Raft, StoredMembership, TypeConfig, Vote, is_leader};
use super::transport::network::Network;
use super::{Member, StartMode};

const LOG_TARGET: &str = "gfs_master::raft::membership";

/// How often [`Members::check_and_repair_membership`] runs.
pub(super) const CHECK_PERIOD: Duration = Duration::from_millis(500);
/// A learner (a member without a vote) that lags by fewer entries can become a voter without delaying commits.
pub(super) const PROMOTE_LAG_MAX: u64 = BACKLOG_MIN;
/// [`Members::check_and_repair_membership`] acts only after this many consecutive runs have seen the same condition: a learner
/// that has caught up, an unfinished membership change, or no message from a leader.
const OBSERVATIONS_MIN: u32 = 3;
/// Don't promote learners that have been silent for this long: commits would stall.
const SILENCE_MAX: Duration = Duration::from_secs(1);
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);

/// Changes the membership of the masters, one change at a time.
pub(super) struct Members {
    pub(super) raft: Raft,
    clock: Arc<GroupClock>,
    pub(super) network: Arc<Network>,
    catch_up: CatchUp,
    /// The uuid of this node's directory.
    uuid: Uuid,
    pub(super) own_address: String,
    /// How this process was started. Names the masters to ask when it joins, or when its address has changed.
    pub(super) start_mode: StartMode,
    /// Held during a membership change: two concurrent changes could result in a membership that neither
    /// caller asked for.
    changing: Mutex<()>,
    /// The vote with which this master last began to hand over. Only another vote ends a hand-over.
    handed_over_vote: parking_lot::Mutex<Option<Vote>>,
    /// Whether a leader has sent a message since the last run of `Members::check_and_repair_membership`.
    has_new_message: AtomicBool,
    /// Whether a leader has ever sent a message to this process.
    has_followed: AtomicBool,
    /// Cancelled if the group removed this master before this process started.
    pub(super) removed_before_start: CancellationToken,
    /// Cancelled if the group removed this master while this process ran.
    pub(super) removed_while_running: CancellationToken,
}

/// What the last runs of `Members::check_and_repair_membership` have seen.
#[derive(Debug, Default)]
pub(super) struct MembershipObservations {
    /// For each learner: the consecutive runs in which it had caught up.
    caught_up: BTreeMap<u64, u32>,
    /// Consecutive runs that found an unfinished membership change.
    joint_runs: u32,
    /// Consecutive runs without a new message from a leader.
    silent_runs: u32,
    /// Number of requests to other masters so far. Used to ask them in turn.
    asked: usize,
    /// The leader's address, if another master has named it.
    leader: Option<String>,
}

/// Converts openraft's error for a refused log entry. openraft's text lists the ids and votes of the whole
/// group, so it only goes to the debug log.
pub(super) fn convert_write_error(error: RaftError<TypeConfig, ClientWriteError<TypeConfig>>) -> Error {
    tracing::debug!(target: LOG_TARGET, %error, "openraft refused a log entry");
    match error {
        RaftError::Fatal(fatal) => stopped_error(&fatal),
        RaftError::APIError(ClientWriteError::ForwardToLeader(forward)) => not_leading_error(&forward),
        RaftError::APIError(ClientWriteError::LogEntryDiscarded(_)) => {
            Error::unavailable("the leader changed before this change was committed to the masters' log")
        }
        RaftError::APIError(ClientWriteError::ChangeMembershipError(error)) => match error {
            ChangeMembershipError::LearnerNotFound(error) => {
                Error::NotFound { what: MasterId::from_raw(error.node_id).name().to_string() }
            }
            ChangeMembershipError::InProgress(_) => Error::unavailable(
                "another change of the group of masters is under way: wait until it has finished, then try again",
            ),
            ChangeMembershipError::UncommittedLeaderLog(_) => Error::unavailable(
                "the leader has just been elected and can't change the group of masters yet",
            ),
            ChangeMembershipError::EmptyMembership(_)
            | ChangeMembershipError::UnsupportedMembershipTransition(_)
            | ChangeMembershipError::UnprovenReadWriteIntersection(_)
            | ChangeMembershipError::WriteVoterWithoutReceiveLogs(_)
            | ChangeMembershipError::UserDefined(_)
            | ChangeMembershipError::NodeMetadataChanged(_) => Error::bad_argument(
                "this change of the group of masters is impossible: run the leader with RUST_LOG=debug to see why",
            ),
        },
        RaftError::APIError(ClientWriteError::PreconditionFailed(_)) => Error::unavailable(
            "the list of masters was changed by another request in the meantime: try again",
        ),
    }
}

pub(super) fn last_voter_error(id: MasterId) -> Error {
    let name = id.name();
    Error::bad_argument(format!("{name} is the only master that votes: start another one with --join first"))
}

pub(super) fn list_members(metrics: &Metrics) -> Vec<Member> {
    members_of(&metrics.membership_config)
}

pub(super) fn list_voters(metrics: &Metrics) -> Vec<MasterId> {
    list_members(metrics).into_iter().filter(|member| member.voter).map(|member| member.id).collect()
}

pub(super) fn members_of(membership: &StoredMembership) -> Vec<Member> {
    let voters: BTreeSet<u64> = membership.voter_ids().collect();
    let member = |(id, node): (&u64, &MasterNode)| Member {
        id: MasterId::from_raw(*id),
        address: node.address.clone(),
        voter: voters.contains(id),
        shadow: node.shadow,
    };
    membership.nodes().map(member).collect()
}

/// Whether a master is a voter in the newest membership and in the committed one. During a change each of them can have two sets
/// of voters, which need their own majorities. A master that doesn't vote in all sets can't replace a lost voter yet.
pub(super) fn is_voter(metrics: &Metrics, master: MasterId) -> bool {
    let memberships = [&metrics.membership_config, &metrics.committed_membership_config];
    let mut sets = memberships.into_iter().flat_map(|stored| stored.membership().get_joint_config());
    sets.all(|voters| voters.contains(&master.raw()))
}

/// How many entries each other member has yet to store, or to apply if those are many. Members that never answered this leader
/// are left out. Empty unless this node leads.
pub(super) fn replication_lags(metrics: &Metrics, network: &Network) -> Vec<(MasterId, u64)> {
    let lag = |(id, matching): (&u64, &Option<super::storage::types::LogId>)| {
        let (id, unstored) =
            (MasterId::from_raw(*id), metrics.last_log_index?.saturating_sub(matching.as_ref()?.index));
        Some((id, unstored.max(network.backlogs.of(id))))
    };
    let others = metrics.replication.iter().flatten().filter(|(id, _)| **id != metrics.id);
    others.filter_map(lag).collect()
}

/// How long ago each member answered this leader. Empty unless this node leads.
pub(super) fn times_since_answer(metrics: &Metrics) -> Vec<(MasterId, Duration)> {
    let answered = metrics.heartbeat.iter().flatten().filter_map(|(id, at)| Some((id, (*at)?)));
    answered.map(|(id, at)| (MasterId::from_raw(*id), at.elapsed())).collect()
}

/// The members that have answered this leader within [`SILENCE_MAX`]. Empty unless this node leads.
pub(super) fn answering_members(metrics: &Metrics) -> BTreeSet<MasterId> {
    let recent = times_since_answer(metrics).into_iter().filter(|(_, silence)| *silence < SILENCE_MAX);
    recent.map(|(id, _)| id).collect()
}

impl Members {
    pub(super) fn new(
        raft: Raft,
        clock: Arc<GroupClock>,
        network: Arc<Network>,
        catch_up: CatchUp,
        uuid: Uuid,
        own_address: String,
        start_mode: StartMode,
    ) -> Self {
        Self {
            raft,
            clock,
            network,
            catch_up,
            uuid,
            own_address,
            start_mode,
            changing: Mutex::new(()),
            handed_over_vote: parking_lot::Mutex::default(),
            has_new_message: AtomicBool::new(false),
            has_followed: AtomicBool::new(false),
            removed_before_start: CancellationToken::new(),
            removed_while_running: CancellationToken::new(),
        }
    }

    pub(super) fn metrics(&self) -> Metrics {
        // Clone at once: openraft blocks while the reference is held.
        self.raft.metrics().borrow_watched().clone()
    }

    /// Asks openraft to hand over the leadership, without waiting for it.
    pub(super) async fn start_hand_over(&self, successor: MasterId) -> Result<()> {
        let vote = self.metrics().vote;
        self.raft.trigger().transfer_leader(successor.raw()).await.map_err(Error::unavailable)?;
        *self.handed_over_vote.lock() = Some(vote);
        Ok(())
    }

    /// Fails unless this master sends heartbeats. Without them, the silence of a member means nothing.
    pub(super) fn check_sends_heartbeats(&self, metrics: &Metrics) -> Result<()> {
        if !is_leader(metrics) {
            return Err(Error::NotLeader { leader: None });
        }
        if *self.handed_over_vote.lock() == Some(metrics.vote) {
            return Err(handing_over_error());
        }
        Ok(())
    }

    async fn change_membership(&self, change: ChangeMembers<u64, MasterNode>, retain: bool) -> Result<()> {
        let _changing = self.changing.lock().await;
        let changed = self.raft.change_membership(change, retain);
        match tokio::time::timeout(CHANGE_TIMEOUT, changed).await {
            Ok(changed) => changed.map(drop).map_err(convert_write_error),
            Err(_) => Err(Error::unavailable("the change of the group of masters was not committed in time")),
        }
    }

    pub(super) async fn join(&self, uuid: Uuid, address: &str, shadow: bool) -> Result<MasterId> {
        let command = Command::RegisterMaster { uuid, address: address.to_owned(), shadow };
        let proposal = Proposal::internal(self.clock.date().await, command);
        let (_, answer) = propose(&self.raft, &proposal).await?;
        let Applied::MasterRegistered { master } = answer? else {
            return Err(Error::internal(
                "the leader got an unexpected result when it registered a new master",
            ));
        };
        self.add_learner(master, address, shadow).await?;
        Ok(master)
    }

    pub(super) async fn add_learner(&self, id: MasterId, address: &str, shadow: bool) -> Result<()> {
        let nodes = BTreeMap::from([(id.raw(), MasterNode { address: address.to_owned(), shadow })]);
        match list_members(&self.metrics()).into_iter().find(|member| member.id == id) {
            Some(member) if member.address == address && member.shadow == shadow => Ok(()),
            // The member has a new address, or has changed from a master to a shadow or back.
            Some(_) => self.change_membership(ChangeMembers::SetNodes(nodes), true).await,
            None => {
                Box::pin(self.catch_up.prepare_for_new_member()).await?;
                self.change_membership(ChangeMembers::AddNodes(nodes), true).await
            }
        }
    }

    pub(super) async fn promote(&self, id: MasterId) -> Result<()> {
        self.change_membership(ChangeMembers::AddVoterIds(BTreeSet::from([id.raw()])), true).await
    }

    pub(super) async fn remove(&self, id: MasterId) -> Result<()> {
        let members = list_members(&self.metrics());
        let Some(member) = members.iter().find(|member| member.id == id) else {
            return Err(Error::NotFound { what: id.name().to_string() });
        };
        let ids = BTreeSet::from([id.raw()]);
        if !member.voter {
            return self.change_membership(ChangeMembers::RemoveNodes(ids), false).await;
        }
        if members.iter().filter(|member| member.voter).count() == 1 {
            return Err(last_voter_error(id));
        }
        self.change_membership(ChangeMembers::RemoveVoters(ids), false).await
    }

    /// Called regularly. The leader finishes membership changes that a dead leader left unfinished, promotes
    /// learners that have caught up, removes members that were replaced, and corrects its own address. Any
    /// other member announces its address if the membership contains a wrong one. If no leader sends messages
    /// to this member, it asks whether it was removed.
    pub(super) async fn check_and_repair_membership(
        &self,
        observations: &mut MembershipObservations,
    ) -> Result<()> {
        let metrics = self.metrics();
        let nodes = metrics.membership_config.nodes();
        self.network.set_member_addresses(nodes.map(|(id, node)| (*id, node.address.clone())));
        let membership = &metrics.membership_config;
        let is_member = |id| membership.get_node(&id).is_some();
        self.network.spare.lock().set_membership(
            self.network.source,
            membership.get_joint_config(),
            is_member,
        );
        if self.network.ask_if_group_superseded().await {
            self.stop_as_removed();
            return Ok(());
        }
        if !is_leader(&metrics) {
            (observations.caught_up, observations.joint_runs) = (BTreeMap::new(), 0);
            let is_contacted = self.has_new_message.swap(false, Ordering::Relaxed);
            observations.silent_runs = if is_contacted { 0 } else { observations.silent_runs + 1 };
            // A short silence is normal during an election. But don't wait if this master's address has changed: no
            // leader can find it.
            if observations.silent_runs >= OBSERVATIONS_MIN
                || (observations.silent_runs > 0 && !self.is_own_address_right_or_absent(&metrics))
            {
                self.exchange_addresses(&metrics).await;
            }
            self.announce_address_if_changed(&metrics, observations).await?;
            return self.stop_if_removed(&metrics, observations).await;
        }
        if metrics.membership_config.get_joint_config().len() > 1 {
            observations.joint_runs += 1;
            if observations.joint_runs < OBSERVATIONS_MIN {
                return Ok(());
            }
            tracing::info!(target: LOG_TARGET, "finishing a membership change that a former leader left unfinished");
            // `false`: don't keep removed voters as learners, because learners are promoted to voters automatically.
            return self.change_membership(ChangeMembers::AddVoterIds(BTreeSet::new()), false).await;
        }
        observations.joint_runs = 0;
        self.correct_own_address(&metrics).await?;
        let answering = answering_members(&metrics);
        let can_vote = |id: &MasterId| answering.contains(id) && !self.network.disk_of(*id).hangs();
        let lags: Vec<_> =
            replication_lags(&metrics, &self.network).into_iter().filter(|(id, _)| can_vote(id)).collect();
        let members = list_members(&metrics);
        // Make one change per run: the next change must start from the resulting membership.
        if let Some(id) = observations.observe_and_pick_learner(&members, &lags) {
            tracing::info!(target: LOG_TARGET, id = %id.name(), "promoting a master that has caught up");
            let gone = voters_replaced_by(&members, id, &answering);
            if gone.is_empty() {
                self.promote(id).await?;
            } else {
                self.replace_voters(&members, &gone, id).await?;
            }
        } else if let Some(former) = superseded_learner(&members, &answering) {
            tracing::info!(target: LOG_TARGET, id = %former.name(), "removing a member without a vote: a newer member has its address");
            self.remove(former).await?;
        }
        Ok(())
    }

    /// Promotes a learner and removes the dead voters that it replaces.
    async fn replace_voters(&self, members: &[Member], gone: &[MasterId], id: MasterId) -> Result<()> {
        tracing::info!(target: LOG_TARGET, id = %id.name(), gone = ?master_names(gone), "replacing dead voter at the same address");
        let stays = members.iter().filter(|member| member.voter && !gone.contains(&member.id));
        let voters = stays.map(|member| member.id.raw()).chain([id.raw()]).collect();
        self.change_membership(ChangeMembers::ReplaceAllVoters(voters), false).await
    }

    /// Announces this member's address if the membership contains an old one. Otherwise the leader would keep
    /// sending to the old address, and this master would not notice anything.
    async fn announce_address_if_changed(
        &self,
        metrics: &Metrics,
        observations: &mut MembershipObservations,
    ) -> Result<()> {
        let address = &self.own_address;
        let Some(node) = metrics.membership_config.get_node(&metrics.id) else { return Ok(()) };
        if node.address == *address {
            return Ok(());
        }
        let Some(master) = observations.next_master_to_ask(metrics, &self.network) else { return Ok(()) };
        tracing::info!(target: LOG_TARGET, %address, before = node.address, %master, "announcing this master's new address");
        self.announce_or_stop_if_removed(&master, node.shadow, observations).await
    }

    /// Announces this member's address to one master.
    async fn announce_or_stop_if_removed(
        &self,
        master: &str,
        shadow: bool,
        observations: &mut MembershipObservations,
    ) -> Result<()> {
        match self.network.join(master, self.uuid, &self.own_address, shadow).await {
            Ok(Some(_)) => {}
            Ok(None) => self.stop_as_removed(),
            Err(Error::NotLeader { leader }) => observations.leader = leader,
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Announces this member's address to the masters through which it joined. Called if no leader has ever
    /// contacted this member: its address may have changed right after it joined.
    async fn resend_address_or_stop_if_removed(
        &self,
        observations: &mut MembershipObservations,
    ) -> Result<()> {
        let StartMode::Join { masters, shadow } = &self.start_mode else { return Ok(()) };
        let next = masters.get(observations.asked % masters.len().max(1)).cloned();
        observations.asked += 1;
        let Some(master) = observations.leader.take().or(next) else { return Ok(()) };
        tracing::info!(target: LOG_TARGET, %master, "no leader has contacted this master since it joined: announcing its address");
        self.announce_or_stop_if_removed(&master, *shadow, observations).await
    }

    /// Whether the membership has the right address of this master, or does not contain this master.
    fn is_own_address_right_or_absent(&self, metrics: &Metrics) -> bool {
        let node = metrics.membership_config.get_node(&metrics.id);
        node.is_none_or(|node| node.address == self.own_address)
    }

    /// Stops this master if the group has removed it. Otherwise this master would wait forever for a leader,
    /// without reporting why.
    async fn stop_if_removed(
        &self,
        metrics: &Metrics,
        observations: &mut MembershipObservations,
    ) -> Result<()> {
        // Ask only after several runs without a message from a leader, because an election also causes a short silence.
        // Don't ask while the membership contains a wrong address of this master: the leader sends its messages there.
        if observations.silent_runs < OBSERVATIONS_MIN || !self.is_own_address_right_or_absent(metrics) {
            return Ok(());
        }
        if metrics.membership_config.nodes().next().is_none() {
            return self.resend_address_or_stop_if_removed(observations).await;
        }
        let Some(master) = observations.next_master_to_ask(metrics, &self.network) else { return Ok(()) };
        match self.network.is_member(&master).await {
            Ok(true) => {}
            Ok(false) => self.stop_as_removed(),
            Err(Error::NotLeader { leader }) => observations.leader = leader,
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Stops this master because it was removed. If that happened while it ran, it exits without an error.
    fn stop_as_removed(&self) {
        let has_followed = self.has_followed.load(Ordering::Relaxed);
        let removed = if has_followed { &self.removed_while_running } else { &self.removed_before_start };
        removed.cancel();
    }

    pub(super) fn record_leader_message(&self) {
        self.has_new_message.store(true, Ordering::Relaxed);
        self.has_followed.store(true, Ordering::Relaxed);
    }

    /// If this master has all entries before `next`, records that it need not skip ids when elected (`id_skip.rs`).
    pub(super) fn mark_ids_safe_if_caught_up(&self, next: u64) {
        let restart = &self.network.restart;
        if !restart.ids_are_safe() && self.metrics().last_log_index.map_or(0, |last| last + 1) >= next {
            restart.mark_ids_safe();
        }
    }

    async fn correct_own_address(&self, metrics: &Metrics) -> Result<()> {
        let address = &self.own_address;
        match metrics.membership_config.get_node(&metrics.id) {
            Some(node) if node.address != *address => {
                let node = MasterNode { address: address.clone(), shadow: node.shadow };
                self.change_membership(ChangeMembers::SetNodes(BTreeMap::from([(metrics.id, node)])), true)
                    .await
            }
            Some(_) | None => Ok(()),
        }
    }
}

/// The voters that a learner replaces: silent ones with the learner's address. They can't come back, because a
/// master that has lost its directory never uses its id again. If they stayed, the group would tolerate fewer
/// failures.
fn voters_replaced_by(
    members: &[Member],
    learner: MasterId,
    answering: &BTreeSet<MasterId>,
) -> Vec<MasterId> {
    let address = members.iter().find(|member| member.id == learner).map(|member| &member.address);
    let there = |member: &&Member| Some(&member.address) == address && member.id != learner;
    let gone = members.iter().filter(there).filter(|member| member.voter && !answering.contains(&member.id));
    gone.map(|member| member.id).collect()
}

/// A silent member without a vote whose address a newer member has taken over. The silent member's directory
/// was lost or is no longer used.
fn superseded_learner(members: &[Member], answering: &BTreeSet<MasterId>) -> Option<MasterId> {
    let is_taken = |former: &&Member| {
        let mut there =
            members.iter().filter(|member| member.address == former.address && member.id > former.id);
        there.any(|member| answering.contains(&member.id))
    };
    let silent = members.iter().filter(|member| !member.voter && !answering.contains(&member.id));
    silent.filter(is_taken).map(|member| member.id).next()
}

impl MembershipObservations {
    /// The address to ask next: the leader's, if known, otherwise the other members in turn.
    fn next_master_to_ask(&mut self, metrics: &Metrics, network: &Network) -> Option<String> {
        let others = metrics.membership_config.nodes().map(|(id, _)| *id).filter(|id| *id != metrics.id);
        let others: Vec<u64> = others.collect();
        let next =
            others.get(self.asked % others.len().max(1)).and_then(|id| network.addresses.address_of(*id));
        self.asked += 1;
        self.leader.take().or(next)
    }

    /// Records this run's lags. Returns a learner that had caught up in each of the last [`OBSERVATIONS_MIN`] runs.
    fn observe_and_pick_learner(&mut self, members: &[Member], lags: &[(MasterId, u64)]) -> Option<MasterId> {
        let lags: BTreeMap<MasterId, u64> = lags.iter().copied().collect();
        let mut caught_up = BTreeMap::new();
        for member in members.iter().filter(|member| !member.voter && !member.shadow) {
            if lags.get(&member.id).is_some_and(|lag| *lag < PROMOTE_LAG_MAX) {
                let id = member.id.raw();
                caught_up.insert(id, self.caught_up.get(&id).copied().unwrap_or(0) + 1);
            }
        }
        self.caught_up = caught_up;
        let ready = self.caught_up.iter().find(|(_, observations)| **observations >= OBSERVATIONS_MIN);
        ready.map(|(id, _)| MasterId::from_raw(*id))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_learner_is_not_removed_as_stale() {
        let member = |id, address: &str, voter| Member {
            id: MasterId::from_raw(id),
            address: address.to_owned(),
            voter,
            shadow: false,
        };
        // Member 7 has joined at the address of member 2, but has not answered yet.
        let members = [member(1, "a", true), member(2, "b", true), member(7, "b", false)];
        let former = |answering: &[u64]| {
            superseded_learner(&members, &answering.iter().copied().map(MasterId::from_raw).collect())
        };
        assert_eq!(former(&[1, 2]), None);
        let members = [member(1, "a", true), member(2, "b", false), member(7, "b", false)];
        let answering = [1, 7].map(MasterId::from_raw).into();
        assert_eq!(superseded_learner(&members, &answering), Some(MasterId::from_raw(2)));
    }

    #[test]
    fn only_learners_that_stay_caught_up_are_promoted() {
        let member =
            |id, voter, shadow| Member { id: MasterId::from_raw(id), address: String::new(), voter, shadow };
        let members = [member(1, true, false), member(2, false, false), member(3, false, true)];
        let replication_lags = |lag| [(MasterId::from_raw(2), lag), (MasterId::from_raw(3), 0)];
        let mut observations = MembershipObservations::default();
        let mut seen = Vec::new();
        for lag in [0, 0, PROMOTE_LAG_MAX, 0, 5, 9] {
            seen.push(observations.observe_and_pick_learner(&members, &replication_lags(lag)));
        }
        assert_eq!(seen, [None, None, None, None, None, Some(MasterId::from_raw(2))]);
    }
}
