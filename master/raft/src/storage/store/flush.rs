//! Flushes the state on a thread of its own. RocksDB delays even a flush that the caller doesn't wait for, until it
//! would cause no write stall. The thread that applies entries must not wait for that.

use std::io;
use std::sync::Arc;
use std::thread::JoinHandle;

use parking_lot::Mutex;

use super::{LiveDatabase, column_family, column_family_names};
use crate::storage::poison::Poison;

/// The thread of the newest flush. Dropping this waits for it, because the thread keeps the database open.
#[derive(Default)]
pub(super) struct BackgroundFlush(Mutex<Option<JoinHandle<()>>>);

impl BackgroundFlush {
    /// Starts a flush, unless the last one has not begun yet: that one then includes the newer writes.
    pub(super) fn begin(&self, live: Arc<LiveDatabase>, poison: Arc<Poison>) -> io::Result<()> {
        let mut newest = self.0.lock();
        if newest.as_ref().is_none_or(JoinHandle::is_finished) {
            let flush = move || drop(poison.record_if_error(flush_all_tables(&live)));
            *newest = Some(std::thread::Builder::new().name("state-flush".to_owned()).spawn(flush)?);
        }
        Ok(())
    }

    pub(super) fn wait_until_begun(&self) {
        let newest = self.0.lock().take();
        drop(newest.map(JoinHandle::join));
    }
}

impl Drop for BackgroundFlush {
    fn drop(&mut self) {
        self.wait_until_begun();
    }
}

/// Flushes all tables at once, so that the data on disk is the state at a single log index.
fn flush_all_tables(live: &LiveDatabase) -> io::Result<()> {
    let tables = column_family_names().map(|name| column_family(&live.db, name));
    let mut options = rocksdb::FlushOptions::default();
    options.set_wait(false);
    live.db.flush_cfs_opt(&tables.collect::<io::Result<Vec<_>>>()?, &options).map_err(io::Error::other)
}
