//! Tests of the seekable reader.

use std::io::SeekFrom;

use futures::FutureExt;
use tokio::io::{AsyncReadExt, AsyncSeekExt};

use super::{pattern, start};

#[tokio::test(start_paused = true)]
async fn seekable_reader_reads_ahead_only_in_sequence() {
    let (_fake, fs) = start().await;
    let data = pattern(5 << 20);
    fs.write("/a", &data[..]).await.unwrap();
    let mut reader = fs.open("/a").await.unwrap().seekable_reader();
    for at in [3_usize << 20, 7, 2 << 20] {
        assert_eq!(reader.read_at(at as u64, 10).await.unwrap(), data[at..at + 10]);
        assert!(reader.buffer().len() < 64 << 10);
    }
    let (mut read, mut buffered_max) = (Vec::<u8>::new(), 0);
    while read.len() < data.len() {
        let offset = read.len() as u64;
        // Each call that has to wait is dropped once.
        let part = match reader.read_at(offset, 4096).now_or_never() {
            Some(part) => part.unwrap(),
            None => reader.read_at(offset, 4096).await.unwrap(),
        };
        assert!(!part.is_empty());
        read.extend_from_slice(&part);
        buffered_max = reader.buffer().len().max(buffered_max);
    }
    assert!(read == data);
    assert_eq!(buffered_max, (1 << 20) - 4096);
}

#[tokio::test(start_paused = true)]
async fn seekable_reader_seeks_and_sees_growth() {
    let (_fake, fs) = start().await;
    let file = fs.create("/a").await.unwrap();
    file.write_at(0, "one two").await.unwrap();
    let mut reader = fs.open("/a").await.unwrap().seekable_reader();
    assert!(reader.seek(SeekFrom::Current(-1)).await.is_err());
    assert_eq!(reader.seek(SeekFrom::End(-3)).await.unwrap(), 4);
    let mut text = String::new();
    reader.read_to_string(&mut text).await.unwrap();
    assert_eq!(text, "two");
    file.write_at(7, " three").await.unwrap();
    assert_eq!(reader.read_at(7, 100).await.unwrap(), " three");
    assert!(reader.read_at(99, 1).await.unwrap().is_empty());
}
