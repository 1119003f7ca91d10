//! Runs the fuzz target `shard_coding` of `chunkserver/src/fuzz.rs` under libFuzzer.
#![no_main]

gfs_libfuzzer::target!(gfs_chunkserver::fuzz::TARGETS, "shard_coding");
