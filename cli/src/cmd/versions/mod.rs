//! What commands do with old versions and object locks (docs/use/versions.md).
//!
//! May use: nothing beside it.

pub(crate) mod list;
pub(crate) mod remove;
pub(crate) mod restore;
pub(crate) mod retain;
pub(crate) mod settings;

use gfs_client::fs::{Attributes, Error, Gfs, Versioning};

use crate::exit::failed_with;

/// The directory with versions that is at this path or above it. The path need not exist.
pub(crate) async fn directory_with_versions(fs: &Gfs, mut path: &str) -> Result<Option<Attributes>, Error> {
    let mut directory = loop {
        match fs.attributes(if path.is_empty() { "/" } else { path }).await {
            Ok(entry) if entry.is_directory() => break entry,
            Err(error) if !failed_with!(error, NotFound | NotADirectory) => return Err(error),
            Ok(_) | Err(_) => {}
        }
        let Some((above, _)) = path.rsplit_once('/') else { return Ok(None) };
        path = above;
    };
    // By ids, because the path may lead through links.
    while directory.versioning == Versioning::Off {
        let Some(parent) = directory.parent.filter(|_| !directory.is_volume_top()) else { return Ok(None) };
        directory = fs.attributes(parent).await?;
    }
    Ok(Some(directory))
}
