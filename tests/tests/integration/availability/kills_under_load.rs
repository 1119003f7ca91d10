//! Servers that die during reads and writes.

use std::io::Write;
use std::process::Stdio;
use std::time::Duration;

use anyhow::Context;
use gfs_client::fs::Gfs;
use gfs_proto::pb;
use gfs_tests::{Cluster, Role, Shape, TIMEOUT, digest_of, digest_of_file, eventually, write_noise};

#[tokio::test(flavor = "multi_thread")]
async fn put_survives_the_death_of_the_leader() {
    let mut cluster = Cluster::start(Shape { masters: 3, ..Shape::default() }).await.unwrap();
    let local = cluster.directory().join("noise");
    write_noise(&local, 6 << 20, 3).unwrap();
    let bytes = std::fs::read(&local).unwrap();
    let mut put =
        cluster.gfs(&["put", "-q", "-", "/survivor"]).unwrap().stdin(Stdio::piped()).spawn().unwrap();
    let mut pipe = put.stdin.take().unwrap();
    pipe.write_all(&bytes[..2 << 20]).unwrap();
    let leader = cluster.leader().await.unwrap();
    cluster.kill(&leader).unwrap();
    pipe.write_all(&bytes[2 << 20..]).unwrap();
    drop(pipe);
    assert!(put.wait().unwrap().success());
    let output = cluster.run_gfs(&["cat", "/survivor"]).unwrap();
    assert_eq!(digest_of(&output.stdout[..]).unwrap(), digest_of_file(&local).unwrap());
    assert_ne!(cluster.leader().await.unwrap(), leader);
}

#[tokio::test(flavor = "multi_thread")]
async fn get_survives_the_death_of_a_chunkserver() {
    let mut cluster = Cluster::start(Shape { chunkservers: 4, ..Shape::default() }).await.unwrap();
    let local = cluster.directory().join("noise");
    write_noise(&local, 8 << 20, 4).unwrap();
    let client = cluster.connect().await.unwrap();
    put(&client, &local, "/big").await;
    let file = client.open("/big").await.unwrap();
    let mut reader = file.reader(..);
    let mut fetched = reader.next().await.unwrap().unwrap().to_vec();
    // Kill a server that holds the last chunk. The reader has not reached that chunk yet.
    let victim = client.admin().chunks(&file).await.unwrap().last().unwrap().replicas[0].address.clone();
    let victim = cluster.name_at(&victim).unwrap();
    cluster.kill(&victim).unwrap();
    while let Some(bytes) = reader.next().await.unwrap() {
        fetched.extend_from_slice(&bytes);
    }
    assert_eq!(digest_of(&fetched[..]).unwrap(), digest_of_file(&local).unwrap());
}

#[tokio::test(flavor = "multi_thread")]
async fn write_survives_dead_and_frozen_replicas() {
    let mut cluster = Cluster::start(Shape { chunkservers: 5, ..Shape::default() }).await.unwrap();
    let client = cluster.connect().await.unwrap();
    let file = client.create("/hurt").await.unwrap();
    let mut written = Vec::new();
    for round in 0..3_u8 {
        let piece = vec![round + 1; 100_000];
        file.write_at(written.len() as u64, piece.clone()).await.unwrap();
        written.extend_from_slice(&piece);
        let chunk = client.admin().chunks(&file).await.unwrap().remove(0);
        let last = chunk.replicas.last().unwrap().address.clone();
        let victim = cluster.name_at(&last).unwrap();
        match round {
            0 => cluster.kill(&victim).unwrap(),
            1 => cluster.pause(&victim).unwrap(),
            _ => {}
        }
    }
    let read = file.read_at(0, 1 << 20).await.unwrap();
    assert_eq!(digest_of(&read[..]).unwrap(), digest_of(&written[..]).unwrap());
}

#[tokio::test(flavor = "multi_thread")]
async fn append_is_readable_after_its_primary_died() {
    let mut cluster = Cluster::start(Shape::default()).await.unwrap();
    let client = cluster.connect().await.unwrap();
    let file = client.create("/orphan").await.unwrap();
    file.append_padded("committed by the primary").await.unwrap();
    let chunk = client.admin().chunks(&file).await.unwrap().remove(0);
    let primary = chunk.replicas.iter().find(|server| Some(server.id) == chunk.primary).unwrap();
    let primary = cluster.name_at(&primary.address).unwrap();
    cluster.kill(&primary).unwrap();
    let file = cluster.connect().await.unwrap().open("/orphan").await.unwrap();
    assert_eq!(file.read_at(0, 100).await.unwrap(), "committed by the primary");
}

/// Time limit of a write after its primary was killed. An idle machine needs at most 5 s for it (measured by
/// `gfs-jepsen measure primary`). The limit allows for a busy machine, but is far shorter than a lease: a
/// write that waits for the lease to expire fails the test.
const PRIMARY_LOST: Duration = Duration::from_secs(20);

#[tokio::test(flavor = "multi_thread")]
async fn writes_survive_lost_primary_and_lost_leader() {
    let shape = Shape { masters: 3, chunkservers: 4, ..Shape::default() };
    let mut cluster = Cluster::start(shape).await.unwrap();
    let client = cluster.connect().await.unwrap();
    let file = client.create("/written").await.unwrap();
    file.write_at(0, vec![b'0'; 100]).await.unwrap();
    let chunk = client.admin().chunks(&file).await.unwrap().remove(0);
    let primary = chunk.replicas.iter().find(|replica| Some(replica.id) == chunk.primary).unwrap();
    let primary = cluster.name_at(&primary.address).unwrap();
    cluster.kill(&primary).unwrap();
    let began = std::time::Instant::now();
    file.write_at(1, "1").await.unwrap();
    assert!(began.elapsed() < PRIMARY_LOST, "{:?} after the primary's death", began.elapsed());

    // Without two of three masters there is no leader. Writes with a valid lease need no leader.
    let leader = cluster.leader().await.unwrap();
    let follower = cluster.names(Role::Master).into_iter().find(|name| *name != leader).unwrap();
    cluster.kill(&leader).unwrap();
    cluster.kill(&follower).unwrap();
    let began = std::time::Instant::now();
    for at in 2..50 {
        file.write_at(at, "2").await.unwrap();
    }
    let offset = file.append_padded("end").await.unwrap();
    assert_eq!(offset, 100);
    assert!(began.elapsed() < PRIMARY_LOST, "{:?} without a leader", began.elapsed());
    let hasty = cluster.connect().patience(Duration::from_secs(3)).await.unwrap();
    assert!(hasty.attributes("/written").await.is_err(), "a master still leads");

    cluster.restart(&leader).unwrap();
    cluster.restart(&follower).unwrap();
    let expected = ["01", &"2".repeat(48), &"0".repeat(50), "end"].concat();
    assert_eq!(file.read_at(0, 200).await.unwrap(), expected.as_bytes());
}

#[tokio::test(flavor = "multi_thread")]
async fn shadow_answers_lookups_without_a_leader() {
    let mut cluster =
        Cluster::start(Shape { shadows: 1, chunkservers: 3, ..Shape::default() }).await.unwrap();
    let client = cluster.connect().await.unwrap();
    client.create_dir("/seen").await.unwrap();
    client.create("/seen/file").await.unwrap().append_padded("x").await.unwrap();
    let rev = client.admin().cluster_status().await.unwrap().rev;
    let shadow = cluster.address_of("shadow-1").unwrap();
    let net = cluster.environment().unwrap().net;
    let channel = gfs_proto::net::channel(net, &shadow, TIMEOUT).unwrap();
    let mut shadow = pb::master_client::MasterClient::new(channel);
    let freshness = Some(pb::Freshness { max_staleness_ms: 3_600_000, min_rev: rev });
    let stat = pb::StatRequest { path: "/seen/file".into(), freshness, id: 0 };
    // The shadow needs one message of the leader to know its own staleness, and reports of the chunkservers
    // to know the replicas.
    let locate = eventually("the shadow knows all replicas", TIMEOUT, async || {
        let file = shadow.stat(stat.clone()).await?.into_inner().entry.context("no entry")?.id;
        let locate = pb::LocateRequest { file, first: 0, count: 10, freshness };
        let chunks = shadow.locate(locate).await?.into_inner().chunks;
        anyhow::ensure!(chunks.len() == 1 && chunks[0].replicas.len() == 3, "{chunks:?}");
        Ok(locate)
    })
    .await
    .unwrap();
    // With `max_staleness` a client also reads from the shadow, and needs no leader.
    let lenient = cluster.connect_to(&[cluster.address_of("shadow-1").unwrap()]);
    let lenient = lenient.max_staleness(Duration::from_secs(3600)).await.unwrap();
    lenient.attributes("/seen/file").await.unwrap();
    // A client never sees a state older than the last one that it saw. So the shadow must catch up with that
    // state before it answers.
    let seen = client.admin().cluster_status().await.unwrap().rev;
    let freshness = Some(pb::Freshness { max_staleness_ms: 3_600_000, min_rev: seen });
    let caught_up = pb::StatRequest { freshness, ..stat.clone() };
    eventually("the shadow has caught up", TIMEOUT, async || {
        Ok(shadow.stat(caught_up.clone()).await.map(drop)?)
    })
    .await
    .unwrap();
    cluster.kill("master-1").unwrap();
    assert_eq!(lenient.attributes("/seen/file").await.unwrap().name, "file");
    let entry = shadow.stat(stat).await.unwrap().into_inner();
    assert!(entry.rev >= rev, "a shadow must not answer from an older state than requested");
    assert_eq!(shadow.locate(locate).await.unwrap().into_inner().chunks[0].replicas.len(), 3);
    // A request that allows no staleness needs the leader, and there is none.
    let request = pb::StatRequest { path: "/seen/file".into(), freshness: None, id: 0 };
    shadow.stat(request).await.unwrap_err();
}

#[tokio::test(flavor = "multi_thread")]
async fn reads_work_with_too_few_servers_for_writes() {
    let mut cluster = Cluster::start(Shape::default()).await.unwrap();
    let client = cluster.connect().await.unwrap();
    client.create("/old").await.unwrap().append_padded("still here").await.unwrap();
    cluster.wait_until_replicated().await.unwrap();
    for victim in cluster.names(Role::Chunkserver).into_iter().skip(1) {
        cluster.kill(&victim).unwrap();
    }
    cluster
        .wait_for_status("the leader notices that two chunkservers are dead", TIMEOUT, |status| {
            status.servers.iter().filter(|server| server.alive).count() == 1
        })
        .await
        .unwrap();
    let mut put = cluster.gfs(&["put", "--timeout", "5s", "-", "/new"]).unwrap();
    let output = put.stdin(std::fs::File::open("/proc/version").unwrap()).output().unwrap();
    let complaint = crate::complaint(&output);
    assert_eq!(output.status.code(), Some(5), "{complaint}");
    assert!(
        complaint.contains("replicas wanted: 2; chunkservers that are alive and have room: 1"),
        "{complaint}"
    );
    assert_eq!(crate::printed(&cluster.run_gfs(&["cat", "/old"]).unwrap()), "still here");
    // A put with fewer replicas works.
    let put = cluster.run_gfs(&["put", "--replication", "1", "/proc/version", "/one"]).unwrap();
    crate::printed(&put);
}

async fn put(client: &Gfs, local: &std::path::Path, remote: &str) {
    let source = tokio::fs::File::open(local).await.unwrap();
    client.upload(remote, source).only_new().await.unwrap();
}
