//! Finds the directories that can be read, but not written. The store opens them through an [overlay](super::overlay), as a source for
//! reads and repairs (docs/develop/protocol.md, Read-only disks).

use std::io;
use std::path::Path;

use super::open::LOCK_NAME;
use crate::store::files::Files;
use crate::store::formats::{identity, stamp_history, table};
use crate::store::log::segment::SEGMENT_PREFIX;
use crate::store::paths::KEPT_EXTENSION;
use crate::store::types::error::{is_device_error, with_retries};

/// How the names of the files begin that a start may have to write or replace.
const WRITTEN_AT_START: [&str; 5] =
    [LOCK_NAME, identity::NAME, stamp_history::NAME, table::TEMPORARY, SEGMENT_PREFIX];

/// Why a directory with data can't be written. `None` if it can, or if the disk doesn't work at all. `lock_error` is that of locking it.
pub(super) fn why_read_only(
    files: &dyn Files,
    directory: &Path,
    lock_error: Option<&io::Error>,
) -> Option<io::Error> {
    let names = files.list(directory).ok().filter(|names| table::is_among(names))?;
    if let Some(error) = lock_error.filter(|error| error.kind() == io::ErrorKind::ReadOnlyFilesystem) {
        return Some(io::Error::new(error.kind(), error.to_string()));
    }
    // With a damaged inode, a file can be neither replaced nor opened. Renaming a file to its own name changes nothing.
    let error_of = |path: &Path| {
        with_retries(|| files.rename(path, path)).err().filter(is_device_error)?;
        with_retries(|| files.open_read_only(path)).err().filter(is_device_error)
    };
    let is_readable =
        |name: &String| files.read_from_device(&directory.join(name), &mut [0], 0).is_ok_and(|read| read > 0);
    let is_written = |name: &&String| {
        WRITTEN_AT_START.iter().any(|start| name.starts_with(start)) && !name.ends_with(KEPT_EXTENSION)
    };
    names.iter().filter(is_written).map(|name| directory.join(name)).find_map(|path| {
        error_of(&path)?;
        // It is an outage of the disk, unless the file fails again after the disk has read another one.
        let error = names.iter().any(is_readable).then(|| error_of(&path))??;
        Some(io::Error::new(error.kind(), format!("{}: {error}", path.display())))
    })
}
