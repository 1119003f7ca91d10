//! Runs the fuzz target `health` of `chunkserver/src/fuzz.rs` under libFuzzer.
#![no_main]

gfs_libfuzzer::target!(gfs_chunkserver::fuzz::TARGETS, "health");
