//! Links to chunkservers: pooled, multiplexed connections for data frames. Used by clients and chunkservers.
//!
//! Each peer has one connection for small frames and up to [`BULK_LINKS_MAX`] for large ones, so that a small frame
//! never waits behind a large one. Failed and idle connections are dropped; the next call opens a new one.

mod byte_counter;
mod calls;
mod connection;
mod forward;
mod greeting;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use gfs_types::access::chunk_token::{ChunkToken, ChunkTokens};
use gfs_types::error::{Error, Result};
use gfs_types::frame::{Frame, Kind};
use gfs_types::id::{ClusterId, ServerId};
use gfs_types::pb;
use gfs_types::size::BLOCK_BYTES;
use gfs_types::time::Moment;
use parking_lot::Mutex;

use crate::Environment;
use crate::trace::{Callee, OutgoingCall, SpanStore};

pub use calls::{Mutation, Range, ReadOptions, ReadReply, Source};
pub use connection::{CALLS_MAX, SIGN_OF_LIFE_PERIOD};
pub use forward::Forward;

use connection::{Body, Call, Link, SendError};

const LOG_TARGET: &str = "gfs_proto::link";

/// How long a call waits for its answer if its frame has no `deadline_ms`.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// How long connecting and the exchange of `Hello` frames may take.
pub const GREETING_TIMEOUT: Duration = Duration::from_secs(2);
/// A connection without calls is closed after this long.
pub const IDLE_CLOSE: Duration = Duration::from_secs(60);
/// Maximum number of connections to one peer for large frames. The same limit holds for small frames with
/// large answers.
pub const BULK_LINKS_MAX: usize = 4;
/// A connection for large frames counts as busy when it has this many calls: one is being sent, one waits.
const BULK_CALLS_EACH: usize = 2;
/// Frames are large if their payload, or that of the answer, is longer than this.
const SMALL_BYTES_MAX: u32 = BLOCK_BYTES;
/// Above this number of peers, peers without connections are forgotten.
const PEERS_MAX: usize = 256;

/// A chunkserver: its id and its last known address.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Peer {
    /// The expected server. Another server at this address refuses the connection ([`Error::WrongServer`]). 0
    /// accepts any server.
    pub server: ServerId,
    /// `host:port`.
    pub address: String,
}

impl From<&pb::Replica> for Peer {
    fn from(replica: &pb::Replica) -> Self {
        Self { server: ServerId::from_raw(replica.server), address: replica.address.clone() }
    }
}
impl From<&Peer> for pb::Replica {
    fn from(peer: &Peer) -> Self {
        Self { server: peer.server.raw(), address: peer.address.clone(), rack: String::new() }
    }
}
impl std::fmt::Display for Peer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} at {}", self.server, self.address)
    }
}

/// All links of one process. Cheap to clone; the connections close with the last clone.
#[derive(Clone)]
pub struct Links {
    shared: Arc<Shared>,
    /// The chunk access tokens that are sent with calls: see [`Links::showing`].
    chunk_tokens: ChunkTokens,
}

struct Shared {
    environment: Environment,
    /// Our own identity. Behind a lock, because it is learnt after the start.
    identity: Mutex<Option<Identity>>,
    /// Every call finds or adds its peer here. The lock is never held across an await.
    peers: Mutex<BTreeMap<Route, Peers>>,
    span_store: OnceLock<Arc<SpanStore>>,
}

type Peers = BTreeMap<Peer, Arc<PeerLinks>>;

/// Whether to connect with or without TLS, as a chunk access token says. `None` (no chunk access token): the
/// [`crate::net::Net`] decides.
type Route = Option<pb::Transport>;

#[derive(Clone, Copy)]
struct Identity {
    cluster: ClusterId,
    from: Option<ServerId>,
}

#[derive(Default)]
struct PeerLinks {
    small: LinkPool,
    /// Connections for large frames, which may have to wait until the peer reads them.
    bulk: LinkPool,
    /// Connections for small frames with large answers.
    reads: LinkPool,
}

/// The connections to one peer for one kind of frames: see [`PeerLinks`].
#[derive(Default)]
struct LinkPool {
    /// Every call picks its connection here. The lock is never held across an await.
    links: Mutex<Vec<Arc<Link>>>,
    /// A caller locks this while connecting, so that other callers share the attempt. Contains the last
    /// failure and its time.
    connecting: tokio::sync::Mutex<Option<(Moment, Error)>>,
}

impl std::fmt::Debug for Links {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Links({} peers)", self.shared.peers.lock().values().map(Peers::len).sum::<usize>())
    }
}

impl Links {
    /// Links without an identity; connections are opened by the first call.
    pub fn new(environment: &Environment) -> Self {
        let environment = environment.clone();
        let shared = Shared {
            environment,
            identity: Mutex::default(),
            peers: Mutex::default(),
            span_store: OnceLock::new(),
        };
        Self { shared: Arc::new(shared), chunk_tokens: ChunkTokens::default() }
    }

    /// The same links, for calls about one chunk: each call carries the chunk access token for its server, if there is one.
    pub fn showing(&self, chunk_tokens: &ChunkTokens) -> Self {
        Self { shared: self.shared.clone(), chunk_tokens: chunk_tokens.clone() }
    }

    /// Sets where the operations that use these links leave their spans.
    pub fn set_notebook(&self, span_store: Arc<SpanStore>) {
        self.shared.span_store.get_or_init(|| span_store);
    }
    pub fn notebook(&self) -> Option<&Arc<SpanStore>> {
        self.shared.span_store.get()
    }

    fn route_to(&self, peer: &Peer) -> Route {
        self.chunk_tokens.for_server(peer.server).map(ChunkToken::transport)
    }

    /// Sets our identity, which new connections send in their greeting: the cluster, and our server id
    /// (`None` for a client). Without an identity, the peer's cluster is not checked.
    pub fn set_identity(&self, cluster: ClusterId, from: Option<ServerId>) {
        *self.shared.identity.lock() = Some(Identity { cluster, from });
    }

    /// Sends one frame with its payload and returns the answer; a [`Kind::Failed`] answer is returned as its
    /// error. Sets the request number. Concurrent calls may finish in any order. Frames with a payload over
    /// 64 KiB, in either direction, use separate connections.
    ///
    /// # Errors
    /// The error that the peer answered; [`Error::Unavailable`] if there is no connection, the connection
    /// failed, or no answer came in time (the request may have been carried out); [`Error::Busy`] if the
    /// deadline passed in our own queue (the request was not sent); [`Error::Corrupt`] if the answer's
    /// payload does not match its checksums; [`Error::BadArgument`] for a frame over the limits.
    ///
    /// # Cancel safety
    /// The frame of a dropped call is sent either not at all or completely; its answer is discarded.
    pub async fn call(&self, peer: &Peer, frame: Frame, payload: Vec<Bytes>) -> Result<(Frame, Bytes)> {
        let timed = self.begin_timing(peer, &frame);
        let (call, left) = self.enqueue_with_payload(peer, &frame, payload).await?;
        end_timing(timed, call.wait_for_answer(left).await)
    }

    /// Like `call`, for clients with slow links: the call does not time out while the connection still
    /// transfers a large frame or answer.
    async fn call_allowing_slow_link(
        &self,
        peer: &Peer,
        frame: Frame,
        payload: Vec<Bytes>,
    ) -> Result<(Frame, Bytes)> {
        let timed = self.begin_timing(peer, &frame);
        let (call, left) = self.enqueue_with_payload(peer, &frame, payload).await?;
        let call = if is_large(&frame) { call.allow_slow_link() } else { call };
        end_timing(timed, call.wait_for_answer(left).await)
    }

    fn begin_timing(&self, peer: &Peer, frame: &Frame) -> Option<OutgoingCall> {
        OutgoingCall::begin(self.notebook(), frame.head.kind.name(), &Callee::Chunkserver(peer.server))
    }

    async fn enqueue_with_payload(
        &self,
        peer: &Peer,
        frame: &Frame,
        payload: Vec<Bytes>,
    ) -> Result<(Call, Duration)> {
        let length: usize = payload.iter().map(Bytes::len).sum();
        if length != frame.head.payload_length() as usize {
            return Err(Error::bad_argument(
                "a message's data does not have the length that its header states",
            ));
        }
        self.enqueue(peer, frame, || Body::Whole(payload.clone())).await
    }

    /// Starts to send a frame whose payload is passed on piece by piece while it is still being received.
    pub async fn forward(&self, peer: &Peer, frame: Frame) -> Result<Forward> {
        let mut ends = None;
        let body = || {
            let (body, new_ends) = forward::piece_channels();
            ends = Some(new_ends);
            body
        };
        let (call, left) = self.enqueue(peer, &frame, body).await?;
        let ends =
            ends.ok_or_else(|| Error::internal("a message to a chunkserver was queued without its data"))?;
        Ok(Forward::new(call, ends, left, peer.server))
    }

    /// Puts a frame into the queue of a connection; returns the time that is left to wait for the answer.
    async fn enqueue(
        &self,
        peer: &Peer,
        frame: &Frame,
        mut body: impl FnMut() -> Body,
    ) -> Result<(Call, Duration)> {
        let started = self.shared.environment.clock.moment();
        let timeout = timeout_of(frame);
        let mut is_linked = false;
        let sent = async {
            loop {
                is_linked = false;
                let link = self.pick_or_open_link(peer, frame).await?;
                is_linked = true;
                match link.send(frame, self.chunk_tokens.for_server(peer.server), body()).await {
                    Ok(call) => return Ok(call),
                    Err(SendError::Closed) => {}
                    Err(SendError::Refused(error)) => return Err(error),
                }
            }
        };
        let sent = tokio::time::timeout(timeout, sent).await;
        let call = sent.map_err(|_| match is_linked {
            true => Error::Busy { what: format!("the connection to {peer}") },
            false => Error::unavailable(format!("can't connect to {peer}")),
        })??;
        Ok((call, timeout.saturating_sub(self.shared.environment.clock.moment().since(started))))
    }

    /// An open connection for this frame.
    async fn pick_or_open_link(&self, peer: &Peer, frame: &Frame) -> Result<Arc<Link>> {
        let links = self.peer_links(peer);
        match is_large(frame) {
            true if frame.head.payload_length() == 0 => {
                self.pick_or_connect(peer, &links.reads, BULK_LINKS_MAX).await
            }
            true => self.pick_or_connect(peer, &links.bulk, BULK_LINKS_MAX).await,
            false => self.pick_or_connect(peer, &links.small, 1).await,
        }
    }

    fn peer_links(&self, peer: &Peer) -> Arc<PeerLinks> {
        let mut routes = self.shared.peers.lock();
        let peers = routes.entry(self.route_to(peer)).or_default();
        if let Some(links) = peers.get(peer) {
            return links.clone();
        }
        if peers.len() >= PEERS_MAX {
            peers.retain(|_, links| {
                [&links.small, &links.bulk, &links.reads].iter().any(|it| !it.is_unused())
            });
        }
        let links = Arc::<PeerLinks>::default();
        peers.insert(peer.clone(), links.clone());
        links
    }

    /// The least busy connection. Opens a new connection if all are busy and the limit is not reached.
    async fn pick_or_connect(&self, peer: &Peer, pool: &LinkPool, links_max: usize) -> Result<Arc<Link>> {
        let started = self.shared.environment.clock.moment();
        let enough = |link: &Link, count| count >= links_max || link.calls_in_flight() < BULK_CALLS_EACH;
        if let (Some(least), count) = pool.prune_and_find_least_busy() {
            if enough(&least, count) {
                return Ok(least);
            }
            return match pool.connecting.try_lock() {
                // Another caller is connecting already.
                Err(_) => Ok(least),
                Ok(_connecting) => Ok(self.connect(peer, pool).await.unwrap_or(least)),
            };
        }
        let mut last_failure = pool.connecting.lock().await;
        if let (Some(least), count) = pool.prune_and_find_least_busy() {
            if enough(&least, count) {
                return Ok(least);
            }
            return Ok(self.connect(peer, pool).await.unwrap_or(least));
        }
        // If an attempt failed while we waited for the lock, return the same error.
        if let Some((failed, error)) = &*last_failure
            && *failed > started
        {
            return Err(error.clone());
        }
        let result = self.connect(peer, pool).await;
        *last_failure =
            result.as_ref().err().map(|error| (self.shared.environment.clock.moment(), error.clone()));
        result
    }

    async fn connect(&self, peer: &Peer, pool: &LinkPool) -> Result<Arc<Link>> {
        let identity = *self.shared.identity.lock();
        let greeting = Link::connect(&self.shared.environment, peer, identity, self.route_to(peer));
        let link = tokio::time::timeout(GREETING_TIMEOUT, greeting).await.map_err(|_| {
            Error::unavailable(format!("{peer} does not answer the handshake: is this a gfs chunkserver?"))
        })??;
        pool.links.lock().push(link.clone());
        tracing::debug!(target: LOG_TARGET, %peer, "connected to a chunkserver");
        Ok(link)
    }
}

impl LinkPool {
    fn is_unused(&self) -> bool {
        self.prune_and_find_least_busy().0.is_none() && self.connecting.try_lock().is_ok()
    }

    /// The connection with the fewest calls, and how many connections there are.
    fn prune_and_find_least_busy(&self) -> (Option<Arc<Link>>, usize) {
        let mut links = self.links.lock();
        links.retain(|link| !link.is_closed());
        (links.iter().min_by_key(|link| link.calls_in_flight()).cloned(), links.len())
    }
}

fn end_timing(timed: Option<OutgoingCall>, answer: Result<(Frame, Bytes)>) -> Result<(Frame, Bytes)> {
    match (timed, &answer) {
        (Some(timed), Ok((frame, _))) => timed.answered(|| frame.served()),
        (None, _) | (_, Err(Error::Unavailable { .. })) => {}
        (Some(timed), Err(_)) => timed.refused(),
    }
    answer
}

/// Whether a frame uses the connections for large frames. For a read, the length of the answer counts,
/// because the answer comes on the same connection.
fn is_large(frame: &Frame) -> bool {
    frame.head.length > SMALL_BYTES_MAX || matches!(frame.head.kind, Kind::Push | Kind::DraftPart)
}

/// How long the caller of this frame waits.
fn timeout_of(frame: &Frame) -> Duration {
    match frame.head.deadline_ms {
        0 => CALL_TIMEOUT,
        deadline_ms => Duration::from_millis(deadline_ms.into()),
    }
}
