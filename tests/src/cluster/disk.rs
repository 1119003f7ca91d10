//! Faults of the servers' own disks ([`Shape::disk_bytes`](super::Shape::disk_bytes)).

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use rustix::fs::FallocateFlags;
use rustix::io::Errno;

use super::Cluster;
use crate::disks::Disks;

/// The file that fills a disk, beside the server's data.
const FILLER: &str = "filler";
/// Size of the smallest piece to allocate: a block of the filesystem.
const PIECE_BYTES_MIN: u64 = 4096;
const NO_DISKS: &str = "the servers have no disks of their own";

/// Number of bytes that can be written to a disk until only `left_bytes` are free.
fn room(directory: &Path, left_bytes: u64) -> Result<u64> {
    let space = rustix::fs::statvfs(directory)?;
    Ok(space.f_bavail.saturating_mul(space.f_frsize).saturating_sub(left_bytes))
}

impl Cluster {
    /// Whether the servers have disks of their own.
    pub fn has_disks(&self) -> bool {
        self.disks.is_some()
    }

    /// The directory of a server's disk, above its data.
    ///
    /// # Errors
    /// The server has no disk of its own.
    pub fn disk_of(&self, name: &str) -> Result<PathBuf> {
        Ok(self.disks.as_ref().context(NO_DISKS)?.path(name))
    }

    /// Freezes every server (SIGSTOP), so that none of them sees its disk fail.
    ///
    /// # Errors
    /// A server can't be frozen.
    pub fn freeze_all(&mut self) -> Result<()> {
        self.servers.values_mut().try_for_each(|server| server.freeze().map(drop))
    }

    /// Cuts the power of all servers at once and restores it: every process dies, and data that was not
    /// synced is lost. The servers are not restarted.
    ///
    /// # Errors
    /// The servers have no disks of their own, or an I/O error.
    pub fn cut_power(&mut self) -> Result<()> {
        let names: Vec<String> = self.servers.keys().cloned().collect();
        names.iter().try_for_each(|name| self.kill_disk(name))?;
        self.kill_all()?;
        names.iter().try_for_each(|name| self.power_up(name))
    }

    /// Cuts the power of one server and restores it. The server is not restarted.
    ///
    /// # Errors
    /// The server has no disk of its own, or an I/O error.
    pub fn cut_power_of(&mut self, name: &str) -> Result<()> {
        self.kill_disk(name)?;
        self.kill(name)?;
        self.power_up(name)
    }

    /// Kills the disk of a running server: every access fails. [`Cluster::cut_power_of`] repairs it.
    ///
    /// # Errors
    /// The server has no disk of its own, or an I/O error.
    pub fn kill_disk(&mut self, name: &str) -> Result<()> {
        self.excuse(name)?;
        // Freeze the server before its disk is shut down: ext4 can report success to a sync that runs at that
        // moment.
        let was_frozen = self.server(name)?.freeze()?;
        let killed = self.own_disks()?.shut_down(name);
        if was_frozen {
            self.resume(name)?;
        }
        killed
    }

    /// Fills the disk of a server until `left_bytes` are free.
    ///
    /// # Errors
    /// The server has no disk of its own, or an I/O error.
    pub fn fill_disk(&mut self, name: &str, left_bytes: u64) -> Result<()> {
        self.excuse(name)?;
        self.empty_disk(name)?;
        let directory = self.disk_of(name)?;
        let file = std::fs::File::create_new(directory.join(FILLER))?;
        let mut taken = 0;
        let mut piece = room(&directory, left_bytes)?;
        // Try smaller and smaller pieces, because the filesystem needs some space for itself, and the server
        // keeps writing.
        while piece >= PIECE_BYTES_MIN {
            match rustix::fs::fallocate(&file, FallocateFlags::empty(), taken, piece) {
                Ok(()) => taken += piece,
                Err(Errno::NOSPC) => piece /= 2,
                Err(error) => return Err(error.into()),
            }
            piece = piece.min(room(&directory, left_bytes)?);
        }
        Ok(())
    }

    /// Frees the space that [`Cluster::fill_disk`] took.
    ///
    /// # Errors
    /// The server has no disk of its own, or an I/O error.
    pub fn empty_disk(&mut self, name: &str) -> Result<()> {
        match std::fs::remove_file(self.disk_of(name)?.join(FILLER)) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error.into()),
            _ => Ok(()),
        }
    }

    /// Repairs dead disks, and frees space on full disks. The repair of a dead disk kills its server.
    ///
    /// # Errors
    /// An I/O error.
    pub fn mend_disks(&mut self) -> Result<()> {
        let Some(disks) = &self.disks else { return Ok(()) };
        let dead = disks.dead();
        dead.iter().try_for_each(|name| self.cut_power_of(name))?;
        let names: Vec<String> = self.servers.keys().cloned().collect();
        names.iter().try_for_each(|name| self.empty_disk(name))
    }

    /// Mounts the disk of a stopped server again, with an option of ext4.
    ///
    /// # Errors
    /// The server has no disk of its own, or an I/O error.
    pub fn remount_disk_with(&mut self, name: &str, option: &str) -> Result<()> {
        self.own_disks()?.remount_with(name, option)
    }

    fn power_up(&mut self, name: &str) -> Result<()> {
        let disks = self.own_disks()?;
        disks.boot(name)?;
        disks.remount(name)
    }

    fn own_disks(&mut self) -> Result<&mut Disks> {
        self.disks.as_mut().context(NO_DISKS)
    }
}
