//! Members store a version and adopt in one step, and a new member fetches the content.

use gfs_memory_files::MemoryFiles;
use gfs_proto::pb::bulk_grants_client::BulkGrantsClient;
use gfs_proto::pb::{self, BulkRole};
use gfs_proto::random::SeededRandom;
use gfs_proto::{Error, Result};

use super::{CHUNK, Cluster, under, until};

const RECORD: &[u8] = b"a record";
const GRANT: pb::BulkGrant = pb::BulkGrant { handle: CHUNK.raw(), version: 3, confirmed: 2 };

/// Servers 1 and 2 have adopted a record at version 2, and nobody writes any more.
async fn stored() -> (Cluster, gfs_proto::link::Mutation) {
    let mut cluster = Cluster::start(3).await;
    cluster.grant(1, &[1, 2], &[]).await.unwrap();
    let append = cluster.mutation(1);
    cluster.append(1, &append, RECORD).await.unwrap();
    cluster.grant(2, &[1, 2], &[1, 2]).await.unwrap();
    cluster.master.0.lock().allows_packs = true;
    let has_packs = |files: &MemoryFiles| {
        files.file_content("/data/identity".as_ref()).is_some_and(|it| it.starts_with(b"gfs-chunkserver 3"))
    };
    until("packs are allowed", || has_packs(&cluster.servers[2].files)).await;
    (cluster, append)
}

/// Returns whether the server has done its part. A joiner fetches from server 1.
async fn take_part(cluster: &Cluster, server: u64, role: BulkRole, grant: pb::BulkGrant) -> Result<bool> {
    let order = pb::TakePartRequest {
        head: Cluster::head(server),
        role: role.into(),
        grants: vec![grant],
        joiner_uuid: vec![0; 16].into(),
        source: Some(cluster.peer(1).into()),
        members: vec![1, 3],
    };
    let mut client = BulkGrantsClient::new(cluster.channel(server));
    Ok(client.take_part(order).await?.into_inner().taken.len() == 1)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn moved_replica_survives_a_power_cut_with_its_request_ids() {
    let (mut cluster, append) = stored().await;
    for (server, role) in [(1, BulkRole::Base), (3, BulkRole::Joiner), (2, BulkRole::LeftOut)] {
        assert_eq!(take_part(&cluster, server, role, GRANT).await, Ok(true), "{role:?}");
    }
    assert!(matches!(cluster.read_once(2, 2).await, Err(Error::NotValidated { .. })));
    assert_eq!(cluster.read(1, 2).await, RECORD, "readers of the former version go on");
    for server in [0, 2] {
        cluster.kill(server).await;
        cluster.restart(server).await;
        assert_eq!(cluster.read(server as u64 + 1, 3).await, RECORD, "no primary is needed");
    }
    cluster.servers[2].files.cut_power(&SeededRandom::new(1));
    cluster.kill(2).await;
    cluster.restart(2).await;
    cluster.grant(4, &[3], &[3]).await.unwrap();
    cluster.append(3, &under(4, &append), RECORD).await.unwrap();
    assert_eq!(cluster.read(3, 4).await, RECORD, "the repeated append has happened once");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn server_takes_no_part_unless_its_replica_is_as_expected() {
    let (cluster, _) = stored().await;
    for (server, role, grant, why) in [
        (1, BulkRole::Base, pb::BulkGrant { confirmed: 1, ..GRANT }, "another confirmed version"),
        (1, BulkRole::Base, pb::BulkGrant { version: 2, ..GRANT }, "no later version"),
        (3, BulkRole::Base, GRANT, "no replica"),
        (3, BulkRole::Joiner, GRANT, "the source has not kept its content"),
    ] {
        assert_eq!(take_part(&cluster, server, role, grant).await, Ok(false), "{why}");
    }
    assert_eq!(take_part(&cluster, 1, BulkRole::Base, GRANT).await, Ok(true));
    assert_eq!(take_part(&cluster, 1, BulkRole::Base, GRANT).await, Ok(false), "a late duplicate");
    assert_eq!(take_part(&cluster, 2, BulkRole::Joiner, GRANT).await, Ok(false), "a joiner with a replica");

    // The ordinary steps go on from there, at the same version.
    cluster.grant(3, &[2, 1, 3], &[1, 2]).await.unwrap();
    assert_eq!(cluster.read(3, 3).await, RECORD);
}
