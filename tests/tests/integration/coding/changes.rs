//! Changes of coded files: writes, appends, truncation, snapshots and locked versions, also while servers are lost.

use std::time::Duration;

use anyhow::ensure;
use gfs_client::fs::{Appending, DefaultRetention, ErrorKind, ObjectLock, RetentionMode};
use gfs_tests::{Cluster, Shape, TIMEOUT, eventually, set_code};

use super::paused::{PausedConversion, Step, at_each_step};
use super::{CHUNK_BYTES, COLD, CodedCluster, FILE, random_bytes};
use crate::printed;

async fn overwrite(coded: &CodedCluster, expected: &mut [u8], offset: usize) {
    let text = "overwritten";
    coded.fs.open(FILE).await.unwrap().write_at(offset as u64, text).await.unwrap();
    expected[offset..][..text.len()].copy_from_slice(text.as_bytes());
}

#[tokio::test(flavor = "multi_thread")]
async fn append_repeated_after_coding_lands_once() {
    let shape = Shape { chunkservers: 4, closed: true, ..Shape::default() };
    let coded = CodedCluster::on(Cluster::start(shape).await.unwrap(), "2+2").await;
    let mut bytes = random_bytes(CHUNK_BYTES - 1000, 1);
    coded.fs.upload(FILE, &bytes[..]).await.unwrap();
    let file = coded.fs.open(FILE).await.unwrap();
    let mut append = Appending::new("once".into());
    let offset = file.append_repeatable(&mut append).await.unwrap();
    coded.until_coded(FILE).await;

    assert_eq!(file.append_repeatable(&mut append).await.unwrap(), offset);
    assert_eq!(file.append("next").await.unwrap(), offset + 4);
    bytes.extend(b"oncenext");
    coded.assert_content(FILE, &bytes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn snapshot_stays_coded_when_its_original_changes() {
    let coded = CodedCluster::start("2+2", 5).await;
    let original = coded.write_coded(FILE, 3 * CHUNK_BYTES).await;
    // The snapshot is outside the coded directory, so a chunk that was turned back would stay so.
    printed(&coded.cluster.run_gfs(&["snapshot", FILE, "/snapshot"]).unwrap());
    let reader = coded.cluster.connect().await.unwrap().open(FILE).await.unwrap();
    assert!(reader.read().await.unwrap() == original);

    let mut bytes = original[..2 * CHUNK_BYTES - 100_001].to_vec();
    overwrite(&coded, &mut bytes, 5).await;
    assert_eq!(reader.read_at(0, 20).await.unwrap(), bytes[..20], "the reader knows the old shards");
    coded.fs.open(FILE).await.unwrap().truncate(bytes.len() as u64).await.unwrap();
    assert!(reader.read().await.unwrap() == bytes);
    assert!(coded.chunks("/snapshot").await.iter().all(|chunk| chunk.code == "2+2"));
    coded.assert_content("/snapshot", &original).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn locked_versions_are_coded_and_stay_unchanged() {
    let coded = CodedCluster::start("2+2", 4).await;
    let day = DefaultRetention::new(RetentionMode::Compliance, Duration::from_secs(86_400));
    coded.fs.set_object_lock(COLD, ObjectLock::new().with_default(day)).await.unwrap();
    let contents = [1, 2].map(|seed| random_bytes(CHUNK_BYTES, seed));
    for bytes in contents.iter().rev() {
        coded.fs.upload(FILE, &bytes[..]).await.unwrap();
    }
    let versions = coded.fs.versions(FILE).await.unwrap();
    assert_eq!(versions.len(), 2);
    for (version, bytes) in versions.iter().zip(&contents) {
        let before = version.file.as_ref().unwrap();
        let file = coded.fs.file_from_attributes(before).unwrap();
        let is_coded = async || {
            let chunks = coded.fs.admin().explain(file.id(), 0).await?.chunks;
            ensure!(gfs_tests::is_fully_coded(&chunks[0]), "{chunks:?}");
            Ok(())
        };
        eventually("the version is coded", TIMEOUT, is_coded).await.unwrap();
        assert_eq!(file.write_at(0, "x").await.unwrap_err().kind(), ErrorKind::Protected);
        assert_eq!(file.truncate(1).await.unwrap_err().kind(), ErrorKind::Protected);
        assert!(file.read().await.unwrap() == *bytes);
        assert_eq!(file.attributes().await.unwrap().version(), before.version());
        assert_eq!(coded.fs.admin().explain(file.id(), 0).await.unwrap().chunks[0].code, "2+2");
    }
    coded.fs.restore_version(FILE, versions[1].id).await.unwrap();
    coded.assert_content(FILE, &contents[1]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn write_needs_k_shards_and_outdates_the_others() {
    let mut coded = CodedCluster::start("2+2", 4).await;
    let mut bytes = coded.write_coded(FILE, CHUNK_BYTES).await;
    let chunk = coded.chunks(FILE).await.remove(0);
    let holders = futures::future::join_all((0..3).map(|shard| coded.holder(&chunk, shard))).await;
    let reader = coded.cluster.connect().await.unwrap().open(FILE).await.unwrap();
    assert!(reader.read().await.unwrap() == bytes);
    holders.iter().for_each(|name| coded.cluster.kill(name).unwrap());
    let hasty = coded.cluster.connect().patience(Duration::from_secs(2)).await.unwrap();
    hasty.file_by_id(reader.id()).write_at(0, "lost").await.unwrap_err();

    coded.cluster.restart(&holders[2]).unwrap();
    overwrite(&coded, &mut bytes, CHUNK_BYTES / 2 - 5).await;
    coded.cluster.restart_all().unwrap();
    coded.cluster.wait_until_up().await.unwrap();
    assert!(reader.read().await.unwrap() == bytes, "the reader knows the old data shards");
    coded.until_coded(FILE).await;
    coded.assert_content(FILE, &bytes).await;
}

/// Kills two servers that have a replica, if possible beside a shard.
async fn kill_two_holders(paused: &mut PausedConversion) {
    let progress = paused.counts("grant::");
    let find_victims = async || {
        let pieces = paused.coded.fs.admin().explain(paused.file, 0).await?.chunks.remove(0).replicas;
        let mut victims: Vec<u64> =
            pieces.iter().filter(|piece| piece.shard.is_none()).map(|piece| piece.server).collect();
        ensure!(victims.len() == 3, "{pieces:?}");
        victims.sort_by_key(|server| pieces.iter().filter(|piece| piece.server == *server).count());
        Ok(victims.split_off(1))
    };
    let victims = eventually("three replicas are reported", TIMEOUT, find_victims).await.unwrap();
    let servers = paused.coded.cluster.status().await.unwrap().servers;
    assert_eq!(paused.counts("grant::"), progress, "the leader has left the step");
    for server in servers.iter().filter(|server| victims.contains(&server.id)) {
        let name = paused.coded.cluster.name_at(&server.address).unwrap();
        paused.coded.cluster.kill(&name).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs fail points; make faults runs it"]
async fn two_servers_are_lost_at_each_step_of_a_conversion() {
    at_each_step(async |step: Step| {
        let mut paused = PausedConversion::start(Shape::default(), "/", step).await;
        kill_two_holders(&mut paused).await;
        paused.resume().await;
        let PausedConversion { coded, bytes, .. } = &mut paused;
        coded.assert_content(FILE, bytes).await;
        overwrite(coded, bytes, 100).await;
        coded.cluster.restart_all().unwrap();
        set_code(&coded.fs, COLD, "2+2".parse().unwrap()).await.unwrap();
        coded.until_coded(FILE).await;
        coded.assert_content(FILE, bytes).await;
    })
    .await;
}
