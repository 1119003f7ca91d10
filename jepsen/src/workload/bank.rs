//! Renames tokens within and between two directories and audits them: no listing may lack a token or show one
//! twice.

use std::sync::Arc;

use anyhow::Result;
use futures::FutureExt;
use futures::future::BoxFuture;
use rand::RngExt;
use rand::rngs::StdRng;

use super::namespace::read_trees;
use super::raw_client::{RawClient, make_root};
use super::{Minimum, Scene, Workload};
use crate::check::bank::{SIDES, TOKENS, check};
use crate::check::namespace_model::Call;
use crate::history::outcome::Outcome;

/// Directory of this workload.
const ROOT: &str = "/bank";
/// Clients move on to a new bank after this many operations, so that the history of each bank is small enough
/// for the search.
const ROUND_OPERATIONS: u64 = 500;

pub(super) const WORKLOAD: Workload = Workload {
    name: "bank",
    minimum: Minimum { all_per_second: 20, quiet_per_second: 25 },
    prepare: |scene| async move { make_root(&scene, ROOT).await }.boxed_local(),
    client: |scene, number| -> BoxFuture<'static, Result<()>> { client(scene, number).boxed() },
    finish: |scene| finish(scene).boxed_local(),
    check,
    writes_chunks: false,
    ..Workload::PLAIN
};

async fn client(scene: Arc<Scene>, number: u64) -> Result<()> {
    let mut dice = scene.dice(number);
    let mut raw_client = RawClient::open(&scene, &mut dice, ROOT).await?;
    let mut process = scene.recorder.process();
    let mut founded = None;
    let mut audits = 0_u64;
    while scene.goes_on_after(process.performed()) {
        let bank = scene.tick() / ROUND_OPERATIONS;
        // The first client creates each bank; the others get refusals until it exists.
        let founds = number == 0 && founded.replace(bank) != Some(bank);
        let mut calls = if founds { found(bank) } else { draw(&mut dice, bank) };
        let founding = if founds { calls.len() } else { 0 };
        if dice.random_range(0..12) == 0 {
            audits += 1;
            calls.extend(audit(bank, &format!("{number}-{audits}")));
        }
        for (index, call) in calls.into_iter().enumerate() {
            let outcome = loop {
                let request = raw_client.next_request();
                let first = dice.random_range(0..scene.masters.len());
                let outcome = process.perform(call.clone(), raw_client.decide(first, &call, request)).await?;
                // A bank with a missing token must not be used: repeat until the outcome is known.
                if index >= founding || !matches!(outcome, Outcome::Info { .. }) {
                    break outcome;
                }
                if !scene.goes_on() {
                    return Ok(());
                }
            };
            // Without its snapshot an audit has nothing to list.
            if matches!(call, Call::Snapshot { .. }) && !matches!(outcome, Outcome::Ok { .. }) {
                break;
            }
        }
    }
    Ok(())
}

/// Creates a bank under another name, and renames it when all tokens are in it.
fn found(bank: u64) -> Vec<Call> {
    let aside = format!("/b{bank}/aside");
    let mut calls = vec![Call::Mkdir { path: format!("/b{bank}") }, Call::Mkdir { path: aside.clone() }];
    calls.extend(SIDES.iter().map(|side| Call::Mkdir { path: format!("{aside}/{side}") }));
    calls.extend((0..TOKENS).map(|token| Call::Create { path: format!("{aside}/{}/{token}", SIDES[0]) }));
    calls.push(Call::Rename { source: aside, target: format!("/b{bank}/bank"), replace: false });
    calls
}

/// Moves a token, or lists one of the two directories.
fn draw(dice: &mut StdRng, bank: u64) -> Vec<Call> {
    let mut side = || SIDES[dice.random_range(0..SIDES.len())];
    let from = side();
    let to = side();
    if from == to {
        return vec![Call::List { path: format!("/b{bank}/bank/{from}"), stale: None }];
    }
    let token = dice.random_range(0..TOKENS);
    let path = |side: &str| format!("/b{bank}/bank/{side}/{token}");
    vec![Call::Rename { source: path(from), target: path(to), replace: false }]
}

/// Makes a snapshot of the bank, lists both of its directories, and deletes the snapshot.
fn audit(bank: u64, name: &str) -> Vec<Call> {
    let target = format!("/b{bank}/audit-{name}");
    let mut calls = vec![Call::Snapshot { source: format!("/b{bank}/bank"), target: target.clone() }];
    calls.extend(SIDES.iter().map(|side| Call::List { path: format!("{target}/{side}"), stale: None }));
    calls.push(Call::Delete { path: target, recursive: true });
    calls
}

async fn finish(scene: Arc<Scene>) -> Result<()> {
    // The last bank may not exist yet.
    let banks = 0..=scene.ticks() / ROUND_OPERATIONS;
    Box::pin(read_trees(&scene, ROOT, banks.map(|bank| format!("/b{bank}/bank")).collect())).await
}
