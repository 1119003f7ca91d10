//! Private buckets: their own directory is closed to others, and it is their only gate (decision 0110).
//!
//! The directories in such a bucket are open to others, so that one policy, `chown` or `chmod` of the bucket reaches all
//! objects.

use gfs_client::fs::{At, Attributes, Changes, ErrorKind, Gfs, Result, UserKind};

use crate::settings::{self, SettingsError};
use crate::storage::file_permissions::{Right, others_may};

/// The extended attribute of a bucket that was made private by itself, not by `private=on`.
const MARK: &str = "trusted.gfs.s3.private-bucket";

/// Notes that a new bucket was closed to others because it is private.
pub async fn mark(fs: &Gfs, bucket: impl Into<At>) -> Result<()> {
    fs.change(bucket, Changes::new().extended(MARK, "1")).await.map(drop)
}

/// The mode that new directories in a bucket inherit: the bucket's own. In a private bucket, others may also search and
/// list them, if the group may.
pub async fn mode_to_pass_on(fs: &Gfs, bucket: &Attributes) -> Result<u32> {
    let opened = bucket.mode | ((bucket.mode >> 3) & Right::List as u32);
    let is_closed = !others_may(bucket, Right::Search) && opened != bucket.mode;
    Ok(if is_closed && Box::pin(is_private(fs, bucket)).await? { opened } else { bucket.mode })
}

async fn is_private(fs: &Gfs, bucket: &Attributes) -> Result<bool> {
    if fs.attributes_with_extended(bucket.id, &[MARK]).await?.extended.contains_key(MARK) {
        return Ok(true);
    }
    let is_unknown = |kind: ErrorKind| matches!(kind, ErrorKind::Unsupported | ErrorKind::PermissionDenied);
    if let Some(parent) = bucket.parent {
        match fs.is_private(parent).await {
            Ok(true) => return Ok(true),
            Err(error) if !is_unknown(error.kind()) => return Err(error),
            Ok(false) | Err(_) => {}
        }
    }
    // The masters would refuse the settings to others, and write an audit line.
    if fs.identity().await?.user.is_some_and(|user| !matches!(user.kind, UserKind::Admin | UserKind::Gateway))
    {
        return Ok(false);
    }
    match settings::read(fs, bucket.id).await {
        Ok(settings) => Ok(settings.policy.is_some_and(|policy| policy.record.publishes_closed_bucket())),
        Err(SettingsError::Cluster(error)) if !is_unknown(error.kind()) => Err(error),
        Err(_) => Ok(false),
    }
}
