//! The dependencies that all parts of the leader share.

use std::sync::Arc;

use gfs_proto::id::ChunkHandle;
use gfs_proto::time::Clock;
use tokio_util::task::TaskTracker;

use super::chunkservers::Chunkservers;
use super::seams::{Log, SoftState};
use crate::state::{Chunk, Rejected, read};

pub(super) struct Context {
    pub(super) log: Arc<dyn Log>,
    pub(super) soft: Arc<SoftState>,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) servers: Arc<Chunkservers>,
    /// Tracks the spawned tasks, which continue even if their callers are cancelled.
    pub(super) tasks: TaskTracker,
}

impl Context {
    pub(super) fn chunk(&self, handle: ChunkHandle) -> Result<Chunk, Rejected> {
        read::chunk(&*self.log.view(), handle)
    }
}
