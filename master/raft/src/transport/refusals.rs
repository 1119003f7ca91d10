//! Limits the warnings about masters that refuse this master's messages.

use std::collections::BTreeMap;
use std::time::Duration;

use gfs_proto::id::MasterId;
use parking_lot::Mutex;
use tokio::time::Instant;

/// Pause between two warnings about one master. A warning for each heartbeat would flood the log.
const PAUSE: Duration = Duration::from_secs(60);

/// When the pause ends for each master.
#[derive(Default)]
pub(super) struct RefusalWarnings(Mutex<BTreeMap<MasterId, Instant>>);

impl RefusalWarnings {
    /// Returns whether to warn about `master`. If so, starts its pause.
    pub(super) fn admit(&self, master: MasterId, now: Instant) -> bool {
        let mut pauses = self.0.lock();
        pauses.retain(|_, end| now < *end);
        let is_due = !pauses.contains_key(&master);
        pauses.entry(master).or_insert(now + PAUSE);
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_master_gets_one_warning_per_pause() {
        let (warnings, now) = (RefusalWarnings::default(), Instant::now());
        let [one, other] = [1, 2].map(MasterId::from_raw);
        assert!(warnings.admit(one, now));
        assert!(!warnings.admit(one, now + PAUSE / 2));
        assert!(warnings.admit(other, now + PAUSE / 2));
        assert!(warnings.admit(one, now + PAUSE));
    }
}
