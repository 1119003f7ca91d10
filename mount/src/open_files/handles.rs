//! The files that programs use, and their handles.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use fuser::Errno;
use gfs_client::fs::{Door, DoorKind, EntryId, File, Gfs};
use gfs_proto::volume::Group;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use crate::attributes::conversion::KernelView;
use crate::caches::directory_cache::DirectoryCache;
use crate::caches::entry_paths::EntryNames;
use crate::caches::kernel_invalidation::KernelCacheInvalidator;
use crate::caches::timeouts::FRESH;
use crate::errno::{KernelResult, into_errno, is_not_found};
use crate::groups::{Groups, PerGroup};
use crate::memory_limit::MemoryShares;
use crate::open_files::deferred_create::{UnannouncedFile, UnannouncedFiles};
use crate::open_files::inode::{COPIES_BYTES_MAX, Inode, MountContext, SaveScope};
use crate::open_files::read_ahead::{ReadAhead, ReadPattern, Window};
use crate::open_files::visible_attributes::AttributeReport;
use crate::open_files::write_buffer::{WriteBuffer, WriteLimits};
use crate::options::MountOptions;
use crate::unsaved_on_disk::format::UnconfirmedAppend;

/// A file made in a delegated directory is created at the masters after this time, even if it is still open.
const ANNOUNCED_AFTER: Duration = Duration::from_millis(500);
/// Maximum number of files to remember that were written and closed in the last second.
const CLOSED_MAX: usize = 10_000;
/// Maximum number of closed files to remember, so that the kernel's cached pages can be used again.
const PAGES_MAX: usize = 100_000;
/// Maximum number of files that are saved in the background at a time, in each group of masters.
const SAVES_MAX: usize = 128;
/// Maximum number of open files that one tick begins to hold.
const HOLDS_MAX: usize = 256;
/// Maximum number of closed files that wait to be saved on a mount with `--fast-close`.
const QUEUE_MAX: usize = 10_000;
/// A background save that takes longer stops counting towards `SAVES_MAX`, so that a dead chunkserver doesn't
/// block the saves of other files.
const SAVE_TURN: Duration = Duration::from_secs(3);

/// Calls that report lost writes to a program. Each of them reports a failure once.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ReportingCall {
    /// `write`
    Write,
    /// `fsync`
    Sync,
    /// `close`
    Close,
    /// `flock` or `fcntl`, to unlock
    Unlock,
}

/// Changes of one file that the cluster does not have.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct UnstoredChanges {
    /// Data with its offset in the file.
    pub(crate) writes: Vec<(u64, Bytes)>,
    /// Data to append to the file.
    pub(crate) appended: Bytes,
    pub(crate) unconfirmed: Option<UnconfirmedAppend>,
    /// Whether they must not reach the file any more, because a lock has passed on.
    pub(crate) is_fenced: bool,
}

/// What a program opens a file for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Access {
    /// Reading. The mount may bypass the kernel's page cache if the file is changing.
    Read,
    /// Reading, always through the page cache: before Linux 6.6, a shared `mmap` fails without it.
    CachedRead,
    Write,
}

/// How the kernel caches the content for a handle.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Caching {
    /// The cached pages are still valid.
    Keep,
    /// The kernel must drop its cached pages first.
    Drop,
    /// The kernel sends every read to the mount (decision 0033).
    Bypass,
}

/// A file handle. Each `open` of a program creates one.
#[derive(Debug)]
pub(crate) struct Handle {
    pub(crate) file: Arc<Inode>,
    number: u64,
    access: Access,
    caching: Caching,
    /// The file's change counter at `open`, until the first read or the release passes it to `file`; then 0.
    opened_at_change: AtomicU64,
    /// Whether a program had a lock through this handle when the mount lost its locks.
    has_lost_lock: AtomicBool,
    /// For each [`ReportingCall`]: how many of the file's losses of unsaved data need no further report.
    reported: Mutex<[u64; 4]>,
    pace: Mutex<ReadPattern>,
}

impl Handle {
    /// Makes all later calls on this handle fail.
    pub(crate) fn mark_lock_lost(&self) {
        self.has_lost_lock.store(true, Ordering::Relaxed);
    }
    pub(crate) fn check_lock_not_lost(&self) -> KernelResult<()> {
        if self.has_lost_lock.load(Ordering::Relaxed) { Err(Errno::EIO) } else { Ok(()) }
    }

    /// Fails if earlier writes were lost and this kind of call has not reported that yet.
    pub(crate) fn report_lost_writes(&self, call: ReportingCall) -> KernelResult<()> {
        self.check_lock_not_lost()?;
        let Some((number, error)) = self.file.last_failure() else { return Ok(()) };
        let mut reported = self.reported.lock();
        let reported = &mut reported[call as usize];
        if *reported >= number {
            return Ok(());
        }
        *reported = number;
        Err(error)
    }

    /// Buffers a write; appends if there is no offset. Refuses the data if earlier writes were lost.
    pub(crate) async fn write(&self, offset: Option<u64>, data: Bytes) -> KernelResult<()> {
        self.report_lost_writes(ReportingCall::Write)?;
        self.file.check_token_is_taken().await?;
        let written = self.file.write(offset, data).await;
        // Shells and many other programs ignore an error of `close`. So while one is likely, `write` reports it.
        if written.is_ok() && self.file.expects_lack_of_space() {
            self.save(ReportingCall::Write, SaveScope::Data).await?;
            self.file.note_space(Ok(()));
        }
        written.inspect_err(|error| self.file.note_space(Err(*error)))
    }
    /// Saves the file for `fsync`, `close`, or a synchronous write. Fails if changes of any handle were lost.
    pub(crate) async fn save(&self, call: ReportingCall, what: SaveScope) -> KernelResult<()> {
        // Closing a read-only handle saves nothing. But `fsync` on one does save the writes of other handles.
        if self.access != Access::Write && matches!(call, ReportingCall::Close) {
            return self.check_lock_not_lost();
        }
        let saved = self.file.save(what).await;
        // `report_lost_writes` also reports writes that were lost before this call.
        self.report_lost_writes(call).and(saved)
    }
    /// `close` with `--fast-close`: saves in the background, or at once if the queue is full. Fails if that save fails,
    /// or if earlier writes were lost.
    pub(crate) async fn close_fast(&self, files: &OpenFiles) -> KernelResult<()> {
        if self.access != Access::Write || !self.file.is_unsaved() {
            return self.report_lost_writes(ReportingCall::Close);
        }
        if !self.file.reserve_queue_slot(&files.queue) {
            return self.save(ReportingCall::Close, SaveScope::All).await;
        }
        files.save_in_background(&self.file);
        self.report_lost_writes(ReportingCall::Close)
    }

    /// Returns the data in consecutive pieces.
    pub(crate) async fn read(&self, offset: u64, size: u32) -> KernelResult<Vec<Bytes>> {
        let file = &self.file;
        let end = offset.saturating_add(size.into());
        self.check_lock_not_lost()?;
        self.mark_cached_pages_current();
        // The kernel refreshes the length only before cached reads, so do it here for uncached ones, and after a lock.
        if (self.caching == Caching::Bypass && !file.is_current()) || file.is_distrusted() {
            file.refresh_attributes().await.map_err(into_errno)?;
        }
        if let Some(data) = file.read_buffered_or_save(offset..end).await? {
            return Ok(vec![data]);
        }
        let (length, epoch) = file.length_and_epoch();
        let range = offset..end.min(length);
        if range.is_empty() {
            return Ok(Vec::new());
        }
        if let Some(data) = file.read_copy(&range) {
            return Ok(vec![data]);
        }
        let units = self.pace.lock().advance_and_size_window(&range);
        let window = Window { handle: self.number, units };
        let read = file.ahead.read(&file.file, epoch, range, length, window).await;
        // Programs would take `ENOENT` to mean that no file has this name.
        read.map_err(|error| if is_not_found(&error) { Errno::ESTALE } else { into_errno(error) })
    }
    fn mark_cached_pages_current(&self) {
        match self.opened_at_change.swap(0, Ordering::Relaxed) {
            0 => {}
            change => self.file.mark_cached_pages_current(change),
        }
    }
}

/// The files that programs use. Maps are locked briefly, never across `.await`.
#[derive(Debug)]
pub(crate) struct OpenFiles {
    pub(crate) shared: Arc<MountContext>,
    /// Files that are open, have unsaved changes, or were changed by this mount in the last second.
    inodes: Mutex<BTreeMap<EntryId, Arc<Inode>>>,
    handles: Mutex<BTreeMap<u64, Arc<Handle>>>,
    /// Closed files, each with the value that its change counter had when the kernel cached its pages.
    pages: Mutex<BTreeMap<EntryId, u64>>,
    next_handle: AtomicU64,
    limits: Arc<WriteLimits>,
    memory: Arc<Semaphore>,
    saves: PerGroup<Semaphore>,
    queue: Arc<Semaphore>,
}

impl OpenFiles {
    pub(crate) fn new(fs: Gfs, view: KernelView, options: &MountOptions) -> Self {
        let shares = MemoryShares::split_limit(options.memory_bytes);
        let shared = MountContext {
            groups: Groups::new(fs.clone()),
            door: Door::open(&fs, DoorKind::Mount),
            fs,
            view,
            directories: DirectoryCache::default(),
            unannounced: UnannouncedFiles::default(),
            notices: KernelCacheInvalidator::default(),
            names: EntryNames::default(),
            copies: Arc::new(Semaphore::new(COPIES_BYTES_MAX)),
            closes_fast: options.closes_fast,
            removed: Mutex::default(),
            distrusted: Mutex::default(),
            is_full: false.into(),
            is_token_refused: false.into(),
        };
        Self {
            shared: Arc::new(shared),
            inodes: Mutex::default(),
            handles: Mutex::default(),
            pages: Mutex::default(),
            next_handle: AtomicU64::new(1),
            limits: Arc::new(WriteLimits::new(shares)),
            memory: Arc::new(Semaphore::new(shares.units)),
            saves: PerGroup::default(),
            queue: Arc::new(Semaphore::new(QUEUE_MAX)),
        }
    }

    /// A file that is open, has unsaved changes, or was changed by this mount a moment ago.
    pub(crate) fn find(&self, id: EntryId) -> Option<Arc<Inode>> {
        self.inodes.lock().get(&id).cloned()
    }
    pub(crate) fn all(&self) -> Vec<Arc<Inode>> {
        self.inodes.lock().values().cloned().collect()
    }
    pub(crate) fn is_any_open(&self) -> bool {
        !self.handles.lock().is_empty()
    }
    pub(crate) fn handle(&self, number: u64) -> KernelResult<Arc<Handle>> {
        self.handles.lock().get(&number).cloned().ok_or(Errno::EBADF)
    }

    /// Opens a file whose attributes were just fetched from the leader. Returns the number of the handle.
    pub(crate) fn open(&self, file: File, report: &AttributeReport, access: Access) -> (u64, Caching) {
        self.add_handle_to_inode(file, report, access, None)
    }
    /// Opens a new file that the masters don't know yet. Returns the number of the handle.
    pub(crate) fn create(&self, file: File, report: &AttributeReport, unannounced: UnannouncedFile) -> u64 {
        let at = (unannounced.directory, unannounced.name.clone());
        let (handle, _) = self.add_handle_to_inode(file, report, Access::Write, Some(unannounced));
        if let Some(file) = self.find(report.entry.id) {
            self.shared.unannounced.insert((at.0, &at.1), &file);
            tokio::spawn(async move {
                tokio::time::sleep(ANNOUNCED_AFTER).await;
                file.announce().await;
            });
        }
        handle
    }
    fn add_handle_to_inode(
        &self,
        file: File,
        report: &AttributeReport,
        access: Access,
        unannounced: Option<UnannouncedFile>,
    ) -> (u64, Caching) {
        let id = report.entry.id;
        let change = report.entry.change;
        let new = || {
            let new_name = unannounced.as_ref().map(|new| (new.directory, new.name.clone()));
            let content = WriteBuffer::new(file.clone(), self.limits.clone(), unannounced);
            let ahead = ReadAhead::new(self.memory.clone());
            let inode = Inode::new(self.shared.clone(), file, ahead, report.clone(), content, new_name);
            let answered = self.shared.notices.last_answered_length(self.shared.view.inode(id));
            if answered.is_some() && answered != report.entry.length {
                inode.mark_changing();
            }
            Arc::new(inode)
        };
        let mut inodes = self.inodes.lock();
        let inode = inodes.entry(id).or_insert_with(new).clone();
        inode.apply_report(report);
        let mut cached = self.pages.lock().remove(&id).unwrap_or(0);
        if let Some(distrusted) =
            self.shared.distrusted.lock().filter(|distrusted| report.asked <= *distrusted)
        {
            inode.distrust_answers_before(distrusted);
            cached = 0;
        }
        let (is_same, failure) = inode.add_handle(change, cached, access);
        drop(inodes);
        let caching = match (access == Access::Read && inode.is_changing(), is_same) {
            (true, _) => Caching::Bypass,
            (false, true) => Caching::Keep,
            (false, false) => Caching::Drop,
        };
        let number = self.next_handle.fetch_add(1, Ordering::Relaxed);
        let handle = Handle {
            file: inode,
            number,
            access,
            caching,
            opened_at_change: AtomicU64::new(change),
            reported: Mutex::new([failure; 4]),
            has_lost_lock: AtomicBool::new(false),
            pace: Mutex::default(),
        };
        self.handles.lock().insert(number, Arc::new(handle));
        (number, caching)
    }

    /// Removes a handle. Data that a program has written to mapped pages after its last `close` is saved in the background.
    pub(crate) fn release_handle(&self, number: u64) {
        let Some(handle) = self.handles.lock().remove(&number) else { return };
        handle.mark_cached_pages_current();
        let file = &handle.file;
        let mut inodes = self.inodes.lock();
        if !file.remove_handle() {
            return;
        }
        let period = if inodes.len() < CLOSED_MAX { FRESH } else { Duration::ZERO };
        if file.is_unsaved() {
            self.save_in_background(file);
        } else if file.is_idle(period) {
            inodes.remove(&file.id);
        }
        let mut pages = self.pages.lock();
        if file.change_counter_of_cached_pages() != 0 && pages.len() < PAGES_MAX {
            pages.insert(file.id, file.change_counter_of_cached_pages());
        }
    }
    /// Removes a handle that the kernel never got. The kernel has not dropped its old pages of the file.
    pub(crate) fn release_unused_handle(&self, number: u64) {
        if let Ok(handle) = self.handle(number) {
            handle.opened_at_change.store(0, Ordering::Relaxed);
        }
        self.release_handle(number);
    }
    /// Called when the kernel has dropped a file from its cache.
    pub(crate) fn forget_pages(&self, id: EntryId) {
        self.pages.lock().remove(&id);
    }
    /// Notes that this mount has removed or replaced a name, so cached link counts are outdated.
    pub(crate) fn invalidate_link_counts(&self) {
        *self.shared.removed.lock() = Some(Instant::now());
    }

    /// Saves a file in the background. After a failure, the changes are kept for the next attempt.
    pub(crate) fn save_in_background(&self, file: &Arc<Inode>) {
        let file = file.clone();
        let saves = self.saves.find_or_make(self.shared.groups.of(file.id), || Semaphore::new(SAVES_MAX));
        tokio::spawn(async move {
            let turn = saves.acquire().await;
            let mut saving = std::pin::pin!(file.save_or_retry_later());
            if tokio::time::timeout(SAVE_TURN, &mut saving).await.is_err() {
                drop(turn);
                saving.await;
            }
        });
    }
    pub(crate) fn unsaved_files(&self) -> Vec<Arc<Inode>> {
        self.inodes.lock().values().filter(|file| file.is_unsaved()).cloned().collect()
    }
    /// After success, nothing that was written before can still land in a file of the group `own`, or of one that answers.
    pub(crate) async fn save_all_for_next_holder(&self, own: Group) -> KernelResult<()> {
        let mut files = self.changed_files();
        // The changes in a group whose locks are lost never land.
        files.retain(|file| {
            self.shared.groups.of(file.id) == own || self.shared.check_locks_not_lost(file.id).is_ok()
        });
        self.save_unless_silent(own, files, |file| async move { file.save_for_next_holder().await }).await
    }
    /// Like [`OpenFiles::save_all`], but passes over the volumes that are silent.
    pub(crate) async fn save_outside_of_silent_volumes(&self) -> KernelResult<()> {
        let own = self.shared.groups.of(self.shared.view.root);
        self.save_unless_silent(own, self.changed_files(), |file| async move { file.save_now().await }).await
    }
    fn changed_files(&self) -> Vec<Arc<Inode>> {
        self.all().into_iter().filter(|file| file.has_or_gets_changes()).collect()
    }
    async fn save_unless_silent<F>(
        &self,
        own: Group,
        files: Vec<Arc<Inode>>,
        save: impl Fn(Arc<Inode>) -> F + Copy,
    ) -> KernelResult<()>
    where
        F: Future<Output = KernelResult<()>> + Send + 'static,
    {
        let groups = &self.shared.groups;
        let mut by_group: BTreeMap<Group, Vec<Arc<Inode>>> = BTreeMap::new();
        for file in files {
            by_group.entry(groups.of(file.id)).or_default().push(file);
        }
        // Guard lock_waits_for_volume: the changes in a silent group stay unsaved, and land when it is back.
        let mut saves = Vec::new();
        for (group, files) in by_group {
            saves.push(groups.unless_other_is_silent(own, group, try_save_all(files, save)));
        }
        futures::future::join_all(saves).await.into_iter().flatten().collect()
    }
    /// After the loss of the mount's locks in a group: keeps its unsaved changes out of their files. Returns the files whose changes go
    /// beside them with their next save.
    pub(crate) async fn fence_unsaved(&self, group: Group) -> Vec<Arc<Inode>> {
        let mut files = self.all();
        files.retain(|file| self.shared.groups.of(file.id) == group);
        let fence = |file: Arc<Inode>| async move { file.fence_unsaved().await.then_some(file) };
        futures::future::join_all(files.into_iter().map(fence)).await.into_iter().flatten().collect()
    }
    /// Tries once to save every file, and logs what is left.
    pub(crate) async fn save_all(&self) -> KernelResult<()> {
        let all = try_save_all(self.changed_files(), |file| async move { file.save_now().await }).await;
        for (id, bytes) in self.unstored_bytes().await {
            tracing::warn!(%id, bytes, "changes of a file are not stored");
        }
        all
    }
    pub(crate) fn open_for_writing(&self) -> BTreeSet<EntryId> {
        let handles = self.handles.lock();
        let writing = handles.values().filter(|handle| handle.access == Access::Write);
        writing.map(|handle| handle.file.id).collect()
    }
    /// The files with bytes that the cluster does not have.
    pub(crate) async fn unstored_bytes(&self) -> BTreeMap<EntryId, usize> {
        let mut unstored = BTreeMap::new();
        for file in self.unsaved_files() {
            unstored.insert(file.id, file.unstored_bytes().await);
        }
        unstored.retain(|_, bytes| *bytes > 0);
        unstored
    }
    /// Creates at the masters the files that only this mount knows: in one directory, or with `None` in all.
    pub(crate) async fn announce_new_files(&self, directory: Option<EntryId>) {
        let files = self.shared.unannounced.files_in(directory);
        futures::future::join_all(files.iter().map(|file| file.announce())).await;
    }
    /// Creates the file with this name at the masters, if it exists only in this mount so far.
    pub(crate) async fn announce_name(&self, at: (EntryId, &str)) {
        if let Some(file) = self.shared.unannounced.find(at) {
            file.announce().await;
        }
    }
    /// Creates this file at the masters, if it exists only in this mount so far.
    pub(crate) async fn announce_file(&self, id: EntryId) {
        if let Some(file) = self.find(id).filter(|file| file.is_unannounced()) {
            file.announce().await;
        }
    }

    /// Whether a closed file has unsaved changes, such as attributes that were set after it was closed.
    pub(crate) fn is_any_closed_unsaved(&self) -> bool {
        self.inodes.lock().values().any(|file| !file.is_open() && file.is_unsaved())
    }
    /// Saves the changes of a file if it is closed. Returns false if they can't be saved now.
    pub(crate) async fn try_save_if_closed(&self, id: EntryId) -> bool {
        let Some(file) = self.find(id).filter(|file| !file.is_open() && file.is_unsaved()) else {
            return true;
        };
        file.save_or_retry_later().await;
        !file.is_unsaved()
    }
    /// Holds the files that stay open for reading, so that they outlive their deletion by another host. Called every second.
    pub(crate) fn hold_long_open_files(&self) {
        let inodes = self.inodes.lock();
        for file in inodes.values().filter(|file| file.take_turn_to_hold()).take(HOLDS_MAX) {
            let file = file.clone();
            tokio::spawn(async move { file.hold_for_readers().await });
        }
    }
    /// Saves writes that no program has synced for some seconds, and forgets files that are not used any more. Called every
    /// second.
    pub(crate) fn save_due_and_evict_idle(&self) {
        for file in self.unsaved_files().into_iter().filter(|file| file.is_due_to_be_saved()) {
            self.save_in_background(&file);
        }
        let mut inodes = self.inodes.lock();
        inodes.values().for_each(|file| file.ahead.free_if_idle());
        inodes.retain(|_, file| !file.is_idle(FRESH));
    }
}

/// Tries once to save each file, and returns the first error.
///
/// # Cancel safety
/// Cancel safe: the saves go on.
async fn try_save_all<F>(files: Vec<Arc<Inode>>, save: impl Fn(Arc<Inode>) -> F) -> KernelResult<()>
where
    F: Future<Output = KernelResult<()>> + Send + 'static,
{
    let saves: Vec<_> = files.into_iter().map(|file| tokio::spawn(save(file))).collect();
    let mut all = Ok(());
    for saved in saves {
        all = all.and(saved.await.unwrap_or(Err(Errno::EIO)));
    }
    all
}
