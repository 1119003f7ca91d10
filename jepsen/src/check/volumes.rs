//! Judges the workload `volumes` by search: the groups together must behave like one tree. No log index is used, because
//! each group has its own.
//!
//! Creating a volume is like `mkdir -p` of a missing or empty directory, and removing it like `rmdir`. While it exists,
//! nothing crosses its border, the directories down to its top stay, and its new entries get no ids of the root group.

use std::collections::BTreeMap;

use anyhow::Result;
use gfs_proto::volume::Group;
use serde::{Deserialize, Serialize};

use super::linearizability::{Item, Judgement, Limits, Model, Response, Step, search};
use super::namespace_model::{Call as Names, Reply, Tree, is_below};
use super::{History, count, doubt_without, read};
use crate::history::Operation;
use crate::history::outcome::{Outcome, Refusal};
use crate::history::verdict::Verdict;

/// The half of each tree that is in the root group, and the half in a volume.
pub(crate) const NEAR: &str = "/near";
pub(crate) const FAR: &str = "/far";
/// Where a volume comes and goes.
pub(crate) const SPOT: &str = "/near/a/b";

/// Limits for the search of one round.
const LIMITS: Limits = Limits { steps: 1_000_000, remembered: 300_000 };
/// Maximum number of operations named in a violation.
const NAMED: usize = 6;

/// An operation on the tree of one round.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Call {
    pub(crate) round: u64,
    /// 0 for plain paths, 1 through a link within the group, 2 through a link in another group. All mean the same.
    pub(crate) route: u8,
    #[serde(flatten)]
    pub(crate) action: Action,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "action", content = "call", rename_all = "kebab-case")]
pub(crate) enum Action {
    Names(Names),
    /// Its answer is the volume's top directory.
    AddVolume,
    RemoveVolume,
}

type Op = Operation<Call, Reply>;

/// Whether [`SPOT`] is a volume.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Spot {
    #[default]
    Plain,
    Volume,
    /// Clients with an old list may still see a border here.
    Former,
}

#[derive(Clone, Default, PartialEq, Eq, Hash)]
struct State {
    tree: Tree,
    spot: Spot,
}

/// Whether two paths are in different groups. `has_border` says whether [`SPOT`] counts as a volume.
fn crosses(source: &str, target: &str, has_border: bool) -> bool {
    is_below(source, FAR) != is_below(target, FAR)
        || (has_border && is_below(source, SPOT) != is_below(target, SPOT))
}

fn is_at_or_above_spot(path: &str) -> bool {
    path == SPOT || is_below(SPOT, path)
}

impl State {
    /// Whether a volume forbids this call.
    fn forbids(&self, call: &Names) -> bool {
        let has_volume = self.spot == Spot::Volume;
        let (path, target) = call.paths();
        let takes_away = matches!(call, Names::Delete { .. } | Names::Rename { .. });
        (has_volume && takes_away && is_at_or_above_spot(path))
            || target.is_some_and(|target| crosses(path, target, has_volume))
    }

    fn refuses(&self, call: &Names, reason: Refusal) -> bool {
        let (path, target) = call.paths();
        if reason == Refusal::HoldsVolume {
            let takes_away = matches!(call, Names::Delete { .. } | Names::Rename { .. });
            let touches = is_at_or_above_spot(path) || target.is_some_and(is_at_or_above_spot);
            return self.spot == Spot::Volume && takes_away && touches;
        }
        if reason == Refusal::CrossesVolumes {
            let has_border = self.spot != Spot::Plain;
            // The top directory is on both sides: its name is in the root group, and its id in the volume.
            let names_top = |target| has_border && [path, target].contains(&SPOT);
            return target.is_some_and(|target| crosses(path, target, has_border) || names_top(target));
        }
        self.tree.refuses(call, Some(reason))
    }

    /// Whether a new entry has its id from the right side of the borders.
    fn fits_id(&self, call: &Names, reply: Option<&Reply>) -> bool {
        let (Names::Mkdir { path } | Names::Create { path }) = call else { return true };
        let is_in_volume =
            path == FAR || is_below(path, FAR) || (self.spot == Spot::Volume && is_below(path, SPOT));
        let made = reply.and_then(|reply| reply.entries.first());
        made.is_none_or(|made| Group::of_id(made.id).is_root() != is_in_volume)
    }

    /// The state after an operation that took effect; `None` if it can't have.
    fn after(&self, action: &Action, reply: Option<&Reply>) -> Option<Self> {
        let mut next = self.clone();
        let remove_spot = Names::Delete { path: SPOT.into(), recursive: false };
        match action {
            Action::Names(call) if self.forbids(call) || !self.fits_id(call, reply) => return None,
            Action::Names(call) => next.tree.apply(call, reply).ok()?,
            Action::AddVolume if self.spot == Spot::Plain => {
                for (end, _) in SPOT.match_indices('/').skip(1) {
                    // If a file is in the way, the last step fails.
                    next.tree.apply(&Names::Mkdir { path: SPOT[..end].into() }, None).ok();
                }
                if next.tree.look(&Names::List { path: SPOT.into(), stale: None }, None).is_ok() {
                    next.tree.apply(&remove_spot, None).ok()?;
                }
                next.tree.apply(&Names::Mkdir { path: SPOT.into() }, reply).ok()?;
                next.spot = Spot::Volume;
            }
            Action::RemoveVolume if self.spot == Spot::Volume => {
                next.tree.apply(&remove_spot, None).ok()?;
                next.spot = Spot::Former;
            }
            Action::AddVolume | Action::RemoveVolume => return None,
        }
        next.tree.empty_trash();
        Some(next)
    }
}

/// All groups as one tree.
struct OneTree;

impl Model for OneTree {
    type State = State;
    type Call = Op;
    type Reply = Reply;

    fn step(state: &State, Op { call, outcome, .. }: &Op, response: Response<'_, Reply>) -> Step<State> {
        let reply = match response {
            Response::Answer(reply) => Some(reply),
            Response::Unknown => None,
            Response::Refusal => {
                return match (&call.action, outcome.refusal()) {
                    (Action::Names(names), Some(reason)) if state.refuses(names, reason) => Step::Same,
                    _ => Step::Misfit,
                };
            }
        };
        match state.after(&call.action, reply) {
            None => Step::Misfit,
            Some(next) if next == *state => Step::Same,
            Some(next) => Step::To(next),
        }
    }
}

/// Judges a history of the workload `volumes`.
pub(crate) fn check(text: &str) -> Result<Verdict> {
    let mut verdict = Verdict::new();
    let History { operations, healed_ns } = read::<Call, Reply>(text, &mut verdict)?;
    count(&mut verdict, &operations, healed_ns);
    judge(&operations, &mut verdict);
    let with = |action: Action| operations.iter().filter(move |op| op.call.action == action);
    doubt_without(&mut verdict, "creation of a volume", with(Action::AddVolume), healed_ns);
    for (what, action) in [("volumes.added", Action::AddVolume), ("volumes.removed", Action::RemoveVolume)] {
        verdict.count(what, with(action).filter(|op| op.returned_at_ns.is_some()).count() as u64);
    }
    for (what, reason) in
        [("volumes.crossed", Refusal::CrossesVolumes), ("volumes.held", Refusal::HoldsVolume)]
    {
        let refused = operations.iter().filter(|op| op.outcome.refusal() == Some(reason));
        verdict.count(what, refused.count() as u64);
    }
    Ok(verdict)
}

fn judge(operations: &[Op], verdict: &mut Verdict) {
    let mut rounds: BTreeMap<u64, Vec<Item<'_, OneTree>>> = BTreeMap::new();
    for item in operations.iter().filter_map(Item::<OneTree>::of) {
        rounds.entry(item.call.call.round).or_default().push(item);
    }
    let mut steps = 0;
    let mut given_up = 0;
    for (round, items) in &rounds {
        match search(items, LIMITS, &mut steps) {
            Judgement::Linearizable => {}
            Judgement::GaveUp => given_up += 1,
            Judgement::Illegal { prefix, blocking } => {
                let named: Vec<_> = blocking.iter().take(NAMED).map(|at| describe(items[*at].call)).collect();
                verdict.violation(format!(
                    "not linearizable: in round {round}, {} of {} operations can be ordered; none of these can be next: {}",
                    prefix.len(),
                    items.len(),
                    named.join("; ")
                ));
            }
        }
    }
    let judged = rounds.len() - given_up;
    verdict.note(format!("search: {judged} rounds judged in {steps} steps, {given_up} given up"));
    verdict.count("trees.judged", judged as u64);
    if given_up > 0 {
        verdict.count("trees.not-judged", given_up as u64);
    }
    if given_up > judged {
        verdict.doubt(format!("the search judged too few rounds: {judged} judged, {given_up} given up"));
    }
}

fn describe(operation: &Op) -> String {
    let outcome = match &operation.outcome {
        Outcome::Ok { value } => format!("{:?}", value.entries),
        Outcome::Fail { reason, .. } | Outcome::Info { reason } => reason.clone(),
    };
    format!("{:?} called at {} -> {outcome}", operation.call.action, operation.called_at_ns)
}

#[cfg(test)]
mod tests {
    use super::super::namespace_model::Entry;
    use super::*;

    /// Judges lines of `CALLED RETURNED ACTION [PATH [TARGET]] ANSWER`. The answer to a creation is its group.
    fn is_good(lines: &[&str]) -> bool {
        let parse = |(number, line): (u64, &&str)| {
            let words: Vec<&str> = line.split(' ').collect();
            let path = || words[3].to_owned();
            let action = match words[2] {
                "add" => Action::AddVolume,
                "remove" => Action::RemoveVolume,
                "mkdir" => Action::Names(Names::Mkdir { path: path() }),
                "rm" => Action::Names(Names::Delete { path: path(), recursive: true }),
                "mv" => {
                    Action::Names(Names::Rename { source: path(), target: words[4].into(), replace: false })
                }
                _ => Action::Names(Names::Stat { path: path(), stale: None }),
            };
            let ok = |entries| Outcome::Ok { value: Reply { rev: 0, entries } };
            let outcome = match words[words.len() - 1] {
                "ok" => ok(vec![]),
                "?" => Outcome::Info { reason: String::new() },
                group @ ("0" | "1" | "2") => {
                    let id = Group::from_number(group.parse().unwrap()).unwrap().ids().start + number;
                    ok(vec![Entry { name: String::new(), id, directory: true }])
                }
                reason => Outcome::Fail {
                    reason: String::new(),
                    refusal: serde_json::from_value(reason.into()).ok(),
                },
            };
            let call = Call { round: 0, route: 0, action };
            assert_eq!(serde_json::from_str::<Call>(&serde_json::to_string(&call).unwrap()).unwrap(), call);
            let (called_at_ns, returned_at_ns) = (words[0].parse().unwrap(), words[1].parse().ok());
            Op { process: number, call, called_at_ns, returned_at_ns, outcome }
        };
        let start = ["0 0 mkdir /near 0", "0 0 mkdir /far 1", "1 1 mkdir /near/c 0"];
        let operations: Vec<Op> = (1..).zip(start.iter().chain(lines)).map(parse).collect();
        let mut verdict = Verdict::new();
        judge(&operations, &mut verdict);
        verdict.is_good()
    }

    #[test]
    fn volume_comes_and_goes_like_an_empty_directory() {
        let filled = ["2 2 mkdir /near/a 0", "3 3 mkdir /near/a/b 0", "4 4 mkdir /near/a/b/c 0"];
        assert!(is_good(&[filled[0], filled[1], "5 5 add 2"]));
        assert!(!is_good(&[filled[0], filled[1], filled[2], "5 5 add 2"]));
        assert!(is_good(&[
            "2 2 add 2",
            "3 3 remove ok",
            "4 4 stat /near/a/b not-found",
            "5 5 rm /near/a ok"
        ]));
        assert!(!is_good(&["2 2 add 2", "3 3 mkdir /near/a/b/c 2", "4 4 remove ok"]));
        assert!(!is_good(&["2 2 add 2", "3 3 stat /near/a/b not-found"]));
        assert!(is_good(&["2 2 add 2", "3 3 stat /near/a/b silent"]), "no answer is no refusal");
    }

    #[test]
    fn stub_takes_no_names_and_stays() {
        assert!(is_good(&["2 2 add 2", "3 3 mkdir /near/a/b/c 2"]));
        for bad in ["3 3 mkdir /near/a/b/c 0", "3 3 mv /near/c /near/a/b/c ok", "3 3 rm /near/a ok"] {
            assert!(!is_good(&["2 2 add 2", bad]), "{bad}");
        }
        assert!(!is_good(&["2 2 mv /near/c /far/c ok"]));
    }

    #[test]
    fn only_a_possible_volume_explains_its_refusals() {
        let (crossed, held) = ("5 6 mv /near/c /near/a/b/c crosses-volumes", "5 6 rm /near/a holds-volume");
        for refused in [crossed, held] {
            assert!(!is_good(&[refused]) && !is_good(&[refused, "7 8 add 2"]), "{refused}");
            assert!(is_good(&["2 9 add 2", refused]) && is_good(&["2 - add ?", refused]), "{refused}");
        }
        assert!(is_good(&["2 2 add 2", "3 3 remove ok", crossed]));
        assert!(!is_good(&["2 2 add 2", "3 3 remove ok", held]));
        assert!(!is_good(&["2 2 add 2", "3 3 mv /near/c /near/a/c crosses-volumes"]));
        assert!(!is_good(&["2 2 add 2", "3 3 rm /near/c holds-volume"]));
    }
}
