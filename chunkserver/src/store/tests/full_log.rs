//! How a log grows, also if the disk is too full for all its segments.

use super::*;

const FULL: &str = "no space left on /disk";

/// A store whose first two segments have this size, with one chunk of this length.
fn with_segments(first_bytes: u32, length: usize) -> (MemoryFiles, Store) {
    let (memory, files) = memory();
    let chunk_bytes_max = ChunkBytes::parse(8 << 20).unwrap();
    let options = Options { segment_bytes: 16 * first_bytes, chunk_bytes_max, ..options() };
    let store = Store::open(&[directory()], options, files, &SeededRandom::new(1)).unwrap();
    store.create(handle(1), version(1)).unwrap();
    store.apply(handle(1), &append(1, pattern(length, 1))).unwrap().wait().unwrap();
    (memory, store)
}

/// Overwrites existing bytes, which all go to the log. `None` if the call does not return.
fn overwrite(store: &Store, serial: u64, length: usize) -> Option<Result<(), String>> {
    let store = store.clone();
    let change = write(serial, 0, pattern(length, serial));
    let done = soon(move || store.apply(handle(1), &change).and_then(Ticket::wait));
    done.map(|result| result.map_err(|error| error.to_string()))
}

#[test]
fn new_store_takes_a_few_mebibytes() {
    let (memory, files) = memory();
    let _store = Store::open(&[directory()], Options::default(), files, &SeededRandom::new(1)).unwrap();
    assert!(used(&memory) < 5 << 20, "{}", used(&memory));
}

#[test]
fn full_disk_is_reported_if_the_log_cannot_grow() {
    let (memory, store) = with_segments(4 << 20, 500_000);
    // Leave space for all tables of this test, but not for a log segment.
    memory.resize(used(&memory) + (3 << 20));
    let mut all = (2..100).map(|serial| (serial, overwrite(&store, serial, 400_000)));
    let (serial, refused) = all.find(|(_, result)| *result != Some(Ok(()))).unwrap();
    assert_eq!(refused, Some(Err(FULL.into())), "the mutation did not return");
    memory.resize(1 << 30);
    assert_eq!(overwrite(&store, serial, 400_000), Some(Ok(())));
    assert_eq!(store.verify(handle(1)).unwrap(), [0u32; 0]);
}

#[test]
fn refused_mutations_succeed_after_space_is_freed() {
    let (memory, store) = with_segments(512 << 10, 450_000);
    memory.resize(used(&memory) + 100_000);
    // Use less than half of the log, so that no room is made in advance.
    assert_eq!(overwrite(&store, 2, 200_000), Some(Ok(())));
    assert_eq!(overwrite(&store, 3, 400_000), Some(Err(FULL.into())));
    memory.resize(1 << 30);
    assert_eq!(overwrite(&store, 3, 400_000), Some(Ok(())));
}

#[test]
fn a_mutation_fails_if_no_segment_can_be_made() {
    // On a busy machine, the log may get a third segment before the disk is made smaller. Then try again.
    let with_two = |_| {
        let (memory, store) = with_segments(4 << 20, 8_000_000);
        for serial in 2..=6 {
            assert_eq!(overwrite(&store, serial, 1_000_000), Some(Ok(())));
        }
        // Leave space for all tables of this test, but not for a log segment.
        memory.resize(used(&memory) + (3 << 20));
        let refused = overwrite(&store, 7, 8_000_000);
        (refused != Some(Ok(()))).then_some((memory, store, refused))
    };
    let (memory, store, refused) = (0..20).find_map(with_two).expect("the log had three segments every time");
    assert_eq!(refused, Some(Err(FULL.into())), "the mutation did not return");
    // Smaller mutations still work.
    for serial in 7..=20 {
        assert_eq!(overwrite(&store, serial, 1_000_000), Some(Ok(())));
    }
    memory.resize(1 << 30);
    assert_eq!(overwrite(&store, 21, 8_000_000), Some(Ok(())));
}

#[test]
fn making_a_segment_does_not_fill_the_disk() {
    let (memory, store) = with_segments(256 << 10, 70_000);
    memory.resize(used(&memory) + 200_000);
    let refused = (2..100).find_map(|serial| overwrite(&store, serial, 60_000).unwrap().err());
    assert_eq!(refused, Some(FULL.into()));
    assert!(memory.free_bytes_min() > 150_000, "{}", memory.free_bytes_min());
}
