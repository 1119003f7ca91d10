//! Measures what scrubbing costs clients: their p99 latency while each disk is verified as fast as one of 20 TB needs.
//!
//! One cluster takes turns with two periods. A second cluster would share its disk, and so its scrubbers' reads.

use std::time::{Duration, Instant};

use anyhow::Result;
use bytes::Bytes;
use gfs_client::ClusterStatusReply;
use gfs_client::fs::{File, Gfs};
use gfs_tests::{Cluster, Role, Shape, TIMEOUT};

use crate::table::{Round, Table};
use crate::timing::{Rate, closed_loop, median};
use crate::{Arguments, announce_round, baselines, run_command, server_metrics};

/// Bytes a second that verify 20 TB in 30 days.
const NEEDED_RATE: f64 = 20e12 / (30.0 * 86_400.0);
const DEFAULT_PERIOD: &str = "30d";
/// Each disk has both files. A pass over them takes far longer than a measurement.
const READ_FILE_BYTES: usize = 128 << 20;
const WRITTEN_FILE_BYTES: usize = 8 << 20;
const PIECE_BYTES: usize = 4096;
/// Number of readers, and of writers beside them.
const TASKS: usize = 4;
/// After a restart, clients first need connections and a lease.
const WARM_UP: Duration = Duration::from_millis(500);

struct Turn {
    reads: Rate,
    writes: Rate,
    /// Bytes a second of the slowest scrubber.
    scrub_rate: f64,
}

pub(crate) async fn run(arguments: &Arguments, table: &mut Table) -> Result<()> {
    let mut cluster = Cluster::start(Shape { masters: 1, ..arguments.shape() }).await?;
    let fs = cluster.connect().await?;
    fs.write("/read", Bytes::from(baselines::noise(READ_FILE_BYTES))).await?;
    fs.write("/written", Bytes::from(baselines::noise(WRITTEN_FILE_BYTES))).await?;
    let period = Duration::from_secs_f64((READ_FILE_BYTES + WRITTEN_FILE_BYTES) as f64 / NEEDED_RATE);
    let period = format!("{}ms", period.as_millis());
    // A p99 varies more than a rate, so it gets twice the rounds.
    let rounds = 2 * arguments.rounds.max(1);
    let (mut fast_rates, mut usual_rates) = (Vec::new(), Vec::new());
    for round in 0..rounds {
        announce_round(round, rounds)?;
        let mut measure = async |period| measure(&mut cluster, period, arguments.duration()).await;
        let (fast, usual) = if round % 2 == 0 {
            (measure(&period).await?, measure(DEFAULT_PERIOD).await?)
        } else {
            let usual = measure(DEFAULT_PERIOD).await?;
            (measure(&period).await?, usual)
        };
        for (verb, ours, limit) in [("read", fast.reads, usual.reads), ("write", fast.writes, usual.writes)] {
            let times_ms = Some((ours.p50_ms, ours.p99_ms));
            let round = Round { ours: ours.p99_ms, limit: limit.p99_ms, times_ms, cost: 0.0 };
            let name = format!("p99 while scrubbing: {verb} 4 KiB, {TASKS} at once");
            table.add(name, "ms", "the default period; the goal is at most 1.2", round);
        }
        fast_rates.push(fast.scrub_rate);
        usual_rates.push(usual.scrub_rate);
    }
    let (fast, usual, needed) = (median(&fast_rates) / 1e6, median(&usual_rates) / 1e6, NEEDED_RATE / 1e6);
    let verdict = if fast < needed { " That is too slow, so these ratios prove nothing." } else { "" };
    table.note(format!(
        "Under load the slowest of three scrubbers verified {usual:.1} MB/s with the default period, and {fast:.1} MB/s with \
         --scrub-period {period}; 20 TB in 30 days need {needed:.1} MB/s.{verdict}"
    ));
    Ok(())
}

/// Restarts the chunkservers with this period, and measures the load.
async fn measure(cluster: &mut Cluster, period: &str, duration: Duration) -> Result<Turn> {
    let servers = cluster.names(Role::Chunkserver);
    for name in &servers {
        cluster.set_flag(name, "--scrub-period", Some(period))?;
        cluster.restart_cleanly(name).await?;
    }
    cluster.wait_until_up().await?;
    let fs: Gfs = cluster.connect().await?;
    let (read, written) = (fs.open("/read").await?, fs.open("/written").await?);
    written.write_at(0, "first").await?;
    let is_whole = |status: &ClusterStatusReply| status.counted && status.chunks_below_goal == 0;
    cluster.wait_for_status("all chunks have their replicas", TIMEOUT, is_whole).await?;
    // The next pass begins now. One that began with the other period would have to catch up.
    run_command(&mut cluster.gfs(&["scrub"])?)?;
    load(&read, &written, WARM_UP).await?;

    let (before, started) = (scrubbed_bytes(cluster).await?, Instant::now());
    let (reads, writes) = load(&read, &written, duration).await?;
    let (after, elapsed) = (scrubbed_bytes(cluster).await?, started.elapsed());
    let least = before.iter().zip(after).map(|(before, after)| after - before).fold(f64::INFINITY, f64::min);
    Ok(Turn { reads, writes, scrub_rate: least / elapsed.as_secs_f64() })
}

/// Reads and overwrites at random offsets. The files don't grow, so the scrubbers' rate stays the same.
async fn load(read: &File, written: &File, duration: Duration) -> Result<(Rate, Rate)> {
    let random_offset = |file_bytes| (rand::random_range(0..file_bytes / PIECE_BYTES) * PIECE_BYTES) as u64;
    let piece = Bytes::from(baselines::noise(PIECE_BYTES));
    let reads = closed_loop(TASKS, duration, |_, _| {
        let (file, offset) = (read.clone(), random_offset(READ_FILE_BYTES));
        async move { Ok(file.read_at(offset, PIECE_BYTES as u64).await.map(drop)?) }
    });
    let writes = closed_loop(TASKS, duration, |_, _| {
        let (file, piece, offset) = (written.clone(), piece.clone(), random_offset(WRITTEN_FILE_BYTES));
        async move { Ok(file.write_at(offset, piece).await.map(drop)?) }
    });
    tokio::try_join!(reads, writes)
}

/// The metric `gfs_scrubbed_bytes_total` of each chunkserver.
async fn scrubbed_bytes(cluster: &Cluster) -> Result<Vec<f64>> {
    server_metrics::read_from_chunkservers(cluster, "gfs_scrubbed_bytes_total").await
}
