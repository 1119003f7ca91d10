//! The ordered key-value store of the state: RocksDB in production, a `BTreeMap` in tests.

use std::collections::{BTreeMap, btree_map};
use std::ops::Bound::{Excluded, Included, Unbounded};

use gfs_proto::id::EntryId;

use crate::schema::actor::Actor;

/// A key and its value.
pub type Row = (Vec<u8>, Vec<u8>);

/// The tables of the state (column families in RocksDB). Names are persisted: never reuse one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Table {
    /// Settings, clock, counters, servers, masters and small indexes. The first byte of a key tells them apart.
    System,
    /// Files and directories by id.
    Entry,
    /// The lookup table of the namespace (GFS §4.1): directory id and name to entry id.
    Name,
    /// The chunks of a file: file id and chunk index to handle.
    FileChunk,
    /// Chunks by handle.
    Chunk,
    /// Sessions by client id. Each session is followed by its stored replies, by sequence number.
    Session,
    /// Deleted entries by the date from which they may be collected.
    Trash,
}

impl Table {
    /// In the order of the variants.
    pub const ALL: [Self; 7] =
        [Self::System, Self::Entry, Self::Name, Self::FileChunk, Self::Chunk, Self::Session, Self::Trash];

    /// The persisted name.
    pub const fn name(self) -> &'static str {
        match self {
            Self::System => "system",
            Self::Entry => "entry",
            Self::Name => "name",
            Self::FileChunk => "file_chunk",
            Self::Chunk => "chunk",
            Self::Session => "session",
            Self::Trash => "trash",
        }
    }
}

/// Read access to the state at one point of the log. Reads return no errors: if a disk fails, the implementation
/// records the failure. The owner of the view must check for failures before an answer or a write leaves the process.
pub trait View {
    fn get(&self, table: Table, key: &[u8]) -> Option<Vec<u8>>;

    /// The value of each of these keys. In a large database this is faster than a [`get`](Self::get) for each.
    fn values(&self, table: Table, keys: &[Vec<u8>]) -> Vec<Option<Vec<u8>>> {
        keys.iter().map(|key| self.get(table, key)).collect()
    }

    /// At most `limit` rows with `from <= key < until`, in order of their keys.
    fn scan(&self, table: Table, from: &[u8], until: &[u8], limit: usize) -> Vec<Row>;

    /// Like [`scan`](Self::scan) without copies, for one pass over many rows.
    fn visit(
        &self,
        table: Table,
        from: &[u8],
        until: &[u8],
        limit: usize,
        visit: &mut dyn FnMut(&[u8], &[u8]),
    ) {
        self.scan(table, from, until, limit).iter().for_each(|(key, value)| visit(key, value));
    }

    /// The user for whom lookups and commands run on this view; `None` for full rights. [`get`](Self::get) and
    /// [`scan`](Self::scan) ignore it: `lookup/path_walk.rs`, `lookup/path_permissions.rs` and
    /// `lookup/permissions.rs` make the checks.
    fn actor(&self) -> Option<&Actor> {
        None
    }

    fn search_cache(&self) -> Option<&dyn SearchCache> {
        None
    }
}

/// The new value of a key, or `None` for a removal.
type NewValue = Option<Vec<u8>>;

/// The rows that a command changes, ordered by table and key.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Writes([BTreeMap<Vec<u8>, NewValue>; Table::ALL.len()]);

impl Writes {
    pub fn iter(&self) -> impl Iterator<Item = (Table, &[u8], Option<&[u8]>)> {
        let tables = Table::ALL.into_iter().zip(&self.0);
        tables.flat_map(|(table, rows)| {
            rows.iter().map(move |(key, value)| (table, key.as_slice(), value.as_deref()))
        })
    }
    pub fn keys_with_first_byte(&self, table: Table, byte: u8) -> impl Iterator<Item = &[u8]> {
        let from = self.0[table as usize].range::<[u8], _>((Included(&[byte][..]), Unbounded));
        from.map(|(key, _)| key.as_slice()).take_while(move |key| key.first() == Some(&byte))
    }
    pub fn is_empty(&self) -> bool {
        self.0.iter().all(BTreeMap::is_empty)
    }
    pub fn len(&self) -> usize {
        self.0.iter().map(BTreeMap::len).sum()
    }
}

/// A view that shows pending writes on top of another view, which is not modified. Overlays can be stacked.
pub struct Overlay<'a> {
    base: &'a dyn View,
    writes: Writes,
    actor: Option<&'a Actor>,
}

impl<'a> Overlay<'a> {
    pub fn new(base: &'a dyn View) -> Self {
        Self { base, writes: Writes::default(), actor: base.actor() }
    }
    #[must_use]
    pub fn acting_for(self, actor: Option<&'a Actor>) -> Self {
        Self { actor, ..self }
    }
    pub fn put(&mut self, table: Table, key: Vec<u8>, value: Vec<u8>) {
        self.writes.0[table as usize].insert(key, Some(value));
    }
    pub fn remove(&mut self, table: Table, key: Vec<u8>) {
        self.writes.0[table as usize].insert(key, None);
    }
    /// Merges the changes of an overlay that was stacked on this one.
    pub fn merge_writes(&mut self, writes: Writes) {
        for (ours, theirs) in self.writes.0.iter_mut().zip(writes.0) {
            if ours.is_empty() {
                *ours = theirs;
            } else {
                ours.extend(theirs);
            }
        }
    }
    pub fn writes(&self) -> &Writes {
        &self.writes
    }
    /// Returns the changes, to be written to the view below.
    pub fn into_writes(self) -> Writes {
        self.writes
    }

    fn changes_in_range(
        &self,
        table: Table,
        from: &[u8],
        until: &[u8],
    ) -> Option<btree_map::Range<'_, Vec<u8>, NewValue>> {
        // BTreeMap::range panics on a range that ends before it begins.
        (from < until)
            .then(|| self.writes.0[table as usize].range::<[u8], _>((Included(from), Excluded(until))))
    }
}

impl View for Overlay<'_> {
    fn get(&self, table: Table, key: &[u8]) -> Option<Vec<u8>> {
        match self.writes.0[table as usize].get(key) {
            Some(change) => change.clone(),
            None => self.base.get(table, key),
        }
    }

    fn scan(&self, table: Table, from: &[u8], until: &[u8], limit: usize) -> Vec<Row> {
        let Some(changes) = self.changes_in_range(table, from, until) else { return Vec::new() };
        if limit == 0 {
            return Vec::new();
        }
        if changes.clone().next().is_none() {
            return self.base.scan(table, from, until, limit);
        }
        // Each key removed in this overlay hides at most one row of `base`, so that many extra rows are enough.
        let removed = changes.clone().filter(|(_, change)| change.is_none()).count();
        let below = self.base.scan(table, from, until, limit.saturating_add(removed));
        let mut merged: BTreeMap<Vec<u8>, Vec<u8>> = below.into_iter().collect();
        for (key, change) in changes {
            match change {
                Some(value) => merged.insert(key.clone(), value.clone()),
                None => merged.remove(key),
            };
        }
        merged.into_iter().take(limit).collect()
    }

    fn actor(&self) -> Option<&Actor> {
        self.actor
    }
}

/// Caches, for each login token, the directories that it can reach: it has the right `x` on them and on all
/// their ancestors. Only lookups use the cache, not commands.
pub trait SearchCache {
    /// Whether the token could search the directory at this epoch (`lookup/path_permissions.rs`).
    fn contains(&self, token: u64, directory: EntryId, epoch: u64) -> bool;
    fn insert(&self, token: u64, directory: EntryId, epoch: u64);
}

/// A state in memory, for tests.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct MemoryState(BTreeMap<(Table, Vec<u8>), Vec<u8>>);

impl MemoryState {
    pub fn write(&mut self, writes: Writes) {
        for (table, rows) in Table::ALL.into_iter().zip(writes.0) {
            for (key, change) in rows {
                match change {
                    Some(value) => self.0.insert((table, key), value),
                    None => self.0.remove(&(table, key)),
                };
            }
        }
    }
}

impl View for MemoryState {
    fn get(&self, table: Table, key: &[u8]) -> Option<Vec<u8>> {
        self.0.get(&(table, key.to_vec())).cloned()
    }

    fn scan(&self, table: Table, from: &[u8], until: &[u8], limit: usize) -> Vec<Row> {
        if from >= until {
            return Vec::new();
        }
        let range = self.0.range((table, from.to_vec())..(table, until.to_vec()));
        range.take(limit).map(|((_, key), value)| (key.clone(), value.clone())).collect()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn change() -> impl Strategy<Value = (u8, Option<u8>)> {
        (0..12_u8, proptest::option::of(any::<u8>()))
    }

    fn changes(overlay: &mut Overlay<'_>, changes: &[(u8, Option<u8>)]) {
        for (key, value) in changes {
            match value {
                Some(value) => overlay.put(Table::Name, vec![*key], vec![*value]),
                None => overlay.remove(Table::Name, vec![*key]),
            }
        }
    }

    proptest! {
        #![proptest_config(crate::tests::config(200))]

        #[test]
        fn reads_through_overlays_include_their_changes(
            first in proptest::collection::vec(change(), 0..20),
            second in proptest::collection::vec(change(), 0..20),
            from in 0..13_u8, until in 0..13_u8, limit in 0..6_usize,
        ) {
            let mut memory = MemoryState::default();
            let mut lower = Overlay::new(&memory);
            changes(&mut lower, &first);
            let mut upper = Overlay::new(&lower);
            changes(&mut upper, &second);
            let seen = upper.scan(Table::Name, &[from], &[until], limit);
            let got: Vec<_> = (0..12).map(|key| upper.get(Table::Name, &[key])).collect();
            let writes = upper.into_writes();
            lower.merge_writes(writes);
            let writes = lower.into_writes();
            memory.write(writes);
            prop_assert_eq!(seen, memory.scan(Table::Name, &[from], &[until], limit));
            prop_assert_eq!(got, (0..12).map(|key| memory.get(Table::Name, &[key])).collect::<Vec<_>>());
        }
    }
}
