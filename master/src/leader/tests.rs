//! Tests of the grant driver: which orders it sends, in which order, and when it waits.

mod address_probe;
mod conversions;
pub(crate) mod files;
pub(crate) mod grants;
mod reign;
pub(crate) mod repair;
mod session_expiry;
mod sweep;

use std::collections::BTreeSet;
use std::time::Duration;

use expect_test::{Expect, expect};
use gfs_plan::grant_members::WantedMembers;
use gfs_proto::Error;
use gfs_proto::id::{ChunkHandle, ChunkVersion, ServerId};
use gfs_state::{Applied, Command};

use super::background::Duties;
use super::grants::options::GrantOptions;
use super::leases::client_leases::FailureHint;
use super::leases::copy_on_write::ChunkPosition;
use super::testing::{Mood, Stage};
use crate::cluster::ReportedReplica;

fn server(raw: u64) -> ServerId {
    ServerId::from_raw(raw)
}
fn without(raw: &[u64]) -> GrantOptions {
    GrantOptions::writable().avoiding(raw.iter().copied().map(server).collect())
}
/// The first replicas that the sweep would delete on a server.
fn garbage_on(duties: &Duties, raw: u64) -> Vec<ChunkHandle> {
    let page = duties.sweeper.find_garbage(server(raw), ChunkHandle::default()).unwrap();
    page.unwrap_or_default().garbage.iter().map(|replica| replica.handle).collect()
}
/// Checks that the copy of this chunk stays while its command may still be committed, and is garbage afterwards.
async fn check_undecided_copy_becomes_garbage(stage: &Stage, old: ChunkHandle) {
    let (copy, duties) = (ChunkHandle::from_raw(old.raw() + 1), stage.duties());
    let held = ReportedReplica { version: ChunkVersion::from_raw(1), ..ReportedReplica::default() };
    stage.reports(1, copy, held, 2);
    stage.log.set_delay(Duration::from_millis(100));
    let mut releasing = std::pin::pin!(stage.parts.copies.release_undecided_handles());
    assert!(futures::poll!(&mut releasing).is_pending());
    assert_eq!(garbage_on(&duties, 1), []);
    stage.during(releasing).await.0.unwrap();
    assert_eq!(garbage_on(&duties, 1), [copy]);
}
fn check(stage: &Stage, expected: &Expect) {
    expected.assert_eq(&stage.servers.trace());
}
fn show(stage: &Stage, handle: ChunkHandle) -> String {
    let mut chunk = stage.chunk(handle);
    // The end of a lease depends on the time, so it is left out of the comparison.
    if let Some(lease) = &mut chunk.lease {
        lease.expires_at = gfs_proto::time::UnixMs::default();
    }
    chunk.to_string()
}

#[tokio::test(start_paused = true)]
async fn first_grant_is_stored_confirmed_and_activated() {
    let stage = Stage::new(4);
    let handle = stage.add_chunk(0);
    let leased = stage.parts.leases.lease_chunk(&stage.reign, handle, None).await.unwrap();
    assert_eq!((leased.primary, leased.members), (server(1), vec![server(1), server(2), server(3)]));
    check(
        &stage,
        &expect![[r#"
        s1: store v1 fresh
        s2: store v1 fresh
        s3: store v1 fresh
        s1: activate v1"#]],
    );
    // The next caller gets the same lease, and no server gets an order.
    let again = stage.parts.leases.lease_chunk(&stage.reign, handle, None).await.unwrap();
    assert_eq!(again.version, leased.version);
    check(&stage, &expect![""]);
}

#[tokio::test(start_paused = true)]
async fn member_that_fails_to_store_a_version_is_replaced() {
    let stage = Stage::new(4);
    stage.servers.set(3, Mood::Dead);
    let handle = stage.add_chunk(0);
    stage.parts.leases.lease_chunk(&stage.reign, handle, None).await.unwrap();
    expect!["c1 v2 confirmed v2 on [s1, s2, s4], leased to s1 until 0"].assert_eq(&show(&stage, handle));
}

#[tokio::test(start_paused = true)]
async fn callers_of_one_chunk_share_one_grant() {
    let stage = Stage::new(4);
    let handle = stage.add_chunk(0);
    let find = || stage.parts.leases.lease_chunk(&stage.reign, handle, None);
    let (one, two, three) = tokio::join!(find(), find(), find());
    assert_eq!(one.unwrap().version, two.unwrap().version);
    assert_eq!(three.unwrap().version, ChunkVersion::from_raw(1));
}

#[tokio::test(start_paused = true)]
async fn member_learns_of_its_exclusion_before_the_confirm() {
    let stage = Stage::new(4);
    let handle = stage.leased_chunk().await;
    stage.parts.grants.run_or_await_grant(&stage.reign, handle, without(&[3])).await.unwrap();
    check(
        &stage,
        &expect![[r#"
        s1: store v2 base
        s2: store v2 base
        s1: reconcile v2, verified
        s3: v2 leaves it out
        s1: activate v2"#]],
    );
    expect!["c1 v2 confirmed v2 on [s1, s2], leased to s1 until 0"].assert_eq(&show(&stage, handle));
}

#[tokio::test(start_paused = true)]
async fn confirm_waits_for_the_fence_of_a_silent_member() {
    // Guard no_fence_wait: the last heartbeat answer to server 3 may have come just before the prepare. So
    // the server may still serve reads for the whole length of a fence.
    let stage = Stage::new(4);
    let handle = stage.leased_chunk().await;
    stage.pass(Duration::from_secs(20)).await;
    stage.servers.set(3, Mood::Dead);
    let granting = stage.parts.grants.run_or_await_grant(&stage.reign, handle, without(&[3]));
    let (granted, took) = stage.during(granting).await;
    granted.unwrap();
    assert!((Duration::from_millis(3200)..Duration::from_millis(3400)).contains(&took), "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn heartbeats_after_the_prepare_do_not_prolong_the_fence() {
    // Heartbeat answers after the prepare deny the chunk, so the fence counts from the prepare although the
    // server still gets answers.
    let stage = Stage::new(4);
    let handle = stage.leased_chunk().await;
    stage.pass(Duration::from_secs(20)).await;
    stage.servers.set(3, Mood::Deaf);
    let (granted, took) =
        stage.during(stage.parts.grants.run_or_await_grant(&stage.reign, handle, without(&[3]))).await;
    granted.unwrap();
    assert!((Duration::from_millis(3200)..Duration::from_millis(3500)).contains(&took), "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn acknowledgement_from_another_epoch_does_not_count() {
    // Guard exclusion_forgotten: server 3 acknowledges in another epoch, so the confirm waits for its fence.
    let stage = Stage::new(4);
    let handle = stage.leased_chunk().await;
    stage.servers.set(3, Mood::Forgetful);
    let (granted, took) =
        stage.during(stage.parts.grants.run_or_await_grant(&stage.reign, handle, without(&[3]))).await;
    granted.unwrap();
    assert!(took >= Duration::from_secs(3), "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn grant_does_not_wait_for_a_member_silent_for_long() {
    let stage = Stage::new(4);
    let handle = stage.leased_chunk().await;
    stage.servers.set(3, Mood::Dead);
    stage.pass(Duration::from_secs(4)).await;
    let (granted, took) = stage
        .during(stage.parts.grants.run_or_await_grant(&stage.reign, handle, GrantOptions::writable()))
        .await;
    granted.unwrap();
    assert!(took < Duration::from_millis(100), "{took:?}");
    expect!["c1 v2 confirmed v2 on [s1, s2], leased to s1 until 0"].assert_eq(&show(&stage, handle));
}

#[tokio::test(start_paused = true)]
async fn new_leader_counts_the_fence_from_the_start_of_its_term() {
    let mut stage = Stage::new(4);
    let handle = stage.leased_chunk().await;
    stage.pass(Duration::from_secs(20)).await;
    stage.servers.set(1, Mood::Slow);
    let waiting = stage.parts.grants.start_grant(&stage.reign, handle, without(&[3])).unwrap();
    stage.pass(Duration::from_millis(200)).await;
    assert_eq!(stage.chunk(handle).version, ChunkVersion::from_raw(2));
    // The prepare was long ago. But the new leader doesn't know when the earlier one last answered server 3,
    // so the whole fence counts again (guards no_term_wait and no_term_start).
    stage.pass(Duration::from_secs(10)).await;
    stage.servers.set(1, Mood::Well);
    stage.servers.set(3, Mood::Dead);
    stage.fail_over(4);
    drop(waiting);
    stage.servers.trace();
    let duties = stage.duties();
    let begun = stage.now();
    duties.resume_grants_and_fix_primaries(&stage.reign).unwrap();
    while stage.chunk(handle).pending.is_some() {
        stage.pass(Duration::from_millis(50)).await;
    }
    let took = stage.now().since(begun);
    assert!((Duration::from_millis(3200)..Duration::from_millis(3500)).contains(&took), "{took:?}");
    expect!["c1 v2 confirmed v2 on [s1, s2], leased to s1 until 0"].assert_eq(&show(&stage, handle));
}

#[tokio::test(start_paused = true)]
async fn deposed_leader_stops_its_grants() {
    let stage = Stage::new(4);
    let handle = stage.leased_chunk().await;
    stage.servers.set(1, Mood::Slow);
    let mut outcome = stage.parts.grants.start_grant(&stage.reign, handle, without(&[3])).unwrap();
    stage.pass(Duration::from_millis(200)).await;
    stage.reign.over.cancel();
    let outcome = outcome.wait_for(Option::is_some).await.unwrap().clone();
    assert_eq!(outcome, Some(Err(Error::NotLeader { leader: None })));
    assert!(stage.chunk(handle).pending.is_some(), "the next leader must find the pending grant");
}

#[tokio::test(start_paused = true)]
async fn partial_replica_is_not_in_the_base() {
    // Guard partial_forgotten: a member that may have lost bytes can't be in the base.
    let stage = Stage::new(4);
    let handle = stage.leased_chunk().await;
    stage.servers.set(2, Mood::Partial);
    let options = GrantOptions::writable();
    stage.parts.grants.run_or_await_grant(&stage.reign, handle, options).await.unwrap();
    expect!["c1 v3 confirmed v3 on [s1, s3], leased to s1 until 0"].assert_eq(&show(&stage, handle));
}

#[tokio::test(start_paused = true)]
async fn too_few_servers_to_write_still_serve_reads() {
    let stage = Stage::new(3);
    let handle = stage.leased_chunk().await;
    // Two live replicas are enough to write.
    stage.servers.set(1, Mood::Dead);
    stage.pass(Duration::from_secs(4)).await;
    stage.parts.grants.run_or_await_grant(&stage.reign, handle, GrantOptions::writable()).await.unwrap();
    stage.servers.set(2, Mood::Dead);
    stage.pass(Duration::from_secs(4)).await;
    for _ in 0..2 {
        let error = stage
            .parts
            .grants
            .run_or_await_grant(&stage.reign, handle, GrantOptions::writable())
            .await
            .unwrap_err();
        assert_eq!(
            error.to_string(),
            "not enough chunkservers; replicas wanted: 2; chunkservers that are alive and have room: 1"
        );
    }
    // The second attempt reuses the grant of the first attempt, which is only for reading.
    expect!["c1 v3 confirmed v3 on [s3]"].assert_eq(&show(&stage, handle));
}

#[tokio::test(start_paused = true)]
async fn client_report_of_a_failure_does_not_end_a_good_lease() {
    // Trap T2: a client's report alone changes nothing.
    let stage = Stage::new(4);
    let handle = stage.leased_chunk().await;
    let version = ChunkVersion::from_raw(1);
    for accused in [None, Some(server(1)), Some(server(2))] {
        let hint = Some(FailureHint { version, server: accused });
        let leased = stage.parts.leases.lease_chunk(&stage.reign, handle, hint).await.unwrap();
        assert_eq!(leased.version, version);
    }
    stage.servers.set(2, Mood::Dead);
    let hint = Some(FailureHint { version, server: Some(server(2)) });
    let error = stage.parts.leases.lease_chunk(&stage.reign, handle, hint).await.unwrap_err();
    assert_eq!(error, Error::GrantPending { handle }, "the caller is told to try again");
    stage.pass(Duration::from_secs(3)).await;
    let leased = stage.parts.leases.lease_chunk(&stage.reign, handle, None).await.unwrap();
    assert_eq!(leased.members, [server(1), server(3)]);
}

#[tokio::test(start_paused = true)]
async fn restarted_primary_stays_a_member() {
    // Guard primary_survives_restart: after its restart the server answers that it is no primary.
    let stage = Stage::new(4);
    let handle = stage.leased_chunk().await;
    stage.servers.restart(1);
    let hint = Some(FailureHint { version: ChunkVersion::from_raw(1), server: Some(server(1)) });
    let leased = stage.parts.leases.lease_chunk(&stage.reign, handle, hint).await.unwrap();
    assert_eq!((leased.version.raw(), leased.members.len()), (2, 3));
}

#[tokio::test(start_paused = true)]
async fn expired_lease_of_an_active_primary_is_extended() {
    let stage = Stage::new(4);
    let handle = stage.leased_chunk().await;
    stage.clock.set_wall_ahead(Duration::from_secs(100));
    let leased = stage.parts.leases.lease_chunk(&stage.reign, handle, None).await.unwrap();
    assert_eq!(leased.version, ChunkVersion::from_raw(1));
    assert!(leased.remaining > Duration::from_secs(50));
    // If the primary has restarted, there is a new grant.
    stage.servers.restart(1);
    stage.clock.set_wall_ahead(Duration::from_secs(200));
    let leased = stage.parts.leases.lease_chunk(&stage.reign, handle, None).await.unwrap();
    assert_eq!(leased.version, ChunkVersion::from_raw(2));
}

#[tokio::test(start_paused = true)]
async fn member_reported_as_failed_is_left_out() {
    let stage = Stage::new(4);
    let handle = stage.leased_chunk().await;
    let version = ChunkVersion::from_raw(1);
    let parts = &stage.parts;
    parts
        .primaries
        .handle_failure_report(&stage.reign, server(4), handle, version, BTreeSet::from([server(3)]))
        .await
        .unwrap();
    assert_eq!(
        stage.chunk(handle).version.raw(),
        1,
        "a report from a server that is not a member changed the chunk"
    );
    parts
        .primaries
        .handle_failure_report(&stage.reign, server(1), handle, version, BTreeSet::from([server(3)]))
        .await
        .unwrap();
    expect!["c1 v2 confirmed v2 on [s1, s2], leased to s1 until 0"].assert_eq(&show(&stage, handle));
}

#[tokio::test(start_paused = true)]
async fn failed_primary_is_left_out_of_the_next_grant() {
    let (version, itself) = (ChunkVersion::from_raw(1), BTreeSet::from([server(1)]));
    let replaced = "c1 v2 confirmed v2 on [s2, s3], leased to ";
    // The report comes from the primary itself, or from a member that can't reach the primary.
    for reporter in [1, 2] {
        let stage = Stage::new(4);
        let handle = stage.leased_chunk().await;
        stage.servers.fail_member(handle, 1, 1);
        stage
            .parts
            .primaries
            .handle_failure_report(&stage.reign, server(reporter), handle, version, itself.clone())
            .await
            .unwrap();
        assert!(show(&stage, handle).starts_with(replaced), "{}", show(&stage, handle));
    }
    // The report comes from a client whose write failed, or the leader notices the failure after the lease
    // has expired.
    for (hint, ahead) in [(Some(FailureHint { version, server: Some(server(1)) }), 0), (None, 100)] {
        let stage = Stage::new(4);
        let handle = stage.leased_chunk().await;
        stage.servers.fail_member(handle, 1, 1);
        stage.clock.set_wall_ahead(Duration::from_secs(ahead));
        let leased = stage.parts.leases.lease_chunk(&stage.reign, handle, hint).await.unwrap();
        assert_ne!(leased.primary, server(1));
        assert!(show(&stage, handle).starts_with(replaced), "{}", show(&stage, handle));
    }
}

#[tokio::test(start_paused = true)]
async fn last_replica_gets_a_new_version_after_a_failure() {
    let stage = Stage::new(4);
    let handle = stage.leased_chunk().await;
    stage.parts.grants.run_or_await_grant(&stage.reign, handle, without(&[2, 3])).await.unwrap();
    let members = stage.chunk(handle).members;
    assert!(members.contains(&server(1)) && members.len() == 2, "{members:?}");
    let joined = members.iter().find(|member| **member != server(1)).unwrap().raw();
    // The server that joined dies. Server 1 has the last replica, and reports itself as failed.
    stage.servers.set(joined, Mood::Dead);
    stage.pass(Duration::from_secs(20)).await;
    stage.servers.fail_member(handle, 2, 1);
    let version = ChunkVersion::from_raw(2);
    let itself = BTreeSet::from([server(1)]);
    stage
        .parts
        .primaries
        .handle_failure_report(&stage.reign, server(1), handle, version, itself)
        .await
        .unwrap();
    let chunk = stage.chunk(handle);
    assert!(chunk.confirmed.raw() == 3 && chunk.members.contains(&server(1)), "{chunk}");
}

#[tokio::test(start_paused = true)]
async fn stale_replica_is_garbage_only_after_the_repair() {
    let stage = Stage::new(4);
    let handle = stage.leased_chunk().await;
    let whole = ReportedReplica { version: ChunkVersion::from_raw(1), ..ReportedReplica::default() };
    (1..=3).for_each(|raw| stage.reports(raw, handle, whole, 2));
    let duties = stage.duties();
    stage.parts.grants.run_or_await_grant(&stage.reign, handle, without(&[3])).await.unwrap();
    // Guard T21: only two other replicas are good, and the goal is three, so the stale one is kept.
    assert_eq!(garbage_on(&duties, 3), []);
    stage.servers.trace();
    let options = GrantOptions { wanted_members: WantedMembers::Goal, ..without(&[3]) };
    stage.parts.grants.run_or_await_grant(&stage.reign, handle, options).await.unwrap();
    check(
        &stage,
        &expect![[r#"
        s1: store v3 base
        s2: store v3 base
        s4: store v3 joins
        s1: reconcile v3
        s1: activate v3"#]],
    );
    assert_eq!(garbage_on(&duties, 3), [handle]);
}

#[tokio::test(start_paused = true)]
async fn repair_waits_until_a_silent_server_counts_as_lost() {
    let stage = Stage::new(4);
    let handle = stage.leased_chunk().await;
    let duties = stage.duties();
    stage.servers.set(3, Mood::Dead);
    for _ in 0..30 {
        stage.pass(Duration::from_millis(250)).await;
        stage.soft.with(|cluster, view, now| cluster.tick(view, now));
        duties.repairer.start_due_repairs(&stage.reign).unwrap();
    }
    assert_eq!(stage.chunk(handle).version.raw(), 1, "after 7.5 s, server 3 may still return");
    for _ in 0..40 {
        stage.pass(Duration::from_millis(250)).await;
        stage.soft.with(|cluster, view, now| cluster.tick(view, now));
        duties.repairer.start_due_repairs(&stage.reign).unwrap();
    }
    expect!["c1 v2 confirmed v2 on [s1, s2, s4], leased to s1 until 0"].assert_eq(&show(&stage, handle));
    assert!(stage.soft.with(|cluster, _, _| cluster.counted.weak().is_empty()));
}

#[tokio::test(start_paused = true)]
async fn silent_primary_is_replaced_without_a_request() {
    let stage = Stage::new(4);
    stage.pass(Duration::from_secs(10)).await;
    let handle = stage.leased_chunk().await;
    let duties = stage.duties();
    stage.servers.set(1, Mood::Dead);
    for _ in 0..20 {
        stage.pass(Duration::from_millis(250)).await;
        stage.soft.with(|cluster, view, now| cluster.tick(view, now));
        duties.resume_grants_and_fix_primaries(&stage.reign).unwrap();
    }
    assert_eq!(stage.chunk(handle).members, [server(2), server(3)]);
}

#[tokio::test(start_paused = true)]
async fn lease_is_not_extended_while_a_grant_is_pending() {
    let stage = Stage::new(4);
    let handle = stage.leased_chunk().await;
    let duties = stage.duties();
    let before = stage.chunk(handle).lease.unwrap().expires_at;
    stage.clock.set_wall_ahead(Duration::from_secs(30));
    duties.request_extension(handle, ChunkVersion::from_raw(1));
    duties.handle_heartbeat_requests(&stage.reign).await.unwrap();
    assert!(stage.chunk(handle).lease.unwrap().expires_at > before);
    // Guard T43: the pending grant is about to replace the lease.
    let chunk = stage.chunk(handle);
    stage
        .propose(Command::PrepareGrant {
            handle,
            expected_version: chunk.version,
            members: chunk.members.clone(),
            base: chunk.members.clone(),
            primary: server(1),
            writer: false,
            fresh: false,
        })
        .unwrap();
    let view = stage.view();
    assert_eq!(
        stage.parts.leases.remaining_lease_time(&*view, server(1), handle, ChunkVersion::from_raw(1)),
        None
    );
}

#[tokio::test(start_paused = true)]
async fn leader_checks_reports_about_the_primary() {
    let stage = Stage::new(4);
    let handle = stage.leased_chunk().await;
    let look = async |version, accused: u64| {
        let version = ChunkVersion::from_raw(version);
        let accused = BTreeSet::from([server(accused)]);
        stage
            .parts
            .primaries
            .handle_failure_report(&stage.reign, server(2), handle, version, accused)
            .await
            .unwrap();
        stage.chunk(handle).version.raw()
    };
    assert_eq!(look(1, 1).await, 1, "the primary is active");
    (1..=3).for_each(|raw| stage.servers.restart(raw));
    assert_eq!(look(1, 1).await, 2, "all members have restarted");
    expect!["c1 v2 confirmed v2 on [s1, s2, s3], leased to s1 until 0"].assert_eq(&show(&stage, handle));
    stage.clock.set_wall_ahead(Duration::from_secs(100));
    (1..=3).for_each(|raw| stage.servers.restart(raw));
    assert_eq!(look(2, 1).await, 3);
    expect!["c1 v3 confirmed v3 on [s1, s2, s3]"].assert_eq(&show(&stage, handle));
    assert_eq!(look(3, 1).await, 3, "a grant that allows no writes has an active primary too");
}

#[tokio::test(start_paused = true)]
async fn chunk_of_a_restarted_member_gets_a_new_grant() {
    let stage = Stage::new(4);
    let handle = stage.leased_chunk().await;
    stage.servers.restart(2);
    let version = ChunkVersion::from_raw(1);
    stage
        .parts
        .primaries
        .handle_failure_report(&stage.reign, server(2), handle, version, BTreeSet::from([server(2)]))
        .await
        .unwrap();
    expect!["c1 v2 confirmed v2 on [s1, s2, s3], leased to s1 until 0"].assert_eq(&show(&stage, handle));
}

#[tokio::test(start_paused = true)]
async fn repair_waits_until_servers_had_time_to_return() {
    // Trap T46: the missing servers may still return, so nothing is repaired yet.
    let mut stage = Stage::new(4);
    let handle = stage.leased_chunk().await;
    // Only one server has come back so far.
    stage.fail_over(1);
    let duties = stage.duties();
    for _ in 0..20 {
        stage.pass(Duration::from_millis(250)).await;
        stage.soft.with(|cluster, view, now| cluster.tick(view, now));
        duties.resume_grants_and_fix_primaries(&stage.reign).unwrap();
        duties.repairer.start_due_repairs(&stage.reign).unwrap();
    }
    assert_eq!(stage.chunk(handle).version.raw(), 1);
}

#[tokio::test(start_paused = true)]
async fn unregistered_server_is_described_by_its_row() {
    let mut stage = Stage::new(2);
    stage.fail_over(1);
    stage.set_rack(1, "a");
    let described = stage.soft.describe_servers([2, 1].into_iter().map(server));
    let places: Vec<_> = described.iter().map(|it| (it.address.as_str(), it.rack.as_str())).collect();
    assert_eq!(places, [("s:2", ""), ("s:1", "a")]);
}
