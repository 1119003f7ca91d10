//! Data that earlier releases have stored is returned whole by this one.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::{Child, Command};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use gfs_tests::{
    Cluster, Hosts, Loopback, PortReservation, Release, Shape, eventually, require, unpack_old_data,
};

use super::release_at;
use crate::s3::keys::{Gateway, Key};
use crate::{complaint, json_lines, printed, run_once};

/// How long another test may use the ports of a stored cluster.
const PORTS_TIMEOUT: Duration = Duration::from_secs(300);

/// What an earlier release printed about its files.
struct Report {
    /// Path of the files with its output, without the last part of their names.
    prefix: String,
}

impl Report {
    /// The output of a command; `None` if it was not kept.
    fn text(&self, name: &str) -> Option<String> {
        std::fs::read_to_string(self.path(name)).ok()
    }
    fn path(&self, name: &str) -> PathBuf {
        format!("{}{name}", self.prefix).into()
    }

    /// Checks that the cluster has the same files, with the same attributes and content, and the same trash.
    /// `added` are files that were stored after the report.
    fn check(&self, cluster: &Cluster, added: &[&str]) {
        let run = |arguments: &[&str]| printed(&cluster.run_gfs(arguments).unwrap());
        let listing = self.text("listing").unwrap();
        // Release 5ff9131 has no modes: it shows the kind as a single letter.
        let has_modes = listing.find(' ') > Some(1);
        let mut before = entries(&listing, has_modes);
        let mut now = entries(&run(&["ls", "-lR", "/"]), has_modes);
        if listing.contains(" /.gfs/buckets/") && !listing.contains(" /.gfs/runs/") {
            // The release's gateway recorded its first lifecycle run after the listing, which changed `/.gfs`.
            before.retain(|line| !line.ends_with(" /.gfs/"));
            now.retain(|line| !line.ends_with(" /.gfs/") && !line.contains(" /.gfs/runs/"));
        }
        assert_eq!(before.difference(&now).collect::<Vec<_>>(), [""; 0], "lost or changed");
        let is_new = |line: &&String| !added.iter().any(|path| line.ends_with(path));
        assert_eq!(now.difference(&before).filter(is_new).collect::<Vec<_>>(), [""; 0], "unexpected");

        let copy = cluster.directory().join("copy");
        run(&["get", "-q", "-a", "/.", copy.to_str().unwrap()]);
        let mut check = Command::new("sha256sum");
        printed(
            &check.args(["--check", "--quiet"]).arg(self.path("sums")).current_dir(&copy).output().unwrap(),
        );

        if let Some(stat) = self.text("stat").filter(|stat| stat.starts_with('{')) {
            for line in stat.lines() {
                let stored: serde_json::Map<_, _> = serde_json::from_str(line).unwrap();
                let stat = cluster.run_gfs(&["--json", "stat", stored["path"].as_str().unwrap()]).unwrap();
                let shown = json_lines(&stat).remove(0);
                stored.iter().for_each(|(name, value)| assert_eq!(&shown[name], value, "{name} of {line}"));
            }
        } else if let Some(stat) = self.text("stat") {
            let heads = stat.lines().filter(|line| !line.starts_with(' '));
            let paths: Vec<&str> = heads.map(|line| line.rsplit_once(": ").unwrap().0).collect();
            let shown = run(&[&["stat"][..], &paths].concat());
            let mut shown = shown.lines();
            // Later releases may show more attributes.
            let lost: Vec<&str> = stat.lines().filter(|line| !shown.any(|shown| shown == *line)).collect();
            assert_eq!(lost, [""; 0], "attributes");
        }
        if let Some(trash) = self.text("trash") {
            let now = printed(&Command::new("date").args(["-u", "+%F %T"]).output().unwrap());
            let is_kept = |line: &&str| line.split("until ").nth(1).is_some_and(|until| until > &*now);
            let kept: Vec<&str> = trash.lines().filter(is_kept).collect();
            let found = run(&["trash", "list"]);
            let found: Vec<&str> = found.lines().map(|line| line.trim_end_matches(" (symlink)")).collect();
            assert_eq!(found, kept);
        }
    }
}

/// The lines of `ls -lR`, with single spaces between the columns. Without modes, only kind, size, date and path.
fn entries(listing: &str, with_modes: bool) -> BTreeSet<String> {
    let columns = |line: &str| {
        let words: Vec<&str> = line.split_whitespace().collect();
        if with_modes {
            return words.join(" ");
        }
        let path = words.iter().position(|word| word.starts_with('/')).unwrap();
        format!("{} {}", &words[0][..1], words[path - 3..].join(" "))
    };
    listing.lines().map(columns).collect()
}

/// Checks that files can be stored, and that all chunks get their replicas.
async fn check_that_it_works(cluster: &Cluster) {
    std::fs::write(cluster.directory().join("new"), "new\n").unwrap();
    let new = cluster.directory().join("new");
    printed(&cluster.run_gfs(&["put", "-q", new.to_str().unwrap(), "/a-new-file"]).unwrap());
    assert_eq!(printed(&cluster.run_gfs(&["cat", "/a-new-file"]).unwrap()), "new\n");
    cluster.wait_until_replicated().await.unwrap();
    printed(&cluster.run_gfs(&["fsck"]).unwrap());
    gfs_tests::check_no_alarm(cluster).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn data_of_release_bc98d5d7_is_returned_whole() {
    let mut cluster =
        Cluster::prepare(Shape { chunk_bytes: 256 << 10, closed: false, ..Shape::default() }).unwrap();
    unpack_old_data("bc98d5d7", cluster.directory()).unwrap();
    cluster.restart_all().unwrap();
    cluster.wait_until_up().await.unwrap();
    let run = |arguments: &[&str]| printed(&cluster.run_gfs(arguments).unwrap());
    let report = Report { prefix: format!("{}/", cluster.directory().display()) };
    report.check(&cluster, &[" /last"]);
    assert_eq!(run(&["cat", "/last"]), "last\n");
    assert_eq!(run(&["set", "/tree"]), report.text("settings").unwrap());
    let numbers: String = (1..=300).map(|number| format!("{number}\n")).collect();
    assert_eq!(run(&["cat", "--records", "/tree/deep/moved"]), numbers);

    // The two names of a file still lead to one file, and its snapshot is another one.
    run(&["truncate", "-s", "10", "/tree/large"]);
    assert_eq!(run(&["cat", "/tree/deep/second-name"]), "large 0000");
    assert!(run(&["cat", "/snapshot/large"]).len() == 300_000);
    run(&["undelete", "/folder"]);
    assert_eq!(run(&["cat", "/folder/er/ä [1]"]), "a name\n");
    // The trash names links and FIFOs as what they are.
    run(&["rm", "/tree/pipe", "/tree/nothing"]);
    for (path, mark, kind) in [
        ("/tree/link", " (symlink)", "symlink"),
        ("/tree/pipe", " (fifo)", "fifo"),
        ("/tree/nothing", "", "file"),
    ] {
        let shown = run(&["trash", "list", path]);
        assert!(shown.ends_with(&format!("  {path}{mark}\n")), "{shown}");
        let listed = json_lines(&cluster.run_gfs(&["--json", "trash", "list", path]).unwrap());
        assert_eq!(listed[0]["kind"], kind, "{listed:?}");
    }
    run(&["undelete", "/tree/link"]);
    assert!(run(&["stat", "/tree/link"]).contains("target    deep/small"));
    check_that_it_works(&cluster).await;
}

/// The addresses of a cluster that `gfs dev` has made. Its masters know each other by them.
#[derive(Debug)]
struct SavedAddresses {
    first_port: u16,
    /// Whether three masters of a metadata volume come before the chunkservers.
    has_volume: bool,
    _reserved: PortReservation,
}

impl Hosts for SavedAddresses {
    fn address(&self, name: &str) -> Result<String> {
        let (role, number) = name.rsplit_once('-').context("a name without a number")?;
        let before = match role {
            "master" => 0,
            "shadow" => 3,
            "chunkserver" if self.has_volume => 7,
            _ => 4,
        };
        let address = format!("127.0.0.1:{}", self.first_port + before + number.parse::<u16>()? - 1);
        let is_free = std::net::TcpListener::bind(&address).is_ok();
        ensure!(is_free, "another program uses {address}, which {name} needs");
        Ok(address)
    }

    fn spawn(&self, name: &str, command: &mut Command) -> Result<Child> {
        Loopback.spawn(name, command)
    }
}

/// Opens a cluster of three masters, a shadow and three chunkservers that `gfs dev` has made.
async fn open(commit: &str, state: &str) {
    let clusters = release_at(commit).stored_clusters();
    require!(clusters);
    let unpacked = tempfile::tempdir().unwrap();
    let saved = unpacked.path();
    clusters.unpack(&format!("{state}*"), saved).unwrap();
    let plan = std::fs::read(saved.join(state).join("dev.json")).unwrap();
    let plan: serde_json::Value = serde_json::from_slice(&plan).unwrap();
    let first_port = plan["port"].as_u64().unwrap().try_into().unwrap();
    let has_volume = plan["volumes"] == 1;
    let reserved = eventually("the ports are free", PORTS_TIMEOUT, async || PortReservation::new(first_port));
    let addresses = SavedAddresses { first_port, has_volume, _reserved: reserved.await.unwrap() };
    let shape = Shape { masters: 3, shadows: 1, ..Shape::default() };
    let secured = plan["closed"] == true;
    let mut cluster = Cluster::prepare_on(Shape { closed: secured, ..shape }, Arc::new(addresses)).unwrap();
    if has_volume {
        cluster.prepare_volume("/vol1", 3).unwrap();
    }
    for entry in std::fs::read_dir(saved.join(state)).unwrap().map(Result::unwrap) {
        if entry.path().is_dir() && entry.file_name() != "logs" || entry.file_name() == "token" {
            let name = entry.file_name().to_str().unwrap().replace("vol1-", "volume1-");
            std::fs::rename(entry.path(), cluster.directory().join(name)).unwrap();
        }
    }
    cluster.restart_all().unwrap();
    cluster.wait_for_all_groups().await.unwrap();
    // This file was stored after the report, right before the kill.
    let report = Report { prefix: format!("{}/{state}.", saved.display()) };
    report.check(&cluster, &[" /last"]);
    // The releases that stored a metadata volume also stored these.
    if has_volume {
        check_versions_and_lock(&cluster, &report.text("versions").unwrap());
        check_bucket_settings(&cluster).await;
        run_once(&cluster, "put -q /proc/version /vol1/new", &[]);
    }
    if let Some(stored) = report.text("coded") {
        let forms =
            |chunks: &str| -> Vec<_> { chunks.lines().map(|line| line.contains("(coded 2+1")).collect() };
        let (before, now) = (forms(&stored), forms(&run_once(&cluster, "chunks /coded/large", &[])));
        // The last chunk was too short for the code of earlier releases.
        assert_eq!(now.split_last().unwrap().1, before.split_last().unwrap().1);
    }
    if secured {
        let token = saved.join("closed.alice");
        let cat = |path| cluster.run_gfs(&["--token-file", token.to_str().unwrap(), "cat", path]).unwrap();
        assert_eq!(printed(&cat("/alice/file")).len(), 5);
        assert!(complaint(&cat("/tree/small/7")).contains("/tree/small/7"), "its mode is 0600");
        let mut stranger = cluster.gfs(&["--timeout", "5s", "ls", "/"]).unwrap();
        assert!(!stranger.env("GFS_TOKEN_FILE", "").output().unwrap().status.success());
    }
    check_that_it_works(&cluster).await;
}

fn check_versions_and_lock(cluster: &Cluster, stored: &str) {
    let shown =
        json_lines(&cluster.run_gfs(&["--json", "ls", "--versions", "-R", "/docs", "/vault"]).unwrap());
    assert_eq!(shown.len(), stored.lines().count(), "{shown:?}");
    for (shown, line) in shown.iter().zip(stored.lines()) {
        let stored: serde_json::Map<_, _> = serde_json::from_str(line).unwrap();
        stored.iter().for_each(|(name, value)| assert_eq!(&shown[name], value, "{name} of {line}"));
        let [path, id] = ["path", "version"].map(|name| stored[name].as_str().unwrap());
        if path == "/vault/kept" {
            let refused = cluster.run_gfs(&["rm", "--bypass-governance", "--id", id, path]).unwrap();
            assert!(!refused.status.success() && complaint(&refused).contains("compliance"), "{refused:?}");
        }
        if stored["kind"] == "file" {
            assert_eq!(
                stored["bytes"],
                run_once(cluster, &format!("cat --id {id} {path}"), &[]).len(),
                "{line}"
            );
        }
    }
    run_once(cluster, "set /vault", &["compliance:3000d"]);
}

async fn check_bucket_settings(cluster: &Cluster) {
    let key = Key::new(cluster, &[]);
    let gateway = Gateway::start(cluster).await;
    for (setting, part) in [
        ("policy", "arn:aws:s3:::objects/a/*"),
        ("cors", "<AllowedOrigin>https://example.com</AllowedOrigin>"),
        ("lifecycle", "<Days>3000</Days>"),
    ] {
        let answer = gateway.ask(&key, &format!("GET /objects?{setting}="), &[]);
        assert!(answer.contains(part), "{setting}: {answer}");
    }
    gateway.stop();
}

#[tokio::test(flavor = "multi_thread")]
async fn stopped_cluster_of_the_previous_release_opens_whole() {
    open(Release::previous().commit(), "clean").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn killed_cluster_of_the_previous_release_opens_whole() {
    open(Release::previous().commit(), "killed").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn secured_cluster_of_the_previous_release_opens_whole() {
    open(Release::previous().commit(), "closed").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stopped_cluster_of_release_eb4ebfc1_opens_whole() {
    open("eb4ebfc1", "clean").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn killed_cluster_of_release_eb4ebfc1_opens_whole() {
    open("eb4ebfc1", "killed").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn secured_cluster_of_release_eb4ebfc1_opens_whole() {
    open("eb4ebfc1", "closed").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn clusters_of_release_8a99fd44_open_whole() {
    for state in ["clean", "killed", "closed"] {
        open("8a99fd44", state).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn clusters_of_release_5e3f40ee_open_whole() {
    for state in ["clean", "killed", "closed"] {
        open("5e3f40ee", state).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes; make acceptance runs it"]
async fn large_clusters_of_earlier_releases_open_whole() {
    for commit in ["5ff9131", "bc98d5d7"] {
        for state in ["clean", "killed"] {
            open(commit, state).await;
        }
    }
}
