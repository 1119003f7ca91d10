//! The soak test: a secured cluster with default settings works for a long time on a data set of constant size.
//!
//! The cluster begins with the previous release, is upgraded under load, and then loses a process now and then. At the end
//! all data is checked and deleted. `rules` judges the resources that the processes have used.

mod appends;
mod clients;
mod deployment;
mod gauges;
mod rules;
mod ways;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use gfs_tests::{Need, Prerequisite, Release, TIMEOUT};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::time::sleep;

use self::clients::Load;
use self::deployment::{Deployment, Victim};
use self::rules::Usage;
use crate::measure::units::parse_time;

/// In a shorter run, the rules would have too few samples.
const TIME_MIN: Duration = Duration::from_secs(120);
/// The previous release runs for one of this many parts of the time. Each part ends with a line of progress.
const PARTS: u32 = 18;
const SAMPLE_PERIOD: Duration = Duration::from_secs(2);
/// A long run samples less often, because the leader reads all its rows for each sample.
const SAMPLES_MAX: u32 = 1000;
const TRASH_PERIOD: Duration = Duration::from_secs(10);
/// Time between two kills. A short run has shorter pauses, so that it kills each kind of process.
const KILL_PERIOD_MAX: Duration = Duration::from_secs(180);
/// A server that stays down for more than 10 s has its replicas replaced.
const DOWNTIME_MAX: Duration = Duration::from_secs(20);
/// How long resources may take to return. The slowest timer is that of the masters' sessions, with ten minutes.
const RETURN_TIMEOUT: Duration = Duration::from_secs(12 * 60);

/// Settings of a soak test.
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct SoakPlan {
    /// How long the clients work, at least 2m. The checks at the end take some minutes more.
    #[arg(long, default_value = "90m", value_parser = parse_time)]
    pub time: Duration,
    /// Seed of all random choices [default: random].
    #[arg(long)]
    pub seed: Option<u64>,
    /// Keep the directories even if the run is good. The file samples.csv has all samples.
    #[arg(long)]
    pub keep: bool,
}

/// The result of a soak test.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct SoakReport {
    /// One message for each wrong byte, failed call or leak that the test has found.
    pub findings: Vec<String>,
    /// The primary cluster's directory, which is kept if there are findings.
    pub kept: Option<PathBuf>,
}

/// Runs the soak test. `progress` gets a line for each event, and the table of resources.
///
/// # Errors
/// A prerequisite is missing, or the clusters don't start.
pub async fn soak(
    plan: &SoakPlan,
    seed: u64,
    mut progress: impl FnMut(&str) -> Result<()>,
) -> Result<SoakReport> {
    ensure!(plan.time >= TIME_MIN, "the time is too short to show a trend: give at least {TIME_MIN:?}");
    if let Some(obstacle) = Need::Fuse.obstacle() {
        bail!("the soak test {obstacle}");
    }
    let previous = Release::previous();
    progress(&format!("soak test of {:?} with seed {seed}, from release {previous:?}", plan.time))?;
    let (started, program) = (Instant::now(), previous.program()?);
    let deployment = Deployment::start(&program, plan.time).await?;
    let mut soak = Soak { deployment, usage: Usage::default(), started, progress };

    let outcome = Box::pin(soak.run(plan.time, seed)).await;
    let mut findings: Vec<_> = outcome.err().iter().map(|error| format!("{error:#}")).collect();
    let Soak { mut deployment, usage, mut progress, .. } = soak;
    findings.extend(deployment.exits_and_errors()?);
    findings.extend(usage.findings());
    progress(&usage.table())?;
    let verdict = if findings.is_empty() { "passed" } else { "FAILED" };
    progress(&format!("soak test with seed {seed}: {verdict} after {} s", started.elapsed().as_secs()))?;
    let kept = (plan.keep || !findings.is_empty()).then(|| deployment.keep(&usage.csv())).transpose()?;
    Ok(SoakReport { findings, kept })
}

struct Soak<Progress> {
    deployment: Deployment,
    usage: Usage,
    started: Instant,
    progress: Progress,
}

impl<Progress: FnMut(&str) -> Result<()>> Soak<Progress> {
    async fn run(&mut self, time: Duration, seed: u64) -> Result<()> {
        self.usage.empty = self.deployment.sample().await?;
        let mut random = StdRng::seed_from_u64(seed);
        let mut load = Load::start(&self.deployment.ways, &mut random).await?;
        let load_started = Instant::now();
        self.say("the clusters are up, and the clients begin")?;
        while load_started.elapsed() < time / PARTS {
            sleep(TRASH_PERIOD).await;
            self.deployment.empty_trash()?;
            load.check_runs()?;
        }
        self.deployment.upgrade().await.context("the upgrade failed")?;
        self.say(&format!("upgraded; {load}"))?;

        // On a slow machine, the upgrade must not take the samples' time.
        let time_left = time.saturating_sub(load_started.elapsed()).max(time * 2 / 3);
        self.sample_and_kill(&mut load, time_left, &mut random).await?;
        let summary = load.to_string();
        let files = load.stop().await?;
        self.say(&format!("the clients have stopped; {summary}"))?;
        self.deployment.check(&files).await?;
        self.say("all files, snapshots and the standby's copy are right; both clusters are healthy")?;

        self.deployment.delete_everything().await?;
        self.wait_until_returned().await?;
        self.deployment.check_health().await
    }

    async fn sample_and_kill(&mut self, load: &mut Load, time: Duration, random: &mut StdRng) -> Result<()> {
        let started = Instant::now();
        let kill_period = (time / 6).min(KILL_PERIOD_MAX);
        let mut victims = Victim::ALL.into_iter().cycle();
        let (mut kill_at, mut trash_at, mut report_at) = (kill_period / 2, Duration::ZERO, KILL_PERIOD_MAX);
        let mut restart_at = None;
        while started.elapsed() < time || restart_at.is_some() {
            sleep(SAMPLE_PERIOD.max(time / SAMPLES_MAX)).await;
            load.check_runs()?;
            self.usage.loaded.push(self.deployment.sample().await?);
            let now = started.elapsed();
            if now >= trash_at {
                trash_at = now + TRASH_PERIOD;
                self.deployment.empty_trash()?;
            }
            if now >= report_at {
                report_at = now + time / PARTS;
                self.say(&load.to_string())?;
            }
            if restart_at.take_if(|at| now >= *at).is_some() {
                self.deployment.restart_servers().await?;
            } else if restart_at.is_none() && now >= kill_at {
                kill_at += kill_period;
                let name = self.deployment.kill(victims.next().context("no victim")?).await?;
                restart_at = Some(now + DOWNTIME_MAX.min(kill_period * 2 / 3).mul_f64(random.random()));
                self.say(&format!("killed {name}"))?;
            }
        }
        Ok(())
    }

    async fn wait_until_returned(&mut self) -> Result<()> {
        let (deleted, mut report_at) = (Instant::now(), TIMEOUT);
        while !self.usage.has_returned() && deleted.elapsed() < RETURN_TIMEOUT {
            sleep(SAMPLE_PERIOD).await;
            self.usage.emptied.push(self.deployment.sample().await?);
            if deleted.elapsed() >= report_at {
                report_at += TIMEOUT;
                self.say(&format!("waiting; {}", self.usage.findings().join("; ")))?;
            }
        }
        self.say(&format!("everything was deleted {} s ago", deleted.elapsed().as_secs()))
    }

    fn say(&mut self, text: &str) -> Result<()> {
        (self.progress)(&format!("{:>5} s  {text}", self.started.elapsed().as_secs()))
    }
}
