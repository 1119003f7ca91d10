//! Chunks that the masters don't know, because their state was restored from an older copy
//! (docs/develop/decisions/0026).

use gfs_types::id::{ChunkHandle, ServerId};
use gfs_types::{Result, pb};

use crate::state::master_group::MasterGroup;

/// A chunk that chunkservers hold but the masters don't know.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Orphan {
    /// The chunk's handle.
    pub handle: ChunkHandle,
    /// The chunkservers that hold a replica.
    pub servers: Vec<ServerId>,
}

impl MasterGroup {
    #[gfs_transport::boxed]
    pub(crate) async fn orphans(&self, after: ChunkHandle) -> Result<Vec<Orphan>> {
        let request = pb::ListOrphansRequest { after: after.raw() };
        let reply = self.ask_leader(self.timeout(), rpc!(list_orphans(request))).await?;
        self.observe_rev(reply.rev);
        let orphan = |orphan: pb::Orphan| Orphan {
            handle: ChunkHandle::from_raw(orphan.handle),
            servers: orphan.servers.into_iter().map(ServerId::from_raw).collect(),
        };
        Ok(reply.orphans.into_iter().map(orphan).collect())
    }

    #[gfs_transport::boxed]
    pub(crate) async fn release_orphans(&self) -> Result<()> {
        let request = pb::ReleaseOrphansRequest { request: None };
        self.change_and_observe(self.timeout(), change_rpc!(release_orphans(request))).await
    }
}
