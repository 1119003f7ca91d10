//! Runs many seeds, one process each, and adds up their reports.

use std::collections::BTreeMap;
use std::fmt;
use std::fs::File;
use std::io::{Read, Seek, Write};
use std::ops::Range;
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use anyhow::{Context, Result};
use gfs_proto::fault::{POINTS, Point};

use crate::forms::Conversions;
use crate::plan;
use crate::print_line;
use crate::run::{Report, uptime_ms};

/// After this many seeds, the progress is printed.
const LINE_SEEDS: u64 = 10;
/// Pause between two checks of the processes.
const LOOK: Duration = Duration::from_millis(10);
/// Log filter for runs whose traces are compared. A trace with every message would take gigabytes.
const COMPARED: &str = "info,openraft=warn,gfs_master=debug,gfs_chunkserver=debug,gfs_client=debug";
/// Limit of a run's real time: a constant plus a multiple of its simulated time. The slowest run took a tenth
/// of this limit.
const REAL_TIME_MAX: Duration = Duration::from_secs(600);
const REAL_TIMES_MAX: u32 = 30;
/// Faults can keep a cluster down for all of a short run. Its seed then gets one run that is this many times as long.
const PROLONGATION: u32 = 3;
/// Maximum number of violations printed per seed.
const VIOLATIONS_MAX: usize = 5;

/// Parses `0..100`.
pub(crate) fn parse_seeds(text: &str) -> Result<Range<u64>, String> {
    let (first, end) = text.split_once("..").ok_or("seeds must be a range such as 0..100")?;
    let number = |text: &str| text.parse::<u64>().map_err(|error| error.to_string());
    let seeds = number(first)?..number(end)?;
    if seeds.is_empty() { Err("the range of seeds is empty".to_owned()) } else { Ok(seeds) }
}

/// Totals of many runs.
#[derive(Default)]
struct Sum {
    seeds: u64,
    failed: Vec<u64>,
    /// Lowest seed, highest seed and number of seeds of each commit.
    commits: BTreeMap<String, (u64, u64, u64)>,
    simulated_ms: u64,
    /// Sum of the runs' real times.
    real_ms: u64,
    acknowledged: u64,
    unknown: u64,
    snapshots: u64,
    volumes_removed: u64,
    conversions: Conversions,
    probes: u64,
    faults: BTreeMap<String, u64>,
    /// How often each fail point was passed, and how often it triggered.
    points: BTreeMap<String, (u64, u64)>,
}

impl Sum {
    fn add(&mut self, report: &Report) {
        self.seeds += 1;
        let seed = report.seed;
        let seeds = self.commits.entry(report.commit.clone()).or_insert((seed, seed, 0));
        *seeds = (seeds.0.min(seed), seeds.1.max(seed), seeds.2 + 1);
        self.simulated_ms += report.simulated_ms;
        self.real_ms += report.real_ms;
        self.acknowledged += report.acknowledged;
        self.unknown += report.unknown;
        self.snapshots += report.snapshots;
        self.volumes_removed += report.volumes_removed;
        self.conversions.coded += report.conversions.coded;
        self.conversions.turned_back += report.conversions.turned_back;
        self.probes += report.probes;
        for (fault, count) in &report.faults {
            *self.faults.entry(fault.clone()).or_default() += count;
        }
        for (point, (passed, struck)) in &report.points {
            let sum = self.points.entry(point.clone()).or_default();
            *sum = (sum.0 + passed, sum.1 + struck);
        }
        if !report.good {
            self.failed.push(seed);
        }
    }

    fn line(&self) -> String {
        #[expect(clippy::cast_precision_loss, reason = "only a few digits are printed")]
        let hours = self.simulated_ms as f64 / 3.6e6;
        let speed = self.simulated_ms as f64 / self.real_ms.max(1) as f64;
        format!(
            "{} seeds, {hours:.2} simulated hours at {speed:.0}x: {} acknowledged, {} unknown, {} snapshots, {} probes, {} faults, {} failed",
            self.seeds,
            self.acknowledged,
            self.unknown,
            self.snapshots,
            self.probes,
            self.faults.values().sum::<u64>(),
            self.failed.len()
        )
    }

    /// Prints everything but the summary line.
    fn print(&self) -> Result<()> {
        for (commit, (first, last, count)) in &self.commits {
            print_line(&format!("  commit {commit}: {count} seeds of {first} to {last}"))?;
        }
        let Conversions { coded, turned_back } = self.conversions;
        if coded + turned_back > 0 {
            print_line(&format!("  under faults, {coded} chunks were coded and {turned_back} turned back"))?;
        }
        if self.volumes_removed > 0 {
            print_line(&format!("  {} volumes were made and removed", self.volumes_removed))?;
        }
        for (fault, count) in &self.faults {
            print_line(&format!("  {fault:<10} {count}"))?;
        }
        if !self.points.is_empty() {
            let of = |point: &Point| self.points.get(point.name).copied().unwrap_or_default();
            let names = |which: fn((u64, u64)) -> bool| -> Vec<&'static str> {
                POINTS.iter().filter(|point| which(of(point))).map(|point| point.name).collect()
            };
            let never = names(|sum| sum.0 == 0);
            let unstruck = names(|sum| sum.0 > 0 && sum.1 == 0);
            let struck = POINTS.len() - never.len() - unstruck.len();
            print_line(&format!("  fail points: {struck} of {} triggered", POINTS.len()))?;
            print_line(&format!("  passed but never triggered: {unstruck:?}"))?;
            print_line(&format!("  never passed: {never:?}"))?;
        }
        if !self.failed.is_empty() {
            print_line(&format!("failed seeds: {:?}", self.failed))?;
        }
        Ok(())
    }
}

/// Adds up recorded reports; returns whether all seeds were good.
pub(crate) fn add_up(records: &[PathBuf]) -> Result<bool> {
    let mut sum = Sum::default();
    for path in records {
        let text = std::fs::read_to_string(path).with_context(|| path.display().to_string())?;
        for line in text.lines() {
            sum.add(&serde_json::from_str(line).with_context(|| path.display().to_string())?);
        }
    }
    print_line(&format!("all: {}", sum.line()))?;
    sum.print()?;
    Ok(sum.failed.is_empty() && sum.seeds > 0)
}

/// The parameters of a sweep.
pub(crate) struct Sweep {
    pub(crate) time: Duration,
    pub(crate) variant: plan::Variant,
    /// Number of concurrent processes.
    pub(crate) jobs: usize,
    /// No further seed starts after this real time.
    pub(crate) real_time: Option<Duration>,
    /// Each seed runs twice and must give the same trace.
    pub(crate) twice: bool,
    /// File for the report of each seed, one per line.
    pub(crate) record: Option<PathBuf>,
}

/// Runs every seed; returns whether all were good.
pub(crate) fn sweep(seeds: Range<u64>, how: &Sweep) -> Result<bool> {
    let started = uptime_ms();
    let limit_ms =
        how.real_time.map_or(u64::MAX, |limit| u64::try_from(limit.as_millis()).unwrap_or(u64::MAX));
    let commit = commit();
    let mut record = match &how.record {
        Some(path) => Some(File::options().create(true).append(true).open(path)?),
        None => None,
    };
    let mut waiting = seeds;
    let mut running: Vec<Running> = Vec::new();
    let mut sum = Sum::default();
    // Seeds that run for the second time, with the hash of their first trace.
    let mut hashes: BTreeMap<u64, String> = BTreeMap::new();
    let mut prolonged: BTreeMap<u64, Duration> = BTreeMap::new();
    loop {
        while running.len() < how.jobs
            && uptime_ms() - started < limit_ms
            && let Some(seed) = waiting.next()
        {
            running.push(Running::start(seed, how.time, how)?);
        }
        let Some((ended, status)) = first_ended(&mut running, limit_of(how.time))? else { break };
        let run = running.swap_remove(ended);
        let seed = run.seed;
        let mut report = run.report(status)?;
        report.commit.clone_from(&commit);
        if report.lacks_only_load() && !hashes.contains_key(&seed) && !prolonged.contains_key(&seed) {
            let time = *prolonged.entry(seed).or_insert(how.time.saturating_mul(PROLONGATION));
            print_line(&format!("seed {seed} runs again for {time:?}: {}", report.doubts.join("; ")))?;
            running.push(Running::start(seed, time, how)?);
            continue;
        }
        let time = prolonged.get(&seed).copied().unwrap_or(how.time);
        // A run with a secured cluster does not repeat exactly.
        if how.twice && report.good && !(how.variant.volumes && plan::has_secured_cluster(seed)) {
            match hashes.remove(&seed) {
                None => {
                    hashes.insert(seed, report.hash);
                    running.push(Running::start(seed, time, how)?);
                    continue;
                }
                Some(hash) if hash != report.hash => {
                    report.good = false;
                    report
                        .findings
                        .push(format!("two runs gave different traces: {hash} and {}", report.hash));
                }
                Some(_) => {}
            }
        }
        sum.add(&report);
        if let Some(record) = &mut record {
            writeln!(record, "{}", serde_json::to_string(&report)?)?;
        }
        if !report.good {
            print_failure(&report, time, how)?;
        }
        if sum.seeds % LINE_SEEDS == 0 {
            print_line(&sum.line())?;
        }
    }
    print_line(&format!("all: {}; {} s", sum.line(), (uptime_ms() - started) / 1000))?;
    sum.print()?;
    if how.variant.code.is_some() && sum.conversions.coded.min(sum.conversions.turned_back) == 0 {
        print_line(
            "FAILED: no chunk was coded and turned back under faults: use more seeds, or a longer --time",
        )?;
        return Ok(false);
    }
    // A sweep without seeds proves nothing.
    Ok(sum.failed.is_empty() && sum.seeds > 0)
}

/// The current commit, if git knows it.
fn commit() -> String {
    let output = Command::new("git").args(["describe", "--always", "--dirty"]).output();
    let commit = output.map(|output| String::from_utf8_lossy(&output.stdout).trim().to_owned());
    commit.ok().filter(|commit| !commit.is_empty()).unwrap_or_else(|| "unknown".to_owned())
}

/// A process that runs a seed.
struct Running {
    seed: u64,
    child: Child,
    /// Output of the process. It goes to files, because a process blocks when nobody reads its pipe.
    output: File,
    errors: File,
    started_ms: u64,
}

impl Running {
    fn start(seed: u64, time: Duration, how: &Sweep) -> Result<Self> {
        let time = format!("{}ms", time.as_millis());
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["run", "--json", "--seed", &seed.to_string(), "--time", &time]);
        command.args(how.variant.flags());
        if how.twice {
            command.args(["--trace", COMPARED]);
        }
        Self::spawn(seed, &mut command)
    }

    fn spawn(seed: u64, command: &mut Command) -> Result<Self> {
        let output = tempfile::tempfile()?;
        let errors = tempfile::tempfile()?;
        command.stdout(output.try_clone()?).stderr(errors.try_clone()?).stdin(Stdio::null());
        let child = command.spawn().context("can't start the process of a seed")?;
        Ok(Self { seed, child, output, errors, started_ms: uptime_ms() })
    }

    /// Reads the report of the seed. If the process failed, the report says so and is not `good`.
    fn report(mut self, ended: Ended) -> Result<Report> {
        let output = read(&mut self.output)?;
        let errors = read(&mut self.errors)?;
        let mut report: Report = serde_json::from_slice(&output).unwrap_or_else(|_| Report {
            findings: vec![format!("the process ended without a report: {ended}")],
            ..Report::default()
        });
        report.seed = self.seed;
        let well = matches!(ended, Ended::ByItself(status) if status.success());
        if report.good && !well {
            report.good = false;
            report.findings.push(format!("the process failed after its report: {ended}"));
        }
        if !report.good {
            report.notes.insert(0, String::from_utf8_lossy(&errors).trim().to_owned());
        }
        Ok(report)
    }
}

/// The whole content of a file.
fn read(file: &mut File) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    file.rewind()?;
    file.read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// How the process of a seed ended.
#[derive(Clone, Copy)]
enum Ended {
    ByItself(ExitStatus),
    /// The process was killed because it took too long.
    TooLate {
        seconds: u64,
    },
}

impl fmt::Display for Ended {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ByItself(status) => write!(f, "{status}"),
            Self::TooLate { seconds } => write!(f, "the run was killed after {seconds} s of real time"),
        }
    }
}

/// The real time after which a run is killed, for this simulated time.
fn limit_of(time: Duration) -> Duration {
    REAL_TIME_MAX.saturating_add(time.saturating_mul(REAL_TIMES_MAX))
}

/// Waits until a process ends, or kills one that takes too long; returns its index, or `None` if none is
/// running.
fn first_ended(running: &mut [Running], limit: Duration) -> Result<Option<(usize, Ended)>> {
    if running.is_empty() {
        return Ok(None);
    }
    loop {
        for (index, run) in running.iter_mut().enumerate() {
            if let Some(status) = run.child.try_wait()? {
                return Ok(Some((index, Ended::ByItself(status))));
            }
            let taken = Duration::from_millis(uptime_ms().saturating_sub(run.started_ms));
            if taken > limit {
                run.child.kill()?;
                run.child.wait()?;
                return Ok(Some((index, Ended::TooLate { seconds: taken.as_secs() })));
            }
        }
        std::thread::sleep(LOOK);
    }
}

fn print_failure(report: &Report, time: Duration, how: &Sweep) -> Result<()> {
    let seed = report.seed;
    print_line(&format!("seed {seed} FAILED: {}", plan::command(seed, time, how.variant)))?;
    let groups = [("finding", &report.findings), ("doubt", &report.doubts), ("note", &report.notes)];
    for (kind, lines) in groups {
        for line in lines.iter().take(VIOLATIONS_MAX) {
            print_line(&format!("  {kind}: {line}"))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs a shell script in place of a simulation, and returns its report.
    fn report_of(script: &str, limit: Duration) -> Report {
        let mut running = vec![Running::spawn(7, Command::new("sh").args(["-c", script])).unwrap()];
        let (index, ended) = first_ended(&mut running, limit).unwrap().unwrap();
        running.swap_remove(index).report(ended).unwrap()
    }

    #[test]
    fn a_report_is_good_only_if_its_process_succeeds() {
        let timeout = Duration::from_secs(60);
        let report = Report { good: true, notes: vec!["n".repeat(1000); 300], ..Report::default() };
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), serde_json::to_string(&report).unwrap()).unwrap();
        let print = format!("cat {path}; cat {path} >&2", path = file.path().display());
        let good = report_of(&print, timeout);
        assert!(good.good && good.seed == 7 && good.notes.len() == 300);
        let bad = report_of(&format!("{print}; exit 3"), timeout);
        assert!(!bad.good && bad.findings[0].contains("failed after its report"), "{:?}", bad.findings);
        let none = report_of("echo oh >&2; exit 1", timeout);
        assert!(!none.good && none.findings[0].contains("without a report"), "{:?}", none.findings);
        assert_eq!(none.notes, ["oh"]);
    }

    #[test]
    fn a_run_that_takes_too_long_is_killed() {
        let report = report_of("exec sleep 600", Duration::from_millis(200));
        assert!(!report.good && report.findings[0].contains("was killed after"), "{:?}", report.findings);
    }

    #[test]
    fn an_empty_range_of_seeds_is_refused() {
        assert_eq!(parse_seeds("0..2").unwrap(), 0..2);
        for none in ["40..0", "3..3", "3", "a..b"] {
            assert!(parse_seeds(none).is_err(), "{none}");
        }
    }
}
