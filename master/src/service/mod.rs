//! The gRPC services of a master. The handlers parse requests, call the code that does the work, and answer.
//!
//! May use: `access`, `audit`, `cluster`, `leader`, `overview`.

mod admin;
mod admission_queue;
mod audit;
mod call_gate;
mod chunk_tokens;
mod clients;
mod connections;
mod context;
mod delegations;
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
mod sharing;
mod traces;
mod volumes;

use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, TryFutureExt};
use gfs_proto::access::{CheckedRoutes, with_access_check};
use gfs_proto::id::ClusterId;
use gfs_proto::leader::CLUSTER_KEY;
use gfs_proto::monitor::with_monitoring_pages;
use gfs_proto::net::{Listener, WINDOW_BYTES};
use gfs_proto::path::PATH_BYTES_MAX;
use gfs_proto::process::ProcessService;
use gfs_proto::size::MESSAGE_BYTES_MAX;
use gfs_proto::time::to_millis;

use gfs_proto::trace::SpanStore;
use gfs_proto::{Environment, Error, Result, pb};
use gfs_raft::Node;
use gfs_state::Applied;
use gfs_state::metadata::extended_attributes::{EXTENDED_BYTES_MAX, EXTENDED_NAME_MAX};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;
use tonic::service::interceptor::InterceptedService;
use tonic::{Request, Response, Status};

use admin::{AdminService, access::AccessService, diagnosis::DiagnosisService, overview::OverviewService};
use call_gate::CallGate;
use chunk_tokens::ChunkAccess;
use clients::{FileService, master::MasterService};
use context::Context;
use delegations::DelegationService;
use events::EventService;
use locks::LockService;
use members::{heartbeats::RegistryService, peer::PeerService};
use monitor::Monitor;
use overflow::{Incoming, Overflow};
use sharing::SharingService;
use traces::TraceService;
use volumes::{VolumeService, updates::VolumeUpdater};

use crate::access::Access;
use crate::leader::{ClientRequest, Leader};
use crate::overview::Meters;

/// Largest request of a client: two paths with some numbers, or an extended attribute of 64 KiB with its name.
const REQUEST_BYTES_MAX: usize = 80 * 1024;
const _: () = assert!(REQUEST_BYTES_MAX > EXTENDED_BYTES_MAX + EXTENDED_NAME_MAX + 2 * PATH_BYTES_MAX);
/// Largest request of an operator about servers or masters: tonic's default.
const ADMIN_REQUEST_BYTES_MAX: usize = 4 << 20;
/// Maximum number of concurrent HTTP/2 streams on one connection.
const STREAMS_MAX: u32 = 4096;
/// How long open calls may continue after the master was told to stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);
/// How often a follower asks for the leader's read index, which shows whether the follower's state is current.
const REFRESH_PERIOD: Duration = Duration::from_millis(200);
/// How often a master checks its state for changed access settings.
const ACCESS_PERIOD: Duration = Duration::from_millis(100);

type Answer<T> = Result<Response<T>, Status>;

/// The answer to a command that was carried out.
pub(crate) struct CommittedCommand {
    /// Index of the log entry that decided the command.
    rev: u64,
    applied: Applied,
}

/// Builds the parts that answer calls, and routes each call to its part. A part reaches only those that it is given here.
pub(crate) struct Service {
    context: Arc<Context>,
    gate: Arc<CallGate>,
    access: Arc<AccessService>,
    admin: Arc<AdminService>,
    delegations: Arc<DelegationService>,
    diagnosis: Arc<DiagnosisService>,
    events: Arc<EventService>,
    files: Arc<FileService>,
    locks: Arc<LockService>,
    master: Arc<MasterService>,
    monitor: Arc<Monitor>,
    overview: Arc<OverviewService>,
    peer: Arc<PeerService>,
    registry: Arc<RegistryService>,
    sharing: Arc<SharingService>,
    traces: Arc<TraceService>,
    updater: Arc<VolumeUpdater>,
    volumes: Arc<VolumeService>,
}

impl Service {
    pub(crate) fn new(
        node: Node,
        leader: Arc<Leader>,
        access: Arc<Access>,
        environment: Environment,
    ) -> Self {
        /// Makes a part, and gives it shared handles.
        macro_rules! part {
            ($part:ident($($used:ident),*)) => { Arc::new($part::new($($used.clone()),*)) };
        }
        let span_store = SpanStore::new(&environment);
        let hashing = Arc::new(Semaphore::new(1));
        let meters = Arc::new(Meters::default());
        let context = Arc::new(Context::new(node, leader, access, environment));
        let chunks = part!(ChunkAccess(context));
        let updater = part!(VolumeUpdater(context));
        let locks = part!(LockService(context));
        let traces = part!(TraceService(context, span_store));
        let admin = part!(AdminService(context, chunks, hashing));
        let files = part!(FileService(context, chunks));
        let sharing = part!(SharingService(context, chunks, updater));
        let overview = part!(OverviewService(context, admin, locks, traces, updater, meters));
        let events = part!(EventService(context));
        let monitor = part!(Monitor(context, overview, events));
        Self {
            gate: part!(CallGate(context, span_store)),
            access: part!(AccessService(context, updater)),
            delegations: part!(DelegationService(context)),
            diagnosis: part!(DiagnosisService(context, monitor)),
            master: part!(MasterService(context, admin, chunks, files, sharing, traces)),
            peer: part!(PeerService(context, hashing)),
            registry: part!(RegistryService(context, chunks, locks, updater, meters)),
            volumes: part!(VolumeService(context, updater, overview)),
            context,
            admin,
            events,
            files,
            locks,
            monitor,
            overview,
            sharing,
            traces,
            updater,
        }
    }

    /// Does the background work of the parts until `stop`.
    pub(crate) async fn run(&self, stop: CancellationToken) {
        let task = |name, purpose| self.context.node.tasks().task(name, purpose, &stop);
        tokio::join!(
            task("refresh", "checks that this master's state is current")
                .every(REFRESH_PERIOD, || self.context.refresh_state()),
            self.overview.keep_overview(stop.clone()),
            self.updater.keep_volumes_updated(stop.clone()),
            task("access", "applies changed access settings")
                .every(ACCESS_PERIOD, || self.access.tick_access()),
        );
    }

    fn routes(&self) -> CheckedRoutes {
        /// The server of a part, with its largest request and its largest reply.
        macro_rules! server {
            ($module:ident::$server:ident, $part:ident, $request:expr, $reply:expr) => {
                pb::$module::$server::from_arc(self.$part.clone())
                    .max_decoding_message_size($request)
                    .max_encoding_message_size($reply)
            };
        }
        // The router clones this closure for each call, so it holds no part.
        let cluster = self.context.node.cluster();
        let check = move |request| check_request_cluster(cluster, request);
        /// Like `server`, for callers that name the cluster in a header.
        macro_rules! checked {
            ($($server:tt)*) => { InterceptedService::new(server!($($server)*), check) };
        }
        let (small, large, any) = (REQUEST_BYTES_MAX, MESSAGE_BYTES_MAX, usize::MAX);
        let routes = Routes::new(checked!(master_server::MasterServer, master, small, large))
            .add_service(checked!(files_server::FilesServer, files, small, large))
            .add_service(checked!(versions_server::VersionsServer, files, small, large))
            .add_service(checked!(drafts_server::DraftsServer, files, small, any))
            .add_service(checked!(diagnosis_server::DiagnosisServer, diagnosis, small, any))
            .add_service(ProcessService::for_server(self.monitor.clone()))
            .add_service(checked!(claims_server::ClaimsServer, delegations, small, any))
            .add_service(checked!(locks_server::LocksServer, locks, small, any))
            .add_service(checked!(events_server::EventsServer, events, small, any))
            .add_service(checked!(checks_server::ChecksServer, admin, small, any))
            .add_service(checked!(servers_server::ServersServer, admin, ADMIN_REQUEST_BYTES_MAX, large))
            .add_service(checked!(access_server::AccessServer, access, small, any))
            .add_service(checked!(masters_server::MastersServer, admin, ADMIN_REQUEST_BYTES_MAX, large))
            .add_service(checked!(trails_server::TrailsServer, traces, small, any))
            .add_service(checked!(insight_server::InsightServer, overview, small, any))
            .add_service(checked!(sharing_server::SharingServer, sharing, small, any))
            .add_service(checked!(volumes_server::VolumesServer, volumes, large, any))
            .add_service(server!(registry_server::RegistryServer, registry, large, large))
            .add_service(server!(peer_server::PeerServer, peer, small, any))
            .add_service(self.context.node.raft_service());
        let routes =
            with_monitoring_pages(routes, self.context.environment.clock.clone(), self.monitor.clone());
        with_access_check(routes, self.gate.clone())
    }

    /// Serves at most `connections_max` connections until `stop` is cancelled. Then gives open calls some time to
    /// finish.
    pub(crate) async fn serve(
        &self,
        listener: Box<dyn Listener>,
        connections_max: usize,
        stop: CancellationToken,
    ) -> Result<()> {
        let services = self.routes();
        let (sender, overflowing) = tokio::sync::mpsc::channel(connections_max.max(1));
        let connections = connections::accept_connections(
            listener,
            self.context.access.gate.clone(),
            connections_max,
            connections::SILENCE_MAX,
            self.registry.clone().heartbeat_link_server(services.clone()),
            Overflow { from: self.context.node.scale().second_runtime_above + 1, connections: sender },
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

fn parse_request(request: Option<pb::RequestId>) -> Result<ClientRequest> {
    let parse =
        |request: pb::RequestId| ClientRequest { id: request.into(), first_unacked: request.first_unacked };
    let request = request.map(parse).filter(|request| request.id.client.raw() != 0);
    request.ok_or_else(|| Error::bad_argument("a request to change metadata needs a session and request id"))
}

#[cfg(test)]
mod tests;
