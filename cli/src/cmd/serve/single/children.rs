//! The master and the chunkserver of `gfs single`. They share its log, are restarted when they die, and end with it.

use std::collections::BTreeMap;
use std::fmt;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::PathBuf;
use std::process::{Command, ExitStatus, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use rustix::process::{Pid, Signal, WaitOptions, kill_process};
use tokio::signal::unix::{self, SignalKind};
use tokio::time::{Instant, sleep_until, timeout_at};

use super::directory::DataDirectory;
use crate::args::LogFormat;
use crate::config::single::{ServerAddress, is_variable_of_single};
use crate::process::exit_with_parent;
use crate::values::units::show_duration;

const RESTART_PAUSE: Duration = Duration::from_millis(500);
/// A server that dies this often, each time soon after its start, has a fault that no restart mends.
const DEATHS_MAX: u32 = 4;
const SOON: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Role {
    Master,
    Chunkserver,
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Master => "master",
            Self::Chunkserver => "chunkserver",
        })
    }
}

pub(super) struct ServerPlan<'a> {
    pub(super) directory: &'a DataDirectory,
    pub(super) master: &'a ServerAddress,
    pub(super) chunkserver: &'a ServerAddress,
    pub(super) scrub_period: Option<Duration>,
    pub(super) log: Option<LogFormat>,
    pub(super) settings_file: Option<PathBuf>,
}

impl ServerPlan<'_> {
    fn command(&self, role: Role) -> Result<Command> {
        let mut command =
            Command::new(std::env::current_exe().context("can't find the path of this program")?);
        command.arg(role.to_string());
        let address = match role {
            Role::Master => {
                command.arg("--data").arg(self.directory.master());
                command.arg("--invite-file").arg(self.directory.invitation());
                if !self.directory.has_cluster() {
                    command.args(["--bootstrap", "--closed", "--replication", "1"]);
                }
                self.master
            }
            Role::Chunkserver => {
                command.arg("--data").arg(self.directory.chunks());
                command.arg("--invited").arg(self.directory.invitation());
                command.args(["--masters", &self.master.advertise]);
                if let Some(period) = self.scrub_period {
                    command.args(["--scrub-period", &show_duration(period)]);
                }
                self.chunkserver
            }
        };
        command.args(["--listen", &address.listen, "--advertise", &address.advertise]);
        if let Some(format) = self.log {
            command.args(["--log", if format == LogFormat::Json { "json" } else { "text" }]);
        }
        for (name, _) in
            std::env::vars_os().filter(|(name, _)| is_variable_of_single(&name.to_string_lossy()))
        {
            command.env_remove(name);
        }
        command.env_remove("GFS_MASTERS").env("GFS_CONFIG", self.settings_file.clone().unwrap_or_default());
        command.env(exit_with_parent::VARIABLE, std::process::id().to_string());
        // A process group of its own: only the parent receives Ctrl-C, and stops the servers in order.
        command.stdin(Stdio::null()).process_group(0);
        Ok(command)
    }
}

struct Child {
    /// `None` while the server waits for its restart.
    pid: Option<Pid>,
    /// When it has started, or will start again.
    start: Instant,
    early_deaths: u32,
}

/// Use it only on the main thread: the kernel kills children with the thread that started them.
pub(super) struct Children<'a> {
    plan: ServerPlan<'a>,
    servers: BTreeMap<Role, Child>,
    child_ended: unix::Signal,
}

impl<'a> Children<'a> {
    pub(super) fn new(plan: ServerPlan<'a>) -> Result<Self> {
        Ok(Self { plan, servers: BTreeMap::new(), child_ended: unix::signal(SignalKind::child())? })
    }

    pub(super) fn start(&mut self, role: Role) -> Result<()> {
        let process = self.plan.command(role)?.spawn().with_context(|| format!("can't start the {role}"))?;
        let early_deaths = self.servers.get(&role).map_or(0, |former| former.early_deaths);
        self.servers.insert(
            role,
            Child { pid: Some(Pid::from_child(&process)), start: Instant::now(), early_deaths },
        );
        Ok(())
    }

    pub(super) async fn watch_during<T>(&mut self, work: impl Future<Output = Result<T>>) -> Result<T> {
        tokio::select! {
            done = work => done,
            error = self.watch() => Err(error),
        }
    }

    /// Restarts servers until that is pointless. Cancel safe.
    pub(super) async fn watch(&mut self) -> anyhow::Error {
        loop {
            if let Err(error) = self.note_deaths() {
                return error;
            }
            let waiting = self.servers.iter().filter(|(_, child)| child.pid.is_none());
            let next = waiting.map(|(role, child)| (child.start, *role)).min();
            tokio::select! {
                _ = self.child_ended.recv() => {}
                Some(role) = async { let (due, role) = next?; sleep_until(due).await; Some(role) } => {
                    if let Err(error) = self.start(role) {
                        return error;
                    }
                }
            }
        }
    }

    fn note_deaths(&mut self) -> Result<()> {
        while let Some((role, status)) = self.reap() {
            let Some(child) = self.servers.get_mut(&role) else { continue };
            child.early_deaths = if child.start.elapsed() < SOON { child.early_deaths + 1 } else { 0 };
            if child.early_deaths >= DEATHS_MAX {
                return Err(anyhow!(
                    "the {role} has ended {DEATHS_MAX} times in a row ({status}): its lines above say why"
                ));
            }
            child.start = Instant::now() + RESTART_PAUSE;
            tracing::warn!(server = %role, %status, "restarting a server that has ended");
        }
        Ok(())
    }

    /// The next server that has ended. Also reaps the orphans that process 1 inherits.
    fn reap(&mut self) -> Option<(Role, ExitStatus)> {
        while let Ok(Some((pid, status))) = rustix::process::wait(WaitOptions::NOHANG) {
            if let Some((role, child)) = self.servers.iter_mut().find(|(_, child)| child.pid == Some(pid)) {
                child.pid = None;
                return Some((*role, ExitStatus::from_raw(status.as_raw())));
            }
        }
        None
    }

    /// Stops a server, and kills it at the deadline.
    pub(super) async fn stop(&mut self, role: Role, deadline: Instant) {
        self.send(role, Signal::TERM);
        let ended = async {
            loop {
                while self.reap().is_some() {}
                if self.servers.get(&role).is_none_or(|child| child.pid.is_none()) {
                    return;
                }
                self.child_ended.recv().await;
            }
        };
        if timeout_at(deadline, ended).await.is_err() {
            tracing::warn!(server = %role, "killing a server that did not stop in time");
            self.send(role, Signal::KILL);
        }
    }

    fn send(&self, role: Role, signal: Signal) {
        if let Some(pid) = self.servers.get(&role).and_then(|child| child.pid)
            && let Err(error) = kill_process(pid, signal)
        {
            tracing::debug!(server = %role, %error, "can't send a signal");
        }
    }
}
