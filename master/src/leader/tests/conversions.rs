//! Tests of the reasons for which the leader starts no conversion.

use gfs_proto::id::ChunkIndex;

use super::*;

/// A coded chunk below `code=none`.
async fn chunk_to_turn_back(stage: &Stage) -> ChunkHandle {
    stage.set_code("2+2", None);
    let handle = stage.coded_chunk().await;
    stage.set_code("none", None);
    handle
}

/// Lets the coder work for a while. Returns why the first chunk still waits.
async fn convert(stage: &Stage, duties: &Duties) -> Option<&'static str> {
    for _ in 0..20 {
        stage.pass(Duration::from_secs(1)).await;
        stage.soft.with(|cluster, view, now| cluster.tick(view, now));
        duties.coder.search_and_start_conversions(&stage.reign).await.unwrap();
    }
    let mut waits = duties.coder.explain(&[(stage.file, ChunkIndex::from_raw(0))]).unwrap();
    waits.pop_first().map(|(_, wait)| wait.name())
}

#[tokio::test(start_paused = true)]
async fn conversions_pause_while_deletions_are_stopped() {
    let stage = Stage::new(4);
    let (handle, duties) = (chunk_to_turn_back(&stage).await, stage.duties());
    stage.propose(Command::StopDeletions { faults: Vec::new() }).unwrap();
    assert_eq!(convert(&stage, &duties).await, Some("deletions_stopped"));
    assert!(stage.chunk(handle).coded().is_some());
    stage.propose(Command::ResumeDeletions {}).unwrap();
    assert_eq!(convert(&stage, &duties).await, None);
    assert!(stage.chunk(handle).coded().is_none());
}

#[tokio::test(start_paused = true)]
async fn shards_stay_until_all_replicas_have_room() {
    let stage = Stage::new(4);
    let (handle, duties) = (chunk_to_turn_back(&stage).await, stage.duties());
    stage.servers.set_full(&[1, 2]);
    assert_eq!(convert(&stage, &duties).await, Some("no_room"));
    assert!(duties.coder.totals().unwrap().waiting[0].blocked);
    stage.servers.set_full(&[1]);
    assert_eq!(convert(&stage, &duties).await, None);
    assert_eq!(stage.chunk(handle).members, [2, 3, 4].map(server));
}
