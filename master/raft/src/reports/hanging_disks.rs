//! Which masters' disks hang. Each master watches its own disk (`raft/disk_watch.rs`), and reports to the leader.

use std::time::Duration;

use gfs_proto::id::MasterId;
use gfs_proto::time::Moment;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::reports::peer_reports::PeerReports;
use crate::storage::types::Vote;

/// A disk hangs if one operation has waited this many seconds, as on a chunkserver. A slow disk completes each sooner.
const HANGS_AFTER_S: u32 = 10;
/// A report is ignored after this long. A master that can't apply entries reports only every five seconds.
const REPORT_AGE_MAX: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct DiskCondition {
    /// For how many seconds the oldest operation has waited.
    pub(crate) wait_s: u32,
    /// Whether the disk has hung within the last minute.
    pub(crate) has_hung: bool,
}

impl DiskCondition {
    pub(crate) fn hangs(self) -> bool {
        self.wait_s >= HANGS_AFTER_S
    }
}

#[derive(Debug, Default)]
pub(crate) struct HangingDisks {
    own: Mutex<DiskCondition>,
    /// The reports of the other masters, and when they arrived.
    reports: PeerReports<(Moment, DiskCondition)>,
    /// The newest leader that has sent a message while this master's disk hung. openraft learns nothing more once it waits
    /// for the sync of a vote.
    pub(crate) leader_during_hang: watch::Sender<Option<Vote>>,
}

impl HangingDisks {
    pub(crate) fn own(&self) -> DiskCondition {
        *self.own.lock()
    }

    pub(crate) fn set_own(&self, condition: DiskCondition) {
        *self.own.lock() = condition;
    }

    pub(crate) fn record_report(&self, master: MasterId, condition: DiskCondition, now: Moment) {
        self.reports.record(master, (now, condition));
    }

    /// The disk of another master. Without a recent report, as from an older release, it counts as working.
    pub(crate) fn reported(&self, master: MasterId, now: Moment) -> DiskCondition {
        self.reports.recent(master, REPORT_AGE_MAX, now)
    }

    /// Notes a message of the leader with this vote.
    pub(crate) fn note_leader(&self, vote: Vote) {
        if self.own().hangs() {
            self.leader_during_hang.send_if_modified(|known| {
                let is_newer = known.is_none_or(|known| vote > known);
                if is_newer {
                    *known = Some(vote);
                }
                is_newer
            });
        }
    }
}
