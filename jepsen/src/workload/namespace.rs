//! Namespace operations through any master, in small trees. Clients move on to new trees after a while, so
//! that the history of each tree is small enough for the search.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use anyhow::{Result, bail};
use futures::FutureExt;
use futures::future::BoxFuture;
use gfs_proto::Environment;
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, IteratorRandom};

use super::raw_client::{RawClient, Requests, make_root};
use super::{LAST_TIMEOUT, Minimum, Scene, Workload, demand};
use crate::check::namespace::check;
use crate::check::namespace_model::{Call, Reply};
use crate::history::outcome::Outcome;
use crate::history::recorder::Process;

/// Directories of the two workloads.
const ROOT: &str = "/namespace";
const OLDER_ROOT: &str = "/older-names";
/// Few names, so that clients conflict.
const NAMES: &[&str] = &["a", "b", "c", "d"];
/// Number of trees used at a time, and number of operations until clients move on to new trees.
const TREES: u64 = 2;
const ROUND_OPERATIONS: u64 = 1600;

/// Percentage of operations that undelete a file, and how many deleted files a client remembers.
const UNDELETE_PERCENT: u32 = 8;
const DELETED_MAX: usize = 8;

/// Takes the place of a client's number in the seed for the operations after the faults.
const LAST_CLIENT: u64 = u64::MAX - 1;

pub(super) const WORKLOAD: Workload = Workload {
    name: "namespace",
    minimum: Minimum { all_per_second: 20, quiet_per_second: 50 },
    prepare: |scene| async move { make_root(&scene, ROOT).await }.boxed_local(),
    client: |scene, number| -> BoxFuture<'static, Result<()>> {
        let environment = scene.environment.clone();
        client(scene, number, ROOT, environment, Requests::Current).boxed()
    },
    finish: |scene| finish(scene, ROOT).boxed_local(),
    check,
    writes_chunks: false,
    ..Workload::PLAIN
};

/// The same with the requests that programs of older releases send.
pub(super) const OLDER: Workload = Workload {
    name: "older-names",
    prepare: |scene| async move { make_root(&scene, OLDER_ROOT).await }.boxed_local(),
    client: |scene, number| -> BoxFuture<'static, Result<()>> {
        let environment = scene.environment.clone();
        client(scene, number, OLDER_ROOT, environment, Requests::Older).boxed()
    },
    finish: |scene| finish(scene, OLDER_ROOT).boxed_local(),
    ..WORKLOAD
};

pub(super) async fn client(
    scene: Arc<Scene>,
    number: u64,
    root: &'static str,
    environment: Environment,
    requests: Requests,
) -> Result<()> {
    let mut dice = scene.dice(number);
    let mut raw_client = RawClient::open_with(&environment, &scene, &mut dice, root, requests).await?;
    let mut process = scene.recorder.process();
    let mut entered = None;
    let mut deleted = Deleted::default();
    while scene.goes_on_after(process.performed()) {
        let tree = tree(&scene, number);
        // In each new tree, a client first tries to create the tree. One client succeeds.
        let call = if entered.replace(tree) == Some(tree) {
            let expires = scene.trash_expires;
            deleted.draw(&mut dice, tree, expires).unwrap_or_else(|| draw(&mut dice, tree))
        } else {
            deleted = Deleted::default();
            Call::Mkdir { path: format!("/t{tree}") }
        };
        let request = raw_client.next_request();
        let first = dice.random_range(0..scene.masters.len());
        let outcome = process.perform(call.clone(), raw_client.decide(first, &call, request)).await?;
        if let Outcome::Ok { value } = &outcome {
            deleted.learn(&call, value);
        }
    }
    Ok(())
}

/// What a client must know to undelete entries: the ids that it has seen, by path, and the entries that it
/// has deleted.
#[derive(Default)]
struct Deleted {
    seen: BTreeMap<String, u64>,
    deleted: VecDeque<(u64, String)>,
}

impl Deleted {
    fn learn(&mut self, call: &Call, reply: &Reply) {
        let (path, target) = call.paths();
        match call {
            Call::Mkdir { .. } | Call::Create { .. } | Call::Stat { .. } | Call::Undelete { .. } => {
                let path = target.unwrap_or(path).to_owned();
                self.seen.extend(reply.entries.first().map(|entry| (path, entry.id)));
            }
            Call::Delete { .. } => {
                self.deleted.extend(self.seen.remove(path).map(|id| (id, path.to_owned())));
                if self.deleted.len() > DELETED_MAX {
                    self.deleted.pop_front();
                }
            }
            Call::Rename { .. } | Call::Snapshot { .. } | Call::List { .. } => {}
        }
    }

    /// Sometimes returns an undelete, to the old path or to another one. The masters may refuse it: if
    /// another client had replaced the entry at the path, the delete removed the replacement.
    fn draw(&self, dice: &mut StdRng, tree: u64, expires: bool) -> Option<Call> {
        let wanted = dice.random_range(0..100) < UNDELETE_PERCENT;
        let (id, source) = self.deleted.iter().choose(dice).filter(|_| wanted)?.clone();
        let target = if dice.random() { source.clone() } else { path(dice, tree) };
        Some(Call::Undelete { id, source, target, expires })
    }
}

/// The tree that a client currently uses.
pub(super) fn tree(scene: &Scene, number: u64) -> u64 {
    scene.tick() / ROUND_OPERATIONS * TREES + number % TREES
}

/// A path of one to three names in a tree.
fn path(dice: &mut StdRng, tree: u64) -> String {
    let depth = dice.random_range(1..=3);
    let names = (0..depth).map(|_| format!("/{}", NAMES.choose(dice).copied().unwrap_or("a")));
    format!("/t{tree}{}", names.collect::<String>())
}

pub(super) fn draw(dice: &mut StdRng, tree: u64) -> Call {
    let here = path(dice, tree);
    match dice.random_range(0..100) {
        0..20 => Call::Mkdir { path: here },
        20..40 => Call::Create { path: here },
        40..55 => Call::Delete { path: here, recursive: dice.random_range(0..3) == 0 },
        55..70 => {
            Call::Rename { source: here, target: path(dice, tree), replace: dice.random_range(0..2) == 0 }
        }
        70..85 => Call::Stat { path: here, stale: None },
        _ => Call::List { path: parent_of(&here), stale: None },
    }
}

pub(super) fn parent_of(path: &str) -> String {
    path.rsplit_once('/').map_or(path, |(parent, _)| parent).to_owned()
}

/// Checks that entries can be created, moved and deleted, then lists every tree through each master.
pub(super) async fn finish(scene: Arc<Scene>, root: &'static str) -> Result<()> {
    let changed = Box::pin(change(&scene, root)).await;
    let trees = (scene.ticks() / ROUND_OPERATIONS + 1) * TREES;
    Box::pin(read_trees(&scene, root, (0..trees).map(|tree| format!("/t{tree}")).collect())).await?;
    changed
}

/// Checks that names can be changed, because masters that answer lookups may still refuse changes.
async fn change(scene: &Scene, root: &'static str) -> Result<()> {
    let mut dice = scene.dice(LAST_CLIENT);
    let mut raw_client = RawClient::open(scene, &mut dice, root).await?;
    let mut process = scene.recorder.process();
    let mut changed = Ok(());
    // A second attempt may be necessary, because the session may have expired in runs with short sessions.
    for top in ["/last", "/very-last"] {
        changed = Box::pin(change_below(&mut raw_client, &mut process, top)).await?;
        if changed.is_ok() {
            break;
        }
    }
    changed
}

async fn change_below(
    raw_client: &mut RawClient,
    process: &mut Process<'_>,
    top: &str,
) -> Result<Result<()>> {
    let here = format!("{top}/here");
    let there = format!("{top}/there");
    let calls = [
        Call::Mkdir { path: top.to_owned() },
        Call::Create { path: here.clone() },
        Call::Rename { source: here, target: there.clone(), replace: false },
        Call::Delete { path: there, recursive: false },
    ];
    for (first, call) in calls.into_iter().enumerate() {
        let request = raw_client.next_request();
        let outcome = process.perform(call.clone(), raw_client.decide(first, &call, request)).await?;
        let changed = demand(&outcome, &format!("the last change of names, {call:?},"));
        if changed.is_err() {
            return Ok(changed);
        }
    }
    Ok(Ok(()))
}

/// Lists some directories recursively, through each master.
pub(super) async fn read_trees(scene: &Scene, root: &'static str, trees: Vec<String>) -> Result<()> {
    let mut dice = scene.dice(u64::MAX);
    let mut raw_client = RawClient::open(scene, &mut dice, root).await?;
    let mut process = scene.recorder.process();
    for first in 0..scene.masters.len() {
        let mut directories = trees.clone();
        while let Some(path) = directories.pop() {
            let call = Call::List { path: path.clone(), stale: None };
            let request = raw_client.next_request();
            let look = async {
                Outcome::<Reply>::of_mutation(raw_client.ask(first, &call, request, LAST_TIMEOUT).await)
            };
            match process.perform(call.clone(), look).await? {
                Outcome::Ok { value } => {
                    let below = value.entries.iter().filter(|entry| entry.directory);
                    directories.extend(below.map(|entry| format!("{path}/{}", entry.name)));
                }
                // The checker judges whether the directory may be missing.
                Outcome::Fail { .. } => {}
                Outcome::Info { reason } => {
                    bail!("{path} could not be listed after the faults: {reason}")
                }
            }
        }
    }
    Ok(())
}
