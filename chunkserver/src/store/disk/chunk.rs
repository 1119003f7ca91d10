//! One chunk in memory: its metadata, and the changes that are not on the disk yet.

use std::collections::VecDeque;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use bytes::Bytes;
use gfs_proto::id::{ChunkHandle, ChunkVersion, Serial};
use gfs_proto::net::blocking;
use parking_lot::{Mutex, MutexGuard};

use crate::store::disk::holes::Holes;
use crate::store::disk::sharing::Sharing;
use crate::store::files::{File, Files};
use crate::store::formats::checksums;
use crate::store::formats::records::{Change, Meta};
use crate::store::types::content::{Content, ReplicaState};
use crate::store::types::request_ids::Outcome;
use crate::store::types::ticket::Completion;

/// Locks are usually released within this time, because a mutation is only written to the page cache.
const LOCK_TIMEOUT: Duration = Duration::from_micros(100);

pub(crate) struct Chunk {
    pub(crate) handle: ChunkHandle,
    /// Held while a mutation is applied, including its write to the page cache. The log thread never takes this lock.
    pub(crate) state: Mutex<State>,
    /// Whether a job is already queued that writes this chunk's logged overwrites (`State::overlays`) to its file.
    pub(crate) write_back_queued: AtomicBool,
    /// Held during a sync of the file, and after a failed sync until the disk is marked as failed. Otherwise a
    /// parallel sync could succeed although bytes are lost, because the kernel reports a write error only once
    /// (trap T32). Never wait for `state` while holding this lock.
    pub(crate) syncing: Mutex<()>,
    /// The replica's state when the chunk was loaded, or at the last [`Store::settle`](crate::store::Store::settle).
    pub(crate) settled: Mutex<ReplicaState>,
    pub(crate) was_used: AtomicBool,
}

/// Bytes of an overwrite that are in the log, or in its queue, but not in the file yet. They are written to the file
/// only when their log record is durable, because a crash during that write may damage the old bytes.
pub(crate) struct Overlay {
    /// The bytes may be written to the file once this record is durable.
    pub(crate) sequence: u64,
    pub(crate) offset: u32,
    pub(crate) data: Bytes,
}

/// Blocks of a chunk's file that were lent: they are being sent without the chunk's lock, so their pages must
/// not change. The receiver could not detect a mixture of old and new pages (docs/develop/decisions/0022).
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(crate) enum LentBlocks {
    /// No block was lent.
    #[default]
    None,
    /// Blocks in this range were lent, and the file has not changed since.
    Lent(Range<u32>),
    /// Existing bytes of the chunk have been overwritten, so no further blocks may be lent. The range has the
    /// blocks that were lent before that.
    Over(Range<u32>),
}

#[derive(Default)]
pub(crate) struct State {
    pub(crate) meta: Meta,
    pub(crate) removed: bool,
    /// The data directory is an older copy, so the replica may lack mutations. The next adoption ends this state.
    pub(crate) restored: bool,
    pub(crate) created: bool,
    /// The file may have bytes past the chunk's end, because it could not be opened to cut them off.
    pub(crate) needs_truncation: bool,
    /// Value of `Disk::name_changes` after this chunk's file was created. The file's name is durable once the
    /// directory is synced up to this number.
    pub(crate) name_change: u64,
    pub(crate) overlays: VecDeque<Overlay>,
    /// Only those made since the last table entry or `Record::Full`: a recovery replays no earlier change.
    pub(crate) holes: Holes,
    pub(crate) lent_blocks: LentBlocks,
    pub(crate) sharing: Sharing,
    /// The replica has changed since its space was measured, and the disk knows that.
    pub(crate) is_measure_due: bool,
    /// The log has mutations whose data is only in the file, which has not been synced since.
    pub(crate) unsynced: bool,
    /// Number of writes to the file, and how many of them were synced.
    pub(crate) writes: u64,
    pub(crate) writes_synced: u64,
    /// Sequence of the log record that set `meta.has_unsynced_acks`. Unsynced mutations may be acknowledged only
    /// once this record is durable.
    pub(crate) promised_at: u64,
    /// Sequence of the newest log record of this chunk.
    pub(crate) last_sequence: u64,
    /// Callbacks waiting for a sync of the file, and whether a sync is queued.
    pub(crate) sync_waiters: Vec<Completion>,
    pub(crate) sync_queued: bool,
    /// Number of the newest adoption. Adoptions with a lower number are no longer valid.
    pub(crate) adoption: u64,
}

impl Chunk {
    pub(crate) fn new(handle: ChunkHandle, state: State) -> Arc<Self> {
        let write_back_queued = AtomicBool::new(false);
        let (settled, was_used) = (Mutex::new(state.replica_state(handle)), AtomicBool::new(true));
        Arc::new(Self {
            handle,
            state: Mutex::new(state),
            write_back_queued,
            syncing: Mutex::default(),
            settled,
            was_used,
        })
    }
    /// Locks the chunk. If the lock is not free soon, first moves this thread's other async tasks to another thread.
    pub(crate) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.try_lock_for(LOCK_TIMEOUT).unwrap_or_else(|| blocking(|| self.state.lock()))
    }
    pub(crate) fn replica_state(&self) -> ReplicaState {
        self.state.lock().replica_state(self.handle)
    }
}

impl LentBlocks {
    pub(crate) fn lend(&mut self, blocks: Range<u32>) {
        match self {
            Self::None => *self = Self::Lent(blocks),
            Self::Lent(lent) | Self::Over(lent) => {
                *lent = lent.start.min(blocks.start)..lent.end.max(blocks.end);
            }
        }
    }

    /// The state for another name of the file. Either replica may send blocks, and be deleted meanwhile.
    pub(crate) fn share(&mut self, blocks: Range<u32>) -> Self {
        if !matches!(self, Self::Over(_)) {
            self.lend(blocks);
        }
        self.clone()
    }

    /// Forbids sending further blocks straight from the file, since bytes will be overwritten. Keeps the sent range.
    pub(crate) fn forbid_new_lending(&mut self) {
        *self = match std::mem::take(self) {
            Self::None => Self::Over(0..0),
            Self::Lent(lent) | Self::Over(lent) => Self::Over(lent),
        };
    }

    /// Whether one of these blocks may still be being sent to a reader straight from the file.
    pub(crate) fn overlaps(&self, blocks: &Range<u32>) -> bool {
        match self {
            Self::None => false,
            Self::Lent(lent) | Self::Over(lent) => lent.start < blocks.end && blocks.start < lent.end,
        }
    }
}

impl State {
    pub(crate) fn replica_state(&self, handle: ChunkHandle) -> ReplicaState {
        let Meta { version, adopted, commit_mark, partial, corrupt, .. } = self.meta;
        let Content { length, serial, sealed, .. } = self.meta.content;
        let restored = self.restored;
        ReplicaState {
            handle,
            version,
            adopted,
            length,
            serial,
            commit_mark,
            sealed,
            partial,
            corrupt,
            restored,
        }
    }
    /// Whether the file has all changes durably, and nobody waits for the chunk.
    pub(crate) fn is_at_rest(&self) -> bool {
        let is_written =
            self.overlays.is_empty() && !self.needs_truncation && self.writes == self.writes_synced;
        is_written && self.sync_waiters.is_empty() && !self.sync_queued && !self.meta.has_unsynced_acks
    }

    pub(crate) fn length(&self) -> u32 {
        self.meta.content.length
    }
}

impl Meta {
    /// Metadata of an empty replica, for a first grant or a joining member.
    pub(crate) fn empty(version: ChunkVersion, generation: u64) -> Self {
        Self { version, generation, ..Self::default() }
    }

    /// Applies a mutation to the metadata. Used both for new mutations and for the replay of the log.
    pub(crate) fn apply(&mut self, change: &Change) {
        let content = &mut self.content;
        content.length = change.chunk_length;
        content.serial = change.serial;
        content.sealed = change.sealed;
        checksums::replace_crcs(&mut content.block_crcs, change.first_block, &change.crcs);
        if let Some(request) = change.request {
            let outcome = Outcome { offset: change.offset, length: change.length };
            content.requests.record(request, change.first_unacked, outcome);
        }
        self.commit_mark = self.commit_mark.max(change.commit_mark);
        self.has_unsynced_acks |= change.acked_unsynced;
    }

    /// Adopts content. Serials start again from zero.
    pub(crate) fn adopt(&mut self, version: ChunkVersion, content: Content) {
        let serial = Serial::default();
        self.adopted = version;
        self.content = Content { serial, ..content };
        // Guard committed_before_confirm: adopted content is not known to be committed yet.
        self.commit_mark = None;
        self.partial = false;
        self.has_unsynced_acks = false;
    }
}

/// The file that has a replica's bytes: its own, or a pack. `start` is the position of the replica's first byte in it.
#[derive(Clone)]
pub(crate) enum StoredBytes {
    Open {
        file: Arc<dyn File>,
        start: u32,
    },
    /// To be read from the device.
    Device {
        files: Arc<dyn Files>,
        path: PathBuf,
        start: u32,
    },
}

impl StoredBytes {
    pub(crate) fn read_at(&self, buffer: &mut [u8], offset: u32) -> std::io::Result<usize> {
        let at = |start: &u32| u64::from(*start) + u64::from(offset);
        match self {
            Self::Open { file, start } => file.read_at(buffer, at(start)),
            Self::Device { files, path, start } => files.read_from_device(path, buffer, at(start)),
        }
    }
}

/// An open chunk file with everything that is needed to read from it without the chunk's lock.
pub(crate) struct ReadSnapshot {
    pub(crate) file: Option<StoredBytes>,
    pub(crate) length: u32,
    pub(crate) first_block: u32,
    pub(crate) crcs: Vec<u32>,
    pub(crate) overlays: Vec<(u32, Bytes)>,
}
