//! Erasure coding, and the set-up that its tests share.

mod changes;
mod paused;
mod policy;
mod reads;
mod repair;
mod restores;
mod small_cluster;

use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use anyhow::ensure;
use gfs_client::fs::Gfs;
use gfs_proto::coding::{ShardHandle, ShardIndex};
use gfs_proto::id::ChunkHandle;
use gfs_proto::pb::{ExplainedChunk, ReplicaState};
use gfs_proto::size::BLOCK_BYTES;
use gfs_tests::{Cluster, Shape, TIMEOUT, eventually, explain_chunks, set_code, wait_until_coded};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

/// The directory that has the code.
const COLD: &str = "/cold";
const FILE: &str = "/cold/file";
/// The size of a chunk in [`Shape::default`]. With less than half of it, 2+2 may save no space.
const CHUNK_BYTES: usize = 1 << 20;

/// A cluster with the directory [`COLD`], whose chunks are coded as soon as they are idle.
struct CodedCluster {
    fs: Gfs,
    cluster: Cluster,
}

fn random_bytes(length: usize, seed: u64) -> Vec<u8> {
    let mut bytes = vec![0; length];
    SmallRng::seed_from_u64(seed).fill(&mut bytes[..]);
    bytes
}

impl CodedCluster {
    async fn start(code: &str, chunkservers: usize) -> Self {
        Self::on(Cluster::start(Shape { chunkservers, ..Shape::default() }).await.unwrap(), code).await
    }

    /// [`COLD`] may exist already, also as a volume.
    async fn on(cluster: Cluster, code: &str) -> Self {
        let fs = cluster.connect().await.unwrap();
        fs.create_dir(COLD).parents().await.unwrap();
        set_code(&fs, COLD, code.parse().unwrap()).await.unwrap();
        Self { fs, cluster }
    }

    /// Stores random bytes, waits until only shards have them, and returns them.
    async fn write_coded(&self, path: &str, length: usize) -> Vec<u8> {
        let bytes = random_bytes(length, crc32fast::hash(path.as_bytes()).into());
        self.fs.upload(path, &bytes[..]).await.unwrap();
        self.until_coded(path).await;
        bytes
    }

    async fn chunks(&self, path: &str) -> Vec<ExplainedChunk> {
        explain_chunks(&self.fs, path).await.unwrap()
    }

    /// Waits until each chunk has all its shards, and no other piece.
    async fn until_coded(&self, path: &str) -> Vec<ExplainedChunk> {
        wait_until_coded(&self.fs, path).await.unwrap()
    }

    /// Waits until each chunk has all its replicas, and no other piece.
    async fn until_replicated(&self, path: &str) {
        let has_only_replicas = async || {
            for chunk in explain_chunks(&self.fs, path).await? {
                let mut pieces = chunk.replicas.iter();
                let are_whole =
                    pieces.all(|piece| piece.shard.is_none() && piece.state() == ReplicaState::Whole);
                ensure!(are_whole && chunk.replicas.len() == chunk.goal as usize, "{chunk:?}");
            }
            Ok(())
        };
        eventually(&format!("{path} has only replicas"), TIMEOUT, has_only_replicas).await.unwrap();
    }

    /// The name of the server that has a shard, such as `chunkserver-2`.
    async fn holder(&self, chunk: &ExplainedChunk, shard: u32) -> String {
        let id = chunk.replicas.iter().find(|piece| piece.shard == Some(shard)).unwrap().server;
        let servers = self.cluster.status().await.unwrap().servers;
        self.cluster.name_at(&servers.iter().find(|server| server.id == id).unwrap().address).unwrap()
    }

    async fn shard_file(&self, chunk: &ExplainedChunk, shard: u32) -> PathBuf {
        let handle = ShardHandle::new(ChunkHandle::from_raw(chunk.handle), ShardIndex::new(shard).unwrap());
        let prefix = format!("{:016x}-", handle.stored().raw());
        let directory = self.cluster.data_of(&self.holder(chunk, shard).await).join("chunks");
        let mut files = std::fs::read_dir(directory).unwrap().map(Result::unwrap);
        files.find(|file| file.file_name().to_string_lossy().starts_with(&prefix)).unwrap().path()
    }

    /// Flips a bit in a block of a shard's file. Block 0 is the header.
    async fn damage(&self, chunk: &ExplainedChunk, shard: u32, block: u32) {
        let path = self.shard_file(chunk, shard).await;
        let file = std::fs::OpenOptions::new().read(true).write(true).open(path).unwrap();
        let (at, mut byte) = (u64::from(block * BLOCK_BYTES) + 7, [0]);
        file.read_exact_at(&mut byte, at).unwrap();
        file.write_all_at(&[byte[0] ^ 4], at).unwrap();
    }

    /// Reads a file with a new client, which has cached no location.
    async fn assert_content(&self, path: &str, expected: &[u8]) {
        let found = self.cluster.connect().await.unwrap().read(path).await.unwrap();
        assert!(
            found == expected,
            "{path} has {} other bytes than the {} expected",
            found.len(),
            expected.len()
        );
    }
}
