//! Types of the store: what a replica holds, and what changes it.

use bytes::Bytes;
use gfs_proto::id::{ChunkHandle, ChunkVersion, ClientId, RequestId, Serial};
use gfs_proto::pb::{self, MutationKind};

use super::request_ids::{Outcome, Requests};

/// Maximum number of request outcomes in one chunk. A primary stops adding them at less than half of this, so that
/// a secondary that forgets expired sessions later than the primary still has room (decision 0012).
pub const REQUESTS_MAX: usize = 128 * 1024;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ReplicaState {
    pub handle: ChunkHandle,
    /// The stored version: that of the newest grant this replica took part in.
    pub version: ChunkVersion,
    /// The version of the last adoption; [`ChunkVersion::NONE`] if there was none.
    pub adopted: ChunkVersion,
    pub length: u32,
    /// Serial of the last mutation applied since the adoption.
    pub serial: Serial,
    /// Mutations up to this serial are committed. The mark is written lazily, so later mutations may be
    /// committed as well. An adoption sets it to `None` (guard *committed_before_confirm*), until
    /// [`crate::store::Store::set_commit_mark`] says that the adopted content is committed.
    pub commit_mark: Option<Serial>,
    /// The chunk takes no more appends.
    pub sealed: bool,
    /// The replica may lack content. Until it adopts, it serves nothing and can't be a base member of a grant.
    pub partial: bool,
    /// Some blocks did not match their checksums, or are still to be verified after a start. The others can be read.
    pub corrupt: bool,
    /// The replica comes from an older copy of its directory: it serves nothing until a grant has compared it
    /// with other members.
    pub restored: bool,
}

/// The content of a replica, without the bytes.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Content {
    pub length: u32,
    /// CRC-32 of each 64 KiB block. The last block may be shorter.
    pub block_crcs: Vec<u32>,
    /// The outcomes of requests. They are part of the content, like the bytes (guard *ids_not_content*).
    pub requests: Requests,
    /// The chunk takes no more appends.
    pub sealed: bool,
    /// Serial of the last mutation applied since the adoption.
    pub serial: Serial,
}

impl Content {
    /// Number of bytes that the checksums and the requests take in a log record.
    pub(crate) fn encoded_bytes(&self) -> usize {
        4 * self.block_crcs.len() + 24 * self.requests.len()
    }
}

impl From<&Content> for pb::Content {
    fn from(content: &Content) -> Self {
        let outcomes = content.requests.outcomes().map(|(request, Outcome { offset, length })| {
            pb::RequestOutcome { request: Some(request.into()), offset, length }
        });
        let first_kept =
            |(client, sequence): (ClientId, u64)| pb::FirstKept { client: client.raw(), sequence };
        Self {
            length: content.length,
            block_crcs: content.block_crcs.iter().flat_map(|crc| crc.to_le_bytes()).collect(),
            requests: outcomes.collect(),
            first_kept: content.requests.first_kept().map(first_kept).collect(),
            sealed: content.sealed,
            serial: content.serial.raw(),
        }
    }
}
impl From<pb::Content> for Content {
    /// Converts without checks: [`Store::begin_adoption`](crate::store::Store::begin_adoption) validates the content.
    fn from(content: pb::Content) -> Self {
        let outcome = |one: &pb::RequestOutcome| Outcome { offset: one.offset, length: one.length };
        Self {
            length: content.length,
            block_crcs: content.block_crcs.as_chunks().0.iter().copied().map(u32::from_le_bytes).collect(),
            requests: Requests::new(
                content.requests.iter().filter_map(|one| Some((one.request?.into(), outcome(one)))),
                content.first_kept.iter().map(|one| (ClientId::from_raw(one.client), one.sequence)),
            ),
            sealed: content.sealed,
            serial: Serial::from_raw(content.serial),
        }
    }
}

/// Which failures a mutation survives once its ticket completes. All earlier mutations then survive them, too.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Durability {
    /// No guarantee. The mutation usually survives the end of the process. A later synced mutation makes it durable.
    Deferred,
    /// The mutation survives the end of the process. After a power cut the replica is partial.
    Replicated,
    /// The mutation survives a power cut.
    Synced,
}
impl From<pb::Durability> for Durability {
    fn from(durability: pb::Durability) -> Self {
        match durability {
            pb::Durability::Synced => Self::Synced,
            pb::Durability::Replicated => Self::Replicated,
            pb::Durability::Deferred => Self::Deferred,
        }
    }
}

/// One change of a chunk's content. The primary gives it its place in the order (GFS §3.1).
#[derive(Clone, Debug)]
pub struct Mutation {
    /// The version. The replica must have stored and adopted it.
    pub version: ChunkVersion,
    /// Serial of the mutation, which must follow the serial of the previous mutation.
    pub serial: Serial,
    /// What the mutation does. The padding of a seal is not stored: it reads as zeros.
    pub kind: MutationKind,
    /// First byte of a write. A hole before it reads as zeros and has checksums.
    pub offset: u32,
    /// The data, empty for seal and sync.
    pub data: Bytes,
    /// The verified checksums of `data`, one for each 64 KiB from its first byte on. Empty if they are not known.
    pub block_crcs: Vec<u32>,
    /// The client's request id, stored with the content.
    pub request: Option<RequestId>,
    /// The client will not repeat its requests below this number, so their outcomes are forgotten.
    pub first_unacked: u64,
    /// How durable the mutation is when its ticket completes.
    pub durability: Durability,
}

/// How a member enters a new grant (protocol.md, Grant 2).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Membership {
    /// The member has a current replica, and keeps its content.
    Base,
    /// The member is new. It drops its content and is partial until it adopts.
    Joiner,
}

/// Free space and state of one disk.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct DiskSpaceReport {
    pub directory: std::path::PathBuf,
    /// Size of the filesystem in bytes. All sizes are 0 if the disk has failed.
    pub total_bytes: u64,
    /// Bytes free for chunks. Excludes the headroom: space that is kept free for the log and its checkpoints. 0 if no
    /// inodes are free.
    pub free_bytes: u64,
    /// Free bytes that chunks may not use: the headroom, and what the filesystem reserves.
    pub reserved_bytes: u64,
    /// Bytes free for shards, which may use a part of the headroom.
    pub coding_room_bytes: u64,
    /// Inodes free for chunks. `None` if the filesystem has no limit.
    pub free_inodes: Option<u64>,
    pub chunks: u64,
    /// Why the disk failed, if it did.
    pub failure: Option<String>,
}
