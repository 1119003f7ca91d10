//! A small model of the early validation, with a clock of a few ticks: a new replica serves reads although no heartbeat
//! answer covers it. It must have stopped when a leader concludes that its fence has run out. In the main model, this
//! validation is an `Answer` that is sent right after `Confirm` or `Publish`.

use crate::small;

const FENCE: u8 = 3;
const END: u8 = 6;
pub(crate) const BUGS: &[(&str, &str)] = &[
    ("early_before_confirm", "a new replica serves reads before it is a confirmed member"),
    ("early_from_creation", "an early validation counts from the making of the replica"),
    ("early_prolonged", "later answers prolong an early validation"),
    ("early_despite_exclusion", "an exclusion does not end an early validation"),
];

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default, Debug)]
struct State {
    now: u8,
    // the server: when it made the replica, and when it sent the heartbeat whose answer it holds
    made: Option<u8>,
    sent: Option<u8>,
    /// The value of `sent` when the replica was made.
    early_since: Option<u8>,
    is_excluded: bool,
    // the masters: the last answer of any leader, and since when the present one knows of a grant without this server
    is_confirmed: bool,
    term_start: u8,
    answered: Option<u8>,
    left_out: Option<u8>,
    surely_out: bool,
}

fn successors(s: &State) -> Vec<(String, State)> {
    let mut all = Vec::new();
    let mut go = |name: &str, next: State| all.push((format!("{:>2}: {name}", s.now), next));
    if s.now < END {
        go("a tick", State { now: s.now + 1, ..*s });
    }
    go("the leader answers heartbeats", State { answered: Some(s.now), ..*s });
    for sent in s.answered.into_iter().flat_map(|answered| 0..=answered) {
        go("an answer arrives", State { sent: Some(sent), ..*s });
    }
    go("a new leader", State { term_start: s.now, left_out: s.left_out.map(|_| s.now), ..*s });
    if s.made.is_none() {
        go("the server makes the replica", State { made: Some(s.now), early_since: s.sent, ..*s });
    } else if s.left_out.is_none() {
        go("its grant is confirmed, or its draft is published", State { is_confirmed: true, ..*s });
    }
    let Some(left_out) = s.left_out else {
        go("a grant without this server is prepared", State { left_out: Some(s.now), ..*s });
        return all;
    };
    let fence_end = s.answered.unwrap_or(0).min(left_out).max(s.term_start) + FENCE;
    if !s.is_confirmed || s.now >= fence_end {
        go("the leader stops waiting for this server", State { surely_out: true, ..*s });
    }
    if s.is_confirmed {
        go("the server acknowledges its exclusion", State { is_excluded: true, surely_out: true, ..*s });
    }
    all
}

fn is_serving(s: &State, bug: &str) -> bool {
    let (Some(made), Some(sent)) = (s.made, s.sent) else { return false };
    let since = match bug {
        "early_from_creation" => Some(made.min(sent)),
        "early_prolonged" => Some(sent),
        _ => s.early_since,
    };
    (s.is_confirmed || bug == "early_before_confirm")
        && since.is_some_and(|since| s.now < since + FENCE)
        && (!s.is_excluded || bug == "early_despite_exclusion")
}

/// Visits every state. Returns their number, and the steps to the first state in which a read can be stale.
pub(crate) fn explore(bug: &str) -> (usize, Option<Vec<String>>) {
    small::explore(State::default(), successors, |state| state.surely_out && is_serving(state, bug))
}
