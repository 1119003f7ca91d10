//! The history of a test: calls and returns ordered by one clock, one JSON object per line.
//!
//! May use: nothing beside it.

pub(crate) mod outcome;
pub(crate) mod recorder;
pub(crate) mod timeline;
pub(crate) mod verdict;

use std::collections::BTreeMap;

use anyhow::{Result, bail, ensure};
use serde::{Deserialize, Serialize};

use crate::history::outcome::Outcome;

/// Latest time in a history, in nanoseconds: a week. The load check allocates an entry per second.
const AT_NS_MAX: u64 = 7 * 86_400 * 1_000_000_000;

/// One line of a history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "lowercase")]
pub enum Event<C, R> {
    /// A process calls an operation.
    Call {
        /// The process. It has at most one open operation. After an operation of unknown outcome it gets a
        /// new number.
        process: u64,
        /// Nanoseconds since the start of the test, on the clock of the host that runs all processes.
        at_ns: u64,
        /// The operation.
        call: C,
    },
    /// The call returns.
    Return {
        /// The process.
        process: u64,
        /// Nanoseconds since the start.
        at_ns: u64,
        /// What the client knows about the operation.
        outcome: Outcome<R>,
    },
    /// A fault begins or ends. The checkers learn from these events when faults were active.
    Nemesis {
        /// Nanoseconds since the start.
        at_ns: u64,
        /// Describes the fault, or says that it ends.
        what: String,
    },
}

/// An operation from its call to its end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Operation<C, R> {
    /// The process.
    pub process: u64,
    /// The operation.
    pub call: C,
    /// Time of the call.
    pub called_at_ns: u64,
    /// Time of the return; `None` if the operation may take effect at any later time.
    pub returned_at_ns: Option<u64>,
    /// What the client knows about the operation.
    pub outcome: Outcome<R>,
}

/// Joins calls with their returns, in the order of the calls. A call without a return is `Info`.
///
/// # Errors
/// The text is no valid history: a return without a call, two open calls of one process, decreasing times, or
/// times beyond a week.
pub fn pair_up<C, R>(events: impl IntoIterator<Item = Event<C, R>>) -> Result<Vec<Operation<C, R>>> {
    let mut operations: Vec<Operation<C, R>> = Vec::new();
    // Index of the open operation of each process.
    let mut open: BTreeMap<u64, usize> = BTreeMap::new();
    let mut now = 0;
    for event in events {
        let (Event::Call { at_ns, .. } | Event::Return { at_ns, .. } | Event::Nemesis { at_ns, .. }) = &event;
        ensure!(*at_ns >= now, "an event at {at_ns} ns follows an event at {now} ns");
        ensure!(*at_ns <= AT_NS_MAX, "{at_ns} ns is later than a test can last");
        now = *at_ns;
        match event {
            Event::Call { process, at_ns, call } => {
                if open.insert(process, operations.len()).is_some() {
                    bail!("process {process} has two open calls at {at_ns} ns");
                }
                let outcome = Outcome::Info { reason: "the call never returned".into() };
                operations.push(Operation {
                    process,
                    call,
                    called_at_ns: at_ns,
                    returned_at_ns: None,
                    outcome,
                });
            }
            Event::Return { process, at_ns, outcome } => {
                let Some(operation) = open.remove(&process).and_then(|index| operations.get_mut(index))
                else {
                    bail!("process {process} has a return without a call at {at_ns} ns");
                };
                // An operation of unknown outcome may take effect after its return, so it has no end.
                operation.returned_at_ns = (!matches!(outcome, Outcome::Info { .. })).then_some(at_ns);
                operation.outcome = outcome;
            }
            Event::Nemesis { .. } => {}
        }
    }
    Ok(operations)
}

#[cfg(test)]
mod tests {
    use super::*;

    type Line = Event<String, u64>;

    fn read(text: &str) -> Result<Vec<Operation<String, u64>>> {
        let events: Result<Vec<Line>, _> = text.lines().map(serde_json::from_str).collect();
        pair_up(events?)
    }

    #[test]
    fn an_unknown_outcome_has_no_return_time() {
        let operations = read(
            r#"{"event":"call","process":1,"at_ns":1,"call":"append"}
{"event":"call","process":2,"at_ns":2,"call":"append"}
{"event":"nemesis","at_ns":3,"what":"kill the leader"}
{"event":"return","process":2,"at_ns":4,"outcome":{"type":"ok","value":7}}
{"event":"return","process":1,"at_ns":5,"outcome":{"type":"info","reason":"deadline"}}
{"event":"call","process":3,"at_ns":6,"call":"read"}"#,
        )
        .unwrap();
        let ends: Vec<Option<u64>> = operations.iter().map(|operation| operation.returned_at_ns).collect();
        assert_eq!(ends, [None, Some(4), None]);
        assert_eq!(operations[1].outcome, Outcome::Ok { value: 7 });
    }

    #[test]
    fn invalid_history_is_refused() {
        for bad in [
            r#"{"event":"return","process":1,"at_ns":1,"outcome":{"type":"ok","value":1}}"#,
            "{\"event\":\"call\",\"process\":1,\"at_ns\":2,\"call\":\"a\"}\n{\"event\":\"call\",\"process\":1,\"at_ns\":3,\"call\":\"a\"}",
            "{\"event\":\"nemesis\",\"at_ns\":2,\"what\":\"a\"}\n{\"event\":\"nemesis\",\"at_ns\":1,\"what\":\"a\"}",
            r#"{"event":"nemesis","at_ns":18446744073709551615,"what":"a"}"#,
        ] {
            assert!(read(bad).is_err(), "{bad}");
        }
    }
}
