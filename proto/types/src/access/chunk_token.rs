//! Chunk access tokens: the right to use one chunk on one chunkserver (docs/develop/protocol.md; decision 0035).
//!
//! ```text
//! terms   0 epoch u64   8 handle u64   16 version u64   24 right u8   25 digest of the other servers, 16 bytes
//! key     HMAC-SHA256(key of the chunkserver, terms); masters send it to the client, who sends it to nobody
//! proof   the first 16 bytes of HMAC-SHA256(key, challenge of the connection)
//! ```
//! Numbers are little endian. A frame shows the terms and the proof in its metadata (`PassMeta`).

mod check;
mod issue;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use prost::Message;
use ring::{digest, hmac};

use crate::id::{ChunkHandle, ChunkVersion, ServerId};
use crate::pb;

pub use check::{ChunkTokenChecker, Sender, sender_of};
pub use issue::ChunkTokenIssuer;

const TERMS_BYTES: usize = 41;
const PROOF_BYTES: usize = 16;
const DIGEST_BYTES: usize = 16;

/// What the holder of a chunk token may do. The numbers are on the wire: never reuse one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum Right {
    Read = 1,
    Write = 2,
    ReadAndWrite = 3,
    /// Store the first content of a new chunk.
    Draft = 4,
}

impl Right {
    pub const ALL: [Self; 4] = [Self::Read, Self::Write, Self::ReadAndWrite, Self::Draft];
}

/// What a chunk token allows, on whichever server.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Terms {
    pub epoch: u64,
    pub handle: ChunkHandle,
    /// The chunk version for which the chunk token was issued. It covers no later version: by then the chunk may belong
    /// only to a snapshot, which the holder may have no right to use.
    pub version: ChunkVersion,
    pub right: Right,
}

/// A hash of the servers, with their addresses, to which a chunkserver may forward a client's data.
type PeerDigest = [u8; DIGEST_BYTES];

impl Terms {
    fn encode(&self, peers: &PeerDigest) -> [u8; TERMS_BYTES] {
        let mut bytes = [0; TERMS_BYTES];
        bytes[..8].copy_from_slice(&self.epoch.to_le_bytes());
        bytes[8..16].copy_from_slice(&self.handle.raw().to_le_bytes());
        bytes[16..24].copy_from_slice(&self.version.raw().to_le_bytes());
        bytes[24] = self.right as u8;
        bytes[25..].copy_from_slice(peers);
        bytes
    }

    fn decode(bytes: &[u8]) -> Option<(Self, PeerDigest)> {
        let number = |at: usize| Some(u64::from_le_bytes(bytes.get(at..at + 8)?.try_into().ok()?));
        let terms = Self {
            epoch: number(0)?,
            handle: ChunkHandle::from_raw(number(8)?),
            version: ChunkVersion::from_raw(number(16)?),
            right: Right::ALL.into_iter().find(|right| bytes.get(24) == Some(&(*right as u8)))?,
        };
        Some((terms, bytes.get(25..)?.try_into().ok()?))
    }
}

/// The digest of some servers. Their order does not count, because the client chooses it.
fn digest_of_peers<'a>(peers: impl Iterator<Item = &'a pb::Replica>) -> PeerDigest {
    let mut peers: Vec<_> = peers.map(|peer| (peer.server, peer.address.as_bytes())).collect();
    peers.sort_unstable();
    let mut context = digest::Context::new(&digest::SHA256);
    for (server, address) in peers {
        context.update(&server.to_le_bytes());
        context.update(&(address.len() as u64).to_le_bytes());
        context.update(address);
    }
    let mut short = [0; DIGEST_BYTES];
    short.copy_from_slice(&context.finish().as_ref()[..DIGEST_BYTES]);
    short
}

/// The random number that a chunkserver sends when a connection opens. A chunk token is proved for this number, so the
/// proof is useless on another connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Challenge(pub [u8; 16]);

impl Challenge {
    /// `None` for the greeting of an older release.
    pub fn from_greeting(greeting: &pb::HelloMeta) -> Option<Self> {
        greeting.challenge.as_ref().try_into().ok().map(Self)
    }
}

fn prove(pass_key: &[u8], challenge: Challenge) -> [u8; PROOF_BYTES] {
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, pass_key), &challenge.0);
    let mut proof = [0; PROOF_BYTES];
    proof.copy_from_slice(&tag.as_ref()[..PROOF_BYTES]);
    proof
}

/// Compares two secrets in a time that does not depend on where they differ.
fn is_same_secret(ours: &[u8], theirs: &[u8]) -> bool {
    let difference = ours.iter().zip(theirs).fold(0, |all, (a, b)| std::hint::black_box(all | (a ^ b)));
    ours.len() == theirs.len() && difference == 0
}

/// A chunk token in the hands of a client.
#[derive(Debug)]
pub struct ChunkToken {
    message: pb::Pass,
    /// The encoded `PassMeta` for the connection that was used last. The lock is held only briefly.
    last_shown: Mutex<Option<(Challenge, Bytes)>>,
}

impl ChunkToken {
    pub fn transport(&self) -> pb::Transport {
        self.message.transport()
    }

    /// Returns a frame's metadata with this chunk token appended, proved for the connection with this challenge.
    pub fn add_to(&self, meta: &[u8], challenge: Challenge) -> Bytes {
        let mut last = self.last_shown.lock();
        let shown = match &*last {
            Some((known, shown)) if *known == challenge => shown,
            Some(_) | None => {
                let chunk_token =
                    [&self.message.terms[..], &prove(&self.message.key, challenge)].concat().into();
                &last.insert((challenge, pb::PassMeta { pass: chunk_token }.encode_to_vec().into())).1
            }
        };
        // Two protobuf messages in a row read as one with the fields of both.
        let mut both = BytesMut::with_capacity(meta.len() + shown.len());
        both.extend_from_slice(meta);
        both.extend_from_slice(shown);
        both.freeze()
    }
}

impl PartialEq for ChunkToken {
    fn eq(&self, other: &Self) -> bool {
        self.message == other.message
    }
}
impl Eq for ChunkToken {}

impl std::fmt::Debug for pb::Pass {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Pass({:?} on s{})", Terms::decode(&self.terms).map(|(terms, _)| terms), self.server)
    }
}

/// The chunk tokens for the servers of one chunk; none in an unsecured cluster. Cheap to clone.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ChunkTokens(Option<Arc<[ChunkToken]>>);

impl ChunkTokens {
    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }
    #[inline]
    pub fn for_server(&self, server: ServerId) -> Option<&ChunkToken> {
        self.0.as_ref()?.iter().find(|chunk_token| chunk_token.message.server == server.raw())
    }
}

impl From<Vec<pb::Pass>> for ChunkTokens {
    fn from(messages: Vec<pb::Pass>) -> Self {
        // Copy the bytes: they would keep the buffer of the master's whole answer alive.
        let hold = |message: pb::Pass| {
            let (terms, key) = (Bytes::copy_from_slice(&message.terms), Bytes::copy_from_slice(&message.key));
            ChunkToken { message: pb::Pass { terms, key, ..message }, last_shown: Mutex::default() }
        };
        Self((!messages.is_empty()).then(|| messages.into_iter().map(hold).collect()))
    }
}
