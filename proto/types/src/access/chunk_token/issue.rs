//! Makes chunk access tokens, and receipts: signatures that prove that the masters gave a draft's handle to this user.

use crate::cache::BoundedCache;
use bytes::Bytes;
use parking_lot::Mutex;
use ring::hmac;

use super::{PeerDigest, Right, Terms, digest_of_peers, is_same_secret};
use crate::access::server_chunk_token_key;
use crate::id::{ChunkHandle, ServerId};
use crate::pb;

/// Maximum number of cached chunkserver keys.
const KEYS_MAX: usize = 4096;

/// Makes chunk tokens with the cluster's root key, from which the key of each chunkserver is derived.
pub struct ChunkTokenIssuer {
    root: Vec<u8>,
    receipts: hmac::Key,
    /// Cached chunkserver keys, which halve the work of making a chunk token. The lock is held only briefly.
    server_keys: Mutex<BoundedCache<u64, hmac::Key, KEYS_MAX>>,
}

impl std::fmt::Debug for ChunkTokenIssuer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("ChunkTokenIssuer")
    }
}

impl ChunkTokenIssuer {
    pub fn new(root: &[u8]) -> Self {
        let receipts = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, root), b"receipts for drafts");
        let receipts = hmac::Key::new(hmac::HMAC_SHA256, receipts.as_ref());
        Self { root: root.to_vec(), receipts, server_keys: Mutex::default() }
    }

    pub fn has_root(&self, root: &[u8]) -> bool {
        self.root == root
    }

    /// A chunk token for each of these servers. If it allows sending data, the server may forward it to the others.
    pub fn issue(&self, terms: Terms, servers: &[pb::Replica], transport: pb::Transport) -> Vec<pb::Pass> {
        let chunk_token_for = |replica: &pb::Replica| {
            let peers = match terms.right {
                Right::Read => PeerDigest::default(),
                Right::Write | Right::ReadAndWrite | Right::Draft => {
                    digest_of_peers(servers.iter().filter(|other| other.server != replica.server))
                }
            };
            let terms = terms.encode(&peers);
            let key = hmac::sign(&self.key_of(replica.server), &terms);
            pb::Pass {
                server: replica.server,
                terms: Bytes::copy_from_slice(&terms),
                key: Bytes::copy_from_slice(key.as_ref()),
                transport: transport.into(),
            }
        };
        servers.iter().map(chunk_token_for).collect()
    }

    fn key_of(&self, server: u64) -> hmac::Key {
        let mut keys = self.server_keys.lock();
        let derive = || server_chunk_token_key(&self.root, ServerId::from_raw(server));
        keys.get_or_insert_with(server, || hmac::Key::new(hmac::HMAC_SHA256, &derive())).clone()
    }

    /// The receipt for a draft on these servers that is given to the user with this id.
    pub fn receipt(&self, user: u64, handle: ChunkHandle, servers: &[u64]) -> Bytes {
        let mut context = hmac::Context::with_key(&self.receipts);
        for number in [user, handle.raw()].iter().chain(servers) {
            context.update(&number.to_le_bytes());
        }
        Bytes::copy_from_slice(context.sign().as_ref())
    }

    pub fn is_receipt(&self, shown: &[u8], user: u64, handle: ChunkHandle, servers: &[u64]) -> bool {
        is_same_secret(&self.receipt(user, handle, servers), shown)
    }
}
