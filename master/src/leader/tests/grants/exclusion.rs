//! Tests of the order of steps in a grant: exclude the servers that are left out, confirm, activate.

use gfs_proto::time::VALIDITY;

use crate::leader::tests::*;

#[tokio::test(start_paused = true)]
async fn fence_counts_from_the_prepare() {
    // Guard fence_before_prepare: until the prepare is applied, heartbeat answers still validate the chunk.
    let stage = Stage::new(4);
    let handle = stage.leased_chunk().await;
    stage.log.set_delay(Duration::from_secs(2));
    stage.servers.set(3, Mood::Deaf);
    let grant = stage.parts.grants.start_grant(&stage.reign, handle, without(&[3])).unwrap();
    while stage.chunk(handle).pending.is_none() {
        stage.pass(Duration::from_millis(100)).await;
    }
    let prepared = stage.now();
    stage.log.set_delay(Duration::ZERO);
    while grant.borrow().is_none() {
        stage.pass(Duration::from_millis(100)).await;
    }
    assert_eq!(*grant.borrow(), Some(Ok(())));
    // The loop above saw the prepare up to 100 ms late.
    let waited = stage.now().since(prepared) + Duration::from_millis(100);
    assert!(waited >= VALIDITY * 11 / 10, "{waited:?}");
}

#[tokio::test(start_paused = true)]
async fn primary_is_activated_only_after_the_confirm() {
    // Guards committed_before_confirm and late_activation: an active primary serves all that it holds, so the
    // leader activates it only after the confirm.
    let stage = Stage::new(4);
    let handle = stage.leased_chunk().await;
    stage.servers.set(1, Mood::Slow);
    let grant = stage.parts.grants.start_grant(&stage.reign, handle, GrantOptions::writable()).unwrap();
    stage.pass(Duration::from_millis(200)).await;
    stage.log.set_delay(Duration::from_secs(2));
    stage.servers.set(1, Mood::Well);
    stage.servers.wake();
    stage.pass(Duration::from_secs(1)).await;
    let trace = stage.servers.trace();
    assert!(trace.contains("s1: reconcile v2") && !trace.contains("activate"), "{trace}");
    assert!(stage.chunk(handle).pending.is_some(), "the confirm is under way");
    stage.pass(Duration::from_secs(2)).await;
    assert_eq!(*grant.borrow(), Some(Ok(())));
    check(&stage, &expect!["s1: activate v2"]);
}

#[tokio::test(start_paused = true)]
async fn exclusion_is_repeated_until_acknowledged() {
    // Guard named_once: server 3 doesn't get the first exclusions, so the leader repeats them.
    let stage = Stage::new(4);
    let handle = stage.leased_chunk().await;
    stage.servers.set(3, Mood::Dead);
    let grant = stage.parts.grants.start_grant(&stage.reign, handle, without(&[3])).unwrap();
    stage.pass(Duration::from_secs(1)).await;
    assert_eq!(*grant.borrow(), None, "the excluded server has not answered");
    stage.servers.set(3, Mood::Well);
    stage.pass(Duration::from_millis(300)).await;
    assert_eq!(*grant.borrow(), Some(Ok(())), "the excluded server has answered, so no fence is awaited");
    assert!(stage.servers.trace().contains("s3: v2 leaves it out"));
}

#[tokio::test(start_paused = true)]
async fn member_that_stored_a_lower_version_is_left_out() {
    // Guard version_not_durable: a server that has not stored the version can't be a member.
    let stage = Stage::new(4);
    let handle = stage.leased_chunk().await;
    stage.servers.set(2, Mood::Behind);
    stage.parts.grants.run_or_await_grant(&stage.reign, handle, GrantOptions::writable()).await.unwrap();
    expect!["c1 v3 confirmed v3 on [s1, s3], leased to s1 until 0"].assert_eq(&show(&stage, handle));
    // A joiner that has not stored the version can't be a member either.
    stage.servers.set(4, Mood::Behind);
    let options = GrantOptions { wanted_members: WantedMembers::Goal, ..without(&[2]) };
    let error = stage.parts.grants.run_or_await_grant(&stage.reign, handle, options).await;
    assert!(!stage.chunk(handle).members.contains(&server(4)), "{error:?}");
}

#[tokio::test(start_paused = true)]
async fn clone_is_a_member_only_after_the_confirm() {
    // Guard clone_without_grant: a repair's new replica becomes a member only through a grant.
    let stage = Stage::new(4);
    let handle = stage.leased_chunk().await;
    stage.parts.grants.run_or_await_grant(&stage.reign, handle, without(&[3])).await.unwrap();
    let tick = || stage.soft.with(|cluster, view, now| cluster.tick(view, now));
    let live = || stage.soft.with(|cluster, _, _| cluster.counted.weak().get(handle).map(|weak| weak.live));
    let duties = stage.duties();
    stage.servers.set(3, Mood::Dead);
    stage.servers.set(1, Mood::Slow);
    stage.servers.trace();
    for _ in 0..80 {
        stage.pass(Duration::from_millis(250)).await;
        tick();
        duties.repairer.start_due_repairs(&stage.reign).unwrap();
    }
    check(
        &stage,
        &expect![[r#"
        s1: store v3 base
        s2: store v3 base
        s4: store v3 joins
        s1: reconcile v3, for ever"#]],
    );
    // The joiner has stored the version and adopted the content, but is not a member yet.
    let whole = ReportedReplica { version: ChunkVersion::from_raw(3), ..ReportedReplica::default() };
    stage.reports(4, handle, whole, 2);
    assert_eq!((stage.chunk(handle).members, live()), (vec![server(1), server(2)], Some(2)));
    stage.servers.set(1, Mood::Well);
    stage.servers.wake();
    stage.pass(Duration::from_millis(250)).await;
    assert_eq!(stage.chunk(handle).members, [server(1), server(2), server(4)]);
    check(
        &stage,
        &expect![[r#"
        s1: reconcile v3
        s1: activate v3"#]],
    );
}
