//! Local copies of replicas.

use super::*;

fn source(files: &Arc<dyn Files>) -> (Store, Bytes) {
    let store = open_in(files, 1).unwrap();
    store.create(handle(1), version(1)).unwrap();
    let bytes = pattern(200_000, 1);
    let mutation = Mutation { request: request(3), ..append(1, bytes.clone()) };
    store.apply(handle(1), &mutation).unwrap().wait().unwrap();
    (store, bytes)
}

fn at(chunk: u64, number: u64) -> VersionedChunk {
    VersionedChunk { handle: handle(chunk), version: version(number) }
}

fn first_bytes(length: u32) -> CopyOptions {
    CopyOptions { length: Some(length), ..CopyOptions::default() }
}

#[test]
fn a_copy_survives_a_crash_and_never_affects_its_source() {
    let (memory, files) = memory();
    let (store, bytes) = source(&files);
    let copied = store.copy(at(1, 1), at(2, 1), CopyOptions::default()).unwrap();
    assert_eq!((copied.adopted, copied.length, copied.partial), (version(1), 200_000, false));
    let again = store.copy(at(1, 1), at(2, 1), CopyOptions::default()).unwrap();
    assert_eq!(again, copied, "repeating the copy changes nothing");
    memory.die_after(0);
    drop(store);
    memory.cut_power(&SeededRandom::new(7));

    let store = open_in(&files, 1).unwrap();
    assert_eq!(whole(&store, handle(2)).unwrap(), bytes);
    let (old, new) = (store.content(handle(1)).unwrap(), store.content(handle(2)).unwrap());
    assert_eq!((old.block_crcs, old.requests), (new.block_crcs, new.requests));
    let next = pattern(10, 2);
    store.apply(handle(2), &append(1, next.clone())).unwrap().wait().unwrap();
    assert_eq!(whole(&store, handle(1)).unwrap(), bytes);
    assert_eq!(whole(&store, handle(2)).unwrap(), [&bytes[..], &next[..]].concat());
}

#[test]
fn copy_needs_a_whole_replica_at_the_requested_version() {
    let (memory, files) = memory();
    let (store, _) = source(&files);
    let copy = |of| store.copy(at(1, of), at(2, 1), CopyOptions::default());
    assert!(matches!(copy(2), Err(Error::VersionMismatch { .. })));
    // A replica that stored a newer version but did not adopt it may lack mutations of that version.
    store.create(handle(3), version(1)).unwrap();
    store.store_version(handle(3), version(2), Membership::Base).unwrap();
    let early = store.copy(at(3, 2), at(4, 1), CopyOptions::default());
    assert!(matches!(early, Err(Error::NotAdopted { .. })), "{early:?}");
    // Damage is found before it is copied (trap T20).
    memory.flip_bit(&chunk_path(&memory), 70_000 * 8);
    let refused = copy(1);
    assert!(matches!(refused, Err(Error::Corrupt { .. })), "{refused:?}");
    assert_ne!(store.state(handle(2)).map(|state| state.adopted), Ok(version(1)));
}

#[test]
fn shorter_or_longer_copy_has_right_checksums() {
    let (memory, files) = memory();
    let (store, bytes) = source(&files);
    let seal = Mutation { kind: MutationKind::Seal, ..append(2, Bytes::new()) };
    store.apply(handle(1), &seal).unwrap().wait().unwrap();
    for (copy, length) in (2..).zip([0, 1, 65_536, 70_000, 200_000]) {
        let copied = store.copy(at(1, 1), at(copy, 1), first_bytes(length)).unwrap();
        assert_eq!((copied.length, copied.sealed, copied.partial), (length, false, false));
        assert_eq!(whole(&store, handle(copy)).unwrap(), bytes.slice(..length as usize));
        assert!(store.verify(handle(copy)).unwrap().is_empty(), "{length}");
        let known = store.content(handle(copy)).unwrap().requests;
        let outcome = Outcome { offset: 0, length };
        assert_eq!(
            known.status(request(3).unwrap()),
            RequestStatus::Known(outcome),
            "a late repeat is recognised"
        );
    }
    // A copy can be longer than its source: the rest reads as zeros.
    store.copy(at(1, 1), at(8, 1), first_bytes(300_000)).unwrap();
    let longer = whole(&store, handle(8)).unwrap();
    assert_eq!((&longer[..200_000], longer.len()), (&bytes[..], 300_000));
    assert!(longer[200_000..].iter().all(|byte| *byte == 0));
    let too_long = store.copy(at(1, 1), at(9, 1), first_bytes(u32::MAX));
    assert!(matches!(too_long, Err(Error::OutOfRange { .. })), "{too_long:?}");
    // Damaged bytes that the copy would contain are found, and get no new checksum (trap T20).
    memory.flip_bit(&chunk_path(&memory), 69_000 * 8);
    let refused = store.copy(at(1, 1), at(10, 1), first_bytes(70_000));
    assert!(matches!(refused, Err(Error::Corrupt { .. })), "{refused:?}");
}

#[test]
fn short_copy_can_be_far_into_its_file() {
    let (_, files) = memory();
    let (store, bytes) = source(&files);
    let place = Some((gfs_proto::id::EntryId::from_raw(9), gfs_proto::id::ChunkIndex::from_raw(3)));
    store.copy(at(1, 1), at(2, 1), CopyOptions { place, ..first_bytes(2) }).unwrap();
    assert_eq!(whole(&store, handle(2)).unwrap(), bytes.slice(..2));
    assert_eq!(store.content(handle(2)).unwrap().requests.file_position(), place);
}

#[test]
fn truncation_keeps_an_intact_block_that_the_leader_takes_for_lost() {
    let (_, files) = memory();
    let (store, bytes) = source(&files);
    for (copy, length) in (2..).zip([4, BLOCK_BYTES, BLOCK_BYTES + 4, 199_000, 200_000, 200_100]) {
        let options = CopyOptions { lost_blocks: (0..4).collect(), ..first_bytes(length) };
        store.copy(at(1, 1), at(copy, 1), options).unwrap();
        let mut expected = bytes.to_vec();
        expected.resize(length as usize, 0);
        assert_eq!(whole(&store, handle(copy)).unwrap(), expected, "{length}");
    }
}

#[test]
fn lost_blocks_stay_lost_in_a_copy_and_intact_ones_are_kept() {
    let (memory, files) = memory();
    let (store, bytes) = source(&files);
    memory.flip_bit(&chunk_path(&memory), 70_000 * 8);
    // The first block is intact again.
    let lost = |length| CopyOptions { length, lost_blocks: [0, 1].into_iter().collect(), place: None };
    let lengths = [None, Some(BLOCK_BYTES + 4), Some(150_000), Some(300_000)];
    for (copy, length) in (2..).zip(lengths) {
        assert!(store.copy(at(1, 1), at(copy, 1), lost(length)).unwrap().corrupt, "{length:?}");
    }
    memory.die_after(0);
    drop(store);
    memory.cut_power(&SeededRandom::new(7));
    let store = open_in(&files, 2).unwrap();
    for copy in (2..).take(lengths.len()).map(handle) {
        assert_eq!(store.verify(copy).unwrap(), [1]);
        assert_eq!(store.read(copy, 0, BLOCK_BYTES).unwrap().data, bytes[..BLOCK_BYTES as usize]);
        assert_eq!(store.read(copy, BLOCK_BYTES, 1).unwrap_err(), Error::Corrupt { handle: copy, block: 1 });
    }
}
