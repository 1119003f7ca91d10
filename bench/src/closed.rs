//! Measures an open cluster beside two closed ones, with TLS and with plain data. They take turns for each workload.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use bytes::Bytes;
use gfs_client::Client;
use gfs_tests::{Cluster, Shape};

use crate::machine::{Processors, used_by_ended_children};
use crate::measure::{Rate, closed_loop, median, rate};
use crate::table::{Round, Table};
use crate::{Bench, TRASH, limit, processes, stream};

const RECORD_BYTES: usize = 4096;
const SMALL_FILE_BYTES: usize = 12 << 10;
/// Size of the file from which small pieces are read.
const READ_FILE_BYTES: usize = 8 << 20;
/// Number of tasks that call at the same time.
const TASKS: usize = 16;
/// How long chunkservers may take to learn of a changed setting.
const SETTLE: Duration = Duration::from_secs(3);
/// How long one cluster works before the next one. The speed of a shared machine changes from second to second, by
/// much more than the differences that are measured here.
const TURN: Duration = Duration::from_millis(100);

/// The workloads, in an order in which each finds the files that it needs.
#[derive(Clone, Copy, Debug)]
enum Work {
    WriteStream,
    ReadStream,
    ReadPieces,
    Append,
    SmallFiles,
    Lookup,
    List,
}

const WORKS: [(Work, &str, &str); 7] = [
    (Work::WriteStream, "write a stream", "GB/s"),
    (Work::ReadStream, "read a stream", "GB/s"),
    (Work::ReadPieces, "read 4 KiB, 16 at once", "ops/s"),
    (Work::Append, "append 4 KiB synced, 16 at once", "ops/s"),
    (Work::SmallFiles, "write files of 12 KiB, 16 at once", "ops/s"),
    (Work::Lookup, "lookup, 16 at once", "ops/s"),
    (Work::List, "start gfs ls", "ops/s"),
];

/// One of the compared clusters.
struct Contender {
    name: &'static str,
    client: Client,
    bench: Bench,
    cluster: Cluster,
    /// For each workload, the processor time of each turn divided by that of the open cluster.
    cost_ratios: [Vec<f64>; WORKS.len()],
}

/// `settings` gives the size of streams and the duration of measurements.
pub(crate) async fn run(settings: &Bench, chunk_bytes: u64, rounds: usize, table: &mut Table) -> Result<()> {
    let shape = Shape { masters: 3, chunk_bytes, trash: TRASH, closed: true, ..Shape::default() };
    let mut all = [
        Contender::start("open", Shape { closed: false, ..shape }, settings).await?,
        Contender::start("closed", shape, settings).await?,
        Contender::start("closed, plain data", shape, settings).await?,
    ];
    let output = all[2].cluster.run_gfs(&["access", "data", "plain"])?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    tokio::time::sleep(SETTLE).await;
    for round in 0..rounds {
        for contender in &all {
            contender.create_files().await?;
        }
        for (number, (work, name, unit)) in WORKS.into_iter().enumerate() {
            let is_stream = matches!(work, Work::WriteStream | Work::ReadStream);
            let turns = if is_stream {
                1
            } else {
                usize::try_from(settings.duration.as_millis() / TURN.as_millis())?.max(1)
            };
            for turn in 0..turns {
                let results = measure_in_turns(&all, work, round + turn).await?;
                let Round { ours: open_speed, cost: open_cost, .. } = results[0];
                for (contender, result) in all.iter_mut().zip(results) {
                    contender.cost_ratios[number].push(result.cost / open_cost);
                    let result = Round { limit: open_speed, ..result };
                    table.add(format!("{name}: {}", contender.name), unit, "the open cluster", result);
                }
            }
        }
        for contender in &all {
            contender.client.delete_tree("/bench").await?;
        }
    }
    for contender in &all[1..] {
        let change = |ratios: &[f64]| 100.0 * (median(ratios) - 1.0);
        let works = WORKS.iter().zip(&contender.cost_ratios);
        let changes: Vec<_> =
            works.map(|((_, name, _), ratios)| format!("{name} {:+.0} %", change(ratios))).collect();
        table.note(format!(
            "Processor time beside the open cluster ({}): {}.",
            contender.name,
            changes.join("; ")
        ));
    }
    Ok(())
}

/// Measures each cluster once. Each turn begins with another one, so that none always comes first.
async fn measure_in_turns(all: &[Contender], work: Work, turn: usize) -> Result<Vec<Round>> {
    let first = turn % all.len();
    let mut results = Vec::new();
    for contender in all.iter().cycle().skip(first).take(all.len()) {
        results.push(contender.measure(work, turn).await?);
    }
    results.rotate_right(first);
    Ok(results)
}

impl Contender {
    async fn start(name: &'static str, shape: Shape, settings: &Bench) -> Result<Self> {
        let cluster = Cluster::start(shape).await?;
        let bench = Bench {
            masters: cluster.masters(),
            directory: cluster.directory().into(),
            processors: Processors::of(processes(&cluster)),
            duration: TURN,
            ..*settings
        };
        Ok(Self { name, client: cluster.client().await?, bench, cluster, cost_ratios: Default::default() })
    }

    async fn create_files(&self) -> Result<()> {
        self.client.mkdir_all("/bench/stream").await?;
        self.client.fs().write("/bench/pieces", Bytes::from(limit::noise(READ_FILE_BYTES))).await?;
        self.client.fs().create("/bench/records").await?;
        Ok(())
    }

    /// The result has no limit yet.
    async fn measure(&self, work: Work, turn: usize) -> Result<Round> {
        let Self { bench, client, .. } = self;
        let fs = client.fs();
        match work {
            Work::WriteStream => bench.throughput(0.0, stream::write(client, 1, bench.stream_bytes)).await,
            Work::ReadStream => bench.throughput(0.0, stream::read(client, 1, bench.stream_bytes)).await,
            Work::ReadPieces => {
                let file = fs.open("/bench/pieces").await?;
                file.read_at(0, 1).await?;
                let reads = closed_loop(TASKS, bench.duration, |_, _| {
                    let file = file.clone();
                    let offset = rand::random_range(0..READ_FILE_BYTES / RECORD_BYTES) * RECORD_BYTES;
                    async move { Ok(file.read_at(offset as u64, RECORD_BYTES as u64).await.map(drop)?) }
                });
                bench.operations(0.0, reads).await
            }
            Work::Append => {
                let file = fs.open("/bench/records").await?;
                // The first record gets the chunk and its lease, which is not measured.
                file.append("first").await?;
                let record = Bytes::from(limit::noise(RECORD_BYTES));
                let appends = closed_loop(TASKS, bench.duration, |_, _| {
                    let (file, record) = (file.clone(), record.clone());
                    async move { Ok(file.append(record).await.map(drop)?) }
                });
                bench.operations(0.0, appends).await
            }
            Work::SmallFiles => {
                let content = Bytes::from(limit::noise(SMALL_FILE_BYTES));
                let writes = closed_loop(TASKS, bench.duration, |task, count| {
                    let write = fs.write(format!("/bench/small-{turn}-{task}-{count}"), &content);
                    async move { Ok(write.await.map(drop)?) }
                });
                bench.operations(0.0, writes).await
            }
            Work::Lookup => {
                let lookups = closed_loop(TASKS, bench.duration, |_, _| {
                    let fs = fs.clone();
                    async move { Ok(fs.attributes("/bench/pieces").await.map(drop)?) }
                });
                bench.operations(0.0, lookups).await
            }
            Work::List => {
                let before = used_by_ended_children();
                let mut count = 0;
                let lists = async { self.list_repeatedly().inspect(|rate| count = rate.count) };
                let round = bench.operations(0.0, lists).await?;
                let used = used_by_ended_children().saturating_sub(before).as_secs_f64();
                #[expect(clippy::cast_precision_loss, reason = "a count of operations")]
                Ok(Round { cost: round.cost + used * 1e6 / count.max(1) as f64, ..round })
            }
        }
    }

    fn list_repeatedly(&self) -> Result<Rate> {
        let (started, mut times) = (Instant::now(), Vec::new());
        while started.elapsed() < self.bench.duration {
            let begun = Instant::now();
            let output = self.cluster.run_gfs(&["ls", "/"])?;
            ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
            times.push(begun.elapsed());
        }
        Ok(rate(times, started.elapsed()))
    }
}
