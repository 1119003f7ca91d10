//! Chunkservers in one process with files in memory, a fake master controlled by the test, and orders as a leader sends them.
//! Tests that wait for timers run in simulated time, and the others with real sockets and threads.

mod bad_blocks;
mod bulk_grants;
mod coded_reads;
mod exactly_once;
mod fsck_accept;
mod lock_marks;
mod prefetches;
mod refusals;
mod replication;
mod restored_directories;
mod secured_cluster;
mod shard_orders;
pub(crate) mod upkeep;
mod volumes;
mod waiting_reads;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use gfs_memory_files::MemoryFiles;
use gfs_proto::frame::Payload;
use gfs_proto::id::{ChunkHandle, ChunkVersion, ClientId, ClusterId, RequestId, ServerId};
use gfs_proto::link::{Links, Mutation, Peer, Range, ReadOptions, ReadReply, Source};
use gfs_proto::pb::chunkserver_client::ChunkserverClient;
use gfs_proto::random::SystemRandom;
use gfs_proto::time::{Clock, Moment, SystemClock, UnixMs};
use gfs_proto::{Environment, Result, pb};
use parking_lot::Mutex;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

use crate::store::{Options, Store};
use crate::{ChunkserverConfig, run_with_store};

pub(crate) const CLUSTER: ClusterId = ClusterId::from_bytes([7; 16]);
const CHUNK: ChunkHandle = ChunkHandle::from_raw(42);
const CHUNK_BYTES: u32 = 4 * 65_536;
const TIMEOUT: Duration = Duration::from_secs(10);
/// How long a condition may take to become true.
const DEADLINE: Duration = Duration::from_secs(30);

/// How long the fake master holds back an answer to a heartbeat: less than the server's timeout.
const HELD: Duration = Duration::from_millis(700);

/// Settings of the fake master, and what it received.
#[derive(Default)]
struct Said {
    uuids: Vec<Vec<u8>>,
    /// Whether the fake master answers heartbeats as a follower.
    silent: bool,
    denied: Vec<u64>,
    reports: Vec<pb::ReportRequest>,
    failures: Vec<pb::MemberFailure>,
    uses: Vec<pb::LeaseUse>,
    epochs: Vec<u64>,
    beating: std::collections::BTreeMap<u64, usize>,
    /// The newest stamp of each data directory.
    stamps: std::collections::BTreeMap<Bytes, Bytes>,
    /// Clients whose sessions have ended, and how long their request ids are kept.
    expired: Vec<u64>,
    keep_ms: u64,
    /// If set, the fake master answers the next heartbeat late, and notes in `held_at` when it arrived. It
    /// answers all later heartbeats as a follower.
    hold: bool,
    held_at: Option<tokio::time::Instant>,
    /// Delay of answers to heartbeats, and the number of answers given as a leader.
    travel: Duration,
    answered: u64,
    lock_marks: Option<pb::LockMarks>,
    /// Set if this is the master of a volume, which takes the server's id from the root group.
    volume_cluster: Option<ClusterId>,
    volumes: Vec<pb::Volume>,
    access: Option<pb::AccessUpdate>,
    /// The term in answers to heartbeats, if it is above 1.
    term: u64,
    /// The answer to the next registration.
    refusal: Option<gfs_proto::Error>,
    last_heartbeats: std::collections::BTreeMap<u64, pb::HeartbeatRequest>,
    asked_clients: std::collections::BTreeSet<u64>,
    /// The epochs of the servers that have left.
    left: Vec<u64>,
    located_shards: pb::LocateShardsReply,
    allows_packs: bool,
}

impl Said {
    /// Number of heartbeats of a server.
    fn beats(&self, server: usize) -> usize {
        self.beating.get(&(server as u64)).copied().unwrap_or_default()
    }
}

/// The fake master.
#[derive(Clone, Default)]
struct Master(Arc<Mutex<Said>>);

impl Master {
    /// Starts to answer calls, and returns the address.
    async fn serve(&self) -> String {
        let listener = Environment::of_test().net.listen("127.0.0.1:0").await.unwrap();
        let address = listener.local_address().unwrap().to_string();
        let service = pb::registry_server::RegistryServer::new(self.clone());
        let incoming =
            futures::stream::unfold(listener, async |mut listener| Some((listener.accept().await, listener)));
        tokio::spawn(tonic::transport::Server::builder().add_service(service).serve_with_incoming(incoming));
        address
    }
}

#[gfs_proto::boxed]
impl pb::registry_server::Registry for Master {
    async fn register(
        &self,
        request: Request<pb::RegisterRequest>,
    ) -> std::result::Result<Response<pb::RegisterReply>, Status> {
        let request = request.into_inner();
        let mut said = self.0.lock();
        if let Some(refusal) = said.refusal.take() {
            return Err(refusal.into());
        }
        let known = said.uuids.iter().position(|uuid| *uuid == request.uuid[..]);
        let index = known.unwrap_or(said.uuids.len());
        if known.is_none() {
            said.uuids.push(request.uuid.to_vec());
        }
        let mut outdated = Vec::new();
        for directory in &request.directories {
            let known = said.stamps.get(&directory.uuid).cloned();
            let covers =
                |stamp: &Bytes, known: &Bytes| stamp[..12] == known[..12] && stamp[12..] >= known[12..];
            match known.filter(|known| !directory.stamps.iter().any(|stamp| covers(stamp, known))) {
                Some(stamp) => outdated.push(pb::OutdatedDirectory { uuid: directory.uuid.clone(), stamp }),
                None => {
                    let newest = directory.stamps.last().cloned().unwrap_or_default();
                    said.stamps.insert(directory.uuid.clone(), newest);
                }
            }
        }
        said.epochs.push(request.epoch);
        Ok(Response::new(pb::RegisterReply {
            cluster: said.volume_cluster.unwrap_or(CLUSTER).to_string(),
            server: if said.volume_cluster.is_some() { request.server } else { index as u64 + 1 },
            term: 1,
            chunk_bytes: CHUNK_BYTES,
            outdated,
            ..Default::default()
        }))
    }
    async fn leave(
        &self,
        request: Request<pb::LeaveRequest>,
    ) -> std::result::Result<Response<pb::LeaveReply>, Status> {
        self.0.lock().left.push(request.get_ref().epoch);
        Ok(Response::new(pb::LeaveReply {}))
    }
    async fn report(
        &self,
        request: Request<pb::ReportRequest>,
    ) -> std::result::Result<Response<pb::ReportReply>, Status> {
        self.0.lock().reports.push(request.into_inner());
        Ok(Response::new(pb::ReportReply { term: 1, full_report_wanted: false }))
    }
    async fn heartbeat(
        &self,
        request: Request<pb::HeartbeatRequest>,
    ) -> std::result::Result<Response<pb::HeartbeatReply>, Status> {
        let request = request.into_inner();
        let held = std::mem::take(&mut self.0.lock().hold);
        if held {
            let came = tokio::time::Instant::now();
            {
                let mut said = self.0.lock();
                (said.silent, said.held_at) = (true, Some(came));
            }
            tokio::time::sleep(HELD).await;
        }
        let (reply, travel) = {
            let mut said = self.0.lock();
            *said.beating.entry(request.server).or_default() += 1;
            said.last_heartbeats.insert(request.server, request.clone());
            said.failures.extend(request.failures);
            said.uses.extend(request.extend);
            said.answered += u64::from(!said.silent);
            let reply = pb::HeartbeatReply {
                term: said.term.max(1),
                volumes: said.volumes.clone(),
                access: said.access.clone(),
                leader: held || !said.silent,
                epoch: request.epoch,
                sequence: request.sequence,
                reported: request.reported,
                denied: said.denied.clone(),
                allows_packs: said.allows_packs,
                // A server that has the list is not sent it again.
                lock_marks: said.lock_marks.clone().map(|all| {
                    match all.changed == request.lock_marks_changed {
                        true => pb::LockMarks { marks: Vec::new(), ..all },
                        false => all,
                    }
                }),
                ..Default::default()
            };
            (reply, said.travel)
        };
        tokio::time::sleep(travel).await;
        Ok(Response::new(reply))
    }
    async fn locate_shards(
        &self,
        _: Request<pb::LocateShardsRequest>,
    ) -> std::result::Result<Response<pb::LocateShardsReply>, Status> {
        Ok(Response::new(self.0.lock().located_shards.clone()))
    }
    async fn expired_clients(
        &self,
        request: Request<pb::ExpiredClientsRequest>,
    ) -> std::result::Result<Response<pb::ExpiredClientsReply>, Status> {
        let clients = request.into_inner().clients;
        let mut said = self.0.lock();
        said.asked_clients.extend(&clients);
        let expired = clients.into_iter().filter(|client| said.expired.contains(client)).collect();
        Ok(Response::new(pb::ExpiredClientsReply { expired, keep_ms: said.keep_ms }))
    }
}

/// A chunkserver, and its files, which survive a restart.
struct Server {
    peer: Peer,
    files: MemoryFiles,
    stop: CancellationToken,
    task: Option<JoinHandle<Result<()>>>,
}

/// Several chunkservers, a master and a client.
pub(crate) struct Cluster {
    master: Master,
    master_address: String,
    servers: Vec<Server>,
    links: Links,
    sequence: u64,
    environment: Environment,
}

/// The system clock, except that a test can set its wall clock back.
struct SetBack {
    real: SystemClock,
    back_ms: AtomicU64,
}

impl Clock for SetBack {
    fn wall(&self) -> UnixMs {
        UnixMs::from_raw(self.real.wall().raw().saturating_sub(self.back_ms.load(Ordering::Relaxed)))
    }
    fn moment(&self) -> Moment {
        self.real.moment()
    }
}

/// A loopback address for one server alone. So no other socket can get the server's port while the server is down.
fn own_address() -> String {
    static SERVERS: AtomicU8 = AtomicU8::new(1);
    let (process, server) = (std::process::id(), SERVERS.fetch_add(1, Ordering::Relaxed));
    format!("127.{}.{server}.{}:0", process % 250 + 1, process / 250 % 250 + 1)
}

impl Cluster {
    async fn start(servers: usize) -> Self {
        Self::start_in(Environment::of_test(), servers).await
    }

    async fn start_in(environment: Environment, servers: usize) -> Self {
        let master = Master::default();
        let master_address = master.serve().await;
        let links = Links::new(&environment);
        links.set_identity(CLUSTER, None);
        let mut cluster =
            Self { master, master_address, servers: Vec::new(), links, sequence: 0, environment };
        for i in 0..servers {
            let files = MemoryFiles::new(1 << 30);
            let server = cluster.run(files, &own_address()).await;
            cluster.servers.push(server);
            // Start one by one, so that the ids are 1, 2, ..
            let master = cluster.master.clone();
            until("registered", || master.0.lock().beating.len() == i + 1).await;
            cluster.servers[i].peer.server = ServerId::from_raw(i as u64 + 1);
        }
        cluster
    }

    async fn run(&self, files: MemoryFiles, address: &str) -> Server {
        let listener = self.environment.net.listen(address).await.unwrap();
        let address = listener.local_address().unwrap().to_string();
        let options = Options {
            segment_bytes: 1 << 20,
            headroom_bytes: 1 << 20,
            workers: self.environment.workers.clone(),
            ..Options::default()
        };
        let data = PathBuf::from("/data");
        let store = Store::open(std::slice::from_ref(&data), options, Arc::new(files.clone()), &SystemRandom)
            .unwrap();
        let config = ChunkserverConfig::new([data], vec![self.master_address.clone()]);
        let stop = CancellationToken::new();
        let task =
            tokio::spawn(run_with_store(store, config, self.environment.clone(), listener, stop.clone()));
        Server { peer: Peer { server: ServerId::from_raw(0), address }, files, stop, task: Some(task) }
    }

    /// Kills a server's process.
    async fn kill(&mut self, server: usize) {
        let server = &mut self.servers[server];
        server.files.kill();
        server.stop.cancel();
        if let Some(task) = server.task.take() {
            drop(task.await);
        }
    }

    async fn restart(&mut self, server: usize) {
        let old = &self.servers[server];
        let (files, peer) = (old.files.clone(), old.peer.clone());
        let new = self.run(files, &peer.address).await;
        self.servers[server] = Server { peer, ..new };
    }

    fn peer(&self, server: u64) -> &Peer {
        &self.servers[usize::try_from(server).unwrap() - 1].peer
    }

    fn channel(&self, server: u64) -> Channel {
        gfs_proto::net::patient_channel(Environment::of_test().net, &self.peer(server).address, DEADLINE)
            .unwrap()
    }

    fn control(&self, server: u64) -> ChunkserverClient<Channel> {
        ChunkserverClient::new(self.channel(server))
    }

    pub(crate) fn head(server: u64) -> Option<pb::OrderHead> {
        Some(pb::OrderHead { cluster: CLUSTER.to_string(), term: 1, server })
    }

    /// Makes a grant as a leader does. The first member is the primary.
    async fn grant(&self, version: u64, members: &[u64], base: &[u64]) -> Result<pb::ReconcileReply> {
        self.grant_with(version, members, base, false).await
    }

    async fn grant_with(
        &self,
        version: u64,
        members: &[u64],
        base: &[u64],
        allows_gaps: bool,
    ) -> Result<pb::ReconcileReply> {
        let primary = members[0];
        for server in members {
            let request = pb::StoreVersionRequest {
                head: Self::head(*server),
                handle: CHUNK.raw(),
                version,
                members: members.iter().map(|id| self.peer(*id).into()).collect(),
                base: base.to_vec(),
                primary,
                writer: true,
                fresh: base.is_empty(),
                accepted: false,
                member_uuids: Vec::new(),
                keeps_readers: false,
                chunk_bytes: CHUNK_BYTES,
                ..Default::default()
            };
            self.control(*server).store_version(request).await?;
        }
        let head = Self::head(primary);
        let verify = members.len() == 1;
        let request = pb::ReconcileRequest {
            head: head.clone(),
            handle: CHUNK.raw(),
            version,
            verify,
            allows_gaps,
            ..Default::default()
        };
        let reply = self.control(primary).reconcile(request).await?.into_inner();
        let request = pb::ActivateRequest { head, handle: CHUNK.raw(), version, ends_appends: false };
        self.control(primary).activate(request).await?;
        Ok(reply)
    }

    fn mutation(&mut self, version: u64) -> Mutation {
        self.sequence += 1;
        Mutation {
            handle: CHUNK,
            version: ChunkVersion::from_raw(version),
            request: RequestId { client: ClientId::from_raw(1), sequence: self.sequence },
            first_unacked: 0,
            durability: pb::Durability::Synced,
            lock_mark: 0,
        }
    }

    async fn append(
        &self,
        primary: u64,
        mutation: &Mutation,
        data: &'static [u8],
    ) -> Result<pb::WriteReplyMeta> {
        let source = Source::Inline(Payload::new(0, Bytes::from_static(data)));
        self.links.append(self.peer(primary), mutation, &source, TIMEOUT).await
    }

    async fn write(&self, primary: u64, mutation: &Mutation, offset: u32, data: Bytes) -> Result<u32> {
        let source = Source::Inline(Payload::new(offset, data));
        let reply = self.links.write(self.peer(primary), mutation, offset, &source, TIMEOUT).await?;
        Ok(reply.committed_length)
    }

    async fn read_once(&self, server: u64, version: u64) -> Result<ReadReply> {
        let version = ChunkVersion::from_raw(version);
        let range = Range { handle: CHUNK, version, offset: 0, length: CHUNK_BYTES };
        self.links.read(self.peer(server), &range, ReadOptions::default(), TIMEOUT).await
    }

    /// Reads the whole chunk from one server. Tries again until that server may serve reads.
    async fn read(&self, server: u64, version: u64) -> Bytes {
        let deadline = tokio::time::Instant::now() + DEADLINE;
        loop {
            match self.read_once(server, version).await {
                Ok(reply) => return reply.bytes,
                Err(error) if tokio::time::Instant::now() > deadline => panic!("s{server}: {error}"),
                Err(_) => tokio::time::sleep(Duration::from_millis(5)).await,
            }
        }
    }
}

/// A copy of the mutation with this version.
fn under(version: u64, mutation: &Mutation) -> Mutation {
    Mutation { version: ChunkVersion::from_raw(version), ..mutation.clone() }
}

async fn until(what: &str, mut condition: impl FnMut() -> bool) {
    let deadline = tokio::time::Instant::now() + DEADLINE;
    while !condition() {
        assert!(tokio::time::Instant::now() < deadline, "timed out waiting until: {what}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}
