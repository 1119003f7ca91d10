//! Two mounts of one cluster keep the promises of `docs/use/mount.md`.

use std::fs::{self, File, OpenOptions};
use std::io::Write;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt};
use std::process::Command;
use std::time::Duration;

use gfs_tests::{Cluster, Mounted, Need, Role, Shape, TwoMounts, require};
use rustix::fs::OFlags;

/// How long random programs run. `make posix` runs them for an hour.
const TIME: Duration = Duration::from_secs(20);
/// Number of files that are closed just before a mount ends. A plain user can have 1,024 open.
const CLOSED_FILES: usize = 400;

#[tokio::test(flavor = "multi_thread")]
async fn programs_on_two_mounts_see_what_was_stored() {
    run_random_programs(Duration::from_secs(3)).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a timing claim; make test-timing runs it"]
async fn timing_caches_of_two_mounts_expire_in_time() {
    run_random_programs(Duration::ZERO).await;
}

/// Cached names and attributes may expire later than the manual says, by `delay`.
async fn run_random_programs(delay: Duration) {
    require!(Need::Fuse);
    let shape = Shape { masters: 3, chunkservers: 4, ..Shape::default() };
    let mut cluster = Cluster::start(shape).await.unwrap();
    let one = Mounted::new(&cluster, "one", &[]).unwrap();
    let two = Mounted::new(&cluster, "two", &["--fast-close"]).unwrap();
    let points = [one.point().to_owned(), two.point().to_owned()];
    let mounts = TwoMounts { points, fast: [false, true], seed: 1 };
    let judged = std::thread::spawn(move || mounts.run_with_delay(TIME, delay));
    // The programs go on while servers fail.
    let (leader, chunkserver) = (cluster.leader().await.unwrap(), cluster.names(Role::Chunkserver).remove(0));
    for server in [&chunkserver, &leader] {
        cluster.kill(server).unwrap();
        cluster.restart(server).unwrap();
        cluster.wait_until_up().await.unwrap();
    }
    let calls = judged.join().unwrap().unwrap_or_else(|wrong| panic!("{wrong:#}"));
    assert!(calls > 100, "{calls} calls");
    one.stop().unwrap();
    two.stop().unwrap();
}

/// How a mount with `--fast-close` ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum End {
    Terminated,
    /// As at the shutdown of a machine.
    UnmountedAndTerminated,
    Killed,
}

#[tokio::test(flavor = "multi_thread")]
async fn other_host_finds_what_a_mount_took_before_its_end() {
    require!(Need::Fuse);
    let cluster = Cluster::start(Shape::default()).await.unwrap();
    let other = Mounted::new(&cluster, "other", &[]).unwrap();
    let text = |number: usize| format!("file {number}\n").repeat(number + 1);
    for end in [End::Terminated, End::UnmountedAndTerminated, End::Killed] {
        let name = format!("{end:?}");
        let mounted = Mounted::new(&cluster, &name, &["--fast-close"]).unwrap();
        let directory = mounted.point().join(&name);
        fs::create_dir(&directory).unwrap();
        // More than the kernel releases at a time. A killed mount promises nothing about them.
        let count = if end == End::Killed { 0 } else { CLOSED_FILES };
        let create = |number: usize| File::create(directory.join(number.to_string())).unwrap();
        let mut files: Vec<File> = (0..count).map(create).collect();
        for (number, file) in files.iter_mut().enumerate() {
            file.write_all(text(number).as_bytes()).unwrap();
        }
        let mut open = OpenOptions::new();
        open.append(true).create(true).custom_flags(OFlags::SYNC.bits().cast_signed());
        let mut log = open.open(directory.join("log")).unwrap();
        log.write_all(b"synced\n").unwrap();
        drop(files);
        match end {
            End::Terminated => mounted.stop().unwrap(),
            End::UnmountedAndTerminated => {
                drop(log);
                let known =
                    Command::new("findmnt").args(["-m", "-no", "OPTIONS"]).arg(mounted.point()).output();
                let has_entry = String::from_utf8_lossy(&known.unwrap().stdout).contains("_netdev");
                assert!(
                    has_entry || !rustix::process::geteuid().is_root(),
                    "umount would not run its helper"
                );
                assert!(Command::new("umount").arg("-l").arg(mounted.point()).status().unwrap().success());
                mounted.stop().unwrap();
            }
            End::Killed => mounted.kill().unwrap(),
        }
        let read = |file: &str| fs::read_to_string(other.point().join(&name).join(file)).ok();
        assert_eq!(read("log").as_deref(), Some("synced\n"), "{end:?}");
        let lost = (0..count).filter(|number| read(&number.to_string()) != Some(text(*number))).count();
        assert_eq!(lost, 0, "{end:?}: closed files are not complete");
    }
    other.stop().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn listing_shows_own_changes_since_its_directory_was_opened() {
    require!(Need::Fuse);
    let cluster = Cluster::start(Shape::default()).await.unwrap();
    let (client, mounted) = (cluster.connect().await.unwrap(), Mounted::new(&cluster, "mount", &[]).unwrap());
    // Below, at and above the number of names that `opendir` fetches.
    for count in [1, 63, 64, 65, 300] {
        let directory = mounted.point().join(count.to_string());
        client.create_dir(format!("/{count}")).await.unwrap();
        for number in 0..count {
            client.write(format!("/{count}/{number:03}"), "").await.unwrap();
        }
        assert!(directory.is_dir());
        assert_eq!(fs::read_dir(&directory).unwrap().count(), count);
        let (listing, first) = (fs::read_dir(&directory).unwrap(), directory.join("000"));
        fs::set_permissions(&first, fs::Permissions::from_mode(0o600)).unwrap();
        assert_eq!(listing.count(), count);
        assert_eq!(first.metadata().unwrap().mode() & 0o777, 0o600);
    }
}
