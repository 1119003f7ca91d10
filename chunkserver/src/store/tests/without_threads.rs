//! The store without threads, as in the simulation: tasks do the work, and no call waits for a missing
//! thread.

use std::time::Duration;

use super::*;

fn inline() -> Options {
    Options { workers: Workers::Inline(Arc::new(|| Duration::from_millis(5))), ..options() }
}
fn open_inline(files: &Arc<dyn Files>) -> Store {
    Store::open(&[directory()], inline(), files.clone(), &SeededRandom::new(1)).unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_mutation_is_durable_after_the_simulated_delay() {
    let (memory, files) = memory();
    let store = open_inline(&files);
    store.create(handle(1), version(1)).unwrap();
    let ticket = store.apply(handle(1), &append(1, pattern(1000, 1))).unwrap();
    memory.cut_power(&SeededRandom::new(0));
    tokio::time::timeout(Duration::from_secs(60), ticket).await.unwrap().unwrap_err();
    drop(store);

    let store = open_inline(&files);
    let serial = store.state(handle(1)).unwrap().serial.raw();
    let asked = tokio::time::Instant::now();
    store.apply(handle(1), &append(serial + 1, pattern(1000, 2))).unwrap().await.unwrap();
    assert!(asked.elapsed() >= Duration::from_millis(5), "{:?}", asked.elapsed());
    memory.cut_power(&SeededRandom::new(0));
    drop(store);
    assert_eq!(open_inline(&files).state(handle(1)).unwrap().serial.raw(), serial + 1);
}

#[tokio::test(start_paused = true)]
async fn waiting_appends_to_many_chunks_share_one_sync() {
    let (memory, files) = memory();
    let options = Options { workers: inline().workers, ..options_with_long_log() };
    let store = Store::open(&[directory()], options, files.clone(), &SeededRandom::new(1)).unwrap();
    for chunk in 1..=16 {
        store.create(handle(chunk), version(1)).unwrap();
    }
    let syncs = memory.sync_count();
    let append_to = |chunk| store.apply(handle(chunk), &append(1, pattern(4096, chunk))).unwrap();
    let tickets: Vec<Ticket> = (1..=16).map(append_to).collect();
    for ticket in tickets {
        ticket.await.unwrap();
    }
    assert_eq!(memory.sync_count(), syncs + 1);
    memory.cut_power(&SeededRandom::new(0));
    drop(store);
    let store = open_inline(&files);
    for chunk in 1..=16 {
        assert_eq!(whole(&store, handle(chunk)).unwrap(), pattern(4096, chunk));
    }
}

#[tokio::test(start_paused = true)]
async fn without_threads_the_caller_makes_room_in_the_log() {
    let (_memory, files) = memory();
    let store = open_inline(&files);
    store.create(handle(1), version(1)).unwrap();
    // Write many times the size of the log, while no task runs.
    for serial in 1..=100 {
        let data = pattern(65_000, serial);
        drop(store.apply(handle(1), &write(serial, (serial % 4) as u32 * 60_000, data)).unwrap());
    }
    assert_eq!(store.read(handle(1), 0, 60_000).unwrap().data, pattern(65_000, 100).slice(..60_000));
    store.close().unwrap();
    assert_eq!(open_inline(&files).state(handle(1)).unwrap().serial.raw(), 100);
}
