//! Keeps the calls and connections of clients from delaying Raft and heartbeats (docs/develop/decisions/0086).
//!
//! The runtime takes its tasks in turn. Only a few pieces of work are admitted for each pass through its queue, so that the
//! queue stays short. Unlike with a limit on calls under way, a call that waits for a lock or an event holds up no other.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use gfs_proto::leader::REQUEST_TIMEOUT;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::error::Elapsed;

/// Work that has waited this long is refused, so that none is done for a caller that has given up.
pub(super) const WAIT_MAX: Duration = Duration::from_secs(1);
const _: () = assert!(WAIT_MAX.as_millis() < REQUEST_TIMEOUT.as_millis());

/// Needs no length limit: the master already limits its connections and their HTTP/2 streams.
pub(super) struct AdmissionQueue {
    permits: Semaphore,
    admitted: AtomicUsize,
    refill: usize,
    /// The runtime of Raft. What it admits for the second runtime goes to the end of that one's queue, so a pass covers both.
    runtime: Handle,
}

impl AdmissionQueue {
    pub(super) fn new(per_pass: usize) -> Arc<Self> {
        Arc::new(Self {
            permits: Semaphore::new(per_pass),
            admitted: AtomicUsize::new(0),
            refill: per_pass / 2,
            runtime: Handle::current(),
        })
    }

    pub(super) fn try_admit(self: &Arc<Self>) -> bool {
        self.permits.try_acquire().map(|permit| self.use_up(permit)).is_ok()
    }

    pub(super) async fn admit_within(self: &Arc<Self>, limit: Duration) -> Result<(), Elapsed> {
        let admitted = tokio::time::timeout(limit, self.wait_for_turn()).await;
        admitted.inspect_err(|_| metrics::counter!("gfs_master_overload_refusals_total").increment(1))
    }

    /// For work that can't be refused.
    pub(super) async fn wait_for_turn(self: &Arc<Self>) {
        // The semaphore is never closed.
        if let Ok(permit) = self.permits.acquire().await {
            self.use_up(permit);
        }
    }

    fn use_up(self: &Arc<Self>, permit: SemaphorePermit<'_>) {
        permit.forget();
        if (self.admitted.fetch_add(1, Ordering::Relaxed) + 1).is_multiple_of(self.refill) {
            let queue = self.clone();
            self.runtime.spawn(async move {
                tokio::task::yield_now().await;
                queue.permits.add_permits(queue.refill);
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::task::JoinSet;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn heartbeat_overtakes_a_burst_of_calls() {
        let (queue, done) = (AdmissionQueue::new(8), Arc::new(AtomicUsize::new(0)));
        let mut calls = JoinSet::new();
        for _ in 0..1000 {
            let (queue, done) = (queue.clone(), done.clone());
            calls.spawn(async move {
                queue.admit_within(WAIT_MAX).await.map(|()| done.fetch_add(1, Ordering::Relaxed))
            });
        }
        let before_heartbeat = tokio::spawn(async move { done.load(Ordering::Relaxed) }).await.unwrap();
        assert_eq!(before_heartbeat, 8);
        assert!(calls.join_all().await.iter().all(Result::is_ok));
    }

    #[tokio::test(start_paused = true)]
    async fn call_is_refused_before_its_client_gives_up() {
        let (queue, began) = (AdmissionQueue::new(2), tokio::time::Instant::now());
        let all = queue.permits.try_acquire_many(2).unwrap();
        assert!(queue.admit_within(WAIT_MAX).await.is_err());
        assert!(began.elapsed() < REQUEST_TIMEOUT);
        drop(all);
        assert!(queue.try_admit());
    }
}
