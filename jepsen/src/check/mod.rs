//! The checkers: pure functions from a history to a verdict.
//!
//! May use: `history`.

pub(crate) mod append;
pub(crate) mod bank;
pub(crate) mod cells;
pub(crate) mod clones;
pub(crate) mod ends;
pub(crate) mod files;
pub(crate) mod interfaces;
pub(crate) mod lease;
pub(crate) mod lengths;
mod linearizability;
pub(crate) mod locks;
pub(crate) mod namespace;
pub(crate) mod namespace_model;
mod namespace_search;
pub(crate) mod pages;
pub(crate) mod shadow;
pub(crate) mod snapshot;
pub(crate) mod tagged_files;
pub(crate) mod trash;
pub(crate) mod volumes;

use anyhow::Result;
use serde::de::DeserializeOwned;

use crate::history::outcome::Outcome;
use crate::history::recorder;
use crate::history::verdict::{Verdict, WRITES};
use crate::history::{Event, Operation, pair_up};

/// The doubt about an incomplete history.
const TORN: &str = "the last line of the history is incomplete: the runner was killed";

/// The input of a checker.
struct History<C, R> {
    /// The operations, in the order of their calls.
    operations: Vec<Operation<C, R>>,
    /// When faults ended and clients were told to stop; `u64::MAX` if the history doesn't say.
    healed_ns: u64,
}

/// Reads a history, and reports an incomplete one.
fn read<C: DeserializeOwned, R: DeserializeOwned>(
    text: &str,
    verdict: &mut Verdict,
) -> Result<History<C, R>> {
    if recorder::is_torn(text) {
        verdict.doubt(TORN);
    }
    pair(recorder::read(text)?)
}

/// Pairs calls with returns, and finds the end of the faults.
fn pair<C, R>(events: Vec<Event<C, R>>) -> Result<History<C, R>> {
    let healed = events.iter().find_map(|event| match event {
        Event::Nemesis { at_ns, what } if what == "heal" => Some(*at_ns),
        Event::Nemesis { .. } | Event::Call { .. } | Event::Return { .. } => None,
    });
    Ok(History { operations: pair_up(events)?, healed_ns: healed.unwrap_or(u64::MAX) })
}

/// Time at which a master's clock was first set wrong. The masters' wall clocks decide when deleted files
/// expire and when leases end.
fn clocks_until<C, R>(events: &[Event<C, R>]) -> Option<u64> {
    events.iter().find_map(|event| match event {
        Event::Nemesis { at_ns, what } if what.contains("master") && what.contains("clock") => Some(*at_ns),
        Event::Nemesis { .. } | Event::Call { .. } | Event::Return { .. } => None,
    })
}

/// Reports a doubt if none of these operations succeeded while faults could happen.
fn doubt_without<'a, C: 'a, R: 'a>(
    verdict: &mut Verdict,
    what: &str,
    operations: impl IntoIterator<Item = &'a Operation<C, R>>,
    healed_ns: u64,
) {
    let mut under_faults = operations.into_iter().filter(|operation| operation.called_at_ns <= healed_ns);
    if !under_faults.any(|operation| matches!(operation.outcome, Outcome::Ok { .. })) {
        verdict.doubt(format!("no {what} was acknowledged"));
    }
}

/// Counts the outcomes of the operations that were called before the faults ended. Later operations are final
/// checks, not load.
fn count<'a, C: 'a, R: 'a>(
    verdict: &mut Verdict,
    operations: impl IntoIterator<Item = &'a Operation<C, R>>,
    healed_ns: u64,
) {
    for operation in operations.into_iter().filter(|operation| operation.called_at_ns <= healed_ns) {
        match operation.outcome {
            Outcome::Ok { .. } => verdict.ok += 1,
            Outcome::Fail { .. } => verdict.failed += 1,
            Outcome::Info { .. } => verdict.unknown += 1,
        }
    }
}

/// Counts acknowledged writes and appends.
fn count_writes<'a, C: 'a, R: 'a>(
    verdict: &mut Verdict,
    writes: impl IntoIterator<Item = &'a Operation<C, R>>,
) {
    let acknowledged = |write: &&Operation<C, R>| matches!(write.outcome, Outcome::Ok { .. });
    let count = writes.into_iter().filter(acknowledged).count();
    if count > 0 {
        verdict.count(WRITES, count as u64);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operations_after_the_faults_do_not_count_as_load() {
        let lines = [
            r#"{"event":"call","process":1,"at_ns":1,"call":1}"#,
            r#"{"event":"nemesis","at_ns":2,"what":"heal"}"#,
            r#"{"event":"return","process":1,"at_ns":3,"outcome":{"type":"ok","value":1}}"#,
            r#"{"event":"call","process":2,"at_ns":4,"call":1}"#,
            r#"{"event":"return","process":2,"at_ns":5,"outcome":{"type":"ok","value":1}}"#,
        ];
        let counted = |text: &str| {
            let mut verdict = Verdict::new();
            let History { operations, healed_ns } = read::<u64, u64>(text, &mut verdict).unwrap();
            count(&mut verdict, &operations, healed_ns);
            (verdict.ok, verdict.is_good())
        };
        assert_eq!(counted(&lines.join("\n")), (1, true));
        assert_eq!(counted(&[lines[0], lines[2], lines[3], lines[4]].join("\n")), (2, true));
        let torn = format!("{}\n{}", lines[0], &lines[1][..9]);
        assert_eq!(counted(&torn), (0, false), "an incomplete history is not good");
    }
}
