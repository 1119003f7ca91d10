//! Pieces that are made outside a grant, and what the store does only for shards.

use std::path::Path;
use std::sync::atomic::Ordering::SeqCst;

use gfs_memory_files::{Fault, FileOperation};
use gfs_proto::coding::{ShardHandle, ShardIndex};
use rustix::io::Errno;

use super::*;

/// A shard of only a header fits in a pack.
const LENGTHS: [usize; 2] = [BLOCK_BYTES as usize, 200_000];

fn shard() -> ChunkHandle {
    ShardHandle::new(handle(1), ShardIndex::new(14).unwrap()).stored()
}

fn write_piece(store: &Store, piece: ChunkHandle, bytes: &[u8]) -> Result<SyncedPiece> {
    let mut staged = store.stage(piece, bytes.len() as u32)?;
    bytes.chunks(2 * BLOCK_BYTES as usize).try_for_each(|step| staged.append(step))?;
    staged.sync()
}

fn put(store: &Store, piece: ChunkHandle, at: u64, bytes: &[u8]) -> Result<ReplicaState> {
    let synced = write_piece(store, piece, bytes)?;
    synced.verify(0..bytes.len() as u32)?;
    synced.commit(PieceMeta { version: version(at), adopted: version(at), ..PieceMeta::default() })
}

fn has_format_for_shards(memory: &MemoryFiles, disk: &str) -> bool {
    memory.file_content(&Path::new(disk).join("identity")).unwrap().starts_with(b"gfs-chunkserver 6 ")
}

fn chunk_files(memory: &MemoryFiles) -> usize {
    memory.paths().iter().filter(|path| path.starts_with("/disk/chunks")).count()
}

/// Makes a shard at version 1, names it at 2, replaces it at 3 and names it at 4, with a power cut after so many changes.
/// Returns whether all steps came before it.
fn crash_and_check(length: usize, changes: u64, seed: u64) -> bool {
    let (memory, files) = memory();
    let store = open_in(&files, 1).unwrap();
    store.set_identity(ClusterId::from_bytes([1; 16]), ServerId::from_raw(1)).unwrap();
    store.allow_packs().unwrap();
    let bytes_at = |at: u64| pattern(length, at.div_ceil(2));
    let step = |at: u64| match at % 2 {
        1 => put(&store, shard(), at, &bytes_at(at)),
        _ => store.adopt_own_shard(shard(), version(at)),
    };
    memory.die_after(changes);
    let done = (1..=4).take_while(|at| step(*at).is_ok()).count() as u64;
    memory.die_after(0);
    drop(store);
    memory.cut_power(&SeededRandom::new(seed));

    let store = open_in(&files, 2).unwrap();
    let found = store.state(shard()).ok();
    let at = found.map_or(0, |state| state.version.raw());
    assert!((done..=done + 1).contains(&at), "{changes} changes, seed {seed}: {done} steps gave {found:?}");
    assert_eq!(chunk_files(&memory), usize::from(at > 0 && length > BLOCK_BYTES as usize));
    if let Some(state) = found {
        assert!(state.adopted == state.version && !state.partial && !state.corrupt, "{state:?}");
        assert!(whole(&store, shard()).unwrap() == bytes_at(at));
        assert!(store.has_shards() && has_format_for_shards(&memory, "/disk"));
    }
    done == 4
}

#[test]
fn power_cut_at_any_write_leaves_the_old_or_the_new_shard() {
    for length in LENGTHS {
        for seed in 0..4 {
            let enough = (0..200).find(|changes| crash_and_check(length, *changes, 1000 * seed + changes));
            assert!(enough > Some(8), "{enough:?}");
        }
    }
}

#[test]
fn decoded_replica_replaces_one_with_unsynced_writes() {
    let (memory, files) = memory();
    let store = open_in(&files, 1).unwrap();
    store.create(handle(1), version(1)).unwrap();
    for mutation in [append(1, pattern(300_000, 1)), write(2, 5, pattern(10, 2))] {
        store
            .apply(handle(1), &Mutation { durability: Durability::Replicated, ..mutation })
            .unwrap()
            .wait()
            .unwrap();
    }
    put(&store, handle(1), 3, &pattern(200_000, 3)).unwrap();
    assert!(matches!(put(&store, handle(1), 2, &pattern(9, 4)), Err(Error::VersionMismatch { .. })));
    assert_eq!(chunk_files(&memory), 1);
    memory.die_after(0);
    drop(store);
    memory.cut_power(&SeededRandom::new(1));
    let store = open_in(&files, 2).unwrap();
    assert!(whole(&store, handle(1)).unwrap() == pattern(200_000, 3));
    assert!(!store.state(handle(1)).unwrap().partial && !store.has_shards());
}

#[test]
fn shard_that_the_disk_has_garbled_is_not_kept() {
    let (memory, files) = memory();
    let store = open_in(&files, 1).unwrap();
    let synced = write_piece(&store, shard(), &pattern(200_000, 1)).unwrap();
    memory.flip_bit(&chunk_path(&memory), 8 * 199_999);
    assert_eq!(synced.verify(BLOCK_BYTES..200_000), Err(Error::Corrupt { handle: shard(), block: 3 }));
    drop(synced);
    assert_eq!((store.list().len(), chunk_files(&memory)), (0, 0));
}

#[test]
fn shard_on_a_full_disk_is_named_and_repaired() {
    let (memory, files) = memory();
    let options = Options { headroom_bytes: 4 << 20, ..options() };
    let store = Store::open(&[directory()], options, files, &SeededRandom::new(1)).unwrap();
    let bytes = pattern(200_000, 1);
    put(&store, shard(), 1, &bytes).unwrap();
    memory.resize(used(&memory) + (2 << 20));
    memory.flip_bit(&chunk_path(&memory), 8 * 70_000);
    assert_eq!(store.verify(shard()).unwrap(), [1]);
    assert!(store.adopt_own_shard(shard(), version(2)).unwrap().corrupt);

    assert!(matches!(put(&store, shard(), 2, &pattern(200_000, 2)), Err(Error::DiskFull { .. })));
    assert!(!put(&store, shard(), 2, &bytes).unwrap().corrupt);
    assert!(store.verify(shard()).unwrap().is_empty() && whole(&store, shard()).unwrap() == bytes);
}

#[test]
fn right_checksums_do_not_clear_a_wrong_hash() {
    let (_memory, files) = memory();
    let store = open_in(&files, 1).unwrap();
    put(&store, shard(), 1, &pattern(200_000, 1)).unwrap();
    store.mark_wrong_hash(shard(), 1..4).unwrap();
    assert_eq!(store.verify(shard()).unwrap(), [1, 2, 3]);
    store.close().unwrap();
    let store = open_in(&files, 2).unwrap();
    assert_eq!(store.verify(shard()).unwrap(), [1, 2, 3]);
    store.forget_wrong_hash(shard());
    assert!(store.verify(shard()).unwrap().is_empty());
}

#[test]
fn piece_goes_to_the_disk_while_it_is_written() {
    let (memory, files) = memory();
    let store = open_in(&files, 1).unwrap();
    let before = memory.writeback_ranges().len();
    write_piece(&store, shard(), &pattern(200_000, 1)).unwrap();
    assert_eq!(memory.writeback_ranges().len(), before + 2);
}

#[test]
fn replacement_leaves_a_full_disk_and_survives_any_crash() {
    let replace_and_crash = |changes: &u64| {
        let ((memory, files), disks) = (memory(), ["/a", "/b"]);
        let open = |seed| {
            Store::open(&disks.map(PathBuf::from), options(), files.clone(), &SeededRandom::new(seed))
                .unwrap()
        };
        let count_pieces = |store: &Store| store.disks().iter().map(|disk| disk.chunks).sum::<u64>();
        let store = open(1);
        put(&store, handle(1), 1, &pattern(200_000, 1)).unwrap();
        let full = store.disk_of(handle(1)).unwrap();
        memory.inject(
            Fault::new(&[FileOperation::Open], Errno::NOSPC).in_paths(&format!("{}/chunks", disks[full])),
        );
        memory.die_after(*changes);
        let is_done = put(&store, handle(1), 2, &pattern(200_000, 2)).is_ok();
        let has_survived = is_done && !memory.is_dead();
        if has_survived {
            assert_eq!((store.disk_of(handle(1)), count_pieces(&store)), (Some(1 - full), 1));
        }
        memory.die_after(0);
        drop(store);
        memory.end_faults();
        memory.cut_power(&SeededRandom::new(*changes));

        let store = open(2);
        let at = store.state(handle(1)).unwrap().version.raw();
        assert!(count_pieces(&store) == 1 && (at == 2 || !is_done), "{changes} changes");
        assert!(whole(&store, handle(1)).unwrap() == pattern(200_000, at));
        has_survived
    };
    assert!((0..100).find(replace_and_crash) > Some(3));
}

#[test]
fn drained_shard_raises_the_format_of_its_new_disk() {
    let ((memory, files), disks) = (memory(), ["/a", "/b"]);
    let store =
        Store::open(&disks.map(PathBuf::from), options(), files.clone(), &SeededRandom::new(1)).unwrap();
    store.set_identity(ClusterId::from_bytes([1; 16]), ServerId::from_raw(1)).unwrap();
    put(&store, shard(), 1, &pattern(200_000, 1)).unwrap();
    let from = store.disk_of(shard()).unwrap();
    let to = disks[1 - from];
    assert!(!has_format_for_shards(&memory, to));
    store.control_disks(Some(disks[from]), gfs_proto::pb::DiskAction::Drain, UnixMs::from_raw(1));
    assert!(store.copy_batch_off_disk(from, &mut handle(0)).unwrap().remove(0).finish().unwrap());
    store.close().unwrap();

    detach(&*files, Path::new(to), &SeededRandom::new(2), || Ok(())).unwrap();
    let other = Store::open(&[to.into()], options(), files, &SeededRandom::new(3)).unwrap();
    assert!(has_format_for_shards(&memory, to) && other.has_shards());
    assert!(whole(&other, shard()).unwrap() == pattern(200_000, 1));
}

#[test]
fn scrubber_reaches_parity_although_the_server_restarts() {
    let (memory, files) = memory();
    let store = open_in(&files, 1).unwrap();
    put(&store, shard(), 1, &pattern(500_000, 0)).unwrap();
    memory.flip_bit(&chunk_path(&memory), 8 * 400_000);
    for chunk in 2..=5 {
        put(&store, handle(chunk), 1, &pattern(500_000, chunk)).unwrap();
    }
    store.close().unwrap();
    for life in 1..=3 {
        memory.kill();
        let (store, now) = (open_in(&files, 1 + life).unwrap(), UnixMs::from_raw(10_000 * life));
        store.scrub_disk(0, now, Duration::from_secs(1000)).unwrap();
        store.look_after_disk(0, now).unwrap();
        assert_eq!(store.state(shard()).unwrap().corrupt, life == 3);
    }
}

#[test]
fn only_files_that_nobody_can_read_are_freed_in_steps() {
    let bytes = vec![1; 5 << 20];
    for case in ["unused", "no shards", "sent", "being read", "linked", "shared files"] {
        let (memory, files) = memory();
        let options = Options { chunk_bytes_max: ChunkBytes::DEFAULT, ..options() };
        let store = Store::open(&[directory()], options, files.clone(), &SeededRandom::new(1)).unwrap();
        // Pretend that an early sync is running. That prevents a real one, which could keep the file open during the deletion.
        store.inner.disks[0].work.early_syncs.lock().record_write(handle(2), bytes.len());
        put(&store, handle(1), 1, &bytes).unwrap();
        let (disk, path) = (&store.inner.disks[0], chunk_path(&memory));
        disk.has_shards.store(case != "no shards", SeqCst);
        disk.shared_files.may_exist.store(case == "shared files", SeqCst);
        let _reader = (case == "being read").then(|| disk.open_file(&path, files::Open::Existing).unwrap());
        match case {
            "sent" => drop(store.file_range(handle(1), 0, BLOCK_BYTES).unwrap()),
            "linked" => files.link(&path, Path::new("/disk/backup")).unwrap(),
            _ => {}
        }
        let observer = files.open(&path, files::Open::Existing).unwrap();
        assert!(store.delete(handle(1), version(1)).unwrap());
        assert_eq!(chunk_files(&memory), 0);
        for _ in (0..6000).take_while(|_| !disk.free_queue.lock().is_empty()) {
            std::thread::sleep(Duration::from_millis(10));
        }
        assert!(disk.free_queue.lock().is_empty(), "{case}");
        let expected = vec![u8::from(case != "unused"); bytes.len()];
        assert!(files::read_all(&*observer).unwrap() == expected, "{case}");
    }
}
