//! Stores one local file.

use std::fs::Metadata;
use std::io;
use std::ops::Range;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, Result};
use gfs_client::fs::{At, Attributes, Cause, Changes, Gfs, New, Upload, Version};
use rustix::fs::FileType;
use tokio::io::AsyncRead;
use tokio_util::sync::CancellationToken;

use super::{RemoteEntry, StoreContext, StoreJob, read_metadata};
use crate::cmd::transfer::jobs_and_progress::FileOutcome;
use crate::copy::content::upload_local;
use crate::copy::holes::find_holes;
use crate::copy::meter::MeteredReader;
use crate::copy::preserve::{
    change_like_local, change_time, has_owner_and_mode, is_same_special, modification_time,
    owner_mode_and_times, special_entry_for,
};
use crate::copy::xattrs::{self, EntryOrigin};
use crate::exit::{self, IfFound, Interrupted, failed_with};
use crate::files::entry_json::fill_in_length;
use crate::files::remote_temp_entry::{remote_temporary_path_beside, rename_over_or_discard};
use crate::files::umask::{FILE_MODE, NewModes};

/// Stores one file that the search has found. An error names its local path.
pub(super) async fn store_job(context: Arc<StoreContext>, job: StoreJob) -> Result<FileOutcome> {
    let stored = store_file(&context, &job).await;
    stored.map_err(|error| exit::named(error, &job.remote)).with_context(|| job.local.display().to_string())
}

/// Stores one file, or an entry without content such as a link.
async fn store_file(context: &StoreContext, job: &StoreJob) -> Result<FileOutcome> {
    let StoreContext { ref fs, ref stop, force: mut replace, preserve, archive, .. } = *context;
    let metadata = read_metadata(&job.local, archive)?;
    if archive && let Some(new) = special_entry_for(&job.local, &metadata)? {
        return store_special(fs, job, new.changes(owner_mode_and_times(&metadata)), replace).await;
    }
    let existing = match &job.existing {
        RemoteEntry::Entry(entry) => Some((**entry).clone()),
        RemoteEntry::Unknown if context.needs_remote_entry(job) => {
            fs.attributes(At::from(&job.remote).itself()).await.if_found()?
        }
        RemoteEntry::Unknown | RemoteEntry::Nothing => None,
    };
    match compare_and_sync_owner_mode(fs, job, &metadata, existing.as_ref(), preserve).await? {
        EarlierCopy::Same => {
            if let Some(existing) = existing.filter(|_| archive) {
                xattrs::mirror_xattrs_if_changed(fs, &job.local, &metadata, &existing).await?;
            }
            return Ok(FileOutcome::Unchanged);
        }
        // An earlier run has stored the file, and the local file has changed since.
        EarlierCopy::Older => replace = true,
        EarlierCopy::No => {}
    }
    let (file, holes) = open_and_find_holes(&job.local, stop).await?;
    let changes = match preserve {
        true => owner_mode_and_times(&metadata),
        false => {
            owner_and_mode_of_copy(&context.modes, existing.filter(|_| replace), metadata.mode()).await?
        }
    };
    let at_once = if archive { xattrs::changes_if_locked(fs, &job.local, &job.remote).await? } else { None };
    let sets_xattrs_later = archive && at_once.is_none();
    let changes = at_once.into_iter().fold(changes, Changes::and);
    let meter = context.progress.start_file(&job.remote, stop);
    // Pipes, devices and the files in `/proc` don't tell their length.
    let upload = upload_local(fs, At::from(&job.remote), file, holes, u64::MAX, &meter).changes(changes);
    let stored = run_upload(context, upload, replace).await?;
    if sets_xattrs_later {
        xattrs::mirror_xattrs_to_cluster(fs, &job.local, &stored, EntryOrigin::New).await?;
    }
    Ok(FileOutcome::Transferred(stored.length.unwrap_or(0)))
}

/// As for `cp`, a file that is replaced keeps its owner and mode, and a new file gets the mode of its source without the
/// bits of the umask.
async fn owner_and_mode_of_copy(
    modes: &NewModes,
    replaced: Option<Attributes>,
    source: u32,
) -> Result<Changes> {
    let Some(replaced) = replaced.filter(|replaced| replaced.is_file() && replaced.change > 0) else {
        return Ok(modes.for_file(source).await?);
    };
    let changes = Changes::new().mode(replaced.mode);
    let changes = replaced.owner.map_or(changes.clone(), |owner| changes.owner(owner));
    Ok(replaced.group.map_or(changes.clone(), |group| changes.group(group)))
}

/// The mode of the file that the standard input is redirected from. Pipes and the nameless files of shells have
/// private modes that say nothing about their content.
fn mode_of_stdin() -> u32 {
    let file = rustix::fs::fstat(io::stdin()).ok();
    let named = file.filter(|file| FileType::from_raw_mode(file.st_mode).is_file() && file.st_nlink > 0);
    named.map_or(FILE_MODE, |file| file.st_mode & FILE_MODE)
}

pub(super) async fn store_stdin(context: &StoreContext, remote: &str) -> Result<FileOutcome> {
    let replaced = match context.force {
        true => context.fs.attributes(At::from(remote).itself()).await.if_found()?,
        false => None,
    };
    let changes = owner_and_mode_of_copy(&context.modes, replaced, mode_of_stdin()).await?;
    let meter = context.progress.start_file(remote, &context.stop);
    let source = MeteredReader::new(tokio::io::stdin(), &meter);
    let upload = context.fs.upload(remote, source).changes(changes);
    let stored = run_upload(context, upload, context.force).await?;
    Ok(FileOutcome::Transferred(stored.length.unwrap_or(0)))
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
    let changes = owner_and_mode_of_copy(modes, replaced, FILE_MODE).await?;
    let upload = fs.upload(remote, source).changes(changes).fresh();
    match seen {
        Some(seen) => upload.if_unchanged(seen).await?,
        None => upload.only_new().await?,
    };
    Ok(())
}

/// Runs an upload with the command's options. The new file inherits no attributes from a file that it replaces:
/// the caller has already put those to keep into `upload`.
async fn run_upload(
    context: &StoreContext,
    upload: Upload<'_, MeteredReader>,
    replace: bool,
) -> Result<Attributes> {
    let mut upload = upload.fresh();
    if let Some(replicas) = context.replication {
        upload = upload.replication(replicas);
    }
    Ok(if replace { upload.await? } else { upload.only_new().await? })
}

async fn store_special(fs: &Gfs, job: &StoreJob, new: New, may_replace: bool) -> Result<FileOutcome> {
    match fs.make(&job.remote, new.clone()).await {
        Ok(_) => return Ok(FileOutcome::Transferred(0)),
        Err(error) if failed_with!(error, AlreadyExists) => {}
        Err(error) => return Err(error.into()),
    }
    let existing = fs.attributes(At::from(&job.remote).itself()).await?;
    if is_same_special(&job.local, &read_metadata(&job.local, true)?, &existing) {
        return Ok(FileOutcome::Unchanged);
    }
    if !may_replace || existing.is_directory() {
        return Err(Cause::AlreadyExists { path: job.remote.clone() }.into());
    }
    let temporary = remote_temporary_path_beside(&job.remote);
    fs.make(&temporary, new).await?;
    rename_over_or_discard(fs, &temporary, &job.remote).await?;
    Ok(FileOutcome::Transferred(0))
}

/// Whether an earlier run has stored the file, and whether that copy is current.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum EarlierCopy {
    No,
    Older,
    Same,
}

/// Compares a local file with its remote entry. With `preserve`, also updates owner and mode of an unchanged copy.
async fn compare_and_sync_owner_mode(
    fs: &Gfs,
    job: &StoreJob,
    local: &Metadata,
    existing: Option<&Attributes>,
    preserve: bool,
) -> Result<EarlierCopy> {
    let Some(existing) = existing.filter(|existing| existing.is_file() && local.is_file()) else {
        return Ok(EarlierCopy::No);
    };
    let has_time = existing.modified == modification_time(local);
    let continues = job.begun.is_some_and(|begun| existing.created >= begun);
    let is_kept = preserve && has_time;
    if !continues && !is_kept {
        return Ok(EarlierCopy::No);
    }
    let mut existing = existing.clone();
    fill_in_length(fs, &mut existing).await?;
    let has_length = existing.length == Some(local.len());
    // With `-p`, a file with the same length and time counts as unchanged, as for `rsync`.
    if preserve && has_time && has_length {
        if !has_owner_and_mode(&existing, local) {
            change_like_local(fs, existing.id.into(), local).await?;
        }
        return Ok(EarlierCopy::Same);
    }
    Ok(match continues {
        true if !preserve && has_length && change_time(local) < existing.created => EarlierCopy::Same,
        true => EarlierCopy::Older,
        false => EarlierCopy::No,
    })
}

/// Opens a source and finds its holes. Opening a pipe waits for a writer, which may never come. A stop signal
/// ends this wait.
async fn open_and_find_holes(
    local: &Path,
    stop: &CancellationToken,
) -> Result<(std::fs::File, Vec<Range<u64>>)> {
    let local = local.to_owned();
    let opened = tokio::task::spawn_blocking(move || {
        let file = std::fs::File::open(local)?;
        let holes = find_holes(&file)?;
        io::Result::Ok((file, holes))
    });
    tokio::select! {
        opened = opened => Ok(opened??),
        () = stop.cancelled() => Err(Interrupted.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn stop_signal_ends_the_wait_for_a_pipe() {
        let dir = tempfile::tempdir().unwrap();
        let pipe = dir.path().join("pipe");
        rustix::fs::mknodat(rustix::fs::CWD, &pipe, FileType::Fifo, 0o600.into(), 0).unwrap();
        let stop = CancellationToken::new();
        let (opened, ()) = tokio::join!(open_and_find_holes(&pipe, &stop), async { stop.cancel() });
        assert_eq!(exit::code_of(&opened.unwrap_err()), exit::INTERRUPTED);
        // Gives the pipe a writer, so that the thread that still waits for one can end.
        std::mem::forget(std::fs::File::options().read(true).write(true).open(&pipe).unwrap());
    }
}
