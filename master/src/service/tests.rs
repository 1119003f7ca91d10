//! Tests of the gRPC services, with a real master on a real port and fake chunkservers.

mod files;
mod leases;
mod single_master;

use std::sync::Arc;
use std::time::Duration;

use gfs_proto::leader::{CLUSTER_KEY, log_index_of_refusal};
use gfs_proto::net::{Listener, Net, TcpNet, channel};
use gfs_proto::pb::chunkserver_server::{Chunkserver, ChunkserverServer};
use gfs_proto::pb::master_client::MasterClient;
use gfs_proto::pb::registry_client::RegistryClient;
use gfs_proto::{Environment, Error, Result, pb};
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

use super::connections::{SILENCE_MAX, accept_connections};
use super::context::is_fresh_enough;
use crate::{MasterConfig, Start, run};

const TIMEOUT: Duration = Duration::from_secs(20);

/// A fake chunkserver that accepts every order and records it.
#[derive(Clone, Default)]
struct Yes {
    orders: Arc<Mutex<Vec<String>>>,
}

#[gfs_proto::boxed]
impl Chunkserver for Yes {
    async fn store_version(
        &self,
        request: Request<pb::StoreVersionRequest>,
    ) -> Result<Response<pb::StoreVersionReply>, Status> {
        let request = request.into_inner();
        self.orders.lock().push(format!("store v{}", request.version));
        Ok(Response::new(pb::StoreVersionReply { version: request.version, epoch: 1, ..Default::default() }))
    }
    async fn reconcile(
        &self,
        _: Request<pb::ReconcileRequest>,
    ) -> Result<Response<pb::ReconcileReply>, Status> {
        Ok(Response::new(pb::ReconcileReply::default()))
    }
    async fn activate(
        &self,
        request: Request<pb::ActivateRequest>,
    ) -> Result<Response<pb::ActivateReply>, Status> {
        self.orders.lock().push(format!("activate v{}", request.into_inner().version));
        Ok(Response::new(pb::ActivateReply {}))
    }
    async fn exclude(&self, _: Request<pb::ExcludeRequest>) -> Result<Response<pb::ExcludeReply>, Status> {
        Ok(Response::new(pb::ExcludeReply { epoch: 1 }))
    }
    async fn delete_replica(
        &self,
        _: Request<pb::DeleteReplicaRequest>,
    ) -> Result<Response<pb::DeleteReplicaReply>, Status> {
        Ok(Response::new(pb::DeleteReplicaReply { deleted: true, ..Default::default() }))
    }
    async fn copy_replica(
        &self,
        request: Request<pb::CopyReplicaRequest>,
    ) -> Result<Response<pb::CopyReplicaReply>, Status> {
        let request = request.into_inner();
        self.orders.lock().push(format!("copy v{}", request.version));
        Ok(Response::new(pb::CopyReplicaReply::default()))
    }
    async fn inspect_replica(
        &self,
        _: Request<pb::InspectReplicaRequest>,
    ) -> Result<Response<pb::InspectReplicaReply>, Status> {
        Ok(Response::new(pb::InspectReplicaReply::default()))
    }
    async fn calls(&self, _: Request<pb::CallsRequest>) -> Result<Response<pb::CallsReply>, Status> {
        Ok(Response::new(pb::CallsReply::default()))
    }
    async fn probe(&self, _: Request<pb::ProbeRequest>) -> Result<Response<pb::ProbeReply>, Status> {
        Ok(Response::new(pb::ProbeReply { epoch: 1 }))
    }
    async fn offer_replica(
        &self,
        _: Request<pb::OfferReplicaRequest>,
    ) -> Result<Response<pb::OfferReplicaReply>, Status> {
        Err(Status::unimplemented("no data here"))
    }
    async fn prefetch(&self, _: Request<pb::PrefetchRequest>) -> Result<Response<pb::PrefetchReply>, Status> {
        Err(Status::unimplemented("no data here"))
    }
    async fn control_disk(
        &self,
        _: Request<pb::ControlDiskRequest>,
    ) -> Result<Response<pb::ControlDiskReply>, Status> {
        Err(Status::unimplemented("no disks here"))
    }
    async fn collect(&self, _: Request<pb::CollectRequest>) -> Result<Response<pb::CollectReply>, Status> {
        Err(Status::unimplemented("no data here"))
    }
    async fn adopt(&self, _: Request<pb::AdoptRequest>) -> Result<Response<pb::AdoptReply>, Status> {
        Err(Status::unimplemented("no data here"))
    }
}

/// One running master.
struct Stage {
    address: String,
    stop: CancellationToken,
    running: tokio::task::JoinHandle<Result<()>>,
    _dir: tempfile::TempDir,
}

impl Stage {
    async fn new() -> Self {
        Self::start(Start::Bootstrap).await
    }
    async fn start(start: Start) -> Self {
        Self::start_in(tempfile::tempdir().unwrap(), start).await
    }
    async fn start_in(dir: tempfile::TempDir, start: Start) -> Self {
        let listener = Environment::of_test().net.listen("127.0.0.1:0").await.unwrap();
        let address = listener.local_address().unwrap().to_string();
        let stop = CancellationToken::new();
        let config = MasterConfig::new(dir.path(), start);
        let running = tokio::spawn(run(config, Environment::of_test(), listener, stop.clone()));
        Self { address, stop, running, _dir: dir }
    }
    fn channel(&self) -> Channel {
        channel(Environment::of_test().net, &self.address, Duration::from_secs(5)).unwrap()
    }
    /// Repeats a call while the master is unavailable, does not lead yet or is still granting a lease.
    async fn patiently<T>(
        &self,
        mut call: impl AsyncFnMut(MasterClient<Channel>) -> Result<Response<T>, Status>,
    ) -> Result<T> {
        let master = MasterClient::new(self.channel());
        let patient = async {
            loop {
                match call(master.clone()).await.map_err(Error::from) {
                    Err(Error::Unavailable { .. } | Error::NotLeader { .. } | Error::GrantPending { .. }) => {
                        tokio::time::sleep(Duration::from_millis(20)).await;
                    }
                    answer => return answer.map(Response::into_inner),
                }
            }
        };
        tokio::time::timeout(TIMEOUT, patient).await.unwrap()
    }
    async fn session(&self) -> u64 {
        let nonce = vec![7; 16];
        let open = async |mut master: MasterClient<Channel>| {
            master.open_session(pb::OpenSessionRequest { nonce: nonce.clone().into() }).await
        };
        self.patiently(open).await.unwrap().client
    }
    async fn end(self) {
        self.stop.cancel();
        tokio::time::timeout(TIMEOUT, self.running).await.unwrap().unwrap().unwrap();
    }
}

fn id(client: u64, sequence: u64) -> Option<pb::RequestId> {
    Some(pb::RequestId { client, sequence, first_unacked: 0 })
}

#[test]
fn slow_clock_does_not_make_old_state_look_fresh() {
    let bound = Duration::from_millis(2000);
    // The time that a clock measures if it runs a tenth slower than the client's.
    let shown = |passed: Duration| passed * 10 / 11;
    assert!(is_fresh_enough(shown(bound), bound));
    assert!(!is_fresh_enough(shown(bound + Duration::from_millis(10)), bound));
}

#[tokio::test(flavor = "multi_thread")]
async fn master_serves_clients_and_survives_garbage() {
    let stage = Stage::new().await;
    let client = stage.session().await;
    assert_eq!(stage.session().await, client, "the same nonce is the same session");
    let mut master = MasterClient::new(stage.channel());
    let mkdir = pb::MkdirRequest { request: id(client, 1), path: "/a/b".into(), parents: true };
    let made = master.mkdir(mkdir.clone()).await.unwrap().into_inner();
    let again = master.mkdir(mkdir).await.unwrap().into_inner();
    assert_eq!(made, again, "a repeat gets the first answer, with its log index");
    for (path, reason) in [("/a//b", "bad path"), ("/a/..", "bad path"), ("relative", "bad path")] {
        let request = pb::CreateRequest { request: id(client, 2), path: path.into(), replication: 0 };
        let error = Error::from(master.create(request).await.unwrap_err());
        assert!(error.to_string().starts_with(reason), "{error}");
    }
    let without_id = pb::CreateRequest { request: None, path: "/f".into(), replication: 0 };
    assert!(matches!(Error::from(master.create(without_id).await.unwrap_err()), Error::BadArgument { .. }));
    let create = pb::CreateRequest { request: id(client, 2), path: "/a/f".into(), replication: 0 };
    let file = master.create(create).await.unwrap().into_inner().entry.unwrap();
    assert_eq!((file.replication, file.name.as_str()), (3, "f"));

    // Garbage ends only the connection on which it arrives.
    let mut garbage = TcpNet.connect(&stage.address).await.unwrap();
    garbage.write_all(&[0xfe; 4096]).await.unwrap();
    let mut answer = Vec::new();
    // The master may close the connection with or without an error.
    drop(tokio::time::timeout(TIMEOUT, garbage.read_to_end(&mut answer)).await.unwrap());

    let list = pb::ListRequest { path: "/a".into(), ..Default::default() };
    let listed = master.list(list).await.unwrap().into_inner();
    let names: Vec<&str> = listed.entries.iter().map(|entry| entry.name.as_str()).collect();
    assert_eq!((names, listed.more), (vec!["b", "f"], false));
    let huge = pb::StatRequest { path: "/".to_owned() + &"x".repeat(100_000), ..Default::default() };
    assert!(master.stat(huge).await.is_err());
    // The client learns that there are too few chunkservers.
    let add = pb::AddChunkRequest { request: id(client, 3), file: file.id, expected_count: 0, last_index: 0 };
    let error = Error::from(master.add_chunk(add).await.unwrap_err());
    assert_eq!(error, Error::NotEnoughServers { wanted: 2, alive: 0 });
    stage.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn distant_callers_may_send_megabytes_without_waiting() {
    /// Of HTTP/2: the client's greeting with an empty frame of settings, and the number of the setting.
    const GREETING: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
    const INITIAL_WINDOW: u16 = 4;
    let stage = Stage::new().await;
    stage.session().await;
    let mut connection = TcpNet.connect(&stage.address).await.unwrap();
    connection.write_all(GREETING).await.unwrap();
    let mut head = [0; 9];
    connection.read_exact(&mut head).await.unwrap();
    let mut settings = vec![0; usize::from(head[2])];
    connection.read_exact(&mut settings).await.unwrap();
    let settings = settings.chunks(6).map(|setting| {
        let [n0, n1, v0, v1, v2, v3] = *setting else { panic!("{setting:?}") };
        (u16::from_be_bytes([n0, n1]), u32::from_be_bytes([v0, v1, v2, v3]))
    });
    let window = settings.filter(|(number, _)| *number == INITIAL_WINDOW).map(|(_, bytes)| bytes).next();
    assert_eq!(window, Some(4 << 20));
    stage.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_for_another_cluster_are_refused() {
    let stage = Stage::new().await;
    let client = stage.session().await;
    let mut master = MasterClient::new(stage.channel());
    let create =
        |sequence| pb::CreateRequest { request: id(client, sequence), path: "/a".into(), replication: 0 };
    let meant = |cluster: &str, sequence| {
        let mut request = Request::new(create(sequence));
        request.metadata_mut().insert(CLUSTER_KEY, cluster.parse().unwrap());
        request
    };
    let refused = master.create(meant(&"ff".repeat(16), 1)).await.unwrap_err();
    assert_eq!(log_index_of_refusal(&refused), 0);
    assert!(matches!(Error::from(refused), Error::WrongCluster { .. }));
    let ours = master.leader(pb::LeaderRequest {}).await.unwrap().into_inner().cluster;
    let rev = master.create(meant(&ours, 1)).await.unwrap().into_inner().rev;
    let taken = master.create(create(2)).await.unwrap_err();
    assert!(log_index_of_refusal(&taken) > rev, "{taken:?}");
    let stat = pb::StatRequest { path: "/b".into(), ..Default::default() };
    let missing = master.stat(stat).await.unwrap_err();
    assert!(log_index_of_refusal(&missing) >= log_index_of_refusal(&taken), "{missing:?}");
    assert!(matches!(Error::from(missing), Error::NotFound { .. }));
    stage.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn deleted_files_can_be_restored_or_removed_for_good() {
    let stage = Stage::new().await;
    let client = stage.session().await;
    let mut master = MasterClient::new(stage.channel());
    let mut ids = Vec::new();
    for (sequence, path) in [(1, "/f"), (3, "/g")] {
        let create = pb::CreateRequest { request: id(client, sequence), path: path.into(), replication: 0 };
        ids.push(master.create(create).await.unwrap().into_inner().entry.unwrap().id);
        let delete =
            pb::DeleteRequest { request: id(client, sequence + 1), path: path.into(), recursive: false };
        master.delete(delete).await.unwrap();
    }
    let list = async |after, limit| {
        let request = pb::ListTrashRequest { after, limit, ..Default::default() };
        MasterClient::new(stage.channel()).list_trash(request).await.unwrap().into_inner()
    };
    let first = list(None, 1).await;
    let second = list(first.next, 1).await;
    assert_eq!((first.entries[0].path.as_str(), second.entries[0].path.as_str()), ("/f", "/g"));
    assert!(second.next.is_none(), "there is nothing more");
    assert_eq!(second.entries[0].entry.as_ref().unwrap().id, ids[1]);
    assert_eq!(second.entries[0].collect_ms - second.entries[0].deleted_ms, 3 * 24 * 3_600_000);

    let undelete = pb::UndeleteRequest {
        request: id(client, 5),
        id: ids[0],
        target: "/back".into(),
        ..Default::default()
    };
    let restored = master.undelete(undelete.clone()).await.unwrap().into_inner();
    assert_eq!(restored.entry.as_ref().unwrap().name, "back");
    let again = master.undelete(undelete.clone()).await.unwrap().into_inner();
    assert_eq!(restored, again, "a repeat gets the first answer, with its log index");
    let error = async |sequence, id_: u64, target: &str| {
        let request = pb::UndeleteRequest {
            request: id(client, sequence),
            id: id_,
            target: target.into(),
            ..Default::default()
        };
        Error::from(MasterClient::new(stage.channel()).undelete(request).await.unwrap_err())
    };
    let in_trash = |id: u64| Error::NotFound { what: format!("e{id} in the trash") };
    assert_eq!(error(6, ids[0], "/twice").await, in_trash(ids[0]));
    assert_eq!(error(7, ids[1], "/back").await, Error::AlreadyExists { path: "/back".into() });
    assert_eq!(error(8, ids[1], "/no/where").await, Error::NotFound { what: "/no".into() });
    let without_id = pb::UndeleteRequest { request: None, ..undelete };
    assert!(matches!(Error::from(master.undelete(without_id).await.unwrap_err()), Error::BadArgument { .. }));

    let expedite = pb::ExpediteRequest { request: id(client, 9), id: ids[1] };
    let expedited = master.expedite(expedite).await.unwrap().into_inner();
    assert_eq!(master.expedite(expedite).await.unwrap().into_inner(), expedited);
    assert!(list(None, 0).await.entries.is_empty());
    assert_eq!(error(10, ids[1], "/g").await, in_trash(ids[1]));
    stage.end().await;
}

/// Starts a fake chunkserver without replicas, and waits until the master answers it as the leader.
async fn chunkserver(stage: &Stage, number: u8, yes: Yes) -> u64 {
    let listener: Box<dyn Listener> = Environment::of_test().net.listen("127.0.0.1:0").await.unwrap();
    let address = listener.local_address().unwrap().to_string();
    let serving = tonic::transport::Server::builder().add_service(ChunkserverServer::new(yes));
    let connections = accept_connections(
        listener,
        gfs_proto::access::Gate::in_memory(&Environment::real()),
        64,
        SILENCE_MAX,
        Arc::new(|_| Box::pin(async {})),
        super::Overflow::never(),
    );
    tokio::spawn(serving.serve_with_incoming_shutdown(connections, stage.stop.clone().cancelled_owned()));
    let mut server = register(stage, number, &address).await;
    let deadline = tokio::time::Instant::now() + TIMEOUT;
    loop {
        let reply = heartbeat(stage, server, 1).await;
        if reply.leader {
            return server;
        }
        assert!(tokio::time::Instant::now() < deadline, "{reply:?}");
        // A new cluster wants that if its version has risen since the registration.
        if reply.register_wanted {
            server = register(stage, number, &address).await;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

async fn register(stage: &Stage, number: u8, address: &str) -> u64 {
    let (mut registry, address) = (RegistryClient::new(stage.channel()), address.to_owned());
    let register =
        pb::RegisterRequest { uuid: vec![number; 16].into(), address, epoch: 1, ..Default::default() };
    let server = registry.register(register).await.unwrap().into_inner().server;
    let report = pb::ReportRequest {
        server,
        epoch: 1,
        sequence: 1,
        full: true,
        first: true,
        last: true,
        ..Default::default()
    };
    assert!(!registry.report(report).await.unwrap().into_inner().full_report_wanted);
    server
}
async fn heartbeat(stage: &Stage, server: u64, reported: u64) -> pb::HeartbeatReply {
    let mut registry = RegistryClient::new(stage.channel());
    let (total_bytes, free_bytes) = (1 << 40, 1 << 39);
    let request =
        pb::HeartbeatRequest { server, epoch: 1, reported, total_bytes, free_bytes, ..Default::default() };
    registry.heartbeat(request).await.unwrap().into_inner()
}

#[tokio::test(start_paused = true)]
async fn only_members_of_a_new_chunk_are_validated() {
    let stage = Stage::new().await;
    let client = stage.session().await;
    let yes = Yes::default();
    let mut servers = Vec::new();
    for number in 1..=4 {
        servers.push(chunkserver(&stage, number, yes.clone()).await);
    }
    assert_eq!(servers, [1, 2, 3, 4]);
    let stranger = heartbeat(&stage, 9, 0).await;
    assert!(stranger.register_wanted && !stranger.leader);
    assert!(!heartbeat(&stage, 1, 2).await.leader, "the master has missed a report");

    let mut master = MasterClient::new(stage.channel());
    let create = pb::CreateRequest { request: id(client, 1), path: "/f".into(), replication: 0 };
    let file = master.create(create).await.unwrap().into_inner().entry.unwrap().id;
    let add = pb::AddChunkRequest { request: id(client, 2), file, expected_count: 0, last_index: 0 };
    let add = async |mut master: MasterClient<Channel>| master.add_chunk(add).await;
    let added = stage.patiently(add).await.unwrap();
    let lease = added.lease.unwrap();
    assert!(lease.replicas.len() == 3 && lease.remaining_ms > 50_000);
    assert_eq!(lease.primary, lease.replicas[0].server);
    let mut orders = yes.orders.lock().clone();
    orders.sort();
    assert_eq!(orders, ["activate v1", "store v1", "store v1", "store v1"]);

    // A second request to add this chunk gets the same chunk and its running lease.
    let request = pb::AddChunkRequest { request: id(client, 3), file, expected_count: 0, last_index: 0 };
    let second = master.add_chunk(request).await.unwrap().into_inner();
    assert_eq!((second.index, second.lease.unwrap().handle), (0, lease.handle));
    let locate = pb::LocateRequest { file, count: 10, ..Default::default() };
    let located = master.locate(locate).await.unwrap().into_inner();
    assert_eq!((located.chunk_count, located.chunks[0].replicas.len()), (1, 3));
    assert_eq!(located.chunks[0].primary, lease.primary);

    // All servers report a replica of the chunk. Only the server that is no member finds the chunk in
    // `denied` in the answer to its next heartbeat.
    let mut registry = RegistryClient::new(stage.channel());
    for server in servers {
        let replica =
            pb::ReplicaReport { handle: lease.handle, version: 1, adopted: 1, ..Default::default() };
        let report = pb::ReportRequest {
            server,
            epoch: 1,
            sequence: 2,
            replicas: vec![replica],
            ..Default::default()
        };
        registry.report(report).await.unwrap();
        let is_member = lease.replicas.iter().any(|replica| replica.server == server);
        let denied = heartbeat(&stage, server, 2).await.denied;
        assert_eq!(denied, if is_member { vec![] } else { vec![lease.handle] });
    }
    let status = master.cluster_status(pb::ClusterStatusRequest {}).await.unwrap().into_inner();
    assert_eq!((status.chunks, status.chunks_below_goal, status.servers.len()), (1, 0, 4));
    let elsewhere =
        pb::HeartbeatRequest { cluster: "ff".repeat(16), server: 1, epoch: 1, ..Default::default() };
    let error = Error::from(registry.heartbeat(elsewhere).await.unwrap_err());
    assert!(matches!(error, Error::WrongCluster { .. }));
    stage.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_without_a_session_are_reported_as_expired() {
    let stage = Stage::new().await;
    let client = stage.session().await;
    let mut registry = RegistryClient::new(stage.channel());
    let request =
        pb::ExpiredClientsRequest { clients: vec![1, client, 2, client + 1000], ..Default::default() };
    let reply = registry.expired_clients(request).await.unwrap().into_inner();
    assert_eq!(reply.expired, [1, 2], "a later session may get the last id");
    let mut master = MasterClient::new(stage.channel());
    let renew = pb::RenewSessionRequest { client, first_unacked: 1 };
    let life_ms = master.renew_session(renew).await.unwrap().into_inner().expires_in_ms;
    assert!(
        reply.keep_ms > life_ms,
        "{} against {life_ms}: a client may not know yet that its session has expired",
        reply.keep_ms
    );
    let too_many = pb::ExpiredClientsRequest { clients: vec![1; 10_000], ..Default::default() };
    let error = Error::from(registry.expired_clients(too_many).await.unwrap_err());
    assert!(matches!(error, Error::BadArgument { .. }), "{error}");
    stage.end().await;
}

#[tokio::test(start_paused = true)]
async fn only_lookups_of_old_state_work_without_a_quorum() {
    let stage = Stage::new().await;
    // Wait until the master leads: only then can a session be opened.
    stage.session().await;
    let second = Stage::start(Start::Join(vec![stage.address.clone()])).await;
    let status = async |mut master: MasterClient<Channel>| {
        let status = master.cluster_status(pb::ClusterStatusRequest {}).await?.into_inner();
        let voters = status.masters.iter().filter(|member| member.voter).count();
        if voters == 2 {
            Ok(Response::new(()))
        } else {
            Err(Error::unavailable("the second master has no vote yet").into())
        }
    };
    stage.patiently(status).await.unwrap();
    // If the machine stalls during the join, the second master can win an election.
    let leads = async |stage: &Stage| {
        let open = pb::OpenSessionRequest { nonce: vec![8; 16].into() };
        MasterClient::new(stage.channel()).open_session(open).await.is_ok()
    };
    let (mut stage, mut second, deadline) = (stage, second, tokio::time::Instant::now() + TIMEOUT);
    while !leads(&stage).await {
        assert!(tokio::time::Instant::now() < deadline, "no master leads");
        (stage, second) = (second, stage);
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let server = chunkserver(&stage, 1, Yes::default()).await;
    let look = async |max_staleness_ms, min_rev| {
        let freshness = Some(pb::Freshness { max_staleness_ms, min_rev });
        let request = pb::StatRequest { path: "/".into(), freshness, ..Default::default() };
        MasterClient::new(stage.channel()).stat(request).await.map(drop).map_err(Error::from)
    };
    let hour = 3_600_000;
    assert_eq!(look(hour, 0).await, Ok(()));
    second.end().await;
    // The quorum's last confirmation rightly counts a little longer: 40 ms for lookups, 150 ms for heartbeats.
    tokio::time::sleep(Duration::from_millis(200)).await;
    let request = pb::HeartbeatRequest { server, epoch: 1, reported: 1, ..Default::default() };
    let mut registry = RegistryClient::new(stage.channel());
    let (newest, bounded, old, floor, beat) = tokio::join!(
        look(0, 0),
        look(1, 0),
        look(hour, 0),
        look(hour, u64::MAX),
        registry.heartbeat(request)
    );
    assert!(newest.is_err(), "a leader without a quorum may not have the newest state");
    assert!(bounded.is_err(), "the state is older than 1 ms");
    assert_eq!(old, Ok(()));
    assert!(matches!(floor, Err(Error::TooOld { .. })), "the state is older than the client's: {floor:?}");
    let leads = beat.is_ok_and(|reply| reply.into_inner().leader);
    assert!(!leads, "guard answer_without_quorum: the others may have another leader");
    stage.end().await;
}
