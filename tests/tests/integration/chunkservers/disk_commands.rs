//! `gfs disk` and `gfs scrub`, and the same in the web UI.

use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use anyhow::ensure;
use gfs_client::fs::{ErrorKind, Gfs};
use gfs_proto::id::ServerId;
use gfs_tests::{Cluster, Release, Role, Shape, TIMEOUT, eventually, require};
use serde_json::Value;

use crate::chunkservers::until_dead;
use crate::security::authentication::{Person, assert_refused, closed};
use crate::web_ui::visitor::{Visitor, encode, get};
use crate::{chunkserver_at, complaint, json_lines, run_once, until_printed};

/// The server whose disks the tests are about.
const SERVER: &str = "chunkserver-1";
const FILES: u8 = 6;

struct Stage {
    cluster: Cluster,
    fs: Gfs,
    /// The name of [`SERVER`] in commands.
    server: String,
    /// Its directories.
    disks: Vec<String>,
}

/// Every other file is small enough for a pack.
fn content(number: u8) -> Vec<u8> {
    vec![number + 1; if number.is_multiple_of(2) { 200_000 } else { 1000 }]
}

impl Stage {
    async fn start(shape: Shape, disks: usize) -> Self {
        let mut cluster = Cluster::prepare(shape).unwrap();
        let disk = |number| cluster.directory().join(format!("disk-{number}")).display().to_string();
        let disks: Vec<String> = (1..=disks).map(disk).collect();
        cluster.set_flag(SERVER, "--data", Some(&disks.join(","))).unwrap();
        cluster.restart_all().unwrap();
        cluster.wait_until_up().await.unwrap();
        let server = chunkserver_at(&cluster, &cluster.address_of(SERVER).unwrap()).await;
        until_printed(&cluster, "disk list", &[&disks[0]]).await;
        Self { fs: cluster.connect().await.unwrap(), cluster, server, disks }
    }

    async fn put_files(&self, directory: &str, replication: u32) {
        self.fs.create_dir(directory).parents().await.unwrap();
        for number in 0..FILES {
            let path = format!("{directory}/{number}");
            self.fs.upload(path, &content(number)[..]).replication(replication).await.unwrap();
        }
    }

    async fn check_files(&self, directory: &str) {
        for number in 0..FILES {
            assert!(
                self.fs.read(format!("{directory}/{number}")).await.unwrap() == content(number),
                "{number}"
            );
        }
    }

    /// The lines of `gfs disk list` for [`SERVER`].
    fn listed(&self) -> Vec<Value> {
        json_lines(&self.cluster.run_gfs(&["disk", "list", &self.server, "--json"]).unwrap())
    }

    async fn until_listed(&self, what: &str, is_right: impl Fn(&[Value]) -> bool) -> Vec<Value> {
        let look = async || {
            let disks = self.listed();
            ensure!(is_right(&disks), "{disks:?}");
            Ok(disks)
        };
        eventually(what, TIMEOUT, look).await.unwrap()
    }

    /// Waits until [`SERVER`] reports this many replicas. Returns the directory that has most of them.
    async fn until_it_has(&self, replicas: u8) -> String {
        let chunks = |disk: &Value| disk["chunks"].as_u64().unwrap();
        let has_all = |disks: &[Value]| disks.iter().map(chunks).sum::<u64>() == u64::from(replicas);
        let disks = self.until_listed("the server reports its replicas", has_all).await;
        disks.iter().max_by_key(|disk| chunks(disk)).unwrap()["directory"].as_str().unwrap().to_owned()
    }

    fn line_of(&self, directory: &str) -> Value {
        self.listed().into_iter().find(|disk| disk["directory"] == directory).unwrap()
    }

    /// Runs a command, which must fail with this code and say all these parts.
    fn check_fails(&self, line: &str, code: i32, parts: &[&str]) {
        let output = self.cluster.run_gfs(&line.split(' ').collect::<Vec<_>>()).unwrap();
        let said = complaint(&output);
        assert!(
            output.status.code() == Some(code) && parts.iter().all(|part| said.contains(part)),
            "{line}: {output:?}"
        );
    }
}

/// The file of the replica that a pass verifies last.
fn last_chunk_file(disk: &str) -> PathBuf {
    std::fs::read_dir(Path::new(disk).join("chunks"))
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .max()
        .unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn list_shows_every_disk_and_errors_name_the_known_ones() {
    let mut stage = Stage::start(Shape { chunkservers: 2, ..Shape::default() }, 2).await;
    let (server, [first, second]) = (stage.server.clone(), [0, 1].map(|at| stage.disks[at].clone()));
    let text =
        until_printed(&stage.cluster, "disk list", &[&first, &second, "chunkserver-2", "last scrub"]).await;
    assert_eq!(text.lines().count(), 4, "{text}");
    let disk = stage.line_of(&second);
    assert!(disk["state"] == "ok" && disk["io_errors"] == 0 && disk["checksum_errors"] == 0, "{disk}");
    assert_eq!(disk["scrub"]["period_ms"], 30 * 86_400_000_u64);
    run_once(&stage.cluster, &format!("scrub --status {server} {second}/"), &[&second, "30 days"]);

    for command in ["disk list s9", "disk drain s9 /d", "disk undrain 9 /d", "scrub s9"] {
        stage.check_fails(command, 3, &["chunkserver s9", "s1, s2"]);
    }
    for command in ["disk drain", "disk undrain", "scrub", "scrub --status"] {
        stage.check_fails(&format!("{command} {server} /nowhere"), 3, &["/nowhere", &first, &second]);
    }

    // The chunkserver would take an empty directory for all its disks.
    let id = ServerId::from_raw(server[1..].parse().unwrap());
    assert_eq!(stage.fs.admin().drain_disk(id, "").await.unwrap_err().kind(), ErrorKind::InvalidInput);
    assert_eq!(stage.fs.admin().scrub_disks(id, Some("/x")).await.unwrap_err().kind(), ErrorKind::NotFound);

    stage.cluster.kill(SERVER).unwrap();
    until_dead(&stage.cluster, &server).await;
    assert_eq!(stage.line_of(&first)["state"], "silent");
    let silent = format!("{server} is not responding");
    stage.check_fails(&format!("disk drain {server} {first}"), 5, &[&silent]);
    let scrub = stage.cluster.run_gfs(&["scrub"]).unwrap();
    assert!(scrub.status.code() == Some(5) && complaint(&scrub).contains(&silent), "{scrub:?}");
    assert!(
        String::from_utf8_lossy(&scrub.stdout).contains("chunkserver-2: verified, no errors"),
        "{scrub:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn scrub_says_what_it_has_found() {
    let stage = Stage::start(Shape { chunkservers: 2, ..Shape::default() }, 1).await;
    // The scrubber takes many seconds for this by itself, so the requested pass finds the damage first.
    stage.fs.upload("/large", &vec![7; 48 << 20][..]).replication(2).await.unwrap();
    let (server, disk) = (&stage.server, &stage.disks[0]);
    run_once(&stage.cluster, &format!("scrub {server}"), &[&format!("{server} {disk}: verified, no errors")]);
    assert!(stage.line_of(disk)["scrub"]["last_ended_ms"].is_u64());

    let damaged = last_chunk_file(disk);
    std::fs::File::options().write(true).open(damaged).unwrap().write_all_at(b"rot", 70_000).unwrap();
    let last = json_lines(&stage.cluster.run_gfs(&["scrub", server, disk, "--json"]).unwrap()).pop().unwrap();
    assert!(last["done"] == true && last["new_checksum_errors"] == 1 && last["new_io_errors"] == 0, "{last}");
    run_once(&stage.cluster, "disk list", &["last error"]);
    let is_repaired = |disks: &[Value]| disks[0]["checksum_errors"] == 1 && disks[0]["damaged_replicas"] == 0;
    stage.until_listed("the damage is repaired, and still counted", is_repaired).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn drained_disk_stays_empty_until_it_is_undrained() {
    let mut stage = Stage::start(Shape { chunkservers: 1, ..Shape::default() }, 2).await;
    stage.put_files("/before", 1).await;
    let (server, disk) = (stage.server.clone(), stage.until_it_has(FILES).await);
    run_once(&stage.cluster, &format!("disk drain {server} {disk}/"), &["drained: safe to remove"]);
    for command in ["server list", "df", "cluster status"] {
        run_once(&stage.cluster, command, &[&format!("disk {disk} is drained")]);
    }

    stage.cluster.kill(SERVER).unwrap();
    stage.cluster.restart(SERVER).unwrap();
    stage.put_files("/after", 1).await;
    let other = stage.until_it_has(2 * FILES).await;
    assert_eq!(stage.line_of(&disk)["state"], "drained");
    stage.check_fails(&format!("disk drain {server} {other}"), 2, &["no other disk of", "1 is missing"]);

    run_once(&stage.cluster, &format!("disk undrain {server} {disk}"), &["gets new replicas again"]);
    stage.until_listed("both disks are in use", |disks| disks.iter().all(|disk| disk["state"] == "ok")).await;
    run_once(&stage.cluster, &format!("disk drain {server} {other}"), &["drained: safe to remove"]);
    assert_eq!(stage.until_it_has(2 * FILES).await, disk);
    stage.check_files("/before").await;
    stage.check_files("/after").await;
}

/// The recipe of docs/run/disks.md.
#[tokio::test(flavor = "multi_thread")]
async fn drained_disk_is_replaced_by_an_empty_one() {
    let mut stage = Stage::start(Shape { chunkservers: 1, ..Shape::default() }, 2).await;
    stage.put_files("/files", 1).await;
    let (server, disk) = (stage.server.clone(), stage.until_it_has(FILES).await);
    run_once(&stage.cluster, &format!("disk drain {server} {disk}"), &["safe to remove"]);
    run_once(&stage.cluster, &format!("server maintenance {server}"), &[]);
    stage.cluster.stop_cleanly(SERVER).await.unwrap();
    std::fs::remove_dir_all(&disk).unwrap();
    std::fs::create_dir(&disk).unwrap();
    stage.cluster.set_flag(SERVER, "--add-disks", None).unwrap();
    stage.cluster.restart(SERVER).unwrap();
    run_once(&stage.cluster, &format!("server maintenance {server} --end"), &[]);
    let are_ok = |disks: &[Value]| disks.len() == 2 && disks.iter().all(|disk| disk["state"] == "ok");
    stage.until_listed("the server has its name, and the new disk", are_ok).await;
    stage.check_files("/files").await;
}

/// The same recipe for a disk that is lost with its replicas.
#[tokio::test(flavor = "multi_thread")]
async fn dead_disk_is_replaced_by_an_empty_one() {
    let mut stage = Stage::start(Shape { chunkservers: 2, ..Shape::default() }, 2).await;
    stage.put_files("/files", 2).await;
    let disk = stage.until_it_has(FILES).await;
    stage.cluster.expect_error("opening disk failed");
    stage.cluster.stop_cleanly(SERVER).await.unwrap();
    for entry in std::fs::read_dir(&disk).unwrap().map(Result::unwrap) {
        if entry.file_name().to_string_lossy().starts_with("table-") {
            std::fs::write(entry.path(), [0xff; 4096]).unwrap();
        }
    }
    stage.cluster.restart(SERVER).unwrap();
    let has_failed = |disks: &[Value]| disks.iter().any(|disk| disk["state"] == "failed");
    stage.until_listed("the disk has failed", has_failed).await;
    run_once(&stage.cluster, "server list", &[&format!("alive, disk {disk} has failed")]);
    stage.check_fails(&format!("disk drain {} {disk}", stage.server), 2, &["has failed", "replace it"]);
    stage.until_it_has(FILES).await;
    until_printed(&stage.cluster, "fsck", &[]).await;

    stage.cluster.stop_cleanly(SERVER).await.unwrap();
    std::fs::remove_dir_all(&disk).unwrap();
    std::fs::create_dir(&disk).unwrap();
    stage.cluster.set_flag(SERVER, "--add-disks", None).unwrap();
    stage.cluster.restart(SERVER).unwrap();
    let are_ok = |disks: &[Value]| disks.len() == 2 && disks.iter().all(|disk| disk["state"] == "ok");
    stage.until_listed("the server has its name, and the new disk", are_ok).await;
    stage.cluster.kill("chunkserver-2").unwrap();
    stage.check_files("/files").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_disk_is_drained_to_other_servers_also_for_a_volume() {
    let mut stage = Stage::start(Shape { chunkservers: 1, ..Shape::default() }, 1).await;
    stage.cluster.add_volume("/volume", 1).await.unwrap();
    stage.put_files("/volume/files", 1).await;
    let drain = format!("disk drain {} {}", stage.server, stage.until_it_has(FILES).await);
    stage.check_fails(&drain, 2, &["volume /volume", "1 is missing"]);
    stage.put_files("/files", 1).await;
    stage.until_it_has(2 * FILES).await;

    stage.cluster.join(Role::Chunkserver).unwrap();
    stage.cluster.wait_for_all_groups().await.unwrap();
    run_once(&stage.cluster, &drain, &["drained: safe to remove"]);
    run_once(&stage.cluster, "scrub", &["verified, no errors"]);
    stage.cluster.kill(SERVER).unwrap();
    stage.check_files("/files").await;
    stage.check_files("/volume/files").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_administrators_give_orders_and_these_are_audited() {
    let stage = Stage::start(Shape { chunkservers: 1, ..closed() }, 2).await;
    let (server, disk) = (&*stage.server, &*stage.disks[0]);
    let orders: [&[&str]; 3] =
        [&["disk", "drain", server, disk], &["disk", "undrain", server, disk], &["scrub"]];
    for (name, flags) in [("monitor", &["--monitor"][..]), ("user", &["--uid", "1001"])] {
        let person = Person::with_token(&stage.cluster, name, flags);
        assert_eq!(json_lines(&person.run(&["disk", "list", "--json"])).len(), 2);
        orders.iter().for_each(|order| assert_refused(&person.run(order), "administrator"));
    }
    assert_eq!(stage.line_of(disk)["state"], "ok");
    for order in orders {
        run_once(&stage.cluster, &order.join(" "), &[disk]);
    }
    let directory = stage.cluster.data_of("master-1").join("audit");
    let has_lines = async || {
        let log = std::fs::read_to_string(std::fs::read_dir(&directory)?.next().unwrap()?.path())?;
        let whats = [
            format!("drain disk {server} {disk}"),
            format!("undrain disk {server} {disk}"),
            format!("scrub disk {server}"),
        ];
        ensure!(whats.iter().all(|what| log.contains(&format!("\"what\":\"{what}\""))), "{log}");
        Ok(())
    };
    eventually("the audit log has the orders", TIMEOUT, has_lines).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn older_servers_are_listed_and_ask_for_an_upgrade() {
    let release = Release::with_cluster_version(15);
    require!(release);
    let old = release.program().unwrap();
    let shape = Shape { chunkservers: 1, ..Shape::default() };
    let mut cluster = Cluster::start_with_program(shape, old.path()).await.unwrap();
    let disk = cluster.data_of(SERVER).display().to_string();
    let check = async |cluster: &Cluster, advice: &str| {
        let run = |words: &[&str]| {
            let mut command = std::process::Command::new(gfs_tests::gfs_binary().unwrap());
            command.envs(cluster.token_file().map(|file| ("GFS_TOKEN_FILE", file)));
            command.args(["--masters", &cluster.masters().join(",")]).args(words).output().unwrap()
        };
        let is_listed = async || {
            let list = run(&["disk", "list", "--json"]);
            ensure!(
                json_lines(&list).iter().any(|disk| disk["state"] == "ok" && disk["io_errors"].is_null())
            );
            Ok(complaint(&list))
        };
        assert!(eventually("the disk is listed", TIMEOUT, is_listed).await.unwrap().contains("upgrade"));
        for order in [&["disk", "drain", "s1", &disk][..], &["scrub"]] {
            let output = run(order);
            assert!(!output.status.success() && complaint(&output).contains(advice), "{output:?}");
        }
    };
    check(&cluster, "the masters are older than this client: upgrade them").await;
    cluster.upgrade("master-1").await.unwrap();
    check(&cluster, "s1 is too old to drain or scrub a disk on request: upgrade it").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn web_ui_shows_drains_and_scrubs_disks() {
    let stage = Stage::start(Shape { chunkservers: 1, closed: false, ..Shape::default() }, 2).await;
    let (ui, disk) = (Visitor::enter(stage.cluster.gfs(&["ui"]).unwrap()), &stage.disks[1]);
    let about = format!("server=1&directory={}", encode(disk));
    let of_master = get(&stage.cluster.masters()[0], &format!("/disks?{about}")).body;
    let panel = ui.get(&format!("disks?{about}")).body;
    for part in [&stage.disks[0], disk, "Sync latency", "I/O errors", "Checksum errors", "Last scrub"] {
        assert!(panel.contains(part) && of_master.contains(part), "{part}: {panel}");
    }
    assert!(panel.contains("do=drain-disk") && !of_master.contains("data-ask"));

    ui.act(&format!("do=drain-disk&{about}"), "").unwrap();
    stage.until_listed("the disk is drained", |disks| disks[1]["state"] == "drained").await;
    let panel = ui.get(&format!("disks?{about}")).body;
    assert!(panel.contains("safe to remove") && panel.contains("do=undrain-disk"), "{panel}");
    ui.act(&format!("do=undrain-disk&{about}"), "").unwrap();
    stage.until_listed("the disk is in use", |disks| disks[1]["state"] == "ok").await;
    ui.act(&format!("do=scrub&{about}"), "").unwrap();
    ui.act("do=scrub", "").unwrap();
    assert!(ui.act("do=drain-disk&server=1&directory=--help", "").is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn file_with_a_lost_block_leaves_a_drained_disk() {
    let mut stage = Stage::start(Shape { chunkservers: 1, ..Shape::default() }, 1).await;
    stage.cluster.expect_error("block");
    stage.fs.upload("/file", &vec![7; 200_000][..]).replication(1).await.unwrap();
    stage.cluster.stop_cleanly(SERVER).await.unwrap();
    let (server, disk) = (stage.server.clone(), stage.disks[0].clone());
    std::fs::File::options()
        .write(true)
        .open(last_chunk_file(&disk))
        .unwrap()
        .write_all_at(b"rot", 70_000)
        .unwrap();
    stage.cluster.restart(SERVER).unwrap();
    stage.cluster.join(Role::Chunkserver).unwrap();
    stage.cluster.wait_until_up().await.unwrap();
    run_once(&stage.cluster, "scrub --no-wait", &[]);
    stage.until_listed("the scrubber finds the damage", |disks| disks[0]["damaged_replicas"] == 1).await;
    until_printed(&stage.cluster, "disk list", &["chunkserver-2"]).await;
    run_once(&stage.cluster, &format!("disk drain {server} {disk}"), &["drained: safe to remove"]);

    stage.cluster.kill(SERVER).unwrap();
    let local = stage.cluster.directory().join("salvaged");
    let salvage = stage.cluster.run_gfs(&["get", "--salvage", "/file", local.to_str().unwrap()]).unwrap();
    assert_eq!(salvage.status.code(), Some(6), "{salvage:?}");
    assert!(std::fs::read(local).unwrap() == [vec![7; 65_536], vec![0; 65_536], vec![7; 68_928]].concat());
}
