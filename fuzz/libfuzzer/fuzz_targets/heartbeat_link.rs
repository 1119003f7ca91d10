//! Runs the fuzz target `heartbeat_link` of `proto/server/src/fuzz.rs` under libFuzzer.
#![no_main]

gfs_libfuzzer::target!(gfs_proto::fuzz::TARGETS, "heartbeat_link");
