//! The programs of the manual and the errors of the SDK, on clusters whose servers are killed.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Result, ensure};
use gfs_client::fs::{Changes, ErrorKind, Gfs};
use gfs_tests::{Cluster, Role, Shape, TIMEOUT, Tree, eventually};
use tokio::task::JoinSet;

#[path = "../../../../client/examples/count.rs"]
#[expect(dead_code, reason = "the test calls the functions below `main`")]
mod count;
#[path = "../../../../client/examples/jobs.rs"]
#[expect(dead_code, reason = "the test calls the functions below `main`")]
mod jobs;
#[path = "../../../../client/examples/mirror.rs"]
#[expect(dead_code, reason = "the test calls the functions below `main`")]
mod mirror;
#[path = "../../../../client/examples/quickstart.rs"]
#[expect(dead_code, reason = "the test calls the functions below `main`")]
mod quickstart;

const WRITERS: usize = 4;
/// Number of events that each writer appends.
const EVENTS: usize = 400;
const LOG: &str = "/logs/events";

async fn connect(cluster: &Cluster) -> Gfs {
    cluster.connect().patience(TIMEOUT).await.unwrap()
}

/// Appends events, each with the same id until it is there.
async fn write_events(fs: Gfs, written: Arc<AtomicUsize>) -> Result<()> {
    let log = fs.log(LOG).parents().await?;
    for number in 0..EVENTS {
        let id = log.new_id();
        while let Err(error) = log.append_as(id, number.to_string().repeat(20)).await {
            ensure!(error.kind() == ErrorKind::Unavailable, "{error:?}");
        }
        written.fetch_add(1, Ordering::Relaxed);
    }
    Ok(())
}

async fn counted(fs: &Gfs) -> usize {
    let stored = fs.read_to_string("/logs/count").await.unwrap();
    stored.split(' ').next().unwrap().parse().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn events_count_once_through_kills_rotation_and_restore() {
    let shape = Shape { masters: 3, chunkservers: 4, chunk_bytes: 256 << 10, ..Shape::default() };
    let mut cluster = Cluster::start(shape).await.unwrap();
    let fs = connect(&cluster).await;
    let all = WRITERS * EVENTS;
    let written = Arc::new(AtomicUsize::new(0));
    let mut tasks = JoinSet::new();
    for _ in 0..WRITERS {
        tasks.spawn(write_events(connect(&cluster).await, written.clone()));
    }
    let counter = connect(&cluster).await;
    tasks.spawn(async move { Ok(count::count(&counter, all as u64).await?) });
    for (part, rotated) in [(1, "/logs/events.1"), (2, "/logs/events.2")] {
        eventually("the writers go on", TIMEOUT, async || {
            ensure!(written.load(Ordering::Relaxed) >= all * part / 4);
            Ok(())
        })
        .await
        .unwrap();
        let killed = if part == 1 { "chunkserver-1".to_owned() } else { cluster.leader().await.unwrap() };
        cluster.kill(&killed).unwrap();
        fs.rename(LOG, rotated).await.unwrap();
        fs.log(LOG).await.unwrap();
        cluster.restart(&killed).unwrap();
    }
    while let Some(ended) = tasks.join_next().await {
        ended.unwrap().unwrap();
    }
    assert_eq!(counted(&fs).await, all);

    // A copy of the log replaces it, and another writer goes on.
    fs.copy(LOG, "/logs/saved").await.unwrap();
    fs.remove(LOG).await.unwrap();
    fs.copy("/logs/saved", LOG).await.unwrap();
    fs.log(LOG).await.unwrap().append("one more").await.unwrap();
    count::count(&fs, all as u64 + 1).await.unwrap();
    assert_eq!(counted(&fs).await, all + 1);
    let mut records = fs.log(LOG).await.unwrap().read();
    let mut found = 0;
    while records.next().await.unwrap().is_some() {
        found += 1;
    }
    assert_eq!(found, all + 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn programs_of_the_manual_do_what_it_says() {
    let cluster = Cluster::start(Shape::default()).await.unwrap();
    let fs = connect(&cluster).await;
    for _ in 0..2 {
        let notes = quickstart::notes(&fs).await.unwrap();
        assert_eq!(notes, "Files are broken into chunks.\nEach chunk has three replicas.\n");
    }
    assert_eq!(fs.attributes("/notes/monday").await.unwrap().mode, 0o640);

    for job in 0..10 {
        fs.write(format!("/jobs/new/{job}"), format!("job {job}")).parents().await.unwrap();
    }
    let half = fs.begin_file("/jobs/new/half").await.unwrap();
    half.write_at(0, "half a job").await.unwrap();
    let (first, second) = tokio::join!(work(&fs, "first"), work(&fs, "second"));
    assert_eq!(first + second, 10);
    assert_eq!(fs.read_to_string("/jobs/done/7").await.unwrap(), "JOB 7");

    let local = cluster.directory().join("tree");
    Tree::make(&local, 10, 300_000, 1).unwrap();
    let tree = Tree::read(&local).unwrap();
    let mirrored = mirror::mirror(&fs, &local, "/mirror").await.unwrap();
    assert_eq!(mirrored, tree.files.len() as u64);
    assert_eq!(mirror::mirror(&fs, &local, "/mirror").await.unwrap(), 0);
}

/// Does jobs until there are none. Returns how many.
async fn work(fs: &Gfs, worker: &str) -> usize {
    let mut done = 0;
    while jobs::work(fs, worker).await.unwrap() {
        done += 1;
    }
    done
}

#[tokio::test(flavor = "multi_thread")]
async fn each_kind_of_error_says_what_is_so() {
    let mut cluster = Cluster::start(Shape::default()).await.unwrap();
    let fs = cluster.connect().patience(Duration::from_secs(8)).await.unwrap();
    fs.create_dir("/d").changes(Changes::new().entries_max(2)).await.unwrap();
    fs.write("/d/a", "old").await.unwrap();
    fs.write("/quiet", "text").await.unwrap();
    let seen = fs.attributes("/d/a").await.unwrap();
    let file = fs.open("/d/a").await.unwrap();
    file.append(" and new").await.unwrap();
    file.flush().await.unwrap();
    let refused = [
        (ErrorKind::NotFound, fs.read("/missing").await.map(drop)),
        (ErrorKind::NotFound, fs.write("/missing/a", "x").await.map(drop)),
        (ErrorKind::AlreadyExists, fs.create("/d/a").await.map(drop)),
        (ErrorKind::WrongType, fs.read("/d").await.map(drop)),
        (ErrorKind::WrongType, fs.write("/d", "x").await.map(drop)),
        (ErrorKind::NotEmpty, fs.remove("/d").await),
        (ErrorKind::Changed, fs.write("/d/a", "x").if_unchanged(&seen).await.map(drop)),
        (ErrorKind::InvalidInput, fs.write("d/../a", "x").await.map(drop)),
        (ErrorKind::Full, fs.create_dir("/d/b/c/d").parents().await.map(drop)),
    ];
    for (kind, refused) in refused {
        let error = refused.unwrap_err();
        assert_eq!((error.kind(), error.may_have_happened()), (kind, false), "{error}");
    }
    assert_eq!(fs.read("/d/a").await.unwrap(), "old and new");

    // One chunkserver is left: files can be read, but not written.
    for killed in ["chunkserver-1", "chunkserver-2"] {
        cluster.kill(killed).unwrap();
    }
    let is_known = |status: &gfs_client::ClusterStatusReply| {
        status.servers.iter().filter(|server| server.alive).count() == 1
    };
    cluster.wait_for_status("the servers are missed", TIMEOUT, is_known).await.unwrap();
    for refused in [fs.write("/b", "x").await.map(drop), fs.write("/d/a", "x").await.map(drop)] {
        let error = refused.unwrap_err();
        assert_eq!((error.kind(), error.may_have_happened()), (ErrorKind::TooFewServers, false), "{error}");
    }
    assert!(!fs.exists("/b").await.unwrap());
    assert_eq!(fs.read("/quiet").await.unwrap(), "text");

    let master = cluster.names(Role::Master).remove(0);
    cluster.pause(&master).unwrap();
    let error = fs.create("/c").await.unwrap_err();
    assert_eq!((error.kind(), error.may_have_happened()), (ErrorKind::Unavailable, true), "{error}");
    let error = fs.exists("/c").await.unwrap_err();
    assert_eq!((error.kind(), error.may_have_happened()), (ErrorKind::Unavailable, false), "{error}");
    cluster.resume(&master).unwrap();
    fs.open_or_create("/c").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn time_that_is_set_after_a_long_write_stays() {
    let cluster = Cluster::start(Shape::default()).await.unwrap();
    let fs = cluster.connect().await.unwrap();
    let file = fs.create("/copy").await.unwrap();
    file.write_at(0, vec![1; 4 << 20]).await.unwrap();
    file.report_length().await.unwrap();
    fs.change("/copy", Changes::new().modified(std::time::UNIX_EPOCH)).await.unwrap();
    // Records all writes, as the next heartbeats would.
    fs.exact_version("/copy").await.unwrap();
    assert_eq!(fs.attributes("/copy").await.unwrap().modified, std::time::UNIX_EPOCH);
}
