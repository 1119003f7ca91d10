//! Runs the fuzz target `state_codec` of `master/state/src/fuzz.rs` under libFuzzer.
#![no_main]

gfs_libfuzzer::target!(gfs_state::fuzz::TARGETS, "state_codec");
