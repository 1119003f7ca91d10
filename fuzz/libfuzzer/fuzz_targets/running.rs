//! Runs the fuzz target `running` of `master/src/fuzz.rs` under libFuzzer.
#![no_main]

gfs_libfuzzer::target!(gfs_master::fuzz::TARGETS, "running");
