//! The latest report of each other master on one subject.

use std::time::Duration;

use gfs_proto::cache::BoundedCache;
use gfs_proto::id::MasterId;
use gfs_proto::time::Moment;
use parking_lot::Mutex;

use crate::reports::clock::MASTERS_MAX;

/// Dropping a report from a full table is harmless, because each master sends a new one within seconds.
#[derive(Debug)]
pub(crate) struct PeerReports<T>(Mutex<BoundedCache<MasterId, T, MASTERS_MAX>>);

impl<T> Default for PeerReports<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<T: Clone> PeerReports<T> {
    pub(crate) fn record(&self, master: MasterId, report: T) {
        self.0.lock().insert(master, report);
    }

    pub(crate) fn of(&self, master: MasterId) -> Option<T> {
        self.0.lock().peek(&master).cloned()
    }

    pub(crate) fn masters(&self) -> Vec<MasterId> {
        self.0.lock().iter().map(|(master, _)| *master).collect()
    }
}

impl<T: Clone + Default> PeerReports<(Moment, T)> {
    /// The default if the master has not reported within `age_max`, which is how an older release appears.
    pub(crate) fn recent(&self, master: MasterId, age_max: Duration, now: Moment) -> T {
        self.of(master).filter(|(at, _)| now.since(*at) <= age_max).unwrap_or_default().1
    }
}
