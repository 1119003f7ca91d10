//! Finds disks that hang. A slow disk still completes reads and writes, a disk that hangs does not.
//!
//! Requests for chunks on such a disk are refused, and those that wait for it are answered with an error. The masters
//! count its replicas as unavailable. If the disk does not answer for [`LOST_AFTER`] and the server has another one, it
//! counts as failed.

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use gfs_proto::id::ChunkHandle;
use gfs_proto::net::blocking;
use gfs_proto::tasks::Task;
use gfs_proto::time::Moment;
use gfs_proto::trace::{self, Place};
use gfs_proto::{Error, Result};
use parking_lot::Mutex;

use crate::state::server::Chunkserver;
use crate::store;

/// A disk hangs if it completes nothing for this long while calls wait for it.
const HANGS_AFTER: Duration = Duration::from_secs(10);
/// Replaces [`HANGS_AFTER`] for file systems whose reads and writes the kernel does not count.
const UNKNOWN_AFTER: Duration = Duration::from_secs(60);
/// If more than `CROWD` calls wait for one disk, it counts as hanging sooner: the time limit is divided by
/// `CROWDED_PART`. The reason is that each waiting call blocks a thread.
const CROWD: usize = 64;
const CROWDED_PART: u32 = 5;
/// A disk that hangs for this long counts as failed. By then, the kernel has given up its own attempts to reach
/// a broken disk.
const LOST_AFTER: Duration = Duration::from_secs(180);
const _: () = assert!(
    HANGS_AFTER.as_millis() < UNKNOWN_AFTER.as_millis() && UNKNOWN_AFTER.as_millis() < LOST_AFTER.as_millis()
);
const CHECK_PERIOD: Duration = Duration::from_secs(1);

/// The progress of a disk at the last check.
#[derive(Clone, Copy, Debug, Default)]
struct DiskProgress {
    /// Number of completed reads and writes. If the kernel doesn't count them, the id of the oldest waiting call.
    completed: Option<u64>,
    /// When `completed` last changed.
    at: Moment,
}

impl DiskProgress {
    /// How long the disk has completed nothing.
    fn update_and_get_stall_time(&mut self, completed: Option<u64>, now: Moment) -> Duration {
        if self.completed != completed {
            *self = Self { completed, at: now };
        }
        now.since(self.at)
    }

    fn is_hanging(&mut self, completed: Option<u64>, now: Moment) -> bool {
        let limit = if completed.is_some() { HANGS_AFTER } else { UNKNOWN_AFTER };
        self.update_and_get_stall_time(completed, now) >= limit
    }
}

/// The calls that are waiting for disks, and the progress of those disks.
#[derive(Debug, Default)]
pub(crate) struct DiskHangDetector {
    /// Locked only to add, remove or list calls.
    calls: Mutex<RunningCalls>,
    /// The disks for which calls wait, by index. Locked only by the task that looks at the disks.
    disks: Mutex<BTreeMap<usize, DiskProgress>>,
}

#[derive(Debug, Default)]
struct RunningCalls {
    last: u64,
    /// The calls by number, so that the oldest comes first.
    running: BTreeMap<u64, (ChunkHandle, Moment)>,
}

/// Registers a call as waiting for a disk until this guard is dropped.
struct DiskWaitGuard<'a> {
    waiting: &'a DiskHangDetector,
    number: u64,
}

impl DiskHangDetector {
    fn begin(&self, handle: ChunkHandle, now: Moment) -> DiskWaitGuard<'_> {
        let mut calls = self.calls.lock();
        calls.last += 1;
        let number = calls.last;
        calls.running.insert(number, (handle, now));
        DiskWaitGuard { waiting: self, number }
    }

    /// The calls that have waited for a while, the oldest first.
    fn long_waits(&self, now: Moment) -> Vec<(u64, ChunkHandle)> {
        let calls = self.calls.lock();
        let long = calls.running.iter().filter(|(_, (_, began))| now.since(*began) >= CHECK_PERIOD);
        long.map(|(number, (handle, _))| (*number, *handle)).collect()
    }
}

impl Drop for DiskWaitGuard<'_> {
    fn drop(&mut self) {
        self.waiting.calls.lock().running.remove(&self.number);
    }
}

/// Looks for disks that hang, until `stop`.
pub(crate) async fn watch_disks(server: Arc<Chunkserver>, task: Task) {
    let step = || async {
        blocking(|| server.mark_or_fail_hanging_disks());
        Ok(())
    };
    task.every(CHECK_PERIOD, step).await;
}

impl Chunkserver {
    /// Runs a call of the store, and counts it as waiting for this chunk's disk, so that a hanging disk is detected.
    pub(crate) fn run_watching_for_disk_hang<T>(&self, handle: ChunkHandle, call: impl FnOnce() -> T) -> T {
        let _wait = self.shared.disk_waits.begin(handle, self.now());
        let _waiting = trace::waiting(Place::Disk);
        call()
    }

    /// Runs a call that waits for the disk of a piece.
    pub(crate) fn call_store<T>(
        &self,
        piece: ChunkHandle,
        call: impl FnOnce() -> store::Result<T>,
    ) -> Result<T> {
        self.check_disk_responds(piece)?;
        self.run_watching_for_disk_hang(piece, || blocking(call)).map_err(self.to_wire_error())
    }

    pub(crate) fn mark_or_fail_hanging_disks(&self) {
        let now = self.now();
        // For each disk: the number of calls that wait, and the oldest of them.
        let mut waits: BTreeMap<usize, (usize, u64)> = BTreeMap::new();
        for (number, handle) in self.shared.disk_waits.long_waits(now) {
            if let Some(disk) = self.store.disk_of(handle) {
                waits.entry(disk).or_insert((0, number)).0 += 1;
            }
        }
        // Background work may be the only one to wait, and a new replica is on no disk yet.
        for disk in 0..self.store.disk_count() {
            if let Some(number) = self.store.stuck_call(disk, CHECK_PERIOD) {
                waits.entry(disk).or_insert((1, number));
            }
        }
        let mut disks = self.shared.disk_waits.disks.lock();
        disks.retain(|disk, _| {
            let waits = waits.contains_key(disk);
            if !waits && let Some(directory) = self.store.set_hanging(*disk, false) {
                tracing::info!(disk = directory, "disk answers again");
            }
            waits
        });
        for (disk, (count, oldest)) in waits {
            let completed = self.store.completed_io_by_disk_index(disk);
            let limit = if completed.is_some() { HANGS_AFTER } else { UNKNOWN_AFTER };
            let limit = if count > CROWD { limit / CROWDED_PART } else { limit };
            let progress = disks.entry(disk).or_insert(DiskProgress { completed: None, at: now });
            let silence = progress.update_and_get_stall_time(completed.or(Some(oldest)), now);
            if silence >= LOST_AFTER {
                self.store.fail_hanging_disk(disk);
            }
            match (self.store.set_hanging(disk, silence >= limit), silence >= limit) {
                (Some(directory), true) => {
                    tracing::error!(
                        disk = directory,
                        waiting = count,
                        "disk does not answer: refusing requests for its chunks"
                    );
                }
                (Some(directory), false) => tracing::info!(disk = directory, "disk answers again"),
                (None, _) => {}
            }
        }
    }

    /// Waits for `work`, which other tasks or servers do and which needs this chunk's disk. If that disk hangs, stops
    /// waiting and fails with [`Error::MemberFailed`]; those tasks or servers carry on.
    pub(crate) async fn wait_unless_disk_hangs<T>(
        &self,
        handle: ChunkHandle,
        work: impl Future<Output = Result<T>> + Send,
    ) -> Result<T> {
        tokio::pin!(work);
        loop {
            if let Ok(done) = tokio::time::timeout(CHECK_PERIOD, &mut work).await {
                return done;
            }
            self.check_disk_responds(handle)?;
        }
    }

    /// Waits for an operation on the disk of this chunk, however slow the disk is.
    /// Fails with [`Error::MemberFailed`] if the disk hangs.
    pub(crate) async fn wait_as_disk_call<T>(
        &self,
        handle: ChunkHandle,
        done: impl Future<Output = T> + Send,
    ) -> Result<T> {
        tokio::pin!(done);
        let _waiting = trace::waiting(Place::Disk);
        if let Ok(done) = tokio::time::timeout(CHECK_PERIOD, &mut done).await {
            return Ok(done);
        }
        let _wait = self.shared.disk_waits.begin(handle, self.now());
        let mut progress = DiskProgress { completed: None, at: self.now() };
        loop {
            if let Ok(done) = tokio::time::timeout(CHECK_PERIOD, &mut done).await {
                return Ok(done);
            }
            self.check_disk_responds(handle)?;
            if progress.is_hanging(self.store.completed_io_count(handle), self.now()) {
                return Err(Error::MemberFailed { handle, server: self.own_id() });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use gfs_memory_files::{BlockedOperations, FileOperation, MemoryFiles};
    use gfs_proto::Environment;
    use gfs_proto::id::ServerId;
    use gfs_proto::time::ManualClock;

    use super::*;
    use crate::state::change_journal::Change;
    use crate::state::upkeep::{build_heartbeat, mark_commits_and_list_unknown, prune_lists_and_lost_chunks};
    use crate::store::Options;
    use crate::tests::upkeep::{append_to, delete, lead, server_in};

    #[test]
    fn slow_disk_does_not_count_as_hanging() {
        let at = |seconds| Moment::from_start(Duration::from_secs(seconds));
        let mut progress = DiskProgress { completed: None, at: at(0) };
        for second in 0..100 {
            assert!(!progress.is_hanging(Some(second / 9), at(second)), "{second}");
        }
        assert!(!progress.is_hanging(Some(11), at(108)));
        assert!(progress.is_hanging(Some(11), at(109)));
        let mut unknown = DiskProgress { completed: None, at: at(0) };
        assert!(!unknown.is_hanging(None, at(59)) && unknown.is_hanging(None, at(60)));
    }

    /// A server with two disks. A thread waits for the second one, which has chunk 1.
    struct Stage {
        clock: Arc<ManualClock>,
        server: Arc<Chunkserver>,
        held: BlockedOperations,
        files: MemoryFiles,
        ended: mpsc::Receiver<()>,
    }

    fn stage() -> Stage {
        let clock = Arc::new(ManualClock::default());
        let environment = Environment { clock: clock.clone(), ..Environment::real() };
        let (files, server) = server_in(environment, &["/a", "/b"]);
        lead(&server, 1);
        append_to(&server, 1, 1).unwrap();
        let held = files.block_operation(FileOperation::Write, "/b/chunks");
        let (done, ended) = mpsc::channel();
        let writer = server.clone();
        std::thread::spawn(move || {
            // The thread holds the chunk's lock, as for a request.
            let chunk = writer.find_chunk(ChunkHandle::from_raw(1)).unwrap();
            drop(
                writer.run_watching_for_disk_hang(chunk.handle, || {
                    chunk.with_state(|_| append_to(&writer, 1, 2))
                }),
            );
            done.send(()).unwrap_or_default();
        });
        assert!(held.wait_for_blocked_threads(1));
        Stage { clock, server, held, files, ended }
    }

    impl Stage {
        fn wait(&self, seconds: u64) {
            for _ in 0..seconds {
                self.clock.advance(Duration::from_secs(1));
                self.server.mark_or_fail_hanging_disks();
            }
        }
    }

    #[test]
    fn heartbeats_and_reports_do_not_wait_for_a_hanging_disk() {
        let stage = stage();
        let server = &stage.server;
        let epoch = server.epoch();
        server.reports.record_lease_use(
            ChunkHandle::from_raw(1),
            gfs_proto::id::ChunkVersion::from_raw(1),
            server.now(),
        );
        let heartbeat = build_heartbeat(server, epoch, 1, 0).unwrap();
        assert_eq!(heartbeat.extend.len(), 1);
        prune_lists_and_lost_chunks(server);
        assert!(mark_commits_and_list_unknown(server).is_empty());
        // The report has what was known before, and is repeated when the disk answers again.
        assert!(server.inventory().describe(ChunkHandle::from_raw(1)).is_some());
        let before = server.journal.lock().last_change();
        prune_lists_and_lost_chunks(server);
        assert_eq!(server.journal.lock().last_change(), before);
        drop(stage.held);
        stage.ended.recv().unwrap();
        prune_lists_and_lost_chunks(server);
        let (changes, _) = server.journal.lock().changes_since(before, 10).unwrap();
        assert_eq!(changes, [(ChunkHandle::from_raw(1), Change::Changed)]);
    }

    #[test]
    fn requests_for_a_hanging_disk_are_refused() {
        let stage = stage();
        let (server, handle) = (&stage.server, ChunkHandle::from_raw(1));
        stage.wait(30);
        assert!(server.chunk_for_request(handle).is_ok(), "the disk may be slow");
        stage.wait(40);
        let hangs = Error::MemberFailed { handle, server: ServerId::from_raw(1) };
        assert_eq!(server.chunk_for_request(handle).unwrap_err(), hangs);
        assert_eq!(delete(server, 1), Err(hangs));
        // New chunks go to the other disk.
        lead(server, 2);
        append_to(server, 2, 1).unwrap();
        let disks = server.store.disks();
        assert!(disks[0].failure.is_none() && disks[1].failure.is_some(), "{disks:?}");
        drop(stage.held);
        stage.ended.recv().unwrap();
        server.mark_or_fail_hanging_disks();
        assert!(server.chunk_for_request(handle).is_ok(), "the disk answers again");
    }

    #[test]
    fn disk_that_hangs_for_minutes_loses_its_chunks() {
        let stage = stage();
        let (server, handle) = (&stage.server, ChunkHandle::from_raw(1));
        let before = server.journal.lock().last_change();
        stage.wait(179);
        prune_lists_and_lost_chunks(server);
        assert!(server.find_chunk(handle).is_some());
        stage.wait(5);
        prune_lists_and_lost_chunks(server);
        assert!(server.find_chunk(handle).is_none());
        let (changes, _) = server.journal.lock().changes_since(before, 10).unwrap();
        assert_eq!(changes, [(handle, Change::Removed)]);
        let files = Arc::new(stage.files.clone());
        let is_back =
            || server.store.can_open_more(&Options::default(), files.clone(), &*server.environment.random);
        assert!(server.store.lacks_disks() && !is_back());
        drop(stage.held);
        stage.ended.recv().unwrap();
        assert!(server.find_chunk(handle).is_none());
        server.mark_or_fail_hanging_disks();
        assert!(is_back());
    }
}
