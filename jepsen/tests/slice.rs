//! A short version of `make jepsen`: shows that clients, faults, network and checkers work together.
#![allow(clippy::unwrap_used, reason = "a run that can't start fails the test")]

use gfs_jepsen::{Needs, Placement, Plan, Site, rot, run_at_least};
use gfs_tests::{Need, Prerequisite, require, skip};
use tokio::runtime::Runtime;

/// How long clients work under faults.
const TIME_MS: u64 = 5000;
/// On a busy machine they go on until the history has this many calls and returns, so that the checkers can decide.
const EVENTS_MIN: u64 = 400;

#[test]
fn each_append_is_stored_once_despite_kills_and_cuts() {
    let (site, why_not) = Site::open(Placement::Auto).unwrap();
    if let Some(why_not) = why_not {
        skip(&why_not);
    }
    let faults: &[&str] =
        if site.has(Needs::Network) { &["kill", "cut", "cut-leader"] } else { &["kill", "leader"] };
    expect_good(&site, "append", faults, 4);
}

#[test]
fn small_files_keep_their_conditions_and_links() {
    expect_good(&Site::open(Placement::Loopback).unwrap().0, "files", &[], 1);
}

#[test]
fn mounts_and_s3_find_what_exists_while_others_delete() {
    require!(Need::Root, Need::Fuse);
    expect_good(&Site::open(Placement::Loopback).unwrap().0, "doors", &[], 1);
}

#[test]
fn holders_of_locks_lose_no_increment() {
    // Without mounts, only the SDK takes locks.
    if let Some(why) = Need::Root.obstacle().or_else(|| Need::Fuse.obstacle()) {
        skip(&why);
    }
    expect_good(&Site::open(Placement::Loopback).unwrap().0, "locks", &[], 1);
}

fn expect_good(site: &Site, workload: &str, faults: &[&str], seed: u64) {
    let plan = Plan {
        workload: workload.into(),
        nemesis: faults.iter().map(|name| (*name).to_owned()).collect(),
        time_ms: TIME_MS,
        seed,
        clients: 4,
        operations: None,
        volumes: 0,
    };
    let (directory, verdict) =
        Runtime::new().unwrap().block_on(run_at_least(&plan, site, EVENTS_MIN)).unwrap();
    // Throughput depends on the machine, and doesn't matter here.
    let doubts: Vec<_> =
        verdict.doubts.iter().filter(|doubt| !doubt.starts_with("too little load")).collect();
    assert!(
        verdict.findings.is_empty() && doubts.is_empty() && verdict.ok > 0,
        "{verdict}: {:?} {doubts:?}; kept in {}; repeat with: {}",
        verdict.findings,
        directory.display(),
        plan.command()
    );
    std::fs::remove_dir_all(directory).unwrap();
}

#[test]
fn damaged_replicas_are_repaired_and_never_served() {
    let report = Runtime::new().unwrap().block_on(rot(12, 1, |_| Ok(()))).unwrap();
    assert!(report.findings.is_empty(), "{report}: {:?}, kept in {:?}", report.findings, report.kept);
    assert_eq!((report.put, report.found), (12, 12), "{report}");
}
