//! The servers on the simulated hosts, and the state that survives their crashes.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::{Context, Result};
use gfs_chunkserver::ChunkserverConfig;
use gfs_chunkserver::store::{Options, Store};
use gfs_master::raft::{BootstrapConfig, Node, NodeConfig, ReadView, StartMode, Timers};
use gfs_master::{AccessConfig, VolumeStart};
use gfs_memory_files::MemoryFiles;
use gfs_proto::access::InvitationSource;
use gfs_proto::files::Files;
use gfs_proto::path::FilePath;
use gfs_proto::random::SeededRandom;
use gfs_proto::size::{CHUNK_BYTES_MAX, ChunkBytes};
use gfs_proto::{Environment, Error};
use tokio_util::sync::CancellationToken;
use turmoil::Sim;

use crate::environment::{self, Knobs};
use crate::plan::Plan;
use crate::{disk_errors, fail_points};

/// The groups of masters are numbered by the plan. The cluster may give its volumes other numbers.
pub(crate) const ROOT_GROUP: usize = 0;
/// The master that creates the cluster.
pub(crate) const FIRST_MASTER: &str = "master-1";
/// How often the master of a volume checks whether the operator wants it to run.
const WANTED_LOOK: Duration = Duration::from_millis(50);

/// The ports of a master. If masters move in a run, they use the next one after each crash.
const MASTER_PORTS: [u16; 2] = [7000, 7001];
const CHUNKSERVER_PORT: u16 = 7100;
/// Size of the disks of a chunkserver.
pub(crate) const DISK_BYTES: u64 = 1 << 30;
/// Space of a disk that chunks may not use.
const HEADROOM_BYTES: u64 = 16 << 20;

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
    /// The group of a master; the root group for all other servers.
    pub(crate) group: usize,
    pub(crate) knobs: Arc<Knobs>,
    /// A chunkserver's disks.
    pub(crate) files: MemoryFiles,
    /// The parent of a master's data directories. Each start uses a copy, so that a crash preserves the files
    /// of that moment.
    directory: PathBuf,
    life: Cell<u64>,
    pub(crate) number: u64,
    /// How many of its writes and syncs had been made to fail before its last start.
    failed_writes_before: Cell<u64>,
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
    /// The groups whose masters should run.
    wanted: Rc<RefCell<BTreeSet<usize>>>,
    /// The file in which the first master of a secured cluster keeps the invitation for chunkservers.
    invitations: PathBuf,
}

impl Servers {
    pub(crate) fn new(plan: &Rc<Plan>, directory: &Path) -> Self {
        let mut all = BTreeMap::new();
        let mut counts = vec![
            (Role::Master, ROOT_GROUP, "master".to_owned(), plan.masters),
            (Role::Shadow, ROOT_GROUP, "shadow".to_owned(), plan.shadows),
            (Role::Chunkserver, ROOT_GROUP, "chunkserver".to_owned(), plan.chunkservers),
        ];
        for group in 1..plan.passing_groups().end {
            let lasting = plan.volumes.filter(|_| plan.lasting_groups().contains(&group));
            counts.push((
                Role::Master,
                group,
                format!("master-v{group}"),
                lasting.map_or(1, |all| all.masters),
            ));
        }
        for (role, group, prefix, count) in counts {
            for index in 1..=count {
                let name = format!("{prefix}-{index}");
                let server = Server {
                    name: name.clone(),
                    role,
                    group,
                    knobs: Arc::default(),
                    files: MemoryFiles::new(DISK_BYTES),
                    directory: directory.join(&name),
                    life: Cell::new(0),
                    failed_writes_before: Cell::new(0),
                    number: all.len() as u64 + 1,
                    node: RefCell::default(),
                    store: RefCell::default(),
                    ended: RefCell::default(),
                    died: RefCell::default(),
                };
                all.insert(name, Rc::new(server));
            }
        }
        Self {
            plan: plan.clone(),
            all: Rc::new(all),
            wanted: Rc::new(RefCell::new([ROOT_GROUP].into())),
            invitations: directory.join("invitation"),
        }
    }

    /// The servers with this role, without the masters of volumes.
    pub(crate) fn of(&self, role: Role) -> impl Iterator<Item = &Rc<Server>> {
        self.all.values().filter(move |server| server.role == role && server.group == ROOT_GROUP)
    }

    /// The masters of a group, then its shadows.
    pub(crate) fn members(&self, group: usize) -> impl Iterator<Item = &Rc<Server>> {
        self.all.values().filter(move |server| server.role != Role::Chunkserver && server.group == group)
    }

    pub(crate) fn wanted_groups(&self) -> Vec<usize> {
        self.wanted.borrow().iter().copied().collect()
    }

    pub(crate) fn is_wanted(&self, group: usize) -> bool {
        self.wanted.borrow().contains(&group)
    }

    /// Starts the masters of a volume, or stops them for good.
    pub(crate) fn set_wanted(&self, group: usize, is_wanted: bool) {
        let mut wanted = self.wanted.borrow_mut();
        if is_wanted {
            wanted.insert(group)
        } else {
            wanted.remove(&group)
        };
    }

    async fn wait_until_wanted_is(&self, group: usize, is_wanted: bool) {
        while self.is_wanted(group) != is_wanted {
            tokio::time::sleep(WANTED_LOOK).await;
        }
    }

    /// The running masters of a group, without its shadows.
    pub(crate) fn nodes(&self, group: usize) -> impl Iterator<Item = Node> {
        let masters = self.members(group).filter(|server| server.role == Role::Master);
        masters.filter_map(|server| server.node.borrow().clone())
    }

    /// The newest state that a master of a group has.
    pub(crate) fn newest_view(&self, group: usize) -> Option<ReadView> {
        self.nodes(group).map(|node| node.view()).max_by_key(|view| view.applied())
    }

    /// Where a server finds its invitation.
    fn invitation_for(&self, role: Role) -> InvitationSource {
        match role {
            _ if !self.plan.is_secured() => InvitationSource::None,
            Role::Master | Role::Shadow => InvitationSource::File(self.invitations.with_extension("master")),
            Role::Chunkserver => InvitationSource::File(self.invitations.clone()),
        }
    }

    /// The first server that matches.
    pub(crate) fn find(&self, is: impl Fn(&Server) -> bool) -> Option<Rc<Server>> {
        self.all.values().find(|server| is(server)).cloned()
    }

    /// Addresses of the root group's masters, then of the shadows. If masters move, these are all addresses that they may have.
    pub(crate) fn masters(&self) -> Vec<String> {
        let ports = if self.plan.moves { &MASTER_PORTS[..] } else { &MASTER_PORTS[..1] };
        let servers = || self.of(Role::Master).chain(self.of(Role::Shadow));
        let at = |port: &u16| servers().map(|server| format!("{}:{port}", server.name)).collect::<Vec<_>>();
        ports.iter().flat_map(at).collect()
    }

    /// The name of a master that considers itself leader of this group.
    pub(crate) fn leader(&self, group: usize) -> Option<String> {
        let leads = |server: &&Rc<Server>| {
            server.node.borrow().as_ref().is_some_and(|node| node.leadership().borrow().leading)
        };
        self.members(group).find(leads).map(|server| server.name.clone())
    }
}

impl Server {
    /// Runs the server until it ends by itself or its host crashes.
    pub(crate) async fn run(self: Rc<Self>, servers: Servers) {
        fail_points::begin(self.number, Some(self.clone()));
        self.failed_writes_before.set(disk_errors::count_failed_writes(&self));
        let ended = match self.role {
            Role::Master if self.group != ROOT_GROUP => self.run_master_while_wanted(&servers).await,
            Role::Master | Role::Shadow => self.run_master(&servers, CancellationToken::new()).await,
            Role::Chunkserver => self.run_chunkserver(&servers).await,
        };
        tracing::warn!(?ended, "a server ended by itself");
        *self.ended.borrow_mut() = Some(ended);
    }

    fn environment(&self, plan: &Plan) -> Environment {
        let seed = plan.seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) ^ (self.number << 32) ^ self.life.get();
        environment::environment(plan, seed, plan.rate_ppm(self.number), &self.knobs)
    }

    /// The address of a master until it moves.
    pub(crate) fn first_address(&self) -> String {
        format!("{}:{}", self.name, MASTER_PORTS[0])
    }

    /// How often the server has crashed.
    pub(crate) fn life(&self) -> u64 {
        self.life.get()
    }

    /// Whether a transient fault has hit a write or a sync of this process.
    pub(crate) fn has_failed_write(&self) -> bool {
        disk_errors::count_failed_writes(self) > self.failed_writes_before.get()
    }

    /// Whether this master has completed its first start.
    pub(crate) fn has_started(&self) -> bool {
        gfs_master::identity::has_started(&self.life_directory())
    }

    /// Empties the disks of a chunkserver that is down.
    pub(crate) fn lose_disks(&self) -> Result<()> {
        self.files.empty_directory(Path::new("/"), &[]);
        if self.directory.exists() {
            std::fs::remove_dir_all(&self.directory)?;
        }
        Ok(())
    }

    pub(crate) fn life_directory(&self) -> PathBuf {
        self.directory.join(self.life.get().to_string())
    }

    async fn run_master_while_wanted(&self, servers: &Servers) -> Result<(), Error> {
        servers.wait_until_wanted_is(self.group, true).await;
        let stop = CancellationToken::new();
        let stopping = async {
            servers.wait_until_wanted_is(self.group, false).await;
            stop.cancel();
            std::future::pending().await
        };
        let ended = tokio::select! {
            ended = self.run_master(servers, stop.clone()) => ended,
            ended = stopping => ended,
        };
        if stop.is_cancelled() {
            *self.node.borrow_mut() = None;
            std::future::pending::<()>().await;
        }
        ended
    }

    async fn run_master(&self, servers: &Servers, stop: CancellationToken) -> Result<(), Error> {
        let plan = &servers.plan;
        let environment = self.environment(plan);
        // The root group finds a volume only while some of its masters keep their addresses.
        let moves = plan.moves && self.group == ROOT_GROUP;
        let port = if moves && self.life.get() % 2 == 1 { MASTER_PORTS[1] } else { MASTER_PORTS[0] };
        let listener =
            environment.net.listen(&format!("0.0.0.0:{port}")).await.map_err(Error::unavailable)?;
        let creates_secured_cluster = self.name == FIRST_MASTER && plan.is_secured();
        let config = NodeConfig {
            timers: Timers {
                heartbeat: plan.heartbeat,
                election_min: plan.election.0,
                election_max: plan.election.1,
            },
            block_cache_bytes: 1 << 20,
            checkpoint_every: plan.checkpoint_every,
            log_keep: plan.log_keep,
            scale: plan.scale,
            // Fewer than a master can miss in a run.
            replay_entries_max: 200,
            // The machine's free space must not influence a run; fail points simulate full disks.
            headroom_bytes: None,
            access: AccessConfig {
                closed: creates_secured_cluster,
                invitation: servers.invitation_for(self.role),
                invite_file: creates_secured_cluster.then(|| servers.invitations.clone()),
            },
            ..NodeConfig::new(self.life_directory(), format!("{}:{port}", self.name))
        };
        // If all masters move at once, each needs `--join` to find the others (docs/run/operations.md).
        let needs_addresses = moves && self.life.get() > 0;
        let origin = if self.group != ROOT_GROUP {
            let path = FilePath::parse(&plan.path_of(self.group)).map_err(Error::internal)?;
            let volume = VolumeStart { path, root_masters: servers.masters() };
            match servers.members(self.group).next().is_some_and(|first| first.name == self.name) {
                true => StartMode::Volume(volume),
                false => StartMode::JoinVolume { volume, shadow: false },
            }
        } else if self.name == FIRST_MASTER && !needs_addresses {
            StartMode::Bootstrap(BootstrapConfig {
                chunk_bytes: ChunkBytes::parse(plan.chunk_bytes).map_err(Error::internal)?,
                replication: plan.replication,
                trash: plan.trash,
                session: plan.session,
            })
        } else {
            StartMode::Join { masters: servers.masters(), shadow: self.role == Role::Shadow }
        };
        let look = |node: &Node| *self.node.borrow_mut() = Some(node.clone());
        gfs_master::run_node(config, &origin, environment, listener, stop, look).await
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
        let directories = if plan.is_secured() {
            // The store is open already. The server keeps only its credentials here, in real files.
            std::fs::create_dir_all(&self.directory).map_err(Error::internal)?;
            vec![self.directory.clone()]
        } else {
            directories
        };
        let config = ChunkserverConfig {
            invitation: servers.invitation_for(self.role),
            advertise: Some(format!("{}:{CHUNKSERVER_PORT}", self.name)),
            // In three racks, shards would be less safe than replicas, so nothing would be coded.
            rack: format!("rack-{}", if plan.code.is_some() { self.number } else { self.number % 3 }),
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
