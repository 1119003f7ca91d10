//! What tests may change inside of a node. The tests of gfs-master use it too, so it can't be `cfg(test)`.

use std::io;
use std::time::Duration;

use gfs_state::Table;
use tokio::sync::OwnedMutexGuard;

use crate::{Node, SpoiledPlace};

#[doc(hidden)]
impl Node {
    /// Acts as if a read of the state had failed.
    pub fn fail_a_read(&self) {
        self.inner.store.poison.record_failure("injected failure");
    }

    /// Changes a row on this master alone; `None` removes it.
    pub fn spoil(
        &self,
        table: Table,
        key: &[u8],
        value: Option<&[u8]>,
        places: &[SpoiledPlace],
    ) -> io::Result<()> {
        self.inner.store.spoil(table, key, value, places)
    }

    /// Makes each sync of the log take this long.
    pub fn slow_down(&self, sync_takes: Duration) {
        if let Some(log) = self.inner.log.upgrade() {
            *log.sync_takes.lock() = sync_takes;
        }
    }

    /// Lets this node lead without skipping ids, as if other masters had kept running while this node restarted.
    pub fn pretend_ids_are_safe(&self) {
        self.inner.network.restart.mark_ids_safe();
    }

    /// Stops this node from applying entries until the returned guard is dropped.
    pub async fn pause_applying(&self) -> OwnedMutexGuard<()> {
        self.inner.notifiers.turn.clone().lock_owned().await
    }
}
