//! What the tests of this crate may see inside of a node.

use crate::reports::disk_space::FreeSpace;
use crate::storage::poison::Poison;
use crate::transport::network::Network;
use crate::{Node, RaftService};

impl Node {
    pub(super) fn poison(&self) -> &Poison {
        &self.inner.log_poison
    }

    pub(super) fn room(&self) -> &FreeSpace {
        &self.inner.room
    }

    pub(super) fn network(&self) -> &Network {
        &self.inner.network
    }

    pub(super) fn service(&self) -> RaftService {
        RaftService::new(&self.inner)
    }
}
