//! Judges namespace operations (promises P1, P8): replays them in the order of the log index of each reply.
//! This order must respect real time.
//!
//! - A refusal has no log index. Some state between its call and its return must justify the reason that it
//!   gives. If one refusal returns before another is called, the second can't need an older state than the
//!   first.
//! - A lookup that allows old answers must match the state at its log index. This state can't be older than
//!   the lookup's bound, or than a state that the session has already seen.
//! - A mutation of unknown outcome is applied only if the replay can't continue otherwise. Few mutations are
//!   of this kind, because clients repeat a mutation under its request id until a master answers.
//!
//! The module `namespace_search` decides the cases that stay in doubt.

use std::collections::BTreeMap;

use anyhow::Result;

use super::namespace_model::{Call, Reply, Tree};
use super::{History, count, doubt_without, namespace_search, read};
use crate::history::Operation;
use crate::history::outcome::Outcome;
use crate::history::verdict::Verdict;

/// An operation and its outcome.
pub(crate) type Op = Operation<Call, Reply>;

/// The log index at which the last state ends: no later operation replaces it.
const END: u64 = u64::MAX;

/// An answered operation with its log index.
struct Decided<'a> {
    rev: u64,
    operation: &'a Op,
    reply: &'a Reply,
}

/// A refusal, and the range of log indices whose states may explain it.
struct Refusal<'a> {
    operation: &'a Op,
    returned: u64,
    from: u64,
    to: u64,
}

/// Judges a history of namespace operations.
pub(crate) fn check(text: &str) -> Result<Verdict> {
    let mut verdict = Verdict::new();
    judge_text(text, &mut verdict)?;
    Ok(verdict)
}

/// Judges a history of namespace operations, and returns them.
pub(super) fn judge_text(text: &str, verdict: &mut Verdict) -> Result<Vec<Op>> {
    let mut whole = Verdict::new();
    let History { operations, healed_ns } = read::<Call, Reply>(text, &mut whole)?;
    count(verdict, &operations, healed_ns);
    judge(&operations, verdict);
    // Doubts about the history itself must stay, so they are added last: if `judge` finds a valid order, it
    // drops all earlier doubts.
    whole.doubts.into_iter().for_each(|doubt| verdict.doubt(doubt));
    // A history that only reads proves nothing.
    doubt_without(verdict, "change", operations.iter().filter(|op| op.call.changes()), healed_ns);
    Ok(operations)
}

/// Judges namespace operations.
fn judge(operations: &[Op], verdict: &mut Verdict) {
    replay_all(operations, verdict);
    namespace_search::opinion(operations, verdict);
}

/// The main check: replays all operations by log index.
pub(crate) fn replay_all(operations: &[Op], verdict: &mut Verdict) {
    let mut decided: Vec<Decided<'_>> = operations
        .iter()
        .filter_map(|operation| match &operation.outcome {
            Outcome::Ok { value } => Some(Decided { rev: value.rev, operation, reply: value }),
            Outcome::Fail { .. } | Outcome::Info { .. } => None,
        })
        .collect();
    // At the same log index, the change comes before the lookups.
    decided.sort_by_key(|one| (one.rev, !one.operation.call.changes(), one.operation.called_at_ns));
    check_once(&decided, verdict);
    let indices = SeenIndices::new(&decided);
    check_real_time(&decided, &indices, verdict);
    let refusals = refusals(operations, &decided, &indices);
    let unknown: Vec<&Op> = operations
        .iter()
        .filter(|operation| operation.call.changes() && matches!(operation.outcome, Outcome::Info { .. }))
        .collect();
    let replay = Replay { doubtful: unknown.clone(), tree: Tree::default(), unknown, verdict };
    replay.run(&decided, refusals);
}

/// Reports two changes with the same log index, and ids that were assigned twice.
fn check_once(decided: &[Decided<'_>], verdict: &mut Verdict) {
    let mut ids: BTreeMap<u64, &Call> = BTreeMap::new();
    let mut last: Option<&Decided<'_>> = None;
    for one in decided.iter().filter(|one| one.operation.call.changes()) {
        if let Some(other) = last.filter(|other| other.rev == one.rev) {
            let first = &other.operation.call;
            let second = &one.operation.call;
            verdict.violation(format!("twice: log index {} belongs to {first:?} and to {second:?}", one.rev));
        }
        last = Some(one);
        // An undeleted file keeps its id.
        if matches!(one.operation.call, Call::Undelete { .. }) {
            continue;
        }
        if let Some(made) = one.reply.entries.first()
            && let Some(other) = ids.insert(made.id, &one.operation.call)
        {
            verdict.violation(format!(
                "reused: id {} was given to {other:?} and to {:?}",
                made.id, one.operation.call
            ));
        }
    }
}

/// The log indices that clients had learned at each moment.
struct SeenIndices {
    /// For each time at which an operation returned: the newest index that clients had learned by then.
    newest: Vec<(u64, u64)>,
    /// For each time at which an operation was called: the oldest state that this or a later operation found.
    /// Operations that ended before this time can't have seen a newer state.
    oldest: Vec<(u64, u64)>,
}

impl SeenIndices {
    fn new(decided: &[Decided<'_>]) -> Self {
        let mut newest: Vec<_> =
            decided.iter().filter_map(|one| Some((one.operation.returned_at_ns?, one.rev))).collect();
        newest.sort_unstable();
        let mut highest = 0;
        for (_, rev) in &mut newest {
            highest = highest.max(*rev);
            *rev = highest;
        }
        // Lookups that allow old answers are left out: they may return an older index than operations before
        // them.
        let bounds = decided.iter().filter(|one| one.operation.call.stale().is_none());
        let mut oldest: Vec<_> = bounds
            // A change at index N found the state of index N - 1. Only a wrong history has a change at index
            // 0, which `check_real_time` reports.
            .map(|one| {
                let changes = u64::from(one.operation.call.changes());
                (one.operation.called_at_ns, one.rev.saturating_sub(changes))
            })
            .collect();
        oldest.sort_unstable();
        let mut lowest = u64::MAX;
        for (_, rev) in oldest.iter_mut().rev() {
            lowest = lowest.min(*rev);
            *rev = lowest;
        }
        Self { newest, oldest }
    }

    /// The newest index that was returned before `moment`.
    fn before(&self, moment: u64) -> u64 {
        let count = self.newest.partition_point(|(at, _)| *at < moment);
        count.checked_sub(1).and_then(|index| self.newest.get(index)).map_or(0, |(_, rev)| *rev)
    }

    /// The newest state that an operation can have seen if it returned at `moment`.
    fn after(&self, moment: u64) -> u64 {
        let index = self.oldest.partition_point(|(at, _)| *at <= moment);
        self.oldest.get(index).map_or(u64::MAX, |(_, rev)| *rev)
    }

    /// The lowest log index at which an operation may have been decided.
    fn floor(&self, operation: &Op) -> u64 {
        match operation.call.stale() {
            None => self.before(operation.called_at_ns),
            Some(stale) => {
                let bound_ns = stale.bound_ms.saturating_mul(1_000_000);
                stale.floor.max(self.before(operation.called_at_ns.saturating_sub(bound_ns)))
            }
        }
    }
}

/// Checks that the log order respects real time.
fn check_real_time(decided: &[Decided<'_>], indices: &SeenIndices, verdict: &mut Verdict) {
    for one in decided {
        let rev = one.rev;
        let call = &one.operation.call;
        let floor = indices.floor(one.operation);
        match call.stale() {
            Some(stale) if rev < stale.floor => {
                verdict.violation(format!(
                    "back: {call:?} was answered at index {rev}, but its session had already seen index {}",
                    stale.floor
                ));
            }
            Some(_) if rev < floor => {
                verdict.violation(format!(
                    "old: {call:?} was answered at index {rev}, but its staleness bound requires index {floor} or later"
                ));
            }
            Some(_) => {}
            None if rev < floor || (call.changes() && rev == floor) => {
                verdict.violation(format!(
                    "past: {call:?} was decided at index {rev}, but an earlier call had already returned index {floor}"
                ));
            }
            None => {}
        }
    }
}

/// Each refusal with the range of states that may explain it, ordered by the time of the call.
fn refusals<'a>(operations: &'a [Op], decided: &[Decided<'_>], indices: &SeenIndices) -> Vec<Refusal<'a>> {
    let last = decided.last().map_or(0, |one| one.rev);
    let mut refusals: Vec<_> = operations
        .iter()
        .filter_map(|operation| match (&operation.outcome, operation.returned_at_ns) {
            (Outcome::Fail { .. }, Some(returned)) => {
                let from = indices.floor(operation);
                let to = indices.after(returned);
                // Nothing changes after the last index, so all later states are equal.
                Some(Refusal { operation, returned, from: from.min(last), to })
            }
            _ => None,
        })
        .collect();
    refusals.sort_by_key(|refusal| (refusal.operation.called_at_ns, refusal.returned));
    refusals
}

/// The state of a replay.
struct Replay<'a, 'v> {
    tree: Tree,
    /// Changes of unknown outcome that are not applied yet.
    unknown: Vec<&'a Op>,
    /// All changes of unknown outcome.
    doubtful: Vec<&'a Op>,
    verdict: &'v mut Verdict,
}

impl<'a> Replay<'a, '_> {
    fn run(mut self, decided: &[Decided<'a>], refusals: Vec<Refusal<'a>>) {
        let (mut old, new): (Vec<_>, Vec<_>) =
            refusals.into_iter().partition(|refusal| refusal.operation.call.stale().is_some());
        let mut waiting = new.into_iter().peekable();
        // Lookups that allow old answers may be refused in any order. Each refusal is judged once the replay
        // reaches the first state that may explain it.
        let first_word = |refusal: &Refusal<'_>| refusal.from.min(refusal.to);
        old.sort_by_key(first_word);
        let mut waiting_old = old.into_iter().peekable();
        let mut open = Vec::new();
        let mut open_old = Vec::new();
        for next in 0..=decided.len() {
            // The current state lasts until the next answered operation.
            let following = decided.get(next);
            let until = following.map_or(END, |one| one.rev);
            open.extend(std::iter::from_fn(|| waiting.next_if(|refusal| refusal.from < until)));
            open_old.extend(std::iter::from_fn(|| {
                waiting_old.next_if(|refusal| first_word(refusal) < until || until == END)
            }));
            self.explain(&mut open, until);
            self.explain_old(&mut open_old, until);
            let Some(one) = following else { break };
            self.step(one);
        }
    }

    /// Removes the refusals that the current state explains. This state lasts until the index `until`.
    fn explain(&mut self, open: &mut Vec<Refusal<'a>>, until: u64) {
        // Earliest return among refusals that wait for a later state. Refused operations that were called
        // after this time must wait too.
        let mut bar = u64::MAX;
        open.retain(|refusal| {
            if refusal.operation.called_at_ns <= bar
                && self.tree.refuses(&refusal.operation.call, refusal.operation.outcome.refusal())
            {
                return false;
            }
            let overdue = refusal.to < until || until == END;
            if overdue {
                self.complain_refused(refusal);
            } else {
                bar = bar.min(refusal.returned);
            }
            !overdue
        });
    }

    fn explain_old(&mut self, open: &mut Vec<Refusal<'a>>, until: u64) {
        open.retain(|refusal| {
            let explained = refusal.from < until
                && self.tree.refuses(&refusal.operation.call, refusal.operation.outcome.refusal());
            let overdue = !explained && (refusal.to < until || until == END);
            if overdue {
                self.complain_refused(refusal);
            }
            !explained && !overdue
        });
    }

    fn complain_refused(&mut self, refusal: &Refusal<'_>) {
        let call = &refusal.operation.call;
        let from = refusal.from;
        let to = refusal.to;
        let Outcome::Fail { reason, .. } = &refusal.operation.outcome else { return };
        self.complain(
            refusal.operation,
            format!("refused: no state between index {from} and {to} explains {call:?} -> {reason:?}"),
        );
    }

    /// Reports a contradiction as a violation, or as a doubt if a change of unknown outcome in the same tree
    /// may explain it.
    fn complain(&mut self, operation: &Op, what: String) {
        let ours = namespace_search::tops(&operation.call);
        let returned = operation.returned_at_ns.unwrap_or(u64::MAX);
        let doubtful = self.doubtful.iter().any(|unknown| {
            unknown.called_at_ns < returned
                && (namespace_search::tops(&unknown.call).iter().any(|top| ours.contains(top))
                    || ours.contains(&""))
        });
        if doubtful { self.verdict.doubt(what) } else { self.verdict.violation(what) }
    }

    fn step(&mut self, one: &Decided<'a>) {
        let call = &one.operation.call;
        let reply = one.reply;
        if self.tree.apply(call, Some(reply)).is_ok() {
            return;
        }
        let helps = |candidate: &&Op| {
            let mut trial = self.tree.clone();
            one.operation.returned_at_ns.is_none_or(|returned| candidate.called_at_ns < returned)
                && trial.apply(&candidate.call, None).is_ok()
                && trial.apply(call, Some(reply)).is_ok()
        };
        let Some(index) = self.unknown.iter().position(helps) else {
            return self.complain(
                one.operation,
                format!("inexplicable: the state at index {} contradicts {call:?} -> {reply:?}", one.rev),
            );
        };
        let chosen = self.unknown.remove(index);
        // This can't fail: both calls have succeeded on a copy of the tree.
        drop(self.tree.apply(&chosen.call, None).and_then(|()| self.tree.apply(call, Some(reply))));
    }
}

#[cfg(test)]
mod tests {
    use gfs_proto::Error;

    use super::*;
    use crate::check::namespace_model::{Entry, Stale};
    use crate::history::verdict::Validity;

    /// Judges lines of `CALLED RETURNED CALL -> ANSWER`. An answer is `REV [ID]`, `?` for an unknown outcome,
    /// `no` for a refusal without a reason, or `absent` or `taken` for a refusal because a name is missing or
    /// taken.
    fn judge(script: &str) -> Verdict {
        let mut events = Vec::new();
        for (process, line) in script.lines().enumerate() {
            let (asked, answer) = line.trim().split_once(" -> ").unwrap();
            let words: Vec<&str> = asked.split_whitespace().collect();
            let (called, returned): (u64, u64) = (words[0].parse().unwrap(), words[1].parse().unwrap());
            let path = words[3].to_owned();
            let call = match words[2] {
                "mkdir" => Call::Mkdir { path },
                "create" => Call::Create { path },
                "delete" => Call::Delete { path, recursive: false },
                "remove" => Call::Delete { path, recursive: true },
                "rename" => Call::Rename { source: path, target: words[4].into(), replace: false },
                "snapshot" => Call::Snapshot { source: path, target: words[4].into() },
                "undelete" | "undelete-in-time" => {
                    let id = words[5].parse().unwrap();
                    let expires = words[2] != "undelete";
                    Call::Undelete { id, source: path, target: words[4].into(), expires }
                }
                "stat" => Call::Stat { path, stale: stale(words.get(4..)) },
                _ => Call::List { path, stale: stale(words.get(4..)) },
            };
            let outcome: Outcome<Reply> = match answer {
                "no" => Outcome::refused("no".into()),
                "absent" => Outcome::of_mutation(Err(Error::NotFound { what: "/x".into() })),
                "taken" => Outcome::of_mutation(Err(Error::AlreadyExists { path: "/x".into() })),
                "?" => Outcome::Info { reason: "?".into() },
                answer => {
                    let mut words = answer.split_whitespace();
                    let rev = words.next().unwrap().parse().unwrap();
                    let entry = |word: &str| {
                        // A trailing slash marks a directory.
                        let directory = asked.contains("mkdir") || word.ends_with('/');
                        let word = word.trim_end_matches('/');
                        let (name, id) = word.split_once('=').unwrap_or(("", word));
                        Entry { name: name.into(), id: id.parse().unwrap(), directory }
                    };
                    Outcome::Ok { value: Reply { rev, entries: words.map(entry).collect() } }
                }
            };
            let call =
                serde_json::json!({"event": "call", "process": process, "at_ns": called, "call": call});
            let end = serde_json::json!({"event": "return", "process": process, "at_ns": returned, "outcome": outcome});
            events.extend([(called, call), (returned, end)]);
        }
        events.sort_by_key(|(at, _)| *at);
        let lines: Vec<String> = events.iter().map(|(_, line)| line.to_string()).collect();
        let mut verdict = Verdict::new();
        let History { operations, healed_ns } = read(&lines.join("\n"), &mut verdict).unwrap();
        count(&mut verdict, &operations, healed_ns);
        super::judge(&operations, &mut verdict);
        verdict
    }

    /// Parses the limits of a lookup that allows old answers: the largest age in milliseconds, and the lowest
    /// log index.
    fn stale(words: Option<&[&str]>) -> Option<Stale> {
        let [bound, floor] = words? else { return None };
        Some(Stale { bound_ms: bound.parse().unwrap(), floor: floor.parse().unwrap(), shadow: None })
    }

    #[test]
    fn correct_histories_are_accepted() {
        for script in [
            "1 2 mkdir /a -> 10 1\n3 4 create /a/x -> 11 2\n5 6 rename /a /b -> 12\n7 8 list /b -> 12 x=2\n9 10 stat /a -> no",
            // Both lookups run during the create: one is decided before the create, the other after it.
            "1 9 create /x -> 10 1\n2 8 stat /x -> no\n2 8 stat /x -> 10 1",
            // The outcome of the create is unknown: the file may exist or not.
            "1 2 create /x -> ?\n3 4 stat /x -> 9 7",
            "1 2 create /x -> ?\n3 4 stat /x -> no",
            // The lookup is refused before the create is called, and a later lookup finds the file
            // (simulation, seed 8110).
            "1 2 create /y -> 10 1\n3 4 stat /x -> no\n5 6 create /x -> ?\n7 8 stat /x -> 20 2",
            // A snapshot shows the tree at the time of the snapshot. Lookups reveal the new ids in the copy.
            "1 2 mkdir /a -> 1 1\n3 4 create /a/x -> 2 2\n5 6 mkdir /s -> 3 3\n7 8 snapshot /a /s/a -> 4 4\n9 10 delete /a/x -> 5\n11 12 list /s/a -> 5 x=9\n13 14 stat /s/a/x -> 5 9",
            // A deleted file can be restored once, unchanged. Its new path may differ from its old one.
            "1 2 mkdir /a -> 1 1\n3 4 create /a/x -> 2 2\n5 6 remove /a -> 3\n7 8 stat /a -> no\n9 10 undelete /a /b 1 -> 4 1/\n11 12 list /b -> 4 x=2\n13 14 undelete /a /a 1 -> no",
            "1 2 create /x -> 1 1\n3 4 undelete /x /y 1 -> no\n5 6 delete /x -> 2\n7 8 create /x -> 3 2\n9 10 undelete /x /x 1 -> no\n11 12 undelete /x /y 1 -> 4 1",
            // If the outcome of the delete is unknown, the undelete may succeed or be refused.
            "1 2 create /x -> 1 1\n3 4 delete /x -> ?\n5 6 undelete /x /y 1 -> 4 1\n7 8 stat /x -> no",
            "1 2 create /x -> 1 1\n3 4 delete /x -> 2\n5 6 undelete-in-time /x /y 1 -> no\n7 8 stat /y -> no",
            "1 2 create /x -> 1 1\n3 9 delete /x -> 2\n4 8 undelete /x /x 1 -> no\n10 11 undelete /x /x 1 -> ?\n12 13 stat /x -> 3 1",
            // Lookups may return old answers and refusals within their bound.
            "1 2 create /x -> 10 1\n5 6 stat /x 1 0 -> no\n7 8 stat /x 1 0 -> 10 1",
            "1 2 create /x -> 10 1\n3 4 list / 1 0 -> 9",
            // The reason for a refusal must be true at some time between the call and its return.
            "1 2 create /x -> 10 1\n3 4 create /x -> taken\n5 6 delete /y -> absent",
            "1 2 create /x -> 10 1\n3 9 delete /x -> 11\n4 8 create /x -> taken\n4 8 delete /x -> absent",
        ] {
            let verdict = judge(script);
            assert!(verdict.is_good(), "{script} {verdict:?}");
        }
    }

    #[test]
    fn each_kind_of_violation_is_found() {
        for (word, script) in [
            ("past", "1 2 create /x -> 10 1\n3 4 stat /x -> 9 1"),
            ("past", "1 2 create /x -> 10 1\n3 4 create /y -> 9 2"),
            ("twice", "1 9 create /x -> 10 1\n2 8 create /y -> 10 2"),
            ("inexplicable", "1 2 create /x -> 10 1\n3 4 stat /x -> 10 2"),
            ("inexplicable", "1 2 create /x -> 10 1\n3 4 create /x -> 11 2"),
            ("inexplicable", "1 2 create /x -> 10 1\n3 4 list / -> 10"),
            ("refused", "1 2 create /x -> 10 1\n3 4 stat /x -> no"),
            ("refused", "1 2 create /x -> no"),
            // The refusal gives a wrong reason.
            ("refused", "1 2 create /x -> 10 1\n3 4 create /x -> absent"),
            ("refused", "1 2 create /x -> 10 1\n3 4 rename /y /z -> taken"),
            // The second refusal needs an earlier state than the first.
            ("refused", "1 99 create /x -> 10 1\n2 3 create /x -> no\n4 5 stat /x -> no"),
            // The second create can only be refused if /x exists. But a later call was answered at index 9,
            // before /x existed.
            (
                "refused",
                "1 99 create /x -> 10 1\n2 3 create /x -> no\n4 5 list / -> 9\n6 98 create /y -> 11 2",
            ),
            ("reused", "1 2 create /x -> 10 1\n3 4 create /y -> 11 1"),
            (
                "inexplicable",
                "1 2 mkdir /a -> 1 1\n3 4 create /a/x -> 2 2\n5 6 snapshot /a /s -> 4 4\n9 10 list /s -> 5",
            ),
            (
                "inexplicable",
                "1 2 mkdir /a -> 1 1\n3 4 create /a/x -> 2 2\n5 6 snapshot /a /s -> 4 4\n7 8 stat /s/x -> 4 8\n9 10 stat /s/x -> 4 9",
            ),
            // An entry in a copy must have a new id: not the id of the original, of another file, or of a
            // deleted file.
            (
                "inexplicable",
                "1 2 mkdir /a -> 1 1\n3 4 create /a/x -> 2 2\n5 6 snapshot /a /s -> 4 4\n7 8 stat /s/x -> 4 2",
            ),
            (
                "inexplicable",
                "1 2 mkdir /a -> 1 1\n3 4 create /a/x -> 2 2\n5 6 create /a/y -> 3 3\n7 8 snapshot /a /s -> 5 5\n9 10 list /s -> 5 x=9 y=9",
            ),
            (
                "inexplicable",
                "1 2 mkdir /a -> 1 1\n3 4 create /a/x -> 2 2\n5 6 create /y -> 3 3\n7 8 delete /y -> 4\n9 10 snapshot /a /s -> 5 5\n11 12 stat /s/x -> 5 3",
            ),
            // An undelete can't restore a file that was not deleted or was already restored. It can't change
            // the type of an entry, or lose the content of a directory.
            ("inexplicable", "1 2 create /x -> 1 1\n3 4 undelete /x /y 1 -> 2 1"),
            (
                "inexplicable",
                "1 2 create /x -> 1 1\n3 4 delete /x -> 2\n5 6 undelete /x /x 1 -> 3 1\n7 8 undelete /x /y 1 -> 4 1",
            ),
            (
                "inexplicable",
                "1 2 create /x -> 1 1\n3 4 delete /x -> 2\n5 6 create /x -> 3 2\n7 8 undelete /x /x 1 -> 4 1",
            ),
            ("inexplicable", "1 2 create /x -> 1 1\n3 4 delete /x -> 2\n5 6 undelete /x /y 1 -> 3 2"),
            (
                "inexplicable",
                "1 2 mkdir /a -> 1 1\n3 4 create /a/x -> 2 2\n5 6 remove /a -> 3\n7 8 undelete /a /b 1 -> 4 1/\n9 10 list /b -> 4",
            ),
            ("inexplicable", "1 2 mkdir /a -> 1 1\n3 4 delete /a -> 2\n5 6 undelete /a /b 1 -> 3 1"),
            ("refused", "1 2 create /x -> 1 1\n3 4 delete /x -> 2\n5 6 undelete /x /y 1 -> no"),
            ("inexplicable", "1 2 create /x -> 1 1\n3 4 undelete-in-time /x /y 1 -> 2 1"),
            // A shadow's answer is wrong if it is older than the bound, or older than what the session has
            // seen, or matches no state.
            ("old", "1 2 create /x -> 10 1\n3000000 3000001 list / 1 0 -> 9"),
            ("back", "1 2 create /x -> 10 1\n3 4 list / 1 10 -> 9"),
            ("inexplicable", "1 2 create /x -> 10 1\n3 4 list / 1 0 -> 10"),
            ("refused", "1 2 create /x -> 10 1\n3 4 stat /x 1 10 -> no"),
            ("refused", "1 2 create /x -> 10 1\n3 4 delete /x -> no\n5 6 delete /x -> 11"),
        ] {
            let verdict = judge(script);
            let first = verdict.findings.first().map_or("", |violation| violation.split(':').next().unwrap());
            assert_eq!((first, verdict.validity), (word, Validity::Bad), "{script} {verdict:?}");
        }
    }

    #[test]
    fn an_incomplete_history_is_inconclusive() {
        let lines = [
            r#"{"event":"call","process":1,"at_ns":3,"call":{"mkdir":{"path":"/a"}}}"#,
            r#"{"event":"return","process":1,"at_ns":4,"outcome":{"type":"ok","value":{"rev":1,"entries":[{"name":"a","id":1,"directory":true}]}}}"#,
        ];
        let good = lines.join("\n");
        assert!(check(&good).unwrap().is_good());
        let healed = r#"{"event":"nemesis","at_ns":2,"what":"heal"}"#;
        for doubtful in [format!("{good}\n{}", &lines[0][..20]), format!("{healed}\n{good}")] {
            let verdict = check(&doubtful).unwrap();
            assert_eq!((verdict.validity, verdict.findings.len()), (Validity::Unknown, 0), "{verdict:?}");
        }
    }
}
