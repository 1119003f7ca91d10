//! The stories: whole-system tests on clusters of real processes.

#![allow(deprecated, reason = "these tests show that the older calls of the SDK still work")]
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a test fails by a panic")]

mod access;
mod access_life;
mod access_recipes;
mod access_table;
mod all_year;
mod attributes;
mod balance;
mod command_line;
mod conditions;
mod confined_tokens;
mod copies;
mod diagnosis;
mod disks;
mod doors;
mod drains;
mod events;
mod evidence;
mod failover;
mod faults;
mod files;
mod findings;
mod fsck;
mod gateway_keys;
mod gateway_versions;
mod groups;
mod habits;
mod healing;
mod layers;
mod lifecycles;
mod locks;
mod master_names;
mod masters;
mod mixed;
mod monitoring;
mod mount;
mod mount_kills;
mod mount_life;
mod mount_locks;
mod mount_names;
mod object_locks;
mod page;
mod passes;
mod permissions;
mod reboots;
mod records;
mod refusals;
mod releases;
mod restarts;
mod rot;
mod sdk;
mod self_checks;
mod simulation;
mod single;
mod slow_requests;
mod snapshots;
mod status;
mod stops;
mod tidy;
mod together;
mod trails;
mod trash;
mod two_mounts;
mod upgrades;
mod users_shell;
mod versions;
mod volumes;

use std::process::Output;

use anyhow::{Context, ensure};
use gfs_tests::{Cluster, eventually};

use crate::access::PATIENCE;

/// The stdout of a command, which must have succeeded.
fn printed(output: &Output) -> String {
    let text = String::from_utf8(output.stdout.clone()).unwrap();
    assert!(output.status.success(), "{:?}: {text}{}", output.status, complaint(output));
    text
}

/// The stderr of a command.
fn complaint(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

/// The lines of JSON that a command printed.
fn json_lines(output: &Output) -> Vec<serde_json::Value> {
    printed(output).lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// Repeats a command until it succeeds and prints all these parts. Returns its stdout.
async fn until_printed(cluster: &Cluster, line: &str, parts: &[&str]) -> String {
    let has_parts = async || {
        let output = cluster.run_gfs(&line.split(' ').collect::<Vec<_>>())?;
        let text = String::from_utf8(output.stdout.clone())?;
        ensure!(output.status.success(), "{:?}: {text}{}", output.status, complaint(&output));
        ensure!(parts.iter().all(|part| text.contains(part)), "{text}");
        Ok(text)
    };
    eventually(&format!("`gfs {line}` prints {parts:?}"), PATIENCE, has_parts).await.unwrap()
}

/// The name by which commands know the chunkserver that advertises this address, such as `s2`. Chunkservers get their
/// numbers in any order.
async fn chunkserver_at(cluster: &Cluster, address: &str) -> String {
    let find = async || {
        let servers = cluster.status().await?.servers;
        Ok(format!(
            "s{}",
            servers.iter().find(|server| server.address == address).context("no such server")?.id
        ))
    };
    eventually("the leader lists the chunkserver", PATIENCE, find).await.unwrap()
}
