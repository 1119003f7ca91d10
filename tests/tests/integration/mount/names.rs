//! What exists is found on a mount, whatever other programs and hosts do meanwhile (docs/use/mount.md).

use std::collections::BTreeSet;
use std::fs::{self, File, Permissions};
use std::io::{self, ErrorKind, Write};
use std::mem::MaybeUninit;
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt, symlink};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use gfs_client::fs::{Changes, Gfs};
use gfs_tests::{Cluster, Mounted, Need, Shape, TIMEOUT, eventually, require};
use rustix::fs::{Mode, OFlags, RawDir, XattrFlags};
use rustix::thread::{CapabilitySet, remove_capability_from_bounding_set};

use crate::printed;

/// Two mounts of a cluster. On a secured cluster `one` is an administrator's, and `two` that of a plain user.
struct Hosts {
    one: Mounted,
    two: Mounted,
    fs: Gfs,
    _cluster: Cluster,
}

impl Hosts {
    async fn start(closed: bool) -> Self {
        let cluster =
            Cluster::start(Shape { closed, masters: 1, shadows: 0, ..Shape::default() }).await.unwrap();
        let token = cluster.directory().join("alice.token");
        let mut flags = Vec::new();
        if closed {
            let added = cluster.run_gfs(&["user", "add", "alice", "--uid", "2001"]).unwrap();
            fs::write(&token, printed(&added)).unwrap();
            fs::set_permissions(&token, Permissions::from_mode(0o600)).unwrap();
            flags.extend(["--token-file", token.to_str().unwrap()]);
        }
        let one = Mounted::new(&cluster, "one", &[]).unwrap();
        let two = Mounted::new(&cluster, "two", &flags).unwrap();
        Self { one, two, fs: cluster.connect().await.unwrap(), _cluster: cluster }
    }
}

/// Runs a test twice: with mounts that can see the system calls of this process, and with mounts that have to guess them. A plain
/// user's mounts are the same both times.
async fn with_and_without_tracing(test: impl AsyncFn()) {
    test().await;
    // Mounts that this thread starts from now on lack the capability. Other tests are not affected.
    remove_capability_from_bounding_set(CapabilitySet::SYS_PTRACE).ok();
    test().await;
}

fn replace(path: &Path, content: impl AsRef<[u8]>) {
    let new = path.with_extension("new");
    fs::write(&new, content).unwrap();
    fs::rename(&new, path).unwrap();
}

fn names_in(directory: &Path) -> io::Result<Vec<String>> {
    fs::read_dir(directory)?.map(|entry| Ok(entry?.file_name().into_string().unwrap())).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn listing_has_each_lasting_name_once_despite_deletions() {
    require!(Need::Fuse);
    let hosts = Hosts::start(false).await;
    let name = |number: usize| format!("{number:04}-{}", "x".repeat(100));
    let directory = hosts.one.point();
    (0..200).for_each(|number| drop(File::create(directory.join(name(number))).unwrap()));
    let mut buffer = [MaybeUninit::uninit(); 4096];
    let mut listing = RawDir::new(File::open(directory).unwrap(), &mut buffer);
    let mut listed = Vec::new();
    while let Some(entry) = listing.next() {
        listed.push(entry.unwrap().file_name().to_str().unwrap().to_owned());
        if listed.len() == 3 {
            (0..50).for_each(|number| fs::remove_file(directory.join(name(number))).unwrap());
        }
    }
    listed.retain(|listed| *listed >= name(50));
    assert_eq!(listed, (50..200).map(name).collect::<Vec<_>>());
}

#[tokio::test(flavor = "multi_thread")]
async fn of_two_renames_of_one_entry_one_succeeds() {
    require!(Need::Fuse);
    with_and_without_tracing(rename_on_both_hosts).await;
}

async fn rename_on_both_hosts() {
    let hosts = Hosts::start(false).await;
    for case in ["plain", "target seen", "target listed", "target replaced", "linked", "directory", "symlink"]
    {
        for target in ["taken", "cur/job"] {
            let name = format!("{case} {}", target.len());
            let (here, there) = (hosts.one.point().join(&name), hosts.two.point().join(&name));
            fs::create_dir_all(here.join("cur")).unwrap();
            match case {
                "directory" => fs::create_dir(here.join("job")).unwrap(),
                "symlink" => symlink("/", here.join("job")).unwrap(),
                _ => fs::write(here.join("job"), "work").unwrap(),
            }
            if case == "linked" {
                fs::hard_link(here.join("job"), here.join("a link")).unwrap();
            } else if case == "target replaced" {
                fs::write(here.join(target), "old").unwrap();
                fs::metadata(there.join(target)).unwrap();
            }
            names_in(&there).unwrap();
            fs::rename(here.join("job"), here.join(target)).unwrap();
            if case == "target seen" {
                fs::metadata(there.join(target)).unwrap();
            } else if case == "target listed" {
                names_in(there.join(target).parent().unwrap()).unwrap();
            }
            let second = fs::rename(there.join("job"), there.join(target));
            assert_eq!(second.map_err(|error| error.kind()), Err(ErrorKind::NotFound), "{case}, {target}");
            assert!(fs::exists(there.join(target)).unwrap(), "{case}, {target}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn race_for_a_file_that_was_just_renamed_has_one_winner() {
    require!(Need::Fuse);
    with_and_without_tracing(race_for_renamed_files).await;
}

async fn race_for_renamed_files() {
    let hosts = Hosts::start(false).await;
    hosts.fs.create_dir("/cur").await.unwrap();
    for round in 0..200 {
        let (new, job) = (format!("{round}.new"), format!("{round}.job"));
        let taken = if round % 2 == 0 { format!("cur/{round}") } else { format!("{round}.taken") };
        let path = |name: &str| hosts.two.point().join(name);
        hosts.fs.create(format!("/{new}")).await.unwrap();
        fs::metadata(path(&new)).unwrap();
        hosts.fs.rename(format!("/{new}"), format!("/{job}")).await.unwrap();
        let (from, to) = (path(&job), path(&taken));
        let on_mount =
            tokio::task::spawn_blocking(move || fs::rename(from, to).map_err(|error| error.kind()));
        tokio::time::sleep(Duration::from_millis(round % 10)).await;
        let has_lost = hosts.fs.rename(format!("/{job}"), format!("/{taken}")).await.is_err();
        assert_eq!(
            on_mount.await.unwrap(),
            if has_lost { Ok(()) } else { Err(ErrorKind::NotFound) },
            "{round}"
        );
    }
}

type Call = fn(&Path) -> io::Result<()>;

#[tokio::test(flavor = "multi_thread")]
async fn calls_reach_a_file_that_is_renamed_twice() {
    require!(Need::Fuse);
    with_and_without_tracing(use_files_that_are_renamed_twice).await;
}

async fn use_files_that_are_renamed_twice() {
    let calls: [Call; 9] = [
        |path| {
            fs::metadata(path).map(|found| assert!(found.ino() < 1 << 40, "the inode number is a real one"))
        },
        |path| fs::read(path).map(|read| assert_eq!(read, b"work")),
        |path| fs::write(path, "done"),
        |path| fs::set_permissions(path, Permissions::from_mode(0o600)),
        |path| fs::hard_link(path, path.with_extension("link")),
        |path| Ok(rustix::fs::setxattr(path, "user.a", b"b", XattrFlags::empty())?),
        |path| Ok(rustix::fs::access(path, rustix::fs::Access::READ_OK)?),
        |path| {
            fs::rename(path, path.with_extension("done"))
                .and_then(|()| fs::read(path.with_extension("done")))
                .map(drop)
        },
        |path| fs::remove_file(path),
    ];
    for closed in [false, true] {
        let hosts = Hosts::start(closed).await;
        for (number, call) in calls.iter().enumerate() {
            let [new, job, taken] = ["new", "job", "taken"].map(|end| format!("{number}.{end}"));
            let path = |name: &str| hosts.one.point().join(name);
            hosts.fs.upload(format!("/{new}"), &b"work"[..]).await.unwrap();
            for (from, to) in [(&new, &job), (&job, &taken)] {
                fs::metadata(path(from)).unwrap();
                hosts.fs.rename(format!("/{from}"), format!("/{to}")).await.unwrap();
            }
            call(&path(&taken)).unwrap_or_else(|error| panic!("call {number}: {error}"));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_reach_the_file_that_has_replaced_another() {
    require!(Need::Fuse);
    let hosts = Hosts::start(false).await;
    let calls: [Call; 4] = [
        |path| fs::set_permissions(path, Permissions::from_mode(0o600)),
        |path| fs::hard_link(path, path.with_extension("link")),
        |path| Ok(rustix::fs::setxattr(path, "user.a", b"b", XattrFlags::empty())?),
        |path| File::options().write(true).truncate(true).open(path).map(drop),
    ];
    for is_held in [false, true] {
        for (number, call) in calls.iter().enumerate() {
            let name = format!("/{number}-{is_held}");
            let (here, there) = (hosts.one.point().join(&name[1..]), hosts.two.point().join(&name[1..]));
            hosts.fs.write(&name, "old").await.unwrap();
            let old = hosts.fs.open(&name).await.unwrap();
            let _held = if is_held { Some(old.hold().await.unwrap()) } else { None };
            fs::metadata(&there).unwrap();
            replace(&here, "new");
            let before = hosts.fs.attributes(&name).await.unwrap();
            call(&there).unwrap();
            assert!(hosts.fs.attributes(&name).await.unwrap().change > before.change, "{name}");
            assert_eq!(old.read().await.unwrap(), "old", "{name}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_reach_the_directory_that_has_replaced_another() {
    require!(Need::Fuse);
    let calls: [Call; 6] = [
        |path| fs::read(path.join("result")).map(drop),
        |path| fs::write(path.join("more"), "text"),
        |path| fs::create_dir(path.join("more")),
        |path| fs::remove_file(path.join("result")),
        |path| fs::rename(path.join("result"), path.join("renamed")),
        |path| names_in(path).map(|names| assert_eq!(names, ["result"])),
    ];
    for closed in [false, true] {
        let hosts = Hosts::start(closed).await;
        for is_moved in [false, true] {
            for (number, call) in calls.iter().enumerate() {
                let top = format!("/{number}-{is_moved}");
                let inner = format!("{top}/inner");
                let there = hosts.two.point().join(&inner[1..]);
                hosts.fs.create_dir(&inner).parents().mode(0o777).await.unwrap();
                fs::metadata(&there).unwrap();
                if is_moved {
                    hosts.fs.rename(&top, format!("{top}.old")).await.unwrap();
                } else {
                    hosts.fs.remove(&top).recursive().await.unwrap();
                }
                hosts.fs.create_dir(&inner).parents().mode(0o777).await.unwrap();
                hosts.fs.write(format!("{inner}/result"), "text").await.unwrap();
                let before = hosts.fs.attributes(&inner).await.unwrap();
                call(&there).unwrap_or_else(|error| panic!("{top}, closed {closed}: {error}"));
                let is_changed = hosts.fs.attributes(&inner).await.unwrap().change > before.change;
                assert_eq!(is_changed, (1..5).contains(&number), "{top}, closed {closed}");
            }
        }
    }
}

/// `rm -r` and `find` work like this, and expect no other error than "not found".
#[tokio::test(flavor = "multi_thread")]
async fn open_directory_stays_the_same_when_it_is_replaced() {
    require!(Need::Fuse);
    let hosts = Hosts::start(false).await;
    let make = |directory: &File| rustix::fs::mkdirat(directory, "inner", Mode::RWXU);
    let create =
        |directory: &File| rustix::fs::openat(directory, "new", OFlags::CREATE, Mode::RUSR).map(drop);
    for (name, expected) in [("moved", Ok(())), ("removed", Err(rustix::io::Errno::NOENT))] {
        let here = hosts.one.point().join(name);
        fs::create_dir(&here).unwrap();
        let open = File::open(hosts.two.point().join(name)).unwrap();
        if name == "moved" { fs::rename(&here, here.with_extension("old")) } else { fs::remove_dir(&here) }
            .unwrap();
        fs::create_dir(&here).unwrap();
        assert_eq!([make(&open), create(&open)], [expected; 2], "{name}");
        assert!(names_in(&here).unwrap().is_empty(), "{name}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn name_that_is_replaced_all_the_time_can_be_read() {
    require!(Need::Fuse);
    with_and_without_tracing(read_a_name_that_is_replaced).await;
}

async fn read_a_name_that_is_replaced() {
    const ROUNDS: usize = 25;
    for closed in [false, true] {
        let hosts = Hosts::start(closed).await;
        let (here, there) = (hosts.one.point(), hosts.two.point());
        let publish = |round: usize| {
            replace(&here.join("file"), round.to_string());
            symlink("file", here.join("link.new")).unwrap();
            fs::rename(here.join("link.new"), here.join("link")).unwrap();
        };
        publish(0);
        let is_over = AtomicBool::new(false);
        let read = |name: &str| {
            let mut last = 0;
            while !is_over.load(Ordering::Relaxed) {
                assert!(names_in(there).unwrap().contains(&name.to_owned()));
                fs::metadata(there.join(name)).unwrap();
                let round: usize = fs::read_to_string(there.join(name)).unwrap().parse().unwrap();
                assert!(round >= last, "{round} after {last}");
                last = round;
            }
        };
        std::thread::scope(|scope| {
            for name in ["file", "file", "link"] {
                scope.spawn(move || read(name));
            }
            let published = scope.spawn(|| (1..ROUNDS).for_each(publish)).join();
            is_over.store(true, Ordering::Relaxed);
            published.unwrap();
        });
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn two_hosts_replace_one_file_while_it_is_read() {
    const ROUNDS: usize = 500;
    // Root's mounts can see the system calls of all programs.
    require!(Need::Root, Need::Fuse);
    let hosts = Hosts::start(false).await;
    hosts.fs.write("/file", "first").await.unwrap();
    let is_over = AtomicBool::new(false);
    let read = |point: &Path, lists: bool| {
        while !is_over.load(Ordering::Relaxed) {
            assert!(!lists || names_in(point).unwrap().contains(&"file".to_owned()));
            fs::metadata(point.join("file")).unwrap();
            assert!(!fs::read(point.join("file")).unwrap().is_empty());
        }
    };
    let publish = |point: &Path, host: &str| {
        for round in 0..ROUNDS {
            let new = point.join(format!("{host}-{round}"));
            fs::write(&new, host).unwrap();
            fs::rename(&new, point.join("file")).unwrap();
        }
    };
    std::thread::scope(|scope| {
        let writers = [(hosts.one.point(), "one"), (hosts.two.point(), "two")].map(|(point, host)| {
            for lists in [false, true] {
                scope.spawn(move || read(point, lists));
            }
            scope.spawn(move || publish(point, host))
        });
        let published = writers.map(|writer| writer.join());
        is_over.store(true, Ordering::Relaxed);
        published.into_iter().for_each(Result::unwrap);
    });
    assert_eq!(hosts.fs.list("/").await.unwrap().len(), 1, "each rename has reached the masters");
}

#[tokio::test(flavor = "multi_thread")]
async fn two_hosts_overwrite_and_read_one_file() {
    require!(Need::Fuse);
    let hosts = Hosts::start(false).await;
    hosts.fs.write("/number", "0").await.unwrap();
    std::thread::scope(|scope| {
        for mount in [&hosts.one, &hosts.two] {
            let path = mount.point().join("number");
            scope.spawn(move || {
                for round in 0..60 {
                    fs::read(&path).unwrap();
                    let mut file = File::create(&path).unwrap();
                    write!(file, "{round}").unwrap();
                    file.sync_all().unwrap();
                }
            });
        }
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn open_file_stays_readable_when_another_host_replaces_it() {
    require!(Need::Fuse);
    // The reader either finds nothing in the trash, or may not use it.
    for closed in [false, true] {
        let hosts = Hosts::start(closed).await;
        let trash = Duration::from_secs(if closed { 3600 } else { 0 });
        hosts.fs.create_dir("/d").changes(Changes::new().trash(trash)).await.unwrap();
        hosts.fs.create_dir("/d/e").await.unwrap();
        let mut open = Vec::new();
        for length in [10, 300_000, 3_000_000] {
            let path = format!("d/e/{length}");
            replace(&hosts.one.point().join(&path), vec![b'x'; length]);
            open.push((File::open(hosts.two.point().join(&path)).unwrap(), length as u64));
            replace(&hosts.one.point().join(&path), "other");
        }
        eventually("the mount knows of the deletions", TIMEOUT, async || {
            anyhow::ensure!(open.iter().all(|(file, _)| file.metadata().unwrap().nlink() == 0));
            Ok(())
        })
        .await
        .unwrap();
        for (file, length) in open {
            let mut end = [0; 4];
            file.read_exact_at(&mut end, length - 4).unwrap();
            assert_eq!((&end, file.metadata().unwrap().len()), (b"xxxx", length));
            assert_eq!(fs::read(hosts.two.point().join(format!("d/e/{length}"))).unwrap(), b"other");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn directory_keeps_a_time_that_is_set_after_its_files() {
    require!(Need::Fuse);
    let cluster = Cluster::start(Shape::default()).await.unwrap();
    let mounted = Mounted::new(&cluster, "mount", &["--fast-close"]).unwrap();
    let time = SystemTime::UNIX_EPOCH + Duration::from_secs(9);
    for name in 0..10 {
        let directory = mounted.point().join(name.to_string());
        fs::create_dir(&directory).unwrap();
        (0..20).for_each(|file| fs::write(directory.join(file.to_string()), "text").unwrap());
        let _open = File::create(directory.join("open")).unwrap();
        File::open(&directory).unwrap().set_modified(time).unwrap();
    }
    mounted.stop().unwrap();
    let listed = cluster.connect().await.unwrap().list("/").await.unwrap();
    let times: BTreeSet<SystemTime> = listed.iter().map(|entry| entry.modified).collect();
    assert_eq!(times, BTreeSet::from([time]));
}

#[tokio::test(flavor = "multi_thread")]
async fn whoever_mounts_with_a_users_token_owns_new_files() {
    require!(Need::Fuse);
    let hosts = Hosts::start(true).await;
    hosts.fs.create_dir("/all").mode(0o777).await.unwrap();
    let new = hosts.two.point().join("all/new");
    fs::create_dir(&new).unwrap();
    assert_eq!(fs::metadata(&new).unwrap().uid(), rustix::process::geteuid().as_raw());
    assert_eq!(hosts.fs.attributes("/all/new").await.unwrap().owner, Some(2001));
}
