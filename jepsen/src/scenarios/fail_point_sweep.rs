//! Tests every fail point. Each fail point in turn crashes, fails or pauses its server while clients append,
//! write and rename. Then the checkers of the workloads judge the histories. The simulation has the same fail
//! points, and also compares the masters' states.
//!
//! Several tests share a cluster, one after the other, because starting and judging a cluster takes longer
//! than a test.

mod churn;
mod stage;

use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use gfs_proto::Environment;
use gfs_proto::fault::{self, BUILT, Count, POINTS, Point};
use tokio::task::JoinSet;

use crate::all_files::client;
use crate::cold_files::ColdFiles;
use crate::history::verdict::Verdict;
use crate::runs::matrix::one_in;
use crate::runs::runner::wait_until_whole;
use crate::workload::{Load, Scene, WORKLOADS, Workload};
use stage::Stage;

/// The actions that are tested at each fail point, in this order.
pub const ACTIONS: [&str; 3] = ["crash", "error", "sleep"];
/// Workloads that run during a test.
const LOADS: [&str; 4] = ["append", "cells", "namespace", "files"];
/// The directory with an erasure code.
const COLD: &str = "/cold";
const CLIENTS_EACH: u64 = 3;
/// How long a fail point is armed on one server only. Afterwards it is armed on all servers of the same role.
const ALONE: Duration = Duration::from_millis(1200);
/// How long a fail point stays armed if it doesn't trigger.
const TIMEOUT: Duration = Duration::from_millis(6000);
/// How long an action that doesn't end the process stays armed after it has triggered.
const GOES_ON: Duration = Duration::from_millis(600);
/// Pause between two tests.
const QUIET: Duration = Duration::from_millis(700);
/// The test gives up after this many rounds in a row in which the fail point did not trigger.
const MISSES_MAX: u32 = 5;
/// Pause of a client after each operation, so that the machine isn't saturated.
const THINK: Duration = Duration::from_millis(25);
/// Time between two reads of the fail points' counts.
const LOOK: Duration = Duration::from_millis(20);
/// How long clients may take to end.
const CLIENTS_TIMEOUT: Duration = Duration::from_secs(60);

/// The parameters of a sweep.
#[derive(Clone, Debug)]
pub struct Sweep {
    /// Fail points whose names contain one of these; all if empty.
    pub points: Vec<String>,
    /// The actions to test at each fail point: some of [`ACTIONS`].
    pub actions: Vec<String>,
    /// Number of tests that share a cluster.
    pub batch: usize,
    /// A test ends when its fail point has triggered this often.
    pub strikes: u64,
    /// Only one in this many fail points is tested.
    pub sample: NonZeroUsize,
    /// Seed of the sample, and of the clients' choices.
    pub seed: u64,
}

/// The test of one fail point with one action.
#[derive(Clone, Debug)]
pub struct Cell {
    /// Name of the fail point.
    pub point: &'static str,
    /// What the fail point does: one of [`ACTIONS`].
    pub action: String,
    /// How often the fail point was passed and triggered during the test.
    pub count: Count,
    /// Violations about the cluster that this test shared with other tests; empty if all is good.
    pub findings: Vec<String>,
}

impl std::fmt::Display for Cell {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let verdict = if self.findings.is_empty() { "Good" } else { "BAD" };
        let Count { passed, struck } = self.count;
        write!(
            f,
            "{:<34} {:<6} passed {passed:>6}  triggered {struck:>6}  {verdict}",
            self.point, self.action
        )
    }
}

impl Sweep {
    /// All tests, ordered by action.
    fn cells(&self) -> Result<Vec<Cell>> {
        let wanted = |point: &&Point| {
            self.points.is_empty() || self.points.iter().any(|part| point.name.contains(part.as_str()))
        };
        let chosen = one_in(self.sample, self.seed, POINTS.iter().filter(wanted).collect());
        let mut cells = Vec::new();
        for action in &self.actions {
            ensure!(ACTIONS.contains(&action.as_str()), "unknown action {action:?}");
            let points = chosen.iter().filter(|point| {
                // Fail points of clients are in this process, which must not crash.
                (action != "error" || point.fails)
                    && (action != "crash" || !point.name.starts_with("client::"))
            });
            cells.extend(points.map(|point| Cell {
                point: point.name,
                action: action.clone(),
                count: Count::default(),
                findings: Vec::new(),
            }));
        }
        ensure!(!cells.is_empty(), "no fail point matches these names");
        Ok(cells)
    }
}

/// Runs all tests; `progress` gets each test after its cluster was judged.
///
/// # Errors
/// The test itself fails, which says nothing about the product.
pub async fn sweep(plan: &Sweep, mut progress: impl FnMut(&Cell) -> Result<()>) -> Result<Vec<Cell>> {
    ensure!(BUILT, "this program has no fail points: use `make faults`, or build with `--features faults`");
    let mut done = Vec::new();
    let cells = plan.cells()?;
    for (number, batch) in (0..).zip(cells.chunks(plan.batch.max(1))) {
        let mut batch = batch.to_vec();
        let (directory, findings) = run_batch(&mut batch, plan, plan.seed + number).await?;
        if findings.is_empty() {
            std::fs::remove_dir_all(&directory)?;
        }
        for mut cell in batch {
            cell.findings = findings.clone();
            progress(&cell)?;
            done.push(cell);
        }
    }
    Ok(done)
}

/// Runs several tests on one cluster; returns its directory and the violations.
async fn run_batch(cells: &mut [Cell], plan: &Sweep, seed: u64) -> Result<(PathBuf, Vec<String>)> {
    let mut stage = Stage::start().await?;
    let directory = stage.directory();
    let mut scenes = Vec::new();
    for name in LOADS {
        let workload = WORKLOADS.iter().find(|workload| workload.name == name);
        let workload = workload.with_context(|| format!("unknown workload {name:?}"))?;
        let history = directory.join(format!("{name}.jsonl"));
        // Deleted files expire soon, so that the code that empties the trash runs too.
        let load = Load { seed, think: THINK, trash_expires: true, has_rests: false };
        let scene = Scene::over(Environment::real(), stage.cluster.masters(), &history, load)?;
        (workload.prepare)(scene.clone()).await?;
        scenes.push((workload, scene));
    }
    let owners = [client(&stage.cluster).await?, client(&stage.cluster).await?];
    owners[0].create_dir(COLD).await?;
    let mut cold = ColdFiles::store(owners, &[COLD.to_owned()], "2+2".parse()?, seed).await?;
    let mut clients = JoinSet::new();
    for (workload, scene) in &scenes {
        for number in 0..CLIENTS_EACH {
            clients.spawn((workload.client)(scene.clone(), number));
        }
    }
    let churn = tokio::spawn(churn::churn(stage.cluster.masters()));
    let mut outcome = Ok(());
    for cell in &mut *cells {
        outcome = cold
            .work_during(run_cell(cell, plan.strikes, &mut stage, &scenes))
            .await
            .flatten()
            .with_context(|| format!("{} {}", cell.point, cell.action));
        if outcome.is_err() {
            break;
        }
    }
    churn.abort();
    let ended = end(&mut stage, &scenes, clients).await;
    let mut findings = judge(&directory, &scenes)?;
    findings.extend(
        [outcome, ended, cold.check().await]
            .into_iter()
            .filter_map(|result| Some(format!("aborted: {:#}", result.err()?))),
    );
    let is_grave = |line: &String| line.contains("panicked at") || line.contains(gfs_tests::ALARM_LINE);
    findings.extend(stage.cluster.unexpected_errors().into_iter().filter(is_grave));
    Ok((directory, findings))
}

/// Repeats rounds until the fail point has triggered often enough, or has not triggered for several rounds.
async fn run_cell(
    cell: &mut Cell,
    strikes: u64,
    stage: &mut Stage,
    scenes: &[(&Workload, Arc<Scene>)],
) -> Result<()> {
    let mut rounds = 0;
    let mut misses = 0;
    while rounds == 0 || (cell.count.struck < strikes && misses < MISSES_MAX && rounds < 2 * strikes) {
        let before = cell.count.struck;
        run_round(cell, rounds, stage, scenes).await?;
        misses = if cell.count.struck > before { 0 } else { misses + 1 };
        rounds += 1;
    }
    Ok(())
}

/// Arms a fail point until it has triggered, then disarms it and restarts dead servers.
async fn run_round(
    cell: &mut Cell,
    round: u64,
    stage: &mut Stage,
    scenes: &[(&Workload, Arc<Scene>)],
) -> Result<()> {
    let line = match cell.action.as_str() {
        // The first round tests long pauses, the next rounds test short ones.
        "sleep" => format!("{}=sleep({})*20", cell.point, if round == 0 { 700 } else { 100 }),
        "error" => format!("{}=error*40", cell.point),
        _ => format!("{}=crash*1", cell.point),
    };
    for (_, scene) in scenes {
        scene.recorder.nemesis(&line)?;
    }
    let before = stage.count(cell.point);
    let started = Instant::now();
    let victim = stage.victim(cell.point).await?;
    stage.arm(&line, Some(&victim))?;
    let mut away = stage.provoke(cell.point, &victim, &line).await?;
    let mut alone = true;
    let mut struck_at = None;
    while started.elapsed() < TIMEOUT {
        tokio::time::sleep(LOOK).await;
        if let Some((name, _)) = away.take_if(|(_, absence)| started.elapsed() > *absence) {
            stage.bring_back(&name)?;
        }
        let struck = stage.count(cell.point).struck > before.struck;
        if struck && struck_at.is_none() {
            struck_at = Some(Instant::now());
        }
        if struck_at.is_some_and(|at| cell.action == "crash" || at.elapsed() > GOES_ON) {
            break;
        }
        if alone && !struck && started.elapsed() > ALONE {
            stage.arm(&line, None)?;
            alone = false;
        }
    }
    if let Some((name, _)) = away {
        stage.bring_back(&name)?;
    }
    stage.disarm()?;
    tokio::time::sleep(LOOK * 3).await;
    let after = stage.count(cell.point);
    cell.count.passed += after.passed.saturating_sub(before.passed);
    cell.count.struck += after.struck.saturating_sub(before.struck);
    if cell.action == "error" {
        stage.bury(cell.point)?;
    }
    stage.revive()?;
    tokio::time::sleep(QUIET).await;
    Ok(())
}

/// Ends all faults, waits until the cluster is restored, and reads everything back.
async fn end(
    stage: &mut Stage,
    scenes: &[(&Workload, Arc<Scene>)],
    mut clients: JoinSet<Result<()>>,
) -> Result<()> {
    stage.disarm()?;
    fault::clear();
    for (_, scene) in scenes {
        scene.stop()?;
    }
    stage.revive()?;
    let ended = tokio::time::timeout(CLIENTS_TIMEOUT, async {
        while let Some(client) = clients.join_next().await {
            client??;
        }
        anyhow::Ok(())
    });
    ended.await.context("a client did not end in time")??;
    // A server with a failed disk may have exited while the clients finished.
    stage.revive()?;
    wait_until_whole(&mut stage.cluster).await?;
    for (workload, scene) in scenes {
        (workload.finish)(scene.clone()).await?;
    }
    Ok(())
}

/// Violations and doubts of the workloads' checkers.
fn judge(directory: &std::path::Path, scenes: &[(&Workload, Arc<Scene>)]) -> Result<Vec<String>> {
    let mut findings = Vec::new();
    for (workload, scene) in scenes {
        scene.recorder.finish()?;
        let text = std::fs::read_to_string(directory.join(format!("{}.jsonl", workload.name)))?;
        let verdict: Verdict = (workload.check)(&text)?;
        if verdict.ok == 0 {
            findings.push(format!("{}: no operation was acknowledged", workload.name));
        }
        let bad = verdict.findings.iter().map(|what| ("finding", what));
        let bad = bad.chain(verdict.doubts.iter().map(|what| ("doubt", what)));
        findings.extend(bad.map(|(kind, what)| format!("{}: {kind}: {what}", workload.name)));
    }
    if !findings.is_empty() {
        findings.push(format!("kept: {}", directory.display()));
    }
    Ok(findings)
}
