//! The health of one disk: its errors, whether it keeps failing, and whether an operator drains it
//! (docs/run/disks.md).

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use gfs_proto::time::UnixMs;
use parking_lot::Mutex;

use super::state::Disk;
use crate::store::files::Files;
use crate::store::formats::health::{HealthRecord, RecentErrors};
use crate::store::types::error::is_device_error;

/// A disk is failing if, within `RECENT`, it has damaged this many replicas, or has had errors in this many minutes. A
/// single outage is no reason, however many reads fail in it.
const FAILING_REPLICAS: u64 = 32;
const FAILING_MINUTES: u64 = 5;
const RECENT: Duration = Duration::from_secs(24 * 3600);
const MINUTE: Duration = Duration::from_secs(60);
/// After a crash, the scrubber repeats at most the work of this time.
const SAVE_PERIOD: Duration = Duration::from_secs(2);

pub(crate) struct Health {
    /// Held only briefly, never while waiting for the disk.
    pub(crate) state: Mutex<HealthState>,
    /// The record on the disk, and when it was written. Held during a write.
    saved: Mutex<(HealthRecord, UnixMs)>,
    /// Not watched: no replica depends on the record, so a failed write of it must not stop the disk.
    files: Arc<dyn Files>,
    /// Whether no other disk of this server can take this disk's replicas, so that the masters have to move them.
    pub(crate) hands_over: AtomicBool,
    /// Set when all replicas have to be reported again.
    pub(crate) has_changed_all: AtomicBool,
    /// Set by each call for a client. The scrubber clears it.
    pub(crate) is_in_use: AtomicBool,
}

#[derive(Default)]
pub(crate) struct HealthState {
    pub(crate) record: HealthRecord,
    pub(crate) last_error: String,
    pub(crate) last_error_at: UnixMs,
    /// What has happened since the last [`Disk::judge_health`], which knows the time.
    has_new_error: bool,
    has_new_device_error: bool,
    new_corrupt_replicas: u64,
    pub(crate) pass: RunningPass,
}

/// What the scrubber knows of its pass beside its stored position.
#[derive(Clone, Copy, Default)]
pub(crate) struct RunningPass {
    /// When the rest was measured; `None` if it has to be.
    pub(crate) measured_at: Option<UnixMs>,
    pub(crate) bytes_left: u64,
    /// In bytes, too, but each chunk costs a block more.
    pub(crate) cost_left: u64,
    pub(crate) cost_of_all: u64,
    pub(crate) in_use_until: UnixMs,
}

/// Whether a disk gets new replicas. Those that do come first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Intake {
    Open,
    /// The disk is failing: it gets a replica only if the server has no other disk for it.
    LastResort,
    Closed,
}

impl Health {
    pub(crate) fn new(record: HealthRecord, files: Arc<dyn Files>) -> Self {
        Self {
            state: Mutex::new(HealthState { record, ..HealthState::default() }),
            saved: Mutex::new((record, UnixMs::default())),
            files,
            hands_over: AtomicBool::new(false),
            has_changed_all: AtomicBool::new(false),
            is_in_use: AtomicBool::new(false),
        }
    }

    pub(crate) fn intake(&self) -> Intake {
        match self.state.lock().record {
            HealthRecord { is_draining: true, .. } => Intake::Closed,
            HealthRecord { is_failing: true, .. } => Intake::LastResort,
            HealthRecord { .. } => Intake::Open,
        }
    }

    pub(crate) fn set_hands_over(&self, hands_over: bool) {
        if self.hands_over.swap(hands_over, Ordering::SeqCst) != hands_over {
            self.has_changed_all.store(true, Ordering::SeqCst);
        }
    }

    pub(crate) fn note_use(&self) {
        self.is_in_use.store(true, Ordering::Relaxed);
    }

    /// Returns whether this is the first such error since the last judgement, and so worth a warning.
    pub(crate) fn count_io_error(&self, doing: &str, cause: &io::Error) -> bool {
        let mut state = self.state.lock();
        state.record.io_errors = state.record.io_errors.saturating_add(1);
        state.last_error = format!("{doing}: {cause}");
        state.has_new_device_error |= is_device_error(cause);
        !std::mem::replace(&mut state.has_new_error, true)
    }

    /// `is_first` says whether the replica had no corrupt block before.
    pub(crate) fn count_checksum_error(&self, what: String, is_first: bool) {
        let mut state = self.state.lock();
        state.record.checksum_errors = state.record.checksum_errors.saturating_add(1);
        state.last_error = what;
        state.new_corrupt_replicas += u64::from(is_first);
        (state.has_new_error, state.has_new_device_error) = (true, true);
    }
}

impl HealthState {
    /// Dates the new errors. Returns whether they have made the disk a failing one.
    fn judge(&mut self, now: UnixMs) -> bool {
        if std::mem::take(&mut self.has_new_error) {
            self.last_error_at = now;
        }
        if !std::mem::take(&mut self.has_new_device_error) {
            return false;
        }
        let recent = &mut self.record.recent;
        if recent.minutes == 0 || now.since(recent.since) >= RECENT {
            *recent = RecentErrors { since: now, ..RecentErrors::default() };
        }
        if recent.minutes == 0 || now.since(recent.last_minute) >= MINUTE {
            (recent.minutes, recent.last_minute) = (recent.minutes.saturating_add(1), now);
        }
        recent.corrupt_replicas =
            recent.corrupt_replicas.saturating_add(std::mem::take(&mut self.new_corrupt_replicas));
        let is_failing = recent.corrupt_replicas >= FAILING_REPLICAS || recent.minutes >= FAILING_MINUTES;
        is_failing && !std::mem::replace(&mut self.record.is_failing, true)
    }
}

impl Disk {
    /// Has the replicas of a read-only disk moved away, and shows the disk as failing.
    pub(crate) fn drain_as_read_only(&self, cause: &io::Error) {
        tracing::error!(disk = %self.name(), %cause, "disk can't be written: reading its replicas, and moving them to other disks; \
            repair its file system or replace it");
        self.health.count_io_error("opening for writing", cause);
        let record = &mut self.health.state.lock().record;
        (record.is_draining, record.is_failing) = (true, true);
    }

    pub(crate) fn judge_health(&self, now: UnixMs) {
        let mut state = self.health.state.lock();
        if state.judge(now) {
            let HealthRecord { io_errors, checksum_errors, .. } = state.record;
            tracing::error!(disk = %self.name(), io_errors, checksum_errors, "disk keeps failing: moving its replicas to other disks; replace it");
        }
    }

    /// Writes the record if it has changed, and was not written just now.
    pub(crate) fn save_health_if_due(&self, now: UnixMs) -> io::Result<()> {
        let mut saved = self.health.saved.lock();
        // The date may have been set back.
        if now >= saved.1 && now.since(saved.1) < SAVE_PERIOD {
            return Ok(());
        }
        saved.1 = now;
        self.write_health(&mut saved.0)
    }

    pub(crate) fn save_health(&self) -> io::Result<()> {
        self.write_health(&mut self.health.saved.lock().0)
    }

    /// Only the start and the end of a drain are worth a sync.
    fn write_health(&self, saved: &mut HealthRecord) -> io::Result<()> {
        let record = self.health.state.lock().record;
        if record != *saved {
            let syncs = (record.is_draining, record.is_failing) != (saved.is_draining, saved.is_failing);
            self.calls.watch(|| record.save(&*self.health.files, &self.directory, syncs))?;
            *saved = record;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use gfs_memory_files::MemoryFiles;
    use rustix::io::Errno;

    use super::*;

    fn new_disk() -> Health {
        Health::new(HealthRecord::default(), Arc::new(MemoryFiles::new(0)))
    }
    fn fail_at(health: &Health, errno: Errno, minutes: impl IntoIterator<Item = u64>) -> Intake {
        for minute in minutes {
            health.count_io_error("reading", &errno.into());
            health.state.lock().judge(UnixMs::from_raw((1 + minute) * 60_000));
        }
        health.intake()
    }

    #[test]
    fn errors_that_keep_coming_make_a_disk_failing() {
        assert_eq!(fail_at(&new_disk(), Errno::IO, [7; 1000]), Intake::Open, "one outage");
        assert_eq!(fail_at(&new_disk(), Errno::ACCESS, 0..100), Intake::Open, "no fault of the device");
        assert_eq!(fail_at(&new_disk(), Errno::IO, (0..100).map(|n| n * 600)), Intake::Open, "rare errors");
        let disk = new_disk();
        assert_eq!(fail_at(&disk, Errno::IO, [0, 1, 50, 300]), Intake::Open);
        assert_eq!(fail_at(&disk, Errno::IO, [1000]), Intake::LastResort);
        assert_eq!(fail_at(&disk, Errno::IO, [100_000]), Intake::LastResort, "it stays so when it is empty");
    }

    #[test]
    fn many_corrupt_replicas_make_a_disk_failing() {
        let disk = new_disk();
        for block in 0..3 * FAILING_REPLICAS {
            assert_eq!(disk.intake() == Intake::LastResort, block > 3 * (FAILING_REPLICAS - 1), "{block}");
            disk.count_checksum_error(String::new(), block % 3 == 0);
            disk.state.lock().judge(UnixMs::from_raw(1));
        }
    }
}
