//! Tests of appends that leave no padding.

use std::time::Duration;

use futures::future::join_all;
use gfs_types::Error;
use tokio::time::Instant;

use super::{CHUNK_BYTES, start};
use crate::fake::{Fake, Verdict};
use crate::file::unpadded_append::Appending;
use crate::values::changes::New;
use crate::values::client_options::Options;
use crate::values::unfinished_names::unfinished_name;

/// Size of a record. Whole records don't fill a chunk exactly, so some must cross a border.
const RECORD: usize = 700_001;

#[tokio::test(start_paused = true)]
async fn appends_of_many_clients_leave_no_gaps() {
    let (fake, client) = start().await;
    client.create("/log", 0).await.unwrap();
    let clients = join_all((0..4).map(|_| fake.client(Options::default()))).await;
    let appended = join_all(clients.iter().zip(0_u8..).map(|(client, number)| async move {
        let file = client.open("/log").await.unwrap();
        let mut offsets = Vec::new();
        for record in 0..10 {
            let byte = number * 10 + record + 1;
            offsets.push((file.append_unpadded(vec![byte; RECORD].into()).await.unwrap(), byte));
        }
        offsets
    }))
    .await;
    let mut records: Vec<(u64, u8)> = appended.into_iter().flatten().collect();
    records.sort_unstable();
    let content = fake.with(|cluster| cluster.content("/log"));
    assert!(content.len() == 40 * RECORD && content.len() > 6 * CHUNK_BYTES as usize);
    for (number, (offset, byte)) in records.into_iter().enumerate() {
        assert_eq!(offset, (number * RECORD) as u64);
        assert!(content[number * RECORD..][..RECORD].iter().all(|found| *found == byte), "record {number}");
    }
    assert_eq!(fake.with(|cluster| cluster.names.len()), 1, "the lock file is removed");
}

#[tokio::test(start_paused = true)]
async fn append_takes_over_the_lock_of_a_dead_client() {
    let (fake, client) = start().await;
    let file = client.create("/log", 0).await.unwrap();
    client.make(format!("/{}", unfinished_name(file.id().raw())), New::file()).await.unwrap();
    let began = Instant::now();
    for _ in 0..5 {
        file.append_unpadded(vec![7; 1_000_000].into()).await.unwrap();
    }
    assert!(began.elapsed().as_secs() >= 20);
    assert!(fake.with(|cluster| cluster.content("/log")) == vec![7; 5_000_000]);
}

/// Some of the records cross a chunk border.
#[tokio::test(start_paused = true)]
async fn repeated_append_is_stored_once() {
    let fake = Fake::start();
    let client = fake.client(Options { patience: Duration::from_secs(5), ..Options::default() }).await;
    let file = client.create("/log", 0).await.unwrap();
    let mut content = Vec::new();
    for number in 1..=8 {
        let mut append = Appending::new(vec![number; RECORD].into());
        fake.judge(|call, _| match call.contains(" append ") || call.contains(" write ") {
            true => Verdict::LoseReply,
            false => Verdict::Go,
        });
        let unknown = file.try_append(&mut append).await;
        assert!(matches!(unknown, Err(Error::DeadlineExceeded { .. })), "{unknown:?}");
        fake.judge(|_, _| Verdict::Go);
        assert_eq!(file.try_append(&mut append).await, Ok(content.len() as u64));
        content.extend(vec![number; RECORD]);
    }
    assert!(fake.with(|cluster| cluster.content("/log")) == content);
}

#[tokio::test(start_paused = true)]
async fn unpadded_append_refuses_too_large_records() {
    let (_fake, client) = start().await;
    let file = client.create("/log", 0).await.unwrap();
    let limit = file.appended_bytes_max();
    file.append_unpadded(vec![1; limit].into()).await.unwrap();
    let refused = file.append_unpadded(vec![1; limit + 1].into()).await.unwrap_err();
    assert!(
        matches!(refused, Error::TooLarge { limit: reported, .. } if reported == limit as u64),
        "{refused}"
    );
}
