//! A cache of the chunkservers' rows for readers. Each heartbeat needs them, and they seldom change.

use std::collections::HashMap;
use std::sync::Arc;

use gfs_state::schema::format::system;
use gfs_state::{Table, Writes};
use parking_lot::Mutex;

const FIRST_BYTES: [u8; 2] = [system::SERVERS, system::DIRECTORIES];

/// Shared by the snapshots in which these rows are equal. It has only rows that exist, so two for each server at most.
pub(super) type ServerRows = Arc<Mutex<HashMap<Box<[u8]>, Vec<u8>>>>;

pub(super) fn is_server_row(family: &str, key: &[u8]) -> bool {
    key.first().is_some_and(|byte| FIRST_BYTES.contains(byte)) && family == Table::System.name()
}

/// The cache for the present state; `None` while one of its rows is being written.
pub(super) struct CurrentServerRows(Mutex<Option<ServerRows>>);

impl Default for CurrentServerRows {
    fn default() -> Self {
        Self(Mutex::new(Some(ServerRows::default())))
    }
}

impl CurrentServerRows {
    pub(super) fn around_write<T>(&self, writes: &Writes, write: impl FnOnce() -> T) -> T {
        if FIRST_BYTES.iter().all(|byte| writes.keys_with_first_byte(Table::System, *byte).next().is_none()) {
            return write();
        }
        *self.0.lock() = None;
        let outcome = write();
        *self.0.lock() = Some(ServerRows::default());
        outcome
    }

    /// Returns the snapshot, and a cache that fits it.
    pub(super) fn around_snapshot<T>(&self, take: impl FnOnce() -> T) -> (T, ServerRows) {
        let current = self.0.lock();
        (take(), current.clone().unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use gfs_state::Overlay;
    use gfs_state::schema::table::MemoryState;

    #[test]
    fn snapshots_share_a_cache_until_a_server_changes() {
        let (rows, state) = (CurrentServerRows::default(), MemoryState::default());
        let cache = || rows.around_snapshot(|| ()).1;
        for (byte, is_shared) in
            [(system::PENDING, true), (system::SERVERS, false), (system::DIRECTORIES, false)]
        {
            let mut change = Overlay::new(&state);
            change.put(Table::System, vec![byte, 1], Vec::new());
            let (before, during, after) = (cache(), rows.around_write(change.writes(), cache), cache());
            for (one, other) in [(&before, &during), (&during, &after), (&before, &after)] {
                assert_eq!(Arc::ptr_eq(one, other), is_shared);
            }
        }
    }
}
