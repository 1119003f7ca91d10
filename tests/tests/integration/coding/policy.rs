//! Which chunks are coded, and what the commands say about that.

use gfs_client::fs::{Changes, Coding};
use gfs_tests::{Cluster, Shape};

use super::{CHUNK_BYTES, CodedCluster, random_bytes};
use crate::{complaint, json_lines, run_once, until_printed};

#[tokio::test(flavor = "multi_thread")]
async fn estimate_comes_true_once_nothing_makes_chunks_wait() {
    /// Each of the 16 shards has a header of one page.
    const SAVED_BYTES: u64 = (4 << 20) - 16 * 4096;
    let cluster = Cluster::start(Shape { chunkservers: 4, ..Shape::default() }).await.unwrap();
    let fs = cluster.connect().await.unwrap();
    let bytes = random_bytes(4 * CHUNK_BYTES, 1);
    fs.write("/archive/year/film", bytes.clone()).parents().await.unwrap();
    fs.write("/archive/note", "x").await.unwrap();
    fs.write("/other", bytes.clone()).await.unwrap();
    assert_eq!(fs.admin().overview().await.unwrap().coding, None);
    run_once(&cluster, "df --coding", &["not in use"]);
    let estimate =
        &json_lines(&cluster.run_gfs(&["fsck", "--code", "2+2", "/archive", "--json"]).unwrap())[0];
    let figures = ["codable_chunks", "short_chunks", "saved_bytes"].map(|name| estimate[name].as_u64());
    assert_eq!(figures, [4, 1, SAVED_BYTES].map(Some), "{estimate}");

    let set = |settings: &[&str]| cluster.run_gfs(&[&["set", "/archive"], settings].concat()).unwrap();
    assert!(complaint(&set(&["code=2+2", "racks=3"])).contains("at most racks=2"));
    for (code, reason) in [("code=4+2", "4+2 needs 6 chunkservers"), ("code=2+1", "replication=2")] {
        let output = set(&[code, "after=1h"]);
        assert!(
            output.status.success() && String::from_utf8_lossy(&output.stderr).contains(reason),
            "{output:?}"
        );
        until_printed(&cluster, "explain /archive", &["0 of 5 chunks coded", reason]).await;
        until_printed(&cluster, "df", &[reason]).await;
    }
    run_once(&cluster, "set /archive code=2+2", &[]);
    until_printed(&cluster, "explain /archive", &["Written recently", "(/archive/note #0): Too short"]).await;
    run_once(&cluster, "set /archive after=0s", &[]);
    run_once(&cluster, "set /archive/year", &["2+2 after=0s, from a directory above"]);
    until_printed(&cluster, "df", &["in 4 coded chunks", "1 chunk: Too short"]).await;
    assert_eq!(fs.admin().overview().await.unwrap().coding.unwrap().saved_bytes(), SAVED_BYTES);
    let totals = &json_lines(&cluster.run_gfs(&["df", "--coding", "--json"]).unwrap())[0];
    assert_eq!(totals["coding"]["saved_bytes"], estimate["saved_bytes"]);
    run_once(&cluster, "explain /archive/year/film", &["2+2 shards 0:s", "4 of 4 chunks coded"]);
    assert!(fs.read("/archive/year/film").await.unwrap() == bytes);
}

#[tokio::test(flavor = "multi_thread")]
async fn shards_turn_back_for_code_none_or_more_replicas() {
    let coded = CodedCluster::start("2+2", 4).await;
    let write = |path| coded.write_coded(path, CHUNK_BYTES);
    let (alone, raised, ..) = tokio::join!(
        write("/cold/alone"),
        write("/cold/raised"),
        write("/cold/shared"),
        write("/cold/moved")
    );
    run_once(&coded.cluster, "snapshot /cold/shared /copy", &[]);
    coded.fs.rename("/cold/moved", "/moved").await.unwrap();
    coded.fs.rename("/cold/raised", "/raised").await.unwrap();
    coded.fs.change("/raised", Changes::new().replication(4)).await.unwrap();
    coded.fs.change("/cold", Changes::new().coding(Coding::none())).await.unwrap();
    for (path, bytes) in [("/cold/alone", alone), ("/raised", raised)] {
        coded.until_replicated(path).await;
        coded.assert_content(path, &bytes).await;
    }
    for (path, reason) in [("/cold/shared", "shared"), ("/moved", "")] {
        let chunk = &coded.chunks(path).await[0];
        assert_eq!((chunk.code.as_str(), chunk.coding.as_str()), ("2+2", reason));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn code_changes_in_one_step_as_estimated() {
    let coded = CodedCluster::start("2+2", 6).await;
    let bytes = coded.write_coded("/cold/file", 4 * CHUNK_BYTES).await;
    let estimate =
        &json_lines(&coded.cluster.run_gfs(&["fsck", "--code", "4+2", "/cold", "--json"]).unwrap())[0];
    run_once(&coded.cluster, "set /cold code=4+2", &[]);
    let has_new_code = async || {
        let chunks = coded.until_coded("/cold/file").await;
        anyhow::ensure!(chunks.iter().all(|chunk| chunk.code == "4+2"), "{chunks:?}");
        Ok(())
    };
    gfs_tests::eventually("all chunks have the new code", gfs_tests::TIMEOUT, has_new_code).await.unwrap();
    assert_eq!(
        estimate["saved_bytes"].as_u64().map(|bytes| (bytes + (1 << 19)) >> 20),
        Some(2),
        "{estimate}"
    );
    coded.assert_content("/cold/file", &bytes).await;
}

/// Photos of 0.1 to 5 MiB, with as many in each doubling of the size.
#[tokio::test(flavor = "multi_thread")]
async fn photos_take_at_most_1_8_times_their_size() {
    let shape = Shape { chunkservers: 6, chunk_bytes: 64 << 20, ..Shape::default() };
    let coded = CodedCluster::on(Cluster::start(shape).await.unwrap(), "4+2").await;
    coded.fs.admin().set_repair_rate(200_000_000).await.unwrap();
    let lengths = std::iter::successors(Some(100 << 10), |length| Some(length * 122 / 100)).take(21);
    let mut total = 0;
    for length in lengths {
        coded.fs.write(format!("/cold/{length}"), random_bytes(length, 1)).await.unwrap();
        total += length as u64;
    }
    let is_small = async || {
        let stored = coded.fs.admin().space_usage().await?.file_bytes;
        anyhow::ensure!((total * 3 / 2..=total * 18 / 10).contains(&stored), "{stored} bytes for {total}");
        Ok(())
    };
    gfs_tests::eventually("the photos are coded", gfs_tests::TIMEOUT, is_small).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn new_volume_inherits_the_code_and_counts_in_totals() {
    let mut coded = CodedCluster::start("2+2", 4).await;
    coded.cluster.add_volume("/cold/volume", 1).await.unwrap();
    tokio::join!(coded.write_coded("/cold/volume/f", CHUNK_BYTES), coded.write_coded("/cold/f", CHUNK_BYTES));
    until_printed(&coded.cluster, "cluster status", &["in 2 coded chunks"]).await;
    for (path, count) in
        [("/", "2 chunks"), ("/cold", "2 chunks"), ("/cold/volume", "1 chunk"), ("/cold/f", "1 chunk")]
    {
        run_once(&coded.cluster, &format!("fsck --code 2+2 {path}"), &[&format!("{count}: coded already")]);
    }
}
