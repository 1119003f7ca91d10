//! Proves in steps that no client has a lease in the source of a large snapshot, so that the cut can be made.
//!
//! The row `CUT_SEARCH` has a key of the watched chunks. Each chunk before this key that is leased in the source is listed
//! in `CUT_LEASES`. So writers can go on during the search, and the cut checks only the list. A command that brings a lease
//! adds it to the list, or moves the key back. Before cluster version 19, the list stays empty and the search stops at a lease.

use gfs_proto::id::{ChunkHandle, EntryId};

use super::snapshot_cut::{LeaseSearch, WATCHED_PAGE_ROWS, leased_chunks};
use crate::change::Change;
use crate::chunks::write_tracking;
use crate::lookup::{cut, frozen, read};
use crate::schema::codec::{decode, encode};
use crate::schema::command::{CUT_LEASES_LEVEL, CUT_SEARCH_LEVEL};
use crate::schema::format::{self, system};
use crate::schema::reply::Rejected;
use crate::schema::table::{Overlay, Row, Table, View};

/// A step with this limit searches one page, and never makes the cut. Needs cluster version 19.
pub const SEARCH_ONLY: u32 = 0;
/// The position of a search that has examined all watched chunks.
pub const END: [u8; 1] = [system::WATCHED + 1];

pub(super) enum Found {
    Lease(ChunkHandle),
    NoLeaseYet,
    NoLease,
}

/// Examines the next `limit` watched chunks, rounded up to whole pages.
pub(super) fn take_step(change: &mut Change<'_>, source: EntryId, limit: u32) -> Result<Found, Rejected> {
    let mut search = LeaseSearch::resume(change.view(), source)?;
    if change.level() < CUT_LEASES_LEVEL {
        return search_until_lease(change, search, limit);
    }
    let rows = (limit as usize).max(WATCHED_PAGE_ROWS);
    let mut examined = 0;
    while examined < rows && !search.is_done() {
        for handle in search.next_page(change.view(), WATCHED_PAGE_ROWS)? {
            change.put_system_row(list_key(handle), &handle);
        }
        examined += WATCHED_PAGE_ROWS;
    }
    let may_cut = search.is_done() && limit != SEARCH_ONLY;
    change.put_system_row(system::CUT_SEARCH.to_vec(), &search.from.unwrap_or_else(|| END.to_vec()));
    if may_cut { check_list(change, source, rows) } else { Ok(Found::NoLeaseYet) }
}

/// Takes up to `limit` chunks off the list, and stops at one that is still leased.
fn check_list(change: &mut Change<'_>, source: EntryId, limit: usize) -> Result<Found, Rejected> {
    let listed = listed_chunks(change.view(), None, limit)?;
    for handle in &listed {
        if is_leased(change.view(), source, *handle)? {
            return Ok(Found::Lease(*handle));
        }
        change.remove_system_row(list_key(*handle));
    }
    if listed.len() == limit {
        return Ok(Found::NoLeaseYet);
    }
    change.remove_system_row(system::CUT_SEARCH.to_vec());
    Ok(Found::NoLease)
}

fn search_until_lease(
    change: &mut Change<'_>,
    mut search: LeaseSearch,
    limit: u32,
) -> Result<Found, Rejected> {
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

pub fn position(view: &dyn View) -> Result<Option<Vec<u8>>, Rejected> {
    read::row(view, Table::System, &system::CUT_SEARCH)
}

fn list_key(handle: ChunkHandle) -> Vec<u8> {
    system::CUT_LEASES.into_iter().chain(handle.raw().to_be_bytes()).collect()
}

/// One page of the list. It also has chunks whose files have left the source.
pub fn listed_chunks(
    view: &dyn View,
    after: Option<ChunkHandle>,
    limit: usize,
) -> Result<Vec<ChunkHandle>, Rejected> {
    let from = list_key(ChunkHandle::from_raw(after.map_or(0, |last| last.raw().saturating_add(1))));
    let rows = view.scan(Table::System, &from, &system::LINKED_COPIES, limit);
    rows.iter().map(|(_, value)| decode(value).map_err(|_| Rejected::Damaged {})).collect()
}

/// Whether a client may have a lease on this chunk through a file in the source.
pub fn is_leased(view: &dyn View, source: EntryId, handle: ChunkHandle) -> Result<bool, Rejected> {
    Ok(!leased_chunks(view, source, watched_rows(view, handle, usize::MAX))?.is_empty())
}

/// One row for the written file, and one for each of its snapshots whose length is still unknown.
fn watched_rows(view: &dyn View, handle: ChunkHandle, limit: usize) -> Vec<Row> {
    let until = system::first_watched_chunk_key(ChunkHandle::from_raw(handle.raw().saturating_add(1)));
    view.scan(Table::System, &system::first_watched_chunk_key(handle), &until, limit)
}

/// Lists the leases that a command may have brought into the source, or moves the search back to the first of them.
pub(super) fn note_changes(before: &dyn View, after: &mut Overlay<'_>) -> Result<(), Rejected> {
    let (Some(position), Some(cut)) = (position(&*after)?, cut::current(&*after)?) else { return Ok(()) };
    let first = if read::cluster_level(before)? >= CUT_LEASES_LEVEL {
        update_list(before, after, cut.source)
    } else {
        first_new_lease(before, after, cut.source)
    };
    // Damage must not fail an unrelated command. The search begins anew, and reports it.
    let first = first.unwrap_or(Some(ChunkHandle::from_raw(0)));
    if let Some(key) = first.map(system::first_watched_chunk_key).filter(|key| *key < position) {
        after.put(Table::System, system::CUT_SEARCH.to_vec(), encode(&key));
    }
    Ok(())
}

/// Returns the handle from which the search must be repeated, if it must.
fn update_list(
    before: &dyn View,
    after: &mut Overlay<'_>,
    source: EntryId,
) -> Result<Option<ChunkHandle>, Rejected> {
    let keys = after.writes().iter().map(|(table, key, _)| (table, key)).collect();
    let Some(handles) = affected_chunks(before, &*after, source, keys)? else {
        return Ok(Some(ChunkHandle::from_raw(0)));
    };
    for handle in handles {
        let key = list_key(handle);
        if is_leased(&*after, source, handle)? {
            after.put(Table::System, key, encode(&handle));
        } else if after.get(Table::System, &key).is_some() {
            after.remove(Table::System, key);
        }
    }
    Ok(None)
}

fn first_new_lease(
    before: &dyn View,
    after: &Overlay<'_>,
    source: EntryId,
) -> Result<Option<ChunkHandle>, Rejected> {
    let stored = after.writes().iter().filter(|(_, _, value)| value.is_some());
    let keys = stored.map(|(table, key, _)| (table, key)).collect();
    let Some(handles) = affected_chunks(before, after, source, keys)? else {
        return Ok(Some(ChunkHandle::from_raw(0)));
    };
    for handle in handles {
        let rows = watched_rows(after, handle, WATCHED_PAGE_ROWS);
        if rows.len() == WATCHED_PAGE_ROWS || !leased_chunks(after, source, rows)?.is_empty() {
            return Ok(Some(handle));
        }
    }
    Ok(None)
}

/// The chunks whose leases in the source may have changed with these rows, sorted. `None` if a directory has arrived,
/// which may have any chunk.
fn affected_chunks(
    before: &dyn View,
    after: &dyn View,
    source: EntryId,
    keys: Vec<(Table, &[u8])>,
) -> Result<Option<Vec<ChunkHandle>>, Rejected> {
    let mut suspects = Vec::new();
    for (table, key) in keys {
        let Some(id) = key.first_chunk().map(|id| u64::from_be_bytes(*id)) else { continue };
        if table == Table::Chunk {
            suspects.push(ChunkHandle::from_raw(id));
        } else if table == Table::System && key.first() == Some(&system::WATCHED) {
            suspects.extend(system::parse_watched_chunk_key(key).map(|(handle, _)| handle));
        } else if table == Table::Entry && has_arrived(before, after, EntryId::from_raw(id), source)? {
            let entry = read::entry(after, EntryId::from_raw(id))?;
            if entry.is_directory() {
                return Ok(None);
            }
            let watched = write_tracking::watched_chunks_of(after, entry.id)?;
            suspects.extend(watched.into_iter().map(|(handle, _)| handle));
        }
    }
    suspects.sort_unstable();
    suspects.dedup();
    Ok(Some(suspects))
}

/// Whether an existing entry was moved, linked or restored into the source.
fn has_arrived(before: &dyn View, after: &dyn View, id: EntryId, source: EntryId) -> Result<bool, Rejected> {
    let key = format::entry_key(id);
    Ok(before.get(Table::Entry, &key).is_some()
        && after.get(Table::Entry, &key).is_some()
        && frozen::is_or_has_name_below(after, id, source)?
        && !frozen::is_or_has_name_below(before, id, source)?)
}
