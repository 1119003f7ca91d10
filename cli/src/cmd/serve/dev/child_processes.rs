//! The child processes of a dev cluster. Each has a log file. All of them end with the parent, even if the
//! parent is killed.

use std::collections::BTreeMap;
use std::fmt;
use std::fs::{File, OpenOptions};
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use anyhow::{Context, Result};
use rustix::process::{Pid, Signal};
use tokio::process::{Child, Command};

use super::credentials;
use super::plan::Server;
use crate::process::exit_with_parent;

/// Servers that take longer to stop are killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) struct ServerProcesses {
    servers: Vec<Server>,
    running: BTreeMap<String, Child>,
    /// The last process id of each server, even of a dead one, because `cluster.json` lists all servers.
    pids: BTreeMap<String, u32>,
}

/// A server that ended without being stopped.
#[derive(Debug)]
pub(crate) struct ServerExit {
    pub(crate) name: String,
    pid: u32,
    status: ExitStatus,
}

impl fmt::Display for ServerExit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (pid {}) died: {}", self.name, self.pid, self.status)
    }
}

pub(crate) fn log_path(dir: &Path, name: &str) -> PathBuf {
    dir.join("logs").join(format!("{name}.log"))
}

impl ServerProcesses {
    /// Starts all servers. Must be called on the main thread: the kernel kills children with the thread that
    /// started them.
    pub(crate) fn start_all(dir: &Path, servers: Vec<Server>) -> Result<Self> {
        std::fs::create_dir_all(dir.join("logs")).context("can't make the directory for logs")?;
        let mut children = Self { servers, running: BTreeMap::new(), pids: BTreeMap::new() };
        for name in children.servers.iter().map(|server| server.name.clone()).collect::<Vec<_>>() {
            children.start_server(dir, &name)?;
        }
        Ok(children)
    }

    pub(crate) fn add_and_start(&mut self, dir: &Path, server: Server) -> Result<()> {
        let name = server.name.clone();
        self.servers.push(server);
        self.start_server(dir, &name)
    }

    pub(crate) fn start_server(&mut self, dir: &Path, name: &str) -> Result<()> {
        let server = self.servers.iter().find(|server| server.name == name);
        let server = server.with_context(|| format!("this cluster has no server {name}"))?;
        let log = open_log(&log_path(dir, name))?;
        let program = std::env::current_exe().context("can't find the path of this program")?;
        let child = Command::new(program)
            .args(&server.arguments)
            .env(exit_with_parent::VARIABLE, std::process::id().to_string())
            .env_remove("GFS_MASTERS")
            .env_remove("GFS_CONFIG")
            // The gateway needs the cluster's token file, if there is one. An empty value counts as unset.
            .env(
                gfs_client::tokens::FILE_VARIABLE,
                Some(credentials::token_file(dir)).filter(|file| file.exists()).unwrap_or_default(),
            )
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            // A process group of its own: only the parent receives Ctrl-C, and stops the children.
            .process_group(0)
            .kill_on_drop(true)
            .spawn()
            .with_context(|| format!("can't start {name}"))?;
        let pid = child.id().with_context(|| format!("{name} ended at once"))?;
        self.pids.insert(name.to_owned(), pid);
        self.running.insert(name.to_owned(), child);
        Ok(())
    }

    /// Waits until a server dies; forever if none runs. Cancel safe.
    pub(crate) async fn wait_for_exit(&mut self) -> ServerExit {
        let ended = std::future::poll_fn(|cx| {
            for (name, child) in &mut self.running {
                let wait = std::pin::pin!(child.wait());
                if let std::task::Poll::Ready(Ok(status)) = wait.poll(cx) {
                    return std::task::Poll::Ready((name.clone(), status));
                }
            }
            std::task::Poll::Pending
        });
        let (name, status) = ended.await;
        self.running.remove(&name);
        let pid = self.pids.get(&name).copied().unwrap_or_default();
        ServerExit { name, pid, status }
    }

    pub(crate) fn servers_with_pids(&self) -> impl Iterator<Item = (&Server, u32)> {
        self.servers.iter().map(|server| (server, self.pids.get(&server.name).copied().unwrap_or_default()))
    }

    pub(crate) fn running_count(&self) -> usize {
        self.running.len()
    }

    /// Stops every server, and kills those that take too long.
    pub(crate) async fn stop_all(&mut self) {
        for child in self.running.values() {
            send_signal(child, Signal::TERM);
        }
        let all_dead = async {
            while !self.running.is_empty() {
                self.wait_for_exit().await;
            }
        };
        if tokio::time::timeout(STOP_TIMEOUT, all_dead).await.is_ok() {
            return;
        }
        for (name, child) in &mut self.running {
            tracing::warn!(%name, "killing server that did not stop in time");
            // `kill` waits until the server has ended, so that its port and locks are free again.
            if let Err(error) = child.kill().await {
                tracing::warn!(%name, %error, "can't kill server");
            }
        }
    }
}

fn open_log(path: &Path) -> Result<File> {
    let opened = OpenOptions::new().create(true).append(true).open(path);
    opened.with_context(|| format!("can't open the log {}", path.display()))
}

fn send_signal(child: &Child, signal: Signal) {
    let pid = child.id().and_then(|id| i32::try_from(id).ok()).and_then(Pid::from_raw);
    if let Some(pid) = pid
        && let Err(error) = rustix::process::kill_process(pid, signal)
    {
        tracing::debug!(%error, "server has ended already");
    }
}
