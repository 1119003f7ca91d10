//! The masters and chunkservers of `gfs single`. They share its log, are restarted when they die, and end with it.

use std::collections::BTreeSet;
use std::fmt;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use gfs_proto::access::same_machine;
use gfs_proto::memory;
use gfs_proto::pb::DriveProblem;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

use super::drives::{Drive, Drives};
use crate::args::LogFormat;
use crate::cmd::serve::supervisor::{
    Child, DEATHS_MAX, Event, RestartPolicy, SOON, Supervisor, server_command,
};
use crate::config::single::is_variable_of_single;
use crate::values::data_directories::Directories;
use crate::values::units::show_duration;

/// How often a server that keeps ending is tried again, while the servers of other drives do its work.
const RETRY_PAUSE: Duration = Duration::from_secs(60);

/// A master that has died this often may be given a new directory.
const DEATHS_BEFORE_RENEWAL: u32 = 2;
/// The rack of all drives. If the cluster grows, replicas and shards then spread to the other machines.
const RACK: &str = "single";
/// The masters together get the memory limit divided by this, and so do the chunkservers.
const MEMORY_PARTS: u64 = 2;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Role {
    Master,
    Chunkserver,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Server {
    role: Role,
    /// Index among the usable drives.
    drive: usize,
}

/// Shows only the role, which is also the name of the command.
impl fmt::Display for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.role {
            Role::Master => "master",
            Role::Chunkserver => "chunkserver",
        })
    }
}

pub(super) struct ServerPlan<'a> {
    pub(super) drives: &'a Drives,
    pub(super) scrub_period: Option<Duration>,
    /// For each chunkserver.
    pub(super) buffer_bytes: Option<u64>,
    pub(super) log: Option<LogFormat>,
    pub(super) settings_file: Option<PathBuf>,
}

impl ServerPlan<'_> {
    fn drive(&self, server: Server) -> &Drive {
        &self.drives.usable[server.drive]
    }

    /// A new server joins with the invitation that the master of `inviter` writes.
    fn command(&self, server: Server, inviter: &Drive) -> Result<Command> {
        let Drive { directory, master, chunkserver, .. } = self.drive(server);
        let mut command = server_command()?;
        command.arg(server.to_string());
        let peers =
            if server.role == Role::Master { self.drives.masters().len() } else { self.drives.usable.len() };
        command.env(
            memory::LIMIT_VARIABLE,
            (memory::limit_bytes() / MEMORY_PARTS / peers.max(1) as u64).to_string(),
        );
        let address = match server.role {
            Role::Master => {
                let address = master
                    .as_ref()
                    .context("internal error: can't start a master on a drive without a master address")?;
                command.arg("--data").arg(directory.master());
                command.arg("--invite-file").arg(directory.invitation());
                let joined = self.drives.usable.iter().filter_map(Drive::joined_master);
                let others: Vec<&str> = joined.filter(|other| *other != address.advertise).collect();
                if !others.is_empty() {
                    // Members need this too: they all move at once when --advertise changes.
                    command.args(["--join", &others.join(",")]);
                    command.args(directory.has_shadow().then_some("--shadow"));
                    if !directory.has_cluster() {
                        command.arg("--invited").arg(inviter.directory.invitation().with_extension("master"));
                    }
                } else if self.drives.is_new && server.drive == 0 && !directory.has_cluster() {
                    let replication = self.drives.redundancy().replication.to_string();
                    command.args(["--bootstrap", "--closed", "--replication", &replication]);
                }
                address
            }
            Role::Chunkserver => {
                command.envs(same_machine::secret().map(|secret| (same_machine::SECRET_VARIABLE, secret)));
                command.arg("--data").arg(Directories::escape(&directory.chunks()));
                command.arg("--invited").arg(inviter.directory.invitation());
                command.args(["--masters", &self.drives.masters().join(",")]);
                if self.drives.are_several() {
                    command.args(["--default-rack", RACK]);
                }
                if let Some(period) = self.scrub_period {
                    command.args(["--scrub-period", &show_duration(period)]);
                }
                if let Some(bytes) = self.buffer_bytes {
                    command.args(["--buffer", &bytes.to_string()]);
                }
                chunkserver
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
        command.env("GFS_CONFIG", self.settings_file.clone().unwrap_or_default());
        Ok(command)
    }
}

/// How the upkeep learns of masters that keep ending, and has them join anew. Both name drives by their index.
pub(super) struct MasterControl {
    pub(super) failing: watch::Receiver<BTreeSet<usize>>,
    pub(super) renew: mpsc::Sender<usize>,
}

pub(super) struct Children<'a> {
    plan: ServerPlan<'a>,
    supervisor: Supervisor<Server>,
    problems: watch::Sender<Vec<DriveProblem>>,
    failing_masters: watch::Sender<BTreeSet<usize>>,
    renewals: mpsc::Receiver<usize>,
    /// The masters whose directories are set aside before their next start.
    to_renew: BTreeSet<Server>,
}

impl<'a> Children<'a> {
    pub(super) fn new(
        plan: ServerPlan<'a>,
        problems: watch::Sender<Vec<DriveProblem>>,
    ) -> Result<(Self, MasterControl)> {
        let ((failing_masters, failing), (renew, renewals)) =
            (watch::channel(BTreeSet::new()), mpsc::channel(1));
        let supervisor = Supervisor::new(RestartPolicy::SlowlyIfFailing(RETRY_PAUSE))?;
        let children =
            Self { plan, supervisor, problems, failing_masters, renewals, to_renew: BTreeSet::new() };
        Ok((children, MasterControl { failing, renew }))
    }

    /// Starts the masters that have the cluster's state, or the one that makes the cluster.
    pub(super) fn start_first_masters(&mut self) -> Result<()> {
        let drives = self.plan.drives;
        for (index, drive) in drives.usable.iter().enumerate() {
            if drive.joined_master().is_some() || (drives.is_new && index == 0) {
                self.start(Server { role: Role::Master, drive: index })?;
            }
        }
        Ok(())
    }

    /// Starts the servers that need a leader: chunkservers and new masters.
    pub(super) fn start_other_servers(&mut self) -> Result<()> {
        let drives = self.plan.drives;
        for (index, drive) in drives.usable.iter().enumerate() {
            let master = Server { role: Role::Master, drive: index };
            if drive.master.is_some() && !self.supervisor.children().contains_key(&master) {
                self.start(master)?;
            }
            self.start(Server { role: Role::Chunkserver, drive: index })?;
        }
        Ok(())
    }

    fn start(&mut self, server: Server) -> Result<()> {
        // Guard unmounted_drive: the server would make a new directory in the bare mount point.
        if self.plan.drives.are_several() && !self.plan.drive(server).directory.is_present() {
            self.supervisor.note_failed_start(&server);
            return self.report_death(server, "its drive is gone");
        }
        if self.to_renew.remove(&server) {
            let directory = &self.plan.drive(server).directory;
            let drive = directory.path().display();
            match directory.set_master_aside() {
                Ok(()) => {
                    tracing::warn!(%drive, "the master of a drive rejoins with an empty state: its old directory is now `master.set-aside`")
                }
                Err(error) => tracing::warn!(%drive, %error, "can't rename the old directory of a master"),
            }
        }
        let mut command = self.plan.command(server, self.plan.drive(self.inviter().unwrap_or(server)))?;
        self.supervisor.start(server, &mut command).with_context(|| format!("can't start the {server}"))?;
        Ok(())
    }

    /// The master that is most likely to keep its invitations fresh.
    fn inviter(&self) -> Option<Server> {
        let masters = self
            .with_role(Role::Master)
            .filter(|(master, _)| self.plan.drive(*master).directory.has_cluster());
        masters.min_by_key(|(_, child)| (child.pid.is_none(), child.start)).map(|(master, _)| master)
    }

    fn with_role(&self, role: Role) -> impl Iterator<Item = (Server, &Child)> {
        let all = self.supervisor.children().iter().map(|(server, child)| (*server, child));
        all.filter(move |(server, _)| server.role == role)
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
            self.supervisor.note_recoveries();
            self.publish_problems();
            let has_deaths = self.supervisor.children().values().any(|child| child.early_deaths > 0);
            let outcome = tokio::select! {
                event = self.supervisor.next_event() => match event {
                    Event::Died(server, status) => self.report_death(server, &status.to_string()),
                    Event::RestartDue(server) => self.start(server),
                },
                Some(drive) = self.renewals.recv() => {
                    self.renew_master(drive);
                    continue;
                }
                // A server that has stayed up for a while has recovered.
                () = tokio::time::sleep(SOON), if has_deaths => continue,
            };
            if let Err(error) = outcome {
                return error;
            }
        }
    }

    fn renew_master(&mut self, drive: usize) {
        let server = Server { role: Role::Master, drive };
        if self.supervisor.children().contains_key(&server) {
            self.to_renew.insert(server);
            self.supervisor.restart_afresh(&server);
        }
    }

    fn publish_problems(&self) {
        let mut problems = self.plan.drives.problems();
        for (index, drive) in self.plan.drives.usable.iter().enumerate() {
            let waiting = self
                .supervisor
                .children()
                .iter()
                .filter(|(server, child)| server.drive == index && child.pid.is_none());
            let worst = waiting.max_by_key(|(_, child)| child.early_deaths);
            problems.extend(worst.and_then(|(server, child)| match child.early_deaths {
                DEATHS_MAX.. if drive.directory.is_present() => {
                    Some(drive.problem(&format!("has a {server} that keeps exiting; the log says why")))
                }
                DEATHS_BEFORE_RENEWAL.. if !drive.directory.is_present() => Some(drive.problem("is gone")),
                _ => None,
            }));
        }
        if *self.problems.borrow() != problems {
            self.problems.send_replace(problems);
        }
        let failing = self.with_role(Role::Master).filter(|(server, child)| {
            child.pid.is_none()
                && child.early_deaths >= DEATHS_BEFORE_RENEWAL
                && self.plan.drive(*server).directory.is_present()
        });
        self.failing_masters.send_replace(failing.map(|(server, _)| server.drive).collect());
    }

    /// Fails if no server with this role stays up.
    fn report_death(&self, server: Server, status: &str) -> Result<()> {
        let drive = self.plan.drive(server).directory.path().display();
        let has_failed = |child: &Child| child.pid.is_none() && child.early_deaths >= DEATHS_MAX;
        if self.with_role(server.role).all(|(_, child)| has_failed(child)) {
            return Err(anyhow!(
                "the {server} has exited {DEATHS_MAX} times in a row ({status}): its log lines above say why"
            ));
        }
        if self.supervisor.children().get(&server).is_some_and(has_failed) {
            tracing::error!(%server, %drive, %status, "running without a server that keeps exiting: check its drive");
        } else {
            tracing::warn!(%server, %drive, %status, "restarting a server that has exited");
        }
        Ok(())
    }

    /// Stops all servers with this role, and kills them at the deadline.
    pub(super) async fn stop(&mut self, role: Role, deadline: Instant) {
        self.supervisor.stop(|server| server.role == role, deadline).await;
    }
}
