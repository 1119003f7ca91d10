//! A few seeds of the simulation (`make sim`), the check that a seed always gives the same run, and what a create costs.

use std::path::PathBuf;
use std::process::{Command, Output};

/// Log filter that shows every message on the simulated network.
const MESSAGES: &str = "info,turmoil=trace,gfs_master=debug,gfs_chunkserver=debug";

/// The `gfs-sim` program of this build.
fn simulator() -> PathBuf {
    gfs_tests::program("gfs-sim").unwrap()
}

/// Parses the report of a run.
fn report(output: &Output) -> serde_json::Value {
    serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("no report: {output:?}"))
}

fn run(seed: u64, time: &str, trace: &str) -> serde_json::Value {
    let output = Command::new(simulator())
        .args(["run", "--json", "--seed", &seed.to_string(), "--time", time, "--trace", trace])
        .output()
        .unwrap();
    report(&output)
}

fn check(seed: u64) {
    let report = run(seed, "5s", "warn");
    assert_eq!(report["good"], true, "cargo run -p gfs-sim -- run --seed {seed} --time 5s: {report:#}");
}

#[test]
fn the_same_seed_gives_the_same_trace() {
    // Each run has its own process, and every message is in its trace.
    let runs = [run(2, "1s", MESSAGES), run(2, "1s", MESSAGES), run(3, "1s", MESSAGES)];
    let hash = |index: usize| runs[index]["hash"].as_str().unwrap();
    assert_eq!(hash(0), hash(1));
    assert_ne!(hash(0), hash(2));
}

#[test]
fn simulation_with_two_seeds_finds_no_error() {
    [11, 12].into_iter().for_each(check);
}

#[test]
fn simulation_with_volumes_finds_no_error() {
    // An unsecured cluster, because a run with a secured one does not repeat exactly.
    let arguments = ["run", "--json", "--seed", "4", "--time", "6s", "--volumes"];
    let report = report(&Command::new(simulator()).args(arguments).output().unwrap());
    assert_eq!(report["good"], true, "cargo run -p gfs-sim -- {}: {report:#}", arguments.join(" "));
    assert!(report["volumes_removed"].as_u64() >= Some(1), "{report:#}");
}

#[test]
fn simulation_with_disk_errors_loses_nothing() {
    // With one replica and with three.
    for seed in ["1", "2"] {
        let arguments = ["run", "--json", "--seed", seed, "--time", "8s", "--disk-errors"];
        let report = report(&Command::new(simulator()).args(arguments).output().unwrap());
        assert_eq!(report["good"], true, "cargo run -p gfs-sim -- {}: {report:#}", arguments.join(" "));
        let mut faults = report["faults"].as_object().unwrap().keys();
        assert!(faults.any(|fault| fault.starts_with("Failed")), "{report:#}");
    }
}

#[test]
fn simulation_with_a_code_finds_no_error() {
    let arguments = ["run", "--json", "--seed", "8", "--time", "15s", "--code", "2+2"];
    let report = report(&Command::new(simulator()).args(arguments).output().unwrap());
    assert_eq!(report["good"], true, "cargo run -p gfs-sim -- {}: {report:#}", arguments.join(" "));
    for change in ["coded", "turned_back"] {
        assert!(report["conversions"][change].as_u64() >= Some(1), "{report:#}");
    }
}

fn counts(groups: u32) -> serde_json::Value {
    report(&Command::new(simulator()).args(["counts", "--groups", &groups.to_string()]).output().unwrap())
}

#[test]
fn create_costs_the_same_with_one_two_and_four_groups() {
    let per_create = |counts: &serde_json::Value, cost: &str| {
        let [loaded, idle] = ["loaded", "idle"].map(|period| counts[period][cost].as_f64().unwrap());
        (loaded - idle) / counts["creates"].as_f64().unwrap()
    };
    let alone = counts(1);
    for several in [2, 4].map(counts) {
        for cost in ["log_entries", "syncs", "messages"] {
            let ratio = per_create(&several, cost) / per_create(&alone, cost);
            assert!((0.95..=1.05).contains(&ratio), "{cost}: {several} against {alone}");
        }
        // The root group's updates differ by a few messages from one period to the next.
        assert!(per_create(&several, "messages_between_groups") < 0.02, "{several}");
    }
}

/// Each new row or periodic message shows here. Those for volumes must not: a cluster without them pays nothing.
#[test]
fn cluster_without_volumes_keeps_its_rows_and_messages() {
    expect_test::expect_file!["simulation_counts.json"].assert_eq(&format!("{:#}\n", counts(1)));
}
