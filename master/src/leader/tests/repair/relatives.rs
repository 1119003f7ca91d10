//! Tests of chunks that share a file: a move that has parted them is made up for.

use gfs_proto::id::Epoch;

use super::drain::{drain, members, stage, work};
use crate::cluster::Report;
use crate::leader::tests::*;

const LENGTH: u32 = 1 << 20;

/// Three chunks on servers 1 to 3, of which one has moved from server 3 to 4. Only then do the servers report that they share files.
async fn parted(moved: usize) -> (Stage, Vec<ChunkHandle>) {
    let (stage, handles) = stage(4, 3).await;
    let options = GrantOptions {
        wanted_members: WantedMembers::Goal,
        leaves: [server(3)].into(),
        ..GrantOptions::read_only()
    };
    stage.parts.grants.run_or_await_grant(&stage.reign, handles[moved], options).await.unwrap();
    assert_eq!(members(&stage, handles[moved]), [1, 2, 4]);
    for raw in 1..=4 {
        let held = handles.iter().filter(|handle| members(&stage, **handle).contains(&raw));
        let replica = |handle| ReportedReplica {
            version: stage.chunk(handle).version,
            length: LENGTH,
            ..Default::default()
        };
        let footprint = gfs_proto::pb::Footprint { data_bytes: LENGTH, shared_file: 7, covered: true };
        let report = Report {
            catches_up: false,
            epoch: Epoch::from_raw(1),
            sequence: 2,
            full: None,
            replicas: held.clone().map(|handle| (*handle, replica(*handle))).collect(),
            bad_blocks: Vec::new(),
            footprints: held.filter(|_| raw != 4).map(|handle| (*handle, footprint)).collect(),
            removed: Vec::from_iter((raw == 3).then_some(handles[moved])),
        };
        assert!(stage.soft.with(|cluster, view, now| cluster.add_report(server(raw), &report, view, now)));
    }
    (stage, handles)
}

#[tokio::test(start_paused = true)]
async fn parted_replica_returns_to_its_relatives() {
    for moved in 0..3 {
        let (stage, handles) = parted(moved).await;
        work(&stage, 20).await;
        let all: BTreeSet<_> = handles.iter().map(|handle| members(&stage, *handle)).collect();
        assert_eq!(all.len(), 1, "{moved}: {all:?}");
        stage.servers.trace();
        work(&stage, 20).await;
        assert_eq!(stage.servers.trace(), "", "the moves end");
    }
}

#[tokio::test(start_paused = true)]
async fn relatives_follow_a_replica_that_has_left_a_drained_server() {
    let (stage, handles) = parted(0).await;
    drain(&stage, 3, true);
    work(&stage, 30).await;
    assert!(handles.iter().all(|handle| members(&stage, *handle) == [1, 2, 4]));
}

#[tokio::test(start_paused = true)]
async fn replica_gives_up_no_rack_for_its_relatives() {
    let (stage, handles) = parted(0).await;
    (1..=3).for_each(|raw| stage.set_rack(raw, "a"));
    stage.set_rack(4, "b");
    let mut searched = ChunkHandle::default();
    let reunions = stage.soft.with(|cluster, view, now| cluster.next_reunions(view, &mut searched, now));
    assert!(reunions.iter().all(|reunion| reunion.handle != handles[0]), "{reunions:?}");
}
