//! Tests of grants and repairs that fail, and of the sequence in which members get their orders.

use crate::leader::tests::*;

#[tokio::test(start_paused = true)]
async fn primary_that_restarts_during_a_grant_stays_a_member() {
    // Guard late_activation: server 1 restarts after it has stored version 2. Version 2 can't make it the
    // primary any more, so version 3 is needed.
    let stage = Stage::new(4);
    let handle = stage.leased_chunk().await;
    stage.servers.set(1, Mood::Slow);
    let grant = stage.parts.grants.start_grant(&stage.reign, handle, GrantOptions::writable()).unwrap();
    stage.pass(Duration::from_millis(200)).await;
    stage.servers.trace();
    stage.servers.set(1, Mood::Restarted);
    stage.servers.wake();
    let deadline = stage.now().plus(Duration::from_secs(10));
    while grant.borrow().is_none() {
        stage.pass(Duration::from_millis(50)).await;
        assert!(stage.now() < deadline, "the same pending grant is tried for ever");
    }
    assert_eq!(*grant.borrow(), Some(Ok(())));
    expect!["c1 v3 confirmed v3 on [s1, s2, s3], leased to s1 until 0"].assert_eq(&show(&stage, handle));
}

#[tokio::test(start_paused = true)]
async fn joiner_waits_until_the_base_is_whole() {
    // Trap T21: a joiner drops the replica that it holds, which may be the last good copy.
    let stage = Stage::new(4);
    let handle = stage.leased_chunk().await;
    stage
        .parts
        .grants
        .run_or_await_grant(&stage.reign, handle, GrantOptions { for_client: true, ..without(&[3]) })
        .await
        .unwrap();
    stage.servers.trace();
    stage.servers.set(1, Mood::Partial);
    stage.servers.set(2, Mood::Partial);
    let options = GrantOptions { wanted_members: WantedMembers::Goal, ..GrantOptions::writable() };
    let granting = stage.parts.grants.run_or_await_grant(&stage.reign, handle, options);
    let outcome = tokio::time::timeout(Duration::from_secs(20), stage.during(granting)).await;
    assert!(!matches!(outcome, Ok((Ok(()), _))), "no member is whole");
    let trace = stage.servers.trace();
    assert!(trace.contains("s1: store") && !trace.contains("joins"), "{trace}");
}

#[tokio::test(start_paused = true)]
async fn stuck_grants_do_not_delay_other_grants() {
    let stage = Stage::new(4);
    // One tick starts 64 grants, and all of them hang, because no server answers.
    (1..=4).for_each(|server| stage.servers.set(server, Mood::Deaf));
    let handles: Vec<ChunkHandle> = (0..70).map(|index| stage.add_chunk(index)).collect();
    let duties = stage.duties();
    duties.resume_grants_and_fix_primaries(&stage.reign).unwrap();
    let is_looked_at = |at: usize| stage.parts.grants.is_running(handles[at]);
    assert!(is_looked_at(0) && is_looked_at(63) && !is_looked_at(64));
    // When these grants have failed, the next tick begins with the chunks that had no grant yet.
    stage.reign.over.cancel();
    while stage.parts.grants.running_count() > 0 {
        stage.pass(Duration::from_millis(100)).await;
    }
    let reign =
        crate::cluster::Reign { over: tokio_util::sync::CancellationToken::new(), ..stage.reign.clone() };
    duties.resume_grants_and_fix_primaries(&reign).unwrap();
    assert!(is_looked_at(64) && is_looked_at(69) && !is_looked_at(0));
}

#[tokio::test(start_paused = true)]
async fn last_replica_is_verified_before_the_confirm() {
    // Guard alone_unverified (docs/develop/decisions/0021): if only one member stays, it must verify its checksums
    // before the confirm.
    let stage = Stage::new(4);
    let handle = stage.leased_chunk().await;
    let verified = async |options: GrantOptions| {
        stage.servers.trace();
        stage.during(stage.parts.grants.run_or_await_grant(&stage.reign, handle, options)).await.0.unwrap();
        let trace = stage.servers.trace();
        assert!(trace.contains("reconcile"), "{trace}");
        trace.contains("verified")
    };
    stage.servers.set(3, Mood::Dead);
    stage.pass(Duration::from_secs(20)).await;
    assert!(!verified(without(&[3])).await, "two members stay, so one can replace the other");
    assert!(verified(without(&[2, 3])).await);
    // These grants leave out no member, so nothing needs to be verified.
    assert!(!verified(without(&[2, 3])).await, "server 1 was alone before");
    assert!(
        !verified(GrantOptions { wanted_members: WantedMembers::Goal, ..GrantOptions::writable() }).await,
        "copying the replica verifies it"
    );
}

#[tokio::test(start_paused = true)]
async fn repair_without_a_free_server_changes_nothing() {
    let stage = Stage::new(4);
    let handle = stage.leased_chunk().await;
    stage.parts.grants.run_or_await_grant(&stage.reign, handle, without(&[3])).await.unwrap();
    let before = stage.chunk(handle);
    // Server 4 could take a replica, but is busy with other copies.
    let options =
        GrantOptions { wanted_members: WantedMembers::Next, joiners: Some(BTreeSet::new()), ..without(&[3]) };
    let error = stage.parts.grants.run_or_await_grant(&stage.reign, handle, options).await.unwrap_err();
    assert!(matches!(error, Error::Busy { .. }), "{error}");
    assert_eq!(stage.chunk(handle), before);
}

/// Confirms a chunk on each of these sets of servers. Then server 3 dies, and repair works for a minute.
async fn repaired_without_3(stage: &Stage, places: &[[u64; 3]]) -> Vec<ChunkHandle> {
    let mut handles = Vec::new();
    for (index, servers) in (0..).zip(places) {
        let handle = stage.add_chunk_on(index, *servers);
        stage.parts.leases.lease_chunk(&stage.reign, handle, None).await.unwrap();
        handles.push(handle);
    }
    stage.servers.set(3, Mood::Dead);
    let duties = stage.duties();
    for _ in 0..240 {
        stage.pass(Duration::from_millis(250)).await;
        stage.soft.with(|cluster, view, now| cluster.tick(view, now));
        duties.repairer.start_due_repairs(&stage.reign).unwrap();
    }
    handles
}

#[tokio::test(start_paused = true)]
async fn chunks_without_a_free_server_do_not_delay_other_repairs() {
    // Guard unrepairable_first: the first four chunks can't be repaired, because server 4 is full. The fifth
    // can, because server 2 has room.
    let stage = Stage::new(4);
    stage.servers.fill(4);
    let places = [[1, 2, 3], [1, 2, 3], [1, 2, 3], [1, 2, 3], [1, 3, 4]];
    let handles = repaired_without_3(&stage, &places).await;
    assert_eq!(stage.chunk(handles[4]).members, [server(1), server(2), server(4)]);
    // The other chunks got no new version.
    assert!(handles[..4].iter().all(|handle| stage.chunk(*handle).version.raw() == 1));
}

#[tokio::test(start_paused = true)]
async fn failed_repairs_do_not_delay_other_repairs() {
    // Guard unrepairable_first: the first four chunks can't be repaired, because server 4 fails to store them
    // and server 5 is full. The fifth can, because server 2 has room.
    let stage = Stage::new(5);
    stage.servers.fill(5);
    stage.servers.set(4, Mood::Behind);
    let places = [[1, 2, 3], [1, 2, 3], [1, 2, 3], [1, 2, 3], [1, 3, 5]];
    let handles = repaired_without_3(&stage, &places).await;
    assert_eq!(stage.chunk(handles[4]).members, [server(1), server(2), server(5)]);
    for handle in &handles[..4] {
        let chunk = stage.chunk(*handle);
        assert_eq!(chunk.members, [server(1), server(2)]);
        assert!(chunk.version.raw() < 30, "repair is repeated without a pause: {}", chunk.version);
    }
}

// Guard lone_member_publishes.
#[tokio::test(start_paused = true)]
async fn lone_member_with_unknown_writes_gets_no_grant() {
    for options in [GrantOptions::read_only(), GrantOptions::new(false)] {
        let stage = Stage::new(3);
        let handle = stage.leased_chunk().await;
        stage.servers.write(handle);
        stage.servers.set(1, Mood::Uninspectable);
        let (before, options) = (stage.chunk(handle), options.avoiding([server(2), server(3)].into()));
        let granted =
            stage.during(stage.parts.grants.run_or_await_grant(&stage.reign, handle, options)).await;
        assert!(granted.0.is_err());
        assert_eq!(stage.chunk(handle), before);
    }
}

#[tokio::test(start_paused = true)]
async fn writer_does_not_wait_for_the_repair_rate() {
    let stage = Stage::new(4);
    let handle = stage.leased_chunk().await;
    let grants = &stage.parts.grants;
    let idle = GrantOptions { writer: false, ..without(&[3]) };
    stage.during(grants.run_or_await_grant(&stage.reign, handle, idle.clone())).await.0.unwrap();
    (1..=2).for_each(|server| stage.servers.set(server, Mood::Throttled));
    let repair = GrantOptions { wanted_members: WantedMembers::Goal, ..idle };
    grants.start_grant(&stage.reign, handle, repair).unwrap();
    let leased = stage.during(stage.parts.leases.lease_chunk(&stage.reign, handle, None)).await.0.unwrap();
    assert_eq!(leased.members.len(), 3);
}
