//! The clients of `gfs-jepsen disk-errors`, and the record of what was acknowledged to them.

use std::collections::VecDeque;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use futures::future::try_join_all;
use gfs_client::fs::{ErrorKind, Gfs};
use gfs_tests::{Cluster, eventually};
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{Rng, RngExt, SeedableRng};

/// Number of files that are stored before the first fault, and never removed.
const LASTING_FILES: usize = 12;
/// Later files are removed when there are more than this, which also makes the servers delete replicas.
const PASSING_FILES_MAX: usize = 24;
/// Maximum sizes of files: in a pack, in one chunk file, in several.
const FILE_BYTES_MAX: [usize; 4] = [2 << 10, 30 << 10, 300 << 10, 2 << 20];
const WRITERS: usize = 2;
const READERS: usize = 2;
/// A client gives up soon, to try another file while the fault lasts.
const PATIENCE: Duration = Duration::from_millis(700);
const PAUSE: Duration = Duration::from_millis(20);

/// A file, and the bytes that were acknowledged.
#[derive(Clone)]
struct Stored {
    path: String,
    content: Bytes,
    /// Whether an append without an answer may have made it longer.
    may_be_longer: bool,
}

pub(super) struct Files {
    lasting: Vec<Stored>,
    passing: Mutex<VecDeque<Stored>>,
    dice: Mutex<StdRng>,
}

impl Stored {
    /// The outer error is a violation. The inner one is a failed read.
    async fn check(&self, client: &Gfs) -> Result<Result<()>> {
        let path = &self.path;
        match client.read(path).await {
            Ok(bytes)
                if bytes == self.content || (self.may_be_longer && bytes.starts_with(&self.content)) =>
            {
                Ok(Ok(()))
            }
            Ok(bytes) => bail!(
                "{path} has wrong bytes: {} were read, {} acknowledged",
                bytes.len(),
                self.content.len()
            ),
            Err(error) if error.kind() == ErrorKind::NotFound => {
                bail!("{path} is said not to exist: {error}")
            }
            Err(error) => Ok(Err(error).with_context(|| path.clone())),
        }
    }
}

impl Files {
    pub(super) async fn store(cluster: &Cluster, seed: u64) -> Result<Self> {
        let dice = Mutex::new(StdRng::seed_from_u64(seed));
        let mut files = Self { lasting: Vec::new(), passing: Mutex::default(), dice };
        let client = cluster.connect().await?;
        for _ in 0..LASTING_FILES {
            let file = files.write_new(&client).await?;
            files.lasting.push(file);
        }
        Ok(files)
    }

    async fn write_new(&self, client: &Gfs) -> Result<Stored> {
        let (path, content) = {
            let mut dice = self.dice.lock();
            let most = FILE_BYTES_MAX[dice.random_range(0..FILE_BYTES_MAX.len())];
            let mut content = vec![0; dice.random_range(1..=most)];
            dice.fill_bytes(&mut content);
            (format!("/{:016x}", dice.next_u64()), Bytes::from(content))
        };
        client.write(&path, content.clone()).await?;
        Ok(Stored { path, content, may_be_longer: false })
    }

    /// Stores a file, extends it, and removes an old one.
    async fn change(&self, client: &Gfs) -> Result<()> {
        let file = self.write_new(client).await?;
        self.passing.lock().push_back(Stored { may_be_longer: true, ..file.clone() });
        let more = file.content.slice(..file.content.len().div_ceil(8));
        client.open(&file.path).await?.write_at(file.content.len() as u64, more.clone()).await?;
        let oldest = {
            let mut passing = self.passing.lock();
            if let Some(known) = passing.iter_mut().find(|known| known.path == file.path) {
                *known = Stored { content: [file.content, more].concat().into(), ..file };
            }
            if passing.len() > PASSING_FILES_MAX { passing.pop_front() } else { None }
        };
        if let Some(oldest) = oldest {
            client.remove(&oldest.path).forever().await?;
        }
        Ok(())
    }

    /// Reads, writes and makes backups. Fails only with a violation.
    pub(super) async fn work_for(&self, cluster: &Cluster, time: Duration) -> Result<()> {
        let run_client = async |number: usize| -> Result<()> {
            let mut connected = None;
            loop {
                tokio::time::sleep(PAUSE).await;
                let Some(client) = &connected else {
                    connected = cluster.connect().patience(PATIENCE).await.ok();
                    continue;
                };
                // Any call may fail during the fault.
                drop(if number < READERS {
                    let at = self.dice.lock().random_range(0..self.lasting.len());
                    self.lasting[at].check(client).await?
                } else if number < READERS + WRITERS {
                    self.change(client).await
                } else {
                    tokio::time::sleep(PATIENCE).await;
                    back_up(client).await
                });
            }
        };
        let clients = try_join_all((0..=READERS + WRITERS).map(run_client));
        tokio::time::timeout(time, clients).await.map_or(Ok(()), |ended| ended.map(drop))
    }

    /// Checks that every acknowledged byte can be read, and that files can be stored again.
    pub(super) async fn check_all(&self, cluster: &Cluster, timeout: Duration) -> Result<()> {
        let client = cluster.connect().await?;
        let passing = self.passing.lock().clone();
        for file in self.lasting.iter().chain(&passing) {
            let read = async || match file.check(&client).await {
                Ok(read) => read.map(Ok),
                Err(violation) => Ok(Err(violation)),
            };
            eventually("an acknowledged file can be read", timeout, read).await??;
        }
        eventually("a file can be stored", timeout, async || self.change(&client).await).await
    }
}

/// Makes the leader flush its state and build a checkpoint.
async fn back_up(client: &Gfs) -> Result<()> {
    let mut backup = client.admin().backup().await?;
    while let Some(part) = backup.next().await? {
        ensure!(!part.is_empty(), "a part of the backup is empty");
    }
    Ok(())
}
