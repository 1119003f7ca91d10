//! Which masters have many log entries left to apply. A new master stores a long log in seconds, but applies it for minutes.
//! Meanwhile openraft's queue fills up, and it takes no further entries: as a voter it would stall commits.

use crate::reports::peer_reports::PeerReports;

use gfs_proto::id::MasterId;

/// A shorter backlog is usual, and gone before the next report.
pub(crate) const BACKLOG_MIN: u64 = 1000;

#[derive(Debug, Default)]
pub(crate) struct ApplyBacklogs(PeerReports<u64>);

impl ApplyBacklogs {
    pub(crate) fn record(&self, master: MasterId, entries: u64) {
        self.0.record(master, entries);
    }

    /// 0 for a short backlog, and for an older release.
    pub(crate) fn of(&self, master: MasterId) -> u64 {
        self.0.of(master).filter(|entries| *entries >= BACKLOG_MIN).unwrap_or(0)
    }
}
