//! Tests of bulk grants: which chunks get them, and what happens when a server takes no part.

use super::drain::{drain, members, stage, work};
use crate::leader::tests::*;

/// Ten chunks of this length on servers 1 to 3, of which server 3 is being drained. Unless `has_lease`, their last grant had no writer.
async fn drained(length: u32, has_lease: bool) -> (Stage, Vec<ChunkHandle>) {
    let (stage, handles) = stage(4, 10).await;
    for handle in handles.iter().filter(|_| !has_lease) {
        stage.parts.grants.revoke_lease(&stage.reign, *handle).await.unwrap();
    }
    let version = stage.chunk(handles[0]).version;
    let replicas: Vec<_> = handles
        .iter()
        .map(|handle| (*handle, ReportedReplica { version, length, ..Default::default() }))
        .collect();
    (1..=3).for_each(|raw| stage.reports_all(raw, replicas.clone(), Vec::new(), 2));
    stage.servers.trace();
    drain(&stage, 3, true);
    (stage, handles)
}

#[tokio::test(start_paused = true)]
async fn small_replicas_move_with_one_order_to_each_server() {
    let (stage, handles) = drained(4096, false).await;
    work(&stage, 2).await;
    // The chunks have two different sources.
    check(
        &stage,
        &expect![[r#"
            s1: Base in 7 grants
            s2: Base in 7 grants
            s4: Joiner in 7 grants
            s3: LeftOut in 7 grants
            s1: Base in 3 grants
            s2: Base in 3 grants
            s4: Joiner in 3 grants
            s3: LeftOut in 3 grants"#]],
    );
    for handle in handles {
        assert_eq!((members(&stage, handle), stage.chunk(handle).confirmed.raw()), (vec![1, 2, 4], 3));
    }
}

#[tokio::test(start_paused = true)]
async fn written_or_larger_replicas_get_ordinary_grants() {
    // Guard kept_after_writer
    for (length, has_lease) in [(4096, true), (100_000, false), (0, false)] {
        let (stage, handles) = drained(length, has_lease).await;
        work(&stage, 5).await;
        assert!(!stage.servers.trace().contains("grants"), "{length} {has_lease}");
        assert!(handles.iter().all(|handle| members(&stage, *handle) == [1, 2, 4]));
    }
}

#[tokio::test(start_paused = true)]
async fn ordinary_steps_follow_if_any_server_takes_no_part() {
    let moods = [
        (1, Mood::Older),
        (2, Mood::Older),
        (3, Mood::Older),
        (4, Mood::Older),
        (3, Mood::Forgetful),
        (3, Mood::Deaf),
    ];
    for (raw, mood) in moods {
        let (stage, handles) = drained(4096, false).await;
        stage.servers.set(raw, mood);
        work(&stage, 15).await;
        let trace = stage.servers.trace();
        assert_eq!(trace.matches("s4: store").count(), 10, "{raw} {mood:?}: {trace}");
        assert!(handles.iter().all(|handle| members(&stage, *handle) == [1, 2, 4]), "{raw} {mood:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn lost_server_needs_no_order() {
    let (stage, handles) = drained(4096, false).await;
    drain(&stage, 3, false);
    stage.servers.set(3, Mood::Dead);
    work(&stage, 30).await;
    let trace = stage.servers.trace();
    assert!(trace.lines().all(|line| line.contains("Base in") || line.contains("Joiner in")), "{trace}");
    assert!(handles.iter().all(|handle| members(&stage, *handle) == [1, 2, 4]));
}
