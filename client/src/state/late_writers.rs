//! The chunkservers that have stored a draft of this client far later than the draft's other servers. The client asks
//! the masters for drafts without them (docs/develop/decisions/0094). The latency of reads is kept apart: it
//! says nothing about syncs, and its short hiccups must not decide where data stays.

use std::time::Duration;

use gfs_types::id::ServerId;
use gfs_types::limits::LATE_SERVERS_MAX;
use gfs_types::pacing::{AvoidedPeers, slow_limit};
use gfs_types::time::Moment;
use parking_lot::Mutex;

/// Shorter delays are usual on a busy machine.
const LATE_MIN: Duration = Duration::from_millis(30);

/// A server that has recovered gets drafts again after this long at the latest.
const AVOIDED_MAX: Duration = Duration::from_secs(60);

/// When the last server of a draft counts as late, if the others have taken this long.
pub(crate) fn late_after(others: Duration) -> Duration {
    slow_limit(others, LATE_MIN)
}

#[derive(Debug, Default)]
pub(crate) struct LateWriters(Mutex<AvoidedPeers<ServerId>>);

impl LateWriters {
    /// Returns whether the server was not avoided before.
    pub(crate) fn record(&self, server: ServerId, delay: Duration, now: Moment) -> bool {
        self.0.lock().avoid_for_delay(server, delay, AVOIDED_MAX, now)
    }

    pub(crate) fn slowest_first(&self, now: Moment) -> Vec<u64> {
        self.0.lock().worst_first(now).into_iter().take(LATE_SERVERS_MAX).map(ServerId::raw).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn server_is_avoided_in_proportion_to_its_delay() {
        let late = LateWriters::default();
        let record =
            |raw, ms| late.record(ServerId::from_raw(raw), Duration::from_millis(ms), Moment::default());
        let after = |seconds| late.slowest_first(Moment::from_start(Duration::from_secs(seconds)));
        assert!(record(1, 30) && record(2, 30) && record(3, 5000));
        assert!(!record(2, 300) && !record(2, 40));
        assert_eq!([2, 3, 30, 60].map(after), [vec![3, 2, 1], vec![3, 2], vec![3], vec![]]);
        assert!((10..100).all(|raw| record(raw, 50)));
        assert_eq!(after(0).len(), LATE_SERVERS_MAX);
        assert_eq!(after(10), [3, 2]);
    }
}
