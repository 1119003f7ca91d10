//! Tests of when the leader knows how many replicas are missing.

use crate::leader::tests::*;

#[tokio::test(start_paused = true)]
async fn replica_count_waits_for_missing_reports() {
    let mut stage = Stage::new(4);
    let heard = |stage: &Stage| stage.soft.has_all_reports().unwrap();
    assert!(heard(&stage), "all four servers have reported");
    // All servers have restarted together with the leader; three of them are back so far.
    stage.fail_over(3);
    assert!(!heard(&stage), "the fourth server may still return");
    stage.pass(Duration::from_secs(11)).await;
    assert!(heard(&stage), "the fourth server had enough time to return");
    stage.register_without_report(4);
    assert!(!heard(&stage), "the fourth server has returned but not reported");
}
