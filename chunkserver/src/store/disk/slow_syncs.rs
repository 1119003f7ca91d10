//! Finds a disk whose syncs stay far slower than those of the server's other disks. New replicas avoid it.

use std::time::Duration;

use gfs_proto::pacing::slow_limit;
use tokio::time::Instant;

/// A healthy spinning disk syncs faster than this.
const SLOW_SYNC: Duration = Duration::from_millis(50);
/// A disk is slow only if its slow syncs outnumber the quick ones by this many. Every disk has a few.
const SURPLUS_MIN: u32 = 16;

/// A disk gets replicas again after this long without a slow sync. Only work shows whether it has recovered.
const REMEMBERED: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(crate) struct SlowSyncs {
    /// Slow syncs minus quick ones, at most twice [`SURPLUS_MIN`].
    surplus: u32,
    /// When the last slow sync ended, and how long it took.
    last: Option<(Instant, Duration)>,
}

impl SlowSyncs {
    pub(crate) fn record(&mut self, took: Duration, now: Instant) {
        if took >= SLOW_SYNC {
            self.surplus = (self.surplus + 1).min(2 * SURPLUS_MIN);
            self.last = Some((now, took));
        } else {
            self.surplus = self.surplus.saturating_sub(1);
        }
    }

    /// `fastest` is the average time of a sync on the server's fastest disk.
    pub(crate) fn is_slow(&self, fastest: Duration, now: Instant) -> bool {
        self.surplus >= SURPLUS_MIN
            && self.last.is_some_and(|(ended, took)| {
                now.saturating_duration_since(ended) < REMEMBERED && took >= slow_limit(fastest, SLOW_SYNC)
            })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disk_is_slow_only_while_it_lags_behind_another() {
        let (mut syncs, now) = (SlowSyncs::default(), Instant::now());
        let [quick, slow] = [2, 300].map(Duration::from_millis);
        for _ in 0..SURPLUS_MIN {
            assert!(!syncs.is_slow(quick, now));
            syncs.record(slow, now);
        }
        assert!(syncs.is_slow(quick, now));
        assert!(!syncs.is_slow(slow / 2, now), "all disks are slow");
        assert!(!syncs.is_slow(quick, now + REMEMBERED), "it is tried again");
        syncs.record(slow, now + REMEMBERED);
        assert!(syncs.is_slow(quick, now + REMEMBERED), "one slow sync ends the trial");
        (0..2).for_each(|_| syncs.record(quick, now + REMEMBERED));
        assert!(!syncs.is_slow(quick, now + REMEMBERED));
    }
}
