//! Data directories for tests that don't test durability.

use tempfile::TempDir;

const TMPFS: &str = "/dev/shm";
/// Masters keep a reserve of free space, and a container's tmpfs may have only 64 MiB.
const FREE_BYTES_MIN: u64 = 4 << 30;

/// On tmpfs if that has room. The machine's disk is shared with other tests, and a stall of it can change the leader.
pub(crate) fn tempdir_in_memory() -> TempDir {
    let has_room =
        rustix::fs::statvfs(TMPFS).is_ok_and(|tmpfs| tmpfs.f_bavail * tmpfs.f_frsize >= FREE_BYTES_MIN);
    if has_room { tempfile::tempdir_in(TMPFS) } else { tempfile::tempdir() }.unwrap()
}
