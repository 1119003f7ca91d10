//! Freezes chunks during a truncation, so that nobody can read or write them. To do so, it pauses the grant that
//! revokes a chunk's lease (the revocation) between its two commits, prepare and confirm.

use std::collections::BTreeMap;
use std::sync::Arc;

use gfs_proto::id::{ChunkHandle, ChunkVersion};
use gfs_proto::{Error, Result};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// For each chunk that is being truncated: the barrier at which the grant that revokes its lease waits.
#[derive(Default)]
pub(crate) struct FreezeGates(Mutex<BTreeMap<ChunkHandle, Arc<FreezeGate>>>);

/// A barrier at which the grant that revokes a lease waits between its prepare and its confirm.
pub(crate) struct FreezeGate {
    /// Set once all members of the chunk have stored and adopted the new version.
    pub(crate) arrived: watch::Sender<Option<FrozenContent>>,
    open: CancellationToken,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct FrozenContent {
    pub(crate) version: ChunkVersion,
    pub(crate) length: u32,
}

/// Chunks that nobody can read or write: the grants that revoke their leases pause until this value is dropped.
pub(crate) struct FrozenChunks {
    gates: Arc<FreezeGates>,
    pub(crate) chunks: BTreeMap<ChunkHandle, Arc<FreezeGate>>,
}

impl FreezeGates {
    /// Sets up a barrier for each chunk, where its revocation will pause. If one has a barrier already, sets up none.
    pub(crate) fn close_all(
        self: &Arc<Self>,
        chunks: impl Iterator<Item = ChunkHandle>,
    ) -> Result<FrozenChunks> {
        // Declare `frozen` before the lock is taken: after an error it is dropped, and its `drop` takes the same lock.
        let mut frozen = FrozenChunks { gates: self.clone(), chunks: BTreeMap::new() };
        let mut gates = self.0.lock();
        for handle in chunks {
            // The chunk is frozen already: another file that shares it is being truncated.
            if gates.contains_key(&handle) {
                return Err(Error::GrantPending { handle });
            }
            let gate =
                Arc::new(FreezeGate { arrived: watch::Sender::new(None), open: CancellationToken::new() });
            gates.insert(handle, gate.clone());
            frozen.chunks.insert(handle, gate);
        }
        Ok(frozen)
    }

    pub(crate) fn is_closed(&self, handle: ChunkHandle) -> bool {
        self.0.lock().contains_key(&handle)
    }

    /// Called by a revocation before its second commit: waits if the chunk is frozen.
    // Guard cut_before_store: a truncation changes the file only during this wait. By then every replica has the new
    // version, so it refuses readers that have cached the old version.
    pub(crate) async fn check_in_and_wait_if_frozen(
        &self,
        handle: ChunkHandle,
        version: ChunkVersion,
        length: u32,
    ) {
        let gate = self.0.lock().get(&handle).cloned();
        if let Some(gate) = gate {
            gate.arrived.send_replace(Some(FrozenContent { version, length }));
            gate.open.cancelled().await;
        }
    }
}

impl FrozenChunks {
    pub(crate) fn content_of(&self, handle: ChunkHandle) -> Result<FrozenContent> {
        self.chunks.get(&handle).and_then(|gate| *gate.arrived.borrow()).ok_or(Error::NoReplica { handle })
    }

    /// The versions of these chunks, for a command that needs them frozen.
    pub(crate) fn versions_of(&self, handles: &[ChunkHandle]) -> Result<Vec<(ChunkHandle, ChunkVersion)>> {
        handles.iter().map(|handle| Ok((*handle, self.content_of(*handle)?.version))).collect()
    }
}

impl Drop for FrozenChunks {
    fn drop(&mut self) {
        let mut gates = self.gates.0.lock();
        for (handle, gate) in &self.chunks {
            let removed = gates.remove(handle);
            assert!(removed.is_some_and(|removed| Arc::ptr_eq(&removed, gate)), "a gate has one owner");
            gate.open.cancel();
        }
    }
}
