//! Judges histories of the workload `locks`, in which clients take a lock, raise its two counters, and release it:
//!
//! - Nobody gets a lock between another holder's grant and a write of that holder that is confirmed.
//! - The fencing tokens of a lock rise.
//! - Each confirmed increment counts once, a refused one never, and any other at most once.
//! - A host that is silent for a minute keeps no lock from the others.
//! - Without a fault, no call fails.
//!
//! A counter holds a count and the tag of the increment that wrote it. So the increments that count form a chain, which ends in the
//! last value.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use gfs_proto::locks::HOLDER_SILENCE;
use serde::{Deserialize, Serialize};

use super::{History, count, read};
use crate::history::Operation;
use crate::history::outcome::Outcome;
use crate::history::timeline::{self, Band, SECOND_NS};
use crate::history::verdict::Verdict;

/// A fault that lasts this long has silenced a host until it lost its locks.
const LONG_SILENCE_NS: u64 = 60 * SECOND_NS;
/// The names of the faults that silence a holder begin with this.
const HOLDER_FAULTS: &str = "holder-";

/// The kind of a lock. The workload has one lock of each kind, on a file of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Kind {
    Flock,
    Fcntl,
}

impl Kind {
    pub(crate) const ALL: [Self; 2] = [Self::Flock, Self::Fcntl];
}

/// The file that has a counter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Place {
    Locked,
    Other,
}

impl Place {
    pub(crate) const ALL: [Self; 2] = [Self::Other, Self::Locked];
}

/// The way in which a client uses the cluster. Each way has a host of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Way {
    Sdk,
    FirstMount,
    SecondMount,
}

/// The content of a counter. The tag is the number of the turn that wrote it, or 0 at first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Counter {
    pub(crate) count: u64,
    pub(crate) tag: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Call {
    pub(crate) way: Way,
    pub(crate) kind: Kind,
    /// The calls from a lock to its release have one number, which is not 0.
    pub(crate) turn: u64,
    #[serde(flatten)]
    pub(crate) action: Action,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Action {
    Lock {
        waits: bool,
    },
    Read {
        place: Place,
    },
    /// Replace the value that this turn has read by the next count, and the number of this turn.
    Raise {
        place: Place,
        from: Counter,
    },
    Unlock {},
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Reply {
    /// Programs on a mount get no token.
    Granted {
        token: Option<u64>,
    },
    InUse,
    /// `None` if the file has the wrong length.
    Value(Option<Counter>),
    Done,
}

type Op = Operation<Call, Reply>;

/// What one client did with a lock that it got.
struct Turn<'a> {
    lock: &'a Op,
    granted_ns: u64,
    token: Option<u64>,
    /// When its last confirmed write was called. The client had the lock at least until then.
    held_until_ns: Option<u64>,
    unlocked_ns: u64,
}

impl Turn<'_> {
    fn name(&self) -> String {
        let Call { way, kind, turn, .. } = self.lock.call;
        format!("turn {turn} ({way:?}, {kind:?}, granted at {} ns)", self.granted_ns)
    }
}

/// Judges a history of the workload `locks`.
pub(crate) fn check(text: &str) -> Result<Verdict> {
    let mut verdict = Verdict::new();
    let History { operations, healed_ns } = read::<Call, Reply>(text, &mut verdict)?;
    let bands = timeline::read(text)?.bands;
    count(&mut verdict, &operations, healed_ns);
    for kind in Kind::ALL {
        let operations: Vec<&Op> =
            operations.iter().filter(|operation| operation.call.kind == kind).collect();
        let turns = turns(&operations);
        check_exclusion(&turns, &mut verdict);
        check_tokens(&turns, &mut verdict);
        check_progress(kind, &turns, &bands, &mut verdict);
        for place in Place::ALL {
            check_counter(&operations, &format!("{kind:?}/{place:?}"), place, healed_ns, &mut verdict);
        }
    }
    for way in [Way::Sdk, Way::FirstMount, Way::SecondMount] {
        let mut own = operations.iter().filter(|operation| operation.call.way == way).peekable();
        let is_raise = |operation: &Op| matches!(operation.call.action, Action::Raise { .. });
        if own.peek().is_some() && !own.any(|operation| is_raise(operation) && is_confirmed(operation)) {
            verdict.doubt(format!("too little load: no increment through {way:?} was acknowledged"));
        }
    }
    for Op { call, outcome, called_at_ns, .. } in operations.iter().filter(|_| bands.is_empty()) {
        if let Outcome::Fail { reason, .. } | Outcome::Info { reason } = outcome {
            verdict.violation(format!("failed without a fault: {call:?} at {called_at_ns} ns: {reason}"));
        }
    }
    Ok(verdict)
}

fn is_confirmed(operation: &Op) -> bool {
    matches!(operation.outcome, Outcome::Ok { .. })
}

/// The turns of one lock, in the order of their grants.
fn turns<'a>(operations: &[&'a Op]) -> Vec<Turn<'a>> {
    let mut turns: BTreeMap<u64, Turn<'a>> = BTreeMap::new();
    for &operation in operations {
        if let (Outcome::Ok { value: Reply::Granted { token } }, Some(granted_ns)) =
            (&operation.outcome, operation.returned_at_ns)
        {
            let turn = Turn {
                lock: operation,
                granted_ns,
                token: *token,
                held_until_ns: None,
                unlocked_ns: u64::MAX,
            };
            turns.insert(operation.call.turn, turn);
        }
        let Some(turn) = turns.get_mut(&operation.call.turn) else { continue };
        match operation.call.action {
            Action::Raise { .. } if is_confirmed(operation) => {
                turn.held_until_ns = Some(operation.called_at_ns)
            }
            Action::Unlock {} => turn.unlocked_ns = operation.called_at_ns,
            Action::Lock { .. } | Action::Read { .. } | Action::Raise { .. } => {}
        }
    }
    let mut turns: Vec<Turn<'a>> = turns.into_values().collect();
    turns.sort_by_key(|turn| turn.granted_ns);
    turns
}

/// Also counts the turns that lost their lock before they released it.
fn check_exclusion(turns: &[Turn<'_>], verdict: &mut Verdict) {
    // The turn that is known to have held the lock for longest, and those that have not yet released it.
    let mut last: Option<&Turn<'_>> = None;
    let mut unreleased: Vec<&Turn<'_>> = Vec::new();
    let mut lost = 0;
    for turn in turns {
        // A grant that reaches its client late may be lost already. Only a confirmed write shows that it was not.
        if turn.held_until_ns.is_some() {
            if let Some(last) = last.filter(|last| last.held_until_ns > Some(turn.granted_ns)) {
                verdict.violation(format!(
                    "two holders: {} wrote after the grant of {}",
                    last.name(),
                    turn.name()
                ));
            }
            last = last.filter(|last| last.held_until_ns > turn.held_until_ns).or(Some(turn));
            lost += unreleased.drain(..).filter(|earlier| earlier.unlocked_ns > turn.granted_ns).count();
        }
        unreleased.push(turn);
    }
    verdict.count("locks.granted", turns.len() as u64);
    verdict.count("locks.lost", lost as u64);
}

/// A token is higher than those of the turns that are known to be earlier: they were granted before this one was asked for, or
/// before its grant if it then still had the lock.
fn check_tokens(turns: &[Turn<'_>], verdict: &mut Verdict) {
    let mut seen = BTreeSet::new();
    // For each grant so far, its time and the highest token up to it.
    let mut highest: Vec<(u64, u64)> = Vec::new();
    for (turn, token) in turns.iter().filter_map(|turn| Some((turn, turn.token?))) {
        let since_ns = if turn.held_until_ns.is_some() { turn.granted_ns } else { turn.lock.called_at_ns };
        let earlier = &highest[..highest.partition_point(|(granted_ns, _)| *granted_ns < since_ns)];
        if !seen.insert(token) {
            verdict.violation(format!("token: {} got {token}, as another turn did", turn.name()));
        } else if let Some((_, before)) = earlier.last().filter(|(_, before)| *before > token) {
            verdict.violation(format!("token: {} got {token}, after {before} was given out", turn.name()));
        }
        highest.push((turn.granted_ns, highest.last().map_or(token, |(_, before)| token.max(*before))));
    }
    verdict.count("locks.tokens", highest.len() as u64);
}

/// In the second half of a long silence the other hosts must get the lock, and write.
fn check_progress(kind: Kind, turns: &[Turn<'_>], bands: &[Band], verdict: &mut Verdict) {
    let is_long = |band: &&Band| band.until_ns.saturating_sub(band.from_ns) >= LONG_SILENCE_NS;
    for band in bands.iter().filter(|band| band.name.starts_with(HOLDER_FAULTS)).filter(is_long) {
        let late = band.from_ns.saturating_add(HOLDER_SILENCE.as_secs() * SECOND_NS)..band.until_ns;
        if !turns.iter().filter_map(|turn| turn.held_until_ns).any(|at_ns| late.contains(&at_ns)) {
            verdict.violation(format!(
                "stuck: nobody used the {kind:?} lock from {late:?} ns, during {}",
                band.name
            ));
        }
    }
}

/// Follows the increments of one counter from its last value back to the first.
fn check_counter(operations: &[&Op], name: &str, place: Place, healed_ns: u64, verdict: &mut Verdict) {
    // By their tags, each with the value that it has replaced.
    let mut raises: BTreeMap<u64, (&Op, Counter)> = BTreeMap::new();
    let mut last = None;
    for &operation in operations {
        match (operation.call.action, &operation.outcome) {
            (Action::Raise { place: raised, from }, _) if raised == place => {
                raises.insert(operation.call.turn, (operation, from));
                last = None;
            }
            (Action::Read { place: read }, Outcome::Ok { value: Reply::Value(value) }) if read == place => {
                last = value.filter(|_| operation.called_at_ns > healed_ns);
                if value.is_none() {
                    verdict
                        .violation(format!("torn: turn {} read no counter in {name}", operation.call.turn));
                }
            }
            _ => {}
        }
    }
    let Some(last) = last else {
        return verdict.doubt(format!("{name} was not read after its last increment"));
    };
    let (mut value, mut unconfirmed) = (last, 0);
    while value != Counter::default() {
        let made =
            raises.remove(&value.tag).filter(|(_, from)| from.count.checked_add(1) == Some(value.count));
        let Some((raise, from)) = made else {
            return verdict
                .violation(format!("forged: {name} had {value:?}, which no increment has written"));
        };
        match &raise.outcome {
            Outcome::Ok { .. } => {}
            Outcome::Info { .. } => unconfirmed += 1,
            Outcome::Fail { reason, .. } => {
                verdict.violation(format!("refused but counted: turn {} in {name}: {reason}", value.tag));
            }
        }
        value = from;
    }
    let lost: Vec<&Op> =
        raises.values().map(|(raise, _)| *raise).filter(|raise| is_confirmed(raise)).collect();
    if let Some(Op { call, called_at_ns, .. }) = lost.iter().min_by_key(|raise| raise.called_at_ns) {
        let count = lost.len();
        verdict.violation(format!(
            "lost: {name} lacks {count} confirmed increments, first {call:?} at {called_at_ns} ns"
        ));
    }
    let dropped = raises.len() - lost.len();
    verdict.note(format!(
        "{name} is {}; of the failed increments {unconfirmed} count and {dropped} don't",
        last.count
    ));
    verdict.count("locks.increments", last.count);
}
