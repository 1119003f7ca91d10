//! Errors that come and go: they are no damage, stop no disk unless a write or sync has failed, and lose nothing.

use std::collections::BTreeMap;

use gfs_memory_files::{Fault, FileOperation};
use gfs_proto::time::UnixMs;
use rustix::io::Errno;

use super::*;

/// Rounds after which every bad block was read again.
const RECHECK_ROUNDS: usize = 17;

fn recheck(store: &Store) {
    (0..RECHECK_ROUNDS).for_each(|_| store.look_after_disk(0, UnixMs::default()).unwrap());
}

fn health(store: &Store) -> gfs_proto::pb::DiskHealth {
    store.disk_reports(UnixMs::default(), Duration::MAX).remove(0).1.unwrap()
}

fn with_chunk(store: &Store, chunk: u64, length: usize) -> Bytes {
    let bytes = pattern(length, chunk);
    store.create(handle(chunk), version(1)).unwrap();
    store.apply(handle(chunk), &append(1, bytes.clone())).unwrap().wait().unwrap();
    bytes
}

#[test]
fn a_read_error_is_no_damage_and_ends_with_its_cause() {
    for operation in [FileOperation::Open, FileOperation::Read] {
        for error in [Errno::IO, Errno::ACCESS, Errno::NOENT] {
            let (memory, files) = memory();
            let store = open_in(&files, 1).unwrap();
            let bytes = with_chunk(&store, 1, 150_000);
            store.inner.disks[0].open_files.close_all();
            memory.inject(Fault::new(&[operation], error).in_paths("/chunks/"));
            let cause = std::io::Error::from(error).to_string();
            assert_eq!(
                whole(&store, handle(1)),
                Err(Error::Unreadable { handle: handle(1), block: 0, cause })
            );
            let errors = health(&store).io_errors;
            recheck(&store);
            let bad = store.condition(handle(1)).bad;
            assert_eq!((bad.unreadable.count(), bad.corrupt.count()), (3, 0));
            // Guard error_is_damage.
            assert!(!store.state(handle(1)).unwrap().corrupt);
            assert!(errors > 0 && health(&store).io_errors == errors, "a bad block counts once");
            memory.end_faults();
            recheck(&store);
            assert_eq!(store.take_changed_conditions(), [handle(1)]);
            assert!(store.condition(handle(1)).bad.is_empty());
            assert_eq!(whole(&store, handle(1)).unwrap(), bytes);
        }
    }
}

#[test]
fn a_flagged_replica_counts_again_once_it_verifies() {
    let (memory, files) = memory();
    let store = open_in(&files, 1).unwrap();
    let bytes = with_chunk(&store, 1, 150_000);
    memory.flip_bit(&chunk_path(&memory), 8 * 70_000);
    assert_eq!(store.verify(handle(1)).unwrap(), [1]);
    assert_eq!(store.read(handle(1), 2 * BLOCK_BYTES, 100).unwrap().data, bytes[131_072..131_172]);
    store.close().unwrap();
    // Earlier releases have stored the same flag.
    let store = open_in(&files, 2).unwrap();
    assert_eq!(store.condition(handle(1)).bad.unreadable.count(), 3);
    recheck(&store);
    assert_eq!(store.condition(handle(1)).bad.iter().collect::<Vec<_>>(), [1]);
    memory.flip_bit(&chunk_path(&memory), 8 * 70_000);
    recheck(&store);
    assert!(store.condition(handle(1)).bad.is_empty());
    store.close().unwrap();
    assert!(!open_in(&files, 3).unwrap().state(handle(1)).unwrap().corrupt);
}

#[test]
fn an_adoption_with_gaps_keeps_the_blocks_that_it_cannot_replace() {
    let (memory, files) = memory();
    let store = open_in(&files, 1).unwrap();
    let bytes = with_chunk(&store, 1, 150_000);
    let path = chunk_path(&memory);
    [10, 70_000].into_iter().for_each(|byte| memory.flip_bit(&path, 8 * byte));
    assert_eq!(store.verify(handle(1)).unwrap(), [0, 1]);
    store.store_version(handle(1), version(2), Membership::Base).unwrap();
    let (content, gaps) = (store.content(handle(1)).unwrap(), [1].into_iter().collect());
    let known = KnownBlocks { gaps, ..Default::default() };
    let mut adoption = store.begin_adoption_with(handle(1), version(2), content, Origin::Own, known).unwrap();
    assert_eq!(adoption.missing_ranges().pop(), Some(0..BLOCK_BYTES));
    adoption.write(0, &bytes[..BLOCK_BYTES as usize]).unwrap();
    assert!(adoption.commit().unwrap().corrupt);
    assert_eq!(store.condition(handle(1)).bad.iter().collect::<Vec<_>>(), [1]);
    // Guard gap_overwritten: the bytes of the gap are still there.
    memory.flip_bit(&path, 8 * 70_000);
    assert_eq!(whole(&store, handle(1)).unwrap(), bytes);
}

/// Uses every kind of file of the store. Returns the acknowledged bytes of each chunk that must still be there.
fn work(store: &Store) -> BTreeMap<ChunkHandle, Bytes> {
    let mut acknowledged = BTreeMap::new();
    for chunk in 1..=6 {
        let mut bytes = pattern(if chunk % 2 == 0 { 1_000 } else { 140_000 }, chunk).to_vec();
        let mut mutations = vec![append(1, pattern(30_000, 7)), write(2, 500, pattern(50_000, 8))];
        let created = store.create_with_content(handle(chunk), bytes.clone().into());
        if created.and_then(|(_, ticket)| ticket.wait()).is_err() {
            continue;
        }
        drop(store.file_range(handle(chunk), 0, BLOCK_BYTES));
        mutations.truncate(chunk as usize % 3);
        for mutation in mutations {
            let serial = store.state(handle(chunk)).map_or(mutation.serial, |state| state.serial.next());
            let Ok(ticket) = store.apply(handle(chunk), &Mutation { serial, ..mutation.clone() }) else {
                break;
            };
            let offset =
                if mutation.kind == MutationKind::Append { bytes.len() } else { mutation.offset as usize };
            if ticket.wait().is_err() {
                // The mutation may or may not be there.
                bytes.truncate(offset);
                break;
            }
            bytes.resize(bytes.len().max(offset + mutation.data.len()), 0);
            bytes[offset..offset + mutation.data.len()].copy_from_slice(&mutation.data);
        }
        acknowledged.insert(handle(chunk), bytes.into());
        let kind = background::checkpoint::CheckpointKind::Periodic;
        drop(background::checkpoint::checkpoint(&store.inner.disks[0], kind));
        drop((store.scrub(1 << 20), store.renew_stamps(), store.compact_packs()));
    }
    acknowledged.remove(&handle(3));
    drop(store.delete(handle(3), version(1)));
    acknowledged
}

fn with_packs(files: &Arc<dyn Files>) -> Store {
    let store = open_in(files, 1).unwrap();
    store.set_identity(ClusterId::from_bytes([3; 16]), ServerId::from_raw(4)).unwrap();
    store.allow_packs().unwrap();
    store
}

fn assert_has(store: &Store, acknowledged: &BTreeMap<ChunkHandle, Bytes>, case: &str) {
    recheck(store);
    for (chunk, bytes) in acknowledged {
        let read =
            store.read(*chunk, 0, bytes.len() as u32).unwrap_or_else(|error| panic!("{case}: {error}"));
        assert!(read.data == bytes, "{case}: {chunk} has other bytes");
        assert!(store.condition(*chunk).bad.is_empty() && !store.state(*chunk).unwrap().partial, "{case}");
    }
}

#[test]
fn only_a_failed_write_or_sync_stops_the_disk() {
    let mut stopped = 0;
    for (operation, error) in
        FileOperation::ALL.into_iter().flat_map(|at| Fault::ERRORS.map(|error| (at, error)))
    {
        for (after, one_in) in [(0, 3), (2, 2), (5, 1)] {
            let case = format!("{operation:?} fails with {error:?} after {after} calls, one in {one_in}");
            let (memory, files) = memory();
            let store = with_packs(&files);
            memory.inject(Fault::new(&[operation], error).after(after).one_in(one_in).times(20));
            let acknowledged = work(&store);
            memory.end_faults();
            if store.failed_disk_count() == 0 {
                assert_has(&store, &acknowledged, &case);
                with_chunk(&store, 9, 100_000);
            } else {
                assert!(operation.is_write_or_sync(), "{case}: {:?}", store.disks());
                stopped += 1;
            }
            memory.die_after(0);
            drop(store);
            memory.kill();
            assert_has(
                &open_in(&files, 2).unwrap_or_else(|error| panic!("{case}: {error}")),
                &acknowledged,
                &case,
            );
        }
    }
    assert!(stopped > 0, "no fault has hit a write");
}

#[test]
fn an_error_during_a_start_loses_nothing() {
    let (crashed, files) = memory();
    let store = with_packs(&files);
    let mut acknowledged = work(&store);
    // Only the log has these bytes after the power cut.
    acknowledged.insert(handle(7), with_chunk(&store, 7, 20_000));
    store.create_with_content(handle(8), pattern(900, 8)).unwrap().1.wait().unwrap();
    acknowledged.insert(handle(8), pattern(900, 8));
    crashed.die_after(0);
    drop(store);
    crashed.cut_power(&SeededRandom::new(1));
    for operation in FileOperation::ALL.into_iter().filter(|operation| !operation.is_write_or_sync()) {
        for error in [Errno::IO, Errno::NOENT] {
            for after in 0.. {
                let case = format!("{operation:?} fails with {error:?} after {after} calls");
                let memory = crashed.duplicate();
                let files: Arc<dyn Files> = Arc::new(memory.clone());
                memory.inject(Fault::new(&[operation], error).after(after).times(4));
                let first = open_in(&files, 2);
                memory.end_faults();
                let store =
                    first.or_else(|_| open_in(&files, 3)).unwrap_or_else(|error| panic!("{case}: {error}"));
                assert_has(&store, &acknowledged, &case);
                if memory.injected_failures().is_empty() {
                    break;
                }
            }
        }
    }
}
