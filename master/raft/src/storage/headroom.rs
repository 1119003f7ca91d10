//! The space that a master keeps free on its disk (decision 0025).

use std::path::Path;

use gfs_proto::{Error, Result};

/// The headroom is at most the disk's size divided by this.
pub(crate) const HEADROOM_PART: u64 = 10;
/// Reported as the free space of a disk whose size is unknown.
pub(crate) const BOUNDLESS: u64 = u64::MAX;

/// Free bytes on a directory's filesystem, beyond the headroom that must stay free.
pub(crate) fn free_bytes_above_headroom(directory: &Path, headroom_bytes: u64) -> Result<u64> {
    let disk = rustix::fs::statvfs(directory).map_err(Error::unavailable)?;
    if disk.f_blocks == 0 {
        // Some filesystems don't report a size.
        return Ok(BOUNDLESS);
    }
    let bytes = |blocks: u64| blocks.saturating_mul(disk.f_frsize);
    let headroom_bytes = headroom_bytes.min(bytes(disk.f_blocks) / HEADROOM_PART);
    Ok(bytes(disk.f_bavail).saturating_sub(headroom_bytes))
}
