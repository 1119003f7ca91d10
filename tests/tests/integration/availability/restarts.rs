//! Acknowledged data survives restarts, also when every process is killed at once.

use std::time::Duration;

use gfs_tests::{Cluster, Role, Shape, eventually};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

const WRITERS: u8 = 3;

#[tokio::test(flavor = "multi_thread")]
async fn acknowledged_data_survives_kill_9_of_all_servers() {
    let shape = Shape { masters: 3, shadows: 1, chunk_bytes: 256 << 10, ..Shape::default() };
    let mut cluster = Cluster::start(shape).await.unwrap();
    let (sender, mut acknowledged) = tokio::sync::mpsc::unbounded_channel();
    let mut writers = tokio::task::JoinSet::new();
    for writer in 0..WRITERS {
        let client = cluster.connect().await.unwrap();
        let sender = sender.clone();
        writers.spawn(async move {
            for number in 0_u32.. {
                let path = format!("/w{writer}-{}", number / 8);
                let Ok(file) = (match number % 8 {
                    0 => client.create(&path).await,
                    _ => client.open(&path).await,
                }) else {
                    return;
                };
                let record = format!("{writer}:{number};").repeat(1000);
                let Ok(offset) = file.append_padded(record.clone()).await else {
                    return;
                };
                if sender.send((path, offset, record)).is_err() {
                    return;
                }
            }
        });
    }
    let mut records = Vec::new();
    while records.len() < 60 {
        records.push(acknowledged.recv().await.unwrap());
    }
    cluster.kill_all().unwrap();
    writers.abort_all();
    drop(sender);
    while let Some(record) = acknowledged.recv().await {
        records.push(record);
    }
    cluster.restart_all().unwrap();
    cluster.wait_until_up().await.unwrap();
    let client = cluster.connect().await.unwrap();
    for (path, offset, record) in records {
        let file = client.open(&path).await.unwrap();
        let read = file.read_at(offset, record.len() as u64).await.unwrap();
        assert!(read == record.as_bytes(), "{path} has a wrong record at {offset}");
        // The file can be written again.
        if offset == 0 {
            file.append_padded("after").await.unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_work_during_a_rolling_restart() {
    let mut cluster = Cluster::start(Shape { masters: 3, ..Shape::default() }).await.unwrap();
    let client = cluster.connect().await.unwrap();
    let file = client.create("/rolling").await.unwrap();
    let mut expected = Vec::new();
    for role in [Role::Chunkserver, Role::Master] {
        for name in cluster.names(role) {
            cluster.kill(&name).unwrap();
            cluster.restart(&name).unwrap();
            cluster.wait_until_up().await.unwrap();
            let record = format!("after {name}\n");
            let offset = file.append_padded(record.clone()).await.unwrap();
            expected.push((offset, record));
        }
    }
    for (offset, record) in expected {
        let read = file.read_at(offset, record.len() as u64).await.unwrap();
        assert_eq!(read, record.as_bytes());
    }
    eventually("all chunks have all replicas", Duration::from_secs(60), async || {
        let status = client.admin().cluster_status().await?;
        anyhow::ensure!(status.counted && status.chunks_below_goal == 0, "{status:?}");
        Ok(())
    })
    .await
    .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn master_stops_cleanly_during_hundreds_of_handshakes() {
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit }).unwrap();
    let mut cluster =
        Cluster::start(Shape { masters: 1, chunkservers: 1, ..Shape::default() }).await.unwrap();
    let (name, address) = (cluster.leader().await.unwrap(), cluster.masters().remove(0));
    let _silent: Vec<_> = (0..600).map(|_| std::net::TcpStream::connect(&address).unwrap()).collect();
    // Connections are accepted in order, so the master now has them all.
    cluster.connect().await.unwrap();
    cluster.stop_cleanly(&name).await.unwrap();
    assert_eq!(cluster.unexpected_errors(), Vec::<String>::new());
}
