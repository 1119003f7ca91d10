//! A bounded cache of open chunk files. The least recently used ones are closed first.

use std::ffi::{OsStr, OsString};
use std::io;
use std::os::fd::BorrowedFd;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use gfs_proto::cache::BoundedCache;
use parking_lot::{Mutex, MutexGuard};
use rustix::process::{Resource, getrlimit};

use crate::store::files::{File, Files, Open};
use crate::store::types::error::Error;

/// How many chunk files of one disk may be open.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OpenFileLimits {
    /// When more files than this are open, those without unsynced bytes are closed.
    synced: usize,
    /// Maximum number of open files.
    all: usize,
}

impl OpenFileLimits {
    /// Computes the limits of one disk. `files` is the limit of open chunk files for all `disks` together.
    pub(crate) fn per_disk(files: usize, disks: usize) -> Self {
        let process = getrlimit(Resource::Nofile).current.and_then(|files| usize::try_from(files).ok());
        Self::for_process_limit(process.unwrap_or(usize::MAX), files, disks.max(1))
    }

    fn for_process_limit(process: usize, files: usize, disks: usize) -> Self {
        let synced = (files / disks).max(1);
        let all = (synced * UNSYNCED_TIMES).min(process / PROCESS_PART / disks).max(synced);
        Self { synced, all }
    }
}

/// Files with unsynced bytes may exceed the limit of open files by this factor, because closing one needs a sync.
/// Otherwise small appends to many chunks would cause a sync each, although the log already makes them durable.
const UNSYNCED_TIMES: usize = 16;
/// The chunk files of all disks may use 1 / `PROCESS_PART` of the process's file limit. The rest is for connections.
const PROCESS_PART: usize = 4;
/// How many of the least recently used files are examined to find one that can be closed without a sync.
const CANDIDATES: usize = 16;

/// A bounded set of open files.
///
/// Files with unsynced bytes are synced before they are closed. The kernel reports a failed write to
/// processes that have the file open. After the file is closed, the report may be lost (trap T32).
pub(crate) struct OpenFiles {
    files: Arc<dyn Files>,
    limits: OpenFileLimits,
    /// Held while a file is opened or closed, so that no file is opened twice.
    open: Mutex<OpenFileCache>,
}

/// Paths are stored as `OsString`: hashing a `Path` is slower, because it goes component by component.
#[derive(Default)]
struct OpenFileCache {
    /// Bounded by [`OpenFiles::open`], because a file may need a sync before it is closed.
    by_path: BoundedCache<OsString, Arc<TrackedFile>, { usize::MAX }>,
}

/// A file that records what was written since its last sync.
struct TrackedFile {
    file: Arc<dyn File>,
    unsynced: AtomicBool,
    /// The range of unsynced bytes. Only approximate during a write.
    from: AtomicU64,
    to: AtomicU64,
    sync_failed: Mutex<bool>,
}

impl OpenFiles {
    pub(crate) fn new(files: Arc<dyn Files>, limits: OpenFileLimits) -> Self {
        Self { files, limits, open: Mutex::new(OpenFileCache::default()) }
    }

    /// Whether so many open files have unsynced bytes that soon one must be synced and closed for each file
    /// opened.
    pub(crate) fn wants_sync(&self) -> bool {
        let open = self.open.lock();
        let unsynced = open.by_path.iter().filter(|(_, file)| file.unsynced.load(Ordering::SeqCst));
        open.by_path.len() * 4 > self.limits.all * 3 && unsynced.count() * 4 > self.limits.all * 3
    }

    /// The file with this path, opened if needed. Another file may have to be synced and closed first. If
    /// that sync fails, calls `failed`, which must stop the disk.
    pub(crate) fn open(
        &self,
        path: &Path,
        how: Open,
        failed: &dyn Fn(&io::Error),
    ) -> io::Result<Arc<dyn File>> {
        let mut open = self.open.lock();
        let mut tries = CANDIDATES;
        loop {
            if let Some(file) = open.by_path.get(path.as_os_str()) {
                return Ok(file.clone());
            }
            open.close_clean_files(self.limits.synced);
            tries -= 1;
            let mut too_many = 1;
            if tries == 0 || open.by_path.len() < self.limits.all {
                match self.files.open(path, how) {
                    Err(error)
                        if tries > 0
                            && Error::busy_if_too_many_files(&error).is_some()
                            && open.by_path.len() > self.limits.synced =>
                    {
                        // The process is out of file descriptors. Close several chunk files, not just one: the log
                        // and checkpoints need descriptors too, and have none that they could close.
                        too_many = CANDIDATES;
                    }
                    opened => return Ok(open.add(path, opened?)),
                }
            }
            let oldest: Vec<_> = open.closable_files().take(too_many).map(|(_, file)| file.clone()).collect();
            // Unlock the cache, so that other files can be opened during this sync.
            MutexGuard::unlocked(&mut open, move || {
                let synced = gfs_proto::net::blocking(|| oldest.iter().try_for_each(|file| file.sync_data()));
                synced.unwrap_or_else(|error| failed(&error));
            });
        }
    }

    /// The file with this path if it is open. Also `None` while another thread opens a file, which may take long.
    pub(crate) fn try_find(&self, path: &Path) -> Option<Arc<dyn File>> {
        Some(self.open.try_lock()?.by_path.peek(path.as_os_str())?.file.clone())
    }

    /// The file with this path if it is open and has unsynced bytes.
    pub(crate) fn file_if_unsynced(&self, path: &Path) -> Option<Arc<dyn File>> {
        let file = self.open.lock().by_path.peek(path.as_os_str())?.clone();
        file.unsynced.load(Ordering::SeqCst).then_some(file as Arc<dyn File>)
    }

    /// Closes a file, unless it is in use or has unsynced bytes.
    pub(crate) fn close_if_synced(&self, path: &Path) {
        let mut open = self.open.lock();
        let is_idle =
            |file: &Arc<TrackedFile>| Arc::strong_count(file) == 1 && !file.unsynced.load(Ordering::SeqCst);
        if open.by_path.peek(path.as_os_str()).is_some_and(is_idle) {
            open.forget(path.as_os_str());
        }
    }

    pub(crate) fn remove(&self, path: &Path) -> io::Result<()> {
        self.open.lock().forget(path.as_os_str());
        self.files.remove(path)
    }

    /// Renames a file over another one. Open handles of the replaced file stay valid.
    pub(crate) fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        // Lock the cache first, so that no thread opens the old file during the rename.
        let mut open = self.open.lock();
        self.files.rename(from, to)?;
        open.forget(from.as_os_str());
        open.forget(to.as_os_str());
        Ok(())
    }

    /// Closes all files, as if other files had taken their place in the cache.
    #[cfg(test)]
    pub(crate) fn close_all(&self) {
        *self.open.lock() = OpenFileCache::default();
    }
}

impl OpenFileCache {
    fn add(&mut self, path: &Path, file: Arc<dyn File>) -> Arc<TrackedFile> {
        self.by_path.get_or_insert_with(path.into(), || Arc::new(TrackedFile::new(file))).clone()
    }

    fn forget(&mut self, path: &OsStr) {
        self.by_path.remove(path);
    }

    /// The files that can be closed, least recently used first. Files in use can't: they may still be written.
    fn closable_files(&self) -> impl Iterator<Item = (&OsString, &Arc<TrackedFile>)> {
        self.by_path.iter().filter(|(_, file)| Arc::strong_count(file) == 1)
    }

    /// Closes files without unsynced bytes until there are fewer than `limit`.
    fn close_clean_files(&mut self, limit: usize) {
        let too_many = (self.by_path.len() + 1).saturating_sub(limit);
        if too_many == 0 {
            return;
        }
        let synced =
            self.closable_files().take(CANDIDATES).filter(|(_, file)| !file.unsynced.load(Ordering::SeqCst));
        let synced: Vec<OsString> = synced.map(|(path, _)| path.clone()).take(too_many).collect();
        synced.iter().for_each(|path| self.forget(path));
    }
}

impl TrackedFile {
    fn new(file: Arc<dyn File>) -> Self {
        let from = AtomicU64::new(u64::MAX);
        let to = AtomicU64::new(0);
        Self { file, unsynced: AtomicBool::new(false), from, to, sync_failed: Mutex::default() }
    }

    /// Syncs the file, unless an earlier sync has failed: the kernel reports a write error only once (trap
    /// T32). Parallel calls wait for each other.
    fn sync(&self, sync: impl FnOnce(&dyn File) -> io::Result<()>) -> io::Result<()> {
        let mut lost = self.sync_failed.lock();
        if *lost {
            return Err(io::Error::other("an earlier sync of this file failed, so written data may be lost"));
        }
        self.unsynced.store(false, Ordering::SeqCst);
        self.from.store(u64::MAX, Ordering::Relaxed);
        self.to.store(0, Ordering::Relaxed);
        let synced = sync(&*self.file);
        if synced.is_err() {
            *lost = true;
            // Mark the file as unsynced, so that it stays open: after reopening, syncs would succeed despite the
            // loss.
            self.unsynced.store(true, Ordering::SeqCst);
        }
        synced
    }
}

impl File for TrackedFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.file.read_at(buffer, offset)
    }
    fn write_at(&self, data: &[u8], offset: u64) -> io::Result<()> {
        let written = self.file.write_at(data, offset);
        self.from.fetch_min(offset, Ordering::Relaxed);
        self.to.fetch_max(offset.saturating_add(data.len() as u64), Ordering::Relaxed);
        // Set the flag after the write, not before: a sync during the write would clear it.
        self.unsynced.store(true, Ordering::SeqCst);
        written
    }
    fn set_len(&self, bytes: u64) -> io::Result<()> {
        let cut = self.file.set_len(bytes);
        self.unsynced.store(true, Ordering::SeqCst);
        cut
    }
    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }
    fn sync_data(&self) -> io::Result<()> {
        self.sync(|file| file.sync_data())
    }
    fn sync_all(&self) -> io::Result<()> {
        self.sync(|file| file.sync_all())
    }
    fn start_writeback(&self, offset: u64, bytes: u64) {
        // Limit the range to unsynced bytes: starting writeback also drops clean pages from the page cache, and
        // readers may need those.
        let from = offset.max(self.from.load(Ordering::Relaxed));
        let to = offset.saturating_add(bytes).min(self.to.load(Ordering::Relaxed));
        if from < to {
            self.file.start_writeback(from, to - from);
        }
    }
    fn punch_hole(&self, offset: u64, bytes: u64) -> io::Result<()> {
        self.file.punch_hole(offset, bytes)
    }
    fn inode_number(&self) -> io::Result<u64> {
        self.file.inode_number()
    }
    fn link_count(&self) -> io::Result<u64> {
        self.file.link_count()
    }
    fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        self.file.descriptor()
    }
}

#[cfg(test)]
mod tests {
    use gfs_memory_files::MemoryFiles;
    use rustix::io::Errno;

    use super::*;

    #[test]
    fn running_out_of_descriptors_closes_chunk_files() {
        let memory = Arc::new(MemoryFiles::new(1 << 20));
        let files = OpenFiles::new(memory.clone(), OpenFileLimits::for_process_limit(usize::MAX, 2, 1));
        let write = |name: usize| {
            let path = std::path::PathBuf::from(format!("/{name}"));
            let file = files.open(&path, Open::Create, &|error| panic!("{error}")).unwrap();
            file.write_at(b"unsynced", 0).unwrap();
        };
        (0..2 * UNSYNCED_TIMES).for_each(write);
        assert_eq!(files.open.lock().by_path.len(), 2 * UNSYNCED_TIMES);
        assert!(files.wants_sync());
        memory.refuse_open("/", Errno::MFILE);
        write(2 * UNSYNCED_TIMES);
        assert_eq!(files.open.lock().by_path.len(), 2 * UNSYNCED_TIMES - CANDIDATES);
    }

    #[test]
    fn many_disks_leave_descriptors_for_connections() {
        for disks in [1, 4, 12, 60] {
            let limits = OpenFileLimits::for_process_limit(10_000, 512, disks);
            assert!(limits.all * disks <= 10_000 / PROCESS_PART, "{disks} disks: {limits:?}");
            assert!(limits.synced >= 1 && limits.all >= limits.synced);
        }
        // Each disk needs one file at least.
        assert_eq!(OpenFileLimits::for_process_limit(100, 10, 60).all, 1);
    }

    #[test]
    fn only_unsynced_bytes_leave_the_page_cache() {
        let memory = Arc::new(MemoryFiles::new(1 << 30));
        let files = OpenFiles::new(memory.clone(), OpenFileLimits::for_process_limit(usize::MAX, 2, 1));
        let path = Path::new("/log");
        let open = || files.open(path, Open::Create, &|error| panic!("{error}")).unwrap();
        // Readers have the first bytes in their cache when the file grows again.
        open().write_at(&[1; 1000], 0).unwrap();
        open().sync_data().unwrap();
        open().start_writeback(0, 1000);
        assert_eq!(memory.writeback_ranges(), []);
        open().write_at(&[2; 10], 1000).unwrap();
        open().write_at(&[2; 10], 1010).unwrap();
        open().start_writeback(0, 5000);
        assert_eq!(memory.writeback_ranges(), [(1000, 20)]);
    }
}
