//! Stores a stream: the standard input, or an upload of the web UI.

use std::io;

use anyhow::Result;
use gfs_client::fs::{At, Attributes, Changes, Gfs, Version};
use rustix::fs::FileType;
use tokio::io::AsyncRead;

use crate::args::Put;
use crate::cmd::transfer::progress::Progress;
use crate::copy::meter::MeteredReader;
use crate::copy::policy::Action;
use crate::exit::IfFound;
use crate::files::umask::{FILE_MODE, NewModes};

/// As for `cp`, a file that is replaced keeps its owner and mode, and a new file gets the mode of its source without the
/// bits of the umask.
pub(super) async fn owner_and_mode_of_copy(
    modes: &NewModes,
    replaced: Option<&Attributes>,
    source: u32,
) -> Result<Changes> {
    let Some(replaced) = replaced.filter(|replaced| replaced.is_file() && replaced.change > 0) else {
        return Ok(modes.for_file(source).await?);
    };
    let changes = replaced.owner.into_iter().fold(Changes::new().mode(replaced.mode), Changes::owner);
    Ok(replaced.group.into_iter().fold(changes, Changes::group))
}

/// The mode of the file that the standard input is redirected from. Pipes and the nameless files of shells have
/// private modes that say nothing about their content.
fn mode_of_stdin() -> u32 {
    let file = rustix::fs::fstat(io::stdin()).ok();
    let named = file.filter(|file| FileType::from_raw_mode(file.st_mode).is_file() && file.st_nlink > 0);
    named.map_or(FILE_MODE, |file| file.st_mode & FILE_MODE)
}

pub(super) async fn store_stdin(fs: &Gfs, args: &Put, remote: &str, progress: &Progress) -> Result<()> {
    let replaced = if args.force { fs.attributes(At::from(remote).itself()).await.if_found()? } else { None };
    let changes = owner_and_mode_of_copy(&NewModes::new(fs), replaced.as_ref(), mode_of_stdin()).await?;
    let changes =
        args.replication.filter(|replicas| *replicas > 0).into_iter().fold(changes, Changes::replication);
    let source = MeteredReader::new(tokio::io::stdin(), &progress.start_file(remote, 0));
    let upload = fs.upload(remote, source).changes(changes).fresh();
    let stored = if args.force { upload.await? } else { upload.only_new().await? };
    progress.record(Action::Copy { bytes: stored.length.unwrap_or(0) });
    Ok(())
}

/// Stores a stream as `gfs put -` does. It replaces a file only in the version that the user has `seen`.
pub(crate) async fn store_stream(
    fs: &Gfs,
    modes: &NewModes,
    remote: &str,
    source: impl AsyncRead + Unpin + Send,
    seen: Option<Version>,
) -> Result<()> {
    let replaced = match seen {
        Some(_) => fs.attributes(At::from(remote).itself()).await.if_found()?,
        None => None,
    };
    let changes = owner_and_mode_of_copy(modes, replaced.as_ref(), FILE_MODE).await?;
    let upload = fs.upload(remote, source).changes(changes).fresh();
    match seen {
        Some(seen) => upload.if_unchanged(seen).await?,
        None => upload.only_new().await?,
    };
    Ok(())
}
