//! Detaches a data directory from its server, so that another server of the cluster can take it over with its replicas
//! (docs/run/operations.md, Move a disk).

use std::io;
use std::path::Path;

use gfs_proto::id::Uuid;
use gfs_proto::random::Random;

use super::open::LOCK_NAME;
use crate::store::files::Files;
use crate::store::formats::identity::{self, IdentityFile};
use crate::store::types::error::{Error, Result};

/// The files that [`detach`] may make.
pub(crate) const FILES_OF_DETACH: [&str; 3] = [identity::NAME, identity::NAME_OF_COPY, LOCK_NAME];

/// Detaches a directory, durably. `forget_keys` is called first, while no server can use the directory. Repeating the
/// call does no harm.
/// Fails with [`Error::Locked`] if a server uses the directory, [`Error::WrongDirectory`] if no server of a cluster ever
/// has; errors of the disk.
pub(crate) fn detach(
    files: &dyn Files,
    directory: &Path,
    random: &dyn Random,
    forget_keys: impl FnOnce() -> io::Result<()>,
) -> Result<()> {
    let disk = || directory.display().to_string();
    let load = || {
        let identity = IdentityFile::load(files, directory)?.filter(|identity| identity.cluster.is_some());
        identity.ok_or_else(|| Error::WrongDirectory {
            disk: disk(),
            reason: "no chunkserver of a cluster has used this directory: name a directory that was in a chunkserver's --data option"
                .into(),
        })
    };
    // Check the directory first: taking the lock would leave a lock file in a wrong one.
    load()?;
    let lock = files.lock(&directory.join(LOCK_NAME));
    let lock = lock.map_err(|error| Error::failed(directory, "opening", &error))?;
    let _lock = lock.ok_or_else(|| Error::Locked { disk: disk() })?;
    let identity = load()?;
    forget_keys().map_err(|error| Error::failed(directory, "removing the chunkserver's keys", &error))?;
    files.sync_directory(directory).map_err(|error| Error::failed(directory, "syncing", &error))?;
    identity.detached(Uuid::from_bytes(random.bits128())).save(files, directory)
}
