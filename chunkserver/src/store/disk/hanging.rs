//! Marks disks that hang: they complete nothing although calls are waiting. `crate::state::hanging_disks` detects them.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use gfs_proto::id::ChunkHandle;

use super::state::Disk;
use crate::store::Store;
use crate::store::types::error::{Error, Result};

impl Store {
    /// The index of the disk with a replica of this chunk.
    pub(crate) fn disk_of(&self, handle: ChunkHandle) -> Option<usize> {
        let disk = self.find_disk(handle)?;
        self.inner.disks.iter().position(|other| Arc::ptr_eq(disk, other))
    }

    /// How many reads and writes a disk has completed. `None` if that is unknown.
    pub(crate) fn completed_io_by_disk_index(&self, disk: usize) -> Option<u64> {
        let disk = self.inner.disks.get(disk)?;
        disk.files.completed_io_count(&disk.directory)
    }

    /// Records whether a disk hangs. Returns the disk's directory if this has changed.
    pub(crate) fn set_hanging(&self, disk: usize, hangs: bool) -> Option<String> {
        let disk = self.inner.disks.get(disk)?;
        let changed = disk.hangs.swap(hangs, Ordering::Relaxed) != hangs;
        disk.health.has_changed_all.fetch_or(changed, Ordering::SeqCst);
        let any = self.inner.disks.iter().any(|disk| disk.is_hanging());
        self.inner.any_hangs.store(any, Ordering::Relaxed);
        changed.then(|| disk.name())
    }

    /// The number of a disk's oldest call, if that has waited this long.
    pub(crate) fn stuck_call(&self, disk: usize, after: Duration) -> Option<u64> {
        self.inner.disks.get(disk)?.calls.stuck_call(after)
    }

    /// Stops a disk that has hung for too long, as if it had failed, so that the server's other disks can get replicas
    /// of its chunks. Without another disk that has no use. `crate::reopen` takes the disk back when it answers.
    pub(crate) fn fail_hanging_disk(&self, disk: usize) {
        let is_useful = self.responsive_disks().next().is_some();
        if let Some(disk) =
            self.inner.disks.get(disk).filter(|disk| is_useful && disk.check_not_failed().is_ok())
        {
            disk.is_given_up.store(true, Ordering::Relaxed);
            drop(disk.fail("waiting for the disk to respond", &io::ErrorKind::TimedOut.into()));
        }
    }

    /// Whether the disk of a chunk answers. Doesn't wait for the disk.
    pub(crate) fn check_disk_responds(&self, handle: ChunkHandle) -> Result<()> {
        if !self.has_hanging_disk() {
            return Ok(());
        }
        self.find_disk(handle).map_or(Ok(()), |disk| disk.check_responds())
    }

    /// Whether a chunk has no replica on a working disk. Doesn't wait for the disk.
    pub(crate) fn is_lost(&self, handle: ChunkHandle) -> bool {
        self.find_disk(handle).is_none_or(|disk| disk.check_not_failed().is_err())
    }

    pub(crate) fn has_hanging_disk(&self) -> bool {
        self.inner.any_hangs.load(Ordering::Relaxed)
    }

    pub(crate) fn responsive_disk_count(&self) -> usize {
        self.responsive_disks().count()
    }

    /// The disks that work and answer.
    pub(crate) fn responsive_disks(&self) -> impl Iterator<Item = &Arc<Disk>> {
        self.healthy_disks().filter(|disk| !disk.is_hanging())
    }
}

impl Disk {
    pub(crate) fn is_hanging(&self) -> bool {
        self.hangs.load(Ordering::Relaxed)
    }

    pub(crate) fn check_responds(&self) -> Result<()> {
        if self.is_hanging() { Err(Error::DiskHangs { disk: self.name() }) } else { Ok(()) }
    }
}
