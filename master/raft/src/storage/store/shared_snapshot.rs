//! The RocksDB snapshot that all readers share until the next write.

use std::sync::{Arc, OnceLock};

use gfs_proto::id::EntryId;
use gfs_state::Table;
use gfs_state::schema::format::system;
use gfs_state::schema::locks;
use rocksdb::{DB, ReadOptions, Snapshot};

use super::server_rows::{ServerRows, is_server_row};
use super::{KEY_APPLIED, LiveDatabase, RAFT};

/// Don't replace this with `HOT_ROWS.len()`: rustc reports a cycle for that in optimised tests.
const HOT_ROW_COUNT: usize = 8;
/// The column families and keys of the rows that nearly every call reads.
const HOT_ROWS: [(&str, &[u8]); HOT_ROW_COUNT] = [
    (RAFT, KEY_APPLIED),
    (Table::System.name(), &system::LEVEL),
    (Table::System.name(), &system::SETTINGS),
    (Table::System.name(), &system::ACCESS),
    (Table::System.name(), &system::VOLUMES),
    (Table::System.name(), &system::OWN_VOLUME),
    (Table::System.name(), &locks::SUMMARY),
    (Table::Entry.name(), &EntryId::ROOT.raw().to_be_bytes()),
];

struct DbSnapshot<'a>(Snapshot<'a>);

self_cell::self_cell!(
    /// A database, and a snapshot that borrows from the database.
    struct OwnedSnapshot {
        owner: Arc<LiveDatabase>,
        #[not_covariant]
        dependent: DbSnapshot,
    }
);

impl OwnedSnapshot {
    fn read_options(&self) -> ReadOptions {
        let mut options = ReadOptions::default();
        self.with_dependent(|_, snapshot| options.set_snapshot(&snapshot.0));
        options
    }
}

type ReadResult = Result<Option<Vec<u8>>, rocksdb::Error>;

pub(super) struct SharedSnapshot {
    /// Points to `pinned`, so it is dropped first.
    options: ReadOptions,
    pinned: OwnedSnapshot,
    /// RocksDB's count of writes. It is read before the snapshot is taken, so the snapshot has them all.
    sequence: u64,
    hot_rows: [OnceLock<ReadResult>; HOT_ROW_COUNT],
    server_rows: ServerRows,
}

impl SharedSnapshot {
    pub(super) fn new(live: Arc<LiveDatabase>) -> Self {
        let sequence = live.db.latest_sequence_number();
        let pin = || OwnedSnapshot::new(live.clone(), |live| DbSnapshot(live.db.snapshot()));
        let (pinned, server_rows) = live.server_rows.around_snapshot(pin);
        Self { options: pinned.read_options(), pinned, sequence, hot_rows: Default::default(), server_rows }
    }

    /// Whether a new snapshot of this database would show the same.
    pub(super) fn is_newest_of(&self, live: &Arc<LiveDatabase>) -> bool {
        Arc::ptr_eq(self.pinned.borrow_owner(), live) && self.sequence == live.db.latest_sequence_number()
    }

    pub(super) fn db(&self) -> &DB {
        &self.pinned.borrow_owner().db
    }

    /// Options that read from this snapshot. They must not outlive it.
    pub(super) fn read_options(&self) -> ReadOptions {
        self.pinned.read_options()
    }

    pub(super) fn row(&self, family: &str, key: &[u8]) -> ReadResult {
        let db = self.db();
        let read =
            || db.cf_handle(family).map_or(Ok(None), |family| db.get_cf_opt(family, key, &self.options));
        if is_server_row(family, key) {
            if let Some(cached) = self.server_rows.lock().get(key) {
                return Ok(Some(cached.clone()));
            }
            let row = read()?;
            self.server_rows.lock().extend(row.clone().map(|row| (key.into(), row)));
            return Ok(row);
        }
        match HOT_ROWS.iter().position(|hot| *hot == (family, key)) {
            Some(hot) => self.hot_rows[hot].get_or_init(read).clone(),
            None => read(),
        }
    }

    /// The value of each key, in the order of `keys`. One batched read is faster than a read for each key.
    pub(super) fn rows(&self, family: &str, keys: &[Vec<u8>]) -> Vec<ReadResult> {
        let Some(family) = self.db().cf_handle(family) else { return vec![Ok(None); keys.len()] };
        let rows = self.db().batched_multi_get_cf_opt(family, keys, false, &self.options);
        rows.into_iter().map(|row| Ok(row?.map(|value| value.to_vec()))).collect()
    }
}

#[cfg(test)]
mod tests {
    use gfs_proto::work::Workers;

    use super::*;
    use crate::SpoiledPlace;
    use crate::storage::store::StateStore;
    use gfs_state::View;

    #[test]
    fn new_view_shows_the_last_write_and_an_old_one_does_not() {
        let dir = tempfile::tempdir().unwrap();
        let store = StateStore::open(dir.path(), 1 << 20, &Workers::Threads).unwrap();
        for key in [&system::LEVEL[..], b"not hot"] {
            let views = [None, Some(&b"1"[..]), Some(b"2"), None].map(|value| {
                store.spoil(Table::System, key, value, &[SpoiledPlace::Database]).unwrap();
                (store.view(), value)
            });
            for (view, value) in views {
                assert_eq!(view.get(Table::System, key).as_deref(), value);
                assert_eq!(view.values(Table::System, &[key.to_vec()])[0].as_deref(), value);
                assert_eq!(view.scan(Table::System, key, &[0xff], 9).len(), usize::from(value.is_some()));
            }
        }
    }

    #[test]
    fn many_values_come_in_the_order_of_their_keys() {
        let dir = tempfile::tempdir().unwrap();
        let store = StateStore::open(dir.path(), 1 << 20, &Workers::Threads).unwrap();
        for key in 0..60 {
            store.spoil(Table::Entry, &[key], Some(&[key, key]), &[SpoiledPlace::Database]).unwrap();
            if key == 40 {
                let live = store.live_database();
                live.db.flush_cf(live.db.cf_handle(Table::Entry.name()).unwrap()).unwrap();
            }
        }
        // Hard links ask for one key several times.
        let keys: Vec<_> = (0..70).rev().chain([7, 50, 7]).map(|key| vec![key]).collect();
        let expected: Vec<_> = keys.iter().map(|key| (key[0] < 60).then(|| key.repeat(2))).collect();
        assert_eq!(store.view().values(Table::Entry, &keys), expected);
        assert!(store.view().values(Table::Entry, &[]).is_empty());
    }
}
