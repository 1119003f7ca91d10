//! Replicas of one chunk on two disks, after one disk was missing for a while.

use super::*;

fn open_on(files: &Arc<dyn Files>, names: [&str; 2], seed: u64) -> Store {
    let directories: Vec<_> = names.iter().filter(|name| !name.is_empty()).map(PathBuf::from).collect();
    Store::open(&directories, options(), files.clone(), &SeededRandom::new(seed)).unwrap()
}

/// Two disks of one server. The first has a chunk with these bytes at version 1, and is missing while `next`
/// runs on the other one.
fn away(names: [&str; 2], bytes: &Bytes, next: impl FnOnce(&Store)) -> (MemoryFiles, Arc<dyn Files>) {
    let (memory, files) = memory();
    open_on(&files, names, 1).close().unwrap();
    let store = open_on(&files, [names[0], ""], 2);
    store.create(handle(1), version(1)).unwrap();
    store.apply(handle(1), &append(1, bytes.clone())).unwrap().wait().unwrap();
    store.close().unwrap();
    drop(store);
    let store = open_on(&files, ["", names[1]], 3);
    next(&store);
    store.close().unwrap();
    (memory, files)
}

#[test]
fn empty_joiner_does_not_replace_a_nonempty_replica() {
    let bytes = pattern(100_000, 1);
    for names in [["/a", "/b"], ["/b", "/a"]] {
        let join = |store: &Store| {
            assert!(store.store_version(handle(1), version(2), Membership::Joiner).unwrap().partial);
        };
        let (memory, files) = away(names, &bytes, join);
        let store = open_on(&files, ["/a", "/b"], 4);
        let check = |store: &Store| {
            let state = store.state(handle(1)).unwrap();
            // The replica with data got the newer version. It is partial, because it may lack mutations.
            assert_eq!((state.version, state.adopted, state.partial), (version(2), version(1), true));
            assert_eq!(whole(store, handle(1)).unwrap(), bytes);
            assert_eq!(store.disks().iter().map(|disk| disk.chunks).sum::<u64>(), 1);
        };
        check(&store);
        memory.die_after(0);
        drop(store);
        memory.cut_power(&SeededRandom::new(5));
        let store = open_on(&files, ["/a", "/b"], 6);
        check(&store);
        // The grant of version 2 continues: the replica adopts content. It has to fetch all bytes again,
        // because it is partial.
        let content = store.content(handle(1)).unwrap();
        let mut adoption =
            store.begin_adoption(handle(1), version(2), content, Origin::Adopted(version(1))).unwrap();
        assert_eq!(adoption.missing_ranges(), vec![0..100_000]);
        adoption.write(0, &bytes).unwrap();
        assert!(!adoption.commit().unwrap().partial);
    }
}

#[test]
fn removing_a_duplicate_replica_survives_any_crash() {
    let bytes = pattern(10_000, 1);
    for changes in 0.. {
        let join = |store: &Store| {
            store.store_version(handle(1), version(2), Membership::Joiner).unwrap();
        };
        let (memory, files) = away(["/a", "/b"], &bytes, join);
        memory.die_after(changes);
        let directories = ["/a", "/b"].map(PathBuf::from);
        drop(Store::open(&directories, options(), files.clone(), &SeededRandom::new(4)));
        let cut_off = memory.is_dead();
        memory.cut_power(&SeededRandom::new(changes));
        let store = open_on(&files, ["/a", "/b"], 5);
        assert_eq!(whole(&store, handle(1)).unwrap(), bytes, "after {changes} changes");
        assert_eq!(store.state(handle(1)).unwrap().version, version(2), "after {changes} changes");
        if !cut_off {
            assert!(changes > 5, "{changes}");
            break;
        }
    }
}

#[test]
fn disk_stops_if_a_duplicate_replica_cannot_be_removed() {
    let newer = pattern(20_000, 2);
    let again = |store: &Store| {
        store.create(handle(1), version(2)).unwrap();
        let first = Mutation { version: version(2), ..append(1, newer.clone()) };
        store.apply(handle(1), &first).unwrap().wait().unwrap();
    };
    let (memory, files) = away(["/a", "/b"], &pattern(10_000, 1), again);
    memory.fail_sync_once("/a/log-");
    let store = open_on(&files, ["/a", "/b"], 4);
    assert_eq!(store.failed_disk_count(), 1);
    assert_eq!(whole(&store, handle(1)).unwrap(), newer);
}
