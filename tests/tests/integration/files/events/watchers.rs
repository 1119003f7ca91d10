//! Programs and `gfs watch` follow the changes below a directory.

use std::io::Write;
use std::time::Duration;

use futures::{StreamExt, TryStreamExt};
use gfs_client::fs::{Changes, ErrorKind, EventBookmark, EventKind, Events, Gfs};
use gfs_tests::{Cluster, Mounted, Need, Release, Shape, TIMEOUT, require};

use crate::security::authentication::{closed, operate};
use crate::{complaint, json_lines};

/// The events that are there now.
async fn told(events: &mut Events) -> String {
    let mut lines = Vec::new();
    while let Some(event) = events.next().await.unwrap() {
        lines.push(format!("{} {}", event.kind.name(), event.path));
    }
    lines.join(", ")
}

#[tokio::test(flavor = "multi_thread")]
async fn watcher_gets_each_change_once_across_a_new_leader() {
    let mut cluster = Cluster::start(Shape { masters: 3, ..Shape::default() }).await.unwrap();
    let fs = cluster.connect().patience(TIMEOUT).await.unwrap();
    fs.create_dir("/in").await.unwrap();
    let mut events = fs.watch("/in").await.unwrap();
    let waiting = tokio::spawn(async move {
        let first: Vec<_> = events.stream().take(20).try_collect().await.unwrap();
        (first, events.bookmark().to_string())
    });
    // Small files that are stored at the same time share a command.
    let store = async |numbers: std::ops::Range<u32>| {
        let write = |number| fs.write(format!("/in/{number}"), "text").only_new().into_future();
        futures::future::try_join_all(numbers.map(write)).await.unwrap()
    };
    let mut made = store(0..10).await;
    cluster.kill(&cluster.leader().await.unwrap()).unwrap();
    made.extend(store(10..40).await);

    let (mut seen, bookmark) = tokio::time::timeout(TIMEOUT, waiting).await.unwrap().unwrap();
    let mut events = fs.watch("/in").after(bookmark.parse::<EventBookmark>().unwrap()).await.unwrap();
    while let Some(event) = events.next().await.unwrap() {
        seen.push(event);
    }
    assert!(seen.iter().all(|event| event.kind == EventKind::Created && event.length == Some(4)), "{seen:?}");
    made.sort_by_key(|file| file.id);
    assert!(seen.iter().map(|event| event.id).eq(made.iter().map(|file| file.id)), "{seen:?}");

    fs.remove("/in").recursive().await.unwrap();
    assert_eq!(events.wait().await.unwrap_err().kind(), ErrorKind::NotFound);
    fs.create_dir("/in").await.unwrap();
    assert_eq!(told(&mut fs.watch("/in").after(events.bookmark()).await.unwrap()).await, "gap /in");
}

/// Makes changes while a watcher waits. Returns the longest time from a commit until the watcher woke up.
async fn wake_a_watcher() -> Duration {
    let cluster = Cluster::start(Shape { chunkservers: 1, ..Shape::default() }).await.unwrap();
    let fs = cluster.connect().await.unwrap();
    let (mut events, mut slowest) = (fs.watch("/").await.unwrap(), Duration::ZERO);
    for number in 0..10 {
        let change = async {
            // By the end of this call, the watcher's call waits at the master.
            fs.attributes("/").await.unwrap();
            fs.create_dir(format!("/{number}")).await.unwrap();
            std::time::Instant::now()
        };
        let (waited, committed) = tokio::join!(events.wait(), change);
        waited.unwrap();
        slowest = slowest.max(committed.elapsed());
        assert_eq!(told(&mut events).await, format!("created /{number}"));
    }
    slowest
}

#[tokio::test(flavor = "multi_thread")]
async fn commit_wakes_a_watcher_that_waits() {
    wake_a_watcher().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a timing claim; make test-timing runs it"]
async fn timing_commit_wakes_a_watcher_at_once() {
    let slowest = wake_a_watcher().await;
    assert!(slowest < Duration::from_millis(200), "a master holds a call for a second: {slowest:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn user_watches_only_what_it_may_list() {
    let mut cluster = Cluster::start(Shape { chunkservers: 2, ..closed() }).await.unwrap();
    cluster.add_volume("/team", 1).await.unwrap();
    let fs = cluster.connect().await.unwrap();
    let token = cluster.directory().join("ann.token");
    std::fs::write(&token, operate(&cluster, &["user", "add", "ann", "--uid", "1501"])).unwrap();
    let ann = Gfs::connect(cluster.masters()).token_file(token).await.unwrap();
    assert!(ann.watch("/").await.unwrap_err().to_string().contains("watch /team"));
    let (mut of_ann, mut of_admin) = (ann.watch("/team").await.unwrap(), fs.watch("/team").await.unwrap());

    fs.create_dir("/team/private").mode(0o700).await.unwrap();
    fs.write("/team/private/plan", "text").await.unwrap();
    fs.rename("/team/private/plan", "/team/news").await.unwrap();
    assert_eq!(told(&mut of_ann).await, "created /team/private, created /team/news");
    assert_eq!(
        told(&mut of_admin).await,
        "created /team/private, created /team/private/plan, moved /team/news"
    );
    assert_eq!(ann.watch("/team/private").await.unwrap_err().kind(), ErrorKind::PermissionDenied);
    let queues = gfs_client::fs::WebhookQueues(fs.clone());
    let top = fs.attributes("/team").await.unwrap().id;
    queues.open(top, "app").await.unwrap();
    let queue = &queues.all().await.unwrap()[0];
    let read = gfs_client::fs::WebhookQueues(ann.clone()).read(queue, queue.first.unwrap()).await;
    assert_eq!(read.unwrap_err().kind(), ErrorKind::PermissionDenied);
    fs.change("/team", Changes::new().mode(0o711)).await.unwrap();
    assert_eq!(of_ann.next().await.unwrap_err().kind(), ErrorKind::PermissionDenied);
}

#[tokio::test(flavor = "multi_thread")]
async fn shell_continues_at_its_bookmark_and_sees_a_mount() {
    let cluster = Cluster::start(Shape::default()).await.unwrap();
    operate(&cluster, &["mkdir", "/in"]);
    let file = cluster.directory().join("in.mark");
    let arguments = ["watch", "/in", "--no-wait", "--json", "--bookmark", file.to_str().unwrap()];
    let watch = |more: &[&str]| {
        let lines = json_lines(&cluster.run_gfs(&[&arguments, more].concat()).unwrap());
        let line =
            |event: &serde_json::Value| format!("{} {} {}", event["event"], event["path"], event["bytes"]);
        lines.iter().map(line).collect::<Vec<_>>().join(", ").replace('"', "")
    };
    assert_eq!(watch(&[]), "");
    operate(&cluster, &["touch", "/in/a"]);
    operate(&cluster, &["mv", "/in/a", "/in/b"]);
    assert_eq!(watch(&["--count", "1"]), "created /in/a 0");
    assert_eq!(watch(&[]), "moved /in/b 0");
    assert_eq!(watch(&[]), "");

    require!(Need::Fuse);
    let mount = Mounted::new(&cluster, "mount", &[]).unwrap();
    let mut written = std::fs::File::options().append(true).open(mount.point().join("in/b")).unwrap();
    for text in ["one", "two"] {
        written.write_all(text.as_bytes()).unwrap();
        written.sync_all().unwrap();
    }
    drop(written);
    mount.stop().unwrap();
    assert_eq!(watch(&[]), "written /in/b 3, written /in/b 6");
}

#[tokio::test(flavor = "multi_thread")]
async fn watcher_is_told_why_the_cluster_version_is_too_low() {
    let release = Release::with_cluster_version(4);
    require!(release);
    let old = release.program().unwrap();
    let shape = Shape { chunkservers: 1, closed: false, ..Shape::default() };
    let mut cluster = Cluster::start_for_upgrade(shape, &old).await.unwrap();
    let refusal = |cluster: &Cluster| complaint(&cluster.run_gfs(&["watch", "/", "--no-wait"]).unwrap());
    assert!(refusal(&cluster).contains("upgrade"), "{}", refusal(&cluster));
    operate(&cluster, &["cluster", "set", "--hold-version", "true"]);
    cluster.upgrade("master-1").await.unwrap();
    let said = refusal(&cluster);
    assert!(
        said.contains("cluster version 13") && said.contains("gfs cluster set --hold-version false"),
        "{said}"
    );
    operate(&cluster, &["cluster", "set", "--hold-version", "false"]);
    operate(&cluster, &["watch", "/", "--no-wait"]);
}
