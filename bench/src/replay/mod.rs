//! `gfs-bench replay`: repeats the clients' calls of call logs as a load test (docs/run/call-log.md). A replay deletes files,
//! so it takes no address, and runs only on a cluster that it starts.
//!
//! May use: nothing beside it.

mod existing;
mod player;
mod report;
mod script;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::io::Write;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, ensure};
use clap::Args;
use futures::TryStreamExt;
use gfs_client::fs::Gfs;
use gfs_tests::{Cluster, Shape};
use tokio::signal::unix::{SignalKind, signal};

use player::Player;
use report::Report;
use script::{Script, Step};

#[derive(Args, Debug)]
pub(crate) struct Arguments {
    /// Data directories of masters and chunkservers, or copies of their directories `calls`.
    #[arg(required = true, value_name = "DIR")]
    paths: Vec<PathBuf>,
    /// How many times faster than in the logs the calls follow each other; 0 for no pauses.
    #[arg(long, default_value_t = 1)]
    speed: u32,
    /// Number of chunkservers.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(2..))]
    chunkservers: u8,
    /// Also lists the files and directories that the replay leaves.
    #[arg(long)]
    tree: bool,
    /// Prints JSON instead of a table.
    #[arg(long)]
    json: bool,
}

pub(crate) async fn run(arguments: &Arguments) -> Result<()> {
    let script = Script::read(&arguments.paths)?;
    // From here on a signal must not end the process at once, which would leave the cluster's directory.
    let [mut interrupt, mut terminate] = [signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?];
    let stop = async {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
    };
    let report = replay(script, arguments, stop).await?;
    let text = if arguments.json { serde_json::to_string(&report)? } else { report.to_text() };
    Ok(writeln!(std::io::stdout(), "{text}")?)
}

async fn replay(script: Script, arguments: &Arguments, stop: impl Future<Output = ()>) -> Result<Report> {
    ensure!(!script.steps.is_empty(), "the logs have no calls about files: add the logs of the masters");
    let (chunkservers, chunk_bytes) = (arguments.chunkservers.into(), script.chunk_bytes);
    let mut cluster =
        Cluster::prepare(Shape { masters: 3, chunkservers, chunk_bytes, closed: false, ..Shape::default() })?;
    let report = tokio::select! {
        biased;
        () = stop => Err(anyhow!("interrupted")),
        report = start_and_play(&mut cluster, script, arguments) => report,
    };
    if report.is_err() {
        // Ctrl-C also ends the servers. A panic about that would hide the error.
        cluster.judge_elsewhere();
    }
    report
}

async fn start_and_play(cluster: &mut Cluster, script: Script, arguments: &Arguments) -> Result<Report> {
    let Script { steps, skipped, gaps, .. } = script;
    cluster.restart_all()?;
    cluster.wait_until_up().await?;
    let fs = cluster.connect().await?;
    let player = Arc::new(Player::new(fs.clone(), &cluster.masters())?);
    let existing = existing::find_existing(&steps);
    player.make_existing(&existing).await?;
    let mut report = Report::new(existing.len(), skipped, gaps);
    play_in_order(&player, steps, arguments.speed, &mut report).await?;
    if arguments.tree {
        report.tree = Some(list_tree(&fs).await?);
    }
    Ok(report)
}

/// Begins each step at its time, but only after all steps that had ended before it in the log. So calls overlap only if they
/// did in the log, and each finds what it found then.
async fn play_in_order(
    player: &Arc<Player>,
    steps: Vec<Step>,
    speed: u32,
    report: &mut Report,
) -> Result<()> {
    let (first_us, started) = (steps.first().map_or(0, |step| step.began_us), Instant::now());
    let mut running = BTreeMap::new();
    for (number, step) in steps.into_iter().enumerate() {
        let due = Duration::from_micros(step.began_us - first_us).checked_div(speed).unwrap_or_default();
        if due > started.elapsed() {
            tokio::time::sleep(due.saturating_sub(started.elapsed())).await;
        }
        while let Some(earlier) =
            running.first_entry().filter(|earlier| *earlier.key() < (step.began_us, number))
        {
            report.add(earlier.remove().await?);
        }
        report.logged_seconds =
            report.logged_seconds.max(Duration::from_micros(step.ended_us - first_us).as_secs_f64());
        let player = player.clone();
        running.insert((step.ended_us, number), tokio::spawn(async move { player.play(step).await }));
    }
    for task in running.into_values() {
        report.add(task.await?);
    }
    report.finish(started.elapsed());
    Ok(())
}

/// A line for each entry, with its kind, mode and length.
async fn list_tree(fs: &Gfs) -> Result<Vec<String>> {
    let mut lines = Vec::new();
    for found in fs.find("/").stream().try_collect::<Vec<_>>().await? {
        let entry = found.attributes;
        let length = if entry.is_file() { fs.file_by_id(entry.id).len().await? } else { 0 };
        lines.push(
            format!("{} {:?} {:o} {length} {}", found.path, entry.kind, entry.mode, entry.target)
                .trim_end()
                .to_owned(),
        );
    }
    Ok(lines)
}
