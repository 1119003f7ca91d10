//! The rows that the state machine has read lately. Most commands read the same settings, counters, session and
//! directories as the one before.
//!
//! The cache lies below the state machine and holds the database's bytes, so `apply` stays a pure function.

use gfs_proto::cache::BoundedCache;
use gfs_state::{Table, View, Writes};

/// Maximum number of rows of one table.
const ROWS_MAX: usize = 2048;
/// Larger rows are not kept.
const ROW_BYTES_MAX: usize = 1024;

/// The values of one table by their keys; `None` for a row that doesn't exist.
type CachedRows = BoundedCache<Box<[u8]>, Option<Vec<u8>>, ROWS_MAX>;

#[derive(Debug, Default)]
pub(super) struct RowCache([CachedRows; Table::ALL.len()]);

impl RowCache {
    /// A row from the cache, or else from `read`.
    pub(super) fn row(
        &mut self,
        table: Table,
        key: &[u8],
        read: impl FnOnce() -> Option<Vec<u8>>,
    ) -> Option<Vec<u8>> {
        let rows = &mut self.0[table as usize];
        if let Some(value) = rows.get(key) {
            return value.clone();
        }
        let value = read();
        // Each create looks up a new name that doesn't exist yet. Caching these misses would evict the names of directories.
        let is_missing_name = table == Table::Name && value.is_none();
        if !is_missing_name && key.len() + value.as_ref().map_or(0, Vec::len) <= ROW_BYTES_MAX {
            rows.insert(key.into(), value.clone());
        }
        value
    }

    /// The keys of the rows that this cache has otherwise than the database, in order.
    pub(super) fn stale_rows(&self, database: &dyn View) -> Vec<(Table, Vec<u8>)> {
        let mut stale = Vec::new();
        for (table, rows) in Table::ALL.into_iter().zip(&self.0) {
            let differing = rows.iter().filter(|(key, value)| database.get(table, key) != **value);
            stale.extend(differing.map(|(key, _)| (table, key.to_vec())));
        }
        stale.sort();
        stale
    }

    /// Follows a write to the database.
    // Guard stale_row: with an old row in its cache, a master would apply commands differently from the others.
    pub(super) fn update(&mut self, writes: &Writes) {
        for (table, key, value) in writes.iter() {
            let rows = &mut self.0[table as usize];
            if key.len() + value.map_or(0, <[u8]>::len) > ROW_BYTES_MAX {
                rows.remove(key);
            } else if let Some(cached) = rows.get(key) {
                *cached = value.map(<[u8]>::to_vec);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use gfs_state::{MemoryState, Overlay, View};

    proptest! {
        #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(100) })]

        #[test]
        fn cached_rows_equal_those_of_the_database(
            steps in proptest::collection::vec((0..2_usize, 0..4_u8, 0..4_u8, 0..2 * ROW_BYTES_MAX), 0..100),
        ) {
            let (mut cache, mut state) = (RowCache::default(), MemoryState::default());
            for (table, key, step, length) in steps {
                let table = Table::ALL[table];
                let mut change = Overlay::new(&state);
                match step {
                    0 => change.put(table, vec![key], vec![7; length]),
                    1 => change.remove(table, vec![key]),
                    _ => prop_assert_eq!(cache.row(table, &[key], || state.get(table, &[key])), state.get(table, &[key])),
                }
                let writes = change.into_writes();
                cache.update(&writes);
                state.write(writes);
            }
        }
    }

    #[test]
    fn row_is_read_once_and_the_cache_is_bounded() {
        let mut cache = RowCache::default();
        assert_eq!(cache.row(Table::Entry, b"a", || None), None);
        assert_eq!(cache.row(Table::Entry, b"a", || panic!("read again")), None);
        (0..3 * ROWS_MAX).for_each(|key| drop(cache.row(Table::Entry, &key.to_be_bytes(), || None)));
        assert!(cache.0[Table::Entry as usize].len() <= ROWS_MAX);
    }

    #[test]
    fn missing_names_push_out_no_existing_one() {
        let mut cache = RowCache::default();
        cache.row(Table::Name, b"a", || Some(vec![1]));
        (0..ROWS_MAX).for_each(|key| drop(cache.row(Table::Name, &key.to_be_bytes(), || None)));
        assert_eq!(cache.row(Table::Name, b"a", || None), Some(vec![1]));
    }
}
