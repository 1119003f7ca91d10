//! The chunkserver: chunk store, replicas, data plane.
//!
//! ```text
//! data/: framed TCP ────────┐                                 ┌─ replica/  PURE: is it allowed?
//! gRPC orders ──────────────┴─► requests/ ─► state/chunk.rs ──┤
//!                                          one lock per chunk └─ store/    LOCAL: does it on disk
//! masters/: heartbeats; their answers ─► the fence
//! ```
//!
//! With volumes, each group of masters has its own chunks, heartbeats and fence: `state/groups.rs`.

pub mod codec;
mod config;
mod data;
mod detach;
mod disk_calls;
mod disk_tasks;
pub mod emulation;
#[cfg(any(test, fuzzing))]
pub mod fuzz;
mod masters;
mod monitor;
mod reopen;
mod replica;
mod requests;
mod state;
pub mod store;

#[cfg(test)]
mod tests;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{join, join_all};
use gfs_proto::access::{Gate, with_access_check};
use gfs_proto::batches::with_batches;
use gfs_proto::leader::MasterChannel;
use gfs_proto::monitor::with_monitoring_pages;
use gfs_proto::net::{Connection, Listener};
use gfs_proto::pb::bulk_grants_server::BulkGrantsServer;
use gfs_proto::process::ProcessService;
use gfs_proto::tasks::Task;
use gfs_proto::{Environment, Error, Result, frame};
use tokio::sync::{Semaphore, mpsc};
use tokio::task::JoinSet;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;

use crate::data::DataPlane;
use crate::masters::crash_reporter::CrashReporter;
use crate::masters::credentials::CredentialKeeper;
use crate::masters::heartbeat::ServerInfo;
use crate::masters::registration::RegistrationStatus;
use crate::masters::shutdown::announce_shutdown;
use crate::requests::data_handler::ReplicaHandler;
use crate::requests::grpc_service::ControlService;
use crate::requests::prefetch::drop_unused_prefetches;
use crate::requests::shards::ShardService;
use crate::state::groups::Groups;
use crate::state::server::Chunkserver;
use crate::state::upkeep::ask_what_is_committed;
use crate::state::upkeep::mark_commits_and_list_unknown;
use crate::state::upkeep::prune_lists_and_lost_chunks;
use crate::store::Store;

pub use config::{BUFFER_BYTES_DEFAULT, ChunkserverConfig, SCRUB_PERIOD_DEFAULT};
pub use detach::detach_directory;
pub use masters::crash_reporter::report_end_of_chunkserver;

/// How long a new connection may take to send its first bytes, which identify the protocol.
const SNIFF_TIMEOUT: Duration = Duration::from_secs(10);
/// First bytes of a gRPC connection: the preface of HTTP/2.
const HTTP2: [u8; 4] = *b"PRI ";
/// First bytes of a request for a page of [`gfs_proto::monitor`].
const HTTP1: [u8; 4] = *b"GET ";
/// Maximum number of gRPC connections that wait for the control service.
const ACCEPTED_MAX: usize = 64;
/// Pause after a failed accept, for example when the process has no free file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// How long requests in flight may take at shutdown.
const STOP_TIMEOUT: Duration = Duration::from_secs(3);
/// How long background work may take at shutdown.
const END_TIMEOUT: Duration = Duration::from_secs(20);
/// How often the committed position of chunks is stored, and expired buffers and heartbeat entries are dropped.
const TIDY_PERIOD: Duration = Duration::from_millis(500);
/// The number of deleted replicas is logged once in this many `TIDY_PERIOD`s.
const LOG_ROUNDS: u32 = 20;

/// Runs one chunkserver on `listener` until `stop`.
#[gfs_proto::boxed]
pub async fn run(
    config: ChunkserverConfig,
    environment: Environment,
    listener: Box<dyn Listener>,
    stop: CancellationToken,
) -> Result<()> {
    config.check()?;
    reopen::run_until_stopped(config, environment, listener, stop).await
}

/// Like [`run`], with a store that is already open.
///
/// The future is boxed here, so that the server is compiled with this crate, not again with each program.
#[gfs_proto::boxed]
pub async fn run_with_store(
    store: Store,
    config: ChunkserverConfig,
    environment: Environment,
    listener: Box<dyn Listener>,
    stop: CancellationToken,
) -> Result<()> {
    let address = listener.local_address().map_err(Error::unavailable)?;
    let gate = Gate::open(&config.data, &environment)?;
    masters::credentials::close_until_enrolled(&gate, &config.invitation).await?;
    let server = Chunkserver::new(store, &environment, gate);
    server.shared.scrub_period.get_or_init(|| config.scrub_period);
    let groups = Groups::new(server.clone());
    let buffer_bytes = usize::try_from(config.buffer_bytes).unwrap_or(usize::MAX);
    let replicas = Arc::new(ReplicaHandler(groups.clone()));
    let data = DataPlane::new(&environment, replicas, server.links.clone(), buffer_bytes);
    let asked = stop.child_token();
    let stop = CancellationToken::new();
    let registration = Arc::new(RegistrationStatus::new(asked.clone(), config.masters.len(), server.now()));
    let crash_reporter = CrashReporter::new(&config.watcher).map(Arc::new);
    let info = ServerInfo {
        groups: groups.clone(),
        address: config.advertise.unwrap_or_else(|| address.to_string()),
        rack: config.rack,
        release: config.release,
        boot: environment.random.bits128(),
        registration: registration.clone(),
        masters: MasterChannel::new(&server.environment, &config.masters)?,
        cluster: Arc::default(),
        crash_reporter: crash_reporter.clone(),
    };
    tracing::info!(address = info.address, "chunkserver started");

    let mut tasks = JoinSet::new();
    let leaving = groups.clone();
    let ending = stop.clone();
    tasks.spawn(async move {
        asked.cancelled().await;
        let announcements: Vec<_> = leaving.served().map(|server| announce_shutdown(server)).collect();
        join_all(announcements).await;
        ending.cancel();
    });
    let keeper = CredentialKeeper {
        server: server.clone(),
        environment: environment.clone(),
        masters: config.masters.clone(),
        invitation: config.invitation,
        registration: registration.clone(),
    };
    let keeping = stop.clone().run_until_cancelled_owned(Box::pin(keeper.keep_credentials()));
    tasks.spawn(async move { keeping.await.unwrap_or_default() });
    let volumes = masters::volumes::run_volumes(info.clone(), stop.clone());
    let root_group = masters::heartbeat::run_root_connections(info, config.masters, stop.clone());
    tasks.spawn(async move { _ = join(root_group, volumes).await });
    spawn_upkeep(&mut tasks, &groups, &data, crash_reporter.clone(), &stop);
    disk_tasks::spawn_all(&mut tasks, &groups, &stop);
    let shards = ShardService::for_server(groups.clone(), data.buffer().clone());
    let control = ControlService(groups.clone(), data.buffer().clone());
    let orders =
        with_batches(control.clone()).add_service(BulkGrantsServer::new(control)).add_service(shards);
    accept_connections(listener, orders, &groups, &data, &stop).await;
    let ended = async { while tasks.join_next().await.is_some() {} };
    if tokio::time::timeout(END_TIMEOUT, ended).await.is_err() {
        tracing::warn!("a disk does not answer: stopping without waiting for it");
    }

    crash_reporter.iter().for_each(|crash_reporter| crash_reporter.dismiss());
    groups.all().for_each(|server| drop(mark_commits_and_list_unknown(server)));
    let store = server.store.clone();
    let closed = environment.workers.run(move || store.close()).await?;
    closed.map_err(server.to_wire_error())?;
    registration.outcome()
}

/// Accepts connections until `stop`, then waits up to [`STOP_TIMEOUT`] for requests in flight.
async fn accept_connections(
    mut listener: Box<dyn Listener>,
    orders: Routes,
    groups: &Arc<Groups>,
    data: &Arc<DataPlane<ReplicaHandler>>,
    stop: &CancellationToken,
) {
    let server = &groups.root;
    let (grpc, incoming) = mpsc::channel::<io::Result<Connection>>(ACCEPTED_MAX);
    let services = orders.add_service(ProcessService::for_server(groups.clone()));
    let services = with_monitoring_pages(services, server.environment.clock.clone(), groups.clone());
    let services = with_access_check(services, server.clone());
    let ended = stop.clone();
    let control = tonic::transport::Server::builder().accept_http1(true).serve_with_incoming_shutdown(
        services,
        ReceiverStream::new(incoming),
        async move { ended.cancelled().await },
    );
    let control = tokio::spawn(control);

    let room = Arc::new(Semaphore::new(data::connections_max()));
    let mut connections = JoinSet::new();
    loop {
        let taken = tokio::select! {
            () = stop.cancelled() => break,
            Some(_) = connections.join_next() => continue,
            taken = listener.accept() => taken,
        };
        let connection = match taken {
            Ok(connection) => connection,
            Err(error) => {
                tracing::debug!(%error, "accept failed");
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let Ok(permit) = room.clone().try_acquire_owned() else {
            gfs_proto::monitor::count_refused_connection();
            tracing::warn!("too many connections: dropping a new one");
            continue;
        };
        let data = data.clone();
        let grpc = grpc.clone();
        let stop = stop.clone();
        let connection = connection.holding(permit);
        connections.spawn(dispatch_connection(connection, server.gate.clone(), data, grpc, stop));
    }
    // Close the listener: new connections must be refused at once, instead of waiting for an answer that never comes.
    drop((grpc, listener));
    let rest = async {
        while connections.join_next().await.is_some() {}
        control.await
    };
    match tokio::time::timeout(STOP_TIMEOUT, rest).await {
        Ok(Ok(Ok(()))) => {}
        Ok(Ok(Err(error))) => tracing::debug!(%error, "control service ended"),
        Ok(Err(_)) | Err(_) => tracing::debug!("requests in flight aborted at shutdown"),
    }
}

/// Passes a connection to the data plane or to the control service, depending on its first bytes.
async fn dispatch_connection(
    connection: Connection,
    gate: Arc<Gate>,
    data: Arc<DataPlane<ReplicaHandler>>,
    grpc: mpsc::Sender<io::Result<Connection>>,
    stop: CancellationToken,
) {
    let peer = connection.peer();
    let first = tokio::select! {
        () = stop.cancelled() => return,
        first = tokio::time::timeout(SNIFF_TIMEOUT, Box::pin(gate.accept(connection))) => first,
    };
    match first {
        Ok(Ok((connection, frame::MAGIC))) => data.serve(connection, stop).await,
        Ok(Ok((connection, HTTP2 | HTTP1))) => {
            if grpc.send(Ok(connection)).await.is_err() {
                tracing::debug!("control service has ended");
            }
        }
        Ok(Ok((_, first))) => {
            tracing::debug!(?first, ?peer, "closing connection: neither gRPC nor data frames")
        }
        Ok(Err(_)) | Err(_) => {
            tracing::debug!(?peer, "closing connection: it sent nothing, or its handshake failed")
        }
    }
}

fn spawn_upkeep(
    tasks: &mut JoinSet<()>,
    groups: &Arc<Groups>,
    data: &Arc<DataPlane<ReplicaHandler>>,
    crash_reporter: Option<Arc<CrashReporter>>,
    stop: &CancellationToken,
) {
    let server = &groups.root;
    let task = |name, purpose| server.shared.tasks.task(name, purpose, stop);
    tasks.spawn(run_cleanup(
        groups.clone(),
        data.clone(),
        task("cleanup", "drops expired buffers and reports"),
    ));
    tasks.spawn(run_unloading(groups.clone(), task("unload", "frees the memory of idle chunks")));
    tasks.spawn(run_commit_tracking(groups.clone(), task("commits", "stores which writes are committed")));
    tasks.spawn(state::hanging_disks::watch_disks(server.clone(), task("hangs", "finds disks that hang")));
    tasks.spawn(run_format_upgrade(server.clone(), stop.clone()));
    if let Some(crash_reporter) = crash_reporter {
        tasks.spawn(masters::crash_reporter::keep_running(
            crash_reporter,
            task("crashes", "keeps the crash reporter running"),
        ));
    }
    tasks.spawn(state::session_expiry::run_request_id_expiry(server.clone(), stop.clone()));
    tasks.spawn(masters::stamp_renewal::run_stamp_renewal(
        server.clone(),
        task("stamps", "stamps the data directories"),
    ));
}

/// Periodically drops old pushed data, and lease uses and failures that need no report. Never waits for a disk.
async fn run_cleanup(groups: Arc<Groups>, data: Arc<DataPlane<ReplicaHandler>>, task: Task) {
    let mut rounds = 0;
    let step = || {
        data.buffer().drop_expired();
        groups.all().for_each(|server| prune_lists_and_lost_chunks(server));
        groups.report_changed_conditions();
        rounds += 1;
        if rounds % LOG_ROUNDS == 0 {
            groups.all().for_each(|server| server.reports.log_deleted_count());
        }
        std::future::ready(Ok(()))
    };
    task.every(TIDY_PERIOD, step).await;
}

async fn run_unloading(groups: Arc<Groups>, task: Task) {
    while task.pause(state::loaded_chunks::UNLOAD_PERIOD).await {
        let unloading = groups.clone();
        let unload = move || {
            unloading.all().for_each(|server| server.unload_idle_chunks());
            drop_unused_prefetches(&unloading.root);
            unloading.root.shared.partial_drafts.drop_idle(unloading.root.now());
        };
        task.step(groups.root.environment.workers.run(unload)).await;
    }
}

async fn run_commit_tracking(groups: Arc<Groups>, task: Task) {
    let mut round = 0;
    while task.pause(TIDY_PERIOD).await {
        round += 1;
        let mut questions = Vec::new();
        for server in groups.served() {
            questions.push(ask_what_is_committed(server, mark_commits_and_list_unknown(server), round));
        }
        task.step(async { Ok(join_all(questions).await) }).await;
    }
}

/// Lets the disks have packs as soon as the leader allows it.
async fn run_format_upgrade(server: Arc<Chunkserver>, stop: CancellationToken) {
    while stop.run_until_cancelled(server.shared.packs_allowed.notified()).await.is_some() {
        let store = server.store.clone();
        if let Ok(Err(error)) = server.environment.workers.run(move || store.allow_packs()).await {
            tracing::debug!(%error, "could not change the format of a disk: trying again soon");
        }
    }
}
