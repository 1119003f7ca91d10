//! Finds chunkservers whose process stands still again and again, while most others run. A primary's times of
//! mutations can't show that about itself: its requests wait in the socket.

use std::collections::BTreeMap;
use std::time::Duration;

use gfs_proto::id::ServerId;
use gfs_proto::pacing::slow_limit;

/// A bad period has at least this many freezes. A single pause says nothing about the future.
const COUNT_MIN: u32 = 3;
/// In a bad period, they add up to this time, and make the server slow compared with the median one.
const TOTAL_MIN: Duration = Duration::from_secs(2);

/// A server counts as freezing after this many bad periods in a row. It needs half of the limits to stay so.
const BAD_PERIODS: u32 = 3;

/// The times in which a process stood still, within one period.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Freezes {
    pub(crate) count: u32,
    pub(crate) total: Duration,
}

#[derive(Debug, Default)]
pub(super) struct FreezeTracker {
    /// Each server's latest report since the last evaluation.
    reports: BTreeMap<ServerId, Freezes>,
    /// The number of bad periods in a row.
    bad_periods: BTreeMap<ServerId, u32>,
}

impl FreezeTracker {
    pub(super) fn record(&mut self, server: ServerId, freezes: Freezes) {
        self.reports.insert(server, freezes);
    }

    /// Ends a period, and returns the freezing servers.
    pub(super) fn judge_period(&mut self) -> BTreeMap<ServerId, Freezes> {
        let (mut reports, before) =
            (std::mem::take(&mut self.reports), std::mem::take(&mut self.bad_periods));
        let mut totals: Vec<Duration> = reports.values().map(|freezes| freezes.total).collect();
        totals.sort_unstable();
        let median = totals.get(totals.len() / 2).copied().unwrap_or_default();
        let limit = slow_limit(median, TOTAL_MIN);
        for (server, freezes) in &reports {
            let periods = before.get(server).copied().unwrap_or(0);
            let part: u32 = if periods == BAD_PERIODS { 2 } else { 1 };
            if freezes.count >= COUNT_MIN / part && freezes.total >= limit / part {
                self.bad_periods.insert(*server, (periods + 1).min(BAD_PERIODS));
            }
        }
        reports.retain(|server, _| self.bad_periods.get(server) == Some(&BAD_PERIODS));
        reports
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The freezing servers after these periods. Each has the seconds for which servers 1 to 3 stood still.
    fn freezing_after(count: u32, periods: &[[u64; 3]]) -> Vec<u64> {
        let (mut tracker, mut freezing) = (FreezeTracker::default(), BTreeMap::new());
        for period in periods {
            for (raw, seconds) in (1..).zip(period) {
                tracker
                    .record(ServerId::from_raw(raw), Freezes { count, total: Duration::from_secs(*seconds) });
            }
            freezing = tracker.judge_period();
        }
        freezing.into_keys().map(ServerId::raw).collect()
    }

    #[test]
    fn only_lasting_freezes_of_a_minority_count() {
        let bad = [0, 7, 1];
        assert_eq!(freezing_after(25, &[bad; 3]), [2]);
        assert_eq!(freezing_after(25, &[bad, bad, bad, [0, 1, 0]]), [2], "it does not flap");
        assert!(freezing_after(25, &[bad, bad, [0, 1, 0], bad]).is_empty());
        assert!(freezing_after(25, &[[3, 7, 2]; 9]).is_empty(), "the whole machine is overloaded");
        assert!(freezing_after(1, &[bad; 9]).is_empty(), "single pauses");
    }
}
