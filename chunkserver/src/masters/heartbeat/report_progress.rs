//! What one master has been told about the replicas, and what it must be told next (docs/develop/decisions/0077). Pure.

use std::collections::VecDeque;

use gfs_proto::id::{ChunkHandle, Epoch};
use gfs_proto::pb;

use crate::replica::ChangeNumber;

/// Number of report batches that are remembered. The newest alone is not enough: a heartbeat answer refers to the
/// last batch that the master had received when it answered, which may be an older one.
const BATCHES_KEPT: usize = 64;

/// How far the master's knowledge goes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) enum Position {
    #[default]
    Nothing,
    /// Within a full report, which began after the change `began`.
    Listed { up_to: ChunkHandle, began: ChangeNumber },
    /// All replicas, with their changes up to this one.
    Change(ChangeNumber),
}

#[derive(Clone, PartialEq, Debug)]
pub(super) struct Batch {
    pub(super) request: pb::ReportRequest,
    /// The position of a master that has taken this batch.
    pub(super) reaches: Position,
}

/// A copy of the progress, from which the next batch is made without the lock. A change of the registration outdates it.
#[derive(Clone, PartialEq, Debug)]
pub(super) struct Turn {
    registration: u64,
    pub(super) position: Position,
    /// The master may have taken this batch, so only the same one can have its number.
    pub(super) unanswered: Option<Batch>,
    /// Whether the master waits for a batch that catches up, even an empty one.
    pub(super) is_behind: bool,
}

#[derive(Debug, Default)]
pub(super) struct ReportProgress {
    /// The epoch in which this server has registered at the master.
    epoch: Option<Epoch>,
    registrations: u64,
    /// The number of the last batch that the master has answered.
    reported: u64,
    /// Recent batches, each with the master's position after it.
    batches: VecDeque<(u64, Position)>,
    position: Position,
    unanswered: Option<Batch>,
    is_behind: bool,
}

impl ReportProgress {
    pub(super) fn epoch(&self) -> Option<Epoch> {
        self.epoch
    }

    pub(super) fn reported(&self) -> u64 {
        self.reported
    }

    fn last_sent(&self) -> u64 {
        self.reported + u64::from(self.unanswered.is_some())
    }

    /// After a lapse: ignores answers that are still under way, and returns the reports that the master is asked to keep.
    pub(super) fn begin_registration(&mut self, epoch: Epoch) -> Option<pb::EarlierReports> {
        let earlier = self.epoch.filter(|earlier| *earlier != epoch)?;
        self.registrations += 1;
        Some(pb::EarlierReports { epoch: earlier.raw(), last_sent: self.last_sent() })
    }

    /// Batch numbers go on in any case: the master may still get batches of an earlier registration.
    pub(super) fn note_registration(&mut self, epoch: Epoch, continues_reports: bool) {
        let registrations = self.registrations + 1;
        if !continues_reports || self.epoch.is_none() {
            *self = Self { reported: self.last_sent(), ..Self::default() };
        }
        (self.epoch, self.registrations, self.is_behind) = (Some(epoch), registrations, continues_reports);
        if let Some(batch) = &mut self.unanswered {
            batch.request.catches_up = false;
        }
    }

    pub(super) fn forget_registration(&mut self) {
        self.epoch = None;
        self.registrations += 1;
    }

    /// A full report that is under way goes on. If the master refuses its next batch, it starts again.
    pub(super) fn ask_for_full_report(&mut self) {
        if matches!(self.position, Position::Change(_)) {
            self.position = Position::Nothing;
        }
    }

    /// `None` until the server has registered in this epoch.
    pub(super) fn next_turn(&self, epoch: Epoch) -> Option<Turn> {
        (self.epoch == Some(epoch)).then(|| Turn {
            registration: self.registrations,
            position: self.position,
            unanswered: self.unanswered.clone(),
            is_behind: self.is_behind,
        })
    }

    /// Gives the batch its epoch and number. `None` if the registration has changed since `turn` was taken.
    pub(super) fn begin_sending(&mut self, turn: &Turn, mut batch: Batch) -> Option<pb::ReportRequest> {
        let epoch = self.epoch.filter(|_| turn.registration == self.registrations)?;
        (batch.request.epoch, batch.request.sequence) = (epoch.raw(), self.reported + 1);
        Some(self.unanswered.insert(batch).request.clone())
    }

    pub(super) fn note_answer(&mut self, turn: &Turn, is_taken: bool) {
        let Some(batch) = self.unanswered.take_if(|_| turn.registration == self.registrations) else {
            return;
        };
        self.reported = batch.request.sequence;
        self.position = if is_taken { batch.reaches } else { Position::Nothing };
        self.is_behind &= !(is_taken && batch.request.catches_up);
        self.batches.push_back((self.reported, self.position));
        if self.batches.len() > BATCHES_KEPT {
            self.batches.pop_front();
        }
    }

    /// The number of the last change that a master has, once it has received all batches up to `sequence`.
    /// `None` if a full report is incomplete.
    pub(super) fn last_change_covered_by(&self, sequence: u64) -> Option<ChangeNumber> {
        match self.batches.iter().rev().find(|(known, _)| *known <= sequence)?.1 {
            Position::Change(change) => Some(change),
            Position::Nothing | Position::Listed { .. } => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST: Epoch = Epoch::from_raw(1);
    const SECOND: Epoch = Epoch::from_raw(2);
    const FIVE: Position = Position::Change(ChangeNumber(5));
    const NINE: Position = Position::Change(ChangeNumber(9));

    fn send(progress: &mut ReportProgress, reaches: Position) -> Turn {
        let turn = progress.next_turn(progress.epoch.unwrap()).unwrap();
        let request = pb::ReportRequest { catches_up: true, ..Default::default() };
        progress.begin_sending(&turn, Batch { request, reaches }).unwrap();
        turn
    }

    fn at_change_five() -> ReportProgress {
        let mut progress = ReportProgress::default();
        progress.note_registration(FIRST, false);
        let turn = send(&mut progress, FIVE);
        progress.note_answer(&turn, true);
        progress
    }

    #[test]
    fn batch_numbers_do_not_restart_at_a_registration() {
        let mut progress = at_change_five();
        let late = send(&mut progress, NINE);
        progress.note_registration(FIRST, false);
        progress.note_answer(&late, true);
        assert_eq!(
            (progress.reported, progress.last_change_covered_by(2)),
            (2, None),
            "nothing is covered before the next full report"
        );
    }

    #[test]
    fn failed_batch_is_repeated_and_undoes_nothing() {
        let mut progress = at_change_five();
        send(&mut progress, NINE);
        let again = progress.next_turn(FIRST).unwrap().unanswered.unwrap();
        assert_eq!((again.request.sequence, again.reaches), (2, NINE));
        assert_eq!(progress.last_change_covered_by(1), Some(ChangeNumber(5)));
    }

    #[test]
    fn reports_continue_after_a_lapse_with_the_batch_that_was_under_way() {
        let mut progress = at_change_five();
        let late = send(&mut progress, NINE);
        assert_eq!(progress.begin_registration(SECOND), Some(pb::EarlierReports { epoch: 1, last_sent: 2 }));
        // The master may have refused it only for its epoch.
        progress.note_answer(&late, false);
        progress.note_registration(SECOND, true);
        assert_eq!(progress.last_change_covered_by(1), Some(ChangeNumber(5)));

        let turn = progress.next_turn(SECOND).unwrap();
        let repeated = progress.begin_sending(&turn, turn.unanswered.clone().unwrap()).unwrap();
        assert_eq!((repeated.epoch, repeated.sequence, repeated.catches_up), (2, 2, false));
        progress.note_answer(&turn, true);
        assert_eq!((progress.position, progress.is_behind), (NINE, true));
    }
}
