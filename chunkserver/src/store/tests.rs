//! Tests of the whole store on simulated files, which can lose power.
#![allow(clippy::cast_possible_truncation, reason = "the numbers of these tests are small")]

use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use gfs_memory_files::MemoryFiles;
use gfs_proto::id::{ChunkHandle, ChunkVersion, ClientId, RequestId, Serial};
use gfs_proto::pb::MutationKind;
use gfs_proto::size::{BLOCK_BYTES, ChunkBytes};

use super::files::{Files, RealFiles};
use super::*;
use gfs_proto::random::SeededRandom;
use gfs_proto::work::Workers;

mod bit_flips;
mod blocked_calls;
mod compact;
mod copy;
mod crash;
mod damage;
mod damaged_metadata;
mod detach;
mod draft;
mod duplicate_replicas;
mod early_syncs;
mod failed_syncs;
mod full_log;
mod holes;
mod idle_chunks;
mod life_cycle;
mod packs;
mod read_only;
mod relocate;
mod shards;
mod shared_files;
pub(crate) mod tally;
mod transient_faults;
mod upkeep;
mod volumes;
mod without_threads;

/// Small sizes, so that segments are recycled often.
fn options() -> Options {
    Options {
        chunk_bytes_max: ChunkBytes::parse(512 * 1024).unwrap(),
        segment_bytes: 256 * 1024,
        segments: 4,
        headroom_bytes: 0,
        open_files: 3,
        add_directories: false,
        workers: Workers::Threads,
    }
}
/// The first segment of the log takes 256 KiB. Until that is half full, the log neither grows nor causes syncs of its own.
fn options_with_long_log() -> Options {
    Options { segment_bytes: 4 << 20, ..options() }
}
fn directory() -> PathBuf {
    PathBuf::from("/disk")
}
fn open_in(files: &Arc<dyn Files>, seed: u64) -> Result<Store> {
    Store::open(&[directory()], options(), files.clone(), &SeededRandom::new(seed))
}
fn memory() -> (MemoryFiles, Arc<dyn Files>) {
    let memory = MemoryFiles::new(1 << 30);
    (memory.clone(), Arc::new(memory))
}
fn handle(raw: u64) -> ChunkHandle {
    ChunkHandle::from_raw(raw)
}
fn version(raw: u64) -> ChunkVersion {
    ChunkVersion::from_raw(raw)
}
fn request(sequence: u64) -> Option<RequestId> {
    Some(RequestId { client: ClientId::from_raw(7), sequence })
}
/// Random bytes.
fn pattern(length: usize, seed: u64) -> Bytes {
    let random = SeededRandom::new(seed);
    let mut bytes = Vec::with_capacity(length + 8);
    while bytes.len() < length {
        bytes.extend_from_slice(&random.bits64().to_le_bytes());
    }
    bytes.truncate(length);
    bytes.into()
}
fn mutation(serial: u64, kind: MutationKind, data: Bytes) -> Mutation {
    Mutation {
        version: version(1),
        serial: Serial::from_raw(serial),
        kind,
        offset: 0,
        data,
        block_crcs: Vec::new(),
        request: None,
        first_unacked: 0,
        durability: Durability::Synced,
    }
}
fn append(serial: u64, data: Bytes) -> Mutation {
    mutation(serial, MutationKind::Append, data)
}
fn write(serial: u64, offset: u32, data: Bytes) -> Mutation {
    Mutation { offset, ..mutation(serial, MutationKind::Write, data) }
}
fn whole(store: &Store, chunk: ChunkHandle) -> Result<Bytes> {
    let length = store.state(chunk)?.length;
    store.read(chunk, 0, length).map(|read| read.data)
}
/// The path of the only chunk file.
fn chunk_path(memory: &MemoryFiles) -> PathBuf {
    memory.paths().into_iter().find(|path| path.starts_with("/disk/chunks")).unwrap()
}
/// Total size of all files.
fn used(memory: &MemoryFiles) -> u64 {
    memory.paths().iter().map(|path| memory.file_content(path).unwrap().len() as u64).sum()
}
/// Result of a call; `None` if it does not return within 20 seconds.
fn soon<T: Send + 'static>(call: impl FnOnce() -> T + Send + 'static) -> Option<T> {
    let (done, ended) = std::sync::mpsc::channel();
    std::thread::spawn(move || done.send(call()).unwrap_or_default());
    ended.recv_timeout(Duration::from_secs(20)).ok()
}
