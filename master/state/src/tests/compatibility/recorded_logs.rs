//! During an upgrade, masters of two releases apply the same log. So a log that was recorded with a release must lead to
//! the same state and the same answers in this one. `first_release.rs` does the same for release 5ff9131.

use std::collections::BTreeSet;

use gfs_proto::id::LogIndex;

use crate::lookup::checksum::hash;
use crate::schema::command::LEVEL;
use crate::tests::generated::invariants::{apply_random_commands, bytes_of_seed, world_at_cluster_version};
use crate::{MemoryState, Proposal, apply};

/// Logs of random commands, recorded by [`record_logs`] with release bc98d5d7. Each log begins with an empty state. It
/// consists of proposals, each after its length (4 bytes, little endian). After the last one there is a length of 0, then
/// the checksum of the state and the answers.
const UP_TO_CLUSTER_VERSION_4: &[u8] = include_bytes!("../../../../../tests/releases/bc98d5d7.log");
/// The same with release 5e3f40ee.
const UP_TO_CLUSTER_VERSION_8: &[u8] = include_bytes!("../../../../../tests/releases/5e3f40ee.log");
/// Number of logs to record.
const LOGS: u64 = 48;
/// Longer commands are left out, to keep the file small.
const COMMAND_BYTES_MAX: usize = 500;

/// Applies a log to an empty state. Returns a checksum of the state and of all answers.
fn play(log: &[Vec<u8>]) -> u32 {
    let (mut memory, mut answers_crc) = (MemoryState::default(), crc32fast::Hasher::new());
    for (index, proposal) in (1..).zip(log) {
        let proposal = Proposal::decode(proposal).unwrap();
        let outcome = apply(&memory, LogIndex::from_raw(index), &proposal);
        memory.write(outcome.writes.clone());
        answers_crc.update(&outcome.into_reply().encode());
    }
    let (rows, crc) = hash(&memory);
    answers_crc.update(&rows.to_le_bytes());
    answers_crc.update(&crc.to_le_bytes());
    answers_crc.finalize()
}

/// Takes a number, and the bytes after it.
fn number(bytes: &[u8]) -> (u32, &[u8]) {
    let (number, rest) = bytes.split_first_chunk::<4>().unwrap();
    (u32::from_le_bytes(*number), rest)
}

/// Plays recorded logs, which must contain the commands with the tags `all`.
fn check_recorded(recorded: &[u8], all: impl Iterator<Item = u8>) {
    let (mut rest, mut log, mut tags, mut logs) = (recorded, Vec::new(), BTreeSet::new(), 0);
    while !rest.is_empty() {
        let (length, after) = number(rest);
        if length > 0 {
            let (proposal, after) = after.split_at(length as usize);
            tags.insert(Proposal::decode(proposal).unwrap().command.tag());
            log.push(proposal.to_vec());
            rest = after;
        } else {
            let (expected, after) = number(after);
            assert_eq!(play(&std::mem::take(&mut log)), expected, "log {logs}");
            rest = after;
            logs += 1;
        }
    }
    assert_eq!(logs, LOGS);
    assert_eq!(
        all.filter(|tag| !tags.contains(tag)).collect::<Vec<_>>(),
        [0; 0],
        "these commands are missing"
    );
}

#[test]
fn log_of_release_bc98d5d7_leads_to_the_same_state() {
    // No large snapshot is built in these logs.
    check_recorded(
        UP_TO_CLUSTER_VERSION_4,
        (1..=21).chain(24..=33).chain([40]).chain(50..=66).chain(70..=74),
    );
}

#[test]
fn log_of_release_5e3f40ee_leads_to_the_same_state() {
    // Tags 83 and 84 are unused.
    check_recorded(
        UP_TO_CLUSTER_VERSION_8,
        (1..=21).chain(24..=33).chain([40]).chain(50..=66).chain(70..=74).chain([80, 81, 82, 85, 86]),
    );
}

/// Records logs for the next release. Run this at the last commit of a release, and keep the file for a test.
#[test]
#[ignore = "writes tests/releases/new.log; make record-logs runs it"]
fn record_logs() {
    let mut file = Vec::new();
    for seed in 0..LOGS {
        let mut world = world_at_cluster_version((seed % 12).min(LEVEL.into()));
        let is_short = |proposal: &Proposal| proposal.encode().len() < COMMAND_BYTES_MAX;
        apply_random_commands(&mut world, &bytes_of_seed(seed), is_short);
        for proposal in &world.log {
            file.extend(u32::try_from(proposal.len()).unwrap().to_le_bytes());
            file.extend(proposal);
        }
        file.extend(0_u32.to_le_bytes());
        file.extend(play(&world.log).to_le_bytes());
    }
    let folder = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/releases");
    std::fs::write(folder.join("new.log"), file).unwrap();
}
