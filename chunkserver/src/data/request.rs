//! The requests of the data plane, and how they are parsed from the head and the metadata of a frame.

use std::time::Duration;

use gfs_proto::coding::DescriptionHash;
use gfs_proto::frame::{Frame, Head, Kind};
use gfs_proto::id::{ChunkHandle, ChunkVersion, DataId, RequestId, Serial};
use gfs_proto::link::Peer;
use gfs_proto::size::{DRAFT_BYTES_MAX, PAYLOAD_BYTES_MAX, REPLICATION_MAX};
use gfs_proto::{Error, Result, pb};

#[cfg(any(test, fuzzing))]
use super::push::Push;

/// How long a peer is assumed to wait for the answer if its request names no deadline.
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(10);

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct WriteRequest {
    pub(crate) handle: ChunkHandle,
    /// The version of the client's lease.
    pub(crate) version: ChunkVersion,
    /// `Write`, `Append` or `Sync` (a client sends a sync as an empty write).
    pub(crate) kind: pb::MutationKind,
    pub(crate) offset: u32,
    pub(crate) length: u32,
    pub(crate) request: RequestId,
    /// The client will not repeat its requests below this number.
    pub(crate) first_unacked: u64,
    /// How durable the mutation is when it is acknowledged.
    pub(crate) durability: pb::Durability,
    /// Id under which the bytes were pushed to all members; `None` if they came with the request.
    pub(crate) data: Option<DataId>,
    /// The mark of the client's session while it has locks, or 0.
    pub(crate) lock_mark: u64,
    /// The write is left out if the chunk reaches its end already.
    pub(crate) only_extends: bool,
    /// How long the client waits for the answer.
    pub(crate) timeout: Duration,
}

/// A mutation that the primary has ordered.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct ApplyRequest {
    pub(crate) handle: ChunkHandle,
    /// The primary's version.
    pub(crate) version: ChunkVersion,
    /// The mutation's number within the version.
    pub(crate) serial: Serial,
    /// All mutations up to this number are committed.
    pub(crate) committed: Serial,
    pub(crate) kind: pb::MutationKind,
    /// Offset in the chunk, also of an append.
    pub(crate) offset: u32,
    pub(crate) length: u32,
    pub(crate) request: Option<RequestId>,
    /// The client will not repeat its requests below this number.
    pub(crate) first_unacked: u64,
    /// How durable the mutation is when it is acknowledged.
    pub(crate) durability: pb::Durability,
    /// Id under which the bytes were pushed; `None` if they came with the request.
    pub(crate) data: Option<DataId>,
    /// How long the primary waits for the answer.
    pub(crate) timeout: Duration,
}

/// The content of a new file (docs/develop/protocol.md, Small files).
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct DraftRequest {
    /// The new chunk, which is not part of any file yet.
    pub(crate) handle: ChunkHandle,
    /// The other servers that must store the content.
    pub(crate) others: Vec<Peer>,
    /// Whether another member has forwarded the draft.
    pub(crate) is_from_member: bool,
    /// How long the sender waits for the answer.
    pub(crate) timeout: Duration,
}

/// Some blocks of a long draft.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct DraftPart {
    pub(crate) handle: ChunkHandle,
    pub(crate) draft_length: u32,
    pub(crate) is_from_member: bool,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct ReadRequest {
    pub(crate) handle: ChunkHandle,
    /// The version that the reader knows.
    pub(crate) version: ChunkVersion,
    pub(crate) offset: u32,
    pub(crate) length: u32,
    /// Whether this server reads every byte into memory and checks it.
    pub(crate) verify: bool,
    /// Whether the reader itself has asked for `verify`. A damaged shard then fails the read, as a damaged replica does.
    pub(crate) reports_damage: bool,
    /// The replica may serve the read if a leader has validated it within this time.
    pub(crate) max_age: Duration,
    /// How long the reader waits for the answer.
    pub(crate) timeout: Duration,
}

/// Identifies the shard that another chunkserver wants to read.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct ExpectedShard {
    pub(crate) description: DescriptionHash,
    /// The checksums of the header's blocks, which decide if the header is damaged. Empty in the first attempt.
    pub(crate) header_crcs: Vec<u32>,
}

fn timeout_of(head: &Head) -> Duration {
    match head.deadline_ms {
        0 => TIMEOUT_DEFAULT,
        deadline_ms => Duration::from_millis(deadline_ms.into()),
    }
}

fn parse_data_id(bytes: &[u8]) -> Result<Option<DataId>> {
    if bytes.is_empty() {
        return Ok(None);
    }
    DataId::from_slice(bytes).map(Some).ok_or_else(|| Error::bad_argument("the id of the uploaded data in a write request has the wrong length; this is a bug in the sender"))
}

fn parse_durability(raw: i32) -> Result<pb::Durability> {
    pb::Durability::try_from(raw).map_err(|_| Error::bad_argument("unknown durability"))
}

pub(super) fn parse_greeting(frame: &Frame) -> Result<pb::HelloMeta> {
    if frame.head.kind != Kind::Hello || frame.head.length != 0 {
        return Err(Error::bad_argument("the first frame of a connection must be a handshake"));
    }
    frame.meta()
}

pub(super) fn parse_write(frame: &Frame) -> Result<WriteRequest> {
    let Head { kind, handle, version, offset, .. } = frame.head;
    let meta: pb::WriteMeta = frame.meta()?;
    let data = parse_data_id(&meta.data_id)?;
    let request =
        meta.request.ok_or_else(|| Error::bad_argument("the request has no id (a bug in the sender)"))?;
    let kind = match meta.length {
        _ if kind == Kind::Append => pb::MutationKind::Append,
        0 => pb::MutationKind::Sync,
        _ => pb::MutationKind::Write,
    };
    Ok(WriteRequest {
        handle,
        version,
        kind,
        offset,
        length: meta.length,
        request: request.into(),
        first_unacked: request.first_unacked,
        durability: parse_durability(meta.durability)?,
        data,
        lock_mark: meta.lock_mark,
        only_extends: meta.only_extends,
        timeout: timeout_of(&frame.head),
    })
}

pub(super) fn parse_apply(frame: &Frame) -> Result<ApplyRequest> {
    let Head { handle, version, offset, .. } = frame.head;
    let meta: pb::ApplyMeta = frame.meta()?;
    let data = parse_data_id(&meta.data_id)?;
    let kind = match pb::MutationKind::try_from(meta.kind) {
        Ok(pb::MutationKind::Unspecified) | Err(_) => {
            return Err(Error::bad_argument("unknown kind of write operation"));
        }
        Ok(kind) => kind,
    };
    Ok(ApplyRequest {
        handle,
        version,
        serial: Serial::from_raw(meta.serial),
        committed: Serial::from_raw(meta.committed_serial),
        kind,
        offset,
        length: meta.length,
        request: meta.request.map(RequestId::from),
        first_unacked: meta.request.map_or(0, |request| request.first_unacked),
        durability: parse_durability(meta.durability)?,
        data,
        timeout: timeout_of(&frame.head),
    })
}

/// Parses a request to store a draft. If another member sent it, it must name no servers to forward the draft to:
/// members must never wait for each other.
pub(super) fn parse_draft(frame: &Frame, is_from_member: bool) -> Result<DraftRequest> {
    let Head { handle, version, offset, length, .. } = frame.head;
    let meta: pb::DraftMeta = frame.meta()?;
    if meta.others.len() >= REPLICATION_MAX as usize || (is_from_member && !meta.others.is_empty()) {
        return Err(Error::bad_argument("the upload of a small file names too many servers"));
    }
    if version != ChunkVersion::NONE.next() || offset != 0 || length == 0 {
        return Err(Error::bad_argument("a small-file upload must be the first write to its chunk"));
    }
    if length > DRAFT_BYTES_MAX {
        let size = length.into();
        let limit = DRAFT_BYTES_MAX.into();
        return Err(Error::TooLarge { what: "a draft".into(), size, limit });
    }
    let others = meta.others.iter().map(Peer::from).collect();
    Ok(DraftRequest { handle, others, is_from_member, timeout: timeout_of(&frame.head) })
}

/// Parses a client's read, or a fetch: the read of a member that adopts content. A fetch always has `verify` set.
pub(super) fn parse_read(frame: &Frame) -> Result<ReadRequest> {
    let Head { kind, handle, version, offset, length, .. } = frame.head;
    if length > PAYLOAD_BYTES_MAX || offset.checked_add(length).is_none() {
        let size = length.into();
        let limit = PAYLOAD_BYTES_MAX.into();
        return Err(Error::TooLarge { what: "a read".into(), size, limit });
    }
    let meta: pb::ReadMeta = frame.meta()?;
    let verify = meta.verify || kind == Kind::Fetch;
    let max_age = Duration::from_millis(meta.max_age_ms);
    Ok(ReadRequest {
        handle,
        version,
        offset,
        length,
        verify,
        reports_damage: verify,
        max_age,
        timeout: timeout_of(&frame.head),
    })
}

pub(super) fn parse_expected_shard(frame: &Frame) -> Result<ExpectedShard> {
    let meta: pb::ReadMeta = frame.meta()?;
    let description = DescriptionHash::from_slice(&meta.description_hash)
        .ok_or_else(|| Error::bad_argument("a request to read a shard must include the hash of the shard's metadata; this is a bug in the sender"))?;
    Ok(ExpectedShard { description, header_crcs: meta.header_crcs })
}

/// The length that the chunk should exceed before a frame is answered; `None` if its sender doesn't want to wait.
pub(super) fn awaited_length(frame: &Frame) -> Option<u32> {
    if frame.head.kind == Kind::Committed {
        return frame.meta::<pb::CommittedMeta>().ok()?.waits_beyond;
    }
    (frame.head.kind == Kind::Read && frame.meta::<pb::ReadMeta>().ok()?.waits).then_some(frame.head.offset)
}

/// The id of the request that a client asks about.
pub(super) fn parse_outcome_request(frame: &Frame) -> Result<RequestId> {
    let meta: pb::WriteMeta = frame.meta()?;
    let request =
        meta.request.ok_or_else(|| Error::bad_argument("the request has no id (a bug in the sender)"))?;
    Ok(request.into())
}

pub(super) fn carries_bytes(kind: pb::MutationKind) -> bool {
    matches!(kind, pb::MutationKind::Write | pb::MutationKind::Append)
}

/// Parses the metadata of a frame as each type of request. Only for fuzzing.
#[cfg(any(test, fuzzing))]
pub(crate) fn fuzz_parse(frame: &Frame) {
    let _write = parse_write(frame);
    let _apply = parse_apply(frame);
    let _draft = parse_draft(frame, false);
    let _push = Push::parse(frame).map(drop);
    let _hello = frame.meta::<pb::HelloMeta>();
    let _shard = parse_expected_shard(frame);
    let _outcome = parse_outcome_request(frame);
    if let Ok(read) = parse_read(frame) {
        assert!(read.length <= PAYLOAD_BYTES_MAX && read.offset.checked_add(read.length).is_some());
        assert!(read.verify || frame.head.kind != Kind::Fetch, "a fetch must be verified");
    }
}
