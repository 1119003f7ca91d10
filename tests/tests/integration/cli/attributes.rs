//! Attributes, links, limits and searches work in the shell as on a local file system.

use std::collections::BTreeSet;
use std::fs::{self, Metadata, Permissions};
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt, symlink};
use std::path::Path;
use std::process::Output;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use gfs_tests::{Cluster, Shape};
use rustix::fs::{CWD, FileType, Mode, XattrFlags, lgetxattr, mknodat, removexattr, setxattr};
use serde_json::Value;

use crate::{complaint, json_lines, printed};

/// A cluster, and its commands.
struct Shell(Cluster);

impl Shell {
    fn run(&self, arguments: &[&str]) -> Output {
        self.0.run_gfs(arguments).unwrap()
    }
    /// Runs a command that must succeed, and returns its output.
    fn ok(&self, arguments: &[&str]) -> String {
        printed(&self.run(arguments))
    }
    /// Runs a command that must fail with this code, and returns its error output.
    fn fails(&self, arguments: &[&str], code: i32) -> String {
        let output = self.run(arguments);
        let complaint = complaint(&output);
        assert_eq!(output.status.code(), Some(code), "{arguments:?}: {complaint}");
        complaint
    }
    fn stat(&self, path: &str) -> Value {
        json_lines(&self.run(&["--json", "stat", path])).remove(0)
    }
    /// A path on this machine.
    fn local(&self, name: &str) -> String {
        self.0.directory().join(name).to_str().unwrap().to_owned()
    }
    /// Stores a file with this content.
    fn store(&self, path: &str, content: &str) {
        let local = self.local("content");
        fs::write(&local, content).unwrap();
        self.ok(&["put", "-f", &local, path]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn attributes_can_be_used_from_the_shell() {
    let shell = Shell(Cluster::start(Shape::default()).await.unwrap());
    modes_and_owners_are_shown_and_changed(&shell);
    times_are_set_and_sorted_by(&shell);
    links_behave_as_on_a_local_disk(&shell);
    archives_keep_everything_and_are_updated(&shell);
    searches_and_sums_cover_a_tree(&shell);
    patterns_never_match_more_than_is_meant(&shell);
    limits_are_kept(&shell);
    lengths_can_be_changed(&shell);
}

fn modes_and_owners_are_shown_and_changed(shell: &Shell) {
    shell.ok(&["mkdir", "-p", "/docs/old"]);
    shell.store("/docs/report", "hello");
    shell.store("/docs/old/report", "hello");
    shell.ok(&["chmod", "600", "/docs/report"]);
    shell.ok(&["chown", "root:4242", "/docs/report"]);
    let line = shell.ok(&["ls", "-l", "/docs/report"]);
    assert!(line.starts_with("-rw------- 1 root 4242 5 2"), "{line}");
    // A file keeps its attributes when its content is replaced.
    shell.store("/docs/report", "hello!");
    let line = shell.ok(&["ls", "-l", "/docs/report"]);
    assert!(line.starts_with("-rw------- 1 root 4242 6 2"), "{line}");
    shell.ok(&["chmod", "-R", "u=rwX,go=", "/docs"]);
    for (path, mode) in [("/docs", "0700"), ("/docs/old", "0700"), ("/docs/old/report", "0600")] {
        assert_eq!(shell.stat(path)["mode"], mode, "{path}");
    }
    shell.ok(&["chown", "-R", "7:8", "/docs"]);
    let old = shell.stat("/docs/old/report");
    assert_eq!((&old["owner"], &old["group"]), (&7.into(), &8.into()));
    shell.fails(&["chmod", "+x", "/docs/missing"], 3);
}

fn times_are_set_and_sorted_by(shell: &Shell) {
    assert!(shell.fails(&["touch", "/new/"], 2).contains("gfs mkdir"));
    shell.ok(&["touch", "-d", "2001-02-03 04:05:06.5", "/docs/report"]);
    let ms = 981_173_106_500_u64;
    assert_eq!(shell.stat("/docs/report")["modified_ms"], ms);
    shell.ok(&["touch", "-r", "/docs/report", "/docs/new"]);
    assert_eq!(
        (&shell.stat("/docs/new")["modified_ms"], &shell.stat("/docs/new")["bytes"]),
        (&ms.into(), &0.into())
    );
    shell.ok(&["touch", "-a", "-d", "@5", "/docs/new"]);
    let new = shell.stat("/docs/new");
    assert_eq!((&new["modified_ms"], &new["accessed_ms"]), (&ms.into(), &5000.into()));
    shell.ok(&["touch", "/docs/new"]);
    assert_eq!(shell.ok(&["ls", "-t", "/docs"]).lines().last(), Some("report"));
    assert_eq!(shell.ok(&["ls", "-tr", "/docs"]).lines().next(), Some("report"));
    assert_eq!(shell.ok(&["ls", "-S", "/docs"]).lines().next(), Some("report"));
    shell.ok(&["touch", "-c", "/docs/missing"]);
    shell.fails(&["stat", "/docs/missing"], 3);
    assert_eq!(shell.ok(&["ls", "-d", "/docs"]), "/docs/\n");
}

fn lengths_can_be_changed(shell: &Shell) {
    shell.store("/docs/text", "hello world");
    shell.ok(&["truncate", "-s", "-6", "/docs/text"]);
    assert_eq!(shell.ok(&["cat", "/docs/text"]), "hello");
    shell.ok(&["truncate", "-s", "+2", "/docs/text"]);
    assert_eq!(shell.ok(&["cat", "/docs/text"]), "hello\0\0");
    shell.ok(&["truncate", "-s", "0", "/docs/text", "/docs/made"]);
    assert_eq!(
        (&shell.stat("/docs/text")["bytes"], &shell.stat("/docs/made")["bytes"]),
        (&0.into(), &0.into())
    );
    let record = shell.local("content");
    shell.ok(&["append", "/docs/text", &record]);
    assert_eq!(
        shell.stat("/docs/text")["bytes"],
        fs::metadata(record).unwrap().len(),
        "the length must be exact after an append"
    );
}

fn links_behave_as_on_a_local_disk(shell: &Shell) {
    shell.ok(&["mkdir", "-p", "/data/v1", "/data/v2"]);
    shell.store("/data/v1/file", "one");
    shell.store("/data/v2/file", "two");
    shell.ok(&["ln", "/data/v1/file", "/data"]);
    assert_eq!(
        (&shell.stat("/data/file")["links"], &shell.stat("/data/file")["id"]),
        (&2.into(), &shell.stat("/data/v1/file")["id"])
    );
    shell.ok(&["rm", "/data/v1/file"]);
    assert_eq!(shell.ok(&["cat", "/data/file"]), "one");
    shell.ok(&["ln", "-s", "v1", "/data/current"]);
    // Without -n, the new link is made in the directory that the old link points to. With -n, it replaces the
    // old link.
    shell.ok(&["ln", "-sf", "v2", "/data/current"]);
    shell.ok(&["rm", "/data/v1/v2"]);
    shell.ok(&["ln", "-sfn", "v2", "/data/current"]);
    assert_eq!(shell.ok(&["cat", "/data/current/file"]), "two");
    assert_eq!(shell.ok(&["ls", "/data/current"]), "file\n");
    let line = shell.ok(&["ls", "-l", "/data/current"]);
    assert!(line.starts_with("lrwxrwxrwx 1 ") && line.ends_with(" /data/current -> v2\n"), "{line}");
    shell.ok(&["ln", "-s", "nowhere", "/data/dangling"]);
    assert_eq!(shell.stat("/data/dangling")["target"], "nowhere");
    shell.fails(&["cat", "/data/dangling"], 3);
    shell.ok(&["rm", "/data/current", "/data/dangling"]);
    assert_eq!(shell.ok(&["cat", "/data/v2/file"]), "two");
}

/// Makes a tree with attributes that `cp -a` keeps.
fn make_tree(root: &Path) {
    fs::create_dir_all(root.join("private")).unwrap();
    fs::write(root.join("script"), "#!/bin/sh").unwrap();
    fs::write(root.join("private/key"), "secret").unwrap();
    symlink("script", root.join("link")).unwrap();
    symlink("private", root.join("to-directory")).unwrap();
    symlink("nowhere", root.join("dangling")).unwrap();
    mknodat(CWD, root.join("fifo"), FileType::Fifo, Mode::from(0o640), 0).unwrap();
    for name in ["script", "private"] {
        setxattr(root.join(name), "user.note", name.as_bytes(), XattrFlags::empty()).unwrap();
    }
    for (name, mode) in [("script", 0o755), ("private/key", 0o400), ("private", 0o700)] {
        fs::set_permissions(root.join(name), Permissions::from_mode(mode)).unwrap();
    }
    let time = UNIX_EPOCH + Duration::new(1_000_000_000, 123_456_789);
    for name in ["script", "private/key", "private", ""] {
        let file = fs::File::open(root.join(name)).unwrap();
        file.set_modified(time).unwrap();
    }
}

/// The attributes of an entry that a copy must keep.
fn kept(path: &Path) -> (u32, Option<SystemTime>, u32, Option<std::path::PathBuf>, Vec<u8>) {
    let metadata: Metadata = path.symlink_metadata().unwrap();
    // Ignore the times of links: they have no meaning, although `cp -a` sets them.
    let modified = (!metadata.is_symlink()).then(|| metadata.modified().unwrap());
    (metadata.mode(), modified, metadata.uid(), fs::read_link(path).ok(), note(path))
}

/// The extended attribute of an entry; empty if it has none.
fn note(path: &Path) -> Vec<u8> {
    let mut value = [0; 100];
    let length = lgetxattr(path, "user.note", &mut value[..]).unwrap_or(0);
    value[..length].to_vec()
}

fn archives_keep_everything_and_are_updated(shell: &Shell) {
    let source = shell.local("tree");
    let copy = shell.local("tree-copy");
    make_tree(Path::new(&source));
    let put = ["--json", "put", "-a", &source, "/tree"];
    let tally = json_lines(&shell.run(&put)).remove(0);
    assert_eq!(
        (&tally["files"], &tally["directories"], &tally["skipped"]),
        (&6.into(), &2.into(), &0.into())
    );
    shell.ok(&["get", "-a", "/tree", &copy]);
    for name in ["", "script", "private", "private/key", "link", "to-directory", "dangling", "fifo"] {
        assert_eq!(kept(&Path::new(&source).join(name)), kept(&Path::new(&copy).join(name)), "{name:?}");
    }
    assert!(Path::new(&copy).join("fifo").symlink_metadata().unwrap().file_type().is_fifo());
    // Only changed files are sent again.
    fs::write(Path::new(&source).join("script"), "#!/bin/bash").unwrap();
    let again = ["--json", "put", "-af", &format!("{source}/."), "/tree"];
    let tally = json_lines(&shell.run(&again)).remove(0);
    assert_eq!(
        (&tally["files"], &tally["unchanged"], &tally["failed"]),
        (&1.into(), &5.into(), &0.into()),
        "{tally}"
    );
    let back = ["--json", "get", "-af", "/tree/.", &copy];
    let tally = json_lines(&shell.run(&back)).remove(0);
    assert_eq!(
        (&tally["files"], &tally["unchanged"], &tally["failed"]),
        (&1.into(), &5.into(), &0.into()),
        "{tally}"
    );
    assert_eq!(fs::read_to_string(Path::new(&copy).join("script")).unwrap(), "#!/bin/bash");
    // A local file is also updated if only an attribute has changed.
    let key = Path::new(&source).join("private");
    setxattr(&key, "user.note", b"new", XattrFlags::empty()).unwrap();
    removexattr(Path::new(&source).join("script"), "user.note").unwrap();
    shell.ok(&again);
    shell.ok(&back);
    assert_eq!(
        ["private", "script"].map(|name| note(&Path::new(&copy).join(name))),
        [b"new".to_vec(), vec![]]
    );
    // Without -a, links to files are followed; other links and special files are skipped.
    let plain = shell.local("tree-plain");
    let output = shell.run(&["get", "-r", "/tree", &plain]);
    printed(&output);
    assert_eq!(fs::read_to_string(Path::new(&plain).join("link")).unwrap(), "#!/bin/bash");
    assert_eq!(complaint(&output).matches("skipped").count(), 3, "{}", complaint(&output));
}

fn searches_and_sums_cover_a_tree(shell: &Shell) {
    shell.ok(&["mkdir", "-p", "/logs/2026-11", "/logs/2026-12"]);
    shell.store("/logs/2026-11/a.log", "12345");
    shell.store("/logs/2026-12/a.log", "1234567890");
    shell.store("/logs/2026-12/b.txt", "1");
    shell.ok(&["touch", "-d", "30d", "/logs/2026-11/a.log"]);
    for (conditions, found) in [
        (&["--name", "*.log"][..], "/logs/2026-11/a.log\n/logs/2026-12/a.log\n"),
        (&["--name", "*.log", "--newer", "7d"], "/logs/2026-12/a.log\n"),
        (&["--type", "f", "--older", "7d"], "/logs/2026-11/a.log\n"),
        (&["--type", "f", "--size", "+5"], "/logs/2026-12/a.log\n"),
        (&["--type", "f", "--size", "-5"], "/logs/2026-12/b.txt\n"),
        (&["--type", "f", "--newer", "/logs/2026-11/a.log", "--size", "1"], "/logs/2026-12/b.txt\n"),
        (&["--type", "d", "--max-depth", "1"], "/logs\n/logs/2026-11\n/logs/2026-12\n"),
        (&["--max-depth", "0"], "/logs\n"),
    ] {
        assert_eq!(shell.ok(&[&["find", "/logs"], conditions].concat()), found, "{conditions:?}");
    }
    assert_eq!(shell.ok(&["find", "/logs/2026-11", "-0"]), "/logs/2026-11\0/logs/2026-11/a.log\0");
    assert_eq!(shell.ok(&["du", "/logs"]), "5\t/logs/2026-11\n11\t/logs/2026-12\n16\t/logs\n");
    assert_eq!(shell.ok(&["du", "-sh", "/logs/2026-*"]), "5\t/logs/2026-11\n11\t/logs/2026-12\n");
    assert_eq!(shell.ok(&["ls", "/logs/2026-*/*.log"]), "/logs/2026-11/a.log\n/logs/2026-12/a.log\n");
}

fn patterns_never_match_more_than_is_meant(shell: &Shell) {
    shell.ok(&["mkdir", "/odd"]);
    for name in ["/odd/report [1].pdf", "/odd/report 1.pdf", "/odd/.hidden"] {
        shell.store(name, name);
    }
    shell.ok(&["rm", "/odd/report [1].pdf"]);
    shell.fails(&["rm", "/odd/report [1].pdf"], 3);
    assert_eq!(
        shell.ok(&["cat", "/odd/report [1].pdf"]),
        "/odd/report 1.pdf",
        "`cat` takes a missing name as a pattern"
    );
    assert!(shell.fails(&["rm", "/odd/x*"], 3).contains("/odd/x*: nothing matches this pattern"));
    shell.ok(&["rm", "-f", "/odd/x*"]);
    shell.ok(&["rm", "/odd/*"]);
    assert_eq!(shell.ok(&["ls", "/odd"]), ".hidden\n");
}

fn limits_are_kept(shell: &Shell) {
    shell.ok(&["mkdir", "/small"]);
    shell.ok(&["set", "/small", "max-entries=2", "max-bytes=1KiB", "replication=1", "trash=1d"]);
    let shown = shell.ok(&["set", "/small"]);
    for part in
        ["replication  1\n", "trash        1d\n", "max-bytes    1.0 KiB, 0 B used", "max-entries  2, 0 used"]
    {
        assert!(shown.contains(part), "{shown}");
    }
    shell.store("/small/a", "1");
    shell.ok(&["mkdir", "/small/b"]);
    assert!(shell.fails(&["mkdir", "/small/c"], 1).contains("quota of /small"));
    shell.ok(&["set", "/small", "max-entries=none"]);
    shell.ok(&["mkdir", "/small/c"]);
    assert!(shell.fails(&["truncate", "-s", "1T", "/small/a"], 1).contains("quota of /small"));
    shell.fails(&["set", "/small/a", "max-bytes=1G"], 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn recursive_chmod_takes_few_log_entries() {
    let shell = Shell(Cluster::start(Shape { masters: 1, ..Shape::default() }).await.unwrap());
    shell.ok(&["mkdir", "/tree"]);
    let client = shell.0.connect().await.unwrap();
    let paths: Vec<_> = (0..200).map(|number| format!("/tree/{number}")).collect();
    for path in &paths {
        client.write(path.clone(), "").await.unwrap();
    }
    shell.ok(&["chmod", "-R", "750", "/tree"]);
    // Each log entry has its own change counter.
    let mut counters = BTreeSet::new();
    for path in &paths {
        let file = client.attributes(path.as_str()).await.unwrap();
        assert_eq!(file.mode, 0o750, "{path}");
        counters.insert(file.change);
    }
    assert!(counters.len() <= paths.len() / 4, "{} log entries", counters.len());
}
