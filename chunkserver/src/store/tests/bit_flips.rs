//! Flips one bit at a time: in each byte of the store's small files, and in some bytes of its large files.
//! Each flip must be found or harmless: wrong bytes are never returned, and an incomplete replica never
//! claims to be complete.

use std::collections::BTreeMap;
use std::path::Path;

use super::*;

/// In chunk files, only one byte in this many is flipped; in the empty part of logs, even fewer are.
const SPARSE: usize = 2_039;
const CHUNKS: u64 = 2;

/// The whole state of a replica, with its bytes.
#[derive(Clone, PartialEq, Debug)]
struct Image {
    state: ReplicaState,
    content: Content,
    bytes: Result<Bytes>,
}

fn image(store: &Store, chunk: u64) -> Option<Image> {
    let state = store.state(handle(chunk)).ok()?;
    let content = store.content(handle(chunk)).unwrap();
    Some(Image { state, content, bytes: whole(store, handle(chunk)) })
}

/// How the process ended.
#[derive(Clone, Copy, PartialEq, Debug)]
enum End {
    /// The process was killed when the log had all changes.
    Killed,
    /// The process was killed when a table had the older changes, and the log the newer ones.
    KilledLater,
    /// The store was closed, so a table has all changes.
    Closed,
}

/// A machine with two chunks, and all states that each replica has had, the newest last.
fn machine(end: End) -> (MemoryFiles, BTreeMap<u64, Vec<Image>>) {
    let (memory, files) = memory();
    let mut store = open_in(&files, 1).unwrap();
    let mut known: BTreeMap<u64, Vec<Image>> = BTreeMap::new();
    let mut note = |store: &Store| {
        for chunk in 1..=CHUNKS {
            known.entry(chunk).or_default().extend(image(store, chunk));
        }
    };
    for chunk in 1..=CHUNKS {
        store.create(handle(chunk), version(1)).unwrap();
    }
    note(&store);
    for serial in 1..=6 {
        if serial == 4 && end == End::KilledLater {
            store.close().unwrap();
            drop(store);
            store = open_in(&files, 2).unwrap();
            note(&store);
        }
        for chunk in 1..=CHUNKS {
            // Small and large mutations, appends and overwrites: each reaches the disk in a different way.
            let mutation = match serial {
                2 => append(serial, pattern(70_000, chunk)),
                5 => write(serial, 30, pattern(90, 7 + chunk)),
                _ => append(serial, pattern(40 + chunk as usize, serial)),
            };
            let mutation = Mutation { request: request(10 * chunk + serial), ..mutation };
            store.apply(handle(chunk), &mutation).unwrap().wait().unwrap();
            // Store the commit mark, which allows reads right after a restart.
            store.set_commit_mark(handle(chunk), version(1), Serial::from_raw(serial)).unwrap();
        }
        note(&store);
    }
    if end == End::Closed {
        store.close().unwrap();
    }
    memory.die_after(0);
    drop(store);
    memory.kill();
    (memory, known)
}

/// The positions of the bytes to flip.
fn bytes_of(memory: &MemoryFiles, path: &Path) -> Vec<usize> {
    let bytes = memory.file_content(path).unwrap();
    let dense = bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
    let chunk = path.starts_with("/disk/chunks");
    // Flip only some bytes of a log: one checksum covers a whole record with its data.
    let every = if chunk { SPARSE } else { 1 + dense / 800 };
    (0..dense).step_by(every).chain((dense..bytes.len()).step_by(SPARSE * 8)).collect()
}

/// Opens a store on a machine with one flipped bit and checks it.
fn judge(end: End, memory: &MemoryFiles, path: &Path, known: &BTreeMap<u64, Vec<Image>>) {
    let files: Arc<dyn Files> = Arc::new(memory.clone());
    let store = open_in(&files, 9).unwrap_or_else(|error| panic!("{end:?} {path:?}: {error}"));
    for (chunk, known) in known {
        let log = path.to_string_lossy().contains("log-");
        let Some(now) = image(&store, *chunk) else {
            assert!(log && end == End::Killed, "{end:?} {path:?}: c{chunk} is gone");
            continue;
        };
        let newest = known.last().unwrap();
        if now.content == newest.content {
            assert_eq!(now.state.version, newest.state.version, "{end:?} {path:?}: wrong version");
            match &now.bytes {
                Ok(bytes) => assert_eq!(Ok(bytes), newest.bytes.as_ref(), "{end:?} {path:?}: wrong bytes"),
                Err(Error::Corrupt { .. }) => {
                    assert!(
                        store.state(handle(*chunk)).unwrap().corrupt,
                        "{end:?} {path:?}: not marked as corrupt"
                    );
                    assert!(!store.verify(handle(*chunk)).unwrap().is_empty());
                }
                Err(error) => panic!("{end:?} {path:?}: {error}"),
            }
            continue;
        }
        // A damaged end of the log looks like records that were never finished. The replica then has an
        // earlier state. It must have no commit mark, so that it serves no reads before the primary was
        // asked.
        assert!(log && end != End::Closed, "{end:?} {path:?}: unexpected content: {now:?}");
        assert!(
            known
                .iter()
                .any(|one| one.content == now.content && (one.bytes == now.bytes || now.state.partial)),
            "{end:?} {path:?}: the replica never had this content"
        );
        assert_eq!(now.state.commit_mark, None, "{end:?} {path:?}: the replica claims to be complete");
    }
}

fn sweep(end: End) {
    let (memory, known) = machine(end);
    judge(end, &memory.duplicate(), Path::new("nowhere"), &known);
    let random = SeededRandom::new(5);
    for path in memory.paths() {
        for byte in bytes_of(&memory, &path) {
            let copy = memory.duplicate();
            copy.flip_bit(&path, byte as u64 * 8 + random.below(8));
            judge(end, &copy, &path, &known);
        }
    }
}

#[test]
fn flipped_bits_after_a_kill_are_found() {
    sweep(End::Killed);
}
#[test]
fn flipped_bits_in_tables_and_log_are_found() {
    sweep(End::KilledLater);
}
#[test]
fn flipped_bits_after_a_clean_close_are_found() {
    sweep(End::Closed);
}

#[test]
fn flipped_bits_in_a_running_store_are_found() {
    let (memory, known) = machine(End::KilledLater);
    let files: Arc<dyn Files> = Arc::new(memory.clone());
    let store = open_in(&files, 3).unwrap();
    for path in memory.paths().into_iter().filter(|path| path.starts_with("/disk/chunks")) {
        let (chunk, newest) = known
            .iter()
            .map(|(chunk, known)| (*chunk, known.last().unwrap()))
            .find(|(chunk, _)| path.to_string_lossy().contains(&format!("{chunk:016x}-")))
            .unwrap();
        let length = newest.content.length as usize;
        for byte in (0..length).step_by(SPARSE).chain([length - 1]) {
            memory.flip_bit(&path, byte as u64 * 8 + 5);
            let block = byte as u32 / BLOCK_BYTES;
            assert_eq!(whole(&store, handle(chunk)), Err(Error::Corrupt { handle: handle(chunk), block }));
            assert!(store.state(handle(chunk)).unwrap().corrupt);
            let mut found = Vec::new();
            for _ in 0..2 * CHUNKS {
                found.extend(store.scrub(1 << 20).unwrap().corrupt);
            }
            assert!(found.contains(&(handle(chunk), block)), "byte {byte}: {found:?}");
            memory.flip_bit(&path, byte as u64 * 8 + 5);
            assert_eq!(whole(&store, handle(chunk)), newest.bytes);
        }
    }
}

#[test]
fn flipped_metadata_does_not_affect_a_running_store() {
    let (memory, known) = machine(End::KilledLater);
    let random = SeededRandom::new(6);
    let metadata = |path: &PathBuf| !path.starts_with("/disk/chunks") && !path.ends_with("identity");
    for path in memory.paths().into_iter().filter(metadata) {
        for byte in bytes_of(&memory, &path).into_iter().step_by(40) {
            let copy = memory.duplicate();
            let files: Arc<dyn Files> = Arc::new(copy.clone());
            let store = open_in(&files, 4).unwrap();
            copy.flip_bit(&path, byte as u64 * 8 + random.below(8));
            store.apply(handle(1), &append(7, pattern(50, 99))).unwrap().wait().unwrap();
            store.close().unwrap();
            drop(store);
            copy.kill();
            let store = open_in(&files, 5).unwrap();
            let (bytes, before) = (whole(&store, handle(1)).unwrap(), known[&1].last().unwrap());
            assert_eq!(
                bytes[..bytes.len() - 50],
                before.bytes.clone().unwrap()[..],
                "flipped byte {byte} of {path:?}"
            );
            assert_eq!(bytes[bytes.len() - 50..], pattern(50, 99)[..]);
        }
    }
}

/// After a power cut the commit mark may refer to lost mutations.
#[test]
fn a_power_cut_clears_the_commit_mark() {
    for powered in [true, false] {
        let (memory, files) = memory();
        let store = open_in(&files, 1).unwrap();
        store.create(handle(1), version(1)).unwrap();
        store.apply(handle(1), &append(1, pattern(50, 1))).unwrap().wait().unwrap();
        store.set_commit_mark(handle(1), version(1), Serial::from_raw(1)).unwrap();
        // The log record of the next mutation includes the commit mark.
        store.apply(handle(1), &append(2, pattern(50, 2))).unwrap().wait().unwrap();
        memory.die_after(0);
        drop(store);
        if powered {
            memory.kill()
        } else {
            memory.cut_power(&SeededRandom::new(1))
        }
        let state = open_in(&files, 2).unwrap().state(handle(1)).unwrap();
        assert_eq!((state.serial, state.partial), (Serial::from_raw(2), false));
        assert_eq!(state.commit_mark, powered.then(|| Serial::from_raw(1)));
    }
}
