//! Reads single replicas to compare them. A normal read would hide their differences.
//!
//! All members of an erasure-coded chunk return the same bytes. In these reads each also verifies its own shard.

use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use gfs_transport::link::{Range, ReadOptions};
use gfs_types::id::{ChunkIndex, ServerId};
use gfs_types::size::BLOCK_BYTES;
use gfs_types::{Error, Result};

use crate::file::open_file::OpenFile;
use crate::file::read::UNIT_BYTES;
use crate::state::core::Core;
use crate::values::entry::{Chunk, Server};

/// How many times replicas are compared if they differ. A write or a new grant may be in progress.
const ATTEMPTS: u32 = 5;
/// Pause between comparisons.
const PAUSE: Duration = Duration::from_millis(300);

/// Data read from one replica of a chunk.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ReplicaBytes {
    /// The committed bytes from the offset on; fewer than requested at the end of the chunk.
    pub bytes: Bytes,
    /// Committed length of the chunk according to this replica.
    pub committed_length: u32,
    /// Whether the chunk is sealed according to this replica.
    pub sealed: bool,
}

/// Checksums of one replica, block by block.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ReplicaSums {
    /// The server of the replica.
    pub server: Server,
    /// Committed length of the chunk on this server.
    pub length: u32,
    /// Whether the chunk takes no more appends.
    pub sealed: bool,
    /// CRC-32 of each 64 KiB block, computed by this client.
    pub blocks: Vec<u32>,
    /// Why reading the replica failed: [`Error::is_damage`] if a block does not match its stored checksum.
    pub error: Option<Error>,
}

/// The result of comparing the replicas of a chunk.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Comparison {
    /// The chunk as the master reported it.
    pub chunk: Chunk,
    /// The checksums of the chunk's live replicas.
    pub replicas: Vec<ReplicaSums>,
}

impl Comparison {
    /// Indexes of blocks that differ between the readable replicas.
    pub fn differing_blocks(&self) -> Vec<u32> {
        let whole = || self.replicas.iter().filter(|replica| replica.error.is_none());
        let count = whole().map(|replica| replica.blocks.len()).max().unwrap_or(0);
        let differs = |block: usize| {
            let mut sums = whole().map(|replica| replica.blocks.get(block));
            let first = sums.next();
            sums.any(|sum| Some(sum) != first)
        };
        (0..count).filter(|block| differs(*block)).filter_map(|block| u32::try_from(block).ok()).collect()
    }

    /// Whether a replica is damaged, or two of them differ in length, seal or bytes.
    pub fn is_corrupt(&self) -> bool {
        let whole = || self.replicas.iter().filter(|replica| replica.error.is_none());
        let end = |replica: &ReplicaSums| (replica.length, replica.sealed);
        let first = whole().next().map(end);
        self.is_damaged()
            || whole().any(|replica| Some(end(replica)) != first)
            || !self.differing_blocks().is_empty()
    }

    fn is_damaged(&self) -> bool {
        self.replicas.iter().any(|replica| replica.error.as_ref().is_some_and(Error::is_damage))
    }

    /// Whether the chunk has live replicas, and all of them could be read.
    pub fn is_complete(&self) -> bool {
        !self.replicas.is_empty() && self.replicas.iter().all(|replica| replica.error.is_none())
    }
}

impl Core {
    pub(crate) async fn read_replica(
        &self,
        chunk: &Chunk,
        server: &Server,
        offset: u32,
        length: u32,
    ) -> Result<ReplicaBytes> {
        let length = length.min(self.chunk_bytes.raw().saturating_sub(offset));
        let range = Range { handle: chunk.handle, version: chunk.version, offset, length };
        let options = ReadOptions { verify: true, ..ReadOptions::default() };
        let peer = server.to_peer();
        let listed = self.cache.listed_chunk(chunk.handle, self.now());
        let file = listed.as_ref().and_then(|listed| listed.file);
        let mut passes = listed.map(|listed| listed.passes).unwrap_or_default();
        let mut backoff = self.backoff();
        let reply = loop {
            match self.links.showing(&passes).read(&peer, &range, options, self.timeout()).await {
                Err(refused @ Error::PassRefused { .. }) => {
                    backoff.pause(&refused).await?;
                    passes = self.renew_listed_chunk_tokens(chunk, file).await?;
                    if passes.for_server(server.id).is_none() {
                        // No new chunk access token for this server: the chunk was replaced in the file, or has moved
                        // to other servers.
                        return Err(Error::NoSuchChunk { handle: chunk.handle });
                    }
                }
                reply => break reply?,
            }
        };
        Ok(ReplicaBytes {
            bytes: reply.bytes,
            committed_length: reply.committed_length,
            sealed: reply.sealed,
        })
    }
}

impl OpenFile {
    /// Reads from one server's replica. The range must lie within one chunk and fit into one frame.
    pub(crate) async fn read_from(&self, server: ServerId, offset: u64, length: u32) -> Result<Bytes> {
        let (index, within) = self.locate_offset(offset)?;
        let chunk = self.locate_chunk(index).await?;
        let Some(server) = chunk.replicas.iter().find(|replica| replica.id == server) else {
            return Err(Error::NotFound { what: format!("a replica of chunk {index} on {server}") });
        };
        Ok(self.core.read_replica(&chunk, server, within, length).await?.bytes)
    }

    /// Reads all live replicas of a chunk and compares them. Differences that disappear when the replicas are
    /// read again are not reported: they come from a write in progress.
    pub(crate) async fn compare_replicas(&self, index: ChunkIndex) -> Result<Comparison> {
        let mut attempt = 1;
        loop {
            let chunk = self.locate_chunk(index).await?;
            let sums = chunk.replicas.iter().map(|server| self.replica_sums(&chunk, server));
            let replicas = join_all(sums).await;
            let compared = Comparison { chunk, replicas };
            let is_clean = compared.is_complete() && !compared.is_corrupt();
            // Report damage at once, because it may be repaired before the next attempt.
            if is_clean || compared.is_damaged() || attempt >= ATTEMPTS {
                return Ok(compared);
            }
            attempt += 1;
            tokio::time::sleep(PAUSE).await;
        }
    }

    async fn locate_chunk(&self, index: ChunkIndex) -> Result<Chunk> {
        let located = self.core.locate_chunks(&self.state, index, self.core.timeout()).await?;
        self.core.remember_listed_chunks(self.id(), located.details);
        let chunk = located.chunks.into_iter().find(|chunk| chunk.index == index);
        chunk.ok_or_else(|| Error::NotFound { what: format!("chunk {index} of {}", self.path()) })
    }

    async fn replica_sums(&self, chunk: &Chunk, server: &Server) -> ReplicaSums {
        let mut sums =
            ReplicaSums { server: server.clone(), length: 0, sealed: false, blocks: Vec::new(), error: None };
        let mut offset = 0;
        loop {
            match self.core.read_replica(chunk, server, offset, UNIT_BYTES).await {
                Ok(reply) => {
                    if offset == 0 {
                        // Keep the first answer's length: data appended later must not count as a difference.
                        (sums.length, sums.sealed) = (reply.committed_length, reply.sealed);
                    }
                    let wanted = sums.length.saturating_sub(offset).min(UNIT_BYTES) as usize;
                    let bytes = &reply.bytes[..reply.bytes.len().min(wanted)];
                    sums.blocks.extend(bytes.chunks(BLOCK_BYTES as usize).map(crc32fast::hash));
                    if bytes.len() < wanted {
                        sums.error =
                            Some(Error::unavailable(format!("{} returned too few bytes", server.id)));
                    }
                }
                Err(error) => sums.error = Some(error),
            }
            offset = offset.saturating_add(UNIT_BYTES);
            if sums.error.is_some() || offset >= sums.length {
                return sums;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use gfs_types::id::{ChunkHandle, ChunkVersion};

    use super::*;

    fn replica(id: u64, length: u32, blocks: &[u32]) -> ReplicaSums {
        let server = Server { id: ServerId::from_raw(id), address: format!("s{id}:1"), rack: String::new() };
        ReplicaSums { server, length, sealed: false, blocks: blocks.to_vec(), error: None }
    }
    fn compared(replicas: Vec<ReplicaSums>) -> Comparison {
        let chunk = Chunk {
            index: ChunkIndex::from_raw(0),
            handle: ChunkHandle::from_raw(1),
            version: ChunkVersion::from_raw(1),
            replicas: Vec::new(),
            members: 0,
            goal: 3,
            primary: None,
        };
        Comparison { chunk, replicas }
    }

    #[test]
    fn difference_in_blocks_length_or_seal_is_corruption() {
        let alike = compared(vec![replica(1, 70_000, &[5, 6]), replica(2, 70_000, &[5, 6])]);
        assert!(alike.is_complete() && !alike.is_corrupt());
        let block = compared(vec![replica(1, 70_000, &[5, 6]), replica(2, 70_000, &[5, 7])]);
        assert_eq!((block.differing_blocks(), block.is_corrupt()), (vec![1], true));
        let shorter = compared(vec![replica(1, 70_000, &[5, 6]), replica(2, 65_536, &[5])]);
        assert_eq!((shorter.differing_blocks(), shorter.is_corrupt()), (vec![1], true));
        let sealed = ReplicaSums { sealed: true, ..replica(2, 3, &[1]) };
        assert!(compared(vec![replica(1, 3, &[1]), sealed]).is_corrupt());
        let silent = ReplicaSums { error: Some(Error::unavailable("x")), ..replica(2, 0, &[]) };
        let silent = compared(vec![replica(1, 3, &[1]), silent]);
        assert!(!silent.is_corrupt() && !silent.is_complete());
        let damage = Error::Corrupt { handle: ChunkHandle::from_raw(1), block: 0 };
        let damaged = ReplicaSums { error: Some(damage), ..replica(2, 0, &[]) };
        assert!(compared(vec![replica(1, 3, &[1]), damaged]).is_corrupt());
        assert!(!compared(Vec::new()).is_complete());
    }
}
