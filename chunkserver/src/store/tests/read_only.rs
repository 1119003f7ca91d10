//! A disk that can't be written serves its replicas, gives them away, and takes nothing.

use std::collections::BTreeMap;

use gfs_memory_files::{Fault, FileOperation};
use rustix::io::Errno;

use super::*;

/// The lengths of the chunks 1 to 4. The first is packed.
const LENGTHS: [usize; 4] = [1000, 100, 70_000, 300_000];

#[derive(Clone, Copy, PartialEq, Debug)]
enum End {
    Closed,
    Killed,
    PowerCut,
}
const ENDS: [End; 3] = [End::Closed, End::Killed, End::PowerCut];

fn content(chunk: u64) -> Bytes {
    pattern(LENGTHS[chunk as usize - 1], chunk)
}

fn used_disk(end: End) -> MemoryFiles {
    let (memory, files) = memory();
    let store = open_in(&files, 1).unwrap();
    store.set_identity(ClusterId::from_bytes([7; 16]), ServerId::from_raw(1)).unwrap();
    store.allow_packs().unwrap();
    store.create_with_content(handle(1), content(1)).unwrap().1.wait().unwrap();
    for chunk in 2..=4 {
        store.create(handle(chunk), version(1)).unwrap();
        store.apply(handle(chunk), &append(1, pattern(50, 0))).unwrap().wait().unwrap();
        store.apply(handle(chunk), &write(2, 0, content(chunk))).unwrap().wait().unwrap();
    }
    store.save_health(0).unwrap();
    if end == End::Closed {
        store.close().unwrap();
    }
    memory.die_after(0);
    drop(store);
    if end == End::PowerCut {
        memory.cut_power(&SeededRandom::new(1))
    } else {
        memory.kill()
    }
    memory
}

fn make_read_only(memory: &MemoryFiles) {
    use FileOperation::{Lock, PunchHole, Remove, Rename, SetLength, Write};
    let changes = [Lock, PunchHole, Remove, Rename, SetLength, Write];
    memory.inject(Fault::new(&changes, Errno::ROFS).in_paths("/disk"));
}

fn open(memory: &MemoryFiles, directories: &[&str], seed: u64) -> Result<Store> {
    let directories: Vec<PathBuf> = directories.iter().map(PathBuf::from).collect();
    let options = Options { add_directories: true, ..options() };
    Store::open(&directories, options, Arc::new(memory.clone()), &SeededRandom::new(seed))
}

fn is_whole(store: &Store, chunk: u64) -> bool {
    whole(store, handle(chunk)).is_ok_and(|bytes| bytes == content(chunk))
}

fn all_files(memory: &MemoryFiles) -> BTreeMap<PathBuf, Option<Vec<u8>>> {
    memory.paths().into_iter().map(|path| (path.clone(), memory.file_content(&path))).collect()
}

#[test]
fn read_only_disk_is_a_source_and_stays_as_it_was() {
    for end in ENDS {
        let memory = used_disk(end);
        make_read_only(&memory);
        let before = all_files(&memory);
        let store = open(&memory, &["/disk"], 2).unwrap();
        // So many grants that the log is reused.
        for (number, chunk) in (2..3000).flat_map(|number| (1..=4).map(move |chunk| (number, chunk))) {
            store.store_version(handle(chunk), version(number), Membership::Base).unwrap();
            let own = store.content(handle(chunk)).unwrap();
            store.begin_adoption(handle(chunk), version(number), own, Origin::Own).unwrap().commit().unwrap();
        }
        for chunk in 1..=4 {
            assert!(is_whole(&store, chunk) && store.verify(handle(chunk)).unwrap().is_empty(), "{end:?}");
            assert!(store.delete(handle(chunk), version(3000)).unwrap());
        }
        let health = store.disk_reports(UnixMs::default(), Duration::MAX).remove(0).1.unwrap();
        assert!(health.failing && health.last_error.contains("Read-only"), "{health:?}");
        store.close().unwrap();
        assert!(all_files(&memory) == before, "{end:?}");
        memory.end_faults();
        let store = open(&memory, &["/disk"], 3).unwrap();
        assert!((1..=4).all(|chunk| is_whole(&store, chunk)), "{end:?}");
    }
}

#[test]
fn read_only_disk_takes_no_content() {
    type Attempt = fn(&Store, ChunkHandle) -> Result<()>;
    fn next(store: &Store, chunk: ChunkHandle, kind: MutationKind, data: &'static [u8]) -> Result<()> {
        let serial = store.state(chunk)?.serial.next().raw();
        store.apply(chunk, &mutation(serial, kind, data.into()))?.wait().map(drop)
    }
    let attempts: [(&str, Attempt); 10] = [
        ("append", |store, chunk| next(store, chunk, MutationKind::Append, b"new")),
        ("overwrite", |store, chunk| next(store, chunk, MutationKind::Write, b"new")),
        ("seal", |store, chunk| next(store, chunk, MutationKind::Seal, b"")),
        ("create", |store, _| store.create(handle(9), version(1)).map(drop)),
        ("draft", |store, _| store.create_with_content(handle(9), pattern(9, 9)).map(drop)),
        ("create again", |store, chunk| store.create(chunk, version(2)).map(drop)),
        ("join", |store, chunk| store.store_version(chunk, version(2), Membership::Joiner).map(drop)),
        ("stage", |store, chunk| store.stage(chunk, 9).map(drop)),
        ("adopt", |store, chunk| {
            store.store_version(chunk, version(2), Membership::Base)?;
            store.begin_adoption(chunk, version(2), store.content(chunk)?, Origin::Unknown).map(drop)
        }),
        ("copy", |store, chunk| {
            let [source, target] =
                [chunk, handle(9)].map(|handle| VersionedChunk { handle, version: version(1) });
            store.copy(source, target, CopyOptions::default()).map(drop)
        }),
    ];
    let memory = used_disk(End::Closed);
    make_read_only(&memory);
    for ((name, attempt), chunk) in attempts.into_iter().flat_map(|attempt| [(attempt, 1), (attempt, 4)]) {
        let store = open(&memory, &["/disk"], 2).unwrap();
        store.allow_links();
        let refused = attempt(&store, handle(chunk));
        assert!(matches!(refused, Err(Error::Io { .. })), "{name} {chunk}: {refused:?}");
        assert!(is_whole(&store, chunk), "{name} {chunk}");
    }
}

#[test]
fn replicas_move_from_a_read_only_disk_and_stay_there() {
    for (end, directories) in
        ENDS.into_iter().flat_map(|end| [(end, ["/disk", "/new"]), (end, ["/new", "/disk"])])
    {
        let memory = used_disk(end);
        make_read_only(&memory);
        let store = open(&memory, &directories, 2).unwrap();
        let index = usize::from(directories[1] == "/disk");
        assert!(store.is_being_emptied(index) && !store.is_being_emptied(1 - index));
        for _ in 1..=4 {
            let batch = store.copy_batch_off_disk(index, &mut ChunkHandle::default()).unwrap();
            assert!(batch.into_iter().all(|copy| copy.finish().unwrap()));
        }
        drop(store);
        memory.cut_power(&SeededRandom::new(2));
        make_read_only(&memory);
        let store = open(&memory, &directories, 3).unwrap();
        assert!((1..=4).all(|chunk| is_whole(&store, chunk) && !store.is_on_read_only_disk(handle(chunk))));
    }
}

#[test]
fn copy_on_a_writable_disk_stays_although_it_is_known_to_be_corrupt() {
    let memory = used_disk(End::Closed);
    let longest = memory.paths().into_iter().filter(|path| path.starts_with("/disk/chunks")).max().unwrap();
    memory.flip_bit(&longest, 8);
    make_read_only(&memory);
    let store = open(&memory, &["/disk", "/new"], 2).unwrap();
    assert_eq!(store.verify(handle(4)).unwrap(), [0]);
    assert!(store.copy_to_disk(handle(4), 1).unwrap().unwrap().finish().unwrap());
    store.close().unwrap();
    drop(store);
    assert!(!open(&memory, &["/disk", "/new"], 3).unwrap().is_on_read_only_disk(handle(4)));
}

#[test]
fn passing_outage_makes_no_disk_read_only() {
    let original = used_disk(End::Closed);
    for (calls, failures) in (0..20).flat_map(|calls| (1..40).map(move |failures| (calls, failures))) {
        let memory = original.duplicate();
        memory.inject(Fault::new(&FileOperation::ALL, Errno::IO).after(calls).times(failures));
        let is_read_only =
            open(&memory, &["/disk"], 2).is_ok_and(|store| store.find_read_only_disk(None).is_some());
        assert!(!is_read_only, "{failures} failures after {calls} calls");
    }
}

/// As with a damaged inode, each call for the file fails.
#[test]
fn no_file_that_fails_in_every_way_closes_its_disk() {
    let leftovers = [
        "lock",
        "health",
        "table.new",
        "identity.new",
        "history.new",
        "chunks/0000000000000063-63",
        "packs/64",
    ];
    // A power cut may also take the second copies that were written just before it.
    for end in [End::Closed, End::Killed] {
        let original = used_disk(end);
        for name in leftovers {
            original.open(&directory().join(name), files::Open::Create).unwrap();
        }
        for path in original.paths() {
            let (memory, name) = (original.duplicate(), path.display().to_string());
            let is_written =
                ["lock", "identity", "history", "table.new", "log-"].iter().any(|it| name.contains(it));
            memory.inject(Fault::new(&FileOperation::ALL, Errno::UCLEAN).in_paths(&format!("{name}$")));
            for seed in 2..=3 {
                let store = open(&memory, &["/disk"], seed)
                    .unwrap_or_else(|error| panic!("{end:?}, {name}: {error}"));
                let lost = (1..=4).filter(|chunk| !is_whole(&store, *chunk)).count();
                let has_content = name.contains("/chunks/") || name.contains("/packs/");
                let has_records = name.contains("/log-") && end != End::Closed;
                assert!(has_records || lost <= has_content.into(), "{end:?}, {name}: {lost} lost");
                assert_eq!(
                    store.create(handle(10 + seed), version(1)).is_err(),
                    is_written,
                    "{end:?}, {name}"
                );
                store.close().unwrap();
            }
            let tables = memory.paths().into_iter().filter(|path| path.to_string_lossy().contains("/table-"));
            assert!(is_written || tables.count() <= 3, "{end:?}, {name}: old tables stay");
        }
    }
}
