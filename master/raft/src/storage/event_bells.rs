//! Wakes the calls that wait for events of a directory when a commit has changed one of its queues.

use gfs_proto::id::EntryId;
use gfs_state::schema::events::{QUEUES, parse_queue_key};
use gfs_state::{Table, Writes};
use tokio::sync::Notify;

/// Directories share this many bells, so that nothing has to be registered. A call that wakes in vain reads one row.
const BELLS: u64 = 1021;

#[derive(Debug)]
pub(crate) struct EventBells(Vec<Notify>);

impl EventBells {
    pub(crate) fn new() -> Self {
        Self((0..BELLS).map(|_| Notify::new()).collect())
    }

    pub(crate) fn of(&self, directory: EntryId) -> &Notify {
        &self.0[usize::try_from(directory.raw() % BELLS).unwrap_or_default()]
    }

    /// Call this after the rows are written.
    pub(crate) fn ring_for(&self, writes: &Writes) {
        for directory in writes.keys_with_first_byte(Table::System, QUEUES).filter_map(parse_queue_key) {
            self.of(directory).notify_waiters();
        }
    }
}
