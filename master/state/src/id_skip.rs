//! Skips ids after a restart of all masters, so that no id is used twice (docs/develop/decisions/0026).
//!
//! Masters that were restored from a backup would assign some ids a second time, and can't tell that they were
//! restored. So the first leader after a restart of all masters always skips ids: it computes the next ids from
//! the date. The skipped handles are stored: a replica with one of them was made after the backup, and must not be
//! mistaken for garbage of a deleted file.

use gfs_proto::id::{ChunkHandle, ChunkVersion, EntryId};
use gfs_proto::time::UnixMs;
use gfs_proto::volume::Group;

use crate::change::Change;
use crate::lookup::{read, volumes};
use crate::schema::format::Chunk;
use crate::schema::reply::{Applied, Rejected};
use crate::schema::table::View;

/// The start of 2026. Ids are computed from the time that has passed since then.
const DATED_FROM: UnixMs = UnixMs::from_raw(1_767_225_600_000);
/// Number of ids for each millisecond since [`DATED_FROM`]: more than masters can assign in that time.
const IDS_PER_MS: u64 = 64;
/// In a cluster with volumes, later dates are ignored. The last ids of the range, a year's worth, are left for counting on.
const DATED_MAX: u64 = Group::ROOT.ids().end - 365 * 24 * 3_600_000 * IDS_PER_MS;
/// Minimum number of ids to skip, even if the clock has gone back.
const SKIPPED_MIN: u64 = 1 << 20;

/// Raises the next ids of entries, chunks and sessions, and the next versions of existing chunks, so that
/// none is assigned twice.
pub(crate) fn skip_ids(change: &mut Change<'_>) -> Result<Applied, Rejected> {
    let mut counters = read::counters(change.view())?;
    let dated = u64::try_from(change.now().since(DATED_FROM).as_millis()).unwrap_or(u64::MAX);
    let used = [counters.next_entry.raw(), counters.next_chunk.raw(), id_from_log_index(change)?];
    let least = used.into_iter().max().and_then(|used| used.checked_add(SKIPPED_MIN));
    let dated = dated.saturating_mul(IDS_PER_MS);
    let dated = match volumes::group_with_range(change.view())? {
        // Guard date_out_of_range: one wrong clock must not move a group into the range of its neighbour.
        Some(group) if dated < DATED_MAX => group.ids().start + dated,
        Some(_) => 0,
        None => dated,
    };
    let first = dated.max(least.ok_or(Rejected::Exhausted {})?);
    // After a restore from a backup, handles reserved for drafts may belong to files made after the backup.
    // Record them as skipped, so that their replicas are not deleted as garbage.
    for range in read::draft_ranges(change.view())? {
        change.put_skipped_handles(range.from, range.until)?;
    }
    change.put_or_remove_draft_ranges(&Vec::new());
    change.put_skipped_handles(counters.next_chunk, ChunkHandle::from_raw(first))?;
    change.put_first_id_after_skip(first);
    counters.next_entry = EntryId::from_raw(first);
    counters.next_chunk = ChunkHandle::from_raw(first);
    change.put_counters(&counters);
    Ok(Applied::Done {})
}

/// An id for a session or master, computed from the log index of the command.
pub(crate) fn id_from_log_index(change: &Change<'_>) -> Result<u64, Rejected> {
    read::first_id_after_skip(change.view())?.checked_add(change.index().raw()).ok_or(Rejected::Exhausted {})
}

/// Assigns the next version of a chunk. If its version dates from before the last skip of ids, higher ones may
/// have been assigned and then forgotten by a restore from a backup. So the new version jumps above all of those.
pub(crate) fn next_version(
    change: &mut Change<'_>,
    handle: ChunkHandle,
    last: ChunkVersion,
) -> Result<ChunkVersion, Rejected> {
    let next = last.raw().checked_add(1).map(ChunkVersion::from_raw).ok_or(Rejected::Exhausted {})?;
    let first = read::first_id_after_skip(change.view())?;
    if handle.raw() >= first || next.raw() >= first {
        return Ok(next);
    }
    let next = ChunkVersion::from_raw(first);
    change.put_skipped_versions(handle, last, next);
    Ok(next)
}

/// Whether no grant of the chunk was confirmed since the last skip of ids. Only then can its row be older than its pieces.
pub fn was_confirmed_before_skip(view: &dyn View, chunk: &Chunk) -> Result<bool, Rejected> {
    Ok(was_confirmed_before(chunk, read::first_id_after_skip(view)?))
}

/// The same for any skip, which is given by the first id after it.
pub(crate) fn was_confirmed_before(chunk: &Chunk, first: u64) -> bool {
    chunk.handle.raw() < first && chunk.confirmed.raw() < first
}

/// Forgets which handles `skip_ids` has skipped. Replicas with these handles are then deleted as garbage.
pub(crate) fn forget_skipped_handles(change: &mut Change<'_>) -> Result<Applied, Rejected> {
    for (key, _) in read::skipped_ranges_after(change.view(), ChunkHandle::default())? {
        change.remove_skipped_handles(key);
    }
    Ok(Applied::Done {})
}
