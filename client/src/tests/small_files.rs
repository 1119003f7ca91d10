//! Tests of storing small files: in one step, or in several steps if that fails.

use std::collections::BTreeSet;

use gfs_types::id::ChunkHandle;

use super::*;

/// Starts a cluster that can store drafts, and a client.
async fn cluster() -> (Fake, Client) {
    let fake = Fake::start();
    fake.with(|cluster| cluster.takes_drafts = true);
    let client = fake.client(Options::default()).await;
    (fake, client)
}
/// The names of the calls that a put made, without those for sessions. A draft that was sent to several servers
/// counts as one call.
fn calls(fake: &Fake) -> Vec<String> {
    let name = |call: &String| call.split(' ').nth(1).unwrap_or_default().to_owned();
    let all: Vec<String> = fake.with(|cluster| cluster.log.iter().map(name).collect());
    let mut calls: Vec<String> =
        all.into_iter().filter(|call| !["leader", "open_session"].contains(&call.as_str())).collect();
    calls.dedup_by(|call, before| call == before && call == "draft");
    calls
}

#[tokio::test(start_paused = true)]
async fn small_file_takes_three_calls() {
    let (fake, client) = cluster().await;
    put(&client, "/a", &pattern(12_000)).await.unwrap();
    assert_eq!(calls(&fake), ["begin", "draft", "publish"]);
    assert_eq!(fake.with(|cluster| cluster.content("/a")), pattern(12_000));
    put(&client, "/empty", b"").await.unwrap();
    assert_eq!(calls(&fake)[3..], ["publish"]);
    assert_eq!(client.attributes("/empty").await.unwrap().length, Some(0));
}

#[tokio::test(start_paused = true)]
async fn file_is_stored_in_several_steps_if_a_draft_fails() {
    for (call, error) in [
        ("begin", Error::NotEnoughServers { wanted: 2, alive: 1 }),
        ("draft", Error::unavailable("a disk has stopped")),
        ("publish", Error::NoSuchChunk { handle: ChunkHandle::from_raw(1) }),
    ] {
        let (fake, client) = cluster().await;
        fake.judge(move |name, _| match name.contains(call) {
            true => Verdict::Refuse(error.clone()),
            false => Verdict::Go,
        });
        put(&client, "/a", &pattern(12_000)).await.unwrap();
        assert_eq!(fake.with(|cluster| cluster.content("/a")), pattern(12_000), "{call}");
        assert!(fake.with(|cluster| cluster.names.len()) == 1, "nothing is left behind");
    }
}

#[tokio::test(start_paused = true)]
async fn file_is_published_once_if_the_answer_is_lost() {
    let (fake, client) = cluster().await;
    fake.once(" publish", Verdict::LoseReply);
    put(&client, "/a", b"abc").await.unwrap();
    let publishes = fake.with(|cluster| cluster.calls(" publish"));
    let requests: BTreeSet<&str> = publishes.iter().filter_map(|call| call.split(' ').nth(2)).collect();
    assert!(publishes.len() > 1 && requests.len() == 1, "repeated under the same id: {publishes:?}");
    assert_eq!(fake.with(|cluster| cluster.content("/a")), b"abc");
}

#[tokio::test(start_paused = true)]
async fn empty_file_gets_its_content_in_one_step() {
    let (fake, client) = cluster().await;
    let file = client.create("/a", 0).await.unwrap();
    let before = calls(&fake).len();
    let written = file.write_whole(pattern(12_000).into()).await.unwrap();
    assert_eq!(written.unwrap().length, Some(12_000));
    assert_eq!(calls(&fake)[before..], ["begin", "draft", "publish_into"]);
    assert_eq!(fake.with(|cluster| cluster.content("/a")), pattern(12_000));
    assert_eq!(file.write_whole("b".into()).await.unwrap(), None, "the file is not empty");
    file.write_at(0, "new".into()).await.unwrap();
    assert_eq!(file.read_at(0, 5).await.unwrap()[..], [&b"new"[..], &pattern(5)[3..]].concat());
}

#[tokio::test(start_paused = true)]
async fn content_of_another_client_is_not_replaced() {
    let (fake, client) = cluster().await;
    let (one, other) = (client.create("/a", 0).await.unwrap(), client.open("/a").await.unwrap());
    other.write_at(0, "other".into()).await.unwrap();
    assert_eq!(one.write_whole("one".into()).await.unwrap(), None);
    assert_eq!(fake.with(|cluster| cluster.content("/a")), b"other");
}

#[tokio::test(start_paused = true)]
async fn error_names_the_path_that_the_caller_gave() {
    let (fake, client) = cluster().await;
    put(&client, "/a", b"old").await.unwrap();
    let refused = client.put(&b"new"[..], "/a", PutOptions::default(), |_| {}).await;
    let text = format!("{refused:?}");
    assert!(text.contains("AlreadyExists") && text.contains("\"/a\""), "{text}");
    assert_eq!(fake.with(|cluster| cluster.content("/a")), b"old");
}

#[tokio::test(start_paused = true)]
async fn only_files_up_to_1_mib_are_stored_as_drafts() {
    let (fake, client) = cluster().await;
    for (path, bytes, drafts) in [("/full", 1 << 20, 1), ("/longer", (1 << 20) + 1, 0)] {
        let before = fake.with(|cluster| cluster.calls(" draft").len());
        put(&client, path, &pattern(bytes)).await.unwrap();
        assert_eq!(fake.with(|cluster| cluster.content(path)), pattern(bytes));
        assert_eq!(fake.with(|cluster| cluster.calls(" draft").len()) - before, drafts, "{path}");
    }
}

#[tokio::test(start_paused = true)]
async fn older_cluster_is_asked_for_drafts_once_a_minute() {
    let (fake, client) = cluster().await;
    fake.once(" begin", Verdict::Refuse(Error::NotUpgraded { what: "s1 runs an older release".into() }));
    for path in ["/a", "/b", "/c"] {
        put(&client, path, b"abc").await.unwrap();
    }
    assert_eq!(fake.with(|cluster| cluster.calls(" begin").len()), 1);
    tokio::time::sleep(Duration::from_secs(61)).await;
    put(&client, "/d", b"abc").await.unwrap();
    assert_eq!(fake.with(|cluster| cluster.calls(" publish").len()), 1, "drafts are tried again");
}

#[tokio::test(start_paused = true)]
async fn put_ends_within_its_time_limit() {
    type Judge = fn(&str) -> Verdict;
    let frozen_servers: Judge = |call| if call.starts_with('s') { Verdict::Silence } else { Verdict::Go };
    let lost_masters: Judge = |call| if call.starts_with('m') { Verdict::Silence } else { Verdict::Go };
    let lost_servers: Judge = |call| match call.contains(" begin") || call.contains(" add_chunk") {
        true => Verdict::Refuse(Error::NotEnoughServers { wanted: 2, alive: 0 }),
        false => Verdict::Go,
    };
    for (what, judge) in
        [("frozen servers", frozen_servers), ("lost servers", lost_servers), ("lost masters", lost_masters)]
    {
        for (bytes, seconds) in [(12_000, 4), (12_000, 30), (200_000, 12), (3 << 20, 4), (3 << 20, 30)] {
            let (fake, timeout) = (Fake::start(), Duration::from_secs(seconds));
            fake.with(|cluster| cluster.takes_drafts = true);
            let client = fake.client(Options { patience: timeout, ..Options::default() }).await;
            fake.judge(move |call, _| judge(call));
            let began = Instant::now();
            let error = put(&client, "/a", &pattern(bytes)).await.unwrap_err();
            let took = began.elapsed();
            assert!(matches!(error, TransferError::Gfs(Error::DeadlineExceeded { .. })), "{error}");
            assert!(took < timeout + Duration::from_millis(500), "{what}, {bytes} bytes: {took:?}");
        }
    }
}

const STALL: Duration = Duration::from_millis(300);

fn stall_calls(fake: &Fake, what: &'static str) {
    fake.judge(move |call, _| if call.contains(what) { Verdict::Late(STALL) } else { Verdict::Go });
}

#[tokio::test(start_paused = true)]
async fn late_server_is_avoided_at_once_and_tried_again() {
    let (fake, client) = cluster().await;
    // Leaves spare drafts on the server that will stall.
    for path in ["/a", "/b"] {
        put(&client, path, b"abc").await.unwrap();
    }
    stall_calls(&fake, "s2 draft");
    let timed = async |number: u32| {
        tokio::time::sleep(Duration::from_millis(20) * number).await;
        let began = Instant::now();
        put(&client, &format!("/{number}"), b"abc").await.unwrap();
        began.elapsed()
    };
    let took = join_all((0..50).map(timed)).await;
    assert!(took[..2].iter().all(|took| *took >= STALL), "a write waits for all replicas: {took:?}");
    assert!(took[2..].iter().all(|took| *took < Duration::from_millis(10)), "{took:?}");
    let count = |call| fake.with(|cluster| cluster.calls(call).len());
    assert_eq!((count("s2 draft"), count(" draft")), (4, 3 * 52));
    tokio::time::sleep(Duration::from_secs(61)).await;
    put(&client, "/c", b"abc").await.unwrap();
    assert_eq!(count("s2 draft"), 5);
}

#[tokio::test(start_paused = true)]
async fn no_server_is_avoided_if_all_are_slow() {
    let (fake, client) = cluster().await;
    stall_calls(&fake, " draft");
    for path in ["/a", "/b", "/c"] {
        put(&client, path, b"abc").await.unwrap();
    }
    assert!(fake.with(|cluster| cluster.calls("s4 draft").is_empty()));
}

/// Stores twenty files at once, each with its name as its content. Returns whether each was stored.
async fn put_many(client: &Client) -> Vec<bool> {
    let one = async |number| {
        let name = format!("/{number}");
        client.put(name.as_bytes(), &name, PutOptions::default(), |_| {}).await.is_ok()
    };
    join_all((0..20).map(one)).await
}

#[tokio::test(start_paused = true)]
async fn concurrent_files_share_calls_and_are_made_once() {
    let (fake, client) = cluster().await;
    put(&client, "/15", b"old").await.unwrap();
    // Calls take time, so that files wait. The answer for the first group is lost.
    let mut lost = Some(Verdict::LoseReply);
    fake.judge(move |call, _| {
        lost.take_if(|_| call.contains(" publish_all")).unwrap_or(match call.contains(" publish") {
            true => Verdict::Late(Duration::from_millis(2)),
            false => Verdict::Go,
        })
    });
    let stored = put_many(&client).await;
    assert_eq!(stored, (0..20).map(|number| number != 15).collect::<Vec<_>>());
    for name in (0..20).map(|number| format!("/{number}")) {
        let wanted = if name == "/15" { "old" } else { &name };
        assert_eq!(fake.with(|cluster| cluster.content(&name)), wanted.as_bytes());
    }
    let count = |call| fake.with(|cluster| cluster.calls(call).len());
    // The old file, the first two and the refused one go alone. The others are one group, which is sent twice.
    assert_eq!((count("m1 publish "), count("m1 publish_all"), count("m1 begin")), (4, 2, 3));
}

#[tokio::test(start_paused = true)]
async fn files_go_alone_if_the_masters_know_no_groups() {
    let (fake, client) = cluster().await;
    fake.judge(|call, _| match call.contains(" publish_all") {
        true => Verdict::Refuse(Error::NotUpgraded { what: "m2 runs an older release".into() }),
        false => Verdict::Go,
    });
    assert_eq!(put_many(&client).await, [true; 20]);
    assert!(calls(&fake).contains(&"publish_all".to_owned()));
    assert!(!calls(&fake).contains(&"create".to_owned()), "the drafts are used all the same");
}

#[tokio::test(start_paused = true)]
async fn each_file_of_an_unanswered_group_is_in_doubt() {
    let (fake, client) = cluster().await;
    fake.judge(|call, _| if call.contains(" publish_all") { Verdict::LoseReply } else { Verdict::Go });
    let fs = client.fs();
    let writes = (0..20).map(|number| fs.write(format!("/{number}"), "a").only_new().into_future());
    let errors: Vec<_> = join_all(writes).await.into_iter().filter_map(Result::err).collect();
    assert!(!errors.is_empty() && errors.iter().all(crate::fs::Error::may_have_happened), "{errors:?}");
}
