//! Chunks that nobody uses, and the choice of a disk.

use super::*;
use crate::store::background::checkpoint::{CheckpointKind, checkpoint};

fn unload_all(store: &Store) {
    for disk in &store.inner.disks {
        checkpoint(disk, CheckpointKind::Periodic).unwrap();
        (0..2).for_each(|_| disk.unload_unused_chunks());
        assert!(disk.chunks.read().loaded().is_empty());
    }
}

#[test]
fn idle_chunk_is_written_and_forgets_requests_like_any_other() {
    let (memory, files) = memory();
    let store = open_in(&files, 1).unwrap();
    store.create(handle(1), version(1)).unwrap();
    let first = Mutation { request: request(3), ..append(1, pattern(100_000, 1)) };
    store.apply(handle(1), &first).unwrap().wait().unwrap();
    unload_all(&store);
    store.apply(handle(1), &append(2, pattern(10, 2))).unwrap().wait().unwrap();
    unload_all(&store);
    let clients: Vec<_> = store.clients_with_requests(.., ClientId::default(), 10).into_iter().collect();
    assert_eq!(clients, [ClientId::from_raw(7)]);
    assert_eq!(store.forget_requests(&clients).unwrap().len(), 1);
    store.create(handle(2), version(1)).unwrap();
    memory.die_after(0);
    drop(store);
    memory.cut_power(&SeededRandom::new(1));
    let store = open_in(&files, 2).unwrap();
    assert!(store.content(handle(1)).unwrap().requests.is_empty());
    assert_eq!(whole(&store, handle(1)).unwrap(), [pattern(100_000, 1), pattern(10, 2)].concat());
}

#[test]
fn equal_disks_share_new_replicas_and_pages_list_each_once() {
    let (_, files) = memory();
    let store =
        Store::open(&["/a", "/b", "/c"].map(PathBuf::from), options(), files, &SeededRandom::new(1)).unwrap();
    (1..=90).for_each(|raw| _ = store.create(handle(raw), version(1)).unwrap());
    assert!(store.disks().iter().all(|disk| disk.chunks >= 20), "{:?}", store.disks());
    unload_all(&store);
    store.state(handle(40)).unwrap();
    let pages = std::iter::successors(Some(store.settled_page(None, 8)), |page| {
        Some(store.settled_page(Some(page.up_to?), 8))
    });
    let listed: Vec<u64> =
        pages.flat_map(|page| page.replicas).map(|(replica, _)| replica.handle.raw()).collect();
    assert_eq!(listed, (1..=90).collect::<Vec<_>>());
    assert_eq!(store.inner.disks.iter().map(|disk| disk.chunks.read().loaded().len()).sum::<usize>(), 1);
}

#[tokio::test(start_paused = true)]
async fn idle_disk_writes_a_checkpoint() {
    let (_, files) = memory();
    let options = Options {
        workers: Workers::Inline(Arc::new(|| Duration::from_millis(1))),
        segment_bytes: 4 << 20,
        ..options()
    };
    let store = Store::open(&[directory()], options, files, &SeededRandom::new(1)).unwrap();
    (1..=300).for_each(|raw| _ = store.create(handle(raw), version(1)).unwrap());
    tokio::time::sleep(Duration::from_secs(30)).await;
    assert!(
        store.inner.disks[0].dirty.lock().is_empty()
            && store.inner.disks[0].chunks.read().loaded().is_empty()
    );
}

#[test]
fn restored_replica_stays_idle_over_a_restart() {
    let (_, files) = memory();
    let store = open_in(&files, 1).unwrap();
    store.create(handle(1), version(1)).unwrap();
    let stamp = Uuid::from_bytes([9; 16]);
    store.mark_directory_outdated(store.directories()[0].uuid, stamp).unwrap();
    unload_all(&store);
    drop(store);
    let store = open_in(&files, 2).unwrap();
    let disk = &store.inner.disks[0];
    assert!(disk.replica_state_of(handle(1)).unwrap().restored);
    assert!(disk.chunks.read().loaded().is_empty());
}
