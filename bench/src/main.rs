//! Benchmarks of a real cluster on this machine. Each result is shown next to the limit of the machine
//! without gfs.
//!
//! All servers and the client share one machine and one disk. Each round measures first the limit, then the
//! cluster. The table shows medians over the rounds.

#![allow(deprecated, reason = "older calls of the SDK are measured, too")]

mod append;
mod bare;
mod closed;
mod delay;
mod limit;
mod machine;
mod measure;
mod metadata;
mod mount;
mod names;
mod objects;
mod rivals;
mod s3;
mod sdk;
mod small;
mod small_objects;
mod stream;
mod table;

use std::io::Write;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Result;
use clap::{Parser, ValueEnum};
use gfs_client::{Client, Options};
use gfs_tests::{Cluster, Role, Shape};

use machine::Processors;
use measure::Rate;
use table::{Round, Table};

/// Default number of rounds.
const ROUNDS: usize = 3;
/// Trash period of the bench cluster: short, so that each round frees its space for the next one.
const TRASH: Duration = Duration::from_secs(1);

/// Benchmarks a running cluster, or starts one with three masters and three chunkservers.
#[derive(Parser, Debug)]
#[command(version, about)]
struct Arguments {
    /// Workloads to measure; by default all.
    #[arg(value_enum)]
    workloads: Vec<Workload>,
    /// Number of rounds. The table shows their median.
    #[arg(long, default_value_t = ROUNDS)]
    rounds: usize,
    /// MiB of data in each throughput measurement, divided among the parallel streams.
    #[arg(long, default_value_t = 512)]
    mib: u64,
    /// Chunk size in MiB. Small chunks show the cost of starting a new chunk.
    #[arg(long, default_value_t = 64)]
    chunk_mib: u64,
    /// Duration of each measurement of operations, in seconds.
    #[arg(long, default_value_t = 2.0)]
    seconds: f64,
    /// Number of files that the workload `names` creates before it measures.
    #[arg(long, default_value_t = 100_000)]
    files: u64,
    /// Prints JSON instead of a table.
    #[arg(long)]
    json: bool,
    /// Compares the mount with MooseFS (needs root), and small objects with SeaweedFS and MinIO, if they are installed.
    #[arg(long)]
    rivals: bool,
    /// Makes each round trip on the network this many milliseconds longer. Needs root.
    #[arg(long, conflicts_with = "masters")]
    delay_ms: Option<u64>,
    /// Master addresses of a running cluster. By default the benchmark starts a cluster.
    #[arg(long, value_delimiter = ',')]
    masters: Vec<String>,
    /// Directory in which the disk is measured. For a running cluster, choose one on the disk that holds its
    /// data.
    #[arg(long, default_value = ".")]
    directory: PathBuf,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum, Debug)]
enum Workload {
    /// Writes large files through a chain of three servers.
    Write,
    /// Reads large files.
    Read,
    /// Appends records of 4 KiB, each synced on three replicas.
    Append,
    /// Creates files.
    Mutation,
    /// Looks up paths.
    Lookup,
    /// Stores small files, with this release and with the first release.
    Small,
    /// Creates and looks up files on a master that already has many files.
    Names,
    /// Writes and reads a large file through `gfs mount`. With --rivals, also compares the mount with
    /// MooseFS, for a large file and for many small ones.
    Mount,
    /// Stores and reads objects of 64 MiB through the S3 gateway.
    Objects,
    /// Stores and reads objects of 4 and 64 KiB through the S3 gateway. With --rivals, also with SeaweedFS and MinIO.
    SmallObjects,
    /// Compares the calls of the SDK with those of older releases: streams, small files, records.
    Sdk,
    /// Compares an open cluster with closed ones, with TLS and with plain data.
    Closed,
}

/// The settings of all workloads.
struct Bench {
    masters: Vec<String>,
    directory: PathBuf,
    stream_bytes: u64,
    duration: Duration,
    processors: Processors,
}

impl Bench {
    /// Measures throughput: `work` returns GB/s.
    async fn throughput(&self, limit: f64, work: impl Future<Output = Result<f64>>) -> Result<Round> {
        let before = self.processors.used();
        let ours = work.await?;
        let used = self.processors.used().saturating_sub(before).as_secs_f64();
        let cost = used / limit::gigabytes(self.stream_bytes, Duration::from_secs(1));
        Ok(Round { ours, limit, times_ms: None, cost })
    }
    /// Measures operations: `work` returns their rate.
    async fn operations(&self, limit: f64, work: impl Future<Output = Result<Rate>>) -> Result<Round> {
        let before = self.processors.used();
        let rate = work.await?;
        let used = self.processors.used().saturating_sub(before).as_secs_f64();
        #[expect(clippy::cast_precision_loss, reason = "a count of operations")]
        let cost = used * 1e6 / rate.count.max(1) as f64;
        Ok(Round { ours: rate.per_second, limit, times_ms: Some((rate.p50_ms, rate.p99_ms)), cost })
    }
    async fn client(&self) -> Result<Client> {
        Ok(Client::connect(&self.masters, Options::default()).await?)
    }
    async fn clients(&self, count: usize) -> Result<Vec<Client>> {
        futures::future::try_join_all((0..count).map(|_| self.client())).await
    }
}

/// Process ids of all servers.
fn processes(cluster: &Cluster) -> Vec<u32> {
    let names = [Role::Master, Role::Chunkserver].into_iter().flat_map(|role| cluster.names(role));
    names.filter_map(|name| cluster.process_id(&name)).collect()
}

#[tokio::main]
async fn main() -> Result<()> {
    let arguments = Arguments::parse();
    if let Some(delay_ms) = arguments.delay_ms {
        delay::delay_loopback(Duration::from_millis(delay_ms))?;
    }
    let cluster = if arguments.masters.is_empty() {
        let chunk_bytes = arguments.chunk_mib << 20;
        let shape = Shape { masters: 3, chunk_bytes, trash: TRASH, ..Shape::default() };
        Some(Cluster::start(shape).await?)
    } else {
        None
    };
    let bench = Bench {
        masters: cluster.as_ref().map_or_else(|| arguments.masters.clone(), Cluster::masters),
        directory: cluster.as_ref().map_or(arguments.directory.clone(), |cluster| cluster.directory().into()),
        stream_bytes: arguments.mib << 20,
        duration: Duration::from_secs_f64(arguments.seconds),
        processors: Processors::of(cluster.as_ref().map(processes).unwrap_or_default()),
    };
    let wanted = |workload| arguments.workloads.is_empty() || arguments.workloads.contains(&workload);
    let mut table = Table::default();
    bench.client().await?.mkdir_all("/bench").await?;
    for round in 1..=arguments.rounds.max(1) {
        writeln!(std::io::stderr(), "round {round} of {}", arguments.rounds.max(1))?;
        // The read benchmark reads the files of the write benchmark.
        if wanted(Workload::Write) || wanted(Workload::Read) {
            for streams in [1, 4] {
                stream::write_and_read(&bench, streams, &mut table, wanted).await?;
            }
        }
        if wanted(Workload::Append) {
            for appenders in [1, 16, 64] {
                append::run(&bench, appenders, &mut table).await?;
            }
        }
        for clients in [1, 16, 64, 256] {
            metadata::run(&bench, clients, &mut table, wanted).await?;
        }
        if wanted(Workload::Sdk) {
            sdk::run(&bench, &mut table).await?;
        }
        if wanted(Workload::Objects) {
            for streams in [1, 4] {
                objects::run(&bench, streams, &mut table).await?;
            }
        }
        if let Some(cluster) = &cluster
            && wanted(Workload::Mount)
        {
            mount::run(&bench, cluster, arguments.rivals, round, &mut table).await?;
        }
    }
    if let Some(cluster) = cluster.as_ref().filter(|_| wanted(Workload::SmallObjects)) {
        small_objects::run(&bench, cluster, arguments.rivals, arguments.rounds.max(1), &mut table).await?;
    }
    // These workloads start clusters of their own, after the first cluster has ended.
    let machine = machine::describe(&bench.directory);
    let started_here = cluster.is_some();
    drop(cluster);
    if started_here && wanted(Workload::Small) {
        for _ in 0..arguments.rounds.max(1) {
            small::run(&mut table).await?;
        }
    }
    if started_here && wanted(Workload::Names) {
        names::run(arguments.files, bench.duration, arguments.rounds.max(1), &mut table).await?;
    }
    if started_here && wanted(Workload::Closed) {
        closed::run(&bench, arguments.chunk_mib << 20, arguments.rounds.max(1), &mut table).await?;
    }
    let text = if arguments.json { table.json(&machine)? } else { table.text(&machine) };
    writeln!(std::io::stdout(), "{text}")?;
    Ok(())
}
