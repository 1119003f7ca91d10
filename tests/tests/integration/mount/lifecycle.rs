//! How mounts begin, come back and end.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use gfs_tests::{Cluster, Mounted, Need, Shape, TIMEOUT, require};
use rustix::process::{Pid, Signal, kill_process};

use crate::complaint;

#[tokio::test(flavor = "multi_thread")]
async fn mount_is_taken_over_after_a_kill_and_for_an_upgrade() {
    require!(Need::Fuse);
    let cluster = Cluster::start(Shape::default()).await.unwrap();
    let first = Mounted::new(&cluster, "mount", &[]).unwrap();
    let point = first.point().to_owned();
    let again = cluster.gfs(&["mount"]).unwrap().arg(&point).output().unwrap();
    assert!(!again.status.success() && complaint(&again).contains("--replace"), "{}", complaint(&again));

    first.abandon().unwrap();
    assert!(fs::read_dir(&point).is_err());
    let second = Mounted::at(&cluster, &point, &[]).unwrap();
    let mut log = File::create(point.join("log")).unwrap();
    log.write_all(b"before ").unwrap();
    let third = Mounted::at(&cluster, &point, &["--replace"]).unwrap();
    log.write_all(b"and after").unwrap();
    log.sync_all().unwrap();
    assert_eq!(fs::read_to_string(point.join("log")).unwrap(), "before and after");
    drop(log);
    // Nobody uses the old mount any more.
    second.wait().unwrap();
    third.stop().unwrap();
    assert_eq!(fs::read_dir(&point).unwrap().count(), 0, "the local directory is there again");
}

/// A mount that runs in the background. Dropping this value removes it.
struct Background(PathBuf);

impl Background {
    /// The processes of the mount that have this flag.
    fn processes(&self, flag: &str) -> Vec<Pid> {
        let all = fs::read_dir("/proc").unwrap().filter_map(Result::ok);
        let is_ours = |path: &Path| {
            let line = fs::read(path.join("cmdline")).unwrap_or_default();
            let words: Vec<&[u8]> = line.split(|byte| *byte == 0).collect();
            words.contains(&self.0.as_os_str().as_encoded_bytes()) && words.contains(&flag.as_bytes())
        };
        let ours = all.filter(|process| is_ours(&process.path()));
        ours.filter_map(|process| Pid::from_raw(process.file_name().to_str()?.parse().ok()?)).collect()
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        for process in self.processes("--keeper").into_iter().chain(self.processes("--detached")) {
            kill_process(process, Signal::KILL).ok();
        }
        Command::new("umount").arg("-l").arg(&self.0).output().ok();
    }
}

fn wait_until(what: &str, is_so: impl Fn() -> bool) {
    let began = Instant::now();
    while !is_so() {
        assert!(began.elapsed() < TIMEOUT, "{what}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn mount_in_the_background_waits_for_masters_and_comes_back() {
    require!(Need::Fuse);
    let mut cluster = Cluster::start(Shape::default()).await.unwrap();
    let mounted = Mounted::new(&cluster, "mount", &[]).unwrap();
    let mount = Background(mounted.point().to_owned());
    fs::write(mount.0.join("file"), "text").unwrap();
    mounted.stop().unwrap();

    // All machines start at the same time, after a power cut.
    cluster.kill_all().unwrap();
    let started =
        cluster.gfs(&["mount", "--background", "--timeout", "2s"]).unwrap().arg(&mount.0).output().unwrap();
    assert!(started.status.success() && complaint(&started).contains("no master"), "{}", complaint(&started));
    assert!(fs::read(mount.0.join("file")).is_err(), "the call gives up after two seconds");
    cluster.restart_all().unwrap();
    cluster.wait_until_up().await.unwrap();
    let is_there = || fs::read(mount.0.join("file")).is_ok_and(|text| text == b"text");
    wait_until("the mount does not find the masters", is_there);

    let processes = mount.processes("--detached");
    assert_eq!(processes.len(), 1);
    kill_process(processes[0], Signal::KILL).unwrap();
    wait_until("the mount does not come back", is_there);

    let unmounted = Command::new("umount").arg(&mount.0).output().unwrap();
    assert!(unmounted.status.success(), "{}", complaint(&unmounted));
    let has_ended = || mount.processes("--keeper").is_empty() && mount.processes("--detached").is_empty();
    wait_until("a process stays after the end of its mount", has_ended);
}

#[tokio::test(flavor = "multi_thread")]
async fn full_mount_refuses_writes_at_once_and_recovers() {
    require!(Need::Fuse);
    let cluster = Cluster::start(Shape::default()).await.unwrap();
    let mount = Mounted::new(&cluster, "mount", &[]).unwrap();
    let fs = cluster.connect().await.unwrap();
    for (name, content) in [("first", ""), ("second", ""), ("ballast", "x")] {
        fs.write(format!("/full/{name}"), content).parents().await.unwrap();
    }
    crate::security::authentication::operate(&cluster, &["set", "/full", "max-bytes=1"]);
    // Like a shell, this ignores the result of `close`.
    let write = |name: &str| fs::write(mount.point().join("full").join(name), "new");
    write("first").ok();
    for name in ["second", "third"] {
        assert_eq!(write(name).unwrap_err().kind(), std::io::ErrorKind::QuotaExceeded, "{name}");
    }
    crate::security::authentication::operate(&cluster, &["set", "/full", "max-bytes=1GiB"]);
    write("second").unwrap();
    assert_eq!(fs.read("/full/second").await.unwrap(), "new");
    let log = mount.stop_and_read_log().unwrap();
    assert!(log.lines().any(|line| line.contains("are lost") && line.contains("full/first")), "{log}");
}
