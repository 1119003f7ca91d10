//! The load that each run with an erasure code adds: files that are written so seldom that they keep changing their form.
//!
//! It needs no history. Each write inverts a byte that no other write touches, so a late effect changes nothing else.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use gfs_client::fs::{self, ErrorKind, File, Gfs};
use gfs_proto::coding::Code;
use gfs_tests::{TIMEOUT, eventually, set_code, wait_until_coded};
use rand::rngs::StdRng;
use rand::{Rng, RngExt, SeedableRng};
use tokio::time::sleep;

const FILES_PER_DIRECTORY: usize = 4;
/// One chunk, long enough for shards to save space. With smaller chunks, a file ends with a full one.
const FILE_BYTES: Range<usize> = 600_000..1 << 20;
/// A prime above the length of each file: its multiples reach every offset once.
const STRIDE: usize = 1_299_709;
/// Some writes come before the chunk is coded again, some meanwhile, and most afterwards.
const READS_PER_WRITE: Range<u32> = 2..8;
const PAUSE_MS: Range<u64> = 500..1500;
/// By default, the shards of a lost server are replaced only after a run has ended.
const LOST_AFTER: Duration = Duration::from_secs(9);

/// Coded files, and what was acknowledged of them.
pub struct ColdFiles {
    writer: Gfs,
    files: Vec<ColdFile>,
}

struct ColdFile {
    path: String,
    /// Of a client that never writes, and so keeps outdated locations.
    reader: File,
    content: Vec<u8>,
    /// The offsets of writes without an answer.
    unsure: BTreeSet<usize>,
    /// The snapshots that a failed call may have left.
    snapshots: BTreeSet<String>,
    writes: usize,
    reads_until_write: u32,
    dice: StdRng,
}

impl ColdFiles {
    /// Gives these directories the code, stores files in each, and waits until they are coded.
    ///
    /// # Errors
    /// A call fails, or a file is not coded in time.
    pub async fn store(
        [writer, reader]: [Gfs; 2],
        directories: &[String],
        code: Code,
        seed: u64,
    ) -> Result<Self> {
        let mut dice = StdRng::seed_from_u64(seed);
        let mut files = Vec::new();
        let shorten_wait = async || Ok(writer.admin().set_lost_after(LOST_AFTER).await?);
        eventually("the time until a server is lost is set", TIMEOUT, shorten_wait).await?;
        for directory in directories {
            eventually("the code is set", TIMEOUT, async || set_code(&writer, directory, code).await).await?;
            for number in 0..FILES_PER_DIRECTORY {
                let path = format!("{}/cold-{number}", directory.trim_end_matches('/'));
                let (length, chunk_bytes) =
                    (dice.random_range(FILE_BYTES), writer.chunk_bytes().raw() as usize);
                let mut content =
                    vec![0; if length < chunk_bytes { length } else { length - length % chunk_bytes }];
                dice.fill_bytes(&mut content);
                writer.write(&path, &content).await?;
                files.push(ColdFile {
                    reader: reader.open(&path).await?,
                    path,
                    content,
                    unsure: BTreeSet::new(),
                    snapshots: BTreeSet::new(),
                    writes: 0,
                    reads_until_write: dice.random_range(0..READS_PER_WRITE.end),
                    dice: StdRng::from_rng(&mut dice),
                });
            }
        }
        try_join_all(files.iter().map(|file| wait_until_coded(&writer, &file.path))).await?;
        Ok(Self { writer, files })
    }

    /// Reads and writes the files for as long as `other` runs, and returns its output.
    ///
    /// # Errors
    /// A read has broken a promise. Calls may fail.
    pub async fn work_during<T>(&mut self, other: impl Future<Output = T>) -> Result<T> {
        let working = try_join_all(self.files.iter_mut().map(|file| file.work(&self.writer)));
        let mut other = Box::pin(other);
        tokio::select! {
            biased;
            output = &mut other => Ok(output),
            worked = working => {
                // The other future may have faults to end.
                let output = other.await;
                worked.map(|_| output)
            }
        }
    }

    /// After the faults: each file must get all its shards, have its content, and take a write.
    ///
    /// # Errors
    /// One of them doesn't.
    pub async fn check(&mut self) -> Result<()> {
        // After two restarts of all masters, stale pieces count as orphans, and stay until an operator decides.
        let release = async || Ok(self.writer.admin().release_orphans().await?);
        eventually("the orphans are released", TIMEOUT, release).await?;
        try_join_all(self.files.iter_mut().map(|file| file.check(&self.writer))).await.map(drop)
    }
}

impl ColdFile {
    /// Ends only with a violation.
    async fn work(&mut self, writer: &Gfs) -> Result<()> {
        loop {
            sleep(Duration::from_millis(self.dice.random_range(PAUSE_MS))).await;
            if self.reads_until_write == 0 {
                self.reads_until_write = self.dice.random_range(READS_PER_WRITE);
                if self.dice.random_ratio(1, 4) {
                    self.write_after_snapshot(writer).await.ok();
                } else {
                    self.write(writer).await.ok();
                }
            }
            self.reads_until_write -= 1;
            match self.reader.read_at(0, self.content.len() as u64).await {
                Ok(bytes) => self.compare(&bytes)?,
                Err(error) => ensure!(error.kind() != ErrorKind::NotFound || error.is_timeout(), "{error}"),
            }
        }
    }

    async fn write(&mut self, writer: &Gfs) -> fs::Result<()> {
        self.writes += 1;
        let offset = self.writes * STRIDE % self.content.len();
        self.unsure.insert(offset);
        self.content[offset] = !self.content[offset];
        writer.open(&self.path).await?.write_at(offset as u64, vec![self.content[offset]]).await?;
        self.unsure.remove(&offset);
        Ok(())
    }

    /// Makes the servers decode the chunk into a copy.
    async fn write_after_snapshot(&mut self, writer: &Gfs) -> fs::Result<()> {
        let snapshot = format!("{}-{}", self.path, self.writes);
        self.snapshots.insert(snapshot.clone());
        writer.copy(&self.path, &snapshot).await?;
        self.write(writer).await?;
        writer.remove(&snapshot).forever().await?;
        self.snapshots.remove(&snapshot);
        Ok(())
    }

    fn compare(&self, found: &[u8]) -> Result<()> {
        let Self { path, content, unsure, .. } = self;
        if found == content.as_slice() {
            return Ok(());
        }
        ensure!(
            found.len() == content.len(),
            "{path} has {} bytes instead of {}",
            found.len(),
            content.len()
        );
        let is_right =
            |at: usize| found[at] == content[at] || (found[at] == !content[at] && unsure.contains(&at));
        let wrong = (0..found.len()).find(|at| !is_right(*at));
        ensure!(
            wrong.is_none(),
            "{path} has a stale or wrong byte at {wrong:?}, after {} writes",
            self.writes
        );
        Ok(())
    }

    async fn check(&mut self, writer: &Gfs) -> Result<()> {
        // A chunk that shares its bytes with a snapshot is not coded.
        for snapshot in &self.snapshots {
            let remove = async || match writer.remove(snapshot).forever().await {
                Err(error) if error.kind() != ErrorKind::NotFound || error.is_timeout() => Err(error.into()),
                Ok(()) | Err(_) => Ok(()),
            };
            eventually("a snapshot is removed", TIMEOUT, remove).await?;
        }
        wait_until_coded(writer, &self.path).await?;
        self.compare(&self.reader.read().await?)?;
        // The writer's session may have expired during the faults.
        let written =
            eventually("a coded file takes a write", TIMEOUT, async || Ok(self.write(writer).await?)).await;
        written.with_context(|| self.path.clone())?;
        self.compare(&self.reader.read().await?)
    }
}
