//! Fuzz targets of this crate: files with kept changes, and those of `/proc`. `fuzz/src/lib.rs` explains how they run.

use bytes::Bytes;
use gfs_fuzz::{Dice, Target};

use crate::callers::parse_system_call;
use crate::killed::shows_fatal_signal;
use crate::unsaved_on_disk::format::{KeptChanges, KeptFileInfo};

const TARGETS: &[Target] = &[Target::new("kept", kept), Target::new("proc_files", proc_files)];

/// Maximum number of writes in a generated description.
const WRITES_MAX: u64 = 5;

/// Any file is read or refused, without a panic. What was read is read in the same way after it was written back.
fn kept(data: &[u8]) {
    check_file(data.to_vec());
    // Random changes hardly ever pass the checksum or leave valid JSON, so also supply these.
    check_file(with_checksum(data.to_vec()));
    check_file(with_checksum(with_valid_description(Dice::new(data))));
}

fn with_checksum(mut content: Vec<u8>) -> Vec<u8> {
    content.extend(crc32fast::hash(&content).to_le_bytes());
    content
}

/// The content of a file whose description names any offsets and lengths.
fn with_valid_description(mut dice: Dice<'_>) -> Vec<u8> {
    let writes = (0..dice.below(WRITES_MAX)).map(|_| (dice.number(), dice.number())).collect();
    let about = serde_json::to_vec(&KeptFileInfo { writes, ..KeptFileInfo::default() }).unwrap();
    let length = if dice.coin() { dice.small_number() } else { u32::try_from(about.len()).unwrap() };
    [b"gfs-kept\x01\0\0\0".as_slice(), &length.to_le_bytes(), &about, dice.rest()].concat()
}

fn check_file(file: Vec<u8>) {
    let Some(kept) = KeptChanges::parse(&Bytes::from(file)) else { return };
    let lengths = kept.writes.iter().map(|(offset, data)| (*offset, data.len() as u64));
    assert!(lengths.eq(kept.about.writes.iter().copied()));
    assert!(kept.about.writes.iter().all(|(offset, length)| offset.checked_add(*length).is_some()));
    let mut written = Vec::new();
    kept.encode(&mut written).unwrap();
    assert_eq!(KeptChanges::parse(&written.into()), Some(kept));
}

/// Any text about a thread is read or ignored. A system call or a signal is found only in the fields that show one.
fn proc_files(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    assert!(parse_system_call(&text).is_none() || text.split_whitespace().count() >= 8);
    assert!(!shows_fatal_signal(&text) || text.contains("Pnd:"));
}

#[test]
fn fuzz_targets_pass_on_corpus_and_random_input() {
    TARGETS.iter().for_each(gfs_fuzz::check);
}

/// Runs without coverage: the targets of this crate exist only in its tests, so they can't be linked to libFuzzer.
#[test]
#[ignore = "runs for a while; make fuzz runs it"]
fn fuzz_targets_pass_a_long_run() {
    gfs_fuzz::drive(TARGETS);
}
