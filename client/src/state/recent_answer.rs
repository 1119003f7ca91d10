//! Lets many calls share one answer of the masters.

use std::sync::Arc;
use std::time::Duration;

use gfs_types::time::Moment;
use parking_lot::Mutex;
use tokio::sync::OnceCell;

/// How long an answer is used: as long as a client keeps the cluster's CAs without asking.
const ANSWER_LIFE: Duration = Duration::from_secs(5);

/// Locked briefly, never across `.await`.
#[derive(Default)]
pub(crate) struct RecentAnswer<T>(Mutex<Option<Question<T>>>);

struct Question<T> {
    asked_at: Moment,
    answer: Arc<OnceCell<Option<T>>>,
}

impl<T: Copy> RecentAnswer<T> {
    /// Runs `ask` unless another call has just done so. `None` is a failure, which only concurrent calls share.
    pub(crate) async fn reuse_or_ask(&self, now: Moment, ask: impl Future<Output = Option<T>>) -> Option<T> {
        let answer = self.current(now);
        *answer.get_or_init(|| ask).await
    }

    fn current(&self, now: Moment) -> Arc<OnceCell<Option<T>>> {
        let mut last = self.0.lock();
        last.take_if(|last| {
            now >= last.asked_at.plus(ANSWER_LIFE) || matches!(last.answer.get(), Some(None))
        });
        last.get_or_insert_with(|| Question { asked_at: now, answer: Arc::default() }).answer.clone()
    }
}

#[cfg(test)]
mod tests {
    use gfs_types::time::{Clock, SystemClock};

    use super::*;

    #[tokio::test]
    async fn answers_are_reused_but_failures_are_not() {
        let (recent, now) = (RecentAnswer::<u32>::default(), SystemClock::new().moment());
        assert_eq!(recent.reuse_or_ask(now, async { None }).await, None);
        assert_eq!(recent.reuse_or_ask(now, async { Some(1) }).await, Some(1));
        assert_eq!(recent.reuse_or_ask(now, async { Some(2) }).await, Some(1));
        assert_eq!(recent.reuse_or_ask(now.plus(ANSWER_LIFE), async { Some(3) }).await, Some(3));
    }
}
