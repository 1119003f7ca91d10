//! Runs the fuzz target `identity` of `master/raft/src/fuzz.rs` under libFuzzer.
#![no_main]

gfs_libfuzzer::target!(gfs_raft::fuzz::TARGETS, "identity");
