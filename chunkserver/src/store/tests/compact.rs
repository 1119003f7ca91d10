//! Tests of how the space in packs is freed. Holes in memory are zeros and free nothing, as on Btrfs.

use gfs_memory_files::FileOperation;

use super::packs::{extend, files_in, open_with_packs, put, regrant};
use super::*;

const LENGTH: usize = 8000;

fn content(chunk: u64) -> Bytes {
    pattern(LENGTH, chunk)
}
/// A store that was restarted with these replicas, out of 1 to 12 in one pack.
fn with_survivors(files: &Arc<dyn Files>, survivors: &[u64]) -> Store {
    let store = open_with_packs(files, 1);
    (1..=12).for_each(|chunk| put(&store, chunk, &content(chunk)).unwrap());
    for chunk in (1..=12).filter(|chunk| !survivors.contains(chunk)) {
        store.delete(handle(chunk), version(1)).unwrap();
    }
    store.close().unwrap();
    open_in(files, 2).unwrap()
}
fn pack_sizes(memory: &MemoryFiles) -> Vec<usize> {
    files_in(memory, "/disk/packs").iter().map(|pack| memory.file_content(pack).unwrap().len()).collect()
}
fn has_all(store: &Store, chunks: &[u64]) -> bool {
    chunks.iter().all(|chunk| whole(store, handle(*chunk)) == Ok(content(*chunk)))
}

#[test]
fn pack_is_compacted_when_half_of_it_is_freed() {
    let (memory, files) = memory();
    let store = with_survivors(&files, &[1, 2, 3, 4, 5, 6, 7]);
    assert_eq!(store.compact_packs(), CompactionReport::default());
    store.delete(handle(7), version(1)).unwrap();
    assert_eq!(store.compact_packs().packs, 0, "more deletions may follow");
    assert_eq!(store.pack_totals()[0].freed_bytes, 6 * 8192);
    let before = store.list();
    let expected = CompactionReport { packs: 1, moved_bytes: 6 * LENGTH as u64, corrupt: vec![] };
    assert_eq!(store.compact_packs(), expected);
    assert_eq!((pack_sizes(&memory), store.list()), (vec![5 * 8192 + LENGTH], before));
    assert!(has_all(&store, &[1, 2, 3, 4, 5, 6]));
    let totals = store.pack_totals().remove(0);
    assert_eq!((totals.packs, totals.freed_bytes), (1, 0));
}

#[test]
fn pack_that_is_being_filled_is_compacted_too() {
    let (memory, files) = memory();
    let store = open_with_packs(&files, 1);
    put(&store, 1, &content(1)).unwrap();
    for chunk in 2..=17 {
        assert_eq!(store.compact_packs().packs + store.compact_packs().packs, 0, "little is freed");
        put(&store, chunk, &pattern(64 << 10, chunk)).unwrap();
        store.delete(handle(chunk), version(1)).unwrap();
    }
    assert_eq!(store.compact_packs().packs + store.compact_packs().packs, 1);
    assert!(pack_sizes(&memory) == [LENGTH] && has_all(&store, &[1]));
}

#[test]
fn full_disk_is_compacted_and_takes_replicas_again() {
    let (memory, files) = memory();
    with_survivors(&files, &[5]).close().unwrap();
    let headroom_bytes = 1 << 20;
    let options = Options { headroom_bytes, ..options() };
    let store = Store::open(&[directory()], options, files, &SeededRandom::new(3)).unwrap();
    memory.resize(used(&memory) + headroom_bytes);
    assert!(matches!(put(&store, 20, &content(20)), Err(Error::DiskFull { .. })));
    assert_eq!(store.compact_packs().packs, 1);
    put(&store, 20, &content(20)).unwrap();
    assert!(has_all(&store, &[5, 20]));
}

#[test]
fn compaction_without_space_loses_nothing() {
    let (memory, files) = memory();
    let store = with_survivors(&files, &[1, 2, 3]);
    memory.resize(used(&memory) + 10_000);
    assert_eq!(store.compact_packs().packs, 0);
    assert!(has_all(&store, &[1, 2, 3]) && store.disks()[0].failure.is_none());
    memory.resize(1 << 30);
    assert_eq!((0..100).map(|_| store.compact_packs().packs).sum::<u64>(), 1, "it is tried again");
    assert!(has_all(&store, &[1, 2, 3]));
}

#[test]
fn damaged_replica_is_reported_and_not_moved() {
    let (memory, files) = memory();
    let store = with_survivors(&files, &[1, 2]);
    memory.flip_bit(&files_in(&memory, "/disk/packs")[0], 9);
    let expected = CompactionReport { packs: 0, moved_bytes: LENGTH as u64, corrupt: vec![handle(1)] };
    assert_eq!(store.compact_packs(), expected);
    assert!(store.state(handle(1)).unwrap().corrupt && has_all(&store, &[2]));
    store.delete(handle(1), version(1)).unwrap();
    assert_eq!(pack_sizes(&memory), [LENGTH]);
}

#[test]
fn replicas_may_change_during_a_compaction() {
    let (memory, files) = memory();
    let store = with_survivors(&files, &[1, 2, 3, 4]);
    let blocked = memory.block_operation(FileOperation::Sync, "/disk/packs");
    let compacting = store.clone();
    let round = std::thread::spawn(move || compacting.compact_packs());
    assert!(blocked.wait_for_blocked_threads(1));
    store.delete(handle(1), version(1)).unwrap();
    extend(&store, 2, &"more".into()).unwrap();
    regrant(&store, 3).unwrap();
    drop(blocked);
    let round = round.join().unwrap();
    assert_eq!((round.packs, round.moved_bytes), (1, 2 * LENGTH as u64));
    assert_eq!(store.pack_totals()[0].freed_bytes, 2 * 8192, "the unused copies are freed");
    memory.cut_power(&SeededRandom::new(1));
    drop(store);
    let store = open_in(&files, 3).unwrap();
    let adopted: Vec<_> = store.list().iter().map(|replica| replica.adopted.raw()).collect();
    assert!(adopted == [2, 2, 1] && has_all(&store, &[3, 4]));
    assert_eq!(whole(&store, handle(2)).unwrap(), [&content(2)[..], b"more"].concat());
}

// Guards moved_unsynced and hole_too_early.
#[test]
fn power_cut_during_a_compaction_loses_nothing() {
    let (before, files) = memory();
    with_survivors(&files, &[2, 7, 12]).close().unwrap();
    for (changes, seed) in (0..100).flat_map(|changes| (0..8).map(move |seed| (changes, seed))) {
        let memory = before.duplicate();
        let files: Arc<dyn Files> = Arc::new(memory.clone());
        let store = open_in(&files, 3).unwrap();
        memory.die_after(changes);
        store.compact_packs();
        let has_died = memory.is_dead();
        memory.cut_power(&SeededRandom::new(seed));
        drop(store);
        let store = open_in(&files, 4).unwrap();
        assert!(has_all(&store, &[2, 7, 12]), "after {changes} changes, seed {seed}");
        assert!(store.list().iter().all(|replica| !replica.corrupt && !replica.partial));
        store.compact_packs();
        assert!(pack_sizes(&memory).iter().sum::<usize>() < 6 * 8192, "after {changes} changes, seed {seed}");
        if !has_died && seed == 7 {
            return;
        }
    }
    panic!("the compaction never ended");
}

#[test]
fn missed_and_filled_holes_are_made_after_a_start() {
    let (memory, files) = memory();
    let survivors = [2, 3, 4, 6, 7, 8, 9, 10];
    with_survivors(&files, &survivors).close().unwrap();
    let path = files_in(&memory, "/disk/packs").remove(0);
    let with_holes = memory.file_content(&path).unwrap();
    let pack = files.open(&path, files::Open::Existing).unwrap();
    [0, 4, 11].iter().for_each(|place| pack.write_at(&content(0), place * 8192).unwrap());
    let store = open_in(&files, 3).unwrap();
    assert_eq!(store.compact_packs().packs, 0);
    assert!(memory.file_content(&path).unwrap() == with_holes && has_all(&store, &survivors));
}
