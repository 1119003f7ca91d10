//! Benchmarks of a real cluster on this machine. Each result is shown next to the limit of the machine
//! without gfs.
//!
//! All servers and the client share one machine and one disk. Each round measures first the limit, then the
//! cluster. The table shows medians over the rounds.

mod append;
mod baselines;
mod coding;
mod core_shares;
mod counts;
mod empty_fuse;
mod fleet;
mod large_objects;
mod links;
mod locks;
mod logs;
mod machine;
mod many_files;
mod metadata;
mod mount;
mod network_delay;
mod other_release;
mod paper;
mod repair;
mod replay;
mod rivals;
mod s3;
mod scrub;
mod sdk;
mod secured_cluster;
mod server_metrics;
mod small_files;
mod small_objects;
mod stalls;
mod step;
mod stream;
mod sync;
mod sync_memory;
mod table;
mod timing;
mod uploads;
mod versions;
mod volumes;

use std::io::Write;
use std::panic::AssertUnwindSafe;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use clap::{Parser, Subcommand, ValueEnum};
use futures::FutureExt;
use gfs_client::fs::Gfs;
use gfs_tests::{Cluster, Role, Shape};

use machine::Processors;
use step::Step;
use table::{Round, Table};
use timing::{Calls, Rate, TURN, count_turns_for, in_turns};

/// Default number of rounds.
const ROUNDS: usize = 3;
/// Trash period of the bench cluster: short, so that each round frees its space for the next one.
const TRASH: Duration = Duration::from_secs(1);

/// Benchmarks a running cluster, or starts one with three masters and three chunkservers.
#[derive(Parser, Debug)]
#[command(version, about, args_conflicts_with_subcommands = true)]
struct Arguments {
    #[command(subcommand)]
    command: Option<OtherCommand>,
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
    /// Number of small files of the workload `mount`.
    #[arg(long, default_value_t = small_files::FILES, value_parser = clap::value_parser!(u64).range(1..))]
    mount_files: u64,
    /// Measures only these sizes of `small-objects` and `medium-objects`, of 4, 64, 1024 and 16384.
    #[arg(long, value_delimiter = ',', conflicts_with = "beside")]
    object_kib: Vec<usize>,
    /// Measures objects only with these numbers of clients. Choose from 1, 4 and 32.
    #[arg(long, value_delimiter = ',', conflicts_with = "beside")]
    object_clients: Vec<usize>,
    /// The repair rate in MB/s for the workload `coding`. Each server writes shards at a tenth of it.
    #[arg(long)]
    repair_rate_mb: Option<u32>,
    /// Prints JSON instead of a table.
    #[arg(long)]
    json: bool,
    /// Compares the mount with MooseFS (needs root), objects with SeaweedFS, MinIO and Garage, and logs with NATS and etcd,
    /// if they are installed.
    #[arg(long)]
    rivals: bool,
    /// Compares with another gfs program, such as an earlier release. The column "bare limit" then shows that program's
    /// speed. The workloads sdk, logs, sync, secured, scrub, stalls, encoder, coding and lost-drive are skipped.
    #[arg(long, value_name = "PROGRAM", conflicts_with_all = ["masters", "rivals"])]
    beside: Option<PathBuf>,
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

#[derive(Subcommand, Debug)]
enum OtherCommand {
    /// Repeats the calls of call logs on a new, empty cluster, which it starts itself.
    Replay(replay::Arguments),
    /// Compares four groups of masters with one, on clusters that it starts itself. Takes about three minutes.
    Volumes(volumes::Arguments),
    /// Compares lists of versions in a large bucket and in a small one, on a cluster that it starts itself.
    Versions(versions::Arguments),
    /// Measures the peak memory of `gfs sync` with a million files, on a cluster that it starts itself.
    SyncMemory(sync_memory::Arguments),
    /// Runs real masters with up to a thousand emulated chunkservers, through restarts, outages and losses.
    Fleet(fleet::Arguments),
    /// Repeats Figure 3 of the GFS paper, on links that are as slow as its were. Needs root. Takes about two minutes.
    Paper,
    /// Measures repair on slow links, and the drain of small replicas. Needs root. Takes about four minutes.
    Repair(repair::Arguments),
}

impl Arguments {
    fn wants(&self, workload: Workload) -> bool {
        self.workloads.is_empty() || self.workloads.contains(&workload)
    }
    fn duration(&self) -> Duration {
        Duration::from_secs_f64(self.seconds)
    }
    /// The cluster that the benchmark starts.
    fn shape(&self) -> Shape {
        Shape { masters: 3, chunk_bytes: self.chunk_mib << 20, trash: TRASH, ..Shape::default() }
    }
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
    /// Compares `gfs sync` with `gfs put -r`, and with rclone if that is installed.
    Sync,
    /// Creates and looks up files on a master that already has many files.
    Names,
    /// Writes and reads a large file and many small ones through `gfs mount`. With --rivals, also compares the mount with
    /// MooseFS.
    Mount,
    /// Locks a file on one mount, and on two mounts in turns.
    Locks,
    /// Stores and reads objects of 64 MiB through the S3 gateway.
    Objects,
    /// Stores and reads objects of 4 and 64 KiB through the S3 gateway. With --rivals, also with a secured cluster and
    /// other systems.
    SmallObjects,
    /// The same with objects of 1 and 16 MiB. Those of 16 MiB are also stored with two replicas, which take as many bytes
    /// as MinIO's shards.
    MediumObjects,
    /// Stores objects of 16 MiB, and of 64 MiB with the defaults of boto3, in a cluster and in `gfs single` on one and on four
    /// drives. Needs MinIO or --beside.
    Uploads,
    /// Compares the calls of the SDK with those of older releases: streams, small files, records.
    Sdk,
    /// Compares an unsecured cluster with secured ones, with TLS and with plain data.
    #[value(alias = "closed")]
    Secured,
    /// Appends many records with one call, and wakes a waiting reader. With --rivals, also appends to NATS and etcd.
    Logs,
    /// Compares the p99 latency of small reads and writes while each disk is scrubbed as fast as one of 20 TB needs, and
    /// with the default period. Takes about a minute.
    Scrub,
    /// Compares the latency of small reads and writes while one chunkserver of five stalls, and while all are healthy. Each
    /// measurement spreads 750 calls over --seconds, or over 3 seconds if that is more.
    Stalls,
    /// Compares the encoder for erasure codes with ISA-L, if that is installed.
    Encoder,
    /// Measures the p99 latency of clients while chunks are coded 4+2, reads of coded files, and the first write to them.
    Coding,
    /// Reads erasure-coded objects through S3 with one drive of four lost, beside MinIO, if that is installed.
    LostDrive,
    /// Counts messages, system calls, context switches and syncs for each operation, and fails if large objects take too many.
    /// Needs root and perf.
    Counts,
}

/// The settings of all workloads.
struct Bench {
    masters: Vec<String>,
    directory: PathBuf,
    stream_bytes: u64,
    mount_files: u64,
    duration: Duration,
    processors: Processors,
    rivals: bool,
    /// The program that runs gateways; `None` for the program under test.
    program: Option<PathBuf>,
    /// False if another cluster is the limit.
    measures_limits: bool,
}

impl Bench {
    /// The settings for a cluster that was started here, or else for the one that the arguments name.
    fn new(arguments: &Arguments, cluster: Option<&Cluster>) -> Self {
        Self {
            masters: cluster.map_or_else(|| arguments.masters.clone(), Cluster::masters),
            directory: cluster.map_or(arguments.directory.as_path(), Cluster::directory).to_owned(),
            stream_bytes: arguments.mib << 20,
            mount_files: arguments.mount_files,
            duration: arguments.duration(),
            processors: Processors::of(cluster.map(processes).unwrap_or_default()),
            rivals: arguments.rivals,
            program: None,
            measures_limits: true,
        }
    }
    /// Measures a limit of the machine; 0 if limits are not measured.
    async fn limit(&self, measure: impl Future<Output = Result<f64>>) -> Result<f64> {
        if self.measures_limits { measure.await } else { Ok(0.0) }
    }
    /// Measures throughput: `work` returns GB/s.
    async fn throughput(&self, limit: f64, work: impl Future<Output = Result<f64>>) -> Result<Round> {
        let before = self.processors.used();
        let ours = work.await?;
        let used = self.processors.used().saturating_sub(before).as_secs_f64();
        let cost = used / baselines::gigabytes(self.stream_bytes, Duration::from_secs(1));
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
    /// Adds a row for `ours`, whose limit is the speed of `other` in the same turn.
    async fn compare_in_turns(
        &self,
        ours: &Calls,
        other: &Calls,
        limit: &'static str,
        table: &mut Table,
    ) -> Result<()> {
        let first = usize::from(rand::random::<bool>());
        for turn in first..first + count_turns_for(self.duration) {
            let rounds = in_turns(&[ours, other], turn, async |calls| {
                self.operations(0.0, calls.repeat_for(TURN)).await
            })
            .await?;
            table.add(ours.name.clone(), "ops/s", limit, Round { limit: rounds[1].ours, ..rounds[0] });
        }
        Ok(())
    }
    async fn client(&self) -> Result<Gfs> {
        Ok(Gfs::connect(&self.masters).await?)
    }
    async fn clients(&self, count: usize) -> Result<Vec<Gfs>> {
        futures::future::try_join_all((0..count).map(|_| self.client())).await
    }
}

/// Process ids of all servers.
fn processes(cluster: &Cluster) -> Vec<u32> {
    let names = [Role::Master, Role::Chunkserver].into_iter().flat_map(|role| cluster.names(role));
    names.filter_map(|name| cluster.process_id(&name)).collect()
}

fn main() -> Result<()> {
    tokio::runtime::Runtime::new()?.block_on(run(Arguments::parse()))
}

async fn run(arguments: Arguments) -> Result<()> {
    match &arguments.command {
        Some(OtherCommand::Replay(arguments)) => return replay::run(arguments).await,
        Some(OtherCommand::Volumes(arguments)) => return volumes::run(arguments).await,
        Some(OtherCommand::Versions(arguments)) => return versions::run(arguments).await,
        Some(OtherCommand::SyncMemory(arguments)) => return sync_memory::run(arguments).await,
        Some(OtherCommand::Fleet(arguments)) => return fleet::run(arguments).await,
        Some(OtherCommand::Paper) => return paper::run().await,
        Some(OtherCommand::Repair(arguments)) => return repair::run(arguments).await,
        None => {}
    }
    if let Some(delay_ms) = arguments.delay_ms {
        network_delay::delay_loopback(Duration::from_millis(delay_ms))?;
    }
    let mut table = Table::default();
    // The rows so far are printed after a failure, too. A cluster panics at its end if a server has logged an error.
    let outcome = AssertUnwindSafe(Box::pin(measure(&arguments, &mut table))).catch_unwind().await;
    if matches!(outcome, Ok(Ok(()))) || !table.is_empty() {
        let directory = if arguments.masters.is_empty() { std::env::temp_dir() } else { arguments.directory };
        let machine = machine::describe(&directory);
        let text = if arguments.json { table.json(&machine)? } else { table.text(&machine) };
        writeln!(std::io::stdout(), "{text}")?;
    }
    outcome.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

async fn measure(arguments: &Arguments, table: &mut Table) -> Result<()> {
    match &arguments.beside {
        Some(other) => other_release::run(arguments, other, table).await?,
        None => compare_with_machine_limits(arguments, table).await?,
    }
    if arguments.wants(Workload::Uploads) && arguments.masters.is_empty() {
        uploads::run(arguments, table).await?;
    }
    if arguments.wants(Workload::Counts) && arguments.masters.is_empty() {
        counts::run(arguments, table).await?;
    }
    Ok(())
}

async fn compare_with_machine_limits(arguments: &Arguments, table: &mut Table) -> Result<()> {
    let rounds = arguments.rounds.max(1);
    let cluster =
        if arguments.masters.is_empty() { Some(Cluster::start(arguments.shape()).await?) } else { None };
    let bench = Bench::new(arguments, cluster.as_ref());
    bench.client().await?.create_dir("/bench").parents().await?;
    for round in 0..rounds {
        announce_round(round, rounds)?;
        for step in Step::wanted(arguments) {
            step.run(arguments, &bench, cluster.as_ref(), round, table).await?;
        }
    }
    if arguments.wants(Workload::Logs) {
        logs::run(&bench, rounds, table).await?;
    }
    let Some(cluster) = cluster else { return Ok(()) };
    if arguments.wants(Workload::SmallObjects) || arguments.wants(Workload::MediumObjects) {
        small_objects::run(arguments, &bench, &cluster, table).await?;
    }
    // These workloads start clusters of their own, after the first cluster has ended.
    drop(cluster);
    if arguments.wants(Workload::Small) {
        for round in 0..rounds {
            small_files::run(round, table).await?;
        }
    }
    if arguments.wants(Workload::Sync) {
        sync::run(arguments, table).await?;
    }
    if arguments.wants(Workload::Names) {
        many_files::run(arguments.files, bench.duration, rounds, table).await?;
    }
    if arguments.wants(Workload::Secured) {
        secured_cluster::run(arguments, table).await?;
    }
    if arguments.wants(Workload::Scrub) {
        scrub::run(arguments, table).await?;
    }
    if arguments.wants(Workload::Stalls) {
        Box::pin(stalls::run(arguments, table)).await?;
    }
    coding::run(arguments, table).await
}

/// Returns the output of a command that must succeed.
fn run_command(command: &mut Command) -> Result<Vec<u8>> {
    let output = command.output()?;
    ensure!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(output.stdout)
}

/// `round` counts from 0.
fn announce_round(round: usize, rounds: usize) -> Result<()> {
    Ok(writeln!(std::io::stderr(), "round {} of {rounds}", round + 1)?)
}
