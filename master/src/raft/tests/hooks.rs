//! What tests may see and change inside of a node.

use std::time::Duration;

use crate::raft::reports::disk_space::FreeSpace;
use crate::raft::storage::poison::Poison;
use crate::raft::transport::network::Network;
use crate::raft::{Node, RaftService};
use crate::state::Table;

/// Where a test spoils a row.
#[derive(Clone, Copy, Debug)]
pub(crate) enum SpoiledPlace {
    Database,
    Cache,
}

impl Node {
    pub(super) fn poison(&self) -> &Poison {
        &self.inner.log_poison
    }

    /// Acts as if a read of the state had failed.
    pub(crate) fn fail_a_read(&self) {
        self.inner.store.poison.record_failure("injected failure");
    }

    /// Changes a row on this master alone; `None` removes it.
    pub(crate) fn spoil(&self, table: Table, key: &[u8], value: Option<&[u8]>, places: &[SpoiledPlace]) {
        self.inner.store.spoil(table, key, value, places);
    }

    /// Makes each sync of the log take this long.
    pub(crate) fn slow_down(&self, sync_takes: Duration) {
        *self.inner.log.upgrade().unwrap().sync_takes.lock() = sync_takes;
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

    /// Lets this node lead without skipping ids, as if other masters had kept running while this node restarted.
    pub(crate) fn pretend_ids_are_safe(&self) {
        self.inner.network.restart.mark_ids_safe();
    }

    /// Stops this node from applying entries until the returned permit is dropped.
    pub(crate) async fn pause_applying(&self) -> tokio::sync::OwnedSemaphorePermit {
        self.inner.notifiers.turn.clone().acquire_owned().await.unwrap()
    }
}
