//! Copies whole files into the cluster and out of it.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use gfs_transport::outcome::{self, Watch};
use gfs_types::Error;
use gfs_types::id::EntryId;
use gfs_types::limits::UNFINISHED_IDLE_MAX;
use gfs_types::path::UNFINISHED_PREFIX;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::runtime::Handle;
use tokio_util::task::AbortOnDropHandle;

use crate::file::open_file::OpenFile;
use crate::file::write::Writer;
use crate::state::core::Core;
use crate::transfer::replace_plan::{StorePlan, UploadOptions};
use crate::transfer::small_files::{SourceStart, read_up_to_draft_limit};
use crate::values::address::At;
use crate::values::attributes::Attributes;
use crate::values::changes::{Changes, New, RemoveOptions};
use crate::values::unfinished_names::expiring_name;

/// Bounds of the time that an upload reserves to remove its unfinished file after a failure. This time is taken
/// out of the client's timeout (`patience`).
const CLEANUP_TIMEOUT_MIN: Duration = Duration::from_secs(2);
const CLEANUP_TIMEOUT_MAX: Duration = Duration::from_secs(3);
/// How often a writer shows the leader that its unfinished file is not abandoned. Many of these changes may fail.
const TOUCH_PERIOD: Duration = Duration::from_secs(UNFINISHED_IDLE_MAX.as_secs() / 15);

/// Why a transfer failed.
#[derive(Debug, thiserror::Error)]
pub enum TransferError {
    /// A local error: the source could not be read, or the sink could not be written.
    #[error("local error: {0}")]
    Local(#[source] io::Error),
    /// The error of a call to the cluster.
    #[error(transparent)]
    Gfs(#[from] Error),
}

/// A file under its temporary name. If the value is dropped, the file is removed in the background.
#[derive(Debug)]
pub(crate) struct UnfinishedFile {
    core: Arc<Core>,
    at: At,
    id: Option<EntryId>,
    /// Whether there is nothing to remove.
    is_gone: bool,
    touching: Option<AbortOnDropHandle<()>>,
}

impl UnfinishedFile {
    /// Chooses a temporary name in the directory of `target`. The file is not created yet.
    pub(crate) fn new(core: &Arc<Core>, target: &At) -> Result<Self, Error> {
        let hidden = expiring_name(core.environment.random.bits64());
        Ok(Self {
            core: core.clone(),
            at: target.sibling(&hidden)?,
            id: None,
            is_gone: false,
            touching: None,
        })
    }

    /// Creates the file with its final replication, and readable by no more users than the finished file.
    /// [`Self::publish`] sets the other attributes.
    pub(crate) async fn create(&mut self, plan: &mut StorePlan<'_>) -> Result<OpenFile, Error> {
        loop {
            match self.core.create_and_open(&self.at, &plan.moves.changes).await {
                Ok(file) => {
                    self.id = Some(file.id());
                    let touching = tokio::spawn(keep_touching(self.core.clone(), self.at.clone()));
                    self.touching = Some(AbortOnDropHandle::new(touching));
                    return Ok(file);
                }
                Err(error) => plan.prepare_retry_or_fail(error).await?,
            }
        }
    }

    /// Gives the finished file its name, its length and its attributes in one step.
    pub(crate) async fn publish(
        &mut self,
        plan: &mut StorePlan<'_>,
        length: u64,
    ) -> Result<Option<Attributes>, Error> {
        let core = &self.core;
        let timeout = core.timeout();
        let timeout = timeout.saturating_sub(core.cleanup_timeout()).max(timeout / 2);
        loop {
            let mut moves = plan.moves.clone().length(length);
            moves.is_written_in_order = true;
            moves.changes.0.replication = None;
            let named = match core.masters.move_with_timeout(&self.at, &plan.target, &moves, timeout).await {
                Err(refused @ Error::NotUpgraded { .. }) => core
                    .masters
                    .rename_on_old_masters(&self.at, &plan.target, &moves, refused)
                    .await
                    .map(|()| None),
                moved => moved.map(Some),
            };
            match named {
                Ok(named) => {
                    self.is_gone = true;
                    return named.map(|named| moves.changes.check_lock_is_kept(named)).transpose();
                }
                Err(error) => plan.prepare_retry_or_fail(error).await?,
            }
        }
    }

    /// Removes the file after a failure.
    pub(crate) async fn remove(mut self) {
        // Record the cleanup's errors in a separate `Watch`, so that they don't replace those of the failed
        // upload.
        let watch = Watch::default();
        let is_gone = watch.observe(self.core.try_remove_unfinished(&self.at, self.id)).await;
        self.is_gone = true;
        if !is_gone {
            warn_of_leftover(&self.at);
        }
    }
}

impl Drop for UnfinishedFile {
    fn drop(&mut self) {
        if self.is_gone {
            return;
        }
        let Ok(runtime) = Handle::try_current() else {
            // Without a tokio runtime the program is about to end, and the file can't be removed.
            warn_of_leftover(&self.at);
            return;
        };
        let core = self.core.clone();
        let at = self.at.clone();
        let id = self.id;
        runtime.spawn(async move {
            if !core.try_remove_unfinished(&at, id).await {
                warn_of_leftover(&at);
            }
        });
    }
}

/// Raises the change counter of an unfinished file again and again. It goes by the hidden name, so that a late request
/// can't change the version of the finished file.
async fn keep_touching(core: Arc<Core>, hidden: At) {
    loop {
        tokio::time::sleep(TOUCH_PERIOD).await;
        if let Err(error) = core.masters.change_attributes(hidden.clone(), &Changes::new(), None).await {
            tracing::debug!(path = %hidden, %error, "can't touch an unfinished file");
        }
    }
}

/// Rewords the refusal of a written file whose name has come to lead to another group.
pub(crate) fn explain_late_detour(error: Error, target: &At) -> Error {
    if let Error::Elsewhere { .. } = error {
        Error::Changed { what: format!("the path to {target}") }
    } else {
        error
    }
}

fn warn_of_leftover(at: &At) {
    tracing::warn!(path = ?at.to_string(), "an unfinished file may be left behind: remove it by hand");
}

impl Core {
    /// Stores a file. Returns its length, and its attributes if the masters are new enough to report them.
    pub(crate) async fn store_file(
        self: &Arc<Self>,
        mut source: impl AsyncRead + Unpin,
        target: &At,
        options: &UploadOptions,
        progress: impl FnMut(u64),
    ) -> Result<(u64, Option<Attributes>), TransferError> {
        // Fail early: check the name before reading the source.
        target.sibling(UNFINISHED_PREFIX)?;
        let start = read_up_to_draft_limit(&mut source).await.map_err(TransferError::Local)?;
        self.store_started_file(&start, source, target, options, progress).await
    }

    /// Stores a file whose first bytes have been read. After [`Error::Elsewhere`], no more of the source has been read.
    pub(crate) async fn store_started_file(
        self: &Arc<Self>,
        start: &SourceStart,
        source: impl AsyncRead + Unpin,
        target: &At,
        options: &UploadOptions,
        mut progress: impl FnMut(u64),
    ) -> Result<(u64, Option<Attributes>), TransferError> {
        let SourceStart { bytes, is_all } = start;
        let began = self.now();
        let timeout = self.timeout();
        let mut plan = StorePlan::new(self, target, options);
        if *is_all && options.holes.is_empty() {
            plan.prepare_small_file().await?;
            progress(bytes.len() as u64);
            loop {
                match self.try_store_in_one_step(&plan.target, &plan.moves, bytes).await {
                    Ok(Some(stored)) => return Ok((bytes.len() as u64, Some(stored))),
                    Ok(None) => break,
                    Err(error) => plan.prepare_retry_or_fail(error).await?,
                }
            }
        }
        plan.look_up_replaced_file().await?;
        let mut source = AsyncReadExt::chain(io::Cursor::new(bytes), source);
        // If storing the file in one step has failed, subtract that time from the timeout, but at most half of it.
        let waited = self.now().since(began).min(timeout / 2);
        if !options.keeps_attributes {
            self.check_target_is_usable(&plan, timeout - waited).await?;
        }
        tracing::debug!(%target, "storing a file");
        let mut unfinished = UnfinishedFile::new(self, &plan.target)?;
        let stored = async {
            let file = outcome::ignore_doubt(unfinished.create(&mut plan)).await?;
            let writer = file.writer(0).with_time_waited(waited);
            let filled = write_source(writer, &mut source, &options.holes, &mut progress);
            let bytes = outcome::ignore_doubt(filled).await?;
            Ok((bytes, unfinished.publish(&mut plan, bytes).await?))
        };
        let stored = stored.await;
        if stored.is_ok() {
            return stored;
        }
        let has_read_source = unfinished.id.is_some();
        unfinished.remove().await;
        match stored {
            // Guard source_read_twice: another attempt would store only the rest of the source.
            Err(TransferError::Gfs(error)) if has_read_source => {
                Err(explain_late_detour(error, target).into())
            }
            failed => failed,
        }
    }

    /// Fails early if a file can't get this name, before its data is sent.
    async fn check_target_is_usable(&self, plan: &StorePlan<'_>, timeout: Duration) -> Result<(), Error> {
        let look = self.masters.look_up(&plan.target, 0, Duration::ZERO);
        let looked = tokio::time::timeout(timeout, look).await.unwrap_or_else(|_| {
            let backoff = self.backoff().with_time_waited(self.timeout());
            Err(backoff.deadline_error(&Error::unavailable("no master has answered")))
        });
        let path = || plan.target.to_string();
        match looked {
            Ok(there) if there.attributes.is_directory() => Err(Error::IsADirectory { path: path() }),
            Ok(_) if !plan.moves.replace => Err(Error::AlreadyExists { path: path() }),
            Ok(_) | Err(Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Creates the temporary file. Uses `Master.Create` where it suffices: older masters would refuse
    /// `Files.Make`.
    async fn create_and_open(self: &Arc<Self>, at: &At, wanted: &Changes) -> Result<OpenFile, Error> {
        const READ_BY_ALL: u32 = 0o444;
        let replication = wanted.0.replication.unwrap_or(0);
        let mut changes = Changes::new().replication(replication);
        if let Some(mode) = wanted.0.mode.filter(|mode| mode & READ_BY_ALL != READ_BY_ALL) {
            // Owner only: until the file gets its final group, the group bits would apply to the wrong group.
            changes = changes.mode(mode & 0o700);
        } else if let Some(path) = at.full_path() {
            return self.create_file(path, replication).await;
        }
        let new = New::file().changes(changes);
        self.file_from_attributes(&self.masters.make_entry(at.into(), new).await?)
    }

    fn cleanup_timeout(&self) -> Duration {
        (self.timeout() / 4).clamp(CLEANUP_TIMEOUT_MIN, CLEANUP_TIMEOUT_MAX)
    }

    /// Removes an unfinished file, bypassing the trash; returns whether it is gone.
    async fn try_remove_unfinished(&self, hidden: &At, id: Option<EntryId>) -> bool {
        let timeout = self.cleanup_timeout();
        let removed =
            match self.masters.remove_with_timeout(hidden, RemoveOptions::new().forever(), timeout).await {
                Err(refused @ Error::NotUpgraded { .. }) => {
                    self.masters.remove_forever_on_old_masters(hidden, id, timeout, refused).await
                }
                removed => removed.map(drop),
            };
        match removed {
            Ok(()) | Err(Error::NotFound { .. } | Error::NotADirectory { .. }) => true,
            // This group has refused to make the file.
            Err(Error::Elsewhere { .. } | Error::CrossesVolumes { .. }) if id.is_none() => true,
            Err(error) => {
                tracing::debug!(path = %hidden, %error, "can't remove unfinished file");
                false
            }
        }
    }
}

impl OpenFile {
    /// Writes the file into a sink. `attributes` are those from opening it; they are returned with the copied length.
    pub(crate) async fn copy_to(
        &self,
        attributes: Attributes,
        mut sink: impl AsyncWrite + Unpin,
        mut progress: impl FnMut(u64),
    ) -> Result<Attributes, TransferError> {
        let end = self.len_at_open(&attributes).await?;
        let mut reader = self.reader_within(0..end);
        while let Some(bytes) = reader.next().await? {
            sink.write_all(&bytes).await.map_err(TransferError::Local)?;
            progress(reader.position());
        }
        sink.flush().await.map_err(TransferError::Local)?;
        Ok(Attributes { length: Some(reader.position()), ..attributes })
    }
}

/// Writes all bytes of a source into a new file, and skips the holes.
async fn write_source(
    mut writer: Writer,
    source: &mut (impl AsyncRead + Unpin),
    holes: &[Range<u64>],
    progress: &mut impl FnMut(u64),
) -> Result<u64, TransferError> {
    let mut holes = holes.iter().peekable();
    let mut ends_with_hole = false;
    loop {
        let position = writer.position();
        if let Some(hole) = holes.next_if(|hole| hole.start <= position) {
            if hole.end > position {
                writer.seek(hole.end).await?;
                ends_with_hole = true;
            }
            continue;
        }
        let data = holes.peek().map_or(u64::MAX, |hole| hole.start - position);
        let count = writer
            .write_one_read_from(&mut (&mut *source).take(data))
            .await
            .map_err(TransferError::Local)??;
        if count == 0 {
            if ends_with_hole {
                // Write the last byte of the final hole, so that the file gets its full length.
                writer.seek(position - 1).await?;
                writer.write(&[0]).await?;
            }
            // The masters learn the length when the file gets its name.
            writer.flush_data().await?;
            return Ok(writer.position());
        }
        ends_with_hole = false;
        progress(writer.position());
    }
}
