//! Tests of chunks without a whole replica: an operator decides which partial replica becomes the content
//! (docs/develop/decisions/0020).

use crate::leader::tests::*;

/// A chunk on servers 1, 2 and 3. All three have lost power and have reported their partial replicas.
async fn waiting_chunk(stage: &Stage) -> ChunkHandle {
    let handle = stage.leased_chunk().await;
    for raw in 1..=3 {
        stage.servers.set(raw, Mood::Partial);
        let held = ReportedReplica {
            version: ChunkVersion::from_raw(1),
            partial: true,
            ..ReportedReplica::default()
        };
        stage.reports(raw, handle, held, 2);
    }
    handle
}

async fn may_accept(stage: &Stage, handle: ChunkHandle, from: u64, given_up: &[u64]) -> Result<bool, String> {
    let given_up = given_up.iter().copied().map(server).collect();
    let chunk = stage.chunk(handle);
    let may = stage
        .parts
        .decisions
        .check_decision_and_is_older(&stage.reign, &chunk, server(from), &given_up)
        .await;
    may.map_err(|error| error.to_string())
}

fn accept(stage: &Stage, handle: ChunkHandle, version: u64, from: u64) -> Result<ChunkVersion, String> {
    let expected_version = ChunkVersion::from_raw(version);
    let command = Command::AcceptReplica { handle, expected_version, server: server(from) };
    match stage.propose(command) {
        Ok(Applied::Prepared { version }) => Ok(version),
        other => Err(format!("{other:?}")),
    }
}

async fn carry_out(stage: &Stage, handle: ChunkHandle, version: ChunkVersion) -> Result<(), Error> {
    stage.parts.decisions.carry_out_decision(&stage.reign, handle, version).await
}

#[tokio::test(start_paused = true)]
async fn replica_on_a_read_only_disk_can_be_accepted() {
    let stage = Stage::new(3);
    let handle = waiting_chunk(&stage).await;
    stage.servers.make_disk_read_only(2);
    let version = accept(&stage, handle, 1, 2).unwrap();
    stage.during(carry_out(&stage, handle, version)).await.0.unwrap();
    expect!["c1 v2 confirmed v2 on [s2]"].assert_eq(&show(&stage, handle));
}

#[tokio::test(start_paused = true)]
async fn accepted_replica_is_copied_to_the_other_members() {
    let stage = Stage::new(4);
    let handle = waiting_chunk(&stage).await;
    // Guard power_cut_ignored: nothing happens without a decision.
    let error = stage
        .parts
        .grants
        .run_or_await_grant(&stage.reign, handle, GrantOptions::writable())
        .await
        .unwrap_err();
    assert_eq!(error, Error::NoReplica { handle });
    stage.servers.trace();
    may_accept(&stage, handle, 2, &[]).await.unwrap();
    let version = accept(&stage, handle, 1, 2).unwrap();
    let (done, _) = stage.during(carry_out(&stage, handle, version)).await;
    done.unwrap();
    // The other members keep their content until the accepted replica is whole.
    check(
        &stage,
        &expect![[r#"
            s2: store v2 accepted, no writer
            s2: reconcile v2, verified
            s1: v2 leaves it out
            s3: v2 leaves it out
            s2: activate v2"#]],
    );
    expect!["c1 v2 confirmed v2 on [s2]"].assert_eq(&show(&stage, handle));
    // From here on the chunk is an ordinary one with one replica.
    let goal = GrantOptions { wanted_members: WantedMembers::Goal, ..GrantOptions::writable() };
    stage.parts.grants.run_or_await_grant(&stage.reign, handle, goal).await.unwrap();
    assert!(stage.servers.trace().contains("s2: store v3 base"));
    assert_eq!(stage.chunk(handle).members.len(), 3);
}

#[tokio::test(start_paused = true)]
async fn decision_is_refused_while_a_replica_may_be_whole() {
    let stage = Stage::new(4);
    let handle = waiting_chunk(&stage).await;
    for (from, given_up, part) in [
        (4, vec![], "s4 has no replica of c1"),
        (2, vec![4], "can't give up s4"),
        (2, vec![2], "can't give up s2"),
    ] {
        let refused = may_accept(&stage, handle, from, &given_up).await.unwrap_err();
        assert!(refused.contains(part), "{refused}");
    }
    // One replica is whole, although its server had reported it as partial.
    stage.servers.set(3, Mood::Well);
    let refused = may_accept(&stage, handle, 2, &[]).await.unwrap_err();
    assert!(refused.contains("s3 has a whole replica of c1"), "{refused}");
    assert!(may_accept(&stage, handle, 2, &[3]).await.is_err(), "a server that answers can't be given up");
    // One server does not answer: it may have a whole replica.
    stage.servers.set(3, Mood::Dead);
    let refused = may_accept(&stage, handle, 2, &[]).await.unwrap_err();
    assert!(refused.contains("s3 may have a whole replica of c1"), "{refused}");
    may_accept(&stage, handle, 2, &[3]).await.unwrap();
    // A server that joined a grant and dropped its content holds nothing that was acknowledged.
    stage.servers.set(2, Mood::Emptied);
    let refused = may_accept(&stage, handle, 2, &[3]).await.unwrap_err();
    assert!(refused.contains("the replica on s2 can't be accepted"), "{refused}");
    // A chunk that was never written needs no decision: the leader and the state refuse one.
    let fresh = stage.add_chunk(1);
    assert!(may_accept(&stage, fresh, 1, &[]).await.unwrap_err().contains("was never written"));
    assert!(accept(&stage, fresh, 1, 1).is_err());
}

#[tokio::test(start_paused = true)]
async fn decision_about_an_outdated_version_does_nothing() {
    let stage = Stage::new(4);
    let handle = waiting_chunk(&stage).await;
    assert!(accept(&stage, handle, 7, 2).unwrap_err().contains("VersionMismatch"));
    let version = accept(&stage, handle, 1, 2).unwrap();
    let (done, _) = stage.during(carry_out(&stage, handle, version)).await;
    done.unwrap();
    let before = show(&stage, handle);
    assert!(
        accept(&stage, handle, 1, 3).unwrap_err().contains("VersionMismatch"),
        "the chunk has a newer version"
    );
    carry_out(&stage, handle, version).await.unwrap();
    assert_eq!(show(&stage, handle), before);
}

#[tokio::test(start_paused = true)]
async fn new_leader_carries_out_a_decision_once() {
    let mut stage = Stage::new(4);
    let handle = waiting_chunk(&stage).await;
    let version = accept(&stage, handle, 1, 2).unwrap();
    stage.fail_over(4);
    let (done, _) = stage.during(carry_out(&stage, handle, version)).await;
    done.unwrap();
    expect!["c1 v2 confirmed v2 on [s2]"].assert_eq(&show(&stage, handle));
    // Guard partial_forgotten: after another power cut the old decision no longer holds.
    stage.servers.set(2, Mood::Partial);
    let error = stage
        .parts
        .grants
        .run_or_await_grant(&stage.reign, handle, GrantOptions::writable())
        .await
        .unwrap_err();
    assert!(matches!(error, Error::NoReplica { .. } | Error::NotValidated { .. }), "{error}");
    assert!(stage.chunk(handle).confirmed == version);
}

#[tokio::test(start_paused = true)]
async fn restart_of_the_chosen_server_voids_the_decision() {
    let stage = Stage::new(4);
    let handle = waiting_chunk(&stage).await;
    let version = accept(&stage, handle, 1, 2).unwrap();
    stage.servers.set(2, Mood::Restarted);
    let (failed, _) = stage.during(carry_out(&stage, handle, version)).await;
    assert_eq!(failed, Err(Error::NoReplica { handle }));
    stage.servers.set(2, Mood::Partial);
    may_accept(&stage, handle, 2, &[]).await.unwrap();
    let again = accept(&stage, handle, version.raw(), 2).unwrap();
    let (done, _) = stage.during(carry_out(&stage, handle, again)).await;
    done.unwrap();
    expect!["c1 v3 confirmed v3 on [s2]"].assert_eq(&show(&stage, handle));
}

#[tokio::test(start_paused = true)]
async fn decision_is_refused_while_a_former_member_recovers_the_chunk() {
    let stage = Stage::new(3);
    let handle = stage.leased_chunk().await;
    stage.during(stage.parts.grants.run_or_await_grant(&stage.reign, handle, without(&[1]))).await.0.unwrap();
    (2..=3).for_each(|raw| stage.servers.set(raw, Mood::Partial));
    let (expected_version, primary) = (stage.chunk(handle).version, server(1));
    let (members, base) = (vec![primary], vec![primary]);
    stage.propose(Command::PrepareOlder { handle, expected_version, members, base, primary }).unwrap();
    let refused = may_accept(&stage, handle, 2, &[]).await.unwrap_err();
    assert!(refused.contains("s1 has a whole replica of c1"), "{refused}");
    stage.servers.set(1, Mood::Dead);
    may_accept(&stage, handle, 2, &[]).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn silent_former_member_must_be_given_up() {
    let stage = Stage::new(3);
    let handle = stage.leased_chunk().await;
    let whole = ReportedReplica { version: ChunkVersion::from_raw(1), ..ReportedReplica::default() };
    (1..=3).for_each(|raw| stage.reports(raw, handle, whole, 2));
    [1, 2].into_iter().for_each(|raw| stage.servers.set(raw, Mood::Dead));
    stage.pass(Duration::from_secs(4)).await;
    stage.parts.primaries.ensure_active_primary(&stage.reign, handle).await.unwrap_err();
    assert_eq!(stage.chunk(handle).members, [server(3)]);
    stage.servers.set(3, Mood::Partial);
    assert!(may_accept(&stage, handle, 3, &[1]).await.unwrap_err().contains("--given-up s2"));
    may_accept(&stage, handle, 3, &[1, 2]).await.unwrap();
}
