//! What the other masters have told the leader about themselves, and how far they should have got by now.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use gfs_proto::pb::MasterReport;
use gfs_proto::time::Moment;

/// A report is dropped after this long.
const REPORT_AGE_MAX: Duration = Duration::from_secs(10);
/// A master is behind if it lacks an entry that the leader has applied this long ago.
const BEHIND_AFTER: Duration = Duration::from_secs(10);
/// Lost lines of an audit log are reported for this long after the last one.
const LOSS_REPORTED_FOR: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub(crate) struct MasterReports {
    /// By the master's id; only of members.
    reports: BTreeMap<u64, (Moment, MasterReport)>,
    /// What this master had applied at each tick of the last [`BEHIND_AFTER`], and at one before.
    applied: VecDeque<(Moment, u64)>,
    audit_losses: AuditLosses,
}

#[derive(Debug, Default)]
struct AuditLosses {
    total: u64,
    /// The total before the present series of losses.
    before: u64,
    last_at: Moment,
}

impl MasterReports {
    pub(crate) fn record(&mut self, report: MasterReport, now: Moment) {
        self.reports.insert(report.master, (now, report));
    }

    pub(crate) fn report_of(&self, master: u64) -> Option<MasterReport> {
        self.reports.get(&master).map(|(_, report)| report.clone())
    }

    pub(crate) fn all(&self) -> Vec<MasterReport> {
        self.reports.values().map(|(_, report)| report.clone()).collect()
    }

    /// Notes this master's log index, and drops what is too old.
    pub(crate) fn tick(&mut self, applied: u64, now: Moment) {
        self.reports.retain(|_, (at, _)| now.since(*at) < REPORT_AGE_MAX);
        self.applied.push_back((now, applied));
        while self.applied.get(1).is_some_and(|(at, _)| now.since(*at) >= BEHIND_AFTER) {
            self.applied.pop_front();
        }
    }

    /// The log index that every master should have by now.
    pub(crate) fn overdue_index(&self, now: Moment) -> u64 {
        self.applied.front().filter(|(at, _)| now.since(*at) >= BEHIND_AFTER).map_or(0, |(_, index)| *index)
    }

    /// How many lines this master's audit log has lost lately, if it has lost `total` since the start.
    pub(crate) fn recent_audit_losses(&mut self, total: u64, now: Moment) -> u64 {
        let losses = &mut self.audit_losses;
        if total > losses.total {
            (losses.total, losses.last_at) = (total, now);
        } else if now.since(losses.last_at) >= LOSS_REPORTED_FOR {
            losses.before = total;
        }
        total - losses.before
    }
}
