//! Runs the fuzz target `peer_reports` of `master/raft/src/fuzz.rs` under libFuzzer.
#![no_main]

gfs_libfuzzer::target!(gfs_raft::fuzz::TARGETS, "peer_reports");
