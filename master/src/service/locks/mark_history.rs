//! The list of lock marks with its last changes, so that a chunkserver gets only what is new to it. Pure.

use std::collections::{BTreeSet, VecDeque};

use gfs_proto::pb;

/// Number of changes that are kept. A server that has missed more gets the whole list.
const CHANGES_MAX: usize = 1024;

#[derive(Debug, Default)]
pub(super) struct MarkHistory {
    changed: u64,
    marks: BTreeSet<u64>,
    /// Each with the time of the list before it, and the marks that it has added or removed.
    changes: VecDeque<(u64, Vec<u64>)>,
}

impl MarkHistory {
    pub(super) fn changed(&self) -> u64 {
        self.changed
    }

    pub(super) fn replace(&mut self, changed: u64, marks: BTreeSet<u64>) {
        self.changes.push_back((self.changed, self.marks.symmetric_difference(&marks).copied().collect()));
        if self.changes.len() > CHANGES_MAX {
            self.changes.pop_front();
        }
        (self.changed, self.marks) = (changed, marks);
    }

    pub(super) fn whole_list(&self) -> pb::LockMarks {
        pb::LockMarks {
            changed: self.changed,
            marks: self.marks.iter().copied().collect(),
            ..Default::default()
        }
    }

    /// `None` if the list of that time is not known here.
    pub(super) fn changes_since(&self, since: u64) -> Option<pb::LockMarks> {
        let first = self.changes.iter().rposition(|(before, _)| *before == since && since != 0)?;
        let mut flipped = BTreeSet::new();
        for mark in self.changes.range(first..).flat_map(|(_, marks)| marks) {
            if !flipped.remove(mark) {
                flipped.insert(*mark);
            }
        }
        let (marks, removed) = flipped.into_iter().partition(|mark| self.marks.contains(mark));
        Some(pb::LockMarks { changed: self.changed, marks, since, removed })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn server_gets_only_the_marks_that_differ_from_its_list() {
        let mut history = MarkHistory::default();
        for (changed, marks) in [(2, vec![1, 2]), (3, vec![1, 2, 3]), (5, vec![1, 5])] {
            history.replace(changed, marks.into_iter().collect());
        }
        assert_eq!(
            history.changes_since(2),
            Some(pb::LockMarks { changed: 5, marks: vec![5], since: 2, removed: vec![2] })
        );
        assert_eq!((history.changes_since(0), history.changes_since(4)), (None, None));
    }
}
