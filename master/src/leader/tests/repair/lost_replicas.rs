//! Tests of repair after a live server has lost replicas, and of moves between racks.

use crate::leader::tests::*;

/// Lets server `lost` report that its replica is gone, as after the loss of a disk, and lets repair work for
/// a while. Returns the chunk's version and members.
async fn after_the_loss_on(lost: u64, servers: u64) -> (u64, Vec<u64>) {
    let stage = Stage::new(servers);
    let handle = stage.leased_chunk().await;
    let whole = ReportedReplica { version: ChunkVersion::from_raw(1), ..ReportedReplica::default() };
    (1..=3).for_each(|raw| stage.reports(raw, handle, whole, 2));
    let duties = stage.duties();
    // No client writes the chunk, so no write reveals the loss.
    stage.pass(Duration::from_secs(70)).await;
    stage.reports_all(lost, Vec::new(), vec![handle], 3);
    for _ in 0..80 {
        stage.pass(Duration::from_millis(250)).await;
        stage.soft.with(|cluster, view, now| cluster.tick(view, now));
        duties.repairer.start_due_repairs(&stage.reign).unwrap();
    }
    assert!(stage.chunk(handle).pending.is_none());
    let chunk = stage.chunk(handle);
    (chunk.confirmed.raw(), chunk.members.iter().map(|member| member.raw()).collect())
}

#[tokio::test(start_paused = true)]
async fn replica_lost_by_a_live_server_is_replaced() {
    assert_eq!(after_the_loss_on(3, 4).await, (2, vec![1, 2, 4]));
}

#[tokio::test(start_paused = true)]
async fn lost_replica_can_be_made_again_on_the_same_server() {
    // There is no other server.
    assert_eq!(after_the_loss_on(3, 3).await, (2, vec![1, 2, 3]));
}

/// Makes servers 1 to 3 in rack r1 and server 4 in rack r2, with chunks on servers 1, 2 and 4. Nobody writes
/// the chunks any more.
async fn two_racks(chunks: u32) -> (Stage, std::sync::Arc<Duties>, Vec<ChunkHandle>) {
    let stage = Stage::new(4);
    for (raw, rack) in [(1, "r1"), (2, "r1"), (3, "r1"), (4, "r2")] {
        stage.set_rack(raw, rack);
    }
    let mut handles = Vec::new();
    for index in 0..chunks {
        let handle = stage.add_chunk_on(index, [1, 2, 4]);
        stage.parts.leases.lease_chunk(&stage.reign, handle, None).await.unwrap();
        handles.push(handle);
    }
    let duties = stage.duties();
    stage.pass(Duration::from_secs(70)).await;
    (stage, duties, handles)
}

/// Lets repair work for this many seconds.
async fn work(stage: &Stage, duties: &Duties, seconds: u32) {
    for _ in 0..4 * seconds {
        stage.pass(Duration::from_millis(250)).await;
        stage.soft.with(|cluster, view, now| cluster.tick(view, now));
        duties.repairer.start_due_repairs(&stage.reign).unwrap();
    }
}

fn is_on(stage: &Stage, handle: ChunkHandle, raw: u64) -> bool {
    stage.chunk(handle).members.contains(&server(raw))
}

#[tokio::test(start_paused = true)]
async fn replicas_return_to_a_rack_that_was_away() {
    let (stage, duties, handles) = two_racks(5).await;
    stage.servers.set(4, Mood::Dead);
    work(&stage, &duties, 30).await;
    assert!(
        handles.iter().all(|handle| is_on(&stage, *handle, 3)),
        "all replicas are in r1 while r2 is away"
    );
    let misplaced = || stage.soft.with(|cluster, _, _| cluster.misplaced.chunks().len());
    assert_eq!(misplaced(), 0, "no chunk is misplaced while r2 is away");
    stage.servers.set(4, Mood::Well);
    work(&stage, &duties, 2).await;
    assert_eq!(misplaced(), 5);
    work(&stage, &duties, 30).await;
    assert_eq!(misplaced(), 0);
    for handle in handles {
        let chunk = stage.chunk(handle);
        assert!(is_on(&stage, handle, 4) && chunk.members.len() == 3, "{chunk}");
    }
}

#[tokio::test(start_paused = true)]
async fn old_replica_stays_until_the_new_one_is_whole() {
    let (stage, duties, handles) = two_racks(1).await;
    stage.servers.set(4, Mood::Dead);
    work(&stage, &duties, 30).await;
    let before = stage.chunk(handles[0]).members;
    // Slow servers never finish a reconciliation, so no new replica becomes whole.
    (1..=4).for_each(|raw| stage.servers.set(raw, Mood::Slow));
    work(&stage, &duties, 30).await;
    let chunk = stage.chunk(handles[0]);
    assert!(chunk.pending.is_some_and(|pending| pending.members.contains(&server(4))), "a move is under way");
    assert_eq!(chunk.members, before);
}

#[tokio::test(start_paused = true)]
async fn repair_waits_for_a_busy_server_in_another_rack() {
    // Server 5 takes at most 64 copies at a time, so it is busy when the last chunks need a place.
    let (stage, duties, handles) = two_racks(70).await;
    stage.register(5);
    stage.set_rack(5, "r2");
    stage.servers.set(4, Mood::Dead);
    work(&stage, &duties, 30).await;
    for handle in handles {
        let chunk = stage.chunk(handle);
        // Server 3 is also free, but it is in the same rack as the other members.
        assert!(is_on(&stage, handle, 5) && chunk.confirmed.raw() == 2, "{chunk}");
    }
}

#[tokio::test(start_paused = true)]
async fn chunks_that_no_server_can_take_are_counted() {
    let stage = Stage::new(4);
    stage.leased_chunk().await;
    let without_place = |stage: &Stage| {
        stage.soft.with(|cluster, _, now| {
            (cluster.count_unplaceable_chunks(1, now), cluster.servers.count_full_servers(1, now))
        })
    };
    assert_eq!(without_place(&stage), (0, 0));
    stage.servers.fill(4);
    stage.servers.set(3, Mood::Dead);
    stage.pass(Duration::from_secs(5)).await;
    stage.soft.with(|cluster, view, now| cluster.tick(view, now));
    assert_eq!(without_place(&stage), (1, 1));
    stage.register(5);
    assert_eq!(without_place(&stage), (0, 1), "the new server can take it");
}

#[tokio::test(start_paused = true)]
async fn one_tick_repairs_hundreds_of_small_chunks() {
    let (stage, duties, handles) = two_racks(300).await;
    stage.servers.set(4, Mood::Dead);
    for _ in 0..15 {
        stage.pass(Duration::from_secs(1)).await;
        stage.soft.with(|cluster, view, now| cluster.tick(view, now));
    }
    duties.repairer.start_repairs_as_others_end(&stage.reign).await.unwrap();
    assert_eq!(handles.iter().filter(|handle| is_on(&stage, **handle, 3)).count(), 300);
}

#[tokio::test(start_paused = true)]
async fn deleted_chunk_does_not_hold_up_other_repairs() {
    let (stage, duties, handles) = two_racks(1).await;
    stage.servers.set(4, Mood::Dead);
    stage.pass(Duration::from_secs(5)).await;
    // The state has lost this chunk, and the soft state has not heard of that yet.
    let deleted = gfs_state::Chunk { handle: ChunkHandle::from_raw(99), ..stage.chunk(handles[0]) };
    let whole = ReportedReplica { version: ChunkVersion::from_raw(1), ..ReportedReplica::default() };
    (1..=2).for_each(|raw| stage.reports(raw, deleted.handle, whole, 2));
    stage.soft.with(|cluster, view, now| {
        cluster.tick(view, now);
        cluster.update_chunk(deleted.handle, Some(&deleted), now);
    });
    stage.pass(Duration::from_secs(11)).await;
    duties.repairer.start_repairs_as_others_end(&stage.reign).await.unwrap();
    assert!(is_on(&stage, handles[0], 3));
}
