//! The service `Claims` lets one client at a time add files to a directory, and tell the masters of them later
//! (docs/develop/protocol.md, Directory delegations).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use gfs_proto::id::{ClientId, EntryId, RequestId};
use gfs_proto::leader::REQUEST_TIMEOUT;
use gfs_proto::path::FilePath;
use gfs_proto::time::{Moment, VALIDITY};
use gfs_proto::{Error, Result, pb};
use gfs_state::lookup::read;
use gfs_state::namespace::small_files::replication_at;
use gfs_state::schema::address::Address;
use gfs_state::{Applied, Command, Rejected};
use parking_lot::Mutex;
use tokio::sync::watch;
use tonic::{Request, Response};

use crate::cluster::FENCE;
use crate::leader::ClientRequest;
use crate::service::context::Context;
use crate::service::messages::refusal::Refusal;
use crate::service::{Answer, parse_request};

/// How long a call to `Watch` waits for another client that wants a directory.
const WATCH: Duration = Duration::from_secs(1);
const _: () = assert!(WATCH.as_millis() < REQUEST_TIMEOUT.as_millis());
/// A client has certainly stopped using its delegations after this time without an answer to `Watch`. It trusts an
/// answer for as long as a chunkserver trusts a validation, so the same margin for slow clocks applies.
const SILENCE: Duration = FENCE;
// A client gets the next answer while it still trusts the last one.
const _: () = assert!(2 * WATCH.as_millis() < VALIDITY.as_millis());
/// How long a call waits for a live client to give a directory back. After that, the caller has to try again.
const TIMEOUT: Duration = Duration::from_millis(1500);
const _: () = assert!(TIMEOUT.as_millis() < REQUEST_TIMEOUT.as_millis());
/// Silent clients are forgotten only if more clients than this are tracked.
const CLIENTS: usize = 1000;

/// The clients that hold directory delegations, as far as this leader knows.
#[derive(Debug, Default)]
pub(crate) struct DelegationHolders {
    state: Mutex<HolderState>,
    /// Notified when a client is asked to give a directory back.
    recall_started: watch::Sender<()>,
}

#[derive(Debug, Default)]
struct HolderState {
    /// Directories to give back, each with the number of callers that wait for it.
    wanted: BTreeMap<(ClientId, EntryId), usize>,
    /// The part of `wanted` that the leader has decided to end, because the client was silent.
    ending: BTreeSet<(ClientId, EntryId)>,
    /// When each client was last told that its delegations are valid.
    renewed: BTreeMap<ClientId, Moment>,
    /// Twice the number of clients that the last pruning kept, so that renewals take constant time on average.
    prune_above: usize,
}

impl DelegationHolders {
    /// Call this before telling a client that its delegations are valid. Returns the directories that the client must
    /// give back. From now on, the leader ends none of its delegations by force until the client has been silent for
    /// [`SILENCE`].
    fn renew_delegations(&self, client: ClientId, now: Moment) -> Vec<EntryId> {
        let mut state = self.state.lock();
        if state.renewed.len() > CLIENTS.max(state.prune_above) {
            state.renewed.retain(|_, renewed| now.since(*renewed) < SILENCE);
            state.prune_above = 2 * state.renewed.len();
        }
        state.renewed.insert(client, now);
        state.recalled_directories(client).collect()
    }
    fn is_ending(&self, client: ClientId, directory: EntryId) -> bool {
        self.state.lock().ending.contains(&(client, directory))
    }
    /// Waits until a caller wants one of `client`'s directories. Ignores those that it is already `returning`.
    async fn wait_for_recall(&self, client: ClientId, returning: &[EntryId]) {
        let mut recall_started = self.recall_started.subscribe();
        let is_new = |directory: EntryId| !returning.contains(&directory);
        while !self.state.lock().recalled_directories(client).any(is_new) {
            if recall_started.changed().await.is_err() {
                return;
            }
        }
    }
    fn start_recall(&self, client: ClientId, directory: EntryId) -> RecallGuard<'_> {
        *self.state.lock().wanted.entry((client, directory)).or_default() += 1;
        self.recall_started.send_replace(());
        RecallGuard { delegation_holders: self, delegation: (client, directory) }
    }
}

impl HolderState {
    fn recalled_directories(&self, client: ClientId) -> impl Iterator<Item = EntryId> {
        let range = (client, EntryId::from_raw(0))..=(client, EntryId::from_raw(u64::MAX));
        self.wanted.range(range).map(|((_, directory), _)| *directory)
    }
}

/// Asks a client to give a directory back, until this value is dropped.
struct RecallGuard<'a> {
    delegation_holders: &'a DelegationHolders,
    delegation: (ClientId, EntryId),
}

impl RecallGuard<'_> {
    /// Returns true if the delegation has expired. Silence counts from `reign_started` at the earliest, because the previous
    /// leader may have renewed the delegation until then.
    fn mark_ending_if_silent(&self, reign_started: Moment, now: Moment) -> bool {
        let mut state = self.delegation_holders.state.lock();
        let renewed = state.renewed.get(&self.delegation.0);
        let renewed = renewed.map_or(reign_started, |renewed| reign_started.max(*renewed));
        let is_silent = now.since(renewed) >= SILENCE;
        if is_silent {
            state.ending.insert(self.delegation);
        }
        is_silent
    }
}

impl Drop for RecallGuard<'_> {
    fn drop(&mut self) {
        let mut state = self.delegation_holders.state.lock();
        if let Some(count) = state.wanted.get_mut(&self.delegation) {
            *count -= 1;
            if *count == 0 {
                state.wanted.remove(&self.delegation);
                state.ending.remove(&self.delegation);
            }
        }
    }
}

/// The service `Claims`. The context has the holders, because any proposal may have to recall a delegation.
pub(crate) struct DelegationService {
    context: Arc<Context>,
}

impl DelegationService {
    pub(super) fn new(context: Arc<Context>) -> Self {
        Self { context }
    }
}

#[gfs_proto::boxed]
impl pb::claims_server::Claims for DelegationService {
    async fn claim(&self, request: Request<pb::ClaimRequest>) -> Answer<pb::ClaimReply> {
        let request = request.into_inner();
        self.context.require_leadership()?;
        let _permit = self.context.acquire_call_permit()?;
        let ClientRequest { id, first_unacked } = parse_request(request.request)?;
        let directory = EntryId::from_raw(request.directory);
        let asked = AskedDelegation { directory, client: id.client, ids: request.ids };
        self.context.note_command(&asked.command());
        Ok(Response::new(asked.grant(&self.context, Some(id), first_unacked).await?))
    }

    async fn unclaim(&self, request: Request<pb::UnclaimRequest>) -> Answer<pb::RevReply> {
        let request = request.into_inner();
        let client = parse_request(request.request)?.id.client;
        let directories = request.directories.into_iter().map(EntryId::from_raw).collect();
        let command = Command::Unclaim { client, directories };
        let rev = self.context.propose_mutation(request.request, command).await?.rev;
        Ok(Response::new(pb::RevReply { rev }))
    }

    async fn watch(&self, request: Request<pb::WatchRequest>) -> Answer<pb::WatchReply> {
        let request = request.into_inner();
        self.context.require_leadership()?;
        let client = ClientId::from_raw(request.client);
        self.context.check_session_is_callers(client).await?;
        let returning: Vec<EntryId> = request.returning.into_iter().map(EntryId::from_raw).collect();
        // A timeout is no error: the answer is then empty.
        let waited =
            tokio::time::timeout(WATCH, self.context.delegation_holders.wait_for_recall(client, &returning))
                .await;
        tracing::trace!(%client, is_wanted = waited.is_ok(), "a client asks for its delegations");
        // A leader that was replaced must not keep delegations valid: the next one may have ended them.
        self.context.node.leader_read_index().await?;
        // The end of a session also ends its delegations. So don't renew delegations that could outlast the session.
        let session = read::session(&self.context.view(), client).map_err(Error::from)?;
        if Duration::from_millis(self.context.millis_until(session.expires_at)) < SILENCE {
            return Err(Error::SessionExpired { client }.into());
        }
        let wanted = self.context.delegation_holders.renew_delegations(client, self.context.moment());
        Ok(Response::new(pb::WatchReply { wanted: wanted.into_iter().map(EntryId::raw).collect() }))
    }
}

/// A session's wish for the delegation of a directory, and for this many ids.
pub(super) struct AskedDelegation {
    pub(super) directory: EntryId,
    pub(super) client: ClientId,
    pub(super) ids: u32,
}

impl AskedDelegation {
    fn command(&self) -> Command {
        Command::Claim { directory: self.directory, client: self.client, ids: self.ids }
    }

    pub(super) async fn grant(
        self,
        context: &Context,
        request: Option<RequestId>,
        first_unacked: u64,
    ) -> Result<pb::ClaimReply, Refusal> {
        let Self { directory, client, .. } = self;
        // If another client has the delegation, don't end it: the two would keep taking the directory from each other.
        match context.propose_once(request, first_unacked, self.command()).await? {
            (rev, Ok(Applied::Claimed { first, is_empty })) => {
                context.delegation_holders.renew_delegations(client, context.moment());
                // A concurrent recall may have found the client silent before this renewal. Check `ending` before the
                // state, because the recall clears its entry there once its `Unclaim` is applied.
                let granted = !context.delegation_holders.is_ending(client, directory)
                    && read::claiming_session(&context.view(), directory).map_err(Error::from)?
                        == Some(client);
                let any_file =
                    FilePath::parse("/file").map(|path| Address { base: directory, path, follow: false });
                let replication = any_file.ok().and_then(|at| replication_at(&context.view(), &at, 0).ok());
                let (first, replication) = (first.raw(), replication.unwrap_or(0));
                Ok(pb::ClaimReply { granted, first, is_empty, rev: rev.raw(), replication })
            }
            (rev, Err(Rejected::Claimed { .. })) => {
                Ok(pb::ClaimReply { rev: rev.raw(), ..Default::default() })
            }
            (rev, Err(rejected)) => Err(Refusal::at_rev(rejected, rev)),
            (_, Ok(other)) => Err(crate::service::messages::convert::unexpected_answer_error(&other).into()),
        }
    }
}

/// Waits until a client has given a directory back. Ends the delegation if the client is silent.
pub(super) async fn recall_delegation(context: &Context, directory: EntryId, client: ClientId) -> Result<()> {
    let reign = context.require_leadership()?;
    let recall = context.delegation_holders.start_recall(client, directory);
    let began = context.moment();
    let mut applied = context.node.watch_applied_index();
    loop {
        if read::claiming_session(&context.view(), directory)? != Some(client) {
            return Ok(());
        }
        let now = context.moment();
        if recall.mark_ending_if_silent(reign.started, now) {
            break;
        }
        if now.since(began) >= TIMEOUT {
            return Err(Rejected::Claimed { directory, client }.into());
        }
        let change = tokio::time::timeout(Duration::from_millis(100), applied.changed()).await;
        if matches!(change, Ok(Err(_))) {
            return Err(Error::unavailable("this master is stopping"));
        }
    }
    tracing::info!(%client, %directory, "ended the delegation of a silent client");
    let command = Command::Unclaim { client, directories: vec![directory] };
    context.propose_once(None, 0, command).await?.1?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_with_slow_clocks_are_waited_for() {
        assert!(SILENCE >= VALIDITY + VALIDITY / 10);
    }

    fn at(millis: u64) -> Moment {
        Moment::from_start(Duration::from_millis(millis))
    }

    #[test]
    fn delegations_can_be_used_until_the_client_is_silent() {
        let (delegation_holders, client) = (DelegationHolders::default(), ClientId::from_raw(7));
        let is_ended_at = |millis| {
            let recall = delegation_holders.start_recall(client, EntryId::ROOT);
            let is_silent = recall.mark_ending_if_silent(at(1000), at(millis));
            assert_eq!(delegation_holders.is_ending(client, EntryId::ROOT), is_silent);
            is_silent
        };
        assert!(!is_ended_at(4299), "the last leader may have told the client");
        assert!(is_ended_at(4300));
        delegation_holders.renew_delegations(client, at(5000));
        assert!(!is_ended_at(8299));
        assert!(is_ended_at(8300));
    }

    #[tokio::test(start_paused = true)]
    async fn clients_are_asked_for_directories_that_others_wait_for() {
        let (delegation_holders, client) = (DelegationHolders::default(), ClientId::from_raw(7));
        let directory = EntryId::from_raw(3);
        let first = delegation_holders.start_recall(client, directory);
        let second = delegation_holders.start_recall(client, directory);
        delegation_holders.wait_for_recall(client, &[]).await;
        assert_eq!(delegation_holders.renew_delegations(client, at(0)), [directory]);
        assert_eq!(delegation_holders.renew_delegations(ClientId::from_raw(8), at(0)), []);
        let waits =
            tokio::time::timeout(WATCH, delegation_holders.wait_for_recall(client, &[directory])).await;
        assert!(waits.is_err(), "the client knows already");
        drop(first);
        assert_eq!(delegation_holders.renew_delegations(client, at(0)), [directory]);
        drop(second);
        assert_eq!(delegation_holders.renew_delegations(client, at(0)), []);
    }

    #[test]
    fn silent_clients_are_pruned_when_the_count_has_doubled() {
        let holders = DelegationHolders::default();
        for (clients, millis, tracked) in
            [(0..1500, 0, 1500), (1500..2000, 9000, 2000), (2000..2100, 9000, 600)]
        {
            for client in clients {
                holders.renew_delegations(ClientId::from_raw(client), at(millis));
            }
            assert_eq!(holders.state.lock().renewed.len(), tracked);
        }
    }
}
