//! The processes of a soak test, and what an operator does with them.

use std::fs::File;
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use gfs_client::fs::Gfs;
use gfs_tests::{
    Cluster, KillOnDrop, Mounted, OldProgram, Role, Shape, TIMEOUT, check_no_alarm, compare_states,
    count_rows, eventually, free_address,
};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tokio::sync::RwLock;

use super::clients::{Files, SNAPSHOTS, verify_tree};
use super::gauges::{Gauge, Owner, Sample};
use super::ways::Ways;
use crate::history::verdict::Verdict;
use crate::interfaces::{Gateway, ROOT};
use crate::runs::converge::compare_chunks;

/// Far less than the default, so that deleted files leave all copies within minutes. A short run copies more often.
const COPY_PERIOD_MAX: Duration = Duration::from_secs(60);
const COPIES_MIN: u32 = 12;
const COPIES: &str = "/.gfs/standby/copies";
/// Of the two mounts and the two gateways, only the one with this index is killed.
const KILLED: usize = 1;
const KILLED_CHUNKSERVER: &str = "chunkserver-5";
/// Health checks that fail because of the kills, or because all servers share a busy machine.
const EXPECTED_HEALTH_CHECKS: [&str; 2] = ["crash_loop", "chunkserver_slow"];

/// Always the same process of each kind is killed. The others run from the upgrade to the end, so that their leaks add up.
#[derive(Clone, Copy)]
pub(super) enum Victim {
    Master,
    Chunkserver,
    Mount,
    Gateway,
}

impl Victim {
    pub(super) const ALL: [Self; 4] = [Self::Master, Self::Chunkserver, Self::Mount, Self::Gateway];
}

pub(super) struct Deployment {
    // Declared before the clusters: a mount needs its cluster to stop.
    mounts: [Option<Mounted>; 2],
    gateways: [Option<KillOnDrop>; 2],
    gateway_addresses: [String; 2],
    /// The process `gfs standby run`, which copies the primary cluster to the standby.
    copier: KillOnDrop,
    pub(super) ways: Arc<Ways>,
    /// The first leader after the upgrade.
    killed_master: Option<String>,
    standby_fs: Gfs,
    primary: Cluster,
    standby: Cluster,
}

impl Deployment {
    /// The primary cluster, its mounts and its gateways begin with the old program.
    pub(super) async fn start(old: &OldProgram, time: Duration) -> Result<Self> {
        // An upgrade waits for a log line of this level.
        let log = Some("info,openraft=error");
        let shape = Shape { chunk_bytes: 64 << 20, closed: true, log, ..Shape::default() };
        // The code 2+2 needs four chunkservers, and a fifth for repairs.
        let mut primary =
            Cluster::start_with_program(Shape { masters: 3, chunkservers: 5, ..shape }, old.path()).await?;
        primary.judge_elsewhere();
        let mut standby = Cluster::start(shape).await?;
        standby.judge_elsewhere();

        let fs = primary.connect().await?;
        fs.create_dir(ROOT).await?;
        fs.create_dir(SNAPSHOTS).await?;
        let key = operate(&primary, &["--json", "key", "create"])?;
        let gateway_addresses = [free_address()?, free_address()?];
        let gateway = |index: usize| Gateway::new(&gateway_addresses[index], &key).map(RwLock::new);
        let mount_points = ["mount-1", "mount-2"].map(|name| RwLock::new(primary.directory().join(name)));
        let mut deployment = Self {
            mounts: [None, None],
            gateways: [None, None],
            ways: Arc::new(Ways { fs, mount_points, gateways: [gateway(0)?, gateway(1)?] }),
            gateway_addresses,
            copier: start_copier(&primary, &standby, COPY_PERIOD_MAX.min(time / COPIES_MIN))?,
            killed_master: None,
            standby_fs: standby.connect().await?,
            primary,
            standby,
        };
        for index in 0..2 {
            deployment.restart_mount(index, Mounted::stop).await?;
            deployment.restart_gateway(index, Signal::TERM).await?;
        }
        deployment.wait_for_copy_after(None).await?;
        Ok(deployment)
    }

    async fn restart_mount(&mut self, index: usize, end: fn(Mounted) -> Result<()>) -> Result<()> {
        let point = self.ways.mount_points[index].write().await;
        self.mounts[index].take().map_or_else(|| Ok(std::fs::create_dir(&*point)?), end)?;
        self.mounts[index] = Some(Mounted::at(&self.primary, &point, &[ROOT])?);
        Ok(())
    }

    async fn restart_gateway(&mut self, index: usize, signal: Signal) -> Result<()> {
        let gateway = self.ways.gateways[index].write().await;
        if let Some(KillOnDrop(child)) = &mut self.gateways[index] {
            kill_process(Pid::from_child(child), signal)?;
            eventually("the gateway exits", TIMEOUT, async || child.try_wait()?.context("it runs")).await?;
        }
        let arguments = ["gateway", "--s3", &self.gateway_addresses[index]];
        self.gateways[index] = Some(spawn(&self.primary, &format!("gateway-{}", index + 1), &arguments)?);
        eventually("the gateway answers", TIMEOUT, async || gateway.check().await).await
    }

    /// Upgrades all processes to the program under test, by the steps in docs/run/upgrades.md.
    pub(super) async fn upgrade(&mut self) -> Result<()> {
        self.primary.upgrade_commands();
        let (leader, mut masters) = (self.primary.leader().await?, self.primary.names(Role::Master));
        masters.sort_by_key(|name| *name == leader);
        for name in masters.into_iter().chain(self.primary.names(Role::Chunkserver)) {
            self.primary.upgrade(&name).await?;
            self.primary.wait_until_up().await?;
            wait_for_fsck(&self.primary).await?;
        }
        for index in 0..2 {
            self.restart_gateway(index, Signal::TERM).await?;
            self.restart_mount(index, Mounted::stop).await?;
        }
        eventually("the cluster version has risen", TIMEOUT, async || {
            let status = status_json(&self.primary)?;
            ensure!(status["version"] == status["version_known"], "it is {}", status["version"]);
            Ok(())
        })
        .await?;
        self.killed_master = Some(self.primary.leader().await?);
        Ok(())
    }

    /// Kills a process, and returns its name. A mount or a gateway is killed between two calls, and starts again at once.
    pub(super) async fn kill(&mut self, victim: Victim) -> Result<String> {
        let server = match victim {
            Victim::Master => self.killed_master.clone().context("the cluster is not upgraded yet")?,
            Victim::Chunkserver => KILLED_CHUNKSERVER.to_owned(),
            Victim::Mount => {
                return self.restart_mount(KILLED, Mounted::kill).await.map(|()| "mount-2".into());
            }
            Victim::Gateway => {
                return self.restart_gateway(KILLED, Signal::KILL).await.map(|()| "gateway-2".into());
            }
        };
        self.primary.kill(&server)?;
        Ok(server)
    }

    pub(super) async fn restart_servers(&mut self) -> Result<()> {
        self.primary.restart_all()?;
        self.primary.wait_until_up().await
    }

    pub(super) fn empty_trash(&self) -> Result<()> {
        operate(&self.primary, &["trash", "empty"]).map(drop)
    }

    /// Measures both clusters, and each process that is never killed.
    pub(super) async fn sample(&self) -> Result<Sample> {
        let mut sample = Sample::default();
        for (prefix, cluster) in [("", &self.primary), ("standby ", &self.standby)] {
            let whole = Owner::cluster(if prefix.is_empty() { "primary" } else { "standby" });
            sample.add(&whole, Gauge::Rows, count_rows(cluster).await?);
            for role in [Role::Master, Role::Chunkserver] {
                for name in cluster.names(role) {
                    let owner = Owner::server(role, &format!("{prefix}{name}"));
                    sample.add_disk(&owner, &whole, &cluster.data_of(&name));
                    if owner.name != KILLED_CHUNKSERVER && Some(&owner.name) != self.killed_master.as_ref() {
                        sample.add_process(&owner, cluster.process_id(&name))?;
                    }
                }
            }
        }
        sample.add_process(&Owner::command("mount-1"), self.mounts[0].as_ref().map(Mounted::process_id))?;
        sample.add_process(&Owner::gateway("gateway-1"), self.gateways[0].as_ref().map(|it| it.0.id()))?;
        sample.add_process(&Owner::command("standby run"), Some(self.copier.0.id()))?;
        Ok(sample)
    }

    /// Compares the bucket and its copy on the standby with the model, and the replicas of each chunk with each other.
    pub(super) async fn check(&self, files: &Files) -> Result<()> {
        let newest = self.newest_copy().await?;
        verify_tree(&self.ways.fs, ROOT, files).await?;
        // The next copy may have begun before the last change.
        let next = self.wait_for_copy_after(newest).await?;
        let copy = self.wait_for_copy_after(Some(next)).await?;
        // A snapshot stays when the copy is removed.
        self.standby_fs.copy(format!("{COPIES}/{copy}/files{ROOT}"), ROOT).await?;
        verify_tree(&self.standby_fs, ROOT, files).await.context("on the standby")?;
        self.standby_fs.remove(ROOT).recursive().forever().await?;
        let mut replicas = Verdict::new();
        compare_chunks(&self.primary, &mut replicas).await?;
        ensure!(replicas.findings.is_empty(), "{:?}", replicas.findings);
        self.check_health().await
    }

    async fn newest_copy(&self) -> Result<Option<String>> {
        Ok(self.standby_fs.list(COPIES).await?.into_iter().map(|copy| copy.name).max())
    }

    async fn wait_for_copy_after(&self, older: Option<String>) -> Result<String> {
        eventually("the standby has a new copy", COPY_PERIOD_MAX + 2 * TIMEOUT, async || {
            self.newest_copy().await?.filter(|name| Some(name) > older.as_ref()).context("there is none")
        })
        .await
    }

    pub(super) async fn check_health(&self) -> Result<()> {
        for cluster in [&self.primary, &self.standby] {
            wait_for_fsck(cluster).await?;
            check_no_alarm(cluster).await?;
            compare_states(cluster).await?;
            eventually("all health checks pass", TIMEOUT, async || {
                let status = status_json(cluster)?;
                for failing in status["findings"].as_array().context("the status has no findings")? {
                    ensure!(EXPECTED_HEALTH_CHECKS.iter().any(|name| failing["light"] == *name), "{failing}");
                }
                Ok(())
            })
            .await?;
        }
        Ok(())
    }

    /// The standby loses the files by itself, as new copies replace the old ones.
    pub(super) async fn delete_everything(&self) -> Result<()> {
        for directory in [ROOT, SNAPSHOTS] {
            for entry in self.ways.fs.list(directory).await? {
                self.ways.fs.remove(format!("{directory}/{}", entry.name)).recursive().await?;
            }
        }
        self.empty_trash()
    }

    /// Processes that have ended by themselves, and the errors and panics in all logs.
    pub(super) fn exits_and_errors(&mut self) -> Result<Vec<String>> {
        let mut found = Vec::new();
        for cluster in [&mut self.primary, &mut self.standby] {
            found.extend(cluster.take_ends()?.into_iter().map(|end| end.what));
            found.extend(cluster.unexpected_errors());
            for log in std::fs::read_dir(cluster.directory().join("logs"))? {
                let log = log?.path();
                if log.extension().is_some_and(|extension| extension == "stderr") {
                    let text = String::from_utf8_lossy(&std::fs::read(&log)?).into_owned();
                    // `gfs standby run` begins the message of a failed run with the program's name.
                    let is_error = |line: &&str| {
                        line.contains(" ERROR ") || line.contains("panicked at") || line.starts_with("gfs: ")
                    };
                    found.extend(
                        text.lines().filter(is_error).map(|line| format!("{}: {line}", log.display())),
                    );
                }
            }
        }
        Ok(found)
    }

    /// Keeps both directories. Returns that of the primary cluster, which gets the samples and a link to the other one.
    pub(super) fn keep(&mut self, samples: &str) -> Result<PathBuf> {
        let directory = self.primary.keep();
        std::os::unix::fs::symlink(self.standby.keep(), directory.join("standby"))?;
        std::fs::write(directory.join("samples.csv"), samples)?;
        Ok(directory)
    }
}

fn start_copier(primary: &Cluster, standby: &Cluster, period: Duration) -> Result<KillOnDrop> {
    let period = format!("{}s", period.as_secs());
    let (from, to) = (primary.masters().join(","), standby.masters().join(","));
    let token = primary.token_file().context("the cluster has no token")?.display().to_string();
    let arguments = [
        "standby",
        "run",
        ROOT,
        "--from",
        &from,
        "--to",
        &to,
        "--from-token-file",
        &token,
        "--every",
        &period,
    ];
    spawn(standby, "standby-run", &arguments)
}

/// Starts a command of `gfs`, with its output in the cluster's logs.
fn spawn(cluster: &Cluster, name: &str, arguments: &[&str]) -> Result<KillOnDrop> {
    let path = cluster.directory().join(format!("logs/{name}.stderr"));
    let log = File::options().create(true).append(true).open(path)?;
    Ok(KillOnDrop(cluster.gfs(arguments)?.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn()?))
}

/// Runs a command that must succeed, and returns its output.
fn operate(cluster: &Cluster, arguments: &[&str]) -> Result<Vec<u8>> {
    let output = cluster.run_gfs(arguments)?;
    ensure!(output.status.success(), "gfs {arguments:?}: {output:?}");
    Ok(output.stdout)
}

fn status_json(cluster: &Cluster) -> Result<Value> {
    Ok(serde_json::from_slice(&operate(cluster, &["cluster", "status", "--json"])?)?)
}

async fn wait_for_fsck(cluster: &Cluster) -> Result<()> {
    eventually("fsck finds nothing", 2 * TIMEOUT, async || operate(cluster, &["fsck"]).map(drop)).await
}
