//! Copies that share the file of their source.

use std::path::Path;

use gfs_proto::id::{ClusterId, ServerId};

use super::background::checkpoint::{CheckpointKind, checkpoint};
use super::*;

const LENGTH: usize = 200_000;

fn at(chunk: u64) -> VersionedChunk {
    VersionedChunk { handle: handle(chunk), version: version(1) }
}

/// Chunk 1, and its copies 2 and 3.
fn three_in_one_file(files: &Arc<dyn Files>) -> Store {
    let store = open_in(files, 1).unwrap();
    store.set_identity(ClusterId::from_bytes([1; 16]), ServerId::from_raw(1)).unwrap();
    store.allow_packs().unwrap();
    store.allow_links();
    store.create(handle(1), version(1)).unwrap();
    store.apply(handle(1), &append(1, pattern(LENGTH, 1))).unwrap().wait().unwrap();
    for copy in [2, 3] {
        store.copy(at(1), at(copy), CopyOptions::default()).unwrap();
    }
    store
}

#[test]
fn first_report_of_a_copy_names_its_shared_file() {
    let store = three_in_one_file(&memory().1);
    let shared_file = |chunk| store.condition(handle(chunk)).footprint.unwrap().shared_file;
    assert!(shared_file(1) != 0 && shared_file(1) == shared_file(3));
}

#[test]
fn append_to_a_copy_copies_nothing() {
    let (memory, files) = memory();
    let store = three_in_one_file(&files);
    store.apply(handle(2), &append(1, pattern(10, 2))).unwrap().wait().unwrap();
    assert_eq!(files.open(&chunk_path(&memory), files::Open::Existing).unwrap().link_count().unwrap(), 3);
    assert!(memory.file_content(Path::new("/disk/identity")).unwrap().starts_with(b"gfs-chunkserver 5 "));
    assert_eq!(whole(&store, handle(2)).unwrap(), [pattern(LENGTH, 1), pattern(10, 2)].concat());
    assert_eq!(whole(&store, handle(1)).unwrap(), pattern(LENGTH, 1));
}

/// Each replica gets its own appends, writes past its end and overwrites, in any order, and the power is cut at any point.
#[test]
fn replicas_in_one_file_never_see_each_other() {
    for seed in 0..150 {
        let ((memory, files), random) = (memory(), SeededRandom::new(seed));
        let store = three_in_one_file(&files);
        let mut contents = [0; 3].map(|_| vec![pattern(LENGTH, 1).to_vec()]);
        memory.die_after(1 + random.below(60));
        for step in 0..6 {
            let chunk = 1 + random.below(3);
            let possible = &mut contents[chunk as usize - 1];
            let mut next = possible[0].clone();
            let offset =
                [next.len(), next.len(), next.len() + 50, next.len() - 5, 70_000][random.below(5) as usize];
            let data = pattern([10, 70_000][random.below(2) as usize], 10 + step);
            next.resize(next.len().max(offset + data.len()), 0);
            next[offset..offset + data.len()].copy_from_slice(&data);
            possible.push(next);
            let serial = store.state(handle(chunk)).map_or(0, |state| state.serial.raw()) + 1;
            if offset > 400_000
                || store
                    .apply(handle(chunk), &write(serial, offset as u32, data))
                    .and_then(Ticket::wait)
                    .is_err()
            {
                break;
            }
            possible.remove(0);
        }
        memory.die_after(0);
        drop(store);
        if seed % 2 == 0 {
            memory.cut_power(&random);
        } else {
            memory.kill();
        }
        let store = open_in(&files, seed + 2).unwrap();
        for (chunk, possible) in (1..).zip(&contents) {
            assert!(
                possible.contains(&whole(&store, handle(chunk)).unwrap().to_vec()),
                "seed {seed}, chunk {chunk}"
            );
        }
    }
}

#[test]
fn last_replica_in_a_file_gets_no_bytes_of_a_deleted_one() {
    let (_, files) = memory();
    let store = three_in_one_file(&files);
    store.apply(handle(2), &append(1, pattern(100, 2))).unwrap().wait().unwrap();
    for deleted in [1, 2] {
        assert!(store.delete(handle(deleted), version(1)).unwrap());
    }
    store.apply(handle(3), &write(1, LENGTH as u32 + 50, pattern(1, 3))).unwrap().wait().unwrap();
    assert_eq!(
        whole(&store, handle(3)).unwrap(),
        [&pattern(LENGTH, 1)[..], &[0; 50], &pattern(1, 3)].concat()
    );
}

#[test]
fn end_of_a_shared_file_is_freed_when_no_replica_reaches_it() {
    for case in ["deleted", "overwritten", "emptied", "shortened"] {
        let (memory, files) = memory();
        let store = three_in_one_file(&files);
        let measure_until_idle = || (0..3).for_each(|_| store.measure_footprints(0).unwrap());
        let file_bytes = || files.open(&chunk_path(&memory), files::Open::Existing).unwrap().len().unwrap();
        let shorter = store.content(handle(2)).unwrap();
        store.apply(handle(2), &append(1, pattern(100, 2))).unwrap().wait().unwrap();
        measure_until_idle();
        assert_eq!(file_bytes(), LENGTH as u64 + 100);
        match case {
            "deleted" => assert!(store.delete(handle(2), version(1)).unwrap()),
            "overwritten" => store.apply(handle(2), &write(2, 0, pattern(10, 3))).unwrap().wait().unwrap(),
            "emptied" => drop(store.store_version(handle(2), version(2), Membership::Joiner).unwrap()),
            _ => {
                store.store_version(handle(2), version(2), Membership::Base).unwrap();
                let mut adoption =
                    store.begin_adoption(handle(2), version(2), shorter, Origin::Unknown).unwrap();
                adoption.write(0, &pattern(LENGTH, 1)).unwrap();
                adoption.commit().unwrap();
            }
        }
        // Writes the overwrite to the file.
        checkpoint(&store.inner.disks[0], CheckpointKind::Periodic).unwrap();
        measure_until_idle();
        assert_eq!(file_bytes(), LENGTH as u64, "{case}");
    }
}

/// A snapshot of a log is repaired on a server that has the log. The log has unsynced appends before, and other ones after a power cut.
#[test]
fn repaired_replica_shares_the_file_of_one_that_is_being_written() {
    let block = BLOCK_BYTES as usize;
    for seed in 0..20 {
        let ((memory, files), random) = (memory(), SeededRandom::new(seed));
        let store = three_in_one_file(&files);
        let unsynced = Mutation { durability: Durability::Replicated, ..append(2, pattern(2 * block, 2)) };
        store.apply(handle(1), &unsynced).unwrap().wait().unwrap();
        let bytes = whole(&store, handle(1)).unwrap().slice(..4 * block);

        let mut prefetched = store.resume_prefetch(handle(4), 7, 0, &[handle(1)]).unwrap();
        prefetched.append(&bytes).unwrap();
        store.keep_prefetched(prefetched, Default::default()).unwrap();
        store.store_version(handle(4), version(2), Membership::Joiner).unwrap();
        let block_crcs = bytes.chunks(block).map(crc32fast::hash).collect();
        let content =
            Content { length: u32::try_from(bytes.len()).unwrap(), block_crcs, ..Content::default() };
        let known = KnownBlocks { offer: 7, ..KnownBlocks::default() };
        store
            .begin_adoption_with(handle(4), version(2), content, Origin::Unknown, known)
            .unwrap()
            .commit()
            .unwrap();
        assert_eq!(files.open(&chunk_path(&memory), files::Open::Existing).unwrap().link_count().unwrap(), 4);

        memory.cut_power(&random);
        drop(store);
        let store = open_in(&files, seed).unwrap();
        store.store_version(handle(1), version(3), Membership::Base).unwrap();
        let own = store.content(handle(1)).unwrap();
        store.begin_adoption(handle(1), version(3), own, Origin::Own).unwrap().commit().unwrap();
        let overwrite = Mutation { version: version(3), ..write(1, 0, pattern(5 * block, 3)) };
        store.apply(handle(1), &overwrite).unwrap().wait().unwrap();
        assert!(whole(&store, handle(4)).unwrap() == bytes, "seed {seed}");
    }
}
