//! Writes into holes, which bypass the log.

use gfs_memory_files::{Fault, FileOperation};
use rustix::io::Errno;

use super::*;
use crate::store::background::checkpoint::{CheckpointKind, checkpoint};

const PART: usize = 2 * BLOCK_BYTES as usize;

/// A store whose chunk has a hole of three parts before its fourth.
fn store_with_hole(files: &Arc<dyn Files>) -> Store {
    let store =
        Store::open(&[directory()], options_with_long_log(), files.clone(), &SeededRandom::new(1)).unwrap();
    store.allow_fills();
    store.create(handle(1), version(1)).unwrap();
    write_part(&store, 1, 3, Durability::Synced).unwrap();
    store
}

fn write_part(store: &Store, serial: u64, part: u64, durability: Durability) -> Result<()> {
    let write = write(serial, part as u32 * PART as u32, pattern(PART, part));
    store.apply(handle(1), &Mutation { durability, ..write })?.wait().map(drop)
}

fn content_with(parts: &[u64]) -> Vec<u8> {
    (0..4)
        .flat_map(|part| if parts.contains(&part) { pattern(PART, part).to_vec() } else { vec![0; PART] })
        .collect()
}

fn is_in_log(memory: &MemoryFiles, part: u64) -> bool {
    let start = pattern(16, part);
    let logs = memory.paths().into_iter().filter(|path| path.to_string_lossy().starts_with("/disk/log-"));
    logs.filter_map(|path| memory.file_content(&path)).any(|log| log.windows(16).any(|bytes| bytes == start))
}

#[test]
fn fill_is_written_once_and_an_overwrite_is_logged() {
    let (memory, files) = memory();
    let store = store_with_hole(&files);
    write_part(&store, 2, 1, Durability::Deferred).unwrap();
    write_part(&store, 3, 0, Durability::Synced).unwrap();
    assert!(!is_in_log(&memory, 0) && !is_in_log(&memory, 1));
    write_part(&store, 4, 1, Durability::Deferred).unwrap();
    write_part(&store, 5, 2, Durability::Replicated).unwrap();
    assert!(is_in_log(&memory, 1) && is_in_log(&memory, 2));
    assert!(whole(&store, handle(1)).unwrap() == content_with(&[0, 1, 2, 3]));
}

/// Guards torn_fill_kept and hole_older_than_table.
#[test]
fn interrupted_fill_leaves_zeros_or_all_its_bytes() {
    for (seed, has_checkpoint) in (0..24).flat_map(|seed| [(seed, false), (seed, true)]) {
        let (memory, files) = memory();
        let store = store_with_hole(&files);
        if has_checkpoint {
            checkpoint(&store.inner.disks[0], CheckpointKind::Periodic).unwrap();
        }
        write_part(&store, 2, 0, Durability::Synced).unwrap();
        memory.die_after(1 + seed % 4);
        drop(write_part(&store, 3, 1, Durability::Deferred));
        memory.die_after(0);
        drop(store);
        memory.cut_power(&SeededRandom::new(seed));
        let found = whole(&open_in(&files, 2).unwrap(), handle(1)).unwrap();
        assert!(found == content_with(&[0, 3]) || found == content_with(&[0, 1, 3]), "seed {seed}");
    }
}

/// The chunk's file shows what a write that fails halfway would leave.
#[test]
fn failed_fill_leaves_zeros() {
    for failing in [&[FileOperation::Write][..], &[FileOperation::Write, FileOperation::PunchHole]] {
        let (memory, files) = memory();
        let store = store_with_hole(&files);
        let file = files.open(&chunk_path(&memory), files::Open::Existing).unwrap();
        file.write_at(&pattern(100, 0), 0).unwrap();
        memory.inject(Fault::new(failing, Errno::NOSPC).in_paths("/chunks/"));
        assert!(matches!(write_part(&store, 2, 0, Durability::Synced), Err(Error::DiskFull { .. })));
        assert!(whole(&store, handle(1)).unwrap() == content_with(&[3]));
        memory.end_faults();
        store.close().unwrap();
        assert!(whole(&open_in(&files, 2).unwrap(), handle(1)).unwrap() == content_with(&[3]));
    }
}

#[test]
fn lent_zeros_stay_zeros() {
    let (_, files) = memory();
    let store = store_with_hole(&files);
    let lent = store.file_range(handle(1), 0, BLOCK_BYTES).unwrap();
    write_part(&store, 2, 0, Durability::Synced).unwrap();
    let mut sent = vec![1; BLOCK_BYTES as usize];
    lent.file.read_at(&mut sent, 0).unwrap();
    assert!(is_zero(&sent));
}

#[test]
fn fill_spares_a_copy_that_shares_the_file() {
    let (_, files) = memory();
    let store = store_with_hole(&files);
    store.set_identity(ClusterId::from_bytes([1; 16]), ServerId::from_raw(1)).unwrap();
    store.allow_packs().unwrap();
    store.allow_links();
    let chunk = |raw| VersionedChunk { handle: handle(raw), version: version(1) };
    store.copy(chunk(1), chunk(2), CopyOptions::default()).unwrap();
    write_part(&store, 2, 0, Durability::Synced).unwrap();
    assert!(whole(&store, handle(1)).unwrap() == content_with(&[0, 3]));
    assert!(whole(&store, handle(2)).unwrap() == content_with(&[3]));
}
