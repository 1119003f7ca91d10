//! Looks up names at shadows and at masters while clients change the names. The lookups allow old answers
//! (promise P8).

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use futures::FutureExt;
use futures::future::BoxFuture;
use gfs_proto::leader::Master;
use gfs_proto::{Error, net, pb};
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

use super::raw_client::{self, RawClient, make_root};
use super::{Minimum, Scene, Workload, namespace};
use crate::check::namespace_model::{Call, Reply, Stale};
use crate::check::shadow::check;
use crate::history::outcome::Outcome;

/// Directory of this workload.
const ROOT: &str = "/shadow";
/// Staleness bounds in ms: some are shorter and some longer than the usual lag of a shadow.
const BOUNDS_MS: &[u64] = &[20, 100, 500, 2000];
/// Timeout of a lookup.
const LOOK_TIMEOUT: Duration = Duration::from_secs(2);
const LOOK_PERCENT: u32 = 60;

pub(super) const WORKLOAD: Workload = Workload {
    name: "shadow",
    minimum: Minimum { all_per_second: 20, quiet_per_second: 10 },
    prepare: |scene| async move { make_root(&scene, ROOT).await }.boxed_local(),
    client: |scene, number| -> BoxFuture<'static, Result<()>> { client(scene, number).boxed() },
    finish: |scene| namespace::finish(scene, ROOT).boxed_local(),
    check,
    tune: |shape| shape.shadows = 2,
    writes_chunks: false,
    ..Workload::PLAIN
};

async fn client(scene: Arc<Scene>, number: u64) -> Result<()> {
    let mut dice = scene.dice(number);
    let mut raw_client = RawClient::open(&scene, &mut dice, ROOT).await?;
    let looking: Vec<Master> = scene
        .shadows
        .iter()
        .chain(scene.own_masters())
        .map(|address| {
            let channel = net::channel(scene.environment.net.clone(), address, LOOK_TIMEOUT)?;
            Ok(match &scene.volume {
                Some(volume) => Master::of_cluster(channel, volume.cluster),
                None => Master::new(channel),
            })
        })
        .collect::<Result<_>>()?;
    let mut process = scene.recorder.process();
    let root = scene.path(ROOT);
    let mut entered = None;
    // The newest log index that this session has seen.
    let mut seen = 0;
    while scene.goes_on_after(process.performed()) {
        let tree = namespace::tree(&scene, number);
        // Three of four lookups go to shadows, which come first in the list.
        let which = if dice.random_range(0..4) > 0 { scene.shadows.len().max(1) } else { looking.len() };
        let asked = dice.random_range(0..which);
        let shadow = u32::try_from(asked).ok().filter(|_| asked < scene.shadows.len());
        let call = if entered.replace(tree) == Some(tree) {
            draw(&mut dice, tree, seen, shadow)
        } else {
            Call::Mkdir { path: format!("/t{tree}") }
        };
        let request = raw_client.next_request();
        let first = dice.random_range(0..scene.masters.len());
        let outcome = if call.stale().is_some() {
            process.perform(call.clone(), look(looking.get(asked).cloned(), &call, request, &root)).await?
        } else {
            process.perform(call.clone(), raw_client.decide(first, &call, request)).await?
        };
        if let Outcome::Ok { value } = outcome {
            seen = seen.max(value.rev);
        }
    }
    Ok(())
}

/// Asks one server, and no other if it doesn't answer.
async fn look(master: Option<Master>, call: &Call, request: pb::RequestId, root: &str) -> Outcome<Reply> {
    let answer = match master {
        Some(master) => {
            tokio::time::timeout(LOOK_TIMEOUT, raw_client::ask(master, call.clone(), request, root))
                .await
                .unwrap_or_else(|_| Err(Error::unavailable("no answer")))
        }
        None => Err(Error::unavailable("the cluster has no server to ask")),
    };
    Outcome::of_mutation(answer)
}

fn draw(dice: &mut StdRng, tree: u64, seen: u64, shadow: Option<u32>) -> Call {
    let call = namespace::draw(dice, tree);
    if dice.random_range(0..100) >= LOOK_PERCENT {
        return call;
    }
    let bound_ms = BOUNDS_MS.choose(dice).copied().unwrap_or(100);
    // Some lookups require a state that is not older than the last answer, and some don't.
    let stale = Some(Stale { bound_ms, floor: if dice.random() { seen } else { 0 }, shadow });
    // List the tree itself instead of its parent, which other clients change.
    let path = call.paths().0.to_owned();
    let list = namespace::parent_of(&path);
    let list = if list.is_empty() { path.clone() } else { list };
    if dice.random() { Call::Stat { path, stale } } else { Call::List { path: list, stale } }
}
