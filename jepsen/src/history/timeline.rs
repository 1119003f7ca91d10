//! Calls, faults and times of any workload's history: for the load check, the report and the exports.

use std::collections::BTreeMap;

use anyhow::Result;
use serde_json::Value;

use crate::history::outcome::Outcome;
use crate::history::recorder;
use crate::history::verdict::Verdict;
use crate::history::{Event, Operation, pair_up};

/// Time after a fault that still doesn't count as quiet, because elections and new grants take time.
const AFTERMATH_NS: u64 = 3 * SECOND_NS;
/// Minimum number of quiet seconds for judging the load.
const QUIET_SECONDS_MIN: usize = 3;
pub(crate) const SECOND_NS: u64 = 1_000_000_000;

/// A line of a history, of any workload.
pub(crate) type Line = Event<Value, Value>;
/// An operation of any workload.
pub(crate) type AnyOperation = Operation<Value, Value>;

/// A fault with its start and end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Band {
    pub(crate) name: String,
    pub(crate) from_ns: u64,
    pub(crate) until_ns: u64,
}

/// The events of a history, in a form that is the same for all workloads.
pub(crate) struct Timeline {
    pub(crate) operations: Vec<AnyOperation>,
    /// The messages about faults in the history, each with its time.
    pub(crate) marks: Vec<(u64, String)>,
    pub(crate) bands: Vec<Band>,
    /// Time at which faults ended and clients were told to stop.
    pub(crate) healed_ns: u64,
    /// Time of the last line.
    pub(crate) end_ns: u64,
}

/// The lines of a history.
pub(crate) fn lines(text: &str) -> Result<Vec<Line>> {
    recorder::read(text)
}

/// Reads a history.
pub(crate) fn read(text: &str) -> Result<Timeline> {
    let events = lines(text)?;
    let mut marks = Vec::new();
    let mut end_ns = 0;
    for event in &events {
        let (Event::Call { at_ns, .. } | Event::Return { at_ns, .. } | Event::Nemesis { at_ns, .. }) = event;
        end_ns = end_ns.max(*at_ns);
        if let Event::Nemesis { at_ns, what } = event {
            marks.push((*at_ns, what.clone()));
        }
    }
    let healed_ns = marks.iter().find(|(_, what)| what == "heal").map_or(end_ns, |(at, _)| *at);
    let bands = bands(&marks, end_ns);
    Ok(Timeline { operations: pair_up(events)?, marks, bands, healed_ns, end_ns })
}

/// A fault lasts from `begin NAME` to `end NAME`, or to `heal`.
fn bands(marks: &[(u64, String)], end_ns: u64) -> Vec<Band> {
    let mut bands = Vec::new();
    let mut open: BTreeMap<&str, u64> = BTreeMap::new();
    let mut close = |name: &str, from_ns: u64, until_ns: u64| {
        bands.push(Band { name: name.to_owned(), from_ns, until_ns });
    };
    for (at, what) in marks {
        if let Some(name) = what.strip_prefix("begin ") {
            open.insert(name, *at);
        } else if let Some(name) = what.strip_prefix("end ") {
            if let Some(from) = open.remove(name) {
                close(name, from, *at);
            }
        } else if what == "heal" {
            std::mem::take(&mut open).into_iter().for_each(|(name, from)| close(name, from, *at));
        }
    }
    open.into_iter().for_each(|(name, from)| close(name, from, end_ns));
    bands
}

impl Timeline {
    /// Acknowledged operations in each second from the first call to `heal`, and whether a fault affected
    /// that second.
    pub(crate) fn seconds(&self) -> Vec<(u64, bool)> {
        let Some(first) = self.operations.first().map(|operation| operation.called_at_ns) else {
            return Vec::new();
        };
        let count = usize::try_from(self.healed_ns.saturating_sub(first) / SECOND_NS).unwrap_or(0);
        let mut seconds = vec![(0, false); count];
        for operation in &self.operations {
            if let (Outcome::Ok { .. }, Some(returned)) = (&operation.outcome, operation.returned_at_ns)
                && let Ok(index) = usize::try_from((returned - first) / SECOND_NS)
                && let Some((acknowledged, _)) = seconds.get_mut(index)
            {
                *acknowledged += 1;
            }
        }
        for (index, (_, touched)) in (0_u64..).zip(&mut seconds) {
            let from = first + index * SECOND_NS;
            let until = first + (index + 1) * SECOND_NS;
            *touched = self
                .bands
                .iter()
                .any(|band| band.from_ns < until && band.until_ns.saturating_add(AFTERMATH_NS) > from);
        }
        seconds
    }
}

/// Minimum numbers of acknowledged operations per second.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Minimum {
    /// Average over the whole run in operations per second, faults included.
    pub(crate) all_per_second: u64,
    /// Median over the seconds without a fault, in operations per second.
    pub(crate) quiet_per_second: u64,
}

/// Reports a doubt if clients completed too few operations to prove anything. The robustness tests of etcd do
/// the same.
pub(crate) fn check_load(text: &str, minimum: Minimum, verdict: &mut Verdict) -> Result<()> {
    let mut quiet: Vec<u64> = read(text)?
        .seconds()
        .into_iter()
        .filter(|(_, touched)| !touched)
        .map(|(acknowledged, _)| acknowledged)
        .collect();
    quiet.sort_unstable();
    let Some(median) = quiet.get(quiet.len() / 2).filter(|_| quiet.len() >= QUIET_SECONDS_MIN) else {
        return Ok(());
    };
    verdict
        .note(format!("load: median of {median} acknowledged operations in {} quiet seconds", quiet.len()));
    if *median < minimum.quiet_per_second {
        verdict.doubt(format!(
            "too little load: median of {median} operations per quiet second, {} needed",
            minimum.quiet_per_second
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A history with an operation every `step` ms over ten seconds, and a fault from 5 to 6 s.
    fn history(step: u64) -> String {
        let mut lines = Vec::new();
        for at in (0..10_000_u64).step_by(usize::try_from(step).unwrap()) {
            let called = at * 1_000_000;
            let returned = at * 1_000_000 + 1;
            if at == 5000 {
                lines.push(format!(r#"{{"event":"nemesis","at_ns":{called},"what":"begin kill"}}"#));
            }
            if at == 6000 {
                lines.push(format!(r#"{{"event":"nemesis","at_ns":{called},"what":"end kill"}}"#));
            }
            lines.push(format!(r#"{{"event":"call","process":1,"at_ns":{called},"call":"x"}}"#));
            let outcome = r#"{"type":"ok","value":1}"#;
            lines.push(format!(r#"{{"event":"return","process":1,"at_ns":{returned},"outcome":{outcome}}}"#));
        }
        lines.push(r#"{"event":"nemesis","at_ns":10000000000,"what":"heal"}"#.into());
        lines.join("\n")
    }

    #[test]
    fn seconds_under_faults_are_marked() {
        let timeline = read(&history(100)).unwrap();
        assert_eq!(
            timeline.bands,
            [Band { name: "kill".into(), from_ns: 5 * SECOND_NS, until_ns: 6 * SECOND_NS }]
        );
        let touched: Vec<bool> = timeline.seconds().iter().map(|(_, touched)| *touched).collect();
        assert_eq!(touched, [false, false, false, false, false, true, true, true, true, false]);
        assert!(timeline.seconds().iter().all(|(acknowledged, _)| *acknowledged == 10));
    }

    #[test]
    fn a_run_with_too_little_load_is_inconclusive() {
        let judge = |step| {
            let mut verdict = Verdict::new();
            check_load(&history(step), Minimum { all_per_second: 0, quiet_per_second: 10 }, &mut verdict)
                .unwrap();
            verdict
        };
        assert!(judge(100).is_good());
        assert!(!judge(200).is_good());
    }
}
