//! What a secured cluster leaves behind: its audit log, and encrypted backups.

use gfs_tests::{Cluster, Role, Shape, TIMEOUT, eventually};
use serde_json::Value;

use crate::{complaint, json_lines, printed};

fn one_master(closed: bool) -> Shape {
    Shape { masters: 1, shadows: 0, chunkservers: 1, closed, ..Shape::default() }
}

pub(super) fn audit_text(cluster: &Cluster) -> String {
    let file = cluster.data_of(&cluster.names(Role::Master)[0]).join("audit/0000000001.jsonl");
    std::fs::read_to_string(file).unwrap_or_default()
}

#[tokio::test]
async fn audit_log_has_changes_logins_and_refusals() {
    let cluster = Cluster::start(one_master(true)).await.unwrap();
    let added = printed(&cluster.run_gfs(&["user", "add", "eye", "--monitor"]).unwrap());
    let token = added.split_whitespace().find(|word| word.starts_with("gfs-token-")).unwrap();
    let token_file = cluster.directory().join("eye");
    std::fs::write(&token_file, token).unwrap();
    let fs = cluster.connect().await.unwrap();
    let directory = fs.create_dir("/photos").await.unwrap();
    let file = fs.create((directory.id, "cat")).await.unwrap();
    fs.set_extended("/photos/cat", "user.note", "a private value").await.unwrap();
    file.truncate(0).await.unwrap();
    fs.attributes("/photos").await.unwrap();
    let mut refused = cluster.gfs(&["backup", "-", "--unencrypted"]).unwrap();
    assert!(!refused.env("GFS_TOKEN_FILE", &token_file).output().unwrap().status.success());
    let mut stranger = cluster.gfs(&["ls", "/"]).unwrap();
    stranger.env_remove("GFS_TOKEN_FILE").env("HOME", cluster.directory());
    assert!(!stranger.output().unwrap().status.success());
    fs.remove((directory.id, "cat")).await.unwrap();

    let text = eventually("the removal is in the audit log", TIMEOUT, async || {
        let text = audit_text(&cluster);
        anyhow::ensure!(text.contains("Files/Remove") && text.ends_with('\n'), "{text}");
        Ok(text)
    });
    let text = text.await.unwrap();
    let lines: Vec<Value> = text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let line_of = |call: &str| {
        lines.iter().rfind(|line| line["call"] == call).unwrap_or_else(|| panic!("no {call} in {text}"))
    };
    for call in ["Files/Make", "Files/SetExtended", "Files/Truncate", "Files/Remove"] {
        let line = line_of(call);
        assert!(
            line["user"] == "tester" && line["path"] == "/photos/cat" && line["result"] == "ok",
            "{line}"
        );
        assert!(line["index"].is_u64() && line["token"].is_u64() && line["address"].is_string(), "{line}");
    }
    for call in ["Master/OpenSession", "Access/PutUser", "Access/Enroll"] {
        assert_eq!(line_of(call)["result"], "ok");
    }
    let is_refused =
        |user: Value| lines.iter().any(|line| line["result"] == "refused" && line["user"] == user);
    assert!(is_refused("eye".into()) && is_refused(Value::Null), "{text}");
    assert!(
        !text.contains("Files/Look") && !text.contains("private value") && !text.contains(token),
        "{text}"
    );
}

#[tokio::test]
async fn unsecured_cluster_has_no_audit_log_and_clear_backups() {
    let cluster = Cluster::start(one_master(false)).await.unwrap();
    printed(&cluster.run_gfs(&["mkdir", "/a"]).unwrap());
    assert!(cluster.run_gfs(&["backup", "-"]).unwrap().stdout.starts_with(b"gfs-backup\n"));
    assert!(!cluster.data_of(&cluster.names(Role::Master)[0]).join("audit").exists());
}

#[tokio::test]
async fn backup_of_a_secured_cluster_needs_its_key() {
    let cluster = Cluster::start(one_master(true)).await.unwrap();
    let run = |arguments: &[&str]| {
        cluster.gfs(arguments).unwrap().current_dir(cluster.directory()).output().unwrap()
    };
    let path = |name: &str| cluster.directory().join(name);
    assert!(complaint(&run(&["backup", "saved"])).contains("gfs backup-key"));
    assert!(!path("saved").exists());
    assert!(run(&["backup", "-", "--unencrypted"]).stdout.starts_with(b"gfs-backup\n"));

    let public = printed(&run(&["backup-key", "right"]));
    assert_eq!(printed(&run(&["backup-key", "right"])), public, "a key is never replaced");
    printed(&run(&["backup-key", "wrong"]));
    let made = json_lines(&run(&["backup", "saved", "--json", "--encrypt-to", public.trim()]));
    assert_eq!(made[0]["encrypted_to"][0], public.trim());
    let saved = std::fs::read(path("saved")).unwrap();
    assert!(saved.starts_with(b"age-encryption.org/v1\n"));
    std::fs::write(path("cut"), &saved[..saved.len() - 1]).unwrap();

    let restore =
        |more: &[&str]| run(&[&["restore", "--data", "new", "--listen", "127.0.0.1:1"], more].concat());
    assert!(complaint(&restore(&["saved"])).contains("add --key FILE"));
    assert!(complaint(&restore(&["saved", "--key", "wrong"])).contains("can't decrypt this backup"));
    assert!(complaint(&restore(&["cut", "--key", "right"])).contains("damaged or incomplete"));
    assert!(printed(&restore(&["saved", "--key", "right"])).starts_with("restored"));
}
