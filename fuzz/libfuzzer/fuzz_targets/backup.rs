//! Runs the fuzz target `backup` of `master/raft/src/fuzz.rs` under libFuzzer.
#![no_main]

gfs_libfuzzer::target!(gfs_raft::fuzz::TARGETS, "backup");
