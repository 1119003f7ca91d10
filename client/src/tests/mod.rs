//! Tests of the client against a cluster in memory, mostly with failures. Time is virtual.

#![allow(deprecated, reason = "these tests show that the older calls of the SDK still work")]

mod chunk_checks;
mod finding_masters;
mod holes;
mod leases;
mod lengths;
mod namespace;
mod reading;
mod records;
mod renewals;
mod server_failures;
mod sessions;
mod small_files;
mod trash;
mod unpadded_append;
mod writing;

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use futures::{StreamExt, TryStreamExt};
use gfs_types::Error;
use parking_lot::Mutex;
use tokio::io::AsyncReadExt;
use tokio::time::Instant;
use tracing::field::Field;
use tracing::{Event, Level, Metadata, Subscriber, span};

use crate::fake::{CHUNK_BYTES, Fake, Verdict};
use crate::transfer::whole_files::TransferError;
use crate::values::client_options::Options;
use crate::values::unfinished_names::is_unfinished;
use crate::{Client, PutOptions};

/// Number of bytes in a unit.
const UNIT: usize = 1 << 20;

async fn start() -> (Fake, Client) {
    let fake = Fake::start();
    let client = fake.client(Options::default()).await;
    (fake, client)
}

/// Test data that shows whether all bytes are at the right offset.
fn pattern(length: usize) -> Vec<u8> {
    let ascending: Vec<u8> = (0..=u8::MAX).cycle().take(512).collect();
    let rows: Vec<&[u8]> = ascending.windows(251).take(256).cycle().take(length.div_ceil(251)).collect();
    rows.concat()[..length].to_vec()
}

async fn put(client: &Client, path: &str, bytes: &[u8]) -> Result<u64, TransferError> {
    client.put(bytes, path, PutOptions { replication: 0, replace: true }, |_| {}).await
}

/// Creates `count` files concurrently, and checks that all calls fail together when the client's timeout
/// ends.
async fn creations_give_up_together(client: &Client, count: u32) {
    let began = Instant::now();
    let outcomes = join_all((0..count).map(|at| {
        let (client, path) = (client.clone(), format!("/{at}"));
        async move { client.create(&path, 0).await.map(drop) }
    }))
    .await;
    for outcome in outcomes {
        assert!(matches!(outcome, Err(Error::DeadlineExceeded { .. })), "{outcome:?}");
    }
    assert!(began.elapsed() < Duration::from_secs(35), "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn file_of_several_chunks_round_trips() {
    let (fake, client) = start().await;
    let bytes = pattern(2 * CHUNK_BYTES as usize + 300_001);
    let mut heard = Vec::new();
    let options = PutOptions::default();
    client.put(&bytes[..], "/a", options, |count| heard.push(count)).await.unwrap();
    assert_eq!(heard.last(), Some(&(bytes.len() as u64)));
    assert!(heard.is_sorted());
    assert!(fake.with(|cluster| cluster.content("/a")) == bytes);
    assert_eq!(fake.with(|cluster| cluster.names.len()), 1, "the hidden name is gone");

    let file = client.open("/a").await.unwrap();
    assert_eq!(file.len().await.unwrap(), bytes.len() as u64);
    let mut back = Vec::new();
    assert_eq!(client.get("/a", &mut back, |_| {}).await.unwrap(), bytes.len() as u64);
    assert!(back == bytes);
    let mut streamed = Vec::new();
    file.reader(5).await.unwrap().read_to_end(&mut streamed).await.unwrap();
    assert!(streamed == bytes[5..]);
    let at = CHUNK_BYTES as usize - 10;
    assert_eq!(file.read_at(at as u64, 20).await.unwrap(), bytes[at..at + 20]);
    assert_eq!(file.read_at(bytes.len() as u64 - 1, 10).await.unwrap().len(), 1);
    assert!(file.read_at(u64::MAX - 1, 10).await.unwrap().is_empty());
}

#[tokio::test(start_paused = true)]
async fn empty_file_round_trips() {
    let (_fake, client) = start().await;
    put(&client, "/a", b"").await.unwrap();
    assert_eq!(client.get("/a", &mut Vec::new(), |_| {}).await.unwrap(), 0);
    assert!(client.stat("/a").await.unwrap().is_file());
}

#[tokio::test(start_paused = true)]
async fn existing_file_is_replaced_only_on_request() {
    let (fake, client) = start().await;
    put(&client, "/a", b"old").await.unwrap();
    let refused = client.put(&b"new"[..], "/a", PutOptions::default(), |_| {}).await.unwrap_err();
    assert!(matches!(refused, TransferError::Gfs(Error::AlreadyExists { .. })));
    assert_eq!(fake.with(|cluster| cluster.content("/a")), b"old");
    put(&client, "/a", b"new").await.unwrap();
    assert_eq!(fake.with(|cluster| cluster.content("/a")), b"new");
}

#[tokio::test(start_paused = true)]
async fn failed_put_leaves_no_file_behind() {
    let (fake, client) = start().await;
    fake.judge(|call, _| match call.contains("write") {
        true => Verdict::Refuse(Error::bad_argument("no")),
        false => Verdict::Go,
    });
    client.create("/b", 0).await.unwrap();
    client.delete("/b").await.unwrap();
    let failed = put(&client, "/a", b"x").await.unwrap_err();
    assert!(matches!(failed, TransferError::Gfs(Error::BadArgument { .. })), "{failed}");
    assert!(fake.with(|cluster| cluster.names.is_empty()));
    // The unfinished file is not in the trash either, unlike files that users delete.
    let trash: Vec<_> = client.trash("/").map_ok(|trashed| trashed.path).try_collect().await.unwrap();
    assert_eq!(trash, ["/b"]);
}

/// Collects the warnings of this thread.
#[derive(Clone, Default)]
struct Warnings(Arc<Mutex<Vec<String>>>);

impl Subscriber for Warnings {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        *metadata.level() <= Level::WARN
    }
    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }
    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}
    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}
    fn event(&self, event: &Event<'_>) {
        let mut text = String::new();
        event.record(&mut |field: &Field, value: &dyn std::fmt::Debug| {
            text += &format!("{field}={value:?} ");
        });
        self.0.lock().push(text);
    }
    fn enter(&self, _: &span::Id) {}
    fn exit(&self, _: &span::Id) {}
}

#[tokio::test(start_paused = true)]
async fn leftovers_of_a_put_are_logged() {
    let (fake, client) = start().await;
    let warnings = Warnings::default();
    let _listens = tracing::subscriber::set_default(warnings.clone());
    // No file is left behind, so nothing is logged.
    put(&client, "/a", b"x").await.unwrap();
    fake.once("write", Verdict::Refuse(Error::bad_argument("no")));
    put(&client, "/a", b"x").await.unwrap_err();
    assert_eq!(*warnings.0.lock(), Vec::<String>::new());
    // An unfinished file is left if it can't be removed.
    fake.judge(|call, _| match call.contains("write") || call.contains("remove") {
        true => Verdict::Refuse(Error::bad_argument("no")),
        false => Verdict::Go,
    });
    put(&client, "/a", b"x").await.unwrap_err();
    let left = || {
        fake.with(|cluster| cluster.names.keys().filter(|name| *name != "/a").cloned().collect::<Vec<_>>())
    };
    let (logged, hidden) = (warnings.0.lock().clone(), left());
    assert_eq!((logged.len(), hidden.len()), (1, 1), "{logged:?} {hidden:?}");
    assert!(
        logged[0].contains(hidden[0].as_str()) && is_unfinished(&hidden[0][1..]),
        "{logged:?} {hidden:?}"
    );
    // The unfinished file of a cancelled put is removed in the background.
    fake.judge(|call, _| if call.contains("write") { Verdict::Silence } else { Verdict::Go });
    tokio::time::timeout(Duration::from_secs(1), put(&client, "/a", b"x")).await.unwrap_err();
    assert_eq!(left().len(), 2);
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!((left(), warnings.0.lock().len()), (hidden, 1));
}

#[tokio::test(start_paused = true)]
async fn listing_covers_all_pages() {
    let (_fake, client) = start().await;
    for name in ["/e", "/a", "/c", "/b", "/d"] {
        client.create(name, 0).await.unwrap();
    }
    let names: Vec<_> = client.list("/").map_ok(|entry| entry.name).try_collect().await.unwrap();
    assert_eq!(names, ["a", "b", "c", "d", "e"]);
    let refused: Result<Vec<_>, _> = client.list("no/path").try_collect().await;
    assert!(matches!(refused, Err(Error::BadPath { .. })));
}

#[tokio::test(start_paused = true)]
async fn listing_ends_if_a_page_does_not_advance() {
    let (fake, client) = start().await;
    for name in ["/a", "/b", "/c", "/d"] {
        client.create(name, 0).await.unwrap();
    }
    fake.with(|cluster| cluster.begins_anew = true);
    let names: Vec<_> = client.list("/").take(100).map_ok(|entry| entry.name).try_collect().await.unwrap();
    assert_eq!(names, ["a", "b", "a", "b"]);
    for name in ["/a", "/b", "/c", "/d"] {
        client.delete(name).await.unwrap();
    }
    let paths: Vec<_> =
        client.trash("/").take(100).map_ok(|trashed| trashed.path).try_collect().await.unwrap();
    assert_eq!(paths, ["/a", "/b", "/a", "/b"]);
}

#[tokio::test(start_paused = true)]
async fn retry_at_a_new_leader_keeps_its_request_id() {
    let (fake, client) = start().await;
    fake.judge(|call, cluster| {
        if call.starts_with("m1 create") {
            cluster.leader = 2;
        }
        Verdict::Go
    });
    client.create("/a", 0).await.unwrap();
    let calls = fake.with(|cluster| cluster.calls("create"));
    assert_eq!(calls, ["m1 create 1:1", "m2 create 1:1"]);
}

#[tokio::test(start_paused = true)]
async fn client_finds_a_new_leader_if_the_old_one_hangs() {
    let (fake, client) = start().await;
    fake.judge(|call, cluster| match call.starts_with("m1 create") {
        true => {
            cluster.leader = 2;
            Verdict::Silence
        }
        false => Verdict::Go,
    });
    client.create("/a", 0).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn create_with_a_lost_reply_succeeds() {
    let (fake, client) = start().await;
    fake.once("create", Verdict::LoseReply);
    client.create("/a", 0).await.unwrap();
    let calls = fake.with(|cluster| cluster.calls("create"));
    // Other masters may be asked in between, but always with the same request id.
    assert!(calls.iter().all(|call| call.ends_with(" create 1:1")), "{calls:?}");
    assert_eq!(calls.first().zip(calls.last()), Some((&"m1 create 1:1".into(), &"m1 create 1:1".into())));
    assert!(matches!(client.create("/a", 0).await, Err(Error::AlreadyExists { .. })));
}

#[tokio::test(start_paused = true)]
async fn session_expired_while_idle_is_replaced_silently() {
    let (fake, client) = start().await;
    fake.with(|cluster| cluster.expired.insert(1));
    client.create("/a", 0).await.unwrap();
    assert_eq!(fake.with(|cluster| cluster.calls("create")), ["m1 create 1:1", "m1 create 2:1"]);
}

#[tokio::test(start_paused = true)]
async fn session_expired_during_a_call_is_reported() {
    let (fake, client) = start().await;
    let mut first = true;
    fake.judge(move |call, cluster| match call.contains("create") && std::mem::take(&mut first) {
        true => {
            cluster.expired.insert(1);
            Verdict::Refuse(Error::unavailable("the connection broke"))
        }
        false => Verdict::Go,
    });
    assert!(matches!(client.create("/a", 0).await, Err(Error::SessionExpired { .. })));
    client.create("/b", 0).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn idle_client_renews_its_session() {
    let (fake, client) = start().await;
    client.create("/a", 0).await.unwrap();
    client.create("/b", 0).await.unwrap();
    tokio::time::sleep(Duration::from_secs(125)).await;
    assert_eq!(fake.with(|cluster| cluster.first_unacked), 3);
    drop(client);
    tokio::time::sleep(Duration::from_secs(1)).await;
    let before = fake.with(|cluster| cluster.calls("renew").len());
    tokio::time::sleep(Duration::from_secs(1000)).await;
    assert_eq!(fake.with(|cluster| cluster.calls("renew").len()), before, "a dropped client still renews");
}

#[tokio::test(start_paused = true)]
async fn call_without_a_leader_fails_when_timeout_ends() {
    let (fake, client) = start().await;
    fake.judge(|_, _| Verdict::Refuse(Error::NotEnoughServers { wanted: 3, alive: 2 }));
    let started = Instant::now();
    let error = client.create("/a", 0).await.unwrap_err();
    let waited = started.elapsed();
    assert!(
        matches!(&error, Error::DeadlineExceeded { last, .. } if last.contains("replicas wanted: 3; ")),
        "{error}"
    );
    assert!((Duration::from_secs(28)..Duration::from_secs(31)).contains(&waited), "{waited:?}");
}
