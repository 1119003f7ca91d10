//! Runs the fuzz target `raft_codec` of `master/raft/src/fuzz.rs` under libFuzzer.
#![no_main]

gfs_libfuzzer::target!(gfs_raft::fuzz::TARGETS, "raft_codec");
