//! Tests of primaries that can't reach other chunkservers, while the leader reaches all of them.

use crate::leader::tests::*;

#[tokio::test(start_paused = true)]
async fn primary_cut_off_from_all_others_is_left_out() {
    let version = ChunkVersion::from_raw(1);
    // The failure is reported by the primary itself, reported by a client whose write failed, or found when
    // the lease has expired.
    for reported in [Some(true), Some(false), None] {
        let stage = Stage::new(4);
        let handle = stage.leased_chunk().await;
        stage.servers.set(1, Mood::CutOff);
        if reported == Some(true) {
            let itself = BTreeSet::from([server(1)]);
            stage
                .parts
                .primaries
                .handle_failure_report(&stage.reign, server(1), handle, version, itself)
                .await
                .unwrap();
        } else {
            let hint = reported.map(|_| FailureHint { version, server: None });
            stage.clock.set_wall_ahead(Duration::from_secs(if hint.is_some() { 0 } else { 100 }));
            stage.parts.leases.lease_chunk(&stage.reign, handle, hint).await.unwrap();
        }
        assert_eq!(stage.chunk(handle).members, [server(2), server(3)]);
    }
    // The network is cut while nobody writes. The primary notices this only in the next grant.
    let stage = Stage::new(4);
    let handle = stage.leased_chunk().await;
    stage.servers.set(1, Mood::CutOff);
    stage.parts.grants.run_or_await_grant(&stage.reign, handle, GrantOptions::writable()).await.unwrap();
    assert_eq!(stage.chunk(handle).members, [server(2), server(3)]);
}

#[tokio::test(start_paused = true)]
async fn isolated_primary_stays_if_no_other_member_is_whole() {
    let stage = Stage::new(4);
    let handle = stage.leased_chunk().await;
    let members = [server(1), server(2), server(3)];
    let left_out = async |base: &[ServerId]| {
        stage.parts.servers.find_cut_off_servers(&stage.reign, handle, &members, base, server(1)).await
    };
    assert_eq!(left_out(&members).await, BTreeSet::from([server(1)]));
    assert_eq!(left_out(&members[..1]).await, BTreeSet::from([server(2), server(3)]));
    stage.servers.set(3, Mood::Partial);
    assert_eq!(left_out(&members).await, BTreeSet::from([server(3)]));
    assert_eq!(left_out(&members[..2]).await, BTreeSet::from([server(1)]));
    stage.servers.set(2, Mood::Dead);
    assert_eq!(left_out(&members[..2]).await, BTreeSet::from([server(2)]));
    // Two other servers should join, but only the primary has the content.
    let stage = Stage::new(4);
    let handle = stage.leased_chunk().await;
    stage
        .parts
        .grants
        .run_or_await_grant(&stage.reign, handle, GrantOptions { for_client: true, ..without(&[2, 3]) })
        .await
        .unwrap();
    stage.servers.set(4, Mood::Dead);
    stage.pass(Duration::from_secs(20)).await;
    stage.servers.set(1, Mood::CutOff);
    let options = GrantOptions { wanted_members: WantedMembers::Goal, ..GrantOptions::writable() };
    // There are too few servers to write, but reads work.
    stage.parts.grants.run_or_await_grant(&stage.reign, handle, options).await.unwrap_err();
    assert_eq!(stage.chunk(handle).members, [server(1)]);
}

#[tokio::test(start_paused = true)]
async fn primary_reporting_all_others_as_failed_is_left_out() {
    let stage = Stage::new(4);
    let handle = stage.leased_chunk().await;
    // The primary first reports only server 3 as failed, because server 2 still answered before the network
    // was cut.
    stage.servers.set(1, Mood::CutOff);
    stage.parts.grants.run_or_await_grant(&stage.reign, handle, without(&[3])).await.unwrap();
    assert_eq!(stage.chunk(handle).members, [server(2), server(3)]);
    // With one of the other members gone, nobody can tell which side is cut off.
    let stage = Stage::new(4);
    let handle = stage.leased_chunk().await;
    stage.servers.set(1, Mood::CutOff);
    stage.servers.set(3, Mood::Dead);
    drop(stage.parts.grants.run_or_await_grant(&stage.reign, handle, without(&[3])).await);
    assert_eq!(stage.chunk(handle).members, [server(1)]);
}

#[tokio::test(start_paused = true)]
async fn primary_out_of_reach_of_a_client_is_replaced() {
    let stage = Stage::new(4);
    let handle = stage.leased_chunk().await;
    let hint = Some(FailureHint { version: ChunkVersion::from_raw(1), server: Some(server(1)) });
    let ask = async || stage.parts.leases.lease_chunk(&stage.reign, handle, hint).await.unwrap().primary;
    // The leader reaches the primary, so the first report changes nothing.
    assert_eq!(ask().await, server(1));
    stage.pass(Duration::from_secs(3)).await;
    assert_eq!(ask().await, server(1));
    stage.pass(Duration::from_secs(3)).await;
    assert_ne!(ask().await, server(1));
    assert_eq!(
        stage.chunk(handle).members,
        [server(1), server(2), server(3)],
        "the old primary stays a member"
    );
}
