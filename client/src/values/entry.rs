//! The types that describe files, directories and chunks to callers.

use std::collections::BTreeMap;

use gfs_types::access::chunk_token::ChunkTokens;
use gfs_types::coding::Code;
use gfs_types::id::{ChunkHandle, ChunkIndex, ChunkVersion, EntryId, ServerId};
use gfs_types::time::UnixMs;
use gfs_types::{Error, Result, pb};

use crate::values::data_shards::DataShards;

/// File or directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum EntryKind {
    /// A file.
    File,
    /// A directory.
    Directory,
}

/// A file or directory.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Entry {
    /// The entry's id, which is never reused.
    pub id: EntryId,
    /// File or directory.
    pub kind: EntryKind,
    /// Name within its directory; empty for the root.
    pub name: String,
    /// When the entry was created.
    pub created: UnixMs,
    /// When the entry's metadata last changed.
    pub modified: UnixMs,
    /// Replication goal of a file's chunks; 0 for a directory.
    pub replication: u32,
    /// Number of chunks of a file; for its length see [`crate::File::len`].
    pub chunk_count: u32,
}

impl Entry {
    /// Whether the entry is a file.
    pub fn is_file(&self) -> bool {
        self.kind == EntryKind::File
    }
    /// Whether the entry is a directory.
    pub fn is_directory(&self) -> bool {
        self.kind == EntryKind::Directory
    }

    pub(crate) fn parse(entry: Option<pb::Entry>) -> Result<Self> {
        let entry = entry.ok_or_else(|| Error::internal("a master's answer lacks the file or directory"))?;
        let kind = match entry.kind() {
            pb::EntryKind::File => EntryKind::File,
            pb::EntryKind::Directory => EntryKind::Directory,
            pb::EntryKind::Unspecified => return Err(Error::internal("a master's answer lacks a file type")),
        };
        Ok(Self {
            id: EntryId::from_raw(entry.id),
            kind,
            name: entry.name,
            created: UnixMs::from_raw(entry.created_ms),
            modified: UnixMs::from_raw(entry.modified_ms),
            replication: entry.replication,
            chunk_count: entry.chunk_count,
        })
    }
}

/// A chunkserver that holds a replica.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Server {
    /// The server's id.
    pub id: ServerId,
    /// The server's address, `host:port`, for both control and data.
    pub address: String,
    /// The server's rack; empty if none was configured.
    pub rack: String,
}

impl From<pb::Replica> for Server {
    fn from(replica: pb::Replica) -> Self {
        Self { id: ServerId::from_raw(replica.server), address: replica.address, rack: replica.rack }
    }
}
impl From<Server> for pb::Replica {
    fn from(server: Server) -> Self {
        Self { server: server.id.raw(), address: server.address, rack: server.rack }
    }
}

/// A chunk of a file and where its replicas are.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Chunk {
    /// The chunk's position in the file.
    pub index: ChunkIndex,
    /// The chunk's handle, which is never reused.
    pub handle: ChunkHandle,
    /// The confirmed version.
    pub version: ChunkVersion,
    /// The confirmed members that are alive.
    pub replicas: Vec<Server>,
    /// How many confirmed members there are, alive or not.
    pub members: u32,
    /// The replication goal.
    pub goal: u32,
    /// The server that holds the lease, if any.
    pub primary: Option<ServerId>,
}

impl From<pb::ChunkLocation> for Chunk {
    fn from(chunk: pb::ChunkLocation) -> Self {
        Self {
            index: ChunkIndex::from_raw(chunk.index),
            handle: ChunkHandle::from_raw(chunk.handle),
            version: ChunkVersion::from_raw(chunk.version),
            members: chunk.members.max(u32::try_from(chunk.replicas.len()).unwrap_or(u32::MAX)),
            replicas: chunk.replicas.into_iter().map(Server::from).collect(),
            goal: chunk.goal,
            primary: (chunk.primary != 0).then(|| ServerId::from_raw(chunk.primary)),
        }
    }
}

/// A chunk of a file, and how it is stored.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct StoredChunk {
    /// For a coded chunk, its `replicas` are the live servers that have shards.
    pub chunk: Chunk,
    /// The erasure code of its shards; `None` if it is stored as replicas.
    pub code: Option<Code>,
}

/// What readers need from one answer of a master, and the public [`Chunk`] has no fields for.
#[derive(Debug, Default)]
pub(crate) struct ReadDetails {
    /// None in an unsecured cluster.
    pub(crate) tokens: BTreeMap<ChunkHandle, ChunkTokens>,
    pub(crate) data_shards: BTreeMap<ChunkHandle, DataShards>,
}

impl ReadDetails {
    /// Moves the details out of these locations.
    pub(crate) fn take_from(chunks: &mut [pb::ChunkLocation]) -> Self {
        let mut details = Self::default();
        for chunk in chunks {
            let handle = ChunkHandle::from_raw(chunk.handle);
            if !chunk.passes.is_empty() {
                details.tokens.insert(handle, std::mem::take(&mut chunk.passes).into());
            }
            if let Some(shards) = chunk.data_shards.as_ref().and_then(DataShards::parse) {
                details.data_shards.insert(handle, shards);
            }
        }
        details
    }
    pub(crate) fn code_of(&self, handle: ChunkHandle) -> Option<Code> {
        self.data_shards.get(&handle).map(DataShards::code)
    }
    pub(crate) fn tokens_of(&self, handle: ChunkHandle) -> ChunkTokens {
        self.tokens.get(&handle).cloned().unwrap_or_default()
    }
}
