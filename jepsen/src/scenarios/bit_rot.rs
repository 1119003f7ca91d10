//! Damages thousands of replicas, but never all copies of a block. Clients must never read damaged data,
//! and the cluster must find and repair all damage.
//!
//! At the start of a round every chunk has all its replicas. The test damages the files of some replicas
//! while their servers run. Then clients read everything, and each damaged replica is read directly, in
//! either order. In the end every replica must exist and be correct again (`docs/promises.md`, P6).

use std::fmt;
use std::ops::Range;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use gfs_client::fs::{Admin, File, Gfs};
use gfs_client::{Chunk, Server};
use gfs_proto::Error;
use gfs_proto::id::ChunkIndex;
use gfs_proto::size::BLOCK_BYTES;
use gfs_tests::{Cluster, Shape, eventually};
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{Rng, RngExt, SeedableRng};

use crate::measure::failover::middle_and_longest;
use crate::nemesis::{Corruption, Fate, chunk_file};
use crate::runs::runner::wait_until_whole;

/// Maximum number of files, and maximum size of a file. Sizes are random, so that some chunks are full and
/// some are not.
const FILES_MAX: u64 = 64;
const FILE_BYTES_MAX: usize = 3 << 20;
/// Number of files read or written concurrently.
const AT_ONCE: usize = 4;
/// How long the repair of all replicas may take.
pub(super) const REPAIR_TIMEOUT: Duration = Duration::from_secs(120);
/// How long a server may take to log damage, or to delete the file of a replica that was excluded.
const NOTICE_TIMEOUT: Duration = Duration::from_secs(60);
/// Largest percentage of damaged replicas whose damage may vanish before a server notices it. This is rare
/// here: no client overwrites the damage.
const GONE_PERCENT_MAX: u64 = 5;
/// The test gives up after this many rounds in a row in which no replica could be damaged.
const IDLE_ROUNDS_MAX: u32 = 3;

/// Which replicas of a chunk are damaged.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RotSpread {
    /// At least one stays intact.
    SomeReplicas,
    /// Each has a damaged block, and each block has an intact copy.
    AllReplicas,
}

/// Results of all rounds.
#[derive(Debug, Default)]
pub struct RotReport {
    /// Number of rounds that were judged.
    pub rounds: u32,
    /// Number of replicas that were damaged.
    pub put: u64,
    /// Number of damaged replicas that servers found; all were repaired.
    pub found: u64,
    /// Number of damaged replicas that refused a direct read with a checksum error. The others had already
    /// been excluded.
    pub refused: u64,
    /// Number of damaged replicas that were overwritten or deleted unnoticed.
    pub gone: u64,
    /// Number of correct bytes that clients read.
    pub bytes: u64,
    /// Time from the damage until every replica was correct.
    pub repairs: Vec<Duration>,
    /// Broken promises, as sentences.
    pub findings: Vec<String>,
    /// The cluster's directory, which is kept if there are violations.
    pub kept: Option<PathBuf>,
}

impl fmt::Display for RotReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (repair, repair_max) = middle_and_longest(&self.repairs);
        write!(
            f,
            "{} rounds: {} replicas damaged, {} found and repaired ({} refused by the replica itself), {} vanished unnoticed; \
             {} MiB read correctly; {} violations; all replicas repaired after p50 {repair} ms, max {repair_max} ms",
            self.rounds,
            self.put,
            self.found,
            self.refused,
            self.gone,
            self.bytes >> 20,
            self.findings.len()
        )
    }
}

/// A file and its content.
struct Written {
    file: File,
    admin: Admin,
    content: Bytes,
}

/// A replica that was damaged.
struct Damaged<'a> {
    written: &'a Written,
    chunk: Chunk,
    server: Server,
    corruption: Corruption,
}

/// Result of reading a damaged replica directly.
enum Asked {
    /// The server reported the damage.
    Refused,
    /// The replica was excluded from its chunk or repaired already.
    Out,
    /// The server returned wrong bytes: a violation.
    Served(String),
}

/// Runs rounds until this many replicas were damaged; `progress` gets a line for each round.
///
/// # Errors
/// The test itself fails, which says nothing about the product.
pub async fn rot(corruptions: u64, seed: u64, progress: impl FnMut(&str) -> Result<()>) -> Result<RotReport> {
    rot_with(corruptions, RotSpread::SomeReplicas, seed, progress).await
}

/// Like [`rot`], with a choice of the replicas.
///
/// # Errors
/// The test itself fails.
pub async fn rot_with(
    corruptions: u64,
    spread: RotSpread,
    seed: u64,
    mut progress: impl FnMut(&str) -> Result<()>,
) -> Result<RotReport> {
    // The logs show whether servers have found the damage.
    let shape = Shape { masters: 3, chunkservers: 4, log: Some("info"), ..Shape::default() };
    let mut cluster = Cluster::start(shape).await?;
    // The report lists the errors of servers, so the cluster doesn't check for them when it is dropped.
    cluster.judge_elsewhere();
    cluster.expect_error("disk keeps failing");
    let client = Gfs::connect(cluster.masters()).await?;
    let mut dice = StdRng::seed_from_u64(seed);
    let files = write_files(&client, corruptions.min(FILES_MAX), &mut dice).await?;
    let mut report = RotReport::default();
    let mut idle = 0;
    while report.put < corruptions && report.findings.is_empty() {
        let before = report.put;
        if let Err(error) =
            round(&mut cluster, &files, corruptions - before, spread, &mut dice, &mut report).await
        {
            report.findings.push(format!("round {} was aborted: {error:#}", report.rounds));
        }
        report.rounds += 1;
        progress(&format!("round {}: {report}", report.rounds))?;
        idle = if report.put == before { idle + 1 } else { 0 };
        ensure!(idle < IDLE_ROUNDS_MAX, "no chunk file could be damaged in {IDLE_ROUNDS_MAX} rounds");
    }
    if report.gone * 100 > report.put * GONE_PERCENT_MAX {
        report
            .findings
            .push(format!("only {1} of {0} damaged replicas were found", report.put, report.found));
    }
    report.findings.extend(cluster.unexpected_errors().into_iter().map(|line| format!("logged: {line}")));
    report.findings.extend(cluster.take_ends()?.into_iter().map(|end| end.what));
    if !report.findings.is_empty() {
        report.kept = Some(cluster.keep());
    }
    Ok(report)
}

async fn write_files(client: &Gfs, count: u64, dice: &mut StdRng) -> Result<Vec<Written>> {
    let contents: Vec<Bytes> = (0..count)
        .map(|_| {
            let mut content = vec![0; dice.random_range(1..=FILE_BYTES_MAX)];
            dice.fill_bytes(&mut content);
            content.into()
        })
        .collect();
    let writes = contents.into_iter().enumerate().map(async |(number, content)| {
        let file = client.create(format!("/rot-{number}")).await?;
        file.write_at(0, content.clone()).await?;
        anyhow::Ok(Written { file, admin: client.admin(), content })
    });
    stream::iter(writes).buffered(AT_ONCE).try_collect().await
}

/// Runs a round that damages at most this many replicas.
async fn round(
    cluster: &mut Cluster,
    files: &[Written],
    most: u64,
    spread: RotSpread,
    dice: &mut StdRng,
    report: &mut RotReport,
) -> Result<()> {
    wait_until_whole(cluster).await?;
    let started = Instant::now();
    let damaged = damage(cluster, files, most, spread, dice).await?;
    report.put += damaged.len() as u64;
    // The read that finds the damage excludes the replica from its chunk. In half of the rounds the clients
    // read first, in the others the test first reads the damaged replicas directly.
    let readers_first = dice.random();
    if readers_first {
        read_all(cluster, files, report).await?;
    }
    for answer in all(damaged.iter().map(Damaged::ask)).await? {
        match answer {
            Asked::Refused => report.refused += 1,
            Asked::Out => {}
            Asked::Served(violation) => report.findings.push(violation),
        }
    }
    if !readers_first {
        read_all(cluster, files, report).await?;
    }
    let left = || REPAIR_TIMEOUT.saturating_sub(started.elapsed());
    all(files.iter().map(|written| written.wait_until_sound(left()))).await?;
    report.repairs.push(started.elapsed());
    for Damaged { corruption, .. } in damaged {
        let noticed = async || {
            let fate = corruption.fate()?;
            ensure!(fate != Fate::Hidden, "unnoticed damage: {corruption}");
            Ok(fate)
        };
        match eventually("a server notices the damage", NOTICE_TIMEOUT, noticed).await? {
            Fate::Found => report.found += 1,
            Fate::Gone | Fate::Hidden => report.gone += 1,
        }
    }
    // Damaged chunks must not make a server exit.
    cluster.wait_until_up().await
}

/// Reads all files with a new client. Each client always asks the replicas of a chunk in the same order, so a
/// new client may read other replicas than the last one.
async fn read_all(cluster: &Cluster, files: &[Written], report: &mut RotReport) -> Result<()> {
    let reader = Gfs::connect(cluster.masters()).await?;
    for bytes in all(files.iter().map(|written| written.read(&reader))).await? {
        match bytes {
            Ok(bytes) => report.bytes += bytes,
            Err(violation) => report.findings.push(violation),
        }
    }
    Ok(())
}

/// Runs these futures, a few at a time.
async fn all<T>(futures: impl Iterator<Item = impl Future<Output = Result<T>>>) -> Result<Vec<T>> {
    stream::iter(futures).buffer_unordered(AT_ONCE).try_collect().await
}

/// A block for each replica of a chunk of this length, not the same for all. Empty if the chunk has only one.
fn choose_blocks(chunk_bytes: usize, replicas: usize, dice: &mut StdRng) -> Vec<Option<Range<u64>>> {
    let size = u64::from(BLOCK_BYTES);
    let count = (chunk_bytes as u64).div_ceil(size);
    if count < 2 {
        return Vec::new();
    }
    let mut blocks: Vec<u64> = (0..replicas).map(|_| dice.random_range(0..count)).collect();
    if blocks.iter().all(|block| *block == blocks[0]) {
        blocks[0] = (blocks[0] + 1) % count;
    }
    blocks.into_iter().map(|block| Some(block * size..(block + 1) * size)).collect()
}

/// Damages replicas of each complete chunk.
async fn damage<'a>(
    cluster: &Cluster,
    files: &'a [Written],
    most: u64,
    spread: RotSpread,
    dice: &mut StdRng,
) -> Result<Vec<Damaged<'a>>> {
    let mut damaged = Vec::new();
    for written in files {
        for chunk in written.admin.chunks(&written.file).await? {
            let mut replicas = chunk.replicas.clone();
            if replicas.len() < chunk.goal as usize {
                continue;
            }
            replicas.shuffle(dice);
            let ranges = match spread {
                RotSpread::SomeReplicas => vec![None; dice.random_range(1..replicas.len().max(2))],
                RotSpread::AllReplicas => choose_blocks(written.of(chunk.index).len(), replicas.len(), dice),
            };
            for (server, within) in replicas.into_iter().zip(ranges) {
                if damaged.len() as u64 >= most {
                    return Ok(damaged);
                }
                let name = cluster
                    .name_at(&server.address)
                    .with_context(|| format!("the cluster has no server at {}", server.address))?;
                let Some(path) = chunk_file(cluster, &name, chunk.handle)? else { continue };
                if let Some(corruption) = Corruption::inflict(cluster, &name, path, within, dice)? {
                    damaged.push(Damaged { written, chunk: chunk.clone(), server, corruption });
                }
            }
        }
    }
    Ok(damaged)
}

impl Written {
    /// Returns the number of bytes read, or an error message if the bytes are wrong.
    async fn read(&self, reader: &Gfs) -> Result<Result<u64, String>> {
        let length = self.content.len() as u64;
        let file = reader.open(self.file.path()).await?;
        let bytes = file.read_at(0, length).await.with_context(|| self.file.path().to_owned())?;
        Ok(if bytes == self.content {
            Ok(length)
        } else {
            Err(format!("a client read wrong bytes of {}", self.file.path()))
        })
    }

    /// The expected content of a chunk.
    fn of(&self, index: ChunkIndex) -> &[u8] {
        let size = self.file.chunk_bytes();
        let start = usize::try_from(size.start_of(index).raw()).unwrap_or(usize::MAX).min(self.content.len());
        let end = start.saturating_add(size.raw() as usize).min(self.content.len());
        &self.content[start..end]
    }

    /// Waits until every chunk has all its replicas with the expected content.
    async fn wait_until_sound(&self, timeout: Duration) -> Result<()> {
        let what = format!("every replica of {} is correct", self.file.path());
        eventually(&what, timeout, async || {
            for chunk in self.admin.chunks(&self.file).await? {
                let there = chunk.replicas.len();
                let goal = chunk.goal as usize;
                ensure!(there >= goal, "chunk {} has {there} of {goal} replicas", chunk.handle);
                for server in &chunk.replicas {
                    let read =
                        self.admin.read_replica(&chunk, server, 0, self.file.chunk_bytes().raw()).await?;
                    ensure!(
                        read.bytes == self.of(chunk.index),
                        "the content of chunk {} on {} is wrong",
                        chunk.handle,
                        server.id
                    );
                }
            }
            Ok(())
        })
        .await
    }
}

impl Damaged<'_> {
    /// Reads the replica directly, so that its server finds the damage.
    async fn ask(&self) -> Result<Asked> {
        let Self { written, chunk, server, corruption } = self;
        match written.admin.read_replica(chunk, server, 0, written.file.chunk_bytes().raw()).await {
            Ok(read) if read.bytes == written.of(chunk.index) => Ok(Asked::Out),
            Ok(_) => Ok(Asked::Served(format!("{} returned damaged bytes: {corruption}", server.id))),
            Err(error) if matches!(error.cause(), Some(Error::Corrupt { .. })) => Ok(Asked::Refused),
            // A reader had found the damage before, so the replica was excluded or is already repaired.
            Err(_) => Ok(Asked::Out),
        }
    }
}
