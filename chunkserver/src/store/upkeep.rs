//! The store's calls about single disks: their health, their scrubbers and their drains. Each call waits only for the
//! disks that it names, so a task for each disk keeps one that hangs from delaying the others.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use gfs_proto::blocks::BadBlocks;
use gfs_proto::id::ChunkHandle;
use gfs_proto::pb;
use gfs_proto::size::BLOCK_BYTES;
use gfs_proto::time::UnixMs;

use super::background::{relocate, scrub};
use super::disk::free_space::INODES_RESERVED;
use super::disk::health::Intake;
use super::disk::state::Disk;
use super::disk::watched_files::STALLED;
use super::formats::health::RecentErrors;
use super::replicas::verify;
use super::{DiskSpaceReport, Error, RELOCATE_TRIES, Relocation, Result, Store};

/// A disk takes the replicas of another one while it has this much room.
const ROOM_BYTES_MIN: u64 = 128 << 20;
/// This many small replicas leave a disk together, and share their syncs. Each takes a thread meanwhile.
const DRAIN_BATCH: usize = 16;

/// What the masters have to know of a replica beside its state.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Condition {
    pub(crate) bad: BadBlocks,
    pub(crate) hangs: bool,
    /// Its disk is being emptied, and no other disk of this server can take it.
    pub(crate) is_leaving: bool,
    pub(crate) footprint: Option<pb::Footprint>,
}

impl Disk {
    pub(super) fn condition_of(&self, handle: ChunkHandle) -> Condition {
        Condition {
            bad: self.damaged.of(handle),
            hangs: self.is_hanging(),
            is_leaving: self.health.hands_over.load(Ordering::SeqCst),
            footprint: self.footprint_of(handle),
        }
    }
}

impl Store {
    /// The number of disks that were opened. The calls here take an index below it.
    pub(crate) fn disk_count(&self) -> usize {
        self.inner.disks.len()
    }

    pub(crate) fn is_on_read_only_disk(&self, handle: ChunkHandle) -> bool {
        self.inner.disks.iter().any(|disk| disk.is_read_only && disk.has_chunk(handle))
    }

    /// The name of a read-only disk, among the one with this directory or among all.
    pub(crate) fn find_read_only_disk(&self, directory: Option<&str>) -> Option<String> {
        let mut names = self.inner.disks.iter().filter(|disk| disk.is_read_only).map(|disk| disk.name());
        names.find(|name| directory.is_none_or(|directory| directory == name))
    }

    /// Waits for no lock of a chunk, and for no disk.
    pub(crate) fn condition(&self, handle: ChunkHandle) -> Condition {
        self.find_disk(handle).map(|disk| disk.condition_of(handle)).unwrap_or_default()
    }

    /// The replicas whose condition has changed since the last call.
    pub(crate) fn take_changed_conditions(&self) -> Vec<ChunkHandle> {
        let mut changed = Vec::new();
        for disk in &self.inner.disks {
            changed.extend(disk.damaged.take_changed());
            changed.extend(disk.footprints.take_changed());
            if disk.health.has_changed_all.swap(false, Ordering::SeqCst) {
                changed.extend(disk.pages(|handle, _| handle).flatten());
            }
        }
        changed
    }

    /// All disks, with their space as it was last measured. Those that could not be opened have no health. Waits for no disk.
    pub(crate) fn disk_reports(
        &self,
        now: UnixMs,
        scrub_period: Duration,
    ) -> Vec<(DiskSpaceReport, Option<pb::DiskHealth>)> {
        let report = |disk: &Arc<Disk>| (disk.last_space_report(), Some(health_of(disk, now, scrub_period)));
        let lost = self.inner.lost.iter().map(|lost| (lost.clone(), None));
        self.inner.disks.iter().map(report).chain(lost).collect()
    }

    /// Measures a disk's space, judges and stores its health, and reads its bad blocks again.
    pub(crate) fn look_after_disk(&self, index: usize, now: UnixMs) -> Result<()> {
        self.inner.disks[index].judge_health(now);
        let Some(disk) = self.disk_with_time(index) else { return Ok(()) };
        disk.space_report();
        if let Err(error) = disk.save_health_if_due(now) {
            tracing::debug!(disk = %disk.name(), %error, "could not write the file `health`");
        }
        verify::recheck_damaged_replicas(disk)
    }

    /// Measures the space of a disk's replicas that have changed.
    pub(crate) fn measure_footprints(&self, index: usize) -> Result<()> {
        self.disk_with_time(index).map_or(Ok(()), |disk| disk.measure_footprints())
    }

    /// One step of a disk's scrubber. Returns the time from its start until the next one; `None` if the disk has other work.
    pub(crate) fn scrub_disk(&self, index: usize, now: UnixMs, period: Duration) -> Result<Option<Duration>> {
        self.disk_with_time(index).map(|disk| scrub::step(disk, now, period)).transpose()
    }

    /// Whether a disk is drained or failing.
    pub(crate) fn is_being_emptied(&self, index: usize) -> bool {
        let health = &self.inner.disks[index].health;
        let is_open = health.intake() == Intake::Open;
        if is_open {
            health.set_hands_over(false);
        }
        !is_open
    }

    /// Copies one large replica of a disk, or several small ones, to another disk. If no disk has room, leaves the replicas to
    /// the masters. Empty if no replica can move now.
    pub(crate) fn copy_batch_off_disk(
        &self,
        index: usize,
        after: &mut ChunkHandle,
    ) -> Result<Vec<Relocation>> {
        let from = &self.inner.disks[index];
        let open = self.responsive_disks().filter(|disk| disk.health.intake() == Intake::Open);
        let to = open.map(|disk| (disk, disk.last_space_report())).filter(|(_, space)| {
            space.free_bytes >= ROOM_BYTES_MIN && space.free_inodes.is_none_or(|free| free >= INODES_RESERVED)
        });
        let to = to.max_by_key(|(_, space)| space.free_bytes).map(|(disk, _)| disk);
        from.health.set_hands_over(to.is_none());
        let (Some(to), Some(_)) = (to, self.disk_with_time(index)) else { return Ok(Vec::new()) };
        let next: Vec<_> = from.chunks.read().handles_around(*after).take(RELOCATE_TRIES).collect();
        let mut batch = Vec::new();
        for chunk in next.into_iter().filter_map(|handle| from.chunk(handle)) {
            let is_large = chunk.state.lock().length() > BLOCK_BYTES;
            if batch.len() == DRAIN_BATCH || (is_large && !batch.is_empty()) {
                break;
            }
            *after = chunk.handle;
            match relocate::copy_to_disk(self, from, to, &chunk) {
                // Repair comes first.
                Ok(None) | Err(Error::Corrupt { .. } | Error::Unreadable { .. }) => {}
                Ok(Some(copied)) if is_large => return Ok(vec![copied]),
                Ok(Some(copied)) => batch.push(copied),
                Err(error) if batch.is_empty() => return Err(error),
                // Keep the finished copies. The next round tries this replica again.
                Err(_) => break,
            }
        }
        Ok(batch)
    }

    /// Carries out an operator's order at once, for the disk with this directory or for all. Returns the indexes and names
    /// of the disks. [`Store::save_health`] makes it durable.
    pub(crate) fn control_disks(
        &self,
        directory: Option<&str>,
        action: pb::DiskAction,
        now: UnixMs,
    ) -> Vec<(usize, String)> {
        let mut done = Vec::new();
        for (index, disk) in self.inner.disks.iter().enumerate() {
            if directory.is_some_and(|name| name != disk.name()) || disk.check_not_failed().is_err() {
                continue;
            }
            if action == pb::DiskAction::Scrub {
                scrub::request_pass(disk, now);
            } else {
                let record = &mut disk.health.state.lock().record;
                record.is_draining = action == pb::DiskAction::Drain;
                if !record.is_draining {
                    (record.is_failing, record.recent) = (false, RecentErrors::default());
                }
            }
            tracing::info!(disk = %disk.name(), ?action, "operator's order for a disk");
            done.push((index, disk.name()));
        }
        done
    }

    pub(crate) fn save_health(&self, index: usize) -> std::io::Result<()> {
        self.inner.disks[index].save_health()
    }

    /// The disk, if it works and no call is stuck in it.
    pub(super) fn disk_with_time(&self, index: usize) -> Option<&Arc<Disk>> {
        let disk = self.inner.disks.get(index)?;
        let works = disk.check_not_failed().is_ok() && !disk.is_hanging();
        (works && disk.calls.stuck_call(STALLED).is_none()).then_some(disk)
    }
}

fn health_of(disk: &Disk, now: UnixMs, scrub_period: Duration) -> pb::DiskHealth {
    let has_failed = disk.check_not_failed().is_err();
    let state = disk.health.state.lock();
    pb::DiskHealth {
        hangs: disk.is_hanging() && !has_failed,
        failing: state.record.is_failing,
        draining: state.record.is_draining,
        // The log stops a disk without counting its error.
        io_errors: state.record.io_errors.max(has_failed.into()),
        checksum_errors: state.record.checksum_errors,
        last_error: state.last_error.clone(),
        last_error_at: state.last_error_at.raw(),
        damaged_replicas: disk.damaged.count() as u64,
        read_latency_us: disk.calls.device_read_us.load(Ordering::Relaxed),
        sync_latency_us: disk.calls.sync_us.load(Ordering::Relaxed),
        scrub: Some(scrub::status(&state, now, scrub_period)),
    }
}
