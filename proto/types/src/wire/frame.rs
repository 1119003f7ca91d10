//! The format of data frames, which carry file data over TCP, on the same port as gRPC (decision 0003).
//!
//! ```text
//! offset  0 magic u32 "GFSD"   4 version u8   5 kind u8    6 flags u16 (0)
//!         8 request u64       16 chunk handle u64         24 chunk version u64
//!        32 offset u32        36 payload length u32       40 meta length u32
//!        44 crc count u32     48 deadline ms u32          52 reserved u32 (0)
//!        56 head crc u32 over bytes 0..56                 60 meta crc u32
//! then   meta (protobuf), crc count x u32, payload
//! ```
//! All numbers are little endian. The head's checksum is verified before any length in it is used. The
//! payload checksums are CRC-32 (IEEE), one for each piece between the chunk's 64 KiB borders: see
//! `size::block_pieces(offset, length)`.

use std::io;

use bytes::{BufMut, Bytes, BytesMut};
use prost::Message;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use crate::error::Error;
use crate::id::TraceId;
use crate::id::{ChunkHandle, ChunkVersion};
use crate::pb;
use crate::size::{BLOCK_BYTES, PAYLOAD_BYTES_MAX, block_pieces};
use crate::wire::buffer;

/// First four bytes of every frame.
pub const MAGIC: [u8; 4] = *b"GFSD";
pub const VERSION: u8 = 1;
pub const HEAD_BYTES: usize = 64;
/// Limit on the metadata of a frame.
pub const META_BYTES_MAX: u32 = 64 * 1024;
/// Limit on the number of checksums in a frame: enough for the largest payload at an unaligned offset.
pub const CRC_COUNT_MAX: u32 = PAYLOAD_BYTES_MAX / BLOCK_BYTES + 1;

/// The kind of a frame. The numbers are on the wire: never reuse one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum Kind {
    /// First frame of a connection, in both directions (`HelloMeta`).
    Hello = 1,
    /// Data for the buffers of a chain of servers (`PushMeta`, payload); answered by `Done`.
    Push = 2,
    /// Client to primary: a mutation at `offset` (`WriteMeta`, payload or data id); answered by `Wrote`.
    Write = 3,
    /// Client to primary: a record append (`WriteMeta`); answered by `Wrote`.
    Append = 4,
    /// Primary to member: an ordered mutation (`ApplyMeta`); answered by `Applied`.
    Apply = 5,
    /// Client to replica: reads `length` bytes from `offset`; answered by `Data`.
    Read = 6,
    /// Replica to primary: asks how much is committed; answered by `CommittedIs`.
    Committed = 7,
    /// Member to primary: reads the content that the member has to adopt at this version; answered by `Data`.
    Fetch = 8,
    /// Client to a replica: asks whether a request id was applied (`WriteMeta`); answered by `OutcomeIs`.
    Outcome = 9,
    /// Client or chunkserver to a member: the content of a new chunk, before its file exists (`DraftMeta`,
    /// payload). Sent only to peers whose greeting has `drafts`; answered by `Done`.
    Draft = 10,
    /// Whole blocks of a long draft, for a chain of servers (`PushMeta`, payload). Sent only if the masters say that all of them
    /// take it; answered by `PartStored`.
    DraftPart = 11,
    /// Answer without metadata.
    Done = 64,
    /// Answer to `Write` and `Append` (`WriteReplyMeta`).
    Wrote = 65,
    /// Answer to `Apply` (`ApplyReplyMeta`).
    Applied = 66,
    /// Answer to `Read` and `Fetch` (`ReadReplyMeta`, payload).
    Data = 67,
    /// Answer to `Committed` (`CommittedReplyMeta`).
    CommittedIs = 68,
    /// Answer to `Outcome` (`OutcomeReplyMeta`).
    OutcomeIs = 69,
    /// Sign of life: the server is still working on a request of this connection. Sent every second, only to
    /// peers whose greeting has `signs_of_life`.
    Working = 70,
    /// Answer to `DraftPart` (`PartReplyMeta`).
    PartStored = 71,
    /// Error answer to any request: the metadata is [`Error::to_wire`].
    Failed = 127,
}

impl Kind {
    pub const ALL: [Self; 20] = [
        Self::Hello,
        Self::Push,
        Self::Write,
        Self::Append,
        Self::Apply,
        Self::Read,
        Self::Committed,
        Self::Fetch,
        Self::Outcome,
        Self::Draft,
        Self::DraftPart,
        Self::Done,
        Self::Wrote,
        Self::Applied,
        Self::Data,
        Self::CommittedIs,
        Self::OutcomeIs,
        Self::Working,
        Self::PartStored,
        Self::Failed,
    ];

    /// The name of a request in spans.
    #[expect(clippy::wildcard_enum_match_arm, reason = "the other frames are no requests")]
    #[inline]
    pub fn name(self) -> &'static str {
        match self {
            Self::Push => "Push",
            Self::Write => "Write",
            Self::Append => "Append",
            Self::Apply => "Apply",
            Self::Read => "Read",
            Self::Committed => "Committed",
            Self::Fetch => "Fetch",
            Self::Outcome => "Outcome",
            Self::Draft => "Draft",
            Self::DraftPart => "DraftPart",
            _ => "Frame",
        }
    }

    fn parse(raw: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| *kind as u8 == raw)
    }
}

/// The fixed part of a frame.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Head {
    pub kind: Kind,
    /// Request number, chosen by the sender and repeated in the answer. Answers may come in any order.
    pub request: u64,
    /// The chunk; 0 if the frame is not about a chunk.
    pub handle: ChunkHandle,
    /// The chunk's version; 0 if the frame is not about a chunk.
    pub version: ChunkVersion,
    /// Byte position in the chunk.
    pub offset: u32,
    /// Length of the payload in bytes. `Read` and `Fetch` frames have no payload: their length is the number
    /// of bytes wanted.
    pub length: u32,
    /// How long the sender waits for the answer, in milliseconds; 0 = not given.
    pub deadline_ms: u32,
}

impl Head {
    /// A head of this kind; all other fields are 0.
    pub fn new(kind: Kind, request: u64) -> Self {
        Self {
            kind,
            request,
            handle: ChunkHandle::from_raw(0),
            version: ChunkVersion::NONE,
            offset: 0,
            length: 0,
            deadline_ms: 0,
        }
    }
    pub fn of_chunk(mut self, handle: ChunkHandle, version: ChunkVersion) -> Self {
        self.handle = handle;
        self.version = version;
        self
    }
    /// Bytes of payload that follow the head.
    pub fn payload_length(&self) -> u32 {
        if matches!(self.kind, Kind::Read | Kind::Fetch) { 0 } else { self.length }
    }
}

/// A frame without its payload.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Frame {
    pub head: Head,
    /// Protobuf message; its type depends on the kind.
    pub meta: Bytes,
    /// Checksums of the payload's pieces.
    pub crcs: Vec<u32>,
}

impl Frame {
    /// A frame without payload.
    pub fn new(head: Head, meta: &impl Message) -> Self {
        Self { head, meta: meta.encode_to_vec().into(), crcs: Vec::new() }
    }
    /// A frame for this payload; computes the checksums.
    pub fn with_payload(mut head: Head, meta: &impl Message, payload: &[u8]) -> Self {
        head.length = u32::try_from(payload.len()).unwrap_or(u32::MAX);
        let crcs = payload_crcs(head.offset, payload);
        Self { head, meta: meta.encode_to_vec().into(), crcs }
    }
    pub fn failed(request: u64, error: &Error) -> Self {
        Self { head: Head::new(Kind::Failed, request), meta: error.to_wire().into(), crcs: Vec::new() }
    }
    pub fn meta<M: Message + Default>(&self) -> Result<M, Error> {
        M::decode(self.meta.clone()).map_err(|error| {
            Error::bad_argument(format!("can't decode the metadata of a network message: {error}"))
        })
    }
    /// This frame, or the error it carries if its kind is [`Kind::Failed`].
    #[inline]
    pub fn into_result(self) -> Result<Self, Error> {
        if self.head.kind == Kind::Failed { Err(Error::from_wire(&self.meta)) } else { Ok(self) }
    }

    /// The trace id of a request, if it has one.
    pub fn trail(&self) -> Option<TraceId> {
        TraceId::from_raw(pb::TrailMeta::decode(&self.meta[..]).ok()?.trail)
    }
    /// What the server says in this answer about its time.
    pub fn served(&self) -> Option<pb::Served> {
        pb::TrailMeta::decode(&self.meta[..]).ok()?.served
    }
    /// Adds that to an answer, unless it is an error, whose metadata is no protobuf message.
    pub fn add_served(&mut self, served: pb::Served) {
        if self.head.kind != Kind::Failed {
            let added = pb::TrailMeta { served: Some(served), trail: 0 }.encode_to_vec();
            self.meta = [&self.meta[..], &added].concat().into();
        }
    }

    /// Encodes everything before the payload.
    pub fn encode(&self) -> io::Result<Bytes> {
        self.encode_with_trail(None)
    }

    /// Like [`Self::encode`], with a trace id behind the metadata. Two protobuf messages in a row read as one.
    pub fn encode_with_trail(&self, trail: Option<TraceId>) -> io::Result<Bytes> {
        let trail = pb::TrailMeta { served: None, trail: trail.map_or(0, TraceId::raw) };
        let meta_bytes = self.meta.len() + trail.encoded_len();
        let meta_length = check_limit(meta_bytes, META_BYTES_MAX, "bytes of metadata in a frame")?;
        let crc_count = check_limit(self.crcs.len(), CRC_COUNT_MAX, "checksums in a frame")?;
        check_limit(self.head.payload_length() as usize, PAYLOAD_BYTES_MAX, "bytes of payload in a frame")?;
        let mut bytes = BytesMut::with_capacity(HEAD_BYTES + meta_bytes + 4 * self.crcs.len());
        bytes.extend_from_slice(&MAGIC);
        bytes.extend_from_slice(&[VERSION, self.head.kind as u8, 0, 0]);
        bytes.extend_from_slice(&self.head.request.to_le_bytes());
        bytes.extend_from_slice(&self.head.handle.raw().to_le_bytes());
        bytes.extend_from_slice(&self.head.version.raw().to_le_bytes());
        for field in [self.head.offset, self.head.length, meta_length, crc_count, self.head.deadline_ms, 0] {
            bytes.extend_from_slice(&field.to_le_bytes());
        }
        bytes.extend_from_slice(&crc32fast::hash(&bytes).to_le_bytes());
        bytes.extend_from_slice(&[0; 4]);
        bytes.extend_from_slice(&self.meta);
        trail.encode(&mut bytes).map_err(io::Error::other)?;
        for crc in &self.crcs {
            bytes.extend_from_slice(&crc.to_le_bytes());
        }
        // The metadata's checksum also covers the payload checksums. Otherwise a flipped bit in them would
        // look like damage in the payload.
        let meta_crc = crc32fast::hash(&bytes[HEAD_BYTES..]);
        bytes[HEAD_BYTES - 4..HEAD_BYTES].copy_from_slice(&meta_crc.to_le_bytes());
        Ok(bytes.freeze())
    }
}

fn check_limit(length: usize, limit: u32, what: &str) -> io::Result<u32> {
    u32::try_from(length).ok().filter(|length| *length <= limit).ok_or_else(|| {
        let error = format!("too many {what}: {length}, the limit is {limit}");
        io::Error::new(io::ErrorKind::InvalidInput, error)
    })
}

/// Checksums of a payload at `offset` of its chunk: one for each piece between block borders.
pub fn payload_crcs(offset: u32, payload: &[u8]) -> Vec<u32> {
    let mut rest = payload;
    block_pieces(offset, u32::try_from(payload.len()).unwrap_or(u32::MAX))
        .map(|piece| {
            let (piece, after) = rest.split_at(piece as usize);
            rest = after;
            crc32fast::hash(piece)
        })
        .collect()
}

/// Bytes of a chunk with the checksums of their pieces. The checksums are computed once and passed on with the bytes.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Payload {
    /// Offset in the chunk. It determines where block borders cut the bytes into pieces.
    pub offset: u32,
    pub bytes: Bytes,
    /// One checksum for each piece of `size::block_pieces(offset, length)`.
    pub crcs: Vec<u32>,
}

impl Payload {
    /// Computes the checksums of `bytes` for this offset of the chunk.
    pub fn new(offset: u32, bytes: Bytes) -> Self {
        let crcs = payload_crcs(offset, &bytes);
        Self { offset, bytes, crcs }
    }
    #[inline]
    pub fn length(&self) -> u32 {
        u32::try_from(self.bytes.len()).unwrap_or(u32::MAX)
    }
    /// The checksums of the same bytes at another offset. They are recomputed only if the block borders cut
    /// the bytes at other places.
    pub fn crcs_at(&self, offset: u32) -> Vec<u32> {
        if offset % BLOCK_BYTES == self.offset % BLOCK_BYTES {
            self.crcs.clone()
        } else {
            payload_crcs(offset, &self.bytes)
        }
    }
}

/// Writes a frame and its payload, and flushes them. A frame over the limits fails with `InvalidInput`.
pub async fn write_frame(
    stream: &mut (impl AsyncWrite + Unpin),
    frame: &Frame,
    payload: &[u8],
) -> io::Result<()> {
    assert_eq!(frame.head.payload_length() as usize, payload.len());
    stream.write_all(&frame.encode()?).await?;
    stream.write_all(payload).await?;
    stream.flush().await
}

/// Reads a frame up to its payload; `None` if the connection was closed before the frame. The caller reads
/// the payload (`frame.head.payload_length()` bytes).
///
/// # Errors
/// `InvalidData` if the bytes are no valid frame of this version. After an error, the connection is unusable.
///
/// # Cancel safety
/// Not cancel safe: bytes of a frame may be lost.
pub async fn read_frame(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Option<Frame>> {
    let mut head = [0; HEAD_BYTES];
    let mut have = 0;
    while have < HEAD_BYTES {
        match stream.read(&mut head[have..]).await? {
            0 if have == 0 => return Ok(None),
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            count => have += count,
        }
    }
    let ParsedHead { head, meta_length, crc_count, meta_crc } = parse_head(&head)?;
    let mut body = vec![0; meta_length + 4 * crc_count];
    stream.read_exact(&mut body).await?;
    if crc32fast::hash(&body) != meta_crc {
        return Err(invalid_data("a network message is damaged: its metadata has a wrong checksum"));
    }
    let mut meta = Bytes::from(body);
    let crcs = meta.split_off(meta_length);
    let crcs = crcs.as_chunks::<4>().0.iter().map(|crc| u32_at(crc, 0)).collect();
    Ok(Some(Frame { head, meta, crcs }))
}

/// A head whose checksum matched.
struct ParsedHead {
    head: Head,
    meta_length: usize,
    crc_count: usize,
    meta_crc: u32,
}

fn parse_head(bytes: &[u8; HEAD_BYTES]) -> io::Result<ParsedHead> {
    if bytes[..4] != MAGIC {
        return Err(invalid_data(
            "the received data is not a message of the chunkserver protocol: wrong magic number",
        ));
    }
    if bytes[4] != VERSION {
        return Err(invalid_data(&format!("a network message has the unknown version {}", bytes[4])));
    }
    if u32_at(bytes, 56) != crc32fast::hash(&bytes[..56]) {
        return Err(invalid_data("a network message is damaged: its header has a wrong checksum"));
    }
    let kind = Kind::parse(bytes[5])
        .ok_or_else(|| invalid_data(&format!("unknown network message kind {}", bytes[5])))?;
    let head = Head {
        kind,
        request: u64_at(bytes, 8),
        handle: ChunkHandle::from_raw(u64_at(bytes, 16)),
        version: ChunkVersion::from_raw(u64_at(bytes, 24)),
        offset: u32_at(bytes, 32),
        length: u32_at(bytes, 36),
        deadline_ms: u32_at(bytes, 48),
    };
    let meta_length = u32_at(bytes, 40);
    let crc_count = u32_at(bytes, 44);
    let payload_length = head.payload_length();
    if meta_length > META_BYTES_MAX || crc_count > CRC_COUNT_MAX || payload_length > PAYLOAD_BYTES_MAX {
        return Err(invalid_data("a length in the header of a network message is over its limit"));
    }
    if crc_count as usize != block_pieces(head.offset, payload_length).count() {
        return Err(invalid_data("a network message has the wrong number of checksums for its data"));
    }
    Ok(ParsedHead {
        head,
        meta_length: meta_length as usize,
        crc_count: crc_count as usize,
        meta_crc: u32_at(bytes, 60),
    })
}

/// Most bytes of a payload that one system call reads. Larger reads wake the sender less often, but must still fit into
/// the CPU cache.
const READ_BYTES_MAX: usize = 512 * 1024;

/// Reads a payload and verifies each piece while it is in the CPU cache. The inner error is the index of the first
/// damaged block of the chunk. Even then the whole payload has been read, so the connection stays usable.
///
/// # Cancel safety
/// Not cancel safe: bytes of the payload may be lost.
pub async fn read_and_verify_payload(
    stream: &mut (impl AsyncRead + Unpin),
    frame: &Frame,
) -> io::Result<Result<Bytes, u32>> {
    let length = frame.head.payload_length();
    let mut payload = buffer::for_payload(length as usize);
    let mut damaged = None;
    let mut start = 0;
    for (piece, crc) in block_pieces(frame.head.offset, length).zip(&frame.crcs) {
        let end = start + piece as usize;
        while payload.len() < end {
            let wanted = (length as usize - payload.len()).min(READ_BYTES_MAX);
            if stream.read_buf(&mut (&mut payload).limit(wanted)).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        if crc32fast::hash(&payload[start..end]) != *crc {
            damaged = damaged.or(block_of(frame.head.offset, start));
        }
        start = end;
    }
    Ok(damaged.map_or(Ok(buffer::freeze(payload)), Err))
}

/// Reads exactly `length` bytes and appends them to `buffer`, without clearing the memory first.
///
/// # Cancel safety
/// If this is cancelled, the bytes that were read are in `buffer`.
pub async fn read_exact_appending(
    stream: &mut (impl AsyncRead + Unpin),
    buffer: &mut (impl BufMut + AsRef<[u8]>),
    length: usize,
) -> io::Result<()> {
    let end = buffer.as_ref().len() + length;
    while buffer.as_ref().len() < end {
        let rest = end - buffer.as_ref().len();
        if stream.read_buf(&mut (&mut *buffer).limit(rest)).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(())
}

/// Index of the block that contains byte `at` of a payload that starts at `offset` of the chunk.
pub fn block_of(offset: u32, at: usize) -> Option<u32> {
    u32::try_from((offset as usize + at) / BLOCK_BYTES as usize).ok()
}

fn u32_at(bytes: &[u8], at: usize) -> u32 {
    let mut raw = [0; 4];
    raw.copy_from_slice(&bytes[at..at + 4]);
    u32::from_le_bytes(raw)
}
fn u64_at(bytes: &[u8], at: usize) -> u64 {
    let mut raw = [0; 8];
    raw.copy_from_slice(&bytes[at..at + 8]);
    u64::from_le_bytes(raw)
}
fn invalid_data(why: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn sample(offset: u32, payload: &[u8]) -> Frame {
        let mut head =
            Head::new(Kind::Write, 9).of_chunk(ChunkHandle::from_raw(5), ChunkVersion::from_raw(6));
        head.offset = offset;
        Frame::with_payload(head, &pb::WriteMeta { length: 3, ..Default::default() }, payload)
    }
    fn run<T>(future: impl Future<Output = T>) -> T {
        tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(future)
    }

    #[test]
    fn frame_encoding_is_stable() {
        let bytes = sample(65_535, b"ab").encode().unwrap();
        let hex = gfs_fuzz::hex(&bytes);
        expect_test::expect!["4746534401030000090000000000000005000000000000000600000000000000ffff00000200000002000000020000000000000000000000675273956f05fd59200343beb7e8f9efbe71"].assert_eq(&hex);
        assert_eq!(bytes.len(), HEAD_BYTES + 2 + 8);
    }

    #[test]
    fn trace_id_and_report_leave_the_metadata_readable() {
        let trail = TraceId::from_raw(u64::MAX);
        let wire = sample(0, b"").encode_with_trail(trail).unwrap();
        let mut frame = run(read_frame(&mut &wire[..])).unwrap().unwrap();
        frame.add_served(pb::Served { took_us: 7, ..Default::default() });
        assert_eq!((frame.trail(), frame.served().unwrap().took_us), (trail, 7));
        assert_eq!(frame.meta::<pb::WriteMeta>(), sample(0, b"").meta());
    }

    proptest! {
        #[test]
        fn frames_round_trip_and_flipped_bits_are_detected(
            offset in 0u32..1 << 20, payload in prop::collection::vec(any::<u8>(), 0..70_000), flip in any::<prop::sample::Index>(),
        ) {
            let frame = sample(offset, &payload);
            let mut wire = Vec::new();
            run(write_frame(&mut wire, &frame, &payload)).unwrap();
            let mut reader = &wire[..];
            prop_assert_eq!(run(read_frame(&mut reader)).unwrap().unwrap(), frame.clone());
            prop_assert_eq!(&run(read_and_verify_payload(&mut reader, &frame)).unwrap().unwrap()[..], &payload[..]);

            let bit = flip.index(wire.len() * 8);
            wire[bit / 8] ^= 1 << (bit % 8);
            let mut reader = &wire[..];
            let found = match run(read_frame(&mut reader)) {
                Ok(Some(frame)) => run(read_and_verify_payload(&mut reader, &frame)).map_or(true, |payload| payload.is_err()),
                Ok(None) | Err(_) => true,
            };
            prop_assert!(found, "bit {} was flipped unnoticed", bit);
        }

        #[test]
        fn garbage_is_rejected(bytes in prop::collection::vec(any::<u8>(), 1..200)) {
            prop_assert!(run(read_frame(&mut &bytes[..])).is_err());
        }
    }
}
