//! One file in use: its unsaved changes, its content, and the attributes that programs see.
//!
//! Locks are taken in this order: `content`, the maps of [`OpenFiles`], `usage`, `state`. Only `content` is held while the
//! cluster is asked.
//!
//! [`OpenFiles`]: crate::open_files::handles::OpenFiles

mod conflict_copy;
mod keep_after_delete;
mod save;

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use fuser::Errno;
use gfs_client::fs::{Attributes, Door, EntryId, Error, File, Gfs, HostLocks, Result};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

pub(crate) use self::keep_after_delete::{COPIES_BYTES_MAX, ContentCopy, HOLD_AFTER, HOLD_PAUSE, Protection};
use self::save::SaveRetry;
use crate::attributes::conversion::KernelView;
use crate::attributes::update::AttributeUpdate;
use crate::caches::directory_cache::DirectoryCache;
use crate::caches::entry_paths::EntryNames;
use crate::caches::kernel_invalidation::KernelCacheInvalidator;
use crate::caches::pinned_files::LateHold;
use crate::caches::timeouts::FRESH;
use crate::errno::{KernelResult, into_errno, is_not_found};
use crate::groups::Groups;
use crate::killed::stop_if_killed;
use crate::open_files::deferred_create::UnannouncedFiles;
use crate::open_files::handles::Access;
use crate::open_files::read_ahead::ReadAhead;
use crate::open_files::visible_attributes::{AttributeDifference, AttributeReport, FileState};
use crate::open_files::write_buffer::WriteBuffer;

/// Attributes that programs set on a file without unsaved writes are saved after this time, together.
const SOON: Duration = Duration::from_millis(100);
/// Before most reads, the kernel refreshes attributes that are older than [`FRESH`]. It doesn't for `O_DIRECT`, `O_APPEND`
/// and mapped pages. Such a read asks the masters itself if the attributes are older than this.
const OLD: Duration = FRESH.saturating_add(Duration::from_millis(200));
/// How long a read waits for fresh attributes. The chunkservers may still work without the masters.
const LOOK_TIMEOUT: Duration = Duration::from_secs(1);
/// `is_changing` stays true for this time after an append, or after a change by another host was seen.
const CHANGING: Duration = Duration::from_secs(3);
/// Largest hole that one truncate or write past the end may add to a file. The masters create every chunk of a
/// hole, which takes minutes for this size.
const HOLE_BYTES_MAX: u64 = 1 << 40;

/// What to save of a written file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum SaveScope {
    /// Only the data. Other hosts see the new length and modification time later.
    Data,
    /// Like `All`, while a program has the file open and has not asked for it. Watchers get no event yet.
    Progress,
    /// The data, the length and the modification time.
    All,
}

#[derive(Debug)]
pub(crate) struct MountContext {
    pub(crate) fs: Gfs,
    pub(crate) door: Door,
    pub(crate) groups: Groups,
    pub(crate) view: KernelView,
    pub(crate) directories: DirectoryCache,
    pub(crate) unannounced: UnannouncedFiles,
    pub(crate) notices: KernelCacheInvalidator,
    pub(crate) names: EntryNames,
    /// Memory for copies of small files, in bytes.
    pub(crate) copies: Arc<Semaphore>,
    /// Whether `close` returns before the data is saved. If so, a failed save keeps the data and is retried.
    pub(crate) closes_fast: bool,
    /// When this mount last removed or replaced a name. Link counts fetched before that may be too high.
    pub(crate) removed: Mutex<Option<Instant>>,
    /// When the mount last emptied its caches for a lock.
    pub(crate) distrusted: Mutex<Option<Instant>>,
    /// Set from a refusal for lack of space or quota until a write is saved again.
    pub(crate) is_full: AtomicBool,
    /// Set from a save that failed for the token until the cluster takes the token again.
    pub(crate) is_token_refused: AtomicBool,
}

impl MountContext {
    /// The mount's locks in the group that has this entry. Fails if its volume was removed.
    pub(crate) fn locks_for(&self, id: EntryId) -> Result<HostLocks> {
        HostLocks::of_group(&self.fs, self.groups.of(id))
    }
    /// Fails while the mount has lost its locks in the group that has this entry.
    pub(crate) fn check_locks_not_lost(&self, id: EntryId) -> Result<()> {
        self.locks_for(id).map_or(Ok(()), |locks| locks.check_not_lost())
    }
}

/// A file that is open, has unsaved changes, or was changed by this mount a moment ago.
#[derive(Debug)]
pub(crate) struct Inode {
    pub(crate) id: EntryId,
    pub(crate) file: File,
    pub(crate) ahead: ReadAhead,
    shared: Arc<MountContext>,
    content: tokio::sync::Mutex<WriteBuffer>,
    /// Number of writes that the kernel has sent and that `state` doesn't include yet.
    writes_waiting: AtomicUsize,
    usage: Mutex<FileUsage>,
    state: Mutex<FileState>,
}

/// How programs and the kernel use a file.
#[derive(Debug, Default)]
struct FileUsage {
    /// Number of open handles.
    handles: u32,
    /// When the last handle was closed; at first, when the file was opened.
    closed: Option<Instant>,
    /// The directory and the name of a new file that the masters don't know yet.
    new_name: Option<(EntryId, String)>,
    /// Whether this mount has written the file, or opened it to write while it was empty.
    is_written: bool,
    /// Whether all content comes from this mount: it has made or emptied the file since the first handle was opened.
    is_ours: bool,
    /// Whether the last save was only one of the progress.
    is_unfinished: bool,
    /// The file's change counter when the kernel cached its pages; 0 if it is not known.
    pages: u64,
    /// When the kernel's cached length or pages last became outdated: by another host's change, or by an append.
    changed_unseen: Option<Instant>,
    /// The hold at the masters that keeps the file usable after its last name is deleted.
    held: Option<File>,
    /// A hold whose answer took too long to wait for.
    late_hold: Option<LateHold>,
    /// When to hold the file, if it is open for reading.
    hold_at: Option<Instant>,
    /// Keeps the file readable until it is held.
    copy: Option<ContentCopy>,
    /// Whether this mount has deleted the last name of the file.
    is_unlinked_here: bool,
    /// The number of times that changes of this file were lost, and the last error.
    failure: Option<(u64, Errno)>,
    /// Set if the unsaved changes are from before the loss of the mount's locks. They must never be stored in the file.
    fenced: Option<Error>,
    /// The next attempt, after a save has failed.
    retry: Option<SaveRetry>,
    /// The slot of a closed file in the queue of background saves.
    queued: Option<OwnedSemaphorePermit>,
}

impl Inode {
    pub(crate) fn new(
        shared: Arc<MountContext>,
        file: File,
        ahead: ReadAhead,
        report: AttributeReport,
        content: WriteBuffer,
        new_name: Option<(EntryId, String)>,
    ) -> Self {
        let usage = FileUsage { closed: Some(Instant::now()), new_name, ..FileUsage::default() };
        let id = file.id();
        let content = tokio::sync::Mutex::new(content);
        let usage = Mutex::new(usage);
        let state = Mutex::new(FileState::new(report));
        Self { id, file, ahead, shared, content, writes_waiting: AtomicUsize::new(0), usage, state }
    }

    // What programs see.

    /// Applies attributes from the masters. If the length or mtime has changed, marks the file as changing. If
    /// only the change counter has, the kernel can't notice that, so it is told to drop its cached pages.
    pub(crate) fn apply_report(&self, report: &AttributeReport) {
        let difference = self.state.lock().apply_report(report);
        if difference == AttributeDifference::Content {
            self.mark_changing();
        }
        if difference == AttributeDifference::Hidden {
            self.drop_cached_pages();
        }
    }
    /// Makes the kernel drop its pages of the file in a moment, if programs have it open.
    pub(crate) fn drop_cached_pages(&self) {
        if self.is_open() && !self.is_unannounced() {
            let shared = self.shared.clone();
            let inode = self.shared.view.inode(self.id);
            drop(tokio::task::spawn_blocking(move || shared.notices.drop_pages(inode)));
        }
    }
    /// Makes the next read or `stat` ask the masters. The caller makes the kernel drop its pages.
    pub(crate) fn distrust_answers_before(&self, time: Instant) {
        self.usage.lock().pages = 0;
        self.state.lock().distrust_answers_before(time);
    }
    pub(crate) fn is_distrusted(&self) -> bool {
        !self.is_unannounced() && self.state.lock().is_distrusted()
    }
    /// Remembers that the kernel's length or pages of the file may be outdated.
    pub(crate) fn mark_changing(&self) {
        self.usage.lock().changed_unseen = Some(Instant::now());
    }
    /// Whether other hosts, or programs that append, are changing the file.
    pub(crate) fn is_changing(&self) -> bool {
        let is_recent = self.usage.lock().changed_unseen.is_some_and(|at| at.elapsed() < CHANGING);
        is_recent || self.state.lock().unsaved().appended > 0
    }
    /// Waits for appends that are being stored. Otherwise they could count twice in the file's length: in the
    /// masters' answer, and as unsaved bytes.
    pub(crate) async fn wait_for_appends(&self) {
        let is_failing = self.usage.lock().retry.is_some();
        if !is_failing && self.state.lock().unsaved().appended > 0 {
            drop(self.content.lock().await);
        }
    }
    /// Applies the masters' answer to this mount's own change of attributes or names.
    pub(crate) fn apply_own_report(&self, report: &AttributeReport) {
        self.state.lock().apply_report(report);
    }
    /// The attributes as programs see them, and how long the kernel may use them. The length is always known.
    pub(crate) fn visible_attributes(&self) -> (Attributes, Duration) {
        let is_unannounced = self.is_unannounced();
        let state = self.state.lock();
        let is_final = !is_unannounced && !state.unsaved().has_changes();
        let left = state.time_left_valid(*self.shared.removed.lock());
        (state.visible_attributes(), if is_final { left } else { Duration::ZERO })
    }
    /// Whether the cached attributes are fresh enough to return from [`Inode::visible_attributes`].
    pub(crate) fn is_current(&self) -> bool {
        self.is_unannounced() || !self.state.lock().time_left_valid(*self.shared.removed.lock()).is_zero()
    }
    pub(crate) async fn refresh_attributes(&self) -> Result<()> {
        let asked = Instant::now();
        let fetch = async {
            let mut entry = self.file.attributes().await?;
            if entry.length.is_none() {
                entry.length = Some(self.file.len().await?);
            }
            Ok::<_, Error>(entry)
        };
        match fetch.await {
            Ok(entry) => self.apply_report(&AttributeReport { entry, asked }),
            Err(error) if is_not_found(&error) && self.is_open() => self.state.lock().mark_deleted(asked),
            Err(error) => return Err(error),
        }
        Ok(())
    }
    /// Saves changes before a `stat`, because the masters set the timestamps. Skips this if the last save failed:
    /// programs then see the old times.
    pub(crate) async fn save_before_stat(&self) {
        let is_new = self.is_unannounced();
        let unsaved = *self.state.lock().unsaved();
        // Don't create a new, unwritten file at the masters just for a `stat`. Its times may therefore still
        // change when it is saved.
        let has_times = unsaved.has_changes() && (unsaved.is_written || !is_new);
        if has_times && self.usage.lock().retry.is_none() {
            self.save_or_retry_later().await;
        }
    }
    /// Whether the masters don't know the file yet.
    pub(crate) fn is_unannounced(&self) -> bool {
        self.usage.lock().new_name.is_some()
    }
    pub(crate) fn is_unsaved(&self) -> bool {
        self.is_unannounced() || self.state.lock().unsaved().has_changes()
    }
    /// Also counts writes that are under way. That of a killed program can outlive its handle and its locks.
    pub(crate) fn has_or_gets_changes(&self) -> bool {
        self.writes_waiting.load(Ordering::SeqCst) > 0 || self.is_unsaved()
    }
    pub(crate) fn has_set_id_bits(&self) -> bool {
        self.state.lock().has_set_id_bits()
    }
    /// The length of the file, and a number that changes with its content.
    pub(crate) fn length_and_epoch(&self) -> (u64, u64) {
        let state = self.state.lock();
        (state.length(), state.epoch())
    }

    // Handles.

    /// Adds a handle. `change` is the file's change counter now, `cached` its value when the kernel cached the
    /// pages. Returns whether these pages are still valid, and how often changes of the file were lost so far.
    pub(crate) fn add_handle(&self, change: u64, cached: u64, access: Access) -> (bool, u64) {
        let mut usage = self.usage.lock();
        let state = self.state.lock();
        if usage.handles == 0 {
            usage.is_ours = access == Access::Write && state.length() == 0;
            usage.is_written |= usage.is_ours;
        }
        if usage.pages == 0 {
            usage.pages = cached;
        }
        usage.handles += 1;
        let is_same = change != 0 && usage.pages == change && !state.unsaved().is_written;
        if !is_same {
            usage.pages = 0;
        }
        (is_same, usage.failure.map_or(0, |(number, _)| number))
    }
    /// Call this at the kernel's first use of a handle that was opened at change counter `change`. By then the kernel
    /// has dropped older pages, so the next `open` may keep the cached ones.
    pub(crate) fn mark_cached_pages_current(&self, change: u64) {
        let mut usage = self.usage.lock();
        if self.state.lock().change_counter() == change {
            usage.pages = change;
        }
    }
    /// Removes a handle. Returns whether it was the last one.
    pub(crate) fn remove_handle(&self) -> bool {
        let mut usage = self.usage.lock();
        usage.handles = usage.handles.saturating_sub(1);
        usage.closed = Some(Instant::now());
        if usage.handles == 0 {
            (usage.copy, usage.hold_at, usage.late_hold) = (None, None, None);
        }
        usage.handles == 0
    }
    pub(crate) fn is_open(&self) -> bool {
        self.usage.lock().handles > 0
    }
    /// Reserves a slot in the queue of background saves. Returns false if the queue is full.
    pub(crate) fn reserve_queue_slot(&self, queue: &Arc<Semaphore>) -> bool {
        let mut usage = self.usage.lock();
        if usage.queued.is_none() {
            usage.queued = queue.clone().try_acquire_owned().ok();
        }
        usage.queued.is_some()
    }
    /// Whether the file is closed and saved, and was not changed by this mount within `period`.
    pub(crate) fn is_idle(&self, period: Duration) -> bool {
        let is_unsaved = self.has_or_gets_changes();
        let usage = self.usage.lock();
        let is_recent =
            usage.is_written && usage.held.is_none() && usage.closed.is_some_and(|at| at.elapsed() < period);
        usage.handles == 0 && !is_unsaved && !is_recent
    }
    /// The file's change counter when the kernel cached its pages; 0 if it is not known.
    pub(crate) fn change_counter_of_cached_pages(&self) -> u64 {
        self.usage.lock().pages
    }
    /// The number of times that changes of this file were lost, and the last error.
    pub(crate) fn last_failure(&self) -> Option<(u64, Errno)> {
        self.usage.lock().failure
    }

    // Content.

    /// Accepts a write. Without an offset, the data is appended. The cluster has the data only after a save.
    pub(crate) async fn write(&self, offset: Option<u64>, data: Bytes) -> KernelResult<()> {
        let present = self.state.lock().length();
        check_hole(present, offset.unwrap_or(present))?;
        let length = data.len() as u64;
        self.writes_waiting.fetch_add(1, Ordering::SeqCst);
        let mut content = self.content.lock().await;
        if let Err(error) = self.check_not_fenced() {
            self.writes_waiting.fetch_sub(1, Ordering::SeqCst);
            return Err(into_errno(error));
        }
        let written = match offset {
            Some(offset) => content.write(offset, data).await,
            None => content.append(&data).await,
        };
        self.finish_announcement(&mut content);
        let end = offset.filter(|_| written.is_ok()).map_or(0, |offset| offset + length);
        {
            let mut usage = self.usage.lock();
            (usage.is_written, usage.pages) = (true, 0);
        }
        self.state.lock().record_write(end.max(content.take_appended_end()), content.appended_bytes());
        self.writes_waiting.fetch_sub(1, Ordering::SeqCst);
        written.map_err(into_errno)
    }
    /// Before a read: returns the range if it is buffered. Otherwise saves this mount's writes, and fails if that is
    /// not possible, because the cluster would return old data.
    pub(crate) async fn read_buffered_or_save(&self, range: Range<u64>) -> KernelResult<Option<Bytes>> {
        // The kernel copies a write into its page cache before sending it to the mount. If the kernel evicted and
        // reread that page meanwhile, it would cache the old content. So reads wait for writes that have arrived.
        let is_writing = self.writes_waiting.load(Ordering::SeqCst) > 0;
        if is_writing || self.is_unannounced() || self.state.lock().unsaved().has_data {
            let mut content = self.content.lock().await;
            let length = self.state.lock().length();
            let within = range.start.min(length)..range.end.min(length);
            if within.is_empty() {
                return Ok(Some(Bytes::new()));
            }
            if let Some(data) = content.read(&within) {
                return Ok(Some(data));
            }
            self.store(&mut content, SaveScope::Data).await.map_err(into_errno)?;
        }
        let is_old = self.state.lock().report_age() >= OLD;
        if is_old && let Ok(Err(error)) = tokio::time::timeout(LOOK_TIMEOUT, self.refresh_attributes()).await
        {
            tracing::debug!(id = %self.id, %error, "reading without asking for the length");
        }
        Ok(None)
    }
    /// Saves earlier writes, then changes the length as [`truncate`] does. Returns whether the length was different.
    pub(crate) async fn truncate(&self, length: u64) -> KernelResult<bool> {
        let mut content = self.content.lock().await;
        self.store(&mut content, SaveScope::All).await.map_err(into_errno)?;
        let truncated = truncate(&self.file, length).await?;
        let mut usage = self.usage.lock();
        (usage.is_written, usage.pages) = (true, 0);
        usage.is_ours |= length == 0;
        if let Some(report) = &truncated {
            self.state.lock().mark_saved(report);
            self.shared.directories.record_change(self.id);
        }
        Ok(truncated.is_some())
    }

    /// Saves earlier writes, then makes the file at least this long. Another host may have made it longer than this mount knows.
    pub(crate) async fn extend(&self, length: u64) -> KernelResult<()> {
        let mut content = self.content.lock().await;
        self.store(&mut content, SaveScope::All).await.map_err(into_errno)?;
        check_hole(self.state.lock().length(), length)?;
        let asked = Instant::now();
        // Making a long hole takes minutes.
        let extended =
            stop_if_killed(self.file.extend(length)).await.ok_or(Errno::EINTR)?.map_err(into_errno)?;
        let mut entry = self.file.report_length().await.map_err(into_errno)?.unwrap_or(extended);
        entry.length = entry.length.max(Some(length));
        let mut usage = self.usage.lock();
        (usage.is_written, usage.pages) = (true, 0);
        self.state.lock().mark_saved(&AttributeReport { entry, asked });
        self.shared.directories.record_change(self.id);
        Ok(())
    }

    /// Buffers a change of attributes of a file that this mount has written, to save several in one request:
    /// `cp -a` and `tar` set several in a row. Returns false if the caller must save the change at once.
    pub(crate) async fn try_defer_update(self: &Arc<Self>, update: &AttributeUpdate) -> bool {
        // Wait for a running save: at its end it would clear these attributes without having saved them.
        let _content = self.content.lock().await;
        if self.check_not_fenced().is_err() {
            return false;
        }
        let is_new = self.is_unannounced();
        let is_written = self.usage.lock().is_written;
        let mut state = self.state.lock();
        let is_known = is_new || !state.time_left_valid(None).is_zero();
        if !is_known || !is_written || state.has_set_id_bits() || !update.can_be_deferred(is_new) {
            return false;
        }
        let is_first = !state.unsaved().has_changes();
        state.record_update(update);
        if is_first {
            let file = self.clone();
            tokio::spawn(async move {
                tokio::time::sleep(SOON).await;
                file.save_or_retry_later().await;
            });
        }
        true
    }
}

/// Fails with `EFBIG` if the gap between the file's `end` and the offset `next` exceeds `HOLE_BYTES_MAX`.
fn check_hole(end: u64, next: u64) -> KernelResult<()> {
    if next.saturating_sub(end) > HOLE_BYTES_MAX { Err(Errno::EFBIG) } else { Ok(()) }
}

/// Changes the length of a file. Returns `None` if the file already has this length: the caller then only has
/// to set a new modification time.
pub(crate) async fn truncate(file: &File, length: u64) -> KernelResult<Option<AttributeReport>> {
    let before = file.len().await.map_err(into_errno)?;
    if before == length {
        return Ok(None);
    }
    check_hole(before, length)?;
    let asked = Instant::now();
    let truncated = match length > before {
        // Making a long hole takes minutes.
        true => stop_if_killed(file.extend(length)).await.ok_or(Errno::EINTR)?,
        false => file.truncate(length).await,
    };
    let truncated = truncated.map_err(into_errno)?;
    let reported = file.report_length().await.map_err(into_errno)?;
    let mut entry = reported.unwrap_or(truncated);
    entry.length = Some(length);
    Ok(Some(AttributeReport { entry, asked }))
}
