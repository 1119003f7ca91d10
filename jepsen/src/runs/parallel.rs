//! Several runs at a time, each in a process of its own. A run mostly waits: for timers, and for the cluster to delete its garbage.

use std::fs::{File, TryLockError};
use std::io::Write;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use futures::{StreamExt, TryStreamExt};
use gfs_tests::gfs_binary;
use tokio::process::Command;

use crate::hosts::{Needs, Site};
use crate::runs::ledger::{Ledger, Sum, tally};
use crate::runs::runner::Plan;

/// The variable that names the directory with a lock file for each turn.
const TURNS_VARIABLE: &str = "GFS_JEPSEN_TURNS";
/// How often, and for how long, a run looks for a free turn.
const TURN_PAUSE: Duration = Duration::from_millis(100);
const TURN_ATTEMPTS: usize = 36_000;

/// Runs the plans, `jobs` at a time, and prints the output of each at its end. Returns the totals, which lack the runs that were aborted.
///
/// # Errors
/// This program can't be started, or a ledger can't be used.
pub async fn run_in_processes(
    plans: &[Plan],
    jobs: usize,
    site: &Site,
    ledger: Option<&Ledger>,
) -> Result<Sum> {
    let directory = tempfile::tempdir()?;
    let hosts = if site.has(Needs::Network) { "namespaces" } else { "loopback" };
    let run = async |(number, plan): (usize, &Plan)| {
        let own_ledger = directory.path().join(format!("ledger-{number}"));
        File::create(&own_ledger)?;
        let mut command = Command::new(std::env::current_exe()?);
        command.args(plan.arguments().split(' ')).args(["--hosts", hosts, "--ledger"]).arg(&own_ledger);
        // Otherwise each run would ask cargo to build the program.
        command.env("GFS_BIN", gfs_binary()?);
        let output = command.env(TURNS_VARIABLE, directory.path()).kill_on_drop(true).output().await?;
        std::io::stdout().write_all(&output.stdout)?;
        std::io::stderr().write_all(&output.stderr)?;
        let line = std::fs::read_to_string(&own_ledger)?;
        if line.is_empty() {
            writeln!(
                std::io::stdout(),
                "{:<10} aborted, {}: {}",
                plan.workload,
                output.status,
                plan.command()
            )?;
        }
        ledger.map_or(Ok(()), |ledger| ledger.append(&line))?;
        anyhow::Ok(own_ledger)
    };
    let runs = futures::stream::iter(plans.iter().enumerate()).map(run);
    tally(&runs.buffer_unordered(jobs).try_collect::<Vec<_>>().await?)
}

/// The right to put a cluster under load. There is one for every two cores: more runs would get too little load to prove anything.
pub(super) struct Turn(File);

impl Turn {
    /// Waits for a free turn. Returns `None` at once if [`run_in_processes`] has not started this process.
    pub(super) async fn wait() -> Result<Option<Self>> {
        let Some(directory) = std::env::var_os(TURNS_VARIABLE) else { return Ok(None) };
        for _ in 0..TURN_ATTEMPTS {
            for turn in 0..std::thread::available_parallelism()?.get().div_ceil(2) {
                let file = File::create(Path::new(&directory).join(format!("turn-{turn}")))?;
                match file.try_lock() {
                    Ok(()) => return Ok(Some(Self(file))),
                    Err(TryLockError::WouldBlock) => {}
                    Err(error) => return Err(error).context("locking a turn"),
                }
            }
            tokio::time::sleep(TURN_PAUSE).await;
        }
        bail!("the other runs have kept their turns for an hour")
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        // Closing is not enough: the threads that use mounts have copies of the descriptor.
        self.0.unlock().ok();
    }
}
