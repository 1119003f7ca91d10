//! Lets the leader answer lookups without a round, shortly after a majority has confirmed it (docs/develop/decisions/0070).

use std::time::Duration;

use gfs_proto::id::LogIndex;
use gfs_proto::time::Moment;
use tokio::time::Instant;

/// How long a confirmation counts. It is part of cluster version 14: a longer time needs a new version.
const VALID_FOR: Duration = Duration::from_millis(40);
/// How long a new leader waits before its first entry. The old leader's clock may run a fifth slower than its own.
pub(crate) const SUCCESSOR_WAIT: Duration = Duration::from_millis(50);
const _: () = assert!(SUCCESSOR_WAIT.as_millis() * 4 / 5 >= VALID_FOR.as_millis());

/// The age up to which a heartbeat counts for [`Recency::Routine`]: more than the time between two. Followers rely on it, so it
/// must never grow.
pub(crate) const ROUTINE_AGE_MAX: Duration = Duration::from_millis(150);

/// A smaller difference between the two clocks comes from reading one after the other.
const SUSPENSION_MIN: Duration = Duration::from_millis(20);

/// When a majority must have confirmed a read index.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Recency {
    /// After it was requested.
    Now,
    /// With the last heartbeat. The index may lack what a new leader has committed since.
    Routine,
}

/// The last confirmation that this master leads.
#[derive(Debug, Default)]
pub(crate) struct Confirmation {
    valid_until: Moment,
    /// No other master has applied a later entry, unless this one has applied it, too.
    index: LogIndex,
    /// When the last read index was requested that a majority has confirmed, by the clock that counts suspensions of this
    /// machine, and by Raft's clock, which doesn't.
    last_requested: Option<(Moment, Instant)>,
}

impl Confirmation {
    /// Notes a round that a majority has answered.
    pub(crate) fn renew(&mut self, round_began: Moment, read_index: LogIndex) {
        // Guard confirmed_from_receipt: a voter may have elected another leader right after its answer.
        self.valid_until = round_began.plus(VALID_FOR);
        self.note_commit(read_index);
    }

    /// Notes that a read index which was requested at this time has been confirmed.
    pub(crate) fn note_confirmed_request(&mut self, requested: (Moment, Instant)) {
        self.last_requested = Some(requested);
    }

    /// Whether Raft can tell the age of its last heartbeat. After a suspension it takes an old one for new.
    pub(crate) fn trusts_heartbeats(&self, (now, raft_now): (Moment, Instant)) -> bool {
        self.last_requested.is_some_and(|(then, raft_then)| {
            now.since(then) <= raft_now.saturating_duration_since(raft_then) + SUSPENSION_MIN
        })
    }

    /// Must be called before another master is told that this entry is committed.
    pub(crate) fn note_commit(&mut self, index: LogIndex) {
        self.index = self.index.max(index);
    }

    /// The entry that must be applied before a lookup; `None` if the lookup needs a new round.
    pub(crate) fn index_for_lookup(&self, now: Moment) -> Option<LogIndex> {
        (now < self.valid_until).then_some(self.index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn confirmation_ends_before_a_successor_commits() {
        let (mut confirmation, began) = (Confirmation::default(), Moment::default());
        assert_eq!(confirmation.index_for_lookup(began), None);
        confirmation.note_commit(LogIndex::from_raw(9));
        confirmation.renew(began, LogIndex::from_raw(7));
        assert_eq!(confirmation.index_for_lookup(began.plus(VALID_FOR / 2)), Some(LogIndex::from_raw(9)));
        assert_eq!(confirmation.index_for_lookup(began.plus(SUCCESSOR_WAIT * 4 / 5)), None);
    }

    #[test]
    fn heartbeats_do_not_count_after_a_suspension() {
        let (began, raft_began) = (Moment::default(), Instant::now());
        let (short, long) = (Duration::from_millis(100), Duration::from_secs(60));
        let mut confirmation = Confirmation::default();
        confirmation.note_confirmed_request((began, raft_began));
        assert!(confirmation.trusts_heartbeats((began.plus(long), raft_began + long)));
        assert!(!confirmation.trusts_heartbeats((began.plus(long), raft_began + short)));
    }
}
