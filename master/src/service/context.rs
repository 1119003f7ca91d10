//! What all services share: this master's node and leader, proposals, fresh reads, and the caller's rights.

pub(super) mod caller;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use gfs_proto::access::current_call;
use gfs_proto::id::{EntryId, LogIndex, MasterId, RequestId};
use gfs_proto::leader::REQUEST_TIMEOUT;
use gfs_proto::method::Method;
use gfs_proto::time::{Moment, UnixMs};
use gfs_proto::trace::Place;
use gfs_proto::volume::Group;
use gfs_proto::{Environment, Error, Result, pb, trace};
use gfs_raft::{Node, ReadView};
use gfs_state::lookup::read;
use gfs_state::lookup::volumes::own_volume;
use gfs_state::schema::access::{AccessRefusal, AccessSettings};
use gfs_state::schema::volumes::OwnVolume;
use gfs_state::{Applied, Command, Proposal, Rejected};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};

use super::delegations::{DelegationHolders, recall_delegation};
use super::messages::convert;
use super::messages::refusal::Refusal;
use super::{CommittedCommand, audit, parse_request, to_millis};
use crate::access::Access;
use crate::cluster::Reign;
use crate::leader::{
    ClientRequest, Leader, LeaderParts, LeaseBlock, SoftState, busy_error, explain_if_frozen,
};
use crate::overview::full_quotas::RefusingQuotas;

/// Maximum number of client calls that are being answered at one time.
const CALLS_MAX: usize = 8192;
/// Maximum number of delegated directories that one call takes back from other clients. Then the caller must retry.
const RECALLS_MAX: usize = 4;
/// How long a lookup waits until this master has applied the log up to the index that the client has seen.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);
const _: () = assert!(CATCH_UP_TIMEOUT.as_millis() < REQUEST_TIMEOUT.as_millis());

/// What every service may use.
pub(crate) struct Context {
    pub(super) node: Node,
    pub(super) access: Arc<Access>,
    pub(super) leader: Arc<Leader>,
    pub(super) soft: Arc<SoftState>,
    pub(super) parts: Arc<LeaderParts>,
    pub(super) environment: Environment,
    pub(super) delegation_holders: DelegationHolders,
    /// Bounds the calls in flight; further calls are refused at once.
    calls: Semaphore,
    /// The last moment at which this master's state was known to be the newest.
    fresh_at: Mutex<Option<Moment>>,
    searched: Arc<caller::SearchedDirectories>,
    quotas: Mutex<RefusingQuotas>,
    /// This master's group, once its state shows it.
    group: OnceLock<Group>,
}

impl Context {
    pub(super) fn new(
        node: Node,
        leader: Arc<Leader>,
        access: Arc<Access>,
        environment: Environment,
    ) -> Self {
        Self {
            node,
            access,
            soft: leader.soft.clone(),
            parts: leader.parts.clone(),
            leader,
            environment,
            delegation_holders: DelegationHolders::default(),
            calls: Semaphore::new(CALLS_MAX),
            fresh_at: Mutex::default(),
            searched: Arc::default(),
            quotas: Mutex::default(),
            group: OnceLock::new(),
        }
    }

    /// This master's state, of any age, in which lookups check no rights.
    pub(super) fn view(&self) -> ReadView {
        self.node.view()
    }

    pub(super) fn require_leadership(&self) -> Result<Reign> {
        self.leader.require_leadership()
    }

    pub(super) fn moment(&self) -> Moment {
        self.environment.clock.moment()
    }

    pub(super) fn wall(&self) -> UnixMs {
        self.environment.clock.wall()
    }

    pub(super) fn fresh_at(&self) -> Option<Moment> {
        *self.fresh_at.lock()
    }

    #[cfg(test)]
    pub(super) fn forget_freshness(&self) {
        *self.fresh_at.lock() = None;
    }

    pub(super) fn call_count(&self) -> usize {
        CALLS_MAX - self.calls.available_permits()
    }

    /// Applies everything that the leader has committed, and notes the time. Lookups that allow an old state
    /// compute its age from this time.
    pub(super) async fn catch_up_with_leader(&self) -> Result<()> {
        let asked = self.moment();
        self.node.read_index().await?;
        *self.fresh_at.lock() = Some(asked);
        Ok(())
    }

    /// Like [`Self::catch_up_with_leader`], for the regular refresh: it relies on the leader's heartbeats.
    pub(super) async fn refresh_state(&self) -> Result<()> {
        if self.fresh_at.lock().is_none() {
            return self.catch_up_with_leader().await;
        }
        let asked = self.moment();
        let age = self.node.catch_up_routinely().await?;
        let mut fresh_at = self.fresh_at.lock();
        *fresh_at = fresh_at.max(Some(asked.minus(age)));
        Ok(())
    }

    pub(super) fn acquire_call_permit(&self) -> Result<SemaphorePermit<'_>> {
        self.calls.try_acquire().map_err(|_| busy_error("the master", "too many calls are under way"))
    }

    pub(super) async fn propose_mutation(
        &self,
        request: Option<pb::RequestId>,
        command: Command,
    ) -> Result<CommittedCommand, Refusal> {
        let _permit = self.acquire_call_permit()?;
        let ClientRequest { id, first_unacked } = parse_request(request)?;
        self.propose(Some(id), first_unacked, command).await
    }

    /// Proposes a command that belongs to no client's request.
    pub(super) fn commit(&self, command: Command) -> impl Future<Output = Result<CommittedCommand, Refusal>> {
        self.propose(None, 0, command)
    }

    /// Proposes a command. If it would add a name to a directory that is delegated to another client, first asks that
    /// client to give the directory back. If it would make a file immutable, first revokes the file's leases.
    pub(super) async fn propose(
        &self,
        request: Option<RequestId>,
        first_unacked: u64,
        command: Command,
    ) -> Result<CommittedCommand, Refusal> {
        self.note_command(&command);
        let mut recalls = 0;
        let mut no_leases = None;
        loop {
            let (rev, applied) = self.propose_once(request, first_unacked, command.clone()).await?;
            audit::note_index(rev);
            match applied {
                Err(Rejected::Claimed { directory, client }) if recalls < RECALLS_MAX => {
                    recalls += 1;
                    recall_delegation(self, directory, client).await?;
                }
                Err(Rejected::Unfinished { file, .. }) if no_leases.is_none() => {
                    no_leases = Some(Box::pin(self.finish_file(file)).await?);
                }
                Err(rejected) => {
                    self.note_if_over_quota(&rejected);
                    return Err(Refusal::at_rev(explain_if_frozen(&self.caller_view(), rejected), rev));
                }
                Ok(applied) => return Ok(CommittedCommand { rev: rev.raw(), applied }),
            }
        }
    }

    pub(super) async fn propose_once(
        &self,
        request: Option<RequestId>,
        first_unacked: u64,
        command: Command,
    ) -> Result<(LogIndex, Result<Applied, Rejected>)> {
        if let Some(client) = request.map(|request| request.client).or(command.session_to_renew_or_close()) {
            self.check_session_is_callers(client).await?;
        }
        let now = self.node.date().await;
        self.node.propose(Proposal { request, first_unacked, now, command }).await
    }

    /// Proposes a command without checking its session, and without a second attempt.
    pub(super) async fn propose_unchecked(
        &self,
        command: Command,
    ) -> Result<(LogIndex, Result<Applied, Rejected>)> {
        self.node.propose(Proposal::internal(self.node.date().await, command)).await
    }

    /// Revokes the leases of a file, and records its exact length. It gets no new lease until the result is dropped.
    async fn finish_file(&self, file: EntryId) -> Result<LeaseBlock> {
        let reign = self.require_leadership()?;
        let block = self.parts.unlinks.revoke_and_block_leases(&reign, file).await?;
        self.parts.lengths.revoke_and_record_exact_length(&reign, file).await?;
        Ok(block)
    }

    /// Reads from a state that is as fresh as the client wants, with the caller's rights. Returns the result and the
    /// state's log index. Without `freshness` it reads the newest state, and relies on no clock for that.
    pub(super) async fn read_state<T>(
        &self,
        freshness: Option<pb::Freshness>,
        lookup: impl FnOnce(&ReadView) -> Result<T, Rejected>,
    ) -> Result<(T, u64), Refusal> {
        let _permit = self.acquire_call_permit()?;
        match freshness {
            Some(freshness) => self.wait_until_fresh(freshness).await?,
            None => self.catch_up_with_leader().await?,
        }
        self.read_present_state(lookup)
    }

    /// Like [`Self::read_state`], for a call that has checked the age of the state itself.
    pub(super) fn read_present_state<T>(
        &self,
        lookup: impl FnOnce(&ReadView) -> Result<T, Rejected>,
    ) -> Result<(T, u64), Refusal> {
        // A lookup takes long only if its rows are not in memory.
        let _waiting = trace::waiting(Place::Disk);
        let view = self.caller_view();
        let applied = view.applied();
        audit::note_index(applied);
        let found = lookup(&view);
        view.check()?;
        let found = found.inspect_err(|rejected| self.note_if_over_quota(rejected));
        let found = found.map_err(|rejected| Refusal::at_rev(rejected, applied))?;
        Ok((found, applied.raw()))
    }

    /// Waits until the state is as fresh as the client wants (promise P8).
    pub(super) async fn wait_until_fresh(&self, freshness: pb::Freshness) -> Result<()> {
        let bound = Duration::from_millis(freshness.max_staleness_ms);
        let now = self.moment();
        let is_fresh =
            !bound.is_zero() && self.fresh_at.lock().is_some_and(|at| is_fresh_enough(now.since(at), bound));
        if !is_fresh {
            self.node.read_index_for_lookup().await?;
            *self.fresh_at.lock() = Some(now);
        }
        let floor = LogIndex::from_raw(freshness.min_rev);
        if self.node.applied_index() >= floor {
            return Ok(());
        }
        let mut applied = self.node.watch_applied_index();
        let caught_up = tokio::time::timeout(CATCH_UP_TIMEOUT, applied.wait_for(|applied| *applied >= floor));
        match caught_up.await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) | Err(_) => Err(Error::TooOld { applied: self.view().applied() }),
        }
    }

    /// Remembers a quota that has refused a change.
    fn note_if_over_quota(&self, rejected: &Rejected) {
        if let Rejected::OverQuota { directory, .. } = rejected {
            self.quotas.lock().note_refusal(directory, self.moment());
        }
    }

    pub(super) fn list_full_quotas(&self) -> Vec<String> {
        self.quotas.lock().list(&self.view(), self.moment())
    }

    pub(super) fn check_cluster(&self, theirs: &str) -> Result<()> {
        convert::check_cluster(self.node.cluster(), theirs)
    }

    /// The cluster version in this master's state. It never falls.
    pub(super) fn cluster_version(&self) -> Result<u32> {
        Ok(read::cluster_level(&self.view())?)
    }

    /// Checks that this master leads, and that the cluster has this version. Each proposal checks its own cluster
    /// version, so this is only for calls that do other work first.
    pub(super) async fn require_leader_at_version(&self, version: u32) -> Result<()> {
        self.require_leadership()?;
        self.node.require_level(version).await
    }

    /// On the leader: the newest access settings; fails if the cluster has no keys. Checks again that the caller may
    /// call `method`, because the check when the call arrived may have used slightly older settings.
    pub(super) async fn require_keys(&self, method: Method) -> Result<Arc<AccessSettings>> {
        self.require_leadership()?;
        self.catch_up_with_leader().await?;
        let settings = self.access.settings()?.ok_or_else(|| Error::from(&AccessRefusal::NoKeys {}))?;
        method.check(&current_call().caller, settings.mode())?;
        if settings.is_temporary() {
            return Err(Error::unavailable(
                "the cluster can finish creating its security keys only when all masters and shadow masters answer: start those that are down, or remove them",
            ));
        }
        Ok(settings)
    }

    pub(super) async fn put_access_into_effect(&self) -> Result<()> {
        // Use a separate task: the change may close this call's connection, which would cancel the call.
        let access = self.access.clone();
        tokio::spawn(async move { access.follow_state().await }).await.map_err(Error::internal)?
    }

    /// The group of this master. Fails while a master that has just joined can't tell.
    pub(super) fn group(&self) -> Result<Group> {
        if Group::ROOT.owns(self.node.id().raw()) {
            return Ok(Group::ROOT);
        }
        if let Some(group) = self.group.get() {
            return Ok(*group);
        }
        // A root group's master has a high id if the clocks were once decades ahead. Its first master had the id 1.
        let view = self.view();
        let of_root = read::master(&view, MasterId::from_raw(1))?.map(|_| Group::ROOT);
        let group = own_volume(&view)?.map(|own| own.group).or(of_root);
        let group = group.ok_or_else(|| Error::unavailable("this master is still loading the metadata"))?;
        Ok(*self.group.get_or_init(|| group))
    }

    /// The row of this master's volume; `None` in the root group.
    pub(super) fn own_volume(&self) -> Result<Option<OwnVolume>> {
        if self.group()?.is_root() { Ok(None) } else { Ok(own_volume(&self.view())?) }
    }

    pub(super) fn master_addresses(&self) -> Vec<String> {
        self.node.membership().into_iter().map(|member| member.address).collect()
    }

    pub(super) fn members_reply(&self) -> pb::MastersReply {
        let members = self.node.membership().into_iter().map(|member| pb::MasterMember {
            id: member.id.raw(),
            address: member.address,
            voter: member.voter,
        });
        pb::MastersReply { members: members.collect() }
    }

    pub(super) fn server_statuses(&self) -> Result<Vec<pb::ServerStatus>> {
        self.soft.with(|cluster, view, now| {
            let status = |row: gfs_state::Server| {
                let known = cluster.server(row.server);
                pb::ServerStatus {
                    id: row.server.raw(),
                    address: known.map_or(row.address, |known| known.address.clone()),
                    rack: known.map_or(row.rack, |known| known.rack.clone()),
                    alive: known.is_some_and(|known| known.is_alive(now)),
                    last_heartbeat_ms: known.map_or(u64::MAX, |known| to_millis(now.since(known.last_heard))),
                    chunks: known.map_or(0, |known| known.replicas.len() as u64),
                    total_bytes: known.map_or(0, |known| known.space.total_bytes),
                    free_bytes: known.map_or(0, |known| known.space.free_bytes),
                    used_bytes: known.map_or(0, |known| known.space.used_bytes),
                }
            };
            let listed = read::servers(view)?.into_iter().filter(|row| !row.is_forgotten());
            Ok(listed.map(status).collect())
        })
    }

    /// Milliseconds from now to a date.
    pub(super) fn millis_until(&self, date: UnixMs) -> u64 {
        to_millis(date.since(self.wall()))
    }
}

/// Whether a state of this `age` is within the client's staleness `bound`, even if this master's clock runs a
/// tenth slower than the client's. `FENCE` allows for slow clocks with the same margin.
pub(super) fn is_fresh_enough(age: Duration, bound: Duration) -> bool {
    age.saturating_add(age / 10) <= bound
}
