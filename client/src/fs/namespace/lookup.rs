//! Looks up an entry: its attributes, whether it exists, and what is below it.

use crate::fs::{ErrorKind, Gfs, Result, Usage, Volume, run_read};
use crate::state::core::Core;
use crate::values::address::At;
use crate::values::attributes::Attributes;

use std::sync::Arc;

impl Gfs {
    /// The attributes of a file, directory or link: length, times, mode, owner and more. A symbolic link is followed;
    /// [`At::itself`] shows the link.
    ///
    /// # Errors
    /// [`NotFound`](ErrorKind::NotFound).
    pub async fn attributes(&self, at: impl Into<At>) -> Result<Attributes> {
        let at = at.into();
        self.read_in_group(&at, |core, at| async move { core.masters.attributes(at).await }).await
    }
    /// The attributes of an entry with up to four of its extended ones, in one request to a master.
    ///
    /// # Errors
    /// [`NotFound`](ErrorKind::NotFound).
    pub async fn attributes_with_extended(&self, at: impl Into<At>, names: &[&str]) -> Result<Attributes> {
        let at = at.into();
        let look =
            |core: Arc<Core>, at| async move { core.masters.attributes_with_extended(at, names).await };
        self.read_in_group(&at, look).await
    }
    /// Whether anything has this name. A symbolic link exists also if it leads nowhere.
    ///
    /// # Errors
    /// Only if the lookup itself fails, for example with [`Unavailable`](ErrorKind::Unavailable).
    pub async fn exists(&self, at: impl Into<At>) -> Result<bool> {
        match self.attributes(at.into().itself()).await {
            Ok(_) => Ok(true),
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::WrongType) => Ok(false),
            Err(error) => Err(error),
        }
    }
    /// How many files, directories and bytes are below a directory, and its quotas. This is quick for any size. The
    /// [volumes](crate::fs::Volume) below the directory are counted, although its quotas don't apply to them.
    ///
    /// # Errors
    /// [`NotFound`](ErrorKind::NotFound); [`Unavailable`](ErrorKind::Unavailable) also if such a volume does not answer, and
    /// [`PermissionDenied`](ErrorKind::PermissionDenied) if the user may not list its top directory.
    pub async fn usage(&self, at: impl Into<At>) -> Result<Usage> {
        let at = at.into();
        run_read(&at.to_string(), self.core().usage_in_tree(&at)).await
    }
    /// As [`Gfs::usage`], but a volume below the directory counts as an empty directory, and need not answer. These are the
    /// numbers that the directory's quotas apply to.
    ///
    /// # Errors
    /// [`NotFound`](ErrorKind::NotFound).
    pub async fn own_usage(&self, at: impl Into<At>) -> Result<Usage> {
        let at = at.into();
        Ok(run_read(&at.to_string(), self.core().own_usage_and_volumes(&at)).await?.usage)
    }
    /// The volumes below a directory, sorted by path. They need not answer.
    ///
    /// # Errors
    /// [`NotFound`](ErrorKind::NotFound).
    pub async fn volumes_below(&self, at: impl Into<At>) -> Result<Vec<Volume>> {
        let at = at.into();
        let below = run_read(&at.to_string(), self.core().own_usage_and_volumes(&at)).await?.volumes;
        if below.is_empty() {
            return Ok(Vec::new());
        }
        let mut volumes = self.volumes().await?;
        volumes.retain(|volume| below.iter().any(|group| group.number() == volume.number));
        Ok(volumes)
    }
}
