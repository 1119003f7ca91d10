//! Tests that deleting a file ends its leases first, so that no later write is acknowledged (trap T17).

use gfs_proto::id::{ChunkIndex, EntryId};
use gfs_proto::path::FilePath;
use gfs_proto::time::Moment;
use gfs_state::Rejected;

use crate::leader::leases::writers::{LEASE_TIMES_MAX, LeaseTimes};
use crate::leader::tests::*;

const FIRST: ChunkIndex = ChunkIndex::from_raw(0);

fn delete(stage: &Stage) {
    let path = FilePath::parse("/f").unwrap();
    stage.propose(Command::Delete { path, recursive: false }).unwrap();
}
fn gone(file: EntryId) -> Error {
    Rejected::NoSuchEntry { entry: file }.into()
}

#[tokio::test(start_paused = true)]
async fn leases_are_revoked_before_a_deletion() {
    let stage = Stage::new(4);
    let handle = stage.leased_chunk().await;
    let hold = stage.parts.unlinks.end_and_block_leases(&stage.reign, stage.file).await.unwrap();
    check(
        &stage,
        &expect![[r#"
        s1: store v2 base, no writer
        s2: store v2 base, no writer
        s3: store v2 base, no writer
        s1: reconcile v2
        s1: activate v2"#]],
    );
    let find = || {
        stage.parts.leases.unshare_and_lease_chunk(
            &stage.reign,
            ChunkPosition { file: stage.file, index: FIRST },
            handle,
            None,
        )
    };
    assert_eq!(find().await, Err(Error::GrantPending { handle }));
    delete(&stage);
    drop(hold);
    assert_eq!(find().await, Err(gone(stage.file)));
    check(&stage, &expect![""]);
}

#[tokio::test(start_paused = true)]
async fn deleting_an_idle_file_needs_no_grant() {
    let stage = Stage::new(4);
    let handle = stage.leased_chunk().await;
    stage
        .parts
        .leases
        .unshare_and_lease_chunk(&stage.reign, ChunkPosition { file: stage.file, index: FIRST }, handle, None)
        .await
        .unwrap();
    stage.pass(Duration::from_secs(66)).await;
    stage.parts.unlinks.end_and_block_leases(&stage.reign, stage.file).await.unwrap();
    check(&stage, &expect![""]);
}

#[tokio::test(start_paused = true)]
async fn clock_jump_does_not_end_a_lease() {
    let mut stage = Stage::new(4);
    let handle = stage.leased_chunk().await;
    // Wait until leases of earlier leaders no longer count.
    stage.pass(Duration::from_secs(70)).await;
    stage
        .parts
        .leases
        .unshare_and_lease_chunk(&stage.reign, ChunkPosition { file: stage.file, index: FIRST }, handle, None)
        .await
        .unwrap();
    stage.clock.set_wall_ahead(Duration::from_secs(120));
    stage.parts.unlinks.end_and_block_leases(&stage.reign, stage.file).await.unwrap();
    assert_eq!(stage.chunk(handle).lease, None, "the lease must be revoked");
    // A new leader doesn't know which leases the old one gave to clients.
    stage
        .parts
        .leases
        .unshare_and_lease_chunk(&stage.reign, ChunkPosition { file: stage.file, index: FIRST }, handle, None)
        .await
        .unwrap();
    stage.fail_over(4);
    stage.clock.set_wall_ahead(Duration::from_secs(240));
    assert!(stage.chunk(handle).lease.is_some());
    stage.parts.unlinks.end_and_block_leases(&stage.reign, stage.file).await.unwrap();
    assert_eq!(stage.chunk(handle).lease, None);
}

#[test]
fn forgotten_leases_count_as_given_just_now() {
    let mut times = LeaseTimes::default();
    let at = |seconds| Moment::from_start(Duration::from_secs(seconds));
    let chunk = ChunkHandle::from_raw;
    (0..LEASE_TIMES_MAX as u64).for_each(|raw| times.record(chunk(raw), at(10)));
    assert_eq!((times.last_lease_time(chunk(1)), times.last_lease_time(chunk(u64::MAX))), (at(10), at(0)));
    // Expired leases are removed when the table is full.
    times.record(chunk(u64::MAX), at(100));
    assert_eq!((times.last_lease_time(chunk(1)), times.last_lease_time(chunk(u64::MAX))), (at(0), at(100)));
    (0..LEASE_TIMES_MAX as u64).for_each(|raw| times.record(chunk(raw), at(110)));
    assert_eq!(
        times.last_lease_time(chunk(1 << 40)),
        at(110),
        "the full table has dropped leases that still run"
    );
}

#[tokio::test(start_paused = true)]
async fn lease_granted_during_deletion_is_not_given_out() {
    let stage = Stage::new(4);
    let handle = stage.leased_chunk().await;
    stage.parts.grants.run_or_await_grant(&stage.reign, handle, GrantOptions::read_only()).await.unwrap();
    let finding = stage.parts.leases.unshare_and_lease_chunk(
        &stage.reign,
        ChunkPosition { file: stage.file, index: FIRST },
        handle,
        None,
    );
    // `join!` polls `finding` first, so the file is deleted while the grant is under way.
    let deleting = async { delete(&stage) };
    let (found, ()) = tokio::join!(finding, deleting);
    assert_eq!(found, Err(gone(stage.file)));
    assert!(stage.chunk(handle).lease.is_some(), "the lease was granted");
    // After a deletion, the leader ends the leases once more before it answers the client.
    stage.parts.unlinks.end_and_block_leases(&stage.reign, stage.file).await.unwrap();
    assert!(stage.chunk(handle).lease.is_none());
}

#[tokio::test(start_paused = true)]
async fn deletion_waits_for_a_grant_under_way() {
    let stage = Stage::new(4);
    let handle = stage.leased_chunk().await;
    stage.parts.grants.run_or_await_grant(&stage.reign, handle, GrantOptions::read_only()).await.unwrap();
    // The grant is not in the state yet.
    let grant = stage.parts.grants.start_grant(&stage.reign, handle, GrantOptions::writable()).unwrap();
    let hold = stage.parts.unlinks.end_and_block_leases(&stage.reign, stage.file).await.unwrap();
    assert_eq!(*grant.borrow(), Some(Ok(())));
    assert_eq!(stage.chunk(handle).lease, None);
    drop(hold);
}

#[tokio::test(start_paused = true)]
async fn deletion_waits_for_leases_that_cannot_be_revoked() {
    let stage = Stage::new(4);
    let handle = stage.leased_chunk().await;
    (1..=3).for_each(|server| stage.servers.set(server, Mood::Dead));
    let (ended, _) = stage.during(stage.parts.unlinks.end_and_block_leases(&stage.reign, stage.file)).await;
    assert_eq!(ended.err(), Some(Error::GrantPending { handle }));
    let begun = stage.now();
    while stage.during(stage.parts.unlinks.end_and_block_leases(&stage.reign, stage.file)).await.0.is_err() {
        stage.pass(Duration::from_secs(1)).await;
        assert!(stage.now().since(begun) < Duration::from_secs(90), "the deletion waits for ever");
    }
    assert!(stage.now().since(begun) > Duration::from_secs(60));
}

#[tokio::test(start_paused = true)]
async fn repeated_deletion_waits_for_newer_leases() {
    let stage = Stage::new(4);
    let handle = stage.leased_chunk().await;
    let all = |mood| (1..=3).for_each(|server| stage.servers.set(server, mood));
    let end = async || {
        stage.during(stage.parts.unlinks.end_and_block_leases(&stage.reign, stage.file)).await.0.err()
    };
    all(Mood::Deaf);
    assert_eq!(end().await, Some(Error::GrantPending { handle }));
    // The servers can be reached again, and a client writes.
    all(Mood::Well);
    stage.pass(Duration::from_secs(120)).await;
    stage
        .parts
        .leases
        .unshare_and_lease_chunk(&stage.reign, ChunkPosition { file: stage.file, index: FIRST }, handle, None)
        .await
        .unwrap();
    let asked_at = stage.now();
    all(Mood::Deaf);
    while end().await.is_some() {
        stage.pass(Duration::from_secs(1)).await;
        assert!(stage.now().since(asked_at) < Duration::from_secs(90), "the deletion waits for ever");
    }
    assert!(stage.now().since(asked_at) >= Duration::from_secs(65));
}

#[tokio::test(start_paused = true)]
async fn file_can_be_deleted_before_a_grant_is_confirmed() {
    let stage = Stage::new(4);
    (1..=4).for_each(|server| stage.servers.set(server, Mood::Dead));
    stage.add_chunk(0);
    let deadline = stage.now().plus(Duration::from_secs(30));
    loop {
        let (ended, _) =
            stage.during(stage.parts.unlinks.end_and_block_leases(&stage.reign, stage.file)).await;
        if ended.is_ok() {
            break;
        }
        assert!(stage.now() < deadline, "the file can't be deleted");
    }
}

#[tokio::test(start_paused = true)]
async fn leases_in_a_deleted_tree_expire() {
    // The lease is neither extended nor granted again, whatever happens to the servers (docs/develop/decisions/0015).
    let stage = Stage::new(4);
    let handle = stage.leased_chunk().await;
    let duties = stage.duties();
    let end = |stage: &Stage| stage.chunk(handle).lease.map(|lease| lease.expires_at);
    let before = end(&stage);
    stage.clock.set_wall_ahead(Duration::from_secs(10));
    duties.request_extension(handle, ChunkVersion::from_raw(1));
    duties.handle_heartbeat_requests(&stage.reign).await.unwrap();
    let extended = end(&stage);
    assert!(extended > before);
    delete(&stage);
    stage.clock.set_wall_ahead(Duration::from_secs(20));
    duties.request_extension(handle, ChunkVersion::from_raw(1));
    duties.handle_heartbeat_requests(&stage.reign).await.unwrap();
    assert_eq!(end(&stage), extended);
    stage.parts.primaries.replace_primary(&stage.reign, handle, BTreeSet::from([server(3)])).await.unwrap();
    assert_eq!(end(&stage), None);
}

#[tokio::test(start_paused = true)]
async fn leases_below_a_deleted_directory_are_revoked() {
    // With 600 files the tree is too large to list, so the leader finds the lease among the chunks that are being written.
    for other_files in [0, 600] {
        let stage = Stage::new(4);
        let handle = stage.leased_chunk().await;
        let path = |text: &str| FilePath::parse(text).unwrap();
        stage.propose(Command::Mkdir { path: path("/d/e"), parents: true }).unwrap();
        for number in 0..other_files {
            stage.propose(Command::Create { path: path(&format!("/d/{number}")), replication: 0 }).unwrap();
        }
        stage
            .propose(Command::Rename { source: path("/f"), target: path("/d/e/f"), replace: false })
            .unwrap();
        let top = gfs_state::lookup::read::stat(&*stage.view(), &path("/d")).unwrap().id;
        stage.propose(Command::Delete { path: path("/d"), recursive: true }).unwrap();
        assert!(stage.chunk(handle).lease.is_some());
        stage.parts.unlinks.end_leases_if_deleted(&stage.reign, top).await.unwrap();
        assert_eq!(stage.chunk(handle).lease, None, "{other_files} other files");
    }
}
