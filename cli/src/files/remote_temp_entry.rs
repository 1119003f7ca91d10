//! Makes entries of the cluster under temporary names, and renames them when they are complete.

use anyhow::Result;
use gfs_client::fs::{At, Attributes, Error, Gfs};
use gfs_proto::path::UNFINISHED_PREFIX;
use gfs_proto::random::{Random, SystemRandom};

/// A temporary path in the directory of `remote`. It is named like an unfinished upload, so that `get` skips it.
pub(crate) fn remote_temporary_path_beside(remote: &str) -> String {
    let directory = remote.rsplit_once('/').map_or("", |(directory, _)| directory);
    format!("{directory}/{}", remote_temporary_name())
}

pub(crate) fn remote_temporary_name() -> String {
    format!("{UNFINISHED_PREFIX}{:016x}", SystemRandom.bits64())
}

/// Renames `temporary` to `target`, atomically replacing any entry there. On an error, leaves `target` unchanged and
/// removes `temporary`.
pub(crate) async fn rename_over_or_discard(
    fs: &Gfs,
    temporary: impl Into<At>,
    target: impl Into<At>,
) -> Result<Attributes, Error> {
    let temporary: At = temporary.into();
    let moved = fs.rename(&temporary, target).replace().await;
    if moved.is_err() {
        fs.remove(temporary).forever().await.ok();
    }
    moved
}
