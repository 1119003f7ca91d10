//! Combines messages to the other masters.
//!
//! After each commit, openraft sends each follower a message without entries, only to report the commit index. The
//! next entries must wait for the follower's answer to it. But messages with entries also carry the commit index.
//! So the empty message is delayed for a moment, and dropped if another one follows.

use std::time::Duration;

use futures::stream::{self, Stream, StreamExt};
use tokio::time::{Instant, timeout_at};

/// How long an empty message waits for a later one to replace it. Other masters may apply a commit this much later.
const TIMEOUT: Duration = Duration::from_millis(5);

/// Drops each message without entries if another message follows soon. The answer to the later message also
/// answers the dropped one.
pub(crate) fn drop_redundant_empty_messages<T: Send + 'static>(
    messages: impl Stream<Item = T> + Send + Unpin + 'static,
    is_empty: fn(&T) -> bool,
) -> impl Stream<Item = T> + Send + 'static {
    stream::unfold(messages.fuse(), move |mut messages| async move {
        let mut message = messages.next().await?;
        let until = Instant::now() + TIMEOUT;
        while is_empty(&message)
            && let Ok(Some(next)) = timeout_at(until, messages.next()).await
        {
            message = next;
        }
        Some((message, messages))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn message_without_entries_is_dropped_if_another_follows_soon() {
        // Each message has a number of entries, and follows the previous one after some milliseconds.
        let sent = |messages: &'static [(u64, u32)]| async move {
            let messages = stream::iter(messages).then(|(delay, entries)| async move {
                tokio::time::sleep(Duration::from_millis(*delay)).await;
                *entries
            });
            drop_redundant_empty_messages(Box::pin(messages), |entries| *entries == 0)
                .collect::<Vec<u32>>()
                .await
        };
        assert_eq!(sent(&[(0, 1), (1, 0), (4, 2), (0, 3)]).await, [1, 2, 3]);
        assert_eq!(sent(&[(0, 0), (6, 1), (1, 0)]).await, [0, 1, 0], "a late message, and none");
        assert_eq!(sent(&[(0, 0), (3, 0), (3, 0), (1, 1)]).await, [0, 1], "the wait does not start again");
    }
}
