//! What screens and actions work with, and the lookups that they share.

use std::time::Duration;

use gfs_client::fs::{At, Attributes, Error, ErrorKind, Gfs};
use gfs_proto::path::FilePath;

use crate::address::directory_of;
use crate::shell::{Failure, Shell};
use crate::viewer::Viewer;

/// The directory with the keys for S3. The page shows nothing of it.
pub(crate) const RESERVED: &str = "/.gfs";

pub(crate) struct Context<'a> {
    /// Only for lookups and downloads. Changes go through `shell`.
    pub(crate) fs: &'a Gfs,
    pub(crate) shell: &'a dyn Shell,
    pub(crate) viewer: Viewer,
    /// The directory whose subdirectories are the buckets.
    pub(crate) buckets: &'a str,
    pub(crate) now_ms: u64,
}

pub(crate) fn is_reserved(path: &str) -> bool {
    path.strip_prefix(RESERVED).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

pub(crate) fn reserved_failure() -> Failure {
    Failure::new(format!("{RESERVED} belongs to gfs itself, and the page leaves it alone."))
}

/// Checks a path from the browser.
pub(crate) fn checked_path(path: &str) -> Result<&str, Failure> {
    FilePath::parse(path).map_err(|reason| Failure::new(format!("{path}: {reason}")))?;
    if is_reserved(path) { Err(reserved_failure()) } else { Ok(path) }
}

impl Context<'_> {
    /// The entry with this name. A symbolic link at the end is not followed.
    pub(crate) async fn find(&self, path: &str) -> Result<Option<Attributes>, Error> {
        match self.fs.attributes(At::from(path).itself()).await {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            found => found.map(Some),
        }
    }

    /// How long an entry would stay in the trash; `None` if that is unknown.
    pub(crate) async fn trash_time(&self, path: &str, entry: &Attributes) -> Option<Duration> {
        match entry.trash {
            Some(own) => Some(own),
            None => self.fs.usage(directory_of(path)).await.ok()?.trash,
        }
    }
}
