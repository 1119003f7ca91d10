//! Refuses the calls that a master has no time for, and spreads their retries (docs/develop/decisions/0092).

use std::sync::Arc;
use std::time::Duration;

use gfs_proto::method::{Load, Method};
use gfs_proto::{Error, Result};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::admission_queue::{AdmissionQueue, WAIT_MAX};

/// A client that waits longer begins to ask other masters, which adds to the load.
const OVERLOADED_WAIT_MAX: Duration = Duration::from_millis(200);
/// How long after its last refusal a master counts as overloaded.
const OVERLOAD_LASTS: Duration = Duration::from_secs(3);
const RETRY_SPACING: Duration = Duration::from_millis(1);
const RETRY_AFTER_MAX: Duration = Duration::from_secs(10);

pub(super) struct LoadShedder {
    queue: Arc<AdmissionQueue>,
    last_refusal: Mutex<Option<LastRefusal>>,
}

#[derive(Clone, Copy)]
struct LastRefusal {
    at: Instant,
    retry_after: Duration,
}

impl LoadShedder {
    pub(super) fn new(per_pass: usize) -> Arc<Self> {
        Arc::new(Self { queue: AdmissionQueue::new(per_pass), last_refusal: Mutex::default() })
    }

    pub(super) fn try_admit(&self) -> bool {
        self.queue.try_admit()
    }

    pub(super) async fn admit(self: Arc<Self>, method: Method) -> Result<()> {
        if method.classes().load == Load::Renewal {
            self.queue.wait_for_turn().await;
            return Ok(());
        }
        let is_overloaded = self.last_refusal.lock().is_some_and(|last| last.at.elapsed() < OVERLOAD_LASTS);
        let limit = if is_overloaded { OVERLOADED_WAIT_MAX } else { WAIT_MAX };
        self.queue.admit_within(limit).await.map_err(|_| self.refuse())
    }

    fn refuse(&self) -> Error {
        let mut last = self.last_refusal.lock();
        let at = Instant::now();
        let backlog = last.map_or(Duration::ZERO, |last| last.retry_after.saturating_sub(at - last.at));
        let retry_after = (backlog + RETRY_SPACING).min(RETRY_AFTER_MAX);
        *last = Some(LastRefusal { at, retry_after });
        Error::overloaded(retry_after)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn renewal_of_locks_is_not_refused() {
        let waiting = LoadShedder::new(0).admit(Method::LocksWatch);
        assert!(tokio::time::timeout(2 * WAIT_MAX, waiting).await.is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn refusals_come_early_while_the_overload_lasts() {
        let shedder = LoadShedder::new(0);
        for (idle, wait) in
            [(Duration::ZERO, WAIT_MAX), (WAIT_MAX, OVERLOADED_WAIT_MAX), (OVERLOAD_LASTS, WAIT_MAX)]
        {
            tokio::time::sleep(idle).await;
            let began = Instant::now();
            assert!(matches!(shedder.clone().admit(Method::MasterStat).await, Err(Error::Overloaded { .. })));
            assert_eq!(began.elapsed(), wait);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn refused_calls_come_back_one_after_the_other() {
        let shedder = LoadShedder::new(0);
        for number in 1..20_000 {
            assert_eq!(shedder.refuse().retry_after(), Some((number * RETRY_SPACING).min(RETRY_AFTER_MAX)));
        }
        tokio::time::sleep(RETRY_AFTER_MAX).await;
        assert_eq!(shedder.refuse().retry_after(), Some(RETRY_SPACING));
    }
}
