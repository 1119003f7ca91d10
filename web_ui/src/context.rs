//! What screens and actions work with, and the lookups that they share.

use std::time::Duration;

use gfs_client::fs::{At, Attributes, Error, ErrorKind, Gfs, LinkSecret, Usage, Versioning, Volume};
use gfs_proto::path::FilePath;
use tokio::time::timeout;

use crate::address::{directory_of, join_path, last_name};
use crate::shell::{BucketSettings, Failure, Shell};
use crate::viewer::Viewer;

/// The directory with the keys for S3 and the settings of buckets. The web UI shows nothing of it.
pub(crate) const RESERVED: &str = "/.gfs";

/// How long a screen waits for the totals of a directory, which need an answer from each volume below it.
const TOTALS_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) trait Sharing: Sync {
    /// The public address of a share link.
    fn url(&self, secret: &LinkSecret, file_name: &str) -> String;
}

pub(crate) struct Context<'a> {
    /// Only for lookups, downloads and new share links. Other changes go through `shell`.
    pub(crate) fs: &'a Gfs,
    pub(crate) shell: &'a dyn Shell,
    /// `None` without a login.
    pub(crate) sharing: Option<&'a dyn Sharing>,
    pub(crate) viewer: Viewer,
    /// The directory whose subdirectories are the buckets.
    pub(crate) buckets: &'a str,
    pub(crate) now_ms: u64,
}

pub(crate) fn is_reserved(path: &str) -> bool {
    path.strip_prefix(RESERVED).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

pub(crate) fn reserved_failure() -> Failure {
    Failure::new(format!("{RESERVED} belongs to gfs itself, and can't be used in the web UI."))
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

    /// The totals of a directory, if they can be had. A silent volume below it does not hold up the screen.
    pub(crate) async fn totals(&self, directory: impl Into<At>) -> Option<Usage> {
        let directory: At = directory.into();
        let mut usage = std::pin::pin!(async { self.fs.usage(directory).await.ok() });
        match timeout(TOTALS_TIMEOUT, &mut usage).await {
            Ok(usage) => usage,
            Err(_) if self.fs.known_volumes().is_empty() => usage.await,
            Err(_) => None,
        }
    }

    /// The settings of a bucket; `None` for other entries, and if the viewer may not know them.
    pub(crate) async fn bucket_settings(
        &self,
        path: &str,
        entry: &Attributes,
    ) -> Option<Result<BucketSettings, Failure>> {
        let is_bucket = entry.is_directory()
            && path == join_path(self.buckets, last_name(path))
            && self.shell.is_bucket_name(last_name(path));
        if !is_bucket || entry.is_stub || !self.viewer.may_read_keys() {
            return None;
        }
        Some(self.shell.bucket(entry).await)
    }

    /// Whether a directory keeps versions, by its own setting or that of one above it.
    pub(crate) async fn versioning(&self, directory: &str) -> Versioning {
        self.fs.own_usage(directory).await.map_or(Versioning::Off, |usage| usage.versioning)
    }

    /// Whether the viewer gets the settings of an entry. A key manages only buckets.
    pub(crate) fn has_settings(&self, path: &str) -> bool {
        !self.viewer.is_root_key() || directory_of(path) == self.buckets
    }

    /// The volume that has this entry.
    pub(crate) fn volume_of(&self, entry: &Attributes) -> Option<Volume> {
        self.fs.known_volumes().into_iter().find(|volume| volume.number == entry.volume())
    }

    /// How long an entry would stay in the trash; `None` if that is unknown.
    pub(crate) async fn trash_time(&self, path: &str, entry: &Attributes) -> Option<Duration> {
        match entry.trash {
            Some(own) => Some(own),
            None => self.fs.own_usage(directory_of(path)).await.ok()?.trash,
        }
    }
}
