//! Judges snapshots of files that one client writes in order: each has the content, the lengths and the modification times of one
//! moment during its call. No acknowledged snapshot is missing.

use std::collections::{BTreeMap, BTreeSet};
use std::time::SystemTime;

use anyhow::Result;
use serde::{Deserialize, Serialize};

use super::ends::NAMES;
use super::{History, count, count_writes, doubt_without, read};
use crate::history::Operation;
use crate::history::outcome::Outcome;
use crate::history::verdict::Verdict;

/// The workload's files consist of cells, each with the number of the write that stored it.
pub(crate) const CELL_BYTES: usize = size_of::<u64>();

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Call {
    /// Overwrites a cell of a file, or adds one at its end.
    Write {
        series: u64,
        name: usize,
        cell: u64,
        value: u64,
    },
    Snapshot {
        series: u64,
        copy: u64,
    },
    /// Lists the snapshots after the faults, also those in which a series went on.
    List,
    /// Of a snapshot, after the faults.
    Content {
        series: u64,
        copy: u64,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Reply {
    Done,
    /// The series and the copy of each.
    Snapshots(BTreeSet<(u64, u64)>),
    /// In the order of [`NAMES`].
    Content(Vec<FileContent>),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FileContent {
    pub(crate) cells: Vec<u64>,
    /// As the masters tell it.
    pub(crate) length: u64,
    pub(crate) modified: SystemTime,
}

type Step = Operation<Call, Reply>;

#[derive(Default)]
struct Series<'a> {
    writes: Vec<&'a Step>,
    snapshots: BTreeMap<u64, &'a Step>,
    contents: BTreeMap<u64, &'a [FileContent]>,
}

/// Judges a history of the workload `clones`.
pub(crate) fn check(text: &str) -> Result<Verdict> {
    let mut verdict = Verdict::new();
    let History { operations, healed_ns } = read::<Call, Reply>(text, &mut verdict)?;
    let writes = || operations.iter().filter(|step| matches!(step.call, Call::Write { .. }));
    count(&mut verdict, &operations, healed_ns);
    count_writes(&mut verdict, writes());
    doubt_without(&mut verdict, "write", writes(), healed_ns);
    let mut all = BTreeMap::<u64, Series<'_>>::new();
    for step in &operations {
        match (&step.call, &step.outcome) {
            (Call::Write { series, .. }, _) => all.entry(*series).or_default().writes.push(step),
            (Call::Snapshot { series, copy }, _) => {
                all.entry(*series).or_default().snapshots.insert(*copy, step);
            }
            (Call::Content { series, copy }, Outcome::Ok { value: Reply::Content(files) }) => {
                all.entry(*series).or_default().contents.insert(*copy, files);
            }
            (Call::List, Outcome::Ok { value: Reply::Snapshots(listed) }) => {
                lost_snapshots(&operations, listed).for_each(|fault| verdict.violation(fault));
            }
            (Call::Content { .. } | Call::List, _) => {
                verdict.doubt(format!("{:?} was not read back", step.call))
            }
        }
    }
    // A wrong clock can give two writes the same time.
    let has_right_clocks = !text.contains("begin clock");
    for (number, series) in &all {
        let faults = series.check_contents().chain(series.check_times().filter(|_| has_right_clocks));
        faults.for_each(|fault| verdict.violation(format!("{fault}, in series {number}")));
    }
    if all.values().all(|series| series.contents.is_empty()) {
        verdict.doubt("no snapshot was read back");
    }
    Ok(verdict)
}

fn lost_snapshots(operations: &[Step], listed: &BTreeSet<(u64, u64)>) -> impl Iterator<Item = String> {
    operations.iter().filter_map(|step| match (&step.call, &step.outcome) {
        (&Call::Snapshot { series, copy }, Outcome::Ok { .. }) if !listed.contains(&(series, copy)) => {
            Some(format!("lost: snapshot {copy}, in series {series}"))
        }
        _ => None,
    })
}

impl Series<'_> {
    fn check_contents(&self) -> impl Iterator<Item = String> {
        self.contents.iter().filter_map(|(copy, files)| {
            let Some(snapshot) =
                self.snapshots.get(copy).filter(|it| !matches!(it.outcome, Outcome::Fail { .. }))
            else {
                return Some(format!("refused: snapshot {copy} exists"));
            };
            if let Some(file) =
                files.iter().find(|file| file.length != (file.cells.len() * CELL_BYTES) as u64)
            {
                return Some(format!(
                    "length: snapshot {copy} shows {} bytes for {} cells",
                    file.length,
                    file.cells.len()
                ));
            }
            let newest = |file: &FileContent| file.cells.iter().copied().max().unwrap_or(0);
            let newest: Vec<u64> = files.iter().map(newest).collect();
            (!self.has_moment(snapshot, files)).then(|| {
                format!("moment: snapshot {copy} has no state of its time, but the writes up to {newest:?}")
            })
        })
    }

    /// Whether the files had this content at some time during the snapshot's call.
    fn has_moment(&self, snapshot: &Step, files: &[FileContent]) -> bool {
        let mut state: [Vec<u64>; NAMES.len()] = Default::default();
        let is_shown = |state: &[Vec<u64>]| state.iter().eq(files.iter().map(|file| &file.cells));
        for write in &self.writes {
            let is_later = snapshot.returned_at_ns.is_some_and(|returned| returned < write.called_at_ns);
            let is_earlier = write.returned_at_ns.is_some_and(|returned| returned < snapshot.called_at_ns);
            if is_later || (!is_earlier && is_shown(&state)) {
                break;
            }
            if let (Call::Write { name, cell, value, .. }, false) =
                (&write.call, matches!(write.outcome, Outcome::Fail { .. }))
                && let Some(cells) = state.get_mut(*name)
            {
                match usize::try_from(*cell).ok().and_then(|cell| cells.get_mut(cell)) {
                    Some(old) => *old = *value,
                    None => cells.push(*value),
                }
            }
        }
        is_shown(&state)
    }

    /// Programs that copy trees skip a file whose modification time is unchanged.
    fn check_times(&self) -> impl Iterator<Item = String> {
        let mut first = BTreeMap::new();
        let files =
            self.contents.iter().flat_map(|(copy, files)| NAMES.iter().zip(*files).map(move |it| (copy, it)));
        files.filter_map(move |(copy, (name, file))| {
            let (other, cells) = *first.entry((name, file.modified)).or_insert((copy, &file.cells));
            (*cells != file.cells)
                .then(|| format!("time: {name} of snapshot {copy} has that of snapshot {other}"))
        })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::history::Event;

    /// The kinds of the findings about a second snapshot, which is taken after write 2 and during writes 3 and 4.
    fn findings(cells: [&[u64]; 2], missing_bytes: u64, seconds: u64) -> Vec<String> {
        let write = |name, cell, value| (Call::Write { series: 1, name, cell, value }, Reply::Done);
        let snapshot = |copy| (Call::Snapshot { series: 1, copy }, Reply::Done);
        let content = |copy, cells: [&[u64]; 2], missing_bytes: u64, seconds| {
            let file = |cells: &[u64]| FileContent {
                cells: cells.to_vec(),
                length: ((cells.len() * CELL_BYTES) as u64).saturating_sub(missing_bytes),
                modified: SystemTime::UNIX_EPOCH + Duration::from_secs(seconds),
            };
            (Call::Content { series: 1, copy }, Reply::Content(cells.map(file).to_vec()))
        };
        let steps = [
            (0, 1, write(0, 0, 1)),
            (2, 3, snapshot(1)),
            (4, 5, write(1, 0, 2)),
            (6, 11, snapshot(2)),
            (7, 8, write(0, 0, 3)),
            (9, 10, write(1, 1, 4)),
            (12, 13, write(0, 1, 5)),
            (14, 15, content(1, [&[1], &[]], 0, 1)),
            (16, 17, content(2, cells, missing_bytes, seconds)),
        ];
        judge(steps)
    }

    /// The kinds of the findings about calls that succeed between these times.
    fn judge(steps: impl IntoIterator<Item = (u64, u64, (Call, Reply))>) -> Vec<String> {
        let mut events = BTreeMap::new();
        for (process, (called, returned, (call, value))) in (0..).zip(steps) {
            events.insert(called, Event::Call { process, at_ns: called, call });
            events
                .insert(returned, Event::Return { process, at_ns: returned, outcome: Outcome::Ok { value } });
        }
        let text: String =
            events.values().map(|event| serde_json::to_string(event).unwrap() + "\n").collect();
        let findings = check(&text).unwrap().findings;
        findings.iter().map(|finding| finding.split(':').next().unwrap().to_owned()).collect()
    }

    #[test]
    fn snapshot_has_a_state_of_its_time() {
        let good: [[&[u64]; 2]; 3] = [[&[1], &[2]], [&[3], &[2]], [&[3], &[2, 4]]];
        good.into_iter().for_each(|cells| assert_eq!(findings(cells, 0, 2), [""; 0]));
        let bad: [[&[u64]; 2]; 3] = [[&[1], &[]], [&[1], &[2, 4]], [&[3, 5], &[2, 4]]];
        bad.into_iter().for_each(|cells| assert_eq!(findings(cells, 0, 2), ["moment"]));
    }

    #[test]
    fn acknowledged_snapshot_is_listed() {
        for (copy, expected) in [(1, &[][..]), (2, &["lost"])] {
            let snapshot = (Call::Snapshot { series: 1, copy }, Reply::Done);
            let list = (Call::List, Reply::Snapshots([(1, 1)].into()));
            assert_eq!(judge([(0, 1, snapshot), (2, 3, list)]), expected);
        }
    }

    #[test]
    fn snapshot_has_the_lengths_and_times_of_its_content() {
        assert_eq!(findings([&[1], &[2]], 8, 2), ["length"]);
        assert_eq!(findings([&[1], &[2]], 0, 1), ["time"]);
    }
}
