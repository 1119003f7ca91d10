//! Appends that an earlier mount has kept on the local disk.

use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Command, Stdio};

use gfs_client::fs::EntryId;
use gfs_tests::{Cluster, Mounted, Need, Role, Shape, TIMEOUT, eventually, require};
use serde_json::json;

/// Lets a mount store what is kept in `directory`. Returns the files that it has made beside others, with their contents.
async fn store_kept(cluster: &Cluster, unsaved: &Path, directory: &Path) -> Vec<String> {
    let mounted = Mounted::new(cluster, "next", &["--unsaved-directory", unsaved.to_str().unwrap()]).unwrap();
    let are_stored = async || {
        anyhow::ensure!(std::fs::read_dir(directory)?.next().is_none(), "changes are left");
        Ok(())
    };
    eventually("the kept changes are stored", TIMEOUT, are_stored).await.unwrap();
    let mut beside = Vec::new();
    for entry in std::fs::read_dir(mounted.point()).unwrap().map(Result::unwrap) {
        if let Some((name, _)) = entry.file_name().to_str().unwrap().split_once(".unsaved-") {
            beside.push(format!("{name}: {}", std::fs::read_to_string(entry.path()).unwrap()));
        }
    }
    mounted.stop().unwrap();
    beside.sort();
    beside
}

#[tokio::test(flavor = "multi_thread")]
async fn stopped_mounts_append_is_told_from_an_equal_one() {
    require!(Need::Fuse);
    let mut cluster = Cluster::start(Shape::default()).await.unwrap();
    let fs = cluster.connect().await.unwrap();
    let unsaved = cluster.directory().join("unsaved");
    let flags = ["--timeout", "5s", "--unsaved-directory", unsaved.to_str().unwrap()];
    let mounted = Mounted::new(&cluster, "stopped", &flags).unwrap();
    // A close would make the mount give up the append, and so would a redirection. So the shell only traces its steps.
    let script = "exec >>log; printf 'one '; sync log; set -x; read go; printf 'two '; read end";
    let mut shell = Command::new("sh");
    shell
        .args(["-c", &format!("cd \"$0\"; {script}")])
        .arg(mounted.point())
        .stdin(Stdio::piped())
        .stderr(Stdio::piped());
    let mut shell = shell.spawn().unwrap();
    let mut steps = BufReader::new(shell.stderr.take().unwrap()).lines().map(Result::unwrap);
    assert!(steps.any(|step| step.ends_with("read go")));
    let servers = cluster.names(Role::Chunkserver);
    servers.iter().for_each(|server| cluster.pause(server).unwrap());
    writeln!(shell.stdin.as_ref().unwrap()).unwrap();
    assert!(steps.any(|step| step.ends_with("read end")));
    let error = mounted.stop().unwrap_err();
    assert!(error.to_string().contains("the next mount"), "{error}");
    shell.wait().unwrap();
    servers.iter().for_each(|server| cluster.resume(server).unwrap());
    cluster.wait_until_up().await.unwrap();
    fs.open("/log").await.unwrap().append("two ").await.unwrap();
    assert_eq!(store_kept(&cluster, &unsaved, &unsaved.join(fs.cluster_id().to_string())).await, [""; 0]);
    assert_eq!(fs.read("/log").await.unwrap(), "one two two ");
}

#[tokio::test(flavor = "multi_thread")]
async fn unanswered_append_is_stored_once() {
    require!(Need::Fuse);
    let cluster = Cluster::start(Shape::default()).await.unwrap();
    let fs = cluster.connect().await.unwrap();
    let unsaved = cluster.directory().join("unsaved");
    let directory = unsaved.join(fs.cluster_id().to_string());
    std::fs::create_dir_all(&directory).unwrap();
    let without_id = |offset: u64| json!({"offset": offset, "length": 4});
    let expired = |offset: u64| json!({"offset": offset, "length": 4, "attempt": {"session": 999_999, "sequence": 1_u64 << 63, "chunk": 0}});
    let cases = [
        ("/lost", without_id(4), "one ", "one two three"),
        ("/arrived", without_id(4), "one two ", "one two three"),
        ("/overtaken", without_id(4), "one six ", "one six two three"),
        ("/among-others", without_id(4), "one six two ", "one six two three"),
        ("/empty", without_id(0), "", "two three"),
        // The append may have arrived, and the file been emptied since.
        ("/expired", expired(0), "", "three"),
        ("/expired-arrived", expired(0), "two ", "two three"),
        ("/changed", json!(null), "one ", "one six two three"),
        ("/interrupted", json!(null), "one ", "one six "),
    ];
    for (path, unconfirmed, before, _) in &cases {
        fs.write(*path, *before).await.unwrap();
        let entry = fs.attributes(*path).await.unwrap();
        let about = json!({
            "file": entry.id.raw(), "path": path, "change": entry.change, "is_new": false, "mode": 0, "writes": [],
            "unconfirmed": unconfirmed, "place": [EntryId::ROOT.raw(), &path[1..]],
        });
        let about = about.to_string();
        let mut kept = b"gfs-kept\x01\0\0\0".to_vec();
        kept.extend(u32::try_from(about.len()).unwrap().to_le_bytes());
        kept.extend(format!("{about}two three").into_bytes());
        kept.extend(crc32fast::hash(&kept).to_le_bytes());
        let local = directory.join(entry.id.raw().to_string());
        std::fs::write(&local, kept).unwrap();
        if unconfirmed.is_null() {
            fs.open(*path).await.unwrap().append("six ").await.unwrap();
        }
        if *path == "/interrupted" {
            std::fs::write(local.with_extension("begun"), "").unwrap();
        }
    }
    let beside = store_kept(&cluster, &unsaved, &directory).await;
    for (path, _, _, after) in cases {
        assert_eq!(fs.read(path).await.unwrap(), after, "{path}");
    }
    // Equal bytes may be another client's.
    let in_doubt = [
        "among-others: two ",
        "arrived: two ",
        "expired-arrived: two ",
        "expired: two ",
        "interrupted: two three",
    ];
    assert_eq!(beside, in_doubt);
}
