//! Judges what programs on mounts and S3 clients see of files that others replace and delete:
//!
//! - A name that exists throughout a call is listed once, and has a whole content that is not outdated. So has its copy.
//! - A name that is missing throughout is not listed.
//! - Of the renames of one file exactly one succeeds.
//! - Without a fault, no call fails.
//!
//! A mount may show the changes of other hosts a second late (docs/use/mount.md).

use std::collections::BTreeMap;

use anyhow::Result;
use gfs_client::is_unfinished;
use serde::{Deserialize, Serialize};

use super::tagged_files::Reply;
use super::{History, TORN, count, doubt_without, pair};
use crate::history::outcome::{Outcome, Refusal};
use crate::history::recorder;
use crate::history::timeline::SECOND_NS;
use crate::history::verdict::Verdict;
use crate::history::{Event, Operation};

/// The directory that clients list, and the two between which they move jobs.
pub(crate) const SHELF: &str = "shelf";
pub(crate) const JOBS: &str = "new";
pub(crate) const TAKEN: &str = "taken";
/// Part of the name under which a program writes a file before it renames it.
pub(crate) const TEMPORARY: &str = ".tmp-";
/// Maximum number of names in a violation.
const NAMED: usize = 3;

/// The way in which a client uses the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Interface {
    FirstMount,
    SecondMount,
    S3,
    /// Only stores and copies files.
    Command,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Call {
    #[serde(rename = "door")]
    pub(crate) interface: Interface,
    #[serde(flatten)]
    pub(crate) action: Action,
}

/// Paths begin in the bucket, without a slash.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Action {
    /// Make or replace a file in one step. `tag` is unique, and determines the content unless the file is empty.
    Put {
        path: String,
        tag: u64,
        is_empty: bool,
        #[serde(default)]
        way: Way,
    },
    /// Copy a file with S3 or a command to a name with this unique tag, and read the copy.
    Copy {
        path: String,
        tag: u64,
        #[serde(default)]
        way: Way,
    },
    Delete {
        path: String,
    },
    Read {
        path: String,
    },
    /// Set the mode of a file.
    Touch {
        path: String,
    },
    /// List the files in a directory; with S3, also those further below.
    List {
        directory: String,
    },
    /// Rename a job from [`JOBS`] to [`TAKEN`].
    Take {
        job: String,
    },
}

/// How a file gets its content.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Way {
    #[default]
    Plain,
    /// On a mount, with a modification time that other contents have too.
    FixedTime,
    /// On a mount, with `ftruncate` and `mmap`.
    Mapped,
    /// With S3.
    Multipart,
    /// With S3, in an upload whose last part is copied from an object.
    CopiedPart,
}

type Op = Operation<Call, Reply>;

/// Whether this is the name of a file that is still being written.
pub(crate) fn is_temporary(name: &str) -> bool {
    name.contains(TEMPORARY) || is_unfinished(name)
}

/// The time of an operation. It has no end if its outcome is unknown.
#[derive(Clone, Copy)]
struct Span {
    from: u64,
    until: u64,
}

impl Span {
    fn of(operation: &Op) -> Self {
        Self { from: operation.called_at_ns, until: operation.returned_at_ns.unwrap_or(u64::MAX) }
    }
    /// The time whose states an operation may show.
    fn shown_by(operation: &Op) -> Self {
        let late_ns = if matches!(operation.call.interface, Interface::S3 | Interface::Command) {
            0
        } else {
            SECOND_NS
        };
        Self { from: operation.called_at_ns.saturating_sub(late_ns), ..Self::of(operation) }
    }
}

/// The changes of a path that have or may have happened, each with the tag that it leaves; `None` for no file.
#[derive(Default)]
struct Changes(Vec<(Span, Option<u64>)>);

impl Changes {
    /// The states that the path may have had at some moment of this time.
    fn states(&self, span: Span) -> impl Iterator<Item = Option<u64>> {
        // A change is outdated if it ended before another began that was complete before this time.
        let complete = self.0.iter().filter(|(change, _)| change.until < span.from);
        let newest = complete.map(|(change, _)| change.from).max();
        let possible = self.0.iter().filter(move |(change, _)| {
            change.from <= span.until && newest.is_none_or(|newest| change.until >= newest)
        });
        possible.map(|(_, state)| *state).chain(newest.is_none().then_some(None))
    }
    fn exists_throughout(&self, span: Span) -> bool {
        self.states(span).all(|state| state.is_some())
    }
    fn is_changed_during(&self, span: Span) -> bool {
        self.0.iter().any(|(change, _)| change.from <= span.until && change.until >= span.from)
    }
}

/// The changes of every path.
struct Paths(BTreeMap<String, Changes>);

impl Paths {
    fn of(operations: &[Op]) -> Self {
        let mut paths: BTreeMap<String, Changes> = BTreeMap::new();
        for operation in operations {
            let state = if let Action::Put { tag, .. } = operation.call.action { Some(tag) } else { None };
            let changes = paths.entry(path_of(&operation.call.action)).or_default();
            let is_change = matches!(
                operation.call.action,
                Action::Put { .. } | Action::Delete { .. } | Action::Take { .. }
            );
            if is_change && !matches!(operation.outcome, Outcome::Fail { .. }) {
                changes.0.push((Span::of(operation), state));
            }
        }
        Self(paths)
    }

    /// Judges the answer to one operation. Returns a violation.
    fn judge(&self, operation: &Op) -> Option<String> {
        let Op { call: Call { interface, action }, outcome, called_at_ns, .. } = operation;
        let changes = self.0.get(&path_of(action))?;
        let what = || format!("{action:?} through {interface:?} at {called_at_ns}");
        match outcome {
            Outcome::Fail { reason, refusal } => {
                let is_true = match (action, refusal) {
                    (Action::Put { .. } | Action::List { .. }, _) => false,
                    // Linux looks up a name only once more if its file is gone, and that one may be replaced too.
                    (Action::Touch { .. }, Some(Refusal::Changed)) => {
                        changes.is_changed_during(Span::of(operation))
                    }
                    (_, Some(Refusal::Changed)) => false,
                    // The program has just listed the job, so it is gone only if another has taken it.
                    (Action::Take { .. }, _) => changes
                        .0
                        .iter()
                        .any(|(take, state)| state.is_none() && take.from <= Span::of(operation).until),
                    _ => !changes.exists_throughout(Span::shown_by(operation)),
                };
                (!is_true).then(|| format!("refused: {}: {reason}", what()))
            }
            Outcome::Ok { value: Reply::Tag(None) } => Some(format!("torn: {} has no whole content", what())),
            Outcome::Ok { value: Reply::Tag(tag) } => {
                let is_possible = changes.states(Span::shown_by(operation)).any(|state| state == *tag);
                (!is_possible).then(|| format!("outdated: {} has the content {tag:?}", what()))
            }
            Outcome::Ok { value: Reply::Names(names) } => {
                self.judge_listing(operation, names).map(|wrong| format!("listing: {} {wrong}", what()))
            }
            Outcome::Ok { value: Reply::Done } | Outcome::Info { .. } => None,
        }
    }

    fn judge_listing(&self, operation: &Op, names: &[String]) -> Option<String> {
        let mut listed: BTreeMap<&str, usize> = BTreeMap::new();
        names
            .iter()
            .filter(|name| !is_temporary(name))
            .for_each(|name| *listed.entry(name).or_default() += 1);
        let prefix = format!("{}/", path_of(&operation.call.action));
        let span = Span::shown_by(operation);
        let (mut missing, mut repeated, mut deleted) = (Vec::new(), Vec::new(), Vec::new());
        for (path, changes) in self.0.range(prefix.clone()..) {
            let Some(name) = path.strip_prefix(&prefix) else { break };
            let is_shown = operation.call.interface == Interface::S3 || !name.contains('/');
            match listed.remove(name) {
                None if is_shown && changes.exists_throughout(span) => missing.push(name),
                Some(2..) if changes.exists_throughout(span) => repeated.push(name),
                Some(_) if changes.states(span).all(|state| state.is_none()) => deleted.push(name),
                None | Some(_) => {}
            }
        }
        // No client has used the remaining names.
        deleted.extend(listed.into_keys());
        let wrong = [("lacks", missing), ("repeats", repeated), ("invents", deleted)];
        let (verb, names) = wrong.into_iter().find(|(_, names)| !names.is_empty())?;
        Some(format!("{verb} {} names, such as {:?}", names.len(), &names[..names.len().min(NAMED)]))
    }
}

fn path_of(action: &Action) -> String {
    match action {
        Action::Put { path, .. }
        | Action::Delete { path }
        | Action::Read { path }
        | Action::Copy { path, .. }
        | Action::Touch { path }
        | Action::List { directory: path } => path.clone(),
        Action::Take { job } => format!("{JOBS}/{job}"),
    }
}

/// Judges a history of mounts and S3.
pub(crate) fn check(text: &str) -> Result<Verdict> {
    let mut verdict = Verdict::new();
    if recorder::is_torn(text) {
        verdict.doubt(TORN);
    }
    let events = recorder::read::<Call, Reply>(text)?;
    check_without_faults(&events, &mut verdict);
    let History { operations, healed_ns } = pair(events)?;
    count(&mut verdict, &operations, healed_ns);
    for interface in [Interface::FirstMount, Interface::SecondMount, Interface::S3] {
        let through = operations.iter().filter(|operation| operation.call.interface == interface);
        doubt_without(&mut verdict, &format!("call through {interface:?}"), through, healed_ns);
    }
    for operation in operations.iter().filter(|operation| matches!(operation.outcome, Outcome::Ok { .. })) {
        if let Call { interface, action: Action::Put { way, .. } | Action::Copy { way, .. } } =
            &operation.call
        {
            verdict.count(&format!("ways.{interface:?}.{way:?}"), 1);
        }
    }
    judge(&operations, &mut verdict);
    Ok(verdict)
}

/// Reports calls that failed before the first fault began.
fn check_without_faults(events: &[Event<Call, Reply>], verdict: &mut Verdict) {
    let mut open = BTreeMap::new();
    for event in events {
        match event {
            Event::Nemesis { what, .. } if what.starts_with("begin ") => return,
            Event::Call { process, call, .. } => drop(open.insert(process, call)),
            Event::Return { process, at_ns, outcome: Outcome::Info { reason } } => {
                verdict.violation(format!(
                    "failed: {:?} at {at_ns}, without any fault: {reason}",
                    open.get(process)
                ));
            }
            Event::Nemesis { .. } | Event::Return { .. } => {}
        }
    }
}

fn judge(operations: &[Op], verdict: &mut Verdict) {
    let paths = Paths::of(operations);
    let mut winners = BTreeMap::new();
    let (mut listings, mut lost_races) = (0, 0);
    for operation in operations {
        if let Some(violation) = paths.judge(operation) {
            verdict.violation(violation);
        }
        match (&operation.call.action, &operation.outcome) {
            (Action::Take { job }, Outcome::Ok { .. }) => {
                let interface = operation.call.interface;
                if let Some(other) = winners.insert(job, interface) {
                    verdict.violation(format!(
                        "twice: the job {job} was taken through {other:?} and {interface:?}"
                    ));
                }
            }
            (Action::Take { .. }, Outcome::Fail { .. }) => lost_races += 1,
            (Action::List { directory }, Outcome::Ok { .. }) if directory == SHELF => listings += 1,
            _ => {}
        }
    }
    verdict.note(format!("{listings} listings, {} jobs taken, {lost_races} renames too late", winners.len()));
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first words of the violations about lines of `CALLED RETURNED INTERFACE CALL PATH [TAG] -> ANSWER`. Times are in
    /// tenths of a second. An answer is `ok`, `no`, `stale`, `?`, a tag, or names.
    fn findings(script: &str) -> Vec<String> {
        let operation = |line: &str| {
            let (asked, answer) = line.split_once(" ->").unwrap();
            let words: Vec<&str> = asked.split_whitespace().collect();
            let time = |index: usize| words[index].parse::<u64>().unwrap() * SECOND_NS / 10;
            let path = words[4].to_owned();
            let (action, value) = match words[3] {
                "put" => (
                    Action::Put { path, tag: words[5].parse().unwrap(), is_empty: false, way: Way::Plain },
                    Reply::Done,
                ),
                "copy" => {
                    (Action::Copy { path, tag: 0, way: Way::Plain }, Reply::Tag(answer.trim().parse().ok()))
                }
                "delete" => (Action::Delete { path }, Reply::Done),
                "touch" => (Action::Touch { path }, Reply::Done),
                "take" => (Action::Take { job: path }, Reply::Done),
                "read" => (Action::Read { path }, Reply::Tag(answer.trim().parse().ok())),
                _ => {
                    let names = answer.split_whitespace().map(str::to_owned).collect();
                    (Action::List { directory: path }, Reply::Names(names))
                }
            };
            let outcome = match answer.trim() {
                "no" => Outcome::Fail { reason: String::new(), refusal: Some(Refusal::NotFound) },
                "stale" => Outcome::Fail { reason: String::new(), refusal: Some(Refusal::Changed) },
                "?" => Outcome::Info { reason: String::new() },
                _ => Outcome::Ok { value },
            };
            let interface = if words[2] == "s3" { Interface::S3 } else { Interface::FirstMount };
            let returned_at_ns = (answer.trim() != "?").then(|| time(1));
            Op {
                process: 0,
                call: Call { interface, action },
                called_at_ns: time(0),
                returned_at_ns,
                outcome,
            }
        };
        let script = format!("1 2 s3 put d/a 1 -> ok; 1 2 s3 put new/j 2 -> ok; {script}");
        let mut verdict = Verdict::new();
        judge(&script.split(';').map(operation).collect::<Vec<_>>(), &mut verdict);
        verdict.findings.iter().map(|violation| violation.split(':').next().unwrap().to_owned()).collect()
    }

    #[test]
    fn what_the_manual_allows_is_accepted() {
        for script in [
            "20 29 s3 put d/a 3 -> ok; 21 22 s3 read d/a -> 1; 23 24 s3 read d/a -> 3",
            "20 21 s3 put d/a 3 -> ok; 22 23 mount read d/a -> 1",
            "20 21 s3 put d/a 3 -> ?; 22 23 s3 put d/a 4 -> ok; 50 51 s3 read d/a -> 3",
            "20 29 s3 put d/a 3 -> ok; 21 22 mount touch d/a -> stale",
            "20 29 s3 delete d/a -> ok; 21 22 s3 list d -> a; 21 22 s3 list d ->",
            "20 21 s3 delete d/a -> ?; 50 51 mount delete d/a -> no",
            "3 4 s3 put d/b/c 3 -> ok; 20 21 s3 list d -> a b/c; 20 21 mount list d -> a a.tmp-4",
            "20 29 mount take j -> ok; 21 22 mount take j -> no",
        ] {
            assert_eq!(findings(script), [""; 0], "{script}");
        }
    }

    #[test]
    fn each_violation_of_the_interfaces_is_found() {
        for (word, script) in [
            ("listing", "20 29 s3 put d/a 3 -> ok; 21 22 mount list d ->"),
            ("listing", "20 21 mount list d -> a a"),
            ("listing", "20 21 mount list d -> a b"),
            ("listing", "3 4 s3 delete d/a -> ok; 20 21 mount list d -> a"),
            ("listing", "3 4 s3 put d/b/c 3 -> ok; 5 6 s3 list d -> a"),
            ("refused", "20 21 s3 list d -> no"),
            ("refused", "20 29 s3 put d/a 3 -> ok; 21 22 mount read d/a -> no"),
            ("refused", "18 19 s3 put d/a 3 -> ok; 21 22 mount touch d/a -> stale"),
            ("refused", "20 29 s3 put d/a 3 -> ok; 21 22 mount read d/a -> stale"),
            ("refused", "20 21 mount delete d/a -> no"),
            ("refused", "20 21 mount put d/a 3 -> no"),
            ("refused", "20 21 mount take j -> no"),
            ("torn", "20 21 s3 read d/a -> half"),
            ("torn", "20 29 mount put d/a 3 -> ok; 21 22 s3 copy d/a -> half"),
            ("outdated", "3 4 mount put d/a 3 -> ok; 5 6 s3 copy d/a -> 1"),
            ("outdated", "3 4 s3 put d/a 3 -> ok; 5 6 s3 read d/a -> 1"),
            ("outdated", "3 4 s3 put d/a 3 -> ok; 20 21 mount read d/a -> 1"),
            ("twice", "20 21 mount take j -> ok; 22 23 mount take j -> ok"),
        ] {
            assert_eq!(findings(script), [word], "{script}");
        }
    }

    #[test]
    fn a_call_may_fail_only_after_a_fault_has_begun() {
        let call = r#"{"event":"call","process":1,"at_ns":1,"call":{"door":"s3","read":{"path":"a"}}}"#;
        let fault = r#"{"event":"nemesis","at_ns":2,"what":"begin kill"}"#;
        let failed = r#"{"event":"return","process":1,"at_ns":3,"outcome":{"type":"info","reason":"500"}}"#;
        assert_eq!(check(&[call, failed].join("\n")).unwrap().findings.len(), 1);
        assert_eq!(check(&[call, fault, failed].join("\n")).unwrap().findings.len(), 0);
    }
}
