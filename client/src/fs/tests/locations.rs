//! Tests of the locations of a file's bytes.

use futures::stream::{self, StreamExt};

use super::start;
use crate::fake::{CHUNK_BYTES, Fake};
use crate::values::client_options::Options;

#[tokio::test(start_paused = true)]
async fn locations_cover_short_chunks_and_holes() {
    let fake = Fake::start();
    let fs = fake.client(Options { host: Some("s2".into()), ..Options::default() }).await.fs();
    let chunk = u64::from(CHUNK_BYTES);
    let file = fs.create("/a").await.unwrap();
    assert!(file.locations(..).await.unwrap().is_empty());
    for index in [0, 6, 12, 18] {
        file.write_at(index * chunk, "short").await.unwrap();
    }
    let all = file.locations(..).await.unwrap();
    let expected = (0..18).map(|index| (index * chunk, chunk)).chain([(18 * chunk, 5)]);
    assert!(all.iter().map(|found| (found.offset, found.length)).eq(expected), "{all:?}");
    assert!(all.iter().all(|found| found.replicas[0].host == "s2" && found.replicas[0].address == "s2:1"));

    let file = fs.open("/a").await.unwrap();
    assert_eq!(file.locations(..).await.unwrap(), all);
    assert_eq!(file.locations(chunk - 1..=chunk).await.unwrap(), all[..2]);
    assert_eq!(file.locations(chunk..2 * chunk).await.unwrap(), all[1..2]);
    assert!(file.locations(18 * chunk + 5..).await.unwrap().is_empty());
}

#[tokio::test(start_paused = true)]
async fn thousand_files_are_located_with_few_requests() {
    let (fake, fs) = start().await;
    fake.with(|cluster| cluster.takes_drafts = true);
    for number in 0..1000 {
        fs.write(format!("/{number}"), "small").await.unwrap();
    }
    let fs = &fake.client(Options::default()).await.fs();
    let before = fake.with(|cluster| cluster.master_requests);
    let locate = |number: u32| async move {
        let (file, _) = fs.open_to_read(format!("/{number}")).await.unwrap();
        assert_eq!(file.locations(..).await.unwrap()[0].length, 5);
    };
    stream::iter(0..1000).for_each_concurrent(256, locate).await;
    let requests = fake.with(|cluster| cluster.master_requests) - before;
    // The fake masters don't count the one request for the client's identity.
    assert!(requests < 29, "{requests} requests");
}
