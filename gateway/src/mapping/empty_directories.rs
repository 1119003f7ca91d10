//! Whether directories contain objects. S3 has no directories: clients see only those with objects.

use futures::TryStreamExt;
use gfs_client::fs::{Attributes, EntryId, Gfs, Result};

use crate::error::failed_with;
use crate::mapping::object_paths::UPLOADS;
use crate::mapping::stored_metadata::{DIRECTORY, DirectoryKind};

/// Maximum number of directories that are searched for an object.
const DIRECTORIES_MAX: usize = 10_000;

/// Whether a directory is an S3 object itself (a key that ends with `/`), or contains an object. Also true if it
/// has too many subdirectories to search, or some that the user may not read.
pub(crate) async fn may_have_objects(fs: &Gfs, directory: &Attributes) -> Result<bool> {
    // A directory that the gateway made is removed with its last object, so assume that it has one. Asking the
    // masters would cost a request for each of up to a thousand directories in a list.
    // Nobody knows what a volume that does not answer contains.
    if DirectoryKind::stored_with(directory).is_some() || directory.is_stub {
        return Ok(true);
    }
    let below = match fs.own_usage(directory.id).await {
        // The directory was removed meanwhile.
        Err(error) if failed_with!(error, NotFound) => return Ok(false),
        Err(error) if failed_with!(error, Denied) => return Ok(true),
        below => below?,
    };
    if below.files > 0 || !below.complete {
        return Ok(true);
    }
    if below.directories == 0 {
        return Ok(false);
    }
    match directories_if_no_objects(fs, directory.id).await {
        Err(error) if failed_with!(error, Denied) => Ok(true),
        found => Ok(found?.is_none()),
    }
}

/// All directories below `top`, parents first. `None` if they contain an object or a volume, or if there are too
/// many of them.
pub(crate) async fn directories_if_no_objects(fs: &Gfs, top: EntryId) -> Result<Option<Vec<Attributes>>> {
    let mut found: Vec<Attributes> = Vec::new();
    let mut at = top;
    for next in 0.. {
        let mut entries = fs.list(at).extended(DIRECTORY).stream();
        loop {
            let entry = match entries.try_next().await {
                // The directory was removed meanwhile.
                Err(error) if failed_with!(error, NotFound) => None,
                entry => entry?,
            };
            let Some(entry) = entry else { break };
            if entry.name == UPLOADS {
                continue;
            }
            let is_object =
                !entry.is_directory() || DirectoryKind::stored_with(&entry) == Some(DirectoryKind::Object);
            if is_object || entry.is_volume_top() || found.len() == DIRECTORIES_MAX {
                return Ok(None);
            }
            found.push(entry);
        }
        match found.get(next) {
            Some(directory) => at = directory.id,
            None => break,
        }
    }
    Ok(Some(found))
}
