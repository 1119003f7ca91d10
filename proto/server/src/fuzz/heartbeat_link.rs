//! Fuzz target `heartbeat_link`: both ends of a heartbeat link receive any bytes.

use std::sync::Arc;

use futures::future::BoxFuture;
use gfs_fuzz::Dice;
use gfs_transport::Environment;
use gfs_transport::net::Connection;
use gfs_types::pb;
use gfs_types::size::MESSAGE_BYTES_MAX;
use parking_lot::Mutex;
use prost::Message;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};

use super::{OneWire, STREAM_BYTES_MAX, Wire};
use crate::access::{Authenticator, Gate, with_access_check};
use crate::heartbeat_link::{GREETING, HeartbeatLink, REQUEST_BYTES_MAX};
use crate::monitor::{Monitored, with_monitoring_pages};

/// Each end gets exactly the messages before the first one that is cut off, too long or malformed. It sends nothing
/// but its greeting and whole messages.
pub(super) fn heartbeat_link(data: &[u8]) {
    let Ok(runtime) = tokio::runtime::Builder::new_current_thread().enable_time().build() else { return };
    let stream = some_stream(&mut Dice::new(data));
    runtime.block_on(async {
        check_master(&stream).await;
        check_chunkserver(&stream).await;
    });
}

async fn check_master(stream: &[u8]) {
    let environment = Environment::real();
    let master = Arc::new(OpenMaster(Gate::in_memory(&environment)));
    let pages = with_monitoring_pages(Default::default(), environment.clock, master.clone());
    let routes = with_access_check(pages, master);
    let reply_to = |request: &pb::HeartbeatRequest| pb::HeartbeatReply {
        sequence: request.sequence,
        ..Default::default()
    };
    let received = Mutex::new(Vec::new());
    let answer = |request: pb::HeartbeatRequest| {
        received.lock().extend(framed(&request.encode_to_vec()));
        std::future::ready(Ok(reply_to(&request)))
    };
    let (ours, theirs) = pipe_with(stream).await;
    let ended = HeartbeatLink::serve(Connection::new(Box::new(Wire(ours)), None), &routes, answer).await;
    assert!(ended.is_err(), "a link ends only with an error");
    let (mut requests, mut replies) = (Vec::new(), GREETING.to_vec());
    for request in messages_in::<pb::HeartbeatRequest>(stream, REQUEST_BYTES_MAX) {
        requests.extend(framed(&request.encode_to_vec()));
        replies.extend(framed(&reply_to(&request).encode_to_vec()));
    }
    assert!(*received.lock() == requests, "the master got other requests than were sent");
    assert_eq!(sent_to(theirs).await, replies);
}

async fn check_chunkserver(stream: &[u8]) {
    let (ours, theirs) = pipe_with(stream).await;
    let mut link = HeartbeatLink::connect(&OneWire(Mutex::new(Some(ours))), "master").await.ok();
    assert_eq!(link.is_some(), stream.starts_with(&GREETING));
    let mut replies = messages_in::<pb::HeartbeatReply>(stream, MESSAGE_BYTES_MAX);
    let mut requests = GREETING.to_vec();
    while let Some(open) = link.take() {
        requests.extend(framed(&[]));
        let reply;
        (link, reply) = open.call(&pb::HeartbeatRequest::default()).await.ok().unzip();
        assert_eq!(reply.map(|it| it.encode_to_vec()), replies.next().map(|it| it.encode_to_vec()));
    }
    assert_eq!(sent_to(theirs).await, requests);
}

/// A second reader of the format, which has all bytes at once.
fn messages_in<M: Message + Default>(stream: &[u8], limit: usize) -> impl Iterator<Item = M> {
    let mut rest = stream.strip_prefix(&GREETING).unwrap_or_default();
    std::iter::from_fn(move || {
        let (length, after) = rest.split_first_chunk()?;
        let message;
        (message, rest) = after.split_at_checked(u32::from_be_bytes(*length) as usize)?;
        M::decode(message).ok().filter(|_| message.len() <= limit)
    })
}

fn framed(message: &[u8]) -> Vec<u8> {
    [&u32::try_from(message.len()).unwrap_or(0).to_be_bytes(), message].concat()
}

/// Mostly a greeting, and then messages and other bytes.
fn some_stream(dice: &mut Dice<'_>) -> Vec<u8> {
    let mut stream = if dice.below(8) == 7 { dice.bytes(4).to_vec() } else { GREETING.to_vec() };
    while !dice.is_empty() && stream.len() < STREAM_BYTES_MAX {
        stream.extend(match dice.below(16) {
            0 => dice.bytes(40).to_vec(),
            1 => dice.small_number().to_be_bytes().to_vec(),
            2 => framed(&padding(REQUEST_BYTES_MAX + dice.index(2))),
            3..8 => framed(dice.bytes(200)),
            _ => framed(
                &pb::HeartbeatRequest { sequence: dice.number(), ..Default::default() }.encode_to_vec(),
            ),
        });
    }
    stream
}

/// A message of this length, which must be about a mebibyte. It has only the unknown field 1000.
fn padding(length: usize) -> Vec<u8> {
    let mut message = vec![0xc2, 0x3e];
    // The length of the field takes three bytes.
    let zeros = vec![0; length - message.len() - 3];
    assert!(prost::encode_length_delimiter(zeros.len(), &mut message).is_ok());
    [message, zeros].concat()
}

/// Our end and their end of a pipe. They have sent the stream, and send no more.
async fn pipe_with(stream: &[u8]) -> (DuplexStream, DuplexStream) {
    // Nobody reads the answers meanwhile, so they must fit.
    let (ours, mut theirs) = tokio::io::duplex(2 * stream.len() + 1024);
    assert!(theirs.write_all(stream).await.is_ok() && theirs.shutdown().await.is_ok());
    (ours, theirs)
}

async fn sent_to(mut theirs: DuplexStream) -> Vec<u8> {
    let mut sent = Vec::new();
    assert!(theirs.read_to_end(&mut sent).await.is_ok());
    sent
}

/// The master of an unsecured cluster.
struct OpenMaster(Arc<Gate>);

impl Authenticator for OpenMaster {
    fn gate(&self) -> &Gate {
        &self.0
    }
}

impl Monitored for OpenMaster {
    fn update_gauges(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {})
    }
    fn check_ready(&self) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async { Ok(()) })
    }
}
