//! Runs the fuzz target `checkpoint` of `master/raft/src/fuzz.rs` under libFuzzer.
#![no_main]

gfs_libfuzzer::target!(gfs_raft::fuzz::TARGETS, "checkpoint");
