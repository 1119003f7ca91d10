//! Tests of grants whose base may lack data that another member has.

use gfs_proto::blocks::BadBlocks;

use crate::leader::tests::*;

/// Why the last report of a member says that it can't supply block 0.
#[derive(Clone, Copy, Debug)]
enum Lack {
    Corrupt,
    Missing,
    Stale,
    Partial,
}

const LACKS: [Lack; 4] = [Lack::Corrupt, Lack::Missing, Lack::Stale, Lack::Partial];

/// Block 0 is corrupt on servers 1 and 2, and server 3 has reported that it lacks it too.
async fn stage_with_report(lack: Lack) -> (Stage, ChunkHandle) {
    let mut stage = Stage::new(3);
    let handle = stage.leased_chunk().await;
    stage.during(stage.parts.grants.run_or_await_grant(&stage.reign, handle, without(&[]))).await.0.unwrap();
    [1, 2].into_iter().for_each(|server| stage.servers.corrupt_first_block(server));
    let whole = ReportedReplica { version: stage.chunk(handle).confirmed, ..ReportedReplica::default() };
    // A new leader knows only the reports.
    stage.fail_over(3);
    [1, 2].into_iter().for_each(|server| stage.reports(server, handle, whole, 2));
    match lack {
        Lack::Corrupt => {
            let bad = BadBlocks { corrupt: [0].into_iter().collect(), ..BadBlocks::default() };
            stage.reports_bad_blocks(3, handle, ReportedReplica { damaged: true, ..whole }, bad);
        }
        Lack::Missing => {}
        Lack::Stale => {
            stage.reports(3, handle, ReportedReplica { version: ChunkVersion::from_raw(1), ..whole }, 2)
        }
        Lack::Partial => stage.reports(3, handle, ReportedReplica { partial: true, ..whole }, 2),
    }
    (stage, handle)
}

/// Tries a grant without server 3, and returns whether that server is still a member.
async fn is_kept(stage: &Stage, handle: ChunkHandle) -> bool {
    drop(stage.during(stage.parts.grants.run_or_await_grant(&stage.reign, handle, without(&[3]))).await);
    stage.chunk(handle).members.contains(&server(3))
}

#[tokio::test(start_paused = true)]
async fn old_report_gives_up_no_block_of_a_live_member() {
    // Guard lost_by_old_report.
    let mut given_up = Vec::new();
    for (lack, mood) in LACKS.into_iter().flat_map(|lack| [(lack, Mood::Well), (lack, Mood::Uninspectable)]) {
        let (stage, handle) = stage_with_report(lack).await;
        stage.servers.set(3, mood);
        given_up.extend((!is_kept(&stage, handle).await).then_some((lack, mood)));
    }
    assert!(given_up.is_empty(), "{given_up:?}");
}

#[tokio::test(start_paused = true)]
async fn old_report_empties_no_replica_that_the_base_needs() {
    for has_replica in [true, false] {
        let (stage, handle) = stage_with_report(Lack::Missing).await;
        if !has_replica {
            stage.drop_replicas_on(&[3]);
        }
        let repair = GrantOptions { wanted_members: WantedMembers::Goal, ..GrantOptions::read_only() };
        drop(stage.during(stage.parts.grants.run_or_await_grant(&stage.reign, handle, repair)).await);
        assert_eq!(stage.servers.trace().contains("joins"), !has_replica);
    }
}

#[tokio::test(start_paused = true)]
async fn members_with_damaged_logs_wait_for_an_intact_one() {
    // Guard damaged_log_wins.
    for (damaged, waits) in [(&[1][..], false), (&[1, 2], true)] {
        let stage = Stage::new(3);
        let handle = stage.leased_chunk().await;
        damaged.iter().for_each(|server| stage.servers.damage_log(*server));
        stage.servers.set(3, Mood::Dead);
        stage.pass(Duration::from_secs(4)).await;
        assert_eq!(is_kept(&stage, handle).await, waits, "{damaged:?}");
        stage.servers.set(3, Mood::Well);
        stage.pass(Duration::from_secs(1)).await;
        stage
            .during(stage.parts.grants.run_or_await_grant(&stage.reign, handle, without(&[])))
            .await
            .0
            .unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn grant_needs_a_member_with_a_writable_disk() {
    // Guard confirmed_in_memory.
    for (servers, read_only, is_confirmed) in [(3, 2, true), (3, 3, false), (4, 3, true)] {
        let stage = Stage::new(servers);
        let handle = stage.leased_chunk().await;
        let before = stage.chunk(handle);
        let read_only: Vec<ServerId> = before.members[..read_only].to_vec();
        read_only.iter().for_each(|server| stage.servers.make_disk_read_only(server.raw()));
        for _ in 0..3 {
            let granted = stage.parts.grants.run_or_await_grant(&stage.reign, handle, without(&[]));
            assert_eq!(stage.during(granted).await.0.is_ok(), is_confirmed);
        }
        let after = stage.chunk(handle);
        if is_confirmed {
            assert!(after.members.iter().any(|server| !read_only.contains(server)), "{after:?}");
        } else {
            assert_eq!((after.confirmed, after.version), (before.confirmed, before.version.next()));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn member_that_really_lacks_the_block_is_left_out() {
    for lack in LACKS {
        let (stage, handle) = stage_with_report(lack).await;
        match lack {
            Lack::Corrupt => stage.servers.corrupt_first_block(3),
            Lack::Missing => stage.drop_replicas_on(&[3]),
            Lack::Stale => stage.servers.forget_versions_after(3, 1),
            Lack::Partial => stage.servers.set(3, Mood::Partial),
        }
        assert!(!is_kept(&stage, handle).await, "{lack:?}");
    }
}
