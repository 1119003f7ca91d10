//! Damages the shards of coded files. While each block has k good shards, clients must read the right bytes, and every
//! shard must get its former bytes back. With one fewer, reads of the block must fail, and nothing may be deleted.

use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use gfs_client::fs::Gfs;
use gfs_proto::coding::{Code, ShardHandle};
use gfs_proto::id::{ChunkHandle, ChunkIndex};
use gfs_proto::size::BLOCK_BYTES;
use gfs_tests::{Cluster, Role, Shape, eventually, set_code, wait_until_coded};
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{Rng, RngExt, SeedableRng};

use super::bit_rot::{REPAIR_TIMEOUT, RotReport, RotSpread};
use crate::nemesis::{Corruption, chunk_file};

const FILES_MAX: u64 = 32;
const BLOCK: u64 = BLOCK_BYTES as u64;
/// Long enough for several attempts at repair, and several sweeps.
const WATCH_TIME: Duration = Duration::from_secs(5);

/// A file of one chunk.
struct CodedFile {
    path: String,
    content: Vec<u8>,
    shards: Vec<Shard>,
}

struct Shard {
    handle: ShardHandle,
    /// Its file before any damage.
    bytes: Vec<u8>,
}

struct Scene {
    fs: Gfs,
    cluster: Cluster,
    code: Code,
    spread: RotSpread,
    dice: StdRng,
    report: RotReport,
}

/// Runs rounds until this many shards were damaged; `progress` gets a line for each round.
///
/// # Errors
/// The test itself fails, which says nothing about the product.
pub async fn rot_shards(
    corruptions: u64,
    spread: RotSpread,
    code: Code,
    seed: u64,
    mut progress: impl FnMut(&str) -> Result<()>,
) -> Result<RotReport> {
    let shape =
        Shape { masters: 3, chunkservers: code.shards().into(), log: Some("info"), ..Shape::default() };
    let mut cluster = Cluster::start(shape).await?;
    // Servers rightly log errors here.
    cluster.judge_elsewhere();
    let (fs, dice) = (cluster.connect().await?, StdRng::seed_from_u64(seed));
    let mut scene = Scene { fs, cluster, code, spread, dice, report: RotReport::default() };
    let outcome = scene.run(corruptions, &mut progress).await;
    let Scene { mut cluster, mut report, .. } = scene;
    report.findings.extend(outcome.err().map(|error| format!("{error:#}")));
    report.findings.extend(cluster.logged("panicked at"));
    report.findings.extend(cluster.take_ends()?.into_iter().map(|end| end.what));
    if !report.findings.is_empty() {
        report.kept = Some(cluster.keep());
    }
    Ok(report)
}

impl Scene {
    async fn run(&mut self, corruptions: u64, progress: &mut impl FnMut(&str) -> Result<()>) -> Result<()> {
        let mut files = self.store(corruptions.div_ceil(self.code.shards().into()).min(FILES_MAX)).await?;
        while self.report.put < corruptions {
            let started = Instant::now();
            files.iter().try_for_each(|file| self.damage(file))?;
            ensure!(self.report.put > self.report.found, "no shard could be damaged");
            for file in &files {
                self.read(file).await?;
            }
            self.wait_until_repaired(&files).await?;
            self.report.found = self.report.put;
            self.report.repairs.push(started.elapsed());
            self.report.rounds += 1;
            progress(&format!("round {}: {}", self.report.rounds, self.report))?;
        }
        self.damage_too_many(&files[0]).await.context("with one block damaged in m + 1 shards")?;
        self.wait_until_repaired(&files).await?;
        for file in &mut files {
            self.damage(file)?;
            file.content[0] ^= 1;
            let opened = self.fs.open(&file.path).await?;
            opened.write_at(0, vec![file.content[0]]).await.context("damaged shards are not turned back")?;
            self.read(file).await?;
        }
        gfs_tests::check_no_alarm(&self.cluster).await
    }

    async fn store(&mut self, count: u64) -> Result<Vec<CodedFile>> {
        set_code(&self.fs, "/", self.code).await?;
        let chunk_bytes = self.fs.chunk_bytes().raw() as usize;
        let mut files = Vec::new();
        for number in 0..count {
            let mut content = vec![0; chunk_bytes - self.dice.random_range(0..BLOCK_BYTES as usize)];
            self.dice.fill_bytes(&mut content);
            let path = format!("/rot-{number}");
            self.fs.write(&path, &content).await?;
            files.push(CodedFile { path, content, shards: Vec::new() });
        }
        for file in &mut files {
            let chunk = ChunkHandle::from_raw(wait_until_coded(&self.fs, &file.path).await?[0].handle);
            for handle in self.code.indexes().map(|index| ShardHandle::new(chunk, index)) {
                file.shards.push(Shard { handle, bytes: std::fs::read(self.locate(handle)?.1)? });
            }
        }
        Ok(files)
    }

    /// The server and the file of a shard.
    fn locate(&self, shard: ShardHandle) -> Result<(String, PathBuf)> {
        let mut servers = self.cluster.names(Role::Chunkserver).into_iter();
        let found = servers
            .find_map(|name| chunk_file(&self.cluster, &name, shard.stored()).ok()?.map(|path| (name, path)));
        found.with_context(|| format!("no server has {shard:?}"))
    }

    /// Damages one block, perhaps the header, in m shards. With [`RotSpread::AllReplicas`], the next m shards lose another
    /// block, and so on.
    fn damage(&mut self, file: &CodedFile) -> Result<()> {
        let mut shards: Vec<&Shard> = file.shards.iter().collect();
        let mut blocks: Vec<u64> = (0..shards[0].bytes.len() as u64 / BLOCK).collect();
        shards.shuffle(&mut self.dice);
        blocks.shuffle(&mut self.dice);
        if self.spread == RotSpread::SomeReplicas {
            blocks.truncate(1);
        }
        for (shards, block) in shards.chunks(self.code.parity().into()).zip(blocks) {
            for shard in shards {
                let (server, path) = self.locate(shard.handle)?;
                let within = Some(block * BLOCK..(block + 1) * BLOCK);
                let corruption = Corruption::inflict(&self.cluster, &server, path, within, &mut self.dice)?;
                self.report.put += u64::from(corruption.is_some());
            }
        }
        Ok(())
    }

    async fn read(&mut self, file: &CodedFile) -> Result<()> {
        let bytes = self.cluster.connect().await?.read(&file.path).await?;
        ensure!(bytes == file.content, "a client read wrong bytes of {}", file.path);
        self.report.bytes += bytes.len() as u64;
        Ok(())
    }

    /// Lets the servers verify their shards, until each has its former bytes.
    async fn wait_until_repaired(&self, files: &[CodedFile]) -> Result<()> {
        eventually("every shard is repaired", REPAIR_TIMEOUT, async || {
            let mut damaged = Vec::new();
            for file in files {
                let opened = self.fs.open(&file.path).await?;
                let compared = self.fs.admin().compare_replicas(&opened, ChunkIndex::default()).await?;
                damaged.extend((!compared.is_complete() || compared.is_corrupt()).then_some(&file.path));
            }
            ensure!(damaged.is_empty(), "{damaged:?} have damaged shards");
            for Shard { handle, bytes } in files.iter().flat_map(|file| &file.shards) {
                ensure!(std::fs::read(self.locate(*handle)?.1)? == *bytes, "unnoticed damage of {handle:?}");
            }
            Ok(())
        })
        .await?;
        for file in files {
            wait_until_coded(&self.fs, &file.path).await?;
        }
        Ok(())
    }

    /// Makes the file's first block undecodable for a while.
    async fn damage_too_many(&mut self, file: &CodedFile) -> Result<()> {
        let hit = &file.shards[..=usize::from(self.code.parity())];
        let set_first_byte = |shard: &Shard, mask: u8| -> Result<()> {
            let opened = std::fs::OpenOptions::new().write(true).open(self.locate(shard.handle)?.1)?;
            Ok(opened.write_all_at(&[shard.bytes[BLOCK_BYTES as usize] ^ mask], BLOCK)?)
        };
        hit.iter().try_for_each(|shard| set_first_byte(shard, 1))?;
        let opened = self.cluster.connect().patience(WATCH_TIME).await?.open(&file.path).await?;
        let (read, ()) = tokio::join!(opened.read_at(0, BLOCK), tokio::time::sleep(WATCH_TIME));
        ensure!(read.is_err(), "a client read a block that can't be decoded");
        let next = self.fs.open(&file.path).await?.read_at(BLOCK, BLOCK).await.context("the next block")?;
        ensure!(
            next == file.content[BLOCK_BYTES as usize..][..BLOCK_BYTES as usize],
            "the next block is wrong"
        );
        file.shards.iter().try_for_each(|shard| self.locate(shard.handle).map(drop))?;
        set_first_byte(&hit[0], 0)
    }
}
