//! A small model of a lock that passes from one host to another: the first host, which changes another file under the lock and
//! may be cut off or frozen; the next host, which caches that file; changing leaders; one chunkserver; and a clock of a few ticks.
//!
//! Programs on both hosts must never get the lock together. When the next host has it, it sees every change that the first one
//! has confirmed, and no change of the first one lands any more.
//!
//! Left out: ranges and shared locks, several chunkservers, and heartbeats that are under way, which `fence.rs` has.

use crate::small::{self, Timed};

/// How long an answer of the leader lets a host hand its lock to programs.
const VALID: u8 = 2;
/// How long a heartbeat lets the chunkserver order the writes of a session with locks.
const FENCE: u8 = 2;
const END: u8 = 4;
pub(crate) const BUGS: &[(&str, &str)] = &[
    ("from_receipt", "a lock is valid from the receipt of an answer, not from the sending of the question"),
    ("no_lapse_check", "a host that has had no answer for too long still hands its lock to programs"),
    ("no_term_start", "a new leader does not count silence from the start of its term"),
    ("deposed_answers", "a deposed leader answers without asking a quorum"),
    ("answers_do_not_count", "the leader counts from the moment when the next host wants the lock"),
    ("slow_clock", "the host's clock runs slower than the margin allows"),
    ("locked_while_returned", "the host asks for the lock again before the masters have it back"),
    ("returned_unsaved", "the host gives the lock back before it has saved"),
    ("returned_after_timeout", "the host gives the lock back after a change that got no answer"),
    ("passed_on_early", "the lock passes on before the chunkserver knows that the session has ended"),
    ("fence_forgotten", "a new leader takes the chunkserver's fence for run out"),
    ("primary_cut_off", "a primary that is not validated orders the writes of a session with locks"),
    ("masters_accept_ended", "the masters apply a change of a session that has ended"),
    ("new_session", "the host sends its buffer in a new session"),
    ("cache_kept", "the next host keeps its cache when it gets the lock"),
    ("answer_before_grant", "the next host uses an answer to a question from before the grant"),
];

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default, Debug)]
enum Owner {
    #[default]
    Nobody,
    First,
    /// The first host's session has ended, and its lock has not passed on yet.
    Ended,
    Next,
}

/// The one change of the first host.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default, Debug)]
enum Change {
    #[default]
    NotMade,
    Buffered,
    Sent,
    Saved,
    /// The host has stopped waiting for the answer.
    Unknown,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default, Debug)]
struct State {
    now: u8,
    // the masters' log
    owner: Owner,
    is_ended: bool,
    // the first host: whether it has the host lock, until when, and whether a program has it
    holds: bool,
    ends: u8,
    in_use: bool,
    change: Change,
    /// The host has given the lock back as usual after the change, so the change counts as confirmed.
    confirmed: bool,
    // messages under way: a question and an answer by the time of the question, the change, the request to give back
    question: Option<u8>,
    answer: Option<u8>,
    sending: bool,
    in_new_session: bool,
    returning: bool,
    // the leader: when it last answered or began its term, since when the next host waits, when the fence has surely run out
    heard: u8,
    wanted_since: Option<u8>,
    fenced_at: u8,
    deposed: bool,
    // the chunkserver
    validated_until: u8,
    knows_of_end: bool,
    /// The file has the change.
    landed: bool,
    // the next host: whether its cache, and an answer under way, show the file without the change
    cached_old: bool,
    reading_old: bool,
    broken: bool,
}

/// The steps that are possible in one state.
struct Steps<'a> {
    from: &'a State,
    bug: &'a str,
    all: Vec<(Timed<&'static str>, State)>,
}

impl Steps<'_> {
    fn add(&mut self, is_possible: bool, name: &'static str, change: impl FnOnce(&mut State)) {
        if is_possible {
            let mut to = *self.from;
            change(&mut to);
            self.all.push((Timed { now: self.from.now, name }, to));
        }
    }

    fn of_first_host(&mut self) {
        let (s, bug) = (self.from, self.bug);
        let length = if bug == "slow_clock" { VALID + 1 } else { VALID };
        let may_ask = !s.holds && !s.is_ended && (!s.returning || bug == "locked_while_returned");
        self.add(may_ask && s.owner != Owner::Next, "the first host gets the lock", |t| {
            (t.owner, t.holds, t.ends, t.heard) = (Owner::First, true, s.now + length, s.now);
        });
        self.add(s.holds, "it asks the leader", |t| t.question = Some(s.now));
        if let Some(sent) = s.answer {
            // Unlike a delegation, a lock is valid again after a gap: the answer proves that the session has not ended.
            self.add(s.holds, "the answer arrives", |t| {
                t.ends = s.ends.max(if bug == "from_receipt" { s.now } else { sent } + length);
                t.answer = None;
            });
        }
        let is_valid = s.holds && (s.now < s.ends || bug == "no_lapse_check");
        self.add(is_valid && !s.in_use, "a program of the first host locks", |t| {
            (t.in_use, t.broken) = (true, s.owner == Owner::Next);
        });
        self.add(s.in_use, "the program unlocks", |t| t.in_use = false);
        // The program may have been frozen since it locked, so no time is checked from here on.
        self.add(s.in_use && s.change == Change::NotMade, "the program writes", |t| {
            t.change = Change::Buffered
        });
        self.add(s.change == Change::Buffered, "the host sends the change", |t| {
            (t.change, t.sending) = (Change::Sent, true);
        });
        self.add(s.change == Change::Sent && s.landed, "the change is acknowledged", |t| {
            t.change = Change::Saved
        });
        self.add(s.change == Change::Sent, "the change times out", |t| t.change = Change::Unknown);
        let is_renewed = bug == "new_session" && s.is_ended && s.change == Change::Sent && !s.landed;
        self.add(is_renewed, "the host sends it again in a new session", |t| t.in_new_session = true);
        let is_settled = match s.change {
            Change::NotMade | Change::Saved => true,
            Change::Buffered | Change::Sent => bug == "returned_unsaved",
            Change::Unknown => bug == "returned_after_timeout",
        };
        self.add(s.holds && !s.in_use && is_settled, "the host gives the lock back", |t| {
            (t.holds, t.returning, t.confirmed) = (false, true, s.change == Change::Saved);
        });
        // The only way to give up a lock after a change without an answer. A mount that has crashed is ended like this, too.
        self.add(s.holds && !s.in_use && s.owner == Owner::First, "the host ends its own session", |t| {
            t.holds = false;
            end_session(t);
        });
    }

    fn of_leader(&mut self) {
        let (s, bug) = (self.from, self.bug);
        self.add(s.question.is_some() && !s.is_ended, "the leader answers", |t| {
            (t.question, t.answer, t.heard) = (None, s.question, s.now);
        });
        self.add(
            s.question.is_some() && s.deposed && bug == "deposed_answers",
            "the old leader answers",
            |t| {
                (t.question, t.answer) = (None, s.question);
            },
        );
        self.add(s.returning, "the masters have the lock back", |t| {
            t.returning = false;
            if s.owner == Owner::First {
                t.owner = Owner::Nobody;
            }
        });
        if let Some(since) = s.wanted_since {
            let last = if bug == "answers_do_not_count" { since } else { s.heard };
            self.add(
                s.owner == Owner::First && s.now >= last + VALID,
                "the leader ends the silent host",
                end_session,
            );
        }
        let is_fenced = s.knows_of_end || s.now >= s.fenced_at || bug == "passed_on_early";
        self.add(s.owner == Owner::Ended && is_fenced, "the leader frees the lock", |t| {
            t.owner = Owner::Nobody
        });
        self.add(!s.deposed, "a new leader", |t| {
            (t.deposed, t.wanted_since) = (true, None);
            t.heard = if bug == "no_term_start" { 0 } else { s.now };
            t.fenced_at = if s.is_ended && bug != "fence_forgotten" { s.now + FENCE } else { 0 };
        });
        let is_accepted = !s.is_ended || bug == "masters_accept_ended";
        self.add(s.sending && is_accepted, "the change lands at the masters", land);
    }

    fn of_chunkserver(&mut self) {
        let (s, bug) = (self.from, self.bug);
        self.add(true, "a heartbeat", |t| (t.validated_until, t.knows_of_end) = (s.now + FENCE, s.is_ended));
        let may_order = s.now < s.validated_until || bug == "primary_cut_off";
        let is_accepted = !s.knows_of_end || s.in_new_session;
        self.add(s.sending && may_order && is_accepted, "the change lands at the chunkserver", land);
    }

    fn of_next_host(&mut self) {
        let (s, bug) = (self.from, self.bug);
        let has_lock = s.owner == Owner::Next;
        self.add(!s.landed && !has_lock, "a server answers a read of the next host", |t| {
            t.reading_old = true
        });
        self.add(s.reading_old, "the next host caches the answer", |t| {
            (t.reading_old, t.cached_old) = (false, true)
        });
        self.add(s.wanted_since.is_none() && !has_lock, "the next host waits", |t| {
            t.wanted_since = Some(s.now)
        });
        self.add(s.wanted_since.is_some() && s.owner == Owner::Nobody, "the next host gets the lock", |t| {
            t.owner = Owner::Next;
            t.cached_old &= bug == "cache_kept";
            t.reading_old &= bug == "answer_before_grant";
            // A host whose lock has run out knows that it may have lost it.
            t.broken = s.in_use && s.now < s.ends;
        });
        self.add(has_lock, "a program of the next host reads", |t| {
            t.broken = (s.landed && s.cached_old) || (s.confirmed && !s.landed);
        });
    }
}

fn end_session(t: &mut State) {
    (t.owner, t.is_ended, t.fenced_at) = (Owner::Ended, true, t.now + FENCE);
}

/// The request id lets a change land only once.
fn land(t: &mut State) {
    (t.sending, t.landed, t.broken) = (false, true, t.owner == Owner::Next);
}

fn successors(from: &State, bug: &str) -> Vec<(Timed<&'static str>, State)> {
    let mut steps = Steps { from, bug, all: Vec::new() };
    steps.add(from.now < END, "a tick", |t| t.now += 1);
    steps.of_first_host();
    steps.of_leader();
    steps.of_chunkserver();
    steps.of_next_host();
    steps.all.into_iter().map(|(name, state)| (name, without_past(state))).collect()
}

/// Makes all times equal that have passed and can't matter any more, which saves most states.
fn without_past(mut state: State) -> State {
    for time in [&mut state.ends, &mut state.fenced_at, &mut state.validated_until] {
        if *time <= state.now {
            *time = 0;
        }
    }
    for time in std::iter::once(&mut state.heard).chain(&mut state.wanted_since) {
        if *time + VALID <= state.now {
            *time = 0;
        }
    }
    for time in state.question.iter_mut().chain(&mut state.answer) {
        if *time + VALID < state.now {
            *time = 0;
        }
    }
    state
}

/// Visits every state. Returns their number, and the steps to the first state that breaks a promise.
pub(crate) fn explore(bug: &str) -> (usize, Option<Vec<String>>) {
    small::explore(State::default(), |state| successors(state, bug), |state| state.broken)
}
