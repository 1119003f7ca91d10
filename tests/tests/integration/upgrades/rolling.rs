//! Data, servers and clients of earlier releases go on working with this release.

use std::path::PathBuf;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use anyhow::{Context, Result, ensure};
use gfs_client::fs::Gfs;
use gfs_client::{Client, PutOptions};
use gfs_tests::{Cluster, Release, Role, Shape, TIMEOUT, Tree, eventually, require, unpack_old_data};
use tokio::io::AsyncWriteExt;
use tokio::task::JoinSet;

use super::release_at;
use crate::{complaint, json_lines, printed};

/// Size of a chunk in the stored data, as `tests/releases/5ff9131.sh` sets it.
const CHUNK_BYTES: u64 = 256 << 10;
/// The file to which all writers append.
const LOG: &str = "/log";
/// The releases before the previous one that have a test of their own.
const OLDER: [&str; 6] = ["44cbca2d", "8a99fd44", "eb4ebfc1", "5e3f40ee", "bc98d5d7", "5ff9131"];
/// Releases from this cluster version on are upgraded as secured clusters.
const SECURED_FROM: u32 = 8;

#[tokio::test(flavor = "multi_thread")]
async fn data_of_release_5ff9131_is_returned_whole() {
    let mut cluster =
        Cluster::prepare(Shape { chunk_bytes: CHUNK_BYTES, closed: false, ..Shape::default() }).unwrap();
    unpack_old_data("5ff9131", cluster.directory()).unwrap();
    cluster.restart_all().unwrap();
    cluster.wait_until_up().await.unwrap();
    let run = |arguments: &[&str]| cluster.run_gfs(arguments).unwrap();
    let local = |name: &str| cluster.directory().join(name);

    // Check the trash first, because later steps put more into it.
    let listed: Vec<serde_json::Value> = json_lines(&run(&["--json", "trash", "list"]));
    let expected = std::fs::read_to_string(local("trash")).unwrap();
    let expected: Vec<serde_json::Value> =
        expected.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!(listed, expected);

    for name in ["tree", "snapshot"] {
        let copy = local(&format!("{name}-copy"));
        printed(&run(&["get", "-q", "-r", &format!("/{name}"), copy.to_str().unwrap()]));
        let stored = Tree::read(&local("expected").join(name)).unwrap();
        let fetched = Tree::read(&copy).unwrap();
        assert!(stored.files.len() >= 7, "{stored:?}");
        assert_eq!(stored.differences(&fetched), Vec::<String>::new());
        assert!(copy.join("empty").is_dir());
    }
    let numbers: String = (1..=300).map(|number| format!("{number}\n")).collect();
    assert_eq!(printed(&run(&["cat", "--records", "/snapshot/records"])), numbers);

    printed(&run(&["undelete", "/folder"]));
    assert_eq!(printed(&run(&["cat", "/folder/er/ä [1]"])), "a name\n");
    printed(&run(&["undelete", "/deleted"]));
    assert_eq!(printed(&run(&["cat", "/deleted"])), "second\n");

    // A file and its snapshot can both be changed, and neither change shows in the other.
    std::fs::write(local("record"), "new\n").unwrap();
    assert_eq!(printed(&run(&["append", "/tree/log", local("record").to_str().unwrap()])), "46\n");
    assert_eq!(printed(&run(&["append", "/snapshot/log", local("record").to_str().unwrap()])), "27\n");
    let log = "record 1\nrecord 2\nrecord 3\n";
    assert_eq!(printed(&run(&["cat", "/tree/log"])), format!("{log}after the snapshot\nnew\n"));
    assert_eq!(printed(&run(&["cat", "/snapshot/log"])), format!("{log}new\n"));
    let client = cluster.connect().await.unwrap();
    // Wait for repairs: if a chunk is read before all its servers have reported to the masters, its new
    // grant may have only one member.
    cluster.wait_until_replicated().await.unwrap();
    printed(&run(&["fsck"]));
    gfs_tests::check_no_alarm(&cluster).await.unwrap();
    check_lengths(&client, "/snapshot", &Tree::read(&local("snapshot-copy")).unwrap(), &["log"])
        .await
        .unwrap();
}

/// Waits until the masters know the length of each file below a directory, except those that have changed.
async fn check_lengths(client: &Gfs, directory: &str, tree: &Tree, changed: &[&str]) -> Result<()> {
    eventually("the masters know all lengths", TIMEOUT, async || {
        for (name, file) in tree.files.iter().filter(|(name, _)| !changed.contains(&name.as_str())) {
            let attributes = client.attributes(&*format!("{directory}/{name}")).await?;
            ensure!(attributes.length == Some(file.bytes) && attributes.settled, "{name}: {attributes:?}");
        }
        Ok(())
    })
    .await
}

/// The program of an earlier release as a client.
#[derive(Clone)]
struct OldClient {
    program: PathBuf,
    masters: String,
    /// Empty for an unsecured cluster.
    token_file: PathBuf,
}

impl OldClient {
    /// Runs a command that must succeed, and returns its output.
    async fn ok(&self, arguments: &[&str], input: &[u8]) -> Result<Vec<u8>> {
        let mut command = tokio::process::Command::new(&self.program);
        command.env("GFS_MASTERS", &self.masters).env_remove("RUST_LOG").args(arguments).kill_on_drop(true);
        command.env("GFS_TOKEN_FILE", &self.token_file);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn()?;
        child.stdin.take().context("no stdin")?.write_all(input).await?;
        let output = child.wait_with_output().await?;
        ensure!(output.status.success(), "old client, {arguments:?}: {}", complaint(&output));
        Ok(output.stdout)
    }
}

/// A client that stores data during the upgrade.
#[derive(Clone)]
enum Writer {
    Old(OldClient),
    New(Client),
}

/// Tells the writers when to stop, and tells the test how many rounds each writer has done.
#[derive(Default)]
struct Load {
    stop: AtomicBool,
    /// How often each writer has appended, stored and read.
    rounds: [AtomicUsize; 3],
}

impl Load {
    /// Waits until each writer has appended, stored and read with the servers that run now.
    async fn goes_on(&self) {
        let count = || self.rounds.each_ref().map(|rounds| rounds.load(Ordering::Relaxed));
        let before = count();
        eventually("the writers go on", TIMEOUT, async || {
            // The current round may have begun before this call.
            let is_done = count().iter().zip(before).all(|(rounds, before)| *rounds >= before + 2);
            ensure!(is_done, "{before:?}, {:?}", count());
            Ok(())
        })
        .await
        .unwrap();
    }
}

/// The data that a writer has stored, as acknowledged by the cluster.
#[derive(Default)]
struct Stored {
    /// Offset and bytes of each record.
    records: Vec<(u64, Vec<u8>)>,
    /// Path and content of each file.
    files: Vec<(String, Vec<u8>)>,
}

#[allow(deprecated, reason = "programs that use the deprecated SDK must work during an upgrade")]
impl Writer {
    async fn append(&self, record: &[u8]) -> Result<u64> {
        match self {
            Self::Old(client) => {
                Ok(String::from_utf8(client.ok(&["append", LOG], record).await?)?.trim().parse()?)
            }
            Self::New(client) => Ok(client.open(LOG).await?.append(record.to_vec().into()).await?),
        }
    }
    async fn put(&self, path: &str, content: &[u8]) -> Result<()> {
        match self {
            Self::Old(client) => client.ok(&["put", "-q", "-", path], content).await.map(drop),
            Self::New(client) => {
                Ok(client.put(content, path, PutOptions::default(), |_| {}).await.map(drop)?)
            }
        }
    }
    async fn read(&self, path: &str) -> Result<Vec<u8>> {
        match self {
            Self::Old(client) => client.ok(&["cat", path], &[]).await,
            Self::New(client) => {
                let mut content = Vec::new();
                client.get(path, &mut content, |_| {}).await?;
                Ok(content)
            }
        }
    }

    /// Appends records, and stores and reads files, until `load` says to stop. Nothing may fail.
    async fn write(self, name: &str, load: Arc<Load>) -> Result<Stored> {
        let mut stored = Stored::default();
        for number in 0.. {
            if load.stop.load(Ordering::Relaxed) {
                break;
            }
            let record = format!("{name}:{number}\n").repeat(1 + number * 77 % 1000).into_bytes();
            let offset = self.append(&record).await.with_context(|| format!("{name}: record {number}"))?;
            stored.records.push((offset, record));
            let path = format!("/{name}/{number}");
            // Every fifth file has several chunks.
            let content = format!("{name} {number}\n").repeat(1 + number % 5 / 4 * 50_000).into_bytes();
            self.put(&path, &content).await.with_context(|| format!("put {path}"))?;
            stored.files.push((path, content));
            let (path, content) = &stored.files[number / 2];
            let found = self.read(path).await.with_context(|| format!("read {path}"))?;
            ensure!(found == *content, "{path} has changed");
            load.rounds[usize::from(matches!(self, Self::New(_)))].fetch_add(1, Ordering::Relaxed);
        }
        Ok(stored)
    }
}

/// Uses the calls of [`Gfs`] that need no newer cluster version, until `load` says to stop. Nothing may fail.
async fn use_fs(fs: Gfs, load: Arc<Load>) -> Result<Stored> {
    let mut stored = Stored::default();
    let log = fs.log("/fs/log").parents().await?;
    let mut records = log.read();
    let lines = fs.open_or_create("/fs/lines").await?;
    let mut text = String::new();
    for number in 0.. {
        if load.stop.load(Ordering::Relaxed) {
            break;
        }
        let line = format!("fs {number}\n");
        log.append(&line).await.context("append to the log")?;
        let record = records.next().await.context("read the log")?.context("a record is missing")?;
        ensure!(record.payload == line, "{record:?} instead of {line}");
        ensure!(lines.append(line.as_str()).await.context("append")? == text.len() as u64, "{line}");
        text += &line;

        let new = format!("/fs/{number}/new");
        let path = format!("/fs/{number}/file");
        let content = line.repeat(1 + number % 5 / 4 * 200_000).into_bytes();
        fs.write(&new, "first").parents().await.context("write")?;
        fs.write(&new, &content[..]).await.context("replace")?;
        fs.copy(&new, &path).await.context("copy")?;
        fs.open(&new).await?.write_at(0, "changed").await.context("write into a file")?;
        fs.rename(&new, "/fs/last").replace().await.context("rename")?;
        fs.remove("/fs/last").await.context("remove")?;
        fs.restore("/fs/last").await.context("restore")?;
        ensure!(
            fs.read("/fs/last").await?.starts_with(b"changed") && fs.read(&path).await? == content,
            "{path}"
        );
        ensure!(fs.list(format!("/fs/{number}")).await?.len() == 1 && !fs.exists(&new).await?, "{new}");
        stored.files.push((path, content));
        load.rounds[2].fetch_add(1, Ordering::Relaxed);
    }
    ensure!(records.next().await?.is_none(), "a record was read twice");
    stored.files.push(("/fs/lines".to_owned(), text.into_bytes()));
    Ok(stored)
}

/// Checks that a file has the acknowledged records, each once at its offset, and nothing else.
fn check_log(log: &[u8], mut records: Vec<(u64, Vec<u8>)>) {
    records.sort();
    let is_padding = |part: &[u8]| part.iter().all(|byte| *byte == 0);
    let mut end = 0;
    for (offset, record) in records {
        let offset = usize::try_from(offset).unwrap();
        assert!(
            offset >= end && is_padding(&log[end..offset]),
            "overlapping records, or other bytes, between {end} and {offset}"
        );
        end = offset + record.len();
        assert!(log[offset..end] == record, "wrong record at {offset}");
    }
    assert!(is_padding(&log[end..]), "other bytes after the last record, from {end} on");
}

#[tokio::test(flavor = "multi_thread")]
async fn no_call_fails_from_the_previous_release_and_back() {
    upgrade_and_return_under_load(Release::previous()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_call_fails_on_the_way_from_44cbca2d_and_back() {
    upgrade_and_return_under_load(release_at(OLDER[0])).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_call_fails_on_the_way_from_8a99fd44_and_back() {
    upgrade_and_return_under_load(release_at(OLDER[1])).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_call_fails_on_the_way_from_eb4ebfc1_and_back() {
    upgrade_and_return_under_load(release_at(OLDER[2])).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_call_fails_on_the_way_from_5e3f40ee_and_back() {
    upgrade_and_return_under_load(release_at(OLDER[3])).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_call_fails_on_the_way_from_bc98d5d7_and_back() {
    upgrade_and_return_under_load(release_at(OLDER[4])).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_call_fails_on_the_way_from_5ff9131_and_back() {
    upgrade_and_return_under_load(release_at(OLDER[5])).await;
}

#[test]
fn each_default_release_has_an_upgrade_test() {
    let older = Release::ALL.into_iter().filter(|release| release.is_tested_by_default()).skip(1);
    assert_eq!(older.map(Release::commit).collect::<Vec<_>>(), OLDER);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the programs of all releases; make test-releases runs it"]
async fn no_call_fails_from_all_other_releases_and_back() {
    let named = std::env::var("RELEASES").unwrap_or_default();
    let is_wanted = |release: &Release| match named.trim() {
        "" => !release.is_tested_by_default(),
        commits => commits.contains(release.commit()),
    };
    assert!(Release::ALL.iter().any(is_wanted), "RELEASES names no commit of tests/releases/releases.txt");
    for release in Release::ALL.into_iter().filter(is_wanted) {
        eprintln!("upgrading from {release:?}");
        upgrade_and_return_under_load(release).await;
    }
}

/// Upgrades all servers with the version held, returns them to the old program, and upgrades them for good. Meanwhile
/// the old program, [`Client`] and [`Gfs`] store and read files.
async fn upgrade_and_return_under_load(release: Release) {
    require!(release);
    let program = release.program().unwrap();
    let shape = Shape {
        masters: 3,
        chunkservers: 4,
        chunk_bytes: CHUNK_BYTES,
        closed: release.cluster_version() >= SECURED_FROM,
        ..Shape::default()
    };
    let mut cluster = Cluster::start_for_upgrade(shape, &program).await.unwrap();
    let old = OldClient {
        program: program.path().to_owned(),
        masters: cluster.masters().join(","),
        token_file: cluster.token_file().unwrap_or_default(),
    };
    let client = cluster.connect().await.unwrap();

    let source = cluster.directory().join("source");
    Tree::make(&source, 16, CHUNK_BYTES, 1).unwrap();
    old.ok(&["put", "-q", "-r", source.to_str().unwrap(), "/before"], &[]).await.unwrap();
    client.create(LOG).await.unwrap();
    let load = Arc::new(Load::default());
    let mut writers = JoinSet::new();
    for (name, writer) in
        [("old", Writer::Old(old.clone())), ("new", Writer::New(cluster.client().await.unwrap()))]
    {
        client.create_dir(format!("/{name}")).await.unwrap();
        writers.spawn(writer.write(name, load.clone()));
    }
    writers.spawn(use_fs(cluster.connect().await.unwrap(), load.clone()));
    let there_and_back = async {
        load.goes_on().await;
        upgrade_all(&mut cluster, &load, Version::Held(release.cluster_version())).await;
        for name in [cluster.names(Role::Chunkserver), cluster.names(Role::Master)].concat() {
            cluster.downgrade(&name, program.path()).await.unwrap();
            cluster.wait_until_up().await.unwrap();
            load.goes_on().await;
        }
        upgrade_all(&mut cluster, &load, Version::Rising).await;
    };
    tokio::select! {
        gave_up = writers.join_next() => panic!("{:#}", gave_up.unwrap().unwrap().err().unwrap()),
        () = there_and_back => {}
    }
    load.stop.store(true, Ordering::Relaxed);
    let mut records = Vec::new();
    let mut files = Vec::new();
    for stored in writers.join_all().await {
        let stored = stored.unwrap();
        records.extend(stored.records);
        files.extend(stored.files);
    }

    check_log(&client.read(LOG).await.unwrap(), records);
    for (path, content) in files {
        assert!(client.read(&path).await.unwrap() == content, "{path}");
    }
    check_old_client(&old, &cluster).await;
    // The old client has taken a snapshot of the directory. This ended the leases of writers, and the masters
    // then learned the lengths of the files.
    check_lengths(&client, "/before", &Tree::read(&source).unwrap(), &[]).await.unwrap();
    cluster.wait_until_replicated().await.unwrap();
    printed(&cluster.run_gfs(&["fsck"]).unwrap());
    gfs_tests::check_no_alarm(&cluster).await.unwrap();
}

/// What the cluster version does during an upgrade.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Version {
    /// It is held on a release that knows this version.
    Held(u32),
    Rising,
}

/// Upgrades one server after the other: the leader after the other masters, then the chunkservers.
async fn upgrade_all(cluster: &mut Cluster, load: &Load, version: Version) {
    let leader = cluster.leader().await.unwrap();
    let mut names = cluster.names(Role::Master);
    names.sort_by_key(|name| *name == leader);
    names.extend(cluster.names(Role::Chunkserver));
    for (upgraded, name) in names.into_iter().enumerate() {
        if name == leader {
            // After this restart another master leads. The restarted master still runs the old program, and
            // follows the new leader.
            cluster.restart_cleanly(&name).await.unwrap();
            cluster.wait_until_up().await.unwrap();
            load.goes_on().await;
        }
        cluster.upgrade(&name).await.unwrap();
        cluster.wait_until_up().await.unwrap();
        if upgraded == 0 && version != Version::Rising {
            printed(&cluster.run_gfs(&["cluster", "set", "--hold-version", "true"]).unwrap());
        }
        // Each master that was told to hold the version remembers it.
        if name == leader && version == Version::Rising {
            printed(&cluster.run_gfs(&["cluster", "set", "--hold-version", "false"]).unwrap());
        }
        load.goes_on().await;
    }
    eventually("the cluster has the expected version", TIMEOUT, async || {
        let status = json_lines(&cluster.run_gfs(&["--json", "cluster", "status"])?).remove(0);
        let is_newest = status["version"] == status["version_known"];
        match version {
            Version::Held(old) => {
                let could_rise = status["version_known"] != old;
                ensure!(is_newest != could_rise && status["version_held"] == true, "{status}");
            }
            Version::Rising => ensure!(is_newest && status["version"].as_u64() > Some(1), "{status}"),
        }
        Ok(())
    })
    .await
    .unwrap();
    load.goes_on().await;
}

/// Uses the commands of the old program on the upgraded cluster.
async fn check_old_client(old: &OldClient, cluster: &Cluster) {
    let copy = cluster.directory().join("copy");
    old.ok(&["get", "-q", "-r", "/before", copy.to_str().unwrap()], &[]).await.unwrap();
    let stored = Tree::read(&cluster.directory().join("source")).unwrap();
    let fetched = Tree::read(&copy).unwrap();
    assert_eq!(stored.differences(&fetched), Vec::<String>::new());
    for (arguments, input, printed) in [
        (&["mkdir", "/after"][..], "", ""),
        (&["put", "-q", "-", "/after/file"], "one\n", ""),
        (&["append", "/after/file"], "two\n", "4\n"),
        (&["snapshot", "/after", "/copy"], "", ""),
        (&["snapshot", "/before", "/before-copy"], "", ""),
        (&["put", "-q", "-f", "-", "/after/file"], "three\n", ""),
        (&["mv", "/after/file", "/after/moved"], "", ""),
        (&["rm", "-r", "/after"], "", ""),
        (&["undelete", "/after"], "", ""),
        (&["cat", "/after/moved", "/copy/file"], "", "three\none\ntwo\n"),
        (&["ls", "/after"], "", "moved\n"),
    ] {
        let output = old.ok(arguments, input.as_bytes()).await.unwrap();
        assert_eq!(String::from_utf8_lossy(&output), printed, "{arguments:?}");
    }
    for arguments in [&["ls", "-l", "/before"][..], &["stat", "/before"], &["cluster", "status"], &["df"]] {
        old.ok(arguments, &[]).await.unwrap();
    }
}
