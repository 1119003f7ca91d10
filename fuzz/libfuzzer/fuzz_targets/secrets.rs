//! Runs the fuzz target `secrets` of `proto/src/fuzz.rs` under libFuzzer.
#![no_main]

gfs_libfuzzer::target!(gfs_proto::fuzz::TARGETS, "secrets");
