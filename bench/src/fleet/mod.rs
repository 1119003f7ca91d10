//! `gfs-bench fleet`: real masters with many chunkservers, which this process emulates (docs/develop/large-clusters.md).
//!
//! May use: `machine`, `timing`.
#![expect(clippy::cast_precision_loss, reason = "counts become rates")]

mod clients;
mod emulated;
mod layout;
mod orders;
mod replicas;
mod scenes;
mod setup;
mod shard_orders;
#[cfg(test)]
mod tests;

use std::io::Write;
use std::time::Duration;

use anyhow::{Result, ensure};
use clap::{Args, ValueEnum, value_parser};
use gfs_proto::coding::Code;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use self::layout::Layout;
use self::setup::Fleet;
use crate::machine;

const FAULTS_SHOWN: usize = 5;

#[derive(Args, Debug)]
pub(crate) struct Arguments {
    /// Scenes to play, in this order, after a restart of all masters.
    #[arg(value_enum, default_values = ["idle", "ok-to-stop", "failover", "outage", "clients", "loss"])]
    scenes: Vec<Scene>,
    /// Number of chunkservers. From 120 on they are in racks of 40.
    #[arg(long, default_value_t = 1000, value_parser = value_parser!(u16).range(1..=2000))]
    servers: u16,
    /// Number of chunks. Each has three replicas, unless it is coded.
    #[arg(long, default_value_t = 10_000_000, value_parser = value_parser!(u32).range(1..=1_000_000_000))]
    chunks: u32,
    /// Begins with all chunks coded, such as 4+2.
    #[arg(long, conflicts_with_all = ["small", "real"])]
    code: Option<Code>,
    /// Number of files, if there are that many chunks.
    #[arg(long, default_value_t = 1_000_000, value_parser = value_parser!(u32).range(1..))]
    files: u32,
    /// Number of masters.
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u8).range(1..=5))]
    masters: u8,
    /// Makes each chunk a file of 100 bytes.
    #[arg(long)]
    small: bool,
    /// Starts real chunkservers, to calibrate the emulated ones. Implies --small.
    #[arg(long)]
    real: bool,
    /// Number of clients in the scene `clients`.
    #[arg(long, default_value_t = 10_000, value_parser = value_parser!(u32).range(1..=100_000))]
    clients: u32,
    /// Calls a second of all these clients together, for one run after the other. By default each makes one every two seconds.
    #[arg(long, value_delimiter = ',', value_parser = value_parser!(u32).range(1..))]
    calls: Vec<u32>,
    /// Seconds for which the scene `outage` pauses the masters.
    #[arg(long, default_value_t = 30, value_parser = value_parser!(u64).range(4..=600))]
    pause: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum, Debug)]
enum Scene {
    /// What the masters need without clients.
    Idle,
    /// Asks whether one server may stop.
    OkToStop,
    /// Kills the leader, starts it again, and kills the next one.
    Failover,
    /// Pauses all masters.
    Outage,
    /// Clients send the GFS paper's mix of calls.
    Clients,
    /// Makes a snapshot of all files, while clients write.
    Snapshot,
    /// Runs commands that visit all files.
    Commands,
    /// Kills a real server, and starts it again.
    Crash,
    /// Drains a server. Must be the last scene.
    Drain,
    /// Loses up to 40 servers. Must be the last scene.
    Loss,
}

impl Scene {
    fn is_last(self) -> bool {
        matches!(self, Self::Drain | Self::Loss)
    }
}

fn allow_all_open_files() -> Result<()> {
    let maximum = getrlimit(Resource::Nofile).maximum;
    Ok(setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum })?)
}

pub(crate) async fn run(arguments: &Arguments) -> Result<()> {
    let &Arguments { servers, chunks, masters, real, code, .. } = arguments;
    ensure!(
        code.is_none_or(|code| u16::from(code.shards()) <= servers),
        "the code needs a server for each shard"
    );
    ensure!(
        !arguments.scenes.iter().rev().skip(1).any(|scene| scene.is_last()),
        "no scene can follow `drain` or `loss`"
    );
    allow_all_open_files()?;
    let is_small = real || arguments.small;
    let files = if is_small { chunks } else { arguments.files.min(chunks) };
    let kind = if real { "real" } else { "emulated" };
    let coded = code.map(|code| format!(", coded {code}")).unwrap_or_default();
    let mut out = std::io::stdout();
    writeln!(out, "{}", machine::describe(&std::env::temp_dir()))?;
    writeln!(
        out,
        "{masters} masters, {servers} {kind} chunkservers, {chunks} chunks in {files} files{coded}, secured"
    )?;
    let layout = Layout { servers: servers.into(), chunks, files, is_small, code };
    let mut fleet = Fleet::prepare(masters.into(), layout, real).await?;
    let mut failed_scenes = 0;
    for scene in [None].into_iter().chain(arguments.scenes.iter().copied().map(Some)) {
        let figures = match scene {
            None => fleet.restart().await,
            Some(Scene::Idle) => fleet.idle().await,
            Some(Scene::OkToStop) => fleet.ok_to_stop().await,
            Some(Scene::Failover) => fleet.failover().await,
            Some(Scene::Outage) => fleet.outage(Duration::from_secs(arguments.pause)).await,
            Some(Scene::Clients) => fleet.clients(arguments.clients, &arguments.calls).await,
            Some(Scene::Snapshot) => fleet.snapshot().await,
            Some(Scene::Commands) => fleet.commands().await,
            Some(Scene::Crash) => fleet.crash().await,
            Some(Scene::Drain) => fleet.drain().await,
            Some(Scene::Loss) => fleet.loss().await,
        };
        let kept = |error: anyhow::Error| {
            error.context(format!("the logs are in {}", fleet.cluster.keep().display()))
        };
        writeln!(out, "{}", figures.map_err(kept)?)?;
        let faults: Vec<_> = fleet.emulated.iter().flat_map(|emulated| emulated.take_faults()).collect();
        faults.iter().take(FAULTS_SHOWN).try_for_each(|fault| writeln!(out, "  {fault}"))?;
        failed_scenes += usize::from(!faults.is_empty());
        if !scene.is_some_and(Scene::is_last) {
            fleet.wait_for_healthy_status().await?;
        }
    }
    ensure!(failed_scenes == 0, "{failed_scenes} scenes had faults");
    Ok(())
}
