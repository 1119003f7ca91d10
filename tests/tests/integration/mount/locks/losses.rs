//! Holders of locks that are cut off, frozen or killed.

use std::time::Instant;

use gfs_proto::locks::{HOLDER_SILENCE, LOCK_VALIDITY};
use gfs_tests::{Cluster, Mounted, Need, Role, Shape, require};
use rustix::process::Signal;

use super::program::{Program, wait_until};
use super::{listed, mount};

/// A mount whose process is stopped until this value is dropped.
struct Frozen<'a>(&'a Mounted);

impl<'a> Frozen<'a> {
    fn new(mounted: &'a Mounted) -> Self {
        mounted.signal(Signal::STOP).unwrap();
        Self(mounted)
    }
}

impl Drop for Frozen<'_> {
    fn drop(&mut self) {
        self.0.signal(Signal::CONT).ok();
    }
}

/// Starts a program that has locked the file `name`, and has unsaved writes in it and in `name-other`.
fn start_holder(host: &Mounted, name: &str) -> Program {
    let mut holder = Program::with_file(host.point(), name);
    holder.run(&["lock f flock exclusive", &format!("open other {name}-other rw")]);
    holder.run(&["write f 0 first", "sync f", "write other 0 first", "sync other"]);
    holder.run(&["write f 0 stale", "write other 0 stale"]);
    holder
}

/// Waits for the lock of a holder of the file `name`, and overwrites both of its files.
fn take_over(host: &Mounted, name: &str) -> Program {
    let mut next = Program::with_file(host.point(), name);
    next.wait_for_lock("f flock exclusive");
    next.run(&[&format!("open other {name}-other rw"), "write f 0 newer", "write other 0 newer"]);
    next.run(&["sync f", "sync other"]);
    next
}

/// Checks that the mount of a lost holder of `name` refuses changes until the holder closes the file, and then works again.
async fn check_loss(cluster: &Cluster, host: &Mounted, mut holder: Program, next: Program, name: &str) {
    // The mount may not know of its loss yet. Its changes fail all the same.
    holder.check(&[(&format!("remove {name}-other"), "EIO"), ("mkdir late", "EIO")]);
    wait_until("the holder's reads fail", || holder.call("read f") == "EIO");
    holder.check(&["write f 0 later", "sync f", "sync other", "truncate other 1"].map(|line| (line, "EIO")));
    holder.check(&[("lock f flock exclusive", "EIO")]);
    let mut neighbour = Program::start(host.point());
    neighbour.check(
        &["put late text".to_owned(), format!("rename {name} late")].each_ref().map(|line| (&**line, "EIO")),
    );

    holder.call("close f");
    wait_until("the mount takes changes again", || neighbour.call("mkdir recovered") == "ok");
    holder.call("close other");
    neighbour.check(&[(&format!("open f {name} rw"), "ok"), ("lock f flock exclusive", "EAGAIN")]);
    drop(next);
    neighbour.wait_for_lock("f flock exclusive");
    neighbour.check(&[("read f", "newer"), (&format!("cat {name}-other"), "newer"), ("size late", "ENOENT")]);
    neighbour.run(&["write f 5 +again", "close f"]);
    let fs = cluster.connect().await.unwrap();
    assert_eq!(fs.read(format!("/{name}").as_str()).await.unwrap(), "newer+again");
    assert_eq!(fs.read(format!("/{name}-other").as_str()).await.unwrap(), "newer");
}

#[tokio::test(flavor = "multi_thread")]
async fn ended_holder_changes_nothing_and_its_mount_recovers() {
    require!(Need::Fuse, Need::Python);
    let cluster = Cluster::start(Shape::default()).await.unwrap();
    let [here, there] = mount(&cluster, [&[], &[]]);
    let holder = start_holder(&here, "file");
    let pid = holder.id();
    let frozen = Frozen::new(&here);
    let session = listed(&cluster, "/file", |lock| !lock.is_waiting).await.session;
    cluster.connect().await.unwrap().admin().end_lock_holder(session).await.unwrap();
    let next = take_over(&there, "file");
    drop(frozen);
    check_loss(&cluster, &here, holder, next, "file").await;
    let log = here.stop_and_read_log().unwrap();
    let names_holder = |line: &str| line.contains("lost its lock") && line.contains(&pid.to_string());
    assert!(log.lines().any(names_holder), "{log}");
}

#[tokio::test(flavor = "multi_thread")]
async fn file_that_a_quota_refuses_keeps_no_lock_from_other_hosts() {
    require!(Need::Fuse, Need::Python);
    let cluster = Cluster::start(Shape::default()).await.unwrap();
    let [here, there] = mount(&cluster, [&[], &[]]);
    for command in [&["mkdir", "/full"][..], &["set", "/full", "max-bytes=1"]] {
        crate::security::authentication::operate(&cluster, command);
    }
    let fs = cluster.connect().await.unwrap();
    fs.write("/full/file", "").await.unwrap();
    fs.write("/full/ballast", "x").await.unwrap();
    let mut holder = Program::with_file(here.point(), "file");
    holder.run(&["lock f flock exclusive", "open other full/file rw", "write other 0 refused", "close f"]);
    Program::with_file(there.point(), "file").wait_for_lock("f flock exclusive");
    crate::security::authentication::operate(&cluster, &["set", "/full", "max-bytes=1GiB"]);
    holder.check(&[("sync other", "EDQUOT")]);
    assert_eq!(fs.read("/full/file").await.unwrap(), "");
}

#[tokio::test(flavor = "multi_thread")]
async fn silent_holder_loses_its_locks_only_if_somebody_waits() {
    require!(Need::Fuse, Need::Python);
    let cluster = Cluster::start(Shape::default()).await.unwrap();
    let [unwanted, wanted, there] = mount(&cluster, [&[], &[], &[]]);
    let (mut keeper, loser) = (start_holder(&unwanted, "kept"), start_holder(&wanted, "lost"));
    let (began, frozen) = (Instant::now(), [Frozen::new(&unwanted), Frozen::new(&wanted)]);
    let next = take_over(&there, "lost");
    assert!(began.elapsed() > LOCK_VALIDITY, "the holder may still rely on its lock: {:?}", began.elapsed());
    let silence_ms = u64::try_from(HOLDER_SILENCE.as_millis()).unwrap();
    listed(&cluster, "/kept", |lock| lock.silent_ms > silence_ms && !lock.is_ended).await;
    drop(frozen);

    keeper.run(&["write f 0 still", "sync f", "write other 0 still"]);
    let mut stranger = Program::with_file(there.point(), "kept");
    stranger.check(&[("lock f flock shared", "EAGAIN")]);
    keeper.run(&["lock f flock unlock"]);
    stranger.wait_for_lock("f flock shared");
    stranger.check(&[("read f", "still"), ("cat kept-other", "still")]);
    check_loss(&cluster, &wanted, loser, next, "lost").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn holder_keeps_its_locks_through_a_restart_of_all_servers() {
    require!(Need::Fuse, Need::Python);
    let mut cluster = Cluster::start(Shape::default()).await.unwrap();
    let [here, there] = mount(&cluster, [&[], &[]]);
    let mut holder = start_holder(&here, "file");
    let mut neighbour = Program::with_file(here.point(), "file");
    let mut stranger = Program::with_file(there.point(), "file");
    cluster.kill_all().unwrap();
    neighbour.check(&[("lock f flock shared", "EAGAIN")]);
    stranger.begin_wait("f flock exclusive");
    cluster.restart_all().unwrap();
    cluster.wait_until_up().await.unwrap();

    listed(&cluster, "/file", |lock| lock.is_waiting).await;
    holder.run(&["write f 0 still", "sync f", "write other 0 still"]);
    assert_eq!(stranger.answer_so_far(), None);
    holder.run(&["lock f flock unlock"]);
    assert_eq!(stranger.answer(), "ok");
    stranger.check(&[("read f", "still"), ("cat file-other", "still")]);
}

#[tokio::test(flavor = "multi_thread")]
async fn killed_holder_loses_its_lock_before_its_file_is_saved() {
    require!(Need::Fuse, Need::Python);
    let mut cluster = Cluster::start(Shape::default()).await.unwrap();
    let [host] = mount(&cluster, [&[]]);
    let [mut killed, mut next, mut neighbour] = [(); 3].map(|()| Program::with_file(host.point(), "file"));
    killed.run(&["lock f fcntl exclusive", "sync f", "write f 0 unsaved"]);
    let servers = cluster.names(Role::Chunkserver);
    servers.iter().for_each(|name| cluster.pause(name).unwrap());
    killed.kill();
    next.run(&["lock f fcntl exclusive"]);
    servers.iter().for_each(|name| cluster.resume(name).unwrap());
    next.check(&[("sync f", "ok"), ("read f", "unsaved")]);
    neighbour.check(&[("lock f fcntl shared", "EAGAIN")]);
}

#[tokio::test(flavor = "multi_thread")]
async fn locks_of_a_stopped_or_killed_mount_pass_on_early() {
    require!(Need::Fuse, Need::Python);
    let cluster = Cluster::start(Shape::default()).await.unwrap();
    let [stopped, killed, there] = mount(&cluster, [&[], &[], &[]]);
    // The mount keeps the lock after its program has ended.
    drop(start_holder(&stopped, "stopped"));
    let _holder = start_holder(&killed, "killed");
    stopped.stop().unwrap();
    Program::with_file(there.point(), "stopped")
        .check(&[("lock f flock exclusive", "ok"), ("read f", "stale")]);
    killed.kill().unwrap();
    let began = Instant::now();
    take_over(&there, "killed");
    assert!(began.elapsed() < LOCK_VALIDITY, "{:?}", began.elapsed());
}
