//! Syncs of a stream's file before its writer asks for one.

use super::*;

const UNIT: usize = 1 << 20;

fn open(files: &Arc<dyn Files>) -> Store {
    let workers = Workers::Inline(Arc::new(|| Duration::from_millis(5)));
    let options = Options { workers, chunk_bytes_max: ChunkBytes::DEFAULT, ..options() };
    Store::open(&[directory()], options, files.clone(), &SeededRandom::new(1)).unwrap()
}

async fn write_unit(store: &Store, chunk: u64, serial: u64, durability: Durability) -> Result<()> {
    let unit = Mutation { durability, ..append(serial, pattern(UNIT, serial)) };
    store.apply(handle(chunk), &unit)?.await.map(drop)
}

#[tokio::test(start_paused = true)]
async fn only_a_lone_stream_is_synced_early() {
    for streams in [1, 2] {
        let (memory, files) = memory();
        let store = open(&files);
        for chunk in 1..=streams {
            store.create(handle(chunk), version(1)).unwrap();
        }
        let before = memory.sync_count();
        for serial in 1..=3 {
            for chunk in 1..=streams {
                write_unit(&store, chunk, serial, Durability::Deferred).await.unwrap();
            }
        }
        assert_eq!(memory.sync_count() > before, streams == 1);
        write_unit(&store, 1, 4, Durability::Synced).await.unwrap();
        memory.cut_power(&SeededRandom::new(0));
        drop(store);
        let written = [1, 2, 3, 4].map(|serial| pattern(UNIT, serial)).concat();
        assert!(whole(&open(&files), handle(1)).unwrap() == written);
    }
}

#[tokio::test(start_paused = true)]
async fn failure_of_an_early_sync_reaches_the_writer() {
    let (memory, files) = memory();
    let store = open(&files);
    store.create(handle(1), version(1)).unwrap();
    write_unit(&store, 1, 1, Durability::Deferred).await.unwrap();
    memory.fail_sync_once("/disk/chunks/0000000000000001-");
    write_unit(&store, 1, 2, Durability::Deferred).await.unwrap();
    let synced = write_unit(&store, 1, 3, Durability::Synced).await;
    assert!(matches!(synced, Err(Error::DiskFailed { .. })), "{synced:?}");
}

#[tokio::test(start_paused = true)]
async fn decoded_replica_is_synced_early_and_sees_a_failure() {
    let (memory, files) = memory();
    let store = open(&files);
    let bytes = pattern(2 * UNIT, 1);
    let mut staged = store.stage(handle(1), 4 << 20).unwrap();
    let before = memory.sync_count();
    staged.append(&bytes).unwrap();
    tokio::time::sleep(Duration::from_millis(100)).await;
    assert!(memory.sync_count() > before);

    memory.fail_sync_once("/disk/chunks/0000000000000001-");
    staged.append(&bytes).unwrap();
    tokio::time::sleep(Duration::from_millis(100)).await;
    assert!(store.inner.disks[0].check_not_failed().is_err());
    assert!(matches!(staged.sync(), Err(Error::DiskFailed { .. })));
}
