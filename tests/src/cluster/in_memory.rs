//! Clusters on tmpfs, for tests that a disk stall would break. The machine's disk is shared with other tests, and can
//! stall for seconds. gfs then rightly reports a slow disk, or goes on with fewer replicas.

use std::sync::Arc;

use anyhow::Result;
use gfs_prerequisites::tmpfs_or_temp_dir;

use super::{Cluster, Shape};
use crate::hosts::Loopback;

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
        Self::prepare_below(&tmpfs_or_temp_dir(), shape, Arc::new(Loopback))
    }
}
