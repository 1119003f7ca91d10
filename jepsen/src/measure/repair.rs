//! Measures how fast chunkservers replace lost replicas, and in which order.

use std::collections::BTreeMap;
use std::fmt;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use gfs_client::fs::Gfs;
use gfs_tests::{Cluster, Role, Shape, eventually};
use tokio::task::JoinSet;

/// The default replication of a file.
const GOAL: usize = 3;
/// How many clients store files at one time.
const PUTS_MAX: usize = 16;
/// How long a busy machine may take to store a file.
const PUT_TIMEOUT: Duration = Duration::from_secs(300);
/// How long the masters may take to begin with the repair.
const NOTICE_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a repair may take.
const REPAIR_TIMEOUT: Duration = Duration::from_secs(1800);
/// What the leader logs, as a detail, when it has added a replica to a chunk.
const REPAIRED: &str = "chunk repaired handle=";

/// What to store, and how many servers to kill.
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct RepairPlan {
    /// Number of masters.
    #[arg(long, default_value_t = 3)]
    masters: usize,
    /// Number of chunkservers.
    #[arg(long, default_value_t = 6)]
    chunkservers: usize,
    /// Number of chunkservers that are killed at the same time.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=2))]
    lost: u8,
    /// Number of chunks on each chunkserver.
    #[arg(long, default_value_t = 2000)]
    chunks: usize,
    /// KiB in each chunk.
    #[arg(long, default_value_t = 1024, value_parser = clap::value_parser!(u64).range(1..=1024))]
    chunk_kib: u64,
    /// The repair rate of the cluster: MB per second that each chunkserver copies at most.
    #[arg(long, default_value_t = 16, value_parser = clap::value_parser!(u64).range(1..=100_000))]
    rate_mb: u64,
    /// Fail if the chunkservers use less than this percentage of the repair rate.
    #[arg(long)]
    at_least: Option<u64>,
}

/// A finished repair.
#[derive(Clone, Copy, Debug)]
pub struct Repaired {
    plan: RepairPlan,
    /// Number of new replicas.
    replicas: usize,
    /// Time from the first new replica to the last.
    took: Duration,
    /// Processor time that all servers used during the repair.
    processors: Duration,
    /// Number of chunks that got their last replica while another chunk had only one.
    too_early: usize,
}

impl Repaired {
    /// The bytes that each remaining chunkserver received per second.
    fn bytes_per_second(&self) -> f64 {
        let servers = self.plan.chunkservers - usize::from(self.plan.lost);
        let bytes = self.replicas as f64 * (self.plan.chunk_kib << 10) as f64;
        bytes / servers as f64 / self.took.as_secs_f64()
    }

    fn percent_of_rate(&self) -> f64 {
        self.bytes_per_second() / (self.plan.rate_mb as f64 * 1e4)
    }

    /// Whether the chunks were repaired in the right order and as fast as wanted.
    pub fn is_good(&self) -> bool {
        let is_fast = self.plan.at_least.is_none_or(|least| self.percent_of_rate() >= least as f64);
        self.too_early == 0 && is_fast
    }
}

impl fmt::Display for Repaired {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let RepairPlan { chunkservers, lost, chunk_kib, rate_mb, .. } = self.plan;
        let replicas = self.replicas;
        let seconds = self.took.as_secs_f64();
        write!(
            f,
            "{lost} of {chunkservers} chunkservers lost: {replicas} replicas of {chunk_kib} KiB made in {seconds:.1} s, {:.0} a \
             second, with {:.1} ms of processor time for each; each chunkserver received {:.1} MB/s, {:.0} % of the repair rate of \
             {rate_mb} MB/s; {} chunks got their third replica while others had one",
            replicas as f64 / seconds,
            self.processors.as_secs_f64() * 1000.0 / replicas as f64,
            self.bytes_per_second() / 1e6,
            self.percent_of_rate(),
            self.too_early
        )
    }
}

/// Stores `count` files `/f0`, `/f1` .. of `bytes` each, several at a time.
pub(crate) async fn put_files(client: &Gfs, count: usize, bytes: usize) -> Result<()> {
    let mut puts = JoinSet::new();
    for first in 0..PUTS_MAX {
        let client = client.clone();
        puts.spawn(async move {
            let content = vec![0xA5; bytes];
            for index in (first..count).step_by(PUTS_MAX) {
                client.upload(format!("/f{index}"), &content[..]).only_new().await?;
            }
            anyhow::Ok(())
        });
    }
    while let Some(put) = puts.join_next().await {
        put??;
    }
    Ok(())
}

/// Kills chunkservers and measures the repair. `progress` gets a line for each step.
///
/// # Errors
/// The cluster does not start, files can't be stored, or the repair does not end.
pub async fn repair(plan: RepairPlan, mut progress: impl FnMut(&str) -> Result<()>) -> Result<Repaired> {
    let lost = usize::from(plan.lost);
    ensure!(
        plan.chunkservers >= GOAL + lost,
        "to lose {lost} chunkservers, the cluster needs at least {} (--chunkservers)",
        GOAL + lost
    );
    let shape = Shape {
        masters: plan.masters,
        chunkservers: plan.chunkservers,
        log: Some("info,gfs_master::leader::repair=debug"),
        ..Shape::default()
    };
    let mut cluster = Cluster::start(shape).await?;
    // The loss makes servers log errors, which don't matter here.
    cluster.judge_elsewhere();
    let client = Gfs::connect(cluster.masters()).patience(PUT_TIMEOUT).await?;
    client.admin().set_repair_rate(plan.rate_mb * 1_000_000).await?;
    let files = plan.chunks * plan.chunkservers / GOAL;
    put_files(&client, files, usize::try_from(plan.chunk_kib << 10)?).await?;
    cluster
        .wait_for_status("each chunk has its replicas", REPAIR_TIMEOUT, |status| {
            status.counted && status.chunks_below_goal == 0
        })
        .await?;
    progress(&format!("{files} chunks stored"))?;

    let before = cluster.logged(REPAIRED).len();
    for name in cluster.names(Role::Chunkserver).iter().take(lost) {
        cluster.kill(name)?;
    }
    let killed = Instant::now();
    eventually("the repair begins", NOTICE_TIMEOUT, async || {
        ensure!(cluster.logged(REPAIRED).len() > before, "no replica was made");
        Ok(())
    })
    .await?;
    let begun = Instant::now();
    let processors = processor_time(&cluster);
    progress(&format!("the repair began after {:.1} s", killed.elapsed().as_secs_f64()))?;
    cluster
        .wait_for_status("each chunk has its replicas again", REPAIR_TIMEOUT, |status| {
            status.counted && status.chunks_below_goal == 0
        })
        .await?;
    let took = begun.elapsed();
    let processors = processor_time(&cluster).saturating_sub(processors);
    let mut lines = cluster.logged(REPAIRED);
    // Each line starts with its time.
    lines.sort_unstable();
    let handles: Vec<&str> = lines.iter().skip(before).filter_map(|line| handle_of(line)).collect();
    Ok(Repaired { plan, replicas: handles.len(), took, processors, too_early: too_early(&handles) })
}

/// The processor time that the running servers have used so far.
fn processor_time(cluster: &Cluster) -> Duration {
    /// The kernel counts in hundredths of a second.
    const TICK: Duration = Duration::from_millis(10);
    let roles = [Role::Master, Role::Chunkserver];
    let processes =
        roles.into_iter().flat_map(|role| cluster.names(role)).filter_map(|name| cluster.process_id(&name));
    let ticks = processes.map(|process| {
        let text = std::fs::read_to_string(format!("/proc/{process}/stat")).unwrap_or_default();
        // The name of the program may contain spaces, so count the fields after it.
        let fields = text.rsplit_once(')').map_or("", |(_, fields)| fields).split_whitespace();
        fields.skip(11).take(2).filter_map(|field| field.parse::<u32>().ok()).sum::<u32>()
    });
    TICK * ticks.sum()
}

/// The handle of the repaired chunk in a line of the leader's log.
fn handle_of(line: &str) -> Option<&str> {
    line.split_once(REPAIRED)?.1.split_whitespace().next()
}

/// Counts the chunks that got their third replica while another chunk still had only one. `handles` names the
/// chunk of each new replica, in the order of the repairs.
fn too_early(handles: &[&str]) -> usize {
    let mut places: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
    for (place, handle) in handles.iter().enumerate() {
        places.entry(handle).or_default().push(place);
    }
    let seconds = places.values().filter(|places| places.len() > 1);
    let last_second = seconds.filter_map(|places| places.first()).max();
    let thirds = places.values().filter_map(|places| places.last());
    last_second.map_or(0, |second| thirds.filter(|third| *third < second).count())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repairs_in_the_wrong_order_are_counted() {
        assert_eq!(too_early(&["c1", "c2", "c3"]), 0, "each chunk lacked one replica");
        assert_eq!(too_early(&["c1", "c2", "c1", "c3", "c2"]), 0);
        assert_eq!(too_early(&["c1", "c3", "c1", "c2", "c2"]), 2, "c2 had one replica");
        let line = "2026-01-01T00:00:00.000001Z  INFO gfs_master: chunk repaired handle=c7 replicas=3";
        assert_eq!(handle_of(line), Some("c7"));
    }
}
