//! The gRPC services of a master. The handlers parse requests, call the code that does the work, and answer.
//!
//! May use: `access`, `audit`, `cluster`, `leader`, `overview`.

mod admin;
mod admission_queue;
mod audit;
mod clients;
mod connections;
mod events;
mod front_page;
#[cfg(any(test, fuzzing))]
pub(crate) mod fuzz;
mod load_shedding;
mod locks;
mod members;
mod messages;
mod monitor;
mod overflow;
mod queued_close;
mod restoring;
mod sharing;
mod traces;
mod volumes;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use futures::future::{BoxFuture, TryFutureExt};
use gfs_proto::access::{CheckedRoutes, Gate, with_access_check};
use gfs_proto::id::{ClusterId, LogIndex, RequestId};
use gfs_proto::leader::{CLUSTER_KEY, REQUEST_TIMEOUT};
use gfs_proto::monitor::with_monitoring_pages;
use gfs_proto::net::{Listener, WINDOW_BYTES};
use gfs_proto::path::PATH_BYTES_MAX;
use gfs_proto::pb::access_server::AccessServer;
use gfs_proto::pb::checks_server::ChecksServer;
use gfs_proto::pb::claims_server::ClaimsServer;
use gfs_proto::pb::diagnosis_server::DiagnosisServer;
use gfs_proto::pb::drafts_server::DraftsServer;
use gfs_proto::pb::events_server::EventsServer;
use gfs_proto::pb::files_server::FilesServer;
use gfs_proto::pb::insight_server::InsightServer;
use gfs_proto::pb::locks_server::LocksServer;
use gfs_proto::pb::master_server::MasterServer;
use gfs_proto::pb::masters_server::MastersServer;
use gfs_proto::pb::peer_server::PeerServer;
use gfs_proto::pb::registry_server::RegistryServer;
use gfs_proto::pb::servers_server::ServersServer;
use gfs_proto::pb::sharing_server::SharingServer;
use gfs_proto::pb::trails_server::TrailsServer;
use gfs_proto::pb::versions_server::VersionsServer;
use gfs_proto::pb::volumes_server::VolumesServer;
use gfs_proto::process::ProcessService;
use gfs_proto::size::MESSAGE_BYTES_MAX;
use gfs_proto::time::Moment;
use gfs_proto::trace::{self, Place, SpanStore};
use gfs_proto::{Environment, Error, Result, pb};
use gfs_raft::{Node, ReadView};
use gfs_state::lookup::read;
use gfs_state::metadata::extended_attributes::{EXTENDED_BYTES_MAX, EXTENDED_NAME_MAX};
use gfs_state::{Applied, Command, Proposal, Rejected};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;
use tonic::service::interceptor::InterceptedService;
use tonic::{Request, Response, Status};

use clients::caller::SearchedDirectories;
use clients::delegations::DelegationHolders;
use load_shedding::LoadShedder;
use locks::queues::LockQueues;
use messages::refusal::Refusal;
use overflow::{Incoming, Overflow};

use crate::access::Access;
use crate::leader::{Leader, LeaderParts, SoftState, busy_error, explain_if_frozen};
use crate::overview::OverviewState;

/// Maximum number of client calls that are being answered at one time.
const CALLS_MAX: usize = 8192;
/// So many calls of clients take a few milliseconds, for which Raft and heartbeats can wait.
const CALLS_PER_PASS: usize = 64;
/// Largest request of a client: two paths with some numbers, or an extended attribute of 64 KiB with its name.
const REQUEST_BYTES_MAX: usize = 80 * 1024;
const _: () = assert!(REQUEST_BYTES_MAX > EXTENDED_BYTES_MAX + EXTENDED_NAME_MAX + 2 * PATH_BYTES_MAX);
/// Maximum number of concurrent HTTP/2 streams on one connection.
const STREAMS_MAX: u32 = 4096;
/// Maximum number of delegated directories that one call takes back from other clients. Then the caller must retry.
const RECALLS_MAX: usize = 4;
/// How long a lookup waits until this master has applied the log up to the index that the client has seen.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);
const _: () = assert!(CATCH_UP_TIMEOUT.as_millis() < REQUEST_TIMEOUT.as_millis());
/// How long open calls may continue after the master was told to stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);

type Answer<T> = Result<Response<T>, Status>;

/// The answer to a command that was carried out.
pub(crate) struct CommittedCommand {
    /// Index of the log entry that decided the command.
    rev: u64,
    applied: Applied,
}

/// The handlers of every service. Clones share their state.
#[derive(Clone)]
pub(crate) struct Service {
    node: Node,
    access: Arc<Access>,
    leader: Arc<Leader>,
    soft: Arc<SoftState>,
    parts: Arc<LeaderParts>,
    environment: Environment,
    /// Bounds the calls in flight; further calls are refused at once.
    calls: Arc<Semaphore>,
    new_calls: Arc<LoadShedder>,
    /// Lets only one call at a time read the whole state.
    hashing: Arc<Semaphore>,
    last_issuer: Arc<clients::chunk_tokens::LastIssuer>,
    /// The last moment at which this master's state was known to be the newest.
    fresh_at: Arc<Mutex<Option<Moment>>>,
    delegation_holders: Arc<DelegationHolders>,
    lock_queues: Arc<LockQueues>,
    watchers: Arc<events::watchers::Watchers>,
    /// Set once the state is known not to be in the midst of a restore.
    is_restored: Arc<AtomicBool>,
    report_admission: Arc<members::report_admission::ReportAdmission>,
    searched: Arc<SearchedDirectories>,
    span_store: Arc<SpanStore>,
    told: Arc<Mutex<traces::Told>>,
    overview: Arc<OverviewState>,
    volumes: Arc<volumes::VolumeMemory>,
}

impl Service {
    /// The handlers of a master that has no credentials.
    pub(crate) fn new(node: Node, leader: Arc<Leader>, environment: Environment) -> Self {
        Self {
            access: Access::new(
                node.clone(),
                environment.clone(),
                environment.net.clone(),
                Gate::in_memory(&environment),
                Default::default(),
            ),
            node,
            soft: leader.soft.clone(),
            parts: leader.parts.clone(),
            leader,
            span_store: SpanStore::new(&environment),
            told: Arc::default(),
            environment,
            calls: Arc::new(Semaphore::new(CALLS_MAX)),
            new_calls: LoadShedder::new(CALLS_PER_PASS),
            hashing: Arc::new(Semaphore::new(1)),
            last_issuer: Arc::default(),
            fresh_at: Arc::default(),
            delegation_holders: Arc::default(),
            lock_queues: Arc::default(),
            watchers: Arc::default(),
            is_restored: Arc::default(),
            report_admission: Arc::default(),
            searched: Arc::default(),
            overview: Arc::default(),
            volumes: Arc::default(),
        }
    }

    pub(crate) fn with_access(self, access: Arc<Access>) -> Self {
        Self { access, ..self }
    }

    /// Serves at most `connections_max` connections until `stop` is cancelled. Then gives open calls some time to
    /// finish.
    pub(crate) async fn serve(
        &self,
        listener: Box<dyn Listener>,
        connections_max: usize,
        stop: CancellationToken,
    ) -> Result<()> {
        let master = MasterServer::new(self.clone())
            .max_decoding_message_size(REQUEST_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX);
        let files = FilesServer::new(self.clone())
            .max_decoding_message_size(REQUEST_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX);
        let versions = VersionsServer::new(self.clone())
            .max_decoding_message_size(REQUEST_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX);
        let drafts = DraftsServer::new(self.clone()).max_decoding_message_size(REQUEST_BYTES_MAX);
        let diagnosis = DiagnosisServer::new(self.clone()).max_decoding_message_size(REQUEST_BYTES_MAX);
        let delegations = ClaimsServer::new(self.clone()).max_decoding_message_size(REQUEST_BYTES_MAX);
        let locks = LocksServer::new(self.clone()).max_decoding_message_size(REQUEST_BYTES_MAX);
        let events = EventsServer::new(self.clone()).max_decoding_message_size(REQUEST_BYTES_MAX);
        let servers = ServersServer::new(self.clone()).max_encoding_message_size(MESSAGE_BYTES_MAX);
        let masters = MastersServer::new(self.clone()).max_encoding_message_size(MESSAGE_BYTES_MAX);
        let access = AccessServer::new(self.clone()).max_decoding_message_size(REQUEST_BYTES_MAX);
        let trails = TrailsServer::new(self.clone()).max_decoding_message_size(REQUEST_BYTES_MAX);
        let insight = InsightServer::new(self.clone()).max_decoding_message_size(REQUEST_BYTES_MAX);
        let checks = ChecksServer::new(self.clone()).max_decoding_message_size(REQUEST_BYTES_MAX);
        let sharing = SharingServer::new(self.clone()).max_decoding_message_size(REQUEST_BYTES_MAX);
        let volumes = VolumesServer::new(self.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX);
        // The router clones this closure for each call, so it holds no `Service`.
        let cluster = self.node.cluster();
        let check = move |request| check_request_cluster(cluster, request);
        let services = Routes::new(InterceptedService::new(master, check))
            .add_service(InterceptedService::new(files, check))
            .add_service(InterceptedService::new(versions, check))
            .add_service(InterceptedService::new(drafts, check))
            .add_service(InterceptedService::new(diagnosis, check))
            .add_service(ProcessService::for_server(Arc::new(self.clone())))
            .add_service(InterceptedService::new(delegations, check))
            .add_service(InterceptedService::new(locks, check))
            .add_service(InterceptedService::new(events, check))
            .add_service(InterceptedService::new(checks, check))
            .add_service(InterceptedService::new(servers, check))
            .add_service(InterceptedService::new(access, check))
            .add_service(InterceptedService::new(masters, check))
            .add_service(InterceptedService::new(trails, check))
            .add_service(InterceptedService::new(insight, check))
            .add_service(InterceptedService::new(sharing, check))
            .add_service(InterceptedService::new(volumes, check))
            .add_service(
                RegistryServer::new(self.clone())
                    .max_decoding_message_size(MESSAGE_BYTES_MAX)
                    .max_encoding_message_size(MESSAGE_BYTES_MAX),
            )
            .add_service(PeerServer::new(self.clone()).max_decoding_message_size(REQUEST_BYTES_MAX))
            .add_service(self.node.raft_service());
        let services =
            with_monitoring_pages(services, self.environment.clock.clone(), Arc::new(self.clone()));
        let services = with_access_check(services, Arc::new(self.clone()));
        let (sender, overflowing) = tokio::sync::mpsc::channel(connections_max.max(1));
        let connections = connections::accept_connections(
            listener,
            self.access.gate.clone(),
            connections_max,
            connections::SILENCE_MAX,
            self.heartbeat_link_server(services.clone()),
            Overflow { from: self.node.scale().second_runtime_above + 1, connections: sender },
        );
        let serving = futures::future::try_join(
            serve_grpc(services.clone(), Box::pin(connections), &stop),
            overflow::serve(overflowing, |connections| serve_grpc(services, connections, &stop)),
        );
        tokio::select! {
            served = serving => served.map(drop),
            () = async { stop.cancelled().await; tokio::time::sleep(STOP_TIMEOUT).await; } => Ok(()),
        }
    }

    /// Applies everything that the leader has committed, and notes the time. Lookups that allow an old state
    /// compute its age from this time.
    pub(crate) async fn catch_up_with_leader(&self) -> Result<()> {
        let asked = self.environment.clock.moment();
        self.node.read_index().await?;
        *self.fresh_at.lock() = Some(asked);
        Ok(())
    }

    /// Like [`Self::catch_up_with_leader`], for the regular refresh: it relies on the leader's heartbeats.
    pub(crate) async fn refresh_state(&self) -> Result<()> {
        if self.fresh_at.lock().is_none() {
            return self.catch_up_with_leader().await;
        }
        let asked = self.environment.clock.moment();
        let age = self.node.catch_up_routinely().await?;
        let mut fresh_at = self.fresh_at.lock();
        *fresh_at = fresh_at.max(Some(asked.minus(age)));
        Ok(())
    }

    fn acquire_call_permit(&self) -> Result<SemaphorePermit<'_>> {
        self.calls.try_acquire().map_err(|_| busy_error("the master", "too many calls are under way"))
    }

    async fn propose_mutation(
        &self,
        request: Option<pb::RequestId>,
        command: Command,
    ) -> Result<CommittedCommand, Refusal> {
        let _permit = self.acquire_call_permit()?;
        let first_unacked = request.map_or(0, |request| request.first_unacked);
        self.propose(Some(parse_request_id(request)?), first_unacked, command).await
    }

    /// Proposes a command. If it would add a name to a directory that is delegated to another client, first asks that
    /// client to give the directory back. If it would make a file immutable, first revokes the file's leases.
    async fn propose(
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
                    self.recall_delegation(directory, client).await?;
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
    async fn propose_once(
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

    /// Reads from a state that is as fresh as the client wants, with the caller's rights. Returns the result and the
    /// state's log index. Without `freshness` it reads the newest state, and relies on no clock for that.
    async fn read_state<T>(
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
    fn read_present_state<T>(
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
    async fn wait_until_fresh(&self, freshness: pb::Freshness) -> Result<()> {
        let bound = Duration::from_millis(freshness.max_staleness_ms);
        let now = self.environment.clock.moment();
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
            Ok(Err(_)) | Err(_) => Err(Error::TooOld { applied: self.node.view().applied() }),
        }
    }

    fn check_cluster(&self, theirs: &str) -> Result<()> {
        messages::convert::check_cluster(self.node.cluster(), theirs)
    }

    /// The cluster version in this master's state. It never falls.
    fn cluster_version(&self) -> Result<u32> {
        Ok(read::cluster_level(&self.node.view())?)
    }

    /// Checks that this master leads, and that the cluster has this version. Each proposal checks its own cluster
    /// version, so this is only for calls that do other work first.
    async fn require_leader_at_version(&self, version: u32) -> Result<()> {
        self.leader.require_leadership()?;
        self.node.require_level(version).await
    }

    fn master_addresses(&self) -> Vec<String> {
        self.node.membership().into_iter().map(|member| member.address).collect()
    }
}

fn serve_grpc(
    services: CheckedRoutes,
    connections: Incoming,
    stop: &CancellationToken,
) -> BoxFuture<'static, Result<()>> {
    let serving = tonic::transport::Server::builder()
        .max_concurrent_streams(STREAMS_MAX)
        .initial_stream_window_size(WINDOW_BYTES)
        .initial_connection_window_size(2 * WINDOW_BYTES)
        .http2_keepalive_interval(Some(Duration::from_secs(10)))
        .accept_http1(true)
        .serve_with_incoming_shutdown(services, connections, stop.clone().cancelled_owned());
    Box::pin(serving.map_err(Error::unavailable))
}

/// Refuses calls that clients meant for another cluster, which may have used this address before. The session and
/// the paths in such a call would mean something else here.
fn check_request_cluster(ours: ClusterId, request: Request<()>) -> Result<Request<()>, Status> {
    let meant = request.metadata().get(CLUSTER_KEY).and_then(|value| value.to_str().ok());
    messages::convert::check_cluster(ours, meant.unwrap_or_default())?;
    Ok(request)
}

fn parse_request_id(request: Option<pb::RequestId>) -> Result<RequestId> {
    let request = request.map(RequestId::from).filter(|request| request.client.raw() != 0);
    request.ok_or_else(|| Error::bad_argument("a call that changes something needs a session's request id"))
}

fn to_millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// Whether a state of this `age` is within the client's staleness `bound`, even if this master's clock runs a
/// tenth slower than the client's. `FENCE` allows for slow clocks with the same margin.
fn is_fresh_enough(age: Duration, bound: Duration) -> bool {
    age.saturating_add(age / 10) <= bound
}

#[cfg(test)]
mod tests;
