//! Judges what the masters report: the length and change counter of each file, and the number of files and
//! bytes in each directory. Each file is changed by one client, except for one file to which all clients
//! append. So the acknowledged operations imply the length of each file.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Result;
use gfs_client::is_unfinished;
use serde::{Deserialize, Serialize};

use super::{History, TORN, clocks_until, count, count_writes, doubt_without, pair};
use crate::history::Operation;
use crate::history::outcome::{Outcome, Refusal};
use crate::history::recorder;
use crate::history::verdict::Verdict;

/// After a sync or close that took less time than this, the masters know the file's length. If a writer can't
/// reach the masters, it tries for a second, and then succeeds without telling them the length.
const REPORTED_WITHIN: Duration = Duration::from_millis(700);

/// Operations of the clients.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Call {
    /// Store a new file, perhaps in place of an old one.
    Put { path: String, length: u64 },
    /// Append a record.
    Append { path: String, length: u64 },
    /// Write at an offset. `closes` says whether the client uses a writer and closes it.
    Write { path: String, offset: u64, length: u64, closes: bool },
    /// Make a file shorter or longer.
    Truncate { path: String, length: u64 },
    /// Sync the written data and the attributes.
    Sync { path: String },
    /// Make a snapshot of a file.
    Copy { source: String, target: String },
    /// Delete a file.
    Remove { path: String },
    /// Ask for the attributes through another client.
    Look { path: String },
    /// Ask for the exact length through another client.
    Measure { path: String },
    /// Ask the masters for the attributes, and the replicas for their lengths. This happens after the faults,
    /// when all leases have ended.
    Rest { path: String },
    /// Ask for the number of files and bytes in a directory, after a `Rest` for each of its files.
    Sums { path: String },
}

impl Call {
    /// The path of the file that a client's operation uses; `None` for the final checks.
    fn path(&self) -> Option<&str> {
        match self {
            Self::Rest { .. } | Self::Sums { .. } => None,
            Self::Copy { source: path, .. }
            | Self::Put { path, .. }
            | Self::Append { path, .. }
            | Self::Write { path, .. }
            | Self::Truncate { path, .. }
            | Self::Sync { path }
            | Self::Remove { path }
            | Self::Look { path }
            | Self::Measure { path } => Some(path),
        }
    }
}

/// Answers of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Reply {
    Done,
    /// The offset of a record.
    At(u64),
    #[serde(rename = "told")]
    Reported(Reported),
    Length(u64),
    Rest {
        #[serde(rename = "told")]
        reported: Reported,
        chunk_bytes: u64,
        /// The length of each replica, by chunk.
        chunks: Vec<Vec<u64>>,
    },
    Sums {
        files: u64,
        bytes: u64,
    },
}

/// What the masters report about a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Reported {
    pub(crate) id: u64,
    pub(crate) length: Option<u64>,
    /// Whether the masters are sure of the length.
    pub(crate) settled: bool,
    /// The masters' counter of changes to the file.
    pub(crate) change: u64,
}

/// The state of a file, as far as the operations on its path imply it.
#[derive(Clone, Copy, Debug)]
struct File {
    /// Whether the file exists; `None` if unknown.
    exists: Option<bool>,
    /// Whether an operation of unknown outcome may still put another file at this path.
    is_open: bool,
    /// Shortest and longest length that the acknowledged operations allow.
    least: u64,
    most: u64,
    /// Operations of unknown outcome may still take effect: a truncation may cut the file down to `cut`, and
    /// a write may extend it up to `end`.
    cut: u64,
    end: u64,
    /// Whether the masters must know the length that results from all acknowledged operations.
    must_be_known: bool,
    /// Whether the masters must know some length of the file, even an old one. They don't know the length of
    /// a new snapshot until a chunkserver has reported it.
    is_measured: bool,
    /// What the masters last reported about the file.
    seen: Option<Reported>,
    /// What the masters last reported about the file before its content last changed.
    before: Option<Reported>,
}

impl File {
    fn new(exists: Option<bool>, least: u64, most: u64) -> Self {
        let cut = u64::MAX;
        let end = 0;
        let is_open = false;
        let must_be_known = true;
        let is_measured = true;
        let seen = None;
        let before = None;
        Self { exists, is_open, least, most, cut, end, must_be_known, is_measured, seen, before }
    }
    /// A path at which there was no file yet.
    fn none() -> Self {
        Self::new(Some(false), 0, 0)
    }
    /// A path at which an operation of unknown outcome may still put a file.
    fn open(exists: Option<bool>) -> Self {
        Self { is_open: true, must_be_known: false, ..Self::new(exists, 0, u64::MAX) }
    }

    /// The shortest and the longest length that the file can have.
    fn limits(&self) -> (u64, u64) {
        (self.least.min(self.cut), self.most.max(self.end))
    }

    /// Notes a change of the content. `happened` is `None` if the outcome is unknown. `must_be_known` says whether
    /// the masters know the new length.
    fn changed(&mut self, happened: Option<bool>, must_be_known: bool) {
        self.must_be_known = must_be_known;
        if happened == Some(true) {
            self.before = self.seen;
        }
    }

    /// Notes a write up to `end`. `happened` is `None` if the outcome is unknown.
    fn written(&mut self, end: u64, happened: Option<bool>) {
        match happened {
            Some(true) => (self.least, self.most) = (self.least.max(end), self.most.max(end)),
            Some(false) => {}
            None => self.end = self.end.max(end),
        }
    }

    fn truncated(&mut self, length: u64, happened: Option<bool>) {
        match happened {
            Some(true) => (self.least, self.most, self.is_measured) = (length, length, true),
            Some(false) => {}
            None => (self.cut, self.end) = (self.cut.min(length), self.end.max(length)),
        }
    }

    /// Judges a report of the masters. `is_noted` says whether the masters must know all changes of the
    /// content.
    fn check(&mut self, path: &str, reported: &Reported, is_noted: bool, verdict: &mut Verdict) {
        let (least, most) = self.limits();
        let is_possible = |length: u64| (least..=most).contains(&length);
        if (is_noted || reported.settled) && !reported.length.is_some_and(is_possible) {
            verdict.violation(format!(
                "wrong: {path} has {least} to {most} bytes, the masters report {reported:?}"
            ));
        }
        let is_same = |other: &&Reported| other.id == reported.id;
        if let Some(seen) = self.seen.as_ref().filter(is_same) {
            if reported.change < seen.change {
                verdict.violation(format!(
                    "back: the change counter of {path} fell from {seen:?} to {reported:?}"
                ));
            } else if reported.change == seen.change && reported.length != seen.length {
                verdict.violation(format!(
                    "equal: the length of {path} changed, but its change counter did not: {seen:?}, {reported:?}"
                ));
            }
        }
        let before = self.before.as_ref().filter(is_same);
        if let Some(before) = before.filter(|before| is_noted && reported.change <= before.change) {
            verdict.violation(format!(
                "unnoticed: {path} was changed, but its change counter did not grow: {before:?}, {reported:?}"
            ));
        }
        self.is_measured |= reported.length.is_some();
        self.seen = Some(*reported);
    }
}

/// Judges a history of files whose lengths change.
pub(crate) fn check(text: &str) -> Result<Verdict> {
    let mut verdict = Verdict::new();
    if recorder::is_torn(text) {
        verdict.doubt(TORN);
    }
    let events = recorder::read::<Call, Reply>(text)?;
    // The masters' clocks decide when leases end. If a clock is wrong, the masters may learn the last changes
    // late.
    let has_right_clocks = clocks_until(&events).is_none();
    let History { operations, healed_ns } = pair(events)?;
    count(&mut verdict, &operations, healed_ns);
    let is_write = |call: &Call| matches!(call, Call::Append { .. } | Call::Write { .. });
    let writes = || operations.iter().filter(|operation| is_write(&operation.call));
    count_writes(&mut verdict, writes());
    doubt_without(&mut verdict, "write", writes(), healed_ns);
    let mut files: BTreeMap<&str, File> = BTreeMap::new();
    operations.iter().for_each(|operation| apply(operation, &mut files, &mut verdict));
    check_rest(&operations, &mut files, has_right_clocks, &mut verdict);
    Ok(verdict)
}

/// Judges an operation of a client by the state that earlier operations imply, and then updates that state.
fn apply<'a>(
    operation: &'a Operation<Call, Reply>,
    files: &mut BTreeMap<&'a str, File>,
    verdict: &mut Verdict,
) {
    let Operation { call, outcome, .. } = operation;
    let Some(path) = call.path() else { return };
    let happened = match outcome {
        Outcome::Ok { .. } => Some(true),
        Outcome::Fail { .. } => Some(false),
        Outcome::Info { .. } => None,
    };
    let taken = operation.returned_at_ns.map(|end| Duration::from_nanos(end - operation.called_at_ns));
    let is_quick = happened == Some(true) && taken.is_some_and(|taken| taken < REPORTED_WITHIN);
    let file = files.entry(path).or_insert_with(File::none);
    check_refusal(call, outcome, file, verdict);
    match (call, outcome) {
        (Call::Put { length, .. }, _) => match happened {
            Some(true) if !file.is_open => *file = File::new(Some(true), *length, *length),
            Some(_) => {}
            // If the outcome is unknown, either the old file exists or the new one.
            None => *file = File::open(file.exists.filter(|exists| *exists)),
        },
        (Call::Append { length, .. }, _) => {
            let end = match outcome {
                Outcome::Ok { value: Reply::At(at) } => at.saturating_add(*length),
                Outcome::Ok { .. } | Outcome::Fail { .. } | Outcome::Info { .. } => u64::MAX,
            };
            file.written(end, happened);
            file.changed(happened, false);
        }
        (Call::Write { offset, length, closes, .. }, _) => {
            file.written(offset.saturating_add(*length), happened);
            file.changed(happened, *closes && is_quick);
        }
        (Call::Truncate { length, .. }, _) => {
            // The masters shorten a file themselves, so they know its length at once. To lengthen a file, the
            // client writes to it and then reports the length.
            let is_shorter = happened == Some(true) && *length <= file.limits().0;
            file.truncated(*length, happened);
            file.changed(happened, is_shorter || is_quick);
        }
        (Call::Sync { .. }, _) => file.must_be_known |= is_quick,
        (Call::Copy { target, .. }, _) => {
            let seen = None;
            let before = None;
            let copy = File { exists: Some(true), is_measured: false, seen, before, ..*file };
            let copy = if happened == Some(true) { copy } else { File::open(None) };
            files.insert(target, copy);
            return;
        }
        (Call::Remove { .. }, _) => {
            file.exists = happened.map(|happened| !happened).filter(|_| !file.is_open);
        }
        (Call::Measure { path }, Outcome::Ok { value: Reply::Length(length) }) => {
            let (least, most) = file.limits();
            if !(least..=most).contains(length) {
                verdict
                    .violation(format!("wrong: {path} has {least} to {most} bytes, a reader found {length}"));
            }
        }
        (Call::Look { .. } | Call::Measure { .. } | Call::Rest { .. } | Call::Sums { .. }, _) => {}
    }
    if let Outcome::Ok { value: Reply::Reported(reported) } = outcome {
        file.check(path, reported, file.must_be_known && file.is_measured, verdict);
    }
}

/// Reports a refusal that the state of the file doesn't justify.
fn check_refusal(call: &Call, outcome: &Outcome<Reply>, file: &File, verdict: &mut Verdict) {
    let Some(refusal) = outcome.refusal() else { return };
    let is_missing = file.exists != Some(true) && !matches!(call, Call::Put { .. });
    if refusal != Refusal::NotFound || !is_missing {
        verdict.violation(format!("refused: {call:?} for no valid reason: {outcome:?}"));
    }
}

/// Judges the operations that followed the faults, when all leases had ended.
fn check_rest<'a>(
    operations: &'a [Operation<Call, Reply>],
    files: &mut BTreeMap<&'a str, File>,
    has_right_clocks: bool,
    verdict: &mut Verdict,
) {
    let mut lengths: BTreeMap<&str, u64> = BTreeMap::new();
    let mut sums = Vec::new();
    let mut unread = false;
    for operation in operations {
        match (&operation.call, &operation.outcome) {
            (Call::Rest { path }, Outcome::Ok { value: Reply::Rest { reported, chunk_bytes, chunks } }) => {
                // A client that is interrupted while it stores a file leaves an unfinished file behind.
                let name = path.rsplit('/').next().unwrap_or_default();
                let new = if is_unfinished(name) { File::open(None) } else { File::none() };
                let file = files.entry(path).or_insert(new);
                if file.exists == Some(false) {
                    verdict.violation(format!("undead: {path} was deleted, but still exists: {reported:?}"));
                }
                file.check(path, reported, has_right_clocks, verdict);
                let held = length_of(path, chunks, *chunk_bytes, verdict);
                if reported.length != Some(held) || !reported.settled {
                    verdict.violation(format!(
                        "wrong: the chunks of {path} hold {held} bytes, the masters report {reported:?}"
                    ));
                }
                lengths.insert(path, held);
            }
            (Call::Rest { .. }, _) => unread = true,
            (Call::Sums { path }, Outcome::Ok { value: Reply::Sums { files, bytes } }) => {
                sums.push((path, (*files, *bytes)));
            }
            _ => {}
        }
    }
    if unread || sums.is_empty() {
        verdict.doubt("the history ends before all lengths were read back");
        return;
    }
    for (path, reported) in &sums {
        let below = lengths.iter().filter(|(file, _)| file.strip_prefix(path.as_str()).is_some_and(is_below));
        let held = below.fold((0, 0), |(files, bytes): (u64, u64), (_, length)| {
            (files + 1, bytes.saturating_add(*length))
        });
        if held != *reported {
            verdict.violation(format!(
                "sums: {path} has {held:?} files and bytes, the masters report {reported:?}"
            ));
        }
    }
    for (path, _) in
        files.iter().filter(|(path, file)| file.exists == Some(true) && !lengths.contains_key(*path))
    {
        verdict.violation(format!("lost: {path} is missing at the end"));
    }
    verdict.note(format!("final lengths of {} files and {} directories checked", lengths.len(), sums.len()));
}

fn is_below(rest: &str) -> bool {
    rest.starts_with('/')
}

/// Returns the length of a file: the end of its last chunk with data. Reports replicas whose lengths differ.
fn length_of(path: &str, chunks: &[Vec<u64>], chunk_bytes: u64, verdict: &mut Verdict) -> u64 {
    let mut end = 0;
    for (index, replicas) in (0_u64..).zip(chunks) {
        let length = replicas.first().copied().unwrap_or(0);
        if replicas.is_empty() || replicas.iter().any(|other| *other != length) {
            verdict
                .violation(format!("replicas: chunk {index} of {path} has replicas of {replicas:?} bytes"));
        }
        if length > 0 {
            end = index.saturating_mul(chunk_bytes).saturating_add(length);
        }
    }
    end
}

#[cfg(test)]
mod tests;
