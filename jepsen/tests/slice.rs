//! A short version of `make jepsen`: shows that clients, faults, network and checkers work together.
#![allow(clippy::unwrap_used, reason = "a run that can't start fails the test")]

use gfs_jepsen::{
    Needs, Placement, Plan, RotSpread, Site, disk_errors, rot, rot_shards, rot_with, run_at_least,
};
use gfs_tests::{Need, Prerequisite, Role, require, skip};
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
fn code_of_large_clusters_stores_each_append_once() {
    const SEED: u64 = 5;
    assert_eq!(gfs_jepsen::scale_of_seed(SEED), Some(1000));
    expect_good(&Site::open(Placement::Loopback).unwrap().0, "append", &["kill", "leader"], SEED);
}

#[test]
fn small_files_keep_their_conditions_and_links() {
    expect_good(&Site::open(Placement::Loopback).unwrap().0, "files", &[], 1);
}

#[test]
fn mounts_and_s3_find_what_exists_while_others_delete() {
    require!(Need::Root, Need::Fuse, Need::Program("python3"));
    expect_good(&Site::open(Placement::Loopback).unwrap().0, "doors", &[], 1);
}

#[test]
fn all_ways_to_lengthen_a_file_agree_despite_kills() {
    expect_good(&Site::open(Placement::Loopback).unwrap().0, "ends", &["kill", "leader"], 2);
}

#[test]
fn snapshots_of_clones_are_exact() {
    expect_good(&Site::open(Placement::Loopback).unwrap().0, "clones", &[], 1);
}

#[test]
fn paused_mounts_and_the_sdk_lengthen_the_same_files() {
    require!(Need::Root, Need::Fuse, Need::Program("python3"));
    expect_good(&Site::open(Placement::Loopback).unwrap().0, "mounted-ends", &["mount-pause"], 2);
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
        code: None,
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

#[test]
fn damaged_replicas_are_repaired_and_never_served_if_all_are_hit() {
    let report =
        Runtime::new().unwrap().block_on(rot_with(12, RotSpread::AllReplicas, 1, |_| Ok(()))).unwrap();
    assert!(report.findings.is_empty(), "{report}: {:?}, kept in {:?}", report.findings, report.kept);
}

#[test]
fn damaged_shards_are_repaired_and_never_served() {
    let rotting = rot_shards(12, RotSpread::AllReplicas, "2+2".parse().unwrap(), 1, |_| Ok(()));
    let report = Runtime::new().unwrap().block_on(rotting).unwrap();
    assert!(report.findings.is_empty(), "{report}: {:?}, kept in {:?}", report.findings, report.kept);
}

fn expect_no_loss(replicas: u32, cases: &[&str]) {
    let cases: Vec<_> = cases.iter().map(|case| case.parse().unwrap()).collect();
    let report =
        Runtime::new().unwrap().block_on(disk_errors(&cases, replicas, None, 1, |_| Ok(()))).unwrap();
    assert!(report.findings.is_empty(), "{report}: {:?}, kept in {:?}", report.findings, report.kept);
    for role in [Role::Master, Role::Chunkserver] {
        assert!(report.hits.iter().any(|((of, _), hits)| *of == role && *hits > 0), "{report}");
    }
}

#[test]
fn acknowledged_bytes_outlast_disk_errors_with_one_replica() {
    require!(Need::Program("cc"));
    expect_no_loss(1, &["read:EIO:1:running", "open:EMFILE:1:running", "all-but-writes:ENOENT:16:starting"]);
}

#[test]
fn acknowledged_bytes_outlast_disk_errors_with_three_replicas() {
    require!(Need::Program("cc"));
    expect_no_loss(3, &["all-but-writes:EACCES:1:running", "all:ENOSPC:4:running"]);
}
