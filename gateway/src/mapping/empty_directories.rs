//! Whether directories contain objects. S3 has no directories: clients see only those with objects.

use futures::TryStreamExt;
use gfs_client::fs::{Attributes, EntryId, Gfs, Result};

use crate::error::{failed_with, if_present};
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
    match contents_of(fs, directory.id).await {
        Err(error) if failed_with!(error, Denied) => Ok(true),
        found => Ok(!matches!(found?, Contents::Directories(_))),
    }
}

/// What a search below a directory has found.
pub(crate) enum Contents {
    /// Nothing but these, parents first.
    Directories(Vec<Attributes>),
    /// The relative path of a symbolic link or a special file. Lists may leave it out.
    Special(String),
    /// An object, a volume, or too many directories.
    Other,
}

pub(crate) async fn contents_of(fs: &Gfs, top: EntryId) -> Result<Contents> {
    let mut found: Vec<Attributes> = Vec::new();
    let mut at = top;
    for next in 0.. {
        let mut entries = fs.list(at).extended(DIRECTORY).stream();
        // The directory may have been removed meanwhile.
        while let Some(entry) = if_present(entries.try_next().await)?.flatten() {
            if entry.name == UPLOADS {
                continue;
            }
            if !entry.is_directory() && !entry.is_file() {
                return Ok(Contents::Special(relative_path(&found, at, &entry.name)));
            }
            let is_object =
                !entry.is_directory() || DirectoryKind::stored_with(&entry) == Some(DirectoryKind::Object);
            if is_object || entry.is_volume_top() || found.len() == DIRECTORIES_MAX {
                return Ok(Contents::Other);
            }
            found.push(entry);
        }
        match found.get(next) {
            Some(directory) => at = directory.id,
            None => break,
        }
    }
    Ok(Contents::Directories(found))
}

/// `directories` has parents first.
fn relative_path(directories: &[Attributes], parent: EntryId, name: &str) -> String {
    let (mut path, mut parent) = (name.to_owned(), Some(parent));
    for directory in directories.iter().rev() {
        if parent == Some(directory.id) {
            (path, parent) = (format!("{}/{path}", directory.name), directory.parent);
        }
    }
    path
}
