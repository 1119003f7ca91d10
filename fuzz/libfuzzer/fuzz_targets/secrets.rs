//! Runs the fuzz target `secrets` of `proto/server/src/fuzz.rs` under libFuzzer.
#![no_main]

gfs_libfuzzer::target!(gfs_proto::fuzz::TARGETS, "secrets");
