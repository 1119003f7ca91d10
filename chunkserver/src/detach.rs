//! Detaches a data directory on this machine from its chunkserver.

use std::os::unix::fs::{MetadataExt, lchown};
use std::path::Path;

use gfs_proto::access::forget_credentials;
use gfs_proto::random::SystemRandom;
use gfs_proto::{Error, Result};

use crate::store::files::RealFiles;
use crate::store::{self, FILES_OF_DETACH};

/// Lets any chunkserver of the same cluster take a directory over with its replicas. The directory loses the keys of its
/// former server.
pub fn detach_directory(directory: &Path) -> Result<()> {
    store::detach(&RealFiles, directory, &SystemRandom, || forget_credentials(directory)).map_err(
        |error| {
            if matches!(error, store::Error::Locked { .. }) {
                Error::bad_argument(format!("{error}: stop its chunkserver first"))
            } else if matches!(error, store::Error::WrongDirectory { .. }) {
                Error::bad_argument(error)
            } else {
                error.into()
            }
        },
    )?;
    if !rustix::process::geteuid().is_root() {
        return Ok(());
    }
    // The server usually runs as another user, who must be able to write these files.
    let given_back = std::fs::metadata(directory).and_then(|owner| {
        FILES_OF_DETACH
            .iter()
            .try_for_each(|name| lchown(directory.join(name), Some(owner.uid()), Some(owner.gid())))
    });
    given_back.map_err(|error| {
        Error::unavailable(format!(
            "{}: the disk was detached, but its new files could not be given to the directory's owner, who may be unable to access them: {error}",
            directory.display()
        ))
    })
}
