//! In a secured cluster, only the members of a grant reach a replica.

use gfs_proto::access::{Call, Caller, Fingerprint, Mode, Role, ServerIdentity};
use gfs_proto::id::{ChunkVersion, Uuid};
use gfs_proto::{Error, pb};

use super::upkeep::server_on;
use super::{CHUNK, CHUNK_BYTES, CLUSTER, Cluster};
use crate::replica::{ChunkValidation, CommitState, Replica};
use crate::requests::{grant, reconcile};
use crate::state::chunk::Chunk;

fn uuid(server: u8) -> Uuid {
    Uuid::from_bytes([server; 16])
}

fn call_of(server: u8) -> Call {
    let identity =
        ServerIdentity { role: Role::Chunkserver, uuid: uuid(server), key: Fingerprint::of(&[server]) };
    Call { caller: Caller::Server(identity), ..Call::default() }
}

fn grant(version: u64, other: u8) -> pb::StoreVersionRequest {
    let member = |server: u8| pb::Replica { server: server.into(), ..Default::default() };
    pb::StoreVersionRequest {
        head: Cluster::head(1),
        handle: CHUNK.raw(),
        version,
        members: [1, other].map(member).into(),
        member_uuids: [1, other].map(|server| uuid(server).bytes().to_vec().into()).into(),
        base: vec![1],
        primary: other.into(),
        fresh: version == 1,
        chunk_bytes: CHUNK_BYTES,
        ..Default::default()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_present_members_collect_and_order_adoptions() {
    let (_files, server) = server_on(&["/a"]);
    server
        .gate
        .set_policy(pb::AccessPolicy { mode: Mode::Closed.to_wire(), ..Default::default() })
        .await
        .unwrap();
    let (cluster, handle) = (CLUSTER.to_string(), CHUNK.raw());
    for (version, member, outsider) in [(1, 2, 3), (2, 3, 2)] {
        grant::store_version(&server, grant(version, member)).unwrap();
        let collect =
            pb::CollectRequest { cluster: cluster.clone(), server: 1, handle, version, verify: false };
        let adopt = pb::AdoptRequest {
            cluster: cluster.clone(),
            server: 1,
            handle,
            version,
            content: Some(pb::Content::default()),
            primary: Some(pb::Replica::default()),
            ..Default::default()
        };
        let both = async || {
            [
                reconcile::describe_content(&server, &collect).map(drop),
                reconcile::adopt(&server, adopt.clone()).await,
            ]
        };
        for refused in call_of(outsider).scope(both()).await {
            assert!(matches!(refused, Err(Error::Denied { .. })), "{refused:?}");
        }
        assert_eq!(call_of(member).scope(both()).await, [Ok(()), Ok(())]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn replica_from_the_disk_knows_no_member() {
    let (_files, server) = server_on(&["/a"]);
    grant::store_version(&server, grant(1, 2)).unwrap();
    let summary = server.find_chunk(CHUNK).unwrap().last_summary().unwrap();
    let replica =
        Replica::from_disk(server.own_id(), CHUNK, summary, CommitState::Unknown, ChunkValidation::default());
    let version = ChunkVersion::from_raw(1);
    let checked = Chunk::new(CHUNK, Some(replica)).check_member(uuid(2), version);
    assert_eq!(checked, Err(Error::NotPrimary { handle: CHUNK, version }));
}
