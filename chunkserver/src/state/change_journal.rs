//! The journal of changed replicas. Each master is sent the changes that it lacks. Pure.

use std::collections::BTreeMap;
use std::time::Duration;

use gfs_proto::id::ChunkHandle;
use gfs_proto::time::Moment;

use crate::replica::ChangeNumber;

/// Maximum number of removed replicas that are remembered. A master that lacks older removals gets a full report.
const REMOVED_MAX: usize = 100_000;
/// Changes are kept this long for a master that takes no reports. After that it may need a full report.
const ABSENCE_MAX: Duration = Duration::from_secs(600);
/// Maximum number of changes that one call forgets, while the journal is locked.
const FORGOTTEN_MAX: usize = 20_000;

/// The changed replicas, in the order of their last change.
#[derive(Debug, Default)]
pub(crate) struct ChangeJournal {
    last: ChangeNumber,
    /// Changes up to this one may have been forgotten.
    floor: ChangeNumber,
    by_chunk: BTreeMap<ChunkHandle, ChangeNumber>,
    by_age: BTreeMap<ChangeNumber, (ChunkHandle, Change)>,
    removed: usize,
    /// By the address of each master: the last change that it needs no more, and when that was noted.
    readers: BTreeMap<String, (ChangeNumber, Moment)>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Change {
    /// The replica exists. A report describes it as it is when the report is made.
    Changed,
    Removed,
}

impl ChangeJournal {
    pub(crate) fn last_change(&self) -> ChangeNumber {
        self.last
    }

    /// Records a change after it was made.
    pub(crate) fn record(&mut self, handle: ChunkHandle, change: Change) -> ChangeNumber {
        self.last = ChangeNumber(self.last.0 + 1);
        if let Some(before) = self.by_chunk.insert(handle, self.last) {
            self.remove_change(before);
        }
        self.by_age.insert(self.last, (handle, change));
        self.removed += usize::from(change == Change::Removed);
        while self.removed > REMOVED_MAX {
            // Start at the floor: before it are only replicas that exist, perhaps millions.
            let oldest = self.by_age.range(self.floor..).find(|(_, (_, change))| *change == Change::Removed);
            let Some((&number, &(handle, _))) = oldest else { break };
            self.remove_change(number);
            self.by_chunk.remove(&handle);
            self.floor = self.floor.max(number);
        }
        self.last
    }

    /// Keeps the changes after `seen` for this master.
    pub(crate) fn note_reader(&mut self, master: &str, seen: ChangeNumber, now: Moment) {
        self.readers.insert(master.to_owned(), (seen, now));
    }

    /// Forgets changes that all masters have. If none takes reports, all changes stay: the masters may only be cut off.
    pub(crate) fn forget_reported(&mut self, now: Moment) {
        let Some(newest) =
            self.readers.values().map(|(_, at)| *at).max().filter(|at| now.since(*at) < ABSENCE_MAX)
        else {
            return;
        };
        self.readers.retain(|_, (_, at)| newest.since(*at) < ABSENCE_MAX);
        let seen = self.readers.values().map(|(seen, _)| *seen).min().unwrap_or_default();
        for _ in 0..FORGOTTEN_MAX {
            let Some((&number, &(handle, _))) =
                self.by_age.first_key_value().filter(|(number, _)| **number <= seen)
            else {
                break;
            };
            self.remove_change(number);
            self.by_chunk.remove(&handle);
            self.floor = self.floor.max(number);
        }
    }

    fn remove_change(&mut self, number: ChangeNumber) {
        if let Some((_, Change::Removed)) = self.by_age.remove(&number) {
            self.removed -= 1;
        }
    }

    /// At most `limit` changes after `seen`, oldest first, and the number to pass as `seen` next time. `None`
    /// if some of the changes have been forgotten.
    pub(crate) fn changes_since(
        &self,
        seen: ChangeNumber,
        limit: usize,
    ) -> Option<(Vec<(ChunkHandle, Change)>, ChangeNumber)> {
        if seen < self.floor {
            return None;
        }
        let after = self.by_age.range(ChangeNumber(seen.0 + 1)..).take(limit);
        let last_taken = after.clone().last().map(|(number, _)| *number);
        let changes: Vec<_> = after.map(|(_, change)| *change).collect();
        let reached = last_taken.filter(|_| changes.len() == limit).unwrap_or(self.last);
        Some((changes, reached))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chunk(raw: u64) -> ChunkHandle {
        ChunkHandle::from_raw(raw)
    }

    #[test]
    fn a_chunk_is_reported_once_with_its_last_change() {
        let mut journal = ChangeJournal::default();
        for raw in [1, 2, 1, 3] {
            journal.record(chunk(raw), Change::Changed);
        }
        journal.record(chunk(2), Change::Removed);
        let (first, reached) = journal.changes_since(ChangeNumber::default(), 2).unwrap();
        assert_eq!(first, [(chunk(1), Change::Changed), (chunk(3), Change::Changed)]);
        let (rest, reached) = journal.changes_since(reached, 2).unwrap();
        assert_eq!((rest, reached), (vec![(chunk(2), Change::Removed)], journal.last_change()));
        assert_eq!(journal.changes_since(reached, 2).unwrap().0, []);
    }

    #[test]
    fn old_removals_are_forgotten_and_old_replicas_stay() {
        let mut journal = ChangeJournal::default();
        let count = REMOVED_MAX as u64;
        for raw in 0..3 * count {
            journal.record(chunk(raw), if raw < count { Change::Changed } else { Change::Removed });
        }
        assert_eq!((journal.floor, journal.by_chunk.len()), (ChangeNumber(2 * count), 2 * REMOVED_MAX));
    }

    #[test]
    fn full_report_follows_when_removals_were_forgotten() {
        let mut journal = ChangeJournal::default();
        for raw in 0..=REMOVED_MAX as u64 {
            journal.record(chunk(raw), Change::Removed);
        }
        assert_eq!(journal.changes_since(ChangeNumber::default(), 1), None);
        assert!(journal.changes_since(ChangeNumber(1), 1).is_some());
        assert_eq!(journal.by_chunk.len(), REMOVED_MAX);
    }

    #[test]
    fn changes_stay_until_all_present_masters_have_them() {
        let (mut journal, start) = (ChangeJournal::default(), Moment::default());
        let [first, second] = [1, 2].map(|raw| journal.record(chunk(raw), Change::Changed));
        journal.note_reader("behind", first, start);
        journal.note_reader("ahead", second, start);
        journal.forget_reported(start);
        assert_eq!((journal.by_age.len(), journal.changes_since(first, 9).unwrap().0.len()), (1, 1));
        let later = start.plus(ABSENCE_MAX);
        journal.forget_reported(later);
        assert_eq!(journal.by_age.len(), 1, "all masters are away");
        journal.note_reader("ahead", second, later);
        journal.forget_reported(later);
        assert!(journal.by_chunk.is_empty() && journal.changes_since(first, 9).is_none());
    }
}
