//! Syncs that fail once: the kernel reports a failed write to one caller, and then considers the pages
//! written.

use super::background::checkpoint;
use super::*;

/// Enough chunks that a checkpoint syncs several in parallel.
const CHUNKS: u64 = 64;

fn open_in(files: &Arc<dyn Files>, seed: u64) -> Result<Store> {
    Store::open(&[directory()], options_with_long_log(), files.clone(), &SeededRandom::new(seed))
}

/// Chunks whose bytes are all in the log, and whose files are not synced. The first sync of the first chunk
/// will fail.
fn many() -> (MemoryFiles, Arc<dyn Files>, Store) {
    let (memory, files) = memory();
    let store = open_in(&files, 1).unwrap();
    for chunk in 1..=CHUNKS {
        store.create(handle(chunk), version(1)).unwrap();
        store.apply(handle(chunk), &append(1, pattern(1000, chunk))).unwrap().wait().unwrap();
    }
    memory.fail_sync_once("/disk/chunks/0000000000000001-");
    (memory, files, store)
}

/// Cuts the power and checks that everything acknowledged is there.
fn nothing_is_lost(memory: &MemoryFiles, files: &Arc<dyn Files>, store: Store) {
    memory.die_after(0);
    drop(store);
    memory.cut_power(&SeededRandom::new(1));
    let store = open_in(files, 2).unwrap();
    for chunk in 1..=CHUNKS {
        assert_eq!(whole(&store, handle(chunk)).unwrap(), pattern(1000, chunk), "{chunk}");
    }
}

#[test]
fn a_checkpoint_does_not_repeat_a_failed_sync() {
    let (memory, files, store) = many();
    let disk = &store.inner.disks[0];
    let failed = checkpoint::checkpoint(disk, checkpoint::CheckpointKind::Periodic);
    assert!(matches!(failed, Err(Error::DiskFailed { .. })), "{failed:?}");
    nothing_is_lost(&memory, &files, store);
}

#[test]
fn a_failed_sync_prevents_a_clean_close() {
    let (memory, files, store) = many();
    let failed = store.close();
    assert!(matches!(failed, Err(Error::DiskFailed { .. })), "{failed:?}");
    nothing_is_lost(&memory, &files, store);
}

#[test]
fn parallel_syncs_of_one_file_all_report_its_failure() {
    let (_memory, _files, store) = many();
    let disk = store.inner.disks[0].clone();
    let chunk = disk.chunk(handle(1)).unwrap();
    let sync = || disk.sync_file(&chunk, chunk.state.lock()).map(drop);
    let outcome = std::thread::scope(|threads| {
        let all: Vec<_> = (0..8).map(|_| threads.spawn(sync)).collect();
        all.into_iter().map(|thread| thread.join().unwrap()).collect::<Vec<_>>()
    });
    assert!(outcome.iter().all(Result::is_err), "{outcome:?}");
}

/// Makes a sync fail, and restarts the process without a reboot. The content that the replica reports
/// afterwards must survive a power cut. Returns false if the disk stopped before the log had the mutation:
/// then there was nothing to check.
fn claims_only_what_stays() -> bool {
    let (memory, files) = memory();
    let store = open_in(&files, 1).unwrap();
    store.create(handle(1), version(1)).unwrap();
    store.apply(handle(1), &append(1, pattern(1000, 1))).unwrap().wait().unwrap();
    memory.fail_sync_once("/disk/chunks");
    store.apply(handle(1), &append(2, pattern(100_000, 2))).unwrap().wait().unwrap_err();
    memory.die_after(0);
    drop(store);
    memory.kill();
    let claimed = open_in(&files, 2).unwrap().state(handle(1)).unwrap();
    memory.cut_power(&SeededRandom::new(3));
    let store = open_in(&files, 4).unwrap();
    let mut bytes = pattern(1000, 1).to_vec();
    if claimed.serial == Serial::from_raw(2) {
        bytes.extend_from_slice(&pattern(100_000, 2));
    }
    assert_eq!(whole(&store, handle(1)).unwrap(), bytes);
    let found = store.state(handle(1)).unwrap();
    assert_eq!((found.serial, found.length, found.corrupt), (claimed.serial, claimed.length, false));
    claimed.serial == Serial::from_raw(2)
}

#[test]
fn recovery_rewrites_chunk_bytes_after_a_failed_sync() {
    assert!((0..100).any(|_| claims_only_what_stays()), "the recovery never found the record");
}

#[test]
fn recovery_rewrites_the_log_after_a_failed_sync() {
    let (old, new) = (pattern(100_000, 1), pattern(70_000, 2));
    let changed = [&new[..], &old[new.len()..]].concat();
    for changes in 1..=24 {
        let (memory, files) = memory();
        let store = open_in(&files, 1).unwrap();
        store.create(handle(1), version(1)).unwrap();
        store.apply(handle(1), &append(1, old.clone())).unwrap().wait().unwrap();
        store.close().unwrap();
        drop(store);
        let store = open_in(&files, 2).unwrap();
        memory.fail_sync_once("/disk/log-");
        store.apply(handle(1), &write(2, 0, new.clone())).unwrap().wait().unwrap_err();
        memory.die_after(0);
        drop(store);
        memory.kill();
        memory.die_after(changes);
        drop(open_in(&files, 3));
        memory.cut_power(&SeededRandom::new(changes));
        let now = whole(&open_in(&files, 4).unwrap(), handle(1));
        let whole = now.as_ref().is_ok_and(|now| *now == old || now[..] == changed[..]);
        assert!(whole, "recovered for {changes} changes: {:?}", now.map(|bytes| bytes.len()));
    }
}

#[test]
fn closing_a_file_reports_failed_writes() {
    let (memory, files) = memory();
    let store = open_in(&files, 1).unwrap();
    let append_to = |chunk| {
        store.create(handle(chunk), version(1))?;
        store.apply(handle(chunk), &append(1, pattern(1000, chunk)))?.wait()
    };
    append_to(1).unwrap();
    memory.fail_writeback("/disk/chunks/0000000000000001-");
    // Open more unsynced files than allowed. The first one has to be closed then: its sync fails, which stops
    // the disk.
    let stopped = (2..=CHUNKS).find_map(|chunk| append_to(chunk).err());
    let checkpoint = checkpoint::checkpoint(&store.inner.disks[0], checkpoint::CheckpointKind::Periodic);
    memory.die_after(0);
    drop(store);
    memory.cut_power(&SeededRandom::new(1));
    assert_eq!(whole(&open_in(&files, 2).unwrap(), handle(1)).unwrap(), pattern(1000, 1));
    assert!(matches!(stopped, Some(Error::DiskFailed { .. })) && checkpoint.is_err(), "{stopped:?}");
}
