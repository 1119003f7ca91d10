//! Reads the state as it was at the cut of a large snapshot (`namespace/snapshot_cut.rs`).

use gfs_proto::id::EntryId;

use super::{frozen, read};
use crate::schema::actor::Actor;
use crate::schema::codec::decode;
use crate::schema::format::{self, Chunk, SnapshotCut, system};
use crate::schema::reply::Rejected;
use crate::schema::table::{Row, Table, View};

pub fn current(view: &dyn View) -> Result<Option<SnapshotCut>, Rejected> {
    read::row(view, Table::System, &system::CUT)
}

/// The cut, if it is made and its snapshot is still being built.
pub fn active(view: &dyn View) -> Result<Option<SnapshotCut>, Rejected> {
    Ok(current(view)?.filter(|cut| cut.is_made && view.get(Table::System, &system::BUILD).is_some()))
}

/// Whether the running snapshot needs this chunk of `file` as it is.
pub(crate) fn needs_chunk(view: &dyn View, chunk: &Chunk, file: EntryId) -> Result<bool, Rejected> {
    let Some(cut) = active(view)?.filter(|cut| chunk.handle < cut.next_chunk && file < cut.next_entry) else {
        return Ok(false);
    };
    let at_cut = AtCut { view, is_cut: true };
    Ok(at_cut.get(Table::Entry, &format::entry_key(file)).is_some()
        && frozen::is_or_has_name_below(&at_cut, file, cut.source)?)
}

pub(crate) fn saved_key(table: Table, key: &[u8]) -> Vec<u8> {
    [&[system::SAVED_ROWS, table as u8], key].concat()
}

/// The state with the names, entries and chunk lists of the cut. Without a cut, it is the present state.
pub(crate) struct AtCut<'a> {
    view: &'a dyn View,
    is_cut: bool,
}

impl<'a> AtCut<'a> {
    pub(crate) fn new(view: &'a dyn View) -> Result<Self, Rejected> {
        Ok(Self { view, is_cut: active(view)?.is_some() })
    }
}

/// A damaged value is passed on as it is, so that its reader finds the damage.
fn saved_value(saved: Vec<u8>) -> Option<Vec<u8>> {
    decode(&saved).unwrap_or(Some(saved))
}

impl View for AtCut<'_> {
    fn get(&self, table: Table, key: &[u8]) -> Option<Vec<u8>> {
        let saved = (self.is_cut && table != Table::Chunk)
            .then(|| self.view.get(Table::System, &saved_key(table, key)))
            .flatten();
        saved.map_or_else(|| self.view.get(table, key), saved_value)
    }

    fn scan(&self, table: Table, from: &[u8], until: &[u8], limit: usize) -> Vec<Row> {
        if !self.is_cut || limit == 0 {
            return self.view.scan(table, from, until, limit);
        }
        let (mut rows, mut from) = (Vec::new(), Some(from.to_vec()));
        while let Some(first) = from.take().filter(|_| rows.len() < limit) {
            let present = self.view.scan(table, &first, until, limit);
            let mut saved =
                self.view.scan(Table::System, &saved_key(table, &first), &saved_key(table, until), limit);
            if saved.is_empty() {
                rows.extend(present);
                break;
            }
            saved.iter_mut().for_each(|(key, _)| drop(key.drain(..2)));
            // Both lists are complete only up to the end of the one that was cut short first.
            let end = [&present, &saved]
                .into_iter()
                .filter_map(|list| list.get(limit - 1))
                .map(|(key, _)| key.clone())
                .min();
            let mut merged: std::collections::BTreeMap<_, _> =
                present.into_iter().map(|(key, value)| (key, Some(value))).collect();
            merged.extend(saved.into_iter().map(|(key, value)| (key, saved_value(value))));
            let complete =
                merged.into_iter().take_while(|(key, _)| end.as_ref().is_none_or(|end| key <= end));
            rows.extend(complete.filter_map(|(key, value)| Some((key, value?))));
            from = end.map(|end| [end, vec![0]].concat());
        }
        rows.truncate(limit);
        rows
    }

    fn actor(&self) -> Option<&Actor> {
        self.view.actor()
    }
}
