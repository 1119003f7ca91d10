//! Judges small files that clients store, rename, link and remove through the SDK, often with a condition (promises
//! P1, P3). The SDK tells no log index, so a search (`linearizability`) must find an order for the operations of each directory.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use serde::{Deserialize, Serialize};

use super::linearizability::{Item, Judgement, Limits, Model, Response, Step, search};
use super::{History, count, doubt_without, read};
use crate::history::Operation;
use crate::history::outcome::{Outcome, Refusal};
use crate::history::verdict::Verdict;

/// Limits for the search of one directory.
const LIMITS: Limits = Limits { steps: 1_000_000, remembered: 300_000 };
/// Maximum number of steps for all directories together.
const STEPS_MAX: u64 = 20_000_000;
/// Maximum number of operations named in a violation.
const NAMED: usize = 4;
/// Of this many new files, some must have been made in a group.
const NEW_FILES_WITH_GROUP: usize = 500;

/// An operation in one directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Call {
    pub(crate) directory: u64,
    #[serde(flatten)]
    pub(crate) action: Action,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Action {
    /// Store a whole file. `tag` is unique.
    Write {
        name: String,
        tag: u64,
        length: u64,
        crc: u32,
        old: Expected,
    },
    Rename {
        source: String,
        target: String,
        moved: Expected,
        old: Expected,
    },
    /// Make a hard link.
    Link {
        source: String,
        target: String,
    },
    Remove {
        name: String,
        old: Expected,
    },
    Look {
        name: String,
    },
    Read {
        name: String,
    },
    List {},
}

/// What a call demands of the file with a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Expected {
    Anything,
    /// The name is free.
    Nothing,
    Id(u64),
    Version {
        id: u64,
        change: u64,
    },
}

/// The files in an answer: none for a removal, all for a list, and else the one of the call.
pub(crate) type Reply = Vec<Seen>;

/// A file as an answer describes it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Seen {
    pub(crate) name: String,
    pub(crate) id: u64,
    pub(crate) change: u64,
    pub(crate) links: u32,
    pub(crate) length: Option<u64>,
    /// Checksum of the content, if it was read.
    pub(crate) crc: Option<u32>,
}

type Op = Operation<Call, Reply>;

/// A file in the model. Each of its names has a copy of this.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct File {
    tag: u64,
    length: u64,
    crc: u32,
    /// `None` until an answer tells it.
    id: Option<u64>,
    /// The change counter in the last answer.
    change: u64,
    /// Whether the file has changed since then.
    is_changed: bool,
}

/// The files of a directory by name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Directory(BTreeMap<String, File>);

impl Directory {
    /// Why the file with this name is not as expected.
    fn mismatch(&self, name: &str, expected: Expected) -> Option<Refusal> {
        let is_met = match (expected, self.0.get(name)) {
            (Expected::Anything, _) | (Expected::Nothing, None) => true,
            (Expected::Nothing, Some(_)) => return Some(Refusal::AlreadyExists),
            (Expected::Id(_) | Expected::Version { .. }, None) => return Some(Refusal::NotFound),
            (Expected::Id(id), Some(file)) => file.id == Some(id),
            (Expected::Version { id, change }, Some(file)) => {
                file.id == Some(id) && file.change == change && !file.is_changed
            }
        };
        (!is_met).then_some(Refusal::Changed)
    }

    fn is_same_file(&self, one: &str, other: &str) -> bool {
        self.0.get(one).zip(self.0.get(other)).is_some_and(|(one, other)| one.tag == other.tag)
    }

    /// Every reason to refuse an operation.
    fn objections(&self, action: &Action) -> impl Iterator<Item = Refusal> {
        let missing = |name: &str| (!self.0.contains_key(name)).then_some(Refusal::NotFound);
        let objections = match action {
            Action::Write { name, old, .. } => [self.mismatch(name, *old), None],
            Action::Rename { source, target, moved, old } => {
                // As in rename(2), another name of the same file is not in the way.
                let is_itself = *old == Expected::Nothing && self.is_same_file(source, target);
                let obstacle = self.mismatch(target, *old).filter(|_| !is_itself);
                [missing(source).or(self.mismatch(source, *moved)), obstacle]
            }
            Action::Link { source, target } => [missing(source), self.mismatch(target, Expected::Nothing)],
            Action::Remove { name, old } => [missing(name).or(self.mismatch(name, *old)), None],
            Action::Look { name } | Action::Read { name } => [missing(name), None],
            Action::List {} => [None, None],
        };
        objections.into_iter().flatten()
    }

    fn names_of(&mut self, tag: u64) -> impl Iterator<Item = &mut File> {
        self.0.values_mut().filter(move |file| file.tag == tag)
    }

    /// Gives a name to a file or to none. That changes this file, and the one that loses the name.
    fn assign(&mut self, name: &str, new: Option<File>) {
        let old = self.0.remove(name);
        self.0.extend(new.map(|file| (name.to_owned(), file)));
        for touched in old.into_iter().chain(new) {
            self.names_of(touched.tag).for_each(|file| file.is_changed = true);
        }
    }

    /// Applies an operation that has no objections. Returns the names of the files in its answer.
    fn apply(&mut self, action: &Action) -> Vec<String> {
        let answered = match action {
            &Action::Write { ref name, tag, length, crc, .. } => {
                self.assign(name, Some(File { tag, length, crc, id: None, change: 0, is_changed: true }));
                name
            }
            Action::Rename { source, target, .. } => {
                if !self.is_same_file(source, target) {
                    let moved = self.0.remove(source);
                    self.assign(target, moved);
                }
                target
            }
            Action::Link { source, target } => {
                self.assign(target, self.0.get(source).copied());
                target
            }
            Action::Remove { name, .. } => {
                self.assign(name, None);
                return Vec::new();
            }
            Action::Look { name } | Action::Read { name } => name,
            Action::List {} => return self.0.keys().cloned().collect(),
        };
        vec![answered.clone()]
    }

    /// Whether an answer describes the file with this name. Learns its id and change counter.
    fn accept(&mut self, name: &str, seen: &Seen) -> bool {
        let Some(file) = self.0.get(name).copied() else { return false };
        let fits = seen.name == name
            && seen.links as usize == self.names_of(file.tag).count()
            && seen.length == Some(file.length)
            && seen.crc.is_none_or(|crc| crc == file.crc)
            && file.id.is_none_or(|id| id == seen.id)
            && if file.is_changed { seen.change > file.change } else { seen.change == file.change };
        let learnt = File { id: Some(seen.id), change: seen.change, is_changed: false, ..file };
        self.names_of(file.tag).for_each(|file| *file = learnt);
        fits
    }
}

impl Model for Directory {
    type State = Self;
    /// Includes the outcome, because the reason of a refusal must be true.
    type Call = Op;
    type Reply = Reply;

    fn step(state: &Self, Op { call, outcome, .. }: &Op, response: Response<'_, Reply>) -> Step<Self> {
        let mut objections = state.objections(&call.action);
        if response == Response::Refusal {
            let is_true = objections.any(|objection| Some(objection) == outcome.refusal());
            return if is_true { Step::Same } else { Step::Misfit };
        }
        if objections.next().is_some() {
            return Step::Misfit;
        }
        let mut next = state.clone();
        let names = next.apply(&call.action);
        if let Response::Answer(reply) = response
            && !(names.len() == reply.len()
                && names.iter().zip(reply).all(|(name, seen)| next.accept(name, seen)))
        {
            return Step::Misfit;
        }
        if next == *state { Step::Same } else { Step::To(next) }
    }
}

/// Judges a history of small files.
pub(crate) fn check(text: &str) -> Result<Verdict> {
    let mut verdict = Verdict::new();
    let History { operations, healed_ns } = read::<Call, Reply>(text, &mut verdict)?;
    count(&mut verdict, &operations, healed_ns);
    let writes = operations.iter().filter(|op| matches!(op.call.action, Action::Write { .. }));
    doubt_without(&mut verdict, "file", writes, healed_ns);
    count_grouped(&operations, &mut verdict);
    judge(&operations, &mut verdict);
    Ok(verdict)
}

/// Counts the new files that one command has made together with others: they have the same change counter.
fn count_grouped(operations: &[Op], verdict: &mut Verdict) {
    let mut by_change: BTreeMap<u64, BTreeSet<u64>> = BTreeMap::new();
    for operation in operations {
        if let (Action::Write { old: Expected::Nothing, .. }, Outcome::Ok { value }) =
            (&operation.call.action, &operation.outcome)
        {
            for seen in value {
                by_change.entry(seen.change).or_default().insert(seen.id);
            }
        }
    }
    let grouped: usize = by_change.values().map(BTreeSet::len).filter(|files| *files > 1).sum();
    verdict.count("files.grouped", grouped as u64);
    verdict.note(format!("{grouped} files were made in groups"));
    if grouped == 0 && by_change.len() >= NEW_FILES_WITH_GROUP {
        verdict.doubt(format!("none of {} new files was made in a group", by_change.len()));
    }
}

/// An operation for the search; `None` if it has changed nothing and tells nothing.
fn item(operation: &Op) -> Option<Item<'_, Directory>> {
    let is_read = matches!(operation.call.action, Action::Read { .. });
    Item::of(operation).filter(|item| !(is_read && item.response == Response::Unknown))
}

fn judge(operations: &[Op], verdict: &mut Verdict) {
    let mut directories: BTreeMap<u64, Vec<Item<'_, Directory>>> = BTreeMap::new();
    for item in operations.iter().filter_map(item) {
        directories.entry(item.call.call.directory).or_default().push(item);
    }
    let (mut steps, mut judged, mut gave_up) = (0, 0_u64, 0_u64);
    for (directory, items) in &directories {
        if steps > STEPS_MAX {
            break;
        }
        match search(items, LIMITS, &mut steps) {
            Judgement::Linearizable => judged += 1,
            Judgement::GaveUp => gave_up += 1,
            Judgement::Illegal { prefix, blocking } => {
                judged += 1;
                let describe = |index: &usize| {
                    let Op { call, called_at_ns, outcome, .. } = items[*index].call;
                    format!("{:?} called at {called_at_ns} -> {outcome:?}", call.action)
                };
                verdict.violation(format!(
                    "not linearizable: in directory {directory}, {} of {} operations can be ordered; none of these can be next: {}",
                    prefix.len(),
                    items.len(),
                    blocking.iter().take(NAMED).map(describe).collect::<Vec<_>>().join("; ")
                ));
            }
        }
    }
    let all = directories.len();
    verdict
        .note(format!("search: {judged} of {all} directories judged in {steps} steps, {gave_up} given up"));
    if gave_up > judged {
        verdict.doubt(format!("the search judged too few directories: {judged} judged, {gave_up} given up"));
    }
}

#[cfg(test)]
mod tests {
    use super::Refusal::{AlreadyExists, Changed, NotFound};
    use super::*;
    use crate::history::verdict::Validity;

    type Line = (Action, Outcome<Reply>);

    const ANY: Expected = Expected::Anything;
    /// The version of the file `a` with which each history begins.
    const FIRST: Expected = Expected::Version { id: 1, change: 10 };

    fn write(name: &str, tag: u64, old: Expected) -> Action {
        Action::Write { name: name.into(), tag, length: 5, crc: 7, old }
    }
    fn rename(source: &str, target: &str, moved: Expected, old: Expected) -> Action {
        Action::Rename { source: source.into(), target: target.into(), moved, old }
    }
    fn remove(name: &str, old: Expected) -> Action {
        Action::Remove { name: name.into(), old }
    }
    fn look(name: &str) -> Action {
        Action::Look { name: name.into() }
    }
    fn seen(name: &str, id: u64, change: u64, links: u32) -> Seen {
        Seen { name: name.into(), id, change, links, length: Some(5), crc: None }
    }
    fn ok(name: &str, id: u64, change: u64, links: u32) -> Outcome<Reply> {
        Outcome::Ok { value: vec![seen(name, id, change, links)] }
    }
    fn done() -> Outcome<Reply> {
        Outcome::Ok { value: Vec::new() }
    }
    fn no(refusal: Refusal) -> Outcome<Reply> {
        Outcome::Fail { reason: String::new(), refusal: Some(refusal) }
    }
    fn linked() -> Line {
        (Action::Link { source: "a".into(), target: "b".into() }, ok("b", 1, 11, 2))
    }

    /// Judges operations that run one after the other.
    fn validity(lines: &[Line]) -> Validity {
        let first = [(write("a", 1, Expected::Nothing), ok("a", 1, 10, 1))];
        let operation = |(at, (action, outcome)): (u64, &Line)| Op {
            process: at,
            call: Call { directory: 0, action: action.clone() },
            called_at_ns: 2 * at,
            returned_at_ns: (!matches!(outcome, Outcome::Info { .. })).then_some(2 * at + 1),
            outcome: outcome.clone(),
        };
        let mut verdict = Verdict::new();
        judge(&(0..).zip(first.iter().chain(lines)).map(operation).collect::<Vec<_>>(), &mut verdict);
        verdict.validity
    }

    #[test]
    fn correct_histories_of_files_are_accepted() {
        let unknown = || Outcome::Info { reason: String::new() };
        for lines in [
            vec![(write("a", 2, FIRST), ok("a", 2, 11, 1)), (remove("a", FIRST), no(Changed))],
            vec![(rename("a", "b", FIRST, ANY), ok("b", 1, 11, 1)), (remove("b", FIRST), no(Changed))],
            vec![(write("a", 2, Expected::Nothing), no(AlreadyExists)), (write("b", 3, FIRST), no(NotFound))],
            vec![linked(), (remove("a", Expected::Id(1)), done()), (look("b"), ok("b", 1, 12, 1))],
            vec![linked(), (rename("a", "b", ANY, Expected::Nothing), ok("b", 1, 11, 2))],
            vec![
                (write("a", 2, ANY), unknown()),
                (look("a"), ok("a", 1, 10, 1)),
                (look("a"), ok("a", 9, 20, 1)),
            ],
        ] {
            assert_eq!(validity(&lines), Validity::Good, "{lines:?}");
        }
    }

    #[test]
    fn ignored_conditions_and_wrong_answers_are_found() {
        let other_content = Outcome::Ok { value: vec![Seen { crc: Some(8), ..seen("a", 1, 10, 1) }] };
        for lines in [
            vec![linked(), (remove("a", FIRST), done())],
            vec![linked(), (rename("a", "c", FIRST, ANY), ok("c", 1, 12, 2))],
            vec![(write("b", 2, ANY), ok("b", 2, 11, 1)), (rename("a", "b", ANY, FIRST), ok("b", 1, 12, 1))],
            vec![(write("a", 2, Expected::Nothing), ok("a", 2, 11, 1))],
            vec![(remove("a", FIRST), no(Changed))],
            vec![(remove("a", Expected::Id(2)), no(NotFound))],
            vec![linked(), (look("a"), ok("a", 1, 11, 1))],
            vec![(rename("a", "b", ANY, ANY), ok("b", 1, 10, 1))],
            vec![(Action::Read { name: "a".into() }, other_content)],
            vec![(Action::List {}, done())],
            // The SDK has said that nothing happened.
            vec![(remove("a", ANY), Outcome::refused("timeout".into())), (look("a"), no(NotFound))],
        ] {
            assert_eq!(validity(&lines), Validity::Bad, "{lines:?}");
        }
    }
}
