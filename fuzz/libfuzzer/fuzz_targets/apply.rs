//! Runs the fuzz target `apply` of `master/state/src/fuzz.rs` under libFuzzer.
#![no_main]

gfs_libfuzzer::target!(gfs_state::fuzz::TARGETS, "apply");
