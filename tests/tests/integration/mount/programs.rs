//! Ordinary programs on a mounted cluster.

use std::collections::BTreeSet;
use std::fs::{self, File, OpenOptions};
use std::io::{Read, Seek, SeekFrom, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant, SystemTime};

use anyhow::Context;
use gfs_tests::{
    Cluster, Mounted, Need, Prerequisite, Role, Shape, TIMEOUT, Tree, eventually, gfs_binary, require,
    test_name,
};
use rustix::fs::{Mode, OFlags};
use rustix::process::Signal;

use crate::complaint;

/// Runs a shell script in a new directory of the mount.
fn run(mounted: &Mounted, program: &str, script: &str) {
    let directory = mounted.point().join(program);
    fs::create_dir(&directory).unwrap();
    let mut shell = Command::new("sh");
    shell.args(["-euc", script]).current_dir(&directory).env("HOME", &directory);
    let output = shell.output().unwrap();
    assert!(output.status.success(), "{program}: {}", complaint(&output));
}

const GIT: &str = "
    export GIT_AUTHOR_NAME=a GIT_AUTHOR_EMAIL=a@b GIT_COMMITTER_NAME=a GIT_COMMITTER_EMAIL=a@b
    git init -q --template= one && cd one
    seq 20000 >numbers && mkdir deep && cp numbers deep/copy && ln -s ../numbers deep/link
    git add . && git commit -qm first
    echo more >>numbers && git commit -qam second && git gc -q && git fsck --strict
    test -z \"$(git status --porcelain)\"
    git clone -q --template= . ../two && cmp numbers ../two/numbers && git -C ../two log --oneline | wc -l | grep -q 2";
const TAR: &str = "
    mkdir tree && seq 3000 >tree/a && chmod 640 tree/a && ln tree/a tree/hard && ln -s a tree/soft && mkfifo tree/pipe
    touch -d '2001-02-03 04:05:06.789' tree/a
    tar cf all.tar tree && mkdir copy && tar xf all.tar -C copy && tar df all.tar -C copy
    test copy/tree/hard -ef copy/tree/a && test $(stat -c %a copy/tree/a) = 640";
const RSYNC: &str = "
    mkdir from && seq 5000 >from/a && touch -d '2001-02-03 04:05:06' from/a && ln -s a from/b
    rsync -a from/ to/ && diff -r from to
    test -z \"$(rsync -ai from/ to/)\"
    seq 9 >>from/a && rsync -a --inplace from/ to/ && diff -r from to";
/// SQLite with a write-ahead log, which uses shared mapped memory.
const SQLITE: &str = "
    sqlite3 db 'create table t (a integer primary key, b); begin;
        with recursive n(x) as (select 1 union all select x + 1 from n where x < 3000) insert into t select x, hex(x) from n;
        commit; delete from t where a % 3 = 0; vacuum; pragma integrity_check;' | grep -qx ok
    sqlite3 db 'pragma journal_mode = wal; update t set b = a; select count(*) from t where b = a;' | grep -qx 2000
    sqlite3 db 'pragma integrity_check' | grep -qx ok";
const PYTHON: &str = "
python3 - <<'EOF'
import errno, mmap, os
with open('mapped', 'wb+') as file:
    for grow in (lambda: file.truncate(2 << 40), lambda: os.pwrite(file.fileno(), b'far', 2 << 40)):
        try:
            grow()
            raise SystemExit('the hole is too long')
        except OSError as error:
            assert error.errno == errno.EFBIG, error
    file.truncate(3 << 20)
    with mmap.mmap(file.fileno(), 0) as memory:
        memory[5:8] = b'abc'
        memory[2_000_000:2_000_003] = b'def'
        memory.flush()
        memory[-3:] = b'end'
    data = open('mapped', 'rb').read()
    assert len(data) == 3 << 20 and data[5:8] == b'abc' and data[2_000_000:2_000_003] == b'def'
assert open('mapped', 'rb').read()[-3:] == b'end'
EOF";

#[tokio::test(flavor = "multi_thread")]
async fn ordinary_programs_work_on_a_mount() {
    require!(Need::Fuse);
    let cluster = Cluster::start(Shape::default()).await.unwrap();
    let mounted = Mounted::new(&cluster, "mount", &[]).unwrap();
    std::thread::scope(|scope| {
        let programs =
            [("git", GIT), ("tar", TAR), ("rsync", RSYNC), ("sqlite3", SQLITE), ("python3", PYTHON)];
        for (program, script) in programs.into_iter().filter(|(name, _)| Need::Program(name).is_met()) {
            let mounted = &mounted;
            scope.spawn(move || run(mounted, program, script));
        }
    });
    save_by_rename(mounted.point());
    sparse_and_shorter_files(mounted.point());
    deleted_file_can_still_be_used(mounted.point());
    attributes_of_a_file_that_is_written(mounted.point());
    let tree = mounted.point().join("tree");
    Tree::make(&tree, 16, 1 << 20, 7).unwrap();
    let content = Tree::read(&tree).unwrap();
    let last = mounted.point().join("last");
    let mut open = File::create(&last).unwrap();
    open.write_all(b"written, but not closed").unwrap();
    mounted.stop().unwrap();
    drop(open);

    let again = Mounted::new(&cluster, "again", &["--read-only"]).unwrap();
    let differences = Tree::read(&again.point().join("tree")).unwrap().differences(&content);
    assert!(differences.is_empty(), "{differences:#?}");
    assert_eq!(fs::read(again.point().join("last")).unwrap(), b"written, but not closed");
    for name in ["kept", "renamed"] {
        let time = SystemTime::UNIX_EPOCH + Duration::from_secs(9);
        assert_eq!(kept(&again.point().join(name)), (0o640, time), "{name}");
    }
    let refused = File::create(again.point().join("new")).unwrap_err();
    assert_eq!(refused.raw_os_error(), Some(rustix::io::Errno::ROFS.raw_os_error()));
    again.stop().unwrap();
}

/// Saves a file as editors do: writes a new file and renames it over the old one.
fn save_by_rename(point: &Path) {
    let file = point.join("text");
    let new = point.join(".text.new");
    fs::write(&file, "one").unwrap();
    fs::set_permissions(&file, fs::Permissions::from_mode(0o600)).unwrap();
    let old = File::open(&file).unwrap();
    let mut writer = File::create(&new).unwrap();
    writer.write_all(b"two").unwrap();
    writer.sync_all().unwrap();
    fs::rename(&new, &file).unwrap();
    assert_eq!(fs::read_to_string(&file).unwrap(), "two");
    assert!(!new.exists());
    // A program that had the old file open still reads the old text.
    assert_eq!(std::io::read_to_string(old).unwrap(), "one");
}

fn sparse_and_shorter_files(point: &Path) {
    let path = point.join("sparse");
    let file = OpenOptions::new().read(true).write(true).create_new(true).open(&path).unwrap();
    file.write_all_at(b"end", 3 << 20).unwrap();
    file.write_all_at(b"start", 0).unwrap();
    assert_eq!(file.metadata().unwrap().len(), (3 << 20) + 3);
    let mut middle = [1; 100];
    file.read_exact_at(&mut middle, 1 << 20).unwrap();
    assert_eq!(middle, [0; 100]);
    let too_much = rustix::fs::fallocate(&file, rustix::fs::FallocateFlags::empty(), 0, 1 << 49);
    assert_eq!(too_much, Err(rustix::io::Errno::NOSPC));
    file.set_len(3).unwrap();
    file.set_len(10).unwrap();
    assert_eq!(fs::read(&path).unwrap(), b"sta\0\0\0\0\0\0\0");
}

/// Mode and modification time.
fn kept(path: &Path) -> (u32, SystemTime) {
    let metadata = fs::metadata(path).unwrap();
    (metadata.mode() & 0o7777, metadata.modified().unwrap())
}

/// Sets attributes between writes, as `tar` and `cp -a` do before they close a file.
fn attributes_of_a_file_that_is_written(point: &Path) {
    let path = point.join("kept");
    let mut file = File::create(&path).unwrap();
    file.write_all(b"one").unwrap();
    file.set_permissions(fs::Permissions::from_mode(0o600)).unwrap();
    file.set_modified(SystemTime::UNIX_EPOCH).unwrap();
    assert_eq!(kept(&path), (0o600, SystemTime::UNIX_EPOCH));
    file.write_all(b"two").unwrap();
    assert!(kept(&path).1 > SystemTime::UNIX_EPOCH, "a write changes the time");
    file.set_modified(SystemTime::UNIX_EPOCH + Duration::from_secs(9)).unwrap();
    let listed = fs::read_dir(point).unwrap().find(|entry| entry.as_ref().unwrap().path() == path);
    assert_eq!(listed.unwrap().unwrap().metadata().unwrap().len(), 6);
    file.set_permissions(fs::Permissions::from_mode(0o640)).unwrap();
    file.sync_data().unwrap();
    drop(file);
    let time = SystemTime::UNIX_EPOCH + Duration::from_secs(9);
    assert_eq!(kept(&path), (0o640, time));

    // `rsync` sets them after it has closed the file.
    let new = point.join(".kept.new");
    fs::write(&new, "three").unwrap();
    fs::set_permissions(&new, fs::Permissions::from_mode(0o640)).unwrap();
    File::open(&new).unwrap().set_modified(time).unwrap();
    assert_eq!(kept(&new), (0o640, time));
    let renamed = point.join("renamed");
    fs::rename(&new, &renamed).unwrap();
    assert_eq!((kept(&renamed), fs::read(&renamed).unwrap()), ((0o640, time), b"three".to_vec()));
}

fn deleted_file_can_still_be_used(point: &Path) {
    let path = point.join("scratch");
    let mut file = OpenOptions::new().read(true).write(true).create_new(true).open(&path).unwrap();
    file.write_all(b"before").unwrap();
    fs::remove_file(&path).unwrap();
    assert!(!path.exists());
    file.write_all(b" and after").unwrap();
    file.sync_all().unwrap();
    file.seek(SeekFrom::Start(0)).unwrap();
    let mut text = String::new();
    file.read_to_string(&mut text).unwrap();
    assert_eq!((text.as_str(), file.metadata().unwrap().nlink()), ("before and after", 0));
}

/// Appends numbered lines, and closes the file now and then.
fn append_lines(path: &Path, writer: usize, lines: usize) {
    let open = || OpenOptions::new().append(true).create(true).open(path).unwrap();
    let mut file = open();
    for line in 0..lines {
        let text = format!("{writer}-{line}-{}\n", "x".repeat(line * 37 % 9000));
        file.write_all(text.as_bytes()).unwrap();
        if line % 50 == 49 {
            file.sync_data().unwrap();
            file = open();
        }
    }
    file.sync_data().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn appends_from_two_mounts_are_complete_and_intact() {
    const LINES: usize = 500;
    require!(Need::Fuse);
    let mut cluster = Cluster::start(Shape { chunkservers: 4, ..Shape::default() }).await.unwrap();
    let one = Mounted::new(&cluster, "one", &[]).unwrap();
    let two = Mounted::new(&cluster, "two", &[]).unwrap();
    std::thread::scope(|scope| {
        for (writer, mount) in [&one, &two, &two].into_iter().enumerate() {
            scope.spawn(move || append_lines(&mount.point().join("log"), writer, LINES));
        }
        cluster.kill("chunkserver-1").unwrap();
    });
    let text = fs::read_to_string(two.point().join("log")).unwrap();
    // Without `open`, the other mount may know the length of a second ago.
    let elsewhere = File::open(one.point().join("log")).unwrap();
    assert_eq!(elsewhere.metadata().unwrap().len(), text.len() as u64);
    assert_eq!(fs::metadata(one.point().join("log")).unwrap().len(), text.len() as u64);
    let lines: BTreeSet<&str> = text.lines().collect();
    assert_eq!((lines.len(), text.lines().count()), (3 * LINES, 3 * LINES));
    for line in lines {
        let mut parts = line.split('-');
        let _writer: usize = parts.next().unwrap().parse().unwrap();
        let number: usize = parts.next().unwrap().parse().unwrap();
        assert_eq!(parts.next().unwrap().len(), number * 37 % 9000, "{line}");
    }
    assert!(text.len() > 5 << 20, "the file has several chunks");
    one.stop().unwrap();
    two.stop().unwrap();
}

/// Looks up many names in one directory, so that the mount remembers all of them.
#[tokio::test(flavor = "multi_thread")]
async fn remembered_names_show_own_changes_at_once_and_others_soon() {
    check_remembered_names(TIMEOUT).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a timing claim; make test-timing runs it"]
async fn timing_remembered_names_expire_within_seconds() {
    check_remembered_names(Duration::from_secs(3)).await;
}

async fn check_remembered_names(visible_within: Duration) {
    require!(Need::Fuse);
    let cluster = Cluster::start(Shape::default()).await.unwrap();
    let one = Mounted::new(&cluster, "one", &["--fast-close"]).unwrap();
    let two = Mounted::new(&cluster, "two", &[]).unwrap();
    let here = one.point().join("many");
    let there = two.point().join("many");
    fs::create_dir(&here).unwrap();
    let mut before = fs::metadata(&here).unwrap().modified().unwrap();
    for number in 0..200 {
        let path = here.join(format!("{number}"));
        let renamed = here.join(format!("{number}.new"));
        assert!(!fs::exists(&path).unwrap() && !fs::exists(&renamed).unwrap());
        fs::write(&path, "text").unwrap();
        assert_eq!(fs::metadata(&path).unwrap().len(), 4);
        let after = fs::metadata(&here).unwrap().modified().unwrap();
        assert!(after >= before);
        before = after;
        if number % 3 == 0 {
            fs::rename(&path, &renamed).unwrap();
            assert!(!fs::exists(&path).unwrap() && fs::exists(&renamed).unwrap());
        } else if number % 3 == 1 {
            fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
            assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
            fs::write(&path, "longer text").unwrap();
            assert_eq!(fs::metadata(&path).unwrap().len(), 11);
            fs::remove_file(&path).unwrap();
            assert!(!fs::exists(&path).unwrap());
        }
    }
    // While one host asks for names all the time, another host makes and removes one.
    let (new, made) = (here.join("new"), there.join("new"));
    for change in ["made", "removed"] {
        let look = |number: u32| drop(fs::exists(here.join(format!("missing-{number}"))));
        (0..20).for_each(look);
        if change == "made" {
            fs::write(&made, "new").unwrap()
        } else {
            fs::remove_file(&made).unwrap()
        }
        let began = Instant::now();
        let mut number = 20;
        while fs::exists(&new).unwrap() != (change == "made") {
            assert!(began.elapsed() < visible_within, "{change} too late");
            number += 1;
            look(number);
        }
    }
    one.stop().unwrap();
    assert_eq!(fs::read_dir(&there).unwrap().count(), 133);
    for entry in fs::read_dir(&there).unwrap() {
        assert_eq!(fs::read(entry.unwrap().path()).unwrap(), b"text");
    }
    two.stop().unwrap();
}

/// Makes files in `directory`, so that the mount gets its delegation.
fn make_many(directory: &Path, name: &str) {
    for number in 0..30 {
        fs::write(directory.join(format!("{name}-{number}")), name).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn file_that_is_created_for_reading_keeps_its_times() {
    require!(Need::Fuse);
    let cluster = Cluster::start(Shape::default()).await.unwrap();
    let (mount, client) = (Mounted::new(&cluster, "one", &[]).unwrap(), cluster.connect().await.unwrap());
    make_many(mount.point(), "other");
    let flags = OFlags::CREATE | OFlags::RDONLY;
    let file = File::from(rustix::fs::open(mount.point().join("lock"), flags, Mode::RUSR).unwrap());
    let shown = file.metadata().unwrap().modified().unwrap();
    let stored = eventually("the file is stored", TIMEOUT, async || Ok(client.attributes("/lock").await?));
    assert_eq!(stored.await.unwrap().modified, shown);
    drop(file);
    mount.stop().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn listing_of_a_delegated_directory_has_the_files_that_are_still_open() {
    require!(Need::Fuse);
    let cluster = Cluster::start(Shape::default()).await.unwrap();
    let mount = Mounted::new(&cluster, "one", &[]).unwrap();
    let directory = mount.point().join("d");
    fs::create_dir(&directory).unwrap();
    make_many(&directory, "closed");
    let mut open = Vec::new();
    for number in 0..20 {
        // The mount fetches the first entries when the directory is opened, which is before the file's creation or after it.
        let early = (number % 2 == 0).then(|| fs::read_dir(&directory).unwrap());
        let name = format!("open-{number}");
        open.push(File::create_new(directory.join(&name)).unwrap());
        let mut listing = early.unwrap_or_else(|| fs::read_dir(&directory).unwrap());
        assert!(listing.any(|entry| entry.unwrap().file_name() == *name), "{name}");
    }
    drop(open);
    mount.stop().unwrap();
}

/// A mount that makes many files in a directory answers before the masters know them. Other hosts must not notice this.
#[tokio::test(flavor = "multi_thread")]
async fn a_name_can_be_made_by_one_host_only() {
    check_names_are_made_once(TIMEOUT).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a timing claim; make test-timing runs it"]
async fn timing_delegation_of_a_dead_host_ends_soon() {
    check_names_are_made_once(Duration::from_secs(10)).await;
}

async fn check_names_are_made_once(usable_within: Duration) {
    const ROUNDS: usize = 100;
    require!(Need::Fuse);
    let mut cluster = Cluster::start(Shape { masters: 3, ..Shape::default() }).await.unwrap();
    let one = Mounted::new(&cluster, "one", &[]).unwrap();
    let two = Mounted::new(&cluster, "two", &["--fast-close"]).unwrap();
    let here = one.point().join("d");
    let there = two.point().join("d");
    fs::create_dir(&here).unwrap();
    make_many(&here, "one");
    // This file is not closed, so the masters need not know it yet.
    let lock = File::create_new(here.join("lock")).unwrap();
    let refused = File::create_new(there.join("lock")).unwrap_err();
    assert_eq!(refused.kind(), std::io::ErrorKind::AlreadyExists);
    drop(lock);

    // Both hosts make the same names at the same time, while the leader is killed.
    let race = |directory: PathBuf| {
        move || -> BTreeSet<usize> {
            (0..ROUNDS)
                .filter(|round| File::create_new(directory.join(format!("race-{round}"))).is_ok())
                .collect()
        }
    };
    let first = std::thread::spawn(race(here.clone()));
    let second = std::thread::spawn(race(there.clone()));
    let leader = cluster.leader().await.unwrap();
    cluster.kill(&leader).unwrap();
    let first = first.join().unwrap();
    let second = second.join().unwrap();
    assert_eq!((first.intersection(&second).count(), first.union(&second).count()), (0, ROUNDS));

    // A host fails while it holds the delegation of a directory. The others can soon use it.
    let here = one.point().join("e");
    let there = two.point().join("e");
    fs::create_dir(&here).unwrap();
    make_many(&here, "one");
    one.kill().unwrap();
    let began = Instant::now();
    make_many(&there, "two");
    assert!(began.elapsed() < usable_within, "{:?}", began.elapsed());
    assert_eq!(fs::read_dir(&there).unwrap().count(), 60);
    two.stop().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn mount_outlives_the_loss_of_the_cluster() {
    check_loss_of_the_cluster(Duration::from_secs(8)).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a timing claim; make test-timing runs it"]
async fn timing_calls_fail_soon_after_a_short_timeout() {
    check_loss_of_the_cluster(Duration::from_secs(2)).await;
}

async fn check_loss_of_the_cluster(timeout: Duration) {
    require!(Need::Fuse);
    let mut cluster = Cluster::start(Shape::default()).await.unwrap();
    let mounted =
        Mounted::new(&cluster, "mount", &["--timeout", &format!("{}s", timeout.as_secs())]).unwrap();
    let path = mounted.point().join("file");
    let mut file = File::create(&path).unwrap();
    file.write_all(b"one").unwrap();
    file.sync_all().unwrap();
    cluster.kill_all().unwrap();
    let began = Instant::now();
    file.write_all(b"two").unwrap();
    let refused = file.sync_all().unwrap_err();
    assert_eq!(refused.raw_os_error(), Some(rustix::io::Errno::IO.raw_os_error()), "{refused}");
    assert!(fs::metadata(mounted.point().join("other")).is_err());
    assert!(began.elapsed() < timeout.mul_f32(7.5), "{:?}", began.elapsed());
    // The first write after the failed sync fails, too. Later writes work again.
    assert!(file.write_all(b"two").is_err());
    cluster.restart_all().unwrap();
    cluster.wait_until_up().await.unwrap();
    file.write_all_at(b"two", 3).unwrap();
    file.sync_all().unwrap();
    assert_eq!(fs::read_to_string(&path).unwrap(), "onetwo");
    mounted.stop().unwrap();
}

/// A timeout of a mount that a test exceeds, and an outage that is longer.
const LIMIT: [&str; 2] = ["--timeout", "4s"];
const OUTAGE: Duration = Duration::from_secs(16);

async fn content(cluster: &Cluster, path: &str) -> anyhow::Result<String> {
    let content = cluster.connect().await?.open(path).await?.read_at(0, 1000).await?;
    Ok(String::from_utf8(content.to_vec())?)
}

#[tokio::test(flavor = "multi_thread")]
async fn closed_files_and_new_ones_survive_an_outage() {
    check_files_survive_an_outage(|directory| {
        let letter = File::create(directory.join("letter")).unwrap();
        move || letter
    })
    .await;
}

/// A create needs the directory's attributes and names, which the mount caches for less than a second.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "a timing claim; make test-timing runs it"]
async fn timing_file_is_created_in_the_first_second_of_an_outage() {
    check_files_survive_an_outage(|directory| {
        // A path from the mount point would need the masters, once the kernel has forgotten the root's attributes.
        let opened = rustix::fs::open(directory, OFlags::PATH | OFlags::CLOEXEC, Mode::empty()).unwrap();
        // Let the caches expire, so that these lookups fill them just before the outage.
        std::thread::sleep(Duration::from_secs(1));
        assert!((0..5).all(|number| !directory.join(format!("absent-{number}")).exists()));
        move || File::create(format!("/proc/self/fd/{}/letter", opened.as_raw_fd())).unwrap()
    })
    .await;
}

/// Writes and closes the new file `letter` during an outage. `prepare_letter` runs before the outage, and its result during it.
async fn check_files_survive_an_outage<Open: FnOnce() -> File>(prepare_letter: impl FnOnce(&Path) -> Open) {
    require!(Need::Fuse);
    let mut cluster = Cluster::start(Shape::default()).await.unwrap();
    let flags = [&["--fast-close"], &LIMIT[..]].concat();
    let mounted = Mounted::new(&cluster, "mount", &flags).unwrap();
    let directory = mounted.point().join("d");
    fs::create_dir(&directory).unwrap();
    make_many(&directory, "old");
    let open_letter = prepare_letter(&directory);
    let mut log = File::create(directory.join("log")).unwrap();
    log.write_all(b"before").unwrap();
    let servers = [cluster.names(Role::Master), cluster.names(Role::Chunkserver)].concat();
    servers.iter().for_each(|server| cluster.pause(server).unwrap());
    open_letter().write_all(b"important").unwrap();
    std::thread::sleep(OUTAGE);
    servers.iter().for_each(|server| cluster.resume(server).unwrap());
    cluster.wait_until_up().await.unwrap();
    eventually("the letter is stored", TIMEOUT, async || {
        let letter = content(&cluster, "/d/letter").await?;
        anyhow::ensure!(letter == "important", "{letter:?}");
        Ok(())
    })
    .await
    .unwrap();
    log.write_all(b" and after").unwrap();
    log.sync_all().unwrap();
    assert_eq!(content(&cluster, "/d/log").await.unwrap(), "before and after");
    mounted.stop().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn late_changes_replace_nothing_that_another_host_has_stored() {
    require!(Need::Fuse);
    let mut cluster = Cluster::start(Shape::default()).await.unwrap();
    let flags = [&["--fast-close"], &LIMIT[..]].concat();
    let mounted = Mounted::new(&cluster, "mount", &flags).unwrap();
    let path = mounted.point().join("letter");
    fs::write(&path, "old text").unwrap();
    File::open(&path).unwrap().sync_all().unwrap();
    let file = OpenOptions::new().write(true).open(&path).unwrap();
    let servers = cluster.names(Role::Chunkserver);
    servers.iter().for_each(|server| cluster.pause(server).unwrap());
    file.write_all_at(b"late", 0).unwrap();
    drop(file);
    std::thread::sleep(OUTAGE);
    // This host sleeps while another one stores its own text.
    mounted.signal(Signal::STOP).unwrap();
    servers.iter().for_each(|server| cluster.resume(server).unwrap());
    cluster.wait_until_up().await.unwrap();
    let other = cluster.connect().await.unwrap().open("/letter").await.unwrap();
    other.write_at(0, "new text of another host").await.unwrap();
    other.report_length().await.unwrap();
    mounted.signal(Signal::CONT).unwrap();
    let name = eventually("the late text is stored", TIMEOUT, async || {
        let names = fs::read_dir(mounted.point())?.map(|entry| Ok(entry?.file_name().into_string()));
        let names: Vec<_> = names.collect::<std::io::Result<_>>()?;
        let beside = names.into_iter().flatten().find(|name| name.starts_with("letter.unsaved-"));
        beside.context("there is no other file")
    })
    .await
    .unwrap();
    assert_eq!(content(&cluster, "/letter").await.unwrap(), "new text of another host");
    eventually("the late text is complete", TIMEOUT, async || {
        let late = content(&cluster, &format!("/{name}")).await?;
        anyhow::ensure!(late == "late", "{late:?}");
        Ok(())
    })
    .await
    .unwrap();
    mounted.stop().unwrap();
}

/// Shells ignore errors of `close`, so a write to a file that is gone would be lost without a word.
#[tokio::test(flavor = "multi_thread")]
async fn a_file_replaced_on_another_host_is_written_under_its_name() {
    check_writes_to_replaced_files(TIMEOUT).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a timing claim; make test-timing runs it"]
async fn timing_other_host_sees_a_new_file_within_seconds() {
    check_writes_to_replaced_files(Duration::from_secs(3)).await;
}

async fn check_writes_to_replaced_files(visible_within: Duration) {
    require!(Need::Fuse);
    let cluster = Cluster::start(Shape::default()).await.unwrap();
    let one = Mounted::new(&cluster, "one", &[]).unwrap();
    let two = Mounted::new(&cluster, "two", &[]).unwrap();
    let here = one.point().join("file");
    let there = two.point().join("file");
    for change in ["replaced", "removed"] {
        for (redirection, expected) in [(">>", "new\nmore\n"), (">", "more\n")] {
            fs::write(&here, "old\n").unwrap();
            let began = Instant::now();
            while fs::read_to_string(&there).ok().as_deref() != Some("old\n") {
                assert!(began.elapsed() < visible_within, "the file is seen too late");
            }
            let is_removed = change == "removed";
            if is_removed {
                fs::remove_file(&here).unwrap();
            } else {
                let new = one.point().join("new");
                fs::write(&new, "new\n").unwrap();
                fs::rename(&new, &here).unwrap();
            }
            let script = format!("echo more {redirection} {}", there.display());
            let output = Command::new("sh").args(["-c", &script]).output().unwrap();
            assert!(output.status.success(), "{change}, {redirection}: {}", complaint(&output));
            let expected = if is_removed { "more\n" } else { expected };
            assert_eq!(fs::read_to_string(&there).unwrap(), expected, "{change}, {redirection}");
        }
    }
    one.stop().unwrap();
    two.stop().unwrap();
}

/// pjdfstest is a public test program with 398 tests for the calls of a file system. `make posix` also runs
/// fsx, a similar program.
#[test]
fn pjdfstest_finds_no_error_on_a_mount() {
    let run = Path::new(env!("CARGO_MANIFEST_DIR")).join("posix/run");
    // The script reports a missing prerequisite under this test's name.
    let output = Command::new(run)
        .arg("pjdfstest")
        .env("GFS_TEST", test_name())
        .env("GFS_BIN", gfs_binary().unwrap())
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{text}{}", complaint(&output));
}
