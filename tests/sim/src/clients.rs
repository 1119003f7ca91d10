//! The clients: the workloads of `jepsen/`, one client that makes snapshots, one that makes and removes volumes, and
//! the judge, which starts and ends the run.

use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use gfs_client::fs::{ErrorKind, Gfs};
use gfs_jepsen::{ColdFiles, Load, Scene, Verdict, WORKLOADS, Workload};
use gfs_proto::coding::Code;
use gfs_proto::path::FilePath;
use gfs_proto::volume::{Group, Volume};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::fail_points;
use crate::hosts::{ROOT_GROUP, Servers};
use crate::leases::Leases;
use crate::passing_volumes::make_and_remove;
use crate::startup::{ClientNet, LOOK, TIMEOUT, bring_up, wait_until_whole};

/// Workloads that always run, in addition to one that the seed may choose.
const NAMES: [&str; 5] = ["append", "cells", "namespace", "files", "bank"];
/// More than the workloads of one run.
const SEEDS_PER_RUN: u64 = 17;
/// Time limit for the clients to end after the last fault, and then for the cluster to recover.
const WHOLE_TIMEOUT: Duration = Duration::from_secs(180);
/// Timeout of a call for the cold files. Fail points can crash servers while these are stored.
const COLD_TIMEOUT: Duration = Duration::from_secs(60);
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

/// A workload in one group.
#[derive(Clone)]
struct Play {
    name: String,
    workload: &'static Workload,
    scene: Arc<Scene>,
    history: PathBuf,
}

/// State shared by the clients of a run.
pub(crate) struct Stage {
    pub(crate) phase: Cell<Phase>,
    directory: PathBuf,
    net: Arc<ClientNet>,
    servers: Servers,
    /// Empty until the cluster is up.
    plays: RefCell<Vec<Play>>,
    clients_at_work: Cell<usize>,
    /// Whether the judge waits for the client of the cold files: before the faults, and at the end.
    awaits_cold_files: Cell<bool>,
    snapshots: RefCell<Vec<Snapshot>>,
    pub(crate) snapshots_made: Cell<u64>,
    pub(crate) volumes_removed: Cell<u64>,
    pub(crate) findings: RefCell<Vec<String>>,
    pub(crate) doubts: RefCell<Vec<String>>,
    pub(crate) notes: RefCell<Vec<String>>,
}

impl Stage {
    /// A stage whose histories go to `directory`.
    pub(crate) fn new(net: &Arc<ClientNet>, servers: &Servers, directory: &Path) -> Rc<Self> {
        Rc::new(Self {
            directory: directory.to_owned(),
            phase: Cell::new(Phase::Setup),
            net: net.clone(),
            servers: servers.clone(),
            plays: RefCell::default(),
            clients_at_work: Cell::new(0),
            awaits_cold_files: Cell::new(false),
            snapshots: RefCell::default(),
            snapshots_made: Cell::new(0),
            volumes_removed: Cell::new(0),
            findings: RefCell::default(),
            doubts: RefCell::default(),
            notes: RefCell::default(),
        })
    }

    /// The groups in which a workload runs: all for `append`, and one by the seed for most others.
    fn groups_of(&self, workload: &str) -> Range<usize> {
        let plan = &self.servers.plan;
        let all = plan.lasting_groups();
        let group = match workload {
            "append" => return all,
            "older-names" => ROOT_GROUP,
            _ => {
                let place = NAMES.iter().position(|name| *name == workload).unwrap_or(0);
                (usize::try_from(plan.seed / 2 % all.len() as u64).unwrap_or(0) + place) % all.len()
            }
        };
        group..group + 1
    }

    /// The files of which snapshots are made, each as the prefix of its group and its path there.
    fn snapshot_sources(&self) -> Vec<(String, &'static str)> {
        let in_groups = |(workload, path)| {
            self.groups_of(workload).map(move |group| (self.servers.plan.prefix_of(group), path))
        };
        [("append", "/log"), ("cells", "/cells")].into_iter().flat_map(in_groups).collect()
    }

    /// Makes the scene of each workload in each of its groups.
    async fn make_plays(&self, client: &Gfs) -> Result<()> {
        let plan = &self.servers.plan;
        let volumes = if plan.volumes.is_some() { client.admin().volumes().await? } else { Vec::new() };
        let is_played = |name: &str| NAMES.contains(&name) || plan.extra_workload == Some(name);
        let workloads = WORKLOADS.iter().filter(|workload| is_played(workload.name));
        let placed =
            workloads.flat_map(|workload| self.groups_of(workload.name).map(move |group| (workload, group)));
        for (number, (workload, group)) in (0_u64..).zip(placed) {
            // Each workload needs its own seed: clients with equal nonces would share a session.
            let seed = plan.seed.wrapping_mul(SEEDS_PER_RUN).wrapping_add(number);
            let load = Load { seed, think: plan.think, trash_expires: true, has_rests: plan.code.is_some() };
            let name = format!("{}{}", workload.name, plan.prefix_of(group).replace('/', "-"));
            let history = self.directory.join(format!("{name}.jsonl"));
            let (environment, masters) = (self.net.environment(), self.servers.masters());
            let scene = if group == ROOT_GROUP {
                Scene::over(environment, masters, &history, load)?
            } else {
                let path = plan.path_of(group);
                let listed =
                    volumes.iter().find(|volume| volume.path == path).context("a volume is not listed")?;
                let volume = Volume {
                    group: Group::from_number(listed.number).context("a volume has an invalid number")?,
                    path: FilePath::parse(&path)?,
                    cluster: listed.cluster,
                    masters: self.servers.members(group).map(|master| master.first_address()).collect(),
                    state: listed.state,
                    serial: 0,
                };
                Scene::in_volume(environment, masters, &history, load, volume)?
            };
            self.plays.borrow_mut().push(Play { name, workload, scene, history });
        }
        Ok(())
    }

    fn plays(&self) -> Vec<Play> {
        self.plays.borrow().clone()
    }

    /// Tells the clients to end.
    pub(crate) fn stop(&self) -> Result<()> {
        self.phase.set(Phase::Heal);
        self.plays().iter().try_for_each(|play| play.scene.stop())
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
        for Play { workload, scene, .. } in self.plays() {
            for number in (0..clients).filter(|number| number % hosts == host) {
                tasks.spawn_local(persist(self.clone(), workload, scene.clone(), number));
            }
        }
        while tasks.join_next().await.is_some() {}
        self.clients_at_work.set(self.clients_at_work.get() - 1);
    }

    /// Makes snapshots of the files that clients write, and deletes old ones.
    pub(crate) async fn snapshot_client(self: Rc<Self>) {
        self.clients_at_work.set(self.clients_at_work.get() + 1);
        self.wait_for(Phase::Rage).await;
        let mut number = 0;
        while self.phase.get() == Phase::Rage {
            if let Err(error) = self.make_snapshots(&mut number).await {
                tracing::info!(%error, "restarting the client that makes snapshots");
                sleep(Duration::from_millis(200)).await;
            }
        }
        self.clients_at_work.set(self.clients_at_work.get() - 1);
    }

    async fn make_snapshots(&self, number: &mut u64) -> Result<()> {
        let environment = self.net.environment();
        let client = Gfs::connect(self.servers.masters()).environment(&environment).patience(TIMEOUT).await?;
        let sources = self.snapshot_sources();
        while tokio::time::timeout(self.servers.plan.snapshots, self.wait_for(Phase::Heal)).await.is_err() {
            *number += 1;
            let (prefix, source) = &sources[usize::try_from(*number)? % sources.len()];
            let path = format!("{prefix}/snapshot-{number}");
            client.copy(format!("{prefix}{source}"), &path).await?;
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

    /// Stores cold files before the faults, works on them meanwhile, and checks them afterwards.
    pub(crate) async fn cold_client(self: Rc<Self>, code: Code) {
        if let Err(error) = self.use_cold_files(code).await {
            self.findings.borrow_mut().push(format!("cold files: {error:#}"));
        }
        self.awaits_cold_files.set(false);
    }

    async fn use_cold_files(&self, code: Code) -> Result<()> {
        let plan = &self.servers.plan;
        let wait_for_turn = async || {
            while !self.awaits_cold_files.get() {
                sleep(LOOK).await;
            }
        };
        wait_for_turn().await;
        let environment = self.net.environment();
        let connect =
            || Gfs::connect(self.servers.masters()).environment(&environment).patience(COLD_TIMEOUT);
        let groups: Vec<String> = plan.lasting_groups().map(|group| plan.path_of(group)).collect();
        let mut files =
            ColdFiles::store([connect().await?, connect().await?], &groups, code, plan.seed).await?;
        self.awaits_cold_files.set(false);
        files.work_during(self.wait_for(Phase::Heal)).await?;
        wait_for_turn().await;
        files.check().await
    }

    /// Lets the client of the cold files take its next step, if the run has one.
    async fn wait_for_cold_files(&self) {
        self.awaits_cold_files.set(self.servers.plan.code.is_some());
        while self.awaits_cold_files.get() && self.findings.borrow().is_empty() {
            sleep(LOOK).await;
        }
    }

    /// Makes and removes volumes, one after the other.
    pub(crate) async fn volume_operator(self: Rc<Self>) {
        self.clients_at_work.set(self.clients_at_work.get() + 1);
        self.wait_for(Phase::Rage).await;
        let mut last_number = 0;
        for group in self.servers.plan.passing_groups().take_while(|_| self.phase.get() == Phase::Rage) {
            if let Err(error) =
                make_and_remove(&self.servers, &self.net.environment(), group, &mut last_number).await
            {
                self.findings
                    .borrow_mut()
                    .push(format!("the passing volume of master-v{group}-1: {error:#}"));
                break;
            }
            self.volumes_removed.set(self.volumes_removed.get() + 1);
        }
        self.clients_at_work.set(self.clients_at_work.get() - 1);
    }

    /// Controls the run from start to end.
    pub(crate) async fn judge(self: Rc<Self>) {
        if let Err(error) = self.try_judge().await {
            self.doubts.borrow_mut().push(format!("the run was aborted: {error:#}"));
        }
        self.phase.set(Phase::Done);
    }

    async fn try_judge(&self) -> Result<()> {
        let servers = &self.servers;
        let client = bring_up(servers, &self.net).await?;
        self.make_plays(&client).await?;
        for Play { name, workload, scene, .. } in self.plays() {
            (workload.prepare)(scene).await.with_context(|| format!("the workload {name} can't start"))?;
        }
        self.wait_for_cold_files().await;
        self.phase.set(Phase::Rage);
        self.wait_for(Phase::Heal).await;
        let healed = Instant::now();
        while self.clients_at_work.get() > 0 {
            if healed.elapsed() > WHOLE_TIMEOUT {
                bail!("the clients of {} hosts did not end in time", self.clients_at_work.get());
            }
            sleep(LOOK).await;
        }
        self.phase.set(Phase::Look);
        if let Err(error) = wait_until_whole(&client, servers, WHOLE_TIMEOUT).await {
            self.findings.borrow_mut().push(format!("the cluster did not recover in time: {error:#}"));
            return Ok(());
        }
        self.notes
            .borrow_mut()
            .push(format!("the cluster recovered {} ms after the last fault", healed.elapsed().as_millis()));
        self.wait_for_cold_files().await;
        for Play { name, workload, scene, .. } in self.plays() {
            (workload.finish)(scene).await.context(name)?;
        }
        self.look_at_snapshots(&client).await?;
        for (prefix, path) in self.snapshot_sources() {
            self.compare(&client, &format!("{prefix}{path}")).await?;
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
            let until = Instant::now() + WHOLE_TIMEOUT;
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

/// The verdicts of the checkers on the histories and leases.
pub(crate) fn verdicts(stage: &Stage, leases: &Leases) -> Result<Vec<(String, Verdict)>> {
    let judge = |play: Play| Ok((play.name, play.scene.judge(play.workload, &play.history)?));
    let mut verdicts: Vec<(String, Verdict)> = stage.plays().into_iter().map(judge).collect::<Result<_>>()?;
    let wrote = verdicts.iter().any(|(_, verdict)| verdict.wrote());
    let mut primaries = Verdict::new();
    leases.judge(wrote, &mut primaries);
    verdicts.push(("leases".to_owned(), primaries));
    Ok(verdicts)
}
