//! Tests of logs: each record is read once, whatever happens to the file.

use std::time::Duration;

use super::*;
use crate::fs::{Bookmark, Log, Records};

async fn start_log() -> (Fake, Gfs, Log) {
    let (fake, fs) = start().await;
    let log = fs.log("/log").await.unwrap();
    (fake, fs, log)
}

async fn append(log: &Log, numbers: std::ops::Range<u32>) {
    for number in numbers {
        log.append(number.to_string()).await.unwrap();
    }
}

/// The records that are there now.
async fn rest(records: &mut Records) -> Vec<u32> {
    let mut found = Vec::new();
    while let Some(record) = records.next().await.unwrap() {
        found.push(std::str::from_utf8(&record.payload).unwrap().parse().unwrap());
    }
    found
}

/// The records after a bookmark that was stored as text, and the bookmark after them.
async fn resume(log: &Log, stored: &str) -> (Vec<u32>, String) {
    let mut records = log.read_from(stored.parse::<Bookmark>().unwrap());
    let found = rest(&mut records).await;
    (found, records.bookmark().to_string())
}

#[tokio::test(start_paused = true)]
async fn stored_bookmark_continues_after_the_last_record() {
    let (_fake, _fs, log) = start_log().await;
    append(&log, 0..5).await;
    let (found, stored) = resume(&log, &Bookmark::default().to_string()).await;
    assert_eq!(found, [0, 1, 2, 3, 4]);
    append(&log, 5..7).await;
    let (found, stored) = resume(&log, &stored).await;
    assert_eq!(found, [5, 6]);
    assert!(resume(&log, &stored).await.0.is_empty());
    let mut new = log.read_new().await.unwrap();
    append(&log, 7..8).await;
    assert_eq!(rest(&mut new).await, [7]);
}

#[tokio::test(start_paused = true)]
async fn record_that_is_appended_again_is_read_once() {
    let (fake, _fs, log) = start_log().await;
    fake.judge(|call, _| if call.contains(" append ") { Verdict::LoseReply } else { Verdict::Go });
    let error = log.append("0").await.unwrap_err();
    assert!(error.may_have_happened());
    let (found, stored) = resume(&log, &Bookmark::default().to_string()).await;
    assert_eq!(found, [0]);
    fake.judge(|_, _| Verdict::Go);
    // Another reader gets the copy.
    log.append_as(error.record_id().unwrap(), "0").await.unwrap();
    append(&log, 1..2).await;
    assert_eq!(resume(&log, &stored).await.0, [1]);
    assert_eq!(rest(&mut log.read()).await, [0, 1]);
}

#[tokio::test(start_paused = true)]
async fn reader_misses_no_acknowledged_record_at_a_secondary() {
    let (fake, _fs, log) = start_log().await;
    fake.with(|cluster| cluster.replicas_lag = true);
    let mut records = log.read();
    for number in 0..3 {
        append(&log, number..number + 1).await;
        assert_eq!(rest(&mut records).await, [number]);
    }
}

#[tokio::test(start_paused = true)]
async fn records_across_chunks_are_found_while_waiting() {
    let (fake, _fs, log) = start_log().await;
    append(&log, 0..1).await;
    let mut records = log.read();
    assert_eq!(rest(&mut records).await, [0]);
    let questions = fake.with(|cluster| cluster.calls("m1 ").len());
    tokio::time::timeout(Duration::from_secs(9), records.wait()).await.unwrap_err();
    assert_eq!(fake.with(|cluster| cluster.calls("m1 ").len()), questions, "waiting asks the masters");
    for _ in 0..12 {
        let waits = records.wait();
        // Only three such records fit into a chunk.
        let appends = async {
            tokio::time::sleep(Duration::from_secs(2)).await;
            log.append(vec![b' '; 1_000_000]).await.unwrap();
        };
        let (waited, ()) = tokio::join!(waits, appends);
        waited.unwrap();
        assert_eq!(records.next().await.unwrap().unwrap().payload.len(), 1_000_000);
        assert!(records.next().await.unwrap().is_none());
    }
}

#[tokio::test(start_paused = true)]
async fn rotated_log_is_read_whole_and_once() {
    let (_fake, fs, log) = start_log().await;
    append(&log, 0..3).await;
    let (_, stored) = resume(&log, &Bookmark::default().to_string()).await;
    let mut running = log.read();
    assert_eq!(rest(&mut running).await, [0, 1, 2]);
    append(&log, 3..4).await;
    for day in 1..4 {
        fs.rename("/log", format!("/log.{day}")).await.unwrap();
        // The log writes to the renamed file for some seconds.
        append(&log, day * 10..day * 10 + 2).await;
        tokio::time::sleep(Duration::from_secs(11)).await;
        append(&log, day * 10 + 2..day * 10 + 4).await;
    }
    let all: Vec<u32> = (3..4).chain((1..4).flat_map(|day| day * 10..day * 10 + 4)).collect();
    assert_eq!(rest(&mut running).await, all);
    let (found, stored) = resume(&log, &stored).await;
    assert_eq!(found, all);
    // Old files are deleted, and a reader that is far behind goes on with the others.
    fs.remove("/log.1").forever().await.unwrap();
    append(&log, 50..51).await;
    assert_eq!(resume(&log, &stored).await.0, [50]);
    assert_eq!(rest(&mut log.read()).await, [12, 13, 20, 21, 22, 23, 30, 31, 32, 33, 50]);
}

#[tokio::test(start_paused = true)]
async fn truncated_log_returns_only_new_records() {
    let (_fake, fs, log) = start_log().await;
    append(&log, 0..5).await;
    let mut running = log.read();
    assert_eq!(rest(&mut running).await.len(), 5);
    let stored = running.bookmark().to_string();
    let half = log.read().next().await.unwrap().unwrap().next * 2;
    let file = fs.open("/log").await.unwrap();
    for length in [half, 0] {
        file.truncate(length).await.unwrap();
        append(&log, 5..15).await;
        assert_eq!(rest(&mut running).await, (5..15).collect::<Vec<_>>(), "truncated to {length}");
        assert_eq!(resume(&log, &stored).await.0, (5..15).collect::<Vec<_>>());
    }
}

#[tokio::test(start_paused = true)]
async fn restored_log_returns_only_new_records() {
    let (_fake, fs, log) = start_log().await;
    append(&log, 0..3).await;
    let backup = fs.read("/log").await.unwrap();
    append(&log, 3..5).await;
    let (_, stored) = resume(&log, &Bookmark::default().to_string()).await;
    fs.remove("/log").await.unwrap();
    fs.write("/log", backup).await.unwrap();
    tokio::time::sleep(Duration::from_secs(11)).await;
    append(&log, 5..8).await;
    assert_eq!(resume(&log, &stored).await.0, [5, 6, 7]);
    assert_eq!(rest(&mut log.read()).await, [0, 1, 2, 5, 6, 7]);
}

#[tokio::test(start_paused = true)]
async fn deleted_log_is_made_again() {
    let (_fake, fs, log) = start_log().await;
    append(&log, 0..1).await;
    fs.remove("/log").forever().await.unwrap();
    tokio::time::sleep(Duration::from_secs(61)).await;
    append(&log, 1..2).await;
    assert_eq!(rest(&mut log.read()).await, [1]);
}

#[tokio::test(start_paused = true)]
async fn position_beyond_the_end_is_an_error() {
    let (_fake, _fs, log) = start_log().await;
    append(&log, 0..2).await;
    let position = log.read().next().await.unwrap().unwrap().next;
    assert_eq!(rest(&mut log.read_from(Bookmark::at(position))).await, [1]);
    let error = log.read_from(Bookmark::at(position + 1000)).next().await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Changed, "{error}");
}

#[tokio::test(start_paused = true)]
async fn calls_can_run_in_tasks() {
    fn is_send(_: impl Send) {}
    let (_fake, fs, log) = start_log().await;
    let mut records = log.read();
    is_send(records.next());
    is_send(records.wait());
    is_send(log.append("x"));
    is_send(log.read_new());
    is_send(fs.write("/a", "x").into_future());
    is_send(fs.upload("/a", &b"x"[..]).into_future());
    is_send(fs.begin_file("/a").into_future());
    is_send(fs.read("/a"));
    is_send(fs.open("/log").await.unwrap().reader(..).next());
}

#[tokio::test(start_paused = true)]
async fn stream_waits_for_records_and_keeps_the_bookmark() {
    let (_fake, _fs, log) = start_log().await;
    append(&log, 0..1).await;
    let mut records = log.read();
    let later = async {
        tokio::time::sleep(Duration::from_secs(5)).await;
        append(&log, 1..3).await;
    };
    let two = futures::StreamExt::take(records.stream(), 2).map_ok(|record| record.payload);
    let (two, ()) = tokio::join!(two.try_collect::<Vec<_>>(), later);
    assert_eq!(two.unwrap(), ["0", "1"]);
    assert_eq!(rest(&mut log.read_from(records.bookmark())).await, [2]);
}

#[tokio::test(start_paused = true)]
async fn many_records_keep_their_order_and_can_be_repeated() {
    let (fake, _fs, log) = start_log().await;
    let lines: Vec<String> = (0..5000).map(|number| format!("{number:01000}")).collect();
    let mut appends = 0;
    fake.judge(move |call, _| {
        appends += u32::from(call.contains(" append "));
        if appends < 3 { Verdict::Go } else { Verdict::Refuse(gfs_types::Error::bad_argument("no")) }
    });
    let error = log.append_all(&lines).await.unwrap_err();
    assert!(error.may_have_happened());
    fake.judge(|_, _| Verdict::Go);
    let ids = log.append_all_as(error.record_id().unwrap(), &lines).await.unwrap();
    assert!(ids.len() == lines.len() && !ids.contains(&log.new_id()));
    assert_eq!(rest(&mut log.read()).await, (0..5000).collect::<Vec<_>>());
    assert!(fake.with(|cluster| cluster.calls(" append ").len()) < 50);
}

#[tokio::test(start_paused = true)]
async fn bad_list_of_records_appends_nothing() {
    let (_fake, _fs, log) = start_log().await;
    let too_long = log.append_all(&[b"1".to_vec(), vec![b'0'; 17 << 20]]).await.unwrap_err();
    let too_few_ids = log.append_all_as(log.new_id(), &["1", "2"]).await.unwrap_err();
    for error in [too_long, too_few_ids] {
        assert!(error.kind() == ErrorKind::InvalidInput && !error.may_have_happened(), "{error}");
    }
    assert!(log.append_all(&[""; 0]).await.unwrap().is_empty());
    assert!(rest(&mut log.read()).await.is_empty());
}
