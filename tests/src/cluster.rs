//! A cluster of real processes in a temporary directory. All run on this host, or each on a host of its own.

mod disk;
mod exits;
mod in_memory;
mod lone_master;
mod membership;
mod secured;
mod upgrade;
mod volumes;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use gfs_client::{Client, ClusterStatusReply, Options};
use gfs_proto::pb::ServerStatus;
use rustix::process::Signal;
use tempfile::TempDir;

pub use self::lone_master::{LoneMaster, LoneMasters};
use self::volumes::AddedVolume;
pub use self::volumes::ROOT_GROUP;
use crate::binary::gfs_binary;
use crate::disks::Disks;
use crate::hosts::{Hosts, Loopback};
use crate::process::Process;
use crate::wait::{TIMEOUT, eventually, output_within};

/// How long a command may run. Some wait for the cluster, such as `gfs server drain`.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(180);
/// Timeout of one call to a group of masters.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// What a cluster consists of.
#[derive(Clone, Copy, Debug)]
pub struct Shape {
    /// Number of masters with a vote.
    pub masters: usize,
    /// Number of shadow masters.
    pub shadows: usize,
    /// Number of chunkservers.
    pub chunkservers: usize,
    /// Size of a chunk in bytes.
    pub chunk_bytes: u64,
    /// How long deleted files stay in the trash.
    pub trash: Duration,
    /// Size of the separate disk of each server. Such disks can lose power ([`Disks`]), and need root. With
    /// `None` the servers use this machine's disk.
    pub disk_bytes: Option<u64>,
    /// `RUST_LOG` of the servers; `None` keeps the value of this process.
    pub log: Option<&'static str>,
    /// Whether the cluster is secured from its start. `GFS_SECURED=1` or `GFS_CLOSED=1` makes that the default.
    pub closed: bool,
}

impl Default for Shape {
    /// One master and three chunkservers with small chunks: for tests that kill no master.
    fn default() -> Self {
        Self {
            masters: 1,
            shadows: 0,
            chunkservers: 3,
            chunk_bytes: 1 << 20,
            trash: Duration::from_secs(3 * 24 * 3600),
            disk_bytes: None,
            log: None,
            closed: ["GFS_SECURED", "GFS_CLOSED"]
                .into_iter()
                .filter_map(std::env::var_os)
                .any(|value| value == "1"),
        }
    }
}

/// The role of a server.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Role {
    /// A master with a vote.
    Master,
    /// A shadow master.
    Shadow,
    /// A chunkserver.
    Chunkserver,
}

impl Role {
    fn prefix(self) -> &'static str {
        match self {
            Self::Master => "master",
            Self::Shadow => "shadow",
            Self::Chunkserver => "chunkserver",
        }
    }

    fn name(self, index: usize) -> String {
        format!("{}-{}", self.prefix(), index + 1)
    }
}

/// A running cluster. Servers have the names `master-1`, `shadow-1`, `chunkserver-1` and so on.
#[derive(Debug)]
pub struct Cluster {
    // Declared before the directory: processes must end before their files are removed.
    servers: BTreeMap<String, Process>,
    /// Servers that won't come back.
    retired: BTreeMap<String, Process>,
    disks: Option<Disks>,
    directory: Option<TempDir>,
    shape: Shape,
    hosts: Arc<dyn Hosts>,
    /// Parts of ERROR lines that the test causes on purpose.
    expected_errors: Vec<&'static str>,
    /// Whether dropping the cluster skips the check for errors.
    judged_elsewhere: bool,
    /// Whether servers may exit on their own.
    ends_expected: bool,
    /// The program that runs user commands; `None` for the program under test.
    command_program: Option<PathBuf>,
    /// By path.
    volumes: BTreeMap<String, AddedVolume>,
    /// With those that were retired.
    volumes_added: usize,
    /// A command that sets the variables of all servers.
    variables: Vec<OsString>,
}

impl Cluster {
    /// Starts all servers on the loopback interface and waits until the cluster is up.
    ///
    /// # Errors
    /// The cluster does not start.
    pub async fn start(shape: Shape) -> Result<Self> {
        Self::start_on(shape, Arc::new(Loopback)).await
    }

    /// Starts all servers, each on its host, and waits until the cluster is up. This thread must be able to
    /// reach every host.
    ///
    /// # Errors
    /// The cluster does not start.
    pub async fn start_on(shape: Shape, hosts: Arc<dyn Hosts>) -> Result<Self> {
        Self::prepare_on(shape, hosts)?.start_prepared().await
    }

    /// Starts the servers of a cluster that was only prepared.
    ///
    /// # Errors
    /// The cluster does not start.
    pub async fn start_prepared(mut self) -> Result<Self> {
        if let Err(error) = self.come_up().await {
            // A panic about errors in the logs would hide this error.
            self.judge_elsewhere();
            let kept = self.keep();
            return Err(error.context(format!("the cluster's files are kept in {}", kept.display())));
        }
        Ok(self)
    }

    async fn come_up(&mut self) -> Result<()> {
        self.restart_all()?;
        self.wait_until_up().await
    }

    /// A cluster on the loopback interface whose servers are not started yet.
    ///
    /// # Errors
    /// No directory or no free port.
    pub fn prepare(shape: Shape) -> Result<Self> {
        Self::prepare_on(shape, Arc::new(Loopback))
    }

    /// A cluster whose servers are not started yet.
    ///
    /// # Errors
    /// No directory or no address.
    pub fn prepare_on(shape: Shape, hosts: Arc<dyn Hosts>) -> Result<Self> {
        Self::prepare_below(&std::env::temp_dir(), shape, hosts)
    }

    fn prepare_below(parent: &Path, shape: Shape, hosts: Arc<dyn Hosts>) -> Result<Self> {
        let directory = tempfile::Builder::new().prefix("gfs-test-").tempdir_in(parent)?;
        std::fs::create_dir(directory.path().join("logs"))?;
        let disks = shape.disk_bytes.map(|_| Disks::new(directory.path())).transpose()?;
        let mut cluster = Self {
            servers: BTreeMap::new(),
            retired: BTreeMap::new(),
            disks,
            directory: Some(directory),
            shape,
            hosts: hosts.clone(),
            expected_errors: Vec::new(),
            judged_elsewhere: false,
            ends_expected: false,
            command_program: None,
            volumes: BTreeMap::new(),
            volumes_added: 0,
            variables: Vec::new(),
        };
        let mut masters = Vec::new();
        for index in 0..shape.masters {
            masters.push(hosts.address(&Role::Master.name(index))?);
        }
        for (index, address) in masters.iter().enumerate() {
            cluster.add_master(Role::Master, index, address.clone(), &masters)?;
        }
        for index in 0..shape.shadows {
            let address = hosts.address(&Role::Shadow.name(index))?;
            cluster.add_master(Role::Shadow, index, address, &masters)?;
        }
        for index in 0..shape.chunkservers {
            let name = Role::Chunkserver.name(index);
            let address = hosts.address(&name)?;
            cluster.add_chunkserver(name, address, &masters)?;
        }
        Ok(cluster)
    }

    fn add_master(&mut self, role: Role, index: usize, address: String, masters: &[String]) -> Result<()> {
        let mut arguments: Vec<OsString> = if role == Role::Master && index == 0 {
            let bytes = self.shape.chunk_bytes;
            let trash_ms = self.shape.trash.as_millis();
            let trash = format!("{trash_ms}ms");
            vec![
                "--bootstrap".into(),
                "--chunk-size".into(),
                bytes.to_string().into(),
                "--trash".into(),
                trash.into(),
            ]
        } else {
            vec!["--join".into(), masters.join(",").into()]
        };
        if role == Role::Shadow {
            arguments.push("--shadow".into());
        }
        arguments.extend(self.access_flags(role, role == Role::Master && index == 0));
        self.add(role.name(index), "master", address, arguments)
    }

    fn add_chunkserver(&mut self, name: String, address: String, masters: &[String]) -> Result<()> {
        let mut arguments = vec!["--masters".into(), masters.join(",").into()];
        arguments.extend(self.access_flags(Role::Chunkserver, false));
        self.add(name, "chunkserver", address, arguments)
    }

    fn add(
        &mut self,
        name: String,
        command: &str,
        address: String,
        more: impl IntoIterator<Item = OsString>,
    ) -> Result<()> {
        if let (Some(disks), Some(bytes)) = (&mut self.disks, self.shape.disk_bytes) {
            disks.add(&name, bytes)?;
        }
        let mut arguments: Vec<OsString> = vec![command.into(), "--data".into(), self.data_of(&name).into()];
        arguments.extend(["--listen".into(), OsString::from(&address)]);
        arguments.extend(more);
        let log = self.directory().join("logs").join(format!("{name}.log"));
        let mut process = Process::new(&name, address, arguments, log, self.hosts.clone());
        if let Some(disks) = &self.disks {
            process.wrap(disks.wrapper(&name));
        }
        process.verbosity = self.shape.log;
        self.servers.insert(name, process);
        Ok(())
    }

    /// The directory with all files of this cluster.
    pub fn directory(&self) -> &Path {
        self.directory.as_ref().map_or(Path::new("."), TempDir::path)
    }
    /// Keeps the directory when the cluster is dropped; returns it.
    pub fn keep(&mut self) -> PathBuf {
        if let Some(directory) = &mut self.directory {
            directory.disable_cleanup(true);
        }
        self.directory().to_owned()
    }
    /// The data directory of a server.
    pub fn data_of(&self, name: &str) -> PathBuf {
        match &self.disks {
            // Use a directory below the mount point, so that the directory is missing if the disk is not
            // mounted.
            Some(disks) if disks.has(name) => disks.path(name).join("data"),
            _ => self.directory().join(name),
        }
    }
    /// Names of the servers with a role.
    pub fn names(&self, role: Role) -> Vec<String> {
        self.servers.keys().filter(|name| name.starts_with(role.prefix())).cloned().collect()
    }
    /// Addresses of the masters, without the shadows.
    pub fn masters(&self) -> Vec<String> {
        self.names(Role::Master).iter().filter_map(|name| self.address_of(name)).collect()
    }
    /// The address of a server.
    pub fn address_of(&self, name: &str) -> Option<String> {
        self.servers.get(name).map(|server| server.address.clone())
    }
    /// The name of the server at an address.
    pub fn name_at(&self, address: &str) -> Option<String> {
        let mut servers = self.servers.iter();
        servers.find(|(_, server)| server.address == address).map(|(name, _)| name.clone())
    }
    /// The process id of a server, while it runs.
    pub fn process_id(&self, name: &str) -> Option<u32> {
        self.servers.get(name)?.id()
    }
    /// The end of a server's log.
    pub fn log_of(&self, name: &str) -> String {
        self.servers.get(name).map(Process::log_tail).unwrap_or_default()
    }

    /// Kills a server with SIGKILL and waits for its exit.
    ///
    /// # Errors
    /// There is no such server.
    pub fn kill(&mut self, name: &str) -> Result<()> {
        self.server(name)?.kill()
    }
    /// Kills every server with SIGKILL.
    ///
    /// # Errors
    /// A process can't be killed.
    pub fn kill_all(&mut self) -> Result<()> {
        // Signals all servers before waiting, so that they die at the same time.
        self.signal_all(Signal::KILL)?;
        self.servers.values_mut().try_for_each(Process::kill)
    }
    /// Freezes a server (SIGSTOP): it stops answering, but its connections stay open. Returns when all its threads
    /// have stopped: until then, some of them may still answer.
    ///
    /// # Errors
    /// The server is not running.
    pub fn pause(&mut self, name: &str) -> Result<()> {
        let server = self.server(name)?;
        server.signal(Signal::STOP)?;
        server.freeze().map(drop)
    }
    /// Resumes a paused server; does nothing if it has exited in the meantime.
    ///
    /// # Errors
    /// There is no such server.
    pub fn resume(&mut self, name: &str) -> Result<()> {
        self.server(name)?.signal_if_it_runs(Signal::CONT).map(drop)
    }
    /// Starts a killed server again, with its directory and port.
    ///
    /// # Errors
    /// The server is running already, or can't start.
    pub fn restart(&mut self, name: &str) -> Result<()> {
        self.server(name)?.start()
    }
    /// Starts every server that is not running.
    ///
    /// # Errors
    /// A server can't start.
    pub fn restart_all(&mut self) -> Result<()> {
        self.servers.values_mut().try_for_each(Process::look)?;
        self.servers.values_mut().filter(|server| server.id().is_none()).try_for_each(Process::start)
    }
    /// Waits until a server exits on its own; returns its exit code and the end of its log.
    ///
    /// # Errors
    /// The server keeps running.
    pub async fn wait_for_end(&mut self, name: &str) -> Result<(Option<i32>, String)> {
        let server = self.server(name)?;
        let status =
            eventually("the server exits", TIMEOUT, async || server.ended()?.context("still running"))
                .await?;
        Ok((status.code(), server.log_tail()))
    }

    /// Allows ERROR lines with this text in the logs, because the test causes them on purpose.
    pub fn expect_error(&mut self, part: &'static str) {
        self.expected_errors.push(part);
    }

    /// Skips the check for errors when the cluster is dropped, because the caller checks the logs itself.
    pub fn judge_elsewhere(&mut self) {
        self.judged_elsewhere = true;
    }

    /// Sends a signal to every running server.
    fn signal_all(&mut self, signal: Signal) -> Result<()> {
        self.servers.values_mut().try_for_each(|server| server.signal_if_it_runs(signal).map(drop))
    }

    fn server(&mut self, name: &str) -> Result<&mut Process> {
        self.servers.get_mut(name).with_context(|| format!("no server {name}"))
    }

    /// A client of the deprecated SDK, for the tests of that SDK. Others use [`Cluster::connect`].
    ///
    /// # Errors
    /// No leader answers.
    pub async fn client(&self) -> Result<Client> {
        self.client_with(&self.masters(), Options::default()).await
    }

    /// The state of the cluster as its leader sees it.
    ///
    /// # Errors
    /// No leader answers soon.
    pub async fn status(&self) -> Result<ClusterStatusReply> {
        if self.volumes_added > 0 {
            return self.ask_for_status(ROOT_GROUP).await;
        }
        Ok(self.connect().patience(CALL_TIMEOUT).await?.admin().cluster_status().await?)
    }

    /// The name of the leader.
    ///
    /// # Errors
    /// There is no leader within the time limit.
    pub async fn leader(&self) -> Result<String> {
        eventually("a master leads", TIMEOUT, async || {
            let status = self.status().await?;
            self.name_at(&status.leader).with_context(|| format!("no server at {:?}", status.leader))
        })
        .await
    }

    /// Waits until the root group has a leader that knows every running chunkserver, and every running master of
    /// its group.
    ///
    /// # Errors
    /// A server exited, or the cluster is not up in time. The error has the reason.
    pub async fn wait_until_up(&mut self) -> Result<()> {
        eventually("the cluster is up", TIMEOUT, async || {
            // Don't wait for a server that has exited.
            if let Err(ended) = self.check_runs() {
                return Ok(Err(ended));
            }
            self.log_in()?;
            self.check_group_is_up(ROOT_GROUP).await.map(Ok)
        })
        .await?
    }

    /// Fails if a server exited unexpectedly and was not started again.
    fn check_runs(&mut self) -> Result<()> {
        let check = if self.ends_expected { Process::look } else { Process::check_runs };
        self.servers.values_mut().try_for_each(check)
    }

    /// Whether the leader has had a heartbeat from this chunkserver. Before the first one, its size is 0 and it gets no
    /// replicas. The size is also 0 if all its disks have failed.
    async fn has_reported_space(&self, server: &ServerStatus) -> Result<bool> {
        if server.total_bytes > 0 {
            return Ok(true);
        }
        let details = self.connect().patience(CALL_TIMEOUT).await?.admin().cluster_details().await?;
        Ok(details.disks.iter().any(|(id, disks)| {
            id.raw() == server.id && !disks.is_empty() && disks.iter().all(|disk| disk.failure.is_some())
        }))
    }

    /// Fails if a running chunkserver, or a running master of this group, is not part of the group yet.
    async fn check_group_is_up(&self, group: &str) -> Result<()> {
        let asked = Instant::now();
        let (masters, status) = (self.masters_of(group), self.status_of(group).await?);
        let running = self.servers.iter().filter(|(_, server)| server.id().is_some());
        for (name, server) in running {
            let address = &server.address;
            let here = if name.starts_with(Role::Chunkserver.prefix()) {
                // A wiped server gets a new id. Its old id has the same address, and may still count as alive.
                let listed =
                    status.servers.iter().filter(|server| server.alive && server.address == *address);
                // Just after a restart, the last heartbeat is that of the former process.
                let uptime = asked.saturating_duration_since(server.started);
                let listed = listed.filter(|server| Duration::from_millis(server.last_heartbeat_ms) < uptime);
                match listed.min_by_key(|server| server.last_heartbeat_ms) {
                    Some(server) => self.has_reported_space(server).await?,
                    None => false,
                }
            } else if !masters.contains(name) {
                true
            } else {
                // A new master counts as up only when it has a vote: without a vote it can't replace a lost
                // master.
                let voter = name.contains(Role::Master.prefix());
                let mut masters = status.masters.iter();
                masters
                    .any(|master| master.address == *address && master.voter == voter && master.lag.is_some())
            };
            ensure!(here, "{name} is not part of the cluster yet: {status:?}");
        }
        Ok(())
    }

    /// Waits until all chunks have their replicas. A write goes on without a server whose disk stalls.
    ///
    /// # Errors
    /// Some chunk still lacks a replica after the time limit.
    pub async fn wait_until_replicated(&self) -> Result<()> {
        let is_replicated = |status: &ClusterStatusReply| status.counted && status.chunks_below_goal == 0;
        self.wait_for_status("all chunks have their replicas", TIMEOUT, is_replicated).await.map(drop)
    }

    /// Waits until the status of the cluster meets a condition.
    ///
    /// # Errors
    /// The condition is not met within `timeout`.
    pub async fn wait_for_status(
        &self,
        what: &str,
        timeout: Duration,
        holds: impl Fn(&ClusterStatusReply) -> bool,
    ) -> Result<ClusterStatusReply> {
        eventually(what, timeout, async || {
            let status = self.status().await?;
            if !holds(&status) {
                bail!("{status:?}");
            }
            Ok(status)
        })
        .await
    }

    /// A `gfs` user command for this cluster, not started yet.
    ///
    /// # Errors
    /// The program is missing.
    pub fn gfs(&self, arguments: &[&str]) -> Result<Command> {
        let mut command = Command::new(self.command_program.clone().map_or_else(gfs_binary, Ok)?);
        command.env("GFS_MASTERS", self.masters().join(",")).env_remove("RUST_LOG").args(arguments);
        command.env("GFS_TOKEN_FILE", self.token_file().unwrap_or_default());
        // If the command starts a server, this variable makes the server end with the test.
        command.env("GFS_PARENT_PID", std::process::id().to_string());
        Ok(command)
    }

    /// Runs a `gfs` user command and returns its output.
    ///
    /// # Errors
    /// The program is missing, or the command hangs.
    pub fn run_gfs(&self, arguments: &[&str]) -> Result<Output> {
        output_within(&mut self.gfs(arguments)?, COMMAND_TIMEOUT)
    }

    /// Lines with this text in the logs of all servers.
    pub fn logged(&self, part: &str) -> Vec<String> {
        self.servers.values().flat_map(|server| server.lines_with(part)).collect()
    }

    /// Lines with this text in the log of one server.
    pub fn logged_by(&self, name: &str, part: &str) -> Vec<String> {
        self.servers.get(name).map(|server| server.lines_with(part)).unwrap_or_default()
    }

    /// ERROR lines and panics in the logs that the test does not expect.
    pub fn unexpected_errors(&self) -> Vec<String> {
        let expected = |line: &String| self.expected_errors.iter().any(|part| line.contains(part));
        let all = self.servers.values().chain(self.retired.values());
        all.flat_map(Process::errors).filter(|line| !expected(line)).collect()
    }
}

impl Drop for Cluster {
    /// If the test has failed, keeps the directory. Otherwise fails the test if a log has an ERROR line or a
    /// server exited on its own.
    fn drop(&mut self) {
        if std::thread::panicking() {
            if let Some(directory) = self.directory.take() {
                eprintln!("the cluster's files are kept in {}", directory.keep().display());
            }
            return;
        }
        if self.judged_elsewhere {
            return;
        }
        let ends = self.take_ends().unwrap_or_default();
        // Ignore servers that were killed from outside. For example, the kernel kills a server when the
        // thread that started it ends.
        let ended: Vec<_> = ends.iter().filter(|end| !end.from_outside).collect();
        assert!(ended.is_empty(), "{ended:?}");
        let errors = self.unexpected_errors();
        assert!(errors.is_empty(), "unexpected errors in the logs:\n{}", errors.join("\n"));
    }
}
