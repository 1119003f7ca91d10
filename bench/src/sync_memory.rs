//! `gfs-bench sync-memory`: the peak memory of `gfs sync` with many hard links in one directory.

use std::fs;
use std::io::Write;
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use clap::Args;
use gfs_tests::{Cluster, Shape};

use crate::machine;

const GOAL_MIB: u64 = 256;
/// The kernel forgets the peak when a process ends, so growth in its last period is missed.
const SAMPLE_PERIOD: Duration = Duration::from_millis(10);

#[derive(Args, Debug)]
pub(crate) struct Arguments {
    /// Number of names in the directory. Each file is empty, and has two of them.
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u64).range(2..))]
    files: u64,
}

pub(crate) async fn run(arguments: &Arguments) -> Result<()> {
    let cluster = Cluster::start(Shape::default()).await?;
    let (local, half) = (cluster.directory().join("local"), arguments.files / 2);
    let path = |number: u64| local.join(format!("file-{number:012}.dat"));
    writeln!(std::io::stdout(), "{} names; {}", 2 * half, machine::describe(cluster.directory()))?;
    fs::create_dir(&local)?;
    fs::create_dir(cluster.directory().join("empty"))?;
    // All first names come before all second names, so the command must remember every file.
    for number in 0..half {
        fs::write(path(number), "")?;
        fs::hard_link(path(number), path(half + number))?;
    }
    let mut peaks = vec![
        measure(&cluster, "first copy", &["local", "gfs:///copy"]).await?,
        measure(&cluster, "no changes, from the cluster", &["gfs:///copy", "local"]).await?,
    ];
    for number in 0..2 * half {
        fs::rename(path(number), path(number).with_extension("old"))?;
    }
    peaks.push(measure(&cluster, "dry run, all names differ", &["--dry-run", "gfs:///copy", "local"]).await?);
    peaks.push(measure(&cluster, "deleting all local files", &["empty", "local"]).await?);
    ensure!(peaks.iter().all(|mib| *mib <= GOAL_MIB), "a run has needed more than {GOAL_MIB} MiB");
    Ok(())
}

/// Prints and returns the peak resident memory in MiB. The many jobs shorten the run, and don't lower the peak.
async fn measure(cluster: &Cluster, name: &str, arguments: &[&str]) -> Result<u64> {
    let mut command = cluster.gfs(&["sync", "--delete-most", "--jobs=256"])?;
    command.args(arguments).current_dir(cluster.directory()).stdout(Stdio::null());
    let (mut child, started, mut peak) = (command.spawn()?, Instant::now(), 0_u64);
    while child.try_wait()?.is_none() {
        peak = peak.max(machine::peak_memory_of(child.id()).unwrap_or(0));
        tokio::time::sleep(SAMPLE_PERIOD).await;
    }
    ensure!(child.wait()?.success(), "{command:?} has failed");
    let mib = peak.div_ceil(1 << 20);
    writeln!(std::io::stdout(), "{name:30} {mib:4} MiB {:5} s", started.elapsed().as_secs())?;
    Ok(mib)
}
