//! The servers on the simulated hosts, and the state that survives their crashes.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::{Context, Result};
use gfs_chunkserver::ChunkserverConfig;
use gfs_chunkserver::store::{Options, Store};
use gfs_master::raft::{BootstrapConfig, Node, NodeConfig, StartMode, Timers};
use gfs_memory_files::MemoryFiles;
use gfs_proto::files::Files;
use gfs_proto::random::SeededRandom;
use gfs_proto::size::{CHUNK_BYTES_MAX, ChunkBytes};
use gfs_proto::{Environment, Error};
use tokio_util::sync::CancellationToken;
use turmoil::Sim;

use crate::environment::{self, Knobs};
use crate::fail_points;
use crate::plan::Plan;

/// The ports of a master. If masters move in a run, they use the next one after each crash.
const MASTER_PORTS: [u16; 2] = [7000, 7001];
const CHUNKSERVER_PORT: u16 = 7100;
/// Size of the disks of a chunkserver.
pub(crate) const DISK_BYTES: u64 = 1 << 30;
/// Space of a disk that chunks may not use.
const HEADROOM_BYTES: u64 = 16 << 20;
/// Number of replicas of a chunk.
pub(crate) const REPLICATION: u32 = 3;

/// The role of a host.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Role {
    Master,
    Shadow,
    Chunkserver,
}

/// A server: the state that survives a crash, and handles to the running node or store.
pub(crate) struct Server {
    pub(crate) name: String,
    pub(crate) role: Role,
    pub(crate) knobs: Arc<Knobs>,
    /// A chunkserver's disks.
    pub(crate) files: MemoryFiles,
    /// The parent of a master's data directories. Each start uses a copy, so that a crash preserves the files
    /// of that moment.
    directory: PathBuf,
    life: Cell<u64>,
    pub(crate) number: u64,
    /// The running node or store, for inspection only.
    pub(crate) node: RefCell<Option<Node>>,
    pub(crate) store: RefCell<Option<Store>>,
    /// The result with which the server ended by itself.
    pub(crate) ended: RefCell<Option<Result<(), Error>>>,
    /// The fail point at which the server died. Its tasks may still run, but have no effect.
    pub(crate) died: RefCell<Option<Result<&'static str>>>,
}

/// All servers of a run.
#[derive(Clone)]
pub(crate) struct Servers {
    pub(crate) plan: Rc<Plan>,
    pub(crate) all: Rc<BTreeMap<String, Rc<Server>>>,
}

impl Servers {
    pub(crate) fn new(plan: &Rc<Plan>, directory: &Path) -> Self {
        let mut all = BTreeMap::new();
        let counts = [
            (Role::Master, "master", plan.masters),
            (Role::Shadow, "shadow", plan.shadows),
            (Role::Chunkserver, "chunkserver", plan.chunkservers),
        ];
        for (role, prefix, count) in counts {
            for index in 1..=count {
                let name = format!("{prefix}-{index}");
                let server = Server {
                    name: name.clone(),
                    role,
                    knobs: Arc::default(),
                    files: MemoryFiles::new(DISK_BYTES),
                    directory: directory.join(&name),
                    life: Cell::new(0),
                    number: all.len() as u64 + 1,
                    node: RefCell::default(),
                    store: RefCell::default(),
                    ended: RefCell::default(),
                    died: RefCell::default(),
                };
                all.insert(name, Rc::new(server));
            }
        }
        Self { plan: plan.clone(), all: Rc::new(all) }
    }

    pub(crate) fn of(&self, role: Role) -> impl Iterator<Item = &Rc<Server>> {
        self.all.values().filter(move |server| server.role == role)
    }

    /// The first server that matches.
    pub(crate) fn find(&self, is: impl Fn(&Server) -> bool) -> Option<Rc<Server>> {
        self.all.values().find(|server| is(server)).cloned()
    }

    /// Addresses of the masters, then of the shadows. If masters move, these are all addresses that they may have.
    pub(crate) fn masters(&self) -> Vec<String> {
        let ports = if self.plan.moves { &MASTER_PORTS[..] } else { &MASTER_PORTS[..1] };
        let servers = || self.of(Role::Master).chain(self.of(Role::Shadow));
        let at = |port: &u16| servers().map(|server| format!("{}:{port}", server.name)).collect::<Vec<_>>();
        ports.iter().flat_map(at).collect()
    }

    /// The name of a master that considers itself leader.
    pub(crate) fn leader(&self) -> Option<String> {
        let leads = |server: &&Rc<Server>| {
            server.node.borrow().as_ref().is_some_and(|node| node.leadership().borrow().leading)
        };
        self.of(Role::Master).find(leads).map(|server| server.name.clone())
    }
}

impl Server {
    /// Runs the server until it ends by itself or its host crashes.
    pub(crate) async fn run(self: Rc<Self>, servers: Servers) {
        fail_points::begin(self.number, Some(self.clone()));
        let ended = match self.role {
            Role::Master | Role::Shadow => self.run_master(&servers).await,
            Role::Chunkserver => self.run_chunkserver(&servers).await,
        };
        tracing::warn!(?ended, "a server ended by itself");
        *self.ended.borrow_mut() = Some(ended);
    }

    fn environment(&self, plan: &Plan) -> Environment {
        let seed = plan.seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) ^ (self.number << 32) ^ self.life.get();
        environment::environment(seed, plan.rate_ppm(self.number), plan.disk, &self.knobs)
    }

    fn life_directory(&self) -> PathBuf {
        self.directory.join(self.life.get().to_string())
    }

    async fn run_master(&self, servers: &Servers) -> Result<(), Error> {
        let plan = &servers.plan;
        let environment = self.environment(plan);
        let port = if plan.moves && self.life.get() % 2 == 1 { MASTER_PORTS[1] } else { MASTER_PORTS[0] };
        let listener =
            environment.net.listen(&format!("0.0.0.0:{port}")).await.map_err(Error::unavailable)?;
        let config = NodeConfig {
            timers: Timers {
                heartbeat: plan.heartbeat,
                election_min: plan.election.0,
                election_max: plan.election.1,
            },
            block_cache_bytes: 1 << 20,
            checkpoint_every: plan.checkpoint_every,
            log_keep: plan.log_keep,
            // The machine's free space must not influence a run; fail points simulate full disks.
            headroom_bytes: None,
            ..NodeConfig::new(self.life_directory(), format!("{}:{port}", self.name))
        };
        let origin = if self.name == "master-1" {
            StartMode::Bootstrap(BootstrapConfig {
                chunk_bytes: ChunkBytes::parse(plan.chunk_bytes).map_err(Error::internal)?,
                replication: REPLICATION,
                trash: plan.trash,
                session: plan.session,
            })
        } else {
            StartMode::Join { masters: servers.masters(), shadow: self.role == Role::Shadow }
        };
        let look = |node: &Node| *self.node.borrow_mut() = Some(node.clone());
        gfs_master::run_node(config, &origin, environment, listener, CancellationToken::new(), look).await
    }

    async fn run_chunkserver(&self, servers: &Servers) -> Result<(), Error> {
        let plan = &servers.plan;
        let environment = self.environment(plan);
        let address = format!("0.0.0.0:{CHUNKSERVER_PORT}");
        let listener = environment.net.listen(&address).await.map_err(Error::unavailable)?;
        let directories: Vec<PathBuf> =
            (1..=plan.disks).map(|disk| PathBuf::from(format!("/disk-{disk}"))).collect();
        let options = Options {
            chunk_bytes_max: ChunkBytes::parse(CHUNK_BYTES_MAX.into()).map_err(Error::internal)?,
            segment_bytes: plan.segment_bytes,
            segments: plan.segments,
            headroom_bytes: HEADROOM_BYTES,
            open_files: 64,
            add_directories: false,
            workers: environment.workers.clone(),
        };
        let files: Arc<dyn Files> = Arc::new(self.files.clone());
        let store = Store::open(&directories, options, files, &*environment.random)
            .map_err(|error| Error::unavailable(format!("store: {error}")))?;
        *self.store.borrow_mut() = Some(store.clone());
        let config = ChunkserverConfig {
            advertise: Some(format!("{}:{CHUNKSERVER_PORT}", self.name)),
            rack: format!("rack-{}", self.number % 3),
            buffer_bytes: plan.buffer_bytes,
            ..ChunkserverConfig::new(directories, servers.masters())
        };
        gfs_chunkserver::run_with_store(store, config, environment, listener, CancellationToken::new()).await
    }

    /// Lets the server die at a fail point: its disks keep their current state, and its tasks have no effect
    /// any more.
    pub(crate) fn die(&self, point: &'static str) {
        if self.knobs.dead.swap(true, Ordering::Relaxed) {
            return;
        }
        let left = match self.role {
            Role::Chunkserver => {
                self.files.die_after(0);
                Ok(())
            }
            Role::Master | Role::Shadow => self.keep_directory(),
        };
        *self.died.borrow_mut() = Some(left.map(|()| point));
    }

    /// Copies a master's directory as it is now, for its next start.
    fn keep_directory(&self) -> Result<()> {
        let before = self.life_directory();
        self.life.set(self.life.get() + 1);
        copy_as_it_is(&before, &self.life_directory()).context("a master's directory can't be copied")
    }

    /// Crashes the host, and leaves its disks as a kill or power cut would.
    ///
    /// # Errors
    /// A master's directory can't be copied.
    pub(crate) fn crash(&self, sim: &mut Sim<'_>, power_cut: bool, random: &SeededRandom) -> Result<()> {
        self.before_crash(power_cut, random)?;
        let name = self.name.as_str();
        if !sim.is_host_running(name) {
            // The tasks and open databases of a server that ended by itself are dropped only when its host
            // starts again. So start the host before the crash.
            sim.bounce(name);
        }
        sim.crash(name);
        self.after_crash();
        Ok(())
    }

    /// Drops the handles to the running server, and applies the crash to its disks.
    fn before_crash(&self, power_cut: bool, random: &SeededRandom) -> Result<()> {
        *self.node.borrow_mut() = None;
        *self.store.borrow_mut() = None;
        *self.ended.borrow_mut() = None;
        // Dropping the server's tasks may pass fail points, which must not trigger now.
        let died = self.knobs.dead.swap(true, Ordering::Relaxed);
        if self.role != Role::Chunkserver {
            // If the master died at a fail point, its directory was already copied at that moment.
            return if died { Ok(()) } else { self.keep_directory() };
        }
        if power_cut {
            self.files.cut_power(random);
        } else {
            self.files.kill();
        }
        self.life.set(self.life.get() + 1);
        Ok(())
    }

    fn after_crash(&self) {
        self.knobs.dead.store(false, Ordering::Relaxed);
        self.knobs.stall_us.store(0, Ordering::Relaxed);
        *self.died.borrow_mut() = None;
        if self.role != Role::Chunkserver {
            let dead = self.directory.join((self.life.get() - 1).to_string());
            if let Err(error) = std::fs::remove_dir_all(&dead) {
                tracing::trace!(%error, "nothing to remove");
            }
        }
    }
}

/// Copies a directory of databases. If files have changed during the copy, repeats it.
fn copy_as_it_is(from: &Path, to: &Path) -> Result<()> {
    for _ in 0..100 {
        if !from.exists() {
            return Ok(());
        }
        let before = sizes(from);
        let copied = copy_tree(from, to);
        if copied.is_ok() && before.is_ok() && sizes(from).ok() == before.ok() {
            return Ok(());
        }
        std::fs::remove_dir_all(to)?;
        std::thread::sleep(Duration::from_millis(1));
    }
    anyhow::bail!("{} keeps changing", from.display())
}

fn sizes(directory: &Path) -> std::io::Result<BTreeMap<PathBuf, u64>> {
    let mut found = BTreeMap::new();
    for entry in std::fs::read_dir(directory)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            found.extend(sizes(&entry.path())?);
        } else {
            found.insert(entry.path(), entry.metadata()?.len());
        }
    }
    Ok(found)
}

fn copy_tree(from: &Path, to: &Path) -> std::io::Result<()> {
    std::fs::create_dir_all(to)?;
    for entry in std::fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy_tree(&entry.path(), &target)?;
        } else {
            std::fs::copy(entry.path(), target)?;
        }
    }
    Ok(())
}
