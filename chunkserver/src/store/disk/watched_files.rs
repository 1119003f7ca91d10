//! Watches all calls to one disk: how long they take, whether one is stuck, and whether a write or a sync has failed.
//! Only such a failure can have lost bytes that count as written. Every other error may pass.

use std::collections::BTreeMap;
use std::io;
use std::os::fd::BorrowedFd;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::slow_syncs::SlowSyncs;
use crate::store::files::{File, Files, Lock, Open, Space};
use crate::store::types::error::{is_device_error, is_disk_full};

/// Background work leaves a disk alone while one of its calls has taken this long.
pub(crate) const STALLED: Duration = Duration::from_secs(1);
/// A new measurement moves an average by this part of the difference.
const AVERAGE_PART: u64 = 16;

#[derive(Default)]
pub(crate) struct DiskCalls {
    running: Mutex<RunningCalls>,
    may_have_lost_bytes: AtomicBool,
    /// Moving averages.
    pub(crate) device_read_us: AtomicU64,
    pub(crate) sync_us: AtomicU64,
    slow_syncs: Mutex<SlowSyncs>,
}

#[derive(Default)]
struct RunningCalls {
    last: u64,
    /// By number, so that the oldest comes first.
    began: BTreeMap<u64, Instant>,
}

impl DiskCalls {
    /// Whether a write or a sync has failed, or the filesystem has become read-only.
    pub(crate) fn may_have_lost_bytes(&self) -> bool {
        self.may_have_lost_bytes.load(Ordering::SeqCst)
    }

    /// The number of the oldest running call, if that has taken at least this long.
    pub(crate) fn stuck_call(&self, after: Duration) -> Option<u64> {
        let running = self.running.lock();
        running
            .began
            .first_key_value()
            .filter(|(_, began)| began.elapsed() >= after)
            .map(|(number, _)| *number)
    }

    /// Whether syncs stay far slower than this average of the server's fastest disk.
    pub(crate) fn has_slow_syncs(&self, fastest_us: u64) -> bool {
        self.slow_syncs.lock().is_slow(Duration::from_micros(fastest_us), Instant::now())
    }

    /// Runs a call that may get stuck, and whose errors don't matter to the replicas.
    pub(crate) fn watch<T>(&self, call: impl FnOnce() -> T) -> T {
        let number = {
            let mut running = self.running.lock();
            running.last += 1;
            let number = running.last;
            running.began.insert(number, Instant::now());
            number
        };
        let result = call();
        self.running.lock().began.remove(&number);
        result
    }

    fn run<T>(&self, call: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        let result = self.watch(call);
        self.note_loss_if(&result, |error| error.kind() == io::ErrorKind::ReadOnlyFilesystem);
        result
    }

    fn run_timed<T>(&self, average: &AtomicU64, call: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        let began = Instant::now();
        let result = self.run(call);
        let took = u64::try_from(began.elapsed().as_micros()).unwrap_or(u64::MAX).max(1);
        // Parallel calls may overwrite each other's measurement, which an average can bear.
        let before = Some(average.load(Ordering::Relaxed)).filter(|before| *before > 0).unwrap_or(took);
        let sum = before.saturating_mul(AVERAGE_PART - 1).saturating_add(took);
        average.store(sum / AVERAGE_PART, Ordering::Relaxed);
        result
    }

    fn write(&self, call: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        let result = self.run(call);
        self.note_loss_if(&result, |error| !is_disk_full(error));
        result
    }

    fn sync(&self, call: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        let began = Instant::now();
        let result = self.run_timed(&self.sync_us, call);
        self.slow_syncs.lock().record(began.elapsed(), Instant::now());
        self.note_loss_if(&result, |error| !is_disk_full(error));
        result
    }

    fn note_loss_if<T>(&self, result: &io::Result<T>, is_loss: impl FnOnce(&io::Error) -> bool) {
        if result.as_ref().is_err_and(is_loss) {
            self.may_have_lost_bytes.store(true, Ordering::SeqCst);
        }
    }
}

pub(crate) struct WatchedFiles {
    pub(crate) files: Arc<dyn Files>,
    pub(crate) calls: Arc<DiskCalls>,
}

impl Files for WatchedFiles {
    fn open(&self, path: &Path, how: Open) -> io::Result<Arc<dyn File>> {
        let file = self.calls.run(|| self.files.open(path, how))?;
        Ok(Arc::new(WatchedFile { file, calls: self.calls.clone() }))
    }
    fn read_from_device(&self, path: &Path, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.calls.run_timed(&self.calls.device_read_us, || self.files.read_from_device(path, buffer, offset))
    }
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.calls.run(|| self.files.rename(from, to))
    }
    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.calls.run(|| self.files.link(from, to))
    }
    fn remove(&self, path: &Path) -> io::Result<()> {
        self.calls.run(|| self.files.remove(path))
    }
    fn list(&self, directory: &Path) -> io::Result<Vec<String>> {
        self.calls.run(|| self.files.list(directory))
    }
    fn create_directory(&self, directory: &Path) -> io::Result<()> {
        self.calls.run(|| self.files.create_directory(directory))
    }
    fn sync_directory(&self, directory: &Path) -> io::Result<()> {
        let sync = || self.files.open_and_sync_directory(directory);
        let result = self.calls.run_timed(&self.calls.sync_us, sync)?;
        self.calls.note_loss_if(&result, |error| is_device_error(error) || is_disk_full(error));
        result
    }
    fn lock(&self, path: &Path) -> io::Result<Option<Box<dyn Lock>>> {
        self.files.lock(path)
    }
    fn space(&self, directory: &Path) -> io::Result<Space> {
        self.calls.run(|| self.files.space(directory))
    }
    fn has_own_disk(&self, directory: &Path) -> io::Result<bool> {
        self.files.has_own_disk(directory)
    }
    fn boot_id(&self) -> io::Result<String> {
        self.files.boot_id()
    }
    fn completed_io_count(&self, directory: &Path) -> Option<u64> {
        self.files.completed_io_count(directory)
    }
}

struct WatchedFile {
    file: Arc<dyn File>,
    calls: Arc<DiskCalls>,
}

impl File for WatchedFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.calls.run(|| self.file.read_at(buffer, offset))
    }
    fn write_at(&self, data: &[u8], offset: u64) -> io::Result<()> {
        self.calls.write(|| self.file.write_at(data, offset))
    }
    fn set_len(&self, bytes: u64) -> io::Result<()> {
        self.calls.write(|| self.file.set_len(bytes))
    }
    fn len(&self) -> io::Result<u64> {
        self.calls.run(|| self.file.len())
    }
    fn sync_data(&self) -> io::Result<()> {
        self.calls.sync(|| self.file.sync_data())
    }
    fn sync_all(&self) -> io::Result<()> {
        self.calls.sync(|| self.file.sync_all())
    }
    fn start_writeback(&self, offset: u64, bytes: u64) {
        self.file.start_writeback(offset, bytes);
    }
    fn punch_hole(&self, offset: u64, bytes: u64) -> io::Result<()> {
        self.calls.run(|| self.file.punch_hole(offset, bytes))
    }
    fn inode_number(&self) -> io::Result<u64> {
        self.file.inode_number()
    }
    fn link_count(&self) -> io::Result<u64> {
        self.calls.run(|| self.file.link_count())
    }
    fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        self.file.descriptor()
    }
}
