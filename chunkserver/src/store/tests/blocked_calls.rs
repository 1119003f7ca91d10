//! Some tests block one operation, and check that other operations don't wait for it. Others count
//! operations, and check that no work is repeated.

use gfs_memory_files::FileOperation;

use super::background::checkpoint;
use super::tally::Tally;
use super::*;

/// A store in which each chunk has bytes that are durable in the log, but not in the chunk's file.
fn many(chunks: u64) -> (MemoryFiles, Arc<dyn Files>, Store) {
    let (memory, files) = memory();
    let store = open_in(&files, 1).unwrap();
    for chunk in 1..=chunks {
        store.create(handle(chunk), version(1)).unwrap();
        store.apply(handle(chunk), &append(1, pattern(100, chunk))).unwrap().wait().unwrap();
    }
    (memory, files, store)
}

#[test]
fn hanging_file_open_blocks_no_other_disk() {
    let (memory, files) = memory();
    let directories = ["/a", "/b"].map(PathBuf::from);
    let store = Store::open(&directories, options(), files, &SeededRandom::new(1)).unwrap();
    for (disk, chunk) in store.inner.disks.iter().zip(1..) {
        replicas::life_cycle::create_empty(disk, handle(chunk), version(1), EmptyReplicaKind::Fresh(None))
            .unwrap();
    }
    let held = memory.block_operation(FileOperation::Open, "/a/chunks");
    let append_to = |chunk| {
        let store = store.clone();
        move || store.apply(handle(chunk), &append(1, pattern(10, chunk))).and_then(Ticket::wait)
    };
    let first = std::thread::spawn(append_to(1));
    assert!(held.wait_for_blocked_threads(1));
    assert_eq!(soon(append_to(2)), Some(Ok(())), "the append waited for the other disk");
    drop(held);
    first.join().unwrap().unwrap();
}

#[test]
fn small_writes_to_a_hanging_disk_leave_threads_for_other_tasks() {
    let (memory, _files, store) = many(8);
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).build().unwrap();
    // Dropped before the runtime, which waits for its tasks.
    let held = memory.block_operation(FileOperation::Write, "/disk/chunks");
    for chunk in 1..=8 {
        let store = store.clone();
        runtime.spawn(async move { store.apply(handle(chunk), &append(2, pattern(10, chunk))).map(drop) });
    }
    assert!(held.wait_for_blocked_threads(8), "some tasks did not run");
    let (done, ended) = std::sync::mpsc::channel();
    runtime.spawn(async move { done.send(()).unwrap_or_default() });
    ended.recv_timeout(Duration::from_secs(20)).unwrap();
    drop(held);
}

#[test]
fn a_checkpoint_syncs_files_in_parallel() {
    let (memory, _files, store) = many(64);
    let disk = store.inner.disks[0].clone();
    let held = memory.block_operation(FileOperation::Sync, "/disk/chunks");
    let checkpoint =
        std::thread::spawn(move || checkpoint::checkpoint(&disk, checkpoint::CheckpointKind::Periodic));
    assert!(held.wait_for_blocked_threads(2), "only one sync at a time");
    drop(held);
    checkpoint.join().unwrap().unwrap();
}

#[test]
fn recovery_syncs_files_in_parallel() {
    let (memory, files, store) = many(64);
    memory.die_after(0);
    drop(store);
    memory.kill();
    let held = memory.block_operation(FileOperation::Sync, "/disk/chunks");
    let opening = std::thread::spawn(move || open_in(&files, 2));
    assert!(held.wait_for_blocked_threads(2), "only one sync at a time");
    drop(held);
    let store = opening.join().unwrap().unwrap();
    for chunk in 1..=64 {
        assert_eq!(whole(&store, handle(chunk)).unwrap(), pattern(100, chunk));
    }
}

#[test]
fn disks_are_recovered_in_parallel() {
    let (memory, files) = memory();
    let directories = ["/a", "/b"].map(PathBuf::from);
    let open = move |seed| Store::open(&directories, options(), files.clone(), &SeededRandom::new(seed));
    drop(open(1).unwrap());
    let held = memory.block_operation(FileOperation::Sync, "table.new");
    let opening = std::thread::spawn(move || open(2));
    assert!(held.wait_for_blocked_threads(2), "only one sync at a time");
    drop(held);
    assert_eq!(opening.join().unwrap().unwrap().failed_disk_count(), 0);
}

#[test]
fn the_scrubber_locks_only_the_current_chunk() {
    let (_memory, _files, store) = many(10);
    // A scrubber that looked at all chunks would wait for this lock. With a million chunks, it would also
    // copy their list every second.
    let (_, last) = store.find(handle(10)).unwrap();
    let held = last.state.lock();
    let scrubber = store.clone();
    let scrubbed = soon(move || scrubber.scrub(1).unwrap().bytes);
    drop(held);
    assert_eq!(scrubbed, Some(100));
}

#[test]
fn recovery_does_not_scan_all_names_for_each_chunk() {
    let (_memory, files, store) = many(1000);
    store.close().unwrap();
    drop(store);
    let (opened, _, comparisons) = Tally::of(|| open_in(&files, 2));
    assert_eq!(opened.unwrap().list().len(), 1000);
    assert!((1000..50_000).contains(&comparisons), "{comparisons}");
}

#[test]
fn recovery_does_not_copy_requests_for_each_mutation() {
    let (memory, files) = memory();
    let store = open_in(&files, 1).unwrap();
    store.create(handle(1), version(1)).unwrap();
    for serial in 1..=200 {
        let mutation = Mutation {
            request: request(serial),
            durability: Durability::Deferred,
            ..append(serial, pattern(100, serial))
        };
        store.apply(handle(1), &mutation).unwrap().wait().unwrap();
    }
    memory.die_after(0);
    drop(store);
    memory.kill();
    // Damage the last mutation, so that the recovery checks each mutation separately.
    memory.flip_bit(&chunk_path(&memory), 19_950 * 8);
    let (store, copies, _) = Tally::of(|| open_in(&files, 2).unwrap());
    assert_eq!(store.state(handle(1)).unwrap().serial, Serial::from_raw(199));
    assert!(copies < 20, "{copies}");
}

#[test]
fn a_disk_that_hangs_at_the_start_is_left_out_until_it_answers() {
    let (memory, files) = memory();
    let directories = ["/a", "/b"].map(PathBuf::from);
    let open = || Store::open(&directories, options(), files.clone(), &SeededRandom::new(1)).unwrap();
    open().close().unwrap();
    let held = memory.block_operation(FileOperation::Open, "/b");
    let store = open();
    assert_eq!((store.disk_count(), store.lacks_disks()), (1, true));
    drop(held);
    // The thread that hung has the directory's lock for a moment.
    let is_back = |_| {
        std::thread::sleep(Duration::from_millis(20));
        store.can_open_more(&options(), files.clone(), &SeededRandom::new(2))
    };
    assert!((0..1000).any(is_back));
    store.close().unwrap();
    assert_eq!(open().disk_count(), 2);
}
