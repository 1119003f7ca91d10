//! Measures an unsecured cluster beside secured ones, with TLS and with plain data. They take turns for each workload. A
//! prepared cluster runs with them, to tell the cost of tokens from that of TLS between servers.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use gfs_client::fs::Gfs;
use gfs_tests::{Cluster, Shape, eventually};

use crate::machine::used_by_ended_children;
use crate::s3::START_TIMEOUT;
use crate::table::{Round, Table};
use crate::timing::{Rate, TURN, closed_loop, count_turns_for, in_turns, median, range_of_median, rate};
use crate::{Arguments, Bench, announce_round, baselines, run_command, stream};

const RECORD_BYTES: usize = 4096;
const SMALL_FILE_BYTES: usize = 12 << 10;
/// Size of the file from which small pieces are read.
const READ_FILE_BYTES: usize = 8 << 20;
/// Number of tasks that call at the same time.
const TASKS: usize = 16;
/// How long chunkservers may take to learn of a changed setting.
const SETTLE: Duration = Duration::from_secs(3);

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

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Kind {
    Unsecured,
    /// Servers use TLS among themselves and keep an audit log. The client has no token, and gets no chunk access tokens.
    Prepared,
    Secured,
    PlainData,
}

const KINDS: [Kind; 4] = [Kind::Unsecured, Kind::Prepared, Kind::Secured, Kind::PlainData];
/// The processor time of the first kind is shown beside that of the second.
const COMPARED: [(Kind, Kind); 3] =
    [(Kind::Secured, Kind::Unsecured), (Kind::PlainData, Kind::Unsecured), (Kind::PlainData, Kind::Prepared)];

impl Kind {
    fn name(self) -> &'static str {
        match self {
            Self::Unsecured => "open",
            Self::Prepared => "prepared",
            Self::Secured => "closed",
            Self::PlainData => "closed, plain data",
        }
    }
}

/// One of the compared clusters.
struct Contender {
    client: Gfs,
    bench: Bench,
    cluster: Cluster,
}

/// Each round has new clusters, so that one lucky cluster doesn't decide the result.
pub(crate) async fn run(arguments: &Arguments, table: &mut Table) -> Result<()> {
    // For each workload and each turn, the processor time of each kind of cluster.
    let mut costs: [Vec<Vec<f64>>; WORKS.len()] = Default::default();
    let rounds = arguments.rounds.max(1);
    for round in 0..rounds {
        announce_round(round, rounds)?;
        let all = in_turns(&KINDS, round, async |kind| Contender::start(*kind, arguments).await).await?;
        tokio::time::sleep(SETTLE).await;
        for contender in &all {
            contender.create_files().await?;
        }
        for (number, (work, name, unit)) in WORKS.into_iter().enumerate() {
            let is_stream = matches!(work, Work::WriteStream | Work::ReadStream);
            for turn in 0..if is_stream { 1 } else { count_turns_for(arguments.duration()) } {
                let results = in_turns(&all, round + turn, async |one| one.measure(work, turn).await).await?;
                costs[number].push(results.iter().map(|result| result.cost).collect());
                let open_speed = results[Kind::Unsecured as usize].ours;
                for (kind, result) in KINDS.iter().zip(results) {
                    let result = Round { limit: open_speed, ..result };
                    table.add(format!("{name}: {}", kind.name()), unit, "the open cluster", result);
                }
            }
        }
    }
    for (kind, beside) in COMPARED {
        let change = |((_, name, _), turns): (&(_, &str, _), &Vec<Vec<f64>>)| {
            let ratios: Vec<_> =
                turns.iter().map(|costs| costs[kind as usize] / costs[beside as usize]).collect();
            format!("{name} {}", format_as_percent_change(&ratios))
        };
        let changes: Vec<_> = WORKS.iter().zip(&costs).map(change).collect();
        table.note(format!(
            "Processor time beside the {} cluster ({}): {}.",
            beside.name(),
            kind.name(),
            changes.join("; ")
        ));
    }
    Ok(())
}

fn format_as_percent_change(ratios: &[f64]) -> String {
    let percent = |ratio: f64| format!("{:+.1}", 100.0 * (ratio - 1.0));
    let range =
        range_of_median(ratios).map(|[low, high]| format!(" ({} to {})", percent(low), percent(high)));
    format!("{} %{}", percent(median(ratios)), range.unwrap_or_default())
}

/// Runs `gfs access prepare` on an unsecured cluster, and waits until all its servers have certificates.
async fn run_access_prepare(cluster: &Cluster) -> Result<()> {
    // Not `Cluster::token_file`: the measured client would use that token, and it must have none.
    let token = cluster.directory().join("operator-token");
    let mut prepare = cluster.gfs(&["access", "prepare", "--yes", "--data"])?;
    prepare.arg(cluster.data_of("master-1")).arg("--token-file").arg(&token);
    eventually("the cluster is prepared", START_TIMEOUT, async || run_command(&mut prepare)).await?;
    eventually("all servers have certificates", START_TIMEOUT, async || {
        let status =
            run_command(cluster.gfs(&["--json", "access", "status"])?.env("GFS_TOKEN_FILE", &token))?;
        let status: serde_json::Value = serde_json::from_slice(&status)?;
        let servers = status["servers"].as_array().context("the status lists no servers")?;
        ensure!(servers.iter().all(|server| server["problem"].is_null()), "{status}");
        Ok(())
    })
    .await
}

impl Contender {
    async fn start(kind: Kind, arguments: &Arguments) -> Result<Self> {
        let closed = matches!(kind, Kind::Secured | Kind::PlainData);
        let cluster = Cluster::start(Shape { closed, ..arguments.shape() }).await?;
        match kind {
            Kind::Unsecured | Kind::Secured => {}
            Kind::Prepared => run_access_prepare(&cluster).await?,
            Kind::PlainData => drop(run_command(&mut cluster.gfs(&["access", "data", "plain"])?)?),
        }
        let bench = Bench { duration: TURN, ..Bench::new(arguments, Some(&cluster)) };
        Ok(Self { client: cluster.connect().await?, bench, cluster })
    }

    async fn create_files(&self) -> Result<()> {
        self.client.create_dir("/bench/stream").parents().await?;
        self.client.write("/bench/pieces", Bytes::from(baselines::noise(READ_FILE_BYTES))).await?;
        self.client.create("/bench/records").await?;
        Ok(())
    }

    /// The result has no limit yet.
    async fn measure(&self, work: Work, turn: usize) -> Result<Round> {
        let Self { bench, client, .. } = self;
        let fs = client.clone();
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
                let record = Bytes::from(baselines::noise(RECORD_BYTES));
                let appends = closed_loop(TASKS, bench.duration, |_, _| {
                    let (file, record) = (file.clone(), record.clone());
                    async move { Ok(file.append(record).await.map(drop)?) }
                });
                bench.operations(0.0, appends).await
            }
            Work::SmallFiles => {
                let content = Bytes::from(baselines::noise(SMALL_FILE_BYTES));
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
            run_command(&mut self.cluster.gfs(&["ls", "/"])?)?;
            times.push(begun.elapsed());
        }
        Ok(rate(times, started.elapsed()))
    }
}
