//! Tests of file lengths as masters and clients know them, also after other clients have truncated the file.

use bytes::Bytes;

use super::*;
use crate::values::client_options::Durability;
use crate::{Attributes, Changes, UploadOptions};

/// The names of the calls to master 1: `create` for the logged call `m1 create 1:1`.
fn asked(fake: &Fake) -> Vec<String> {
    let calls = fake.with(|cluster| cluster.calls("m"));
    let calls = calls.iter().filter_map(|call| call.strip_prefix("m1 "));
    calls.map(|call| call.split(' ').next().unwrap().to_owned()).collect()
}

#[tokio::test(start_paused = true)]
async fn reading_a_small_file_asks_the_masters_once() {
    let (fake, client) = start().await;
    put(&client, "/a", &pattern(12_000)).await.unwrap();
    let other = fake.client(Options::default()).await;
    fake.with(|cluster| cluster.log.clear());
    let mut back = Vec::new();
    other.get("/a", &mut back, |_| {}).await.unwrap();
    assert!(back == pattern(12_000));
    assert_eq!(asked(&fake), ["look"]);
    let (file, attributes) = other.open_at("/a").await.unwrap();
    assert_eq!(file.read_at(0, attributes.length.unwrap()).await.unwrap().len(), 12_000);
    assert_eq!(asked(&fake), ["look"; 2]);
    // If the masters are sure of the length, no chunkserver is asked for it.
    fake.with(|cluster| cluster.log.clear());
    assert_eq!(client.open("/a").await.unwrap().len().await.unwrap(), 12_000);
    assert_eq!(fake.with(|cluster| cluster.calls(" read ")), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn file_appears_with_its_attributes_and_length() {
    let (fake, client) = start().await;
    let options = UploadOptions::new().changes(Changes::new().mode(0o640).replication(2));
    let stored = client.upload(&pattern(5000)[..], "/a", options, |_| {}).await.unwrap();
    assert_eq!((stored.length, stored.settled, stored.mode), (Some(5000), true, 0o640));
    assert_eq!(client.attributes("/a").await.unwrap(), Attributes { parent: stored.parent, ..stored });
    let asked = asked(&fake);
    assert!(!asked.contains(&"settle".to_owned()) && !asked.contains(&"change".to_owned()), "{asked:?}");
}

#[tokio::test(start_paused = true)]
async fn finished_writer_reports_the_length_to_masters() {
    let (fake, client) = start().await;
    let file = client.create("/a", 0).await.unwrap();
    let length = async || client.attributes("/a").await.unwrap().length;
    let mut writer = file.writer(0);
    writer.write(&pattern(CHUNK_BYTES as usize + 10)).await.unwrap();
    writer.flush().await.unwrap();
    assert_eq!(length().await, Some(u64::from(CHUNK_BYTES) + 10));
    writer.write(b"abc").await.unwrap();
    writer.finish().await.unwrap();
    assert_eq!(length().await, Some(u64::from(CHUNK_BYTES) + 13));
    // An append does not report the new length, because each report costs the masters a commit. `flush`
    // reports it once.
    file.append(Bytes::from_static(b"def")).await.unwrap();
    assert_eq!(length().await, Some(u64::from(CHUNK_BYTES) + 13));
    assert_eq!(client.open("/a").await.unwrap().len().await.unwrap(), u64::from(CHUNK_BYTES) + 16);
    file.flush().await.unwrap();
    file.flush().await.unwrap();
    assert_eq!(length().await, Some(u64::from(CHUNK_BYTES) + 16));
    assert_eq!(fake.with(|cluster| cluster.calls(" settle ").len()), 3);
}

#[tokio::test(start_paused = true)]
async fn write_succeeds_if_masters_do_not_store_its_length() {
    let (fake, client) = start().await;
    let file = client.create("/a", 0).await.unwrap();
    for verdict in [Verdict::Refuse(Error::bad_argument("no")), Verdict::Silence] {
        fake.judge(move |call, _| if call.contains(" settle ") { verdict.clone() } else { Verdict::Go });
        let began = Instant::now();
        let mut writer = file.writer(0);
        writer.write(b"abc").await.unwrap();
        assert_eq!(writer.finish().await.unwrap(), 3);
        assert!(began.elapsed() < Duration::from_secs(2), "{:?}", began.elapsed());
    }
    // A caller may stop waiting before that.
    let flush = tokio::time::timeout(Duration::from_millis(100), file.flush());
    assert!(flush.await.is_err());
    // The next flush reports the length, although nothing was written since.
    fake.judge(|_, _| Verdict::Go);
    assert_eq!(client.attributes("/a").await.unwrap().length, Some(0));
    file.flush().await.unwrap();
    assert_eq!(client.attributes("/a").await.unwrap().length, Some(3));
}

#[tokio::test(start_paused = true)]
async fn flush_reports_the_latest_write_and_the_length() {
    let (fake, client) = start().await;
    let file = client.create("/a", 0).await.unwrap();
    let reports = || fake.with(|cluster| cluster.calls(" settle ").len());
    for (offset, calls) in [(u64::from(CHUNK_BYTES), 1), (0, 2)] {
        fake.with(|cluster| cluster.log.clear());
        file.write_at(u64::from(CHUNK_BYTES), Bytes::from_static(b"abc")).await.unwrap();
        // The masters may know the first write already, but not the second one.
        file.write_at(offset, Bytes::from_static(b"def")).await.unwrap();
        file.flush().await.unwrap();
        assert_eq!(reports(), calls);
        assert_eq!(client.attributes("/a").await.unwrap().length, Some(u64::from(CHUNK_BYTES) + 3));
    }
}

#[tokio::test(start_paused = true)]
async fn length_covers_everything_that_was_written() {
    let (fake, client) = start().await;
    put(&client, "/a", b"abc").await.unwrap();
    let file = client.open("/a").await.unwrap();
    file.write_at(3, Bytes::from_static(b"def")).await.unwrap();
    // The masters wrongly report an outdated length as exact, and the lease has ended.
    fake.with(|cluster| {
        let id = cluster.names["/a"];
        cluster.attributes.get_mut(&id).unwrap().settled = true;
    });
    fake.sleep(Duration::from_secs(61));
    assert_eq!(file.len().await.unwrap(), 6);
    assert_eq!(file.read_at(0, 100).await.unwrap(), "abcdef");
}

#[tokio::test(start_paused = true)]
async fn reader_notices_that_a_file_was_truncated() {
    let (fake, client) = start().await;
    let other = fake.client(Options::default()).await;
    let bytes = pattern(2 * CHUNK_BYTES as usize + 500);
    put(&client, "/a", &bytes).await.unwrap();
    let file = other.open("/a").await.unwrap();
    let all = 10 * u64::from(CHUNK_BYTES);
    assert!(file.read_at(0, all).await.unwrap() == bytes);
    for length in [2 * CHUNK_BYTES as usize + 100, CHUNK_BYTES as usize + 100, CHUNK_BYTES as usize, 70, 0] {
        assert_eq!(client.truncate("/a", length as u64).await.unwrap().length, Some(length as u64));
        let began = Instant::now();
        // This range was inside the file before another client truncated the file.
        let read = file.read_at(10, bytes.len() as u64 - 10).await.unwrap();
        assert!(read == bytes[..length].get(10..).unwrap_or_default(), "{} of {length}", read.len());
        assert_eq!(file.len().await.unwrap(), length as u64);
        assert!(began.elapsed() < Duration::from_secs(1), "{:?}", began.elapsed());
    }
    // Data removed by a truncation does not come back.
    client.truncate("/a", 20).await.unwrap();
    assert_eq!(file.read_at(0, 100).await.unwrap(), &[0; 20][..]);
}

#[tokio::test(start_paused = true)]
async fn writers_continue_after_a_truncation_by_others() {
    let (fake, client) = start().await;
    let other = fake.client(Options { durability: Durability::Replicated, ..Options::default() }).await;
    let far = u64::from(CHUNK_BYTES) + 5;
    put(&client, "/a", &pattern(CHUNK_BYTES as usize + 5)).await.unwrap();
    let file = other.open("/a").await.unwrap();
    file.write_at(far, Bytes::from_static(b"abc")).await.unwrap();
    client.truncate("/a", 2).await.unwrap();
    file.flush().await.unwrap();
    assert_eq!(fake.with(|cluster| cluster.content("/a").len()), 2, "a sync does not bring a chunk back");
    // A write at an offset leaves a gap, as in POSIX.
    client.truncate("/a", 0).await.unwrap();
    file.write_at(far, Bytes::from_static(b"xyz")).await.unwrap();
    assert_eq!(file.len().await.unwrap(), far + 3);
    assert_eq!(file.read_at(far - 2, 100).await.unwrap(), "\0\0xyz");
}

#[tokio::test(start_paused = true)]
async fn appends_go_to_the_new_end_of_a_truncated_file() {
    let (fake, client) = start().await;
    let log = client.create("/log", 0).await.unwrap();
    let record = Bytes::from(pattern(CHUNK_BYTES as usize / 4));
    for _ in 0..6 {
        log.append(record.clone()).await.unwrap();
    }
    let other = fake.client(Options::default()).await;
    // `logrotate` truncates files in this way with the option `copytruncate`.
    other.truncate("/log", 0).await.unwrap();
    assert_eq!(log.append(Bytes::from_static(b"first")).await.unwrap(), 0);
    assert_eq!(log.append(Bytes::from_static(b"second")).await.unwrap(), 5);
    assert_eq!(fake.with(|cluster| cluster.content("/log")), b"firstsecond");
    client.delete("/log").await.unwrap();
    other.expedite(log.id()).await.unwrap();
    fake.with(|cluster| cluster.files.clear());
    fake.sleep(Duration::from_secs(61));
    assert!(matches!(log.append(record).await, Err(Error::NotFound { .. })));
}

#[tokio::test(start_paused = true)]
async fn length_from_a_lagging_master_is_not_trusted() {
    let (fake, writer) = start().await;
    put(&writer, "/a", b"abc").await.unwrap();
    let options = Options { max_staleness: Duration::from_secs(5), ..Options::default() };
    let client = fake.client(options).await;
    let (file, attributes) = client.open_at("/a").await.unwrap();
    assert_eq!((attributes.length, attributes.settled), (Some(3), false));
    writer.open("/a").await.unwrap().write_at(3, Bytes::from_static(b"def")).await.unwrap();
    // The masters that this client asks lag behind: they still report the old length, 3.
    fake.with(|cluster| {
        let id = cluster.names["/a"];
        cluster.attributes.get_mut(&id).unwrap().settled = true;
    });
    assert_eq!(file.len().await.unwrap(), 6);
    let mut back = Vec::new();
    assert_eq!(client.get("/a", &mut back, |_| {}).await.unwrap(), 6);
}
