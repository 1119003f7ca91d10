//! Judges namespace histories a second time by search (`linearizability`). The search trusts no log index, so it also
//! detects replies with a wrong log index. It tries all possibilities of unknown outcomes.
//!
//! Each tree below the root is judged separately, because operations in one tree don't affect another tree.
//! Clients move on to new trees, so that each tree has few enough operations for the search.

use std::collections::BTreeMap;

use super::linearizability::{Item, Judgement, Limits, Model, Response, Step, search};
use super::namespace::Op;
use super::namespace_model::{Call, Reply, Tree};
use crate::history::outcome::Outcome;
use crate::history::verdict::Verdict;

/// Maximum number of operations in a searched tree, and of operations with an unknown outcome among them.
/// Larger searches rarely finish.
const OPERATIONS_MAX: usize = 4000;
const UNKNOWN_MAX: usize = 12;
/// Limits for the search of one tree.
const LIMITS: Limits = Limits { steps: 300_000, remembered: 200_000 };
/// Maximum number of steps for all trees together.
const STEPS_MAX: u64 = 2_000_000;
/// At least one in two of the trees that the search tried must be judged, and at least one in four of all
/// trees, including those that were too large to try. Otherwise the result is doubtful. Most runs judge every
/// tree.
const TRIED_JUDGED_ONE_IN: usize = 2;
const JUDGED_ONE_IN: usize = 4;
/// Maximum number of operations named in a violation.
const NAMED: usize = 6;

/// The namespace as a model for the search.
struct Namespace;

impl Model for Namespace {
    type State = Tree;
    /// Includes the outcome, because the search checks whether the reason of a refusal is true.
    type Call = Op;
    type Reply = Reply;

    fn step(tree: &Tree, Op { call, outcome, .. }: &Op, response: Response<'_, Reply>) -> Step<Tree> {
        let reply = match response {
            Response::Refusal if tree.refuses(call, outcome.refusal()) => return Step::Same,
            Response::Refusal => return Step::Misfit,
            Response::Answer(reply) => Some(reply),
            Response::Unknown => None,
        };
        if !call.changes() && tree.look(call, reply).is_ok_and(|learnt| learnt.is_empty()) {
            return Step::Same;
        }
        let mut next = tree.clone();
        match next.apply(call, reply) {
            Err(_) => Step::Misfit,
            Ok(()) if next == *tree => Step::Same,
            Ok(()) => Step::To(next),
        }
    }
}

/// The top-level names of a call's paths; for the root, the name is empty.
pub(crate) fn tops(call: &Call) -> Vec<&str> {
    let top = |path: &str| path.trim_start_matches('/').split('/').next().map_or(0, str::len);
    let (first, second) = call.paths();
    [Some(first), second]
        .into_iter()
        .flatten()
        .map(|path| path.get(1..=top(path)).unwrap_or_default())
        .collect()
}

/// Results for all trees.
#[derive(Default)]
struct Tally {
    judged: usize,
    gave_up: usize,
    too_large: usize,
    /// Trees that were skipped because the limit `STEPS_MAX` had been reached. Long runs have some.
    left_over: usize,
    illegal: Vec<String>,
}

impl Tally {
    /// Reports a doubt if too few trees were judged.
    fn doubt_if_few(&self, verdict: &mut Verdict) {
        let Self { judged, gave_up, too_large, .. } = *self;
        let tried = judged + gave_up;
        let met = judged + gave_up + too_large;
        if judged * TRIED_JUDGED_ONE_IN < tried || judged * JUDGED_ONE_IN < met {
            verdict.doubt(format!(
                "the search judged too few trees: {judged} judged, {gave_up} given up, {too_large} too large"
            ));
        }
    }
}

/// Judges every tree that is small enough. Resolves the doubts that the replay in `namespace` has left, or
/// reports that no valid order exists.
pub(crate) fn opinion(operations: &[Op], verdict: &mut Verdict) {
    let mut tally = Tally::default();
    let mut steps = 0;
    for (top, tree) in trees(operations) {
        let unknown = tree.iter().filter(|operation| operation.returned_at_ns.is_none()).count();
        if steps > STEPS_MAX {
            tally.left_over += 1;
            continue;
        }
        if tree.len() > OPERATIONS_MAX || unknown > UNKNOWN_MAX {
            tally.too_large += 1;
            continue;
        }
        let (judgement, items) = judge(&tree, LIMITS, &mut steps);
        match judgement {
            Judgement::Linearizable => tally.judged += 1,
            Judgement::GaveUp => tally.gave_up += 1,
            Judgement::Illegal { prefix, blocking } => {
                tally.judged += 1;
                let named: Vec<String> =
                    blocking.iter().take(NAMED).map(|index| describe(items[*index])).collect();
                let placed = prefix.len();
                let all = items.len();
                tally.illegal.push(format!(
                    "not linearizable: in tree {top:?}, {placed} of {all} operations can be ordered; none of these can be next: {}",
                    named.join("; ")
                ));
            }
        }
    }
    tally.doubt_if_few(verdict);
    let Tally { judged, gave_up, too_large, left_over, illegal } = tally;
    verdict.note(format!(
        "search: {judged} trees judged in {steps} steps, {gave_up} given up, {too_large} too large, {left_over} skipped"
    ));
    for (what, trees) in [("trees.judged", judged), ("trees.not-judged", gave_up + too_large + left_over)] {
        if trees > 0 {
            verdict.count(what, trees as u64);
        }
    }
    let agreed = illegal.is_empty();
    illegal.into_iter().for_each(|what| verdict.violation(what));
    let all_searched = operations.iter().all(is_searched);
    if agreed && all_searched && gave_up + too_large + left_over == 0 {
        // The search has explained every answer in every tree, so the doubts of the replay are resolved.
        verdict.resolve_doubts("the search found a valid order");
    }
}

fn describe(operation: &Op) -> String {
    let outcome = match &operation.outcome {
        Outcome::Ok { value } => format!("{value:?}"),
        Outcome::Fail { reason, .. } | Outcome::Info { reason } => reason.clone(),
    };
    format!("{:?} called at {} -> {outcome}", operation.call, operation.called_at_ns)
}

/// Searches for a valid order of the operations on one tree. Also returns these operations: the result refers
/// to them by index.
fn judge<'a>(tree: &[&'a Op], limits: Limits, steps: &mut u64) -> (Judgement, Vec<&'a Op>) {
    let response = |operation: &'a Op| match &operation.outcome {
        Outcome::Ok { value } => Response::Answer(value),
        Outcome::Fail { .. } => Response::Refusal,
        Outcome::Info { .. } => Response::Unknown,
    };
    // A lookup of unknown outcome proves nothing.
    let searched: Vec<&Op> = tree
        .iter()
        .copied()
        .filter(|operation| operation.call.changes() || operation.returned_at_ns.is_some())
        .collect();
    let items: Vec<Item<'_, Namespace>> = searched
        .iter()
        .copied()
        .map(|operation| Item {
            call: operation,
            response: response(operation),
            called: operation.called_at_ns,
            returned: operation.returned_at_ns,
        })
        .collect();
    (search(&items, limits, steps), searched)
}

/// Groups operations by tree. Trees count as one if something was moved between them. Leaves out operations
/// on the root and lookups that allow old answers: only the replay in `namespace` judges them.
fn trees(operations: &[Op]) -> BTreeMap<&str, Vec<&Op>> {
    let plain =
        || operations.iter().filter(|op| is_searched(op)).map(|operation| (operation, tops(&operation.call)));
    // Union-find: each name points to a representative.
    let mut stands: BTreeMap<&str, &str> = BTreeMap::new();
    for (_, tops) in plain() {
        let roots: Vec<&str> = tops.iter().map(|top| root(&stands, top)).collect();
        let Some(first) = roots.first().copied() else { continue };
        stands.entry(first).or_insert(first);
        for other in roots {
            stands.insert(other, first);
        }
    }
    let mut trees: BTreeMap<&str, Vec<&Op>> = BTreeMap::new();
    for (operation, tops) in plain() {
        if let Some(top) = tops.first() {
            trees.entry(root(&stands, top)).or_default().push(operation);
        }
    }
    trees
}

fn is_searched(operation: &Op) -> bool {
    operation.call.stale().is_none() && !tops(&operation.call).contains(&"")
}

fn root<'a>(stands: &BTreeMap<&'a str, &'a str>, top: &'a str) -> &'a str {
    let mut here = top;
    while let Some(next) = stands.get(here).filter(|next| **next != here) {
        here = next;
    }
    here
}

#[cfg(test)]
mod tests;
