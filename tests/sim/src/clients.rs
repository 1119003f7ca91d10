//! The clients: the workloads of `jepsen/`, one client that makes snapshots, and the judge, which starts and
//! ends the run.

use std::cell::{Cell, RefCell};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use gfs_client::fs::{ErrorKind, Gfs};
use gfs_jepsen::{Load, Scene, Verdict, WORKLOADS, Workload};
use gfs_proto::Environment;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::fail_points;
use crate::hosts::Servers;
use crate::leases::Leases;
use crate::plan::Plan;

/// Workloads that always run, in addition to one that the seed may choose.
const NAMES: [&str; 5] = ["append", "cells", "namespace", "files", "bank"];
/// How often tasks check the phase.
const LOOK: Duration = Duration::from_millis(20);
/// How long the cluster may take to start.
const UP_PATIENCE: Duration = Duration::from_secs(60);
/// Time limit for the clients to end after the last fault, and then for the cluster to recover.
const WHOLE_PATIENCE: Duration = Duration::from_secs(180);
const PATIENCE: Duration = Duration::from_secs(10);
/// Number of snapshots kept at a time.
const SNAPSHOTS: u64 = 3;

/// The phase of a run.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Phase {
    /// The cluster starts.
    Setup,
    /// Clients work while faults happen.
    Rage,
    /// Faults are over; clients finish.
    Heal,
    /// The clients have ended; their files are read back and checked.
    Look,
    /// The files have been checked, or the run was aborted.
    Done,
}

/// An acknowledged snapshot, and the checksum of its content.
struct Snapshot {
    path: String,
    crc: Option<u32>,
}

/// State shared by the clients of a run.
pub(crate) struct Stage {
    pub(crate) phase: Cell<Phase>,
    directory: PathBuf,
    pub(crate) scenes: Vec<(&'static Workload, Arc<Scene>)>,
    clients_at_work: Cell<usize>,
    snapshots_pause: Duration,
    snapshots: RefCell<Vec<Snapshot>>,
    pub(crate) snapshots_made: Cell<u64>,
    pub(crate) findings: RefCell<Vec<String>>,
    pub(crate) doubts: RefCell<Vec<String>>,
    pub(crate) notes: RefCell<Vec<String>>,
}

impl Stage {
    /// Prepares all workloads. Their clients use `environment`.
    pub(crate) fn new(
        environment: &Environment,
        masters: &[String],
        directory: &Path,
        plan: &Plan,
    ) -> Result<Rc<Self>> {
        let mut scenes = Vec::new();
        let is_played = |name: &str| NAMES.contains(&name) || plan.extra_workload == Some(name);
        let workloads = WORKLOADS.iter().filter(|workload| is_played(workload.name));
        for (number, workload) in (0_u64..).zip(workloads) {
            // Each workload needs its own seed: clients with equal nonces would share a session.
            let seed = plan.seed.wrapping_mul(WORKLOADS.len() as u64).wrapping_add(number);
            let load = Load { seed, think: plan.think, trash_expires: true };
            let history = directory.join(format!("{}.jsonl", workload.name));
            scenes.push((workload, Scene::over(environment.clone(), masters.to_vec(), &history, load)?));
        }
        Ok(Rc::new(Self {
            directory: directory.to_owned(),
            phase: Cell::new(Phase::Setup),
            scenes,
            clients_at_work: Cell::new(0),
            snapshots_pause: plan.snapshots,
            snapshots: RefCell::default(),
            snapshots_made: Cell::new(0),
            findings: RefCell::default(),
            doubts: RefCell::default(),
            notes: RefCell::default(),
        }))
    }

    /// Tells the clients to end.
    pub(crate) fn stop(&self) -> Result<()> {
        self.phase.set(Phase::Heal);
        self.scenes.iter().try_for_each(|(_, scene)| scene.stop())
    }

    async fn wait_for(&self, phase: Phase) {
        while self.phase.get() < phase {
            sleep(LOOK).await;
        }
    }

    /// Runs the clients of one host: those whose number is `host` modulo `hosts`.
    pub(crate) async fn client_host(self: Rc<Self>, host: u64, hosts: u64, clients: u64) {
        fail_points::begin(fail_points::CLIENTS + host, None);
        self.clients_at_work.set(self.clients_at_work.get() + 1);
        self.wait_for(Phase::Rage).await;
        let mut tasks = JoinSet::new();
        for (workload, scene) in &self.scenes {
            for number in (0..clients).filter(|number| number % hosts == host) {
                tasks.spawn_local(persist(self.clone(), workload, scene.clone(), number));
            }
        }
        while tasks.join_next().await.is_some() {}
        self.clients_at_work.set(self.clients_at_work.get() - 1);
    }

    /// Makes snapshots of the files that clients write, and deletes old ones.
    pub(crate) async fn snapshot_client(self: Rc<Self>, environment: Environment, masters: Vec<String>) {
        self.clients_at_work.set(self.clients_at_work.get() + 1);
        self.wait_for(Phase::Rage).await;
        let mut number = 0;
        while self.phase.get() == Phase::Rage {
            if let Err(error) = self.make_snapshots(&environment, &masters, &mut number).await {
                tracing::info!(%error, "restarting the client that makes snapshots");
                sleep(Duration::from_millis(200)).await;
            }
        }
        self.clients_at_work.set(self.clients_at_work.get() - 1);
    }

    async fn make_snapshots(
        &self,
        environment: &Environment,
        masters: &[String],
        number: &mut u64,
    ) -> Result<()> {
        let client = Gfs::connect(masters).environment(environment).patience(PATIENCE).await?;
        while tokio::time::timeout(self.snapshots_pause, self.wait_for(Phase::Heal)).await.is_err() {
            *number += 1;
            let source = if number.is_multiple_of(2) { "/log" } else { "/cells" };
            let path = format!("/snapshot-{number}");
            client.copy(source, &path).await?;
            self.snapshots_made.set(self.snapshots_made.get() + 1);
            let crc = client.read(&path).await.ok().map(|bytes| crc32fast::hash(&bytes));
            self.snapshots.borrow_mut().push(Snapshot { path, crc });
            if self.snapshots.borrow().len() as u64 > SNAPSHOTS {
                let old = self.snapshots.borrow_mut().remove(0);
                client.remove(&old.path).await?;
            }
        }
        Ok(())
    }

    /// Controls the run from start to end.
    pub(crate) async fn judge(self: Rc<Self>, servers: Servers, environment: Environment) {
        if let Err(error) = self.try_judge(&servers, &environment).await {
            self.doubts.borrow_mut().push(format!("the run was aborted: {error:#}"));
        }
        self.phase.set(Phase::Done);
    }

    async fn try_judge(&self, servers: &Servers, environment: &Environment) -> Result<()> {
        let until = Instant::now() + UP_PATIENCE;
        let client = loop {
            match Gfs::connect(servers.masters()).environment(environment).patience(PATIENCE).await {
                Ok(client) => break client,
                Err(error) if Instant::now() > until => return Err(error).context("no leader"),
                Err(_) => sleep(LOOK).await,
            }
        };
        wait_until_whole(&client, servers, UP_PATIENCE).await.context("the cluster does not start")?;
        for (workload, scene) in &self.scenes {
            (workload.prepare)(scene.clone())
                .await
                .with_context(|| format!("the workload {} can't start", workload.name))?;
        }
        self.phase.set(Phase::Rage);
        self.wait_for(Phase::Heal).await;
        let healed = Instant::now();
        while self.clients_at_work.get() > 0 {
            if healed.elapsed() > WHOLE_PATIENCE {
                bail!("the clients of {} hosts did not end in time", self.clients_at_work.get());
            }
            sleep(LOOK).await;
        }
        self.phase.set(Phase::Look);
        if let Err(error) = wait_until_whole(&client, servers, WHOLE_PATIENCE).await {
            self.findings.borrow_mut().push(format!("the cluster did not recover in time: {error:#}"));
            return Ok(());
        }
        self.notes
            .borrow_mut()
            .push(format!("the cluster recovered {} ms after the last fault", healed.elapsed().as_millis()));
        for (workload, scene) in &self.scenes {
            (workload.finish)(scene.clone()).await?;
        }
        self.look_at_snapshots(&client).await?;
        for path in ["/log", "/cells"] {
            self.compare(&client, path).await?;
        }
        Ok(())
    }

    /// Checks that snapshots are unchanged, on all replicas.
    async fn look_at_snapshots(&self, client: &Gfs) -> Result<()> {
        for Snapshot { path, crc } in self.snapshots.take() {
            match client.read(&path).await {
                // Deleted snapshots are not in the list, so this one must exist.
                Err(error) if error.kind() == ErrorKind::NotFound => {
                    self.findings.borrow_mut().push(format!("the snapshot {path} is lost: {error}"));
                    continue;
                }
                Err(error) => return Err(error).with_context(|| format!("{path} can't be read")),
                Ok(bytes) => {
                    let now = crc32fast::hash(&bytes);
                    if crc.is_some_and(|then| then != now) {
                        self.findings.borrow_mut().push(format!("the snapshot {path} has changed"));
                    }
                }
            }
            self.compare(client, &path).await?;
        }
        Ok(())
    }

    /// Checks that all replicas of each chunk of a file are equal.
    async fn compare(&self, client: &Gfs, path: &str) -> Result<()> {
        let file = client.open(path).await?;
        for chunk in client.admin().chunks(&file).await? {
            let until = Instant::now() + WHOLE_PATIENCE;
            loop {
                let comparison = client.admin().compare_replicas(&file, chunk.index).await?;
                let all = comparison.replicas.len() >= chunk.goal as usize;
                if all && comparison.is_complete() && !comparison.is_corrupt() {
                    break;
                }
                if Instant::now() > until {
                    let replicas: Vec<_> = comparison
                        .replicas
                        .iter()
                        .map(|replica| {
                            (replica.server.id, replica.length, replica.sealed, replica.error.clone())
                        })
                        .collect();
                    self.findings.borrow_mut().push(format!(
                        "chunk {} of {path}, which should have {} replicas, differs in blocks {:?}: {replicas:?}",
                        chunk.index.raw(),
                        chunk.goal,
                        comparison.differing_blocks()
                    ));
                    break;
                }
                sleep(Duration::from_millis(200)).await;
            }
        }
        Ok(())
    }
}

/// Runs a client; restarts it under another number if it fails.
async fn persist(stage: Rc<Stage>, workload: &'static Workload, scene: Arc<Scene>, number: u64) {
    let mut attempt = 0;
    while stage.phase.get() == Phase::Rage {
        if let Err(error) = (workload.client)(scene.clone(), number + attempt * 1000).await {
            tracing::info!(%error, workload = workload.name, number, "restarting a client");
            sleep(Duration::from_millis(100)).await;
        }
        attempt += 1;
    }
}

async fn wait_until_whole(client: &Gfs, servers: &Servers, patience: Duration) -> Result<()> {
    let until = Instant::now() + patience;
    let masters = servers.plan.masters + servers.plan.shadows;
    loop {
        let missing = match client.admin().cluster_status().await {
            Err(error) => error.to_string(),
            Ok(status) => {
                let alive = status.servers.iter().filter(|server| server.alive).count();
                let together =
                    status.masters.iter().filter(|master| master.lag.is_some_and(|lag| lag < 20)).count();
                let voters = status.masters.iter().filter(|master| master.voter).count();
                if alive >= servers.plan.chunkservers
                    && together >= masters
                    && voters >= servers.plan.masters
                    // A new leader reports no missing chunks until it has counted them.
                    && status.counted
                    && status.chunks_below_goal == 0
                    && status.chunks_without_replica == 0
                {
                    return Ok(());
                }
                format!(
                    "{alive} chunkservers alive, {together} masters up to date, {voters} voters, {} chunks below goal, {} without replica",
                    status.chunks_below_goal, status.chunks_without_replica
                )
            }
        };
        if Instant::now() > until {
            bail!("{missing}");
        }
        sleep(Duration::from_millis(200)).await;
    }
}

/// The verdicts of the checkers on the histories and leases.
pub(crate) fn verdicts(stage: &Stage, leases: &Leases) -> Result<Vec<(&'static str, Verdict)>> {
    let judge = |(workload, scene): &(&'static Workload, Arc<Scene>)| {
        let history = stage.directory.join(format!("{}.jsonl", workload.name));
        Ok((workload.name, scene.judge(workload, &history)?))
    };
    let mut verdicts: Vec<(&'static str, Verdict)> = stage.scenes.iter().map(judge).collect::<Result<_>>()?;
    let wrote = verdicts.iter().any(|(_, verdict)| verdict.wrote());
    let mut primaries = Verdict::new();
    leases.judge(wrote, &mut primaries);
    verdicts.push(("leases", primaries));
    Ok(verdicts)
}
