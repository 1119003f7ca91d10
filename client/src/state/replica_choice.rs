//! What a client prefers among the replicas of a chunk: near ones, quick ones, and else those that its seed picks.

use std::sync::Arc;

use gfs_types::id::ChunkHandle;

use crate::state::latencies::Latencies;
use crate::state::local_host::LocalHost;
use crate::values::entry::Server;

/// Clones share what they learn about servers.
#[derive(Clone)]
pub(crate) struct ReplicaChoice {
    latencies: Arc<Latencies>,
    local_host: Arc<LocalHost>,
    /// Random seed: decides which of several equally good servers this client uses.
    seed: u64,
}

impl ReplicaChoice {
    pub(crate) fn new(local_host: LocalHost) -> Self {
        Self { latencies: Arc::default(), local_host: Arc::new(local_host), seed: 0 }
    }
    pub(crate) fn with_seed(self, seed: u64) -> Self {
        Self { seed, ..self }
    }
    pub(crate) fn latencies(&self) -> &Arc<Latencies> {
        &self.latencies
    }
    pub(crate) fn is_local(&self, host: &str) -> bool {
        self.local_host.is_local(host)
    }
    /// The replicas in a random order, which is always the same for this client and chunk.
    pub(crate) fn shuffle(&self, handle: ChunkHandle, replicas: &[Server]) -> Vec<Server> {
        shuffle_by_seed(replicas, self.seed ^ handle.raw())
    }
}

pub(crate) fn shuffle_by_seed(servers: &[Server], seed: u64) -> Vec<Server> {
    let mut servers = servers.to_vec();
    servers.sort_by_key(|server| scramble_bits(scramble_bits(seed) ^ server.id.raw()));
    servers
}

/// Scatters the bits of a number (splitmix64).
fn scramble_bits(number: u64) -> u64 {
    let number = number.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let number = (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let number = (number ^ (number >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    number ^ (number >> 31)
}
