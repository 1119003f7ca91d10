//! Makes the file operations of all servers fail or hang for a while, round after round, while clients read and write.
//!
//! No read may return wrong bytes. After the fault, every acknowledged byte must be readable, and the cluster must be
//! whole. Only a server with a failed write or sync is restarted, and one that has refused to start during the fault.

mod cases;
mod load;

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use gfs_proto::coding::Code;
use gfs_tests::{Cluster, DiskOperation, FailingDisks, Role, Shape, eventually};

pub use self::cases::{DiskErrorCase, DiskErrorPlan};
use self::load::Files;
use crate::all_files::client;
use crate::cold_files::ColdFiles;
use crate::runs::runner::wait_until_whole;

/// How long the cluster may take to recover from a fault.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(120);
/// Time for a server to act on its last errors, before the test looks whether it still runs.
const SETTLE_TIME: Duration = Duration::from_millis(500);

/// Results of all rounds.
#[derive(Debug, Default)]
pub struct DiskErrorReport {
    /// Number of rounds that were judged.
    pub rounds: u32,
    /// Number of calls that failed or hung, by the role of the server and the operation.
    pub hits: BTreeMap<(Role, DiskOperation), u32>,
    /// Number of restarts after a failed write or sync.
    pub restarts: u32,
    /// Number of starts that ended with an error during a fault.
    pub refused_starts: u32,
    /// Broken promises, as sentences.
    pub findings: Vec<String>,
    /// The cluster's directory, which is kept if there are violations.
    pub kept: Option<PathBuf>,
}

impl fmt::Display for DiskErrorReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { rounds, restarts, refused_starts, .. } = self;
        write!(
            f,
            "{rounds} rounds, {restarts} restarts after failed writes, {refused_starts} refused starts"
        )?;
        for role in [Role::Master, Role::Chunkserver] {
            write!(f, "\n  calls of {role:?}s that were hit:")?;
            for ((_, operation), count) in self.hits.iter().filter(|((of, _), _)| *of == role) {
                write!(f, " {operation:?} {count}")?;
            }
        }
        Ok(())
    }
}

struct Scene {
    cluster: Cluster,
    disks: FailingDisks,
    files: Files,
    cold: Option<ColdFiles>,
    report: DiskErrorReport,
}

/// Runs a round for each case, until one has a violation; `progress` gets a line before each round.
///
/// # Errors
/// The test itself fails, which says nothing about the product.
pub async fn disk_errors(
    cases: &[DiskErrorCase],
    replicas: u32,
    code: Option<Code>,
    seed: u64,
    mut progress: impl FnMut(&str) -> Result<()>,
) -> Result<DiskErrorReport> {
    let servers = replicas as usize;
    let chunkservers = code.map_or(servers, |code| servers.max(code.shards().into()));
    let shape = Shape { masters: servers, chunkservers, log: Some("info"), ..Shape::default() };
    let mut cluster = Cluster::prepare(shape)?;
    // Servers rightly log errors here.
    cluster.judge_elsewhere();
    cluster.set_flag("master-1", "--replication", Some(&replicas.to_string()))?;
    let disks = FailingDisks::install(&mut cluster)?;
    cluster.restart_all()?;
    cluster.wait_until_up().await?;
    let files = Files::store(&cluster, seed).await?;
    let mut cold = None;
    if let Some(code) = code {
        let clients = [client(&cluster).await?, client(&cluster).await?];
        cold = Some(ColdFiles::store(clients, &cluster.groups(), code, seed).await?);
    }
    let mut scene = Scene { cluster, disks, files, cold, report: DiskErrorReport::default() };
    for case in cases {
        scene.report.rounds += 1;
        progress(&format!("round {}: {case}", scene.report.rounds))?;
        if let Err(error) = scene.run_round(case).await {
            scene.report.findings.push(format!("round {} ({case}): {error:#}", scene.report.rounds));
            break;
        }
    }
    let Scene { mut cluster, disks, mut report, .. } = scene;
    for role in [Role::Master, Role::Chunkserver] {
        for name in cluster.names(role) {
            for (operation, count) in disks.hits(&name)? {
                *report.hits.entry((role, operation)).or_default() += count;
            }
        }
    }
    report.findings.extend(cluster.logged("panicked at"));
    if !report.findings.is_empty() {
        report.kept = Some(cluster.keep());
    }
    Ok(report)
}

impl Scene {
    async fn run_round(&mut self, case: &DiskErrorCase) -> Result<()> {
        let servers = [Role::Master, Role::Chunkserver].map(|role| self.cluster.names(role)).concat();
        if case.is_at_start {
            self.cluster.kill_all()?;
        } else if case.needs_cold_caches() {
            self.cluster.kill_all()?;
            self.cluster.restart_all()?;
            wait_until_whole(&mut self.cluster).await?;
        }
        let mut before = Vec::new();
        for name in &servers {
            before.push((name, self.count_write_hits(name)?, self.count_starts(name)));
            self.disks.begin(name, &case.fault)?;
        }
        self.cluster.restart_all()?;
        let working = self.files.work_for(&self.cluster, case.length());
        let worked = match &mut self.cold {
            Some(cold) => cold.work_during(working).await.flatten(),
            None => working.await,
        };
        servers.iter().try_for_each(|name| self.disks.end(name))?;
        worked?;
        tokio::time::sleep(SETTLE_TIME).await;
        let mut starting = Vec::new();
        for (name, write_hits, starts) in before {
            if case.fault.error.is_some() && self.count_write_hits(name)? > write_hits {
                self.report.restarts += 1;
                self.cluster.kill(name)?;
                self.restart(name)?;
            } else if case.is_at_start && case.fault.error.is_some() {
                starting.push((name, starts));
            }
        }
        for (name, starts) in starting {
            self.restart_if_it_refused(name, starts).await?;
        }
        self.check_recovery().await
    }

    fn count_write_hits(&self, server: &str) -> Result<u32> {
        let hits = self.disks.hits(server)?.into_iter();
        Ok(hits.filter(|(operation, _)| operation.is_write_or_sync()).map(|(_, count)| count).sum())
    }

    /// How often a server has completed its start.
    fn count_starts(&self, server: &str) -> usize {
        ["master started", "chunkserver started"]
            .iter()
            .map(|line| self.cluster.logged_by(server, line).len())
            .sum()
    }

    /// Starts a server that is allowed to have ended.
    fn restart(&mut self, server: &str) -> Result<()> {
        self.cluster.forget_ends_of(server)?;
        self.cluster.restart(server)
    }

    /// Waits until a server that had completed this many starts has completed another, or has ended without.
    async fn restart_if_it_refused(&mut self, server: &str, starts: usize) -> Result<()> {
        let what = format!("{server} starts or ends");
        let has_refused = eventually(&what, RECOVERY_TIMEOUT, async || {
            let is_running = self.cluster.is_running(server)?;
            let has_started = self.count_starts(server) > starts;
            ensure!(has_started || !is_running, "{}", self.cluster.log_of(server));
            Ok(!has_started)
        });
        if has_refused.await? {
            self.report.refused_starts += 1;
            self.restart(server)?;
        }
        Ok(())
    }

    async fn check_recovery(&mut self) -> Result<()> {
        self.cluster.wait_until_up().await.context("a server is missing after the fault")?;
        self.files.check_all(&self.cluster, RECOVERY_TIMEOUT).await?;
        let admin = self.cluster.connect().await?.admin();
        eventually("all disks and replicas count again", RECOVERY_TIMEOUT, async || {
            let details = admin.cluster_details().await?;
            let mut disks = details.disks.iter().flat_map(|(_, disks)| disks);
            let failed = disks.find(|disk| disk.failure.is_some());
            ensure!(failed.is_none(), "{failed:?}");
            // The errors of many rounds add up until a disk counts as failing. It then gets no replicas until an operator
            // declares it repaired (docs/run/disks.md).
            for (server, disks) in &details.disks {
                for disk in
                    disks.iter().filter(|disk| disk.health.as_ref().is_some_and(|health| health.failing))
                {
                    admin.undrain_disk(*server, &disk.directory).await?;
                }
            }
            let status = details.status;
            let missing = status.chunks_below_goal + status.chunks_without_replica;
            ensure!(status.counted && missing == 0, "{missing} chunks lack replicas");
            Ok(())
        })
        .await?;
        // Its writes leave chunks that are coded during the next fault.
        if let Some(cold) = &mut self.cold {
            cold.check().await?;
        }
        gfs_tests::check_no_alarm(&self.cluster).await?;
        let ends = self.cluster.take_ends()?;
        ensure!(ends.is_empty(), "{ends:?}");
        Ok(())
    }
}
