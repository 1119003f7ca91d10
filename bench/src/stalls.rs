//! Measures the latency of small reads and writes while one chunkserver of five stalls for 300 ms in every 400.
//!
//! Calls start on a schedule. Callers that wait for their answers would make only one call during a stall, and the p99
//! would miss it.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use gfs_client::fs::Gfs;
use gfs_tests::{Cluster, Shape};
use rustix::process::{Pid, Signal, kill_process};
use tokio::time::sleep;

use crate::table::{Round, Table};
use crate::timing::{Calls, rate};
use crate::{Arguments, announce_round, baselines, server_metrics};

const FILES: u32 = 600;
const FILE_BYTES: usize = 16 << 10;
/// Number of reads, and of writes, in one measurement. The p99 is the eighth longest.
const CALLS: u32 = 750;
/// In less time the calls would wait for each other, so that a healthy cluster would look slow.
const DURATION_MIN: Duration = Duration::from_secs(3);
const STALL: Duration = Duration::from_millis(300);
const BETWEEN_STALLS: Duration = Duration::from_millis(100);
/// The time after the first stall in which clients and masters can notice it. It has rows of its own.
const ONSET: Duration = Duration::from_secs(5);
const ONSET_CALLS: u32 = 250;
const REQUESTS: &str = "gfs_request_seconds_count";

/// The calls of one kind, and their latencies in the healthy cluster.
struct Load {
    verb: &'static str,
    calls: Calls,
    healthy: Vec<Duration>,
}

/// Each round has a new cluster and client, which know nothing of earlier stalls.
pub(crate) async fn run(arguments: &Arguments, table: &mut Table) -> Result<()> {
    let rounds = arguments.rounds.max(1);
    let duration = arguments.duration().max(DURATION_MIN);
    for round in 0..rounds {
        announce_round(round, rounds)?;
        let cluster = Cluster::start(Shape { masters: 1, chunkservers: 5, ..arguments.shape() }).await?;
        let fs: Gfs = cluster.connect().await?;
        let mut loads = prepare_loads(&fs).await?;
        measure_healthy(&cluster, &fs, &mut loads, duration, table).await?;
        let server = cluster.process_id(&format!("chunkserver-{}", round % 5 + 1));
        let server =
            server.and_then(|id| Pid::from_raw(id.cast_signed())).context("a chunkserver has ended")?;
        tokio::select! {
            stalled = keep_stalling(server) => stalled?,
            measured = measure_stalling(&loads, duration, table) => measured?,
        }
        kill_process(server, Signal::CONT)?;
    }
    Ok(())
}

/// Stores the files that are read.
async fn prepare_loads(fs: &Gfs) -> Result<[Load; 2]> {
    let content = Bytes::from(baselines::noise(FILE_BYTES));
    for number in 0..FILES {
        fs.write(format!("/read-{number}"), &content).await?;
    }
    let (reader, writer, expected) = (fs.clone(), fs.clone(), content.clone());
    let reads = Calls::new("read", 1, move |_, _| {
        let (fs, expected) = (reader.clone(), expected.clone());
        let path = format!("/read-{}", rand::random_range(0..FILES));
        async move {
            ensure!(fs.read(path).await? == expected, "a read returned other bytes than were written");
            Ok(())
        }
    });
    let writes = Calls::new("write", 1, move |_, number| {
        let write = writer.write(format!("/written-{number}"), &content);
        async move { Ok(write.await.map(drop)?) }
    });
    Ok([("read", reads), ("write", writes)].map(|(verb, calls)| Load { verb, calls, healthy: Vec::new() }))
}

/// Keeps the latencies in `loads`, and adds rows for the number of requests.
async fn measure_healthy(
    cluster: &Cluster,
    fs: &Gfs,
    loads: &mut [Load; 2],
    duration: Duration,
    table: &mut Table,
) -> Result<()> {
    let before = fs.read_counts();
    for (load, needed) in loads.iter_mut().zip([1, baselines::COPIES]) {
        let earlier = count_requests(cluster).await?;
        load.healthy = load.calls.start_evenly(CALLS, duration).await?;
        let ours = (count_requests(cluster).await? - earlier) / f64::from(CALLS);
        let round = Round { ours, limit: needed as f64, times_ms: None, cost: 0.0 };
        let name = format!("healthy: requests to chunkservers for a {}", load.verb);
        table.add(name, "requests", "one for each replica that it needs", round);
    }
    let after = fs.read_counts();
    let ours =
        100.0 * (after.hedges - before.hedges) as f64 / (after.requests - before.requests).max(1) as f64;
    let round = Round { ours, limit: 5.0, times_ms: None, cost: 0.0 };
    table.add("healthy: hedged read requests".to_owned(), "%", "the most that the goal allows", round);
    Ok(())
}

async fn count_requests(cluster: &Cluster) -> Result<f64> {
    Ok(server_metrics::read_from_chunkservers(cluster, REQUESTS).await?.iter().sum())
}

async fn measure_stalling(loads: &[Load; 2], duration: Duration, table: &mut Table) -> Result<()> {
    let onsets = loads.iter().map(|load| load.calls.start_evenly(ONSET_CALLS, ONSET));
    let onsets = futures::future::try_join_all(onsets).await?;
    for (load, onset) in loads.iter().zip(onsets) {
        add_rows(table, "stalls begin", load, &onset);
        let latencies = load.calls.start_evenly(CALLS, duration).await?;
        add_rows(table, "stalls", load, &latencies);
    }
    Ok(())
}

/// Returns only if it fails.
async fn keep_stalling(server: Pid) -> Result<()> {
    loop {
        kill_process(server, Signal::STOP)?;
        sleep(STALL).await;
        kill_process(server, Signal::CONT)?;
        sleep(BETWEEN_STALLS).await;
    }
}

fn add_rows(table: &mut Table, phase: &str, load: &Load, latencies: &[Duration]) {
    for ((figure, ours), (_, limit)) in summarize(latencies).into_iter().zip(summarize(&load.healthy)) {
        let round = Round { ours, limit, times_ms: None, cost: 0.0 };
        table.add(format!("{phase}: {} 16 KiB, {figure}", load.verb), "ms", "the healthy cluster", round);
    }
}

/// Names and values of the figures that are shown, in milliseconds.
fn summarize(latencies: &[Duration]) -> [(&'static str, f64); 3] {
    let percentiles = rate(latencies.to_vec(), latencies.iter().sum());
    let longest = latencies.iter().max().map_or(0.0, |time| time.as_secs_f64() * 1e3);
    [("p50", percentiles.p50_ms), ("p99", percentiles.p99_ms), ("longest", longest)]
}
