//! Tests of coding a chunk, of grants among its shards, and of turning it back.

use gfs_proto::coding::{ShardHandle, ShardIndex};
use gfs_proto::id::{ChunkIndex, RequestId};
use gfs_proto::path::FilePath;

use crate::leader::grants::forms::{PlacedShard, ShardChange};
use crate::leader::leases::copy_on_write::chunk_at;
use crate::leader::tests::*;
use crate::leader::{ClientRequest, Truncation};

const MOMENT: Duration = Duration::from_millis(200);
/// After this time a dead server is silent, and its fence is over.
const SILENT: Duration = Duration::from_secs(4);

fn shard(index: u32, raw: u64) -> PlacedShard {
    (ShardIndex::new(index).unwrap(), server(raw))
}

/// The servers of the confirmed shards, by index; empty for a chunk with replicas.
fn holders(stage: &Stage, handle: ChunkHandle) -> Vec<u64> {
    let shards = stage.chunk(handle).coded().map(|coded| coded.shards.clone());
    shards.unwrap_or_default().iter().map(|(_, server)| server.raw()).collect()
}

fn set_all(stage: &Stage, mood: Mood, servers: &[u64]) {
    servers.iter().for_each(|raw| stage.servers.set(*raw, mood));
}

async fn grant(stage: &Stage, handle: ChunkHandle, options: GrantOptions) -> Result<(), Error> {
    stage.during(stage.parts.grants.run_or_await_grant(&stage.reign, handle, options)).await.0
}

async fn change(stage: &Stage, handle: ChunkHandle, change: ShardChange) -> Result<(), Error> {
    stage.during(stage.parts.grants.change_shards(&stage.reign, handle, &change)).await.0
}

fn first_position(stage: &Stage) -> ChunkPosition {
    ChunkPosition { file: stage.file, index: ChunkIndex::default() }
}

#[tokio::test(start_paused = true)]
async fn shards_are_made_between_two_grants() {
    let stage = Stage::new(5);
    let handle = stage.leased_chunk().await;
    stage.code(handle, &[4, 5, 1, 2]).await.unwrap();
    check(
        &stage,
        &expect![[r#"
        s1: store v2 base, no writer
        s2: store v2 base, no writer
        s3: store v2 base, no writer
        s1: reconcile v2
        s1: activate v2
        describe v2
        s4: make shard 0 v2
        s5: make shard 1 v2
        s1: make shard 2 v2
        s2: make shard 3 v2
        s4: name shard 0 v3
        s5: name shard 1 v3
        s1: name shard 2 v3
        s2: name shard 3 v3
        s3: v3 leaves it out"#]],
    );
    assert_eq!(holders(&stage, handle), [4, 5, 1, 2]);
    assert!(stage.servers.refuses(1, handle, ChunkVersion::from_raw(2)), "a change of form refuses readers");
}

#[tokio::test(start_paused = true)]
async fn write_during_coding_keeps_its_lease_and_the_replicas() {
    let stage = Stage::new(4);
    let handle = stage.leased_chunk().await;
    stage.servers.set(4, Mood::Slow);
    let writing = async {
        stage.pass(MOMENT).await;
        let leased = stage.parts.leases.lease_chunk(&stage.reign, handle, None).await.unwrap();
        stage.servers.wake();
        leased
    };
    let (coded, leased) = tokio::join!(stage.code(handle, &[1, 2, 3, 4]), writing);
    coded.unwrap_err();
    let chunk = stage.chunk(handle);
    assert!(chunk.coded().is_none() && chunk.lease.is_some() && chunk.version == leased.version, "{chunk}");
}

#[tokio::test(start_paused = true)]
async fn coding_that_joins_a_writers_grant_makes_no_shards() {
    let stage = Stage::new(4);
    let handle = stage.leased_chunk().await;
    stage.parts.grants.start_grant(&stage.reign, handle, GrantOptions::writable()).unwrap();
    assert_eq!(stage.code(handle, &[1, 2, 3, 4]).await, Err(Error::GrantPending { handle }));
    assert!(!stage.servers.trace().contains("shard"));
}

#[tokio::test(start_paused = true)]
async fn unfinished_shards_become_garbage_only_after_a_failure() {
    let stage = Stage::new(5);
    let (handle, duties) = (stage.leased_chunk().await, stage.duties());
    stage.servers.set(5, Mood::Slow);
    let sweeping = async {
        stage.pass(MOMENT).await;
        stage.report_stored_shards();
        assert_eq!(garbage_on(&duties, 4), []);
        stage.servers.set(5, Mood::Dead);
    };
    tokio::join!(stage.code(handle, &[4, 5, 1, 2]), sweeping).0.unwrap_err();
    assert_eq!(garbage_on(&duties, 4), [ShardHandle::new(handle, shard(0, 4).0).stored()]);
}

/// Replaces the leader while the grant that codes a chunk waits for the fence of server 3.
async fn interrupted_coding() -> (Stage, ChunkHandle) {
    let mut stage = Stage::new(5);
    let handle = stage.leased_chunk().await;
    stage.servers.set(3, Mood::Forgetful);
    tokio::time::timeout(Duration::from_secs(2), stage.code(handle, &[4, 5, 1, 2])).await.unwrap_err();
    assert!(stage.chunk(handle).pending_coded().is_some());
    stage.fail_over(5);
    stage.servers.set(3, Mood::Well);
    (stage, handle)
}

#[tokio::test(start_paused = true)]
async fn new_leader_resumes_a_coding() {
    let (stage, handle) = interrupted_coding().await;
    stage.duties().resume_grants_and_fix_primaries(&stage.reign).unwrap();
    stage.pass(MOMENT).await;
    assert_eq!((holders(&stage, handle), stage.chunk(handle).confirmed.raw()), (vec![4, 5, 1, 2], 3));
}

#[tokio::test(start_paused = true)]
async fn resumed_coding_with_a_bad_shard_keeps_all_replicas() {
    let (stage, handle) = interrupted_coding().await;
    stage.servers.corrupt_shard(handle, 2, 1);
    grant(&stage, handle, GrantOptions::read_only()).await.unwrap();
    expect!["c1 v4 confirmed v4 on [s1, s2, s3]"].assert_eq(&show(&stage, handle));
}

#[tokio::test(start_paused = true)]
async fn writer_replaces_a_pending_coding() {
    let (stage, handle) = interrupted_coding().await;
    let leased = stage.parts.leases.lease_chunk(&stage.reign, handle, None).await.unwrap();
    assert_eq!((leased.version.raw(), leased.members.len()), (4, 3));
    assert!(!stage.servers.trace().contains("decode"));
}

#[tokio::test(start_paused = true)]
async fn first_write_decodes_all_replicas_before_its_grant() {
    let stage = Stage::new(4);
    let handle = stage.coded_chunk().await;
    assert_eq!(stage.parts.grants.turned_back_ago(handle), None);
    let leased = stage.parts.leases.lease_chunk(&stage.reign, handle, None).await.unwrap();
    assert_eq!((leased.members.len(), holders(&stage, handle)), (3, vec![]));
    let trace = stage.servers.trace();
    let orders: Vec<&str> = trace.lines().map(|line| line.split_once(": ").unwrap().1).collect();
    assert_eq!(orders[..6], [["decode c1 v3"; 3], ["store v4 base"; 3]].concat());
    assert_eq!(orders[6..], ["reconcile v4, verified", "v4 leaves it out", "activate v4"]);
    assert!(stage.parts.grants.turned_back_ago(handle).is_some());
}

#[tokio::test(start_paused = true)]
async fn write_without_room_for_two_replicas_changes_nothing() {
    let stage = Stage::new(4);
    let handle = stage.coded_chunk().await;
    stage.propose(Command::SetMinReplicas { replicas: 1 }).unwrap();
    let before = stage.chunk(handle);
    (2..=4).for_each(|raw| stage.servers.fill(raw));
    let refused = stage.parts.leases.lease_chunk(&stage.reign, handle, None).await;
    assert_eq!(refused, Err(Error::NotEnoughServers { wanted: 2, alive: 1 }));
    assert_eq!(stage.chunk(handle), before);
}

#[tokio::test(start_paused = true)]
async fn only_a_writer_gets_fewer_replicas_than_the_goal() {
    let stage = Stage::new(4);
    let handle = stage.coded_chunk().await;
    (3..=4).for_each(|raw| stage.servers.fill(raw));
    stage.pass(MOMENT).await;
    let refused = stage.parts.grants.turn_back(&stage.reign, handle).await;
    assert_eq!(refused, Err(Error::NotEnoughServers { wanted: 3, alive: 2 }));
    grant(&stage, handle, GrantOptions::writable()).await.unwrap();
    assert_eq!(stage.chunk(handle).members, [server(1), server(2)]);
}

#[tokio::test(start_paused = true)]
async fn nothing_is_decoded_while_a_grant_is_pending() {
    // Guard order_replaces_pending: version 4 has a writer, and could still be confirmed when a late order arrives.
    let stage = Stage::new(4);
    let handle = stage.coded_chunk().await;
    stage.servers.fill(4);
    stage.servers.set(1, Mood::Behind);
    grant(&stage, handle, GrantOptions::writable()).await.unwrap();
    let trace = stage.servers.trace();
    assert!(trace.contains("s1: name shard 0 v5") && trace.contains("decode c1 v5"), "{trace}");
    assert!(!trace.contains("decode c1 v4"), "{trace}");
    assert_eq!(stage.chunk(handle).members, [server(2), server(3)]);
}

#[tokio::test(start_paused = true)]
async fn reader_of_a_coded_chunk_causes_no_order() {
    let stage = Stage::new(4);
    let handle = stage.coded_chunk().await;
    stage.parts.primaries.ensure_active_primary(&stage.reign, handle).await.unwrap();
    let chunk = stage.chunk(handle);
    let written = stage.parts.lengths.ensure_primary_and_fetch_length(&stage.reign, &chunk).await.unwrap();
    assert_eq!(written.length, chunk.coded().unwrap().length);
    check(&stage, &expect![""]);
}

#[tokio::test(start_paused = true)]
async fn revocation_fences_a_silent_shard_and_keeps_readers() {
    let stage = Stage::new(4);
    let handle = stage.coded_chunk().await;
    stage.servers.set(2, Mood::Dead);
    let (granted, took) = stage.during(grant(&stage, handle, GrantOptions::read_only())).await;
    granted.unwrap();
    assert!(took >= Duration::from_secs(3), "{took:?}");
    assert_eq!(holders(&stage, handle), [1, 3, 4]);
    assert!(!stage.servers.refuses(1, handle, ChunkVersion::from_raw(3)));
}

#[tokio::test(start_paused = true)]
async fn grant_with_too_few_shards_takes_back_unnamed_ones() {
    let stage = Stage::new(4);
    let handle = stage.coded_chunk().await;
    set_all(&stage, Mood::Dead, &[1, 2]);
    grant(&stage, handle, GrantOptions::read_only()).await.unwrap();
    stage.servers.set(3, Mood::Dead);
    stage.pass(SILENT).await;
    let before = stage.chunk(handle);
    let refused = grant(&stage, handle, GrantOptions::writable()).await;
    assert_eq!(refused, Err(Error::TooFewShards { handle, readable: 1, needed: 2 }));
    assert_eq!(stage.chunk(handle), before);

    set_all(&stage, Mood::Well, &[1, 2]);
    stage.servers.corrupt_shard(handle, 0, 1);
    stage.pass(MOMENT).await;
    grant(&stage, handle, GrantOptions::read_only()).await.unwrap();
    assert_eq!(holders(&stage, handle), [2, 4]);
    assert!(stage.servers.refuses(2, handle, before.confirmed), "it has missed a grant");
}

#[tokio::test(start_paused = true)]
async fn shard_stays_unless_its_replacement_is_good() {
    let stage = Stage::new(6);
    let handle = stage.coded_chunk().await;
    stage.servers.fill(6);
    let make = vec![shard(0, 5), shard(1, 6)];
    change(&stage, handle, ShardChange { make, ..ShardChange::default() }).await.unwrap_err();
    assert_eq!(holders(&stage, handle), [5, 2, 3, 4]);

    let take_back = |raw| ShardChange { take_back: vec![shard(0, raw)], ..ShardChange::default() };
    change(&stage, handle, take_back(1)).await.unwrap();
    stage.servers.corrupt_shard(handle, 0, 5);
    change(&stage, handle, take_back(5)).await.unwrap_err();
    assert_eq!(holders(&stage, handle), [1, 2, 3, 4]);
}

#[tokio::test(start_paused = true)]
async fn write_after_a_snapshot_leaves_the_original_coded() {
    // Guard original_turned_back.
    let stage = Stage::new(4);
    let old = stage.coded_chunk().await;
    let [source, target] = ["/f", "/s"].map(|path| FilePath::parse(path).unwrap());
    stage.propose(Command::Snapshot { source, target }).unwrap();
    let leasing = stage.parts.leases.unshare_and_lease_chunk(&stage.reign, first_position(&stage), old, None);
    let leased = leasing.await.unwrap();
    assert!(leased.handle != old && leased.members.len() == 3, "{leased:?}");
    assert_eq!(holders(&stage, old), [1, 2, 3, 4]);
    assert!((1..=4).all(|raw| stage.servers.refuses(raw, old, ChunkVersion::from_raw(3))));
}

#[tokio::test(start_paused = true)]
async fn truncation_decodes_a_copy_from_frozen_shards() {
    let stage = Stage::new(4);
    let old = stage.coded_chunk().await;
    stage.servers.set(4, Mood::Dead);
    stage.pass(SILENT).await;
    let opened = stage.propose(Command::OpenSession { nonce: [1; 16] }).unwrap();
    let Applied::SessionOpened { client, .. } = opened else { panic!("{opened:?}") };
    let request = ClientRequest { id: RequestId { client, sequence: 1 }, first_unacked: 0 };
    let truncation = Truncation { request, file: stage.file, length: 4 };
    stage.during(stage.parts.truncations.truncate_file(&stage.reign, truncation)).await.0.unwrap().1.unwrap();
    let copy = chunk_at(&*stage.log, first_position(&stage)).unwrap();
    assert!(copy.handle != old && copy.members.len() == 3, "{copy}");
    // Guard cut_with_some_left_out: version 4 leaves out a shard, so version 5 freezes the chunk.
    let trace = stage.servers.trace();
    assert!(
        trace.find("s3: name shard 2 v5").unwrap() < trace.find("decode c1 v4 to c2").unwrap(),
        "{trace}"
    );
    assert!((1..=3).all(|raw| stage.servers.refuses(raw, old, ChunkVersion::from_raw(4))));
}

#[tokio::test(start_paused = true)]
async fn any_two_servers_may_die_before_any_order() {
    const ORDERS_MAX: usize = 40;
    for lost in (1..=5).flat_map(|one| (one + 1..=5).map(move |other| [one, other])) {
        let mut has_tried_all_orders = false;
        for orders in 0..ORDERS_MAX {
            let stage = Stage::new(5);
            let handle = stage.leased_chunk().await;
            stage.servers.kill_after_orders(orders, &lost);
            // Either change of form may fail.
            drop(stage.code(handle, &[4, 5, 1, 2]).await);
            drop(grant(&stage, handle, GrantOptions::writable()).await);
            has_tried_all_orders = stage.servers.mood(server(lost[0])) == Mood::Well;
            if has_tried_all_orders {
                break;
            }
            stage.pass(SILENT).await;
            assert_eq!(
                grant(&stage, handle, GrantOptions::writable()).await,
                Ok(()),
                "{lost:?} after {orders}"
            );
            let chunk = stage.chunk(handle);
            let are_alive = chunk.members.iter().all(|member| !lost.contains(&member.raw()));
            assert!(
                chunk.lease.is_some() && chunk.members.len() >= 2 && are_alive,
                "{lost:?} after {orders}: {chunk}"
            );
        }
        assert!(has_tried_all_orders);
    }
}
