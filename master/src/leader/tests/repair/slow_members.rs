//! Tests of the replacement of slow members.

use super::priorities::step;
use crate::cluster::Pace;
use crate::leader::tests::*;

/// The members of a chunk that began on servers 1 to 3, after these servers were slow for 50 s.
async fn members_after(stage: &Stage, slow: &[u64], is_written: bool) -> Vec<u64> {
    let (handle, duties) = (stage.leased_chunk().await, stage.duties());
    let whole =
        ReportedReplica { version: ChunkVersion::from_raw(1), length: 9, ..ReportedReplica::default() };
    (1..=3).for_each(|raw| stage.reports(raw, handle, whole, 2));
    let pace = Pace { mutations: 10, own: Duration::from_secs(3), ..Pace::default() };
    let paces: Vec<_> = slow.iter().map(|raw| (server(*raw), pace)).collect();
    for period in 0..500 {
        stage.soft.with(|cluster, _, _| {
            cluster.paces.add_pace_report(&cluster.servers, server(1), period, &paces);
            cluster.paces.note_written_chunks(&cluster.servers, is_written.then_some(handle).into_iter());
        });
        step(stage, &duties).await;
        assert_eq!(stage.chunk(handle).members.len(), 3);
    }
    let chunk = stage.chunk(handle);
    assert!(chunk.lease.is_some() && chunk.version.raw() <= 2, "{}", show(stage, handle));
    chunk.members.iter().map(|server| server.raw()).collect()
}

#[tokio::test(start_paused = true)]
async fn slow_member_is_replaced_while_its_chunk_is_written() {
    assert_eq!(members_after(&Stage::new(4), &[3], true).await, [1, 2, 4]);
    assert_eq!(members_after(&Stage::new(4), &[1], true).await, [2, 3, 4], "the primary");
    assert_eq!(members_after(&Stage::new(4), &[3], false).await, [1, 2, 3]);
}

#[tokio::test(start_paused = true)]
async fn slow_member_stays_without_a_faster_server() {
    assert_eq!(members_after(&Stage::new(3), &[3], true).await, [1, 2, 3]);
    assert_eq!(members_after(&Stage::new(4), &[3, 4], true).await, [1, 2, 3]);
}

#[tokio::test(start_paused = true)]
async fn slow_member_stays_if_its_chunk_would_lose_a_rack() {
    for (rack, members) in [("a", [1, 2, 3]), ("c", [1, 2, 4])] {
        let stage = Stage::new(4);
        (1..).zip(["a", "b", "c", rack]).for_each(|(raw, rack)| stage.set_rack(raw, rack));
        assert_eq!(members_after(&stage, &[3], true).await, members);
    }
}
