//! Servers that run another release's program, and their upgrade.

use std::ops::RangeInclusive;
use std::path::Path;

use anyhow::{Result, ensure};
use rustix::process::Signal;

use super::{Cluster, Role, Shape};
use crate::release::OldProgram;
use crate::wait::{TIMEOUT, eventually};

/// Masters and chunkservers log this when they begin to serve requests.
const STARTED: &str = " started ";
/// Parts of openraft's harmless ERROR lines, which releases before 0.14.3 don't drop
/// (cli/src/process/logging/harmless_errors.rs).
const HARMLESS_IN_OLD_RELEASES: [&str; 5] = [
    ": raft stopped",
    "failed to receive from RaftCore",
    " to RaftCore; when:",
    "sm::Worker may have shutdown",
    " step error: ",
];
/// In releases with these cluster versions, garbage collection can delete a small file that another thread of the
/// leader publishes at that moment. With one worker thread, the two can't overlap.
const VERSIONS_WITH_RACY_SWEEP: RangeInclusive<u32> = 4..=7;

impl Cluster {
    /// Like [`Cluster::start_in_memory`], but the servers run an earlier release.
    ///
    /// # Errors
    /// The cluster does not start.
    pub async fn start_for_upgrade(shape: Shape, old: &OldProgram) -> Result<Self> {
        // `restart_cleanly` waits for a log line of this level.
        let mut cluster = Self::prepare_in_memory(Shape { log: Some("info,openraft=error"), ..shape })?;
        cluster.use_program(old.path());
        if VERSIONS_WITH_RACY_SWEEP.contains(&old.release.cluster_version()) {
            for name in cluster.names(Role::Master) {
                cluster.server(&name)?.program_variables = &[("TOKIO_WORKER_THREADS", "1")];
            }
        }
        cluster.come_up().await?;
        Ok(cluster)
    }

    /// Like [`Cluster::start`], but this program runs the servers and all commands, such as mounts.
    ///
    /// # Errors
    /// The cluster does not start.
    pub async fn start_with_program(shape: Shape, program: &Path) -> Result<Self> {
        let mut cluster = Self::prepare(shape)?;
        cluster.use_program(program);
        cluster.command_program = Some(program.to_owned());
        cluster.come_up().await?;
        Ok(cluster)
    }

    /// From its next start on, each server runs this program instead of the program under test.
    pub fn use_program(&mut self, program: &Path) {
        self.expected_errors.extend(HARMLESS_IN_OLD_RELEASES);
        for server in self.servers.values_mut() {
            server.program = Some(program.to_owned());
        }
    }

    /// From now on, the program under test runs all new commands, such as mounts.
    pub fn upgrade_commands(&mut self) {
        self.command_program = None;
    }

    /// Starts a server again with the program under test, as [`Cluster::restart_cleanly`] does.
    ///
    /// # Errors
    /// Those of [`Cluster::restart_cleanly`].
    pub async fn upgrade(&mut self, name: &str) -> Result<()> {
        self.stop_cleanly(name).await?;
        self.server(name)?.program = None;
        self.start_until_it_works(name).await
    }

    /// Starts a server again with the program of another release.
    ///
    /// # Errors
    /// Those of [`Cluster::restart_cleanly`].
    pub async fn downgrade(&mut self, name: &str, program: &Path) -> Result<()> {
        self.stop_cleanly(name).await?;
        self.expected_errors.extend(HARMLESS_IN_OLD_RELEASES);
        self.server(name)?.program = Some(program.to_owned());
        self.start_until_it_works(name).await
    }

    /// Stops a server as an operator does (SIGTERM).
    ///
    /// # Errors
    /// The server does not stop cleanly.
    pub async fn stop_cleanly(&mut self, name: &str) -> Result<()> {
        self.excuse(name)?;
        self.server(name)?.signal(Signal::TERM)?;
        let (code, log) = self.wait_for_end(name).await?;
        // Masters before 0.14.3 can abort in RocksDB's global destructors, after they have stopped.
        let is_known_abort =
            self.server(name)?.program.is_some() && log.ends_with(" stopped\npthread lock: Invalid argument");
        ensure!(code == Some(0) || is_known_abort, "{name} exited with {code:?}:\n{log}");
        Ok(())
    }

    /// Stops a server as an operator does, starts it again, and waits until it works.
    ///
    /// # Errors
    /// The server does not stop cleanly, or does not start.
    pub async fn restart_cleanly(&mut self, name: &str) -> Result<()> {
        self.stop_cleanly(name).await?;

        self.start_until_it_works(name).await
    }

    async fn start_until_it_works(&mut self, name: &str) -> Result<()> {
        // Wait for a log line: the cluster's status shows a stopped server as alive for some more seconds.
        let before = self.server(name)?.lines_with(STARTED).len();
        self.restart(name)?;
        let server = self.server(name)?;
        eventually("the server works", TIMEOUT, async || {
            if let Err(ended) = server.check_runs() {
                return Ok(Err(ended));
            }
            ensure!(server.lines_with(STARTED).len() > before, "{}", server.log_tail());
            Ok(Ok(()))
        })
        .await?
    }
}
