//! Compares the two namespace checkers, the search and the replay, on histories of a simulated cluster. Some
//! histories are changed at random.

use std::collections::BTreeSet;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::check::namespace::replay_all;
use crate::check::namespace_model::Entry;
use crate::history::verdict::Validity;

/// A correct cluster and its clients.
struct Simulated {
    dice: StdRng,
    tree: Tree,
    now: u64,
    rev: u64,
    next_id: u64,
    operations: Vec<Op>,
    /// Deleted files as clients know them: id and path.
    deleted: Vec<(u64, String)>,
    /// Ids that were returned to a client.
    returned_ids: BTreeSet<u64>,
}

impl Simulated {
    fn path(&mut self) -> String {
        let depth = self.dice.random_range(0..=1);
        let name = |dice: &mut StdRng| *["a", "b", "c"].choose(dice).unwrap();
        let mut path = String::from("/t");
        for _ in 0..=depth {
            path = format!("{path}/{}", name(&mut self.dice));
        }
        path
    }

    fn draw(&mut self) -> Call {
        let path = self.path();
        let other = self.path();
        // Clients can only undelete ids that they know.
        let known: Vec<_> = self.deleted.iter().filter(|(id, _)| self.returned_ids.contains(id)).collect();
        if let Some((id, source)) = known.choose(&mut self.dice).filter(|_| self.dice.random_range(0..6) == 0)
        {
            let target = if self.dice.random() { source.clone() } else { path };
            return Call::Undelete { id: *id, source: source.clone(), target, expires: false };
        }
        match self.dice.random_range(0..10) {
            0..2 => Call::Mkdir { path },
            2..4 => Call::Create { path },
            4 => Call::Delete { path, recursive: self.dice.random() },
            5 => Call::Rename { source: path, target: other, replace: self.dice.random() },
            6..9 => Call::Stat { path, stale: None },
            _ => Call::List { path: "/t".into(), stale: None },
        }
    }

    /// Executes an operation on the simulated cluster.
    fn decide(&mut self, call: &Call) -> Outcome<Reply> {
        let mut entries = Vec::new();
        let directory = matches!(call, Call::Mkdir { .. });
        if directory || matches!(call, Call::Create { .. }) {
            self.next_id += 1;
            entries.push(Entry { name: "x".into(), id: self.next_id, directory });
        }
        if let Call::Undelete { id, .. } = call {
            let kinds = [false, true].map(|directory| Entry { name: "x".into(), id: *id, directory });
            let fits = |entry: &Entry| {
                let reply = Reply { rev: 0, entries: vec![entry.clone()] };
                self.tree.clone().apply(call, Some(&reply)).is_ok()
            };
            entries.extend(kinds.into_iter().find(fits));
        }
        let buried = if let Call::Delete { path, .. } = call {
            self.tree.answer(&Call::Stat { path: path.clone(), stale: None })
        } else {
            None
        };
        if self.tree.apply(call, Some(&Reply { rev: 0, entries: entries.clone() })).is_err() && call.changes()
        {
            return Outcome::refused("no".into());
        }
        if !call.changes() {
            match self.tree.answer(call) {
                Some(found) => entries = found,
                None => return Outcome::refused("no".into()),
            }
        }
        if let (Some(buried), Call::Delete { path, .. }) = (buried, call) {
            self.deleted.push((buried[0].id, path.clone()));
        }
        self.rev += u64::from(call.changes());
        Outcome::Ok { value: Reply { rev: self.rev, entries } }
    }

    /// Runs `count` operations of concurrent clients, some with unknown outcome.
    fn run(seed: u64, clients: usize, count: usize, unknown_percent: u32) -> Vec<Op> {
        let dice = StdRng::seed_from_u64(seed);
        let tree = Tree::default();
        let operations = Vec::new();
        let deleted = Vec::new();
        let mut us = Self {
            dice,
            tree,
            now: 0,
            rev: 0,
            next_id: 0,
            operations,
            deleted,
            returned_ids: BTreeSet::new(),
        };
        let root = Call::Mkdir { path: "/t".into() };
        let outcome = us.decide(&root);
        us.operations.push(Op { process: 0, call: root, called_at_ns: 1, returned_at_ns: Some(2), outcome });
        us.now = 3;
        // The open operation of each client, and whether it was executed.
        let mut open: Vec<Option<(usize, bool)>> = vec![None; clients];
        // Operations of unknown outcome, which take effect later or never.
        let mut late: Vec<Call> = Vec::new();
        while us.operations.len() < count || open.iter().any(Option::is_some) {
            us.now += 1;
            let client = us.dice.random_range(0..clients);
            match open[client] {
                None if us.operations.len() < count => {
                    let call = us.draw();
                    let outcome = Outcome::Info { reason: "?".into() };
                    open[client] = Some((us.operations.len(), false));
                    us.operations.push(Op {
                        process: 0,
                        call,
                        called_at_ns: us.now,
                        returned_at_ns: None,
                        outcome,
                    });
                }
                None => {}
                Some((index, false)) => {
                    let call = us.operations[index].call.clone();
                    if call.changes() && us.dice.random_range(0..100) < unknown_percent {
                        late.push(call);
                        open[client] = None;
                        continue;
                    }
                    let outcome = us.decide(&call);
                    if let Outcome::Ok { value } = &outcome {
                        us.returned_ids.extend(value.entries.iter().map(|entry| entry.id));
                    }
                    us.operations[index].outcome = outcome;
                    open[client] = Some((index, true));
                }
                Some((index, true)) => {
                    us.operations[index].returned_at_ns = Some(us.now);
                    open[client] = None;
                }
            }
            if us.dice.random_range(0..20) == 0
                && let Some(call) = late.pop()
                && us.dice.random()
            {
                drop(us.decide(&call));
            }
        }
        us.operations
    }
}

/// Changes the answer to one operation, but not its log index.
fn mutate(operations: &mut [Op], dice: &mut StdRng) {
    for _ in 0..1000 {
        let index = dice.random_range(0..operations.len());
        let operation = &mut operations[index];
        let rev = index as u64;
        match &mut operation.outcome {
            Outcome::Ok { value } if !value.entries.is_empty() => {
                let which = dice.random_range(0..value.entries.len());
                // Changes an id in the answer, or drops an entry.
                if dice.random() {
                    value.entries[which].id += 1000 + rev
                } else {
                    value.entries.remove(which);
                }
                // A lookup that returns no entry proves nothing, so go on and change another answer.
                if value.entries.is_empty() && !matches!(operation.call, Call::List { .. }) {
                    continue;
                }
                return;
            }
            Outcome::Ok { .. } => {
                operation.outcome = Outcome::refused("no".into());
                return;
            }
            Outcome::Fail { .. } | Outcome::Info { .. } => {}
        }
    }
}

fn replayed(operations: &[Op]) -> Validity {
    let mut verdict = Verdict::new();
    replay_all(operations, &mut verdict);
    verdict.validity
}

fn searched(operations: &[Op]) -> Judgement {
    let all: Vec<&Op> = operations.iter().collect();
    judge(&all, LIMITS, &mut 0).0
}

#[test]
fn namespace_checkers_accept_correct_clusters() {
    for seed in 0..60 {
        for (clients, unknown_percent) in [(1, 0), (4, 0), (8, 0), (4, 1)] {
            let operations = Simulated::run(seed, clients, 150, unknown_percent);
            let search = searched(&operations);
            let replay = replayed(&operations);
            assert_eq!(search, Judgement::Linearizable, "seed {seed}, {clients} clients");
            // If outcomes are unknown, the replay may be undecided.
            let fine = replay == Validity::Good || (unknown_percent > 0 && replay == Validity::Unknown);
            assert!(fine, "seed {seed}, {clients} clients: {replay:?}");
        }
    }
}

#[test]
fn namespace_checkers_agree_on_changed_histories() {
    let mut illegal = 0;
    let mut all = 0;
    for seed in 0..150 {
        for clients in [1, 4] {
            let mut operations = Simulated::run(seed, clients, 100, 0);
            mutate(&mut operations, &mut StdRng::seed_from_u64(seed));
            let search = searched(&operations);
            let replay = replayed(&operations);
            let bad = matches!(search, Judgement::Illegal { .. });
            // The order by log index is one of the orders that the search tries. So the replay must reject
            // every history that the search rejects.
            assert!(!bad || replay == Validity::Bad, "seed {seed}: {search:?}, {replay:?}");
            // With one client there is only one order.
            assert!(clients > 1 || bad == (replay == Validity::Bad), "seed {seed}: {search:?}, {replay:?}");
            (illegal, all) = (illegal + usize::from(bad), all + 1);
        }
    }
    assert!(illegal * 10 > all * 8, "only {illegal} of {all} changes were noticed");
}

#[test]
fn judging_too_few_trees_is_inconclusive() {
    let is_good = |judged, gave_up, too_large| {
        let mut verdict = Verdict::new();
        // A long run normally skips some trees.
        Tally { judged, gave_up, too_large, left_over: 100, illegal: Vec::new() }.doubt_if_few(&mut verdict);
        verdict.is_good()
    };
    for (judged, gave_up, too_large) in [(0, 0, 0), (1, 0, 0), (1, 1, 0), (1, 0, 3), (5, 5, 10)] {
        assert!(is_good(judged, gave_up, too_large), "{judged}, {gave_up}, {too_large}");
    }
    for (judged, gave_up, too_large) in [(0, 1, 0), (0, 0, 1), (1, 2, 0), (1, 0, 4), (1, 49, 0)] {
        assert!(!is_good(judged, gave_up, too_large), "{judged}, {gave_up}, {too_large}");
    }
}

#[test]
fn trees_with_moves_between_them_are_judged_together() {
    let rename = |source: &str, target: &str| Op {
        process: 0,
        call: Call::Rename { source: source.into(), target: target.into(), replace: false },
        called_at_ns: 1,
        returned_at_ns: Some(2),
        outcome: Outcome::refused("no".into()),
    };
    let operations =
        [rename("/a/x", "/a/y"), rename("/b/x", "/c/x"), rename("/d/x", "/d"), rename("/c/y", "/e/y")];
    let trees = trees(&operations);
    let sizes: Vec<usize> = trees.values().map(Vec::len).collect();
    assert_eq!(sizes, [1, 2, 1]);
}

#[test]
fn search_resolves_doubts_of_the_replay() {
    // Two operations of unknown outcome can explain `/t/c/z`. The replay applies the wrong one, because no
    // client knows the ids in the copy `/t/c`.
    let op = |called, returned: Option<u64>, call, outcome| Op {
        process: 0,
        call,
        called_at_ns: called,
        returned_at_ns: returned,
        outcome,
    };
    let info = || Outcome::Info { reason: "?".into() };
    let mkdir = |path: &str| Call::Mkdir { path: path.into() };
    let entry = |name: &str, id| Entry { name: name.into(), id, directory: true };
    let ok = |rev, entries| Outcome::Ok { value: Reply { rev, entries } };
    let rename = Call::Rename { source: "/t/c/x".into(), target: "/t/c/z".into(), replace: false };
    let copy = Call::Snapshot { source: "/t/s".into(), target: "/t/c".into() };
    let operations = [
        op(1, Some(2), mkdir("/t"), ok(1, vec![entry("t", 1)])),
        op(3, Some(4), mkdir("/t/s"), ok(2, vec![entry("s", 2)])),
        op(5, Some(6), mkdir("/t/s/x"), ok(3, vec![entry("x", 3)])),
        op(7, Some(8), copy, ok(4, vec![entry("c", 4)])),
        op(9, None, mkdir("/t/c/z"), info()),
        op(10, None, rename, info()),
        op(11, Some(12), Call::Stat { path: "/t/c/z".into(), stale: None }, ok(5, vec![entry("", 9)])),
        op(13, Some(14), Call::List { path: "/t/c".into(), stale: None }, ok(5, vec![entry("z", 9)])),
    ];
    let mut verdict = Verdict::new();
    replay_all(&operations, &mut verdict);
    assert_eq!(verdict.validity, Validity::Unknown, "{verdict:?}");
    opinion(&operations, &mut verdict);
    assert_eq!(verdict.validity, Validity::Good, "{verdict:?}");
    // If no possible order explains an answer, both checkers find the contradiction.
    let mut worse = operations.to_vec();
    let still_there = Call::Stat { path: "/t/c/x".into(), stale: None };
    worse.push(op(15, Some(16), still_there, ok(5, vec![entry("", 9)])));
    let mut verdict = Verdict::new();
    replay_all(&worse, &mut verdict);
    opinion(&worse, &mut verdict);
    assert_eq!(verdict.validity, Validity::Bad, "{verdict:?}");
}
