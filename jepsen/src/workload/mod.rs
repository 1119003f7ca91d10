//! The workloads, which define what clients do. Each workload has a file here, a checker, and a line in
//! [`WORKLOADS`].
//!
//! May use: `check`, `history`, `hosts`, `interfaces`.

pub(crate) mod append;
mod bank;
mod cells;
mod clones;
mod ends;
mod files;
mod groups;
mod interfaces;
mod lengths;
mod locks;
pub(crate) mod mixed;
mod namespace;
mod pages;
mod raw_client;
mod retry;
mod shadow;
mod snapshot;
mod trash;
mod volumes;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use futures::FutureExt;
use futures::future::{BoxFuture, LocalBoxFuture};
use gfs_client::Chunk;
use gfs_client::fs::{self, Admin, File, Gfs};
use gfs_proto::volume::Volume;
use gfs_proto::{Environment, Error};
use gfs_tests::Shape;
use parking_lot::Mutex;
use rand::SeedableRng;
use rand::rngs::StdRng;

use crate::history::outcome::Outcome;
use crate::history::recorder::Recorder;
use crate::history::timeline::Minimum;
use crate::history::verdict::Verdict;
use crate::hosts::Needs;
use crate::interfaces::holders::{self, Holders};
use crate::interfaces::{self as mounts, Interfaces};

pub(crate) use groups::{Home, Spread};
pub(crate) use volumes::Rounds;

/// Timeout of a call: short enough that some outcomes stay unknown.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout of a call after the faults.
const LAST_TIMEOUT: Duration = Duration::from_secs(60);
/// Time limit for reading the layout of all chunks of a file.
const LAYOUT_TIMEOUT: Duration = Duration::from_secs(180);
/// Number of chunks that are read at a time for the layout. After restarts most need a grant, which waits for a heartbeat.
const LAYOUT_READS: usize = 16;
/// How often the layout is read. A replica may move to another server before it is read.
const LAYOUTS_MAX: u32 = 5;

/// Each client has a range of this many tags, so that no two writes have the same tag.
const TAGS_PER_CLIENT: u64 = 1 << 32;

/// Maximum number of volumes that last for a whole run. Each has three processes on this machine.
pub const STANDING_VOLUMES_MAX: usize = 4;

/// Pause between two attempts after the faults.
const AGAIN: Duration = Duration::from_millis(100);

/// With an erasure code, writers rest in these parts of each cycle. The short rest ends while chunks are being coded.
const RESTS_MS: [std::ops::Range<u64>; 2] = [2000..7000, 8000..11_000];
const CYCLE_MS: u64 = 11_000;

/// The part of a time in which writers work, on average.
pub(crate) fn without_rests(time_ms: u64) -> u64 {
    let resting: u64 = RESTS_MS.iter().map(|rest| rest.end - rest.start).sum();
    time_ms.saturating_mul(CYCLE_MS - resting) / CYCLE_MS
}

/// A workload and its checker.
pub struct Workload {
    /// Name of the workload on the command line.
    pub name: &'static str,
    /// Minimum load. A run with less load proves nothing.
    pub(crate) minimum: Minimum,
    /// Creates the files that the clients need.
    pub prepare: fn(Arc<Scene>) -> LocalBoxFuture<'static, Result<()>>,
    /// Runs one client until it is told to stop.
    pub client: fn(Arc<Scene>, u64) -> BoxFuture<'static, Result<()>>,
    /// Reads everything back after the faults.
    pub finish: fn(Arc<Scene>) -> LocalBoxFuture<'static, Result<()>>,
    /// Judges the history.
    pub check: fn(&str) -> Result<Verdict>,
    /// Adapts the cluster to the workload.
    pub(crate) tune: fn(&mut Shape),
    /// Whether the files of the workload have chunks, which can then be damaged.
    pub(crate) writes_chunks: bool,
    /// Whether the clients go through mounts and a gateway.
    pub(crate) uses_interfaces: bool,
    /// Whether the clients take locks, through mounts too where that is possible.
    pub(crate) takes_locks: bool,
    /// Whether the clients create and remove volumes. The cluster then has a volume from the start, too.
    pub(crate) makes_volumes: bool,
}

impl Workload {
    /// Whether the workload meets the requirement of a fault.
    pub(crate) fn can_suffer(&self, needs: Needs) -> bool {
        match needs {
            Needs::Chunks => self.writes_chunks,
            Needs::Holders => self.takes_locks && mounts::obstacle().is_none(),
            Needs::Mounts | Needs::MountHosts => self.uses_interfaces,
            Needs::Nothing | Needs::Network | Needs::Disks | Needs::Inside | Needs::Compiler => true,
        }
    }

    /// The directory that the workload mounts.
    pub(crate) fn mounted_directory(&self) -> Option<&'static str> {
        self.uses_interfaces.then_some(mounts::ROOT).or(self.takes_locks.then_some(holders::ROOT))
    }

    /// Defaults of most workloads.
    const PLAIN: Self = Self {
        name: "",
        minimum: Minimum { all_per_second: 1, quiet_per_second: 1 },
        prepare: |_| async { Ok(()) }.boxed_local(),
        client: |_, _| async { Ok(()) }.boxed(),
        finish: |_| async { Ok(()) }.boxed_local(),
        check: |_| Ok(Verdict::new()),
        tune: |_| (),
        writes_chunks: true,
        uses_interfaces: false,
        takes_locks: false,
        makes_volumes: false,
    };
}

/// Every workload that needs no volume.
pub const WORKLOADS: &[Workload] = &[
    append::WORKLOAD,
    cells::WORKLOAD,
    namespace::WORKLOAD,
    namespace::OLDER,
    files::WORKLOAD,
    interfaces::WORKLOAD,
    bank::WORKLOAD,
    snapshot::WORKLOAD,
    shadow::WORKLOAD,
    trash::WORKLOAD,
    lengths::WORKLOAD,
    locks::WORKLOAD,
    retry::APPENDS,
    retry::CELLS,
    retry::NAMES,
    retry::FILES,
    mixed::WORKLOAD,
    ends::WORKLOAD,
    ends::LARGE,
    ends::MOUNTED,
    clones::WORKLOAD,
];

/// Every workload.
pub fn all_workloads() -> impl Iterator<Item = &'static Workload> {
    WORKLOADS.iter().chain([&volumes::WORKLOAD])
}

/// Settings for the clients of a run.
#[derive(Clone, Copy, Debug, Default)]
pub struct Load {
    /// Seed of all random choices of the clients.
    pub seed: u64,
    /// Pause of a client after each operation.
    pub think: Duration,
    /// Whether deleted files may expire during the run.
    pub trash_expires: bool,
    /// Whether writers rest now and then, so that their chunks are coded.
    pub has_rests: bool,
}

/// State shared by the clients of a run.
pub struct Scene {
    /// Network, clock and randomness of the clients.
    pub(crate) environment: Environment,
    /// The masters of the root group.
    pub(crate) masters: Vec<String>,
    /// The shadows of the group that has the workload's files.
    pub(crate) shadows: Vec<String>,
    /// The volume that has the workload's files; `None` for the root group.
    pub(crate) volume: Option<Volume>,
    /// The volumes that last for the whole run.
    pub(crate) homes: Vec<Home>,
    /// For the workload `volumes`, if the cluster has volumes.
    pub(crate) rounds: Option<Arc<Rounds>>,
    /// Mounts and a gateway, if the workload uses them.
    pub(crate) interfaces: Option<Arc<Interfaces>>,
    /// The hosts of the clients, if the workload takes locks.
    pub(crate) holders: Option<Arc<Holders>>,
    pub(crate) recorder: Recorder,
    pub(crate) seed: u64,
    /// Set when the clients must stop.
    pub(crate) stop: Arc<AtomicBool>,
    /// Number of operations that were begun. It decides when workloads move on to new trees.
    pub(crate) begun: AtomicU64,
    /// Whether deleted files may expire during the run.
    pub(crate) trash_expires: bool,
    pub(crate) has_rests: bool,
    /// Limit of operations per client, if any.
    pub(crate) operations: Option<u64>,
    /// A scene for each part of the workload `mixed`. Locked because they are created on first use.
    pub(crate) parts: Mutex<BTreeMap<&'static str, Arc<Self>>>,
}

impl Scene {
    /// The scene for one part of the workload `mixed`. Lines in the history contain the name of their part.
    fn part(&self, name: &'static str) -> Arc<Self> {
        self.part_in(name, None)
    }

    /// The scene for a part whose files are in this volume, or else in the root group.
    fn part_in(&self, name: &'static str, home: Option<&Home>) -> Arc<Self> {
        let make = || {
            Arc::new(Self {
                environment: self.environment.clone(),
                masters: self.masters.clone(),
                shadows: home.map_or(&self.shadows, |home| &home.shadows).clone(),
                volume: home.map(|home| home.volume.clone()),
                homes: self.homes.clone(),
                rounds: self.rounds.clone(),
                interfaces: self.interfaces.clone(),
                holders: self.holders.clone(),
                recorder: self.recorder.part(name),
                // Each part needs its own seed, because session nonces are drawn from it.
                seed: self.seed.wrapping_add(u64::from(crc32fast::hash(name.as_bytes()))),
                stop: self.stop.clone(),
                begun: AtomicU64::new(0),
                trash_expires: self.trash_expires,
                has_rests: self.has_rests,
                operations: self.operations,
                parts: Mutex::default(),
            })
        };
        self.parts.lock().entry(name).or_insert_with(make).clone()
    }

    /// A scene without shadows, limited only by time.
    pub(crate) fn new(masters: Vec<String>, recorder: Recorder, seed: u64) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let begun = AtomicU64::new(0);
        let shadows = Vec::new();
        let parts = Mutex::default();
        let environment = Environment::real();
        Self {
            environment,
            masters,
            shadows,
            volume: None,
            homes: Vec::new(),
            rounds: None,
            interfaces: None,
            holders: None,
            recorder,
            seed,
            stop,
            begun,
            trash_expires: false,
            has_rests: false,
            operations: None,
            parts,
        }
    }

    /// A scene whose clients use `environment` and these masters, and record their history in a new file.
    ///
    /// # Errors
    /// The file can't be created.
    pub fn over(
        environment: Environment,
        masters: Vec<String>,
        history: &Path,
        load: Load,
    ) -> Result<Arc<Self>> {
        let recorder = Recorder::create_with(history, environment.clock.clone(), load.think)?;
        let Load { trash_expires, has_rests, .. } = load;
        Ok(Arc::new(Self {
            environment,
            trash_expires,
            has_rests,
            ..Self::new(masters, recorder, load.seed)
        }))
    }

    /// Like [`Self::over`], with the workload's files in this volume.
    ///
    /// # Errors
    /// The file can't be created.
    pub fn in_volume(
        environment: Environment,
        masters: Vec<String>,
        history: &Path,
        load: Load,
        volume: Volume,
    ) -> Result<Arc<Self>> {
        let recorder = Recorder::create_with(history, environment.clock.clone(), load.think)?;
        let (Load { trash_expires, has_rests, .. }, volume) = (load, Some(volume));
        Ok(Arc::new(Self {
            environment,
            trash_expires,
            has_rests,
            volume,
            ..Self::new(masters, recorder, load.seed)
        }))
    }

    /// Stops the clients. Operations called from now on don't count as load.
    ///
    /// # Errors
    /// The history can't be written.
    pub fn stop(&self) -> Result<()> {
        self.stop.store(true, Ordering::Relaxed);
        self.recorder.nemesis("heal")
    }

    /// Flushes the history in this file and judges it.
    ///
    /// # Errors
    /// The file can't be written or read, or is no history.
    pub fn judge(&self, workload: &Workload, history: &Path) -> Result<Verdict> {
        self.recorder.finish()?;
        (workload.check)(&std::fs::read_to_string(history)?)
    }

    /// Where a file or directory of the workload is: in the workload's volume, if it has one.
    fn path(&self, path: &str) -> String {
        self.volume.as_ref().map_or_else(|| path.to_owned(), |volume| format!("{}{path}", volume.path))
    }

    /// The masters of the group that has the workload's files.
    fn own_masters(&self) -> &[String] {
        self.volume.as_ref().map_or(&self.masters, |volume| &volume.masters)
    }

    pub(crate) fn goes_on(&self) -> bool {
        !self.stop.load(Ordering::Relaxed)
    }

    /// Waits while writers rest.
    async fn rest(&self) {
        let elapsed_ms = || u64::try_from(self.recorder.elapsed().as_millis()).unwrap_or(0);
        let is_rest = || RESTS_MS.iter().any(|rest| rest.contains(&(elapsed_ms() % CYCLE_MS)));
        while self.has_rests && self.goes_on() && is_rest() {
            tokio::time::sleep(AGAIN).await;
        }
    }

    /// Counts an operation; returns how many were begun before it.
    fn tick(&self) -> u64 {
        self.begun.fetch_add(1, Ordering::Relaxed)
    }

    /// How many operations have been begun.
    fn ticks(&self) -> u64 {
        self.begun.load(Ordering::Relaxed)
    }

    /// Whether a client that has done this many operations continues.
    pub(crate) fn goes_on_after(&self, done: u64) -> bool {
        self.goes_on() && self.operations.is_none_or(|operations| done < operations)
    }

    /// The random generator of one client.
    fn dice(&self, client: u64) -> StdRng {
        StdRng::seed_from_u64(self.seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) ^ client)
    }

    async fn connect(&self, timeout: Duration) -> Result<Gfs> {
        self.connect_over(&self.environment, timeout).await
    }

    /// Connects over a given network. A fault that outlasts the timeout only delays the client.
    async fn connect_over(&self, environment: &Environment, timeout: Duration) -> Result<Gfs> {
        let connect = || Gfs::connect(&self.masters).environment(environment).patience(timeout);
        despite_faults(connect).await.context("a client can't connect")
    }
}

/// Repeats a call with which a client gets ready, and which the history doesn't record, while it times out.
async fn despite_faults<T, F>(mut call: impl FnMut() -> F) -> fs::Result<T>
where
    F: IntoFuture<Output = fs::Result<T>>,
{
    let until = Instant::now() + LAST_TIMEOUT;
    loop {
        match call().await {
            Err(error) if error.is_timeout() && Instant::now() < until => {}
            outcome => return outcome,
        }
    }
}

/// Fails if an operation after the faults did not succeed.
fn demand<T>(outcome: &Outcome<T>, what: &str) -> Result<()> {
    match outcome {
        Outcome::Ok { .. } => Ok(()),
        Outcome::Fail { reason, .. } | Outcome::Info { reason } => {
            bail!("{what} failed after the faults: {reason}")
        }
    }
}

/// Reads a whole replica. Repeats failed reads, because a new member may not be validated yet.
async fn read_replica(admin: &Admin, file: &File, index: u64, server: u64) -> fs::Result<Vec<u8>> {
    with_retries(async || {
        let chunks = admin.chunks(file).await?;
        let chunk = chunks.iter().find(|chunk| u64::from(chunk.index.raw()) == index);
        let chunk = chunk.ok_or_else(|| unavailable(format!("chunk {index} is gone")))?;
        read_once(admin, file, chunk, server).await
    })
    .await
}

/// Reads a whole replica once.
async fn read_once(admin: &Admin, file: &File, chunk: &Chunk, server: u64) -> fs::Result<Vec<u8>> {
    const PIECE_BYTES: u32 = 256 << 10;
    let replica = chunk.replicas.iter().find(|replica| replica.id.raw() == server);
    let replica =
        replica.ok_or_else(|| unavailable(format!("server {server} lacks chunk {}", chunk.index)))?;
    let chunk_bytes = file.chunk_bytes().raw() as usize;
    let mut bytes = Vec::new();
    loop {
        let at = u32::try_from(bytes.len()).map_err(Error::internal)?;
        let piece = admin.read_replica(chunk, replica, at, PIECE_BYTES).await?;
        bytes.extend_from_slice(&piece.bytes);
        // Before the end, a replica may report an outdated length.
        if piece.bytes.is_empty() || bytes.len() >= chunk_bytes {
            return Ok(bytes);
        }
    }
}

/// An error that leaves the outcome of a call unknown.
fn unavailable(why: impl std::fmt::Display) -> fs::Error {
    Error::unavailable(why.to_string()).into()
}

/// Waits until every chunk has all its replicas and each replica can be read, and returns the servers of each
/// chunk.
///
/// The reads find hidden damage, which is then repaired. Each chunk has its own timeout: if a killed primary
/// has left mutations undecided, a read of the chunk waits until they are decided.
async fn layout(admin: &Admin, file: &File) -> fs::Result<Vec<Vec<u64>>> {
    let until = Instant::now() + LAYOUT_TIMEOUT;
    let count = with_retries(async || admin.chunks(file).await).await?.len();
    let read_chunk = async |at: usize| {
        let left = until.saturating_duration_since(Instant::now()).min(LAST_TIMEOUT);
        let read_it = async || match admin.chunks(file).await?.get(at) {
            Some(chunk) => read_all_replicas(admin, file, chunk).await,
            None => Err(unavailable(format!("chunk {at} of {count} is gone"))),
        };
        within(left, read_it).await
    };
    for first in (0..count).step_by(LAYOUT_READS) {
        futures::future::try_join_all((first..count.min(first + LAYOUT_READS)).map(&read_chunk)).await?;
    }
    // Reads all chunks once more in one pass, because chunks may have changed or been added in the meantime.
    with_retries(async || {
        let mut layout = Vec::new();
        for chunk in admin.chunks(file).await? {
            layout.push(read_all_replicas(admin, file, &chunk).await?);
        }
        Ok(layout)
    })
    .await
}

/// Reads every replica of a complete chunk; returns their servers.
async fn read_all_replicas(admin: &Admin, file: &File, chunk: &Chunk) -> fs::Result<Vec<u64>> {
    let Chunk { index, goal, replicas, .. } = chunk;
    if replicas.len() < *goal as usize {
        return Err(unavailable(format!("chunk {index} has {} of {goal} replicas", replicas.len())));
    }
    for replica in replicas {
        read_once(admin, file, chunk, replica.id.raw()).await?;
    }
    Ok(replicas.iter().map(|replica| replica.id.raw()).collect())
}

/// Repeats an attempt until it succeeds or times out, because faults have after-effects.
async fn with_retries<T>(attempt: impl AsyncFnMut() -> fs::Result<T>) -> fs::Result<T> {
    within(LAST_TIMEOUT, attempt).await
}

/// Like [`with_retries`], with another timeout.
async fn within<T>(timeout: Duration, mut attempt: impl AsyncFnMut() -> fs::Result<T>) -> fs::Result<T> {
    let until = Instant::now() + timeout;
    loop {
        match attempt().await {
            Err(_) if Instant::now() < until => tokio::time::sleep(AGAIN).await,
            outcome => return outcome,
        }
    }
}
