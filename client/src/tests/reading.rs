//! Tests of reads from replicas that are damaged, outdated, too short, unresponsive or down.

use std::time::Duration;

use bytes::Bytes;
use gfs_types::Error;
use gfs_types::id::{ChunkHandle, ServerId};
use tokio::io::AsyncReadExt;

use super::{UNIT, pattern, put, start};
use crate::fake::{CHUNK_BYTES, Fake, FakeChunk, Verdict};
use crate::values::client_options::Options;

#[tokio::test(start_paused = true)]
async fn corrupt_answer_leads_to_a_read_from_another_replica() {
    let (fake, client) = start().await;
    put(&client, "/a", &pattern(100_000)).await.unwrap();
    let file = client.open("/a").await.unwrap();
    file.len().await.unwrap();
    // The disk of one replica is damaged. Its server notices this when it verifies the data.
    let mut bad = None;
    fake.judge(move |call, _| {
        let server = call[..2].to_owned();
        if !call.contains("read") || *bad.get_or_insert_with(|| server.clone()) != server {
            return Verdict::Go;
        }
        match call.contains("verified") {
            true => Verdict::Refuse(Error::Corrupt { handle: ChunkHandle::from_raw(1), block: 1 }),
            false => Verdict::Corrupt,
        }
    });
    fake.with(|cluster| cluster.log.clear());
    assert!(file.read_at(0, 100_000).await.unwrap() == pattern(100_000));
    let reads = fake.with(|cluster| cluster.calls("read"));
    assert_eq!(reads.len(), 3, "{reads:?}");
    assert_eq!(format!("{} verified", reads[0]), reads[1]);
    assert_ne!(reads[0][..2], reads[2][..2]);
}

#[tokio::test(start_paused = true)]
async fn damage_in_transit_costs_one_more_request() {
    let (fake, client) = start().await;
    put(&client, "/a", &pattern(1000)).await.unwrap();
    let file = client.open("/a").await.unwrap();
    fake.once("0+1000", Verdict::Corrupt);
    assert!(file.read_at(0, 1000).await.unwrap() == pattern(1000));
}

#[tokio::test(start_paused = true)]
async fn reader_with_an_outdated_location_recovers() {
    let (fake, client) = start().await;
    put(&client, "/a", &pattern(1000)).await.unwrap();
    let file = client.open("/a").await.unwrap();
    file.len().await.unwrap();
    fake.with(|cluster| cluster.regrant(1));
    assert!(file.read_at(0, 1000).await.unwrap() == pattern(1000));
}

#[tokio::test(start_paused = true)]
async fn dead_and_silent_servers_do_not_stop_a_reader() {
    let (fake, client) = start().await;
    let bytes = pattern(6 * UNIT);
    put(&client, "/a", &bytes).await.unwrap();
    fake.judge(|call, cluster| {
        if call.starts_with("s1 read") {
            cluster.dead.insert(1);
        }
        if call.starts_with("s2 read") { Verdict::Silence } else { Verdict::Go }
    });
    let mut back = Vec::new();
    client.get("/a", &mut back, |_| {}).await.unwrap();
    assert!(back == bytes);
}

#[tokio::test(start_paused = true)]
async fn replica_that_lacks_acknowledged_data_is_not_used() {
    let (fake, client) = start().await;
    put(&client, "/a", &pattern(1000)).await.unwrap();
    let file = client.open("/a").await.unwrap();
    file.len().await.unwrap();
    // All replicas are too short for a while.
    fake.with(|cluster| cluster.chunks.get_mut(&1).unwrap().bytes.truncate(500));
    let mut reads = 0;
    fake.judge(move |call, cluster| {
        reads += usize::from(call.contains("read"));
        if reads == 7 {
            cluster.chunks.get_mut(&1).unwrap().bytes = pattern(1000);
        }
        Verdict::Go
    });
    assert!(file.read_at(0, 1000).await.unwrap() == pattern(1000));
}

#[tokio::test(start_paused = true)]
async fn gaps_before_the_last_chunk_read_as_zeros() {
    let (_fake, client) = start().await;
    let file = client.create("/a", 0).await.unwrap();
    file.write_at(3, Bytes::from_static(b"abc")).await.unwrap();
    let far = u64::from(CHUNK_BYTES) * 2 + 7;
    file.write_at(far, Bytes::from_static(b"xyz")).await.unwrap();
    assert_eq!(file.len().await.unwrap(), far + 3);
    let all = client.open("/a").await.unwrap().read_at(0, far + 100).await.unwrap();
    let mut expected = vec![0; 2 * CHUNK_BYTES as usize + 7];
    expected[3..6].copy_from_slice(b"abc");
    expected.extend_from_slice(b"xyz");
    assert!(all == expected);
    // A read that ends inside the chunk also returns zeros.
    let part = client.open("/a").await.unwrap().read_at(2, 100).await.unwrap();
    assert!(part == expected[2..102]);
}

#[tokio::test(start_paused = true)]
async fn padding_of_a_sealed_chunk_reads_as_zeros() {
    let (_fake, client) = start().await;
    let file = client.create("/a", 0).await.unwrap();
    let record = Bytes::from(pattern(CHUNK_BYTES as usize / 4 - 1));
    let mut offsets = Vec::new();
    for _ in 0..5 {
        offsets.push(file.append(record.clone()).await.unwrap());
    }
    assert_eq!(offsets[4], u64::from(CHUNK_BYTES), "the fifth is in the next chunk");
    let end = offsets[3] + record.len() as u64;
    let reader = client.open("/a").await.unwrap();
    assert_eq!(reader.read_at(end - 2, 4).await.unwrap(), [&record[record.len() - 2..], &[0; 2]].concat());
    assert_eq!(reader.read_at(end, 3).await.unwrap(), &[0; 3][..]);
}

#[tokio::test(start_paused = true)]
async fn empty_chunks_at_the_end_add_no_length() {
    let (fake, client) = start().await;
    let file = client.create("/a", 0).await.unwrap();
    file.write_at(0, Bytes::from_static(b"abc")).await.unwrap();
    fake.with(|cluster| {
        for version in [0, 1] {
            let id = cluster.names["/a"];
            let handle = cluster.chunks.len() as u64 + 1;
            let chunk = FakeChunk { version, members: vec![1, 2, 3], ..Default::default() };
            cluster.chunks.insert(handle, chunk);
            cluster.files.get_mut(&id).unwrap().push(handle);
        }
    });
    assert_eq!(client.open("/a").await.unwrap().len().await.unwrap(), 3);
    assert_eq!(file.read_at(0, 100).await.unwrap(), "abc");
}

#[tokio::test(start_paused = true)]
async fn reads_can_be_limited_to_one_replica() {
    let (_fake, client) = start().await;
    put(&client, "/a", &pattern(100)).await.unwrap();
    let file = client.open("/a").await.unwrap();
    for chunk in file.chunks().await.unwrap() {
        for replica in chunk.replicas {
            assert!(file.read_from(replica.id, 10, 1000).await.unwrap() == pattern(100)[10..]);
        }
    }
    assert!(matches!(file.read_from(ServerId::from_raw(99), 0, 1).await, Err(Error::NotFound { .. })));
}

#[tokio::test(start_paused = true)]
async fn stream_continues_at_its_position_after_an_error() {
    let fake = Fake::start();
    let client = fake.client(Options { patience: Duration::from_secs(3), ..Options::default() }).await;
    let bytes = pattern(3 * UNIT);
    put(&client, "/a", &bytes).await.unwrap();
    let refused = format!(" {UNIT}+{UNIT}");
    let refuse = |fake: &Fake| {
        let refused = refused.clone();
        fake.judge(move |call, _| match call.contains(" read ") && call.contains(&refused) {
            true => Verdict::Refuse(Error::unavailable("away")),
            false => Verdict::Go,
        });
    };
    let file = client.open("/a").await.unwrap();
    refuse(&fake);
    let mut reader = file.reader(0).await.unwrap();
    assert!(reader.next().await.unwrap().unwrap() == bytes[..UNIT]);
    for _ in 0..2 {
        let error = reader.next().await.unwrap_err();
        assert!(matches!(error, Error::DeadlineExceeded { .. }), "{error}");
        assert_eq!(reader.position(), UNIT as u64);
    }
    fake.judge(|_, _| Verdict::Go);
    let mut back = Vec::new();
    while let Some(more) = reader.next().await.unwrap() {
        back.extend_from_slice(&more);
    }
    assert!(back == bytes[UNIT..]);

    refuse(&fake);
    let (mut reader, mut back) = (file.reader(0).await.unwrap(), Vec::new());
    reader.read_to_end(&mut back).await.unwrap_err();
    fake.judge(|_, _| Verdict::Go);
    reader.read_to_end(&mut back).await.unwrap();
    assert!(back == bytes, "{} of {}", back.len(), bytes.len());
}

#[tokio::test(start_paused = true)]
async fn outdated_location_never_hides_acknowledged_data() {
    let (fake, client) = start().await;
    let file = client.create("/a", 0).await.unwrap();
    file.append(Bytes::from_static(b"abc")).await.unwrap();
    let mut refusals = 3;
    let mut lookups = 0;
    fake.judge(move |call, cluster| {
        if call.contains(" read ") && refusals > 0 {
            refusals -= 1;
            return Verdict::Refuse(Error::NotValidated { handle: ChunkHandle::from_raw(1), damaged: false });
        }
        if call.contains("locate") {
            lookups += 1;
            // The first answers come from a master that does not know the confirmed version yet.
            cluster.chunks.get_mut(&1).unwrap().version = u64::from(lookups > 3);
        }
        Verdict::Go
    });
    assert_eq!(file.read_at(0, 3).await.unwrap(), "abc");
}

#[tokio::test(start_paused = true)]
async fn reader_requests_a_grant_only_after_long_refusals() {
    let (fake, client) = start().await;
    put(&client, "/a", b"abc").await.unwrap();
    let file = client.open("/a").await.unwrap();
    // A late heartbeat causes only short refusals. After a long refusal a new grant is needed.
    for (late, asks) in [(Duration::from_millis(400), false), (Duration::from_secs(2), true)] {
        let until = tokio::time::Instant::now() + late;
        fake.judge(move |call, _| match call.contains(" read ") && tokio::time::Instant::now() < until {
            true => Verdict::Refuse(Error::NotValidated { handle: ChunkHandle::from_raw(1), damaged: false }),
            false => Verdict::Go,
        });
        fake.with(|cluster| cluster.log.clear());
        assert_eq!(file.read_at(0, 3).await.unwrap(), "abc");
        assert_eq!(!fake.with(|cluster| cluster.calls("find_lease")).is_empty(), asks, "{late:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn silent_server_delays_a_read_by_one_timeout() {
    let (fake, client) = start().await;
    put(&client, "/a", b"abc").await.unwrap();
    let file = client.open("/a").await.unwrap();
    file.len().await.unwrap();
    let handle = ChunkHandle::from_raw(1);
    let begun = tokio::time::Instant::now();
    fake.judge(move |call, _| match begun.elapsed() {
        _ if !call.contains(" read ") => Verdict::Go,
        elapsed if elapsed > Duration::from_millis(700) && call.starts_with("s1") => Verdict::Silence,
        elapsed if elapsed < Duration::from_secs(1) => {
            Verdict::Refuse(Error::NotValidated { handle, damaged: false })
        }
        _ => Verdict::Go,
    });
    assert_eq!(file.read_at(0, 3).await.unwrap(), "abc");
    assert!(begun.elapsed() < Duration::from_secs(6), "{:?}", begun.elapsed());
}

#[tokio::test(start_paused = true)]
async fn read_reports_damage_if_all_replicas_are_damaged() {
    let (fake, client) = start().await;
    put(&client, "/a", b"abc").await.unwrap();
    let file = client.open("/a").await.unwrap();
    file.len().await.unwrap();
    let handle = ChunkHandle::from_raw(1);
    // A replica's first error names the damaged block. Its later errors only say that the replica is damaged.
    let damaged = move |first: &mut bool| match std::mem::take(first) {
        true => Verdict::Refuse(Error::Corrupt { handle, block: 0 }),
        false => Verdict::Refuse(Error::NotValidated { handle, damaged: true }),
    };
    let mut first = true;
    fake.judge(move |call, _| if call.contains(" read ") { damaged(&mut first) } else { Verdict::Go });
    let error = file.read_at(0, 3).await.unwrap_err();
    assert!(error.is_damage(), "{error}");

    // Replicas that don't answer may have good data, so the read must not report damage.
    fake.judge(move |call, _| match call.contains(" read ") {
        true if call.starts_with("s1") => damaged(&mut true),
        true => Verdict::Refuse(Error::unavailable("no answer")),
        false => Verdict::Go,
    });
    let error = file.read_at(0, 3).await.unwrap_err();
    assert!(matches!(error, Error::DeadlineExceeded { .. }), "{error}");

    // A member that is down may also have good data. The master does not return its address.
    fake.with(|cluster| cluster.dead = [2].into());
    fake.judge(move |call, _| if call.contains(" read ") { damaged(&mut true) } else { Verdict::Go });
    let error = file.read_at(0, 3).await.unwrap_err();
    assert!(matches!(error, Error::DeadlineExceeded { .. }), "{error}");
    fake.with(|cluster| cluster.dead.clear());

    // A replica may be repaired before the timeout ends.
    let until = tokio::time::Instant::now() + Duration::from_secs(20);
    fake.judge(move |call, _| match call.contains(" read ") && tokio::time::Instant::now() < until {
        true => damaged(&mut false),
        false => Verdict::Go,
    });
    assert_eq!(file.read_at(0, 3).await.unwrap(), "abc");
}

#[tokio::test(start_paused = true)]
async fn read_waits_for_an_unreadable_block_but_not_for_a_lost_one() {
    let (fake, client) = start().await;
    put(&client, "/a", b"abc").await.unwrap();
    let file = client.open("/a").await.unwrap();
    file.len().await.unwrap();
    let handle = ChunkHandle::from_raw(1);
    let corrupt = Error::Corrupt { handle, block: 0 };
    let unreadable = Error::Unreadable { handle, block: 0, cause: "I/O error".into() };
    for (on_first_server, bad_ms, is_read) in
        [(&corrupt, 500, true), (&unreadable, 20_000, true), (&corrupt, 5_000, false)]
    {
        let until = tokio::time::Instant::now() + Duration::from_millis(bad_ms);
        let (first, others) = (on_first_server.clone(), corrupt.clone());
        fake.judge(move |call, _| match call.contains(" read ") && tokio::time::Instant::now() < until {
            true if call.starts_with("s1") => Verdict::Refuse(first.clone()),
            true => Verdict::Refuse(others.clone()),
            false => Verdict::Go,
        });
        let expected = if is_read { Ok("abc".into()) } else { Err(corrupt.clone()) };
        assert_eq!(file.read_at(0, 3).await, expected, "{on_first_server} for {bad_ms} ms");
    }
}
