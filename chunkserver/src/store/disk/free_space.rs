//! The free bytes and inodes of a disk. Replicas may not use the last ones: without them the log can't grow, no
//! checkpoint can be written, and the server can't start.

use std::sync::atomic::Ordering;

use gfs_proto::id::ChunkHandle;

use super::state::Disk;
use crate::store::files::Space;
use crate::store::types::content::DiskSpaceReport;
use crate::store::types::error::{Error, Result};

/// Maximum number of bytes written between two checks of the free space. Far less than the space that is kept free
/// for the log and checkpoints (`headroom_bytes`).
const SPACE_GRANT_BYTES_MAX: u64 = 1 << 20;
/// Inodes that replicas may not use: for segments of the log, tables, and the small files that are replaced by a rename.
pub(crate) const INODES_RESERVED: u64 = 64;

/// Shards may use this part of the headroom, so that a full disk can still be coded.
const SHARD_HEADROOM_PARTS: u64 = 8;

/// What needs space.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Reservation {
    Replica,
    /// A compaction may use part of the reserves: it frees more than it takes, and a full disk needs it most.
    Compaction,
}

impl Disk {
    /// Measures the space, unless the disk has failed or hangs.
    pub(crate) fn space_report(&self) -> DiskSpaceReport {
        if self.check_not_failed().and(self.check_responds()).is_ok() {
            let space = self.files.space(&self.directory).map_err(|error| error.to_string());
            *self.last_space.lock() = space;
        }
        self.last_space_report()
    }

    /// The space at the last measurement. Doesn't wait for the disk.
    pub(crate) fn last_space_report(&self) -> DiskSpaceReport {
        let answers = self.check_not_failed().and(self.check_responds()).map_err(|error| error.to_string());
        let space = answers.and_then(|()| self.last_space.lock().clone());
        let failure = space.as_ref().err().cloned();
        // A failed disk has no space for anything.
        let space = space.unwrap_or_default();
        let free_inodes = space.free_inodes.map(|free| free.saturating_sub(INODES_RESERVED));
        self.note_inodes(free_inodes == Some(0));
        let headroom_bytes = if free_inodes == Some(0) {
            space.free_bytes
        } else {
            self.headroom_bytes().min(space.free_bytes)
        };
        DiskSpaceReport {
            directory: self.directory.clone(),
            total_bytes: space.total_bytes,
            free_bytes: space.free_bytes - headroom_bytes,
            reserved_bytes: space.reserved_bytes.saturating_add(headroom_bytes),
            coding_room_bytes: if free_inodes == Some(0) {
                0
            } else {
                self.room_for_shards(space.free_bytes)
            },
            free_inodes,
            chunks: self.chunks.read().len() as u64,
            failure,
        }
    }

    /// Space that chunks may not use: the configured headroom, plus twice the size of the checkpoint files
    /// (tables): once for incremental tables, once for the full table that then replaces them. On a large disk the
    /// tables need more than the configured headroom (trap T34).
    fn headroom_bytes(&self) -> u64 {
        let tables = self.table_bytes.load(Ordering::Relaxed);
        self.options.headroom_bytes.saturating_add(tables.saturating_mul(2))
    }

    /// Fails if writing this many more bytes would use space that is kept free for the log and checkpoints
    /// (trap T34).
    pub(crate) fn check_space(&self, bytes: u64) -> Result<()> {
        self.check_free_space_after(bytes).map(drop)
    }

    /// The bytes that chunks may still use after writing `bytes` more. Fails if `bytes` don't fit.
    fn check_free_space_after(&self, bytes: u64) -> Result<u64> {
        let left = self.space()?.free_bytes.checked_sub(self.headroom_bytes().saturating_add(bytes));
        left.ok_or_else(|| Error::DiskFull { disk: self.name() })
    }

    /// Reserves space for new bytes. To save system calls, one check of the free space allows further writes of up to a
    /// sixteenth of the remaining space. So checks become more frequent as the disk fills up.
    pub(crate) fn reserve_space(&self, bytes: u64) -> Result<()> {
        let take = |granted: u64| granted.checked_sub(bytes);
        if self.space_granted.try_update(Ordering::Relaxed, Ordering::Relaxed, take).is_ok() {
            return Ok(());
        }
        let left = self.check_free_space_after(bytes)?;
        let granted = (left.min(self.headroom_bytes()) / 16).min(SPACE_GRANT_BYTES_MAX);
        self.space_granted.store(granted, Ordering::Relaxed);
        Ok(())
    }

    fn room_for_shards(&self, free_bytes: u64) -> u64 {
        free_bytes.saturating_sub(self.headroom_bytes() - self.options.headroom_bytes / SHARD_HEADROOM_PARTS)
    }

    /// Like [`Self::check_space`], for the replica or shard with this handle.
    pub(crate) fn check_space_for(&self, handle: ChunkHandle, bytes: u64) -> Result<()> {
        self.excuse_shard(handle, bytes, self.check_space(bytes))
    }

    /// Like [`Self::reserve_space`], for the replica or shard with this handle.
    pub(crate) fn reserve_space_for(&self, handle: ChunkHandle, bytes: u64) -> Result<()> {
        self.excuse_shard(handle, bytes, self.reserve_space(bytes))
    }

    fn excuse_shard(&self, handle: ChunkHandle, bytes: u64, checked: Result<()>) -> Result<()> {
        match checked {
            Err(Error::DiskFull { .. }) if handle.is_shard() => {
                self.refuse_if(self.room_for_shards(self.space()?.free_bytes) < bytes.max(1))
            }
            checked => checked,
        }
    }

    pub(crate) fn check_space_for_compaction(&self, bytes: u64) -> Result<()> {
        let kept = self.headroom_bytes() - self.options.headroom_bytes / 8 * 7;
        self.refuse_if(self.space()?.free_bytes < kept.saturating_add(bytes))
    }

    /// Fails if a new file would take an inode of the reserve.
    pub(crate) fn check_inodes(&self, reservation: Reservation) -> Result<()> {
        let kept = match reservation {
            Reservation::Replica => INODES_RESERVED,
            Reservation::Compaction => INODES_RESERVED / 2,
        };
        self.refuse_if(self.space()?.free_inodes.is_some_and(|free| free <= kept))
    }

    /// Whether half of the reserved inodes are used.
    pub(crate) fn is_low_on_reserved_inodes(&self) -> bool {
        let free = self.files.space(&self.directory).ok().and_then(|space| space.free_inodes);
        free.is_some_and(|free| free <= INODES_RESERVED / 2)
    }

    /// The space for new content. Fails if the disk takes none.
    pub(crate) fn space(&self) -> Result<Space> {
        self.check_writable()?;
        self.files.space(&self.directory).map_err(|error| self.handle_error("reading the free space", &error))
    }

    fn refuse_if(&self, is_full: bool) -> Result<()> {
        if is_full { Err(Error::DiskFull { disk: self.name() }) } else { Ok(()) }
    }

    /// Logs when the inodes run out: the disk then counts as full, although `df` shows free bytes.
    fn note_inodes(&self, are_used_up: bool) {
        if self.lacks_inodes.swap(are_used_up, Ordering::Relaxed) != are_used_up && are_used_up {
            tracing::warn!(disk = %self.name(), "out of inodes: the disk counts as full, see `df -i`");
        }
    }
}
