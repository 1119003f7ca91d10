//! Frees the space of deleted files in small steps. Coding deletes large files all the time, and on a filesystem that is
//! mounted with `discard`, freeing one at once stalls all syncs.
//!
//! The files have no names any more. Closing one, or the end of the process, frees the rest of it.

use std::collections::VecDeque;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use gfs_proto::work::Workers;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::chunk::State;
use super::state::Disk;
use crate::store::files::{File, Open};
use crate::store::types::error::Result;

/// Files up to this length are freed at once.
const SMALL_FILE_BYTES: u32 = 4 << 20;
const STEP_BYTES: u32 = 256 << 10;
/// The pause after a step is this many times as long as the step, so a disk that frees quickly is hardly slowed down.
const PAUSE_FACTOR: u32 = 19;
const PAUSE_MAX: Duration = Duration::from_millis(50);
/// Limits the space that waits to be freed. Further files are freed at once.
const FILES_MAX: usize = 8;
/// A file is freed at once if the disk's free space is less than this many times the file's length.
const ROOM_FILES_MIN: u64 = 4 * FILES_MAX as u64;

#[derive(Clone)]
pub(crate) struct DeletedFile {
    file: Arc<dyn File>,
    length: u32,
}

/// The deleted files whose space is not yet free. One thread frees them in order, and exits when the queue is empty.
pub(crate) type FreeQueue = Mutex<VecDeque<DeletedFile>>;

impl Disk {
    /// Whether [`Self::remove_gradually`] is safe and useful for this piece's file. The caller holds the piece's lock.
    pub(crate) fn may_free_gradually(&self, state: &State) -> bool {
        // Guard sent_and_overwritten: a socket may still hold pages of the file, also through another name of it.
        let may_be_sent =
            state.lent_blocks.overlaps(&(0..u32::MAX)) || self.shared_files.may_exist.load(Ordering::SeqCst);
        !may_be_sent
            && state.length() > SMALL_FILE_BYTES
            && self.has_shards.load(Ordering::SeqCst)
            && matches!(self.options.workers, Workers::Threads)
    }

    /// Like [`Self::remove_file`], but the space may be freed later.
    pub(crate) fn remove_gradually(self: &Arc<Self>, path: &Path, length: u32) -> Result<()> {
        let opened = self.open_file(path, Open::Existing);
        self.remove_file(path)?;
        let Ok(file) = opened else { return Ok(()) };
        let is_unused = Arc::strong_count(&file) == 1 && file.link_count().is_ok_and(|names| names == 0);
        let has_room = self.space_report().free_bytes >= ROOM_FILES_MIN * u64::from(length);
        let mut queue = self.free_queue.lock();
        if !is_unused || !has_room || queue.len() >= FILES_MAX {
            return Ok(());
        }
        let disk = Arc::downgrade(self);
        let thread = std::thread::Builder::new().name("store-free".into());
        if !queue.is_empty() || thread.spawn(move || free_queued_files(&disk)).is_ok() {
            queue.push_back(DeletedFile { file, length });
        }
        Ok(())
    }
}

fn free_queued_files(weak: &Weak<Disk>) {
    let first = |disk: Arc<Disk>| disk.free_queue.lock().front().cloned();
    let is_working = |disk: Arc<Disk>| disk.check_not_failed().is_ok() && disk.lock.lock().is_some();
    while let Some(DeletedFile { file, length }) = weak.upgrade().and_then(first) {
        for offset in (0..length).step_by(STEP_BYTES as usize) {
            let began = Instant::now();
            if !weak.upgrade().is_some_and(is_working)
                || file.punch_hole(offset.into(), STEP_BYTES.into()).is_err()
            {
                break;
            }
            std::thread::sleep((began.elapsed() * PAUSE_FACTOR).min(PAUSE_MAX));
        }
        let Some(disk) = weak.upgrade() else { return };
        let mut queue = disk.free_queue.lock();
        queue.pop_front();
        if queue.is_empty() {
            return;
        }
    }
}
