//! Who may send which kind of frame to a chunkserver of a secured cluster, and the check of chunk access tokens.

use crate::cache::BoundedCache;
use ring::hmac;

use super::{
    Challenge, PROOF_BYTES, PeerDigest, Right, TERMS_BYTES, Terms, digest_of_peers, is_same_secret, prove,
};
use crate::frame::{Frame, Kind};
use crate::pb;

/// Maximum number of verified chunk tokens that a connection caches.
pub(super) const REMEMBERED_MAX: usize = 256;

/// Who may send a kind of frame to a chunkserver.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Sender {
    /// Anybody, as the first frame of a connection.
    Anybody,
    /// The holder of a chunk token with one of these rights.
    Holder(&'static [Right]),
    /// Like `Holder`; also any chunkserver, because it forwards such frames.
    HolderOrChunkserver(&'static [Right]),
    /// A chunkserver that is a member of the chunk's grant.
    Member,
    /// Nobody: frames of this kind are answers, not requests.
    Nobody,
}

/// Who may send frames of this kind.
pub const fn sender_of(kind: Kind) -> Sender {
    const WRITERS: &[Right] = &[Right::Write, Right::ReadAndWrite];
    match kind {
        Kind::Hello => Sender::Anybody,
        Kind::Read => Sender::Holder(&[Right::Read, Right::ReadAndWrite]),
        Kind::Write | Kind::Append | Kind::Outcome => Sender::Holder(WRITERS),
        Kind::Push => Sender::HolderOrChunkserver(WRITERS),
        Kind::Draft | Kind::DraftPart => Sender::HolderOrChunkserver(&[Right::Draft]),
        Kind::Apply | Kind::Fetch | Kind::Committed => Sender::Member,
        Kind::Done
        | Kind::Wrote
        | Kind::Applied
        | Kind::Data
        | Kind::CommittedIs
        | Kind::OutcomeIs
        | Kind::Working
        | Kind::PartStored
        | Kind::Failed => Sender::Nobody,
    }
}

/// Checks the chunk tokens that are shown on one connection.
pub struct ChunkTokenChecker {
    challenge: Challenge,
    /// The server's key, under which the chunk tokens in `genuine` were checked.
    key: [u8; 32],
    pub(super) genuine: BoundedCache<[u8; TERMS_BYTES + PROOF_BYTES], (), REMEMBERED_MAX>,
}

impl std::fmt::Debug for ChunkTokenChecker {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "ChunkTokenChecker({} tokens)", self.genuine.len())
    }
}

impl ChunkTokenChecker {
    pub fn new(challenge: Challenge) -> Self {
        Self { challenge, key: [0; 32], genuine: BoundedCache::default() }
    }

    /// Whether the frame carries a chunk token, valid or not.
    pub fn is_pass_shown(frame: &Frame) -> bool {
        frame.meta::<pb::PassMeta>().is_ok_and(|meta| !meta.pass.is_empty())
    }

    /// Whether the frame shows a chunk token that allows it, on the server with this key.
    pub fn admits(&mut self, frame: &Frame, key: &[u8; 32], oldest_epoch: u64) -> bool {
        let Ok(pb::PassMeta { pass: chunk_token }) = frame.meta() else { return false };
        let Ok(shown) = chunk_token.as_ref().try_into() else { return false };
        let Some((terms, peers)) = Terms::decode(&chunk_token[..TERMS_BYTES]) else { return false };
        // Check the proof first, so that a caller without a valid chunk token can't learn `oldest_epoch` from the timing.
        self.verify_and_remember(shown, key) && terms.epoch >= oldest_epoch && allows(&terms, &peers, frame)
    }

    fn verify_and_remember(&mut self, shown: [u8; TERMS_BYTES + PROOF_BYTES], key: &[u8; 32]) -> bool {
        if self.key != *key {
            self.genuine.clear();
            self.key = *key;
        }
        if self.genuine.get(&shown).is_some() {
            return true;
        }
        let (terms, proof) = shown.split_at(TERMS_BYTES);
        let pass_key = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), terms);
        is_same_secret(&prove(pass_key.as_ref(), self.challenge), proof)
            && self.genuine.insert(shown, ()).is_none()
    }
}

fn allows(terms: &Terms, peers: &PeerDigest, frame: &Frame) -> bool {
    let head = &frame.head;
    let (Sender::Holder(rights) | Sender::HolderOrChunkserver(rights)) = sender_of(head.kind) else {
        return false;
    };
    if head.handle != terms.handle || !rights.contains(&terms.right) {
        return false;
    }
    let are_named = |others: &[pb::Replica]| others.is_empty() || digest_of_peers(others.iter()) == *peers;
    let is_chain_named = || frame.meta::<pb::PushMeta>().is_ok_and(|meta| are_named(&meta.chain));
    if head.kind == Kind::Push {
        // No version check for a push: pushed data changes nothing until a write, which is checked, refers to it.
        is_chain_named()
    } else if head.kind == Kind::DraftPart {
        head.version == terms.version && is_chain_named()
    } else if head.kind == Kind::Draft {
        head.version == terms.version
            && frame.meta::<pb::DraftMeta>().is_ok_and(|meta| are_named(&meta.others))
    } else if head.kind == Kind::Read {
        // A chunk token also allows reads that name an older version. The replica decides whether it serves them.
        head.version <= terms.version
    } else {
        head.version == terms.version
    }
}
