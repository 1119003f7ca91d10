//! Opens files, and holds those that a reader would lose if another user replaced them.

use std::sync::Arc;

use crate::file::open_file::OpenFile;
use crate::file::read::UNIT_BYTES;
use crate::fs::{Cause, EntryId, Error, ErrorKind, File, Gfs, Result, UserKind, Version};
use crate::state::core::Core;
use crate::values::address::At;
use crate::values::attributes::Attributes;

/// How many times a whole read opens its file, because other clients replace it meanwhile.
pub(in crate::fs) const OPENS_MAX: u32 = 64;

/// When a reader holds a file that it would lose if it were replaced. A hold costs two changes at the masters.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::fs) enum Holding {
    Never,
    /// If the file may take more than one read.
    IfLarge,
    Always,
}

pub(in crate::fs) fn replaced_too_often(at: &At) -> Error {
    Error::from(Cause::Busy { what: format!("other clients keep replacing {at}, so the file") }).with_path(at)
}

impl Gfs {
    /// Opens a file to read and write it. This takes one request to a master.
    ///
    /// # Errors
    /// [`NotFound`](ErrorKind::NotFound), [`WrongType`](ErrorKind::WrongType) for a directory,
    /// [`InvalidInput`](ErrorKind::InvalidInput) for a FIFO, socket or device.
    pub async fn open(&self, at: impl Into<At>) -> Result<File> {
        let at = at.into();
        let (file, seen) = self.read_in_group(&at, |core, at| async move { core.open_at(at).await }).await?;
        Ok(File::new(file, &at, seen))
    }
    /// Opens a file to read it at once, and returns its attributes, whose `length` is set. The file can be read although
    /// another client replaces it: if it is another user's, it is [held](File::hold), unless the connection has a
    /// `max_staleness`.
    ///
    /// # Errors
    /// As [`Gfs::open`].
    pub async fn open_to_read(&self, at: impl Into<At>) -> Result<(File, Attributes)> {
        self.open_with_length(&at.into(), Holding::Always, false).await
    }
    /// The version of a file, with all writes that were acknowledged before this call. Its attributes show a write up to half a
    /// second later.
    ///
    /// # Errors
    /// As [`Gfs::open`].
    pub async fn exact_version(&self, at: impl Into<At>) -> Result<Version> {
        let at = at.into();
        let (_, seen) = self
            .read_in_group(&at, |core, at| async move { core.open_with_exact_version(&at).await })
            .await?;
        Ok(seen.version())
    }
    pub(in crate::fs) async fn open_with_length(
        &self,
        at: &At,
        holding: Holding,
        has_exact_version: bool,
    ) -> Result<(File, Attributes)> {
        for _ in 0..OPENS_MAX {
            let open = |core: Arc<Core>, at: At| async move {
                if has_exact_version {
                    core.open_with_exact_version(&at).await
                } else {
                    core.open_at(at).await
                }
            };
            let (file, seen) = self.read_in_group(at, open).await?;
            let mut file = File::new(file, at, seen.clone());
            let is_large = seen.length.is_none_or(|length| length > u64::from(UNIT_BYTES));
            let may_hold = holding == Holding::Always || (holding == Holding::IfLarge && is_large);
            if may_hold && self.would_lose_if_replaced(&seen).await {
                match file.hold().await {
                    Ok(held) => file = held,
                    // The next lookup finds the file that has replaced this one, or fails.
                    Err(error) if error.kind() == ErrorKind::NotFound => continue,
                    Err(error) => tracing::debug!(%error, "reading a file without a hold"),
                }
            }
            match file.run_read(file.inner.len_at_open(&seen)).await {
                Ok(length) => return Ok((file, Attributes { length: Some(length), ..seen })),
                Err(error) if error.is_replaced() => {}
                Err(error) => return Err(error),
            }
        }
        Err(replaced_too_often(at))
    }
    /// Whether the masters would hide the file from this user once it is in the trash.
    async fn would_lose_if_replaced(&self, seen: &Attributes) -> bool {
        // With `max_staleness`, reads must work without a leader.
        if seen.chunk_count == 0 || !self.core().options.max_staleness.is_zero() {
            return false;
        }
        let ask = Box::pin(self.ask_for_limited_uid());
        let uid = self.core().limited_uid.reuse_or_ask(self.core().now(), ask).await;
        uid.flatten().is_some_and(|uid| seen.owner != Some(uid))
    }
    /// `None` if the masters don't answer.
    async fn ask_for_limited_uid(&self) -> Option<Option<u32>> {
        let user = self.identity().await.ok()?.user;
        Some(user.filter(|user| matches!(user.kind, UserKind::User | UserKind::Host)).map(|user| user.uid))
    }
    /// Opens a file, and returns its attributes with up to four extended ones. This takes one request to a master.
    ///
    /// # Errors
    /// As [`Gfs::open`].
    pub async fn open_with_attributes(
        &self,
        at: impl Into<At>,
        extended: &[&str],
    ) -> Result<(File, Attributes)> {
        let at = at.into();
        let open = |core: Arc<Core>, at: At| async move {
            if extended.is_empty() {
                core.open_at(at).await
            } else {
                core.open_with_extended(at, extended).await
            }
        };
        let (file, seen) = self.read_in_group(&at, open).await?;
        Ok((File::new(file, &at, seen.clone()), seen))
    }
    /// Opens a file whose attributes are known, for example from [`Gfs::list`], without asking a master.
    ///
    /// # Errors
    /// [`WrongType`](ErrorKind::WrongType) for a directory, [`InvalidInput`](ErrorKind::InvalidInput) for a link, FIFO,
    /// socket or device.
    pub fn file_from_attributes(&self, attributes: &Attributes) -> Result<File> {
        File::from_attributes(self, attributes.clone(), &attributes.name.as_str().into())
    }
    /// Opens the file with this id without asking a master. If there is no such file, later calls on it fail. They
    /// also fail, with [`Unavailable`](ErrorKind::Unavailable), if the file is in a volume that the connection has not met yet.
    pub fn file_by_id(&self, id: EntryId) -> File {
        File::without_attributes(OpenFile::by_id(&self.core_of_id(id), id), &id.to_string())
    }
}
