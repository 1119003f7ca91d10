//! Looks up an entry: its attributes, whether it exists, and what is below it.

use crate::fs::{ErrorKind, Gfs, Result, Usage, run_read};
use crate::values::address::At;
use crate::values::attributes::Attributes;

impl Gfs {
    /// The attributes of a file, directory or link: length, times, mode, owner and more. A symbolic link is followed;
    /// [`At::itself`] shows the link.
    ///
    /// # Errors
    /// [`NotFound`](ErrorKind::NotFound).
    pub async fn attributes(&self, at: impl Into<At>) -> Result<Attributes> {
        let at = at.into();
        run_read(&at.to_string(), self.core().attributes(&at)).await
    }
    /// The attributes of an entry with up to four of its extended ones, in one request to a master.
    ///
    /// # Errors
    /// [`NotFound`](ErrorKind::NotFound).
    pub async fn attributes_with_extended(&self, at: impl Into<At>, names: &[&str]) -> Result<Attributes> {
        let at = at.into();
        run_read(&at.to_string(), self.core().attributes_with_extended(&at, names)).await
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
    /// How many files, directories and bytes are below a directory, and its quotas. This is quick for any size.
    ///
    /// # Errors
    /// [`NotFound`](ErrorKind::NotFound).
    pub async fn usage(&self, at: impl Into<At>) -> Result<Usage> {
        let at = at.into();
        run_read(&at.to_string(), self.core().usage(&at)).await
    }
}
