//! Copies a chunk's file before overwriting blocks that may still be being sent from it (*lent* blocks). Readers of the
//! old file keep the old bytes (guard `sent_and_overwritten`, docs/develop/decisions/0022).

use std::io;
use std::path::Path;
use std::time::Duration;

use gfs_proto::size::BLOCK_BYTES;
use tokio::time::Instant;

use crate::store::disk::chunk::{Chunk, LentBlocks, State};
use crate::store::disk::state::Disk;
use crate::store::files::{File, Open};
use crate::store::replicas::replacement::runs_of_data;
use crate::store::types::error::{Error, Result};

/// If a file can't be copied for this long, it is changed in place. No reader waits as long for a block.
const LENT_MAX: Duration = Duration::from_secs(120);

impl Disk {
    /// Replaces the file of a locked chunk by a copy. The chunk stays locked: a mutation written to the old
    /// file meanwhile would be missing in the new one.
    pub(crate) fn replace_file_by_copy(&self, chunk: &Chunk, state: &mut State) -> Result<()> {
        self.copy_in_place(chunk, state, LENT_MAX)
    }

    /// Like [`Self::replace_file_by_copy`], for a file that other replicas share. It never gives up the copy.
    pub(crate) fn unshare_file(&self, chunk: &Chunk, state: &mut State) -> Result<()> {
        self.copy_in_place(chunk, state, Duration::MAX)
    }

    fn copy_in_place(&self, chunk: &Chunk, state: &mut State, gives_up_after: Duration) -> Result<()> {
        let path = self.path_of(chunk.handle, state.meta.generation);
        let beside = self.path_of(chunk.handle, self.next_generation());
        // Copy one file at a time, so that the space for one copy is enough.
        let mut turn = self.renewing.lock();
        let file = self.open_chunk_file(chunk, state)?;
        // Sync the old file first: the kernel reports failed writes only to processes that have it open (trap T32).
        file.sync_data().map_err(|error| self.fail("syncing a chunk", &error))?;
        // The copy may use the space that is kept free for the log. Check first that it fits: a failing attempt
        // would fill the disk, and take the space that other acknowledged changes need.
        if self.space()?.free_bytes < u64::from(state.length()) {
            return Err(Error::DiskFull { disk: self.name() });
        }
        let renewed = self.copy_file(&*file, &beside, state.length()).and_then(|()| {
            let mut replaced = self.shared_files.turn.lock();
            self.open_files.rename(&beside, &path)?;
            *replaced = self.count_name_change();
            Ok(())
        });
        if let Err(error) = renewed {
            self.remove_file(&beside)?;
            turn.retain(|handle, _| self.has_chunk(*handle));
            if turn.entry(chunk.handle).or_insert_with(Instant::now).elapsed() < gives_up_after {
                return Err(self.handle_write_error("copying a chunk", &error));
            }
        }
        turn.remove(&chunk.handle);
        drop(turn);
        // Make the new name durable before anything is written to the file: a power cut could bring back the
        // old file, which lacks those writes.
        state.name_change = self.count_name_change();
        self.sync_chunk_directory(state.name_change)?;
        state.lent_blocks = LentBlocks::Over(0..0);
        tracing::debug!(handle = %chunk.handle, "copied a chunk file before a change, because readers or other replicas still use it");
        Ok(())
    }

    /// Copies the first bytes of a file, durably. Fails at an unreadable block: that may be intact, and the copy replaces the file.
    pub(super) fn copy_file(&self, from: &dyn File, to: &Path, length: u32) -> io::Result<()> {
        let to = self.files.open(to, Open::Create)?;
        let length = from.len()?.min(length.into());
        let is_cloned = from.descriptor().zip(to.descriptor());
        let is_cloned = is_cloned.is_some_and(|(from, to)| rustix::fs::ioctl_ficlone(to, from).is_ok());
        to.set_len(length)?;
        let mut block = vec![0; BLOCK_BYTES as usize];
        for offset in (0..length).step_by(block.len()).filter(|_| !is_cloned) {
            let wanted = usize::try_from(length - offset).map_or(block.len(), |left| left.min(block.len()));
            let read = from.read_at(&mut block[..wanted], offset)?;
            for run in runs_of_data(&block[..read]) {
                to.write_at(&block[run.clone()], offset + run.start as u64)?;
            }
        }
        to.sync_all()
    }
}
