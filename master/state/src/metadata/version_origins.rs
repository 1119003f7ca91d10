//! Counts old versions for the directories that they came from, below the one that keeps them. So the quotas of these
//! directories cover them, and the last rights of a directory go on protecting them after it is gone.

use gfs_proto::id::EntryId;

use crate::change::Change;
use crate::lookup::{file_versions, read};
use crate::schema::attributes::{FormerDirectory, Sums};
use crate::schema::file_versions::{Edition, EditionKey, OriginsStart, VersionOrigin};
use crate::schema::format::{Entry, system};
use crate::schema::reply::Rejected;

/// The rights r and x for owner, group and others.
const OPEN_TO_ALL: u32 = 0o555;

/// Replaces what a file version counts for its directories.
pub(crate) fn recount(
    change: &mut Change<'_>,
    (at, file_version): (&EditionKey, &Edition),
    old: Sums,
    new: Sums,
) -> Result<(), Rejected> {
    if file_version.directories.is_empty() {
        return Ok(());
    }
    let Some(start) = file_versions::origins_start(change.view())?.filter(|start| at.order >= start.order)
    else {
        return Ok(());
    };
    for directory in &file_version.directories {
        let mut origin = file_versions::origin(change.view(), directory.id)?;
        origin.versions = origin.versions.saturating_add(new.versions).saturating_sub(old.versions);
        origin.bytes = origin.bytes.saturating_add(new.version_bytes).saturating_sub(old.version_bytes);
        put_if_needed(change, start, directory.id, &origin);
    }
    Ok(())
}

/// Call this before a directory is removed for good.
// Guard version_escapes: the directory may have been closed after its versions became old.
pub(crate) fn keep_last_rights(change: &mut Change<'_>, directory: &Entry) -> Result<(), Rejected> {
    let Some(start) = file_versions::origins_start(change.view())? else { return Ok(()) };
    let origin = file_versions::origin(change.view(), directory.id)?;
    if origin.versions > 0 || read::directory_sums(change.view(), EntryId::ROOT)?.versions > 0 {
        let last = Some(FormerDirectory::of(directory));
        put_if_needed(change, start, directory.id, &VersionOrigin { last, ..origin });
    }
    Ok(())
}

/// Nothing counts the versions from before cluster version 16, so the rights of a closed directory of that time stay.
fn put_if_needed(change: &mut Change<'_>, start: OriginsStart, directory: EntryId, origin: &VersionOrigin) {
    let is_closed = origin.last.as_ref().is_some_and(|last| last.mode & OPEN_TO_ALL != OPEN_TO_ALL);
    if origin.versions > 0 || (is_closed && directory < start.entry) {
        change.put_system_row(system::version_origin_key(directory), origin);
    } else {
        change.remove_system_row(system::version_origin_key(directory));
    }
}
