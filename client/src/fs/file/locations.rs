//! Tells where the bytes of a file are stored, so that programs can run near them.

use std::ops::{Range, RangeBounds};

use gfs_types::id::{ChunkHandle, ChunkIndex};

use crate::file::open_file::{OPEN_CHUNKS, PAGE_CHUNKS};
use crate::fs::file::reader::clamp_to_length;
use crate::fs::{Cause, File, Result};
use crate::values::entry::Server;

/// A chunk of a file and the servers that have it, from [`File::locations`].
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct ChunkLocation {
    /// The offset of the chunk's first byte in the file.
    pub offset: u64,
    /// The number of bytes up to the next chunk or the end of the file, with gaps that read as zeros.
    pub length: u64,
    /// The replicas on live servers, the nearest first.
    pub replicas: Vec<ReplicaLocation>,
}

/// A chunkserver that has a replica.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct ReplicaLocation {
    /// The address that the server advertises, as `host:port`.
    pub address: String,
    /// The name or IP address in `address`, without the brackets of IPv6.
    pub host: String,
    /// The server's rack; empty if none was configured.
    pub rack: String,
}

impl ReplicaLocation {
    fn new(server: Server) -> Self {
        let host = server.host().trim_matches(['[', ']']).to_owned();
        Self { address: server.address, host, rack: server.rack }
    }
}

impl File {
    /// The whole chunks that overlap a range of bytes, in order: `..` for all. It needs the right to read the file.
    ///
    /// The answer is a hint for scheduling: locations may be a minute old. To include what other clients have written
    /// since the file was opened, call [`File::len`] first. Opening a file locates its first 16 chunks, and concurrent
    /// calls for small files share their requests.
    ///
    /// # Errors
    /// [`NotFound`](crate::fs::ErrorKind::NotFound) if the file is deleted.
    pub async fn locations(&self, range: impl RangeBounds<u64>) -> Result<Vec<ChunkLocation>> {
        let known = self.inner.state.known_end().length;
        let is_unchanged = self.seen().is_some_and(|seen| seen.settled && seen.length == Some(known));
        let length = if is_unchanged { known } else { self.len().await? };
        let range = clamp_to_length(range, length);
        if range.is_empty() {
            return Ok(Vec::new());
        }
        self.run_read(self.locate_range(range, length)).await
    }

    async fn locate_range(&self, range: Range<u64>, file_bytes: u64) -> Result<Vec<ChunkLocation>, Cause> {
        let (core, state) = (&self.inner.core, &self.inner.state);
        let mut next = self.inner.locate_offset(range.start)?.0;
        let last = self.inner.locate_offset(range.end - 1)?.0;
        let describe = |index: ChunkIndex, handle: ChunkHandle, servers: &[Server]| {
            let offset = core.chunk_bytes.start_of(index).raw();
            let length = file_bytes.saturating_sub(offset).min(u64::from(core.chunk_bytes.raw()));
            let replicas = core.read_order(handle, servers).into_iter().map(ReplicaLocation::new).collect();
            ChunkLocation { offset, length, replicas }
        };
        if last.raw() < OPEN_CHUNKS && core.cache.location(state.id, next, core.now()).is_none() {
            // Fetching the attributes caches the first locations too. Such requests are batched, and those for locations are not.
            self.inner.attributes().await?;
        }
        let mut locations = Vec::new();
        while next <= last {
            if let Some(cached) = core.cache.location(state.id, next, core.now()) {
                locations.push(describe(next, cached.handle, &cached.replicas));
                next = next.next();
                continue;
            }
            let count = (last.raw() - next.raw()).saturating_add(1).min(PAGE_CHUNKS);
            let page = core.locate_page_of_chunks(state, next, count, core.timeout()).await?;
            // Another client has truncated the file.
            if page.chunks.is_empty() {
                break;
            }
            for chunk in page.chunks {
                locations.push(describe(chunk.index, chunk.handle, &chunk.replicas));
                next = next.next();
            }
        }
        Ok(locations)
    }
}
