//! Stores the content of a file while it arrives, and makes the file with one commit. This is for programs that keep the content, and
//! can store it in another way if a step fails.

use std::fmt;

use bytes::Bytes;
use parking_lot::Mutex;

use crate::fs::{Cause, Gfs, Result, Version};
use crate::transfer::long_draft::DraftSender;
use crate::transfer::small_files::{PublishError, StoredDraft};
use crate::values::address::At;
use crate::values::attributes::Attributes;
use crate::values::changes::{Changes, MoveOptions};

/// Content on its way to the chunkservers. If it is dropped, they free its space.
pub struct DraftWriter(DraftSender);

impl fmt::Debug for DraftWriter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("DraftWriter")
    }
}

impl DraftWriter {
    /// Sends the next part, of at most 16 MiB. All but the last have a multiple of 64 KiB. `None` if the draft has failed.
    pub async fn send(mut self, part: Bytes) -> Option<Self> {
        self.0.send(part).await.inspect_err(log_failure).ok().map(|()| self)
    }

    /// Waits until the content is on the disks of all replicas. `None` if the draft has failed.
    pub async fn finish(self) -> Option<Draft> {
        self.0.finish().await.inspect_err(log_failure).ok().map(|stored| Draft(Mutex::new(Some(stored))))
    }
}

/// Content that chunkservers keep for about a minute. It becomes at most one file.
#[derive(Debug)]
pub struct Draft(Mutex<Option<StoredDraft>>);

/// Which file a draft may replace. The new file inherits nothing from it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Replacing {
    /// The name must be free.
    Nothing,
    /// Any file, or none.
    Anything,
    /// Only the file in this version.
    Unchanged(Version),
}

fn log_failure(error: &Cause) {
    tracing::debug!(%error, "can't store the file as a draft");
}

impl Gfs {
    /// Has the masters choose servers for the content of a file at this address. `None` if that is not possible now, or if the
    /// content is longer than 32 MiB or than a chunk.
    #[doc(hidden)]
    pub async fn begin_draft(&self, at: impl Into<At>, length: u64) -> Option<DraftWriter> {
        let begun = self.read_in_group(&at.into(), |core, at| DraftSender::begin(core, at, length)).await;
        begun.inspect_err(|error| tracing::debug!(%error, "can't begin a draft")).ok()?.map(DraftWriter)
    }

    /// Makes a file with the content of a draft. `None` if the draft can't be used any more: this call has changed nothing then.
    ///
    /// # Errors
    /// As [`Gfs::write`]. If the directory is missing or the condition fails, the draft can be published again.
    #[doc(hidden)]
    pub async fn publish_draft(
        &self,
        draft: &Draft,
        at: impl Into<At>,
        replacing: Replacing,
        changes: Changes,
    ) -> Result<Option<Attributes>> {
        let options = MoveOptions::new().changes(changes);
        let options = &match replacing {
            Replacing::Nothing => options,
            Replacing::Anything => options.replace(true),
            Replacing::Unchanged(seen) => options.replace_only(seen.condition()?),
        };
        // Guard draft_published_twice: the first file may be deleted by now, and its replicas with it.
        let stored = draft.0.lock().take();
        let Some(stored) = &stored else { return Ok(None) };
        let published = self
            .change_in_group(&at.into(), |core, at| async move {
                match core.publish(&at.itself(), options, stored.clone()).await {
                    Ok(file) => Ok(Some(file)),
                    Err(PublishError::Refused(error)) => Err(error),
                    Err(PublishError::UseSeveralSteps(error)) => {
                        log_failure(&error);
                        Ok(None)
                    }
                }
            })
            .await;
        if let Err(error) = &published
            && let Some(Cause::NotFound { .. } | Cause::AlreadyExists { .. } | Cause::Changed { .. }) =
                error.cause()
            && !error.may_have_happened()
        {
            *draft.0.lock() = Some(stored.clone());
        }
        published
    }
}
