//! Chunkservers that this process plays. Each has its own certificate, port and connections.

use std::collections::HashMap;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::{Context, Result};
use gfs_chunkserver::ChunkserverConfig;
use gfs_chunkserver::emulation::EmulatedServer;
use gfs_chunkserver::store::{Options, Store};
use gfs_memory_files::MemoryFiles;
use gfs_proto::access::InvitationSource;
use gfs_proto::batches::with_batches;
use gfs_proto::id::{ChunkHandle, ServerId};
use gfs_proto::pb::shards_server::ShardsServer;
use gfs_proto::work::Workers;
use gfs_proto::{Environment, pb};
use gfs_tests::{Cluster, Role, TIMEOUT, eventually};
use parking_lot::Mutex;
use tokio::runtime::{Builder, Handle};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::layout::Layout;
use super::orders::Orders;
use super::replicas::Replicas;

const THREADS: usize = 4;
const TICK: Duration = Duration::from_millis(20);
/// With a longer delay, the emulator itself could be why a server has lapsed.
const DELAY_MAX: Duration = Duration::from_millis(2500);

pub(super) struct Machine {
    pub(super) server: EmulatedServer,
    pub(super) replicas: Arc<Replicas>,
    /// The grants of which this server is about to become the primary.
    pub(super) grants: Mutex<HashMap<u64, pb::StoreVersionRequest>>,
    pub(super) receives_until: Mutex<Instant>,
    pub(super) stop: CancellationToken,
}

impl Machine {
    pub(super) fn set(&self, handle: u64, replica: Option<pb::ReplicaReport>) {
        self.replicas.set(handle, replica);
        self.server.note_change(ChunkHandle::from_raw(handle));
    }
}

pub(super) struct EmulatedFleet {
    pub(super) machines: Vec<Arc<Machine>>,
    /// Copies of replicas to other servers that have arrived.
    pub(super) copies: AtomicU64,
    pub(super) stop: CancellationToken,
    by_id: OnceLock<HashMap<ServerId, Arc<Machine>>>,
    layout: Layout,
    /// The longest delay of this process's timers since the last check.
    delay: Mutex<Duration>,
    pub(super) faults: Mutex<Vec<String>>,
}

impl EmulatedFleet {
    /// Returns when all servers have registered, without replicas.
    pub(super) async fn start(cluster: &Cluster, layout: Layout) -> Result<Arc<Self>> {
        let (environment, stop) = (Environment::real(), CancellationToken::new());
        let (mut machines, mut configs) = (Vec::new(), Vec::new());
        for number in 0..layout.servers {
            let directory = cluster.directory().join(format!("emulated/{number}"));
            std::fs::create_dir_all(&directory)?;
            let mut config = ChunkserverConfig::new([directory], cluster.masters());
            config.invitation = InvitationSource::File(cluster.invitation_file(Role::Chunkserver));
            config.rack = layout.rack(number).map(|rack| format!("rack-{rack}")).unwrap_or_default();
            let workers = Workers::Inline(Arc::new(|| Duration::ZERO));
            let options = Options { workers, segment_bytes: 64 << 10, ..Options::default() };
            let files = Arc::new(MemoryFiles::new(1 << 40));
            let store = Store::open(&config.data, options, files, &*environment.random)?;
            let replicas = Arc::new(Replicas::default());
            machines.push(Arc::new(Machine {
                server: EmulatedServer::new(store, replicas.clone(), &config, &environment)?,
                replicas,
                grants: Mutex::default(),
                receives_until: Mutex::new(Instant::now()),
                stop: stop.child_token(),
            }));
            configs.push(config);
        }
        let fleet = Arc::new(Self {
            machines,
            copies: AtomicU64::new(0),
            stop,
            by_id: OnceLock::new(),
            layout,
            delay: Mutex::default(),
            faults: Mutex::default(),
        });
        let threads = (0..THREADS).map(|_| fleet.start_thread()).collect::<Result<Vec<_>>>()?;
        for ((machine, config), thread) in fleet.machines.iter().zip(configs).zip(threads.iter().cycle()) {
            let (machine, fleet, environment) = (machine.clone(), fleet.clone(), environment.clone());
            let orders = Orders { machine: machine.clone(), fleet: fleet.clone() };
            let orders = with_batches(orders.clone()).add_service(ShardsServer::new(orders));
            let running = async move {
                let listener = environment.net.listen("127.0.0.1:0").await?;
                anyhow::Ok(
                    machine.server.run(config, environment, listener, orders, machine.stop.clone()).await?,
                )
            };
            thread.spawn(async move {
                if let Err(error) = running.await {
                    fleet.faults.lock().push(format!("a server has ended: {error}"));
                }
            });
        }
        let ids = eventually("all servers register", 2 * TIMEOUT, async || fleet.ids()).await?;
        fleet.by_id.get_or_init(|| ids.into_iter().zip(fleet.machines.iter().cloned()).collect());
        Ok(fleet)
    }

    /// Each thread has its own runtime, which takes its tasks in order. A shared one lets some of a thousand servers starve.
    fn start_thread(self: &Arc<Self>) -> Result<Handle> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let (handle, measuring) = (runtime.handle().clone(), runtime.spawn(self.clone().measure_delays()));
        std::thread::Builder::new().name("emulator".into()).spawn(move || runtime.block_on(measuring))?;
        Ok(handle)
    }

    async fn measure_delays(self: Arc<Self>) {
        while !self.stop.is_cancelled() {
            let due = Instant::now() + TICK;
            tokio::time::sleep_until(due).await;
            let mut delay = self.delay.lock();
            *delay = due.elapsed().max(*delay);
        }
    }

    pub(super) fn ids(&self) -> Result<Vec<ServerId>> {
        self.machines.iter().map(|machine| machine.server.id().context("a server has no id")).collect()
    }

    pub(super) fn running(&self, id: ServerId) -> Option<Arc<Machine>> {
        self.by_id.get()?.get(&id).filter(|machine| !machine.stop.is_cancelled()).cloned()
    }

    pub(super) fn all_running(&self) -> impl Iterator<Item = &Arc<Machine>> {
        self.machines.iter().filter(|machine| !machine.stop.is_cancelled())
    }

    /// A whole piece may go only if enough replicas, or all shards, are as new. Scenes remove no file for good.
    pub(super) fn check_deletion(&self, deleted: &pb::ReplicaReport) {
        let has = |stored: ChunkHandle, count: usize| {
            let others = self.machines.iter().filter_map(|machine| machine.replicas.get(stored.raw()));
            others.filter(|other| !other.partial && other.adopted >= deleted.adopted).nth(count - 1).is_some()
        };
        let chunk = ChunkHandle::from_raw(deleted.handle).chunk();
        let has_all_shards = self
            .layout
            .code
            .is_some_and(|code| chunk.pieces().skip(1).take(code.shards().into()).all(|shard| has(shard, 1)));
        if !deleted.partial && deleted.length > 0 && !has_all_shards && !has(chunk, self.layout.replication())
        {
            self.faults.lock().push(format!("a replica that is needed was deleted: {deleted:?}"));
        }
    }

    pub(super) fn forget_delays(&self) -> Duration {
        std::mem::take(&mut self.delay.lock())
    }

    /// What has gone wrong since the last call.
    pub(super) fn take_faults(&self) -> Vec<String> {
        let (mut faults, delay) = (std::mem::take(&mut *self.faults.lock()), self.forget_delays());
        faults.extend((delay >= DELAY_MAX).then(|| format!("void: the emulator fell behind by {delay:.1?}")));
        faults
    }
}
