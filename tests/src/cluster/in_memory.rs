//! Clusters on tmpfs, for tests that a disk stall would break. The machine's disk is shared with other tests, and can
//! stall for seconds. gfs then rightly reports a slow disk, or goes on with fewer replicas.

use std::path::Path;
use std::sync::Arc;

use anyhow::Result;
use rustix::fs::{StatVfsMountFlags, statvfs};

use super::{Cluster, Shape};
use crate::hosts::Loopback;

const TMPFS: &str = "/dev/shm";
/// Servers keep a reserve of free space, and a container's tmpfs may have only 64 MiB.
const FREE_BYTES_MIN: u64 = 4 << 30;

impl Cluster {
    /// Like [`Self::start`], in the directory that [`Self::prepare_in_memory`] chooses.
    ///
    /// # Errors
    /// The cluster does not start.
    pub async fn start_in_memory(shape: Shape) -> Result<Self> {
        Self::prepare_in_memory(shape)?.start_prepared().await
    }

    /// Like [`Self::prepare`], on tmpfs if that has room and allows loading a library from it.
    ///
    /// # Errors
    /// No directory or no free port.
    pub fn prepare_in_memory(shape: Shape) -> Result<Self> {
        let is_usable = statvfs(TMPFS).is_ok_and(|tmpfs| {
            tmpfs.f_bavail * tmpfs.f_frsize >= FREE_BYTES_MIN
                && !tmpfs.f_flag.contains(StatVfsMountFlags::NOEXEC)
        });
        if is_usable {
            Self::prepare_below(Path::new(TMPFS), shape, Arc::new(Loopback))
        } else {
            Self::prepare(shape)
        }
    }
}
