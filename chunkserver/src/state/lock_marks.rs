//! Which holders of locks may still write. Their writes carry a mark, and the leader's heartbeat answers list the marks in use
//! (docs/develop/protocol.md, Locks). A list of the ended ones would not do: it could not be kept for as long as a host can freeze.

use gfs_proto::{Error, Result, pb};

use super::upkeep::{end_all_leases, start_new_epoch_if_expired};
use crate::replica::HeartbeatAnswer;
use crate::state::server::Chunkserver;

/// From the last heartbeat answer that the fence has accepted.
#[derive(Debug, Default)]
pub(crate) struct LockMarks {
    /// When the list last changed. Marks are such times, so a higher mark was given out after the answer.
    changed: u64,
    /// Sorted.
    marks: Vec<u64>,
}

impl LockMarks {
    pub(crate) fn changed(&self) -> u64 {
        self.changed
    }

    /// Whether an answer can be used. Unless it has the whole list, it refers to that of `sent`, the time in the heartbeat.
    pub(crate) fn fits(&self, answer: &pb::LockMarks, sent: u64) -> bool {
        let is_complete = answer.changed != sent && answer.since == 0;
        is_complete || self.changed == sent
    }

    pub(crate) fn update(&mut self, mut answer: pb::LockMarks) {
        if answer.changed != self.changed {
            answer.removed.sort_unstable();
            self.marks.retain(|mark| answer.since != 0 && answer.removed.binary_search(mark).is_err());
            self.marks.append(&mut answer.marks);
            self.marks.sort();
            self.changed = answer.changed;
        }
    }

    fn allows(&self, mark: u64) -> bool {
        mark > self.changed || self.marks.binary_search(&mark).is_ok()
    }
}

impl Chunkserver {
    /// `marks_sent` is the time of the list that the heartbeat has named.
    pub(crate) fn apply_heartbeat_answer(
        &self,
        answer: HeartbeatAnswer,
        marks: pb::LockMarks,
        marks_sent: u64,
    ) {
        start_new_epoch_if_expired(self);
        let mut fence = self.fence.lock();
        let mut known = self.lock_marks.lock();
        // The marks must be as new as the answer that validates this server.
        if known.fits(&marks, marks_sent) && fence.apply_heartbeat_answer(answer, self.now()) {
            known.update(marks);
            let has_skipped = fence.take_skip();
            drop((known, fence));
            if has_skipped {
                end_all_leases(self);
            }
        }
    }
    /// Refuses a write whose sender may have lost its locks. The client tries again until the masters tell it of the loss.
    pub(crate) fn check_lock_mark(&self, mark: u64) -> Result<()> {
        if mark == 0 {
            return Ok(());
        }
        let fence = self.fence.lock();
        // Guard primary_cut_off: without a valid answer, the list may be of any age.
        if fence.is_valid(self.now()) && self.lock_marks.lock().allows(mark) {
            return Ok(());
        }
        Err(Error::Busy { what: "the masters have not yet confirmed that this client still holds its locks, so the chunkserver".to_owned() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_listed_and_newer_marks_are_allowed() {
        let mut marks = LockMarks::default();
        assert!(marks.allows(3));
        marks.update(pb::LockMarks { changed: 9, marks: vec![9, 3], ..Default::default() });
        marks.update(pb::LockMarks { changed: 9, marks: Vec::new(), ..Default::default() });
        assert_eq!([3, 4, 9, 10].map(|mark| marks.allows(mark)), [true, false, true, true]);
        marks.update(pb::LockMarks { changed: 12, marks: vec![9], ..Default::default() });
        assert_eq!([3, 9, 10, 13].map(|mark| marks.allows(mark)), [false, true, false, true]);
        assert!(
            !marks.fits(&pb::LockMarks { changed: 9, marks: Vec::new(), ..Default::default() }, 9),
            "the list of that time is gone"
        );
    }

    #[test]
    fn answer_without_a_list_fits_only_the_list_that_it_means() {
        let mut marks = LockMarks::default();
        assert!(marks.fits(&pb::LockMarks::default(), 0), "no lock was ever taken");
        let answer = |changed| pb::LockMarks { changed, marks: Vec::new(), ..Default::default() };
        marks.update(pb::LockMarks { changed: 9, marks: vec![3], ..Default::default() });
        assert_eq!(marks.changed(), 9);
        assert!(marks.fits(&answer(9), 9) && marks.fits(&answer(12), 9) && marks.fits(&answer(12), 5));
        assert!(!marks.fits(&answer(5), 5));
        marks.update(answer(12));
        assert_eq!(
            [3, 12, 13].map(|mark| marks.allows(mark)),
            [false, false, true],
            "the last holder is gone"
        );
    }
}
