//! Decides which frames of a connection are served, and ends connections that don't authenticate with a chunk access
//! token or a certificate (docs/develop/protocol.md, Chunk access tokens).

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use std::time::Duration;

use gfs_proto::access::chunk_token::{Challenge, ChunkTokenChecker, Sender, sender_of};
use gfs_proto::access::{Caller, Credential, Gate, Mode, Role, secured_error};
use gfs_proto::frame::{Frame, Head, Kind};
use gfs_proto::id::Uuid;
use gfs_proto::net::Connection;
use gfs_proto::{Error, Result, pb};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::handler::Handler;

/// Limit on unauthenticated connections in a secured cluster. At the limit, a new connection ends the oldest one. Real
/// clients show their chunk access token at once, so idle unauthenticated connections can't lock them out.
pub(super) const NEWCOMERS_MAX: usize = 512;
/// In a secured cluster, how long a new connection may stay open without a valid chunk access token or certificate.
pub(super) const UNPROVED_MAX: Duration = Duration::from_secs(6);
/// How long an authenticated connection stays open after its latest frame was refused. This is long enough for its
/// earlier requests to finish.
pub(super) const REFUSED_MAX: Duration = Duration::from_secs(120);
/// How often `UNPROVED_MAX` and `REFUSED_MAX` are checked.
const WATCH_PERIOD: Duration = Duration::from_secs(2);

/// The connections that have not shown a valid chunk access token or certificate yet, the oldest first.
#[derive(Debug, Default)]
pub(super) struct Newcomers {
    next: AtomicU64,
    /// Locked for single operations only.
    waiting: Mutex<BTreeMap<u64, CancellationToken>>,
}

/// A connection's entry in [`Newcomers`]. Dropping this value removes the entry.
#[derive(Debug)]
pub(super) struct Newcomer<'a> {
    all: &'a Newcomers,
    number: u64,
}

impl Newcomers {
    /// Adds a connection. Cancelling `end` must close that connection.
    pub(super) fn add(&self, end: &CancellationToken) -> Newcomer<'_> {
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        let mut waiting = self.waiting.lock();
        if waiting.len() >= NEWCOMERS_MAX
            && let Some((_, oldest)) = waiting.pop_first()
        {
            oldest.cancel();
        }
        waiting.insert(number, end.clone());
        Newcomer { all: self, number }
    }
}

impl Drop for Newcomer<'_> {
    fn drop(&mut self) {
        self.all.waiting.lock().remove(&self.number);
    }
}

/// The authentication state of a connection: `UNPROVED`, `PROVED` or `REFUSED`.
#[derive(Debug, Default)]
pub(super) struct Standing(AtomicU8);

const UNPROVED: u8 = 0;
const PROVED: u8 = 1;
/// The connection has authenticated before, but its last frame was refused.
const REFUSED: u8 = 2;

impl Standing {
    /// Returns when the cluster is secured and the connection has lacked a valid chunk access token or certificate for
    /// too long.
    pub(super) async fn wait_until_overdue(&self, gate: &Gate) {
        let mut waited = Duration::ZERO;
        loop {
            tokio::time::sleep(WATCH_PERIOD).await;
            let standing = self.0.load(Ordering::Relaxed);
            let lacks_rights = standing != PROVED && gate.mode() == Mode::Closed;
            waited = if lacks_rights { waited + WATCH_PERIOD } else { Duration::ZERO };
            if waited >= if standing == UNPROVED { UNPROVED_MAX } else { REFUSED_MAX } {
                return;
            }
        }
    }
}

/// Checks the greeting and the frames of one connection for a valid chunk access token or certificate.
pub(super) struct Guard<'a, H> {
    handler: &'a H,
    standing: &'a Standing,
    newcomer: Option<Newcomer<'a>>,
    address: Option<SocketAddr>,
    credential: Credential,
    is_encrypted: bool,
    challenge: Challenge,
    passes: ChunkTokenChecker,
    /// Whether the peer's greeting says that it is a chunkserver. The claim is not verified.
    claims_to_be_server: bool,
    /// Whether the peer's greeting was meant for another server or cluster. The peer got no error for that,
    /// because an unauthenticated peer must not learn which server this is.
    is_misdirected: bool,
}

impl<'a, H: Handler> Guard<'a, H> {
    pub(super) fn new(
        handler: &'a H,
        connection: &Connection,
        challenge: Challenge,
        standing: &'a Standing,
        newcomer: Option<Newcomer<'a>>,
    ) -> Self {
        Self {
            handler,
            standing,
            newcomer,
            address: connection.peer(),
            credential: connection.credential().clone(),
            is_encrypted: connection.is_encrypted(),
            challenge,
            passes: ChunkTokenChecker::new(challenge),
            claims_to_be_server: false,
            is_misdirected: false,
        }
    }

    /// The peer's uuid, if it has shown the certificate of a chunkserver whose key is not revoked.
    fn certified_peer(&self) -> Option<Uuid> {
        match self.handler.gate().identify(&self.credential) {
            Ok(Caller::Server(server)) if server.role == Role::Chunkserver => Some(server.uuid),
            Ok(_) | Err(_) => None,
        }
    }

    /// The answer to the peer's greeting.
    pub(super) fn greet(&mut self, hello: &pb::HelloMeta) -> Result<pb::HelloMeta> {
        self.claims_to_be_server = hello.from != 0;
        let challenge = if hello.passes { self.challenge.0.to_vec().into() } else { Default::default() };
        let introduction = self.introduce_server(hello);
        if self.certified_peer().is_some() {
            self.mark_proved();
        } else if self.handler.gate().mode() == Mode::Closed {
            // Guard greeting_tells: an unauthenticated peer must not learn which server or cluster this is.
            self.is_misdirected = introduction.is_err();
            return match hello.passes && !self.claims_to_be_server {
                true => Ok(pb::HelloMeta { challenge, ..Default::default() }),
                false => Err(secured_error()),
            };
        }
        Ok(pb::HelloMeta { challenge, ..introduction? })
    }

    fn introduce_server(&self, hello: &pb::HelloMeta) -> Result<pb::HelloMeta> {
        let (cluster, server) = self.handler.identity()?;
        // A new client may not know its cluster yet; a chunkserver always does.
        let knows = !hello.cluster.is_empty() || hello.from != 0;
        if knows && hello.cluster != cluster.to_string() {
            return Err(Error::wrong_cluster(cluster, &hello.cluster));
        }
        if hello.server != 0 && hello.server != server.raw() {
            return Err(Error::WrongServer { ours: server.raw(), theirs: hello.server });
        }
        Ok(pb::HelloMeta {
            cluster: cluster.to_string(),
            server: hello.server,
            from: server.raw(),
            signs_of_life: true,
            drafts: true,
            ..Default::default()
        })
    }

    /// Checks a frame before its payload is read. An inner error is sent as the answer to the frame. An outer error
    /// ends the connection.
    pub(super) fn check(&mut self, frame: &Frame) -> io::Result<Result<()>> {
        let allowed = self.check_sender(frame)?;
        // Only the leader's orders make shards. Any chunkserver may send a `Draft`, which could plant one.
        if allowed.is_ok() && frame.head.handle.is_shard() && frame.head.kind != Kind::Read {
            return Ok(Err(Error::bad_argument(
                "this request would write to an erasure-coded shard, but shards are read-only",
            )));
        }
        Ok(allowed)
    }

    fn check_sender(&mut self, frame: &Frame) -> io::Result<Result<()>> {
        let mode = self.handler.gate().mode();
        if mode != Mode::Closed {
            if self.is_misdirected {
                return Err(io::Error::other(
                    "this chunkserver is not the server that the caller wanted to reach: the caller has an outdated address for that server",
                ));
            }
            if mode == Mode::Prepared {
                self.note_credentials(frame);
            }
            return Ok(Ok(()));
        }
        let Head { handle, version, .. } = frame.head;
        match (sender_of(frame.head.kind), self.certified_peer()) {
            // The peer was admitted as a chunkserver, but since then its key was revoked or the cluster was secured.
            (_, None) if self.claims_to_be_server => Err(io::ErrorKind::PermissionDenied.into()),
            (Sender::Anybody | Sender::Nobody, _) => Err(io::ErrorKind::InvalidInput.into()),
            (Sender::Member, Some(server)) => Ok(self.handler.check_member(server, handle, version)),
            (Sender::HolderOrChunkserver(_), Some(_)) => Ok(Ok(())),
            _ if self.has_valid_chunk_token(frame) => {
                self.mark_proved();
                Ok(Ok(()))
            }
            (_, certified) => {
                // A sibling with an outdated chunk access token still has its certificate.
                if certified.is_none() && self.standing.0.load(Ordering::Relaxed) == PROVED {
                    self.standing.0.store(REFUSED, Ordering::Relaxed);
                }
                metrics::counter!("gfs_refused_passes_total").increment(1);
                Ok(Err(Error::PassRefused { handle }))
            }
        }
    }

    fn has_valid_chunk_token(&mut self, frame: &Frame) -> bool {
        let gate = self.handler.gate();
        let is_way_allowed = self.is_encrypted || gate.policy().plain_data;
        let check = gate.pass_check().filter(|_| is_way_allowed && !self.is_misdirected);
        check.is_some_and(|check| self.passes.admits(frame, &check.key, check.oldest_epoch))
    }

    /// In a prepared cluster, records clients that show no chunk access token: securing the cluster would lock them
    /// out. Clients with an outdated chunk access token are not recorded, since they can get a new one. Nor are
    /// chunkservers: the masters track those.
    fn note_credentials(&mut self, frame: &Frame) {
        if self.has_valid_chunk_token(frame) {
            self.mark_proved();
        } else if !self.claims_to_be_server && !ChunkTokenChecker::is_pass_shown(frame) {
            let is_read = frame.head.kind == Kind::Read;
            self.handler.gate().note_stranger(self.address, if is_read { "Data/Read" } else { "Data/Write" });
        }
    }

    fn mark_proved(&mut self) {
        self.newcomer = None;
        self.standing.0.store(PROVED, Ordering::Relaxed);
    }
}
