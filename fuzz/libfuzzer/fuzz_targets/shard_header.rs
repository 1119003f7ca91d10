//! Runs the fuzz target `shard_header` of `chunkserver/src/fuzz.rs` under libFuzzer.
#![no_main]

gfs_libfuzzer::target!(gfs_chunkserver::fuzz::TARGETS, "shard_header");
