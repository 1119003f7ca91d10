//! Calls of clients. `master.rs` has the service `Master`, which also has some calls of operators.
//!
//! May use: `admin`, `audit`, `chunk_tokens`, `context`, `delegations`, `messages`, `sharing`, `traces`, `volumes`.

mod batches;
mod change_all;
mod delete_and_replace;
mod drafts;
mod files;
mod inherit;
mod lookup;
pub(crate) mod master;
mod versions;

use std::sync::Arc;

use crate::service::chunk_tokens::ChunkAccess;
use crate::service::context::Context;

/// The services `Files`, `Versions` and `Drafts`.
pub(crate) struct FileService {
    context: Arc<Context>,
    chunks: Arc<ChunkAccess>,
}

impl FileService {
    pub(super) fn new(context: Arc<Context>, chunks: Arc<ChunkAccess>) -> Self {
        Self { context, chunks }
    }
}
