//! The fence: when this server may serve reads of each chunk, by its own monotonic clock (docs/develop/protocol.md, Fence).

use std::ops::RangeInclusive;
use std::time::Duration;

use gfs_proto::Error;
use gfs_proto::id::{ChunkHandle, ChunkVersion, Epoch, Term};
use gfs_proto::time::{HEARTBEAT_PERIOD, Moment, VALIDITY};

/// Masters that skip ids raise their term by at least twice this much. Elections never do.
const TERMS_SKIPPED_MIN: u64 = 1 << 19;
/// If the last answer is this old, the leader has missed a heartbeat.
pub(crate) const ANSWER_OVERDUE: Duration = HEARTBEAT_PERIOD.saturating_add(Duration::from_millis(250));

/// The number of a change to this server's replicas, in the order in which masters learn the changes. A
/// master that has change 5 has all earlier ones too.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(crate) struct ChangeNumber(pub(crate) u64);

/// A master's answer to one heartbeat.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct HeartbeatAnswer {
    /// Whether the master is a leader that has confirmed its leadership for this heartbeat.
    pub(crate) leader: bool,
    pub(crate) term: Term,
    /// The epoch of the heartbeat, repeated in the answer.
    pub(crate) epoch: Epoch,
    /// When the heartbeat was sent.
    pub(crate) sent: Moment,
    /// When the master answered, it had received all changes up to this one.
    pub(crate) reported: ChangeNumber,
    /// Reported chunks that this answer does not validate.
    pub(crate) denied: Denied,
}

/// Ranges of handles, sorted and apart from each other.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Denied(Vec<RangeInclusive<ChunkHandle>>);

impl Denied {
    pub(crate) fn new(ranges: impl IntoIterator<Item = RangeInclusive<ChunkHandle>>) -> Self {
        let mut ranges: Vec<_> = ranges.into_iter().filter(|range| !range.is_empty()).collect();
        ranges.sort_by_key(|range| *range.start());
        ranges.dedup_by(|next, range| {
            let overlaps = next.start() <= range.end();
            if overlaps {
                *range = *range.start()..=*range.end().max(next.end());
            }
            overlaps
        });
        Self(ranges)
    }

    fn contains(&self, handle: ChunkHandle) -> bool {
        self.0
            .get(self.0.partition_point(|range| *range.end() < handle))
            .is_some_and(|range| range.contains(&handle))
    }
}

impl FromIterator<ChunkHandle> for Denied {
    fn from_iter<T: IntoIterator<Item = ChunkHandle>>(handles: T) -> Self {
        Self::new(handles.into_iter().map(|handle| handle..=handle))
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct ChunkValidation {
    /// The change that first reported this replica to the masters. A heartbeat answer validates the replica only
    /// if the master had received this change.
    pub(crate) first_change: ChangeNumber,
    /// Answers to heartbeats sent up to this moment don't validate this chunk.
    pub(crate) void_until: Option<Moment>,
    /// The newest version of the chunk whose grant leaves this server out, from the leader's `exclude` order.
    pub(crate) excluded: ChunkVersion,
    /// [`Fence::valid_since`] at the moment when this process made the replica; `None` if it was loaded from the disk.
    pub(crate) early_since: Option<Moment>,
    /// Whether it was made as a draft.
    pub(crate) is_draft: bool,
}

/// Decides which chunks this server may serve, from the leader's latest heartbeat answer.
#[derive(Debug)]
pub(crate) struct Fence {
    epoch: Epoch,
    /// Highest term seen in an order or in a leader's answer.
    term: Term,
    /// The newest answer of a leader to a heartbeat. It expires after [`VALIDITY`].
    answer: Option<HeartbeatAnswer>,
    /// The last answer, after it has expired. It validates chunks only for readers that accept older data.
    expired: Option<HeartbeatAnswer>,
    /// Whether the server is stopping: nothing is validated any more.
    is_shut_down: bool,
    /// The term of the last answer that was accepted.
    answered_term: Option<Term>,
}

impl Fence {
    /// The fence after a start: nothing is validated, because a restart ends all validation.
    pub(crate) fn new(epoch: Epoch) -> Self {
        Self {
            epoch,
            term: Term::default(),
            answer: None,
            expired: None,
            is_shut_down: false,
            answered_term: None,
        }
    }

    /// The current epoch. Answers to heartbeats of another epoch are ignored.
    pub(crate) fn epoch(&self) -> Epoch {
        self.epoch
    }

    pub(crate) fn term(&self) -> Term {
        self.term
    }

    /// Remembers the term of a leader's order if it is the highest so far. False if a newer leader has been seen.
    pub(crate) fn raise_term_if_current(&mut self, term: Term) -> bool {
        // Only the highest term counts, so orders of a deposed leader are refused (trap T22).
        let newest = term >= self.term;
        self.term = self.term.max(term);
        newest
    }

    /// Ends this server's permission to serve reads for good. Returns the current epoch, to be sent to the leader.
    pub(crate) fn end_for_shutdown(&mut self) -> Epoch {
        self.is_shut_down = true;
        self.answer = None;
        self.expired = None;
        self.epoch
    }

    /// Applies a heartbeat answer. Returns false if the answer is ignored.
    pub(crate) fn apply_heartbeat_answer(&mut self, answer: HeartbeatAnswer, now: Moment) -> bool {
        // Guard left_and_validated: the leader assumes that this server has stopped serving reads, so no
        // answer may validate chunks again.
        if self.is_shut_down {
            return false;
        }
        // Guard answer_without_quorum: a master sets `leader` only if it has confirmed its leadership since the
        // heartbeat arrived. Ignore answers without `leader`, and answers of deposed leaders.
        if !answer.leader || answer.term < self.term {
            return false;
        }
        // Guard no_epoch: ignore an answer to a heartbeat of an earlier epoch.
        if answer.epoch != self.epoch {
            return false;
        }
        self.term = answer.term;
        // The last accepted answer has expired, so this server must begin a new epoch before it accepts another.
        if self.answer.as_ref().is_some_and(|known| now >= known.sent.plus(VALIDITY)) {
            return false;
        }
        // Guard late_answer_validates: ignore an answer if a newer heartbeat has been answered already.
        if self.answer.as_ref().is_some_and(|known| known.sent >= answer.sent) {
            return false;
        }
        // Guard from_receipt: an answer is valid for a time counted from when its heartbeat was sent, not from its
        // arrival. Ignore it if that time is already over.
        if now >= answer.sent.plus(VALIDITY) {
            return false;
        }
        self.answer = Some(answer);
        self.expired = None;
        true
    }

    /// After an accepted answer: whether it is the first one of masters that have skipped ids. They may have been restored, and
    /// then don't know which leases are running.
    pub(crate) fn take_skip(&mut self) -> bool {
        let before = self.answered_term.replace(self.term);
        before.is_some_and(|before| self.term.raw().saturating_sub(before.raw()) >= TERMS_SKIPPED_MIN)
    }

    /// Fails until a leader has answered this process. Only then has it compared the stamps of the data directories, and
    /// stored those of this start.
    pub(crate) fn check_stamps_are_known(&self) -> Result<(), Error> {
        let busy = || Error::Busy { what: "the chunkserver, which has just started,".into() };
        self.answered_term.map(drop).ok_or_else(busy)
    }

    /// Whether the last answer of a leader is still valid.
    pub(crate) fn is_valid(&self, now: Moment) -> bool {
        self.has_answer_within(VALIDITY, now)
    }

    /// When the heartbeat of the last accepted answer was sent.
    pub(crate) fn valid_since(&self) -> Option<Moment> {
        self.answer.as_ref().map(|answer| answer.sent)
    }

    pub(crate) fn has_answer_within(&self, age: Duration, now: Moment) -> bool {
        self.answer.as_ref().is_some_and(|answer| now < answer.sent.plus(age))
    }

    /// Whether the leader has left a heartbeat unanswered, and another one can still keep reads from stopping.
    pub(crate) fn is_running_out(&self, now: Moment) -> bool {
        self.is_valid(now) && !self.has_answer_within(ANSWER_OVERDUE, now)
    }

    /// Whether the leader knows the replica, and has answered a heartbeat since it was made.
    pub(crate) fn has_passed(&self, validation: &ChunkValidation) -> bool {
        self.answer.as_ref().is_some_and(|answer| {
            validation.first_change <= answer.reported
                && validation.void_until.is_none_or(|void| answer.sent > void)
        })
    }

    /// If the leader's last heartbeat answer has expired, begins a new epoch (at least `next`) and returns true.
    pub(crate) fn start_new_epoch_if_expired(&mut self, now: Moment, next: Epoch) -> bool {
        let lapsed = self.answer.as_ref().is_some_and(|answer| now >= answer.sent.plus(VALIDITY));
        if lapsed {
            let expired = self.answer.take();
            self.start_new_epoch(next);
            self.expired = expired;
        }
        lapsed
    }

    /// Ends all validation and begins a new epoch (at least `next`), as a restart does.
    pub(crate) fn start_new_epoch(&mut self, next: Epoch) {
        self.answer = None;
        self.expired = None;
        self.epoch = Epoch::from_raw(next.raw().max(self.epoch.raw() + 1));
    }

    fn answer_for_reader(&self, age: Duration) -> Option<&HeartbeatAnswer> {
        self.answer.as_ref().or(self.expired.as_ref().filter(|_| age > VALIDITY))
    }

    /// Like [`Self::allows_read`], for a replica that has become a confirmed member since it was made. No answer needs to
    /// cover it, and a denial doesn't count, because it may be older than the confirm (decision 0095).
    pub(crate) fn allows_early_read(
        &self,
        now: Moment,
        age: Duration,
        validation: &ChunkValidation,
        version: ChunkVersion,
    ) -> bool {
        // Guards early_from_creation and early_prolonged: only an answer from before the replica was made is certainly older
        // than a prepare that leaves this server out. The leader doesn't wait for later ones.
        self.answer_for_reader(age).is_some()
            && validation.early_since.is_some_and(|since| now < since.plus(age))
            // Guard early_despite_exclusion: the leader doesn't wait for a server that has acknowledged its exclusion.
            && version > validation.excluded
    }

    /// Whether a replica at `version` may serve a reader that accepts data of this age.
    pub(crate) fn allows_read(
        &self,
        now: Moment,
        age: Duration,
        handle: ChunkHandle,
        validation: &ChunkValidation,
        version: ChunkVersion,
    ) -> bool {
        let Some(answer) = self.answer_for_reader(age) else { return false };
        // Guards no_term_start and no_fence_wait, the chunkserver's part: the server stops serving 3 s after
        // the last heartbeat that was answered.
        now < answer.sent.plus(age)
            // Guard server_fence_only: the answer must cover this chunk and must not deny it.
            && validation.first_change <= answer.reported
            && !answer.denied.contains(handle)
            // Guard exclusion_forgotten: answers to heartbeats sent before an exclusion don't validate this chunk.
            && validation.void_until.is_none_or(|void| answer.sent > void)
            // After an exclusion, no answer validates the chunk until a later grant has this server as a member.
            && version > validation.excluded
    }
}
