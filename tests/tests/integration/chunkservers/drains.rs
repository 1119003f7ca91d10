//! A chunkserver is drained, removed and forgotten, while all files stay readable.

use futures::{StreamExt, TryStreamExt, stream};
use gfs_proto::id::ServerId;
use gfs_tests::{Cluster, Role, Shape};

use super::disks::until_packs_are_allowed;
use super::{chunks_of, until_dead};
use crate::{complaint, json_lines, printed};

const FILES: usize = 12;

async fn check_files(cluster: &Cluster) {
    let client = cluster.connect().await.unwrap();
    for index in 0..FILES {
        let file = client.open(format!("/f{index}")).await.unwrap();
        assert_eq!(file.read_at(0, 100).await.unwrap(), format!("content {index}"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn drained_server_can_be_removed() {
    let mut cluster = Cluster::start(Shape { chunkservers: 4, ..Shape::default() }).await.unwrap();
    let client = cluster.connect().await.unwrap();
    for index in 0..FILES {
        // Some files have a single replica.
        let replication = if index % 4 == 0 { 1 } else { 3 };
        let content = format!("content {index}");
        client
            .upload(format!("/f{index}"), content.as_bytes())
            .only_new()
            .replication(replication)
            .await
            .unwrap();
    }
    let lonely = chunks_of(&client, "/f0").await.unwrap()[0].replicas[0].clone();
    let server = lonely.id.to_string();
    let name = cluster.name_at(&lonely.address).unwrap();

    let refused = cluster.run_gfs(&["ok-to-stop", &server, "--enough", "1"]).unwrap();
    let message = String::from_utf8_lossy(&refused.stdout).into_owned();
    assert!(refused.status.code() == Some(5) && message.starts_with("unreadable        /f0\n"), "{message}");
    // One server at a time takes only the files with a single replica away.
    let each = cluster.run_gfs(&["ok-to-stop", "--each", "s1", "s2", "s3", "s4", "--enough", "1"]).unwrap();
    let message = String::from_utf8_lossy(&each.stdout).into_owned();
    assert!(message.contains(" /f0\n") && !message.contains(" /f1\n"), "{message}");

    printed(&cluster.run_gfs(&["server", "drain", &server, "--no-wait"]).unwrap());
    // The drain goes on after a change of the leader.
    let leader = cluster.leader().await.unwrap();
    cluster.kill(&leader).unwrap();
    cluster.restart(&leader).unwrap();
    cluster.wait_until_up().await.unwrap();
    let message = printed(&cluster.run_gfs(&["server", "drain", &server]).unwrap());
    assert!(message.ends_with(&format!("{server}: drained: safe to remove\n")), "{message}");
    assert_eq!(printed(&cluster.run_gfs(&["ok-to-stop", &server]).unwrap()), "yes\n");
    let status = printed(&cluster.run_gfs(&["cluster", "status"]).unwrap());
    assert!(status.contains("drained: safe to remove"), "{status}");

    cluster.kill(&name).unwrap();
    check_files(&cluster).await;
    until_dead(&cluster, &server).await;
    printed(&cluster.run_gfs(&["server", "forget", &server]).unwrap());

    // Only three chunkservers are left, and some files want three replicas: the next drain is refused.
    let listed = json_lines(&cluster.run_gfs(&["--json", "server", "list"]).unwrap());
    assert_eq!(listed.len(), 3, "{listed:?}");
    let next = format!("s{}", listed[0]["server"]);
    let refused = cluster.run_gfs(&["server", "drain", &next]).unwrap();
    let message = complaint(&refused);
    assert!(refused.status.code() == Some(2) && message.contains("1 is missing"), "{message}");
    let listed = json_lines(&cluster.run_gfs(&["--json", "server", "list"]).unwrap());
    assert!(listed.iter().all(|server| server["draining"] == false), "{listed:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn one_of_simultaneous_drains_starts_if_only_one_fits() {
    let cluster = Cluster::start_in_memory(Shape { chunkservers: 4, ..Shape::default() }).await.unwrap();
    let fs = cluster.connect().await.unwrap();
    // Write enough files to give each server a replica: an empty server can always be drained.
    for index in 0..4 * FILES {
        fs.write(format!("/f{index}"), "content").await.unwrap();
    }
    cluster.wait_until_replicated().await.unwrap();
    let (admin, servers) = (fs.admin(), cluster.status().await.unwrap().servers);
    let drains = futures::future::join_all(
        servers.iter().map(|server| admin.drain_server(ServerId::from_raw(server.id), false)),
    )
    .await;
    assert_eq!(drains.iter().filter(|drain| drain.is_ok()).count(), 1, "{drains:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn small_replicas_leave_in_bulk_grants() {
    const SMALL_FILES: usize = 600;
    let shape = Shape {
        chunkservers: 4,
        closed: true,
        log: Some("info,gfs_master::leader::grants=debug"),
        ..Shape::default()
    };
    let mut cluster = Cluster::start(shape).await.unwrap();
    let (fs, names) = (cluster.connect().await.unwrap(), cluster.names(Role::Chunkserver));
    for name in &names {
        until_packs_are_allowed(&cluster.data_of(name)).await;
    }
    let content = |number: usize| number.to_string().repeat(1 + number * 20);
    let write = |number| fs.write(format!("/{number}"), content(number)).into_future();
    stream::iter(0..SMALL_FILES)
        .map(write)
        .buffer_unordered(16)
        .try_for_each(async |_| Ok(()))
        .await
        .unwrap();
    cluster.wait_until_replicated().await.unwrap();
    let servers = cluster.status().await.unwrap().servers;
    printed(&cluster.run_gfs(&["server", "drain", &servers[0].id.to_string()]).unwrap());
    let log = cluster.log_of("master-1");
    assert!(!log.contains("grant confirmed"), "a replica has got a grant of its own: {log}");

    // Each file now has a replica on the last server.
    servers[..3].iter().for_each(|server| cluster.kill(&cluster.name_at(&server.address).unwrap()).unwrap());
    for number in 0..SMALL_FILES {
        assert!(fs.read(format!("/{number}")).await.unwrap() == content(number), "{number}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn drain_keeps_the_only_good_copy_of_a_small_file() {
    let mut cluster = Cluster::start(Shape { chunkservers: 3, ..Shape::default() }).await.unwrap();
    let fs = cluster.connect().await.unwrap();
    for name in cluster.names(Role::Chunkserver) {
        until_packs_are_allowed(&cluster.data_of(&name)).await;
    }
    fs.upload("/f", &b"content"[..]).replication(2).await.unwrap();
    cluster.wait_until_replicated().await.unwrap();
    let replicas = chunks_of(&fs, "/f").await.unwrap().remove(0).replicas;
    let [good, damaged] = [0, 1].map(|index| cluster.name_at(&replicas[index].address).unwrap());
    for pack in std::fs::read_dir(cluster.data_of(&damaged).join("packs")).unwrap() {
        let pack = std::fs::File::options().write(true).open(pack.unwrap().path()).unwrap();
        std::os::unix::fs::FileExt::write_all_at(&pack, b"X", 0).unwrap();
    }
    printed(&cluster.run_gfs(&["server", "drain", &replicas[0].id.to_string()]).unwrap());
    cluster.kill(&good).unwrap();
    assert_eq!(fs.read("/f").await.unwrap(), "content");
}
