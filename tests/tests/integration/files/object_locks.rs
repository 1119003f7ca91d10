//! The masters keep old versions and locked files, whatever clients and earlier releases ask for.

use std::process::Command;
use std::time::Duration;

use anyhow::ensure;
use gfs_client::fs::{DefaultRetention, ErrorKind, Gfs, ObjectLock, RetentionMode, Versioning};
use gfs_tests::{Cluster, Release, Shape, TIMEOUT, eventually, require};

use crate::s3::keys::{Gateway, Key};
use crate::security::authentication::{json_of, operate};

/// A cluster in which each file of `/vault` gets a compliance retention of a day.
async fn start_with_vault(shape: Shape) -> (Cluster, Gfs) {
    let cluster = Cluster::start(Shape { chunkservers: 3, ..shape }).await.unwrap();
    let fs = cluster.connect().await.unwrap();
    fs.create_dir("/vault").await.unwrap();
    let day = DefaultRetention::new(RetentionMode::Compliance, Duration::from_secs(86_400));
    fs.set_object_lock("/vault", ObjectLock::new().with_default(day)).await.unwrap();
    (cluster, fs)
}

/// The content of each version of a path, the newest first, and `-` for a delete marker.
async fn contents(fs: &Gfs, path: &str) -> Vec<String> {
    let mut found = Vec::new();
    for version in fs.versions(path).await.unwrap() {
        found.push(match &version.file {
            Some(file) => {
                String::from_utf8(fs.file_from_attributes(file).unwrap().read().await.unwrap().into())
                    .unwrap()
            }
            None => "-".to_owned(),
        });
    }
    found
}

#[tokio::test(flavor = "multi_thread")]
async fn emptying_the_trash_leaves_all_versions() {
    let (cluster, fs) = start_with_vault(Shape::default()).await;
    fs.create_dir("/v").await.unwrap();
    fs.set_versioning("/v", Versioning::On).await.unwrap();
    for path in ["/v/f", "/vault/f", "/plain"] {
        for text in ["one", "two"] {
            fs.write(path, text).await.unwrap();
        }
        fs.remove(path).await.unwrap();
    }
    operate(&cluster, &["trash", "empty"]);
    let is_collected = async || {
        let chunks = cluster.status().await?.chunks;
        ensure!(chunks == 4, "{chunks} chunks");
        Ok(())
    };
    eventually("only the chunks of the plain file are gone", TIMEOUT, is_collected).await.unwrap();
    for path in ["/v/f", "/vault/f"] {
        assert_eq!(contents(&fs, path).await, ["-", "two", "one"]);
    }
    let status = json_of(&cluster, &["cluster", "status"]);
    let figures =
        ["old_versions", "old_version_bytes", "locked_directories"].map(|name| status[name].as_u64());
    assert_eq!(figures, [6, 12, 1].map(Some));
    operate(&cluster, &["fsck"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn lease_from_before_the_lock_changes_no_byte() {
    let (cluster, fs) = start_with_vault(Shape::default()).await;
    let writer = cluster.connect().await.unwrap();
    fs.create_dir("/vault/.gfs-uploads").await.unwrap();
    // A hold would keep a deleted file writable.
    let file = writer.create("/vault/.gfs-uploads/u").await.unwrap().hold().await.unwrap();
    for (offset, text) in [(0, "fin"), (3, "al")] {
        file.write_at(offset, text).await.unwrap();
    }
    fs.rename("/vault/.gfs-uploads/u", "/vault/f").await.unwrap();
    assert_eq!(file.write_at(0, "xx").await.unwrap_err().kind(), ErrorKind::Protected);
    assert_eq!(file.append("xx").await.unwrap_err().kind(), ErrorKind::Protected);
    assert_eq!(file.truncate(1).await.unwrap_err().kind(), ErrorKind::Protected);
    assert_eq!(fs.attributes("/vault/f").await.unwrap().length, Some(5));
    fs.remove("/vault/f").await.unwrap();
    assert_eq!(file.write_at(0, "xx").await.unwrap_err().kind(), ErrorKind::Protected);
    assert_eq!(contents(&fs, "/vault/f").await, ["-", "final"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn earlier_release_cannot_get_around_a_lock() {
    let release = Release::with_cluster_version(8);
    require!(release);
    let program = release.program().unwrap();
    let (cluster, fs) = start_with_vault(Shape { closed: false, ..Shape::default() }).await;
    let s3 = Gateway::start(&cluster).await;
    let old = |line: &str| {
        let mut command = Command::new(program.path());
        command.env_clear().env("GFS_MASTERS", cluster.masters().join(",")).args(line.split(' '));
        command.env("GFS_PARENT_PID", std::process::id().to_string());
        command
    };
    let (older, key) = (Gateway::start_by(old("gateway")).await, Key::new(&cluster, &[]));
    let succeeds = |gateway: &Gateway, request: &str, flags: &[&str]| {
        gateway.ask(&key, request, flags).starts_with("HTTP/1.1 20")
    };
    assert!(succeeds(&s3, "PUT /vault/d/f", &["--data-binary", "one"]));
    let first = fs.attributes("/vault/d/f").await.unwrap();

    let onto_itself =
        ["x-amz-copy-source: vault/d/f", "x-amz-metadata-directive: REPLACE", "content-type: a/b"];
    assert!(!succeeds(&older, "PUT /vault/d/f", &onto_itself.map(|header| ["--header", header]).concat()));
    assert!(!succeeds(&older, "DELETE /vault", &[]));
    for line in [
        "rm -r /vault",
        "rm -r /vault/d",
        "mv /vault /elsewhere",
        "mv /vault/d/f /f",
        "truncate -s 0 /vault/d/f",
        "chmod 0 /vault/d/f",
    ] {
        let output = old(line).output().unwrap();
        // The code 2 would mean that the command line is wrong.
        assert!(![Some(0), Some(2)].contains(&output.status.code()), "{line}: {output:?}");
    }
    assert_eq!(fs.attributes("/vault/d/f").await.unwrap().changed, first.changed);

    // What it stores and deletes makes versions, which get the default retention.
    assert!(succeeds(&older, "PUT /vault/d/f", &["--data-binary", "two"]));
    assert!(succeeds(&older, "DELETE /vault/d/f", &[]));
    assert!(!succeeds(&older, "DELETE /vault", &[]));
    assert!(old("trash empty").output().unwrap().status.success());
    assert_eq!(contents(&fs, "/vault/d/f").await, ["-", "two", "one"]);
    for version in fs.versions("/vault/d/f").await.unwrap().iter().skip(1) {
        let removed = fs.remove_version("/vault/d/f", version.id).bypass_governance().await;
        assert_eq!(removed.unwrap_err().kind(), ErrorKind::Protected);
    }
}
