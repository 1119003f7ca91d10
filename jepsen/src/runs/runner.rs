//! One run: starts a cluster, clients and faults, reads everything back, and judges the history.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use futures::FutureExt;
use gfs_proto::coding::Code;
use gfs_proto::volume::Volume;
use gfs_tests::{Cluster, End, Role, Shape};
use rand::SeedableRng;
use rand::rngs::StdRng;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use tokio::task::JoinSet;

use crate::all_files::{client, wait_for_each_group};
use crate::check::lease;
use crate::cold_files::ColdFiles;
use crate::history::recorder::Recorder;
use crate::history::timeline::{self, Timeline};
use crate::history::verdict::Verdict;
use crate::hosts::injected_faults::Inside;
use crate::hosts::{Needs, Site};
use crate::interfaces::holders::Holders;
use crate::interfaces::{self, Interfaces};
use crate::nemesis::{CHUNKSERVERS, Draw, FAULTS, Fault, FaultCounts, Nemesis, STRUCK};
use crate::report::report;
use crate::runs::converge;
use crate::runs::parallel::Turn;
use crate::runs::scale::scale_of_seed;
use crate::workload::{
    Home, Rounds, STANDING_VOLUMES_MAX, Scene, Spread, Workload, all_workloads, without_rests,
};

/// How long the cluster may take to restore everything after the last fault.
const HEALING_TIMEOUT: Duration = Duration::from_secs(60);
/// How long clients may take to end after the time is over: longer than the timeout of their calls.
const CLIENTS_TIMEOUT: Duration = Duration::from_secs(60);
/// How much longer a run may take until the first fault has had an effect: some faults first wait for all
/// replicas, and an overload lasts until its last append has succeeded.
const STRIKE_TIMEOUT: Duration = Duration::from_secs(70);
/// If the first fault takes effect after the planned time, clients continue for this long.
const LATE_STRIKE_TIME: Duration = Duration::from_secs(2);
/// How long a run may be extended to get enough operations, and the polling interval.
const OVERTIME_MAX: Duration = Duration::from_secs(60);
const OVERTIME_STEP: Duration = Duration::from_millis(100);
/// Runs with erasure coding and runs of `mixed` go on until each workload has had this many operations acknowledged per client,
/// while faults could happen. Their clients are slow: they pause for the coding, or run many workloads at once.
const LOAD_PER_CLIENT: u64 = 4;

/// Size of each server's disk: a sparse file, larger than the space that a chunkserver keeps free.
pub(crate) const DISK_BYTES: u64 = 3 << 30;
/// Log filter of the servers: the usual filter, the trace of leases, and the changes of form.
const LOG: &str = "info,openraft=error,gfs::lease=trace,gfs::coding=debug";
/// What a leader logs when a chunk changes its form. Under these names, a verdict counts the changes during the workload.
pub const CONVERSIONS: [&str; 2] = ["chunk coded", "chunk turned back"];

/// Note on what the command `check` can't judge, because a history doesn't contain it.
const NOT_IN_A_HISTORY: &str = "not judged: leases, convergence, servers that ended, unnoticed damage and \
    whether faults took effect, because a history doesn't show them";

/// The parameters of a run.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Plan {
    /// Name of the workload.
    pub workload: String,
    /// Names of the faults; none for a quiet run.
    pub nemesis: Vec<String>,
    /// How long the clients work, in milliseconds.
    pub time_ms: u64,
    /// Seed of all random choices. The timing of the processes doesn't depend on it.
    pub seed: u64,
    /// Number of clients.
    pub clients: u64,
    /// Number of operations after which each client ends; `None` if only the time limits the clients.
    #[serde(default)]
    pub operations: Option<u64>,
    /// Number of volumes that last for the whole run.
    #[serde(default)]
    pub volumes: usize,
    /// The erasure code of all files, such as `2+2`.
    #[serde(default)]
    pub code: Option<Code>,
}

impl Plan {
    fn workload(&self) -> Result<&'static Workload> {
        find_workload(&self.workload)
    }

    /// The cluster for these faults.
    fn shape(&self, faults: &[&Fault]) -> Result<Shape> {
        let disk_bytes = faults.iter().any(|fault| fault.needs == Needs::Disks).then_some(DISK_BYTES);
        let mut chunkservers = faults.iter().map(|fault| fault.chunkservers).min().unwrap_or(CHUNKSERVERS);
        if let Some(code) = self.code {
            ensure!(
                chunkservers == CHUNKSERVERS,
                "a fault needs {chunkservers} chunkservers: leave it out, or --code"
            );
            // With a spare server, coding and repair go on during a fault.
            chunkservers = usize::from(code.shards()) + 1;
        }
        let mut shape = Shape { masters: 3, chunkservers, log: Some(LOG), disk_bytes, ..Shape::default() };
        (self.workload()?.tune)(&mut shape);
        shape.closed |= faults.iter().any(|fault| fault.name == "access");
        Ok(shape)
    }

    /// The workload in the groups of the cluster.
    fn spread(&self) -> Result<Spread> {
        let workload = self.workload()?;
        ensure!(self.volumes <= STANDING_VOLUMES_MAX, "a run has at most {STANDING_VOLUMES_MAX} volumes");
        Ok(Spread::new(workload, self.volumes.max(workload.makes_volumes.into()), self.seed))
    }

    /// The requested faults: those that are possible here, and those that are not.
    fn faults(&self, site: &Site) -> Result<(Vec<&'static Fault>, Vec<&'static Fault>)> {
        let workload = self.workload()?;
        if let Some(obstacle) = interfaces::obstacle().filter(|_| workload.uses_interfaces) {
            bail!("the workload {} is impossible here: {obstacle}", workload.name);
        }
        let find = |name: &String| {
            let known = || FAULTS.iter().map(|fault| fault.name).collect::<Vec<_>>().join(", ");
            FAULTS
                .iter()
                .find(|fault| fault.name == name)
                .with_context(|| format!("unknown fault {name:?}; known faults: {}", known()))
        };
        let asked: Vec<_> =
            self.nemesis.iter().filter(|name| *name != "none").map(find).collect::<Result<_>>()?;
        let (possible, impossible): (Vec<_>, Vec<_>) =
            asked.into_iter().partition(|fault| site.has(fault.needs) && workload.can_suffer(fault.needs));
        if possible.is_empty() && !impossible.is_empty() {
            bail!("none of these faults is possible here: {}", left_out(&impossible).join("; "));
        }
        Ok((possible, impossible))
    }

    /// Names of the requested faults: those that are possible here, and those that are not.
    ///
    /// # Errors
    /// A name is unknown, or the workload or all of the faults are impossible.
    pub fn fault_names(&self, site: &Site) -> Result<(Vec<&'static str>, Vec<&'static str>)> {
        let (possible, impossible) = self.faults(site)?;
        let names = |faults: Vec<&'static Fault>| faults.into_iter().map(|fault| fault.name).collect();
        Ok((names(possible), names(impossible)))
    }

    /// Minimum number of acknowledged operations. A run with fewer proves nothing.
    fn load_min(&self, workload: &Workload) -> u64 {
        match self.operations {
            // One in ten operations may be refused or have an unknown outcome.
            Some(operations) => operations.saturating_mul(self.clients).saturating_mul(9) / 10,
            None if self.code.is_some() => {
                workload.minimum.all_per_second.saturating_mul(without_rests(self.time_ms)) / 1000
            }
            None => workload.minimum.all_per_second.saturating_mul(self.time_ms) / 1000,
        }
    }

    /// Reports a doubt if the clients completed too few operations to prove anything.
    fn check_load(&self, workload: &Workload, history: &str, verdict: &mut Verdict) -> Result<()> {
        let needed = self.load_min(workload);
        if verdict.ok < needed {
            verdict
                .doubt(format!("too little load: {} operations acknowledged, {needed} needed", verdict.ok));
        }
        // With a code, writers rest in most seconds.
        if self.operations.is_none() && self.code.is_none() {
            timeline::check_load(history, workload.minimum, verdict)?;
        }
        Ok(())
    }

    /// The command that repeats the run.
    pub fn command(&self) -> String {
        format!("cargo run --release --bin gfs-jepsen -- {}", self.arguments())
    }

    /// The arguments of that command. None has a space.
    pub(super) fn arguments(&self) -> String {
        let nemesis = if self.nemesis.is_empty() { "none".to_owned() } else { self.nemesis.join(",") };
        let operations =
            self.operations.map(|operations| format!(" --operations {operations}")).unwrap_or_default();
        let volumes = if self.volumes > 0 { format!(" --volumes {}", self.volumes) } else { String::new() };
        let code = self.code.map(|code| format!(" --code {code}")).unwrap_or_default();
        format!(
            "run --workload {} --nemesis {nemesis} --time {}ms --clients {}{operations}{volumes}{code} --seed {}",
            self.workload, self.time_ms, self.clients, self.seed
        )
    }
}

/// Lists the omitted faults, grouped by the requirement that is missing.
fn left_out(faults: &[&Fault]) -> Vec<String> {
    let without = |needs: Needs| {
        let names: Vec<_> =
            faults.iter().filter(|fault| fault.needs == needs).map(|fault| fault.name).collect();
        (!names.is_empty()).then(|| format!("{}: {}", names.join(", "), needs.missing()))
    };
    Needs::ALL.into_iter().filter_map(without).collect()
}

fn find_workload(name: &str) -> Result<&'static Workload> {
    let known = || all_workloads().map(|workload| workload.name).collect::<Vec<_>>().join(", ");
    all_workloads()
        .find(|workload| workload.name == name)
        .with_context(|| format!("unknown workload {name:?}; known workloads: {}", known()))
}

/// Judges a recorded history with the checker of its workload, and checks the load if `plan.json` lies beside
/// it. The plan also names the workload if none is given. The verdict notes what can't be judged without
/// servers, logs and replicas.
///
/// # Errors
/// The file is no history, or the workload is unknown.
pub fn check_file(file: &Path, workload: Option<&str>) -> Result<Verdict> {
    let plan = file.with_file_name("plan.json");
    let planned: Result<Plan> =
        std::fs::read_to_string(&plan).with_context(|| format!("can't read {}", plan.display())).and_then(
            |text| serde_json::from_str(&text).with_context(|| format!("{} is no plan", plan.display())),
        );
    let (workload, planned) = match (workload, planned) {
        // A plan of another workload says nothing about the load of this one.
        (Some(name), planned) => {
            (find_workload(name)?, planned.ok().filter(|planned| planned.workload == name))
        }
        (None, planned) => {
            let planned = planned.context("the workload is unknown: name it with --workload")?;
            (planned.workload()?, Some(planned))
        }
    };
    // The last line may be incomplete, even within a character.
    let bytes = std::fs::read(file).with_context(|| file.display().to_string())?;
    let text = String::from_utf8_lossy(&bytes);
    let spread = match &planned {
        Some(planned) => planned.spread()?,
        None => Spread::new(workload, Spread::count_volumes_in(&text), 0),
    };
    let mut verdict = spread.check(&text)?;
    let Timeline { operations, healed_ns, .. } = timeline::read(&text)?;
    if !operations.iter().any(|operation| operation.called_at_ns > healed_ns) {
        verdict.doubt("the history ends before everything was read back after the faults");
    }
    match planned {
        Some(planned) => planned.check_load(workload, &text, &mut verdict)?,
        None => verdict.note("not judged: the load, because plan.json is missing"),
    }
    verdict.note(NOT_IN_A_HISTORY);
    Ok(verdict)
}

/// Runs a plan. Returns the directory of the run, which is not deleted, and the verdict.
///
/// # Errors
/// The plan is invalid, or the test itself fails, which says nothing about the product.
pub async fn run(plan: &Plan, site: &Site) -> Result<(PathBuf, Verdict)> {
    run_at_least(plan, site, 0).await
}

/// Like [`run`], but on a slow machine the clients work overtime until the history has this many calls and returns.
///
/// # Errors
/// As [`run`].
pub async fn run_at_least(plan: &Plan, site: &Site, events_min: u64) -> Result<(PathBuf, Verdict)> {
    let (workload, (faults, impossible)) = (plan.workload()?, plan.faults(site)?);
    let shape = plan.shape(&faults)?;
    let turn = Turn::wait().await?;
    let inside = site.has(Needs::Inside).then(Inside::new).transpose()?;
    let hosts = inside.as_ref().map_or_else(|| site.hosts(), |inside| inside.hosts(site.hosts(), ""));
    let mut cluster = Cluster::prepare_on(shape, hosts)?;
    if let Some(chunkservers) = scale_of_seed(plan.seed) {
        cluster.set_variables(&[("GFS_SCALE", &chunkservers.to_string())]);
    }
    if faults.iter().any(|fault| fault.needs == Needs::Compiler) {
        cluster.allow_slow_disks()?;
    }
    let mut cluster = cluster.start_prepared().await?;
    // The verdict lists the errors of servers, so the cluster doesn't check for them when it is dropped.
    cluster.judge_elsewhere();
    let directory = cluster.keep();
    std::fs::write(directory.join("plan.json"), serde_json::to_string_pretty(plan)?)?;
    let history = directory.join("history.jsonl");
    let spread = plan.spread()?;
    let scene = Scene::new(cluster.masters(), Recorder::create(&history)?, plan.seed);
    let scene = add_volumes(&mut cluster, shape, &spread, scene).await?;
    // With the default lifetime, deleted files stay in the trash for days.
    let trash_expires = shape.trash < Shape::default().trash;
    // Declared after the cluster, so that the mounts end first.
    let mut interface_processes = interfaces::Processes::default();
    let interfaces = match workload.uses_interfaces {
        true => Some(Arc::new(
            Interfaces::start(&cluster, site, plan.clients, plan.seed, &mut interface_processes).await?,
        )),
        false => None,
    };
    let holders = match workload.takes_locks {
        true => Some(Arc::new(Holders::start(&cluster, site, &mut interface_processes).await?)),
        false => None,
    };
    let scene = Arc::new(Scene {
        interfaces,
        holders: holders.clone(),
        environment: cluster.environment()?,
        operations: plan.operations,
        has_rests: plan.code.is_some(),
        trash_expires,
        ..scene
    });
    spread.prepare(&scene).await?;
    let dice = StdRng::seed_from_u64(plan.seed);
    let mut nemesis = Nemesis {
        cluster: &mut cluster,
        recorder: &scene.recorder,
        network: site.network(),
        clients: site.clients(),
        inside,
        holders,
        holder_faults: 0,
        interfaces: scene.interfaces.clone(),
        dice,
        fault_counts: FaultCounts::default(),
        findings: Vec::new(),
        corruptions: Vec::new(),
        unusable: None,
    };
    let mut outcome = match plan.code {
        None => drive(plan, events_min, &faults, site, &scene, &mut nemesis).await,
        Some(code) => drive_with_code(plan, code, events_min, &faults, site, &scene, &mut nemesis).await,
    };
    drop(turn);
    if outcome.is_ok() && plan.code.is_none() {
        outcome = read_back(plan, &scene, &mut nemesis).await;
    }
    let mut end = Verdict::new();
    let Nemesis { fault_counts, findings, corruptions, inside: _inside, .. } = nemesis;
    if !fault_counts.idle().is_empty() {
        end.note(format!("faults that began and had no effect: {}", fault_counts.idle().join(", ")));
    }
    end.counts = fault_counts.counts;
    findings.into_iter().for_each(|violation| end.violation(violation));
    interface_processes.stop_and_judge(&mut end).await?;
    if outcome.is_ok() {
        outcome = converge::check(&cluster, &corruptions, shape.trash, plan.code, &mut end).await;
    }
    scene.recorder.finish()?;
    let text = std::fs::read_to_string(&history)?;
    let mut verdict = spread.check(&text)?;
    check_leases(&cluster, verdict.wrote(), &mut end)?;
    verdict.absorb("end", end);
    if let Err(error) = outcome {
        verdict.doubt(format!("the run was aborted: {error:#}"));
    }
    plan.check_load(workload, &text, &mut verdict)?;
    doubt_without_strike(&faults, &mut verdict);
    left_out(&impossible).into_iter().for_each(|what| verdict.note(format!("left out: {what}")));
    if let Some(obstacle) = interfaces::obstacle().filter(|_| workload.takes_locks) {
        verdict.note(format!("left out: the programs of this workload, because {obstacle}"));
    }
    judge_servers(&mut cluster, &mut verdict)?;
    std::fs::write(directory.join("verdict.json"), serde_json::to_string_pretty(&verdict)?)?;
    report(&directory)?;
    Ok((directory, verdict))
}

/// Creates the volumes that last for the whole run, and tells the scene about all groups.
async fn add_volumes(
    cluster: &mut Cluster,
    shape: Shape,
    spread: &Spread,
    mut scene: Scene,
) -> Result<Scene> {
    scene.shadows = cluster.names(Role::Shadow).iter().filter_map(|name| cluster.address_of(name)).collect();
    for path in spread.volume_paths() {
        let names = cluster.prepare_volume(&path, shape.masters)?;
        // One shadow is enough, because each is a process on this machine.
        if shape.shadows > 0 {
            cluster.prepare_volume_master(&path, Role::Shadow)?;
        }
        cluster.start_volume(&path).await?;
        let mut masters = cluster.addresses_of(&path);
        let shadows = masters.split_off(shape.masters);
        scene.homes.push(Home { volume: Volume { masters, ..cluster.listed_volume(&path).await? }, shadows });
        // The faults of this master's links and clock also strike the volumes that come and go.
        scene.rounds = names.last().map(|name| Arc::new(Rounds::new(cluster.lone_masters_beside(name))));
    }
    Ok(scene)
}

/// Reports panics, logged errors and servers that ended by themselves.
fn judge_servers(cluster: &mut Cluster, verdict: &mut Verdict) -> Result<()> {
    for line in cluster.unexpected_errors() {
        if line.contains("panicked at") {
            verdict.violation(format!("panic: {line}"));
        } else if line.contains(gfs_tests::ALARM_LINE) {
            verdict.violation(format!("alarm: {line}"));
        } else {
            verdict.note(format!("logged: {line}"));
        }
    }
    cluster.take_ends()?.iter().for_each(|end| judge_end(end, verdict));
    Ok(())
}

/// Judges a server that ended although no fault explains it.
fn judge_end(end: &End, verdict: &mut Verdict) {
    if end.from_outside {
        verdict.doubt(format!("killed from outside, perhaps for lack of memory: {}", end.what));
    } else {
        verdict.violation(format!("ended: {}", end.what));
    }
}

/// Judges the trace of leases in the logs of all chunkservers.
fn check_leases(cluster: &Cluster, wrote: bool, verdict: &mut Verdict) -> Result<()> {
    let mut logs = Vec::new();
    // The folder also has the logs of servers that have left for good.
    for log in std::fs::read_dir(cluster.directory().join("logs"))? {
        let log = log?.path();
        let name = log.file_stem().unwrap_or_default().to_string_lossy().into_owned();
        if name.starts_with("chunkserver") {
            let text = std::fs::read(&log).with_context(|| log.display().to_string())?;
            // A kill may leave an incomplete line.
            logs.push((name, String::from_utf8_lossy(&text).into_owned()));
        }
    }
    lease::check(logs.iter().map(|(name, text)| (name.as_str(), text.as_str())), wrote, verdict);
    Ok(())
}

/// Like [`drive`] and [`read_back`], with an erasure code and [`ColdFiles`].
async fn drive_with_code(
    plan: &Plan,
    code: Code,
    events_min: u64,
    faults: &[&Fault],
    site: &Site,
    scene: &Arc<Scene>,
    nemesis: &mut Nemesis<'_>,
) -> Result<()> {
    let mut groups = nemesis.cluster.groups();
    // The checkers of a mounted directory know all its names.
    let mounted = plan.workload()?.mounted_directory();
    groups.retain(|group| Some(group.as_str()) != mounted);
    let clients = [client(nemesis.cluster).await?, client(nemesis.cluster).await?];
    let mut cold = ColdFiles::store(clients, &groups, code, plan.seed).await?;
    let before = CONVERSIONS.map(|line| nemesis.cluster.logged(line).len());
    let worked = cold.work_during(Box::pin(drive(plan, events_min, faults, site, scene, nemesis))).await;
    for (line, before) in CONVERSIONS.into_iter().zip(before) {
        let count = nemesis.cluster.logged(line).len().saturating_sub(before);
        nemesis.fault_counts.counts.insert(line.to_owned(), count as u64);
    }
    let checked = match worked {
        Ok(driven) => {
            driven?;
            read_back(plan, scene, nemesis).await?;
            cold.check().await
        }
        Err(violation) => Err(violation),
    };
    nemesis.findings.extend(checked.err().map(|violation| format!("cold files: {violation:#}")));
    Ok(())
}

/// Runs clients and faults, and ends both.
async fn drive(
    plan: &Plan,
    events_min: u64,
    faults: &[&Fault],
    site: &Site,
    scene: &Arc<Scene>,
    nemesis: &mut Nemesis<'_>,
) -> Result<()> {
    let spread = plan.spread()?;
    let mut clients = JoinSet::new();
    for number in 0..plan.clients {
        clients.spawn_on(spread.client(scene, number), &site.clients());
    }
    let recorder = &scene.recorder;
    let draw = if plan.code.is_some() { Draw::EachInTurn } else { Draw::Any };
    let mut load_min = 0;
    if plan.code.is_some() || plan.workload == crate::workload::mixed::NAME {
        // An early fault could keep a workload from ever starting.
        wait_for_load(|| recorder.fewest_acknowledged() >= plan.clients).await;
        recorder.reset_acknowledged();
        load_min = plan.clients.saturating_mul(LOAD_PER_CLIENT);
    }
    let struck = nemesis.fault_counts.struck.clone();
    let enough = async {
        time_is_over(Duration::from_millis(plan.time_ms), &struck, !faults.is_empty()).await;
        wait_for_load(|| recorder.event_count() >= events_min && recorder.fewest_acknowledged() >= load_min)
            .await;
    };
    // If a fault is active when the clients end, healing repairs the damage.
    let faults_ended = tokio::select! {
        faults_ended = nemesis.strike_repeatedly(faults, draw) => faults_ended,
        ended = all_end(&mut clients) => ended,
        () = enough => Ok(()),
    };
    scene.stop.store(true, Ordering::Relaxed);
    nemesis.heal()?;
    faults_ended?;
    tokio::time::timeout(CLIENTS_TIMEOUT, all_end(&mut clients))
        .await
        .context("a client did not end in time")?
}

/// Waits until `is_enough`, for at most `OVERTIME_MAX`. After a timeout, the checkers judge the load.
async fn wait_for_load(is_enough: impl Fn() -> bool) {
    let started = Instant::now();
    while !is_enough() && started.elapsed() < OVERTIME_MAX {
        tokio::time::sleep(OVERTIME_STEP).await;
    }
}

/// Waits until the cluster has repaired everything, and lets the workloads read their files.
async fn read_back(plan: &Plan, scene: &Arc<Scene>, nemesis: &mut Nemesis<'_>) -> Result<()> {
    let started = Instant::now();
    wait_until_whole(nemesis.cluster).await?;
    if !nemesis.corruptions.is_empty() {
        converge::read_everything(nemesis.cluster).await?;
        wait_until_whole(nemesis.cluster).await?;
    }
    scene.recorder.nemesis(&format!("all replicas restored after {} ms", started.elapsed().as_millis()))?;
    plan.spread()?.finish(scene).await
}

/// Waits for the planned time. If a fault is expected and none has had an effect yet, waits a little longer.
async fn time_is_over(time: Duration, struck: &Notify, expects_fault: bool) {
    tokio::time::sleep(time).await;
    if !expects_fault || struck.notified().now_or_never().is_some() {
        return;
    }
    if tokio::time::timeout(STRIKE_TIMEOUT, struck.notified()).await.is_ok() {
        tokio::time::sleep(LATE_STRIKE_TIME).await;
    }
}

/// Reports a doubt if no fault had an effect, because then the run tested none.
fn doubt_without_strike(faults: &[&Fault], verdict: &mut Verdict) {
    if faults.is_empty() || verdict.counts.keys().any(|what| what.starts_with(STRUCK)) {
        return;
    }
    let names: Vec<_> = faults.iter().map(|fault| fault.name).collect();
    verdict.doubt(format!("none of the faults had an effect: {}; use a longer --time", names.join(", ")));
}

/// Waits for all clients, or for the first error.
async fn all_end(clients: &mut JoinSet<Result<()>>) -> Result<()> {
    while let Some(ended) = clients.join_next().await {
        ended??;
    }
    Ok(())
}

/// Waits until every server is up and every chunk has all its replicas.
pub(crate) async fn wait_until_whole(cluster: &mut Cluster) -> Result<()> {
    cluster.wait_for_all_groups().await?;
    let groups = wait_for_each_group(cluster, "every chunk has its replicas", HEALING_TIMEOUT, |status| {
        status.counted && status.chunks_below_goal == 0
    })
    .await?;
    let lost: u64 = groups.iter().map(|status| status.chunks_without_replica).sum();
    ensure!(lost == 0, "{lost} chunks have no replica");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::verdict::Validity;

    #[test]
    fn a_server_that_ends_by_itself_is_a_violation() {
        for (from_outside, validity) in [(false, Validity::Bad), (true, Validity::Unknown)] {
            let mut verdict = Verdict::new();
            judge_end(&End { what: "chunkserver-3".into(), from_outside }, &mut verdict);
            assert_eq!(verdict.validity, validity);
        }
    }

    #[test]
    fn a_run_without_effective_fault_is_inconclusive() {
        let judge = |faults: &[&Fault], what: &str| {
            let mut verdict = Verdict::new();
            verdict.count(what, 1);
            doubt_without_strike(faults, &mut verdict);
            verdict.validity
        };
        let mix: Vec<&Fault> = FAULTS.iter().take(2).collect();
        assert_eq!(judge(&mix, "faults.pause"), Validity::Good, "one effective fault is enough");
        assert_eq!(judge(&mix, "idle.kill"), Validity::Unknown);
        assert_eq!(judge(&[], "writes"), Validity::Good, "no fault was expected");
    }

    #[tokio::test(start_paused = true)]
    async fn a_run_waits_a_while_for_its_first_fault() {
        let time = Duration::from_secs(7);
        let ended_after = async |strike_after: Option<u64>, expects_fault| {
            let struck = Notify::new();
            let started = tokio::time::Instant::now();
            let strike = async {
                if let Some(after) = strike_after {
                    tokio::time::sleep(Duration::from_secs(after)).await;
                    struck.notify_one();
                }
                std::future::pending::<()>().await;
            };
            tokio::select! {
                () = strike => {}
                () = time_is_over(time, &struck, expects_fault) => {}
            }
            started.elapsed().as_secs()
        };
        assert_eq!(ended_after(Some(3), true).await, 7);
        assert_eq!(ended_after(Some(10), true).await, 12, "clients must experience the fault");
        assert_eq!(ended_after(None, true).await, (time + STRIKE_TIMEOUT).as_secs());
        assert_eq!(ended_after(None, false).await, 7);
    }

    #[test]
    fn check_command_judges_the_load_if_there_is_a_plan() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("history.jsonl");
        let ok = |process: u64, call: &str, value: &str| {
            format!(
                r#"{{"event":"call","process":{process},"at_ns":{process},"call":{call}}}
{{"event":"return","process":{process},"at_ns":{process},"outcome":{{"type":"ok","value":{value}}}}}
"#
            )
        };
        let entry = r#"{"rev":1,"entries":[{"name":"a","id":1,"directory":true}]}"#;
        let under_faults = ok(1, r#"{"mkdir":{"path":"/a"}}"#, entry);
        let healed = r#"{"event":"nemesis","at_ns":2,"what":"heal"}"#;
        std::fs::write(&file, format!("{under_faults}{healed}\n")).unwrap();
        let cut_short = check_file(&file, Some("namespace")).unwrap();
        assert_eq!((cut_short.validity, cut_short.doubts.len()), (Validity::Unknown, 1), "{cut_short:?}");
        let last_look = ok(3, r#"{"stat":{"path":"/a"}}"#, entry);
        std::fs::write(&file, format!("{under_faults}{healed}\n{last_look}")).unwrap();
        assert!(check_file(&file, None).is_err(), "the workload is unknown");
        let without = check_file(&file, Some("namespace")).unwrap();
        assert!(
            without.is_good() && without.notes.iter().any(|note| note.contains("plan.json")),
            "{without:?}"
        );
        let plan = |time_ms| Plan {
            workload: "namespace".into(),
            nemesis: vec!["kill".into()],
            time_ms,
            seed: 1,
            clients: 8,
            operations: None,
            volumes: 0,
            code: None,
        };
        for (time_ms, validity) in [(50, Validity::Good), (7000, Validity::Unknown)] {
            let text = serde_json::to_string(&plan(time_ms)).unwrap();
            std::fs::write(file.with_file_name("plan.json"), text).unwrap();
            let verdict = check_file(&file, None).unwrap();
            assert_eq!(verdict.validity, validity, "{verdict:?}");
            assert!(verdict.notes.iter().any(|note| note == NOT_IN_A_HISTORY));
        }
    }

    #[test]
    fn workloads_without_chunks_omit_bit_rot() {
        let (site, _) = Site::open(crate::hosts::Placement::Loopback).unwrap();
        let plan = |workload: &str, nemesis: &[&str]| Plan {
            workload: workload.into(),
            nemesis: nemesis.iter().map(|name| (*name).to_owned()).collect(),
            time_ms: 1,
            seed: 1,
            clients: 1,
            operations: None,
            volumes: 0,
            code: None,
        };
        let mixed = plan("namespace", &["kill", "bit-rot"]).fault_names(&site).unwrap();
        assert_eq!(mixed, (vec!["kill"], vec!["bit-rot"]));
        assert!(plan("bank", &["bit-rot"]).fault_names(&site).is_err());
        assert!(plan("append", &["bit-rot"]).fault_names(&site).is_ok());
    }

    #[test]
    fn omitted_faults_name_their_requirement() {
        let wanting = |fault: &&Fault| matches!(fault.needs, Needs::Network | Needs::Inside);
        let faults: Vec<&Fault> = FAULTS.iter().filter(wanting).collect();
        let reasons = left_out(&faults);
        assert_eq!(reasons.len(), 2, "{reasons:?}");
        let inside = reasons.iter().find(|what| what.contains("clock-jump")).unwrap();
        assert!(
            inside.contains("disk-slow") && inside.contains("GFS_BIN") && !inside.contains("halves"),
            "{inside}"
        );
        assert!(left_out(&[]).is_empty());
    }
}
