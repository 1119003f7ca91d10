//! Proves in steps that no client has a lease in the source of a large snapshot, so that the cut can be made.
//!
//! The row `CUT_SEARCH` has a key of the watched chunks. No chunk before this key is leased in the source. A command that
//! makes this untrue moves the key back.

use gfs_proto::id::{ChunkHandle, EntryId};

use super::snapshot_cut::{LeaseSearch, WATCHED_PAGE_ROWS, leased_chunks};
use crate::state::change::Change;
use crate::state::chunks::write_tracking;
use crate::state::lookup::{cut, frozen, read};
use crate::state::schema::codec::encode;
use crate::state::schema::command::CUT_SEARCH_LEVEL;
use crate::state::schema::format::{self, system};
use crate::state::schema::reply::Rejected;
use crate::state::schema::table::{Overlay, Table, View};

pub(super) enum Found {
    Lease(ChunkHandle),
    NoLeaseYet,
    NoLease,
}

/// Examines the next `limit` watched chunks, rounded up to whole pages.
pub(super) fn take_step(change: &mut Change<'_>, source: EntryId, limit: u32) -> Result<Found, Rejected> {
    let mut search = LeaseSearch::new(source);
    if let Some(key) = position(change.view())? {
        search.from = Some(key);
    }
    let mut examined = 0;
    loop {
        if let Some(handle) = search.next_page(change.view(), WATCHED_PAGE_ROWS)?.first() {
            return Ok(Found::Lease(*handle));
        }
        let Some(key) = &search.from else {
            change.remove_system_row(system::CUT_SEARCH.to_vec());
            return Ok(Found::NoLease);
        };
        examined += WATCHED_PAGE_ROWS;
        if examined >= limit as usize && change.level() >= CUT_SEARCH_LEVEL {
            change.put_system_row(system::CUT_SEARCH.to_vec(), key);
            return Ok(Found::NoLeaseYet);
        }
    }
}

fn position(view: &dyn View) -> Result<Option<Vec<u8>>, Rejected> {
    read::row(view, Table::System, &system::CUT_SEARCH)
}

/// Moves the search back to the first lease that a command may have brought into the source.
pub(super) fn rewind(before: &dyn View, after: &mut Overlay<'_>) -> Result<(), Rejected> {
    let (Some(position), Some(cut)) = (position(&*after)?, cut::current(&*after)?) else { return Ok(()) };
    // Damage must not fail an unrelated command. The search begins anew, and reports it.
    let first = first_new_lease(before, after, cut.source).unwrap_or(Some(ChunkHandle::from_raw(0)));
    if let Some(key) = first.map(system::first_watched_chunk_key).filter(|key| *key < position) {
        after.put(Table::System, system::CUT_SEARCH.to_vec(), encode(&key));
    }
    Ok(())
}

fn first_new_lease(
    before: &dyn View,
    after: &Overlay<'_>,
    source: EntryId,
) -> Result<Option<ChunkHandle>, Rejected> {
    let mut suspects = Vec::new();
    for (table, key, _) in after.writes().iter().filter(|(_, _, value)| value.is_some()) {
        let Some(id) = key.first_chunk().map(|id| u64::from_be_bytes(*id)) else { continue };
        if table == Table::Chunk {
            suspects.push(ChunkHandle::from_raw(id));
        } else if table == Table::System && key.first() == Some(&system::WATCHED) {
            suspects.extend(system::parse_watched_chunk_key(key).map(|(handle, _)| handle));
        } else if table == Table::Entry && has_arrived(before, after, EntryId::from_raw(id), source)? {
            let entry = read::entry(after, EntryId::from_raw(id))?;
            if entry.is_directory() {
                return Ok(Some(ChunkHandle::from_raw(0)));
            }
            let watched = write_tracking::watched_chunks_of(after, entry.id)?;
            suspects.extend(watched.into_iter().map(|(handle, _)| handle));
        }
    }
    suspects.sort_unstable();
    for handle in suspects {
        let from = system::first_watched_chunk_key(handle);
        let until = system::first_watched_chunk_key(ChunkHandle::from_raw(handle.raw().saturating_add(1)));
        // One row for the written file, and one for each of its snapshots whose length is still unknown.
        let rows = after.scan(Table::System, &from, &until, WATCHED_PAGE_ROWS);
        if rows.len() == WATCHED_PAGE_ROWS || !leased_chunks(after, source, rows)?.is_empty() {
            return Ok(Some(handle));
        }
    }
    Ok(None)
}

/// Whether an existing entry was moved, linked or restored into the source.
fn has_arrived(before: &dyn View, after: &dyn View, id: EntryId, source: EntryId) -> Result<bool, Rejected> {
    let key = format::entry_key(id);
    Ok(before.get(Table::Entry, &key).is_some()
        && after.get(Table::Entry, &key).is_some()
        && frozen::is_or_has_name_below(after, id, source)?
        && !frozen::is_or_has_name_below(before, id, source)?)
}
