//! The bad blocks of a disk's replicas (docs/develop/protocol.md, Damaged blocks). They are kept in memory, apart from
//! the chunks, so that reports need no lock of a chunk. The log has only a flag, which says "verify this replica".

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use gfs_proto::blocks::BadBlocks;
use gfs_proto::id::ChunkHandle;
use gfs_proto::size::BLOCK_BYTES;
use parking_lot::Mutex;

use super::chunk::{Chunk, State};
use super::state::Disk;
use crate::store::{ReplicaState, piece_kind};

/// The longest pause between two checks of a bad block, in rounds. Each attempt can take a disk seconds.
const PAUSE_ROUNDS_MAX: u64 = 16;
/// Maximum number of damaged replicas that one round looks at.
const LOOKED_AT_MAX: usize = 4096;

#[derive(Default)]
pub(crate) struct DamagedReplicas {
    /// The size of `Known::replicas`, so that a healthy disk needs no lock.
    count: AtomicUsize,
    /// Held only briefly. Changes also need the chunk's lock, which comes first.
    known: Mutex<Known>,
}

#[derive(Default)]
struct Known {
    replicas: BTreeMap<ChunkHandle, Damage>,
    /// The replicas whose bad blocks the masters don't know yet.
    changed: BTreeSet<ChunkHandle>,
    round: u64,
    looked_at: ChunkHandle,
}

#[derive(Default)]
struct Damage {
    bad: BadBlocks,
    /// Set for a shard that does not match its hash. Right checksums then don't make its blocks good again.
    has_wrong_hash: bool,
    /// The round of the next check, and the pause before it; 0 before the first check.
    due: u64,
    pause: u64,
}

/// A damaged replica that is to be read again.
pub(crate) struct Recheck {
    pub(crate) handle: ChunkHandle,
    /// The first check reads all blocks, and later ones only the bad ones.
    pub(crate) is_first: bool,
}

impl DamagedReplicas {
    /// The blocks of a flagged replica count as unreadable until they are verified.
    pub(crate) fn after_start(flagged: impl Iterator<Item = ReplicaState>) -> Self {
        let damage = |replica: ReplicaState| {
            (replica.handle, Damage { bad: unreadable_up_to(replica.length), ..Damage::default() })
        };
        let replicas: BTreeMap<_, _> =
            flagged.filter(|replica| replica.corrupt && replica.length > 0).map(damage).collect();
        Self { count: replicas.len().into(), known: Mutex::new(Known { replicas, ..Known::default() }) }
    }

    pub(crate) fn count(&self) -> usize {
        self.count.load(Ordering::SeqCst)
    }

    pub(crate) fn of(&self, handle: ChunkHandle) -> BadBlocks {
        if self.count() == 0 {
            return BadBlocks::default();
        }
        self.known.lock().replicas.get(&handle).map(|damage| damage.bad.clone()).unwrap_or_default()
    }

    pub(crate) fn has_wrong_hash(&self, handle: ChunkHandle) -> bool {
        self.count() > 0
            && self.known.lock().replicas.get(&handle).is_some_and(|damage| damage.has_wrong_hash)
    }

    pub(crate) fn with_wrong_hash(&self) -> Vec<ChunkHandle> {
        let known = self.known.lock();
        known.replicas.iter().filter(|(_, damage)| damage.has_wrong_hash).map(|(handle, _)| *handle).collect()
    }

    /// Has no effect on a shard without bad blocks.
    pub(crate) fn set_wrong_hash(&self, handle: ChunkHandle, is_wrong: bool) {
        if let Some(damage) = self.known.lock().replicas.get_mut(&handle) {
            damage.has_wrong_hash = is_wrong;
        }
    }

    /// Returns whether this is a change.
    fn set(&self, handle: ChunkHandle, bad: BadBlocks) -> bool {
        if self.of(handle) == bad {
            return false;
        }
        let mut known = self.known.lock();
        if bad.is_empty() {
            known.replicas.remove(&handle);
        } else {
            known.replicas.entry(handle).or_default().bad = bad;
        }
        known.changed.insert(handle);
        self.count.store(known.replicas.len(), Ordering::SeqCst);
        true
    }

    /// For a replica that is deleted or emptied.
    pub(crate) fn forget(&self, handle: ChunkHandle) {
        self.set(handle, BadBlocks::default());
    }

    pub(crate) fn take_changed(&self) -> BTreeSet<ChunkHandle> {
        std::mem::take(&mut self.known.lock().changed)
    }

    /// Begins a round, and returns up to `limit` replicas that are due. Their next checks come after longer pauses.
    pub(crate) fn begin_round(&self, limit: usize) -> Vec<Recheck> {
        let Known { replicas, round, looked_at, .. } = &mut *self.known.lock();
        *round += 1;
        let mut due = Vec::new();
        let mut next = replicas.range_mut((Excluded(*looked_at), Unbounded));
        for (handle, damage) in next.by_ref().take(LOOKED_AT_MAX) {
            *looked_at = *handle;
            if damage.due <= *round {
                due.push(Recheck { handle: *handle, is_first: damage.pause == 0 });
                damage.pause = (2 * damage.pause).clamp(1, PAUSE_ROUNDS_MAX);
                damage.due = *round + damage.pause;
            }
            if due.len() == limit {
                break;
            }
        }
        if next.next().is_none() {
            *looked_at = ChunkHandle::default();
        }
        due
    }
}

pub(crate) fn unreadable_up_to(length: u32) -> BadBlocks {
    BadBlocks { unreadable: (0..length.div_ceil(BLOCK_BYTES)).collect(), ..BadBlocks::default() }
}

impl Disk {
    /// Counts these blocks of a locked shard as corrupt, although they match their checksums.
    pub(crate) fn mark_wrong_hash(&self, chunk: &Arc<Chunk>, state: &mut State, blocks: Range<u32>) {
        self.set_bad_blocks(chunk, state, BadBlocks { corrupt: blocks.collect(), ..BadBlocks::default() });
        self.damaged.set_wrong_hash(chunk.handle, true);
    }

    /// Records the bad blocks of a locked replica. Its flag is written to the log later.
    pub(crate) fn set_bad_blocks(&self, chunk: &Arc<Chunk>, state: &mut State, bad: BadBlocks) {
        // Guard error_is_damage: an error neither sets the flag nor clears it.
        let is_flagged = !bad.corrupt.is_empty() || (state.meta.corrupt && !bad.is_empty());
        let is_whole = bad.is_empty();
        if self.damaged.set(chunk.handle, bad) && is_whole {
            tracing::info!(handle = %chunk.handle, disk = %self.name(), "{} is whole again", piece_kind(chunk.handle));
        }
        if std::mem::replace(&mut state.meta.corrupt, is_flagged) != is_flagged {
            self.unlogged_marks.lock().insert(chunk.handle, chunk.clone());
        }
    }
}
