//! Replicas that move to another disk of their server.

use super::*;

fn open_on(files: &Arc<dyn Files>, seed: u64) -> Store {
    let directories = ["/a", "/b"].map(PathBuf::from);
    Store::open(&directories, options(), files.clone(), &SeededRandom::new(seed)).unwrap()
}
/// The number of chunks on each disk.
fn on(store: &Store) -> Vec<u64> {
    store.disks().iter().map(|disk| disk.chunks).collect()
}
/// A store of two disks with one chunk, and the index of the disk without the chunk.
fn one(files: &Arc<dyn Files>, bytes: &Bytes) -> (Store, usize) {
    let store = open_on(files, 1);
    store.create(handle(1), version(1)).unwrap();
    store.apply(handle(1), &append(1, bytes.clone())).unwrap().wait().unwrap();
    let other = usize::from(on(&store) == [1, 0]);
    (store, other)
}

#[test]
fn moved_replica_keeps_its_content_and_can_be_written() {
    let (bytes, (_, files)) = (pattern(200_000, 1), memory());
    let (store, other) = one(&files, &bytes);
    let before = store.content(handle(1)).unwrap();
    assert!(store.copy_to_disk(handle(1), other).unwrap().unwrap().finish().unwrap());
    assert_eq!((on(&store)[other], on(&store)[1 - other]), (1, 0));
    assert_eq!(
        (whole(&store, handle(1)).unwrap(), store.content(handle(1)).unwrap()),
        (bytes.clone(), before)
    );
    store.apply(handle(1), &append(2, pattern(10, 2))).unwrap().wait().unwrap();
    drop(store);
    let store = open_on(&files, 2);
    assert_eq!(on(&store)[other], 1);
    assert_eq!(whole(&store, handle(1)).unwrap(), [&bytes[..], &pattern(10, 2)].concat());
}

#[test]
fn replica_written_during_its_move_stays_in_place() {
    let (bytes, (memory, files)) = (pattern(1000, 1), memory());
    let (store, other) = one(&files, &bytes);
    let copied = store.copy_to_disk(handle(1), other).unwrap().unwrap();
    store.apply(handle(1), &append(2, pattern(10, 2))).unwrap().wait().unwrap();
    assert!(!copied.finish().unwrap());
    assert_eq!((on(&store)[other], whole(&store, handle(1)).unwrap().len()), (0, 1010));
    let copies =
        memory.paths().into_iter().filter(|path| path.to_str().unwrap().contains("/chunks/")).count();
    assert_eq!(copies, 1, "the copy is removed");
    // A replica doesn't move while a grant is under way.
    store.store_version(handle(1), version(2), Membership::Base).unwrap();
    assert!(store.copy_to_disk(handle(1), other).unwrap().is_none());
}

#[test]
fn moving_a_replica_survives_any_crash() {
    let bytes = pattern(100_000, 1);
    for changes in 0.. {
        let (memory, files) = memory();
        let (store, other) = one(&files, &bytes);
        memory.die_after(changes);
        let moved = store.copy_to_disk(handle(1), other).and_then(|copy| copy.unwrap().finish());
        let cut_off = memory.is_dead();
        drop(store);
        memory.cut_power(&SeededRandom::new(changes));
        let store = open_on(&files, 3);
        assert_eq!(whole(&store, handle(1)).unwrap(), bytes, "after {changes} changes");
        assert_eq!(on(&store).iter().sum::<u64>(), 1, "after {changes} changes");
        if !cut_off {
            assert!(moved.unwrap() && changes > 5, "{changes}");
            break;
        }
    }
}

#[test]
fn small_replica_moves_into_a_pack_and_survives_any_crash() {
    let bytes = pattern(1000, 1);
    for changes in 0.. {
        let (memory, files) = memory();
        let (store, other) = one(&files, &bytes);
        store.allow_packs().unwrap();
        memory.die_after(changes);
        // From a file into a pack, and from there into another pack.
        let moved = [other, 1 - other].iter().try_for_each(|disk| {
            store.copy_to_disk(handle(1), *disk)?.unwrap().finish().map(|is_moved| assert!(is_moved))
        });
        let cut_off = memory.is_dead();
        drop(store);
        memory.cut_power(&SeededRandom::new(changes));
        let store = open_on(&files, 3);
        assert_eq!((whole(&store, handle(1)).unwrap(), on(&store).iter().sum()), (bytes.clone(), 1_u64));
        if !cut_off {
            moved.unwrap();
            assert!(memory.paths().iter().all(|path| !path.to_str().unwrap().contains("/chunks/")));
            break;
        }
    }
}

#[test]
fn disks_are_uneven_if_one_is_much_fuller() {
    let disk = |free_bytes, total_bytes, chunks| DiskSpaceReport {
        total_bytes,
        free_bytes,
        chunks,
        ..DiskSpaceReport::default()
    };
    let uneven = |disks: &[DiskSpaceReport]| background::relocate::fullest_and_emptiest_if_uneven(disks);
    assert_eq!(uneven(&[disk(90, 100, 1), disk(10, 100, 1), disk(50, 100, 1)]), Some((1, 0)));
    assert_eq!(uneven(&[disk(50, 100, 1), disk(450, 1000, 1)]), None);
    assert_eq!(
        uneven(&[disk(90, 100, 0), disk(10, 100, 0)]),
        None,
        "a disk without chunks has nothing to move"
    );
    let failed = DiskSpaceReport { failure: Some("dead".into()), ..disk(0, 0, 0) };
    assert_eq!(uneven(&[disk(90, 100, 1), failed]), None);
    assert_eq!(uneven(&[]), None);
    let few_inodes = DiskSpaceReport { free_inodes: Some(1), ..disk(90, 100, 1) };
    assert_eq!(uneven(&[few_inodes, disk(10, 100, 1)]), None);
}

#[test]
fn replica_with_a_corrupt_block_moves_with_its_other_blocks() {
    let (bytes, (memory, files)) = (pattern(200_000, 1), memory());
    let (store, other) = one(&files, &bytes);
    let path = memory.paths().into_iter().find(|path| path.parent().unwrap().ends_with("chunks")).unwrap();
    memory.flip_bit(&path, 8 * 70_000);
    assert_eq!(store.verify(handle(1)).unwrap(), [1]);
    assert!(store.copy_to_disk(handle(1), other).unwrap().unwrap().finish().unwrap());
    assert_eq!((on(&store)[other], on(&store)[1 - other]), (1, 0));
    assert_eq!(store.condition(handle(1)).bad.corrupt.iter().collect::<Vec<_>>(), [1]);
    assert!(matches!(whole(&store, handle(1)), Err(Error::Corrupt { block: 1, .. })));
    assert_eq!(store.read(handle(1), 131_072, 1000).unwrap().data, bytes[131_072..132_072]);
}
