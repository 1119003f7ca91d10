//! Finds out which zeros of a file in a cluster are stored nowhere: holes, and the padding at the end of a chunk into which an
//! appended record didn't fit.

use anyhow::Result;
use gfs_client::Chunk;
use gfs_client::fs::{Admin, Cause, File};

/// How many times the replicas of a chunk are looked up, in case they have moved.
const LOOKUPS: usize = 4;

/// Where the stored bytes of a chunk end.
#[derive(Clone, Copy)]
pub(crate) struct ChunkEnd {
    /// An offset in the file.
    pub(crate) offset: u64,
    /// Whether the rest of the chunk is padding. Otherwise it is a hole.
    pub(crate) is_padded: bool,
}

pub(crate) struct ChunkEnds {
    admin: Admin,
    file: File,
    chunks: Vec<Chunk>,
    /// The chunk that was asked for last.
    known: Option<(u64, ChunkEnd)>,
}

impl ChunkEnds {
    pub(crate) fn new(admin: Admin, file: &File) -> Self {
        Self { admin, file: file.clone(), chunks: Vec::new(), known: None }
    }

    /// The end of the chunk that has this offset of the file.
    pub(crate) async fn around(&mut self, offset: u64) -> Result<ChunkEnd> {
        let chunk_bytes = u64::from(self.file.chunk_bytes().raw());
        let index = offset / chunk_bytes;
        if let Some((_, end)) = self.known.filter(|(known, _)| *known == index) {
            return Ok(end);
        }
        let mut failed = None;
        for _ in 0..LOOKUPS {
            if let Some(chunk) = usize::try_from(index).ok().and_then(|index| self.chunks.get(index)) {
                for server in &chunk.replicas {
                    match self.admin.read_replica(chunk, server, 0, 0).await {
                        Ok(reply) => {
                            let offset = index * chunk_bytes + u64::from(reply.committed_length);
                            let end = ChunkEnd { offset, is_padded: reply.sealed };
                            self.known = Some((index, end));
                            return Ok(end);
                        }
                        Err(error) => failed = Some(error),
                    }
                }
            }
            self.chunks = self.admin.chunks(&self.file).await?;
        }
        let silent =
            || Cause::unavailable(format!("no replica of chunk {index} of {} answers", self.file.path()));
        Err(failed.unwrap_or_else(|| silent().into()).into())
    }
}
