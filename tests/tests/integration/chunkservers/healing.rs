//! Lost replicas are replaced, and garbage is collected.

use std::time::Duration;

use gfs_tests::{Cluster, Role, Shape, digest_of, eventually};

use super::chunks_of;

/// Time to notice a dead server and copy its chunks.
const REPAIR_TIMEOUT: Duration = Duration::from_secs(90);

#[tokio::test(flavor = "multi_thread")]
async fn replicas_of_a_dead_server_are_replaced() {
    let mut cluster = Cluster::start(Shape { chunkservers: 4, ..Shape::default() }).await.unwrap();
    let client = cluster.connect().await.unwrap();
    let bytes: Vec<u8> = (0..5_u32 << 18).flat_map(u32::to_le_bytes).collect();
    client.upload("/healed", &bytes[..]).only_new().await.unwrap();
    let victim_address = chunks_of(&client, "/healed").await.unwrap()[0].replicas[0].address.clone();
    let victim = cluster.name_at(&victim_address).unwrap();
    cluster.kill(&victim).unwrap();
    eventually("every chunk has three live replicas again", REPAIR_TIMEOUT, async || {
        for chunk in chunks_of(&client, "/healed").await? {
            let live = chunk.replicas.iter().filter(|server| server.address != victim_address).count();
            anyhow::ensure!(live >= 3, "{chunk:?}");
        }
        Ok(())
    })
    .await
    .unwrap();
    // The new replicas have the right content.
    let read = client.open("/healed").await.unwrap().read_at(0, bytes.len() as u64).await.unwrap();
    assert_eq!(digest_of(&read[..]).unwrap(), digest_of(&bytes[..]).unwrap());
    // The leader counts replicas from the servers' reports, which arrive a little later.
    let whole = |status: &gfs_client::ClusterStatusReply| {
        status.counted && status.chunks_below_goal == 0 && status.chunks_without_replica == 0
    };
    cluster.wait_for_status("no chunk lacks replicas", REPAIR_TIMEOUT, whole).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn writer_goes_on_while_its_chunk_is_copied() {
    let shape = Shape { chunkservers: 4, chunk_bytes: 64 << 20, ..Shape::default() };
    let mut cluster = Cluster::start(shape).await.unwrap();
    let client = cluster.connect().await.unwrap();
    let mut bytes: Vec<u8> = (0..15_u32 << 20).flat_map(u32::to_le_bytes).collect();
    let file = client.create("/f").await.unwrap();
    file.write_at(0, bytes.clone()).await.unwrap();
    // At this rate the copy takes a minute.
    client.admin().set_repair_rate(1_000_000).await.unwrap();
    let members = chunks_of(&client, "/f").await.unwrap().remove(0).replicas;
    let names: Vec<_> = members.iter().map(|member| cluster.name_at(&member.address).unwrap()).collect();
    let spare = cluster.names(Role::Chunkserver).into_iter().find(|name| !names.contains(name)).unwrap();
    let copy = cluster.data_of(&spare).join("chunks");
    let copied = || {
        std::fs::read_dir(&copy)
            .unwrap()
            .filter_map(|file| Some(file.ok()?.metadata().ok()?.len()))
            .sum::<u64>()
    };
    cluster.kill(&names[2]).unwrap();
    let has_begun = async || {
        anyhow::ensure!(copied() > 0, "nothing is copied");
        Ok(())
    };
    eventually("the copy has begun", REPAIR_TIMEOUT, has_begun).await.unwrap();

    file.write_at(5, "changed").await.unwrap();
    file.append("added").await.unwrap();
    bytes[5..12].copy_from_slice(b"changed");
    bytes.extend(b"added");
    assert!(copied() < 60 << 20, "the writer has waited for the copy");

    client.admin().set_repair_rate(100_000_000).await.unwrap();
    let is_member = async || {
        anyhow::ensure!(chunks_of(&client, "/f").await?[0].replicas.len() == 3, "two replicas");
        Ok(())
    };
    eventually("the copy is a replica", REPAIR_TIMEOUT, is_member).await.unwrap();
    names[..2].iter().for_each(|name| cluster.kill(name).unwrap());
    assert!(client.read("/f").await.unwrap() == bytes);
}

#[tokio::test(flavor = "multi_thread")]
async fn chunks_of_deleted_files_are_collected() {
    let shape = Shape { trash: Duration::from_secs(1), ..Shape::default() };
    let cluster = Cluster::start(shape).await.unwrap();
    let client = cluster.connect().await.unwrap();
    client.upload("/gone", &vec![1; 3 << 20][..]).only_new().await.unwrap();
    client.upload("/kept", &b"kept"[..]).only_new().await.unwrap();
    client.remove("/gone").await.unwrap();
    eventually("only the kept chunk's replicas are left", REPAIR_TIMEOUT, async || {
        let status = client.admin().cluster_status().await?;
        let replicas: u64 = status.servers.iter().map(|server| server.chunks).sum();
        anyhow::ensure!(status.chunks == 1 && replicas == 3, "{status:?}");
        Ok(())
    })
    .await
    .unwrap();
    assert_eq!(client.open("/kept").await.unwrap().read_at(0, 10).await.unwrap(), "kept");
}
