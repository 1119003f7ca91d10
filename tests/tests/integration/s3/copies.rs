//! `CopyObject` of sources that change, or are large.

use std::time::UNIX_EPOCH;

use gfs_client::fs::{Changes, Gfs};
use gfs_tests::{Cluster, Shape};

use crate::s3::keys::{Gateway, Key};

async fn keep_linking_to(fs: Gfs, release: &str) {
    let link = format!("/builds/{release}.link");
    loop {
        fs.symlink(release, &link).await.unwrap();
        fs.rename(&link, "/builds/current").replace().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn copy_is_one_object_while_a_link_changes_back_and_forth() {
    let cluster = Cluster::start(Shape::default()).await.unwrap();
    let (s3, key) = (Gateway::start(&cluster).await, Key::new(&cluster, &[]));
    let fs = cluster.connect().await.unwrap();
    let releases = ["short", "much-longer"];
    for release in releases {
        let same_time = Changes::new().modified(UNIX_EPOCH);
        fs.write(format!("/builds/{release}/app"), release).parents().changes(same_time).await.unwrap();
    }
    fs.symlink("short", "/builds/current").await.unwrap();
    let linking = releases.map(|release| tokio::spawn(keep_linking_to(fs.clone(), release)));
    for _ in 0..60 {
        let answer = s3.ask(&key, "PUT /builds/copy", &["--header", "x-amz-copy-source: builds/current/app"]);
        assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
        let copy = fs.read_to_string("/builds/copy").await.unwrap();
        assert!(releases.contains(&copy.as_str()), "{copy:?}");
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
    let (file, last) = (fs.create("/builds/large").parents().replication(1).await.unwrap(), 520 << 20);
    file.write_at(last, "end").await.unwrap();
    let answer = s3.ask(&key, "PUT /builds/copy", &["--header", "x-amz-copy-source: builds/large"]);
    assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
    assert_eq!(fs.open("/builds/copy").await.unwrap().read_at(last, 10).await.unwrap(), "end");
}
