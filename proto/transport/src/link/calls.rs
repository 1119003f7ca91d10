//! The calls that clients and chunkservers make over links, with typed arguments and answers.

use std::time::Duration;

use bytes::Bytes;
use gfs_types::error::{Error, Result};
use gfs_types::frame::{Frame, Head, Kind, Payload};
use gfs_types::id::{ChunkHandle, ChunkVersion, DataId, RequestId};
use gfs_types::pb;
use gfs_types::time::to_millis;

use crate::link::{Links, Peer};

/// A piece of a chunk at one version.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Range {
    pub handle: ChunkHandle,
    /// The chunk's version as the caller knows it.
    pub version: ChunkVersion,
    /// Offset of the first byte in the chunk.
    pub offset: u32,
    pub length: u32,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct ReadOptions {
    /// The server reads and checks every byte itself instead of sending the file directly. Set this to repeat a
    /// read that ended with [`Error::Corrupt`], because a concurrent write can look like damage.
    pub verify: bool,
    /// Also accept a replica that a leader last validated up to this long ago.
    pub max_age: Duration,
}

/// The answer to a read. All checksums have been verified.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ReadReply {
    /// The committed bytes from the offset on; fewer than requested at the end of the chunk.
    pub bytes: Bytes,
    /// The committed length of the chunk at that moment.
    pub committed_length: u32,
    /// Whether the chunk takes no more appends.
    pub sealed: bool,
}

/// A mutation as a client sends it to the primary.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Mutation {
    pub handle: ChunkHandle,
    /// The version of the lease.
    pub version: ChunkVersion,
    /// Identifies the mutation. A repeated request has the same id.
    pub request: RequestId,
    /// The client won't repeat its requests below this number.
    pub first_unacked: u64,
    /// How durable the mutation is when it is acknowledged.
    pub durability: pb::Durability,
    /// The mark of the session while it has locks, or 0.
    pub lock_mark: u64,
}

/// How the bytes of a mutation are sent.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Source {
    /// The bytes are in the request itself.
    Inline(Payload),
    /// The id and length of bytes that were pushed before.
    Pushed(DataId, u32),
}

/// Where the bytes of a mutation go.
#[derive(Clone, Copy)]
enum Target {
    At(u32),
    AtIfShorter(u32),
    End,
}

impl Links {
    /// Pushes data along a chain of servers: to the first, which forwards it to the next (GFS §3.2). Returns
    /// when all servers have the data.
    ///
    /// # Errors
    /// [`Error::MemberFailed`] if a server other than the first failed; else as [`Links::call`].
    pub async fn push(
        &self,
        chain: &[Peer],
        handle: ChunkHandle,
        data: DataId,
        payload: &Payload,
        timeout: Duration,
    ) -> Result<()> {
        let [first, rest @ ..] = chain else {
            return Err(Error::bad_argument(
                "the request that uploads data for a write names no servers to send it to",
            ));
        };
        let meta = pb::PushMeta {
            data_id: data.bytes().to_vec().into(),
            chain: rest.iter().map(pb::Replica::from).collect(),
            draft_length: 0,
        };
        let mut head = with_deadline(Head::new(Kind::Push, 0), timeout).of_chunk(handle, ChunkVersion::NONE);
        head.offset = payload.offset;
        let frame = frame_for_payload(head, &meta, payload);
        self.call_allowing_slow_link(first, frame, vec![payload.bytes.clone()]).await.map(drop)
    }

    /// Sends the content of a new chunk to a server, which stores it and sends it to `others`. Returns when
    /// all servers have the content on their disks.
    ///
    /// Must not be repeated for the same chunk, whatever the outcome (guard *draft_repeated*).
    ///
    /// # Errors
    /// [`Error::MemberFailed`] if one of `others` failed; else as [`Links::call`].
    pub async fn store_draft(
        &self,
        server: &Peer,
        others: &[Peer],
        handle: ChunkHandle,
        payload: &Payload,
        timeout: Duration,
    ) -> Result<()> {
        let meta = pb::DraftMeta { others: others.iter().map(pb::Replica::from).collect() };
        let head =
            with_deadline(Head::new(Kind::Draft, 0), timeout).of_chunk(handle, ChunkVersion::NONE.next());
        let frame = frame_for_payload(head, &meta, payload);
        let (frame, _) = self.call_allowing_slow_link(server, frame, vec![payload.bytes.clone()]).await?;
        decode_answer(&frame, Kind::Done)
    }

    /// Sends a part of a long draft along a chain of servers. Returns those that now have the whole draft on their disks.
    ///
    /// Must not be repeated, and fails as [`Links::push`] does.
    pub async fn store_draft_part(
        &self,
        chain: &[Peer],
        handle: ChunkHandle,
        draft_length: u32,
        part: &Payload,
        timeout: Duration,
    ) -> Result<Vec<pb::CompleteDraft>> {
        let (first, rest) = chain.split_first().ok_or_else(|| Error::internal("a draft has no servers"))?;
        let chain = rest.iter().map(pb::Replica::from).collect();
        let meta = pb::PushMeta { chain, draft_length, ..Default::default() };
        let head = Head { offset: part.offset, ..with_deadline(Head::new(Kind::DraftPart, 0), timeout) };
        let frame = frame_for_payload(head.of_chunk(handle, ChunkVersion::NONE.next()), &meta, part);
        let (frame, _) = self.call_allowing_slow_link(first, frame, vec![part.bytes.clone()]).await?;
        decode_answer(&frame, Kind::PartStored).map(|meta: pb::PartReplyMeta| meta.complete)
    }

    /// Asks the primary to write at `offset` of the chunk.
    pub async fn write(
        &self,
        primary: &Peer,
        mutation: &Mutation,
        offset: u32,
        source: &Source,
        timeout: Duration,
    ) -> Result<pb::WriteReplyMeta> {
        self.mutate(primary, Target::At(offset), mutation, source, timeout).await
    }

    /// Like [`Self::write`], but the primary leaves the write out if the chunk reaches its end already.
    pub async fn extend(
        &self,
        primary: &Peer,
        mutation: &Mutation,
        offset: u32,
        source: &Source,
        timeout: Duration,
    ) -> Result<pb::WriteReplyMeta> {
        self.mutate(primary, Target::AtIfShorter(offset), mutation, source, timeout).await
    }

    /// Asks the primary to append a record. The primary chooses the offset.
    pub async fn append(
        &self,
        primary: &Peer,
        mutation: &Mutation,
        source: &Source,
        timeout: Duration,
    ) -> Result<pb::WriteReplyMeta> {
        self.mutate(primary, Target::End, mutation, source, timeout).await
    }

    /// Asks the primary to make all earlier mutations durable on all members: an empty write.
    pub async fn sync(
        &self,
        primary: &Peer,
        mutation: &Mutation,
        timeout: Duration,
    ) -> Result<pb::WriteReplyMeta> {
        let nothing = Source::Inline(Payload::default());
        self.mutate(primary, Target::At(0), mutation, &nothing, timeout).await
    }

    async fn mutate(
        &self,
        primary: &Peer,
        target: Target,
        mutation: &Mutation,
        source: &Source,
        timeout: Duration,
    ) -> Result<pb::WriteReplyMeta> {
        let (kind, offset) = match target {
            Target::At(offset) | Target::AtIfShorter(offset) => (Kind::Write, offset),
            Target::End => (Kind::Append, 0),
        };
        let mut head = with_deadline(Head::new(kind, 0), timeout).of_chunk(mutation.handle, mutation.version);
        head.offset = offset;
        let mut meta = pb::WriteMeta {
            request: Some(pb::RequestId { first_unacked: mutation.first_unacked, ..mutation.request.into() }),
            durability: mutation.durability.into(),
            lock_mark: mutation.lock_mark,
            only_extends: matches!(target, Target::AtIfShorter(_)),
            ..Default::default()
        };
        let (frame, _) = match source {
            Source::Inline(payload) => {
                meta.length = payload.length();
                head.length = payload.length();
                let frame = Frame { crcs: payload.crcs_at(offset), ..Frame::new(head, &meta) };
                self.call_allowing_slow_link(primary, frame, vec![payload.bytes.clone()]).await?
            }
            Source::Pushed(data, length) => {
                meta.length = *length;
                meta.data_id = data.bytes().to_vec().into();
                self.call(primary, Frame::new(head, &meta), Vec::new()).await?
            }
        };
        decode_answer(&frame, Kind::Wrote)
    }

    /// Reads from a replica. [`Error::Corrupt`] may come from the server or from this client's own check.
    pub async fn read(
        &self,
        replica: &Peer,
        range: &Range,
        options: ReadOptions,
        timeout: Duration,
    ) -> Result<ReadReply> {
        let max_age_ms = to_millis(options.max_age);
        let meta = pb::ReadMeta { verify: options.verify, max_age_ms, ..pb::ReadMeta::default() };
        self.request_range(replica, Kind::Read, range, meta, timeout).await
    }

    /// Reads at the end of a chunk as soon as there are new bytes. The answer has none after
    /// [`COMMIT_WAIT`](gfs_types::limits::COMMIT_WAIT), or at once if the server is of an older release or holds many such reads.
    pub async fn read_after_commit(
        &self,
        replica: &Peer,
        range: &Range,
        timeout: Duration,
    ) -> Result<ReadReply> {
        let meta = pb::ReadMeta { waits: true, ..pb::ReadMeta::default() };
        // Without a trace, so that the wait does not count as a slow call.
        crate::trace::scope(None, self.request_range(replica, Kind::Read, range, meta, timeout)).await
    }

    /// Reads from the primary the content that a member has to adopt.
    pub async fn fetch(&self, primary: &Peer, range: &Range, timeout: Duration) -> Result<ReadReply> {
        let meta = pb::ReadMeta { verify: true, ..pb::ReadMeta::default() };
        self.request_range(primary, Kind::Fetch, range, meta, timeout).await
    }

    /// Reads the stored bytes of a shard, for another chunkserver. `meta` must identify the shard's description.
    pub async fn read_shard(
        &self,
        holder: &Peer,
        range: &Range,
        meta: pb::ReadMeta,
        timeout: Duration,
    ) -> Result<Payload> {
        let (frame, bytes) =
            self.call(holder, range_request(Kind::Read, range, &meta, timeout), Vec::new()).await?;
        decode_range_answer(&frame, range)?;
        Ok(Payload { offset: range.offset, bytes, crcs: frame.crcs })
    }

    async fn request_range(
        &self,
        replica: &Peer,
        kind: Kind,
        range: &Range,
        meta: pb::ReadMeta,
        timeout: Duration,
    ) -> Result<ReadReply> {
        let question = range_request(kind, range, &meta, timeout);
        let (frame, bytes) = if kind == Kind::Fetch {
            // Only chunkservers send `Fetch`. The links between chunkservers are fast, so a slow link counts as failed.
            self.call(replica, question, Vec::new()).await?
        } else {
            self.call_allowing_slow_link(replica, question, Vec::new()).await?
        };
        let meta = decode_range_answer(&frame, range)?;
        Ok(ReadReply { bytes, committed_length: meta.committed_length, sealed: meta.sealed })
    }

    /// Asks the primary how much is committed.
    pub async fn ask_committed(
        &self,
        primary: &Peer,
        handle: ChunkHandle,
        version: ChunkVersion,
        timeout: Duration,
    ) -> Result<pb::CommittedReplyMeta> {
        self.ask_committed_or_wait(primary, handle, version, pb::CommittedMeta::default(), timeout).await
    }

    /// Like [`Self::ask_committed`], for a question that may wait for a commit.
    pub async fn ask_committed_or_wait(
        &self,
        primary: &Peer,
        handle: ChunkHandle,
        version: ChunkVersion,
        meta: pb::CommittedMeta,
        timeout: Duration,
    ) -> Result<pb::CommittedReplyMeta> {
        let head = with_deadline(Head::new(Kind::Committed, 0), timeout).of_chunk(handle, version);
        let (frame, _) = self.call(primary, Frame::new(head, &meta), Vec::new()).await?;
        decode_answer(&frame, Kind::CommittedIs)
    }

    /// Asks a replica whether it applied a request.
    pub async fn ask_outcome(
        &self,
        replica: &Peer,
        handle: ChunkHandle,
        version: ChunkVersion,
        request: RequestId,
        timeout: Duration,
    ) -> Result<pb::OutcomeReplyMeta> {
        let head = with_deadline(Head::new(Kind::Outcome, 0), timeout).of_chunk(handle, version);
        let meta = pb::WriteMeta { request: Some(request.into()), ..Default::default() };
        let (frame, _) = self.call(replica, Frame::new(head, &meta), Vec::new()).await?;
        decode_answer(&frame, Kind::OutcomeIs)
    }

    /// Sends an ordered mutation from the primary to a member. The payload is included if `meta.data_id` is empty.
    pub async fn apply(
        &self,
        member: &Peer,
        mut head: Head,
        meta: &pb::ApplyMeta,
        payload: Option<&Payload>,
        timeout: Duration,
    ) -> Result<pb::ApplyReplyMeta> {
        head = with_deadline(head, timeout);
        let (frame, _) = match payload.filter(|_| meta.data_id.is_empty()) {
            Some(payload) => {
                head.length = payload.length();
                let frame = Frame { crcs: payload.crcs_at(head.offset), ..Frame::new(head, meta) };
                self.call(member, frame, vec![payload.bytes.clone()]).await?
            }
            None => self.call(member, Frame::new(head, meta), Vec::new()).await?,
        };
        decode_answer(&frame, Kind::Applied)
    }
}

fn range_request(kind: Kind, range: &Range, meta: &pb::ReadMeta, timeout: Duration) -> Frame {
    let mut head = with_deadline(Head::new(kind, 0), timeout).of_chunk(range.handle, range.version);
    head.offset = range.offset;
    head.length = range.length;
    Frame::new(head, meta)
}

fn decode_range_answer(frame: &Frame, range: &Range) -> Result<pb::ReadReplyMeta> {
    if frame.head.offset != range.offset || frame.head.length > range.length {
        return Err(Error::internal("a read was answered with a different range than requested"));
    }
    decode_answer(frame, Kind::Data)
}

fn with_deadline(mut head: Head, timeout: Duration) -> Head {
    head.deadline_ms = u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX).max(1);
    head
}

fn frame_for_payload(mut head: Head, meta: &impl prost::Message, payload: &Payload) -> Frame {
    head.length = payload.length();
    Frame { crcs: payload.crcs.clone(), ..Frame::new(head, meta) }
}

/// Decodes the metadata of an answer. If this fails, the request may still have been carried out.
fn decode_answer<M: prost::Message + Default>(frame: &Frame, kind: Kind) -> Result<M> {
    if frame.head.kind == kind {
        frame.meta().map_err(Error::internal)
    } else {
        Err(Error::internal(format!("expected a {kind:?} answer, got {:?}", frame.head.kind)))
    }
}
