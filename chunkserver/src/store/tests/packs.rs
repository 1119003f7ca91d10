//! Tests of small replicas that share a file.

use std::collections::BTreeMap;

use super::background::checkpoint;
use super::disk::free_space;
use super::*;

pub(super) fn open_with_packs(files: &Arc<dyn Files>, seed: u64) -> Store {
    let store = open_in(files, seed).unwrap();
    store.allow_packs().unwrap();
    store
}
pub(super) fn put(store: &Store, chunk: u64, data: &Bytes) -> Result<()> {
    store.create_with_content(handle(chunk), data.clone())?.1.wait()
}
pub(super) fn files_in(memory: &MemoryFiles, directory: &str) -> Vec<PathBuf> {
    memory.paths().into_iter().filter(|path| path.starts_with(directory)).collect()
}
/// Gives a replica the next version with the content that it has, as a grant does.
pub(super) fn regrant(store: &Store, chunk: u64) -> Result<ChunkVersion> {
    let next = store.state(handle(chunk))?.version.next();
    store.store_version(handle(chunk), next, Membership::Base)?;
    store.begin_adoption(handle(chunk), next, store.content(handle(chunk))?, Origin::Own)?.commit()?;
    Ok(next)
}
pub(super) fn extend(store: &Store, chunk: u64, data: &Bytes) -> Result<()> {
    let version = regrant(store, chunk)?;
    store.apply(handle(chunk), &Mutation { version, ..append(1, data.clone()) })?.wait()
}
/// Copies a content from another server, as a repair does.
fn fetch(store: &Store, chunk: u64, data: &Bytes) -> Result<()> {
    store.store_version(handle(chunk), version(2), Membership::Joiner)?;
    let block_crcs = data.chunks(BLOCK_BYTES as usize).map(crc32fast::hash).collect();
    let content = Content { length: data.len() as u32, block_crcs, ..Content::default() };
    let mut adoption = store.begin_adoption(handle(chunk), version(2), content, Origin::Unknown)?;
    adoption.write(0, data)?;
    adoption.commit().map(drop)
}

#[test]
fn small_copies_are_packed() {
    let (memory, files) = memory();
    let store = open_with_packs(&files, 1);
    let contents = [1, 64 << 10, (64 << 10) + 1].map(|length| pattern(length, 1));
    (1..).zip(&contents).for_each(|(chunk, data)| fetch(&store, chunk, data).unwrap());
    let [source, target] = [2, 4].map(|chunk| VersionedChunk { handle: handle(chunk), version: version(2) });
    store.copy(source, target, CopyOptions::default()).unwrap();
    assert_eq!((files_in(&memory, "/disk/packs").len(), files_in(&memory, "/disk/chunks").len()), (1, 1));
    memory.cut_power(&SeededRandom::new(1));
    drop(store);
    let store = open_in(&files, 2).unwrap();
    assert!((1..).zip(&contents).all(|(chunk, data)| whole(&store, handle(chunk)).unwrap() == data));
    assert_eq!(whole(&store, handle(4)).unwrap(), contents[1]);
}

#[test]
fn abandoned_copy_frees_its_place() {
    let (_, files) = memory();
    let store = open_with_packs(&files, 1);
    put(&store, 1, &pattern(100, 1)).unwrap();
    store.store_version(handle(2), version(1), Membership::Joiner).unwrap();
    let content = store.content(handle(1)).unwrap();
    let mut adoption = store.begin_adoption(handle(2), version(1), content, Origin::Unknown).unwrap();
    adoption.write(0, &pattern(100, 1)).unwrap();
    drop(adoption);
    assert_eq!(store.pack_totals()[0].freed_bytes, 4096);
}

#[test]
fn disk_without_inodes_is_full_and_starts_again() {
    let (memory, files) = memory();
    let store = open_with_packs(&files, 1);
    put(&store, 1, &pattern(100, 1)).unwrap();
    memory.set_inodes(memory.paths().len() as u64 + free_space::INODES_RESERVED + 1);
    let large = pattern(70_000, 2);
    fetch(&store, 2, &large).unwrap();
    let is_full = |outcome| matches!(outcome, Err(Error::DiskFull { .. }));
    assert!(is_full(fetch(&store, 3, &large)) && is_full(put(&store, 4, &large)));
    assert!(is_full(extend(&store, 1, &large)));
    let report = store.disks().remove(0);
    assert_eq!((report.free_bytes, report.free_inodes, report.failure), (0, Some(0), None));
    // Each checkpoint makes a file.
    for _ in 0..2 * free_space::INODES_RESERVED {
        checkpoint::checkpoint(&store.inner.disks[0], checkpoint::CheckpointKind::Periodic).unwrap();
    }
    store.close().unwrap();
    let store = open_in(&files, 2).unwrap();
    assert!(is_full(put(&store, 5, &pattern(100, 5))), "a new pack needs an inode");
    store.delete(handle(2), version(2)).unwrap();
    assert!(store.disks()[0].free_bytes > 0);
    put(&store, 5, &pattern(100, 5)).unwrap();
}

#[test]
fn small_drafts_share_a_file_and_need_one_sync_each() {
    let (memory, files) = memory();
    let store =
        Store::open(&[directory()], options_with_long_log(), files.clone(), &SeededRandom::new(1)).unwrap();
    store.allow_packs().unwrap();
    let before = memory.sync_count();
    let contents = [1, 4096, 4097, 64 << 10].map(|length| pattern(length, 1));
    (1..).zip(&contents).for_each(|(chunk, data)| put(&store, chunk, data).unwrap());
    assert_eq!(memory.sync_count() - before, 4);
    assert_eq!((files_in(&memory, "/disk/packs").len(), files_in(&memory, "/disk/chunks").len()), (1, 0));
    memory.cut_power(&SeededRandom::new(1));
    drop(store);
    let store = open_in(&files, 2).unwrap();
    assert!((1..).zip(&contents).all(|(chunk, data)| whole(&store, handle(chunk)).unwrap() == data));
    assert!(store.list().iter().all(|replica| !replica.corrupt && !replica.partial));
    assert!(matches!(store.file_range(handle(4), 0, BLOCK_BYTES), Err(Error::NotFromFile { .. })));
}

#[test]
fn format_changes_only_when_packs_are_allowed() {
    let (memory, files) = memory();
    let format = || memory.file_content(&directory().join("identity")).unwrap()[..17].to_vec();
    let store = open_in(&files, 1).unwrap();
    put(&store, 1, &pattern(100, 1)).unwrap();
    assert_eq!((format(), files_in(&memory, "/disk/packs")), (b"gfs-chunkserver 2".to_vec(), vec![]));
    store.allow_packs().unwrap();
    store.set_identity(ClusterId::from_bytes([1; 16]), ServerId::from_raw(1)).unwrap();
    drop(store);
    let store = open_in(&files, 2).unwrap();
    put(&store, 2, &pattern(100, 2)).unwrap();
    assert_eq!((format(), files_in(&memory, "/disk/packs").len()), (b"gfs-chunkserver 3".to_vec(), 1));
    assert_eq!(whole(&store, handle(1)).unwrap(), pattern(100, 1));
}

#[test]
fn freed_places_become_holes_and_empty_packs_go() {
    let (memory, files) = memory();
    let store = open_with_packs(&files, 1);
    let data = pattern(4096, 1);
    (1..=3).for_each(|chunk| put(&store, chunk, &data).unwrap());
    assert!(store.delete(handle(1), version(1)).unwrap());
    extend(&store, 3, &pattern(10, 2)).unwrap();
    let pack = memory.file_content(&files_in(&memory, "/disk/packs")[0]).unwrap();
    assert_eq!(pack, [&[0; 4096], &data[..], &[0; 4096]].concat());
    assert_eq!(whole(&store, handle(3)).unwrap(), [&data[..], &pattern(10, 2)].concat());
    store.close().unwrap();
    let store = open_in(&files, 2).unwrap();
    store.store_version(handle(2), version(2), Membership::Joiner).unwrap();
    assert_eq!(files_in(&memory, "/disk/packs"), Vec::<PathBuf>::new());
}

#[test]
fn full_pack_is_followed_by_another() {
    let (memory, files) = memory();
    let store = open_with_packs(&files, 1);
    let (data, fit) = (pattern(64 << 10, 1), u64::from(disk::pack::PACK_BYTES / BLOCK_BYTES));
    (0..=fit).for_each(|chunk| put(&store, chunk, &data).unwrap());
    assert_eq!(files_in(&memory, "/disk/packs").len(), 2);
    (0..fit).for_each(|chunk| assert!(store.delete(handle(chunk), version(1)).unwrap()));
    store.close().unwrap();
    assert_eq!(files_in(&memory, "/disk/packs").len(), 1);
    assert_eq!(whole(&open_in(&files, 2).unwrap(), handle(fit)).unwrap(), data);
}

#[test]
fn damage_in_a_pack_costs_one_replica_and_is_repaired() {
    let (memory, files) = memory();
    let store = open_with_packs(&files, 1);
    let data = pattern(3000, 1);
    (1..=2).for_each(|chunk| put(&store, chunk, &data).unwrap());
    let pack = files_in(&memory, "/disk/packs").remove(0);
    files.open(&pack, files::Open::Existing).unwrap().write_at(&[!data[7]], 7).unwrap();
    assert_eq!(store.scrub(u64::MAX).unwrap().corrupt, [(handle(1), 0)]);
    assert!(matches!(whole(&store, handle(1)), Err(Error::Corrupt { .. })));
    store.store_version(handle(1), version(2), Membership::Base).unwrap();
    let content = store.content(handle(1)).unwrap();
    let mut repair = store.begin_adoption(handle(1), version(2), content, Origin::Own).unwrap();
    assert_eq!(repair.missing_ranges().len(), 1);
    repair.write(0, &data).unwrap();
    repair.commit().unwrap();
    assert!((1..=2).all(|chunk| whole(&store, handle(chunk)).unwrap() == data));
    extend(&store, 1, &data).unwrap();
    store.close().unwrap();
    files.remove(&pack).unwrap();
    let corrupt: Vec<_> = open_in(&files, 2).unwrap().list().iter().map(|replica| replica.corrupt).collect();
    assert_eq!(corrupt, [false, true], "a missing pack is noticed at the start");
}

#[test]
fn full_disk_refuses_a_draft_and_keeps_the_others() {
    let (memory, files) = memory();
    let store = open_with_packs(&files, 1);
    put(&store, 1, &pattern(100, 1)).unwrap();
    memory.resize(used(&memory) + 1000);
    assert!(matches!(put(&store, 2, &pattern(60_000, 2)), Err(Error::DiskFull { .. })));
    assert_eq!((store.list().len(), whole(&store, handle(1)).unwrap()), (1, pattern(100, 1)));
}

#[test]
fn failed_sync_of_a_pack_stops_the_disk_and_keeps_the_log() {
    let (memory, files) = memory();
    let store = open_with_packs(&files, 1);
    put(&store, 1, &pattern(100, 1)).unwrap();
    memory.fail_sync_once("/disk/packs");
    assert!(matches!(store.close(), Err(Error::DiskFailed { .. })));
    memory.cut_power(&SeededRandom::new(1));
    drop(store);
    assert_eq!(whole(&open_in(&files, 2).unwrap(), handle(1)).unwrap(), pattern(100, 1));
}

/// Stores, regrants, extends and deletes replicas until a step fails. Returns the contents that each replica may have
/// afterwards; `None` stands for no replica.
fn work_until_failure(store: &Store) -> BTreeMap<u64, Vec<Option<Bytes>>> {
    let mut possible = BTreeMap::new();
    for chunk in 1..=9 {
        // Enough bytes that the log needs checkpoints.
        let data = pattern(60_000 + chunk as usize, chunk);
        let longer = Bytes::from([&data[..], b"more"].concat());
        let mut step = |after: Option<&Bytes>, work: &dyn Fn() -> Result<()>| {
            let contents = possible.entry(chunk).or_insert(vec![None]);
            let is_done = work().is_ok();
            contents.retain(|_| !is_done);
            contents.push(after.cloned());
            is_done
        };
        let is_done = step(Some(&data), &|| put(store, chunk, &data))
            && match chunk % 4 {
                0 => step(None, &|| store.delete(handle(chunk), version(1)).map(drop)),
                1 => step(Some(&data), &|| regrant(store, chunk).map(drop)),
                2 => step(Some(&longer), &|| extend(store, chunk, &"more".into())),
                _ => true,
            };
        if !is_done {
            break;
        }
    }
    possible
}

#[test]
fn power_cut_at_any_moment_loses_nothing_acknowledged() {
    for changes in 0..1000 {
        let (memory, files) = memory();
        let store = open_with_packs(&files, 1);
        memory.die_after(changes);
        let possible = work_until_failure(&store);
        store.close().unwrap_or_default();
        let has_died = memory.is_dead();
        memory.cut_power(&SeededRandom::new(changes));
        drop(store);
        memory.die_after(u64::MAX);
        // What the recovery has restored must survive the next cut, too.
        let recovered = open_in(&files, 2).unwrap();
        memory.cut_power(&SeededRandom::new(changes + 1));
        drop(recovered);
        let store = open_in(&files, 3).unwrap();
        for (chunk, contents) in possible {
            let found = store.state(handle(chunk)).is_ok().then(|| whole(&store, handle(chunk)).unwrap());
            assert!(contents.contains(&found), "replica {chunk} after {changes} changes");
        }
        if !has_died {
            return;
        }
    }
    panic!("the work never ended");
}

#[test]
fn draft_is_refused_if_its_pack_cannot_be_written() {
    let (memory, files) = memory();
    let store = open_with_packs(&files, 1);
    memory.refuse_open("/disk/packs", rustix::io::Errno::NOSPC);
    assert!(matches!(put(&store, 1, &pattern(100, 1)), Err(Error::DiskFull { .. })));
    assert_eq!(store.pack_totals()[0].freed_bytes, 4096);
}

#[test]
fn pack_that_could_not_be_opened_is_synced_the_next_time() {
    let (memory, files) = memory();
    let store = open_with_packs(&files, 1);
    put(&store, 1, &pattern(100, 1)).unwrap();
    let disk = &store.inner.disks[0];
    disk.open_files.close_all();
    memory.refuse_open("/disk/packs", rustix::io::Errno::MFILE);
    assert!(matches!(disk.sync_packs(), Err(Error::Busy { .. })));
    let before = memory.sync_count();
    disk.sync_packs().unwrap();
    assert!(memory.sync_count() > before);
}

#[test]
fn pack_that_is_being_filled_outlasts_its_replicas() {
    let (memory, files) = memory();
    let store = open_with_packs(&files, 1);
    put(&store, 1, &pattern(100, 1)).unwrap();
    store.inner.disks[0].sync_packs().unwrap();
    store.delete(handle(1), version(1)).unwrap();
    assert_eq!(files_in(&memory, "/disk/packs").len(), 1, "its removal would race with the next write");
}

#[test]
fn start_removes_packs_without_replicas() {
    let (memory, files) = memory();
    let store = open_with_packs(&files, 1);
    put(&store, 1, &pattern(100, 1)).unwrap();
    store.delete(handle(1), version(1)).unwrap();
    store.close().unwrap();
    let _store = open_in(&files, 2).unwrap();
    assert!(files_in(&memory, "/disk/packs").is_empty());
}

// Guard hole_too_early.
#[test]
fn replica_keeps_its_place_until_its_move_is_durable() {
    let (memory, files) = memory();
    let store = open_with_packs(&files, 1);
    put(&store, 1, &pattern(100, 1)).unwrap();
    store.close().unwrap();
    let store = open_in(&files, 2).unwrap();
    let (disk, pack) = (&store.inner.disks[0], files_in(&memory, "/disk/packs").remove(0));
    memory.fail_sync_once("/disk/log-");
    assert!(disk.unpack(&disk.chunk(handle(1)).unwrap()).is_err());
    assert_eq!(memory.file_content(&pack).unwrap(), pattern(100, 1));
}

#[test]
fn parallel_syncs_report_the_error_of_any_thread() {
    let (both_have_begun, caller) = (std::sync::Barrier::new(2), std::thread::current().id());
    let synced = parallel::for_each_in_parallel(0..2, 2, |_| {
        both_have_begun.wait();
        if std::thread::current().id() == caller { Ok(()) } else { Err("lost") }
    });
    assert_eq!(synced, Err("lost"));
}
