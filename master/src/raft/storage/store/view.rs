//! Views of the state: readers get a snapshot, and the state machine reads the current state.

use std::sync::Arc;

use gfs_proto::id::LogIndex;
use gfs_proto::{Error, Result};
use rocksdb::{DB, DBIteratorWithThreadMode, Direction, IteratorMode, ReadOptions, Snapshot};

use super::{KEY_APPLIED, LiveDatabase, RAFT};
use crate::raft::storage::codec::{self, LogIdRow};
use crate::raft::storage::poison::Poison;
use crate::raft::storage::types::LogId;
use crate::state::schema::actor::Actor;
use crate::state::schema::table::SearchCache;
use crate::state::{Row, Table, View};

struct DbSnapshot<'a>(Snapshot<'a>);

self_cell::self_cell!(
    /// A database, and a snapshot that borrows from the database.
    struct OwnedSnapshot {
        owner: Arc<LiveDatabase>,
        #[not_covariant]
        dependent: DbSnapshot,
    }
);

/// The state at one log index; later entries are not visible.
pub struct ReadView {
    pinned: OwnedSnapshot,
    poison: Arc<Poison>,
    actor: Option<(Actor, Arc<dyn SearchCache + Send + Sync>)>,
}

impl std::fmt::Debug for ReadView {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "ReadView({})", self.applied())
    }
}

impl ReadView {
    pub(super) fn new(live: Arc<LiveDatabase>, poison: Arc<Poison>) -> Self {
        Self { pinned: OwnedSnapshot::new(live, |live| DbSnapshot(live.db.snapshot())), poison, actor: None }
    }

    /// Makes lookups in this view check the rights of a user.
    pub(crate) fn acting_for(self, actor: Actor, cache: Arc<dyn SearchCache + Send + Sync>) -> Self {
        Self { actor: Some((actor, cache)), ..self }
    }

    /// Index of the last entry that this view contains; 0 for an empty state.
    pub fn applied(&self) -> LogIndex {
        let row = self.pinned.with_dependent(|live, pinned| {
            let raft = live.db.cf_handle(RAFT)?;
            value_or_poison(pinned.0.get_cf(raft, KEY_APPLIED), &self.poison).flatten()
        });
        let id = row.and_then(|row| value_or_poison(codec::from_disk::<LogIdRow>(row), &self.poison));
        LogIndex::from_raw(id.map_or(0, |id| LogId::from(id).index))
    }

    /// Returns an error if any read has failed so far. Call this method before an answer leaves the process.
    pub fn check(&self) -> Result<()> {
        self.poison.check().map_err(Error::unavailable)
    }
}

/// Returns the value that was read. If the read has failed, records the failure and returns `None`.
fn value_or_poison<T, E: std::fmt::Display>(result: Result<T, E>, poison: &Poison) -> Option<T> {
    poison.record_if_error(result).ok()
}

fn options_with_upper_bound(until: &[u8]) -> ReadOptions {
    let mut options = ReadOptions::default();
    options.set_iterate_upper_bound(until);
    options
}

fn collect_rows(iterator: DBIteratorWithThreadMode<'_, DB>, limit: usize, poison: &Poison) -> Vec<Row> {
    let rows = iterator.take(limit).map_while(|row| value_or_poison(row, poison));
    rows.map(|(key, value)| (key.into_vec(), value.into_vec())).collect()
}

impl View for ReadView {
    fn get(&self, table: Table, key: &[u8]) -> Option<Vec<u8>> {
        self.pinned.with_dependent(|live, pinned| {
            let family = live.db.cf_handle(table.name())?;
            value_or_poison(pinned.0.get_cf(family, key), &self.poison).flatten()
        })
    }

    fn scan(&self, table: Table, from: &[u8], until: &[u8], limit: usize) -> Vec<Row> {
        if from >= until {
            return Vec::new();
        }
        self.pinned.with_dependent(|live, pinned| {
            let Some(family) = live.db.cf_handle(table.name()) else { return Vec::new() };
            let mode = IteratorMode::From(from, Direction::Forward);
            let rows = pinned.0.iterator_cf_opt(family, options_with_upper_bound(until), mode);
            collect_rows(rows, limit, &self.poison)
        })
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
    pub(crate) live: &'a LiveDatabase,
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
        if from >= until {
            return Vec::new();
        }
        let Some(family) = self.live.db.cf_handle(table.name()) else { return Vec::new() };
        let mode = IteratorMode::From(from, Direction::Forward);
        let rows = self.live.db.iterator_cf_opt(family, options_with_upper_bound(until), mode);
        collect_rows(rows, limit, self.poison)
    }
}
