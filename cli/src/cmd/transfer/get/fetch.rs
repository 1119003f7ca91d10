//! Fetches one file.

use std::fs::{Metadata, Permissions};
use std::io;
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt, fchown};
use std::sync::Arc;
use std::time::SystemTime;

use super::salvage::{Salvaged, Sink};
use super::{FetchContext, FetchJob};
use crate::cmd::transfer::jobs_and_progress::FileOutcome;
use crate::copy::content::MeasuredFile;
use crate::copy::holes::Zeros;
use crate::copy::preserve::{
    apply_attributes, change_time, is_same_special, make_special, modification_time,
};
use crate::copy::xattrs;
use crate::exit::{self, Interrupted, usage_error};
use crate::files::entry_json::fill_in_length;
use crate::files::local_temp_file::{
    PRIVATE_MODE, TemporaryFile, already_exists_error, temporary_path_beside,
};
use crate::files::umask::COPIED_BITS;
use anyhow::{Context, Result};
use gfs_client::fs::{File, Gfs};
use tokio::io::AsyncWriteExt;

/// The modification time of a copy with missing ranges, so that neither `gfs get` nor `rsync` takes it for complete.
const TIME_OF_INCOMPLETE: SystemTime = SystemTime::UNIX_EPOCH;

pub(super) async fn fetch_until_stopped(context: Arc<FetchContext>, job: FetchJob) -> Result<FileOutcome> {
    let fetched = tokio::select! {
        fetched = fetch_old_or_new(&context, &job) => fetched,
        () = context.stop.cancelled() => Err(Interrupted.into()),
    };
    fetched.map_err(|error| exit::named(error, &job.remote)).with_context(|| job.local.display().to_string())
}

/// Fetches the entry that the search has found, or else the file that has replaced it since.
async fn fetch_old_or_new(context: &FetchContext, job: &FetchJob) -> Result<FileOutcome> {
    if !job.entry.is_file() {
        return fetch_special(context, job).await;
    }
    let fetched = fetch_file(context, job, context.fs.file_from_attributes(&job.entry)?).await;
    let error = fetched.as_ref().err().and_then(|error| error.downcast_ref::<gfs_client::fs::Error>());
    // A pipe or a device may have a part of the old file already.
    if !error.is_some_and(gfs_client::fs::Error::is_replaced) || (job.local.exists() && !job.local.is_file())
    {
        return fetched;
    }
    let (file, mut entry) = context.fs.open_to_read(&job.remote).await?;
    // The length covers all acknowledged writes.
    entry.settled = true;
    let job = FetchJob { remote: job.remote.clone(), local: job.local.clone(), entry, ..*job };
    fetch_file(context, &job, file).await
}

/// Fetches a file. An existing local file is replaced only with --force, and only once all bytes are here. If
/// the local path is a pipe or a device, the bytes are written into it. If the local path is a link, the file
/// that it leads to is replaced.
async fn fetch_file(context: &FetchContext, job: &FetchJob, file: File) -> Result<FileOutcome> {
    let FetchContext { ref fs, force, preserve, .. } = *context;
    let local = tokio::fs::canonicalize(&job.local).await.unwrap_or_else(|_| job.local.clone());
    let existing = tokio::fs::metadata(&local).await.ok();
    let had_gaps = existing.as_ref().is_some_and(|existing| {
        let is_own = job.begun.is_some_and(|begun| change_time(existing) >= begun);
        is_own && existing.is_file() && modification_time(existing) == TIME_OF_INCOMPLETE
    });
    match &existing {
        Some(existing) if !existing.is_file() && !existing.is_dir() => {
            let mut sink = tokio::fs::File::options().write(true).open(&local).await?;
            let bytes = copy_or_salvage(context, &file, job, &mut sink, Zeros::Written).await?.length;
            // Pipes and terminals can't be synced.
            if existing.file_type().is_block_device() {
                sink.sync_data().await?;
            }
            return Ok(FileOutcome::Transferred(bytes));
        }
        Some(existing) if is_up_to_date(fs, job, existing, preserve).await? => {
            if context.archive && xattrs::may_differ(&job.entry, existing) {
                xattrs::mirror_xattrs_to_local(fs, &job.entry, &local).await?;
            }
            if preserve {
                apply_attributes(&local, &job.entry)?;
            }
            return Ok(FileOutcome::Unchanged);
        }
        Some(_) if !force && !had_gaps => return Err(already_exists_error(&local)),
        Some(_) | None => {}
    }
    // The new content stays private until it gets its owner and mode from its source, or from the file that it replaces.
    let mode = if existing.is_some() || preserve { PRIVATE_MODE } else { job.entry.mode & COPIED_BITS };
    let (temporary, mut sink) = TemporaryFile::create(&local, mode)?;
    let Salvaged { length: bytes, has_gaps } =
        copy_or_salvage(context, &file, job, &mut sink, Zeros::AsHoles).await?;
    // The earlier copy may have bytes that this one lacks.
    if has_gaps && had_gaps && !force {
        return Ok(FileOutcome::Unchanged);
    }
    if context.archive {
        xattrs::mirror_xattrs_to_local(fs, &job.entry, &temporary.0).await?;
    }
    if preserve {
        sink.flush().await?;
        apply_attributes(&temporary.0, &job.entry)?;
    } else if let Some(existing) = existing.filter(Metadata::is_file) {
        sink = keep_owner_and_mode(sink, existing).await?;
    }
    if has_gaps {
        sink.try_clone().await?.into_std().await.set_modified(TIME_OF_INCOMPLETE)?;
    }
    temporary.sync_and_rename(&sink, &local, force || had_gaps).await?;
    Ok(FileOutcome::Transferred(bytes))
}

/// Makes a link, FIFO, socket or device.
async fn fetch_special(context: &FetchContext, job: &FetchJob) -> Result<FileOutcome> {
    if !context.archive {
        return Err(usage_error("neither a file nor a directory: -a copies it"));
    }
    let existing = tokio::fs::symlink_metadata(&job.local).await.ok();
    match existing {
        Some(existing) if is_same_special(&job.local, &existing, &job.entry) => {
            return Ok(FileOutcome::Unchanged);
        }
        Some(_) if !context.force => return Err(already_exists_error(&job.local)),
        Some(_) | None => {}
    }
    let temporary = temporary_path_beside(&job.local);
    make_special(&temporary, &job.entry)?;
    let temporary = TemporaryFile(temporary);
    apply_attributes(&temporary.0, &job.entry)?;
    temporary.rename_into_place(&job.local, context.force).await?;
    Ok(FileOutcome::Transferred(0))
}

/// Whether the local file is up to date and has the right length. Without `preserve`, an earlier run of this
/// command must have written it after the last change of the original. With `preserve`, the modification
/// times must be equal, as for `rsync`.
async fn is_up_to_date(fs: &Gfs, job: &FetchJob, existing: &Metadata, preserve: bool) -> Result<bool> {
    let has_time = preserve && job.entry.modified == modification_time(existing);
    let continues = job.begun.is_some_and(|begun| change_time(existing) >= begun)
        && job.entry.modified < change_time(existing)
        && modification_time(existing) != TIME_OF_INCOMPLETE;
    if !existing.is_file() || !(has_time || (continues && !preserve)) {
        return Ok(false);
    }
    let mut entry = job.entry.clone();
    fill_in_length(fs, &mut entry).await?;
    Ok(entry.length == Some(existing.len()))
}

async fn keep_owner_and_mode(sink: tokio::fs::File, old: Metadata) -> Result<tokio::fs::File> {
    let file = sink.into_std().await;
    let kept = tokio::task::spawn_blocking(move || {
        // Only root can change the owner. If the owner stays different, the set-id bits are dropped, so that
        // the file does not run with the rights of this user.
        let is_kept = fchown(&file, Some(old.uid()), Some(old.gid())).is_ok();
        let mode = if is_kept { old.mode() & 0o7777 } else { old.mode() & 0o777 };
        file.set_permissions(Permissions::from_mode(mode))?;
        io::Result::Ok(file)
    });
    Ok(tokio::fs::File::from_std(kept.await??))
}

async fn copy_or_salvage(
    context: &FetchContext,
    file: &File,
    job: &FetchJob,
    sink: &mut tokio::fs::File,
    zeros: Zeros,
) -> Result<Salvaged> {
    let meter = context.progress.start_file(&job.remote, &context.stop);
    let Some(missing) = &context.missing else {
        let content = MeasuredFile::from_cluster(file.clone(), &job.entry).await?;
        context.progress.add_to_total(content.length);
        content.copy_to_local(sink, zeros, &meter).await?;
        return Ok(Salvaged { length: content.length, has_gaps: false });
    };
    context.progress.add_to_total(job.entry.length.unwrap_or(0));
    let sink = if zeros == Zeros::AsHoles { Sink::File(sink) } else { Sink::Stream(sink) };
    missing.salvage(file, &job.remote, sink, |bytes| meter.count(bytes)).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn replaced_file_keeps_its_mode() {
        let dir = tempfile::tempdir().unwrap();
        let (old, new) = (dir.path().join("old"), dir.path().join("new"));
        std::fs::write(&old, "old").unwrap();
        std::fs::set_permissions(&old, Permissions::from_mode(0o750)).unwrap();
        let (temporary, sink) = TemporaryFile::create(&new, PRIVATE_MODE).unwrap();
        assert_eq!(sink.metadata().await.unwrap().mode() & 0o7777, 0o600);
        let sink = keep_owner_and_mode(sink, old.metadata().unwrap()).await.unwrap();
        temporary.sync_and_rename(&sink, &old, true).await.unwrap();
        assert_eq!(old.metadata().unwrap().mode() & 0o7777, 0o750);
    }
}
