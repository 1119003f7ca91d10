//! Runs the fuzz target `error` of `proto/server/src/fuzz.rs` under libFuzzer.
#![no_main]

gfs_libfuzzer::target!(gfs_proto::fuzz::TARGETS, "error");
