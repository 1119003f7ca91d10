//! Directories on tmpfs, for tests that don't test durability. The machine's disk is shared with other tests, and can
//! stall for seconds.

use std::path::PathBuf;

use rustix::fs::{StatVfsMountFlags, statvfs};

const TMPFS: &str = "/dev/shm";
/// Servers keep a reserve of free space, and a container's tmpfs may have only 64 MiB.
const FREE_BYTES_MIN: u64 = 4 << 30;

/// Where to make a temporary directory: on tmpfs, if that has room and allows loading a library from it.
pub fn tmpfs_or_temp_dir() -> PathBuf {
    let is_usable = statvfs(TMPFS).is_ok_and(|tmpfs| {
        tmpfs.f_bavail * tmpfs.f_frsize >= FREE_BYTES_MIN && !tmpfs.f_flag.contains(StatVfsMountFlags::NOEXEC)
    });
    if is_usable { TMPFS.into() } else { std::env::temp_dir() }
}
