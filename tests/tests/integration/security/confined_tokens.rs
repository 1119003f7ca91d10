//! Tokens that are confined to a directory, or to backups (docs/run/security.md).

mod every_call;

use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use gfs_tests::{Cluster, Mounted, Need, Shape, TIMEOUT, eventually, require};

use crate::files::conditions::until_cluster_version_is_newest;
use crate::security::permissions::add_user;
use crate::{complaint, json_lines, printed};

const DENIED: i32 = 7;

/// Runs a script in the cluster's local directory, in which `gfs` has this token.
fn script(cluster: &Cluster, token: &Path, text: &str) -> Output {
    let gfs = cluster.gfs(&[]).unwrap();
    let mut shell = Command::new("sh");
    shell.envs(gfs.get_envs().filter_map(|(name, value)| Some((name, value?))));
    shell.env("GFS_TOKEN_FILE", token).env("PROGRAM", gfs.get_program()).env_remove("GFS_PARENT_PID");
    shell.args(["-euc", &format!("gfs() {{ \"$PROGRAM\" \"$@\"; }}; umask 022; {text}")]);
    shell.env("LC_ALL", "C").current_dir(cluster.directory()).output().unwrap()
}

#[track_caller]
fn as_admin(cluster: &Cluster, text: &str) -> String {
    printed(&script(cluster, &cluster.token_file().unwrap(), text))
}

#[track_caller]
fn assert_denied(cluster: &Cluster, token: &Path, text: &str) {
    let refused = script(cluster, token, text);
    assert_eq!(refused.status.code(), Some(DENIED), "{text}: {refused:?}");
}

/// A secured cluster with `/k/own` and `/k/other`, and the token of a host with root that is confined to the first.
async fn neighbours() -> (Cluster, PathBuf) {
    let cluster = Cluster::start(Shape { closed: true, ..Shape::default() }).await.unwrap();
    as_admin(&cluster, "gfs mkdir -p /k/own /k/other; gfs chmod 700 /k; echo secret | gfs put - /k/other/f");
    let token = add_user(&cluster, &["pod", "--host", "--root", "--directory", "/k/own"]);
    (cluster, token)
}

/// A new volume reaches the newest cluster version only after some seconds, and until then such tokens are refused.
async fn add_volumes(cluster: &mut Cluster, paths: &[&str]) {
    for path in paths {
        cluster.add_volume(path, 1).await.unwrap();
    }
    let newest = until_cluster_version_is_newest(&cluster.connect().await.unwrap()).await;
    let have_risen = async || {
        let volumes = json_lines(&cluster.run_gfs(&["volume", "list", "--json"])?);
        anyhow::ensure!(volumes.iter().all(|volume| volume["version"] == newest), "{volumes:?}");
        Ok(())
    };
    eventually("the volumes have the newest version", TIMEOUT, have_risen).await.unwrap();
    add_user(cluster, &["first", "--backup", "--replace"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn shell_works_in_the_directory_and_nowhere_else() {
    let (cluster, token) = neighbours().await;
    let pod = |text| printed(&script(&cluster, &token, text));
    assert!(pod("gfs whoami").contains("only in /k/own"));
    assert!(as_admin(&cluster, "gfs user list --json").contains(r#""directory":"/k/own""#));
    let shown = pod(
        "mkdir -p tree/d; echo a >tree/d/f; head -c 2500000 /dev/urandom >tree/large
         gfs put -r tree /k/own; gfs put -r tree/. /k/own; gfs mkdir -p /k/own /k/own/x/y; gfs touch /k/own/t
         gfs snapshot /k/own/tree /k/own/copy; gfs mv /k/own/copy /k/own/x; gfs ln /k/own/t /k/own/u
         gfs get -r /k/own back; cmp back/x/copy/large tree/large; gfs rm -r /k/own/tree; gfs du /k/own; gfs stat /k/own
         gfs lock /k/own/t -- true; gfs ls '/k/own/*' >/dev/null; gfs find /k/own; gfs trash list",
    );
    assert!(shown.contains("/k/own/x/copy/d/f") && shown.contains("/k/own/tree"), "{shown}");
    as_admin(&cluster, "gfs snapshot /k/other/f /k/other/gone; gfs rm /k/other/gone");
    assert!(!pod("gfs trash list").contains("other"));
    for text in [
        "gfs ls /",
        "gfs ls /k",
        "gfs cat /k/other/f",
        "gfs cat /k/other/missing",
        "gfs find /",
        "gfs du /k",
        "gfs watch /k/other",
        "gfs ln -s ../other /k/own/link; gfs cat /k/own/link/f",
        "gfs snapshot /k/other /k/own/stolen",
        "gfs mv /k/own/t /k/t",
        "gfs rm -r /k/own",
        "gfs set /k/own max-bytes=1TiB",
        "gfs key list",
        "gfs cluster status",
    ] {
        assert_denied(&cluster, &token, text);
    }

    as_admin(&cluster, "gfs mv /k/own /k/moved; gfs mkdir /k/own");
    assert_denied(&cluster, &token, "gfs ls /k/own");
    assert_denied(&cluster, &token, "gfs ls /k/moved");
    let token = add_user(&cluster, &["pod", "--replace"]);
    assert_eq!(printed(&script(&cluster, &token, "gfs ls /k/own")), "");
    assert_denied(&cluster, &token, "gfs ls /k/other");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_real_directory_can_confine() {
    let (cluster, _) = neighbours().await;
    as_admin(&cluster, "gfs ln -s k /link; gfs user add ann --uid 2001 --directory /k/own");
    let refusal = |text: &str| complaint(&script(&cluster, &cluster.token_file().unwrap(), text));
    for (path, why) in [
        ("/", "can't be confined"),
        ("/k/missing", "not found"),
        ("/k/other/f", "directory"),
        ("/link/own", "/link"),
    ] {
        let refusal = refusal(&format!("gfs user add x --host --directory {path}"));
        assert!(refusal.contains(why), "{path}: {refusal}");
    }
    assert!(refusal("gfs key create --user ann").contains("confined"));
}

#[tokio::test(flavor = "multi_thread")]
async fn mounts_share_a_directory_with_its_quota_and_locks() {
    require!(Need::Fuse);
    let (cluster, token) = neighbours().await;
    as_admin(&cluster, "gfs set /k/own max-bytes=64MiB max-entries=100 trash=0s");
    let unsaved = cluster.directory().join("unsaved");
    let flags =
        ["--token-file", token.to_str().unwrap(), "--unsaved-directory", unsaved.to_str().unwrap(), "/k/own"];
    let first = Mounted::new(&cluster, "a", &flags).unwrap();
    let second = Mounted::new(&cluster, "b", &flags).unwrap();
    let pod = |text| printed(&script(&cluster, &token, text));
    assert_eq!(pod("stat -f -c '%b %c %d' a").trim(), "16384 100 100");
    let shown = pod(
        "chmod 2770 a; mkdir a/d; echo one >a/d/f; mv a/d/f a/f; ln a/f a/g; ls -a a >/dev/null; cat b/g
         flock a/f sh -c '! flock -n b/f true'; flock -w 30 b/f true
         exec 3<>a/open; echo two >&3; sync a/open; exec 4<a/open; rm a/open; echo three >&3; sync /dev/fd/3; cat <&4",
    );
    assert_eq!(shown.trim(), "one\ntwo\nthree");
    // Writers that meet at the border of a chunk wait for a lock, which lies in the root.
    pod("for m in a b; do (for i in $(seq 30); do head -c 60000 /dev/zero >>$m/log; done) & done; wait");
    let is_counted = async || {
        let shown = pod("stat -c %s a/log; stat -f -c '%c %d' a");
        anyhow::ensure!(shown.trim() == "3600000\n100 96", "{shown}");
        Ok(())
    };
    eventually("the mount shows all appends, and four names", TIMEOUT, is_counted).await.unwrap();
    first.stop().unwrap();
    second.stop().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn confinement_holds_in_volumes() {
    let (mut cluster, above) = neighbours().await;
    add_volumes(&mut cluster, &["/k2/v", "/hidden"]).await;
    as_admin(&cluster, "gfs mkdir /k2/v/own /k2/v/other; gfs touch /k2/v/other/f /hidden/f /k2/f");
    let inside = add_user(&cluster, &["inside", "--host", "--root", "--directory", "/k2/v/own"]);
    let at_top = add_user(&cluster, &["top", "--host", "--root", "--directory", "/k2/v"]);
    let around = add_user(&cluster, &["around", "--host", "--root", "--directory", "/k2"]);
    for (token, top) in [(&inside, "/k2/v/own"), (&at_top, "/k2/v"), (&around, "/k2")] {
        let text = format!(
            "echo a | gfs put -f - /k2/v/own/f; gfs cat /k2/v/own/f; gfs du {top}; gfs trash list; gfs find {top}"
        );
        assert!(printed(&script(&cluster, token, &text)).contains("/k2/v/own/f"));
        for text in ["gfs ls /hidden", "gfs cat /k/other/f", "gfs trash list /hidden"] {
            assert_denied(&cluster, token, text);
        }
    }
    for (token, path) in
        [(&inside, "/k2/v"), (&inside, "/k2/v/other/f"), (&at_top, "/k2/f"), (&above, "/k2/v")]
    {
        assert_denied(&cluster, token, &format!("gfs stat {path}"));
    }
    let fs = gfs_client::fs::Gfs::connect(cluster.masters()).token_file(&inside).await.unwrap();
    let listed: Vec<String> =
        fs.admin().volumes().await.unwrap().into_iter().map(|volume| volume.path).collect();
    assert_eq!(listed, ["/k2/v"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn token_for_backups_makes_them_and_nothing_else() {
    let (mut cluster, _) = neighbours().await;
    add_volumes(&mut cluster, &["/v"]).await;
    let token = add_user(&cluster, &["nightly", "--backup"]);
    let text =
        "gfs backup all.backup --encrypt-to \"$(gfs backup-key backup.key)\"; test -s all.backup.volume-1";
    let made = script(&cluster, &token, text);
    assert!(
        made.status.success() && !String::from_utf8_lossy(&made.stderr).contains("could not record"),
        "{made:?}"
    );
    let status = cluster.connect().await.unwrap().admin().check_status().await.unwrap();
    assert!(status.last_backup_ms.is_some());
    for text in
        ["gfs ls /", "gfs cat /k/other/f", "gfs user list", "gfs user add x --admin", "gfs invite master"]
    {
        assert_denied(&cluster, &token, text);
    }
}
