//! Measures how much slower clients read while a new chunkserver takes over its share of the replicas.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use gfs_client::fs::Gfs;
use gfs_tests::{Cluster, Role, Shape, eventually};
use rand::seq::IndexedRandom;
use tokio::task::JoinSet;

use crate::measure::repair::put_files;

/// How many clients read at one time, and how many bytes each of them reads at once.
const READERS: usize = 4;
const READ_BYTES: u64 = 64 << 10;
/// Bytes of each file, which is one chunk.
const FILE_BYTES: usize = 1 << 20;
/// How long reads are counted before the new chunkserver starts.
const USUAL_TIME: Duration = Duration::from_secs(10);
/// How long the masters may take to begin moving replicas, and how long all moves may take.
const NOTICE_TIMEOUT: Duration = Duration::from_secs(60);
const MOVE_TIMEOUT: Duration = Duration::from_secs(1800);

/// The replicas that a new chunkserver has taken over, and how fast clients read meanwhile.
#[derive(Clone, Copy, Debug)]
pub struct Grown {
    chunks: u64,
    took: Duration,
    /// Reads per second before the chunkserver started, and while it took over replicas.
    usual: f64,
    meanwhile: f64,
}

impl Grown {
    /// By how many percent the clients read less while replicas moved.
    pub fn slowdown(&self) -> f64 {
        100.0 * (1.0 - self.meanwhile / self.usual)
    }
}

impl fmt::Display for Grown {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "a new chunkserver took over {} chunks of 1 MiB in {:.0} s; reads per second: {:.0} before, {:.0} meanwhile, {:.0} % \
             fewer",
            self.chunks,
            self.took.as_secs_f64(),
            self.usual,
            self.meanwhile,
            self.slowdown()
        )
    }
}

/// Reads parts of random files until `stop` is set, and counts the reads.
async fn read(client: Gfs, files: usize, count: Arc<AtomicU64>, stop: Arc<AtomicBool>) -> Result<()> {
    let mut opened = Vec::new();
    for index in 0..files {
        opened.push(client.open(format!("/f{index}")).await?);
    }
    while !stop.load(Ordering::Relaxed) {
        let Some(file) = opened.choose(&mut rand::rng()) else { break };
        let part = rand::random_range(0..FILE_BYTES as u64 / READ_BYTES) * READ_BYTES;
        let content = file.read_at(part, READ_BYTES).await?;
        ensure!(content.len() as u64 == READ_BYTES, "{} of {READ_BYTES} bytes were read", content.len());
        count.fetch_add(1, Ordering::Relaxed);
    }
    Ok(())
}

/// Stores this many files on three chunkservers, and adds a fourth chunkserver while clients read. `progress`
/// gets a line for each step.
///
/// # Errors
/// The cluster does not start, a read fails, or the new server does not get its share.
pub async fn grow(files: usize, mut progress: impl FnMut(&str) -> Result<()>) -> Result<Grown> {
    let mut cluster = Cluster::start(Shape { masters: 3, ..Shape::default() }).await?;
    cluster.judge_elsewhere();
    let client = cluster.connect().await?;
    put_files(&client, files, FILE_BYTES).await?;
    progress(&format!("{files} files stored"))?;
    let count = Arc::new(AtomicU64::new(0));
    let stop = Arc::new(AtomicBool::new(false));
    let mut readers = JoinSet::new();
    for _ in 0..READERS {
        readers.spawn(read(cluster.connect().await?, files, count.clone(), stop.clone()));
    }
    eventually("the clients read", NOTICE_TIMEOUT, async || {
        ensure!(count.load(Ordering::Relaxed) > 0, "no read has ended");
        Ok(())
    })
    .await?;
    let per_second = |(before, since): (u64, Instant)| {
        (count.load(Ordering::Relaxed) - before) as f64 / since.elapsed().as_secs_f64()
    };
    let now = || (count.load(Ordering::Relaxed), Instant::now());

    let begun = now();
    tokio::time::sleep(USUAL_TIME).await;
    let usual = per_second(begun);
    let name = cluster.join(Role::Chunkserver)?;
    let address = cluster.address_of(&name).unwrap_or_default();
    let wait = async |what: &str, timeout, is_uneven: bool| {
        eventually(what, timeout, async || {
            let uneven = client.admin().cluster_details().await?.uneven;
            ensure!(uneven.is_some() == is_uneven, "data that still has to move: {uneven:?}");
            Ok(())
        })
        .await
    };
    wait("replicas begin to move", NOTICE_TIMEOUT, true).await?;
    let begun = now();
    progress(&format!("replicas begin to move; {usual:.0} reads per second before"))?;
    wait("the chunkservers are equally full", MOVE_TIMEOUT, false).await?;
    let took = begun.1.elapsed();
    let meanwhile = per_second(begun);
    stop.store(true, Ordering::Relaxed);
    while let Some(reader) = readers.join_next().await {
        reader??;
    }
    let servers = cluster.status().await?.servers;
    let chunks = servers.iter().find(|server| server.address == address).map_or(0, |server| server.chunks);
    Ok(Grown { chunks, took, usual, meanwhile })
}
