//! The first blocks of a future replica, fetched before its grant. They are in a file that no log record names, until an
//! adoption takes it over.

use std::sync::Arc;

use gfs_proto::id::ChunkHandle;
use gfs_proto::net::blocking;
use gfs_proto::size::BLOCK_BYTES;
use gfs_proto::time::Moment;

use super::replacement::{Replacement, ReplacementFile};
use crate::store::disk::state::Disk;
use crate::store::{Error, Result, Store};

/// Maximum number of prefetched files that wait for their next order or their grant.
const WAITING_MAX: usize = 256;

/// Dropping this value frees its space.
pub(crate) struct Prefetched {
    handle: ChunkHandle,
    pub(super) offer: u64,
    pub(in crate::store) disk: Arc<Disk>,
    /// The replica of this server that probably has the first bytes.
    pub(crate) relative: Option<ChunkHandle>,
    /// `None` once an adoption has taken it.
    pub(super) file: Option<Replacement>,
    pub(super) block_crcs: Vec<u32>,
    used: Moment,
}

impl Store {
    /// Takes what was fetched under this offer, or begins a file for about `data_bytes`. That is the file of one of the
    /// `relatives`, if possible.
    pub(crate) fn resume_prefetch(
        &self,
        handle: ChunkHandle,
        offer: u64,
        data_bytes: u32,
        relatives: &[ChunkHandle],
    ) -> Result<Prefetched> {
        if let Some(earlier) = self.take_prefetched(handle).filter(|earlier| earlier.offer == offer) {
            return Ok(earlier);
        }
        if self.inner.prefetched.lock().len() >= WAITING_MAX {
            return Err(Error::Busy { what: "the queue of chunk copies" });
        }
        // A stale replica stays on its disk when it joins.
        let present = self.find_on_working_disk(handle).ok().map(|(disk, _)| disk);
        present.map_or(Ok(()), |disk| disk.check_responds())?;
        let (disk, relative, file) = match self.share_file_of_relative(handle, relatives, present)? {
            Some((disk, relative, file)) => (disk, Some(relative), file),
            None => {
                let disk = present.map_or_else(|| self.disk_for_new_replica(), Ok)?;
                (disk.clone(), None, ReplacementFile::create(disk, handle, data_bytes)?)
            }
        };
        let file = Some(Replacement::File(file));
        Ok(Prefetched {
            handle,
            offer,
            disk,
            relative,
            file,
            block_crcs: Vec::new(),
            used: Moment::default(),
        })
    }

    /// Keeps the blocks for the next order or for the adoption. They are synced now, because writers wait during the adoption.
    pub(crate) fn keep_prefetched(&self, mut prefetched: Prefetched, now: Moment) -> Result<()> {
        prefetched.file.iter().try_for_each(|file| file.sync(&prefetched.disk))?;
        prefetched.used = now;
        let replaced = self.inner.prefetched.lock().insert(prefetched.handle, prefetched);
        drop(replaced);
        Ok(())
    }

    pub(crate) fn take_prefetched(&self, handle: ChunkHandle) -> Option<Prefetched> {
        self.inner.prefetched.lock().remove(&handle)
    }

    pub(crate) fn drop_prefetched_if(&self, is_over: impl Fn(Moment) -> bool) {
        let over: Vec<_> = self.inner.prefetched.lock().extract_if(.., |_, it| is_over(it.used)).collect();
        drop(over);
    }
}

impl Prefetched {
    pub(crate) fn length(&self) -> u32 {
        u32::try_from(self.block_crcs.len()).unwrap_or(u32::MAX).saturating_mul(BLOCK_BYTES)
    }

    /// Adds whole blocks.
    pub(crate) fn append(&mut self, blocks: &[u8]) -> Result<()> {
        let offset = self.length();
        let fits = offset as usize + blocks.len() <= self.disk.options.chunk_bytes_max.raw() as usize;
        let file = self.file.as_mut().filter(|_| fits && blocks.len().is_multiple_of(BLOCK_BYTES as usize));
        let file = file.ok_or(Error::BadContent {
            handle: self.handle,
            what: "the received data is not made of whole blocks, or is longer than expected",
        })?;
        file.write(&self.disk, offset, blocks)?;
        file.start_writeback(offset, blocks.len());
        self.block_crcs.extend(blocks.chunks(BLOCK_BYTES as usize).map(crc32fast::hash));
        Ok(())
    }
}

impl Drop for Prefetched {
    fn drop(&mut self) {
        // After the store is closed, its successor may give this name to another file.
        let is_ours = self.disk.lock.lock().is_some() && !self.disk.is_hanging();
        if let Some(file) = self.file.as_ref().filter(|_| is_ours)
            && let Err(error) = blocking(|| file.discard(&self.disk))
        {
            tracing::debug!(handle = %self.handle, %error, "could not remove an unused copy: the next start removes it");
        }
    }
}
