//! Runs the fuzz target `call_log` of `proto/server/src/fuzz.rs` under libFuzzer.
#![no_main]

gfs_libfuzzer::target!(gfs_proto::fuzz::TARGETS, "call_log");
