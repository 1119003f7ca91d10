//! Shows a large snapshot its source as it was at one moment, the *cut*, while clients go on changing it
//! (docs/develop/decisions/0080).
//!
//! At the cut, no client has a lease in the source. From then on, the first change of an older row saves its old value, an older
//! chunk of the source is copied before it is written, and no older chunk is removed.

use gfs_proto::id::{ChunkHandle, ChunkVersion, EntryId};

use super::cut_search;
use crate::change::Change;
use crate::chunks::{copy_on_write, write_tracking};
use crate::lookup::cut::{current, saved_key};
use crate::lookup::{frozen, read};
use crate::schema::codec::{decode, encode};
use crate::schema::command::PRECONDITIONS_LEVEL;
use crate::schema::format::{SnapshotBuild, SnapshotCut, system};
use crate::schema::reply::{Applied, Rejected};
use crate::schema::table::{Overlay, Row, Table, View};

/// Maximum number of saved rows that one command drops.
pub const DROPPED_ROWS_MAX: u32 = 1024;
/// Number of watched chunks that a search for leases examines at a time. Each may need the path of its file.
pub const WATCHED_PAGE_ROWS: usize = 512;

pub(crate) fn put(change: &mut Change<'_>, build: &SnapshotBuild, is_made: bool) -> Result<(), Rejected> {
    let counters = read::counters(change.view())?;
    let cut = SnapshotCut {
        is_made,
        root: build.root,
        source: build.source,
        next_entry: counters.next_entry,
        next_chunk: counters.next_chunk,
    };
    change.put_system_row(system::CUT.to_vec(), &cut);
    Ok(())
}

/// Searches the watched chunks for those below a source on which a client may have a lease. A chunk is watched before a client
/// gets one.
pub struct LeaseSearch {
    source: EntryId,
    /// The key at which the next page begins; `None` at the end.
    pub(super) from: Option<Vec<u8>>,
}

impl LeaseSearch {
    pub fn new(source: EntryId) -> Self {
        Self { source, from: Some(vec![system::WATCHED]) }
    }

    /// Skips the chunks that the replicated search has examined.
    pub fn resume(view: &dyn View, source: EntryId) -> Result<Self, Rejected> {
        Ok(cut_search::position(view)?
            .map_or_else(|| Self::new(source), |key| Self { source, from: Some(key) }))
    }

    pub fn is_done(&self) -> bool {
        self.from.is_none()
    }

    /// The leased chunks among the next `limit` watched ones.
    pub fn next_page(&mut self, view: &dyn View, limit: usize) -> Result<Vec<ChunkHandle>, Rejected> {
        let Some(from) = self.from.take() else { return Ok(Vec::new()) };
        let mut rows = view.scan(Table::System, &from, &[system::WATCHED + 1], limit + 1);
        if rows.len() > limit {
            self.from = rows.pop().map(|(key, _)| key);
        }
        leased_chunks(view, self.source, rows)
    }
}

pub(super) fn leased_chunks(
    view: &dyn View,
    source: EntryId,
    watched: Vec<Row>,
) -> Result<Vec<ChunkHandle>, Rejected> {
    let mut leased = Vec::new();
    for (key, _) in watched {
        let (handle, file) = system::parse_watched_chunk_key(&key).ok_or(Rejected::Damaged {})?;
        let chunk = read::chunk(view, handle).map_err(|_| Rejected::Damaged {})?;
        // The lease before a pending grant works until a member has stored the new version.
        let may_be_written =
            chunk.lease.is_some() || (chunk.pending.is_some() && chunk.confirmed != ChunkVersion::NONE);
        // A file of unknown length can be written, too.
        let has_writer = || {
            Ok::<_, Rejected>(
                write_tracking::expects_writes(view, handle, file)?
                    || (chunk.file == file && read::cluster_level(view)? >= PRECONDITIONS_LEVEL),
            )
        };
        if may_be_written && has_writer()? && frozen::is_or_has_name_below(view, file, source)? {
            leased.push(handle);
        }
    }
    Ok(leased)
}

impl SnapshotCut {
    /// Whether the snapshot may read this row.
    fn covers(&self, table: Table, key: &[u8]) -> bool {
        let is_old = |id: EntryId| id < self.next_entry && id != self.root;
        let begins_old =
            || key.first_chunk().is_some_and(|id| is_old(EntryId::from_raw(u64::from_be_bytes(*id))));
        match table {
            // The entry itself, its extended attributes and its hard links.
            Table::Entry => matches!(key.get(8), None | Some(0x02 | 0x03)) && begins_old(),
            Table::Name | Table::FileChunk => begins_old(),
            Table::System => {
                key.first() == Some(&system::WATCHED)
                    && system::parse_watched_chunk_key(key)
                        .is_some_and(|(handle, file)| handle < self.next_chunk && is_old(file))
            }
            Table::Chunk | Table::Session | Table::Trash => false,
        }
    }
}

/// Call this after each command, to add what a running snapshot must know of its changes.
pub(crate) fn note_changes(before: &dyn View, after: &mut Overlay<'_>) -> Result<(), Rejected> {
    let is_building = |view: &dyn View| view.get(Table::System, &system::BUILD).is_some();
    let Some(cut) = current(before)?.filter(|_| is_building(before) && is_building(&*after)) else {
        return Ok(());
    };
    if !cut.is_made {
        return cut_search::note_changes(before, after);
    }
    save_old_rows(&cut, before, after);
    Ok(())
}

/// Adds to the changes of a command the old values of the rows that it is the first to change.
fn save_old_rows(cut: &SnapshotCut, before: &dyn View, after: &mut Overlay<'_>) {
    let changed = after.writes().iter().filter(|(table, key, _)| cut.covers(*table, key));
    let old = changed
        .map(|(table, key, _)| (saved_key(table, key), table, key))
        .filter(|(saved, ..)| before.get(Table::System, saved).is_none());
    for (key, value) in
        old.map(|(saved, table, key)| (saved, encode(&before.get(table, key)))).collect::<Vec<_>>()
    {
        after.put(Table::System, key, value);
    }
}

/// Cleans up after a snapshot that has ended. The next one can begin when all is dropped.
pub(crate) fn drop_saved_rows(change: &mut Change<'_>, limit: u32) -> Result<Applied, Rejected> {
    if read::running_snapshot(change.view())?.is_some() || current(change.view())?.is_none() {
        return Ok(Applied::Stepped { more: false });
    }
    let limit = limit.clamp(1, DROPPED_ROWS_MAX) as usize;
    let rows = change.view().scan(Table::System, &system::CUT_LEASES, &[system::SAVED_CHUNKS + 1], limit);
    let more = rows.len() == limit;
    for (key, value) in rows {
        if key.first() == Some(&system::SAVED_CHUNKS) {
            copy_on_write::unreference_and_remove_if_last(
                change,
                decode(&value).map_err(|_| Rejected::Damaged {})?,
            )?;
        }
        change.remove_system_row(key);
    }
    if !more {
        change.remove_system_row(system::CUT.to_vec());
        change.remove_system_row(system::CUT_SEARCH.to_vec());
    }
    Ok(Applied::Stepped { more })
}
