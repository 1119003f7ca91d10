//! A small model of the fence with a clock of a few ticks: one server, one chunk, changing leaders. It checks
//! when a leader may conclude that a fence has run out. Heartbeats and answers may arrive late, twice, in any
//! order, or never. The main model's step `FenceRunsOut` relies on the result.

use crate::small::{self, Timed};

const FENCE: u8 = 3;
const END: u8 = 7;
/// Prefix for the names of the bugs that concern a stopped server. In the search for these bugs, the server
/// can be stopped, and then tells the leader that it serves nothing any more. This adds many states, so these
/// searches have fewer ticks and epochs.
pub(crate) const LEAVING: &str = "left";
const LEAVING_END: u8 = 5;
const LEAVING_EPOCHS: u8 = 1;
pub(crate) const BUGS: &[(&str, &str)] = &[
    (
        "no_lapse_check",
        "a server does not check whether its fence has run out before an answer extends it (safe, because every answer names the exclusion)",
    ),
    ("named_once", "the leader names the exclusion in one answer only"),
    (
        "from_receipt",
        "the fence counts from the receipt of the answer, not from the sending of the heartbeat",
    ),
    ("no_term_start", "a new leader does not count from the start of its term"),
    ("no_epoch", "an answer still counts after the server has changed its epoch"),
    ("exclusion_forgotten", "an older answer, arriving after the exclusion, validates the chunk again"),
    ("deposed_answers", "a deposed leader answers without asking a quorum"),
    (
        "answers_do_not_count",
        "the leader goes on answering without naming the exclusion, and counts from the prepare",
    ),
    ("slow_clock", "the server's clock runs slower than the margin allows"),
    ("left_and_validated", "a stopped server still accepts an answer that validates its chunk"),
    (
        "left_in_earlier_epoch",
        "the announcement of a stop still counts after the server has registered again",
    ),
    ("left_ends_all_answers", "the announcement of a stop also ends answers from before the registration"),
    ("left_reported_early", "the crash reporter reports the end of a server that still runs"),
    (
        "left_once_ends_later_answers",
        "a registration keeps the old fence although the epoch before it has not ended",
    ),
];

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default, Debug)]
struct State {
    now: u8,
    // the server: its epoch (a new one after each restart, and after the fence has run out), the end of its
    // fence (0: none), the state of its chunk
    epoch: u8,
    ends: u8,
    validated: bool,
    knows_exclusion: bool,
    // messages under way: a bit for each combination of the heartbeat's time, the epoch, and whether the
    // answer excludes the server; the server sends a heartbeat at every tick
    heartbeats: u64,
    answers: u64,
    /// A heartbeat has acknowledged the exclusion.
    said: bool,
    // the leader: start of its term, time of its last answer that did not exclude the server
    term_start: u8,
    last_plain: u8,
    // whether a grant without this server is prepared; whether the leader has concluded that the server's
    // fence has run out, so that it may confirm the grant
    left_out: bool,
    surely_out: bool,
    deposed: bool,
    named: bool,
    // whether the server was stopped and serves nothing more in this epoch; the epochs in which it has
    // announced its stop to the leader, a bit each
    left: bool,
    farewells: u8,
    // the leader: the epoch that registered last, the time of the leader's last answer before that
    // registration, and whether the leader knows that the server was stopped in that epoch
    registered: u8,
    before: u8,
    gone: bool,
}

fn message(sent: u8, epoch: u8, flag: bool) -> u64 {
    1 << (sent * 8 + epoch * 2 + u8::from(flag))
}
fn each(messages: u64) -> impl Iterator<Item = (u8, u8, bool)> {
    (0..=END)
        .flat_map(|s| (0..4).flat_map(move |e| [(s, e, false), (s, e, true)]))
        .filter(move |&(s, e, f)| messages & message(s, e, f) != 0)
}

fn successors(s: &State, bug: &str) -> Vec<(Timed<String>, State)> {
    let leaves = bug.starts_with(LEAVING);
    let (end, epochs) = if leaves { (LEAVING_END, LEAVING_EPOCHS) } else { (END, 3) };
    let mut all = Vec::new();
    let mut go = |name: String, change: &dyn Fn(&mut State)| {
        let mut t = *s;
        change(&mut t);
        t.heartbeats |= message(t.now, t.epoch, false);
        t.said |= t.knows_exclusion;
        all.push((Timed { now: s.now, name }, t));
    };
    let length = if bug == "slow_clock" { FENCE + 1 } else { FENCE };
    let lapse = |t: &mut State| {
        (t.epoch, t.ends, t.validated, t.knows_exclusion, t.left) = (t.epoch + 1, 0, false, false, false);
    };
    if s.now < end {
        go("a tick".into(), &|t| {
            t.now += 1;
            // Messages that are older than the length of a fence have no effect any more.
            let fresh = u64::MAX << (t.now.saturating_sub(length - 1) * 8);
            t.heartbeats &= fresh;
            t.answers &= if bug == "from_receipt" { u64::MAX } else { fresh };
        });
    }
    if s.epoch < epochs {
        go("the server restarts".into(), &lapse);
    }
    if s.said && s.left_out {
        go("the leader receives the acknowledgement of the exclusion".into(), &|t| t.surely_out = true);
    }
    for (sent, epoch, _) in each(s.heartbeats).filter(|heartbeat| !leaves || heartbeat.1 == s.registered) {
        go(format!("the leader answers the heartbeat of {sent}, epoch {epoch}"), &|t| {
            let named = s.left_out && bug != "answers_do_not_count" && !(bug == "named_once" && s.named);
            t.answers |= message(sent, epoch, named);
            t.named |= named && bug == "named_once";
            t.last_plain = if s.left_out { t.last_plain } else { s.now };
        });
        if s.deposed && bug == "deposed_answers" {
            go(format!("the deposed leader answers the heartbeat of {sent}"), &|t| {
                t.answers |= message(sent, epoch, false)
            });
        }
    }
    let takes_answers = !s.left || bug == "left_and_validated";
    for (sent, epoch, excludes) in each(s.answers).filter(|_| takes_answers) {
        let lapsed = s.ends > 0 && s.now >= s.ends && bug != "no_lapse_check";
        if lapsed && s.epoch < epochs {
            go("an answer arrives after the fence has run out: new epoch".into(), &lapse);
        }
        if !lapsed && (epoch == s.epoch || bug == "no_epoch") {
            go(
                format!("the answer to the heartbeat of {sent} arrives, excluding this server: {excludes}"),
                &|t| {
                    t.knows_exclusion |= excludes;
                    t.validated = !excludes && (!s.knows_exclusion || bug == "exclusion_forgotten");
                    let ends = if bug == "from_receipt" { s.now } else { sent } + length;
                    t.ends = if ends > s.now { t.ends.max(ends) } else { t.ends };
                },
            );
        }
    }
    go("a grant without this server is prepared".into(), &|t| t.left_out = true);
    if !s.deposed {
        go("a new leader".into(), &|t| (t.deposed, t.term_start, t.last_plain) = (true, s.now, 0));
    }
    let since = if bug == "no_term_start" { s.last_plain } else { s.last_plain.max(s.term_start) };
    if s.left_out && s.now >= since + FENCE {
        go("the leader concludes that the fence has run out".into(), &|t| t.surely_out = true);
    }
    if leaves {
        leaving(s, bug, &mut go);
    }
    all
}

/// Receives each possible step: its description, and the change that it makes.
type Go<'a> = dyn FnMut(String, &dyn Fn(&mut State)) + 'a;

/// The steps of a server that is stopped or killed, and of the leader when it learns of that. The registration of
/// an epoch can arrive late, and so can the report of its end.
fn leaving(s: &State, bug: &str, go: &mut Go<'_>) {
    if !s.left {
        go("the server is stopped: it serves nothing any more, and tells the leader".into(), &|t| {
            (t.validated, t.left) = (false, true);
            t.farewells |= 1 << s.epoch;
        });
    }
    for epoch in 0..=s.epoch {
        go(format!("the server is killed, and its crash reporter reports epoch {epoch}"), &|t| {
            if bug != "left_reported_early" {
                (t.validated, t.left) = (false, true);
            }
            t.farewells |= 1 << epoch;
        });
    }
    for epoch in (0..=s.epoch).filter(|epoch| *epoch != s.registered) {
        go(format!("epoch {epoch} registers at the leader"), &|t| {
            // The answers to an epoch that has ended don't count.
            let keeps_fence = s.gone || bug == "left_once_ends_later_answers";
            (t.registered, t.before) = (epoch, if keeps_fence { s.before } else { s.last_plain });
            t.gone &= bug == "left_in_earlier_epoch";
        });
    }
    if s.farewells & 1 << s.registered != 0 {
        go(format!("the leader hears that epoch {} serves nothing any more", s.registered), &|t| {
            t.gone = true
        });
    }
    let since = if bug == "left_ends_all_answers" { 0 } else { s.before.max(s.term_start) + FENCE };
    if s.left_out && s.gone && s.now >= since {
        go("the leader concludes that the fence has ended".into(), &|t| t.surely_out = true);
    }
}

/// Visits every state. Returns their number, and the steps to the first state in which a server still serves
/// although the leader has concluded that its fence has run out.
pub(crate) fn explore(bug: &str) -> (usize, Option<Vec<String>>) {
    let first = State { heartbeats: message(0, 0, false), ..State::default() };
    let is_bad = |state: &State| state.surely_out && state.validated && state.now < state.ends;
    small::explore(first, |state| successors(state, bug), is_bad)
}
