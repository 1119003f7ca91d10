//! Processes that are killed, paused and restarted.

use anyhow::{Context, Result};
use gfs_tests::{Cluster, Role};
use rand::RngExt;
use rand::seq::SliceRandom;
use rustix::process::{Pid, Signal, kill_process};

use super::Nemesis;

/// How long a killed server stays away: sometimes shorter and sometimes longer than failure detection takes.
const AWAY_MS: std::ops::Range<u64> = 100..5000;
/// How long a server is paused: sometimes shorter and sometimes longer than an election, and than the 3 s for
/// which a replica stays validated.
const PAUSE_MS: std::ops::Range<u64> = 300..7000;
/// Number of restarts in a restart storm.
const STORM_RESTARTS: usize = 5;
/// How long the server runs between two restarts of a restart storm.
const UP_MS: std::ops::Range<u64> = 200..2000;
/// How long a starting server runs before it is killed. In this time it opens its databases and replays its
/// logs.
const STARTING_MS: std::ops::Range<u64> = 5..300;

/// A stopped process. It continues when this value is dropped, also at the end of the run.
pub(super) struct Frozen(Pid);

impl Frozen {
    pub(super) fn stop(process: Pid) -> Result<Self> {
        kill_process(process, Signal::STOP)?;
        Ok(Self(process))
    }
}

impl Drop for Frozen {
    fn drop(&mut self) {
        // The runner reports a process that has ended.
        kill_process(self.0, Signal::CONT).ok();
    }
}

impl Nemesis<'_> {
    pub(super) async fn kill(&mut self, role: Role) -> Result<()> {
        let name = self.any(role)?;
        self.kill_named(&name).await
    }

    pub(super) async fn kill_leader(&mut self) -> Result<()> {
        let name = self.any_leader().await?;
        self.kill_named(&name).await
    }

    async fn kill_named(&mut self, name: &str) -> Result<()> {
        self.recorder.nemesis(&format!("kill -9 {name}"))?;
        self.cluster.kill(name)?;
        self.struck();
        self.wait(AWAY_MS).await;
        self.recorder.nemesis(&format!("start {name}"))?;
        self.cluster.restart(name)
    }

    pub(super) async fn pause(&mut self, role: Role) -> Result<()> {
        let name = self.any(role)?;
        self.pause_named(&name).await
    }

    pub(super) async fn pause_leader(&mut self) -> Result<()> {
        let name = self.any_leader().await?;
        self.pause_named(&name).await
    }

    async fn pause_named(&mut self, name: &str) -> Result<()> {
        self.recorder.nemesis(&format!("pause {name}"))?;
        self.cluster.pause(name)?;
        self.struck();
        self.wait(PAUSE_MS).await;
        self.recorder.nemesis(&format!("resume {name}"))?;
        self.cluster.resume(name)
    }

    /// Pauses a client in the middle of its calls.
    pub(super) async fn pause_mount(&mut self) -> Result<()> {
        let mounts = self.interfaces.as_ref().context("the fault needs mounts")?.mount_processes;
        let number = self.dice.random_range(1..=mounts.len());
        self.recorder.nemesis(&format!("pause mount-{number}"))?;
        let _frozen = Frozen::stop(mounts[number - 1])?;
        self.struck();
        self.wait(PAUSE_MS).await;
        self.recorder.nemesis(&format!("resume mount-{number}"))
    }

    /// Restarts all servers one after the other, like a hasty upgrade. Each must be up before the next one
    /// restarts.
    pub(super) async fn restart_in_turn(&mut self) -> Result<()> {
        let mut names =
            [self.cluster.names_in_all_groups(Role::Master), self.cluster.names(Role::Chunkserver)].concat();
        names.shuffle(&mut self.dice);
        for name in names {
            self.recorder.nemesis(&format!("rolling: kill -9 {name} and start"))?;
            self.cluster.kill(&name)?;
            self.struck();
            self.cluster.restart(&name)?;
            self.cluster.wait_for_all_groups().await?;
        }
        Ok(())
    }

    /// Kills and restarts one server several times in a row.
    pub(super) async fn restart_again_and_again(&mut self) -> Result<()> {
        let name = self.any_server()?;
        for _ in 0..STORM_RESTARTS {
            self.recorder.nemesis(&format!("storm: kill -9 {name}"))?;
            self.cluster.kill(&name)?;
            self.struck();
            self.wait(0..200).await;
            self.recorder.nemesis(&format!("storm: start {name}"))?;
            self.cluster.restart(&name)?;
            self.wait(UP_MS).await;
        }
        Ok(())
    }

    /// Kills one server several times while it starts.
    pub(super) async fn kill_while_it_starts(&mut self) -> Result<()> {
        let name = self.any_server()?;
        self.recorder.nemesis(&format!("startup: kill -9 {name}"))?;
        self.cluster.kill(&name)?;
        for _ in 0..STORM_RESTARTS {
            self.recorder.nemesis(&format!("startup: start and kill -9 {name}"))?;
            self.cluster.restart(&name)?;
            self.wait(STARTING_MS).await;
            self.cluster.kill(&name)?;
            self.struck();
        }
        self.recorder.nemesis(&format!("startup: start {name}"))?;
        self.cluster.restart(&name)
    }

    /// Returns a random master or chunkserver.
    pub(super) fn any_server(&mut self) -> Result<String> {
        let role = if self.dice.random() { Role::Master } else { Role::Chunkserver };
        self.any(role)
    }

    pub(super) async fn restart_everything(&mut self) -> Result<()> {
        self.recorder.nemesis("kill -9 everything")?;
        self.cluster.kill_all()?;
        self.struck();
        self.wait(0..1000).await;
        self.recorder.nemesis("start everything")?;
        self.cluster.restart_all()
    }
}

/// Resumes and starts every server.
pub(super) fn heal(cluster: &mut Cluster) -> Result<()> {
    for role in [Role::Master, Role::Chunkserver] {
        for name in cluster.names_in_all_groups(role) {
            if cluster.process_id(&name).is_some() {
                cluster.resume(&name)?;
            }
        }
    }
    cluster.restart_all()
}
