//! Tests of how the leader finishes or abandons the snapshot of a large tree.

use gfs_proto::id::{ChunkIndex, ClientId, EntryId, MasterId, RequestId};
use gfs_proto::path::FilePath;
use gfs_state::lookup::{cut, read};
use gfs_state::namespace::large_snapshot::BUILD_ROWS_MAX;
use gfs_state::namespace::snapshot_cut::LeaseSearch;
use gfs_state::{Applied, SnapshotBuild};

use crate::leader::files::snapshot::STUCK_MAX;
use crate::leader::tests::*;

fn path(text: &str) -> FilePath {
    FilePath::parse(text).unwrap()
}
fn build(stage: &Stage) -> Option<SnapshotBuild> {
    read::running_snapshot(&*stage.view()).unwrap()
}
fn root_of(stage: &Stage, at: &str) -> Option<EntryId> {
    read::stat(&*stage.view(), &path(at)).ok().map(|entry| entry.id)
}

/// Begins the snapshot of "/f" at "/s".
fn begin(stage: &Stage) -> RequestId {
    begin_with_source(stage, "/f")
}

fn begin_with_source(stage: &Stage, source: &str) -> RequestId {
    let opened = stage.propose(Command::OpenSession { nonce: [1; 16] });
    let Ok(Applied::SessionOpened { client, .. }) = opened else { panic!("{opened:?}") };
    let request = RequestId { client: ClientId::from_raw(client.raw()), sequence: 1 };
    let command = Command::BeginSnapshot { source: path(source), target: path("/s"), request };
    stage.propose(command).unwrap();
    request
}

#[tokio::test(start_paused = true)]
async fn large_snapshot_revokes_leases_and_finishes() {
    // Guard snapshot_under_lease: the lease is revoked before the snapshot shares the chunk.
    let stage = Stage::new(4);
    let handle = stage.leased_chunk().await;
    begin(&stage);
    stage.parts.snapshots.continue_large_snapshot(&stage.reign).await.unwrap();
    check(
        &stage,
        &expect![[r#"
        s1: store v2 base, no writer
        s2: store v2 base, no writer
        s3: store v2 base, no writer
        s1: reconcile v2
        s1: activate v2"#]],
    );
    assert_eq!((build(&stage), stage.chunk(handle).references), (None, 2));
    assert!(root_of(&stage, "/s").is_some());
    // Nothing is left to do.
    stage.parts.snapshots.continue_large_snapshot(&stage.reign).await.unwrap();
    check(&stage, &expect![""]);
}

#[tokio::test(start_paused = true)]
async fn new_leader_continues_a_large_snapshot() {
    let mut stage = Stage::new(4);
    stage.leased_chunk().await;
    begin(&stage);
    stage.servers.set(1, Mood::Slow);
    let cut_off = tokio::time::timeout(
        Duration::from_secs(1),
        stage.parts.snapshots.continue_large_snapshot(&stage.reign),
    )
    .await;
    assert!(cut_off.is_err() && build(&stage).is_some());
    stage.servers.set(1, Mood::Well);
    stage.fail_over(4);
    stage.during(stage.parts.snapshots.continue_large_snapshot(&stage.reign)).await.0.unwrap();
    assert_eq!(build(&stage), None);
    assert!(root_of(&stage, "/s").is_some());
}

#[tokio::test(start_paused = true)]
async fn large_snapshot_is_abandoned_if_a_lease_cannot_be_revoked() {
    let stage = Stage::new(4);
    let handle = stage.leased_chunk().await;
    begin(&stage);
    (1..=3).for_each(|server| stage.servers.set(server, Mood::Dead));
    let begun = stage.now();
    while build(&stage).is_some() {
        // The result doesn't matter here: the loop ends when the snapshot is abandoned.
        drop(stage.during(stage.parts.snapshots.continue_large_snapshot(&stage.reign)).await);
        stage.pass(Duration::from_secs(1)).await;
        assert!(stage.now().since(begun) < STUCK_MAX * 2, "the snapshot is never abandoned");
    }
    assert!(stage.now().since(begun) >= STUCK_MAX);
    assert_eq!((root_of(&stage, "/s"), stage.chunk(handle).references), (None, 1));
    stage.duties().expire_trash_sessions_and_plans().await.unwrap();
    let counters = read::counters(&*stage.view()).unwrap();
    assert_eq!((counters.files, counters.chunks), (1, 1));
}

#[tokio::test(start_paused = true)]
async fn delays_of_an_earlier_reign_do_not_end_a_snapshot() {
    let stage = Stage::new(4);
    stage.leased_chunk().await;
    begin(&stage);
    (1..=3).for_each(|server| stage.servers.set(server, Mood::Dead));
    drop(stage.during(stage.parts.snapshots.continue_large_snapshot(&stage.reign)).await);
    // Another master leads in between and continues the snapshot.
    stage.pass(STUCK_MAX * 2).await;
    stage.duties().begin_reign();
    drop(stage.during(stage.parts.snapshots.continue_large_snapshot(&stage.reign)).await);
    assert!(build(&stage).is_some());
}

#[tokio::test(start_paused = true)]
async fn large_snapshot_without_room_revokes_no_lease() {
    let stage = Stage::new(4);
    let handle = stage.leased_chunk().await;
    stage.servers.trace();
    begin(&stage);
    stage.log.full.lock().push(MasterId::from_raw(1));
    let begun = stage.now();
    while build(&stage).is_some() {
        stage.parts.snapshots.continue_large_snapshot(&stage.reign).await.unwrap();
        stage.pass(Duration::from_secs(1)).await;
        assert!(stage.now().since(begun) < STUCK_MAX * 2, "the snapshot is never abandoned");
    }
    assert!(stage.now().since(begun) >= STUCK_MAX);
    check(&stage, &expect![""]);
    assert_eq!((root_of(&stage, "/s"), stage.chunk(handle).references), (None, 1));
}

#[tokio::test(start_paused = true)]
async fn copy_on_write_does_not_wait_for_the_end_of_a_snapshot() {
    let stage = Stage::new(4);
    let handle = stage.leased_chunk().await;
    let hold = stage.parts.snapshots.revoke_and_block_leases_below(&stage.reign, stage.file).await.unwrap();
    stage.propose(Command::Snapshot { source: path("/f"), target: path("/old") }).unwrap();
    drop(hold);
    stage.servers.trace();
    begin(&stage);
    let position = ChunkPosition { file: stage.file, index: ChunkIndex::from_raw(0) };
    let leased =
        stage.parts.leases.unshare_and_lease_chunk(&stage.reign, position, handle, None).await.unwrap();
    assert_ne!(leased.handle, handle);
    stage.parts.snapshots.continue_large_snapshot(&stage.reign).await.unwrap();
    assert!(root_of(&stage, "/s").is_some());
}

#[tokio::test(start_paused = true)]
async fn large_snapshot_stops_no_writer_after_its_cut() {
    const COMMIT: Duration = Duration::from_millis(10);
    let stage = Stage::new(4);
    let position = ChunkPosition { file: stage.file, index: ChunkIndex::from_raw(0) };
    let handle = stage.add_chunk(0);
    let lease = || stage.parts.leases.unshare_and_lease_chunk(&stage.reign, position, handle, None);
    lease().await.unwrap();
    stage.propose(Command::Mkdir { path: path("/d"), parents: false }).unwrap();
    // The build needs more commits than a copy on write and its lease.
    for number in 0..12 * BUILD_ROWS_MAX {
        stage.propose(Command::Create { path: path(&format!("/d/{number}")), replication: 0 }).unwrap();
    }
    stage.propose(Command::Rename { source: path("/f"), target: path("/d/last"), replace: false }).unwrap();
    begin_with_source(&stage, "/d");
    stage.log.set_delay(COMMIT);
    let writer = async {
        while cut::active(&*stage.view()).unwrap().is_none() {
            tokio::time::sleep(COMMIT).await;
        }
        stage.propose(Command::Create { path: path("/d/new"), replication: 0 }).unwrap();
        assert_ne!(lease().await.unwrap().handle, handle);
        assert!(build(&stage).is_some(), "the writer has waited for the end of the snapshot");
    };
    let (built, written) = tokio::join!(
        stage.parts.snapshots.continue_large_snapshot(&stage.reign),
        tokio::time::timeout(STUCK_MAX, writer)
    );
    assert_eq!((built, written, root_of(&stage, "/s/new")), (Ok(()), Ok(()), None));
    let copy = root_of(&stage, "/s/last").unwrap();
    assert_eq!(read::file_chunks(&*stage.view(), copy, position.index, 1).unwrap()[0].1.handle, handle);
}

#[tokio::test(start_paused = true)]
async fn grant_is_finished_after_steps_that_met_no_lease() {
    let stage = Stage::new(4);
    // The cut does not wait for this chunk, because no client has had a lease on it.
    let handle = stage.add_chunk(0);
    stage.propose(Command::Mkdir { path: path("/d"), parents: false }).unwrap();
    for number in 0..=BUILD_ROWS_MAX {
        stage.propose(Command::Create { path: path(&format!("/d/{number}")), replication: 0 }).unwrap();
    }
    stage.propose(Command::Rename { source: path("/f"), target: path("/d/last"), replace: false }).unwrap();
    begin_with_source(&stage, "/d");
    for _ in 0..3 {
        stage.during(stage.parts.snapshots.continue_large_snapshot(&stage.reign)).await.0.unwrap();
    }
    let chunk = stage.chunk(handle);
    assert_eq!((build(&stage), chunk.references, chunk.lease, chunk.pending), (None, 2, None, None));
}

#[tokio::test(start_paused = true)]
async fn search_for_leases_finds_each_once_across_pages() {
    let (stage, mut handles) = (Stage::new(3), Vec::new());
    for raw in 0..4 {
        let (handle, index) = (stage.add_chunk(raw), ChunkIndex::from_raw(raw));
        stage.parts.leases.lease_chunk(&stage.reign, handle, None).await.unwrap();
        stage.propose(Command::ExpectWrites { file: stage.file, index, handle }).unwrap();
        handles.push(handle);
    }
    let mut search = LeaseSearch::new(EntryId::ROOT);
    for page in handles.chunks(2) {
        assert!(!search.is_done());
        assert_eq!(search.next_page(&*stage.view(), 2).unwrap(), page);
    }
    assert!(search.is_done());
}
