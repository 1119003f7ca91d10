//! Calls of operators.
//!
//! May use: `audit`, `chunk_tokens`, `context`, `events`, `locks`, `messages`, `traces`, `volumes`.

pub(crate) mod access;
mod checks;
mod coding_estimate;
pub(crate) mod diagnosis;
pub(crate) mod disks;
mod explain;
pub(crate) mod fsck;
mod fsck_scan;
mod masters;
pub(crate) mod overview;
mod secure_and_rotate;
mod servers;
mod space;
mod status;

use std::sync::Arc;

use tokio::sync::Semaphore;

use crate::service::chunk_tokens::ChunkAccess;
use crate::service::context::Context;

/// The services `Checks`, `Masters` and `Servers`, and the operators' calls of `Master`.
pub(crate) struct AdminService {
    context: Arc<Context>,
    chunks: Arc<ChunkAccess>,
    /// Lets only one call at a time read the whole state.
    hashing: Arc<Semaphore>,
}

impl AdminService {
    pub(super) fn new(context: Arc<Context>, chunks: Arc<ChunkAccess>, hashing: Arc<Semaphore>) -> Self {
        Self { context, chunks, hashing }
    }
}
