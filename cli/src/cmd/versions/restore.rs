//! What `gfs undelete` does in a directory with versions.

use anyhow::Result;
use futures::TryStreamExt;
use gfs_client::fs::{Error, ErrorKind, FileVersion, Gfs, VersionId, VersionRule};
use gfs_proto::text::shell_quote;
use serde_json::json;

use crate::connection::session::Session;
use crate::exit::{self, error_with_advice, failed_with};
use crate::files::for_each_path::{PathTally, REQUESTS_AT_A_TIME};
use crate::files::remote_path::join_path;

/// One version of a path, or the latest. `None` if there is no such version.
pub(crate) async fn find(fs: &Gfs, path: &str, id: Option<VersionId>) -> Result<Option<FileVersion>, Error> {
    match fs.file_version(path, id).await {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::WrongType) => Ok(None),
        found => found.map(Some),
    }
}

/// Whether a path was deleted so that its file became an old version. While versions are suspended, files without an id go
/// to the trash instead, and leave the marker `null`.
pub(crate) async fn is_deleted_with_version(fs: &Gfs, path: &str) -> Result<bool, Error> {
    Ok(find(fs, path, None).await?.is_some_and(|latest| matches!(latest.id, VersionId::Marker(_))))
}

/// The newest old file of a path.
pub(crate) async fn newest_old_file(fs: &Gfs, path: &str) -> Result<Option<FileVersion>, Error> {
    let (directory, name) = path.rsplit_once('/').unwrap_or_default();
    if directory.is_empty() {
        return Ok(None);
    }
    let files = fs.old_versions(directory).key(name).stream();
    files.try_filter(|version| std::future::ready(!version.is_marker())).try_next().await
}

/// Makes a file the current one, or removes a delete marker.
pub(crate) async fn restore(fs: &Gfs, path: &str, target: &str, version: &FileVersion) -> Result<()> {
    check_stays_at_path(path, target)?;
    if version.is_marker() {
        return Ok(fs.remove_version(path, version.id).await?);
    }
    Ok(fs.restore_version(path, version.id).await.map(drop)?)
}

/// Brings back the file that was deleted last, and returns its id. It never replaces a file.
pub(crate) async fn restore_last(fs: &Gfs, path: &str, target: &str) -> Result<u64> {
    check_stays_at_path(path, target)?;
    match fs.restore_version(path, None).await {
        Err(error) if failed_with!(error, AlreadyExists) => {
            let word = shell_quote(path);
            let step =
                format!("`gfs ls --versions {word}` lists its versions, and --id restores one of them");
            Err(exit::with_advice(error, &step))
        }
        restored => Ok(restored?.id.raw()),
    }
}

pub(crate) fn check_stays_at_path(path: &str, target: &str) -> Result<()> {
    if path == target {
        return Ok(());
    }
    let what = format!("{path}: a version can only be restored to its own path");
    Err(error_with_advice(
        exit::USAGE,
        what,
        "leave out --to, or copy it: gfs cat PATH --id ID | gfs put - TARGET",
    ))
}

/// Restores the deleted files below a directory, and returns their number.
pub(crate) async fn restore_below(
    session: &Session,
    directory: &str,
    target: &str,
    outcome: &mut PathTally,
) -> Result<u64> {
    let fs = &session.fs;
    let all = fs.old_versions(directory).stream();
    let deleted = all.try_filter(|version| std::future::ready(version.is_marker() && version.is_latest()));
    let restores = deleted.map_err(anyhow::Error::from).map_ok(|marker| async move {
        check_stays_at_path(directory, target)?;
        let path = join_path(directory, &marker.key);
        Ok((fs.restore_version(&path, None).await, path))
    });
    let mut restores = std::pin::pin!(restores.try_buffered(REQUESTS_AT_A_TIME));
    let mut count = 0;
    while let Some((restored, path)) = restores.try_next().await? {
        match restored {
            Ok(file) => {
                outcome.count_success();
                count += 1;
                session.print(&json!({"path": path, "target": path, "id": file.id.raw()}), String::new)?;
            }
            // Only markers are left of this path.
            Err(error) if error.version_rule() == Some(VersionRule::NoSuchVersion) => {}
            Err(error) => {
                if outcome.report_and_check_given_up(fs, &path, &error.into()).await {
                    break;
                }
            }
        }
    }
    Ok(count)
}
