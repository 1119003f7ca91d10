//! Spares the members that the leader doesn't need for a majority.
//!
//! For each lookup openraft sends a heartbeat to all members, and waits for the quickest majority. So the heartbeats of the
//! other members are spaced out, and openraft drops those that come due meanwhile. This only delays messages, which Raft
//! allows: wrong knowledge here costs a lookup two spacings at most.
//!
//! Likewise, a voter that stores entries after a majority has them gets the next ones a little later, with one message and
//! one sync for all. If it is needed after all, a commit waits for one such pause.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;

use crate::storage::types::LogId;

/// A spare member gets this many heartbeats in each period of the regular ones.
const SPARE_HEARTBEATS: u32 = 10;
/// The pause before the next entries for a spare voter.
const ENTRIES_PAUSE: Duration = Duration::from_millis(10);
/// The last answer counts for one in this many parts of a member's round time.
const SMOOTHING: u32 = 8;

/// What the leader knows about its heartbeats to one member.
#[derive(Clone, Copy, Debug)]
struct Heartbeats {
    /// When the last one left, or will leave.
    leaves: Instant,
    /// When the oldest one left that came after the last answer.
    unanswered_since: Option<Instant>,
    /// `None` until the member has answered.
    round_time: Option<Duration>,
}

/// The last entries that one member has stored.
#[derive(Clone, Copy, Debug)]
struct Stored {
    last: LogId,
    /// Set if a majority had them before.
    paused_until: Option<Instant>,
}

#[derive(Default, Debug)]
pub(crate) struct SpareMembers {
    /// The voters beside this master; `None` while all are needed.
    other_voters: Option<BTreeSet<u64>>,
    members: BTreeMap<u64, Heartbeats>,
    stored: BTreeMap<u64, Stored>,
}

impl SpareMembers {
    /// `voters` has two sets during a change of the membership.
    pub(crate) fn set_membership(
        &mut self,
        own: u64,
        voters: &[BTreeSet<u64>],
        is_member: impl Fn(u64) -> bool,
    ) {
        self.members.retain(|member, _| is_member(*member));
        self.stored.retain(|member, _| is_member(*member));
        self.other_voters = match voters {
            [voters] if voters.contains(&own) => Some(voters - &BTreeSet::from([own])),
            _ => None,
        };
    }

    /// Notes a heartbeat that is due now, and returns when it should leave. `period` is that of the regular heartbeats.
    pub(crate) fn schedule(&mut self, member: u64, now: Instant, period: Duration) -> Instant {
        let spacing = period / SPARE_HEARTBEATS;
        let is_spare = self.is_spare(member, now, spacing);
        let first = Heartbeats { leaves: now, unanswered_since: None, round_time: None };
        let known = self.members.entry(member).or_insert(first);
        known.leaves = if is_spare { (known.leaves + spacing).clamp(now, now + spacing) } else { now };
        known.unanswered_since.get_or_insert(known.leaves);
        known.leaves
    }

    pub(crate) fn note_answer(&mut self, member: u64, now: Instant) {
        let Some(known) = self.members.get_mut(&member) else { return };
        let took = now.saturating_duration_since(known.leaves);
        known.round_time =
            Some(known.round_time.map_or(took, |old| (old * (SMOOTHING - 1) + took) / SMOOTHING));
        known.unanswered_since = None;
    }

    /// Notes that a member has stored the entries up to `last`.
    pub(crate) fn note_stored(&mut self, member: u64, last: LogId, now: Instant) {
        let Some(voters) = self.other_voters.as_ref().filter(|voters| voters.contains(&member)) else {
            return;
        };
        let others =
            voters.iter().filter(|voter| **voter != member).filter_map(|voter| self.stored.get(voter));
        let was_spare = others.filter(|other| other.last >= last).count() >= voters.len().div_ceil(2);
        self.stored.insert(member, Stored { last, paused_until: was_spare.then(|| now + ENTRIES_PAUSE) });
    }

    /// When a member gets its next entries; `None` for at once.
    pub(crate) fn end_of_pause(&self, member: u64, now: Instant) -> Option<Instant> {
        self.stored.get(&member)?.paused_until.filter(|end| *end > now)
    }

    /// Whether voters that answer at least as quickly as this member make a majority with the leader.
    fn is_spare(&self, member: u64, now: Instant, spacing: Duration) -> bool {
        let (Some(voters), Some(own)) = (&self.other_voters, self.members.get(&member)) else { return false };
        let slowest = if voters.contains(&member) { own.round_time } else { Some(Duration::MAX) };
        let stands_in = |other: &&Heartbeats| {
            // Guard all_spared: a voter that is held back itself stands in for nobody.
            other.leaves <= now
                && other.unanswered_since.is_none_or(|since| now < since + spacing)
                && other.round_time.is_some()
                && other.round_time <= slowest
        };
        let others =
            voters.iter().filter(|voter| **voter != member).filter_map(|voter| self.members.get(voter));
        others.filter(stands_in).count() >= voters.len().div_ceil(2)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::types::LogLeader;

    const PERIOD: Duration = Duration::from_millis(100);
    const LEADER: u64 = 1;

    fn ms(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    /// A group whose members have all answered one heartbeat, each after its milliseconds. Also returns a time 5 ms after
    /// these heartbeats.
    fn group(voters: &[&[u64]], answers: &[(u64, u64)]) -> (SpareMembers, Instant) {
        let (mut group, start) = (SpareMembers::default(), Instant::now());
        for (member, took_ms) in answers {
            group.schedule(*member, start, PERIOD);
            group.note_answer(*member, start + ms(*took_ms));
        }
        let voters: Vec<BTreeSet<u64>> = voters.iter().map(|set| set.iter().copied().collect()).collect();
        group.set_membership(LEADER, &voters, |_| true);
        (group, start + ms(5))
    }

    fn asked_at_once(group: &mut SpareMembers, members: &[u64], now: Instant) -> Vec<u64> {
        members.iter().copied().filter(|member| group.schedule(*member, now, PERIOD) == now).collect()
    }

    #[test]
    fn only_the_quickest_majority_is_asked_at_once() {
        let (mut three, now) = group(&[&[1, 2, 3]], &[(2, 3), (3, 1), (9, 0)]);
        assert_eq!(asked_at_once(&mut three, &[2, 3, 9], now), [3], "9 is a shadow");
        let (mut four, now) = group(&[&[1, 2, 3, 4]], &[(2, 3), (3, 1), (4, 2)]);
        assert_eq!(asked_at_once(&mut four, &[2, 3, 4], now), [3, 4]);
        let (mut five, now) = group(&[&[1, 2, 3, 4, 5]], &[(2, 1), (3, 4), (4, 2), (5, 3)]);
        assert_eq!(asked_at_once(&mut five, &[2, 3, 4, 5], now), [2, 4]);
    }

    #[test]
    fn equally_quick_voters_are_never_all_held_back() {
        let (mut three, now) = group(&[&[1, 2, 3]], &[(2, 1), (3, 1)]);
        assert_eq!(asked_at_once(&mut three, &[2, 3], now), [3]);
    }

    #[test]
    fn spare_voter_takes_over_from_a_silent_one() {
        let (mut three, now) = group(&[&[1, 2, 3]], &[(2, 1), (3, 2)]);
        assert_eq!(three.schedule(2, now, PERIOD), now);
        assert_eq!(three.schedule(3, now, PERIOD), now + ms(5));
        three.note_answer(3, now + ms(7));
        assert_eq!(asked_at_once(&mut three, &[2, 3], now + ms(10)), [2, 3]);
    }

    #[test]
    fn regular_heartbeats_are_not_delayed() {
        let (mut three, now) = group(&[&[1, 2, 3]], &[(2, 1), (3, 2)]);
        assert_eq!(asked_at_once(&mut three, &[2, 3], now + PERIOD), [2, 3]);
    }

    #[test]
    fn all_are_asked_while_the_voters_change() {
        for voters in [&[&[1, 2, 3][..], &[1, 2, 4]][..], &[&[2, 3, 4]]] {
            let (mut changing, now) = group(voters, &[(2, 1), (3, 2), (4, 3)]);
            assert_eq!(asked_at_once(&mut changing, &[2, 3, 4], now), [2, 3, 4]);
        }
    }

    #[test]
    fn only_voters_behind_a_majority_wait_for_entries() {
        let (mut five, now) = group(&[&[1, 2, 3, 4, 5]], &[]);
        let mut pauses_after = |member, index| {
            five.note_stored(member, LogId::new(LogLeader::new(1), index), now);
            assert_eq!(five.end_of_pause(member, now + ENTRIES_PAUSE), None);
            five.end_of_pause(member, now).is_some()
        };
        assert_eq!([9, 2, 3, 4, 5].map(|member| pauses_after(member, 7)), [false, false, false, true, true]);
        assert_eq!(
            [2, 5, 4, 9].map(|member| pauses_after(member, 8)),
            [false, false, true, false],
            "3 is silent"
        );
    }
}
