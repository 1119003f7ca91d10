//! What a disk keeps over a restart: its scrubber's position, its errors and its drain. And how it is emptied.

use gfs_proto::pb::{DiskAction, DiskHealth};
use gfs_proto::time::UnixMs;

use super::*;

const PERIOD: Duration = Duration::from_secs(1000);

fn at(seconds: u64) -> UnixMs {
    UnixMs::from_raw(1000 * seconds)
}

fn health(store: &Store, seconds: u64) -> DiskHealth {
    store.disk_reports(at(seconds), PERIOD).remove(0).1.unwrap()
}

fn fill(store: &Store, chunks: std::ops::RangeInclusive<u64>, length: usize) {
    for chunk in chunks {
        store.create(handle(chunk), version(1)).unwrap();
        store.apply(handle(chunk), &append(1, pattern(length, chunk))).unwrap().wait().unwrap();
    }
}

#[test]
fn a_pass_ends_although_the_server_crashes_after_each_step() {
    let (memory, files) = memory();
    let store = open_in(&files, 1).unwrap();
    fill(&store, 1..=9, 500_000);
    store.close().unwrap();
    let newest = memory.paths().into_iter().filter(|path| path.starts_with("/disk/chunks")).max().unwrap();
    memory.flip_bit(&newest, 8 * 400_000);
    for life in 1..=5 {
        memory.kill();
        let store = open_in(&files, 1 + life).unwrap();
        assert_eq!(health(&store, 10 * life).scrub.unwrap().verified_bytes, (life - 1) * 1_000_000);
        store.scrub_disk(0, at(10 * life), PERIOD).unwrap();
        store.look_after_disk(0, at(10 * life)).unwrap();
        assert_eq!(store.state(handle(9)).unwrap().corrupt, life == 5);
    }
    memory.kill();
    let store = open_in(&files, 9).unwrap();
    let DiskHealth { checksum_errors, scrub, .. } = health(&store, 60);
    assert_eq!(
        (checksum_errors, scrub.map(|it| (it.last_began_at, it.last_ended_at))),
        (1, Some((10_000, 50_000)))
    );
    let is_overdue = |seconds| health(&store, seconds).scrub.unwrap().overdue;
    assert_eq!((is_overdue(1050), is_overdue(1051)), (false, true));
}

#[test]
fn a_requested_pass_begins_at_the_first_replica() {
    let store = open_in(&memory().1, 1).unwrap();
    fill(&store, 1..=3, 500_000);
    store.scrub_disk(0, at(1), PERIOD).unwrap();
    store.control_disks(None, DiskAction::Scrub, at(2));
    let progress =
        || health(&store, 3).scrub.map(|it| (it.requested, it.verified_bytes, it.total_bytes)).unwrap();
    assert_eq!(progress(), (true, 0, 1_500_000));
    store.scrub_disk(0, at(3), PERIOD).unwrap();
    assert_eq!(progress(), (true, 1_000_000, 1_500_000));
    store.scrub_disk(0, at(4), PERIOD).unwrap();
    assert!(!progress().0 && health(&store, 4).scrub.unwrap().last_began_at == 2000);
}

#[test]
fn a_drained_disk_gets_nothing_and_gives_up_its_replicas() {
    let (memory, files) = memory();
    let open = |seed| {
        Store::open(&["/a".into(), "/b".into()], options(), files.clone(), &SeededRandom::new(seed)).unwrap()
    };
    let store = open(1);
    assert_eq!(store.control_disks(Some("/b"), DiskAction::Drain, at(1)), [(1, "/b".to_owned())]);
    store.save_health(1).unwrap();
    memory.die_after(0);
    drop(store);
    memory.cut_power(&SeededRandom::new(1));
    let store = open(2);
    fill(&store, 1..=3, 100_000);
    store.create(handle(4), version(1)).unwrap();
    let chunks = || store.disks().iter().map(|disk| disk.chunks).collect::<Vec<_>>();
    assert_eq!(chunks(), [4, 0]);

    // With both disks drained, the masters have to move the replicas.
    store.control_disks(Some("/a"), DiskAction::Drain, at(2));
    let mut after = ChunkHandle::default();
    assert!(store.is_being_emptied(0) && store.copy_batch_off_disk(0, &mut after).unwrap().is_empty());
    assert!(store.condition(handle(1)).is_leaving && store.take_changed_conditions().len() == 4);
    assert!(store.create(handle(5), version(1)).is_err());

    store.control_disks(Some("/b"), DiskAction::Undrain, at(3));
    for _ in 1..=4 {
        assert!(store.copy_batch_off_disk(0, &mut after).unwrap().remove(0).finish().unwrap());
    }
    assert_eq!(chunks(), [0, 4]);
    assert!((1..=3).all(|chunk| whole(&store, handle(chunk)).unwrap() == pattern(100_000, chunk)));
}

#[test]
fn a_disk_that_damages_many_replicas_is_the_last_choice() {
    let (memory, files) = memory();
    let store = Store::open(&["/a".into(), "/b".into()], options(), files, &SeededRandom::new(1)).unwrap();
    store.control_disks(Some("/b"), DiskAction::Drain, at(1));
    fill(&store, 1..=32, 1000);
    memory
        .paths()
        .iter()
        .filter(|path| path.starts_with("/a/chunks"))
        .for_each(|path| memory.flip_bit(path, 0));
    store.scrub(u64::MAX).unwrap();
    store.look_after_disk(0, at(2)).unwrap();
    let DiskHealth { failing, checksum_errors, damaged_replicas, .. } = health(&store, 2);
    assert_eq!((failing, checksum_errors, damaged_replicas), (true, 32, 32));
    fill(&store, 33..=33, 1000);
    store.control_disks(Some("/b"), DiskAction::Undrain, at(3));
    fill(&store, 34..=36, 1000);
    assert_eq!(store.disks().iter().map(|disk| disk.chunks).collect::<Vec<_>>(), [33, 3]);
}

#[test]
fn small_replicas_leave_a_drained_disk_in_batches() {
    let (_, files) = memory();
    let store = Store::open(&["/a".into(), "/b".into()], options(), files, &SeededRandom::new(1)).unwrap();
    store.control_disks(Some("/b"), DiskAction::Drain, at(1));
    fill(&store, 1..=18, 100);
    fill(&store, 19..=19, 100_000);
    fill(&store, 20..=22, 100);
    store.control_disks(Some("/b"), DiskAction::Undrain, at(2));
    store.control_disks(Some("/a"), DiskAction::Drain, at(2));
    assert_eq!(store.disks()[0].chunks, 22);
    let mut after = ChunkHandle::default();
    for count in [16, 2, 1, 3, 0] {
        let batch = store.copy_batch_off_disk(0, &mut after).unwrap();
        assert_eq!(batch.len(), count);
        assert!(batch.into_iter().rev().all(|copy| copy.finish().unwrap()));
    }
    assert_eq!(store.disks()[1].chunks, 22);
    assert!((1..=18).all(|chunk| whole(&store, handle(chunk)).unwrap() == pattern(100, chunk)));
}
