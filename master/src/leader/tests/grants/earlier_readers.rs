//! Tests of which grants refuse readers that name an earlier version of the chunk.

use gfs_proto::id::{ChunkIndex, RequestId};
use gfs_proto::path::FilePath;
use gfs_state::lookup::read;

use crate::leader::tests::*;
use crate::leader::{ClientRequest, Truncation};

/// Starts to move a replica from server 3 to server 4. The copy lasts until [`finish_copies`].
async fn begin_move(stage: &Stage, handle: ChunkHandle) {
    (1..=3).for_each(|raw| stage.servers.set(raw, Mood::Slow));
    let leaves = BTreeSet::from([server(3)]);
    let options = GrantOptions { wanted_members: WantedMembers::Goal, leaves, ..GrantOptions::read_only() };
    stage.parts.grants.start_grant(&stage.reign, handle, options).unwrap();
    stage.pass(Duration::from_millis(200)).await;
    assert!(stage.chunk(handle).pending.unwrap().members.contains(&server(4)));
}

fn finish_copies(stage: &Stage) {
    (1..=3).for_each(|raw| stage.servers.set(raw, Mood::Well));
    stage.servers.wake();
}

/// Whether each of servers 1 to 4 refuses readers that name this version.
fn refusals(stage: &Stage, handle: ChunkHandle, version: u64) -> [bool; 4] {
    [1, 2, 3, 4].map(|raw| stage.servers.refuses(raw, handle, ChunkVersion::from_raw(version)))
}

#[tokio::test(start_paused = true)]
async fn members_serve_readers_while_a_replica_is_copied() {
    let stage = Stage::new(4);
    let handle = stage.leased_chunk().await;
    begin_move(&stage, handle).await;
    // Guard former_member_keeps_readers: server 4 is no confirmed member.
    assert_eq!(refusals(&stage, handle, 1), [false, false, false, true]);
}

#[tokio::test(start_paused = true)]
async fn resumed_repair_keeps_readers() {
    let mut stage = Stage::new(4);
    let handle = stage.leased_chunk().await;
    begin_move(&stage, handle).await;
    stage.fail_over(4);
    finish_copies(&stage);
    stage.duties().resume_grants_and_fix_primaries(&stage.reign).unwrap();
    stage.pass(Duration::from_secs(1)).await;
    assert_eq!(stage.chunk(handle).confirmed.raw(), 2);
    assert_eq!(refusals(&stage, handle, 1), [false, false, false, true]);
}

#[tokio::test(start_paused = true)]
async fn repair_of_a_replaced_chunk_refuses_readers() {
    // Guard bump_keeps_readers: the writer of the copy takes this grant for the new version of the original.
    let stage = Stage::new(4);
    let old = stage.leased_chunk().await;
    stage.parts.grants.revoke_lease(&stage.reign, old).await.unwrap();
    let [source, target] = ["/f", "/s"].map(|path| FilePath::parse(path).unwrap());
    stage.propose(Command::Snapshot { source, target }).unwrap();
    let position = ChunkPosition { file: stage.file, index: ChunkIndex::default() };
    assert_ne!(stage.parts.copies.copy_if_shared(&stage.reign, position, old).await.unwrap(), old);
    assert_eq!(refusals(&stage, old, 2), [false; 4]);
    begin_move(&stage, old).await;
    assert_eq!(refusals(&stage, old, 2), [true, true, false, true], "server 3 is excluded instead");
}

#[tokio::test(start_paused = true)]
async fn truncation_waits_for_a_repair_then_refuses_readers() {
    let stage = Stage::new(4);
    let handle = stage.leased_chunk().await;
    let opened = stage.propose(Command::OpenSession { nonce: [1; 16] }).unwrap();
    let Applied::SessionOpened { client, .. } = opened else { panic!("{opened:?}") };
    let other = stage.add_chunk(1);
    stage.parts.leases.lease_chunk(&stage.reign, other, None).await.unwrap();
    begin_move(&stage, handle).await;
    let request = ClientRequest { id: RequestId { client, sequence: 1 }, first_unacked: 0 };
    let truncation = Truncation { request, file: stage.file, length: 0 };
    let truncate = || stage.during(stage.parts.truncations.truncate_file(&stage.reign, truncation));
    assert!(matches!(truncate().await.0, Err(Error::TruncationRuns { .. })));
    assert_eq!(refusals(&stage, other, 1), [false; 4], "no chunk is frozen while the copy lasts");
    finish_copies(&stage);
    truncate().await.0.unwrap().1.unwrap();
    assert_eq!(read::file_by_id(&*stage.view(), stage.file).unwrap().chunk_count, 0);
    assert_eq!(refusals(&stage, handle, 2), [true, true, false, true]);
}

#[tokio::test(start_paused = true)]
async fn grant_that_has_kept_readers_freezes_no_chunk() {
    // Guard cut_with_readers_kept: the grant begins after the truncation has waited for running grants.
    let stage = Stage::new(3);
    let handle = stage.leased_chunk().await;
    let gates = std::sync::Arc::new(crate::leader::grants::freeze::FreezeGates::default());
    let driver = crate::leader::grants::driver::GrantDriver::new(stage.parts.context.clone(), gates.clone());
    stage.servers.set(1, Mood::Slow);
    let options = GrantOptions::read_only();
    let granting =
        tokio::time::timeout(Duration::from_secs(2), driver.drive_grant(&stage.reign, handle, &options));
    let freezing = async {
        stage.pass(Duration::from_millis(200)).await;
        let frozen = gates.close_all([handle].into_iter()).unwrap();
        finish_copies(&stage);
        frozen
    };
    let (granted, frozen) = tokio::join!(granting, freezing);
    assert_eq!(granted, Ok(Ok(())));
    assert_eq!(*frozen.chunks[&handle].arrived.borrow(), None);
}
