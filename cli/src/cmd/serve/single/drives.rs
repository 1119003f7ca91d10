//! All drives of `gfs single`: which of them can be used, and the small files of which each has a copy.

use std::collections::BTreeSet;
use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow, bail};
use gfs_master::identity;
use gfs_proto::files::replace_private_file;

use super::directory::{self, DataDirectory, InUse};
use crate::config::single::{Redundancy, ServerAddress, WantedDrive};
use crate::exit::{message_of, usage_error};

/// A usable drive, and the addresses of its servers.
pub(super) struct Drive {
    pub(super) directory: DataDirectory,
    pub(super) master: Option<ServerAddress>,
    pub(super) chunkserver: ServerAddress,
}

impl Drive {
    /// The address of its master, if that has joined the cluster.
    pub(super) fn joined_master(&self) -> Option<&str> {
        self.master.as_ref().filter(|_| self.directory.has_cluster()).map(|address| &*address.advertise)
    }
}

/// A drive that the servers start without.
struct UnusableDrive {
    path: PathBuf,
    error: anyhow::Error,
}

pub(super) struct Drives {
    /// Never empty.
    pub(super) usable: Vec<Drive>,
    unusable: Vec<UnusableDrive>,
    /// Whether this start makes the cluster.
    pub(super) is_new: bool,
}

impl Drives {
    /// A new store needs all its drives. An existing one starts without those that have failed.
    pub(super) fn open(wanted: &[WantedDrive]) -> Result<Self> {
        let paths: Vec<&Path> = wanted.iter().map(|drive| drive.path.as_path()).collect();
        for (path, number) in paths.iter().zip(1..) {
            directory::refuse_data_of_others(path)?;
            directory::check_drive_number(path, number)?;
            directory::check_drive_count(path, paths.len())?;
        }
        refuse_several_clusters(&paths)?;
        let is_new = !paths.iter().any(|path| identity::has_started(&path.join(directory::MASTER)));
        if is_new {
            paths.iter().copied().try_for_each(directory::refuse_chunks_without_master)?;
        }
        let used: BTreeSet<u64> = paths
            .iter()
            .filter(|path| directory::was_used(path))
            .filter_map(|path| device_of(path))
            .collect();
        let mut drives = Self { usable: Vec::new(), unusable: Vec::new(), is_new };
        for (WantedDrive { path, master, chunkserver }, number) in wanted.iter().cloned().zip(1..) {
            let mounted = if is_new { Ok(()) } else { check_mounted(&path, &used) };
            match mounted.and_then(|()| DataDirectory::open(path.clone(), number)) {
                Ok(directory) => drives.usable.push(Drive { directory, master, chunkserver }),
                Err(error) if is_new || error.is::<InUse>() => return Err(error),
                Err(error) => drives.unusable.push(UnusableDrive { path, error }),
            }
        }
        if is_new {
            drives.directories().try_for_each(DataDirectory::remove_credentials)?;
        } else if drives.usable.iter().all(|drive| drive.joined_master().is_none()) {
            let first = drives.unusable.into_iter().next();
            return Err(first.map_or_else(
                || anyhow!("none of the first drives has a master: give all drives"),
                |drive| drive.error,
            ));
        }
        drives.write_to_each(|directory| directory.raise_drive_count(drives.usable.len()))?;
        Ok(drives)
    }

    pub(super) fn directories(&self) -> impl Iterator<Item = &DataDirectory> {
        self.usable.iter().map(|drive| &drive.directory)
    }
    pub(super) fn are_several(&self) -> bool {
        self.usable.len() + self.unusable.len() > 1
    }
    pub(super) fn redundancy(&self) -> Redundancy {
        Redundancy::of(self.usable.len() + self.unusable.len())
    }
    /// The addresses of the masters on the usable drives.
    pub(super) fn masters(&self) -> Vec<String> {
        self.usable.iter().filter_map(|drive| Some(drive.master.as_ref()?.advertise.clone())).collect()
    }

    pub(super) fn log_problems(&self) {
        for UnusableDrive { path, error } in &self.unusable {
            tracing::error!(
                drive = %path.display(), error = message_of(error),
                "starting without a drive: mount it, or an empty one in its place, and restart"
            );
        }
        let devices: BTreeSet<_> = self.directories().map(|directory| device_of(directory.path())).collect();
        if devices.len() < self.usable.len() {
            tracing::warn!(
                "some drives share a file system, and would fail together: give each a disk of its own"
            );
        } else if self.are_several() && devices.contains(&device_of(Path::new("/"))) {
            tracing::warn!("one drive is on the root file system: check that its disk is mounted");
        }
        self.directories().for_each(DataDirectory::warn_of_other_files);
    }

    /// Tells other commands where the gateway and the token are.
    pub(super) fn announce(&self, s3: SocketAddr) -> Result<()> {
        self.write_to_each(|directory| directory.announce(s3))?;
        directory::point_link_to(self.usable[0].directory.path());
        Ok(())
    }

    /// Gives each drive a copy of a token file.
    pub(super) fn share_token(&self, file: &Path) -> Result<()> {
        let content = fs::read(file).with_context(|| format!("can't read {}", file.display()))?;
        self.write_to_each(|directory| {
            let copy = directory.path().join(file.file_name().unwrap_or_default());
            if fs::read(&copy).is_ok_and(|old| old == content) {
                return Ok(());
            }
            // An outdated copy must not stay, because the gateway takes the first that it can read.
            replace_private_file(&copy, &content, None)
                .inspect_err(|_| drop(fs::remove_file(&copy)))
                .with_context(|| format!("can't write {}", copy.display()))
        })
    }

    /// Fails only if `write` fails for all drives.
    pub(super) fn write_to_each(&self, write: impl Fn(&DataDirectory) -> Result<()>) -> Result<()> {
        let mut errors: Vec<anyhow::Error> =
            self.directories().filter_map(|directory| write(directory).err()).collect();
        if errors.len() == self.usable.len() {
            return Err(errors.remove(0));
        }
        for error in &errors {
            tracing::warn!(error = message_of(error), "can't write to a drive");
        }
        Ok(())
    }
}

fn device_of(path: &Path) -> Option<u64> {
    fs::metadata(path).ok().map(|found| found.dev())
}

/// Guard unmounted_drive: a bare mount point looks like a new drive, and repair would fill the system's disk.
/// `used` has the devices of the drives that are not new.
fn check_mounted(path: &Path, used: &BTreeSet<u64>) -> Result<()> {
    let device = fs::metadata(path).with_context(|| format!("can't open {}", path.display()))?.dev();
    if Some(device) == device_of(Path::new("/")) && !used.contains(&device) {
        bail!("{} is empty and on the root file system, unlike the other drives", path.display());
    }
    Ok(())
}

fn refuse_several_clusters(paths: &[&Path]) -> Result<()> {
    let mut clusters = paths
        .iter()
        .filter_map(|path| Some((path, identity::member_of(&path.join(directory::MASTER))?.cluster)));
    if let Some((first, cluster)) = clusters.next()
        && let Some((other, _)) = clusters.find(|(_, other)| *other != cluster)
    {
        return Err(usage_error(format!(
            "{} and {} belong to different stores: replace the wrong one with an empty drive",
            first.display(),
            other.display()
        )));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bare_mount_point_is_not_a_new_drive() {
        let root = Path::new("/");
        let device = device_of(root).unwrap();
        assert!(check_mounted(root, &BTreeSet::from([device + 1])).is_err());
        assert!(check_mounted(root, &BTreeSet::from([device, device + 1])).is_ok());
    }
}
