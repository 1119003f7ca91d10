//! Decides when the file of a stream is synced before its writer asks for that.
//!
//! A writer sends nothing while it waits for a sync. If it is alone on the disk, early syncs let the disk work while the data
//! still arrives. Writeback is not enough for that, because it does not flush the device's write cache. Several streams keep
//! the disk busy anyway, so they get no early syncs.

use gfs_proto::id::ChunkHandle;

/// An early sync begins once a chunk has received this many bytes since the last one, with no other stream in between.
const EARLY_SYNC_BYTES: usize = 2 << 20;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum EarlySync {
    /// The caller syncs the file, and then calls [`EarlySyncs::end_sync`].
    Now,
    /// An early sync is running, or too few bytes have arrived since the last one.
    Later,
    /// Other streams are writing to the disk.
    NotAlone,
}

#[derive(Default)]
pub(crate) struct EarlySyncs {
    /// The chunk that was written last.
    stream: Option<ChunkHandle>,
    bytes_alone: usize,
    bytes_unsynced: usize,
    is_syncing: bool,
}

impl EarlySyncs {
    pub(crate) fn record_write(&mut self, chunk: ChunkHandle, bytes: usize) -> EarlySync {
        if self.stream.replace(chunk) != Some(chunk) {
            (self.bytes_alone, self.bytes_unsynced) = (0, 0);
        }
        self.bytes_alone = self.bytes_alone.saturating_add(bytes);
        self.bytes_unsynced = self.bytes_unsynced.saturating_add(bytes);
        if self.bytes_alone < EARLY_SYNC_BYTES {
            EarlySync::NotAlone
        } else if self.is_syncing || self.bytes_unsynced < EARLY_SYNC_BYTES {
            EarlySync::Later
        } else {
            (self.is_syncing, self.bytes_unsynced) = (true, 0);
            EarlySync::Now
        }
    }

    pub(crate) fn end_sync(&mut self) {
        self.is_syncing = false;
    }
}
