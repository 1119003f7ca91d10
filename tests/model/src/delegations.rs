//! A small model of directory delegations (docs/develop/protocol.md): a client that holds a delegation, another client that
//! wants to use the same name there, changing leaders, and a clock of a few ticks. No two clients may make the same name.

use crate::small::{self, Timed};

/// How long an answer keeps a delegation valid.
const VALID: u8 = 2;
const END: u8 = 5;
pub(crate) const BUGS: &[(&str, &str)] = &[
    (
        "from_receipt",
        "a delegation is valid from the receipt of an answer, not from the sending of the question",
    ),
    ("no_lapse_check", "a delegation that was not valid for a moment is valid again after the next answer"),
    ("no_term_start", "a new leader does not count from the start of its term"),
    ("deposed_answers", "a deposed leader answers without asking a quorum"),
    ("answers_do_not_count", "the leader counts from the moment when another client wants the directory"),
    ("returned_too_early", "the client gives the directory back before the masters know its new files"),
    ("claimed_while_returned", "the client takes a delegation again before the masters have it back"),
    ("slow_clock", "the client's clock runs slower than the margin allows"),
];

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default, Debug)]
struct State {
    now: u8,
    // the masters' log: whether the client has the directory, and who has made the name
    delegated: bool,
    ours: bool,
    theirs: bool,
    // the client: whether it has the delegation, until when, and whether it knows that another client wants the directory
    holds: bool,
    ends: u8,
    knows_of_other: bool,
    /// The client has promised the name to a program, and the masters don't know the file yet.
    promised: bool,
    /// The client has used the name before.
    used: bool,
    // messages under way: questions by their time; answers by the time of the question, and whether another client
    // wants the directory; a request to give the directory back
    questions: u8,
    answers: u16,
    returning: bool,
    // the leader: start of its term, time of its last answer, and whether another client wants the directory since when
    term_start: u8,
    heard: u8,
    wanted: bool,
    since: u8,
    deposed: bool,
    /// Both clients have made the name.
    broken: bool,
}

fn answer(sent: u8, wanted: bool) -> u16 {
    1 << (sent * 2 + u8::from(wanted))
}

fn successors(s: &State, bug: &str) -> Vec<(Timed<String>, State)> {
    let mut all = Vec::new();
    let mut go = |name: String, change: &dyn Fn(&mut State)| {
        let mut t = *s;
        change(&mut t);
        all.push((Timed { now: s.now, name }, t));
    };
    let length = if bug == "slow_clock" { VALID + 1 } else { VALID };
    let is_valid = s.holds && s.now < s.ends;
    if s.now < END {
        go("a tick".into(), &|t| {
            t.now += 1;
            // Messages that are older than a delegation's life have no effect any more.
            let old = t.now.saturating_sub(length - 1);
            t.questions = t.questions >> old << old;
            t.answers = if bug == "from_receipt" { t.answers } else { t.answers >> (2 * old) << (2 * old) };
        });
    }
    if s.holds && !is_valid && bug != "no_lapse_check" {
        // The client then knows that it may lose the name, and tells the program.
        go("the delegation runs out".into(), &|t| (t.holds, t.promised) = (false, false));
    }
    let may_delegate = !s.holds && !s.promised && (!s.returning || bug == "claimed_while_returned");
    if may_delegate && !s.delegated {
        go("the client takes the delegation".into(), &|t| {
            (t.delegated, t.holds, t.knows_of_other, t.ends, t.heard) =
                (true, true, false, s.now + length, s.now);
            t.used |= s.theirs;
        });
    }
    if s.holds {
        go("the client asks for its delegation".into(), &|t| t.questions |= 1 << s.now);
    }
    for sent in (0..=s.now).filter(|sent| s.questions & 1 << sent != 0) {
        go(format!("the leader answers the question of {sent}"), &|t| {
            t.answers |= answer(sent, s.wanted);
            t.heard = s.now;
        });
        if s.deposed && bug == "deposed_answers" {
            go(format!("the deposed leader answers the question of {sent}"), &|t| {
                t.answers |= answer(sent, false);
            });
        }
        let arrives = is_valid || (s.holds && bug == "no_lapse_check");
        for wanted in [false, true].into_iter().filter(|_| arrives) {
            if s.answers & answer(sent, wanted) != 0 {
                go(format!("the answer to the question of {sent} arrives, wanted: {wanted}"), &|t| {
                    t.knows_of_other |= wanted;
                    t.ends = t.ends.max(if bug == "from_receipt" { s.now } else { sent } + length);
                });
            }
        }
    }
    if is_valid && !s.knows_of_other && !s.used {
        go("the client promises the name to a program".into(), &|t| {
            (t.promised, t.used, t.broken) = (true, true, s.theirs);
        });
    }
    if s.promised {
        go("the masters hear of the client's file".into(), &|t| {
            (t.promised, t.ours) = (false, !s.theirs);
        });
    }
    if s.holds && (!s.promised || bug == "returned_too_early") {
        go("the client gives the directory back".into(), &|t| (t.holds, t.returning) = (false, true));
    }
    if s.returning {
        go("the masters have the directory back".into(), &|t| (t.delegated, t.returning) = (false, false));
    }
    if !s.wanted {
        go("another client wants the directory".into(), &|t| (t.wanted, t.since) = (true, s.now));
    }
    let term = if bug == "no_term_start" { 0 } else { s.term_start };
    let last = if bug == "answers_do_not_count" { s.since } else { s.heard.max(term) };
    if s.wanted && s.delegated && s.now >= last + VALID {
        go("the leader ends the delegation, because the client is silent".into(), &|t| t.delegated = false);
    }
    if s.wanted && !s.delegated && !s.ours && !s.theirs {
        go("the other client makes the name".into(), &|t| {
            // If the delegation has run out, the client knows that it may lose the name.
            let is_promised = s.promised && (s.now < s.ends || !s.holds);
            (t.theirs, t.broken) = (true, is_promised);
        });
    }
    if !s.deposed {
        go("a new leader".into(), &|t| {
            (t.deposed, t.term_start, t.heard, t.wanted) = (true, s.now, 0, false);
        });
    }
    all
}

/// Visits every state. Returns their number, and the steps to the first state in which two clients have made the same
/// name.
pub(crate) fn explore(bug: &str) -> (usize, Option<Vec<String>>) {
    small::explore(State::default(), |state| successors(state, bug), |state| state.broken)
}
