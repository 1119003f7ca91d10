//! Cuts the power of all servers under load, round after round: no acknowledged data may be lost.
//!
//! In a round clients append records, write cells, change names, store large files and read (`load`). Then
//! all servers lose power, sometimes a second time during recovery. The clients repeat their pending requests
//! under the same request ids. Finally every replica of every chunk is read and judged (`judge`). The files
//! of a round are read again after the next cut, then deleted.

mod decide;
mod judge;
mod load;

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use gfs_client::fs::{Durability, Gfs};
use gfs_tests::{Cluster, Shape, eventually};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::task::JoinSet;

use crate::measure::failover::middle_and_longest;
use crate::runs::runner::DISK_BYTES;
use judge::Kept;
use load::Answers;

/// Timeout of a client's call: longer than a power cut and the recovery after it.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout of a client's call if the requested data may be lost.
const TIMEOUT_REPLICATED: Duration = Duration::from_secs(15);
/// How long clients may take to end.
const CLIENTS_TIMEOUT: Duration = Duration::from_secs(90);
/// How long the clients work before the power cut.
const LOAD_MS: std::ops::Range<u64> = 300..1500;
/// One in this many power cuts is followed by a second one during the recovery.
const SECOND_CUT_ONE_IN: u32 = 5;
/// Time from the restart to the second cut.
const SECOND_CUT_MS: std::ops::Range<u64> = 50..1500;
/// One in this many rounds waits for all replicas of every chunk.
const WAITS_ONE_IN: u32 = 8;
/// A round with fewer acknowledged appends before the cut proves nothing.
const ACKNOWLEDGED_MIN: u64 = 10;
/// How long a busy machine may take for `ACKNOWLEDGED_MIN` appends.
const LOAD_TIMEOUT: Duration = Duration::from_secs(30);

/// The promise under test.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Promise {
    /// Acknowledged data survives the power cut.
    Synced,
    /// Acknowledged data may be lost, but then the masters must report the chunk. Data is never silently
    /// truncated or changed.
    Replicated,
}

/// Results of all rounds.
#[derive(Debug, Default)]
pub struct PowerReport {
    /// Number of rounds that were judged.
    pub rounds: u32,
    /// Number of power cuts, including the second cuts of some rounds.
    pub cuts: u32,
    /// Number of operations that were acknowledged.
    pub acknowledged: u64,
    /// Number of operations of unknown outcome.
    pub unknown: u64,
    /// Number of replicas of chunks that were read and compared.
    pub replicas: u64,
    /// Number of chunks that could not be read; only with [`Promise::Replicated`].
    pub waiting: u64,
    /// Number of chunks that waited for an operator's decision and got it.
    pub decided: u64,
    /// Time from the restart until every chunk had its replicas.
    pub recoveries: Vec<Duration>,
    /// Duration of each round.
    pub times: Vec<Duration>,
    /// Broken promises, as sentences.
    pub findings: Vec<String>,
    /// The cluster's directory, which is kept if there are violations.
    pub kept: Option<PathBuf>,
}

impl fmt::Display for PowerReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (recovery, recovery_max) = middle_and_longest(&self.recoveries);
        let (round, round_max) = middle_and_longest(&self.times);
        write!(
            f,
            "{} rounds, {} power cuts of all servers: {} acknowledged, {} unknown, {} replicas compared, {} chunks unreadable, {} of them decided; \
             {} violations; restored after p50 {recovery} ms, max {recovery_max} ms; a round p50 {round} ms, max {round_max} ms",
            self.rounds,
            self.cuts,
            self.acknowledged,
            self.unknown,
            self.replicas,
            self.waiting,
            self.decided,
            self.findings.len()
        )
    }
}

/// State shared by the clients of a round.
pub(crate) struct Round {
    masters: Vec<String>,
    directory: String,
    promise: Promise,
    seed: u64,
    stop: AtomicBool,
    /// Number of acknowledged appends so far.
    appended: AtomicU64,
    /// Whether the judgement waits for all replicas of every chunk.
    waits_for_replicas: bool,
}

impl Round {
    fn goes_on(&self) -> bool {
        !self.stop.load(Ordering::Relaxed)
    }
    fn dice(&self, client: u64) -> StdRng {
        StdRng::seed_from_u64(self.seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) ^ client)
    }
    fn path(&self, name: &str) -> String {
        format!("{}/{name}", self.directory)
    }
    async fn connect(&self) -> Result<Gfs> {
        let (durability, timeout) = match self.promise {
            Promise::Synced => (Durability::Synced, TIMEOUT),
            Promise::Replicated => (Durability::Replicated, TIMEOUT_REPLICATED),
        };
        Ok(Gfs::connect(&self.masters).durability(durability).patience(timeout).await?)
    }
}

/// The cluster under test.
struct Trial {
    cluster: Cluster,
    promise: Promise,
    dice: StdRng,
    report: PowerReport,
    /// Files of the last round, to be read again.
    kept: BTreeMap<String, Kept>,
}

/// Runs this many rounds; `progress` gets a line for each.
///
/// # Errors
/// The test itself fails, which says nothing about the product.
pub async fn power(
    rounds: u32,
    promise: Promise,
    seed: u64,
    mut progress: impl FnMut(&str) -> Result<()>,
) -> Result<PowerReport> {
    let shape =
        Shape { masters: 3, trash: Duration::from_secs(1), disk_bytes: Some(DISK_BYTES), ..Shape::default() };
    let mut cluster = Cluster::start(shape).await?;
    // The report lists the errors of servers, so the cluster doesn't check for them when it is dropped.
    cluster.judge_elsewhere();
    let report = PowerReport::default();
    let dice = StdRng::seed_from_u64(seed);
    let mut trial = Trial { cluster, promise, dice, report, kept: BTreeMap::new() };
    for number in 0..rounds {
        let started = Instant::now();
        let outcome = trial.round(number).await;
        trial.report.times.push(started.elapsed());
        if let Err(error) = outcome {
            trial.report.findings.push(format!("round {number} was aborted: {error:#}"));
        }
        trial.read_logs();
        trial.report.findings.extend(trial.cluster.take_ends()?.into_iter().map(|end| end.what));
        trial.report.rounds += 1;
        progress(&format!("round {number}: {}", trial.report))?;
        if !trial.report.findings.is_empty() {
            trial.report.kept = Some(trial.cluster.keep());
            break;
        }
    }
    Ok(trial.report)
}

impl Trial {
    async fn round(&mut self, number: u32) -> Result<()> {
        let round = Arc::new(Round {
            masters: self.cluster.masters(),
            directory: format!("/round-{number}"),
            promise: self.promise,
            seed: self.dice.random(),
            stop: AtomicBool::new(false),
            appended: AtomicU64::new(0),
            waits_for_replicas: self.dice.random_range(0..WAITS_ONE_IN) == 0,
        });
        let mut clients = load::start(&round).await?;
        self.wait(LOAD_MS).await;
        let enough = async || {
            ensure!(
                round.appended.load(Ordering::Relaxed) >= ACKNOWLEDGED_MIN,
                "too few appends were acknowledged before the power cut"
            );
            Ok(())
        };
        eventually("enough appends are acknowledged", LOAD_TIMEOUT, enough).await?;
        self.cut()?;
        round.stop.store(true, Ordering::Relaxed);
        let started = Instant::now();
        self.cluster.restart_all()?;
        if self.dice.random_range(0..SECOND_CUT_ONE_IN) == 0 {
            self.wait(SECOND_CUT_MS).await;
            self.cut()?;
            self.cluster.restart_all()?;
        }
        let answers = tokio::time::timeout(CLIENTS_TIMEOUT, collect(&mut clients));
        let answers = answers.await.context("a client did not end in time")??;
        self.cluster.wait_until_up().await?;
        let judged = judge::judge(&round, &answers, &self.cluster).await?;
        self.report.recoveries.push(started.elapsed());
        self.report.acknowledged += answers.acknowledged;
        self.report.unknown += answers.unknown;
        self.report.replicas += judged.replicas;
        self.report.waiting += judged.waiting;
        self.report.decided += judged.decided;
        self.report.findings.extend(answers.findings.iter().cloned().chain(judged.findings));
        let before = std::mem::replace(&mut self.kept, judged.kept);
        self.report.findings.extend(judge::look_again(&round, before).await?);
        Ok(())
    }

    /// Cuts the power. In half of the cases the servers are frozen first. In the others they see disk errors.
    fn cut(&mut self) -> Result<()> {
        if self.dice.random() {
            self.cluster.freeze_all()?;
        }
        self.report.cuts += 1;
        self.cluster.cut_power()
    }

    async fn wait(&mut self, range: std::ops::Range<u64>) {
        tokio::time::sleep(Duration::from_millis(self.dice.random_range(range))).await;
    }

    /// Reports panics and checksum mismatches in the servers' logs. No disk was damaged, so a mismatch is an
    /// error.
    fn read_logs(&mut self) {
        let errors = self.cluster.unexpected_errors();
        let panics = errors.into_iter().filter(|line| line.contains("panicked at"));
        self.report.findings.extend(panics.map(|line| format!("panic: {line}")));
        // A disk that loses power returns errors, which servers also log as damage.
        let dying = self.cluster.logged("read failed").concat();
        let damaged = self.cluster.logged("checksum mismatch").into_iter().filter(|line| {
            let mut words = line.split_whitespace();
            !words.any(|word| word.starts_with("handle=") && dying.contains(&format!("{word} ")))
        });
        self.report.findings.extend(damaged.map(|line| format!("damage: {line}")));
    }
}

async fn collect(clients: &mut JoinSet<Result<Answers>>) -> Result<Answers> {
    let mut all = Answers::default();
    while let Some(answers) = clients.join_next().await {
        all.add(answers??);
    }
    Ok(all)
}
