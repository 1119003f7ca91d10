//! Views of the state: readers get a snapshot, and the state machine reads the current state.

use std::ops::Range;
use std::sync::Arc;

use gfs_proto::id::LogIndex;
use gfs_proto::{Error, Result};
use gfs_state::schema::actor::Actor;
use gfs_state::schema::table::SearchCache;
use gfs_state::{Row, Table, View};
use rocksdb::{DB, Direction, IteratorMode, ReadOptions};

use super::shared_snapshot::SharedSnapshot;
use super::{KEY_APPLIED, LiveDatabase, RAFT};
use crate::storage::codec::{self, LogIdRow};
use crate::storage::poison::Poison;
use crate::storage::types::LogId;

/// The state at one log index; later entries are not visible.
pub struct ReadView {
    snapshot: Arc<SharedSnapshot>,
    poison: Arc<Poison>,
    actor: Option<(Actor, Arc<dyn SearchCache + Send + Sync>)>,
}

impl std::fmt::Debug for ReadView {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "ReadView({})", self.applied())
    }
}

impl ReadView {
    pub(super) fn new(snapshot: Arc<SharedSnapshot>, poison: Arc<Poison>) -> Self {
        Self { snapshot, poison, actor: None }
    }

    /// Makes lookups in this view check the rights of a user.
    pub fn acting_for(self, actor: Actor, cache: Arc<dyn SearchCache + Send + Sync>) -> Self {
        Self { actor: Some((actor, cache)), ..self }
    }

    /// Index of the last entry that this view contains; 0 for an empty state.
    pub fn applied(&self) -> LogIndex {
        let row = value_or_poison(self.snapshot.row(RAFT, KEY_APPLIED), &self.poison).flatten();
        let id = row.and_then(|row| value_or_poison(codec::from_disk::<LogIdRow>(row), &self.poison));
        LogIndex::from_raw(id.map_or(0, |id| LogId::from(id).index))
    }

    /// Returns an error if any read has failed so far. Call this method before an answer leaves the process.
    pub fn check(&self) -> Result<()> {
        self.poison.check().map_err(Error::unavailable)
    }
}

/// Returns the value that was read. If the read has failed, records the failure and returns `None`.
fn value_or_poison<T, E: std::error::Error + Send + Sync + 'static>(
    result: Result<T, E>,
    poison: &Poison,
) -> Option<T> {
    poison.record_if_error(result).ok()
}

fn scan_rows(
    db: &DB,
    mut options: ReadOptions,
    table: Table,
    keys: Range<&[u8]>,
    limit: usize,
    poison: &Poison,
) -> Vec<Row> {
    let Some(family) = db.cf_handle(table.name()).filter(|_| !keys.is_empty()) else { return Vec::new() };
    options.set_iterate_upper_bound(keys.end);
    let rows = db.iterator_cf_opt(family, options, IteratorMode::From(keys.start, Direction::Forward));
    let rows = rows.take(limit).map_while(|row| value_or_poison(row, poison));
    rows.map(|(key, value)| (key.into_vec(), value.into_vec())).collect()
}

impl View for ReadView {
    fn get(&self, table: Table, key: &[u8]) -> Option<Vec<u8>> {
        value_or_poison(self.snapshot.row(table.name(), key), &self.poison).flatten()
    }

    fn values(&self, table: Table, keys: &[Vec<u8>]) -> Vec<Option<Vec<u8>>> {
        let rows = self.snapshot.rows(table.name(), keys);
        rows.into_iter().map(|row| value_or_poison(row, &self.poison).flatten()).collect()
    }

    fn scan(&self, table: Table, from: &[u8], until: &[u8], limit: usize) -> Vec<Row> {
        scan_rows(self.snapshot.db(), self.snapshot.read_options(), table, from..until, limit, &self.poison)
    }

    fn visit(
        &self,
        table: Table,
        from: &[u8],
        until: &[u8],
        limit: usize,
        visit: &mut dyn FnMut(&[u8], &[u8]),
    ) {
        let (db, mut options) = (self.snapshot.db(), self.snapshot.read_options());
        let Some(family) = db.cf_handle(table.name()).filter(|_| from < until) else { return };
        options.set_iterate_upper_bound(until);
        let mut rows = db.raw_iterator_cf_opt(family, options);
        rows.seek(from);
        for _ in 0..limit {
            let Some((key, value)) = rows.item() else { break };
            visit(key, value);
            rows.next();
        }
        value_or_poison(rows.status(), &self.poison);
    }

    fn actor(&self) -> Option<&Actor> {
        self.actor.as_ref().map(|(actor, _)| actor)
    }

    fn search_cache(&self) -> Option<&dyn SearchCache> {
        self.actor.as_ref().map(|(_, cache)| &**cache as &dyn SearchCache)
    }
}

/// Reads the current state, without a snapshot. Only for the state machine, which is the only writer.
pub(crate) struct DirectView<'a> {
    pub live: &'a LiveDatabase,
    pub(crate) poison: &'a Poison,
}

impl View for DirectView<'_> {
    fn get(&self, table: Table, key: &[u8]) -> Option<Vec<u8>> {
        self.live.rows.lock().row(table, key, || {
            let family = self.live.db.cf_handle(table.name())?;
            value_or_poison(self.live.db.get_cf(family, key), self.poison).flatten()
        })
    }

    fn scan(&self, table: Table, from: &[u8], until: &[u8], limit: usize) -> Vec<Row> {
        scan_rows(&self.live.db, ReadOptions::default(), table, from..until, limit, self.poison)
    }
}
