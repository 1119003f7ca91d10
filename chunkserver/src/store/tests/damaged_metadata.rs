//! One damaged file never closes a disk, and never makes a replica look more complete than it is.

use std::path::Path;

use gfs_memory_files::{Fault, FileOperation};
use rustix::io::Errno;

use super::formats::records::{ALIGN, HEAD_BYTES, parse_part, part_bytes};
use super::*;

const CHUNKS: u64 = 12;

/// A store that was killed after three appends to each chunk. `before_last` is called before the last of these rounds.
fn killed(before_last: impl FnOnce(&Store)) -> (MemoryFiles, Arc<dyn Files>) {
    let (memory, files) = memory();
    let store = open_in(&files, 1).unwrap();
    let round = |serial| {
        for chunk in 1..=CHUNKS {
            store.apply(handle(chunk), &append(serial, record(chunk, serial))).unwrap().wait().unwrap();
            store.set_commit_mark(handle(chunk), version(1), Serial::from_raw(serial)).unwrap();
        }
    };
    for chunk in 1..=CHUNKS {
        store.create(handle(chunk), version(1)).unwrap();
    }
    round(1);
    round(2);
    before_last(&store);
    round(3);
    memory.die_after(0);
    drop(store);
    memory.kill();
    (memory, files)
}

fn record(chunk: u64, serial: u64) -> Bytes {
    pattern(100, 10 * chunk + serial)
}

/// Flips a bit in the log's record of an append to chunk 5.
fn damage_record(memory: &MemoryFiles, serial: u64) {
    let log = directory().join("log-00");
    let (bytes, lost) = (memory.file_content(&log).unwrap(), record(5, serial));
    memory.flip_bit(&log, 8 * bytes.windows(lost.len()).position(|bytes| bytes == lost).unwrap() as u64);
}

fn is_whole(store: &Store, chunk: u64) -> bool {
    let all = [1, 2, 3].map(|serial| record(chunk, serial)).concat();
    whole(store, handle(chunk)).is_ok_and(|bytes| bytes == all)
        && !store.state(handle(chunk)).unwrap().partial
}

#[test]
fn second_copies_replace_the_identity_and_each_table() {
    let kind = background::checkpoint::CheckpointKind::Periodic;
    let (original, _) =
        killed(|store| background::checkpoint::checkpoint(&store.inner.disks[0], kind).unwrap());
    let mut names: Vec<String> = original.paths().iter().map(|path| path.display().to_string()).collect();
    names.retain(|name| (name.contains("table-") || name.contains("identity")) && !name.contains('.'));
    assert_eq!(names.len(), 3);
    for name in names {
        let memory = original.duplicate();
        let files: Arc<dyn Files> = Arc::new(memory.clone());
        let last_bit = |path: &str| memory.file_content(path.as_ref()).unwrap().len() as u64 * 8 - 1;
        memory.flip_bit(name.as_ref(), last_bit(&name));
        let store = open_in(&files, 2).unwrap();
        assert!((1..=CHUNKS).all(|chunk| is_whole(&store, chunk)), "{name}");
        store.close().unwrap();
        drop(store);
        // The start has repaired the file.
        memory.flip_bit("/disk/identity.copy".as_ref(), last_bit("/disk/identity.copy"));
        assert!(is_whole(&open_in(&files, 3).unwrap(), 1), "{name}");
    }
}

#[test]
fn damaged_log_record_costs_only_its_replica() {
    for serial in 1..=3 {
        let (memory, files) = killed(|_| ());
        damage_record(&memory, serial);
        let store = open_in(&files, 2).unwrap();
        assert!((1..=CHUNKS).all(|chunk| is_whole(&store, chunk) == (chunk != 5)), "{serial}");
        assert!(
            store.state(handle(5)).unwrap().partial && store.may_lack_last_mutations(handle(5)),
            "{serial}"
        );
    }
}

#[test]
fn bad_sector_of_the_log_closes_no_disk_and_hides_no_loss() {
    let (original, _) = killed(|_| ());
    let log = directory().join("log-00");
    let used = original.file_content(&log).unwrap().iter().rposition(|byte| *byte != 0).unwrap();
    for at in (0..=used + 4096).step_by(4096) {
        let memory = original.duplicate();
        memory.break_sector(&log, at);
        let store = open_in(&(Arc::new(memory) as Arc<dyn Files>), 2).unwrap();
        for chunk in 1..=CHUNKS {
            let is_noticed =
                store.state(handle(chunk)).is_err() || store.may_lack_last_mutations(handle(chunk));
            assert!(is_whole(&store, chunk) || (is_noticed && at <= used), "chunk {chunk}, sector at {at}");
        }
    }
}

#[test]
fn passing_read_errors_cost_no_record_of_the_log() {
    let (original, _) = killed(|_| ());
    let of_disk = || Fault::new(&[FileOperation::Read], Errno::IO);
    let of_log = || of_disk().in_paths("/log-");
    let bursts = (1..30).map(|failures| of_log().times(failures));
    let flaky = (2..20).map(|calls| of_log().one_in(calls));
    for fault in bursts.chain(flaky).chain((0..40).map(|calls| of_disk().after(calls))) {
        let memory = original.duplicate();
        let files: Arc<dyn Files> = Arc::new(memory.clone());
        memory.inject(fault.clone());
        drop(open_in(&files, 2));
        memory.end_faults();
        memory.kill();
        let store = open_in(&files, 3).unwrap();
        assert!((1..=CHUNKS).all(|chunk| is_whole(&store, chunk)), "{fault:?}");
    }
}

#[test]
fn no_number_of_bad_sectors_in_the_log_closes_a_disk() {
    let (original, _) = killed(|_| ());
    let log = directory().join("log-00");
    let bytes = original.file_content(&log).unwrap();
    let (used, all) = (bytes.iter().rposition(|byte| *byte != 0).unwrap() / 4096 + 1, bytes.len() / 4096);
    for (first, end) in (0..=used).flat_map(|first| [(first, first + 9), (first, all)]) {
        let memory = original.duplicate();
        let unknown = directory().join("chunks/0000000000000063-63");
        memory.open(&unknown, files::Open::Create).unwrap();
        (first..end).for_each(|sector| memory.break_sector(&log, sector * 4096));
        let store = open_in(&(Arc::new(memory.clone()) as Arc<dyn Files>), 2).unwrap();
        for chunk in (1..=CHUNKS).filter(|chunk| !is_whole(&store, *chunk)) {
            let is_noticed =
                store.state(handle(chunk)).is_err() || store.may_lack_last_mutations(handle(chunk));
            assert!(is_noticed && first < used, "chunk {chunk}, sectors {first}..{end}");
        }
        let is_kept = |path: &PathBuf| {
            path.extension() == Some("kept".as_ref()) && memory.file_content(path).unwrap() == bytes
        };
        assert!(memory.paths().iter().any(is_kept));
        assert_eq!(memory.file_content(&unknown.with_extension("kept")).is_some(), first < used);
    }
}

#[test]
fn interrupted_replacement_of_a_log_file_loses_no_record() {
    let (original, _) = killed(|_| ());
    for changes in 0..200 {
        let memory = original.duplicate();
        (5..16).for_each(|sector| memory.break_sector(&directory().join("log-00"), sector * 4096));
        let files: Arc<dyn Files> = Arc::new(memory.clone());
        memory.die_after(changes);
        drop(open_in(&files, 2));
        memory.cut_power(&SeededRandom::new(changes));
        let store = open_in(&files, 3).unwrap();
        assert!((1..=CHUNKS).all(|chunk| is_whole(&store, chunk)), "{changes}");
    }
}

#[test]
fn outage_during_the_replacement_of_a_log_file_loses_no_record() {
    let (original, _) = killed(|_| ());
    for (calls, failures) in (0..120).flat_map(|calls| [(calls, 1), (calls, 1000)]) {
        let memory = original.duplicate();
        (5..16).for_each(|sector| memory.break_sector(&directory().join("log-00"), sector * 4096));
        let files: Arc<dyn Files> = Arc::new(memory.clone());
        memory.inject(Fault::new(&[FileOperation::Read], Errno::IO).after(calls).times(failures));
        drop(open_in(&files, 2));
        memory.end_faults();
        memory.kill();
        let store = open_in(&files, 3).unwrap();
        assert!((1..=CHUNKS).all(|chunk| is_whole(&store, chunk)), "{failures} after {calls}");
    }
}

#[test]
fn bad_sector_at_the_end_of_the_log_flags_the_shortened_replica() {
    let memory = killed_after_appends(&[100, 9_000], false);
    let log = directory().join("log-00");
    memory
        .break_sector(&log, memory.file_content(&log).unwrap().iter().rposition(|byte| *byte != 0).unwrap());
    // Without the flag, a chunk that has no other replica would be shorter without a report.
    assert!(open_in(&(Arc::new(memory) as Arc<dyn Files>), 2).unwrap().state(handle(1)).unwrap().partial);
}

#[test]
fn commit_mark_shows_that_an_overwrite_is_lost() {
    let (memory, files) = killed(|store| {
        store.create(handle(99), version(1)).unwrap();
        for mutation in [append(1, record(99, 1)), write(2, 0, record(5, 4))] {
            store.apply(handle(99), &mutation).unwrap().wait().unwrap();
        }
        store.set_commit_mark(handle(99), version(1), Serial::from_raw(2)).unwrap();
        background::threads::log_pending_marks(&store.inner.disks[0]);
    });
    damage_record(&memory, 4);
    // The replay has put the old bytes back, so their length and checksum are right.
    assert!(open_in(&files, 2).unwrap().state(handle(99)).unwrap().partial);
}

#[test]
fn damaged_log_is_remembered_wherever_the_next_start_ends() {
    let (original, _) = killed(|_| ());
    damage_record(&original, 3);
    for changes in 0..200 {
        let memory = original.duplicate();
        let files: Arc<dyn Files> = Arc::new(memory.clone());
        memory.die_after(changes);
        drop(open_in(&files, 2));
        memory.kill();
        assert!(open_in(&files, 3).unwrap().may_lack_last_mutations(handle(5)), "{changes}");
    }
}

#[test]
fn damaged_log_is_remembered_on_the_disk_that_a_replica_moves_to() {
    let (memory, files) = killed(|_| ());
    damage_record(&memory, 3);
    let open = |seed| {
        let options = Options { add_directories: true, ..options() };
        Store::open(&[directory(), "/new".into()], options, files.clone(), &SeededRandom::new(seed)).unwrap()
    };
    let store = open(2);
    assert!(store.copy_to_disk(handle(1), 1).unwrap().unwrap().finish().unwrap());
    assert!(store.may_lack_last_mutations(handle(1)));
    store.close().unwrap();
    drop(store);
    assert!(open(3).may_lack_last_mutations(handle(1)));
}

#[test]
fn unknown_file_is_kept_only_if_a_record_is_lost() {
    for is_damaged in [false, true] {
        let (memory, files) = killed(|_| ());
        let unknown = directory().join("chunks/0000000000000063-63");
        files.open(&unknown, files::Open::Create).unwrap().write_at(b"only replica", 0).unwrap();
        if is_damaged {
            damage_record(&memory, 2);
        }
        (2..=3).for_each(|seed| open_in(&files, seed).unwrap().close().unwrap());
        assert_eq!(memory.file_content(&unknown), None);
        assert_eq!(memory.file_content(&unknown.with_extension("kept")).is_some(), is_damaged);
    }
}

#[test]
fn unusable_file_costs_only_its_replica() {
    for operation in [FileOperation::Open, FileOperation::Write] {
        let (memory, files) = killed(|_| ());
        memory.inject(Fault::new(&[operation], Errno::IO).in_paths("/chunks/0000000000000005-"));
        let store = open_in(&files, 2).unwrap();
        assert!((1..=CHUNKS).all(|chunk| store.state(handle(chunk)).unwrap().corrupt == (chunk == 5)));
        memory.end_faults();
        assert!((1..=CHUNKS).all(|chunk| is_whole(&store, chunk)), "{operation:?}");
    }
}

#[test]
fn many_unusable_files_keep_the_log_for_the_next_start() {
    let (memory, files) = killed(|_| ());
    memory.cut_power(&SeededRandom::new(1));
    memory.inject(Fault::new(&[FileOperation::Open], Errno::IO).in_paths("/chunks/0"));
    let refused = open_in(&files, 2).map(drop).unwrap_err().to_string();
    assert!(refused.contains("/disk/chunks/0") && refused.contains("when the disk works"), "{refused}");
    memory.end_faults();
    let store = open_in(&files, 3).unwrap();
    assert!((1..=CHUNKS).all(|chunk| is_whole(&store, chunk)));
}

#[test]
fn unsynced_writes_are_compared_after_any_crash() {
    let (_, files) = killed(|store| {
        store.create(handle(99), version(1)).unwrap();
        for serial in 1..=2 {
            let unsynced = Mutation { durability: Durability::Replicated, ..append(serial, record(9, 9)) };
            store.apply(handle(99), &unsynced).unwrap().wait().unwrap();
            store.set_commit_mark(handle(99), version(1), Serial::from_raw(serial)).unwrap();
        }
    });
    let store = open_in(&files, 2).unwrap();
    assert_eq!([99, 1].map(|chunk| store.may_lack_last_mutations(handle(chunk))), [true, false]);
}

/// A store that was killed after appends of these lengths to one chunk. A checkpoint precedes the last one, if asked for.
fn killed_after_appends(lengths: &[usize], has_checkpoint: bool) -> MemoryFiles {
    let (memory, files) = memory();
    let store = open_in(&files, 1).unwrap();
    store.create(handle(1), version(1)).unwrap();
    for (serial, length) in (1..).zip(lengths) {
        if has_checkpoint && serial == lengths.len() as u64 {
            let kind = background::checkpoint::CheckpointKind::Periodic;
            background::checkpoint::checkpoint(&store.inner.disks[0], kind).unwrap();
        }
        store.apply(handle(1), &append(serial, pattern(*length, serial))).unwrap().wait().unwrap();
    }
    memory.die_after(0);
    drop(store);
    memory.kill();
    memory
}

/// Where the parts of records begin in a file of the log that was not reused, and where the last one ends.
fn part_offsets(bytes: &[u8]) -> Vec<usize> {
    let next = |at: &usize| Some(at + part_bytes(parse_part(&bytes[*at..])?.length as usize));
    std::iter::successors(Some(0), next).collect()
}

#[derive(Clone, Copy, Debug)]
enum Damage {
    Removed,
    CutAt(usize),
    FlippedAt(usize),
    BadSectorAt(usize),
}

impl Damage {
    fn all_of(bytes: &[u8]) -> Vec<Self> {
        let starts = part_offsets(bytes).into_iter();
        let places = starts.flat_map(|at| [at, at + HEAD_BYTES + ALIGN]).filter(|at| *at < bytes.len());
        let kinds = places.flat_map(|at| [Self::CutAt(at), Self::FlippedAt(at), Self::BadSectorAt(at)]);
        kinds.chain([Self::Removed]).collect()
    }

    fn apply(self, memory: &MemoryFiles, path: &Path) {
        match self {
            Self::Removed => memory.remove(path).unwrap(),
            Self::CutAt(at) => memory.open(path, files::Open::Existing).unwrap().set_len(at as u64).unwrap(),
            Self::FlippedAt(at) => memory.flip_bit(path, 8 * at as u64),
            Self::BadSectorAt(at) => memory.break_sector(path, at),
        }
    }
}

#[test]
fn no_damage_to_a_file_of_the_log_hides_a_loss() {
    let first = killed_after_appends(&[30_000, 30_000], false).file_content("/disk/log-00".as_ref()).unwrap();
    let [.., start, end] = part_offsets(&first)[..] else { panic!("the log has no record") };
    let filling = first.len() - end - (end - start - 30_000);
    // The last record lies in the first file, spans two, begins the second, lies in the second, and spans the next two.
    let logs: [&[usize]; 5] = [&[100], &[9_000], &[filling, 100], &[9_000, 100], &[40_000, 40_000]];
    let (mut losses, mut hidden) = (0, Vec::new());
    for (rest, has_checkpoint) in logs.into_iter().flat_map(|rest| [(rest, false), (rest, true)]) {
        let lengths = [&[30_000, 30_000], rest].concat();
        let all: Vec<u8> = (1..).zip(&lengths).flat_map(|(seed, length)| pattern(*length, seed)).collect();
        let original = killed_after_appends(&lengths, has_checkpoint);
        let intact = open_in(&(Arc::new(original.duplicate()) as Arc<dyn Files>), 2).unwrap();
        assert!(!intact.may_lack_last_mutations(handle(1)), "{rest:?}: an intact log raises no doubt");
        for path in original.paths().iter().filter(|path| path.to_string_lossy().contains("/log-")) {
            for damage in Damage::all_of(&original.file_content(path).unwrap()) {
                let case = format!("{rest:?}, checkpoint: {has_checkpoint}, {path:?}: {damage:?}");
                let memory = original.duplicate();
                damage.apply(&memory, path);
                let files: Arc<dyn Files> = Arc::new(memory);
                let store = open_in(&files, 2).unwrap_or_else(|error| panic!("{case}: {error}"));
                if store.state(handle(1)).is_ok() && !whole(&store, handle(1)).is_ok_and(|bytes| bytes == all)
                {
                    losses += 1;
                    hidden.extend((!store.may_lack_last_mutations(handle(1))).then_some(case));
                }
            }
        }
    }
    assert!(losses > 0 && hidden.is_empty(), "of {losses} losses: {hidden:#?}");
}

#[test]
fn unknown_file_is_kept_if_a_file_of_the_log_is_lost() {
    let original = killed_after_appends(&[30_000, 30_000, 9_000], false);
    for name in ["log-00", "log-01"] {
        for damage in [Damage::Removed, Damage::CutAt(0), Damage::CutAt(1000)] {
            let memory = original.duplicate();
            let unknown = directory().join("chunks/0000000000000063-63");
            memory.open(&unknown, files::Open::Create).unwrap();
            damage.apply(&memory, &directory().join(name));
            open_in(&(Arc::new(memory.clone()) as Arc<dyn Files>), 2).unwrap();
            assert!(memory.file_content(&unknown.with_extension("kept")).is_some(), "{name}: {damage:?}");
        }
    }
}

#[test]
fn log_file_that_cannot_be_opened_closes_no_disk() {
    let kind = background::checkpoint::CheckpointKind::Periodic;
    let (original, _) =
        killed(|store| background::checkpoint::checkpoint(&store.inner.disks[0], kind).unwrap());
    let log = directory().join("log-00");
    // A start tries nine times.
    for failures in 1..=9 {
        let memory = original.duplicate();
        memory.inject(Fault::new(&[FileOperation::Open], Errno::IO).in_paths("/log-00").times(failures));
        let store = open_in(&(Arc::new(memory.clone()) as Arc<dyn Files>), 2).unwrap();
        let is_given_up = failures == 9;
        for chunk in 1..=CHUNKS {
            let found = (is_whole(&store, chunk), store.may_lack_last_mutations(handle(chunk)));
            assert_eq!(found, (!is_given_up, is_given_up), "{failures}");
        }
        let kept = memory.file_content(&log.with_extension("kept"));
        assert!(kept == original.file_content(&log).filter(|_| is_given_up), "{failures}");
    }
}

#[test]
fn damaged_history_closes_no_disk_and_forgets_no_loss() {
    let (original, files) = killed(|_| ());
    damage_record(&original, 3);
    open_in(&files, 2).unwrap().close().unwrap();
    for damage in [Damage::FlippedAt(40), Damage::CutAt(0), Damage::Removed, Damage::BadSectorAt(0)] {
        let memory = original.duplicate();
        damage.apply(&memory, &directory().join("history"));
        let files: Arc<dyn Files> = Arc::new(memory);
        for seed in 3..=4 {
            let store = open_in(&files, seed).unwrap();
            assert!(is_whole(&store, 1) && store.may_lack_last_mutations(handle(5)), "{damage:?}");
            store.close().unwrap();
        }
    }
}

#[test]
fn passing_read_error_does_not_cost_the_history() {
    let (memory, files) = killed(|_| ());
    memory.inject(Fault::new(&[FileOperation::Read], Errno::IO).in_paths("/history").times(2));
    assert_eq!(open_in(&files, 2).unwrap().directories()[0].stamps.len(), 2);
}

#[test]
fn flipped_format_number_neither_lowers_the_format_nor_stops_the_server() {
    let abilities = |it: &IdentityFile| [it.allows_packs, it.has_links, it.has_shards];
    for count in 0..=3 {
        let (original, _) = killed(|_| ());
        let mut identity = IdentityFile::load(&original, &directory()).unwrap().unwrap();
        (identity.allows_packs, identity.has_links, identity.has_shards) = (count > 0, count > 1, count > 2);
        identity.save(&original, &directory()).unwrap();
        for (name, bit) in (0..8).flat_map(|bit| [("identity", bit), ("identity.copy", bit)]) {
            let memory = original.duplicate();
            memory.flip_bit(&directory().join(name), 8 * "gfs-chunkserver ".len() as u64 + bit);
            open_in(&(Arc::new(memory.clone()) as Arc<dyn Files>), 2).unwrap();
            let repaired = IdentityFile::load(&memory, &directory()).unwrap().unwrap();
            assert!(abilities(&repaired) >= abilities(&identity), "{count}: bit {bit} of {name}");
        }
    }
}

#[test]
fn newer_format_is_refused_whatever_its_copy_says() {
    let (memory, files) = killed(|_| ());
    let (path, copy) = (directory().join("identity"), directory().join("identity.copy"));
    let mut identity = IdentityFile::load(&memory, &directory()).unwrap().unwrap();
    identity.has_shards = true;
    let [older, mut newer] = [(); 2].map(|()| {
        identity.save(&memory, &directory()).unwrap();
        memory.file_content(&path).unwrap()
    });
    newer["gfs-chunkserver ".len()] += 1;
    files.open(&path, files::Open::Existing).unwrap().write_at(&newer, 0).unwrap();
    // A crash may leave no copy, a part of it, or that of the previous file.
    for content in [None, Some(&newer[..20]), Some(&older[..]), Some(&newer[..])] {
        files.remove(&copy).unwrap_or_default();
        if let Some(content) = content {
            files.open(&copy, files::Open::Create).unwrap().write_at(content, 0).unwrap();
        }
        assert!(matches!(open_in(&files, 2), Err(Error::NewerFormat { .. })), "{content:?}");
    }
}
