//! Gives sessions locks on files, and takes them back (docs/develop/protocol.md, Locks). The rows belong to no entry: snapshots
//! don't copy them, and they stay when their file is collected.

use std::time::Duration;

use gfs_proto::id::ClientId;
use gfs_proto::locks::ranges::MAX_RANGES_PER_OWNER;
use gfs_proto::locks::{Coverage, LockRange, LockTarget, UNLOCKED_FILES_MAX};

use crate::change::Change;
use crate::id_skip::id_from_log_index;
use crate::lookup::locks::{check_may_lock, held_ranges, holder, obstacles, summary, targets_of};
use crate::lookup::read;
use crate::schema::format::Session;
use crate::schema::locks::{self, HeldRanges, HolderInfo, LastGrant, LockHolder, LockSummary};
use crate::schema::reply::{Applied, Limit, Rejected};

/// Each chunkserver is told the marks of all holders.
pub const HOLDERS_MAX: usize = 10_000;
/// Each change of a file's locks writes all of them.
const RANGES_PER_FILE_MAX: usize = 4000;
const RANGES_PER_SESSION_MAX: usize = 100_000;
/// A session with locks lives this long without a word from its client, unless another client wants one of them.
pub(crate) const HOLDER_LIFE: Duration = Duration::from_secs(24 * 3600);

/// What a session asks for.
pub(crate) struct WantedLock<'a> {
    pub client: ClientId,
    pub target: LockTarget,
    pub range: LockRange,
    /// Whether to extend the range to the whole file if no other session has locks there.
    pub widens: bool,
    pub about: &'a HolderInfo,
}

/// Adds to the locks of a session, and weakens none. So a late repetition does no harm.
pub(crate) fn lock(change: &mut Change<'_>, wanted: &WantedLock<'_>) -> Result<Applied, Rejected> {
    let &WantedLock { client, target, range, widens, about } = wanted;
    let session = read::session(change.view(), client)?;
    check_may_lock(change.view(), target, range.mode)?;
    let held = held_ranges(change.view(), target)?;
    if obstacles(&held, client, range).next().is_some() {
        return Ok(Applied::LockInUse {});
    }
    let is_alone = held.iter().all(|(owner, _)| *owner == client);
    let range = if widens && is_alone { LockRange::whole(range.mode) } else { range };
    let before = ranges_of(&held, client);
    let after: Coverage = before.iter().chain([range]).collect();
    Limit::LockRanges {}.check(after.len(), MAX_RANGES_PER_OWNER)?;
    Limit::LockRanges {}.check(held.len() + after.len() - before.len(), RANGES_PER_FILE_MAX)?;

    let token = id_from_log_index(change)?;
    let mut all = summary(change.view())?;
    let mut holder = match holder(change.view(), client)? {
        Some(holder) => holder,
        None => {
            Limit::LockHolders {}.check(all.holders as usize + 1, HOLDERS_MAX)?;
            (all.holders, all.marks_changed) = (all.holders + 1, token);
            put_summary(change, &all);
            let expires_at = session.expires_at.max(change.now().plus(HOLDER_LIFE));
            change.put_session(&session, &Session { expires_at, ..session.clone() });
            LockHolder { mark: token, ranges: 0, about: about.clone() }
        }
    };
    replace_ranges(change, client, &mut holder, target, &after)?;
    Limit::SessionLocks {}.check(holder.ranges as usize, RANGES_PER_SESSION_MAX)?;
    change.put_or_remove_lock_row(locks::holder_key(client), Some(&holder));
    let grant = LastGrant { token, at: change.date() };
    change.put_or_remove_lock_row(locks::grant_key(client, target), Some(&grant));
    let others_released = if all.released_by == client { all.released_before } else { all.released };
    Ok(Applied::Locked { ranges: after.iter().collect(), token, mark: holder.mark, others_released })
}

/// Gives back all but the `kept` ranges of these targets. It checks no rights: a `chmod` must not strand a lock.
pub(crate) fn unlock(
    change: &mut Change<'_>,
    client: ClientId,
    kept: &[(LockTarget, Vec<LockRange>)],
    changes_mark: bool,
) -> Result<Applied, Rejected> {
    let session = read::session(change.view(), client)?;
    Limit::LockRanges {}.check(kept.len(), UNLOCKED_FILES_MAX)?;
    let Some(mut holder) = holder(change.view(), client)? else { return Ok(Applied::Unlocked { mark: 0 }) };
    for (target, ranges) in kept {
        let held = held_ranges(change.view(), *target)?;
        let before = ranges_of(&held, client);
        let after = before.intersection(&ranges.iter().copied().collect());
        Limit::LockRanges {}.check(after.len(), 2 * MAX_RANGES_PER_OWNER)?;
        // Giving back can split ranges. If the row has no room for that, the session keeps more than it needs.
        if after.len() <= before.len() || held.len() + after.len() - before.len() <= 2 * RANGES_PER_FILE_MAX {
            replace_ranges(change, client, &mut holder, *target, &after)?;
        }
    }
    let mut all = summary(change.view())?;
    let now = id_from_log_index(change)?;
    note_release(&mut all, client, now);
    if holder.ranges == 0 {
        (holder.mark, all.marks_changed, all.holders) = (0, now, all.holders.saturating_sub(1));
        let expires_at = change.now().plus(Duration::from_millis(read::settings(change.view())?.session_ms));
        change.put_session(&session, &Session { expires_at, ..session.clone() });
    } else if changes_mark {
        (holder.mark, all.marks_changed) = (now, now);
    }
    change
        .put_or_remove_lock_row(locks::holder_key(client), Some(&holder).filter(|holder| holder.ranges > 0));
    put_summary(change, &all);
    Ok(Applied::Unlocked { mark: holder.mark })
}

/// Ends the mark of a session that ends. Its locks stay until [`free_ended`].
pub(crate) fn note_end_of_session(change: &mut Change<'_>, client: ClientId) -> Result<(), Rejected> {
    if holder(change.view(), client)?.is_some() {
        let mut all = summary(change.view())?;
        all.ended.push(client);
        all.marks_changed = id_from_log_index(change)?;
        put_summary(change, &all);
    }
    Ok(())
}

/// Chunkservers take any mark that is newer than their list. This makes the list newer than the marks of a lost period.
pub(crate) fn void_unknown_marks(change: &mut Change<'_>) -> Result<(), Rejected> {
    let all = LockSummary { marks_changed: id_from_log_index(change)?, ..summary(change.view())? };
    put_summary(change, &all);
    Ok(())
}

/// Removes some locks of a session that has ended.
pub(crate) fn free_ended(change: &mut Change<'_>, client: ClientId) -> Result<Applied, Rejected> {
    let mut all = summary(change.view())?;
    let Some(mut holder) = holder(change.view(), client)?.filter(|_| all.ended.contains(&client)) else {
        return Ok(Applied::Stepped { more: false });
    };
    for target in targets_of(change.view(), client, UNLOCKED_FILES_MAX)? {
        replace_ranges(change, client, &mut holder, target, &Coverage::default())?;
    }
    note_release(&mut all, client, id_from_log_index(change)?);
    let more = holder.ranges > 0;
    if !more {
        all.ended.retain(|ended| *ended != client);
        all.holders = all.holders.saturating_sub(1);
    }
    change.put_or_remove_lock_row(locks::holder_key(client), more.then_some(&holder));
    put_summary(change, &all);
    Ok(Applied::Stepped { more })
}

fn ranges_of(held: &HeldRanges, client: ClientId) -> Coverage {
    held.iter().filter(|(owner, _)| *owner == client).map(|(_, range)| *range).collect()
}

/// Sets the locks of a session on one target, and counts them in `holder`.
fn replace_ranges(
    change: &mut Change<'_>,
    client: ClientId,
    holder: &mut LockHolder,
    target: LockTarget,
    ranges: &Coverage,
) -> Result<(), Rejected> {
    let mut held = held_ranges(change.view(), target)?;
    let before = held.len();
    held.retain(|(owner, _)| *owner != client);
    held.extend(ranges.iter().map(|range| (client, range)));
    held.sort_by_key(|(owner, range)| (*range, *owner));
    let count = (holder.ranges as usize + held.len()).checked_sub(before).ok_or(Rejected::Damaged {})?;
    holder.ranges = u32::try_from(count).map_err(|_| Rejected::Exhausted {})?;
    change.put_or_remove_lock_row(locks::target_key(target), Some(&held).filter(|held| !held.is_empty()));
    if ranges.is_empty() {
        change.put_or_remove_lock_row(locks::grant_key(client, target), None::<&LastGrant>);
    }
    Ok(())
}

fn note_release(all: &mut LockSummary, client: ClientId, now: u64) {
    if all.released_by != client {
        all.released_before = all.released;
    }
    (all.released, all.released_by) = (now, client);
}

fn put_summary(change: &mut Change<'_>, all: &LockSummary) {
    change.put_or_remove_lock_row(locks::SUMMARY.to_vec(), Some(all));
}
