//! `CopyObject` of sources that change, or are large.

use std::time::UNIX_EPOCH;

use gfs_client::fs::{Changes, Gfs};
use gfs_tests::{Cluster, Shape};

use crate::s3::keys::{Gateway, Key};

const TOO_LARGE_FOR_ONE_COMMAND: u64 = 520 << 20;

async fn keep_linking_to(fs: Gfs, release: &str) {
    let link = format!("/builds/{release}.link");
    loop {
        fs.symlink(release, &link).await.unwrap();
        fs.rename(&link, "/builds/current").replace().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn copy_is_one_object_while_a_link_changes_back_and_forth() {
    copy_through_a_changing_link(0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn large_copy_is_one_object_while_a_link_changes_back_and_forth() {
    copy_through_a_changing_link(TOO_LARGE_FOR_ONE_COMMAND).await;
}

/// Each source has a gap of `gap_bytes`, and then the name of its release.
async fn copy_through_a_changing_link(gap_bytes: u64) {
    let cluster = Cluster::start(Shape::default()).await.unwrap();
    let (s3, key) = (Gateway::start(&cluster).await, Key::new(&cluster, &[]));
    let fs = cluster.connect().await.unwrap();
    let releases = ["short", "much-longer"];
    for release in releases {
        let path = format!("/builds/{release}/app");
        let file = fs.create(&path).parents().replication(1).await.unwrap();
        file.write_at(gap_bytes, release).await.unwrap();
        // A snapshot ends the leases, so that the file no longer changes.
        fs.copy(&path, format!("{path}.kept")).await.unwrap();
        fs.change(&path, Changes::new().modified(UNIX_EPOCH)).await.unwrap();
    }
    fs.symlink("short", "/builds/current").await.unwrap();
    let linking = releases.map(|release| tokio::spawn(keep_linking_to(fs.clone(), release)));
    for _ in 0..60 {
        let answer = s3.ask(&key, "PUT /builds/copy", &["--header", "x-amz-copy-source: builds/current/app"]);
        assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
        let copy = fs.open("/builds/copy").await.unwrap().read_at(gap_bytes, 100).await.unwrap();
        assert!(releases.iter().any(|release| copy == *release), "{copy:?}");
        let length = fs.attributes("/builds/copy").await.unwrap().length;
        assert_eq!(length, Some(gap_bytes + u64::try_from(copy.len()).unwrap()));
    }
    for task in linking {
        task.abort();
        assert!(task.await.unwrap_err().is_cancelled());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn object_with_too_many_chunks_for_one_command_is_copied() {
    let cluster = Cluster::start(Shape::default()).await.unwrap();
    let (s3, key) = (Gateway::start(&cluster).await, Key::new(&cluster, &[]));
    let fs = cluster.connect().await.unwrap();
    let file = fs.create("/builds/large").parents().replication(1).await.unwrap();
    let last = TOO_LARGE_FOR_ONE_COMMAND;
    file.write_at(last, "end").await.unwrap();
    let answer = s3.ask(&key, "PUT /builds/copy", &["--header", "x-amz-copy-source: builds/large"]);
    assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
    assert_eq!(fs.open("/builds/copy").await.unwrap().read_at(last, 10).await.unwrap(), "end");
    // A condition refuses a copy that may be of another object.
    let flags = ["--header", "x-amz-copy-source: builds/large", "--header", "x-amz-copy-source-if-match: *"];
    let answer = s3.ask(&key, "PUT /builds/conditional", &flags);
    assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
}
