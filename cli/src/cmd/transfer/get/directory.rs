//! Makes the local copy of a remote directory, so that it is never open to more users than its source.

use std::fs::{DirBuilder, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt};

use super::{FetchContext, FetchJob};
use crate::files::umask::{COPIED_BITS, OWNER_BITS, mode_until_preserved, mode_within_source};

/// Makes a directory and its missing parents. Until the end, its owner has all rights.
pub(super) fn create_directory_if_missing(context: &FetchContext, job: &FetchJob) -> io::Result<()> {
    let (local, source) = (&job.local, job.entry.mode);
    let mode =
        if context.preserve { mode_until_preserved(source) } else { source & COPIED_BITS | OWNER_BITS };
    let create = || DirBuilder::new().mode(mode).create(local);
    let created = match (create(), local.parent()) {
        (Err(error), Some(parent)) if error.kind() == io::ErrorKind::NotFound => {
            std::fs::create_dir_all(parent).and_then(|()| create())
        }
        (created, _) => created,
    };
    let is_new = match created {
        Ok(()) => true,
        Err(_) if local.is_dir() => false,
        Err(error) => return Err(error),
    };
    let present = local.metadata()?.mode() & 0o7777;
    if context.preserve {
        let narrowed = mode_within_source(present, source);
        if narrowed != present {
            // Another user's directory can still be filled. That it does not get its mode is reported at the end.
            std::fs::set_permissions(local, Permissions::from_mode(narrowed)).ok();
        }
    } else if is_new && source & OWNER_BITS != OWNER_BITS {
        context.fixups.lock().modes.push((local.clone(), present & (source | !OWNER_BITS)));
    }
    Ok(())
}
