//! Judges files that are created, copied, deleted and undeleted while the trash is emptied.
//!
//! Garbage collection must not affect files that have a name. Deleted files must be gone. They can be
//! restored unchanged until they expire, but not later. Each file belongs to one client, so its state is
//! always known.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Result;
use serde::{Deserialize, Serialize};

use super::tagged_files::Reply;
use super::{History, TORN, clocks_until, count, count_writes, doubt_without, pair};
use crate::history::Operation;
use crate::history::outcome::{Outcome, Refusal};
use crate::history::recorder;
use crate::history::verdict::Verdict;

/// How long deleted files stay in the trash.
pub(crate) const TRASH: Duration = Duration::from_millis(500);
/// Maximum drift between the wall clock, which defines expiry, and the clock of the history while a file is
/// in the trash.
const SLACK: Duration = Duration::from_millis(50);
/// If clients made this many calls of one kind, at least one must have been answered, because runs begin
/// without faults.
const ASKED_ENOUGH: usize = 20;

/// Operations of the clients. Each path is used by one client only.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Call {
    /// Make a file with this tag as its content.
    Put { path: String, tag: u64 },
    /// Make a snapshot of a file.
    Copy { source: String, target: String },
    /// Delete a file: it stays in the trash for half a second.
    Remove { path: String },
    /// Restore the file that was deleted at this path.
    Undelete { path: String },
    /// Read a file.
    Read { path: String },
    /// The paths of all files, after all faults.
    Names,
}

/// The state of a path, as far as its client knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Known {
    /// The file may exist or not.
    Nothing,
    /// The file was deleted. Contains the details if the file can be restored.
    Gone(Option<Deleted>),
    /// The file exists and contains this tag.
    Holds(u64),
}

/// A file in the trash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Deleted {
    tag: u64,
    /// The file was deleted at some time between these two.
    called_at_ns: u64,
    returned_at_ns: u64,
}

impl Deleted {
    /// Whether the file was certainly still in the trash at this moment.
    fn surely_stays_until(&self, moment_ns: u64) -> bool {
        u128::from(moment_ns) + SLACK.as_nanos() < u128::from(self.called_at_ns) + TRASH.as_nanos()
    }
    /// Whether the file had certainly expired at this moment.
    fn surely_is_past_at(&self, moment_ns: u64) -> bool {
        u128::from(moment_ns) > u128::from(self.returned_at_ns) + TRASH.as_nanos() + SLACK.as_nanos()
    }
}

/// Judges a history of files that are created, deleted and restored.
pub(crate) fn check(text: &str) -> Result<Verdict> {
    let mut verdict = Verdict::new();
    if recorder::is_torn(text) {
        verdict.doubt(TORN);
    }
    let events = recorder::read::<Call, Reply>(text)?;
    let clocks_until_ns = clocks_until(&events);
    let History { operations, healed_ns } = pair(events)?;
    count(&mut verdict, &operations, healed_ns);
    let puts = || operations.iter().filter(|operation| matches!(operation.call, Call::Put { .. }));
    count_writes(&mut verdict, puts());
    doubt_without(&mut verdict, "file", puts(), healed_ns);
    doubt_unanswered("copy", &operations, |call| matches!(call, Call::Copy { .. }), &mut verdict);
    doubt_unanswered("undelete", &operations, |call| matches!(call, Call::Undelete { .. }), &mut verdict);
    let mut known: BTreeMap<&str, Known> = BTreeMap::new();
    let mut listed = false;
    let mut restored = 0_u64;
    let mut refused = 0_u64;
    for operation in &operations {
        check_reason(operation, &mut verdict);
        let holds = |path: &str| known.get(path).copied().unwrap_or(Known::Gone(None));
        let happened = match &operation.outcome {
            Outcome::Ok { .. } => Some(true),
            Outcome::Fail { .. } => Some(false),
            Outcome::Info { .. } => None,
        };
        let by_outcome = |after: Known, before: Known| match happened {
            Some(true) => after,
            Some(false) => before,
            None => Known::Nothing,
        };
        match &operation.call {
            Call::Put { path, tag } => {
                check_put(path, &operation.outcome, &mut verdict);
                let after = by_outcome(Known::Holds(*tag), Known::Nothing);
                known.insert(path, after);
            }
            Call::Copy { source, target } => {
                if happened == Some(false) && matches!(holds(source), Known::Holds(_)) {
                    verdict.violation(wrongly_refused(operation));
                }
                let after = by_outcome(holds(source), holds(target));
                known.insert(target, after);
            }
            Call::Remove { path } => {
                if happened == Some(false) && matches!(holds(path), Known::Holds(_)) {
                    verdict.violation(wrongly_refused(operation));
                }
                let after = removed(operation, happened, holds(path));
                known.insert(path, after);
            }
            Call::Undelete { path } => {
                let dated =
                    clocks_until_ns.is_none_or(|end| operation.returned_at_ns.is_some_and(|at| at < end));
                let after = undeleted(operation, holds(path), dated, &mut verdict);
                known.insert(path, after);
                restored += u64::from(happened == Some(true));
                refused += u64::from(happened == Some(false));
            }
            Call::Read { path } => check_read(path, &operation.outcome, holds(path), listed, &mut verdict),
            Call::Names => listed |= check_names(&operation.outcome, &known, &mut verdict),
        }
    }
    if !listed {
        verdict.doubt("the history ends before the names were read back");
    }
    let live = known.values().filter(|known| matches!(known, Known::Holds(_))).count();
    if clocks_until_ns.is_some() {
        verdict.note("expiry was not judged after the clock of a master was set wrong");
    }
    verdict.note(format!("{live} files at the end, {restored} undeletes succeeded, {refused} were refused"));
    Ok(verdict)
}

/// The violation about an operation that was refused although its file exists.
fn wrongly_refused(operation: &Operation<Call, Reply>) -> String {
    let Operation { call, outcome, .. } = operation;
    format!("lost: {call:?} was refused, although the file exists: {outcome:?}")
}

/// Reports refusals for a wrong reason. Each file has a unique name in an existing directory, so a refusal
/// can only say that the file doesn't exist.
fn check_reason(operation: &Operation<Call, Reply>, verdict: &mut Verdict) {
    let refusal = operation.outcome.refusal().filter(|refusal| *refusal != Refusal::NotFound);
    if let (Some(refusal), false) = (refusal, matches!(operation.call, Call::Put { .. })) {
        verdict.violation(format!("refused: {:?} for a wrong reason, {refusal:?}", operation.call));
    }
}

/// Reports a doubt if calls of one kind were never answered, because then they were never judged.
fn doubt_unanswered(
    what: &str,
    operations: &[Operation<Call, Reply>],
    is_one: impl Fn(&Call) -> bool,
    verdict: &mut Verdict,
) {
    let asked: Vec<_> = operations.iter().filter(|operation| is_one(&operation.call)).collect();
    let answered = asked.iter().any(|operation| !matches!(operation.outcome, Outcome::Info { .. }));
    if !answered && asked.len() >= ASKED_ENOUGH {
        verdict.doubt(format!("no {what} was answered in {} calls", asked.len()));
    }
}

/// Reports a refused create. Each file has a unique name, so nothing justifies a refusal.
fn check_put(path: &str, outcome: &Outcome<Reply>, verdict: &mut Verdict) {
    if let Outcome::Fail { reason, .. } = outcome {
        verdict.violation(format!("refused: {path} can't be created: {reason}"));
    }
}

/// Returns the state of a file after a delete.
fn removed(operation: &Operation<Call, Reply>, happened: Option<bool>, before: Known) -> Known {
    let deleted = match (before, operation.returned_at_ns) {
        (Known::Holds(tag), Some(returned_at_ns)) => {
            Some(Deleted { tag, called_at_ns: operation.called_at_ns, returned_at_ns })
        }
        _ => None,
    };
    match (happened, before) {
        // If the content or the outcome is unknown, the content that an undelete restores is unknown too.
        (_, Known::Nothing) | (None, _) => Known::Nothing,
        (Some(true), _) => Known::Gone(deleted),
        (Some(false), _) => Known::Gone(None),
    }
}

/// Judges a read of a file. `listed` says whether the final listing, after the faults, came before the read.
fn check_read(path: &str, outcome: &Outcome<Reply>, known: Known, listed: bool, verdict: &mut Verdict) {
    match (outcome, known) {
        (Outcome::Ok { value }, Known::Gone(_)) => {
            verdict.violation(format!("undead: {path} was deleted, but a read returned {value:?}"));
        }
        (Outcome::Ok { value }, Known::Holds(tag)) if *value != Reply::Tag(Some(tag)) => {
            verdict.violation(format!("wrong: {path} holds tag {tag}, but a read returned {value:?}"));
        }
        (Outcome::Fail { reason, .. }, Known::Holds(tag)) => {
            verdict.violation(format!("lost: {path} holds tag {tag}, but can't be read: {reason}"));
        }
        (Outcome::Info { reason }, Known::Holds(_)) if listed => {
            verdict.doubt(format!("{path} could not be read after the faults: {reason}"));
        }
        _ => {}
    }
}

/// Returns the state of a file after an undelete. `dated` says whether the masters' clocks were right.
fn undeleted(operation: &Operation<Call, Reply>, before: Known, dated: bool, verdict: &mut Verdict) -> Known {
    match (&operation.outcome, before) {
        (Outcome::Info { .. }, _) | (_, Known::Nothing) => Known::Nothing,
        (Outcome::Ok { .. }, Known::Gone(Some(deleted))) => {
            if dated && deleted.surely_is_past_at(operation.called_at_ns) {
                verdict.violation(format!(
                    "late: {:?} restored {deleted:?} after it had expired",
                    operation.call
                ));
            }
            Known::Holds(deleted.tag)
        }
        (Outcome::Ok { .. }, Known::Gone(None) | Known::Holds(_)) => {
            verdict
                .violation(format!("undead: {:?} restored a file that was not in the trash", operation.call));
            Known::Nothing
        }
        // The file may have expired by the clock of one master, but not by the clock of the next leader.
        (Outcome::Fail { .. }, Known::Gone(_)) if !dated => before,
        (Outcome::Fail { reason, .. }, Known::Gone(deleted)) => {
            let returned = operation.returned_at_ns.unwrap_or(u64::MAX);
            if let Some(deleted) = deleted.filter(|deleted| deleted.surely_stays_until(returned)) {
                verdict
                    .violation(format!("lost: {:?} did not restore {deleted:?}: {reason}", operation.call));
            }
            // The file has expired, so no later undelete may restore it.
            Known::Gone(None)
        }
        (Outcome::Fail { .. }, Known::Holds(_)) => before,
    }
}

/// Compares the listed names with the known files; returns whether the listing succeeded.
fn check_names(outcome: &Outcome<Reply>, known: &BTreeMap<&str, Known>, verdict: &mut Verdict) -> bool {
    let names = match outcome {
        Outcome::Ok { value: Reply::Names(names) } => names,
        Outcome::Fail { reason, .. } => {
            verdict.violation(format!("lost: the directory of all files can't be listed: {reason}"));
            return false;
        }
        Outcome::Ok { .. } | Outcome::Info { .. } => return false,
    };
    for (path, known) in known {
        match (known, names.iter().any(|name| name == path)) {
            (Known::Holds(tag), false) => {
                verdict.violation(format!("lost: {path} holds tag {tag}, but is not listed"))
            }
            (Known::Gone(_), true) => {
                verdict.violation(format!("undead: {path} was deleted, but is still listed"))
            }
            _ => {}
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use gfs_proto::Error;

    use super::*;
    use crate::history::verdict::Validity;

    /// Judges sequential operations of one client, each written as `CALL -> ANSWER`. The calls are `put p 1`,
    /// `copy p q`, `remove p`, `undelete p`, `read p`, and `names x` for the final listing. The answers are
    /// `ok`, `no`, `taken`, `?` (unknown outcome), a tag, or the listed names. Each operation takes a
    /// nanosecond. `wait` lets the trash expire, and `clock` sets the clock of a master wrong.
    fn judge(script: &str) -> Verdict {
        let mut lines = Vec::new();
        let mut at = 0;
        for line in script.split(", ") {
            at += 2;
            if line == "wait" {
                at += u64::try_from((TRASH + 2 * SLACK).as_nanos()).unwrap();
                continue;
            }
            if line == "clock" {
                let what = "wall clock of master-2 is -7 ms off";
                lines.push(serde_json::json!({"event": "nemesis", "at_ns": at, "what": what}).to_string());
                continue;
            }
            let (asked, answer) = line.split_once(" -> ").unwrap();
            let words: Vec<&str> = asked.split_whitespace().collect();
            let path = words[1].to_owned();
            let call = match words[0] {
                "put" => Call::Put { path, tag: words[2].parse().unwrap() },
                "copy" => Call::Copy { source: path, target: words[2].into() },
                "remove" => Call::Remove { path },
                "undelete" => Call::Undelete { path },
                "names" => Call::Names,
                _ => Call::Read { path },
            };
            let outcome = match answer {
                "ok" => Outcome::Ok { value: Reply::Done },
                "no" => Outcome::refused("no".into()),
                "taken" => Outcome::of_mutation(Err(Error::AlreadyExists { path: "/x".into() })),
                "?" => Outcome::Info { reason: "?".into() },
                names if asked.starts_with("names") => {
                    Outcome::Ok { value: Reply::Names(names.split_whitespace().map(str::to_owned).collect()) }
                }
                tag => Outcome::Ok { value: Reply::Tag(tag.parse().ok()) },
            };
            lines.push(
                serde_json::json!({"event": "call", "process": at, "at_ns": at, "call": call}).to_string(),
            );
            lines.push(
                serde_json::json!({"event": "return", "process": at, "at_ns": at + 1, "outcome": outcome})
                    .to_string(),
            );
        }
        check(&lines.join("\n")).unwrap()
    }

    #[test]
    fn correct_histories_are_accepted() {
        for script in [
            "put a 1 -> ok, copy a b -> ok, remove a -> ok, read a -> no, read b -> 1, names x -> b",
            "put a 1 -> ?, read a -> 1, read a -> no, put c 3 -> ok, names x -> a c",
            "put a 1 -> ok, remove a -> ?, read a -> 1, read a -> no, remove a -> no, names x -> c",
            "put a 1 -> ok, copy a b -> ?, read b -> no, read b -> 1, names x -> a b",
            "put a 1 -> ok, remove a -> ok, read a -> no, undelete a -> ok, read a -> 1, names x -> a",
            "put a 1 -> ok, remove a -> ok, wait, undelete a -> no, read a -> no, names x -> b",
            "put a 1 -> ok, remove a -> ok, undelete a -> ?, read a -> 1, names x -> a",
            "put a 1 -> ok, remove a -> ?, undelete a -> no, undelete a -> ok, names x -> a",
            "put a 1 -> ok, undelete a -> no, read a -> 1, names x -> a",
            "put a 1 -> ok, remove a -> ok, clock, wait, undelete a -> ok, read a -> 1, names x -> a",
            "put a 1 -> ok, remove a -> ok, clock, undelete a -> no, undelete a -> ok, names x -> a",
        ] {
            let verdict = judge(script);
            assert!(verdict.is_good(), "{script} {verdict:?}");
        }
    }

    #[test]
    fn a_history_without_created_files_is_inconclusive() {
        for script in ["names x -> ", "put a 1 -> ?, read a -> no, names x -> "] {
            let verdict = judge(script);
            assert_eq!((verdict.validity, verdict.findings.len()), (Validity::Unknown, 0), "{verdict:?}");
        }
    }

    #[test]
    fn calls_that_are_never_answered_are_inconclusive() {
        let often = |what: &str| vec![what; ASKED_ENOUGH].join(", ");
        for (asked, answered) in [
            ("put a 1 -> ok, remove a -> ok, undelete a -> ?", "undelete a -> ok"),
            ("put a 1 -> ok, copy a b -> ?", "copy a b -> ok"),
        ] {
            let judge = |script: String| judge(&format!("{script}, put x 1 -> ok, names x -> x a b"));
            let never = judge(often(asked));
            assert_eq!((never.findings.len(), never.doubts.len()), (0, 1), "{never:?}");
            let once = judge(format!("put a 1 -> ok, remove a -> ok, {answered}, {}", often(asked)));
            assert!(!once.doubts.iter().any(|doubt| doubt.starts_with("no ")), "{once:?}");
        }
    }

    #[test]
    fn a_missing_final_listing_is_inconclusive() {
        let verdict = judge("put a 1 -> ok, names x -> ?");
        assert_eq!((verdict.validity, verdict.findings.len()), (Validity::Unknown, 0), "{verdict:?}");
    }

    #[test]
    fn each_kind_of_violation_is_found() {
        for (kind, script) in [
            ("lost", "put a 1 -> ok, read a -> no"),
            ("lost", "put a 1 -> ok, copy a b -> ok, remove a -> ok, read b -> no"),
            ("lost", "put a 1 -> ok, copy a b -> no"),
            ("lost", "put a 1 -> ok, remove a -> no"),
            ("wrong", "put a 1 -> ok, read a -> 2"),
            ("wrong", "put a 1 -> ok, read a -> x"),
            ("lost", "put a 1 -> ok, names x -> b"),
            ("undead", "put a 1 -> ok, remove a -> ok, names x -> a"),
            ("undead", "put a 1 -> ok, remove a -> ok, read a -> 1"),
            ("lost", "put a 1 -> ok, remove a -> ok, undelete a -> no"),
            ("lost", "put a 1 -> ok, remove a -> ok, undelete a -> ok, read a -> no"),
            ("lost", "put a 1 -> ok, remove a -> ok, undelete a -> ok, names x -> b"),
            ("wrong", "put a 1 -> ok, remove a -> ok, undelete a -> ok, read a -> 2"),
            ("late", "put a 1 -> ok, remove a -> ok, wait, undelete a -> ok"),
            ("undead", "put a 1 -> ok, remove a -> ok, wait, undelete a -> no, undelete a -> ok"),
            ("late", "put a 1 -> ok, remove a -> ok, wait, undelete a -> ok, clock"),
            ("wrong", "put a 1 -> ok, clock, remove a -> ok, undelete a -> ok, read a -> 2"),
            ("undead", "put a 1 -> ok, undelete a -> ok"),
            ("undead", "undelete a -> ok"),
            ("refused", "put a 1 -> no, names x -> b"),
            ("refused", "put a 1 -> ok, remove a -> ok, wait, undelete a -> taken, names x -> b"),
            ("lost", "put a 1 -> ok, names x -> no"),
        ] {
            let verdict = judge(script);
            assert!(
                verdict.findings.first().is_some_and(|violation| violation.starts_with(kind)),
                "{script} {verdict:?}"
            );
        }
    }
}
