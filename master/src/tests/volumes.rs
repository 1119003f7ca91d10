//! A root group and its volume, with clocks that the test moves ahead and a chunkserver that it plays.

use std::sync::Arc;

use gfs_proto::id::ClusterId;
use gfs_proto::leader::Master as Client;
use gfs_proto::path::FilePath;
use gfs_proto::pb::registry_client::RegistryClient;
use gfs_proto::time::{Clock, Moment, SystemClock, UnixMs};
use gfs_proto::volume::{Group, Volume, VolumeState};
use gfs_proto::{Error, net, pb};
use gfs_state::lookup::volumes::volume_list;
use parking_lot::Mutex;
use tonic::transport::Channel;

use super::*;
use crate::VolumeStart;

const MINUTE: Duration = Duration::from_secs(60);

struct ClockAhead {
    real: SystemClock,
    ahead: Mutex<Duration>,
}

impl Clock for ClockAhead {
    fn wall(&self) -> UnixMs {
        self.real.wall().plus(*self.ahead.lock())
    }
    fn moment(&self) -> Moment {
        self.real.moment().plus(*self.ahead.lock())
    }
}

/// A group of one master.
struct Lone {
    master: Master,
    clock: Arc<ClockAhead>,
}

impl Lone {
    async fn start(mode: StartMode) -> Self {
        let clock = Arc::new(ClockAhead { real: SystemClock::new(), ahead: Mutex::default() });
        Self {
            master: start_in(Environment { clock: clock.clone(), ..Environment::of_test() }, mode).await,
            clock,
        }
    }

    async fn root_group() -> Self {
        let (chunk_bytes, trash, session) = (ChunkBytes::DEFAULT, TIMEOUT, crate::SESSION_DEFAULT);
        let root = Self::start(StartMode::Bootstrap(BootstrapConfig {
            chunk_bytes,
            replication: 1,
            trash,
            session,
        }))
        .await;
        until("the root group serves", async || root.look_up("/").await.ok()).await;
        root
    }

    async fn add_volume(&self, path: &str) -> Self {
        let start = VolumeStart {
            path: FilePath::parse(path).unwrap(),
            root_masters: vec![self.master.address.clone()],
        };
        let volume = Self::start(StartMode::Volume(start)).await;
        until("the volume serves", async || volume.look_up(path).await.ok()).await;
        volume
    }

    fn channel(&self) -> Channel {
        net::channel(Environment::of_test().net, &self.master.address, TIMEOUT).unwrap()
    }
    fn client(&self) -> Client {
        Client::of_cluster(self.channel(), self.master.node.cluster())
    }
    fn cluster(&self) -> String {
        self.master.node.cluster().to_string()
    }
    fn state_of_first_volume(&self) -> VolumeState {
        volume_list(&self.master.node.view()).unwrap().volumes[0].state
    }

    async fn look_up(&self, path: &str) -> Result<()> {
        let at = Some(pb::Address { path: path.to_owned(), ..Default::default() });
        self.client().files().look(pb::LookRequest { at, ..Default::default() }).await?;
        Ok(())
    }

    /// Registers a chunkserver, which has the id `server` unless that is 0, and reports these replicas.
    async fn register(&self, server: u64, handles: &[u64]) -> Result<u64> {
        let mut registry = RegistryClient::new(self.channel());
        let request = pb::RegisterRequest {
            cluster: self.cluster(),
            uuid: vec![7; 16].into(),
            server,
            address: "127.0.0.1:1".to_owned(),
            epoch: 1,
            boot: vec![8; 16].into(),
            release: env!("CARGO_PKG_VERSION").to_owned(),
            ..Default::default()
        };
        let server = registry.register(request).await?.into_inner().server;
        let replica = |handle: &u64| pb::ReplicaReport {
            handle: *handle,
            version: 1,
            adopted: 1,
            ..Default::default()
        };
        let replicas = handles.iter().map(replica).collect();
        let whole = pb::ReportRequest {
            epoch: 1,
            sequence: 1,
            full: true,
            first: true,
            last: true,
            ..Default::default()
        };
        registry.report(pb::ReportRequest { cluster: self.cluster(), server, replicas, ..whole }).await?;
        Ok(server)
    }

    async fn stop(self) {
        self.master.stop.cancel();
        self.master.running.await.unwrap().unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn volume_serves_for_ten_minutes_without_updates() {
    let root = Lone::root_group().await;
    let volume = root.add_volume("/v").await;
    root.stop().await;
    *volume.clock.ahead.lock() = 7 * MINUTE;
    volume.look_up("/v").await.unwrap();
    *volume.clock.ahead.lock() = 10 * MINUTE;
    assert!(matches!(volume.look_up("/v").await, Err(Error::VolumeUnavailable { .. })));
    volume.stop().await;
}

#[tokio::test(start_paused = true)]
async fn lost_volume_keeps_its_path_while_it_may_serve() {
    let root = Lone::root_group().await;
    let volume = root.add_volume("/v").await;
    let give_up =
        async || root.client().volumes().remove(pb::RemoveVolumeRequest { volume: 1, lost: true }).await;
    until("its masters answer", async || {
        give_up().await.unwrap_err().message().contains("answer").then_some(())
    })
    .await;
    volume.stop().await;
    until("it is given up", async || give_up().await.ok()).await;
    let given_up_at = *root.clock.ahead.lock();
    let has_left = async || {
        *root.clock.ahead.lock() += Duration::from_secs(10);
        (root.state_of_first_volume() == VolumeState::Lost).then_some(())
    };
    until("it has left", has_left).await;
    assert!(*root.clock.ahead.lock() - given_up_at > 11 * MINUTE);
    assert!(matches!(root.look_up("/v").await, Err(Error::NotFound { .. })));
    root.stop().await;
}

#[tokio::test(start_paused = true)]
async fn group_hears_only_of_its_own_replicas_and_sessions() {
    let root = Lone::root_group().await;
    let volume = root.add_volume("/v").await;
    assert!(matches!(volume.register(0, &[]).await, Err(Error::Unavailable { .. })), "it numbers no server");
    let first = Group::from_number(1).unwrap().ids().start;
    let handles = [1, 2, first + 1];
    let server = root.register(0, &handles).await.unwrap();
    until("the volume knows the server", async || volume.register(server, &handles).await.ok()).await;
    let servers = volume.client().disk_free(pb::DiskFreeRequest {}).await.unwrap().into_inner().servers;
    assert_eq!(servers.iter().map(|status| (status.id, status.chunks)).collect::<Vec<_>>(), [(server, 1)]);

    let request =
        pb::ExpiredClientsRequest { cluster: volume.cluster(), server, clients: vec![2, first + 2] };
    let reply = RegistryClient::new(volume.channel()).expired_clients(request).await.unwrap();
    assert_eq!(reply.into_inner().expired, [first + 2]);
    tokio::join!(root.stop(), volume.stop());
}

#[tokio::test(start_paused = true)]
async fn number_that_a_chunkserver_knows_is_not_given_out() {
    let root = Lone::root_group().await;
    let server = root.register(0, &[]).await.unwrap();
    let unlisted = Volume {
        group: Group::from_number(4).unwrap(),
        path: FilePath::parse("/old").unwrap(),
        cluster: ClusterId::from_bytes([4; 16]),
        masters: vec!["127.0.0.1:1".to_owned()],
        state: VolumeState::Serving,
        serial: 1,
    };
    let report = async || {
        let volumes = vec![(&unlisted).into()];
        let request =
            pb::HeartbeatRequest { cluster: root.cluster(), server, epoch: 1, volumes, ..Default::default() };
        RegistryClient::new(root.channel()).heartbeat(request).await.unwrap();
    };
    report().await;
    let volume = root.add_volume("/new").await;
    assert_eq!(Group::of_id(volume.master.node.id().raw()).number(), 5);

    report().await;
    root.client().volumes().remove(pb::RemoveVolumeRequest { volume: 4, lost: true }).await.unwrap();
    let list = root.client().volumes().list(pb::ListVolumesRequest {}).await.unwrap().into_inner();
    assert_eq!((list.unlisted.len(), root.state_of_first_volume()), (0, VolumeState::Lost));
    tokio::join!(root.stop(), volume.stop());
}
