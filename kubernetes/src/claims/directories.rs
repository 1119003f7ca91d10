//! Makes, copies, finishes and removes the directories of volumes and snapshots. Each function can be repeated.

use std::time::Duration;

use gfs_output::{Entry, Quota};
use serde_json::Value;

use super::layout::{Home, Kind, Name, ROOT, UNFINISHED};
use crate::error::{Error, Result};
use crate::gfs::{Exit, Gfs, IfFound};

/// Enough for millions of files, and for the wait until another large snapshot ends. The masters go on with a snapshot
/// whose command has ended, so the next attempt finds it.
const COPY_TIME_MAX: Duration = Duration::from_secs(3600);

/// What Kubernetes wants to know about a snapshot.
pub(super) struct SnapshotFacts {
    pub(super) created_ms: u64,
    /// The size of its source.
    pub(super) bytes: u64,
}

async fn exists(gfs: &Gfs, path: &str) -> Result<bool> {
    Ok(gfs.run(&["stat", path]).await.if_found()?.is_some())
}

/// Makes the unfinished directory, with empty data or with a copy of the source's.
pub(super) async fn begin(gfs: &Gfs, name: &Name, source: Option<&Name>) -> Result<()> {
    let (home, data) = (name.unfinished(), name.unfinished().data());
    let deepest = if source.is_some() { home.path() } else { &data };
    gfs.run(&["mkdir", "--parents", name.kind().parent(), deepest]).await?;
    gfs.run(&["chmod", "700", ROOT]).await?;
    let Some(source) = source else {
        // A pod that is not root, and has no `fsGroup`, must be able to write.
        return Ok(gfs.run(&["chmod", "777", &data]).await?);
    };
    // A copy gets its name only when it is complete.
    match gfs.with_time_limit(COPY_TIME_MAX).run(&["snapshot", &source.finished().data(), &data]).await {
        Err(error) if error.exit() != Some(Exit::Exists) => Err(error.into()),
        Ok(()) | Err(_) => Ok(()),
    }
}

pub(super) async fn set(gfs: &Gfs, home: &Home, settings: &[String]) -> Result<()> {
    let data = home.data();
    let words: Vec<&str> = ["set", &data].into_iter().chain(settings.iter().map(String::as_str)).collect();
    Ok(gfs.run(&words).await?)
}

pub(super) async fn save_manifest(gfs: &Gfs, home: &Home, manifest: &Value) -> Result<()> {
    let text = format!("{manifest:#}\n");
    gfs.output_with_input(&["put", "--force", "-", &home.manifest()], text.as_bytes()).await?.checked()?;
    Ok(())
}

pub(super) async fn is_finished(gfs: &Gfs, name: &Name) -> Result<bool> {
    exists(gfs, name.finished().path()).await
}

/// Moves the directory to its place. One that is missing is not made again: an empty volume would hide the loss.
pub(super) async fn finish(gfs: &Gfs, name: &Name) -> Result<()> {
    if is_finished(gfs, name).await? {
        return Ok(());
    }
    let moved = gfs.run(&["mv", name.unfinished().path(), &format!("{}/", name.kind().parent())]).await;
    moved.if_found()?.ok_or_else(|| missing(name))
}

fn missing(name: &Name) -> Error {
    let home = name.finished();
    Error::unusable(
        format!("{} is missing in gfs", home.path()),
        format!("`gfs undelete {}` brings it back if it is in the trash", home.path()),
    )
}

/// Moves the directory to the trash.
pub(super) async fn remove(gfs: &Gfs, home: &Home) -> Result<()> {
    Ok(gfs.run(&["rm", "--recursive", "--force", home.path()]).await?)
}

pub(super) async fn list_unfinished(gfs: &Gfs) -> Result<Vec<Name>> {
    let entries = gfs.all::<Entry>(&["ls", UNFINISHED]).await.if_found()?.unwrap_or_default();
    let name_of = |entry: &Entry| {
        let text = entry.path.rsplit('/').next()?;
        Name::parse(Kind::Volume, text).or_else(|| Name::parse(Kind::Snapshot, text))
    };
    Ok(entries.iter().filter_map(name_of).collect())
}

pub(super) async fn describe_snapshot(gfs: &Gfs, name: &Name) -> Result<SnapshotFacts> {
    let data = name.finished().data();
    let entry: Entry = gfs.one(&["stat", &data]).await.if_found()?.ok_or_else(|| missing(name))?;
    let quota: Quota = gfs.one(&["set", &data]).await?;
    Ok(SnapshotFacts { created_ms: entry.created_ms, bytes: quota.max_bytes.unwrap_or(quota.bytes) })
}
