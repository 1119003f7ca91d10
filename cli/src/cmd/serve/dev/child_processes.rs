//! The child processes of a dev cluster. Each has a log file.

use std::collections::BTreeMap;
use std::fs::OpenOptions;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;

use anyhow::{Context, Result};

use super::credentials;
use super::plan::Server;
use crate::cmd::serve::supervisor::{RestartPolicy, Supervisor, server_command};

pub(super) struct ServerProcesses {
    pub(super) supervisor: Supervisor<String>,
    servers: Vec<Server>,
    /// The last process id of each server, even of a dead one, because `cluster.json` lists all servers.
    pids: BTreeMap<String, u32>,
}

pub(super) fn log_path(dir: &Path, name: &str) -> PathBuf {
    dir.join("logs").join(format!("{name}.log"))
}

impl ServerProcesses {
    pub(super) fn start_all(dir: &Path, servers: Vec<Server>, policy: RestartPolicy) -> Result<Self> {
        std::fs::create_dir_all(dir.join("logs")).context("can't make the directory for logs")?;
        let mut children =
            Self { supervisor: Supervisor::new(policy)?, servers: Vec::new(), pids: BTreeMap::new() };
        servers.into_iter().try_for_each(|server| children.add_and_start(dir, server))?;
        Ok(children)
    }

    pub(super) fn add_and_start(&mut self, dir: &Path, server: Server) -> Result<()> {
        let name = server.name.clone();
        self.servers.push(server);
        self.start_server(dir, &name)
    }

    pub(super) fn start_server(&mut self, dir: &Path, name: &str) -> Result<()> {
        let server = self.servers.iter().find(|server| server.name == name);
        let server = server.with_context(|| format!("this cluster has no server {name}"))?;
        let path = log_path(dir, name);
        let log = OpenOptions::new().create(true).append(true).open(&path);
        let log = log.with_context(|| format!("can't open the log {}", path.display()))?;
        let mut command = server_command()?;
        command.args(&server.arguments).env_remove("GFS_CONFIG").stdout(log.try_clone()?).stderr(log);
        // The gateway needs the cluster's token file, if there is one. An empty value counts as unset.
        let token_file = Some(credentials::token_file(dir)).filter(|file| file.exists());
        command.env(gfs_client::tokens::FILE_VARIABLE, token_file.unwrap_or_default());
        let pid = self.supervisor.start(name.to_owned(), &mut command);
        self.pids.insert(name.to_owned(), pid.with_context(|| format!("can't start {name}"))?);
        Ok(())
    }

    fn pid(&self, name: &str) -> u32 {
        self.pids.get(name).copied().unwrap_or_default()
    }

    pub(super) fn describe_death(&self, name: &str, status: ExitStatus) -> String {
        format!("{name} (pid {}) died: {status}", self.pid(name))
    }

    pub(super) fn servers_with_pids(&self) -> impl Iterator<Item = (&Server, u32)> {
        self.servers.iter().map(|server| (server, self.pid(&server.name)))
    }
}
