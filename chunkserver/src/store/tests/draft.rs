//! Tests of replicas that have content from the start: drafts.

use gfs_proto::frame::Payload;

use super::*;

fn part_of(data: &Bytes, block: usize) -> Payload {
    let start = block * BLOCK_BYTES as usize;
    Payload::new(start as u32, data.slice(start..data.len().min(start + BLOCK_BYTES as usize)))
}

fn store_in_parts(store: &Store, data: &Bytes, blocks: [usize; 4]) -> Result<()> {
    let mut draft = store.begin_draft(handle(1), data.len() as u32)?;
    for block in blocks {
        assert!(!draft.is_whole());
        draft.write(&part_of(data, block))?;
    }
    draft.sync()?.commit()?.1.wait().map(drop)
}

#[test]
fn long_draft_syncs_two_files_and_equals_a_short_one() {
    // The second and the last block are zeros, which stay holes.
    let mut data = pattern(200_000, 1).to_vec();
    data[65_536..131_072].fill(0);
    data[196_608..].fill(0);
    let data = Bytes::from(data);
    for blocks in [[0, 1, 2, 3], [3, 2, 1, 0], [2, 0, 3, 1]] {
        let (memory, files) = memory();
        let store = open_in(&files, 1).unwrap();
        let before = memory.sync_count();
        store_in_parts(&store, &data, blocks).unwrap();
        assert_eq!(memory.sync_count() - before, 2, "the file and the log");
        assert_eq!(whole(&store, handle(1)).unwrap(), data);
        store.create_with_content(handle(2), data.clone()).unwrap().1.wait().unwrap();
        assert_eq!(store.content(handle(1)).unwrap(), store.content(handle(2)).unwrap());
    }
}

#[test]
fn long_draft_cut_short_by_a_crash_is_absent_or_whole() {
    let (data, mut outcomes) = (pattern(200_000, 1), BTreeSet::new());
    for (changes, seed) in (0..16).flat_map(|changes| (0..8).map(move |seed| (changes, seed))) {
        let (memory, files) = memory();
        let store = open_in(&files, 1).unwrap();
        memory.die_after(changes);
        let acknowledged = store_in_parts(&store, &data, [1, 3, 0, 2]).is_ok();
        memory.cut_power(&SeededRandom::new(seed));
        drop(store);
        memory.die_after(u64::MAX);
        let store = open_in(&files, 2).unwrap();
        let exists = store.state(handle(1)).is_ok();
        assert!(if exists { whole(&store, handle(1)).unwrap() == data } else { !acknowledged }, "{changes}");
        assert_eq!(memory.paths().iter().any(|path| path.starts_with("/disk/chunks")), exists, "{changes}");
        outcomes.insert((exists, acknowledged));
    }
    assert!(outcomes.contains(&(false, false)) && outcomes.contains(&(true, true)), "{outcomes:?}");
}

#[test]
fn bad_parts_are_refused_and_leave_no_file() {
    let (memory, files) = memory();
    let (store, data) = (open_in(&files, 1).unwrap(), pattern(200_000, 1));
    let mut draft = store.begin_draft(handle(1), 200_000).unwrap();
    draft.write(&part_of(&data, 1)).unwrap();
    let block = BLOCK_BYTES;
    for (offset, length) in
        [(block, block), (0, 2 * block), (1, block - 1), (0, 10), (3 * block, block), (u32::MAX, 1)]
    {
        let refused = draft.write(&Payload { offset, bytes: pattern(length as usize, 2), crcs: vec![0; 2] });
        assert!(matches!(refused, Err(Error::BadContent { .. })), "{length} at {offset}: {refused:?}");
    }
    drop(draft);
    assert!(!memory.paths().iter().any(|path| path.starts_with("/disk/chunks")));
    let begin = |length| store.begin_draft(handle(1), length).map(drop);
    assert!(matches!(begin(600 * 1024), Err(Error::OutOfRange { .. })));
    memory.resize(used(&memory) + 100_000);
    assert!(matches!(begin(200_000), Err(Error::DiskFull { .. })));
    store.create(handle(1), version(1)).unwrap();
    assert!(matches!(begin(70_000), Err(Error::VersionMismatch { .. })));
}

#[test]
fn small_draft_is_durable_after_one_sync() {
    let (memory, files) = memory();
    let store = open_in(&files, 1).unwrap();
    let (data, before) = (pattern(12_000, 1), memory.sync_count());
    let (stored, ticket) = store.create_with_content(handle(1), data.clone()).unwrap();
    ticket.wait().unwrap();
    assert_eq!(memory.sync_count() - before, 1);
    assert_eq!((stored.version, stored.adopted, stored.length), (version(1), version(1), 12_000));
    memory.cut_power(&SeededRandom::new(1));
    drop(store);
    let store = open_in(&files, 2).unwrap();
    assert_eq!(whole(&store, handle(1)).unwrap(), data);
    assert!(!store.state(handle(1)).unwrap().partial);
}

#[test]
fn draft_is_known_to_be_committed_after_a_restart() {
    let (memory, files) = memory();
    let store = open_in(&files, 1).unwrap();
    store.create_with_content(handle(1), pattern(100, 1)).unwrap().1.wait().unwrap();
    memory.kill();
    drop(store);
    let state = open_in(&files, 2).unwrap().state(handle(1)).unwrap();
    assert_eq!(state.commit_mark, Some(state.serial), "readers would have to wait for a new grant");
}

#[test]
fn draft_cut_short_by_a_crash_is_empty_or_whole() {
    for length in [3000, 200_000] {
        let (mut changes, mut outcomes) = (0, BTreeSet::new());
        loop {
            let (memory, files) = memory();
            let store = open_in(&files, 1).unwrap();
            memory.die_after(changes);
            let data = pattern(length, 1);
            let acknowledged = store
                .create_with_content(handle(1), data.clone())
                .is_ok_and(|(_, ticket)| ticket.wait().is_ok());
            let has_died = memory.is_dead();
            memory.cut_power(&SeededRandom::new(changes));
            drop(store);
            memory.die_after(u64::MAX);
            let store = open_in(&files, 2).unwrap();
            let found = whole(&store, handle(1)).unwrap_or_default();
            assert!(
                found == data || (found.is_empty() && !acknowledged),
                "{length} bytes, {changes} changes"
            );
            outcomes.insert((found.len(), acknowledged));
            if !has_died {
                break;
            }
            changes += 1;
        }
        assert!(outcomes.contains(&(0, false)) && outcomes.contains(&(length, true)), "{outcomes:?}");
    }
}

#[test]
fn draft_never_replaces_a_replica() {
    let (_memory, files) = memory();
    let store = open_in(&files, 1).unwrap();
    let data = pattern(1000, 1);
    store.create_with_content(handle(1), data.clone()).unwrap().1.wait().unwrap();
    for taken in [handle(1), handle(2)] {
        if taken == handle(2) {
            store.store_version(taken, version(7), Membership::Joiner).unwrap();
        }
        let refused = store.create_with_content(taken, pattern(1000, 2)).map(drop);
        assert!(matches!(refused, Err(Error::VersionMismatch { .. })), "{refused:?}");
    }
    assert_eq!(whole(&store, handle(1)).unwrap(), data);
}

#[test]
fn draft_that_does_not_fit_leaves_no_replica() {
    let (memory, files) = memory();
    let store = open_in(&files, 1).unwrap();
    let too_long = store.create_with_content(handle(1), pattern(600 * 1024, 1)).map(drop);
    assert!(matches!(too_long, Err(Error::OutOfRange { .. })), "{too_long:?}");
    memory.resize(used(&memory) + 1000);
    let full = store.create_with_content(handle(2), pattern(60_000, 1)).map(drop);
    assert!(matches!(full, Err(Error::DiskFull { .. })), "{full:?}");
    assert_eq!(store.list(), []);
}
