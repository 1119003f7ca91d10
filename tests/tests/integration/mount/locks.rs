//! Locks of programs on mounts. Each mount stands for a host.

mod freshness;
mod like_tmpfs;
mod losses;
pub(crate) mod program;
mod sqlite;

use anyhow::ensure;
use gfs_client::fs::ListedLock;
use gfs_tests::{Cluster, Mounted, Need, Release, Role, Shape, eventually, require};
use rustix::process::Signal;

use self::program::{ANSWER_TIMEOUT, Program, wait_until};

const KINDS: [&str; 3] = ["flock", "fcntl", "ofd"];

/// Mounts the cluster once for each list of flags.
pub(crate) fn mount<const N: usize>(cluster: &Cluster, flags: [&[&str]; N]) -> [Mounted; N] {
    std::array::from_fn(|number| Mounted::new(cluster, &format!("host-{number}"), flags[number]).unwrap())
}

/// Waits until the leader lists such a lock on the file.
async fn listed(cluster: &Cluster, path: &str, is_wanted: impl Fn(&ListedLock) -> bool) -> ListedLock {
    let find = async || {
        let mut locks = cluster.connect().await?.locks(None).await?.locks;
        let found = locks.iter().position(|lock| lock.path == path && is_wanted(lock));
        ensure!(found.is_some(), "{locks:?}");
        Ok(locks.swap_remove(found.unwrap()))
    };
    eventually("the leader lists the lock", ANSWER_TIMEOUT, find).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn locks_of_each_kind_exclude_other_hosts() {
    require!(Need::Fuse, Need::Python);
    let cluster = Cluster::start(Shape::default()).await.unwrap();
    let [here, there] = mount(&cluster, [&[], &[]]);
    for kind in KINDS {
        let [shared, exclusive, unlock] =
            ["shared", "exclusive", "unlock"].map(|mode| format!("lock f {kind} {mode}"));
        // The masters don't know this new file yet when it is locked.
        let mut first = Program::with_file(here.point(), kind);
        first.run(&[&exclusive]);
        let mut second = Program::with_file(there.point(), kind);
        second.check(&[(&exclusive, "EAGAIN"), (&shared, "EAGAIN")]);
        let other_family = if kind == "flock" { "fcntl" } else { "flock" };
        second.run(&[&format!("lock f {other_family} exclusive"), &format!("lock f {other_family} unlock")]);

        first.run(&[&shared]);
        second.wait_for_lock(&format!("f {kind} shared"));
        first.check(&[(&exclusive, "EAGAIN")]);
        first.run(&[&unlock]);
        second.wait_for_lock(&format!("f {kind} exclusive"));

        first.begin_wait(&format!("f {kind} exclusive"));
        listed(&cluster, &format!("/{kind}"), |lock| lock.is_waiting).await;
        assert_eq!(first.answer_so_far(), None, "{kind}");
        second.run(&["close f", &format!("open f {kind} rw")]);
        assert_eq!(first.answer(), "ok", "{kind}");

        second.check(&[(&shared, "EAGAIN")]);
        first.kill();
        second.wait_for_lock(&format!("f {kind} exclusive"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn hosts_lock_different_ranges_of_one_file() {
    require!(Need::Fuse, Need::Python);
    let cluster = Cluster::start_in_memory(Shape::default()).await.unwrap();
    let [here, there] = mount(&cluster, [&[], &[]]);
    let mut first = Program::with_file(here.point(), "file");
    first.run(&["lock f fcntl exclusive 0 10", "lock f ofd shared 20 10"]);
    let mut second = Program::with_file(there.point(), "file");
    // A call that does not wait gets what the other host keeps without using it.
    second.run(&["lock f fcntl exclusive 10 10", "lock f fcntl shared 25 0"]);
    second.check(&[
        ("lock f fcntl shared 9 1", "EAGAIN"),
        ("lock f fcntl exclusive 29 1", "EAGAIN"),
        ("test f fcntl shared 5 1", "exclusive 0 10 0"),
        ("test f fcntl exclusive 22 1", "shared 20 10 0"),
        ("test f fcntl shared 22 1", "free"),
    ]);
    first.check(&[("test f fcntl exclusive 1000 1", "shared 25 0 0"), ("lock f ofd shared 19 1", "EAGAIN")]);

    first.run(&["lock f fcntl unlock 3 4"]);
    second.check(&[("lock f fcntl exclusive 3 4", "ok"), ("lock f fcntl exclusive 2 2", "EAGAIN")]);
    // Closing any descriptor ends the locks of the process, but not those of the open file.
    first.run(&["dup copy f", "close copy"]);
    second.check(&[("lock f fcntl exclusive 0 10", "ok"), ("lock f fcntl exclusive 20 1", "EAGAIN")]);
}

#[tokio::test(flavor = "multi_thread")]
async fn signal_ends_a_wait_for_a_lock() {
    require!(Need::Fuse, Need::Python);
    let cluster = Cluster::start(Shape::default()).await.unwrap();
    let [here, there] = mount(&cluster, [&[], &[]]);
    for kind in KINDS {
        let lock = format!("f {kind} exclusive");
        let mut holder = Program::with_file(here.point(), kind);
        holder.wait_for_lock(&lock);
        let interrupted = [&here, &there].map(|host| {
            let mut killed = Program::with_file(host.point(), kind);
            killed.begin_wait(&lock);
            killed.kill();
            let mut waiter = Program::with_file(host.point(), kind);
            waiter.begin_wait(&lock);
            waiter.signal(Signal::USR1);
            assert_eq!(waiter.answer(), "EINTR", "{kind}");
            waiter
        });
        // The ended waits get no lock, although their files are still open.
        holder.run(&["close f"]);
        for host in [&there, &here] {
            Program::with_file(host.point(), kind).wait_for_lock(&lock);
        }
        drop(interrupted);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn deadlock_on_one_host_fails_one_of_the_waits() {
    require!(Need::Fuse, Need::Python);
    let cluster = Cluster::start(Shape::default()).await.unwrap();
    let [host] = mount(&cluster, [&[]]);
    // A local disk reports no deadlock of OFD locks (docs/reference/mount-differences.md).
    for kind in ["fcntl", "ofd"] {
        let mut programs = [0, 1].map(|byte| {
            let mut program = Program::with_file(host.point(), kind);
            program.run(&[&format!("lock f {kind} exclusive {byte} 1")]);
            program
        });
        programs[0].begin_wait(&format!("f {kind} exclusive 1 1"));
        programs[1].begin_wait(&format!("f {kind} exclusive 0 1"));
        let mut failed = None;
        wait_until("one wait ends", || {
            failed = (0..2).find_map(|index| Some((index, programs[index].answer_so_far()?)));
            failed.is_some()
        });
        let (index, answer) = failed.unwrap();
        assert_eq!(answer, "EDEADLK", "{kind}");
        programs[index].run(&["close f"]);
        assert_eq!(programs[1 - index].answer(), "ok");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn locks_and_waits_survive_a_change_of_the_leader() {
    require!(Need::Fuse, Need::Python);
    let mut cluster = Cluster::start(Shape { masters: 3, ..Shape::default() }).await.unwrap();
    let [here, there] = mount(&cluster, [&[], &[]]);
    let mut holder = Program::with_file(here.point(), "file");
    holder.run(&["lock f flock exclusive", "lock f fcntl exclusive 0 10", "write f 0 before"]);
    let [mut waiter, mut other] = [(); 2].map(|()| Program::with_file(there.point(), "file"));
    waiter.begin_wait("f flock exclusive");
    listed(&cluster, "/file", |lock| lock.is_waiting).await;

    let leader = cluster.leader().await.unwrap();
    cluster.kill(&leader).unwrap();
    listed(&cluster, "/file", |lock| lock.is_waiting).await;
    other.check(&[("lock f fcntl shared 9 1", "EAGAIN"), ("lock f flock shared", "EAGAIN")]);
    assert_eq!(waiter.answer_so_far(), None);
    holder.run(&["write f 6 +after", "lock f flock unlock"]);
    assert_eq!(waiter.answer(), "ok");
    waiter.check(&[("read f", "before+after")]);
}

#[tokio::test(flavor = "multi_thread")]
async fn local_locks_exclude_only_programs_of_their_host() {
    require!(Need::Fuse, Need::Python);
    let cluster = Cluster::start(Shape::default()).await.unwrap();
    let [local, other] = mount(&cluster, [&["--local-locks"], &[]]);
    for kind in KINDS {
        let lock = format!("lock f {kind} exclusive");
        let mut holder = Program::with_file(local.point(), kind);
        holder.run(&["sync f", &lock]);
        Program::with_file(local.point(), kind).check(&[(&lock, "EAGAIN")]);
        Program::with_file(other.point(), kind).run(&[&lock]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn locks_reach_other_hosts_once_the_cluster_is_upgraded() {
    let release = Release::with_cluster_version(8);
    require!(release, Need::Fuse, Need::Python);
    let old = release.program().unwrap();
    let mut cluster =
        Cluster::start_for_upgrade(Shape { masters: 3, ..Shape::default() }, &old).await.unwrap();
    let [here, there] = mount(&cluster, [&[], &[]]);
    let locks = ["lock f flock exclusive", "lock f fcntl exclusive 0 10"];
    let mut holder = Program::with_file(here.point(), "file");
    holder.run(&locks);
    let mut neighbour = Program::with_file(here.point(), "file");
    neighbour.check(&locks.map(|lock| (lock, "EAGAIN")));
    Program::with_file(there.point(), "file").run(&locks);

    // The leader can't know the version of a master that has been down since its start.
    let upgraded = ["master-1", "master-2"];
    for name in upgraded {
        cluster.upgrade(name).await.unwrap();
    }
    for name in cluster.names(Role::Master) {
        cluster.kill(&name).unwrap();
    }
    upgraded.iter().for_each(|name| cluster.restart(name).unwrap());
    cluster.leader().await.unwrap();
    let late = Mounted::new(&cluster, "late", &[]).unwrap();
    Program::with_file(late.point(), "file").run(&locks);

    cluster.restart("master-3").unwrap();
    cluster.wait_until_up().await.unwrap();
    for name in [vec!["master-3".to_owned()], cluster.names(Role::Chunkserver)].concat() {
        cluster.upgrade(&name).await.unwrap();
    }
    listed(&cluster, "/file", |lock| lock.is_fcntl).await;
    listed(&cluster, "/file", |lock| !lock.is_fcntl).await;
    // The other mount takes a moment to learn of the new version, too.
    let mut stranger = Program::with_file(there.point(), "file");
    wait_until("the other host sees the lock", || stranger.call("test f fcntl shared") != "free");
    stranger.check(&locks.map(|lock| (lock, "EAGAIN")));
    neighbour.check(&locks.map(|lock| (lock, "EAGAIN")));
    holder.run(&["write f 0 text", "close f"]);
    stranger.wait_for_lock("f flock exclusive");
    stranger.check(&[("read f", "text")]);
}
