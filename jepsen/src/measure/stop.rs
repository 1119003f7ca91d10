//! Measures how long clients wait when an operator stops a server with SIGTERM.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use gfs_client::fs::Gfs;
use gfs_tests::{Cluster, Shape};

use crate::measure::failover::middle_and_longest;
use crate::measure::units::parse_time;

/// How long clients work before the server is stopped, and after it has ended.
const WORK_TIME: Duration = Duration::from_secs(1);
/// Pause between rounds: longer than a fence, so that no stop has to wait for a fence of the round before.
const PAUSE: Duration = Duration::from_secs(5);

/// What to stop, and how often.
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct StopPlan {
    /// The server to stop.
    server: Stopped,
    /// Number of rounds.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Fail if one append takes longer than this.
    #[arg(long, value_parser = parse_time)]
    within: Option<Duration>,
}

impl StopPlan {
    /// Whether no append took longer than the plan allows.
    pub fn allows(&self, stalls: &Stalls) -> bool {
        self.within.is_none_or(|within| stalls.appends.iter().all(|wait| *wait <= within))
    }
}

/// The server to stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Stopped {
    /// The leading master.
    Leader,
    /// The primary of the chunk that a client appends to.
    Primary,
    /// A secondary of the chunk that a client appends to.
    Secondary,
}

/// The longest append and the longest creation of a directory in each round.
#[derive(Clone, Debug, Default)]
pub struct Stalls {
    /// For each round, the longest append and the longest creation of a directory before the stop began.
    usual: [Vec<Duration>; 2],
    /// For each round, the longest append after the stop had begun.
    appends: Vec<Duration>,
    /// For each round, the longest creation of a directory after the stop had begun.
    names: Vec<Duration>,
}

impl fmt::Display for Stalls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let show = |times: &[Duration]| {
            let (middle_ms, longest_ms) = middle_and_longest(times);
            format!("median {middle_ms} ms, longest {longest_ms} ms")
        };
        let [appends, names] = [&self.appends, &self.names].map(|times| show(times));
        let [usual_appends, usual_names] = [&self.usual[0], &self.usual[1]].map(|times| show(times));
        let rounds = self.appends.len();
        write!(
            f,
            "longest wait in each of {rounds} rounds: appends {appends}, before the stop {usual_appends}; changes of names {names}, \
             before the stop {usual_names}"
        )
    }
}

/// Repeats an operation until `stop` is set. Returns its longest duration before `begun` was set, and the
/// longest afterwards.
async fn repeat(
    begun: Arc<AtomicBool>,
    stop: Arc<AtomicBool>,
    mut operation: impl AsyncFnMut(u64) -> Result<()>,
) -> Result<[Duration; 2]> {
    let mut longest = [Duration::ZERO; 2];
    for number in 0.. {
        let started = Instant::now();
        operation(number).await?;
        let took = started.elapsed();
        let longest = &mut longest[usize::from(begun.load(Ordering::Relaxed))];
        *longest = took.max(*longest);
        if stop.load(Ordering::Relaxed) {
            break;
        }
    }
    Ok(longest)
}

/// Stops a server in each round, while clients append to a file and make directories. `progress` gets a line for
/// each round.
///
/// # Errors
/// The cluster does not start, an operation fails, or a server does not stop.
pub async fn stop(plan: StopPlan, mut progress: impl FnMut(&str) -> Result<()>) -> Result<Stalls> {
    let shape = Shape { masters: 3, chunkservers: 4, ..Shape::default() };
    let mut cluster = Cluster::start(shape).await?;
    cluster.judge_elsewhere();
    let mut stalls = Stalls::default();
    for round in 0..plan.rounds {
        tokio::time::sleep(PAUSE).await;
        let (append, name) = one_round(&mut cluster, plan.server, round).await?;
        progress(&format!(
            "round {round}: appends {} ms, before the stop {} ms; changes of names {} ms, before the stop {} ms",
            append[1].as_millis(),
            append[0].as_millis(),
            name[1].as_millis(),
            name[0].as_millis()
        ))?;
        stalls.usual[0].push(append[0]);
        stalls.usual[1].push(name[0]);
        stalls.appends.push(append[1]);
        stalls.names.push(name[1]);
    }
    Ok(stalls)
}

/// Returns the longest append and the longest creation of a directory, each before and after the stop began.
async fn one_round(
    cluster: &mut Cluster,
    stopped: Stopped,
    round: u32,
) -> Result<([Duration; 2], [Duration; 2])> {
    let client = cluster.connect().await?;
    let file = client.create(format!("/log-{round}")).await?;
    file.append_padded("a record").await?;
    let victim = choose(cluster, &client, stopped, round).await?;
    let begun = Arc::new(AtomicBool::new(false));
    let stop = Arc::new(AtomicBool::new(false));
    let appending = tokio::spawn(repeat(begun.clone(), stop.clone(), async move |_| {
        file.append_padded("a record").await?;
        Ok(())
    }));
    let naming = tokio::spawn(repeat(begun.clone(), stop.clone(), async move |number| {
        client.create_dir(format!("/d{round}-{number}")).await?;
        Ok(())
    }));
    tokio::time::sleep(WORK_TIME).await;
    begun.store(true, Ordering::Relaxed);
    cluster.stop_cleanly(&victim).await?;
    tokio::time::sleep(WORK_TIME).await;
    stop.store(true, Ordering::Relaxed);
    let waits = (appending.await??, naming.await??);
    cluster.restart(&victim)?;
    cluster.wait_until_up().await?;
    Ok(waits)
}

/// The name of the server to stop.
async fn choose(cluster: &Cluster, client: &Gfs, stopped: Stopped, round: u32) -> Result<String> {
    if stopped == Stopped::Leader {
        return cluster.leader().await;
    }
    let chunks = client.admin().chunks(&client.open(format!("/log-{round}")).await?).await?;
    let chunk = chunks.first().context("the file has no chunk")?;
    let wants_primary = stopped == Stopped::Primary;
    let mut replicas = chunk.replicas.iter();
    let replica = replicas.find(|replica| (Some(replica.id) == chunk.primary) == wants_primary);
    let address = &replica.with_context(|| format!("the chunk has no {stopped:?}"))?.address;
    cluster.name_at(address).with_context(|| format!("the cluster has no server at {address}"))
}
