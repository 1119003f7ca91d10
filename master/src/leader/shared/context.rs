//! The dependencies that all parts of the leader share.

use std::sync::Arc;

use gfs_proto::id::ChunkHandle;
use gfs_proto::time::Clock;
use gfs_state::lookup::read;
use gfs_state::{Chunk, Rejected};
use tokio_util::task::TaskTracker;

use super::chunkserver_calls::Chunkservers;
use super::interfaces::{Log, SoftState};

pub(crate) struct Context {
    pub(crate) log: Arc<dyn Log>,
    pub(crate) soft: Arc<SoftState>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) servers: Arc<Chunkservers>,
    /// Tracks the spawned tasks, which continue even if their callers are cancelled.
    pub(crate) tasks: TaskTracker,
}

impl Context {
    pub(crate) fn chunk(&self, handle: ChunkHandle) -> Result<Chunk, Rejected> {
        read::chunk(&*self.log.view(), handle)
    }
}
