//! How many reported replicas each master has examined. Raft may elect one that has just restarted, and under it nothing is served.

use crate::reports::peer_reports::PeerReports;
use std::time::Duration;

use gfs_proto::id::MasterId;
use gfs_proto::time::Moment;

/// Masters report five times a second.
const REPORT_AGE_MAX: Duration = Duration::from_secs(1);
/// A leader that lacks fewer replicas than this keeps leading: examining them is quicker than a change of leader.
const BEHIND_MIN: u64 = 200_000;

#[derive(Debug, Default)]
pub(crate) struct ExaminedCounts(PeerReports<(Moment, u64)>);

impl ExaminedCounts {
    pub(crate) fn record(&self, master: MasterId, count: u64, now: Moment) {
        self.0.record(master, (now, count));
    }

    /// 0 without a recent report, and for an older release.
    pub(crate) fn count_of(&self, master: MasterId, now: Moment) -> u64 {
        self.0.recent(master, REPORT_AGE_MAX, now)
    }

    /// Whether a master has examined less than half as many replicas as another master that can lead.
    pub(crate) fn is_far_behind(
        &self,
        master: MasterId,
        can_lead: impl Fn(MasterId) -> bool,
        now: Moment,
    ) -> bool {
        let enough = self.count_of(master, now).saturating_mul(2).saturating_add(BEHIND_MIN);
        self.0.masters().into_iter().any(|other| self.count_of(other, now) > enough && can_lead(other))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_large_and_recent_lead_of_a_voter_counts() {
        let (counts, [own, other], now) =
            (ExaminedCounts::default(), [1, 2].map(MasterId::from_raw), Moment::default());
        counts.record(other, BEHIND_MIN, now);
        assert!(!counts.is_far_behind(own, |_| true, now));
        counts.record(other, 3_000_000, now);
        assert!(counts.is_far_behind(own, |_| true, now));
        assert!(!counts.is_far_behind(own, |_| false, now));
        assert!(!counts.is_far_behind(own, |_| true, now.plus(2 * REPORT_AGE_MAX)));
        counts.record(own, 2_000_000, now);
        assert!(!counts.is_far_behind(own, |_| true, now));
    }
}
