//! Integration tests, on clusters of real processes.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a test fails by a panic")]

mod across_features;
mod availability;
mod chunkservers;
mod cli;
mod coding;
mod files;
mod monitoring;
mod mount;
mod s3;
mod security;
mod upgrades;
mod volumes;
mod web_ui;

use std::process::Output;

use anyhow::{Context, ensure};
use gfs_tests::{Cluster, TIMEOUT, eventually};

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

/// Runs a command, which must succeed and print all these parts. Returns its stdout.
fn run_once(cluster: &Cluster, line: &str, parts: &[&str]) -> String {
    let output = cluster.run_gfs(&line.split(' ').collect::<Vec<_>>()).unwrap();
    assert!(output.status.success(), "gfs {line}: {output:?}");
    let text = printed(&output);
    assert!(parts.iter().all(|part| text.contains(part)), "`gfs {line}` did not print {parts:?}: {text}");
    text
}

/// Whether a command only shows something.
fn only_reads(line: &str) -> bool {
    const COMMANDS: [&str; 15] = [
        "calls",
        "cat",
        "chunks",
        "df",
        "du",
        "explain",
        "find",
        "fsck",
        "locks",
        "ls",
        "ok-to-stop",
        "slow",
        "stat",
        "top",
        "whoami",
    ];
    const SUBCOMMANDS: [&str; 3] = ["compare", "list", "status"];
    const FLAGS_THAT_CHANGE: [&str; 3] = ["--accept", "--end", "--release-orphans"];
    let words: Vec<&str> = line.split(' ').filter(|word| *word != "--json").collect();
    let shows = COMMANDS.contains(&words[0]) || words.get(1).is_some_and(|word| SUBCOMMANDS.contains(word));
    shows && !words.iter().any(|word| FLAGS_THAT_CHANGE.contains(word))
}

/// Repeats a command that only reads, until it succeeds and prints all these parts. Returns its stdout.
async fn until_printed(cluster: &Cluster, line: &str, parts: &[&str]) -> String {
    assert!(
        only_reads(line),
        "an operator types `gfs {line}` once: wait for its precondition, then use `run_once`"
    );
    let has_parts = async || {
        let output = cluster.run_gfs(&line.split(' ').collect::<Vec<_>>())?;
        let text = String::from_utf8(output.stdout.clone())?;
        ensure!(output.status.success(), "{:?}: {text}{}", output.status, complaint(&output));
        ensure!(parts.iter().all(|part| text.contains(part)), "{text}");
        Ok(text)
    };
    eventually(&format!("`gfs {line}` prints {parts:?}"), TIMEOUT, has_parts).await.unwrap()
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
    eventually("the leader lists the chunkserver", TIMEOUT, find).await.unwrap()
}
