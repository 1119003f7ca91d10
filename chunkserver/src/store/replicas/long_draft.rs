//! Makes a replica from the parts of a long draft. They are written, in any order, to a file that no log record names. So the
//! replica appears whole or not at all, and the next start removes what a crash has left.

use std::sync::Arc;

use gfs_proto::frame::Payload;
use gfs_proto::id::ChunkHandle;
use gfs_proto::net::blocking;
use gfs_proto::size::BLOCK_BYTES;

use super::draft::{add_durably, meta_of_draft};
use super::replacement::Replacement;
use crate::store::disk::chunk::State;
use crate::store::disk::health::Intake;
use crate::store::disk::state::Disk;
use crate::store::{Error, ReplicaState, Result, Store, Ticket};

/// A draft of this length gets one early sync, after five eighths. That makes the last sync much shorter; more would not (measured).
const EARLY_SYNC_BYTES_MIN: u32 = 4 << 20;

/// Dropping this value before the commit frees its space.
pub(crate) struct PartialDraft {
    disk: Arc<Disk>,
    handle: ChunkHandle,
    length: u32,
    /// `None` for the blocks that are missing.
    block_crcs: Vec<Option<u32>>,
    storage: Replacement,
    is_installed: bool,
}

/// A draft whose bytes are all on the disk.
pub(crate) struct SyncedDraft(PartialDraft);

impl Store {
    /// Fails with [`Error::VersionMismatch`] if there is a replica of this chunk, [`Error::OutOfRange`], [`Error::DiskFull`] and
    /// errors of the disk.
    pub(crate) fn begin_draft(&self, handle: ChunkHandle, length: u32) -> Result<PartialDraft> {
        let disk = self.disk_for_draft(handle)?.clone();
        let limit = disk.options.chunk_bytes_max.raw();
        if length > limit {
            return Err(Error::OutOfRange { handle, offset: 0, length: length.into(), end: limit.into() });
        }
        let storage = Replacement::create(&disk, handle, length)?;
        let block_crcs = vec![None; length.div_ceil(BLOCK_BYTES) as usize];
        Ok(PartialDraft { disk, handle, length, block_crcs, storage, is_installed: false })
    }
}

impl PartialDraft {
    /// Writes blocks that are still missing. The caller has verified the checksums.
    pub(crate) fn write(&mut self, part: &Payload) -> Result<()> {
        let end = part.offset.saturating_add(part.length());
        let is_aligned = part.offset.is_multiple_of(BLOCK_BYTES)
            && (end == self.length || (end < self.length && end.is_multiple_of(BLOCK_BYTES)));
        let blocks = (part.offset / BLOCK_BYTES) as usize..end.div_ceil(BLOCK_BYTES) as usize;
        let is_missing = |crcs: &&mut [Option<u32>]| is_aligned && crcs.iter().all(Option::is_none);
        let Some(crcs) = self.block_crcs.get_mut(blocks).filter(is_missing) else {
            return Err(Error::BadContent {
                handle: self.handle,
                what: "a part of an upload is not made of whole blocks, lies past its end, or was sent before",
            });
        };
        self.disk.check_writable()?;
        self.storage.write(&self.disk, part.offset, &part.bytes)?;
        self.storage.start_writeback(part.offset, part.bytes.len());
        crcs.iter_mut().zip(&part.crcs).for_each(|(known, crc)| *known = Some(*crc));
        if self.length >= EARLY_SYNC_BYTES_MIN && (part.offset..end).contains(&(self.length / 8 * 5)) {
            self.storage.sync_early(&self.disk);
        }
        Ok(())
    }

    pub(crate) fn is_whole(&self) -> bool {
        self.block_crcs.iter().all(Option::is_some)
    }

    /// Makes the bytes durable. This takes long, so it is apart from the commit, for which the caller holds a lock.
    pub(crate) fn sync(self) -> Result<SyncedDraft> {
        assert!(self.is_whole());
        self.storage.sync(&self.disk)?;
        Ok(SyncedDraft(self))
    }
}

impl SyncedDraft {
    /// Adds the replica. The caller makes sure that no other disk has one. It is durable when the ticket completes.
    pub(crate) fn commit(&mut self) -> Result<(ReplicaState, Ticket)> {
        let PartialDraft { disk, handle, length, block_crcs, storage, is_installed } = &mut self.0;
        if disk.health.intake() == Intake::Closed {
            return Err(Error::Io { disk: disk.name(), cause: "it is being drained".into() });
        }
        let meta = meta_of_draft(disk, *length, block_crcs.iter().flatten().copied().collect());
        let mut state = State { meta, ..State::default() };
        storage.install(disk, &mut state);
        let added = add_durably(disk, *handle, state, storage.append_options().data)?;
        *is_installed = true;
        Ok(added)
    }
}

impl Drop for PartialDraft {
    fn drop(&mut self) {
        if !self.is_installed
            && let Err(error) = blocking(|| self.storage.discard(&self.disk))
        {
            tracing::debug!(handle = %self.handle, %error, "could not remove an unfinished draft: the next start removes it");
        }
    }
}
