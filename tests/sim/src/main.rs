//! `gfs-sim`: simulates a whole cluster, masters to clients, in one process. Network, clocks, randomness and
//! disks are simulated, and everything that happens follows from one seed.

mod clients;
mod counts;
mod disk_errors;
mod environment;
mod fail_points;
mod forms;
mod hosts;
mod invariants;
mod kept_replicas;
mod leases;
mod many_seeds;
mod nemesis;
mod passing_volumes;
mod plan;
mod run;
mod startup;
mod state_copy;
mod trace;

use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Result;
use clap::{Parser, Subcommand};
use gfs_jepsen::parse_time;

use crate::many_seeds::Sweep;
use crate::plan::{Plan, Variant};

#[derive(Parser)]
#[command(about = "Simulates a whole gfs cluster in one process, under a seed.")]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Run one seed.
    Run {
        /// The seed.
        #[arg(long)]
        seed: u64,
        /// Simulated time in which clients work under faults: 30s, 500ms, 2m.
        #[arg(long, default_value = "60s", value_parser = parse_time)]
        time: Duration,
        #[command(flatten)]
        variant: Variant,
        /// Keep the trace and the histories even if the run is good.
        #[arg(long)]
        keep: bool,
        /// Log targets and levels of the trace; `trace` logs every message.
        #[arg(long, default_value = "info,openraft=warn")]
        trace: String,
        /// Print the report as one line of JSON.
        #[arg(long)]
        json: bool,
    },
    /// Run many seeds, each in its own process.
    Sweep {
        /// Range of seeds, without its end: 0..100.
        #[arg(long, value_parser = many_seeds::parse_seeds)]
        seeds: std::ops::Range<u64>,
        /// Simulated time of each seed, as for run.
        #[arg(long, default_value = "60s", value_parser = parse_time)]
        time: Duration,
        #[command(flatten)]
        variant: Variant,
        /// Number of concurrent processes.
        #[arg(long, default_value_t = 2)]
        jobs: usize,
        /// Start no further seed after this real time.
        #[arg(long, value_parser = parse_time)]
        real_time: Option<Duration>,
        /// Run each seed twice, and fail if the traces differ (servers and clients log at debug).
        #[arg(long)]
        twice: bool,
        /// Append the report of each seed to this file, for `sum`.
        #[arg(long)]
        record: Option<PathBuf>,
    },
    /// Count the log entries, syncs and messages of creates, with the same load in each group of masters.
    Counts {
        /// Number of groups, with the root group.
        #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=16))]
        groups: u8,
    },
    /// Add up the reports of several sweeps.
    Sum {
        /// Files that were written with --record.
        #[arg(required = true)]
        records: Vec<PathBuf>,
    },
}

fn main() -> Result<ExitCode> {
    let command = Arguments::parse().command;
    run::remove_dead_data()?;
    let good = match command {
        Command::Run { seed, time, variant, keep, trace, json } => {
            run_one(&variant.apply(Plan::draw(seed, time)), keep, &trace, json)?
        }
        Command::Sweep { seeds, time, variant, jobs, real_time, twice, record } => {
            many_seeds::sweep(seeds, &Sweep { time, variant, jobs: jobs.max(1), real_time, twice, record })?
        }
        Command::Counts { groups } => {
            print_line(&serde_json::to_string(&run::count(groups.into())?)?)?;
            true
        }
        Command::Sum { records } => many_seeds::add_up(&records)?,
    };
    Ok(if good { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn run_one(plan: &Plan, keep: bool, filter: &str, json: bool) -> Result<bool> {
    gfs_proto::fault::start()?;
    let directory: PathBuf =
        tempfile::Builder::new().prefix(&format!("gfs-sim-{}-", plan.seed)).tempdir()?.keep();
    let report = run::run(plan.clone(), directory.clone(), filter)?;
    if json {
        print_line(&serde_json::to_string(&report)?)?;
    } else {
        print_line(&serde_json::to_string_pretty(&report)?)?;
    }
    if report.good && !keep {
        std::fs::remove_dir_all(&directory)?;
    } else {
        std::fs::write(directory.join("report.json"), serde_json::to_string_pretty(&report)?)?;
        writeln!(std::io::stderr(), "kept: {}\nagain: {}", directory.display(), plan.command())?;
    }
    Ok(report.good)
}

/// Prints a line.
fn print_line(text: &str) -> Result<()> {
    Ok(writeln!(std::io::stdout(), "{text}")?)
}
