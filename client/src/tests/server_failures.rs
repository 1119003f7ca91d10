//! Tests of clients whose servers fail or stop answering.

use bytes::Bytes;
use futures::future::join_all;
use gfs_types::id::{ChunkHandle, ServerId};
use tokio::time::Instant;

use super::*;

/// Number of bytes that is too large for one request, so that the data is pushed along the chain.
const PUSHED: usize = 200_000;

/// Disables one member after another, except the primary, and checks that a write succeeds each time.
async fn each_member_is_struck(strike: impl Fn(&Fake, u64), limit: Duration) {
    let (fake, client) = start().await;
    for (handle, place) in (1..=6).flat_map(|handle| [(handle, 1), (handle, 2)]) {
        let path = format!("/{handle}");
        let file = match client.open(&path).await {
            Ok(file) => file,
            Err(_) => client.create(&path, 0).await.unwrap(),
        };
        file.write_at(0, Bytes::from_static(b"x")).await.unwrap();
        let member = fake.with(|cluster| cluster.chunks[&handle].members[place]);
        strike(&fake, member);
        let began = Instant::now();
        file.write_at(0, pattern(PUSHED).into()).await.unwrap();
        assert!(began.elapsed() < limit, "{:?} without s{member}, chunk {handle}", began.elapsed());
        assert!(fake.with(|cluster| cluster.content(&path)) == pattern(PUSHED));
        fake.with(|cluster| cluster.dead.clear());
        // After this pause the client no longer avoids the failed server.
        tokio::time::sleep(Duration::from_secs(60)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn pushed_write_survives_the_loss_of_any_member() {
    // Sometimes the failed member is the first server of the chain. Then only the client notices the failure.
    let strike = |fake: &Fake, member: u64| {
        fake.with(|cluster| cluster.dead.insert(member));
    };
    each_member_is_struck(strike, Duration::from_secs(3)).await;
}

#[tokio::test(start_paused = true)]
async fn member_that_the_client_cannot_reach_gets_the_data() {
    let strike = |fake: &Fake, member: u64| {
        let call = format!("s{member} push");
        fake.judge(move |made, _| if made.starts_with(&call) { Verdict::Silence } else { Verdict::Go });
    };
    each_member_is_struck(strike, Duration::from_secs(8)).await;
}

#[tokio::test(start_paused = true)]
async fn slow_link_causes_no_timeouts() {
    let (fake, client) = start().await;
    // 2 Mbit/s for all connections together.
    let rate = 250_000;
    fake.net.slow_down(rate);
    let bytes = pattern(10 * UNIT);
    let fair = Duration::from_secs(bytes.len() as u64 / rate);
    let began = Instant::now();
    put(&client, "/a", &bytes).await.unwrap();
    assert!(fake.with(|cluster| cluster.content("/a")) == bytes);
    assert!(began.elapsed() < fair * 5 / 4, "{:?} to write", began.elapsed());
    let began = Instant::now();
    let mut back = Vec::new();
    client.get("/a", &mut back, |_| {}).await.unwrap();
    assert!(back == bytes);
    assert!(began.elapsed() < fair * 5 / 4, "{:?} to read", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn client_waits_for_slow_servers_that_send_signs_of_life() {
    let (fake, client) = start().await;
    fake.with(|cluster| cluster.gives_signs = true);
    let slow = Duration::from_secs(25);
    fake.judge(move |call, _| match [" push ", " write ", " read "].iter().any(|name| call.contains(name)) {
        true => Verdict::Late(slow),
        false => Verdict::Go,
    });
    let bytes = pattern(PUSHED);
    put(&client, "/a", &bytes).await.unwrap();
    let mut back = Vec::new();
    client.get("/a", &mut back, |_| {}).await.unwrap();
    assert!(back == bytes);
    // Nothing was sent twice, and no server was reported as failed.
    let calls = |name| fake.with(|cluster| cluster.calls(name).len());
    assert_eq!((calls(" push "), calls(" write "), calls("find_lease")), (1, 1, 0));
    // If a member stops in the middle of a request, the client gives up on it.
    fake.judge(|_, _| Verdict::Go);
    let file = client.create("/b", 0).await.unwrap();
    file.write_at(0, Bytes::from_static(b"x")).await.unwrap();
    let member = fake.with(|cluster| cluster.chunks[&2].members[1]);
    let its_calls = format!("s{member} ");
    fake.judge(move |call, _| if call.starts_with(&its_calls) { Verdict::Silence } else { Verdict::Go });
    let began = Instant::now();
    file.write_at(0, bytes.into()).await.unwrap();
    assert!(began.elapsed() < Duration::from_secs(15), "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn callers_waiting_for_one_lease_fail_together() {
    let (fake, client) = start().await;
    let file = client.create("/a", 0).await.unwrap();
    let handle = ChunkHandle::from_raw(1);
    fake.judge(move |call, _| match call.contains("add_chunk") || call.contains("find_lease") {
        true => Verdict::Refuse(Error::NoReplica { handle }),
        false => Verdict::Go,
    });
    let began = Instant::now();
    let outcomes = join_all((0..10).map(|at| file.write_at(at, Bytes::from_static(b"a")))).await;
    for outcome in outcomes {
        assert!(matches!(outcome, Err(Error::DeadlineExceeded { .. })), "{outcome:?}");
    }
    assert!(began.elapsed() < Duration::from_secs(35), "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn callers_waiting_for_a_session_fail_together() {
    let (fake, client) = start().await;
    fake.with(|cluster| cluster.expired.insert(1));
    fake.judge(|call, _| match call.contains("open_session") {
        true => Verdict::Refuse(Error::unavailable("cut off")),
        false => Verdict::Go,
    });
    creations_give_up_together(&client, 10).await;
}

#[tokio::test(start_paused = true)]
async fn client_finds_new_masters_if_all_configured_ones_fail() {
    let (fake, client) = start().await;
    client.create("/a", 0).await.unwrap();
    tokio::time::sleep(Duration::from_secs(10)).await;
    fake.with(|cluster| cluster.masters = vec![1, 2, 3]);
    tokio::time::sleep(Duration::from_secs(200)).await;
    fake.with(|cluster| cluster.leader = 3);
    fake.judge(|call, _| match call.starts_with("m1 ") || call.starts_with("m2 ") {
        true => Verdict::Refuse(Error::unavailable("gone")),
        false => Verdict::Go,
    });
    client.stat("/a").await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn internal_error_of_a_master_means_unknown_outcome() {
    let (fake, client) = start().await;
    fake.once("create", Verdict::Refuse(Error::internal("broke")));
    let error = client.create("/a", 0).await.unwrap_err();
    assert!(matches!(&error, Error::DeadlineExceeded { last, .. } if last.contains("broke")), "{error}");
}

#[tokio::test(start_paused = true)]
async fn write_works_if_secondaries_cannot_reach_each_other() {
    let (fake, client) = start().await;
    let file = client.create("/a", 0).await.unwrap();
    file.write_at(0, Bytes::from_static(b"x")).await.unwrap();
    // The client reports a member as failed, but the master finds it healthy. The primary reaches both other
    // members, but these can't reach each other.
    let accused = fake.with(|cluster| cluster.chunks[&1].members[2]);
    fake.judge(move |call, _| match call.contains(" push ") {
        true => {
            let (handle, server) = (ChunkHandle::from_raw(1), ServerId::from_raw(accused));
            Verdict::Refuse(Error::MemberFailed { handle, server })
        }
        false => Verdict::Go,
    });
    let began = Instant::now();
    file.write_at(0, pattern(PUSHED).into()).await.unwrap();
    assert!(fake.with(|cluster| cluster.content("/a")) == pattern(PUSHED));
    let mut writer = file.writer(0);
    writer.write(&pattern(3 * UNIT)).await.unwrap();
    writer.finish().await.unwrap();
    assert!(fake.with(|cluster| cluster.content("/a")) == pattern(3 * UNIT));
    assert!(began.elapsed() < Duration::from_secs(5), "{:?}", began.elapsed());
    assert_eq!(
        fake.with(|cluster| cluster.calls(" push ").len()),
        1,
        "the chain is not tried again for each unit"
    );
    // After a new grant the client pushes along the chain again.
    fake.judge(|_, _| Verdict::Go);
    fake.with(|cluster| cluster.regrant(1));
    file.write_at(0, pattern(PUSHED).into()).await.unwrap();
    file.write_at(0, pattern(PUSHED).into()).await.unwrap();
    assert!(fake.with(|cluster| cluster.calls(" push ").len()) > 1);
}

#[tokio::test(start_paused = true)]
async fn steps_of_a_put_share_one_time_limit() {
    let (fake, client) = start().await;
    fake.judge(|call, _| match call.contains("add_chunk") {
        true => Verdict::Refuse(Error::NotEnoughServers { wanted: 3, alive: 0 }),
        false => Verdict::Go,
    });
    let began = Instant::now();
    let error = put(&client, "/a", &pattern(PUSHED)).await.unwrap_err();
    assert!(matches!(error, TransferError::Gfs(Error::DeadlineExceeded { .. })), "{error}");
    assert!(began.elapsed() < Duration::from_secs(36), "{:?}", began.elapsed());
}
