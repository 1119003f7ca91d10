//! Tests of writes and appends with lost replies, new primaries, seals and power cuts.

use std::time::Duration;

use bytes::Bytes;
use gfs_types::id::ChunkHandle;
use gfs_types::{Error, Retry};

use super::{UNIT, pattern, put, start};
use crate::fake::{CHUNK_BYTES, Fake, Verdict};
use crate::values::client_options::{Durability, Options};

#[tokio::test(start_paused = true)]
async fn stream_writes_in_order_with_bounded_memory() {
    let (fake, client) = start().await;
    let bytes = pattern(3 * CHUNK_BYTES as usize);
    put(&client, "/a", &bytes).await.unwrap();
    assert!(fake.with(|cluster| cluster.content("/a")) == bytes);
    let writes = fake.with(|cluster| cluster.calls(" write "));
    let ends: Vec<&str> = writes.iter().map(|call| &call[3..]).collect();
    let mut expected = Vec::new();
    for chunk in 1..=3 {
        expected.extend((0..4).map(|unit| format!("write c{chunk} {}+{UNIT}", unit * UNIT)));
    }
    assert_eq!(ends, expected);
    assert!(fake.with(|cluster| cluster.buffered_max) <= 9 * UNIT);
}

#[tokio::test(start_paused = true)]
async fn data_pushed_ahead_is_limited_by_the_window() {
    let fake = Fake::start();
    let client = fake.client(Options { window: 3, ..Options::default() }).await;
    let file = client.create("/a", 0).await.unwrap();
    fake.judge(|call, _| if call.contains(" write ") { Verdict::Silence } else { Verdict::Go });
    let mut writer = file.writer(0);
    let stuck = tokio::time::timeout(Duration::from_secs(3), writer.write(&pattern(8 * UNIT))).await;
    assert!(stuck.is_err(), "the window is full");
    assert_eq!(fake.with(|cluster| cluster.calls(" push ").len()), 3);
    // A caller can continue a cancelled write at the writer's position.
    fake.judge(|_, _| Verdict::Go);
    let taken = usize::try_from(writer.position()).unwrap();
    writer.write(&pattern(8 * UNIT)[taken..]).await.unwrap();
    assert_eq!(writer.finish().await.unwrap(), 8 * UNIT as u64);
    assert!(fake.with(|cluster| cluster.content("/a")) == pattern(8 * UNIT));
}

#[tokio::test(start_paused = true)]
async fn write_with_a_lost_reply_happens_once() {
    let (fake, client) = start().await;
    for what in [" write ", " push "] {
        let path = format!("/{}", what.trim());
        fake.once(what, Verdict::LoseReply);
        put(&client, &path, &pattern(2 * UNIT + 5)).await.unwrap();
        assert!(fake.with(|cluster| cluster.content(&path)) == pattern(2 * UNIT + 5));
    }
    assert!(!fake.with(|cluster| cluster.calls("find_lease")).is_empty(), "a new lease was asked for");
}

#[tokio::test(start_paused = true)]
async fn client_reports_a_dead_member_to_the_master() {
    let (fake, client) = start().await;
    let file = client.create("/a", 0).await.unwrap();
    file.write_at(0, Bytes::from_static(b"a")).await.unwrap();
    fake.with(|cluster| cluster.dead.insert(2));
    file.write_at(1, Bytes::from_static(b"b")).await.unwrap();
    assert_eq!(fake.with(|cluster| cluster.calls("find_lease")), ["m1 find_lease 0 v1 s2"]);
    fake.with(|cluster| {
        let primary = cluster.chunks[&1].members[0];
        cluster.dead = [primary].into();
    });
    file.write_at(2, Bytes::from_static(b"c")).await.unwrap();
    assert_eq!(fake.with(|cluster| cluster.content("/a")), b"abc");
}

#[tokio::test(start_paused = true)]
async fn evicted_data_is_pushed_again() {
    let (fake, client) = start().await;
    let file = client.create("/a", 0).await.unwrap();
    let mut evictions = 2;
    fake.judge(move |call, cluster| {
        if call.contains(" write ") && evictions > 0 {
            evictions -= 1;
            cluster.buffers.clear();
        }
        Verdict::Go
    });
    file.write_at(0, pattern(UNIT).into()).await.unwrap();
    assert!(fake.with(|cluster| cluster.content("/a")) == pattern(UNIT));
    assert_eq!(fake.with(|cluster| cluster.calls(" push ").len()), 3);
}

#[tokio::test(start_paused = true)]
async fn unsynced_data_lost_in_a_power_cut_is_sent_again() {
    let (fake, client) = start().await;
    let file = client.create("/a", 0).await.unwrap();
    let mut cut = true;
    fake.judge(move |call, cluster| {
        // After two units were acknowledged without being synced, all servers lose the second one, and the
        // chunk gets a new grant.
        if call.contains(&format!(" write c1 {}+", 2 * UNIT)) && std::mem::take(&mut cut) {
            let chunk = cluster.chunks.get_mut(&1).unwrap();
            chunk.bytes.truncate(UNIT);
            chunk.requests.retain(|_, at| (*at as usize) < UNIT);
            cluster.regrant(1);
        }
        Verdict::Go
    });
    let mut writer = file.writer(0);
    writer.write(&pattern(3 * UNIT + 9)).await.unwrap();
    assert_eq!(writer.finish().await.unwrap(), 3 * UNIT as u64 + 9);
    assert!(fake.with(|cluster| cluster.content("/a")) == pattern(3 * UNIT + 9));
}

#[tokio::test(start_paused = true)]
async fn units_confirmed_after_a_new_grant_count_as_progress() {
    let fake = Fake::start();
    let client = fake.client(Options { patience: Duration::from_secs(5), ..Options::default() }).await;
    let file = client.create("/a", 0).await.unwrap();
    // Three units are acknowledged but not synced. After a new grant, the client asks for the outcome of
    // each, and gets slow answers.
    let mut granted = false;
    fake.judge(move |call, cluster| {
        if call.contains(&format!(" write c1 {}+", 3 * UNIT)) && !std::mem::replace(&mut granted, true) {
            cluster.regrant(1);
        }
        if call.contains(" outcome ") { Verdict::Late(Duration::from_secs(2)) } else { Verdict::Go }
    });
    let mut writer = file.writer(0);
    writer.write(&pattern(4 * UNIT)).await.unwrap();
    assert_eq!(writer.finish().await.unwrap(), 4 * UNIT as u64);
    assert!(fake.with(|cluster| cluster.calls(" outcome ").len()) >= 3);
    assert!(fake.with(|cluster| cluster.content("/a")) == pattern(4 * UNIT));
}

#[tokio::test(start_paused = true)]
async fn writer_gives_up_if_grants_keep_changing() {
    let fake = Fake::start();
    let client = fake.client(Options { patience: Duration::from_secs(5), ..Options::default() }).await;
    let file = client.create("/a", 0).await.unwrap();
    // There are three unsynced units. Each new grant interrupts the client after it has confirmed one or two
    // of them.
    let (mut confirmed, mut few) = (0, true);
    fake.judge(move |call, cluster| {
        let is_asked = call.contains(" outcome ");
        confirmed += u32::from(is_asked);
        if call.contains(&format!(" write c1 {}+", 3 * UNIT)) || confirmed > if few { 1 } else { 2 } {
            cluster.regrant(1);
            (confirmed, few) = (0, !few);
        }
        if is_asked { Verdict::Late(Duration::from_millis(100)) } else { Verdict::Go }
    });
    let mut writer = file.writer(0);
    let writing = async {
        writer.write(&pattern(4 * UNIT)).await?;
        writer.finish().await
    };
    let written = tokio::time::timeout(Duration::from_secs(600), writing).await;
    assert!(matches!(written, Ok(Err(Error::DeadlineExceeded { .. }))), "{written:?}");
}

#[tokio::test(start_paused = true)]
async fn empty_writer_does_not_change_the_length() {
    let (_fake, client) = start().await;
    let file = client.create("/a", 0).await.unwrap();
    file.write_at(0, pattern(100).into()).await.unwrap();
    assert_eq!(file.writer(1_000_000).finish().await.unwrap(), 1_000_000);
    assert_eq!(file.read_at(0, 200).await.unwrap(), pattern(100));
}

#[tokio::test(start_paused = true)]
async fn flush_syncs_deferred_data_once() {
    let (fake, client) = start().await;
    let file = client.create("/a", 0).await.unwrap();
    let mut writer = file.writer(0);
    writer.write(&pattern(2 * UNIT)).await.unwrap();
    writer.flush().await.unwrap();
    let calls = fake.with(|cluster| cluster.calls(" write "));
    assert_eq!(calls.len(), 3);
    assert!(calls[2].ends_with("0+0"), "{calls:?}");
    writer.flush().await.unwrap();
    assert_eq!(fake.with(|cluster| cluster.calls(" write ").len()), 3);
    writer.write(b"x").await.unwrap();
    assert_eq!(writer.finish().await.unwrap(), 2 * UNIT as u64 + 1);
}

#[tokio::test(start_paused = true)]
async fn writer_sends_nothing_after_an_error() {
    let (fake, client) = start().await;
    let file = client.create("/a", 0).await.unwrap();
    fake.judge(|call, _| match call.contains(&format!(" write c1 {UNIT}+")) {
        true => Verdict::Refuse(Error::bad_argument("no")),
        false => Verdict::Go,
    });
    let mut writer = file.writer(0);
    let written = writer.write(&pattern(4 * UNIT)).await;
    let failed = match written {
        Ok(()) => writer.flush().await.unwrap_err(),
        Err(error) => error,
    };
    assert!(matches!(failed, Error::BadArgument { .. }), "{failed}");
    assert!(matches!(writer.flush().await, Err(Error::BadArgument { .. })));
    assert!(fake.with(|cluster| cluster.content("/a")) == pattern(UNIT));
}

#[tokio::test(start_paused = true)]
async fn transfer_that_makes_progress_may_exceed_the_timeout() {
    let fake = Fake::start();
    let client = fake.client(Options { patience: Duration::from_secs(10), ..Options::default() }).await;
    // The first attempt of each unit times out, which takes more than 30 s in total.
    let mut seen = std::collections::BTreeSet::new();
    fake.judge(move |call, _| match call.contains(" write ") && seen.insert(call[3..].to_owned()) {
        true => Verdict::Silence,
        false => Verdict::Go,
    });
    let started = tokio::time::Instant::now();
    put(&client, "/a", &pattern(12 * UNIT)).await.unwrap();
    assert!(started.elapsed() > Duration::from_secs(30));
    assert!(fake.with(|cluster| cluster.content("/a")) == pattern(12 * UNIT));
}

#[tokio::test(start_paused = true)]
async fn error_after_a_lost_reply_means_unknown_outcome() {
    let (fake, client) = start().await;
    let file = client.create("/a", 0).await.unwrap();
    let mut attempts = 0;
    fake.judge(move |call, _| {
        attempts += usize::from(call.contains(" write "));
        match (call.contains(" write "), attempts) {
            (true, 1) => Verdict::LoseReply,
            (true, _) => Verdict::Refuse(Error::bad_argument("gone")),
            _ => Verdict::Go,
        }
    });
    let error = file.write_at(0, Bytes::from_static(b"a")).await.unwrap_err();
    assert!(matches!(error, Error::DeadlineExceeded { .. }), "{error}");
    assert_eq!(error.retry(), Retry::Never);
}

#[tokio::test(start_paused = true)]
async fn appends_fill_a_chunk_then_continue_in_the_next() {
    let (fake, client) = start().await;
    let file = client.create("/a", 0).await.unwrap();
    let record = Bytes::from(pattern(UNIT - 1));
    let mut offsets = Vec::new();
    for _ in 0..6 {
        offsets.push(file.append(record.clone()).await.unwrap());
    }
    let chunk = u64::from(CHUNK_BYTES);
    let step = UNIT as u64 - 1;
    assert_eq!(offsets, [0, step, 2 * step, 3 * step, chunk, chunk + step]);
    for offset in offsets {
        assert!(file.read_at(offset, step).await.unwrap() == record);
    }
    assert!(fake.with(|cluster| cluster.chunks[&1].sealed));
    assert!(matches!(
        file.append(pattern(UNIT + 1).into()).await,
        Err(Error::TooLarge { limit, .. }) if limit == UNIT as u64
    ));
}

#[tokio::test(start_paused = true)]
async fn append_with_a_lost_reply_is_found_after_a_seal() {
    let (fake, client) = start().await;
    let file = client.create("/a", 0).await.unwrap();
    file.append(Bytes::from_static(b"first")).await.unwrap();
    let mut first = true;
    fake.judge(move |call, _| match call.contains(" append ") && std::mem::take(&mut first) {
        true => Verdict::LoseReply,
        false => Verdict::Go,
    });
    assert_eq!(file.append(Bytes::from_static(b"second")).await.unwrap(), 5);
    // The chunk is sealed between the lost reply and the repeat. The primary refuses the repeat without
    // looking for its request id.
    let mut calls = 0;
    fake.judge(move |call, cluster| {
        calls += usize::from(call.contains(" append "));
        match (call.contains(" append "), calls) {
            (true, 1) => Verdict::LoseReply,
            (true, 2) => {
                cluster.chunks.get_mut(&1).unwrap().sealed = true;
                Verdict::Refuse(Error::Sealed { handle: ChunkHandle::from_raw(1) })
            }
            _ => Verdict::Go,
        }
    });
    assert_eq!(file.append(Bytes::from_static(b"third")).await.unwrap(), 11);
    assert_eq!(fake.with(|cluster| cluster.content("/a")), b"firstsecondthird");
    assert_eq!(fake.with(|cluster| cluster.calls(" outcome ").len()), 1);
}

#[tokio::test(start_paused = true)]
async fn concurrent_appenders_continue_in_the_same_chunk() {
    let (fake, client) = start().await;
    client.create("/a", 0).await.unwrap();
    let record = Bytes::from(pattern(700_000));
    let appends = (0..20).map(|_| {
        let (client, record) = (client.clone(), record.clone());
        async move { client.open("/a").await.unwrap().append(record).await.unwrap() }
    });
    let mut offsets = futures::future::join_all(appends).await;
    offsets.sort_unstable();
    offsets.dedup();
    assert_eq!(offsets.len(), 20);
    assert_eq!(fake.with(|cluster| cluster.chunks.len()), 4, "five records in each, no hole between");
    let file = client.open("/a").await.unwrap();
    for offset in offsets {
        assert!(file.read_at(offset, record.len() as u64).await.unwrap() == record);
    }
}

#[tokio::test(start_paused = true)]
async fn file_flush_syncs_replicated_writes() {
    let fake = Fake::start();
    let options = Options { durability: Durability::Replicated, ..Options::default() };
    let client = fake.client(options).await;
    let file = client.create("/a", 0).await.unwrap();
    file.write_at(0, Bytes::from_static(b"abc")).await.unwrap();
    assert_eq!(fake.with(|cluster| cluster.calls(" write ").len()), 1);
    file.flush().await.unwrap();
    file.flush().await.unwrap();
    assert_eq!(fake.with(|cluster| cluster.calls(" write ").len()), 2);
}

#[tokio::test(start_paused = true)]
async fn flush_reports_data_loss_accepted_by_an_operator() {
    let fake = Fake::start();
    let options = Options { durability: Durability::Replicated, ..Options::default() };
    let client = fake.client(options).await;
    let file = client.create("/a", 0).await.unwrap();
    file.write_at(0, Bytes::from_static(b"abc")).await.unwrap();
    // Replacing a member loses no data, so the flush succeeds.
    fake.with(|cluster| cluster.regrant(1));
    file.flush().await.unwrap();
    file.append(Bytes::from_static(b"def")).await.unwrap();
    // All replicas lose power, and an operator accepts a replica that lacks acknowledged data.
    fake.with(|cluster| cluster.chunks.get_mut(&1).unwrap().bytes.truncate(3));
    let (handle, server) = (ChunkHandle::from_raw(1), gfs_types::id::ServerId::from_raw(2));
    client.accept_replica(handle, gfs_types::id::ChunkVersion::from_raw(2), server, &[]).await.unwrap();
    for _ in 0..2 {
        let error = file.flush().await.unwrap_err();
        assert!(
            matches!(&error, Error::DeadlineExceeded { last, .. } if last.contains("lost power")),
            "{error}"
        );
    }
    // A file that is opened later can be flushed normally.
    let file = client.open("/a").await.unwrap();
    file.write_at(3, Bytes::from_static(b"def")).await.unwrap();
    file.flush().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn writes_after_an_expired_session_use_a_new_one() {
    let (fake, client) = start().await;
    let file = client.create("/a", 0).await.unwrap();
    file.append(Bytes::from_static(b"a")).await.unwrap();
    fake.with(|cluster| cluster.expired.insert(1));
    // The next renewal notices that the session has expired.
    tokio::time::sleep(Duration::from_secs(200)).await;
    file.append(Bytes::from_static(b"b")).await.unwrap();
    let clients: Vec<u64> =
        fake.with(|cluster| cluster.chunks[&1].requests.keys().map(|id| id.client.raw()).collect());
    assert_eq!(clients, [1, 2]);
}

#[tokio::test(start_paused = true)]
async fn mutation_is_not_repeated_after_its_session_ends() {
    let fake = Fake::start();
    let client = fake.client(Options { patience: Duration::from_secs(3600), ..Options::default() }).await;
    let file = client.create("/a", 0).await.unwrap();
    let started = tokio::time::Instant::now();
    let last = std::sync::Arc::new(parking_lot::Mutex::new(started));
    let seen = last.clone();
    // The client loses the connection. Its first attempt may have succeeded.
    fake.judge(move |call, _| {
        if call.contains(" append ") {
            *seen.lock() = tokio::time::Instant::now();
            return Verdict::LoseReply;
        }
        if call.contains("renew") { Verdict::Refuse(Error::unavailable("cut off")) } else { Verdict::Go }
    });
    let error = file.append(Bytes::from_static(b"a")).await.unwrap_err();
    assert!(matches!(error, Error::SessionExpired { .. }), "{error}");
    assert!(*last.lock() - started < Duration::from_secs(600), "the append was sent after the session");
    assert!(started.elapsed() >= Duration::from_secs(599), "the client gave up before the session ended");
}

#[tokio::test(start_paused = true)]
async fn request_ids_are_released_when_data_is_synced() {
    let (fake, client) = start().await;
    let file = client.create("/a", 0).await.unwrap();
    for at in 0..3 {
        file.write_at(at, Bytes::from_static(b"a")).await.unwrap();
    }
    assert_eq!(fake.with(|cluster| cluster.data_requests.clone()), [(1, 1), (2, 2), (3, 3)]);
    // After a lost answer, the request id stays in use until the repeat is answered, whatever other writes
    // do.
    fake.once(" write ", Verdict::LoseReply);
    let (first, second) =
        tokio::join!(file.write_at(0, Bytes::from_static(b"b")), file.write_at(1, Bytes::from_static(b"c")));
    first.and(second).unwrap();
    let sent = fake.with(|cluster| std::mem::take(&mut cluster.data_requests));
    assert!(sent[3..].iter().all(|(_, first)| *first <= 5), "{sent:?}");
    assert!(sent[3..].iter().any(|(_, first)| *first == 4), "{sent:?}");
    // The request ids of a stream's units stay in use until its last unit syncs them.
    let mut writer = file.writer(0);
    writer.write(&pattern(2 * UNIT)).await.unwrap();
    writer.flush().await.unwrap();
    writer.write(b"x").await.unwrap();
    writer.finish().await.unwrap();
    let sent = fake.with(|cluster| std::mem::take(&mut cluster.data_requests));
    assert_eq!(sent, [(6, 6), (7, 6), (8, 6), (9, 9)]);
}

#[tokio::test(start_paused = true)]
async fn refused_repeat_does_not_prove_the_first_try_failed() {
    let handle = ChunkHandle::from_raw(1);
    let version = gfs_types::id::ChunkVersion::from_raw(1);
    let server = gfs_types::id::ServerId::from_raw(2);
    let refusal = Error::bad_argument("no");
    for (first, is_refusal_final) in [
        (Error::unavailable("x"), false),
        (Error::MemberFailed { handle, server }, false),
        (Error::NotPrimary { handle, version }, false),
        (Error::NoSuchChunk { handle }, false),
        (Error::Busy { what: "queue".into() }, true),
    ] {
        let (fake, client) = start().await;
        let file = client.create("/a", 0).await.unwrap();
        let mut answers = vec![refusal.clone(), first.clone()];
        fake.judge(move |call, _| match call.contains(" write ") {
            true => answers.pop().map_or(Verdict::Go, Verdict::Refuse),
            false => Verdict::Go,
        });
        let error = file.write_at(0, Bytes::from_static(b"a")).await.unwrap_err();
        match is_refusal_final {
            true => assert_eq!(error, refusal, "after {first}"),
            false => assert!(matches!(error, Error::DeadlineExceeded { .. }), "after {first}: {error}"),
        }
    }
    // The outcome is unknown after an internal error.
    let (fake, client) = start().await;
    let file = client.create("/a", 0).await.unwrap();
    fake.once(" write ", Verdict::Refuse(Error::internal("broke")));
    let error = file.write_at(0, Bytes::from_static(b"a")).await.unwrap_err();
    assert!(matches!(error, Error::DeadlineExceeded { .. }), "{error}");
    // The outcome is unknown after an unreadable answer.
    fake.once(" write ", Verdict::Corrupt);
    let error = file.write_at(0, Bytes::from_static(b"b")).await.unwrap_err();
    assert!(matches!(error, Error::DeadlineExceeded { .. }), "{error}");
    assert_eq!(fake.with(|cluster| cluster.content("/a")), b"b");
}

#[tokio::test(start_paused = true)]
async fn writes_continue_without_a_leader_under_a_lease() {
    let (fake, client) = start().await;
    let file = client.create("/a", 0).await.unwrap();
    file.write_at(0, Bytes::from_static(b"a")).await.unwrap();
    // No master answers any more.
    fake.judge(|call, _| if call.starts_with('m') { Verdict::Silence } else { Verdict::Go });
    let asked = fake.with(|cluster| cluster.calls("m1 ").len() + cluster.calls("m2 ").len());
    for at in 1..20 {
        file.write_at(at, Bytes::from_static(b"b")).await.unwrap();
    }
    assert_eq!(file.append(Bytes::from_static(b"c")).await.unwrap(), 20);
    let mut writer = file.writer(21);
    writer.write(b"dd").await.unwrap();
    assert_eq!(fake.with(|cluster| cluster.calls("m1 ").len() + cluster.calls("m2 ").len()), asked);
    // The writer can't report the length to the masters, but does not wait long for them.
    let began = tokio::time::Instant::now();
    writer.finish().await.unwrap();
    assert!(began.elapsed() < Duration::from_secs(2), "{:?}", began.elapsed());
    assert_eq!(fake.with(|cluster| cluster.content("/a")), b"abbbbbbbbbbbbbbbbbbbcdd");
}

#[tokio::test(start_paused = true)]
async fn failed_members_are_retried_until_the_timeout_ends() {
    let fake = Fake::start();
    let client = fake.client(Options { patience: Duration::from_secs(20), ..Options::default() }).await;
    let file = client.create("/a", 0).await.unwrap();
    file.write_at(0, Bytes::from_static(b"a")).await.unwrap();
    let server = gfs_types::id::ServerId::from_raw(2);
    let handle = ChunkHandle::from_raw(1);
    let mut slow = 3;
    fake.judge(move |call, _| match call.contains(" write ") && slow > 0 {
        true => {
            slow -= 1;
            [Verdict::Silence, Verdict::Refuse(Error::MemberFailed { handle, server }), Verdict::LoseReply]
                [slow]
                .clone()
        }
        false => Verdict::Go,
    });
    file.write_at(1, Bytes::from_static(b"b")).await.unwrap();
    assert_eq!(fake.with(|cluster| cluster.content("/a")), b"ab");
    // If the failures never end, the client gets an error when its timeout ends, not earlier.
    fake.judge(move |call, _| match call.contains(" write ") {
        true => Verdict::Refuse(Error::MemberFailed { handle, server }),
        false => Verdict::Go,
    });
    let began = tokio::time::Instant::now();
    let error = file.write_at(2, Bytes::from_static(b"c")).await.unwrap_err();
    assert!(matches!(error, Error::DeadlineExceeded { .. }), "{error}");
    assert!((18..=22).contains(&began.elapsed().as_secs()), "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn write_past_the_maximum_size_is_refused_locally() {
    let (fake, client) = start().await;
    let file = client.create("/a", 0).await.unwrap();
    let limit = client.chunk_bytes().file_bytes_max();
    for offset in [limit, limit - 1] {
        let error = file.write_at(offset, Bytes::from_static(b"ab")).await.unwrap_err();
        let expected = Error::TooLarge { what: "file".into(), size: limit, limit };
        assert_eq!(error, expected, "at {offset}");
    }
    assert!(
        fake.with(|cluster| cluster.calls("add_chunk").is_empty() && cluster.calls(" write ").is_empty())
    );
}

#[tokio::test(start_paused = true)]
async fn only_one_appender_asks_for_the_next_chunk() {
    let (fake, client) = start().await;
    let file = client.create("/a", 0).await.unwrap();
    file.append(Bytes::from(vec![0; UNIT])).await.unwrap();
    fake.with(|cluster| cluster.log.clear());
    // The first chunk has room for three more records, each later chunk for four.
    let appends = (1..32).map(|byte| file.append(Bytes::from(vec![byte; UNIT])));
    let offsets = futures::future::try_join_all(appends).await.unwrap();
    let distinct: std::collections::BTreeSet<u64> = offsets.iter().copied().collect();
    assert_eq!(distinct.len(), 31);
    let (chunks, asked) = fake.with(|cluster| {
        let count = |what: &str| cluster.calls(what).len();
        (cluster.chunks.len(), count(" locate") + count("add_chunk") + count("find_lease"))
    });
    assert_eq!(chunks, 8);
    assert!(asked <= 3 * chunks, "{asked} questions for {chunks} chunks");
}

#[tokio::test(start_paused = true)]
async fn append_outcome_is_unknown_after_its_session_ends() {
    let fake = Fake::start();
    let client = fake.client(Options { patience: Duration::from_secs(3600), ..Options::default() }).await;
    let file = client.create("/a", 0).await.unwrap();
    let handle = ChunkHandle::from_raw(1);
    // The answer arrives so late that the chunk may have forgotten the request ids of the session.
    let answers_at = tokio::time::Instant::now() + Duration::from_secs(900);
    fake.judge(move |call, cluster| {
        if call.contains(" append ") {
            return Verdict::Refuse(Error::Sealed { handle });
        }
        if call.contains(" outcome ") && tokio::time::Instant::now() < answers_at {
            return Verdict::Refuse(Error::unavailable("cut off"));
        }
        cluster.chunks.values_mut().for_each(|chunk| chunk.sealed = true);
        if call.contains("renew") { Verdict::Refuse(Error::unavailable("cut off")) } else { Verdict::Go }
    });
    let error = file.append(Bytes::from_static(b"a")).await.unwrap_err();
    assert!(matches!(error, Error::SessionExpired { .. }), "{error}");
    assert!(tokio::time::Instant::now() < answers_at, "the client waited for an answer that proves nothing");
}
