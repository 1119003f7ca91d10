//! Locks through the Rust SDK and the shell (docs/use/locks.md): who gets them, and what a former holder can't do.

mod shell;

use std::process::Command;
use std::sync::mpsc;
use std::time::{Duration, Instant};

use anyhow::ensure;
use gfs_client::fs::{Changes, ErrorKind, Gfs, ListedLock, Lock, TakeLock};
use gfs_tests::{Cluster, Release, Role, Shape, TIMEOUT, eventually, gfs_binary, require};
use rustix::process::Signal;
use tokio::sync::oneshot;
use tokio::time::timeout;

use self::shell::{LOCK_LOST, LOCKED, ShellHolder};
use crate::files::conditions::until_cluster_version_is_newest;
use crate::security::authentication::{assert_refused, json_of, operate};
use crate::security::permissions::Homes;
use crate::{complaint, json_lines, until_printed};

async fn start() -> (Cluster, Gfs) {
    let cluster = Cluster::start(Shape::default()).await.unwrap();
    let fs = cluster.connect().await.unwrap();
    (cluster, fs)
}

/// Why a lock can't be taken at once; `None` if it can.
async fn refusal(lock: TakeLock) -> Option<ErrorKind> {
    match lock.wait(Duration::ZERO).await {
        Ok(lock) => lock.release().await.map(|()| None).unwrap(),
        Err(error) => Some(error.kind()),
    }
}

/// Waits until so many clients wait for locks, and returns the list.
pub(crate) async fn until_waiting(fs: &Gfs, count: usize) -> Vec<ListedLock> {
    let list = async || {
        let locks = fs.locks(None).await?.locks;
        ensure!(locks.iter().filter(|lock| lock.is_waiting).count() == count, "{locks:?}");
        Ok(locks)
    };
    eventually("the waits are listed", TIMEOUT, list).await.unwrap()
}

async fn session_of(fs: &Gfs, token: u64) -> u64 {
    fs.locks(None).await.unwrap().locks.iter().find(|lock| lock.token == token).unwrap().session
}

#[tokio::test(flavor = "multi_thread")]
async fn counter_loses_no_step_and_tokens_rise() {
    let (_cluster, fs) = start().await;
    fs.write("/count", "0").await.unwrap();
    let add_five_times = async || {
        let mut steps = Vec::new();
        for _ in 0..5 {
            let lock = fs.lock("/jobs/lock").parents().wait(TIMEOUT).await.unwrap();
            let count: u32 = lock.fs().read_to_string("/count").await.unwrap().parse().unwrap();
            lock.fs().write("/count", (count + 1).to_string()).await.unwrap();
            steps.push((count, lock.token()));
            lock.release().await.unwrap();
        }
        steps
    };
    let mut steps = futures::future::join_all((0..4).map(|_| add_five_times())).await.concat();
    steps.sort_unstable();
    assert!(steps.iter().map(|(count, _)| *count).eq(0..20), "{steps:?}");
    assert!(steps.is_sorted_by(|earlier, later| earlier.1 < later.1), "{steps:?}");
    assert_eq!(fs.locks(None).await.unwrap().locks, []);
}

#[tokio::test(flavor = "multi_thread")]
async fn shared_locks_and_ranges_conflict_as_on_linux() {
    let (_cluster, fs) = start().await;
    let (lock, in_use) = (|| fs.lock("/f"), Some(ErrorKind::Locked));
    let _shared = lock().shared().await.unwrap();
    let _written = lock().range(10..20).wait(Duration::ZERO).await.unwrap();
    let _read = lock().range(100..).shared().wait(Duration::ZERO).await.unwrap();
    for (wanted, expected) in [
        (lock(), in_use),
        (lock().shared(), None),
        (lock().range(..10), None),
        (lock().range(..=10), in_use),
        (lock().range(19..20).shared(), in_use),
        (lock().range(20..100), None),
        (lock().range(20..).shared(), None),
        (lock().range(1 << 50..), in_use),
        (lock().range(5..5), Some(ErrorKind::InvalidInput)),
        (fs.lock("/"), Some(ErrorKind::WrongType)),
        (fs.lock("/missing/f"), Some(ErrorKind::NotFound)),
    ] {
        assert_eq!(refusal(wanted.clone()).await, expected, "{wanted:?}");
    }
    let (began, wait) = (Instant::now(), Duration::from_millis(1200));
    let late = lock().wait(wait).await.unwrap_err();
    assert!(
        began.elapsed() >= wait && late.kind() == ErrorKind::Locked && !late.may_have_happened(),
        "{late}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn dropped_lock_and_dropped_wait_hold_up_nobody() {
    let (_cluster, fs) = start().await;
    let lock = fs.lock("/f").await.unwrap();
    let fenced = lock.fs().clone();
    let waiting = tokio::spawn(fs.lock("/f").into_future());
    until_waiting(&fs, 1).await;
    waiting.abort();
    drop(lock);
    // Less than the silence after which the masters would end a holder.
    let _next = fs.lock("/f").wait(Duration::from_secs(25)).await.unwrap();
    assert_eq!(fenced.write("/late", "x").await.unwrap_err().kind(), ErrorKind::LockLost);
    assert!(!fs.exists("/late").await.unwrap());
}

#[tokio::test(flavor = "multi_thread")]
async fn holder_and_wait_survive_a_change_of_the_leader() {
    let mut cluster = Cluster::start(Shape { masters: 3, ..Shape::default() }).await.unwrap();
    let fs = cluster.connect().await.unwrap();
    let first = fs.lock("/f").await.unwrap();
    let waiting = tokio::spawn(fs.lock("/f").into_future());
    until_waiting(&fs, 1).await;
    cluster.kill(&cluster.leader().await.unwrap()).unwrap();
    let token = first.token();
    assert_eq!(until_waiting(&fs, 1).await[0].token, token);
    first.fs().write("/data", "first").await.unwrap();
    assert!(first.is_held() && !waiting.is_finished());
    first.release().await.unwrap();
    assert!(timeout(TIMEOUT, waiting).await.unwrap().unwrap().unwrap().token() > token);
}

#[tokio::test(flavor = "multi_thread")]
async fn waits_follow_the_name_when_the_file_is_replaced() {
    let (cluster, fs) = start().await;
    for is_replaced in [false, true] {
        let first = fs.lock("/f").await.unwrap();
        let waiting = tokio::spawn(fs.lock("/f").into_future());
        until_waiting(&fs, 1).await;
        if is_replaced {
            first.fs().write("/f", "new").await.unwrap();
        } else {
            first.fs().remove("/f").forever().await.unwrap();
        }
        let listed = json_lines(&cluster.run_gfs(&["locks", "--json"]).unwrap());
        let old = listed.iter().find(|lock| lock["token"] == first.token()).unwrap();
        assert!(old["id"] == first.file().raw() && old["path"].is_null(), "{old}");
        let old_file = first.file();
        first.release().await.unwrap();
        let next = timeout(TIMEOUT, waiting).await.unwrap().unwrap().unwrap();
        assert!(next.file() != old_file && next.file() == fs.attributes("/f").await.unwrap().id);
        assert_eq!(refusal(fs.lock("/f")).await, Some(ErrorKind::Locked));
        next.release().await.unwrap();
    }
}

/// A client with a runtime of its own, which takes `/lock`, writes `/data`, and then stands still.
struct FrozenHolder {
    token: u64,
    thaw: mpsc::Sender<()>,
    late_changes: tokio::task::JoinHandle<[Option<ErrorKind>; 4]>,
}

impl FrozenHolder {
    async fn start(cluster: &Cluster) -> Self {
        let (connect, (thaw, thawed), (tell, token)) =
            (cluster.connect(), mpsc::channel(), oneshot::channel());
        let holder = async move {
            let lock = connect.await.unwrap().lock("/lock").await.unwrap();
            let data = lock.fs().create("/data").await.unwrap();
            data.write_at(0, "first").await.unwrap();
            tell.send(lock.token()).unwrap();
            // This blocks the runtime's only thread.
            thawed.recv().unwrap();
            let (write, rename, store) = tokio::join!(
                data.write_at(0, "stale"),
                lock.fs().rename("/data", "/moved").into_future(),
                lock.fs().write("/new", "stale").into_future()
            );
            [write.err(), rename.err(), store.err(), lock.release().await.err()]
                .map(|error| Some(error?.kind()))
        };
        let run =
            || tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(holder);
        let late_changes = tokio::task::spawn_blocking(run);
        Self { token: token.await.unwrap(), thaw, late_changes }
    }

    async fn assert_fenced_by(self, next: &Lock) {
        assert!(next.token() > self.token);
        next.fs().open("/data").await.unwrap().write_at(0, "next!").await.unwrap();
        self.thaw.send(()).unwrap();
        assert_eq!(self.late_changes.await.unwrap(), [Some(ErrorKind::LockLost); 4]);
        assert_eq!(next.fs().read_to_string("/data").await.unwrap(), "next!");
        assert!(!next.fs().exists("/new").await.unwrap());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn frozen_holders_lose_their_locks_and_late_writes() {
    let (cluster, fs) = start().await;
    let _awake = fs.lock("/kept").await.unwrap();
    let began = Instant::now();
    let frozen = FrozenHolder::start(&cluster).await;
    let stopped = ShellHolder::start(&cluster, &["/job"], "exec sleep 300");
    stopped.signal(Signal::STOP);
    let (next, next_job, _) = tokio::join!(
        fs.lock("/lock").wait(TIMEOUT).into_future(),
        fs.lock("/job").wait(TIMEOUT).into_future(),
        until_printed(&cluster, "locks /job", &["held, not responding for ", "waiting"])
    );
    assert!(began.elapsed() > Duration::from_secs(30) && next_job.unwrap().token() > stopped.token);
    frozen.assert_fenced_by(&next.unwrap()).await;
    stopped.signal(Signal::CONT);
    assert_eq!(stopped.end().await.status.code(), LOCK_LOST);
    assert_eq!(refusal(fs.lock("/kept")).await, Some(ErrorKind::Locked));
}

/// The holder still trusts its lock, so only the servers can stop its writes.
#[tokio::test(flavor = "multi_thread")]
async fn servers_refuse_a_holder_that_missed_its_end() {
    let (cluster, fs) = start().await;
    let frozen = FrozenHolder::start(&cluster).await;
    let session = session_of(&fs, frozen.token).await;
    fs.admin().end_lock_holder(session).await.unwrap();
    let next = fs.lock("/lock").wait(TIMEOUT).await.unwrap();
    frozen.assert_fenced_by(&next).await;
    assert_eq!(fs.admin().end_lock_holder(session).await.unwrap_err().kind(), ErrorKind::NotFound);
    fs.admin().end_lock_holder(session_of(&fs, next.token()).await).await.unwrap();
    timeout(TIMEOUT, next.lost()).await.unwrap();
    assert!(!next.is_held());
}

#[tokio::test(flavor = "multi_thread")]
async fn users_lock_and_list_what_they_may_use() {
    let Homes { cluster, alice, bob } = Homes::start().await;
    let connect = async |token| Gfs::connect(cluster.masters()).token_file(token).await.unwrap();
    let (as_alice, as_bob) = (connect(&alice).await, connect(&bob).await);
    let run_as_bob =
        |arguments: &[&str]| cluster.gfs(arguments).unwrap().env("GFS_TOKEN_FILE", &bob).output().unwrap();
    as_alice.create("/alice/private").changes(Changes::new().mode(0o600)).await.unwrap();
    let _private = as_alice.lock("/alice/private").await.unwrap();
    let public = as_alice.lock("/alice/public").await.unwrap();
    public.fs().write("/alice/data", "x").await.unwrap();
    assert_eq!(public.fs().write("/bob/data", "x").await.unwrap_err().kind(), ErrorKind::PermissionDenied);

    let denied = Some(ErrorKind::PermissionDenied);
    for (wanted, expected) in [
        (as_bob.lock("/alice/private").shared(), denied),
        (as_bob.lock("/alice/new"), denied),
        (as_bob.lock("/alice/public"), Some(ErrorKind::Locked)),
        (as_bob.lock("/alice/public").range(..), denied),
        (as_bob.lock("/alice/public").range(..).shared(), None),
    ] {
        assert_eq!(refusal(wanted.clone()).await, expected, "{wanted:?}");
    }
    assert_refused(&run_as_bob(&["lock", "/alice/private", "--", "true"]), "/alice/private");
    assert_eq!(run_as_bob(&["lock", "-n", "/alice/public", "--", "true"]).status.code(), LOCKED);
    let listed = json_lines(&run_as_bob(&["locks", "--json"]));
    assert!(listed.iter().all(|lock| lock["path"] == "/alice/public"), "{listed:?}");
    assert_eq!(listed[0]["user"], "alice");
    assert!(json_lines(&run_as_bob(&["locks", "/alice/private", "--json"])).is_empty());
    assert_eq!(json_of(&cluster, &["locks", "/alice/private"])["state"], "held");

    let session = session_of(&as_alice, public.token()).await;
    assert_refused(&run_as_bob(&["locks", "--end", &session.to_string()]), "administrator");
    assert_eq!(as_alice.admin().end_lock_holder(session).await.err().map(|error| error.kind()), denied);
    public.fs().write("/alice/data", "y").await.unwrap();
    operate(&cluster, &["locks", "--end", &session.to_string()]);
    as_bob.lock("/alice/public").wait(TIMEOUT).await.unwrap().release().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn locks_are_refused_until_the_masters_are_upgraded() {
    let release = Release::with_cluster_version(8);
    require!(release);
    let old = release.program().unwrap();
    let shape = Shape { masters: 3, closed: false, ..Shape::default() };
    let mut cluster = Cluster::start_with_program(shape, old.path()).await.unwrap();
    let fs = cluster.connect().await.unwrap();
    let assert_unsupported = async |cluster: &Cluster| {
        assert_eq!(refusal(fs.lock("/f")).await, Some(ErrorKind::Unsupported));
        assert_eq!(fs.locks(None).await.unwrap_err().kind(), ErrorKind::Unsupported);
        let check_refusal = |arguments: &[&str]| {
            let mut gfs = Command::new(gfs_binary()?);
            let output =
                gfs.env_clear().env("GFS_MASTERS", cluster.masters().join(",")).args(arguments).output()?;
            assert!(output.status.code() == Some(1) && output.stdout.is_empty(), "{output:?}");
            ensure!(complaint(&output).contains("upgrade"), "{output:?}");
            Ok(())
        };
        check_refusal(&["locks"]).unwrap();
        check_refusal(&["lock", "/f", "--", "echo", "ran"]).unwrap();
    };
    assert_unsupported(&cluster).await;
    // A new leader, while an old master keeps the version low.
    let masters = cluster.names(Role::Master);
    for name in &masters[..2] {
        cluster.upgrade(name).await.unwrap();
        cluster.wait_until_up().await.unwrap();
    }
    cluster.restart_cleanly(&masters[2]).await.unwrap();
    cluster.wait_until_up().await.unwrap();
    // A new leader knows the reason only when that very master has told it its version.
    let old_address = cluster.address_of(&masters[2]).unwrap();
    let is_known = async || {
        let listed = json_lines(&cluster.run_gfs(&["--json", "master", "list"])?);
        let is_old = |master: &serde_json::Value| {
            master["address"] == *old_address
                && master["release"].as_str().is_some_and(|name| !name.is_empty())
        };
        ensure!(listed.iter().any(is_old), "{listed:?}");
        Ok(())
    };
    eventually("the leader knows the old master's release", TIMEOUT, is_known).await.unwrap();
    assert_unsupported(&cluster).await;
    for name in masters[2..].iter().chain(&cluster.names(Role::Chunkserver)) {
        cluster.upgrade(name).await.unwrap();
        cluster.wait_until_up().await.unwrap();
    }
    until_cluster_version_is_newest(&fs).await;
    let lock = fs.lock("/f").await.unwrap();
    lock.fs().write("/data", "x").await.unwrap();
}
