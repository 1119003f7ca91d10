//! A small model of lookups without a round (docs/develop/protocol.md, Lookups): a leader, a follower that may restart, a
//! successor, and a clock of a few ticks. No lookup may miss a change that a client has seen.

use crate::small;

/// How long a confirmation counts, and how long a new leader waits.
const VALID: u8 = 2;
const END: u8 = 6;
pub(crate) const BUGS: &[(&str, &str)] = &[
    ("confirmed_from_receipt", "a confirmation counts from the end of its round, not from the start"),
    ("successor_does_not_wait", "a new leader commits at once, as earlier releases do"),
    ("wait_from_candidacy", "a new leader counts from its request for votes"),
    ("voters_wait", "voters wait instead of the new leader, and forget that when they restart"),
    ("applied_is_enough", "the leader answers although a follower may have applied more"),
    ("slow_clock", "the leader's clock runs slower than the margin allows"),
];

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default, Debug)]
struct State {
    now: u8,
    // the leader: its round by the time of the start, and the end of its confirmation
    round: Option<u8>,
    is_round_answered: bool,
    valid_until: u8,
    // one change of the leader: in the follower's log, announced as committed, applied by the leader
    is_replicated: bool,
    is_announced: bool,
    is_applied: bool,
    // the follower: its vote is on disk, the time of its last answer is not
    has_voted: bool,
    answered: Option<u8>,
    // the successor
    candidate_since: Option<u8>,
    elected: Option<u8>,
    // what clients have seen
    has_seen_old_change: bool,
    has_seen_new_change: bool,
    has_missed_a_change: bool,
}

fn successors(s: &State, bug: &str) -> Vec<(String, State)> {
    let mut all = Vec::new();
    let mut step = |is_possible: bool, name: &str, change: &dyn Fn(&mut State)| {
        if is_possible {
            let mut t = *s;
            change(&mut t);
            all.push((format!("{:>2}: {name}", s.now), t));
        }
    };
    step(s.now < END, "a tick", &|t| t.now += 1);
    step(true, "the leader starts a round", &|t| (t.round, t.is_round_answered) = (Some(s.now), false));
    step(s.round.is_some() && !s.has_voted, "the follower answers the round", &|t| {
        (t.is_round_answered, t.answered) = (true, Some(s.now));
    });
    step(s.is_round_answered, "the answer arrives", &|t| {
        let from = s.round.filter(|_| bug != "confirmed_from_receipt").unwrap_or(s.now);
        t.valid_until = from + VALID + u8::from(bug == "slow_clock");
    });
    step(true, "the follower restarts", &|t| t.answered = None);

    step(!s.has_voted, "the follower stores a change", &|t| t.is_replicated = true);
    step(s.is_replicated, "the leader announces its commit", &|t| t.is_announced = true);
    step(s.is_replicated, "the leader applies it", &|t| t.is_applied = true);
    step(s.is_announced || s.is_applied, "a client sees it", &|t| t.has_seen_old_change = true);

    step(s.candidate_since.is_none(), "the successor asks for votes", &|t| t.candidate_since = Some(s.now));
    let withholds = bug == "voters_wait" && s.answered.is_some_and(|at| s.now < at + VALID);
    step(s.candidate_since.is_some() && !withholds, "the follower votes", &|t| t.has_voted = true);
    step(s.has_voted && s.elected.is_none(), "the successor is elected", &|t| t.elected = Some(s.now));
    let has_waited = match bug {
        "successor_does_not_wait" | "voters_wait" => true,
        "wait_from_candidacy" => s.candidate_since.is_some_and(|at| s.now >= at + VALID),
        _ => s.elected.is_some_and(|at| s.now >= at + VALID),
    };
    step(s.elected.is_some() && has_waited, "the successor commits a change", &|t| {
        t.has_seen_new_change = true;
    });

    let has_caught_up = s.is_applied || !s.is_announced || bug == "applied_is_enough";
    step(s.now < s.valid_until && has_caught_up, "the leader answers a lookup", &|t| {
        t.has_missed_a_change = s.has_seen_new_change || (s.has_seen_old_change && !s.is_applied);
    });
    all
}

/// Visits every state. Returns their number, and the steps to the first lookup that misses a change.
pub(crate) fn explore(bug: &str) -> (usize, Option<Vec<String>>) {
    small::explore(State::default(), |state| successors(state, bug), |state| state.has_missed_a_change)
}
