//! Which masters have many log entries left to apply. A new master stores a long log in seconds, but applies it for minutes.
//! Meanwhile openraft's queue fills up, and it takes no further entries: as a voter it would stall commits.

use std::collections::BTreeMap;

use gfs_proto::id::MasterId;
use parking_lot::Mutex;

use super::clock::MASTERS_MAX;

/// A shorter backlog is usual, and gone before the next report.
pub(crate) const BACKLOG_MIN: u64 = 1000;

#[derive(Debug, Default)]
pub(crate) struct ApplyBacklogs(Mutex<BTreeMap<MasterId, u64>>);

impl ApplyBacklogs {
    pub(crate) fn record(&self, master: MasterId, entries: u64) {
        let mut backlogs = self.0.lock();
        backlogs.remove(&master);
        if entries >= BACKLOG_MIN {
            if backlogs.len() >= MASTERS_MAX {
                backlogs.clear();
            }
            backlogs.insert(master, entries);
        }
    }

    /// 0 for a short backlog, and for an older release.
    pub(crate) fn of(&self, master: MasterId) -> u64 {
        self.0.lock().get(&master).copied().unwrap_or(0)
    }
}
