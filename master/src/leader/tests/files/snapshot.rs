//! Tests of the orders that chunkservers get for a snapshot and for the first write after it.

use gfs_proto::id::ChunkIndex;
use gfs_proto::path::FilePath;
use gfs_state::lookup::read;
use gfs_state::{Applied, Rejected};

use crate::leader::tests::*;

fn path(text: &str) -> FilePath {
    FilePath::parse(text).unwrap()
}
fn snapshot(stage: &Stage, target: &str) -> Result<Applied, Rejected> {
    stage.propose(Command::Snapshot { source: path("/f"), target: path(target) })
}
const FIRST: ChunkIndex = ChunkIndex::from_raw(0);

/// Takes a snapshot "/s" of the file "/f". Both share the file's only chunk.
async fn shared(stage: &Stage) -> ChunkHandle {
    let handle = stage.leased_chunk().await;
    assert_eq!(snapshot(stage, "/s"), Err(Rejected::StillWritable { handle }));
    let hold = stage.parts.snapshots.revoke_and_block_leases_below(&stage.reign, stage.file).await.unwrap();
    snapshot(stage, "/s").unwrap();
    drop(hold);
    handle
}

#[tokio::test(start_paused = true)]
async fn leases_are_revoked_before_a_snapshot() {
    // Guard snapshot_under_lease: the state refuses a snapshot while a client may write.
    let stage = Stage::new(4);
    let handle = stage.leased_chunk().await;
    assert_eq!(snapshot(&stage, "/s"), Err(Rejected::StillWritable { handle }));
    let hold = stage.parts.snapshots.revoke_and_block_leases_below(&stage.reign, stage.file).await.unwrap();
    check(
        &stage,
        &expect![[r#"
        s1: store v2 base, no writer
        s2: store v2 base, no writer
        s3: store v2 base, no writer
        s1: reconcile v2
        s1: activate v2"#]],
    );
    let position = ChunkPosition { file: stage.file, index: FIRST };
    let refused = stage.parts.leases.unshare_and_lease_chunk(&stage.reign, position, handle, None).await;
    assert_eq!(refused, Err(Error::GrantPending { handle }));
    drop(hold);
    snapshot(&stage, "/s").unwrap();
}

#[tokio::test(start_paused = true)]
async fn first_write_copies_a_shared_chunk_and_raises_its_version() {
    // Guards copy_without_bump, bump_before_map: after the copy, the old chunk gets a new version, so that
    // readers with an old location notice.
    let stage = Stage::new(4);
    let old = shared(&stage).await;
    stage.servers.trace();
    let position = ChunkPosition { file: stage.file, index: FIRST };
    let find = || stage.parts.leases.unshare_and_lease_chunk(&stage.reign, position, old, None);
    let (one, two) = tokio::join!(find(), find());
    let leased = one.unwrap();
    assert_eq!(Ok(&leased), two.as_ref(), "both callers get the same copy");
    assert_ne!(leased.handle, old);
    check(
        &stage,
        &expect![[r#"
        s1: copy c1 v2 to c2 v1
        s2: copy c1 v2 to c2 v1
        s3: copy c1 v2 to c2 v1
        s1: store v3 base, no writer
        s2: store v3 base, no writer
        s3: store v3 base, no writer
        s1: reconcile v3
        s1: activate v3
        s1: store v2 base
        s2: store v2 base
        s3: store v2 base
        s1: reconcile v2
        s1: activate v2"#]],
    );
    assert_eq!(stage.chunk(old).references, 1);
    assert_eq!(read::copy_origin(&*stage.view(), leased.handle), Ok(None));
    // The old chunk now belongs to the snapshot alone, and its replicas are still needed.
    let duties = stage.duties();
    assert_eq!(garbage_on(&duties, 1), []);
}

#[tokio::test(start_paused = true)]
async fn server_that_fails_to_copy_is_no_member_of_the_copy() {
    let stage = Stage::new(4);
    let old = shared(&stage).await;
    stage.servers.set(3, Mood::Deaf);
    let position = ChunkPosition { file: stage.file, index: FIRST };
    let duties = stage.duties();
    let first = stage.parts.leases.unshare_and_lease_chunk(&stage.reign, position, old, None).await;
    assert_eq!(first, Err(Error::GrantPending { handle: old }));
    // Trap T16: the handle is reserved, but the state has no such chunk yet.
    let copy = ChunkHandle::from_raw(old.raw() + 1);
    let held = ReportedReplica { version: ChunkVersion::from_raw(1), ..ReportedReplica::default() };
    stage.reports(1, copy, held, 2);
    assert_eq!(garbage_on(&duties, 1), []);
    let finding = async {
        loop {
            match stage.parts.leases.unshare_and_lease_chunk(&stage.reign, position, old, None).await {
                Err(Error::GrantPending { .. }) => {}
                other => break other,
            }
        }
    };
    let (leased, _) = stage.during(finding).await;
    let leased = leased.unwrap();
    assert_eq!(leased.members, [server(1), server(2)]);
    assert_ne!(leased.handle, old);
}

#[tokio::test(start_paused = true)]
async fn copy_whose_command_was_lost_becomes_garbage() {
    let stage = Stage::new(4);
    let old = shared(&stage).await;
    *stage.log.loses_copies.lock() = true;
    let position = ChunkPosition { file: stage.file, index: FIRST };
    let leased = stage.parts.leases.unshare_and_lease_chunk(&stage.reign, position, old, None).await;
    assert!(matches!(leased, Err(Error::Unavailable { .. })), "{leased:?}");
    check_undecided_copy_becomes_garbage(&stage, old).await;
}

#[tokio::test(start_paused = true)]
async fn new_leader_raises_the_version_of_a_copied_chunk() {
    // Guard copy_without_bump: the file has its copy, but the old chunk still has its old version, and no
    // grant is under way.
    let stage = Stage::new(4);
    let old = shared(&stage).await;
    let Ok(Applied::Reserved { handle: copy }) = stage.propose(Command::ReserveChunk {}) else {
        panic!("no handle")
    };
    let (file, version) = (stage.file, ChunkVersion::from_raw(2));
    let members = vec![server(1), server(2), server(3)];
    stage.propose(Command::CopyChunk { file, index: FIRST, old, version, copy, members }).unwrap();
    stage.servers.trace();
    let leased = stage
        .parts
        .leases
        .unshare_and_lease_chunk(&stage.reign, ChunkPosition { file, index: FIRST }, copy, None)
        .await
        .unwrap();
    assert_eq!(leased.handle, copy);
    check(
        &stage,
        &expect![[r#"
        s1: store v3 base, no writer
        s2: store v3 base, no writer
        s3: store v3 base, no writer
        s1: reconcile v3
        s1: activate v3
        s1: store v2 base
        s2: store v2 base
        s3: store v2 base
        s1: reconcile v2
        s1: activate v2"#]],
    );
}

#[tokio::test(start_paused = true)]
async fn copy_on_write_needs_two_servers() {
    // Only one server can copy the chunk, which is too few (docs/develop/decisions/0009). So the write waits, and the
    // file keeps its chunk.
    let stage = Stage::new(4);
    let old = shared(&stage).await;
    stage.servers.set(2, Mood::Dead);
    stage.servers.set(3, Mood::Dead);
    let position = ChunkPosition { file: stage.file, index: FIRST };
    let refused = stage.parts.leases.unshare_and_lease_chunk(&stage.reign, position, old, None).await;
    assert_eq!(refused, Err(Error::NotEnoughServers { wanted: 2, alive: 1 }));
    assert_eq!(read::file_chunks(&*stage.view(), stage.file, FIRST, 1).unwrap()[0].1.handle, old);
}

#[tokio::test(start_paused = true)]
async fn lone_server_makes_no_copy_of_a_shared_chunk() {
    // Servers 2 and 3 reboot, and still have the file's content in the shared chunk. A copy would be on
    // server 1 alone, and would be lost with that server.
    let stage = Stage::new(3);
    let old = shared(&stage).await;
    stage.servers.set(2, Mood::Dead);
    stage.servers.set(3, Mood::Dead);
    stage.pass(Duration::from_secs(4)).await;
    stage.parts.primaries.replace_primary(&stage.reign, old, BTreeSet::new()).await.unwrap();
    assert_eq!(stage.chunk(old).members, [server(1)]);
    let refused = stage
        .parts
        .leases
        .unshare_and_lease_chunk(&stage.reign, ChunkPosition { file: stage.file, index: FIRST }, old, None)
        .await;
    assert_eq!(refused, Err(Error::NotEnoughServers { wanted: 2, alive: 1 }));
    assert_eq!(read::file_chunks(&*stage.view(), stage.file, FIRST, 1).unwrap()[0].1.handle, old);
}

#[tokio::test(start_paused = true)]
async fn lease_request_for_a_copied_chunk_gets_the_copy() {
    // A repeated AddChunk gets its stored answer, from before the copy. By now the chunk in this answer
    // belongs to the snapshot alone. A write to that chunk would change the snapshot, and not the file.
    let stage = Stage::new(4);
    let old = shared(&stage).await;
    let position = ChunkPosition { file: stage.file, index: FIRST };
    let find = || async {
        loop {
            match stage.parts.leases.unshare_and_lease_chunk(&stage.reign, position, old, None).await {
                Err(Error::GrantPending { .. }) => {}
                other => break other.unwrap().handle,
            }
        }
    };
    let (copy, _) = stage.during(find()).await;
    assert_ne!(copy, old);
    let (again, _) = stage.during(find()).await;
    assert_eq!(again, copy);
}

#[tokio::test(start_paused = true)]
async fn copy_is_repeated_if_its_original_gets_a_new_version() {
    let stage = Stage::new(4);
    let old = shared(&stage).await;
    let other = read::stat(&*stage.view(), &path("/s")).unwrap().id;
    let find = |file| {
        stage.parts.leases.unshare_and_lease_chunk(
            &stage.reign,
            ChunkPosition { file, index: FIRST },
            old,
            None,
        )
    };
    let patient = |file| async move {
        loop {
            match find(file).await {
                Err(Error::GrantPending { .. }) => tokio::time::sleep(Duration::from_millis(1)).await,
                other => break other.unwrap().handle,
            }
        }
    };
    // Both files need a copy of the same chunk. While the copy for the other file is under way, the copy for
    // this file raises the version of the chunk.
    stage.servers.set(3, Mood::Slow);
    let overtakes = async {
        tokio::time::sleep(Duration::from_millis(10)).await;
        stage.servers.set(3, Mood::Well);
        let own = patient(stage.file).await;
        assert_ne!(own, old);
        stage.servers.wake();
        own
    };
    let ((one, two), _) = Box::pin(stage.during(async { tokio::join!(overtakes, patient(other)) })).await;
    assert_ne!(one, two);
}

#[tokio::test(start_paused = true)]
async fn clients_get_no_lease_on_a_chunk_of_a_snapshot() {
    // Guard leased_behind_a_copy: a copy replaces the file's chunk while a writer waits for a lease on the
    // old chunk.
    let stage = Stage::new(4);
    let handle = stage.leased_chunk().await;
    let position = ChunkPosition { file: stage.file, index: FIRST };
    // A writer asks for a lease before the snapshot, and has to wait for a revocation.
    stage.servers.set(1, Mood::Slow);
    let revocation = GrantOptions::read_only();
    let mut revoked = stage.parts.grants.start_grant(&stage.reign, handle, revocation).unwrap();
    while !stage.servers.trace().contains("for ever") {
        tokio::task::yield_now().await;
    }
    let mut waits =
        std::pin::pin!(stage.parts.leases.unshare_and_lease_chunk(&stage.reign, position, handle, None));
    assert!(futures::poll!(&mut waits).is_pending());
    stage.servers.set(1, Mood::Well);
    stage.servers.wake();
    revoked.wait_for(Option::is_some).await.unwrap();
    snapshot(&stage, "/s").unwrap();
    let other =
        stage.parts.leases.unshare_and_lease_chunk(&stage.reign, position, handle, None).await.unwrap();
    assert_ne!(other.handle, handle);
    let late = waits.await.map(|leased| leased.handle);
    assert!(late.is_err() || late == Ok(other.handle), "{late:?}");
}

#[tokio::test(start_paused = true)]
async fn copy_is_dropped_if_the_reign_ends() {
    // Repeated, because the order in which the two futures are polled is random.
    for _ in 0..20 {
        let stage = Stage::new(4);
        let old = shared(&stage).await;
        (1..=3).for_each(|server| stage.servers.set(server, Mood::Slow));
        let finding = stage.parts.leases.unshare_and_lease_chunk(
            &stage.reign,
            ChunkPosition { file: stage.file, index: FIRST },
            old,
            None,
        );
        assert!(tokio::time::timeout(Duration::from_millis(200), finding).await.is_err());
        // The reign ends at the moment when the awaited answers come.
        stage.reign.over.cancel();
        stage.servers.wake();
        stage.pass(Duration::from_millis(200)).await;
        assert_eq!(read::file_chunks(&*stage.view(), stage.file, FIRST, 1).unwrap()[0].1.handle, old);
    }
}

#[tokio::test(start_paused = true)]
async fn copy_lets_go_of_its_original_without_a_write() {
    let stage = Stage::new(4);
    let old = shared(&stage).await;
    let Ok(Applied::Reserved { handle: copy }) = stage.propose(Command::ReserveChunk {}) else {
        panic!("no handle")
    };
    let (file, version, members) = (stage.file, stage.chunk(old).version, stage.chunk(old).members);
    stage.propose(Command::CopyChunk { file, index: FIRST, old, version, copy, members }).unwrap();
    // The leader is replaced here, so the copy gets no grant. The first call of the next leader only notes the
    // copy, because a grant may be under way.
    for references in [2, 1] {
        stage.parts.copies.detach_remaining_copies(&stage.reign).unwrap();
        stage.pass(Duration::from_secs(5)).await;
        assert_eq!(stage.chunk(old).references, references);
    }
}

#[tokio::test(start_paused = true)]
async fn idle_lease_is_revoked_if_one_server_could_block_it() {
    for leader_changes in [false, true] {
        let mut stage = Stage::new(4);
        let replicated = stage.leased_chunk().await;
        let (members, primary) = (vec![server(4)], server(4));
        let added =
            stage.propose(Command::AddChunk { file: stage.file, expected_count: 1, members, primary });
        let Ok(Applied::ChunkAdded { handle: single, .. }) = added else { panic!("{added:?}") };
        stage.parts.leases.lease_chunk(&stage.reign, single, None).await.unwrap();
        [single, replicated].into_iter().for_each(|handle| stage.parts.writers.record_lease(handle));
        if leader_changes {
            stage.fail_over(4);
        }
        let whole = ReportedReplica { version: stage.chunk(single).confirmed, ..ReportedReplica::default() };
        stage.reports(4, single, whole, 2);
        (1..=3).for_each(|raw| stage.reports(raw, replicated, whole, 2));
        for (seconds, has_lease) in [(30, true), (60, false)] {
            stage.pass(Duration::from_secs(seconds)).await;
            stage.parts.lengths.revoke_idle_leases_of_single_replicas(&stage.reign).unwrap();
            stage.pass(Duration::from_secs(1)).await;
            let leased = [single, replicated].map(|handle| stage.chunk(handle).lease.is_some());
            assert_eq!(leased, [has_lease, true], "leader changes: {leader_changes}");
        }
    }
}
