//! Masters that are restored from a backup lose nothing, whichever form the chunks have got since.

use gfs_client::fs::{Changes, Coding};
use gfs_tests::set_code;

use super::{CHUNK_BYTES, CodedCluster, random_bytes};
use crate::security::authentication::operate;

/// Leaves room to grow in the second chunk.
const LENGTH: usize = 2 * CHUNK_BYTES - 100_000;

/// Writes to a file, and to its expected content.
async fn write(coded: &CodedCluster, path: &str, content: &mut Vec<u8>, offset: usize, length: usize) {
    let bytes = random_bytes(length, offset as u64);
    let file = coded.fs.open(path).await.unwrap();
    file.write_at(offset as u64, &bytes).await.unwrap();
    file.flush().await.unwrap();
    content.resize(content.len().max(offset + length), 0);
    content[offset..offset + length].copy_from_slice(&bytes);
}

#[tokio::test(flavor = "multi_thread")]
async fn restored_masters_find_the_newest_form_of_each_chunk() {
    let mut coded = CodedCluster::start("2+2", 5).await;
    let fs = coded.fs.clone();
    for directory in ["/later", "/cold/back"] {
        fs.create_dir(directory).await.unwrap();
    }
    let original = random_bytes(LENGTH, 1);
    let paths = [
        "/later/same",
        "/later/appended",
        "/cold/back/appended",
        "/cold/appended",
        "/cold/grown",
        "/cold/copied",
        "/cold/cut",
    ];
    for path in paths {
        fs.upload(path, &original[..]).await.unwrap();
    }
    for path in &paths[2..] {
        coded.until_coded(path).await;
    }
    fs.copy("/cold/copied", "/cold/snapshot").await.unwrap();
    let backup = coded.cluster.directory().join("backup").display().to_string();
    operate(&coded.cluster, &["backup", &backup, "--unencrypted"]);

    let mut files = paths.map(|path| (path, original.clone()));
    fs.change("/cold/back", Changes::new().coding(Coding::none())).await.unwrap();
    for (path, content) in &mut files {
        match path.rsplit('/').next().unwrap() {
            "appended" => write(&coded, path, content, LENGTH, 5000).await,
            "grown" => write(&coded, path, content, LENGTH, CHUNK_BYTES).await,
            "copied" => write(&coded, path, content, 7, 5000).await,
            "cut" => {
                content.truncate(CHUNK_BYTES - 7);
                fs.open(*path).await.unwrap().truncate(content.len() as u64).await.unwrap();
            }
            _ => {}
        }
    }
    set_code(&fs, "/later", "2+2".parse().unwrap()).await.unwrap();
    for path in paths {
        if path.starts_with("/cold/back") {
            coded.until_replicated(path).await;
        } else {
            coded.until_coded(path).await;
        }
    }

    let cluster = &mut coded.cluster;
    cluster.kill("master-1").unwrap();
    cluster.empty_data("master-1", false).unwrap();
    let (data, address) = (cluster.data_of("master-1"), cluster.address_of("master-1").unwrap());
    operate(cluster, &["restore", &backup, "--data", data.to_str().unwrap(), "--listen", &address]);
    cluster.restart("master-1").unwrap();
    coded.assert_content("/cold/snapshot", &original).await;
    for (path, content) in &files {
        coded.assert_content(path, content).await;
    }
    // The backup has no code for this directory, so these are the shards of the lost period.
    coded.until_coded("/later/same").await;
    for (path, content) in &mut files {
        write(&coded, path, content, 9, 100).await;
        coded.assert_content(path, content).await;
    }
}
