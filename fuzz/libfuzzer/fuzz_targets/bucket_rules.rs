//! Runs the fuzz target `bucket_rules` of `master/src/fuzz.rs` under libFuzzer.
#![no_main]

gfs_libfuzzer::target!(gfs_master::fuzz::TARGETS, "bucket_rules");
