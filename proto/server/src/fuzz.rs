//! Fuzz targets of the crates in `proto/`. `fuzz/src/lib.rs` explains how to run them.

mod heartbeat_link;

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use gfs_fuzz::{Dice, Target};
use gfs_transport::Environment;
use gfs_transport::link::{Links, Peer};
use gfs_transport::net::{Connection, Listener, Net, Stream};
use gfs_types::access::chunk_token::{
    Challenge, ChunkTokenChecker, ChunkTokenIssuer, ChunkTokens, Right, Terms,
};
use gfs_types::access::server_chunk_token_key;
use gfs_types::error::Error;
use gfs_types::frame::{self, Frame, HEAD_BYTES, Head, Kind, META_BYTES_MAX};
use gfs_types::id::{ChunkHandle, ChunkVersion, ClusterId, ServerId, Uuid};
use gfs_types::path::{FilePath, NAME_BYTES_MAX, Name, PATH_BYTES_MAX, PATH_DEPTH_MAX};
use gfs_types::pb;
use gfs_types::size::{ByteOffset, ChunkBytes, MESSAGE_BYTES_MAX, PAYLOAD_BYTES_MAX, block_pieces};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWriteExt, DuplexStream, ReadBuf};
use tonic::{Code, Status};

use crate::call_log::{self, CallRecord, Item, Records};

/// Approximate size of the stream that is made from an input; the last frame may exceed it.
const STREAM_BYTES_MAX: usize = 1 << 20;
/// Memory that reading a frame may use: the largest payload, the stream, and a pipe, whose buffer doubles as
/// it fills.
const FRAME_BYTES_HELD: usize = PAYLOAD_BYTES_MAX as usize + 5 * STREAM_BYTES_MAX;

/// Memory for a heartbeat link: the longest reply, for which it makes room before the bytes arrive, and copies of the stream.
const HEARTBEAT_BYTES_HELD: usize = MESSAGE_BYTES_MAX + 8 * STREAM_BYTES_MAX;

/// Memory for the parts of a text: about 150 bytes for each of its lines.
const SECRETS_BYTES_HELD: usize = 16 << 20;

/// Memory for reading the call log: the buffer, and a message as JSON.
const CALL_LOG_BYTES_HELD: usize = 16 << 20;

/// All targets of these crates.
pub const TARGETS: &[Target] = &[
    Target::new("frame", frame).holding(FRAME_BYTES_HELD),
    Target::new("link", link).holding(FRAME_BYTES_HELD),
    Target::new("heartbeat_link", heartbeat_link::heartbeat_link).holding(HEARTBEAT_BYTES_HELD),
    Target::new("passes", passes),
    Target::new("call_log", call_log).holding(CALL_LOG_BYTES_HELD),
    Target::new("path", path),
    Target::new("error", error),
    Target::new("secrets", secrets).holding(SECRETS_BYTES_HELD),
];

/// A frame with its payload, or the kind of the read error.
type Read = Result<(Frame, Result<Bytes, u32>), io::ErrorKind>;

/// Fuzz target for data frames. Reading a stream in small pieces returns the same frames as reading it at
/// once. An encoded frame has the bytes from which it was decoded.
pub fn frame(data: &[u8]) {
    let mut dice = Dice::new(data);
    let piece = 1 + dice.index(96);
    let stream = frames(&mut dice);
    let (whole, pieces) = (read_all(&stream, usize::MAX), read_all(&stream, piece));
    assert_eq!(whole, pieces, "reading in pieces gives other frames");
    let mut at = 0;
    for read in whole.into_iter().flatten() {
        let (frame, payload) = read;
        let written = frame.encode();
        assert!(written.is_ok(), "a frame that was decoded can't be encoded: {written:?}");
        let head = written.unwrap_or_default();
        // Decoding drops reserved fields, so compare the head only if these fields are 0.
        if stream[at + 6..at + 8] == [0; 2] && stream[at + 52..at + 56] == [0; 4] {
            assert_eq!(head, stream[at..at + head.len()]);
        }
        at += head.len();
        if let Ok(payload) = payload {
            assert_eq!(payload, stream[at..at + payload.len()]);
            assert_eq!(frame::payload_crcs(frame.head.offset, &payload), frame.crcs);
        }
        at += frame.head.payload_length() as usize;
    }
}

/// Fuzz target for the call log: a record is found behind any bytes, and any message can be stripped and shown.
pub fn call_log(data: &[u8]) {
    let call =
        gfs_types::method::Method::ALL[Dice::new(data).index(gfs_types::method::Method::ALL.len())].name();
    let message = Bytes::copy_from_slice(data.get(1..data.len().min(4096)).unwrap_or_default());
    let last = CallRecord {
        call: call.into(),
        request: call_log::strip_request(call, &message).map(Bytes::from),
        reply: Some(message),
        ..CallRecord::default()
    };
    assert_eq!(
        last.request.is_some(),
        !call_log::messages_as_json(&last)[0].is_null(),
        "a stripped message can't be shown"
    );
    // The input may have a record in it, so the next one must not contain the input.
    let last = CallRecord { reply: None, ..last };
    let file = [data, &call_log::encode(&last)].concat();
    let mut records = Records::new(&file[..]);
    let items = std::iter::from_fn(|| records.next_item().ok().flatten());
    let found = items.inspect(|item| {
        if let Item::Record(record) = item {
            call_log::messages_as_json(record);
        }
    });
    assert_eq!(found.last(), Some(Item::Record(Box::new(last))));
}

/// Fuzz target for connections between servers: every call ends, whatever the peer sends.
pub fn link(data: &[u8]) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    let Ok(runtime) = runtime else { return };
    let mut dice = Dice::new(data);
    let greets = dice.below(8) > 0;
    let mut stream = frames(&mut dice);
    if greets {
        let meta = pb::HelloMeta {
            cluster: String::new(),
            server: 0,
            from: 7,
            signs_of_life: greets,
            drafts: greets,
            ..Default::default()
        };
        let hello = Frame::new(Head::new(Kind::Hello, 0), &meta).encode().unwrap_or_default();
        stream.splice(..0, hello.iter().copied());
    }
    runtime.block_on(async {
        let (ours, mut theirs) = tokio::io::duplex(stream.len() + (1 << 16));
        let net = Arc::new(OneWire(Mutex::new(Some(ours))));
        let links = Links::new(&Environment { net, ..Environment::real() });
        theirs.write_all(&stream).await.ok();
        let peer = Peer { server: ServerId::from_raw(7), address: "peer".into() };
        // The first two calls of a link have the request numbers 1 and 2.
        let calls = (0..2).map(|_| {
            let mut head = Head::new(Kind::Read, 0);
            (head.length, head.deadline_ms) = (16, 500);
            links.call(&peer, Frame::new(head, &pb::ReadMeta::default()), Vec::new())
        });
        let ended = tokio::time::timeout(Duration::from_secs(60), futures::future::join_all(calls)).await;
        for (frame, payload) in ended.iter().flatten().flatten() {
            assert!(frame.head.kind != Kind::Failed && payload.len() == frame.head.payload_length() as usize);
        }
        assert!(ended.is_ok(), "a call never ended");
    });
}

/// Fuzz target for chunk access tokens: a frame is admitted only with the unchanged bytes of a chunk access token
/// for its chunk, however many frames the connection has checked before.
pub fn passes(data: &[u8]) {
    let mut dice = Dice::new(data);
    let (root, server, challenge) = ([1; 32], ServerId::from_raw(1), Challenge([2; 16]));
    let key = server_chunk_token_key(&root, server);
    let terms = Terms {
        epoch: dice.below(3),
        handle: ChunkHandle::from_raw(dice.below(2)),
        version: ChunkVersion::from_raw(dice.below(2)),
        right: Right::ALL[dice.index(Right::ALL.len())],
    };
    let replica = pb::Replica { server: server.raw(), ..Default::default() };
    let passes = ChunkTokens::from(ChunkTokenIssuer::new(&root).issue(terms, &[replica], pb::Transport::Tls));
    let Some(chunk_token) = passes.for_server(server) else { return };
    let shown_in = |frame: &Frame| frame.meta::<pb::PassMeta>().ok();
    let genuine = shown_in(&Frame {
        meta: chunk_token.add_to(&[], challenge),
        ..Frame::new(Head::new(Kind::Read, 0), &())
    });
    let mut checker = ChunkTokenChecker::new(challenge);
    while !dice.is_empty() {
        let mut head = Head::new(Kind::ALL[dice.index(Kind::ALL.len())], 0)
            .of_chunk(ChunkHandle::from_raw(dice.below(2)), ChunkVersion::from_raw(dice.below(2)));
        head.length = dice.small_number();
        let mut meta = chunk_token.add_to(if dice.coin() { dice.bytes(80) } else { &[] }, challenge).to_vec();
        if dice.coin() {
            let at = dice.index(meta.len());
            meta[at] ^= dice.byte();
            meta.extend_from_slice(dice.bytes(80));
        }
        let frame = Frame { head, meta: meta.into(), crcs: Vec::new() };
        let oldest_epoch = dice.below(3);
        let is_admitted = checker.admits(&frame, &key, oldest_epoch);
        assert_eq!(is_admitted, ChunkTokenChecker::new(challenge).admits(&frame, &key, oldest_epoch));
        if is_admitted {
            assert!(
                shown_in(&frame) == genuine
                    && frame.head.handle == terms.handle
                    && terms.epoch >= oldest_epoch
            );
        }
    }
}

/// Fuzz target for paths, names, ids and sizes: an accepted value satisfies every rule and is printed as it
/// was read.
pub fn path(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    if let Ok(path) = FilePath::parse(&text) {
        assert_eq!(path.as_str(), text);
        assert!(text.len() <= PATH_BYTES_MAX && path.names().count() <= PATH_DEPTH_MAX);
        for name in path.names() {
            assert!(Name::parse(name).is_ok_and(|name| name.as_str().len() <= NAME_BYTES_MAX));
        }
        assert!(path.is_within(&FilePath::root()) && path.is_within(&path));
        match path.split() {
            Some((parent, name)) => {
                assert_eq!(parent.join(name).as_ref(), Ok(&path));
                assert!(path.is_within(&parent) && !parent.is_within(&path));
            }
            None => assert!(path.is_root()),
        }
    }
    if let Ok(name) = Name::parse(&text) {
        assert_eq!(FilePath::root().join(name.as_str()).map(|path| path.names().count()), Ok(1));
    }
    for (id, shown) in [
        Uuid::from_hex(&text).map(|id| (id.bytes(), id.to_string())),
        ClusterId::from_hex(&text).map(|id| (id.bytes(), id.to_string())),
    ]
    .into_iter()
    .flatten()
    {
        assert_eq!(Uuid::from_hex(&shown).map(Uuid::bytes), Some(id));
    }
    let mut dice = Dice::new(data);
    if let Ok(size) = ChunkBytes::parse(dice.number())
        && let Some((index, within)) = size.locate(ByteOffset::from_raw(dice.number()))
    {
        assert!(within < size.raw() && size.start_of(index).raw() < size.file_bytes_max());
    }
    let (offset, length) = (dice.small_number(), dice.small_number() % PAYLOAD_BYTES_MAX);
    assert_eq!(block_pieces(offset, length).sum::<u32>(), length);
}

/// Fuzz target for the credentials of a server, and for files with tokens and invitations: no line is lost, and a whole
/// token is found after any text. The secret and the id of a share link have only one spelling.
pub fn secrets(data: &[u8]) {
    use gfs_types::access::{Invitation, LinkId, LinkSecret, Token, decode_saved_text, split_saved_text};
    crate::access::fuzz_credentials(data);
    let typed = String::from_utf8_lossy(data);
    if let Ok(secret) = LinkSecret::parse(&typed) {
        assert_eq!(secret.to_text(), typed);
    }
    if let Ok(id) = LinkId::parse(&typed) {
        assert_eq!(id.to_string(), typed.to_ascii_lowercase());
    }
    let Ok(token) = Token::generate().map(|token| token.to_text()) else { return };
    let text = format!("{}\n{token}", decode_saved_text(data));
    let parts = split_saved_text(&text);
    assert!(parts.iter().flat_map(|part| part.lines.iter().copied()).eq(text.lines()));
    assert_eq!(parts.last().and_then(|part| part.secret.as_ref()), Some(&token));
    for secret in parts.iter().filter_map(|part| part.secret.as_deref()) {
        if let Ok(token) = Token::parse(secret) {
            assert!(Invitation::parse(secret).is_err());
            assert_eq!(Token::parse(&token.to_text()), Ok(token));
        }
    }
}

/// Fuzz target for errors from peers: any bytes decode to an error, which can be sent on unchanged.
pub fn error(data: &[u8]) {
    let error = Error::from_wire(data);
    assert_eq!(Error::from_wire(&error.to_wire()), error, "an error changes when it is sent");
    let status = Status::from(error.clone());
    assert_eq!(Error::from(status), error, "an error changes when it is sent as a gRPC status");
    let mut dice = Dice::new(data);
    let code = Code::from_i32(i32::from(dice.byte()) % 20);
    let text = String::from_utf8_lossy(data);
    let foreign = Error::from(Status::new(code, text.clone()));
    assert!(!foreign.to_string().is_empty() && foreign.to_wire().len() < 16 * 1024);
    let detailed = Error::from(Status::with_details(code, text, Bytes::copy_from_slice(dice.rest())));
    assert_eq!(Error::from_wire(&detailed.to_wire()), detailed);
    let frame = Frame::failed(1, &error);
    if frame.meta.len() <= META_BYTES_MAX as usize {
        assert_eq!(frame.into_result(), Err(error));
    }
}

/// A stream of frames and other bytes. Some heads have random fields with a correct checksum.
fn frames(dice: &mut Dice<'_>) -> Vec<u8> {
    let mut stream = Vec::with_capacity(STREAM_BYTES_MAX + (STREAM_BYTES_MAX >> 3));
    while !dice.is_empty() && stream.len() < STREAM_BYTES_MAX {
        match dice.below(5) {
            0 => stream.extend_from_slice(dice.bytes(200)),
            1 => stream.extend_from_slice(&random_head_with_valid_crc(dice)),
            _ => stream.extend_from_slice(&valid_frame(dice)),
        }
    }
    stream
}

/// A valid frame of any kind.
fn valid_frame(dice: &mut Dice<'_>) -> Vec<u8> {
    let kinds = [Kind::Hello, Kind::Push, Kind::Read, Kind::Done, Kind::Data, Kind::Wrote, Kind::Failed];
    let kind = kinds[dice.index(kinds.len())];
    let mut head = Head::new(kind, dice.below(4))
        .of_chunk(ChunkHandle::from_raw(dice.number()), ChunkVersion::from_raw(dice.number()));
    head.offset = dice.small_number();
    let mut payload = dice.bytes(64).to_vec();
    if dice.below(8) == 0 {
        payload.resize(70_000, dice.byte());
    }
    let meta = Bytes::copy_from_slice(dice.bytes(40));
    let mut frame = if head.payload_length() > 0 || !matches!(kind, Kind::Read) {
        Frame::with_payload(head, &(), &payload)
    } else {
        payload.clear();
        head.length = dice.small_number();
        Frame::new(head, &())
    };
    frame.meta = meta;
    let mut bytes = frame.encode().map(|head| head.to_vec()).unwrap_or_default();
    bytes.extend_from_slice(&payload);
    bytes
}

/// A head with random fields and a correct checksum, perhaps without the body that it announces.
fn random_head_with_valid_crc(dice: &mut Dice<'_>) -> Vec<u8> {
    let mut head = Vec::with_capacity(HEAD_BYTES);
    head.extend_from_slice(&frame::MAGIC);
    head.extend_from_slice(&[
        if dice.below(8) == 0 { dice.byte() } else { frame::VERSION },
        dice.byte(),
        0,
        0,
    ]);
    for _ in 0..3 {
        head.extend_from_slice(&dice.number().to_le_bytes());
    }
    for _ in 0..6 {
        head.extend_from_slice(&dice.small_number().to_le_bytes());
    }
    head.extend_from_slice(&crc32fast::hash(&head).to_le_bytes());
    let body = dice.bytes(200);
    head.extend_from_slice(&crc32fast::hash(body).to_le_bytes());
    head.extend_from_slice(body);
    head
}

/// Reads frames with their payloads until the end of the stream or an error.
fn read_all(stream: &[u8], piece: usize) -> Vec<Read> {
    let Ok(runtime) = tokio::runtime::Builder::new_current_thread().build() else { return Vec::new() };
    let mut reader = Pieces { rest: stream, piece };
    let mut found = Vec::new();
    runtime.block_on(async {
        loop {
            let read = match frame::read_frame(&mut reader).await {
                Ok(None) => return,
                Ok(Some(frame)) => {
                    frame::read_and_verify_payload(&mut reader, &frame).await.map(|bytes| (frame, bytes))
                }
                Err(error) => Err(error),
            };
            let ended = read.is_err();
            found.push(read.map_err(|error| error.kind()));
            if ended {
                return;
            }
        }
    });
    found
}

/// A stream that returns at most `piece` bytes a read.
struct Pieces<'a> {
    rest: &'a [u8],
    piece: usize,
}

impl AsyncRead for Pieces<'_> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let count = self.piece.min(self.rest.len()).min(buffer.remaining());
        let (now, later) = self.rest.split_at(count);
        buffer.put_slice(now);
        self.rest = later;
        Poll::Ready(Ok(()))
    }
}

/// A network on which one connection can be made.
struct OneWire(Mutex<Option<DuplexStream>>);

struct Wire(DuplexStream);

impl Net for OneWire {
    fn connect<'a>(&'a self, _: &'a str) -> BoxFuture<'a, io::Result<Connection>> {
        let wire = self.0.lock().take().ok_or(io::ErrorKind::ConnectionRefused);
        Box::pin(async move { Ok(Connection::new(Box::new(Wire(wire?)), None)) })
    }
    fn listen<'a>(&'a self, _: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(async { Err(io::ErrorKind::Unsupported.into()) })
    }
}
impl Stream for Wire {}
impl AsyncRead for Wire {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, buffer)
    }
}
impl tokio::io::AsyncWrite for Wire {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, bytes)
    }
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fuzz_targets_pass_on_corpus_and_random_input() {
        TARGETS.iter().for_each(gfs_fuzz::check);
    }
}
