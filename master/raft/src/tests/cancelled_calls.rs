//! Tests of calls that are cancelled after openraft has failed.

use futures::FutureExt;
use openraft::async_runtime::WatchReceiver;

use super::group::{bootstrap, mkdir, start, until};
use crate::node::propose;
use crate::storage::types::Raft;

/// The number of operations after which tokio makes a task yield.
const TASK_BUDGET: usize = 128;

/// Makes openraft fail. Then cancels `call` at each of its await points in turn, by using up the task's budget.
async fn cancel_at_each_step(call: impl AsyncFn(&Raft) -> bool) {
    let running = start(bootstrap()).await;
    let raft = &running.node.inner.raft;
    // Stop the background tasks, so that `call` is the first to notice the failure.
    running.node.inner.stop.cancel();
    propose(raft, &mkdir("kept")).await.unwrap().1.unwrap();
    running.node.poison().record_failure("injected failure");
    assert!(propose(raft, &mkdir("lost")).now_or_never().is_none());
    until("openraft has failed", || raft.metrics().borrow_watched().running_state.is_err()).await;

    for spent in (0..=TASK_BUDGET).rev() {
        tokio::task::yield_now().await;
        for _ in 0..spent {
            tokio::task::consume_budget().await;
        }
        assert_ne!(call(raft).now_or_never(), Some(true));
    }
    assert!(!call(raft).await);
    running.kill().await;
}

#[tokio::test]
async fn cancelled_proposal_does_not_crash_a_failed_master() {
    cancel_at_each_step(async |raft| propose(raft, &mkdir("late")).await.is_ok()).await;
}
