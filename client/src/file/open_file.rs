//! One file, identified by its id: renaming does not affect it.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use gfs_types::id::{ChunkIndex, EntryId};
use gfs_types::size::ByteOffset;
use gfs_types::{Error, Result, pb};

use crate::chunk::leases::LocatedChunks;
use crate::state::core::Core;
use crate::state::file_state::{FileEnd, FileState};
use crate::state::location_cache::Location;
use crate::values::address::At;
use crate::values::attributes::{Attributes, Kind, LookupReply};
use crate::values::entry::{Chunk, Entry, ReadDetails, StoredChunk};

/// Number of chunks that are located when a file is opened: most files have fewer.
pub(crate) const OPEN_CHUNKS: u32 = 16;
/// Number of chunks located with one request. The master needs a few milliseconds for them.
pub(crate) const PAGE_CHUNKS: u32 = 512;

/// An open file. Clones refer to the same file; calls may run concurrently.
#[derive(Clone, Debug)]
pub(crate) struct OpenFile {
    pub(crate) core: Arc<Core>,
    pub(crate) state: Arc<FileState>,
    path: Arc<str>,
}

impl OpenFile {
    pub(crate) fn new(core: &Arc<Core>, entry: &Entry, path: &str) -> Result<Self> {
        if entry.is_directory() {
            return Err(Error::IsADirectory { path: path.to_owned() });
        }
        Ok(Self::with_chunk_count(core, entry.id, entry.chunk_count, path))
    }

    /// A file that was looked up, perhaps with the locations of its first chunks.
    pub(crate) fn from_lookup(core: &Arc<Core>, looked: &LookupReply, path: &str) -> Result<Self> {
        let attributes = &looked.attributes;
        match attributes.kind {
            Kind::File => {}
            Kind::Directory => return Err(Error::IsADirectory { path: path.to_owned() }),
            Kind::Symlink => {
                let target = &attributes.target;
                return Err(Error::bad_argument(format!("{path} is a link: open its target {target:?}")));
            }
            Kind::Fifo | Kind::Socket | Kind::CharacterDevice | Kind::BlockDevice => {
                return Err(Error::bad_argument(format!("{path} is not a regular file")));
            }
        }
        let file = Self::with_chunk_count(core, attributes.id, attributes.chunk_count, path);
        file.state.replication.store(attributes.replication.unwrap_or(0), Ordering::Relaxed);
        core.remember_lookup(&file.state, looked);
        Ok(file)
    }

    /// The file with this id. Its chunks and length are not known yet.
    pub(crate) fn by_id(core: &Arc<Core>, id: EntryId) -> Self {
        Self::with_chunk_count(core, id, 0, "")
    }

    fn with_chunk_count(core: &Arc<Core>, id: EntryId, chunk_count: u32, path: &str) -> Self {
        core.cache.purge(id);
        Self { core: core.clone(), state: Arc::new(FileState::new(id, chunk_count)), path: path.into() }
    }

    pub(crate) fn id(&self) -> EntryId {
        self.state.id
    }
    /// The path at which the file was opened.
    pub(crate) fn path(&self) -> &str {
        &self.path
    }

    /// The chunks and the locations of their replicas, fresh from the master.
    pub(crate) async fn chunks(&self) -> Result<Vec<Chunk>> {
        Ok(self.stored_chunks().await?.into_iter().map(|stored| stored.chunk).collect())
    }

    pub(crate) async fn stored_chunks(&self) -> Result<Vec<StoredChunk>> {
        let mut all = Vec::new();
        loop {
            let next = ChunkIndex::from_raw(u32::try_from(all.len()).unwrap_or(u32::MAX));
            let LocatedChunks { chunks, chunk_count, details } =
                self.core.locate_page_of_chunks(&self.state, next, PAGE_CHUNKS, self.core.timeout()).await?;
            let is_end = chunks.is_empty();
            all.extend(
                chunks.into_iter().map(|chunk| StoredChunk { code: details.code_of(chunk.handle), chunk }),
            );
            self.core.remember_listed_chunks(self.id(), details);
            if is_end || all.len() >= chunk_count as usize {
                return Ok(all);
            }
        }
    }

    /// Fetches the file's attributes. Also caches its length and first chunk locations for later reads.
    pub(crate) async fn attributes(&self) -> Result<Attributes> {
        let at = At::from(self.id());
        let max_staleness = self.core.options.max_staleness;
        let looked = self.core.masters.look_up(&at, OPEN_CHUNKS, max_staleness).await?;
        self.core.remember_lookup(&self.state, &looked);
        Ok(looked.attributes)
    }

    /// The chunk that contains an offset, and the position within that chunk.
    pub(crate) fn locate_offset(&self, offset: u64) -> Result<(ChunkIndex, u32)> {
        let limit = self.core.chunk_bytes.file_bytes_max();
        self.core.chunk_bytes.locate(ByteOffset::from_raw(offset)).ok_or_else(|| Error::TooLarge {
            what: "file".into(),
            size: offset,
            limit,
        })
    }
}

impl Core {
    /// Makes an empty file and opens it. With `replication` 0 the masters choose the number of replicas.
    pub(crate) async fn create_file(self: &Arc<Self>, path: &str, replication: u32) -> Result<OpenFile> {
        OpenFile::new(self, &self.masters.create_entry(path, replication).await?, path)
    }

    /// Opens a file, and returns its attributes too. This takes one request to a master, which also returns
    /// the locations of the first chunks.
    pub(crate) async fn open_at(self: &Arc<Self>, at: impl Into<At>) -> Result<(OpenFile, Attributes)> {
        let at = at.into();
        let max_staleness = self.options.max_staleness;
        let looked = self.masters.look_up(&at, OPEN_CHUNKS, max_staleness).await?;
        let file = OpenFile::from_lookup(self, &looked, &at.to_string())?;
        Ok((file, looked.attributes))
    }
    /// Like [`Core::open_at`], but the change counter includes all writes acknowledged before this call. So only later
    /// writes can fail an `if_unchanged` condition on the returned attributes.
    pub(crate) async fn open_with_exact_version(self: &Arc<Self>, at: &At) -> Result<(OpenFile, Attributes)> {
        let address = Some(at.to_request_address(true)?);
        let request =
            pb::LookRequest { at: address, chunks: OPEN_CHUNKS, exact: true, ..pb::LookRequest::default() };
        let looked = match self.masters.send_look_request(request, Duration::ZERO).await {
            Err(refused @ Error::NotUpgraded { .. }) => {
                self.masters.look_up_on_old_masters(at, Duration::ZERO, refused).await?
            }
            looked => looked?,
        };
        Ok((OpenFile::from_lookup(self, &looked, &at.to_string())?, looked.attributes))
    }
    /// Opens a file as [`Core::open_at`] does, and also returns up to four of its extended attributes.
    pub(crate) async fn open_with_extended(
        self: &Arc<Self>,
        at: impl Into<At>,
        extended: &[&str],
    ) -> Result<(OpenFile, Attributes)> {
        let at = at.into();
        let looked = self.masters.look_up_with_extended(&at, OPEN_CHUNKS, extended).await?;
        let file = OpenFile::from_lookup(self, &looked, &at.to_string())?;
        Ok((file, looked.attributes))
    }
    /// Opens the file with these attributes without asking a master.
    pub(crate) fn file_from_attributes(self: &Arc<Self>, attributes: &Attributes) -> Result<OpenFile> {
        let details = ReadDetails::default();
        let looked = LookupReply { attributes: attributes.clone(), chunks: Vec::new(), details, rev: 0 };
        OpenFile::from_lookup(self, &looked, &attributes.name)
    }

    /// Caches the chunk count, chunk locations and length from a lookup.
    pub(crate) fn remember_lookup(&self, file: &FileState, looked: &LookupReply) {
        let attributes = &looked.attributes;
        file.update_chunk_count(attributes.chunk_count, looked.rev);
        for chunk in &looked.chunks {
            let location = Location::new(chunk, &looked.details);
            self.cache.cache_location_if_confirmed(file.id, chunk.index, location, self.now());
        }
        let length = attributes.length.unwrap_or(0);
        let last = self.chunk_bytes.locate(ByteOffset::from_raw(length.saturating_sub(1)));
        if let Some((index, _)) = last.filter(|_| length > 0) {
            let chunk = looked.chunks.iter().find(|chunk| chunk.index == index);
            let handle = chunk.map(|chunk| chunk.handle).unwrap_or_default();
            file.update_end(FileEnd { length, index, handle });
        }
    }
}
