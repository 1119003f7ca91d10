//! Measures how long users wait when a server is lost (promise P10), and how long chunks lack replicas.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use gfs_client::Chunk;
use gfs_client::fs::{File, Gfs};
use gfs_proto::pb::ClusterStatusReply;
use gfs_proto::size::CHUNK_BYTES_DEFAULT;
use gfs_tests::{Cluster, Shape};
use tokio::task::JoinSet;

use crate::hosts::Site;
use crate::measure::units::parse_time;
use crate::runs::runner::wait_until_whole;

/// Number of chunkservers in the cluster, and number of replicas of a chunk.
const CHUNKSERVERS: usize = 4;
const GOAL: u64 = 3;
/// The default chunk size.
const CHUNK_BYTES: u64 = CHUNK_BYTES_DEFAULT as u64;
/// Bytes per write when chunks are filled.
const PIECE_BYTES: usize = 8 << 20;
/// Room left in a large chunk for concurrent appends.
const APPENDED_BYTES: u64 = 16 << 20;
/// Number of other clients that append to a large chunk, and their pause after an error.
const OTHERS: usize = 4;
const PAUSE: Duration = Duration::from_millis(50);
/// How long a vanished machine stays away after the measurement. One that is back sooner counts as a slow one. It is
/// then back for as long before the next loss: until then its peers may still wait on their old connections.
const VANISHED_FOR: Duration = Duration::from_secs(2);
/// In the first seconds of its term, a leader waits for the fence of a lost chunkserver in any case.
const YOUNG_LEADER: Duration = Duration::from_millis(3500);
/// Pause of the client that reads and writes while the leader is lost.
const DATA_PAUSE: Duration = Duration::from_millis(5);
/// How long the masters may take to notice a missing server.
const NOTICE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long repair may take.
const REPAIR_TIMEOUT: Duration = Duration::from_secs(1200);

/// The server that is taken away.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Subject {
    /// The leading master; measures until a client's next namespace operation succeeds.
    Leader,
    /// The primary of a chunk; measures until a client's next append to the chunk succeeds.
    Primary {
        /// Bytes in the chunk. If not 0, the chunk has the default size and other clients append to it, so
        /// that its replicas differ in length when the primary is lost.
        holds: u64,
    },
    /// A chunkserver with about this many bytes of chunks; measures until other servers hold all of them.
    Chunkserver {
        /// Bytes of chunks on the chunkserver. At least one chunk is written, even if this is 0.
        holds: u64,
    },
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Leader => f.write_str("leader"),
            Self::Primary { holds: 0 } => f.write_str("primary"),
            Self::Primary { holds } => write!(f, "primary of a chunk of {} MiB in use", holds >> 20),
            Self::Chunkserver { holds } => write!(f, "chunkserver with about {} MiB", holds >> 20),
        }
    }
}

/// How the server is lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loss {
    /// SIGKILL.
    Kill,
    /// SIGSTOP: the server's connections stay open without answers.
    Pause,
    /// Cut off the network: packets are dropped silently.
    Cut,
    /// Cut off the network, and killed before it comes back.
    Vanish,
}

/// How long users may wait.
#[derive(Clone, Copy, Debug, Default, clap::Args)]
pub struct WaitLimits {
    /// Fail if one wait is longer than this.
    #[arg(long, value_parser = parse_time)]
    within: Option<Duration>,
    /// Fail if more than one wait in a hundred is longer than this.
    #[arg(long, value_parser = parse_time)]
    p99: Option<Duration>,
    /// Fail if a read, or a write under a lease, takes longer than this in more than one of a hundred losses of the
    /// leader.
    #[arg(long, value_parser = parse_time)]
    data_p99: Option<Duration>,
}

/// What users notice of one loss.
struct Round {
    wait: Duration,
    /// The longest read or write while the leader was lost; `None` for other servers.
    data_wait: Option<Duration>,
}

/// The measured waits.
#[derive(Clone, Debug)]
pub struct Measured {
    subject: Subject,
    loss: Loss,
    /// The wait of each round, in ascending order.
    waits: Vec<Duration>,
    /// The same for reads and writes while the leader was lost.
    data_waits: Vec<Duration>,
}

impl Measured {
    fn add(&mut self, round: &Round) {
        self.waits.push(round.wait);
        self.waits.sort_unstable();
        self.data_waits.extend(round.data_wait);
        self.data_waits.sort_unstable();
    }

    /// A line for each limit that is exceeded.
    pub fn excesses(&self, limits: WaitLimits) -> Vec<String> {
        let excess = |what: &str, waits: &[Duration], percent, limit: Option<Duration>| {
            let (limit_ms, wait_ms) = (limit?.as_millis(), percentile_ms(waits, percent));
            if waits.is_empty() {
                return Some(format!("{what} is not measured for this server"));
            }
            (wait_ms > limit_ms).then(|| format!("{what} is {wait_ms} ms, the limit is {limit_ms} ms"))
        };
        let excesses = [
            excess("the longest wait", &self.waits, 100, limits.within),
            excess("p99 of the waits", &self.waits, 99, limits.p99),
            excess("p99 of reads and writes", &self.data_waits, 99, limits.data_p99),
        ];
        excesses.into_iter().flatten().collect()
    }
}

impl fmt::Display for Measured {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let at = |percent| percentile_ms(&self.waits, percent);
        let subject = self.subject;
        let rounds = self.waits.len();
        write!(
            f,
            "{subject} lost {rounds} times by {:?}: p50 {} ms, p90 {} ms, p99 {} ms, longest {} ms",
            self.loss,
            at(50),
            at(90),
            at(99),
            at(100)
        )?;
        if self.data_waits.is_empty() {
            return Ok(());
        }
        let at = |percent| percentile_ms(&self.data_waits, percent);
        write!(f, "; longest read or write meanwhile: p50 {} ms, p99 {} ms", at(50), at(99))
    }
}

/// A percentile of ascending times, in milliseconds; 0 if there are none.
fn percentile_ms(times: &[Duration], percent: usize) -> u128 {
    let index = (times.len() * percent).div_ceil(100).saturating_sub(1);
    times.get(index).map_or(0, Duration::as_millis)
}

/// Median and maximum of some times, in milliseconds; 0 if there are none.
pub(crate) fn middle_and_longest(times: &[Duration]) -> (u128, u128) {
    let mut times = times.to_vec();
    times.sort_unstable();
    (percentile_ms(&times, 50), percentile_ms(&times, 100))
}

/// In each round, takes a server away and measures how long a client waits or chunks lack replicas. `progress`
/// gets a line for each round, and a summary if an error ends the test.
///
/// # Errors
/// The cluster does not start, or an operation fails. A cut also fails if servers have no hosts of their own.
/// A primary's chunk must leave room for concurrent appends.
pub async fn measure(
    subject: Subject,
    loss: Loss,
    rounds: u32,
    site: &Site,
    mut progress: impl FnMut(&str) -> Result<()>,
) -> Result<Measured> {
    if let Subject::Primary { holds } = subject {
        let most = CHUNK_BYTES - APPENDED_BYTES;
        ensure!(
            holds <= most,
            "the chunk can be filled with at most {} MiB, not {}: concurrent appends need the rest",
            most >> 20,
            holds >> 20
        );
    }
    let mut shape = Shape { masters: 3, chunkservers: CHUNKSERVERS, ..Shape::default() };
    if !matches!(subject, Subject::Leader | Subject::Primary { holds: 0 }) {
        shape.chunk_bytes = CHUNK_BYTES;
    }
    let mut cluster = Cluster::start_on(shape, site.hosts()).await?;
    // The loss makes servers log errors, which don't matter here.
    cluster.judge_elsewhere();
    // The client runs on the clients' host, because faults don't affect the control host.
    let connect = cluster.connect();
    let user = site.clients().spawn(async move {
        let client = connect.await?;
        let file = client.create("/measured").await?;
        anyhow::Ok(User { client, file: Arc::new(file) })
    });
    let mut user = user.await??;
    let mut others = JoinSet::new();
    match subject {
        Subject::Chunkserver { holds } => {
            let chunks = (holds * CHUNKSERVERS as u64).div_ceil(GOAL * CHUNK_BYTES).max(1);
            user.fill(chunks * CHUNK_BYTES, site).await?;
        }
        Subject::Primary { holds } if holds > 0 => {
            user.fill(holds, site).await?;
            for _ in 0..OTHERS {
                user.keep_appending(&mut others, site);
            }
        }
        Subject::Leader | Subject::Primary { .. } => {}
    }
    tokio::time::sleep(YOUNG_LEADER).await;
    let mut measured = Measured { subject, loss, waits: Vec::new(), data_waits: Vec::new() };
    for round in 0..rounds {
        match one_round(&mut cluster, subject, loss, round, &mut user, site).await {
            Ok(noticed) => {
                let data = noticed
                    .data_wait
                    .map(|wait| format!("; longest read or write: {} ms", wait.as_millis()))
                    .unwrap_or_default();
                progress(&format!("round {round}: {} ms{data}", noticed.wait.as_millis()))?;
                measured.add(&noticed);
            }
            Err(error) => {
                progress(&format!("measured before the error: {measured}"))?;
                return Err(error.context(format!("round {round}")));
            }
        }
    }
    others.shutdown().await;
    wait_until_whole(&mut cluster).await?;
    let ends = cluster.take_ends()?;
    ensure!(ends.is_empty(), "servers ended by themselves: {ends:?}");
    Ok(measured)
}

/// Takes a server away, measures the wait, and restores the cluster.
async fn one_round(
    cluster: &mut Cluster,
    subject: Subject,
    loss: Loss,
    round: u32,
    user: &mut User,
    site: &Site,
) -> Result<Round> {
    if subject == (Subject::Primary { holds: 0 }) {
        // Uses a new file, because the chunk of the last round may still lack a replica.
        user.begin_file(round, site).await?;
    }
    user.append(site).await?;
    let victim = match subject {
        Subject::Leader => cluster.leader().await?,
        Subject::Primary { .. } => {
            let chunks = user.chunks(site).await?;
            let chunk = chunks.last().context("the file has no chunk")?;
            let primary = chunk.replicas.iter().find(|replica| Some(replica.id) == chunk.primary);
            cluster
                .name_at(&primary.context("the chunk has no primary")?.address)
                .context("the cluster has no server with the primary's address")?
        }
        Subject::Chunkserver { .. } => fullest(cluster, &user.chunks(site).await?)?,
    };
    let is_over = Arc::new(AtomicBool::new(false));
    let mut data = JoinSet::new();
    if subject == Subject::Leader {
        // One file is used in all rounds, for longer than a lease lasts. The chunk of the other is begun just before the loss.
        let mut newcomer = User { client: user.client.clone(), file: user.file.clone() };
        newcomer.begin_file(round, site).await?;
        newcomer.append(site).await?;
        for file in [user.file.clone(), newcomer.file] {
            data.spawn_on(longest_read_or_write(file, is_over.clone()), &site.clients());
        }
    }
    // The time that the kernel takes to end a killed process counts, too.
    let lost = Instant::now();
    take_away(cluster, &victim, loss, site)?;
    match subject {
        Subject::Leader => user.mkdir(round, site).await?,
        Subject::Primary { .. } => user.append(site).await?,
        Subject::Chunkserver { .. } => wait_until_replaced(cluster).await?,
    }
    let wait = lost.elapsed();
    is_over.store(true, Ordering::Relaxed);
    let mut data_wait: Option<Duration> = None;
    while let Some(longest) = data.join_next().await {
        data_wait = data_wait.max(Some(longest??));
    }
    if loss == Loss::Vanish {
        cluster.kill(&victim)?;
        tokio::time::sleep(VANISHED_FOR).await;
    }
    bring_back(cluster, &victim, loss, site)?;
    match subject {
        Subject::Leader | Subject::Primary { holds: 0 } => cluster.wait_until_up().await?,
        // The next round uses the same chunks, so their replicas must be restored first.
        Subject::Primary { .. } | Subject::Chunkserver { .. } => wait_until_whole(cluster).await?,
    }
    if loss == Loss::Vanish {
        tokio::time::sleep(VANISHED_FOR).await;
    }
    Ok(Round { wait, data_wait })
}

/// Reads and appends until it is told to stop. Returns the time of the longest call.
async fn longest_read_or_write(file: Arc<File>, is_over: Arc<AtomicBool>) -> Result<Duration> {
    let mut longest = Duration::ZERO;
    loop {
        let began = Instant::now();
        let offset = file.append_padded("a").await.context("a write failed while the leader was lost")?;
        let written = Instant::now();
        let read = file.read_at(offset, 1).await.context("a read failed while the leader was lost")?;
        ensure!(read == "a", "read {read:?} while the leader was lost");
        longest = longest.max(written - began).max(written.elapsed());
        if is_over.load(Ordering::Relaxed) {
            return Ok(longest);
        }
        tokio::time::sleep(DATA_PAUSE).await;
    }
}

/// The client whose wait is measured. All its calls run on the clients' host, because a connection starts on
/// the host of its thread.
struct User {
    client: Gfs,
    file: Arc<File>,
}

impl User {
    async fn append(&self, site: &Site) -> Result<()> {
        let file = self.file.clone();
        site.clients().spawn(async move { file.append_padded("a record").await }).await??;
        Ok(())
    }

    /// Switches to a new file.
    async fn begin_file(&mut self, round: u32, site: &Site) -> Result<()> {
        let client = self.client.clone();
        let create = async move { client.create(format!("/measured-{round}")).await };
        self.file = Arc::new(site.clients().spawn(create).await??);
        Ok(())
    }

    /// Starts another client that appends until it is aborted.
    fn keep_appending(&self, others: &mut JoinSet<()>, site: &Site) {
        let file = self.file.clone();
        let appending = async move {
            loop {
                // Errors are expected while a server is away.
                if file.append_padded("another record").await.is_err() {
                    tokio::time::sleep(PAUSE).await;
                }
            }
        };
        others.spawn_on(appending, &site.clients());
    }

    /// Writes this many bytes from the start of the file, rounded down to a multiple of `PIECE_BYTES`.
    async fn fill(&self, bytes: u64, site: &Site) -> Result<()> {
        let file = self.file.clone();
        let pieces = bytes / PIECE_BYTES as u64;
        let write = async move {
            let piece = Bytes::from(vec![0xA5; PIECE_BYTES]);
            for number in 0..pieces {
                file.write_at(number * PIECE_BYTES as u64, piece.clone()).await?;
            }
            anyhow::Ok(())
        };
        site.clients().spawn(write).await?
    }

    async fn chunks(&self, site: &Site) -> Result<Vec<Chunk>> {
        let (admin, file) = (self.client.admin(), self.file.clone());
        Ok(site.clients().spawn(async move { admin.chunks(&file).await }).await??)
    }

    async fn mkdir(&self, round: u32, site: &Site) -> Result<()> {
        let client = self.client.clone();
        site.clients().spawn(async move { client.create_dir(format!("/{round}")).await }).await??;
        Ok(())
    }
}

/// The chunkserver with the most replicas of these chunks.
fn fullest(cluster: &Cluster, chunks: &[Chunk]) -> Result<String> {
    let mut held: BTreeMap<&str, usize> = BTreeMap::new();
    for replica in chunks.iter().flat_map(|chunk| &chunk.replicas) {
        *held.entry(&replica.address).or_default() += 1;
    }
    let (address, _) =
        held.into_iter().max_by_key(|(_, count)| *count).context("the chunks have no replicas")?;
    cluster.name_at(address).with_context(|| format!("the cluster has no server at {address}"))
}

/// Waits until the masters notice missing replicas, and then until all are restored.
async fn wait_until_replaced(cluster: &Cluster) -> Result<()> {
    let missed = |status: &ClusterStatusReply| status.counted && status.chunks_below_goal > 0;
    cluster.wait_for_status("replicas are missing", NOTICE_TIMEOUT, missed).await?;
    let replaced = |status: &ClusterStatusReply| status.counted && status.chunks_below_goal == 0;
    cluster.wait_for_status("all replicas are restored", REPAIR_TIMEOUT, replaced).await?;
    Ok(())
}

fn take_away(cluster: &mut Cluster, victim: &str, loss: Loss, site: &Site) -> Result<()> {
    match loss {
        Loss::Kill => cluster.kill(victim),
        Loss::Pause => cluster.pause(victim),
        Loss::Cut | Loss::Vanish => site
            .network()
            .context("a cut needs servers on hosts of their own (--hosts namespaces)")?
            .isolate(victim),
    }
}

fn bring_back(cluster: &mut Cluster, victim: &str, loss: Loss, site: &Site) -> Result<()> {
    match loss {
        Loss::Kill => cluster.restart(victim),
        Loss::Pause => cluster.resume(victim),
        Loss::Vanish => {
            bring_back(cluster, victim, Loss::Cut, site)?;
            cluster.restart(victim)
        }
        Loss::Cut => {
            site.network().context("a cut needs servers on hosts of their own (--hosts namespaces)")?.clear();
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_taken_from_sorted_waits() {
        let mut measured = Measured {
            subject: Subject::Leader,
            loss: Loss::Kill,
            waits: Vec::new(),
            data_waits: Vec::new(),
        };
        for wait_ms in [30, 10, 20, 10] {
            measured.add(&Round { wait: Duration::from_millis(wait_ms), data_wait: None });
        }
        let text = measured.to_string();
        assert!(
            text.contains("lost 4 times by Kill: p50 10 ms, p90 30 ms, p99 30 ms, longest 30 ms"),
            "{text}"
        );
    }

    #[test]
    fn each_limit_fails_a_measurement_alone() {
        let ms = Duration::from_millis;
        let limits = WaitLimits { within: Some(ms(500)), p99: Some(ms(300)), data_p99: Some(ms(100)) };
        // Some of a hundred rounds are slow.
        for (slow, wait, data_wait, excesses) in
            [(1, 500, 900, 0), (1, 501, 1, 1), (2, 301, 1, 1), (2, 300, 101, 1), (2, 501, 101, 3)]
        {
            let mut measured =
                Measured { subject: Subject::Leader, loss: Loss::Kill, waits: vec![], data_waits: vec![] };
            for round in 0..100 {
                let (wait, data_wait) = if round < slow { (wait, data_wait) } else { (1, 1) };
                measured.add(&Round { wait: ms(wait), data_wait: Some(ms(data_wait)) });
            }
            assert_eq!(measured.excesses(limits).len(), excesses, "{measured}");
        }
    }
}
