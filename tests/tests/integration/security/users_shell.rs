//! The shell of a plain user on a secured cluster: modes of copies, quotas, forbidden directories, and what refusals say.

use std::fs;
use std::io::Write;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use futures::TryStreamExt;
use gfs_client::fs::Changes;
use gfs_tests::{Role, TIMEOUT, eventually};
use serde_json::Value;

use crate::security::permissions::Homes;
use crate::{complaint, printed};

const DENIED: i32 = 7;

/// A script that runs in the cluster's local directory, in which `gfs` has this token.
fn script(homes: &Homes, token: &Path, text: &str) -> Command {
    let gfs = homes.cluster.gfs(&[]).unwrap();
    let mut shell = Command::new("sh");
    shell.envs(gfs.get_envs().filter_map(|(name, value)| Some((name, value?))));
    shell.env("GFS_TOKEN_FILE", token).env("PROGRAM", gfs.get_program()).env_remove("GFS_PARENT_PID");
    shell.args(["-euc", &format!("gfs() {{ \"$PROGRAM\" \"$@\"; }}; umask 022; {text}")]);
    shell.current_dir(homes.cluster.directory());
    shell
}
fn alice(homes: &Homes, text: &str) -> Output {
    script(homes, &homes.alice, text).output().unwrap()
}
fn bob(homes: &Homes, text: &str) -> Output {
    script(homes, &homes.bob, text).output().unwrap()
}

/// The modes of entries in the cluster, in octal.
async fn modes(homes: &Homes, directory: &str, names: &[&str]) -> String {
    let fs = homes.cluster.connect().await.unwrap();
    let mut modes = Vec::new();
    for name in names {
        modes.push(format!("{:o}", fs.attributes(format!("{directory}{name}")).await.unwrap().mode));
    }
    modes.join(" ")
}

#[tokio::test(flavor = "multi_thread")]
async fn copies_are_never_more_open_than_their_sources() {
    let homes = Homes::start().await;
    printed(&alice(
        &homes,
        "mkdir -p tree/fixed && cd tree && echo a >key && echo b >program && echo c >fixed/all
         head -c 1100000 /dev/urandom >large
         chmod 600 key large; chmod 4775 program; chmod 666 fixed/all; chmod 555 fixed; chmod 710 . && cd ..
         gfs put -r tree /alice/tree && gfs get -r /alice/tree back
         umask 077; gfs put -r tree /alice/hidden && gfs get -r /alice/tree hidden",
    ));
    let names = ["", "/key", "/large", "/program", "/fixed", "/fixed/all"];
    let local = |top: &str| {
        let mode = |name| homes.cluster.directory().join(format!("{top}{name}")).metadata().unwrap().mode();
        names.map(|name| format!("{:o}", mode(name) & 0o7777)).join(" ")
    };
    assert_eq!([modes(&homes, "/alice/tree", &names).await, local("back")], ["710 600 600 755 555 644"; 2]);
    assert_eq!(
        [modes(&homes, "/alice/hidden", &names).await, local("hidden")],
        ["700 600 600 700 500 600"; 2]
    );
    printed(&alice(
        &homes,
        "chmod -R u+w tree back hidden
         echo new | gfs put -f - /alice/tree/key; gfs put - /alice/tree/redirected <tree/key",
    ));
    assert_eq!(modes(&homes, "/alice/tree/", &["key", "redirected"]).await, "600 600");
}

#[tokio::test(flavor = "multi_thread")]
async fn copies_are_private_before_they_are_complete() {
    let homes = Homes::start().await;
    printed(&alice(&homes, "mkdir -m 700 private; echo a >private/f; mkfifo pipe; gfs mkdir /alice/open"));
    // The pipe keeps the command from its end, at which directories get their attributes.
    for (sources, directory) in [("private", "/alice/open/private"), ("private/.", "/alice/open")] {
        let command = format!("exec \"$PROGRAM\" put -rp {sources} pipe /alice/open");
        let mut put = script(&homes, &homes.alice, &command).spawn().unwrap();
        let fs = homes.cluster.connect().await.unwrap();
        let is_stored = async || Ok(fs.attributes(format!("{directory}/f")).await?);
        eventually("the file is stored", TIMEOUT, is_stored).await.unwrap();
        put.kill().unwrap();
        put.wait().unwrap();
        assert_eq!(modes(&homes, directory, &[""]).await, "700");
    }

    let mut put = script(&homes, &homes.alice, "umask 027; gfs put - /alice/large");
    let mut put = put.stdin(Stdio::piped()).spawn().unwrap();
    put.stdin.as_mut().unwrap().write_all(&vec![7; 3 << 20]).unwrap();
    let fs = homes.cluster.connect().await.unwrap();
    let unfinished = fs.list("/alice").prefix(".gfs-put-").stream().try_next().await.unwrap();
    assert_eq!(unfinished.unwrap().mode, 0o600);
    assert!(put.wait().unwrap().success());
    assert_eq!(modes(&homes, "/alice/large", &[""]).await, "640");
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_that_create_honour_the_umask() {
    let homes = Homes::start().await;
    for (umask, expected) in [("002", "775 775 775 664 664 664 664"), ("077", "700 700 700 600 600 600 600")]
    {
        printed(&alice(
            &homes,
            &format!(
                "umask {umask}; top=/alice/{umask}; gfs mkdir -p $top/a /alice; gfs mkdir $top/b; gfs touch $top/c
                 gfs truncate -s 0 $top/d; echo a | gfs append $top/e -; echo a | gfs put - $top/f"
            ),
        ));
        let names = ["", "/a", "/b", "/c", "/d", "/e", "/f"];
        assert_eq!(modes(&homes, &format!("/alice/{umask}"), &names).await, expected);
    }
    assert_eq!(modes(&homes, "/alice", &[""]).await, "755");
}

#[tokio::test(flavor = "multi_thread")]
async fn quota_limits_what_its_user_keeps() {
    let homes = Homes::start().await;
    printed(&homes.cluster.run_gfs(&["set", "/alice", "max-bytes=1500000"]).unwrap());
    let refusal = |text| {
        let refused = alice(&homes, text);
        assert!(!refused.status.success(), "{text}");
        complaint(&refused)
    };
    assert!(printed(&alice(&homes, "gfs set /alice")).contains("only administrators see a lifecycle"));
    assert!(refusal("gfs set /alice trash=3650d").contains("/alice: under a quota"));
    assert!(refusal("head -c 1600000 /dev/urandom | gfs put - /alice/f").contains("quota of /alice"));
    printed(&alice(&homes, "head -c 800000 /dev/urandom >file; gfs put file /alice/f; gfs rm /alice/f"));
    let full = refusal("gfs put file /alice/g");
    assert!(full.contains("including those in the trash") && full.contains("gfs trash empty"), "{full}");
    assert!(printed(&alice(&homes, "gfs --json set /alice")).contains("\"trash_bytes\":800000"));
    printed(&alice(&homes, "gfs trash empty /alice; gfs put file /alice/g"));

    // A chunk that exists has room, but is written only while the quota holds.
    printed(&alice(&homes, "head -c 250000 file >part; for n in 1 2 3; do gfs append /alice/log part; done"));
    assert!(refusal("echo a | gfs append /alice/log -").contains("quota of /alice"));
}

#[tokio::test(flavor = "multi_thread")]
async fn forbidden_directory_is_reported_and_the_rest_is_done() {
    let homes = Homes::start().await;
    printed(&alice(&homes, "gfs touch /alice/notes; gfs chmod 700 /alice"));
    printed(&bob(
        &homes,
        "echo text | gfs put - /bob/notes; gfs mkdir -p /bob/tree/a/b/c; gfs touch /bob/tree/a/b/c/f
         gfs ln -s /alice/notes /bob/link",
    ));
    for (command, done, closed) in [
        ("ls -R /", "/bob/notes", "/alice"),
        ("find / --name notes", "/bob/notes", "/alice"),
        ("du /", "/bob/tree", "/alice"),
        ("cat '/*/notes'", "text", "/alice/notes"),
        ("cat '/*/n*'", "text", "/alice"),
        ("--json chmod 640 '/alice/[1]' /bob/notes", "/bob/notes", "/alice/[1]"),
        ("get -r /bob copy || { cat copy/notes; exit 7; }", "text", "/bob/link"),
    ] {
        let output = bob(&homes, &format!("gfs {command}"));
        assert_eq!(output.status.code(), Some(DENIED), "{command}: {output:?}");
        assert!(String::from_utf8_lossy(&output.stdout).contains(done), "{command}: {output:?}");
        assert!(complaint(&output).contains(&format!("denied: {closed}: ")), "{command}: {output:?}");
    }

    let names = ["", "/a", "/a/b", "/a/b/c", "/a/b/c/f"];
    printed(&bob(&homes, "gfs chmod -R 0 /bob/tree"));
    assert_eq!(modes(&homes, "/bob/tree", &names).await, "0 0 0 0 0");
    printed(&bob(&homes, "gfs chmod -R u+rwX /bob/tree"));
    assert_eq!(modes(&homes, "/bob/tree", &names).await, "700 700 700 700 600");
    printed(&bob(&homes, "gfs chmod 600 /bob/tree/a"));
    let skipped = bob(&homes, "gfs set -R /bob replication=2");
    assert_eq!(skipped.status.code(), Some(DENIED));
    assert!(complaint(&skipped).contains("denied: /bob/tree/a: "), "{skipped:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn refusals_name_the_path_that_was_typed() {
    let homes = Homes::start().await;
    printed(&alice(
        &homes,
        "echo a >file; gfs put file /alice/f; gfs chmod 600 /alice/f; gfs mkdir /alice/d",
    ));
    printed(&alice(&homes, "head -c 1100000 /dev/urandom >large; gfs chmod 700 /alice/d"));
    printed(&bob(&homes, "gfs touch /bob/f"));
    for (command, path) in [
        ("cat @", "/alice/f"),
        ("get @ copy", "/alice/f"),
        ("get @ -", "/alice/f"),
        ("chunks @", "/alice/f"),
        ("append @ file", "/alice/f"),
        ("truncate -s 0 @", "/alice/f"),
        ("touch @", "/alice/f"),
        ("chmod 644 @", "/alice/f"),
        ("chown 2002 @", "/alice/f"),
        ("set @ replication=2", "/alice/f"),
        ("mkdir @", "/alice/new"),
        ("mkdir -p @", "/alice/new/below"),
        ("put large @", "/alice/large"),
        ("ln -s a @", "/alice/link"),
        ("ln -sf a @", "/alice/f"),
        ("rm @", "/alice/d/e/f"),
        ("mv /bob/f @", "/alice/d/e/f"),
        ("snapshot /bob/f @", "/alice/d/e/f"),
    ] {
        let refused = bob(&homes, &format!("gfs {}", command.replace('@', path)));
        assert_eq!(refused.status.code(), Some(DENIED), "{command}: {refused:?}");
        assert!(complaint(&refused).contains(&format!("denied: {path}: ")), "{command}: {refused:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn audit_lines_have_the_real_path() {
    let homes = Homes::start().await;
    let admin = homes.cluster.connect().await.unwrap();
    admin.write("/secret", "abc").changes(Changes::new().mode(0o600)).await.unwrap();
    admin.create_dir("/closed").mode(0o700).await.unwrap();
    printed(&bob(
        &homes,
        "gfs cat /secret || gfs ls /closed || gfs ln -s /tmp /bob/link
         gfs touch /tmp/a /tmp/b; gfs rm /tmp/a; gfs undelete /tmp/a --to /bob/link/c
         gfs rm /bob/link/b; gfs trash empty /tmp/b; gfs mkdir /bob/end",
    ));
    let file = homes.cluster.data_of(&homes.cluster.names(Role::Master)[0]).join("audit/0000000001.jsonl");
    let read = async || {
        let text = fs::read_to_string(&file)?;
        anyhow::ensure!(text.contains("/bob/end") && text.ends_with('\n'), "{text}");
        Ok(text)
    };
    let text = eventually("the last change is in the audit log", TIMEOUT, read).await.unwrap();
    let lines: Vec<Value> = text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    for (call, result, path) in [
        ("Master/Locate", "refused", "/secret"),
        ("Files/Browse", "refused", "/closed"),
        ("Master/Undelete", "ok", "/tmp/a"),
        ("Files/Remove", "ok", "/tmp/b"),
        ("Master/Expedite", "ok", "/tmp/b"),
    ] {
        let is_it = |line: &Value| line["call"] == call && line["result"] == result && line["path"] == path;
        assert!(lines.iter().any(is_it), "no {call} of {path} in {text}");
    }
    assert!(lines.iter().any(|line| line["target"] == "/tmp/c"), "{text}");
}
