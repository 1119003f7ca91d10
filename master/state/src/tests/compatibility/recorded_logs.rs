//! During an upgrade, masters of two releases apply the same log. So a log that was recorded with a release must lead to
//! the same state and the same answers in this one. `first_release.rs` does the same for release 5ff9131.
//!
//! `tests/releases/COMMIT.log` has logs of random commands that this release has recorded. Each log begins with an empty
//! state. It consists of proposals, each after its length (4 bytes, little endian). After the last one there is a length
//! of 0, then the checksum of the state and the answers.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use gfs_fuzz::Dice;
use gfs_proto::id::LogIndex;

use crate::fuzz::generator::{Generator, Scope, empty_volume, small_tree, versioned_trees};
use crate::lookup::checksum::hash;
use crate::lookup::read;
use crate::schema::command::LEVEL;
use crate::tests::generated::invariants::{bytes_of_seed, world_at_cluster_version};
use crate::{Command, MemoryState, Proposal, apply};

/// Each cluster version gets this many logs, and further ones until each of its commands has succeeded.
const LOGS_MIN: u64 = 12;
const SEEDS_MAX: u64 = 4000;
/// Longer commands are left out, to keep the file small.
const COMMAND_BYTES_MAX: usize = 500;

/// The tags of the commands that have succeeded, each with the cluster version at that time.
type Coverage = BTreeSet<(u32, u8)>;

/// A log, and what it has led to from an empty state.
#[derive(Default)]
struct Replay {
    log: Vec<u8>,
    index: u64,
    memory: MemoryState,
    answers_crc: crc32fast::Hasher,
    coverage: Coverage,
}

impl Replay {
    fn apply(&mut self, bytes: &[u8]) {
        self.log.extend(u32::try_from(bytes.len()).unwrap().to_le_bytes());
        self.log.extend(bytes);
        self.index += 1;
        let (proposal, version) =
            (Proposal::decode(bytes).unwrap(), read::cluster_level(&self.memory).unwrap());
        let outcome = apply(&self.memory, LogIndex::from_raw(self.index), &proposal);
        if outcome.reply.is_ok() {
            self.coverage.insert((version, proposal.command.tag()));
        }
        self.memory.write(outcome.writes.clone());
        self.answers_crc.update(&outcome.into_reply().encode());
    }

    /// A checksum of the state and of all answers.
    fn checksum(&self) -> u32 {
        let ((rows, crc), mut all) = (hash(&self.memory), self.answers_crc.clone());
        all.update(&rows.to_le_bytes());
        all.update(&crc.to_le_bytes());
        all.finalize()
    }
}

fn releases_folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/releases")
}

/// The cluster version and the commit of each row of the table of releases, the newest first.
fn releases() -> Vec<(u32, String)> {
    let table = std::fs::read_to_string(releases_folder().join("releases.txt")).unwrap();
    let rows = table.lines().filter(|line| line.starts_with(|first: char| first.is_ascii_digit()));
    let words = rows.map(|row| row.split_whitespace().collect::<Vec<_>>());
    words.map(|words| (words[1].parse().unwrap(), words[2].to_owned())).collect()
}

/// Takes a number, and the bytes after it.
fn number(bytes: &[u8]) -> (u32, &[u8]) {
    let (number, rest) = bytes.split_first_chunk::<4>().unwrap();
    (u32::from_le_bytes(*number), rest)
}

/// Plays the logs of all releases, and compares their checksums.
fn check_recorded_logs() -> Coverage {
    let mut coverage = Coverage::new();
    for (_, commit) in releases() {
        let Ok(recorded) = std::fs::read(releases_folder().join(format!("{commit}.log"))) else { continue };
        let (mut rest, mut replay, mut logs) = (&recorded[..], Replay::default(), 0);
        while !rest.is_empty() {
            let (length, after) = number(rest);
            if length > 0 {
                let (proposal, after) = after.split_at(length as usize);
                replay.apply(proposal);
                rest = after;
            } else {
                let (expected, after) = number(after);
                assert_eq!(replay.checksum(), expected, "log {logs} of release {commit}");
                coverage.extend(std::mem::take(&mut replay).coverage);
                (rest, logs) = (after, logs + 1);
            }
        }
    }
    coverage
}

/// The commands of a cluster version that have never succeeded at that version.
fn missing_commands(coverage: &Coverage, version: u32) -> Vec<&'static str> {
    let missing = Command::VERSIONS
        .iter()
        .filter(|(tag, _, first)| *first <= version && !coverage.contains(&(version, *tag)));
    missing.map(|(_, name, _)| *name).collect()
}

#[test]
fn logs_of_each_released_cluster_version_lead_to_the_same_state() {
    let coverage = check_recorded_logs();
    for version in releases().into_iter().map(|(version, _)| version) {
        let missing = missing_commands(&coverage, version);
        assert!(
            missing.is_empty(),
            "run `make record-logs`: no log of cluster version {version} has {missing:?}"
        );
    }
}

/// Random commands at a cluster version. Only every fourth log may raise the version.
fn random_log(version: u32, seed: u64) -> Replay {
    let mut replay = Replay::default();
    world_at_cluster_version(version.into()).log.iter().for_each(|proposal| replay.apply(proposal));
    let opening = match seed % 6 {
        0 => empty_volume(),
        1 | 2 => versioned_trees(),
        3 if seed > LOGS_MIN => Vec::new(),
        _ => small_tree(),
    };
    let bytes = bytes_of_seed(u64::from(version) * SEEDS_MAX + seed);
    let (mut dice, mut generator) = (Dice::new(&bytes), Generator::new(Scope::AllCommands, opening));
    while let Some(proposal) = generator.next_proposal(&mut dice, &replay.memory) {
        let (encoded, raises) = (proposal.encode(), matches!(proposal.command, Command::RaiseLevel { .. }));
        if encoded.len() < COMMAND_BYTES_MAX && (!raises || seed % 4 == 3) {
            replay.apply(&encoded);
        }
    }
    replay
}

/// Records logs of the cluster versions that lack them. Run this at the last commit of a release.
#[test]
#[ignore = "writes tests/releases/new.log; make record-logs runs it"]
fn record_logs() {
    let (mut coverage, mut file) = (check_recorded_logs(), Vec::new());
    let versions: BTreeSet<u32> = releases().into_iter().map(|(version, _)| version).chain([LEVEL]).collect();
    for version in versions {
        if missing_commands(&coverage, version).is_empty() {
            continue;
        }
        for seed in 0..SEEDS_MAX {
            let missing = missing_commands(&coverage, version);
            if seed >= LOGS_MIN && missing.is_empty() {
                break;
            }
            let replay = random_log(version, seed);
            let wider = &coverage | &replay.coverage;
            if seed < LOGS_MIN || missing_commands(&wider, version) != missing {
                file.extend(&replay.log);
                file.extend([0, replay.checksum()].map(u32::to_le_bytes).concat());
                coverage = wider;
            }
        }
    }
    std::fs::write(releases_folder().join("new.log"), file).unwrap();
}
