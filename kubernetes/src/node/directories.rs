//! Where the driver and the mounter keep their files on the node. Programs of different releases share these names.

use std::fs::{DirBuilder, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use super::volume_id::VolumeId;

#[derive(clap::Args, Clone, Debug)]
pub(crate) struct Directories {
    /// The name of the CSI driver
    #[arg(long, value_name = "NAME")]
    pub(crate) driver: String,
    /// The kubelet's directory, at the same path as on the node
    #[arg(long, value_name = "DIR", default_value = "/var/lib/kubelet")]
    pub(crate) kubelet_directory: PathBuf,
    /// A directory that driver and mounter share, and that is empty after the node has booted; it has the volumes' tokens
    #[arg(long, value_name = "DIR", default_value = "/run/gfs")]
    pub(crate) run_directory: PathBuf,
}

impl Directories {
    fn plugin(&self) -> PathBuf {
        self.kubelet_directory.join("plugins").join(&self.driver)
    }

    pub(crate) fn driver_socket(&self) -> PathBuf {
        self.plugin().join("csi.sock")
    }

    /// The kubelet sends this path, escaped, as the `:authority` of its calls. tonic refuses that, unless an `@` makes
    /// the escaped part a user's name (hyperium/h2#487).
    pub(crate) fn registration_socket(&self) -> PathBuf {
        self.kubelet_directory.join("plugins_registry").join(format!("{}@reg.sock", self.driver))
    }

    pub(crate) fn mounter_socket(&self) -> PathBuf {
        self.run_directory.join("mounter.sock")
    }

    /// The `gfs` of the newest driver.
    pub(crate) fn program(&self) -> PathBuf {
        self.plugin().join("gfs")
    }

    /// Has a directory for each volume, with the changes that its mount could not save.
    pub(crate) fn unsaved(&self) -> PathBuf {
        self.plugin().join("unsaved")
    }

    /// Has a directory of the mounter for each volume.
    pub(crate) fn mounted(&self) -> PathBuf {
        self.run_directory.join("mounted")
    }

    /// A mount reads this file again when its token is refused.
    pub(crate) fn token(&self, volume: &VolumeId) -> PathBuf {
        self.mounted().join(volume.as_str()).join("token")
    }

    /// Has a file of the driver for each volume.
    pub(crate) fn published(&self) -> PathBuf {
        self.run_directory.join("published")
    }
}

/// The volumes that have an entry in a directory.
pub(crate) fn volumes_in(directory: &Path) -> io::Result<Vec<VolumeId>> {
    let mut volumes = Vec::new();
    for entry in if_present(std::fs::read_dir(directory))?.into_iter().flatten() {
        volumes.extend(entry?.file_name().to_str().and_then(|name| VolumeId::parse(name).ok()));
    }
    volumes.sort();
    Ok(volumes)
}

pub(crate) fn if_present<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

/// Makes the directories above a file, for this user alone.
pub(crate) fn make_parent(file: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(file.parent().unwrap_or(file))
}

/// The name under which a file is written. It is not the name of a volume.
pub(crate) fn unfinished(file: &Path) -> PathBuf {
    file.with_file_name(format!(".{}", file.file_name().unwrap_or_default().display()))
}

/// Writes a file that only this user can read. A kill leaves the old content or the new.
pub(crate) fn replace_file(file: &Path, content: &[u8]) -> io::Result<()> {
    make_parent(file)?;
    let new = unfinished(file);
    OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&new)?.write_all(content)?;
    std::fs::rename(new, file)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_of_a_killed_writer_is_no_volume() {
        let directory = tempfile::tempdir().unwrap();
        replace_file(&directory.path().join("a"), b"").unwrap();
        std::fs::write(unfinished(&directory.path().join("b")), b"").unwrap();
        assert_eq!(volumes_in(directory.path()).unwrap(), [VolumeId::parse("a").unwrap()]);
        assert_eq!(volumes_in(&directory.path().join("missing")).unwrap(), []);
    }
}
