//! Damaged, full and failing disks, and directories that must not be used.

use gfs_memory_files::{Fault, FileOperation};
use rustix::io::Errno;

use super::files::Open;
use super::formats::records::{PartHead, put_part};
use super::*;

/// The files of a store whose process was killed. The store has one chunk with these bytes, all durable.
fn killed(bytes: &[Bytes]) -> (MemoryFiles, Arc<dyn Files>) {
    let (memory, files) = memory();
    let store = open_in(&files, 1).unwrap();
    store.create(handle(1), version(1)).unwrap();
    for (serial, bytes) in (1..).zip(bytes) {
        store.apply(handle(1), &append(serial, bytes.clone())).unwrap().wait().unwrap();
    }
    memory.die_after(0);
    drop(store);
    memory.kill();
    (memory, files)
}

/// An open store with one chunk of random bytes.
fn alive(length: usize) -> (MemoryFiles, Store, Bytes) {
    let (memory, files) = memory();
    let store = open_in(&files, 1).unwrap();
    store.create(handle(1), version(1)).unwrap();
    let bytes = pattern(length, 1);
    store.apply(handle(1), &append(1, bytes.clone())).unwrap().wait().unwrap();
    (memory, store, bytes)
}

#[test]
fn flipped_bits_in_chunks_are_found_by_every_read() {
    let (memory, store, bytes) = alive(150_000);
    let path = chunk_path(&memory);
    for byte in [0, 1, 65_535, 65_536, 131_071, 131_072, 149_999] {
        memory.flip_bit(&path, byte * 8 + 3);
        let block = byte as u32 / BLOCK_BYTES;
        assert_eq!(whole(&store, handle(1)), Err(Error::Corrupt { handle: handle(1), block }));
        assert_eq!(
            store.read(handle(1), byte as u32, 1).unwrap_err(),
            Error::Corrupt { handle: handle(1), block }
        );
        assert_eq!(store.verify(handle(1)).unwrap(), [block]);
        assert_eq!(store.scrub(1 << 20).unwrap().corrupt, [(handle(1), block)]);
        assert!(store.state(handle(1)).unwrap().corrupt);
        memory.flip_bit(&path, byte * 8 + 3);
        assert_eq!(whole(&store, handle(1)).unwrap(), bytes);
    }
}

#[test]
fn flipped_bits_in_metadata_are_found_or_harmless() {
    let pieces: Vec<Bytes> = (0..6).map(|i| pattern(9_000 + i, i as u64)).collect();
    let all = pieces.concat();
    let before = all.len() - pieces[5].len();
    let random = SeededRandom::new(3);
    for round in 0..120u64 {
        let (memory, files) = killed(&pieces);
        if round % 2 == 0 {
            open_in(&files, 2).unwrap().close().unwrap();
            memory.kill();
        }
        let paths: Vec<_> =
            memory.paths().into_iter().filter(|path| !path.starts_with("/disk/chunks")).collect();
        let path = &paths[random.below(paths.len() as u64) as usize];
        let bits = memory.file_content(path).unwrap().len().min(80_000) as u64 * 8;
        memory.flip_bit(path, random.below(bits.max(1)));
        match open_in(&files, 4) {
            // The last batch of the log may look torn: no later record proves that it was durable.
            Ok(store) if store.state(handle(1)).is_ok_and(|state| !state.partial) => {
                let found = whole(&store, handle(1)).unwrap();
                assert!(found == all || (round % 2 == 1 && found == all[..before]), "{path:?}");
            }
            Ok(_) => assert!(round % 2 == 1 && path.ends_with("log-00"), "{path:?}"),
            Err(error) => panic!("{path:?}: {error}"),
        }
    }
}

/// Client data full of valid log records, at every alignment.
fn forged_records(length: usize) -> Bytes {
    let head = PartHead { life: 77, sequence: u64::MAX - 1, durable: 0, length: 0, part: 0, last: true };
    let mut forged = Vec::new();
    put_part(&mut forged, head, [&[], &[]]);
    forged.push(0);
    forged.iter().copied().cycle().take(length).collect()
}

#[test]
fn client_data_is_never_taken_for_log_records() {
    let (memory, files) = memory();
    let store = open_in(&files, 1).unwrap();
    let mut expected = Vec::new();
    store.create(handle(1), version(1)).unwrap();
    // Use overwrites, because their data goes through the log. Write enough of them to reuse the log's
    // segments. Their lengths differ, so that remains of old records follow the new ones.
    for serial in 1..=60 {
        let data = forged_records(40_000 + 617 * serial as usize);
        expected.resize(expected.len().max(data.len()), 0);
        expected[..data.len()].copy_from_slice(&data);
        store.apply(handle(1), &write(serial, 0, data)).unwrap().wait().unwrap();
    }
    memory.die_after(0);
    drop(store);
    memory.kill();
    let store = open_in(&files, 2).unwrap();
    assert_eq!(whole(&store, handle(1)).unwrap(), expected);
    // The log continues with the next sequence.
    store.apply(handle(1), &append(61, pattern(9, 1))).unwrap().wait().unwrap();
    store.close().unwrap();
}

#[test]
fn a_chunk_file_that_fails_once_does_not_stop_the_disk() {
    let other = pattern(9_000, 9);
    // The last change is in the file, and if `synced` also in the log. After the crash, reading the file
    // (`read`) or opening it fails.
    for (synced, read) in [(true, false), (false, false), (false, true)] {
        let (memory, files) = memory();
        let store = open_in(&files, 1).unwrap();
        store.create(handle(2), version(1)).unwrap();
        store.apply(handle(2), &append(1, other.clone())).unwrap().wait().unwrap();
        store.close().unwrap();
        drop(store);
        let store = open_in(&files, 2).unwrap();
        store.create(handle(1), version(1)).unwrap();
        let durability = if synced { Durability::Synced } else { Durability::Replicated };
        let bytes = pattern(1000, 1);
        let first = Mutation { durability, ..append(1, bytes) };
        store.apply(handle(1), &first).unwrap().wait().unwrap();
        memory.die_after(0);
        drop(store);
        memory.kill();
        let file = "/disk/chunks/0000000000000001-";
        if read {
            memory.refuse_read(file, Errno::IO)
        } else {
            memory.refuse_open(file, Errno::IO)
        }
        let store = open_in(&files, 3).unwrap();
        let state = store.state(handle(1)).unwrap();
        assert!(!state.corrupt && !state.partial, "{synced} {read}");
        assert_eq!(whole(&store, handle(1)).unwrap(), pattern(1000, 1));
        assert_eq!(whole(&store, handle(2)).unwrap(), other);
        assert_eq!(store.disks()[0].failure, None);
        assert!(memory.paths().iter().any(|path| path.to_string_lossy().contains(file)));
    }
}

#[test]
fn a_file_that_stays_unreadable_does_not_stop_a_start() {
    let bytes = pattern(1000, 1);
    let (memory, files) = killed(std::slice::from_ref(&bytes));
    let fail = || memory.inject(Fault::new(&[FileOperation::Open], Errno::IO).in_paths("/chunks/"));
    open_in(&files, 3).unwrap().close().unwrap();
    fail();
    let store = open_in(&files, 4).unwrap();
    assert!(
        matches!(whole(&store, handle(1)), Err(Error::Unreadable { .. }))
            && store.disks()[0].failure.is_none()
    );
    memory.end_faults();
    assert_eq!(whole(&store, handle(1)).unwrap(), bytes);
}

#[test]
fn too_many_open_files_do_not_count_as_damage() {
    let (memory, files) = killed(&[pattern(1000, 1)]);
    memory.refuse_open("/disk/chunks", Errno::MFILE);
    open_in(&files, 2).map(drop).unwrap_err();
    memory.kill();
    assert!(!open_in(&files, 3).unwrap().state(handle(1)).unwrap().corrupt);
}

#[test]
fn an_append_does_not_hide_a_damaged_block() {
    let (memory, store, _) = alive(70_000);
    memory.flip_bit(&chunk_path(&memory), 69_000 * 8);
    store.apply(handle(1), &append(2, pattern(100, 2))).unwrap().wait().unwrap();
    let corrupt = Error::Corrupt { handle: handle(1), block: 1 };
    assert_eq!(whole(&store, handle(1)), Err(corrupt.clone()));
    // Now that the damage is known, no more bytes go where they could not be read.
    assert_eq!(store.apply(handle(1), &append(3, pattern(100, 3))).unwrap_err(), corrupt);
    memory.flip_bit(&chunk_path(&memory), 69_000 * 8);
    store.apply(handle(1), &append(3, pattern(100, 3))).unwrap().wait().unwrap();
}

#[test]
fn only_a_whole_overwrite_repairs_a_damaged_block() {
    let (memory, store, _) = alive(4 * 65_536);
    for (byte, offset, length) in [(10, 100, 65_536), (3 * 65_536, 2 * 65_536 + 5, 65_536)] {
        memory.flip_bit(&chunk_path(&memory), byte * 8);
        let refused = store.apply(handle(1), &write(2, offset, pattern(length, 5))).unwrap_err();
        assert_eq!(refused, Error::Corrupt { handle: handle(1), block: byte as u32 / BLOCK_BYTES });
        memory.flip_bit(&chunk_path(&memory), byte * 8);
    }
    memory.flip_bit(&chunk_path(&memory), 70_000 * 8);
    store.apply(handle(1), &write(2, 65_536, pattern(65_536, 6))).unwrap().wait().unwrap();
    assert_eq!(store.read(handle(1), 65_536, 65_536).unwrap().data, pattern(65_536, 6));
}

#[test]
fn overwritten_block_is_good_at_once_beside_another_bad_one() {
    let (memory, store, _) = alive(3 * 65_536 + 1000);
    for block in [0, 1, 3] {
        memory.flip_bit(&chunk_path(&memory), block * 65_536 * 8);
    }
    assert_eq!(store.verify(handle(1)).unwrap(), [0, 1, 3]);
    for (serial, block, length, left) in [(2, 3, 1000, &[0, 1][..]), (3, 1, 65_536 + 10, &[0])] {
        let overwrite = write(serial, block * BLOCK_BYTES, pattern(length, 6));
        store.apply(handle(1), &overwrite).unwrap().wait().unwrap();
        assert_eq!(store.condition(handle(1)).bad.iter().collect::<Vec<_>>(), left);
    }
}

#[test]
fn full_disk_refuses_writes_and_loses_no_data() {
    let (memory, store, bytes) = alive(1000);
    let used: u64 = memory.paths().iter().map(|path| memory.file_content(path).unwrap().len() as u64).sum();
    memory.resize(used + 5_000);
    let full = |result: Result<Ticket>| matches!(result, Err(Error::DiskFull { .. }));
    assert!(full(store.apply(handle(1), &append(2, pattern(6_000, 2)))));
    assert!(full(store.apply(handle(1), &write(2, 900, pattern(6_000, 2)))));
    assert_eq!(whole(&store, handle(1)).unwrap(), bytes);
    // Existing bytes can still be overwritten, and refused mutations took no serial.
    store.apply(handle(1), &write(2, 0, pattern(500, 3))).unwrap().wait().unwrap();
    store.apply(handle(1), &append(3, pattern(4_000, 4))).unwrap().wait().unwrap();
    memory.resize(1 << 30);
    store.apply(handle(1), &append(4, pattern(60_000, 5))).unwrap().wait().unwrap();
    assert_eq!(store.verify(handle(1)).unwrap(), [0u32; 0]);
}

#[test]
fn a_log_without_space_reports_a_full_disk() {
    let (memory, store, bytes) = alive(70_000);
    let used: u64 = memory.paths().iter().map(|path| memory.file_content(path).unwrap().len() as u64).sum();
    memory.resize(used);
    // Overwrites need space only in the log.
    let overwrite = |serial| store.apply(handle(1), &write(serial, 0, bytes.slice(..60_000)));
    let refused = (2..100).find_map(|serial| overwrite(serial).and_then(Ticket::wait).err());
    assert_eq!(refused, Some(Error::DiskFull { disk: "/disk".into() }));
    assert_eq!(whole(&store, handle(1)).unwrap(), bytes);
}

#[test]
fn an_exhausted_quota_counts_as_a_full_disk() {
    let (memory, store, bytes) = alive(1000);
    let used: u64 = memory.paths().iter().map(|path| memory.file_content(path).unwrap().len() as u64).sum();
    memory.set_quota(used + 2_000);
    let full = Error::DiskFull { disk: "/disk".into() };
    assert_eq!(store.apply(handle(1), &append(2, pattern(6_000, 2))).unwrap_err(), full);
    assert_eq!(
        memory.file_content(&chunk_path(&memory)).unwrap(),
        bytes,
        "the partial write was not cut off"
    );
    assert_eq!(store.disks()[0].failure, None);
    assert_eq!(whole(&store, handle(1)).unwrap(), bytes);
    memory.set_quota(u64::MAX);
    store.apply(handle(1), &append(2, pattern(6_000, 2))).unwrap().wait().unwrap();
    assert_eq!(store.verify(handle(1)).unwrap(), [0u32; 0]);
}

#[test]
fn an_overwrite_reserves_space_for_added_bytes() {
    let (memory, files) = memory();
    let store = open_in(&files, 1).unwrap();
    store.create(handle(1), version(1)).unwrap();
    let bytes = pattern(1000, 1);
    store.apply(handle(1), &append(1, bytes.clone())).unwrap().wait().unwrap();
    // A quota does not show in the free space.
    memory.set_quota(used(&memory) + 2_000);
    let full = Error::DiskFull { disk: "/disk".into() };
    let refused = store.apply(handle(1), &write(2, 900, pattern(6_000, 2))).and_then(Ticket::wait);
    assert_eq!(refused.map(drop), Err(full));
    assert_eq!(
        memory.file_content(&chunk_path(&memory)).unwrap(),
        bytes,
        "the partial write was not cut off"
    );
    let small = pattern(1_000, 3);
    store.apply(handle(1), &write(2, 900, small.clone())).unwrap().wait().unwrap();
    let changed = [&bytes[..900], &small[..]].concat();
    assert_eq!(whole(&store, handle(1)).unwrap(), changed);
    assert_eq!(store.disks()[0].failure, None);
    memory.die_after(0);
    drop(store);
    memory.kill();
    let store = open_in(&files, 2).unwrap();
    assert_eq!(whole(&store, handle(1)).unwrap(), changed);
    assert_eq!(store.verify(handle(1)).unwrap(), [0u32; 0]);
}

#[test]
fn too_many_open_files_is_a_temporary_error() {
    let (memory, files) = memory();
    let store = open_in(&files, 1).unwrap();
    for chunk in (1..=4).map(handle) {
        store.create(chunk, version(1)).unwrap();
        store.apply(chunk, &append(1, pattern(1000, 1))).unwrap().wait().unwrap();
    }
    let (chunk, disk) = (handle(1), store.inner.disks[0].clone());
    let refuse = |error| {
        disk.open_files.close_all();
        memory.refuse_open("/disk/chunks", error);
    };
    let busy = || Error::Busy { what: types::error::OPEN_FILES };
    let sync = |serial| mutation(serial, MutationKind::Sync, Bytes::new());
    let mut expected = pattern(1000, 1).to_vec();
    for (serial, error) in [(2, Errno::MFILE), (6, Errno::NFILE)] {
        refuse(error);
        assert_eq!(whole(&store, chunk).unwrap_err(), busy());
        assert_eq!(whole(&store, chunk).unwrap(), expected);
        refuse(error);
        assert_eq!(store.verify(chunk).unwrap_err(), busy());
        refuse(error);
        assert_eq!(store.apply(chunk, &write(serial, 10, pattern(10, 2))).unwrap_err(), busy());
        refuse(error);
        let next = append(serial, pattern(100, serial));
        assert_eq!(store.apply(chunk, &next).unwrap_err(), busy());
        store.apply(chunk, &next).unwrap().wait().unwrap();
        let deferred = append(serial + 1, pattern(100, serial));
        let deferred = Mutation { durability: Durability::Deferred, ..deferred };
        store.apply(chunk, &deferred).unwrap().wait().unwrap();
        refuse(error);
        assert_eq!(store.apply(chunk, &sync(serial + 2)).unwrap().wait().unwrap_err(), busy());
        store.apply(chunk, &sync(serial + 3)).unwrap().wait().unwrap();
        expected.extend([pattern(100, serial), pattern(100, serial)].concat());
        assert_eq!(whole(&store, chunk).unwrap(), expected);
    }
    refuse(Errno::MFILE);
    assert_eq!(store.scrub(1 << 20).unwrap_err(), busy());
    assert_eq!(store.scrub(1 << 20).unwrap().corrupt, []);
    assert_eq!(store.disks()[0].failure, None);
    assert!(store.list().iter().all(|state| !state.corrupt));
}

#[test]
fn adoption_that_fails_to_create_a_file_can_be_repeated() {
    let (memory, store, bytes) = alive(100_000);
    store.store_version(handle(1), version(2), Membership::Base).unwrap();
    let content = store.content(handle(1)).unwrap();
    let adopt = || store.begin_adoption(handle(1), version(2), content.clone(), Origin::Unknown);
    let full = || Error::DiskFull { disk: "/disk".into() };
    let busy = Error::Busy { what: types::error::OPEN_FILES };
    // No inode, no quota or no file descriptor is left.
    for (error, expected) in [(Errno::NOSPC, full()), (Errno::DQUOT, full()), (Errno::MFILE, busy)] {
        memory.refuse_open("/disk/chunks", error);
        assert_eq!(adopt().map(drop), Err(expected));
    }
    let mut adoption = adopt().unwrap();
    adoption.write(0, &bytes).unwrap();
    adoption.commit().unwrap();
    assert_eq!(whole(&store, handle(1)).unwrap(), bytes);
    assert_eq!(store.disks()[0].failure, None);
}

#[test]
fn a_replica_adopts_its_own_content_on_an_overfull_disk() {
    for length in [0, 1000, 200_000] {
        let (memory, files) = memory();
        let options = Options { headroom_bytes: 300_000, ..options() };
        let store = Store::open(&[directory()], options, files, &SeededRandom::new(1)).unwrap();
        store.create(handle(1), version(1)).unwrap();
        if length > 0 {
            store.apply(handle(1), &append(1, pattern(length, 1))).unwrap().wait().unwrap();
        }
        memory.resize(used(&memory) + 200_000);
        store.store_version(handle(1), version(2), Membership::Base).unwrap();
        let content = store.content(handle(1)).unwrap();
        store.begin_adoption(handle(1), version(2), content, Origin::Own).unwrap().commit().unwrap();
        assert!(store.delete(handle(1), version(2)).unwrap());
    }
}

#[test]
fn parallel_adoptions_do_not_use_the_headroom() {
    let (memory, files) = memory();
    let headroom_bytes = 300_000;
    let options = Options { headroom_bytes, ..options() };
    let store = Store::open(&[directory()], options, files.clone(), &SeededRandom::new(1)).unwrap();
    let bytes = pattern(100_000, 1);
    let block_crcs = bytes.chunks(BLOCK_BYTES as usize).map(crc32fast::hash).collect();
    let content = Content { length: 100_000, block_crcs, ..Content::default() };
    let join = |chunk| {
        store.store_version(handle(chunk), version(1), Membership::Joiner).unwrap();
        store.begin_adoption(handle(chunk), version(1), content.clone(), Origin::Unknown).unwrap()
    };
    memory.resize(used(&memory) + 420_000);
    let (mut first, mut second) = (join(1), join(2));
    first.write(0, &bytes).unwrap();
    assert_eq!(second.write(0, &bytes), Err(Error::DiskFull { disk: "/disk".into() }));
    let free = files.space(&directory()).unwrap().free_bytes;
    assert!(free >= headroom_bytes, "{free}");
    drop(second);
    first.commit().unwrap();
    assert_eq!(whole(&store, handle(1)).unwrap(), bytes);
}

#[test]
fn a_failed_sync_stops_the_disk_for_good() {
    let (memory, store, _) = alive(1000);
    memory.fail_syncs(true);
    let ticket = store.apply(handle(1), &append(2, pattern(100, 2))).unwrap();
    assert!(matches!(ticket.wait(), Err(Error::DiskFailed { .. })));
    memory.fail_syncs(false);
    assert!(matches!(store.apply(handle(1), &append(3, pattern(9, 2))), Err(Error::DiskFailed { .. })));
    assert!(matches!(store.state(handle(1)), Err(Error::DiskFailed { .. })));
    assert!(store.create(handle(2), version(1)).is_err());
    assert!(store.list().is_empty());
    // The space of the failed disk no longer counts.
    let disk = &store.disks()[0];
    assert!(disk.failure.is_some());
    assert_eq!((disk.total_bytes, disk.free_bytes, disk.reserved_bytes), (0, 0, 0));
}

#[test]
fn headroom_counts_as_reserved_and_not_as_free() {
    let (memory, files) = memory();
    let options = Options { headroom_bytes: 300_000, ..options() };
    let store = Store::open(&["/a".into()], options, files, &SeededRandom::new(1)).unwrap();
    memory.resize(1 << 30);
    let disk = &store.disks()[0];
    assert!((300_000..400_000).contains(&disk.reserved_bytes), "{disk:?}");
    assert!(disk.free_bytes + disk.reserved_bytes <= disk.total_bytes, "{disk:?}");
}

#[test]
fn a_failed_disk_loses_only_its_own_chunks() {
    let (memory, files) = memory();
    let directories = ["/a", "/b"].map(PathBuf::from);
    let open = || Store::open(&directories, options(), files.clone(), &SeededRandom::new(1));
    let store = open().unwrap();
    store.create(handle(1), version(1)).unwrap();
    store.close().unwrap();
    drop(store);
    let mut tables = memory.paths();
    tables.retain(|path| path.to_string_lossy().starts_with("/b/table"));
    let flip_both_copies = || tables.iter().for_each(|table| memory.flip_bit(table, 77));
    flip_both_copies();
    let store = open().unwrap();
    assert_eq!(store.disks().iter().filter(|disk| disk.failure.is_some()).count(), 1);
    assert!(store.create(handle(1), version(2)).is_ok());
    store.close().unwrap();
    flip_both_copies();
    // The disk returns with the old replica, which is removed.
    drop(store);
    let store = open().unwrap();
    assert_eq!(store.list().iter().map(|state| state.version).collect::<Vec<_>>(), [version(2)]);
}

#[test]
fn request_ids_are_forgotten_despite_a_failed_disk() {
    let (memory, files) = memory();
    let directories = ["/a", "/b"].map(PathBuf::from);
    let store = Store::open(&directories, options(), files, &SeededRandom::new(1)).unwrap();
    // One chunk on each disk. The first disk fails before the second chunk is made.
    let client = ClientId::from_raw;
    let add = |chunk: u64| {
        store.create(handle(chunk), version(1)).unwrap();
        let id = RequestId { client: client(chunk), sequence: 1 };
        let mutation = Mutation { request: Some(id), ..append(1, pattern(10, chunk)) };
        store.apply(handle(chunk), &mutation).unwrap().wait().unwrap();
    };
    add(1);
    memory.fail_syncs(true);
    store.apply(handle(1), &append(2, pattern(10, 2))).unwrap().wait().unwrap_err();
    memory.fail_syncs(false);
    assert_eq!(store.failed_disk_count(), 1);
    add(2);
    assert_eq!(store.clients_with_requests(.., ClientId::default(), 10), BTreeSet::from([client(2)]));
    let changed = store.forget_requests(&[client(1), client(2)]).unwrap();
    assert_eq!(changed, BTreeSet::from([handle(2)]));
    assert!(store.clients_with_requests(.., ClientId::default(), 10).is_empty());
}

#[test]
fn an_interrupted_first_start_can_be_repeated() {
    let directories = ["/a", "/b"].map(PathBuf::from);
    for changes in 0.. {
        let (memory, files) = memory();
        let open = |seed| Store::open(&directories, options(), files.clone(), &SeededRandom::new(seed));
        memory.die_after(changes);
        drop(open(1));
        let cut_off = memory.is_dead();
        memory.cut_power(&SeededRandom::new(changes));
        let store = open(2).unwrap_or_else(|error| panic!("after {changes} changes: {error}"));
        assert!(store.disks().iter().all(|disk| disk.failure.is_none()), "after {changes} changes");
        if !cut_off {
            assert!(changes > 10, "{changes}");
            break;
        }
    }
}

#[test]
fn a_new_server_needs_all_its_directories() {
    let temporary = tempfile::tempdir().unwrap();
    let directories = ["a", "b"].map(|name| temporary.path().join(name));
    let open = || Store::open(&directories, options(), Arc::new(RealFiles), &SeededRandom::new(1));
    std::fs::write(&directories[1], "in the way").unwrap();
    let failed = open().map(drop).unwrap_err();
    assert!(matches!(failed, Error::DiskFailed { .. }), "{failed}");
    std::fs::remove_file(&directories[1]).unwrap();
    assert!(open().unwrap().disks().iter().all(|disk| disk.failure.is_none()));
}

#[test]
fn wrong_directories_are_refused_with_the_reason() {
    let (memory, files) = memory();
    let random = SeededRandom::new(9);
    let open = |names: &[&str], options| {
        let directories: Vec<_> = names.iter().map(PathBuf::from).collect();
        Store::open(&directories, options, files.clone(), &random)
    };
    let store = open(&["/disk"], options()).unwrap();
    let uuid = store.identity().uuid;
    let (cluster, server) = (ClusterId::from_bytes([3; 16]), ServerId::from_raw(4));
    store.set_identity(cluster, server).unwrap();
    assert!(matches!(open(&["/disk"], options()), Err(Error::Locked { .. })));
    store.close().unwrap();
    assert!(store.set_identity(cluster, ServerId::from_raw(5)).is_err());

    let reason = |result: Result<Store>| match result {
        Err(Error::WrongDirectory { reason, .. }) => reason,
        other => panic!("{other:?}"),
    };
    memory.copy_directory(&directory(), &PathBuf::from("/copy"));
    assert_eq!(open(&["/copy"], options()).unwrap().identity().uuid, uuid, "a copy can replace the original");
    assert!(reason(open(&["/disk", "/copy"], options())).starts_with("another --data"));
    assert!(reason(open(&["/disk", "/new"], options())).starts_with("the directory is empty"));
    let both = open(&["/disk", "/new"], Options { add_directories: true, ..options() }).unwrap();
    assert_eq!(
        both.identity(),
        Identity { uuid, registered: Some((cluster, server)), cluster: Some(cluster) }
    );
    both.close().unwrap();
    let other = open(&["/other"], options()).unwrap();
    other.close().unwrap();
    assert!(reason(open(&["/disk", "/other"], options())).starts_with("it belongs to another"));
    memory.empty_directory(&PathBuf::from("/new"), &["identity"]);
    assert!(reason(open(&["/disk", "/new"], options())).starts_with("the directory was emptied"));
    memory.empty_directory(&PathBuf::from("/new"), &[]);
    assert!(reason(open(&["/disk", "/new"], options())).starts_with("the directory is empty"));

    files.open(&PathBuf::from("/master/identity.json"), Open::Create).unwrap();
    assert!(reason(open(&["/master"], options())).starts_with("it is a master's"));

    let identity = files.open(&PathBuf::from("/disk/identity"), Open::Existing).unwrap();
    identity.write_at(b"gfs-chunkserver 9", 0).unwrap();
    assert!(matches!(open(&["/disk"], options()), Err(Error::NewerFormat { found: 9, .. })));
}

#[test]
fn second_copy_stands_in_for_a_missing_file() {
    let copies =
        |paths: Vec<PathBuf>| paths.into_iter().filter(|path| path.extension() == Some("copy".as_ref()));
    let all: Vec<_> = copies(killed(&[pattern(100_000, 1)]).0.paths()).collect();
    assert!(all.len() >= 2, "{all:?}");
    for copy in all {
        let (_, files) = killed(&[pattern(100_000, 1)]);
        files.remove(&copy.with_extension("")).unwrap();
        assert_eq!(whole(&open_in(&files, 2).unwrap(), handle(1)).unwrap(), pattern(100_000, 1), "{copy:?}");
    }
}

#[test]
fn chunks_stay_while_their_tables_are_missing() {
    let (memory, files) = killed(&[pattern(100_000, 1)]);
    let is_metadata =
        |path: &PathBuf| ["table-", "identity"].iter().any(|name| path.to_string_lossy().contains(name));
    let metadata: Vec<_> = memory.paths().into_iter().filter(is_metadata).collect();
    let aside =
        |path: &PathBuf| path.with_file_name(format!("aside-{}", path.file_name().unwrap().display()));
    metadata.iter().for_each(|path| files.rename(path, &aside(path)).unwrap());
    assert!(open_in(&files, 2).unwrap_err().to_string().contains("`table-*` are missing"));
    metadata.iter().for_each(|path| files.rename(&aside(path), path).unwrap());
    assert_eq!(whole(&open_in(&files, 3).unwrap(), handle(1)).unwrap(), pattern(100_000, 1));
}

#[test]
fn an_interrupted_registration_is_completed() {
    let directories = ["/a", "/b"].map(PathBuf::from);
    let registered = (ClusterId::from_bytes([3; 16]), ServerId::from_raw(4));
    let (first, second) = ("/a/identity.new", "/b/identity.new");
    // In each case, storing the registration fails in one directory. If `again`, the server registers a
    // second time before the restart. Otherwise one directory still lacks the registration then.
    for (refused, again) in [(first, true), (first, false), (second, false)] {
        let (memory, files) = memory();
        let open = || Store::open(&directories, options(), files.clone(), &SeededRandom::new(1));
        let store = open().unwrap();
        memory.refuse_open(refused, Errno::IO);
        store.set_identity(registered.0, registered.1).unwrap_err();
        if again {
            store.set_identity(registered.0, registered.1).unwrap();
        }
        store.close().unwrap();
        drop(store);
        let store = open().unwrap();
        let known = (refused != first || again).then_some(registered);
        assert_eq!(store.identity().registered, known, "{refused}");
        store.set_identity(registered.0, registered.1).unwrap();
        store.close().unwrap();
        drop(store);
        for directory in &directories {
            let identity = IdentityFile::load(&*files, directory).unwrap().unwrap();
            assert_eq!(identity.registration(), Some(registered), "{}", directory.display());
        }
    }
}

#[test]
fn missing_registration_is_copied_between_directories() {
    let (_memory, files) = memory();
    let open = |names: &[&str], seed| {
        let directories: Vec<_> = names.iter().map(PathBuf::from).collect();
        Store::open(&directories, options(), files.clone(), &SeededRandom::new(seed))
    };
    open(&["/a", "/b"], 1).unwrap().close().unwrap();
    // The first disk is missing when the server registers.
    let registered = (ClusterId::from_bytes([3; 16]), ServerId::from_raw(4));
    let second = open(&["/b"], 2).unwrap();
    second.set_identity(registered.0, registered.1).unwrap();
    second.close().unwrap();
    let both = open(&["/a", "/b"], 3).unwrap();
    assert_eq!(both.identity().registered, Some(registered));
    both.close().unwrap();
    let first = open(&["/a"], 4).unwrap();
    assert_eq!(first.identity().registered, Some(registered));
    first.close().unwrap();

    open(&["/other"], 5).unwrap().close().unwrap();
    for names in [["/a", "/other"], ["/other", "/a"]] {
        let refused = open(&names, 6).map(drop).unwrap_err();
        assert!(matches!(refused, Error::WrongDirectory { .. }), "{refused}");
    }
}

#[test]
fn two_processes_cannot_use_one_directory() {
    let temporary = tempfile::tempdir().unwrap();
    let directories = [temporary.path().to_owned()];
    let open = || Store::open(&directories, options(), Arc::new(RealFiles), &SeededRandom::new(1));
    let first = open().unwrap();
    assert!(matches!(open(), Err(Error::Locked { .. })));
    drop(first);
    drop(open().unwrap());
}

#[test]
fn recovery_removes_unused_files_before_writing() {
    let mut short = 0;
    for seed in 0..8 {
        let (memory, files) = memory();
        let store = open_in(&files, 1).unwrap();
        store.create(handle(1), version(1)).unwrap();
        let bytes = pattern(50_000, 1);
        store.apply(handle(1), &append(1, bytes.clone())).unwrap().wait().unwrap();
        memory.die_after(0);
        drop(store);
        // After this power cut, only the log is sure to have all bytes.
        memory.cut_power(&SeededRandom::new(seed));
        let before = used(&memory);
        let unused = files.open(&directory().join("chunks/0000000000000009-9"), Open::Create).unwrap();
        unused.write_at(&pattern(100_000, 2), 0).unwrap();
        memory.resize(used(&memory) + 2_000);
        let store = open_in(&files, 2).unwrap_or_else(|error| panic!("{seed}: {error}"));
        assert_eq!(whole(&store, handle(1)).unwrap(), bytes);
        short += u32::from(used(&memory) > before + 2_000);
    }
    assert!(short > 0, "no power cut removed bytes from the file");
}

#[test]
fn failed_writes_leave_no_files_that_use_space() {
    let (memory, files) = memory();
    let store = open_in(&files, 1).unwrap();
    store.create(handle(1), version(1)).unwrap();
    for serial in 1..=200 {
        if serial == 20 {
            // The log needs a fifth segment, which does not fit. It then needs a checkpoint, which fits only
            // after the partial segment is removed. A quota does not show in the free space.
            memory.set_quota(used(&memory) + 100_000);
        }
        let ticket = store.apply(handle(1), &write(serial, 0, pattern(20_000, serial)));
        ticket.unwrap_or_else(|error| panic!("mutation {serial}: {error}")).wait().unwrap();
    }
    let paths = memory.paths();
    assert!(!paths.iter().any(|path| path.ends_with("table.new")), "{paths:?}");
    let segments = paths.iter().filter(|path| path.to_string_lossy().contains("/log-"));
    let lengths_kib: Vec<_> =
        segments.map(|segment| memory.file_content(segment).unwrap().len() >> 10).collect();
    assert!([64, 64, 128, 256, 256, 256].starts_with(&lengths_kib), "{lengths_kib:?}");
}

#[test]
fn interrupted_recovery_leaves_old_or_new_content() {
    let (old, new) = (pattern(100_000, 1), pattern(70_000, 2));
    let changed = [&new[..], &old[new.len()..]].concat();
    for (first, second) in (1..=8).flat_map(|first| (1..=24).map(move |second| (first, second))) {
        let (memory, files) = memory();
        let store = open_in(&files, 1).unwrap();
        store.create(handle(1), version(1)).unwrap();
        store.apply(handle(1), &append(1, old.clone())).unwrap().wait().unwrap();
        store.close().unwrap();
        drop(store);
        memory.kill();
        let store = open_in(&files, 2).unwrap();
        // Kill the process, perhaps before the record is on the disk.
        memory.die_after(first);
        drop(store.apply(handle(1), &write(2, 0, new.clone())).map(Ticket::wait));
        drop(store);
        memory.kill();
        // The next process recovers from the page cache, and the power fails during this recovery.
        memory.die_after(second);
        drop(open_in(&files, 3));
        memory.cut_power(&SeededRandom::new(second));
        let now = whole(&open_in(&files, 4).unwrap(), handle(1));
        let whole = now.as_ref().is_ok_and(|now| *now == old || now[..] == changed[..]);
        assert!(
            whole,
            "killed after {first} changes, recovered for {second} changes: {:?}",
            now.map(|bytes| bytes.len())
        );
    }
}
