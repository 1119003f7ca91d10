//! Tests of how a client waits for leases, and how long it uses them.

use std::sync::Arc;

use bytes::Bytes;
use gfs_types::id::ChunkHandle;
use tokio::time::Instant;

use super::*;

#[tokio::test(start_paused = true)]
async fn chunk_without_a_lease_delays_no_other_chunk() {
    let (fake, client) = start().await;
    let file = client.create("/a", 0).await.unwrap();
    let far = u64::from(CHUNK_BYTES);
    for offset in [0, far] {
        file.write_at(offset, Bytes::from_static(b"x")).await.unwrap();
    }
    // The new `File` has no lease yet, and all replicas of its first chunk are down.
    let file = client.open("/a").await.unwrap();
    let handle = ChunkHandle::from_raw(1);
    fake.judge(move |call, _| match call.contains("find_lease 0 ") {
        true => Verdict::Refuse(Error::NoReplica { handle }),
        false => Verdict::Go,
    });
    let began = Instant::now();
    let other = async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        file.write_at(far, Bytes::from_static(b"y")).await.map(|()| began.elapsed())
    };
    let (without, with) = tokio::join!(file.write_at(0, Bytes::from_static(b"y")), other);
    assert!(matches!(without, Err(Error::DeadlineExceeded { .. })), "{without:?}");
    assert!(with.as_ref().is_ok_and(|took| *took < Duration::from_secs(2)), "{with:?}");
}

#[tokio::test(start_paused = true)]
async fn write_past_the_end_adds_only_missing_chunks() {
    let (fake, client) = start().await;
    let old = client.create("/a", 0).await.unwrap();
    let new = client.open("/a").await.unwrap();
    let at = |chunk: u64| chunk * u64::from(CHUNK_BYTES);
    for chunk in 0..6 {
        new.write_at(at(chunk), Bytes::from_static(b"x")).await.unwrap();
    }
    fake.with(|cluster| cluster.log.clear());
    old.write_at(at(7), Bytes::from_static(b"y")).await.unwrap();
    assert_eq!(fake.with(|cluster| cluster.calls("find_lease")), [""; 0]);
    let added = fake.with(|cluster| cluster.calls("add_chunk"));
    let added: Vec<&str> = added.iter().filter_map(|call| call.split(' ').nth(2)).collect();
    assert_eq!(added, ["6", "7"]);
}

#[tokio::test(start_paused = true)]
async fn no_write_is_sent_under_an_expired_lease() {
    let fake = Fake::start();
    let client = fake.client(Options { patience: Duration::from_secs(300), ..Options::default() }).await;
    let file = client.create("/a", 0).await.unwrap();
    // The primary refuses writes for longer than a lease lasts, which is a minute.
    let busy_until = Instant::now() + Duration::from_secs(200);
    let longest = Arc::new(Mutex::new(Duration::ZERO));
    let (seen, mut last_progress) = (longest.clone(), Instant::now());
    fake.judge(move |call, _| {
        if call.contains("add_chunk") || call.contains("find_lease") {
            last_progress = Instant::now();
        }
        if call.contains(" write ") {
            let mut seen = seen.lock();
            *seen = seen.max(last_progress.elapsed());
            if Instant::now() < busy_until {
                return Verdict::Refuse(Error::Busy { what: "queue".into() });
            }
        }
        Verdict::Go
    });
    file.write_at(0, Bytes::from_static(b"a")).await.unwrap();
    let longest = *longest.lock();
    assert!((Duration::from_secs(55)..=Duration::from_secs(60)).contains(&longest), "{longest:?}");
}

#[tokio::test(start_paused = true)]
async fn answer_after_the_end_of_a_lease_is_ignored() {
    let fake = Fake::start();
    let client = fake.client(Options { patience: Duration::from_secs(300), ..Options::default() }).await;
    let file = client.create("/a", 0).await.unwrap();
    file.write_at(0, Bytes::from_static(b"a")).await.unwrap();
    // The client's machine is suspended between a request and its answer. Meanwhile another client deletes
    // the file.
    let (sleeper, mut first) = (fake.clone(), true);
    fake.judge(move |call, cluster| {
        if call.contains(" write ") && std::mem::take(&mut first) {
            sleeper.sleep(Duration::from_secs(70));
            cluster.files.clear();
        }
        Verdict::Go
    });
    let outcome = file.write_at(1, Bytes::from_static(b"b")).await;
    assert!(
        matches!(&outcome, Err(Error::DeadlineExceeded { last, .. }) if last.contains("not found")),
        "{outcome:?}"
    );
}
