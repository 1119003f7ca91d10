//! Measures what many files cost a master: disk, memory, startup time, and the speed of creates and lookups.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use gfs_client::fs::Gfs;
use gfs_tests::{Cluster, Shape, gfs_binary};

use crate::machine::{Processors, memory_of};
use crate::metadata::CLIENTS_MAX;
use crate::table::{Round, Table};
use crate::timing::{Rate, TURN, closed_loop, in_turns};

const CALLERS: usize = 64;
/// Number of tasks that create files in parallel. With many tasks, the master commits many files at a time.
const FILLERS: usize = 500;
/// Number of files in each directory.
const DIRECTORY_FILES: u64 = 10_000;
const FEW: &str = "a master with 10,000 files";
const MASTER: &str = "master-1";
/// How often to check whether the master still works in the background, and how often at most.
const IDLE_PERIOD: Duration = Duration::from_secs(2);
const IDLE_CHECKS_MAX: usize = 150;
/// How long files are looked up before the first measurement. A master that runs for a while has most of its database in
/// memory.
const WARM_UP: Duration = Duration::from_secs(30);

/// Creates a master with this many empty files, and compares its speed with that of a master that has few.
/// The two are measured in turns, so that other load on the machine slows both down.
pub(crate) async fn run(files: u64, duration: Duration, rounds: usize, table: &mut Table) -> Result<()> {
    let few = Filled::start(&gfs_binary()?, DIRECTORY_FILES).await?;
    let mut many = Filled::start(&gfs_binary()?, files).await?;
    let files = many.directories * DIRECTORY_FILES;
    many.lookups(WARM_UP).await?;
    for round in 0..rounds {
        let before = few.creates(round, duration).await?;
        let after = many.creates(round, duration).await?;
        add(table, format!("create beside {files} files"), FEW, before, after);
        let before = few.lookups(duration).await?;
        let after = many.lookups(duration).await?;
        add(table, format!("lookup beside {files} files"), FEW, before, after);
    }
    let memory = memory_of(many.cluster.process_id(MASTER).context("the master has exited")?)?;
    many.cluster.restart_cleanly(MASTER).await?;
    let state = bytes_below(&many.cluster.data_of(MASTER).join("state"))?;
    many.cluster.kill(MASTER)?;
    let started = Instant::now();
    many.cluster.restart(MASTER)?;
    many.cluster.connect().await?.attributes("/files").await?;
    let start = started.elapsed().as_secs_f64();
    table.note(format!(
        "{files} files: {} bytes each on disk, {} MiB of memory, first answer {start:.1} s after a start",
        state / files,
        memory >> 20,
    ));
    Ok(())
}

/// Compares two masters with this many files: one of this program, and one of another.
pub(crate) async fn run_beside(
    other: &Path,
    name: &'static str,
    files: u64,
    turns: usize,
    table: &mut Table,
) -> Result<()> {
    let both = [Filled::start(&gfs_binary()?, files).await?, Filled::start(other, files).await?];
    let files = both[0].directories * DIRECTORY_FILES;
    in_turns(&both, 0, async |master| master.lookups(WARM_UP).await).await?;
    for turn in 0..turns {
        let rates = in_turns(&both, turn, async |master| master.creates(turn, TURN).await).await?;
        add(table, format!("create beside {files} files"), name, rates[1], rates[0]);
        let rates = in_turns(&both, turn, async |master| master.lookups(TURN).await).await?;
        add(table, format!("lookup beside {files} files"), name, rates[1], rates[0]);
    }
    Ok(())
}

fn add(table: &mut Table, name: String, limit_name: &'static str, limit: Rate, ours: Rate) {
    let times_ms = Some((ours.p50_ms, ours.p99_ms));
    let round = Round { ours: ours.per_second, limit: limit.per_second, times_ms, cost: 0.0 };
    table.add(name, "ops/s", limit_name, round);
}

/// A cluster of one master with empty files. Creates and lookups need no chunkservers.
struct Filled {
    cluster: Cluster,
    clients: Vec<Gfs>,
    directories: u64,
}

impl Filled {
    /// Starts the cluster and creates at least this many files.
    async fn start(program: &Path, files: u64) -> Result<Self> {
        let directories = files.div_ceil(DIRECTORY_FILES).max(1);
        let cluster =
            Cluster::start_with_program(Shape { chunkservers: 0, ..Shape::default() }, program).await?;
        let clients =
            futures::future::try_join_all((0..CLIENTS_MAX).map(|_| cluster.connect().into_future())).await?;
        for directory in 0..directories {
            clients[0].create_dir(format!("/files/{directory}")).parents().await?;
        }
        let filled = Self { cluster, clients, directories };
        let fillers =
            (0..FILLERS as u64).map(|filler| tokio::spawn(fill(filled.client(filler), filler, directories)));
        for filler in futures::future::try_join_all(fillers).await? {
            filler?;
        }
        filled.wait_until_idle().await?;
        Ok(filled)
    }

    /// Waits until the master has sorted the new files into its database, and uses less than a twentieth of a processor.
    async fn wait_until_idle(&self) -> Result<()> {
        let process = self.cluster.process_id(MASTER).context("the master has exited")?;
        let processors = Processors::of(vec![process]);
        for _ in 0..IDLE_CHECKS_MAX {
            let before = processors.used();
            tokio::time::sleep(IDLE_PERIOD).await;
            if processors.used() - before < IDLE_PERIOD / 20 {
                return Ok(());
            }
        }
        anyhow::bail!("the master is still busy long after the last file was created")
    }

    fn client(&self, caller: u64) -> Gfs {
        let count = self.clients.len() as u64;
        self.clients[usize::try_from(caller % count).unwrap_or(0)].clone()
    }

    /// Measures how fast files are created. Each caller has a new directory.
    async fn creates(&self, round: usize, duration: Duration) -> Result<Rate> {
        self.clients[0].create_dir(format!("/new/{round}")).parents().await?;
        let make_directory =
            async |caller| self.clients[0].create_dir(format!("/new/{round}/{caller}")).parents().await;
        futures::future::try_join_all((0..CALLERS).map(make_directory)).await?;
        closed_loop(CALLERS, duration, |caller, count| {
            let client = self.client(caller as u64);
            let path = format!("/new/{round}/{caller}/{count}");
            async move { Ok(client.create(&path).replication(3).await.map(drop)?) }
        })
        .await
    }

    /// Measures how fast random files are looked up.
    async fn lookups(&self, duration: Duration) -> Result<Rate> {
        closed_loop(CALLERS, duration, |caller, _| {
            let directory = rand::random_range(0..self.directories);
            let file = rand::random_range(0..DIRECTORY_FILES);
            let client = self.client(caller as u64);
            let path = format!("/files/{directory}/{file}");
            async move { Ok(client.attributes(&path).await.map(drop)?) }
        })
        .await
    }
}

/// Creates every 500th file, beginning with number `filler`.
async fn fill(client: Gfs, filler: u64, directories: u64) -> Result<()> {
    for file in (filler..directories * DIRECTORY_FILES).step_by(FILLERS) {
        let directory = file / DIRECTORY_FILES;
        let name = file % DIRECTORY_FILES;
        client.create(format!("/files/{directory}/{name}")).replication(3).await?;
    }
    Ok(())
}

/// Total size of the files below a directory. A file with several hard links, such as one that belongs to the
/// database and to its checkpoint, counts once.
fn bytes_below(directory: &Path) -> Result<u64> {
    let size = |entry: std::io::Result<std::fs::DirEntry>| {
        let entry = entry?;
        let metadata = entry.metadata()?;
        if metadata.is_dir() { bytes_below(&entry.path()) } else { Ok(metadata.len() / metadata.nlink()) }
    };
    std::fs::read_dir(directory)?.map(size).sum()
}
