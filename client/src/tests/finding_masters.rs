//! Tests of which masters a client accepts, and how long it waits for them.

use tokio::time::Instant;

use super::*;

/// Makes the next four calls with this prefix fail.
fn away_for_a_while(fake: &Fake, calls: &'static str) {
    let mut left = 4;
    fake.judge(move |call, _| match call.starts_with(calls) && left > 0 {
        true => {
            left -= 1;
            Verdict::Refuse(Error::unavailable("gone for a while"))
        }
        false => Verdict::Go,
    });
}

#[tokio::test(start_paused = true)]
async fn master_of_another_cluster_is_not_used() {
    let (fake, client) = start().await;
    client.create("/a", 0).await.unwrap();
    // The other cluster has a session with the same number, which belongs to another client.
    fake.with(|cluster| cluster.foreign = [2].into());
    fake.with(|cluster| cluster.log.clear());
    away_for_a_while(&fake, "m1 ");
    client.create("/b", 0).await.unwrap();
    fake.with(|cluster| cluster.expired.insert(1));
    client.create("/c", 0).await.unwrap();
    client.leader().await.unwrap();
    assert_eq!(fake.with(|cluster| cluster.calls("m2 ")), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn session_of_another_cluster_is_not_accepted() {
    let (fake, client) = start().await;
    fake.with(|cluster| (cluster.foreign, cluster.answers_everybody) = ([2].into(), true));
    fake.with(|cluster| cluster.expired.insert(1));
    away_for_a_while(&fake, "m1 open_session");
    client.create("/a", 0).await.unwrap();
    let created = fake.with(|cluster| cluster.calls("create"));
    assert!(created.iter().all(|call| call.starts_with("m1 ")), "{created:?}");
}

#[tokio::test(start_paused = true)]
async fn lookup_after_an_error_sees_no_older_state() {
    let fake = Fake::start();
    let options = Options { max_staleness: Duration::from_secs(1), ..Options::default() };
    let client = fake.client(options).await;
    client.create("/a", 0).await.unwrap();
    let floor = |rev: u64| {
        fake.with(|cluster| cluster.rev = rev);
    };
    floor(100);
    assert!(matches!(client.stat("/b").await, Err(Error::NotFound { .. })));
    floor(90);
    client.stat("/a").await.unwrap();
    assert_eq!(fake.with(|cluster| cluster.floors.last().copied()), Some(100));
    floor(200);
    assert!(matches!(client.create("/a", 0).await, Err(Error::AlreadyExists { .. })));
    client.stat("/a").await.unwrap();
    assert_eq!(fake.with(|cluster| cluster.floors.last().copied()), Some(200));
}

#[tokio::test(start_paused = true)]
async fn errors_can_contain_the_longest_path() {
    let (_fake, client) = start().await;
    for letter in ["\u{436}", "\u{1}"] {
        let name = format!("/{}", letter.repeat(200 / letter.len()));
        let path = name.repeat(4000 / name.len());
        let began = Instant::now();
        assert_eq!(client.stat(&path).await, Err(Error::NotFound { what: path }));
        assert!(began.elapsed() < Duration::from_secs(1));
    }
}

#[tokio::test(start_paused = true)]
async fn many_concurrent_changes_fail_together() {
    let (fake, client) = start().await;
    fake.judge(|_, _| Verdict::Refuse(Error::unavailable("cut off")));
    creations_give_up_together(&client, 600).await;
}

#[tokio::test(start_paused = true)]
async fn blocked_change_does_not_stop_thousands_of_others() {
    let (fake, client) = start().await;
    let file = client.create("/leased", 0).await.unwrap();
    file.write_at(0, bytes::Bytes::from_static(b"a")).await.unwrap();
    let handle = gfs_types::id::ChunkHandle::from_raw(1);
    let mut busy = 3;
    fake.judge(move |call, _| {
        if call.contains(" write ") && busy > 0 {
            busy -= 1;
            return Verdict::Refuse(Error::Busy { what: "queue".into() });
        }
        if call.contains(" delete ") { Verdict::Refuse(Error::GrantPending { handle }) } else { Verdict::Go }
    });
    let began = Instant::now();
    let others = async {
        for at in 0..3000 {
            client.create(&format!("/{at}"), 0).await.unwrap();
        }
        began.elapsed()
    };
    // A write in progress continues under the session in which it started.
    let written = file.write_at(0, bytes::Bytes::from_static(b"b"));
    let (stuck, took, written) = tokio::join!(client.delete("/leased"), others, written);
    written.unwrap();
    assert!(matches!(stuck, Err(Error::DeadlineExceeded { .. })), "{stuck:?}");
    assert!(took < Duration::from_secs(10), "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn few_sessions_are_opened_if_each_ends_at_once() {
    let (fake, client) = start().await;
    let file = client.create("/a", 0).await.unwrap();
    fake.with(|cluster| cluster.session_ms = 0);
    tokio::time::sleep(Duration::from_secs(700)).await;
    let error = file.write_at(0, bytes::Bytes::from_static(b"a")).await.unwrap_err();
    assert!(
        matches!(&error, Error::DeadlineExceeded { last, .. } if last.contains("ended at once")),
        "{error}"
    );
    let opened = fake.with(|cluster| cluster.nonces.len());
    assert!(opened < 8, "{opened} sessions");
}

#[tokio::test(start_paused = true)]
async fn call_skips_a_former_leader_that_is_busy() {
    let (fake, client) = start().await;
    client.create("/a", 0).await.unwrap();
    fake.with(|cluster| cluster.leader = 2);
    fake.judge(|call, _| match call.starts_with("m1 ") {
        true => {
            Verdict::Refuse(Error::Busy { what: "the master, which has too many calls in flight,".into() })
        }
        false => Verdict::Go,
    });
    client.stat("/a").await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn backup_goes_on_with_the_next_leader() {
    let (fake, client) = start().await;
    let whole = async || {
        let (mut backup, mut bytes) = (client.backup().await?, Vec::new());
        while let Some(part) = backup.next().await? {
            bytes.extend(part);
        }
        Ok::<_, Error>(bytes)
    };
    let refuse = |part: &'static str, mut times: u32, error: Error| {
        fake.judge(move |call, _| match call.contains(part) && times > 0 {
            true => {
                times -= 1;
                Verdict::Refuse(error.clone())
            }
            false => Verdict::Go,
        });
    };
    for error in [Error::NotLeader { leader: None }, Error::unavailable("leadership is being handed over")] {
        refuse("part first", 3, error);
        assert_eq!(whole().await.unwrap(), b"firstsecond");
    }
    // The bytes of another leader would not fit those that were returned already.
    refuse("part second", 1, Error::unavailable("killed"));
    assert_eq!(whole().await, Err(Error::unavailable("killed")));
    refuse("part first", 1, Error::bad_argument("no"));
    assert_eq!(whole().await, Err(Error::bad_argument("no")));
    refuse("part first", u32::MAX, Error::NotLeader { leader: None });
    assert!(matches!(whole().await, Err(Error::DeadlineExceeded { .. })));
}
