//! Tests of how a leader resumes interrupted grants and replaces silent primaries, and how its grants stop
//! when its reign ends.

use gfs_state::Chunk;
use gfs_state::lookup::read;

use crate::leader::background::SEARCH_BATCH;
use crate::leader::tests::*;

#[tokio::test(start_paused = true)]
async fn chunks_beyond_the_grant_limit_are_granted_next() {
    let mut stage = Stage::new(4);
    (1..=4).for_each(|server| stage.servers.set(server, Mood::Deaf));
    let handles: Vec<ChunkHandle> = (0..130).map(|index| stage.add_chunk(index)).collect();
    let duties = stage.duties();
    // The first tick starts as many grants as may be under way, so the second tick can start none.
    (0..2).for_each(|_| duties.resume_grants_and_fix_primaries(&stage.reign).unwrap());
    assert!(stage.parts.grants.is_running(handles[63]) && !stage.parts.grants.is_running(handles[64]));
    stage.reign.over.cancel();
    while stage.parts.grants.running_count() > 0 {
        stage.pass(Duration::from_millis(100)).await;
    }
    stage.reign.over = tokio_util::sync::CancellationToken::new();
    duties.resume_grants_and_fix_primaries(&stage.reign).unwrap();
    assert!(stage.parts.grants.is_running(handles[64]));
}

#[tokio::test(start_paused = true)]
async fn silent_primary_is_replaced_despite_many_weak_chunks() {
    let stage = Stage::new(4);
    let reserve = |_| match stage.propose(Command::ReserveChunk {}) {
        Ok(Applied::Reserved { handle }) => handle,
        other => panic!("{other:?}"),
    };
    let before: Vec<ChunkHandle> = (0..SEARCH_BATCH).map(reserve).collect();
    stage.pass(Duration::from_secs(10)).await;
    let handle = stage.leased_chunk().await;
    stage.servers.set(1, Mood::Dead);
    stage.pass(Duration::from_secs(4)).await;
    stage.soft.with(|cluster, view, now| {
        cluster.tick(view, now);
        // Each chunk has a lease, and one replica of three.
        for weak in before {
            let chunk = Chunk { handle: weak, ..read::chunk(view, handle).unwrap() };
            cluster.record_adoption(weak, chunk.confirmed, &[server(2)], now);
            cluster.update_chunk(weak, Some(&chunk), now);
        }
        assert_eq!(cluster.counted.weak().len(), SEARCH_BATCH + 1);
    });
    let duties = stage.duties();
    (0..2).for_each(|_| duties.resume_grants_and_fix_primaries(&stage.reign).unwrap());
    stage.pass(Duration::from_secs(1)).await;
    assert_eq!(stage.chunk(handle).members, [server(2), server(3)]);
}

#[tokio::test(start_paused = true)]
async fn grant_stops_with_its_reign() {
    // Repeated, because the order in which the two futures are polled is random.
    for _ in 0..20 {
        let stage = Stage::new(4);
        let handle = stage.leased_chunk().await;
        stage.servers.set(1, Mood::Slow);
        let mut outcome =
            stage.parts.grants.start_grant(&stage.reign, handle, GrantOptions::writable()).unwrap();
        stage.pass(Duration::from_millis(200)).await;
        stage.servers.trace();
        // The reign ends at the moment when the awaited answer comes.
        stage.reign.over.cancel();
        stage.servers.wake();
        outcome.wait_for(Option::is_some).await.unwrap();
        check(&stage, &expect![""]);
        assert!(stage.chunk(handle).pending.is_some(), "the next leader has to find the pending grant");
    }
}
