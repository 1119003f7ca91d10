//! Reads of coded files: with lost and frozen servers, with authentication, without a leader, and by older clients.

use std::time::Duration;

use gfs_proto::id::ChunkIndex;
use gfs_tests::{Cluster, Release, Role, Shape, require};

use super::{CHUNK_BYTES, COLD, CodedCluster, FILE};
use crate::{run_once, until_printed};

#[tokio::test(flavor = "multi_thread")]
async fn restarted_members_decode_in_a_secured_cluster() {
    let shape = Shape { chunkservers: 4, closed: true, ..Shape::default() };
    let mut coded = CodedCluster::on(Cluster::start(shape).await.unwrap(), "2+2").await;
    let bytes = coded.write_coded(FILE, CHUNK_BYTES - 12_345).await;
    let chunk = coded.chunks(FILE).await.remove(0);
    let holders = futures::future::join_all((0..4).map(|shard| coded.holder(&chunk, shard))).await;
    // Siblings must use TLS all the same.
    assert!(coded.cluster.run_gfs(&["access", "data", "plain"]).unwrap().status.success());
    coded.cluster.restart_cleanly(&holders[3]).await.unwrap();
    coded.cluster.wait_until_up().await.unwrap();
    coded.cluster.kill(&holders[0]).unwrap();
    coded.cluster.pause(&holders[1]).unwrap();
    coded.assert_content(FILE, &bytes).await;

    coded.cluster.kill(&holders[1]).unwrap();
    coded.cluster.kill(&holders[2]).unwrap();
    let hasty = coded.cluster.connect().patience(Duration::from_secs(5)).await.unwrap();
    let error = hasty.read(FILE).await.unwrap_err().to_string();
    assert!(error.contains("only 1 of its shards can be read, and 2 are needed"), "{error}");
    coded.cluster.restart(&holders[2]).unwrap();
    coded.assert_content(FILE, &bytes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn restarted_members_decode_for_a_secured_volume() {
    let shape = Shape { chunkservers: 4, closed: true, ..Shape::default() };
    let mut cluster = Cluster::start(shape).await.unwrap();
    cluster.add_volume(COLD, 1).await.unwrap();
    let mut coded = CodedCluster::on(cluster, "2+2").await;
    let mut bytes = coded.write_coded(FILE, CHUNK_BYTES - 12_345).await;
    let chunk = coded.chunks(FILE).await.remove(0);
    let holders = futures::future::join_all((0..4).map(|shard| coded.holder(&chunk, shard))).await;
    // Guard shard_of_root: after a restart, only a full report tells the volume's master of a shard.
    for name in &holders[2..] {
        coded.cluster.restart_cleanly(name).await.unwrap();
    }
    coded.cluster.wait_for_all_groups().await.unwrap();
    holders[..2].iter().for_each(|name| coded.cluster.kill(name).unwrap());
    coded.assert_content(FILE, &bytes).await;

    coded.fs.open(FILE).await.unwrap().append("more").await.unwrap();
    bytes.extend(b"more");
    coded.assert_content(FILE, &bytes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn members_find_their_siblings_without_a_leader() {
    let shape = Shape { shadows: 1, chunkservers: 4, ..Shape::default() };
    let mut coded = CodedCluster::on(Cluster::start(shape).await.unwrap(), "2+2").await;
    let bytes = coded.write_coded(FILE, CHUNK_BYTES).await;
    let holder = coded.holder(&coded.chunks(FILE).await[0], 0).await;
    // Waits until the shadow knows the shards.
    gfs_tests::compare_states(&coded.cluster).await.unwrap();
    let tolerant = coded.cluster.connect().max_staleness(Duration::from_secs(600)).await.unwrap();
    let file = tolerant.open(FILE).await.unwrap();
    assert!(file.read_at(0, CHUNK_BYTES as u64).await.unwrap() == bytes);
    for name in coded.cluster.names(Role::Master).into_iter().chain([holder]) {
        coded.cluster.kill(&name).unwrap();
    }
    assert!(file.read_at(0, CHUNK_BYTES as u64).await.unwrap() == bytes);
}

#[tokio::test(flavor = "multi_thread")]
async fn chunks_command_shows_the_code_and_lost_shards() {
    let mut coded = CodedCluster::start("2+2", 4).await;
    coded.write_coded(FILE, CHUNK_BYTES).await;
    coded.fs.upload("/replicated", &vec![7; CHUNK_BYTES][..]).await.unwrap();
    run_once(&coded.cluster, "chunks --json /replicated", &[r#""code":null"#]);
    run_once(&coded.cluster, &format!("chunks --json {FILE}"), &[r#""code":"2+2""#]);
    coded.cluster.stop_cleanly("chunkserver-1").await.unwrap();
    until_printed(&coded.cluster, &format!("chunks {FILE}"), &["(coded 2+2, shards on 3 of 4 servers)"])
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn comparing_replicas_finds_damaged_parity() {
    let coded = CodedCluster::start("2+2", 4).await;
    coded.write_coded(FILE, CHUNK_BYTES).await;
    let (chunk, file) = (coded.chunks(FILE).await.remove(0), coded.fs.open(FILE).await.unwrap());
    let compare = async || coded.fs.admin().compare_replicas(&file, ChunkIndex::default()).await.unwrap();
    let whole = compare().await;
    assert!(whole.is_complete() && !whole.is_corrupt() && whole.replicas.len() == 4, "{whole:?}");
    let holder = coded.holder(&chunk, 3).await;
    coded.damage(&chunk, 3, 8).await;
    let compared = compare().await;
    let damaged =
        compared.replicas.iter().filter(|sums| sums.error.as_ref().is_some_and(|error| error.is_damage()));
    let damaged: Vec<_> = damaged.filter_map(|sums| coded.cluster.name_at(&sums.server.address)).collect();
    assert_eq!(damaged, [holder]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_older_client_reads_and_appends_to_a_coded_file() {
    let release = Release::with_cluster_version(15);
    require!(release);
    let old = release.program().unwrap();
    let mut coded = CodedCluster::start("2+2", 4).await;
    let bytes = coded.write_coded(FILE, 2 * CHUNK_BYTES - 100_000).await;
    let holder = coded.holder(&coded.chunks(FILE).await[1], 0).await;
    let (masters, token) = (coded.cluster.masters().join(","), coded.cluster.token_file());
    let record = coded.cluster.directory().join("record");
    std::fs::write(&record, "one more line\n").unwrap();
    let run = |words: &[&str]| {
        let mut command = std::process::Command::new(old.path());
        command.envs(token.iter().map(|file| ("GFS_TOKEN_FILE", file)));
        let output = command.args(["--masters", &masters]).args(words).output().unwrap();
        assert!(output.status.success(), "{words:?}: {}", String::from_utf8_lossy(&output.stderr));
        output.stdout
    };
    assert!(run(&["cat", FILE]) == bytes);
    run(&["chunks", "--verify", FILE]);
    coded.cluster.kill(&holder).unwrap();
    assert!(run(&["cat", FILE]) == bytes);
    run(&["append", FILE, record.to_str().unwrap()]);
    let all = run(&["cat", FILE]);
    let added = String::from_utf8_lossy(all.strip_prefix(&bytes[..]).unwrap());
    assert_eq!(added.matches("one more line").count(), 1);
}
