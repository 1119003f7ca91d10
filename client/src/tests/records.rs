//! Tests of appending and reading records.

use bytes::Bytes;
use gfs_types::Error;

use super::start;
use crate::fake::Verdict;

async fn rest(reader: &mut crate::record::RecordReader) -> Vec<Bytes> {
    let mut payloads = Vec::new();
    while let Some(record) = reader.next().await.unwrap() {
        payloads.push(record.payload);
    }
    payloads
}

#[tokio::test(start_paused = true)]
async fn records_across_chunks_are_read_once() {
    let (_fake, client) = start().await;
    let file = client.create("/a", 0).await.unwrap();
    // Only three records fit into a chunk, so padding follows every third record.
    let payloads: Vec<Bytes> = (0..10_u8).map(|number| vec![number; 1_000_000].into()).collect();
    for payload in &payloads {
        file.append_record(payload).await.unwrap();
    }
    let mut reader = file.record_reader(0);
    let first = reader.next().await.unwrap().unwrap();
    let second = reader.next().await.unwrap().unwrap();
    assert_eq!((first.position, second.position, second.next), (0, first.next, reader.position()));
    assert_eq!((second.id.producer, second.id.sequence), (first.id.producer, first.id.sequence + 1));
    let mut resumed = file.record_reader(second.next);
    assert!(rest(&mut resumed).await == payloads[2..]);
    assert!(rest(&mut reader).await == payloads[2..]);
    assert_eq!(reader.damaged_bytes(), 0);
    // The same reader finds records that are appended later.
    file.append_record(b"later").await.unwrap();
    assert_eq!(rest(&mut reader).await, ["later"]);
}

#[tokio::test(start_paused = true)]
async fn damage_and_duplicates_are_skipped() {
    let (_fake, client) = start().await;
    let file = client.create("/a", 0).await.unwrap();
    let (id, _) = file.append_record(b"one").await.unwrap();
    file.append(Bytes::from_static(b"no record")).await.unwrap();
    let (_, position) = file.append_record(b"broken").await.unwrap();
    file.append_record_as(id, b"one").await.unwrap();
    file.append_record(b"").await.unwrap();
    file.write_at(position + 34, Bytes::from_static(b"!")).await.unwrap();
    let mut reader = file.record_reader(0);
    assert_eq!(rest(&mut reader).await, ["one", ""]);
    assert_eq!(reader.damaged_bytes(), 9 + 38);
}

#[tokio::test(start_paused = true)]
async fn too_large_payload_is_refused_with_the_limit() {
    let (_fake, client) = start().await;
    let file = client.create("/a", 0).await.unwrap();
    let limit = client.chunk_bytes().record_bytes_max() as usize - crate::record::HEAD_BYTES;
    let error = file.append_record(&vec![1; limit + 1]).await.unwrap_err();
    assert!(matches!(error, Error::TooLarge { limit: reported, .. } if reported == limit as u64), "{error}");
    file.append_record(&vec![1; limit]).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn record_reader_continues_after_an_error() {
    let (fake, client) = start().await;
    let file = client.create("/a", 0).await.unwrap();
    file.append_record(b"one").await.unwrap();
    let mut refuse = true;
    fake.judge(move |call, _| match call.contains("locate") && std::mem::take(&mut refuse) {
        true => Verdict::Refuse(Error::bad_argument("no")),
        false => Verdict::Go,
    });
    let mut reader = file.record_reader(0);
    reader.next().await.unwrap_err();
    assert_eq!(rest(&mut reader).await, ["one"]);
}

#[tokio::test(start_paused = true)]
async fn waiting_appends_share_a_frame_and_land_once() {
    let (fake, client) = start().await;
    let file = client.create("/a", 0).await.unwrap();
    let mut appends = 0;
    fake.judge(move |call, _| {
        let is_append = call.contains(" append ");
        appends += u32::from(is_append);
        if is_append && appends % 3 == 0 { Verdict::LoseReply } else { Verdict::Go }
    });
    // Together they are longer than a chunk.
    let payloads: Vec<Vec<u8>> = (0..=255).map(|number| vec![number; 20_000 + usize::from(number)]).collect();
    let mut stored = std::collections::BTreeMap::new();
    for together in payloads.chunks(32) {
        let appended = futures::future::try_join_all(together.iter().map(|one| file.append_record(one)));
        let places = appended.await.unwrap().into_iter().map(|(_, position)| position);
        stored.extend(places.zip(together));
    }
    let frames = fake.with(|cluster| cluster.calls(" append ").len());
    assert!(frames < payloads.len() / 2, "{frames}");
    let mut reader = file.record_reader(0);
    for (position, payload) in stored {
        let record = reader.next().await.unwrap().unwrap();
        assert!(record.position == position && record.payload == *payload);
    }
    let all = file.read_at(0, 64 << 20).await.unwrap();
    assert_eq!(all.windows(4).filter(|bytes| bytes == b"GFSR").count(), payloads.len());
}
