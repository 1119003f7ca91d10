//! `gfs-jepsen`: tests a real cluster under faults, and judges the answers that its clients got.

use std::io::Write;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::builder::{PossibleValuesParser, RangedU64ValueParser, TypedValueParser};
use clap::{Parser, Subcommand, ValueEnum};
use gfs_jepsen::{
    ACTIONS, CONVERSIONS, DiskErrorPlan, Format, Ledger, Loss, Measured, Mixes, Needs, Placement, Plan,
    Promise, RepairPlan, RotSpread, STANDING_VOLUMES_MAX, Site, SoakPlan, StopPlan, Strikes, Subject, Sweep,
    Verdict, WaitLimits, all_workloads, cells, check_file, disk_errors, export, grow, lost_masters, measure,
    missing_prerequisites, mixes, one_in, parse_time, power, repair, report, restore, rot_shards, rot_with,
    run, run_in_processes, soak, stop, sweep, tally,
};
use gfs_proto::coding::Code;
use tokio::runtime::Runtime;

/// How long clients work by default, and the time limit if `--operations` is given.
const TIME: Duration = Duration::from_secs(30);
const COUNTED_TIME: Duration = Duration::from_secs(3600);
/// An alias of the workload `doors`.
const INTERFACES: &str = "interfaces";

#[derive(Parser)]
#[command(about = "Tests a real gfs cluster under faults, and judges what its clients were told.")]
struct Arguments {
    /// Where servers and clients run.
    #[arg(long, global = true, value_enum, default_value_t)]
    hosts: Placement,
    /// Append a line for each run to this file; `tally` adds them up.
    #[arg(long, global = true)]
    ledger: Option<PathBuf>,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Run one workload under some faults.
    Run {
        /// What the clients do.
        #[arg(long, value_parser = workload_names())]
        workload: String,
        /// Names of faults, separated by commas, or none.
        #[arg(long, value_delimiter = ',', default_value = "none")]
        nemesis: Vec<String>,
        /// How long the clients work at most: 30s, 500ms [default: 30s, or 1h with --operations].
        #[arg(long, value_parser = parse_time)]
        time: Option<Duration>,
        /// Number of operations of each client.
        #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
        operations: Option<u64>,
        /// Seed of all random choices [default: random].
        #[arg(long)]
        seed: Option<u64>,
        /// Number of clients.
        #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(u64).range(1..))]
        clients: u64,
        /// Number of metadata volumes beside the root group. The workload runs in each group.
        #[arg(long, default_value_t = 0, value_parser = volume_counts())]
        volumes: usize,
        /// Give all files this erasure code, such as 2+2, with after=0s.
        #[arg(long)]
        code: Option<Code>,
        /// Keep the directory even if the run is good.
        #[arg(long)]
        keep: bool,
    },
    /// Run every workload without faults, under each fault alone, and under all survivable faults together.
    Matrix {
        /// How long the clients of each run work.
        #[arg(long, default_value = "8s", value_parser = parse_time)]
        time: Duration,
        /// Run only these workloads.
        #[arg(long, value_delimiter = ',', value_parser = workload_names())]
        workload: Vec<String>,
        /// Run only these mixes of faults. The faults of a mix are joined by +.
        #[arg(long, value_delimiter = ',')]
        nemesis: Vec<String>,
        /// Number of metadata volumes beside the root group. The workload runs in each group.
        #[arg(long, default_value_t = 0, value_parser = volume_counts())]
        volumes: usize,
        /// Give all files this erasure code, such as 2+2, with after=0s.
        #[arg(long)]
        code: Option<Code>,
        /// Seed of the first run; each later run adds one [default: random].
        #[arg(long)]
        seed: Option<u64>,
        /// Number of runs at a time. For every two cores of the machine, only one of them is under load.
        #[arg(long, default_value_t = 1, value_parser = RangedU64ValueParser::<usize>::new().range(1..=64))]
        jobs: usize,
        /// Make only one in this many runs. The seed chooses which.
        #[arg(long, default_value_t = NonZeroUsize::MIN)]
        sample: NonZeroUsize,
    },
    /// Judge a history.jsonl again.
    Check {
        /// The history.jsonl to judge.
        file: PathBuf,
        /// Workload of the history, if there is no plan.json beside the file.
        #[arg(long)]
        workload: Option<String>,
    },
    /// Write report.html beside the history of a run.
    Report {
        /// The directory of the run.
        directory: PathBuf,
    },
    /// Add up the runs in some ledgers.
    Tally {
        /// Files that were written with --ledger.
        #[arg(required = true)]
        ledgers: Vec<PathBuf>,
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
    /// Print a history in the format of another checker.
    Export {
        /// The history.jsonl to export.
        file: PathBuf,
        /// The target format.
        #[arg(long)]
        format: To,
        /// The cell to export, for formats that hold only one [default: the cell with the most writes].
        #[arg(long)]
        cell: Option<u64>,
    },
    /// Cut the power of all servers under load, round after round; needs root.
    Power {
        /// Number of rounds.
        #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u32).range(1..))]
        rounds: u32,
        /// Durability of writes. With synced, acknowledged data must survive. With replicated, a loss must be
        /// reported.
        #[arg(long, value_enum, default_value_t = Promised::Synced)]
        durability: Promised,
        /// Seed of all random choices [default: random].
        #[arg(long)]
        seed: Option<u64>,
    },
    /// Damage replicas, but never all copies of a block. Check that clients never read damaged data, and
    /// that every replica is repaired.
    Rot {
        /// Number of replicas to damage.
        #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u64).range(1..))]
        corruptions: u64,
        /// Damage all replicas of each chunk, in different blocks.
        #[arg(long)]
        all_replicas: bool,
        /// Give all files this erasure code, such as 2+2, with after=0s.
        #[arg(long)]
        code: Option<Code>,
        /// Seed of all random choices [default: random].
        #[arg(long)]
        seed: Option<u64>,
    },
    /// Make the file operations of all servers fail or hang for a while. Check that nothing is lost, and that only a
    /// failed write or sync needs a restart. Needs cc.
    DiskErrors(DiskErrorPlan),
    /// Replace the masters by `gfs restore` and by `gfs master recover`, under mounts, lock holders and appenders, and wake up
    /// the former masters. Needs /dev/fuse.
    LostMasters,
    /// Restore masters from an older copy. Check that files keep their content, and that new files are stored
    /// correctly or refused.
    Restore {
        /// Give all files this erasure code, such as 2+2, with after=0s.
        #[arg(long)]
        code: Option<Code>,
        /// Number of rounds.
        #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
        rounds: u32,
        /// Seed of all random choices [default: random].
        #[arg(long)]
        seed: Option<u64>,
    },
    /// Use a secured cluster with default settings for a long time, with kills and a rolling upgrade. Check all data, and that
    /// memory, descriptors, threads and disk use level off and return. Needs /dev/fuse and the previous release.
    Soak(SoakPlan),
    /// Trigger every fail point. GFS_BIN must name a program `gfs` built with the feature `faults`.
    Faults {
        /// Only fail points whose name contains one of these.
        #[arg(long, value_delimiter = ',')]
        points: Vec<String>,
        /// Actions to try at each fail point: some of crash, error, sleep.
        #[arg(long, value_delimiter = ',', default_values_t = ACTIONS.map(String::from))]
        actions: Vec<String>,
        /// Number of tests that share a cluster.
        #[arg(long, default_value_t = 10)]
        batch: usize,
        /// How often each fail point must trigger. For high numbers, choose a smaller --batch.
        #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..))]
        strikes: u64,
        /// Test only one in this many fail points. The seed chooses which.
        #[arg(long, default_value_t = NonZeroUsize::MIN)]
        sample: NonZeroUsize,
        /// Seed of all random choices [default: random].
        #[arg(long)]
        seed: Option<u64>,
    },
    /// Kill chunkservers, and measure how fast the others replace the lost replicas.
    Repair(RepairPlan),
    /// Add an empty chunkserver, and measure how much slower clients read while replicas move to it.
    Grow {
        /// Number of files of 1 MiB that three chunkservers store before the empty one joins.
        #[arg(long, default_value_t = 1000)]
        files: usize,
        /// Fail if clients read more slowly by more than this percentage.
        #[arg(long)]
        at_most: Option<f64>,
    },
    /// Stop a server with SIGTERM again and again, and measure how long clients wait meanwhile.
    Stop(StopPlan),
    /// Measure how long users wait after a server is lost, or how long its chunks lack a replica.
    Measure {
        /// The server to take away.
        subject: Whom,
        /// How to take the server away.
        #[arg(long, value_enum, default_value_t = How::Kill)]
        by: How,
        #[command(flatten)]
        limits: WaitLimits,
        /// Number of rounds.
        #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..))]
        rounds: u32,
        /// MiB of chunks on the chunkserver [default: 1024], or MiB in the primary's chunk [default: 0]. The
        /// primary's chunk can have at most 48 MiB. If it isn't empty, other clients append to it meanwhile.
        #[arg(long, value_parser = clap::value_parser!(u64).range(0..=1 << 20))]
        holds: Option<u64>,
    },
}

#[derive(Clone, Copy, ValueEnum)]
enum Whom {
    /// The leading master; measures until the next namespace operation succeeds.
    Leader,
    /// The primary of a chunk; measures until the next append to the chunk succeeds.
    Primary,
    /// A chunkserver; measures until other chunkservers hold all its chunks.
    Chunkserver,
}

#[derive(Clone, Copy, ValueEnum)]
enum How {
    /// kill -9: the server's host refuses connections.
    Kill,
    /// SIGSTOP: the server's connections stay open without answers.
    Pause,
    /// Cut the server off the network.
    Cut,
    /// The server's machine is lost: nothing answers, and the server starts anew later.
    Vanish,
}

#[derive(Clone, Copy, ValueEnum)]
enum To {
    /// A history.edn for Jepsen.
    Jepsen,
    /// A register for Knossos: one cell of the workload cells.
    Knossos,
    /// Transactions for Elle: list-append of the workload append, rw-register of cells.
    Elle,
}

impl From<To> for Format {
    fn from(to: To) -> Self {
        match to {
            To::Jepsen => Self::Jepsen,
            To::Knossos => Self::Knossos,
            To::Elle => Self::Elle,
        }
    }
}

#[derive(Clone, Copy, ValueEnum)]
enum Promised {
    Synced,
    Replicated,
}

/// The names of all workloads, and their aliases.
fn workload_names() -> impl TypedValueParser<Value = String> {
    let names = all_workloads().map(|workload| workload.name).chain([INTERFACES]);
    PossibleValuesParser::new(names).map(resolve_alias)
}

/// The name by which plans and ledgers know a workload.
fn resolve_alias(name: String) -> String {
    if name == INTERFACES { "doors".into() } else { name }
}

fn volume_counts() -> RangedU64ValueParser<usize> {
    RangedU64ValueParser::new().range(0..=STANDING_VOLUMES_MAX as u64)
}

/// A random seed.
fn draw() -> u64 {
    rand::random_range(0..1_000_000)
}

/// Prints the clients' logs on stderr if `RUST_LOG` is set. Servers log to files.
fn log_clients() {
    if std::env::var_os("RUST_LOG").is_some() {
        let filter = tracing_subscriber::EnvFilter::from_default_env();
        tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr).init();
    }
}

fn main() -> Result<ExitCode> {
    log_clients();
    let Arguments { hosts, ledger, command } = Arguments::parse();
    let ledger = ledger.map(Ledger::new);
    // These commands need no separate hosts: they cause no network faults, or only read files.
    let alone = matches!(
        command,
        Command::Check { .. }
            | Command::Report { .. }
            | Command::Tally { .. }
            | Command::Export { .. }
            | Command::Power { .. }
            | Command::Rot { .. }
            | Command::DiskErrors { .. }
            | Command::LostMasters
            | Command::Restore { .. }
            | Command::Soak { .. }
            | Command::Repair { .. }
            | Command::Grow { .. }
            | Command::Stop { .. }
            | Command::Faults { .. }
    );
    let placement = if alone { Placement::Loopback } else { hosts };
    let (site, why_not) = Site::open(placement)?;
    if let Some(why_not) = why_not {
        print_line(&why_not)?;
    }
    record_skips(&command, &site, placement)?;
    // The runtime's threads inherit the network namespace that `Site::open` has put this thread in.
    let good = Runtime::new()?.block_on(obey(command, &site, ledger.as_ref()))?;
    Ok(if good { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Counts the workloads and faults that this machine can't run as skipped, which fails in CI.
fn record_skips(command: &Command, site: &Site, placement: Placement) -> Result<()> {
    // With `--hosts loopback` the user has chosen to do without network faults.
    let has = |needs| site.has(needs) || (placement == Placement::Loopback && needs != Needs::Disks);
    let missing = if let Command::Run { workload, nemesis, .. } = command {
        missing_prerequisites(std::slice::from_ref(workload), nemesis, has)
    } else if let Command::Matrix { workload, nemesis, .. } = command {
        missing_prerequisites(workload, nemesis, has)
    } else {
        return Ok(());
    };
    // A skip gets the name of its thread.
    let thread = std::thread::Builder::new().name("gfs-jepsen".into());
    let recording = thread.spawn(move || missing.iter().for_each(|reason| gfs_tests::skip(reason)))?;
    recording.join().ok().context("this machine lacks a prerequisite")
}

async fn obey(command: Command, site: &Site, ledger: Option<&Ledger>) -> Result<bool> {
    match command {
        Command::Run { workload, nemesis, time, operations, seed, clients, volumes, code, keep } => {
            let nemesis = nemesis.into_iter().filter(|name| name != "none").collect();
            let seed = seed.unwrap_or_else(draw);
            let time = time.unwrap_or(if operations.is_some() { COUNTED_TIME } else { TIME });
            let time_ms = u64::try_from(time.as_millis())?;
            let plan = Plan { workload, nemesis, time_ms, seed, clients, operations, volumes, code };
            Ok(run_one(&plan, site, keep, ledger).await?.is_good())
        }
        Command::Matrix { time, workload, nemesis, volumes, code, seed, jobs, sample } => {
            let seed = seed.unwrap_or_else(draw);
            let runs = Runs { time, seed, volumes, code, jobs, sample, site, ledger };
            run_matrix(&workload, &nemesis, &runs).await
        }
        Command::Check { file, workload } => {
            let verdict = check_file(&file, workload.map(resolve_alias).as_deref())?;
            print_line(&serde_json::to_string_pretty(&verdict)?)?;
            Ok(verdict.is_good())
        }
        Command::Report { directory } => {
            print_line(&report(&directory)?.display().to_string())?;
            Ok(true)
        }
        Command::Tally { ledgers, json } => {
            let sum = tally(&ledgers)?;
            print_line(&if json { serde_json::to_string_pretty(&sum)? } else { sum.to_string() })?;
            // A ledger without runs proves nothing.
            Ok(sum.bad + sum.undecided == 0 && sum.good > 0)
        }
        Command::Export { file, format, cell } => {
            print_line(export(&std::fs::read_to_string(file)?, format.into(), cell)?.trim_end())?;
            Ok(true)
        }
        Command::Power { rounds, durability, seed } => {
            let promise = match durability {
                Promised::Synced => Promise::Synced,
                Promised::Replicated => Promise::Replicated,
            };
            run_power(rounds, promise, seed.unwrap_or_else(draw)).await
        }
        Command::LostMasters => {
            let report = lost_masters(print_line).await?;
            print_violations(&report.findings, report.kept.as_deref(), "lost masters")
        }
        Command::Restore { code, rounds, seed } => run_restore(rounds, code, seed.unwrap_or_else(draw)).await,
        Command::Rot { corruptions, all_replicas, code, seed } => {
            let spread = if all_replicas { RotSpread::AllReplicas } else { RotSpread::SomeReplicas };
            run_rot(corruptions, spread, code, seed.unwrap_or_else(draw)).await
        }
        Command::DiskErrors(plan) => run_disk_errors(&plan).await,
        Command::Soak(plan) => {
            let seed = plan.seed.unwrap_or_else(draw);
            let report = Box::pin(soak(&plan, seed, print_line)).await?;
            print_violations(&report.findings, report.kept.as_deref(), &format!("seed {seed}"))
        }
        Command::Repair(plan) => {
            let repaired = repair(plan, print_line).await?;
            print_line(&repaired.to_string())?;
            Ok(repaired.is_good())
        }
        Command::Grow { files, at_most } => {
            let grown = grow(files, print_line).await?;
            print_line(&grown.to_string())?;
            Ok(at_most.is_none_or(|most| grown.slowdown() <= most))
        }
        Command::Stop(plan) => {
            let stalls = stop(plan, print_line).await?;
            print_line(&stalls.to_string())?;
            Ok(plan.allows(&stalls))
        }
        Command::Measure { subject, by, limits, rounds, holds } => {
            print_violations(&run_measure(subject, holds, by, rounds, site).await?.excesses(limits), None, "")
        }
        Command::Faults { points, actions, batch, strikes, sample, seed } => {
            let seed = seed.unwrap_or_else(draw);
            run_sweep(&Sweep { points, actions, batch, strikes, sample, seed }).await
        }
    }
}

async fn run_measure(
    subject: Whom,
    holds: Option<u64>,
    by: How,
    rounds: u32,
    site: &Site,
) -> Result<Measured> {
    let subject = match subject {
        Whom::Leader => {
            ensure!(holds.is_none(), "--holds needs a primary or a chunkserver: a leader holds no chunks");
            Subject::Leader
        }
        Whom::Primary => Subject::Primary { holds: holds.unwrap_or(0) << 20 },
        Whom::Chunkserver => Subject::Chunkserver { holds: holds.unwrap_or(1024) << 20 },
    };
    let loss = match by {
        How::Kill => Loss::Kill,
        How::Pause => Loss::Pause,
        How::Cut => Loss::Cut,
        How::Vanish => Loss::Vanish,
    };
    let measured = measure(subject, loss, rounds, site, print_line).await?;
    print_line(&measured.to_string())?;
    Ok(measured)
}

async fn run_power(rounds: u32, promise: Promise, seed: u64) -> Result<bool> {
    if let Some(obstacle) = gfs_tests::Disks::obstacle() {
        print_line(&format!("can't cut power: {obstacle}"))?;
        // Nothing was tested, so nothing has passed.
        return Ok(false);
    }
    let report = power(rounds, promise, seed, print_line).await?;
    let note = format!("mount the disks, which are files, with -o loop; seed {seed}");
    print_violations(&report.findings, report.kept.as_deref(), &note)
}

async fn run_disk_errors(plan: &DiskErrorPlan) -> Result<bool> {
    let seed = plan.seed.unwrap_or_else(draw);
    let report = disk_errors(&plan.draw_cases(seed), plan.replicas, plan.code, seed, print_line).await?;
    print_line(&report.to_string())?;
    print_violations(&report.findings, report.kept.as_deref(), &format!("seed {seed}"))
}

async fn run_rot(corruptions: u64, spread: RotSpread, code: Option<Code>, seed: u64) -> Result<bool> {
    let report = match code {
        None => rot_with(corruptions, spread, seed, print_line).await?,
        Some(code) => rot_shards(corruptions, spread, code, seed, print_line).await?,
    };
    print_violations(&report.findings, report.kept.as_deref(), &format!("seed {seed}"))
}

async fn run_restore(rounds: u32, code: Option<Code>, seed: u64) -> Result<bool> {
    let report = restore(rounds, code, seed, print_line).await?;
    print_violations(&report.findings, report.kept.as_deref(), &format!("seed {seed}"))
}

/// Prints the violations, and where the cluster's directory is kept. Returns whether there are no violations.
fn print_violations(findings: &[String], kept: Option<&Path>, note: &str) -> Result<bool> {
    for violation in findings.iter().take(20) {
        print_line(&format!("  finding: {violation}"))?;
    }
    if let Some(kept) = kept {
        print_line(&format!("  kept: {}; {note}", kept.display()))?;
    }
    Ok(findings.is_empty())
}

async fn run_one(plan: &Plan, site: &Site, keep: bool, ledger: Option<&Ledger>) -> Result<Verdict> {
    let started = Instant::now();
    let (directory, verdict) = run(plan, site).await.with_context(|| plan.command())?;
    ledger.map_or(Ok(()), |ledger| ledger.add(plan, &verdict))?;
    let (done, left_out) = plan.fault_names(site)?;
    let nemesis = if done.is_empty() { "none".into() } else { done.join(",") };
    let left_out =
        if left_out.is_empty() { String::new() } else { format!("; left out: {}", left_out.join(",")) };
    let taken = started.elapsed().as_secs();
    print_line(&format!(
        "{:<10} {nemesis:<40} seed {:<7} {verdict}; {taken} s{left_out}",
        plan.workload, plan.seed
    ))?;
    if verdict.is_good() && !keep {
        std::fs::remove_dir_all(&directory)?;
    } else {
        explain(&verdict)?;
        print_line(&format!("  kept: {}\n  again: {}", directory.display(), plan.command()))?;
    }
    Ok(verdict)
}

fn explain(verdict: &Verdict) -> Result<()> {
    for (kind, lines) in
        [("finding", &verdict.findings), ("doubt", &verdict.doubts), ("note", &verdict.notes)]
    {
        for line in lines.iter().take(10) {
            print_line(&format!("  {kind}: {line}"))?;
        }
    }
    Ok(())
}

/// Settings shared by the runs of a matrix.
struct Runs<'a> {
    time: Duration,
    seed: u64,
    volumes: usize,
    code: Option<Code>,
    jobs: usize,
    sample: NonZeroUsize,
    site: &'a Site,
    ledger: Option<&'a Ledger>,
}

async fn run_matrix(workloads: &[String], nemesis: &[String], runs: &Runs<'_>) -> Result<bool> {
    let Runs { time, seed, volumes, code, jobs, sample, site, ledger } = *runs;
    let Mixes { runs: mixes, left_out } = mixes(nemesis, |needs| site.has(needs))?;
    for mix in &left_out {
        print_line(&format!("left out, impossible on this machine: {}", mix.join("+")))?;
    }
    let mut strikes = Strikes::of(&left_out);
    let mut plans = Vec::new();
    for plan in cells(workloads, &mixes, u64::try_from(time.as_millis())?, seed, volumes) {
        // Some workloads need root, or have nothing that these faults could affect.
        match plan.fault_names(site) {
            Ok(_) => plans.push(Plan { code, ..plan }),
            Err(why) => {
                strikes.expect(&plan.nemesis);
                print_line(&format!("{:<10} left out: {why:#}", plan.workload))?;
            }
        }
    }
    let plans = one_in(sample, seed, plans);
    plans.iter().for_each(|plan| strikes.expect(&plan.nemesis));
    let sum = run_in_processes(&plans, jobs, site, ledger).await?;
    strikes.add(&sum.counts);
    // If a run can't finish, its cell of the matrix has failed.
    let (passed, mut failed) = (sum.good, plans.len() as u64 - sum.good);
    strikes.lines().iter().try_for_each(|line| print_line(line))?;
    for name in CONVERSIONS.into_iter().filter(|_| code.is_some()) {
        let times = sum.counts.get(name).copied().unwrap_or(0);
        print_line(&format!("{name}: {times} times during the workloads"))?;
        failed += u64::from(times == 0);
    }
    print_line(&format!("{passed} passed, {failed} failed"))?;
    // A matrix without runs proves nothing.
    Ok(failed == 0 && passed > 0)
}

async fn run_sweep(plan: &Sweep) -> Result<bool> {
    let cells = sweep(plan, |cell| {
        print_line(&cell.to_string())?;
        cell.findings.iter().try_for_each(|violation| print_line(&format!("  {violation}")))
    })
    .await?;
    let bad = cells.iter().filter(|cell| !cell.findings.is_empty()).count();
    let mut idle: Vec<&str> = cells.iter().map(|cell| cell.point).collect();
    idle.sort_unstable();
    idle.dedup();
    let all = idle.len();
    idle.retain(|point| cells.iter().filter(|cell| cell.point == *point).all(|cell| cell.count.struck == 0));
    let often = cells.iter().filter(|cell| cell.count.struck >= plan.strikes).count();
    print_line(&format!(
        "{} tests, {bad} bad, {often} triggered {} times or more; {} of {all} fail points triggered",
        cells.len(),
        plan.strikes,
        all - idle.len()
    ))?;
    idle.iter().try_for_each(|point| print_line(&format!("never triggered: {point}")))?;
    Ok(bad == 0 && idle.is_empty())
}

fn print_line(text: &str) -> Result<()> {
    Ok(writeln!(std::io::stdout(), "{text}")?)
}
