//! Measures what the code 4+2 costs clients: latency while chunks are coded, reads, and the first write to a coded chunk.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use gfs_chunkserver::BUFFER_BYTES_DEFAULT;
use gfs_client::fs::{Changes, Coding, Gfs};
use gfs_proto::coding::Code;
use gfs_tests::{Cluster, Role, Shape, explain_chunks, is_fully_coded, set_code};

use super::{CODING_TIMEOUT, beside, wait_until_replicas_are_deleted};
use crate::table::{Round, Table};
use crate::timing::{Calls, in_turns, median, rate};
use crate::{Arguments, announce_round, baselines, machine};

const REPLICATED: &str = "/replicated";
const WRITTEN_FILE_BYTES: usize = 8 << 20;
const PIECE_BYTES: usize = 4096;
/// The load runs in slices, and the progress of coding is checked between them.
const SLICE: Duration = Duration::from_millis(500);
/// This many reads, and as many writes, begin in each slice.
const CALLS_PER_SLICE: u32 = 100;
/// The disk may still be discarding the blocks of deleted replicas, which would distort the baseline latency.
const SETTLE_TIME: Duration = Duration::from_secs(3);
/// Many, because the speed of one read varies by far more than the 5% that the goal allows.
/// The number is even, so that each of the two files is read first equally often.
const READS_PER_ROUND: usize = 40;
const FIRST_WRITE_GOAL_MS: f64 = 1500.0;

pub(super) async fn run(arguments: &Arguments, table: &mut Table) -> Result<()> {
    let (code, rounds) = (Code::new(4, 2)?, arguments.rounds.max(1));
    let mut cluster =
        Cluster::start(Shape { masters: 1, chunkservers: code.shards().into(), ..arguments.shape() }).await?;
    let fs = cluster.connect().await?;
    if let Some(megabytes) = arguments.repair_rate_mb {
        fs.admin().set_repair_rate(u64::from(megabytes) * 1_000_000).await?;
    }
    let chunk_bytes = arguments.chunk_mib << 20;
    let file_bytes = (arguments.mib << 20).next_multiple_of(chunk_bytes);
    let content = baselines::noise(usize::try_from(file_bytes)?);
    fs.upload(REPLICATED, &content[..]).await?;
    let load = small_calls(&fs, content.len()).await?;
    let mut coding_rates = Vec::new();
    let mut slowest_first_write_ms = 0.0_f64;
    for round in 0..rounds {
        announce_round(round, rounds)?;
        let (directory, path) = (format!("/cold-{round}"), format!("/cold-{round}/file"));
        fs.create_dir(directory.as_str()).await?;
        fs.upload(path.as_str(), &content[..]).await?;
        let memory_before = reset_peak_memory(&cluster)?;
        set_code(&fs, &directory, code).await?;
        let took = compare_latencies(&cluster, &fs, &path, &load, table).await?;
        compare_memory(&memory_before, table)?;
        coding_rates.push(1e3 * baselines::gigabytes(file_bytes, took));
        // Chunks that are written below must not be coded again during a measurement.
        fs.change(directory.as_str(), Changes::new().coding(Coding::new(code).after(6 * CODING_TIMEOUT)))
            .await?;
        let name = format!("read a file coded {code}, 1 stream, cached");
        compare_reads(&cluster, &path, &name, "three replicas; the goal is 0.95", table).await?;

        let lost = cluster.names(Role::Chunkserver).swap_remove(round % usize::from(code.shards()));
        cluster.kill(&lost)?;
        compare_reads(&cluster, &path, &format!("{name}, one server lost"), "three replicas", table).await?;
        cluster.restart(&lost)?;
        cluster.wait_until_up().await?;
        wait_until_replicas_are_deleted(&fs, &path).await?;

        let file = cluster.connect().await?.open(path.as_str()).await?;
        for chunk in (0..file_bytes / chunk_bytes).take(3) {
            let started = Instant::now();
            file.write_at(chunk * chunk_bytes, "first").await?;
            let name = format!("first write to a chunk of {} MiB coded {code}", arguments.chunk_mib);
            let round = beside(started.elapsed().as_secs_f64() * 1e3, FIRST_WRITE_GOAL_MS);
            slowest_first_write_ms = slowest_first_write_ms.max(round.ours);
            table.add(name, "ms", "the goal, at most", round);
        }
    }
    table.note(format!("Under load the cluster coded {:.0} MB/s.", median(&coding_rates)));
    table.note(format!("The slowest first write took {slowest_first_write_ms:.0} ms."));
    Ok(())
}

/// Returns the present memory of each chunkserver, by process id.
fn reset_peak_memory(cluster: &Cluster) -> Result<BTreeMap<u32, u64>> {
    let mut memory = BTreeMap::new();
    for name in cluster.names(Role::Chunkserver) {
        let process = cluster.process_id(&name).context("a chunkserver is not running")?;
        std::fs::write(format!("/proc/{process}/clear_refs"), "5")?;
        memory.insert(process, machine::peak_memory_of(process)?);
    }
    Ok(memory)
}

fn compare_memory(before: &BTreeMap<u32, u64>, table: &mut Table) -> Result<()> {
    let mut growth = 0;
    for (process, bytes) in before {
        growth = machine::peak_memory_of(*process)?.saturating_sub(*bytes).max(growth);
    }
    let round = beside(growth as f64 / 1e6, BUFFER_BYTES_DEFAULT as f64 / 1e6);
    table.add("peak growth of a chunkserver's memory while coding".to_owned(), "MB", "--buffer", round);
    Ok(())
}

/// Reads and overwrites of replicated files, at random offsets.
async fn small_calls(fs: &Gfs, read_file_bytes: usize) -> Result<[Calls; 2]> {
    fs.write("/written", Bytes::from(baselines::noise(WRITTEN_FILE_BYTES))).await?;
    let (read, written) = (fs.open(REPLICATED).await?, fs.open("/written").await?);
    written.write_at(0, "first").await?;
    let random_offset =
        |file_bytes: usize| (rand::random_range(0..file_bytes / PIECE_BYTES) * PIECE_BYTES) as u64;
    let piece = Bytes::from(baselines::noise(PIECE_BYTES));
    let reads = Calls::new("read", 1, move |_, _| {
        let (file, offset) = (read.clone(), random_offset(read_file_bytes));
        async move { Ok(file.read_at(offset, PIECE_BYTES as u64).await.map(drop)?) }
    });
    let writes = Calls::new("write", 1, move |_, _| {
        let (file, piece, offset) = (written.clone(), piece.clone(), random_offset(WRITTEN_FILE_BYTES));
        async move { Ok(file.write_at(offset, piece).await.map(drop)?) }
    });
    Ok([reads, writes])
}

/// Whether a chunkserver still has a deleted file open.
fn is_freeing_space(cluster: &Cluster) -> Result<bool> {
    for name in cluster.names(Role::Chunkserver) {
        let process = cluster.process_id(&name).context("a chunkserver is not running")?;
        for descriptor in std::fs::read_dir(format!("/proc/{process}/fd"))?.flatten() {
            let path = std::fs::read_link(descriptor.path()).unwrap_or_default().display().to_string();
            if path.contains("/chunks/") && path.ends_with("(deleted)") {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// Runs the load until a file has only shards and its replicas are freed, and then for as long without coding. Returns how
/// long the coding took.
async fn compare_latencies(
    cluster: &Cluster,
    fs: &Gfs,
    path: &str,
    load: &[Calls; 2],
    table: &mut Table,
) -> Result<Duration> {
    let run_slice = async |times: &mut [Vec<Duration>; 2]| {
        let slices = load.iter().map(|calls| calls.start_evenly(CALLS_PER_SLICE, SLICE));
        for (all, slice) in times.iter_mut().zip(futures::future::try_join_all(slices).await?) {
            all.extend(slice);
        }
        anyhow::Ok(())
    };
    let (mut coding, mut idle) = ([Vec::new(), Vec::new()], [Vec::new(), Vec::new()]);
    let started = Instant::now();
    while !explain_chunks(fs, path).await?.iter().all(is_fully_coded) || is_freeing_space(cluster)? {
        ensure!(started.elapsed() < CODING_TIMEOUT, "{path} is not coded in time");
        run_slice(&mut coding).await?;
    }
    let took = started.elapsed();
    tokio::time::sleep(SETTLE_TIME).await;
    while idle[0].len() < coding[0].len() {
        run_slice(&mut idle).await?;
    }
    for ((verb, coding), idle) in ["read", "write"].into_iter().zip(coding).zip(idle) {
        let (coding, idle) = (rate(coding, took), rate(idle, took));
        let round =
            Round { times_ms: Some((coding.p50_ms, coding.p99_ms)), ..beside(coding.p99_ms, idle.p99_ms) };
        table.add(format!("p99 while coding: {verb} 4 KiB"), "ms", "no coding; the goal is at most 2", round);
    }
    Ok(took)
}

async fn compare_reads(
    cluster: &Cluster,
    coded: &str,
    name: &str,
    limit: &'static str,
    table: &mut Table,
) -> Result<()> {
    let fs = cluster.connect().await?;
    let read = async |path: &&str| {
        let (started, mut bytes) = (Instant::now(), 0);
        let mut reader = fs.open(*path).await?.reader(..);
        while let Some(piece) = reader.next().await? {
            bytes += piece.len() as u64;
        }
        anyhow::Ok(baselines::gigabytes(bytes, started.elapsed()))
    };
    // The first turn fills the page cache.
    in_turns(&[coded, REPLICATED], 0, &read).await?;
    for turn in 0..READS_PER_ROUND {
        let speeds = in_turns(&[coded, REPLICATED], turn, &read).await?;
        table.add(name.to_owned(), "GB/s", limit, beside(speeds[0], speeds[1]));
    }
    Ok(())
}
