//! Versions and object locks in the shell, on mounts, in metadata volumes and in backups (docs/use/versions.md, promise P13).

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::process::{Output, Stdio};

use gfs_client::fs::Changes;
use gfs_tests::{Cluster, Mounted, Need, Shape, require};
use rustix::fs::XattrFlags;
use rustix::io::Errno;

use crate::security::authentication::{Person, assert_refused, closed, json_of, start_with_input};
use crate::{complaint, json_lines, printed};

fn run(cluster: &Cluster, line: &str) -> Output {
    cluster.run_gfs(&line.split(' ').collect::<Vec<_>>()).unwrap()
}

#[track_caller]
fn ok(cluster: &Cluster, line: &str) -> String {
    let output = run(cluster, line);
    assert!(output.status.success(), "{line}: {}", complaint(&output));
    printed(&output)
}

#[track_caller]
fn fails(cluster: &Cluster, line: &str, code: i32, part: &str) {
    let output = run(cluster, line);
    assert!(output.status.code() == Some(code) && complaint(&output).contains(part), "{line}: {output:?}");
}

fn put(cluster: &Cluster, path: &str, text: &str) {
    let mut command = cluster.gfs(&["put", "-f", "-", path]).unwrap();
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    printed(&start_with_input(&mut command, text).wait_with_output().unwrap());
}

/// One field of each line of `gfs ls --versions`.
fn listed(cluster: &Cluster, arguments: &str, field: &str) -> Vec<String> {
    let lines = json_lines(&run(cluster, &format!("ls --versions --json {arguments}")));
    lines.iter().map(|line| line[field].as_str().unwrap().to_owned()).collect()
}

/// The contents of the versions of a path, the newest first, with `-` for a delete marker.
fn history(cluster: &Cluster, path: &str) -> String {
    let read = |(id, kind): (String, String)| match &*kind {
        "marker" => "-".to_owned(),
        _ => ok(cluster, &format!("cat {path} --id {id}")),
    };
    let versions = listed(cluster, path, "version").into_iter().zip(listed(cluster, path, "kind"));
    versions.map(read).collect::<Vec<_>>().join(" ")
}

#[tokio::test(flavor = "multi_thread")]
async fn shell_lists_restores_and_removes_versions() {
    let cluster = &Cluster::start(Shape::default()).await.unwrap();
    ok(cluster, "mkdir -p /docs/sub/empty");
    put(cluster, "/docs/a", "zero");
    ok(cluster, "set /docs versions=on");
    assert!(ok(cluster, "set /docs/sub").contains("on, by a directory above"));
    assert_eq!(json_of(cluster, &["stat", "/docs"])["versions"], "on");
    put(cluster, "/docs/a", "one");
    put(cluster, "/docs/new", "two");
    ok(cluster, "mv -f /docs/new /docs/a");
    fails(cluster, "undelete /docs/a", 4, "--id");
    ok(cluster, "rm /docs/a");
    ok(cluster, "trash empty");
    assert_eq!(history(cluster, "/docs/a"), "- two one zero");
    let ids = listed(cluster, "/docs/a", "version");
    assert_eq!(ids[3], "null");
    assert_eq!(ok(cluster, "du -s --versions /docs"), "10\t/docs\n");
    assert_eq!(json_of(cluster, &["set", "/docs"])["old_versions"], 4);
    fails(cluster, &format!("cat /docs/a --id {}", ids[0]), 2, "delete marker");
    fails(cluster, "cat /docs/a --id e9999", 3, "no such version");
    fails(cluster, "undelete /docs/a --to /b", 2, "own path");
    fails(cluster, "ls --versions /docs/never", 3, "not found");
    fails(cluster, "set /docs versions=off", 1, "versions=suspended");
    fails(cluster, "set /docs/sub versions=on", 2, "inside another");
    fails(cluster, &format!("retain /docs/a --id {}", ids[1]), 2, "object lock");

    ok(cluster, &format!("undelete /docs/a --id {}", ids[0]));
    assert_eq!(history(cluster, "/docs/a"), "two one zero");
    ok(cluster, "undelete /docs/a --id null");
    assert_eq!(history(cluster, "/docs/a"), "zero two one");
    ok(cluster, "rm /docs/a --id null");
    assert_eq!(ok(cluster, "cat /docs/a"), "two");

    // A tree is removed file by file, and comes back whole.
    put(cluster, "/docs/sub/b", "b");
    ok(cluster, "ln -s b /docs/sub/link");
    ok(cluster, "rm -r /docs/sub");
    assert_eq!(listed(cluster, "/docs", "path"), ["/docs/a", "/docs/a", "/docs/sub"]);
    assert_eq!(listed(cluster, "-R /docs/sub", "kind"), ["marker", "file"]);
    ok(cluster, "undelete /docs/sub");
    assert_eq!(ok(cluster, "ls /docs/sub"), "b\nempty/\nlink\n");
    assert!(complaint(&run(cluster, "snapshot /docs /copy")).contains("only the current files"));
    ok(cluster, "rm -r --all-versions /docs/sub");
    assert_eq!(listed(cluster, "-R /docs", "path"), ["/docs/a", "/docs/a"]);

    // While versions are suspended, the newest file is in the trash.
    ok(cluster, "set /docs versions=suspended");
    put(cluster, "/docs/a", "three");
    ok(cluster, "rm /docs/a");
    ok(cluster, "undelete /docs/a");
    assert_eq!(history(cluster, "/docs/a"), "three two one");
    ok(cluster, "rm -r /docs");
    ok(cluster, "undelete /docs");
    assert_eq!(history(cluster, "/docs/a"), "three two one");
    ok(cluster, "rm --all-versions /docs/a");
    ok(cluster, "set /docs versions=off");
}

#[tokio::test(flavor = "multi_thread")]
async fn list_of_versions_goes_on_across_pages() {
    const MARKERS: usize = 1100;
    let cluster = &Cluster::start(Shape::default()).await.unwrap();
    let fs = cluster.connect().await.unwrap();
    ok(cluster, "mkdir /v");
    ok(cluster, "set /v versions=on");
    let paths = std::iter::repeat_n("/v/b", MARKERS).chain(["/v/a/x", "/v/c/x"]);
    futures::future::try_join_all(paths.map(|path| fs.mark_deleted(path))).await.unwrap();
    for path in ["/v/a0", "/v/b", "/v/d"] {
        fs.write(path, "").await.unwrap();
    }
    let expected = [&["/v/a0"][..], &["/v/b"; MARKERS + 1], &["/v/d", "/v/a", "/v/c"]].concat();
    assert_eq!(listed(cluster, "/v", "path"), expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn no_command_of_an_administrator_removes_a_compliance_version() {
    let cluster = &Cluster::start(closed()).await.unwrap();
    ok(cluster, "mkdir -p /above/vault");
    fails(cluster, "set /above/vault retention=compliance:1d", 2, "lock=on");
    ok(cluster, "set /above/vault lock=on retention=compliance:1d longest-retention=1y");
    assert!(ok(cluster, "set /above/vault").contains("compliance:1d, longest-retention 1y"));
    let local = cluster.directory().join("tree");
    fs::create_dir(&local).unwrap();
    fs::write(local.join("a"), "one").unwrap();
    fs::write(local.join("large"), vec![7; 3 << 20]).unwrap();
    let has_xattr = rustix::fs::setxattr(local.join("a"), "user.k", b"v", XattrFlags::empty()).is_ok();
    ok(cluster, &format!("put -a {} /above/vault/d", local.display()));
    let extended = cluster.connect().await.unwrap().extended("/above/vault/d/a").await.unwrap();
    assert_eq!(extended.contains_key("user.k"), has_xattr);
    put(cluster, "/plain", "plain");
    let (file, id) = ("/above/vault/d/a", &listed(cluster, "/above/vault/d/a", "version")[0]);
    assert!(ok(cluster, &format!("stat {file}")).contains("compliance until"));
    for (line, part) in [
        (format!("rm {file} --id {id} --bypass-governance"), "compliance"),
        (format!("retain {file} --clear --bypass-governance"), "compliance"),
        (format!("retain {file} --compliance 1h"), "compliance"),
        ("rm -r --all-versions --bypass-governance /above/vault".to_owned(), "compliance"),
        (format!("truncate -s 0 {file}"), "can't be changed"),
        (format!("chmod 0 {file}"), "can't be changed"),
        (format!("append {file} {}/a", local.display()), "can't be changed"),
        (format!("mv {file} /out"), "can't be changed"),
        (format!("ln {file} /out"), "can't be changed"),
        (format!("mv -f /plain {file}"), "gfs put"),
        ("snapshot /plain /above/vault/copy".to_owned(), "gfs put"),
        ("mv /above /other".to_owned(), "object lock"),
        ("rm -r /above".to_owned(), "object lock"),
        ("fsck --release-orphans".to_owned(), "--even-locked"),
    ] {
        fails(cluster, &line, 7, part);
    }
    fails(cluster, &format!("retain {file} --compliance 2y"), 2, "longest-retention");
    fails(cluster, "set /above/vault versions=suspended", 2, "stay on");
    put(cluster, file, "two");
    ok(cluster, "rm -r /above/vault/d");
    ok(cluster, "trash empty");
    fails(cluster, "rm -r --all-versions /above/vault/d", 7, "compliance");
    assert_eq!(history(cluster, file), "- two one");
    // A marker has no retention, and can't get one.
    fails(cluster, &format!("retain {file} --legal-hold on"), 2, "delete marker");
    ok(cluster, &format!("rm {file} --id {}", listed(cluster, file, "version")[0]));
    ok(cluster, "rm -r /above/vault/d");
    ok(cluster, "undelete /above/vault/d");
    assert_eq!(ok(cluster, &format!("cat {file}")), "two");
    ok(cluster, "fsck --release-orphans --even-locked");
}

#[tokio::test(flavor = "multi_thread")]
async fn governance_and_legal_hold_bind_a_user() {
    let cluster = &Cluster::start(closed()).await.unwrap();
    let ann = Person::with_token(cluster, "ann", &["--uid", "1501"]);
    let as_ann = |line: &str| ann.run_with_input(&line.split(' ').collect::<Vec<_>>(), "text");
    cluster.connect().await.unwrap().create_dir("/ann").changes(Changes::new().owner(1501)).await.unwrap();
    assert_eq!(as_ann("set /ann lock=on").status.code(), Some(7));
    ok(cluster, "set /ann lock=on");
    for line in
        ["mkdir /ann/d", "put - /ann/d/a", "retain /ann/d/a --governance 1d --legal-hold on", "rm -r /ann/d"]
    {
        printed(&as_ann(line));
    }
    let id = &listed(cluster, "/ann/d/a", "version")[1];
    assert!(printed(&as_ann("ls --versions -R /ann")).contains(" UTC, legal hold)"));
    assert_eq!(printed(&as_ann(&format!("cat /ann/d/a --id {id}"))), "text");
    assert_refused(&as_ann(&format!("rm /ann/d/a --id {id} --bypass-governance")), "an administrator");
    printed(&as_ann("undelete /ann/d"));
    fails(cluster, "rm -r --all-versions --bypass-governance /ann", 7, "legal hold");
    printed(&as_ann("retain /ann/d/a --legal-hold off"));
    ok(cluster, "rm -r --all-versions --bypass-governance /ann");
    assert_eq!(ok(cluster, "find / --name ann --max-depth 1"), "");
}

#[tokio::test(flavor = "multi_thread")]
async fn mount_makes_versions_and_refuses_changes_of_locked_files() {
    require!(Need::Fuse);
    let cluster = &Cluster::start(Shape::default()).await.unwrap();
    ok(cluster, "mkdir /v /vault");
    ok(cluster, "set /v versions=on");
    ok(cluster, "set /vault lock=on retention=governance:1d");
    put(cluster, "/vault/a", "kept");
    for flags in [&[][..], &["--fast-close"]] {
        let name = format!("m{}", flags.len());
        let mount = Mounted::new(cluster, &name, flags).unwrap();
        let (top, vault) = (mount.point().join("v").join(&name), mount.point().join("vault"));
        fs::create_dir(&top).unwrap();
        for text in ["one", "two"] {
            fs::write(top.join("new"), text).unwrap();
            fs::rename(top.join("new"), top.join("a")).unwrap();
        }
        File::options().append(true).open(top.join("a")).unwrap().write_all(b"+").unwrap();
        let reader = File::open(top.join("a")).unwrap();
        fs::remove_dir_all(&top).unwrap();
        assert_eq!(io::read_to_string(reader).unwrap(), "two+");

        let (file, outside) = (vault.join("a"), mount.point().join("outside"));
        fs::write(&outside, "x").unwrap();
        let refused = [
            File::options().append(true).open(&file).map(drop),
            File::options().write(true).open(&file).map(drop),
            fs::write(&file, "new"),
            fs::set_permissions(&file, fs::Permissions::from_mode(0o600)),
            fs::rename(&file, vault.join("b")),
            fs::rename(&outside, &file),
            fs::rename(&vault, mount.point().join("moved")),
            fs::hard_link(&file, mount.point().join("link")),
            symlink("a", vault.join("link")),
        ];
        let creations = (0..40).map(|number| fs::write(vault.join(number.to_string()), "x"));
        for (number, result) in refused.into_iter().chain(creations).enumerate() {
            assert_eq!(result.err().as_ref().and_then(Errno::from_io_error), Some(Errno::PERM), "{number}");
        }
        assert_eq!(fs::read_to_string(&file).unwrap(), "kept");
        mount.stop().unwrap();
        assert_eq!(history(cluster, &format!("/v/{name}/a")), "- two+ one");
    }
    assert_eq!(history(cluster, "/vault/a"), "kept");
}

#[tokio::test(flavor = "multi_thread")]
async fn volume_has_versions_and_fill_drops_none_silently() {
    let mut cluster = Cluster::start(Shape::default()).await.unwrap();
    cluster.add_volume("/new", 1).await.unwrap();
    cluster.add_volume("/vault", 1).await.unwrap();
    let cluster = &cluster;
    ok(cluster, "mkdir -p /old/v");
    ok(cluster, "set /old/v versions=on");
    put(cluster, "/old/v/a", "one");
    fails(cluster, "volume fill /new --from /old", 2, "--without-versions");
    ok(cluster, "volume fill /new --from /old --without-versions");
    ok(cluster, "set /new versions=on");
    put(cluster, "/new/v/a", "two");
    ok(cluster, "rm -r /new/v");
    assert_eq!(history(cluster, "/new/v/a"), "- two one");
    assert_eq!(json_of(cluster, &["du", "-s", "/"])["old_version_bytes"], 6);
    ok(cluster, "undelete /new/v");
    assert_eq!(ok(cluster, "cat /new/v/a"), "two");

    ok(cluster, "set /vault lock=on retention=governance:1d");
    put(cluster, "/vault/a", "kept");
    ok(cluster, "rm /vault/a");
    ok(cluster, "undelete /vault/a");
    assert!(ok(cluster, "retain /vault/a").contains("governance until"));
    fails(cluster, "rm -r --all-versions /vault", 7, "--bypass-governance");
    fails(cluster, "fsck --release-orphans", 7, "--even-locked");
    ok(cluster, "rm -r --all-versions --bypass-governance /vault");
    assert_eq!(ok(cluster, "ls --versions /vault"), "");
}

#[tokio::test(flavor = "multi_thread")]
async fn restored_backup_has_versions_and_locks() {
    let mut cluster = Cluster::start(Shape::default()).await.unwrap();
    ok(&cluster, "mkdir /vault");
    ok(&cluster, "set /vault lock=on retention=compliance:1d");
    put(&cluster, "/vault/a", "one");
    put(&cluster, "/vault/a", "two");
    let before = ok(&cluster, "ls --versions /vault");
    let backup = cluster.directory().join("backup").display().to_string();
    ok(&cluster, &format!("backup {backup} --unencrypted"));
    let (data, address) = (cluster.data_of("master-1"), cluster.address_of("master-1").unwrap());
    cluster.kill("master-1").unwrap();
    cluster.empty_data("master-1", false).unwrap();
    ok(&cluster, &format!("restore {backup} --data {} --listen {address}", data.display()));
    cluster.restart_all().unwrap();
    cluster.wait_until_up().await.unwrap();
    assert_eq!(ok(&cluster, "ls --versions /vault"), before);
    assert_eq!(history(&cluster, "/vault/a"), "two one");
    fails(&cluster, "rm --all-versions /vault/a", 7, "compliance");
    fails(&cluster, "fsck --release-orphans", 7, "--even-locked");
}
