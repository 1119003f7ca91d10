//! Saves the changes of a file in the cluster, and decides what happens to them after a failure.

use std::sync::atomic::Ordering;
use std::time::Duration;

use fuser::Errno;
use gfs_client::fs::{Cause, Error, Result};
use gfs_proto::pacing::ExponentialBackoff;
use tokio::time::Instant;

use super::{Inode, SaveScope};
use crate::errno::{KernelResult, into_errno, is_not_found, is_refused_change, is_token_refused, to_errno};
use crate::open_files::handles::UnstoredChanges;
use crate::open_files::visible_attributes::{AttributeReport, ContentVersion, UnsavedChanges};
use crate::open_files::write_buffer::WriteBuffer;

/// Writes that no program has synced are saved after this time, so that other hosts see them.
const SAVE_AFTER: Duration = Duration::from_secs(3);
/// Pauses between attempts to save what could not be saved.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// When to save a file again.
#[derive(Clone, Copy, Debug)]
pub(super) struct SaveRetry {
    at: Instant,
    backoff: ExponentialBackoff,
    /// The version of the file's content before the first attempt.
    version: ContentVersion,
}

impl SaveRetry {
    fn first(version: ContentVersion) -> Self {
        Self {
            at: Instant::now() + PAUSE_MIN,
            backoff: ExponentialBackoff::new(PAUSE_MIN, PAUSE_MAX),
            version,
        }
    }
}

impl Inode {
    /// Creates the file at the masters if they don't know it yet. If it is closed, also stores its content.
    pub(crate) async fn announce(&self) {
        let mut content = self.content.lock().await;
        if !content.is_unannounced() {
            return;
        }
        let announced = match self.is_open() {
            true => self.create_at_masters(&mut content, false).await.map(drop),
            false => self.store(&mut content, SaveScope::All).await,
        };
        if let Err(error) = announced {
            self.schedule_retry(&error);
        }
    }
    async fn create_at_masters(
        &self,
        content: &mut WriteBuffer,
        with_content: bool,
    ) -> Result<Option<AttributeReport>> {
        self.check_not_fenced()?;
        let update = self.state.lock().unsaved().update;
        let announced = content.announce(&update, with_content).await;
        let report = self.finish_announcement(content);
        // If content is still unsaved, keep the attributes unsaved too: storing the content will change the times.
        if let Some(report) = report.as_ref().filter(|_| content.unsaved_since().is_none()) {
            self.state.lock().mark_saved(report);
        }
        announced.map(|()| report)
    }
    /// If the file was created at the masters since the last call, updates the caches and returns their answer.
    pub(super) fn finish_announcement(&self, content: &mut WriteBuffer) -> Option<AttributeReport> {
        if content.is_unannounced() {
            return None;
        }
        let (directory, name) = self.usage.lock().new_name.take()?;
        let shared = &self.shared;
        let report = content.take_announced();
        // Record the new name again: listings fetched before now lack the file.
        match &report {
            Some(report) => {
                shared.directories.record_creation((directory, &name), &report.entry, Instant::now());
                self.state.lock().apply_report(report);
            }
            None => shared.directories.record_name_change((directory, &name), None),
        }
        shared.directories.record_change(self.id);
        shared.unannounced.remove((directory, &name));
        report
    }

    /// Saves the file for `fsync` or `close`. After a failure the changes are dropped, and the next write, sync and
    /// close of each handle report the loss. With `--fast-close`, or until a refused token is renewed, the changes are
    /// kept for the next attempt instead.
    pub(crate) async fn save(&self, what: SaveScope) -> KernelResult<()> {
        let mut content = self.content.lock().await;
        let Err(error) = self.store(&mut content, what).await else { return Ok(()) };
        if self.shared.closes_fast || is_token_refused(&error) {
            self.retry_rescue_or_discard(&mut content, &error).await;
            return Err(to_errno(&error));
        }
        self.count_loss(&error);
        Err(self.discard_unsaved(&mut content, &error))
    }
    /// Saves the file when no program waits for the result. Changes that can't be stored now are kept for the next attempt.
    pub(crate) async fn save_or_retry_later(&self) {
        let mut content = self.content.lock().await;
        let what = if self.is_open() { SaveScope::Progress } else { SaveScope::All };
        if let Err(error) = self.store(&mut content, what).await {
            self.retry_rescue_or_discard(&mut content, &error).await;
        }
    }
    async fn retry_rescue_or_discard(&self, content: &mut WriteBuffer, error: &Error) {
        if is_not_found(error) {
            tracing::debug!(id = %self.id, "a deleted file had unsaved changes");
            self.discard_unsaved(content, error);
        } else if !Self::is_permanent_failure(error, content) {
            self.schedule_retry(error);
        } else if self.is_open() && !self.shared.closes_fast {
            self.count_loss(error);
            self.discard_unsaved(content, error);
        } else {
            match self.store_beside_file(content).await {
                Ok(()) => drop(self.discard_unsaved(content, error)),
                Err(error) => self.schedule_retry(&error),
            }
        }
    }
    /// Saves the file when the mount ends. After a failure the changes stay buffered.
    pub(crate) async fn save_now(&self) -> KernelResult<()> {
        let mut content = self.content.lock().await;
        self.store(&mut content, SaveScope::All).await.map_err(into_errno)
    }
    /// Saves the file before a lock goes to another host. Changes that the cluster refuses would keep the lock here for ever, and
    /// must not land later. So they fail as in `fsync`, or go beside the file if no program can hear of it.
    pub(crate) async fn save_for_next_holder(&self) -> KernelResult<()> {
        let mut content = self.content.lock().await;
        let Err(error) = self.store(&mut content, SaveScope::All).await else { return Ok(()) };
        self.shared.check_locks_not_lost(self.id).map_err(into_errno)?;
        if !is_refused_change(&error) && !Self::is_permanent_failure(&error, &content) {
            self.schedule_retry(&error);
            return Err(to_errno(&error));
        }
        if is_not_found(&error) || (self.is_open() && !self.shared.closes_fast) {
            self.count_loss(&error);
            self.discard_unsaved(&mut content, &error);
        } else {
            content.end_stream_keeping_unstored();
            self.usage.lock().fenced = Some(Cause::Changed { what: self.id.to_string() }.into());
        }
        Ok(())
    }
    /// Whether changes are so old that they should be saved now. False while another call is using the file.
    pub(crate) fn is_due_to_be_saved(&self) -> bool {
        let Ok(content) = self.content.try_lock() else { return false };
        match self.usage.lock().retry {
            Some(retry) => retry.at <= Instant::now(),
            None => content.unsaved_since().is_some_and(|since| since.elapsed() >= SAVE_AFTER),
        }
    }

    /// Stores changes in the cluster. After a failure they stay buffered.
    pub(super) async fn store(&self, content: &mut WriteBuffer, what: SaveScope) -> Result<()> {
        let version = self.state.lock().content_version();
        let stored = self.try_store(content, what).await;
        if stored.as_ref().is_err_and(is_token_refused) {
            self.shared.is_token_refused.store(true, Ordering::Relaxed);
        }
        let mut usage = self.usage.lock();
        match &stored {
            Ok(()) => (usage.retry, usage.queued) = (None, None),
            Err(_) => _ = usage.retry.get_or_insert(SaveRetry::first(version)),
        }
        stored
    }
    async fn try_store(&self, content: &mut WriteBuffer, what: SaveScope) -> Result<()> {
        if self.is_unsaved() {
            self.check_not_fenced()?;
        }
        self.ensure_safe_to_repeat(content).await?;
        if content.is_unannounced() {
            self.create_at_masters(content, true).await?;
        }
        let unsaved = *self.state.lock().unsaved();
        if what == SaveScope::All && !unsaved.has_changes() && self.usage.lock().is_unfinished {
            self.file.report_length().await?;
            self.usage.lock().is_unfinished = false;
        }
        if !unsaved.has_changes() || (what == SaveScope::Data && !unsaved.has_data) {
            return Ok(());
        }
        let saved = if what == SaveScope::Progress {
            content.save_in_pieces().await.map(|()| None)?
        } else {
            content.save().await?
        };
        if unsaved.appended > 0 {
            self.mark_changing();
        }
        self.state.lock().mark_data_stored(content.take_appended_end());
        if what == SaveScope::Data && saved.is_none() {
            return Ok(());
        }
        let asked = Instant::now();
        let reported = if what == SaveScope::Progress {
            self.file.report_progress().await?
        } else {
            self.file.report_length().await?
        };
        self.usage.lock().is_unfinished = what == SaveScope::Progress;
        let saved = reported.map(|entry| AttributeReport { entry, asked }).or(saved);
        let report = match self.store_update(&unsaved, saved).await? {
            Some(report) => report,
            None => AttributeReport { asked: Instant::now(), entry: self.file.attributes().await? },
        };
        self.state.lock().mark_saved(&report);
        self.shared.directories.record_change(self.id);
        Ok(())
    }
    /// Saves attributes that programs have set. Returns the masters' newest answer.
    async fn store_update(
        &self,
        unsaved: &UnsavedChanges,
        saved: Option<AttributeReport>,
    ) -> Result<Option<AttributeReport>> {
        let update = match &saved {
            Some(saved) if unsaved.is_written => unsaved.update.without_unchanged(&saved.entry),
            // `chmod` to the same mode must still change the file's ctime. New content does that anyway.
            Some(_) | None => unsaved.update,
        };
        let changes = update.to_changes(update.mode);
        if changes.is_empty() {
            return Ok(saved);
        }
        let asked = Instant::now();
        match self.shared.fs.change(self.id, changes).await {
            Ok(entry) => Ok(Some(AttributeReport { entry, asked })),
            // The file was deleted meanwhile.
            Err(error) if is_not_found(&error) => Ok(saved),
            Err(error) => Err(error),
        }
    }
    /// Before a failed save is retried: fails if another host may have changed the file since the first attempt,
    /// because repeating writes at fixed offsets could overwrite that host's data.
    async fn ensure_safe_to_repeat(&self, content: &WriteBuffer) -> Result<()> {
        let (retry, is_ours) = {
            let usage = self.usage.lock();
            (usage.retry, usage.is_ours)
        };
        let Some(retry) = retry.filter(|_| content.has_positioned_writes() && !content.is_unannounced())
        else {
            return Ok(());
        };
        let entry = self.file.attributes().await?;
        // Our failed attempt may itself have changed mtime or length. So if this mount made or emptied the
        // file, also retry if the offsets to write hold only zeros or our own bytes.
        if ContentVersion::from_attributes(&entry) == retry.version
            || (is_ours && content.is_free_of_foreign_writes().await?)
        {
            return Ok(());
        }
        Err(Cause::Changed { what: self.id.to_string() }.into())
    }

    fn schedule_retry(&self, error: &Error) {
        let mut usage = self.usage.lock();
        let version = self.state.lock().content_version();
        let retry = usage.retry.get_or_insert(SaveRetry::first(version));
        retry.at = Instant::now() + retry.backoff.next_pause();
        if retry.backoff.failures() == 1 {
            let file = self.shared.names.path(self.id, self.shared.view.root);
            tracing::warn!(file, %error, "can't save a file now: trying again");
        }
    }
    /// Counts the first loss of this file's writes for the operators. Nobody misses those to a deleted file.
    fn count_loss(&self, error: &Error) {
        if !is_not_found(error) && self.usage.lock().failure.is_none() {
            self.shared.door.count_lost_file();
            let file = self.shared.names.path(self.id, self.shared.view.root);
            tracing::warn!(file, %error, "can't save a file: its last writes are lost, and its program gets an error");
        }
    }
    /// With `--fast-close` refused changes are kept until there is space.
    pub(crate) fn expects_lack_of_space(&self) -> bool {
        !self.shared.closes_fast && self.shared.is_full.load(Ordering::Relaxed)
    }
    /// Fails while the cluster refuses the mount's token, so that programs write nothing that can't be saved.
    pub(crate) async fn check_token_is_taken(&self) -> KernelResult<()> {
        if !self.shared.is_token_refused.load(Ordering::Relaxed) {
            return Ok(());
        }
        match self.file.attributes().await {
            Err(error) if is_token_refused(&error) => return Err(to_errno(&error)),
            Ok(_) | Err(_) => self.shared.is_token_refused.store(false, Ordering::Relaxed),
        }
        Ok(())
    }

    /// Notes what the result of storing data says about free space.
    pub(crate) fn note_space(&self, stored: KernelResult<()>) {
        if matches!(stored, Ok(()) | Err(Errno::EDQUOT | Errno::ENOSPC)) {
            self.shared.is_full.store(stored.is_err(), Ordering::Relaxed);
        }
    }
    /// Drops unsaved changes. The next write, sync and close of each handle report the loss.
    fn discard_unsaved(&self, content: &mut WriteBuffer, error: &Error) -> Errno {
        content.discard_all();
        let is_final = Self::is_permanent_failure(error, content) || is_not_found(error);
        if content.is_unannounced() && is_final {
            // Another host has taken the name, or removed the directory.
            content.cancel_announcement();
            self.finish_announcement(content);
        }
        let error = to_errno(error);
        self.note_space(Err(error));
        let mut usage = self.usage.lock();
        let number = usage.failure.map_or(0, |(number, _)| number) + 1;
        (usage.failure, usage.queued, usage.fenced) = (Some((number, error)), None, None);
        // If the masters don't know the file yet, keep trying to create it there: a program may go on writing it.
        let mut state = self.state.lock();
        usage.retry = content.is_unannounced().then(|| SaveRetry::first(state.content_version()));
        state.discard_unsaved();
        error
    }
    /// Fails while the mount has lost its locks, and as long as the file has changes from that time. The caller holds `content`.
    pub(super) fn check_not_fenced(&self) -> Result<()> {
        self.shared.check_locks_not_lost(self.id)?;
        self.usage.lock().fenced.clone().map_or(Ok(()), Err)
    }
    /// After the loss of the mount's locks: drops the unsaved changes, or marks them to be stored beside the file. Returns whether
    /// they are marked.
    pub(crate) async fn fence_unsaved(&self) -> bool {
        let mut content = self.content.lock().await;
        let Some(error) = self.shared.check_locks_not_lost(self.id).err().filter(|_| self.is_unsaved())
        else {
            return false;
        };
        content.end_stream_keeping_unstored();
        let has_data = content.has_positioned_writes() || content.appended_bytes() > 0;
        if has_data && (self.shared.closes_fast || !self.is_open()) {
            self.usage.lock().fenced = Some(error);
            return true;
        }
        if has_data {
            self.count_loss(&error);
        }
        self.discard_unsaved(&mut content, &error);
        false
    }
    pub(crate) async fn unstored_bytes(&self) -> usize {
        self.content.lock().await.unstored_bytes()
    }
    /// Takes the changes for the next mount. This one no longer stores them, and its programs learn that it has not.
    pub(crate) async fn hand_over_unstored(&self) -> Option<UnstoredChanges> {
        let mut content = self.content.lock().await;
        if content.unstored_bytes() == 0 {
            return None;
        }
        let (writes, appended) = content.copy_unstored();
        let stored_length = {
            let state = self.state.lock();
            state.length() - state.unsaved().appended
        };
        let unconfirmed = content.hand_over_unconfirmed_append(stored_length);
        let is_fenced = self.usage.lock().fenced.is_some();
        self.discard_unsaved(
            &mut content,
            &Cause::unavailable("the mount has ended before the changes were stored").into(),
        );
        Some(UnstoredChanges { writes, appended, unconfirmed, is_fenced })
    }
}
