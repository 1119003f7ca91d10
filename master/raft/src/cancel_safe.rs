//! Makes calls of openraft safe to cancel.
//!
//! The first call that finds openraft stopped joins its task. If that call is dropped meanwhile, all later ones panic, and the
//! master would exit instead of reopening its stores. openraft 0.10.2 has no such bug.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures::future::BoxFuture;
use gfs_proto::{Error, Result};
use openraft::async_runtime::WatchReceiver;

use super::storage::types::Raft;

/// Use this for each call that sends a message to openraft's task.
pub(super) fn cancel_safe<T, F>(raft: &Raft, call: impl FnOnce(Raft) -> F) -> CancelSafe<'_, T>
where
    T: Send + 'static,
    F: Future<Output = T> + Send + 'static,
{
    CancelSafe { raft, unfinished: Some(Box::pin(call(raft.clone()))) }
}

/// A call that finishes in the background if it is dropped after openraft has stopped.
#[must_use]
pub(super) struct CancelSafe<'a, T: Send + 'static> {
    raft: &'a Raft,
    unfinished: Option<BoxFuture<'static, T>>,
}

impl<T: Send + 'static> Future for CancelSafe<'_, T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        let Some(call) = &mut self.unfinished else { return Poll::Pending };
        let answer = ready!(call.as_mut().poll(context));
        self.unfinished = None;
        Poll::Ready(answer)
    }
}

impl<T: Send + 'static> Drop for CancelSafe<'_, T> {
    fn drop(&mut self) {
        let Some(call) = self.unfinished.take() else { return };
        // openraft publishes its stop before it closes the channels, so no call joins the task earlier.
        let has_stopped = self.raft.metrics().borrow_watched().running_state.is_err();
        if has_stopped && let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(call);
        }
    }
}

/// Asks openraft to build a checkpoint, without waiting for it.
pub(super) async fn trigger_checkpoint(raft: &Raft) -> Result<()> {
    cancel_safe(raft, |raft| async move { raft.trigger().snapshot().await }).await.map_err(Error::unavailable)
}

/// Asks openraft to purge the log up to `last`, without waiting for it.
pub(super) async fn trigger_purge(raft: &Raft, last: u64) -> Result<()> {
    cancel_safe(raft, |raft| async move { raft.trigger().purge_log(last).await })
        .await
        .map_err(Error::unavailable)
}
