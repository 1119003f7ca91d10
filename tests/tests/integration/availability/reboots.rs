//! Clusters with few servers: some are away for a while, and others are lost meanwhile.

use std::time::Duration;

use gfs_client::ClusterStatusReply;
use gfs_client::fs::Gfs;
use gfs_tests::{Cluster, Role, Shape, TIMEOUT, eventually};

use crate::{complaint, printed};

/// How long a server stays alone. The masters must not give up the other replicas meanwhile, so there is no event to await.
const TIME_ALONE: Duration = Duration::from_secs(5);

/// Stores a file of six chunks, and returns its content.
async fn put(client: &Gfs, path: &str, replication: u32) -> Vec<u8> {
    let bytes: Vec<u8> = (0..3_u32 << 19).flat_map(u32::to_le_bytes).collect();
    client.upload(path, &bytes[..]).only_new().replication(replication).await.unwrap();
    bytes
}

/// Waits until a whole file can be read, and checks its content.
async fn reads(client: &Gfs, path: &str, bytes: &[u8]) {
    let read = async || Ok(client.open(path).await?.read_at(0, bytes.len() as u64).await?);
    let read = eventually("the file can be read", TIMEOUT, read).await.unwrap();
    assert!(read == bytes, "the file was read with wrong content, {} bytes long", read.len());
}

fn alive(status: &ClusterStatusReply) -> usize {
    status.servers.iter().filter(|server| server.alive).count()
}

#[tokio::test(flavor = "multi_thread")]
async fn file_survives_two_reboots_and_a_lost_server() {
    let mut cluster = Cluster::start(Shape::default()).await.unwrap();
    let client = cluster.connect().await.unwrap();
    let bytes = put(&client, "/f", 3).await;
    cluster.wait_until_replicated().await.unwrap();
    let servers = cluster.names(Role::Chunkserver);
    let [one, two, three] = &servers[..] else { panic!("{servers:?}") };
    cluster.kill(one).unwrap();
    cluster.kill(two).unwrap();
    reads(&client, "/f", &bytes).await;
    // Wait until the masters have noticed the loss of two servers. Then let the third one serve alone for a
    // while.
    cluster.wait_for_status("one server is left", TIMEOUT, |status| alive(status) == 1).await.unwrap();
    tokio::time::sleep(TIME_ALONE).await;
    cluster.kill(three).unwrap();
    cluster.restart(one).unwrap();
    cluster.restart(two).unwrap();
    reads(&client, "/f", &bytes).await;
    // The file can be written as well.
    client.open("/f").await.unwrap().append_padded("more").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn either_of_two_replicas_serves_without_the_other() {
    let mut cluster = Cluster::start(Shape { chunkservers: 2, ..Shape::default() }).await.unwrap();
    let client = cluster.connect().await.unwrap();
    let bytes = put(&client, "/f", 2).await;
    let servers = cluster.names(Role::Chunkserver);
    for (first, second) in [(0, 1), (1, 0), (0, 1)] {
        cluster.kill(&servers[first]).unwrap();
        reads(&client, "/f", &bytes).await;
        cluster.wait_for_status("one server is left", TIMEOUT, |status| alive(status) == 1).await.unwrap();
        tokio::time::sleep(TIME_ALONE).await;
        cluster.kill(&servers[second]).unwrap();
        cluster.restart(&servers[first]).unwrap();
        reads(&client, "/f", &bytes).await;
        cluster.restart(&servers[second]).unwrap();
        cluster.wait_until_replicated().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_works_while_one_of_three_servers_is_away() {
    let mut cluster = Cluster::start(Shape::default()).await.unwrap();
    let client = cluster.connect().await.unwrap();
    let file = client.create("/log").await.unwrap();
    file.append_padded("before;").await.unwrap();
    let victim = cluster.names(Role::Chunkserver).pop().unwrap();
    cluster.kill(&victim).unwrap();
    // Appends go to old chunks and to new ones.
    file.append_padded("meanwhile;").await.unwrap();
    let bytes = put(&client, "/new", 3).await;
    let below = |status: &ClusterStatusReply| status.counted && status.chunks_below_goal == 7;
    cluster.wait_for_status("all chunks are below their goal", TIMEOUT, below).await.unwrap();
    cluster.restart(&victim).unwrap();
    cluster.wait_until_replicated().await.unwrap();
    reads(&client, "/new", &bytes).await;
    reads(&client, "/log", b"before;meanwhile;").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn minimum_of_replicas_for_writes_can_be_set() {
    let mut cluster = Cluster::start(Shape::default()).await.unwrap();
    for victim in cluster.names(Role::Chunkserver).into_iter().skip(1) {
        cluster.kill(&victim).unwrap();
    }
    cluster.wait_for_status("one server is left", TIMEOUT, |status| alive(status) == 1).await.unwrap();
    let put = ["put", "--timeout", "5s", "/proc/version", "/f"];
    let refused = cluster.run_gfs(&put).unwrap();
    assert!(
        complaint(&refused).contains("replicas wanted: 2; chunkservers that are alive and have room: 1"),
        "{refused:?}"
    );
    printed(&cluster.run_gfs(&["cluster", "set", "--min-replicas", "1"]).unwrap());
    printed(&cluster.run_gfs(&["rm", "-f", "/f"]).unwrap());
    printed(&cluster.run_gfs(&["put", "/proc/version", "/f"]).unwrap());
}
