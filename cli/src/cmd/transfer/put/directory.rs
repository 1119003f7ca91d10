//! Makes the remote copy of a local directory, so that it is never open to more users than its source.

use anyhow::Result;
use gfs_client::fs::{Attributes, Changes};

use super::StoreContext;
use crate::cmd::transfer::jobs_and_progress::TransferReport;
use crate::copy::xattrs::EntryOrigin;
use crate::exit::{self, IfFound, failed_with};
use crate::files::umask::{OWNER_BITS, mode_until_preserved, mode_within_source};

/// Makes a directory whose source has the mode `source`. Until the end, its owner has all rights.
pub(super) async fn create_directory_if_missing(
    context: &StoreContext,
    remote: &str,
    source: u32,
) -> Result<(Attributes, EntryOrigin)> {
    let StoreContext { fs, modes, preserve, .. } = context;
    let mode = if *preserve { mode_until_preserved(source) } else { modes.of_copy(source) | OWNER_BITS };
    let taken = match fs.create_dir(remote).changes(modes.for_directory(mode).await?).await {
        Ok(made) => return Ok((made, EntryOrigin::New)),
        Err(error) if failed_with!(error, AlreadyExists) => error,
        Err(error) => return Err(error.into()),
    };
    let existing = fs.attributes(remote).await?;
    if !existing.is_directory() {
        return Err(taken.into());
    }
    let narrowed = mode_within_source(existing.mode, source);
    // Another user's directory can still be filled. That it does not get its mode is reported at the end.
    if *preserve
        && narrowed != existing.mode
        && let Err(error) = fs.change(remote, Changes::new().mode(narrowed)).await
        && !failed_with!(error, Denied)
    {
        return Err(error.into());
    }
    Ok((existing, EntryOrigin::Existing))
}

/// Notes for the end that the owner of a new directory loses the rights that the source lacks.
pub(super) fn plan_owner_rights(context: &StoreContext, remote: &str, made: &Attributes, source: u32) {
    let mode = made.mode & (context.modes.of_copy(source) | !OWNER_BITS);
    // Masters that store no modes have no change counters either.
    if mode != made.mode && made.change > 0 {
        context.fixups.lock().modes.push((remote.to_owned(), mode));
    }
}

/// Sets the modes that [`plan_owner_rights`] has noted, starting with the deepest directories.
pub(super) async fn set_owner_rights(context: &StoreContext, report: &mut TransferReport) {
    let directories = std::mem::take(&mut context.fixups.lock().modes);
    for (path, mode) in directories.into_iter().rev() {
        let Err(error) = context.fs.change(path, Changes::new().mode(mode)).await.if_found() else {
            continue;
        };
        let error = anyhow::Error::from(error);
        report.report_failure(&error);
        if exit::code_of(&error) == exit::UNAVAILABLE {
            return;
        }
    }
}
