//! Tells an empty drive from the bare mount point of one that is not mounted. Repair would fill the system's disk there.
//!
//! The *depth* of a directory is how far it is below the root of its file system. A mounted drive has 0, also through a bind mount
//! of a container. Without the drive the same path has more.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use crate::args::EmptyDrives;

/// What is known of the drives that are not empty.
pub(super) struct Surroundings {
    /// Their file systems.
    used: BTreeSet<u64>,
    /// The root file system, and those on which these drives are mounted.
    system: BTreeSet<u64>,
}

impl Surroundings {
    pub(super) fn of<'a>(drives: impl Iterator<Item = &'a Path> + Clone) -> Self {
        let beneath =
            |drive: &Path| drive.ancestors().filter_map(device_of).find(|it| Some(*it) != device_of(drive));
        let system = drives.clone().filter_map(beneath).chain(device_of(Path::new("/"))).collect();
        Self { used: drives.filter_map(device_of).collect(), system }
    }

    /// Guard unmounted_drive. `former_depth` is that of the drive that was at this position.
    pub(super) fn check_empty(
        &self,
        path: &Path,
        former_depth: Option<usize>,
        rule: EmptyDrives,
    ) -> Result<(), &'static str> {
        let is_on_system_disk = device_of(path)
            .is_some_and(|it| !self.used.is_empty() && self.system.contains(&it) && !self.used.contains(&it));
        let depth = depth_of(path).unwrap_or(0);
        match rule {
            EmptyDrives::Mounted if depth > 0 => {
                Err("is empty and not the root of a file system, so it is probably not mounted")
            }
            EmptyDrives::Auto if is_on_system_disk || former_depth.is_some_and(|former| depth > former) => {
                Err("is empty and seems not to be mounted (`--empty-drives any` turns this check off)")
            }
            EmptyDrives::Auto | EmptyDrives::Mounted | EmptyDrives::Any => Ok(()),
        }
    }
}

pub(super) fn device_of(path: &Path) -> Option<u64> {
    fs::metadata(path).ok().map(|found| found.dev())
}

/// The directory need not exist.
pub(super) fn depth_of(path: &Path) -> Option<usize> {
    let (missing, real) =
        path.ancestors().enumerate().find_map(|(up, at)| Some((up, fs::canonicalize(at).ok()?)))?;
    Some(missing + depth_in(&String::from_utf8_lossy(&fs::read("/proc/self/mountinfo").ok()?), &real)?)
}

pub(super) fn depth_in(mountinfo: &str, path: &Path) -> Option<usize> {
    let unescape = |field: &str| {
        PathBuf::from(field.replace("\\040", " ").replace("\\011", "\t").replace("\\134", "\\"))
    };
    let mounts = mountinfo.lines().filter_map(|line| {
        let mut fields = line.split(' ').skip(3);
        let (root, point) = (Path::new(fields.next()?), unescape(fields.next()?));
        Some((
            root.components().count().saturating_sub(1),
            path.strip_prefix(point).ok()?.components().count(),
        ))
    });
    // The nearest mount point, and of several mounts there the last one.
    mounts.rev().min_by_key(|(_, below)| *below).map(|(root, below)| root + below)
}

/// Where this user keeps a copy of the label of a store with these drives. If all drives are unmounted, nothing else tells that they
/// are not new.
pub(super) fn memo_file(paths: &[&Path]) -> Option<PathBuf> {
    let variable = |name| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    let state = variable("XDG_STATE_HOME").or_else(|| Some(variable("HOME")?.join(".local/state")))?;
    let sorted: BTreeSet<&[u8]> = paths.iter().map(|path| path.as_os_str().as_encoded_bytes()).collect();
    Some(state.join(format!("gfs/drives-{:08x}", crc32fast::hash(&Vec::from_iter(sorted).join(&0)))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn empty_directory_must_be_mounted_like_the_drives_before_and_beside_it() {
        let directory = tempfile::tempdir().unwrap();
        let (path, here) = (directory.path(), device_of(directory.path()).unwrap());
        let (depth, other) = (depth_of(path), here + 1);
        for (used, system, former, rule, is_taken) in [
            (here, here, depth, EmptyDrives::Auto, true),
            (other, other, None, EmptyDrives::Auto, true),
            (other, here, None, EmptyDrives::Auto, false),
            (other, other, Some(0), EmptyDrives::Auto, false),
            (other, here, Some(0), EmptyDrives::Any, true),
            (here, here, depth, EmptyDrives::Mounted, false),
        ] {
            let surroundings = Surroundings { used: [used].into(), system: [system].into() };
            assert_eq!(surroundings.check_empty(path, former, rule).is_ok(), is_taken, "{former:?} {rule:?}");
        }
    }

    #[test]
    fn depth_counts_from_the_root_of_the_file_system() {
        let mountinfo = "1 0 8:1 / / rw - ext4 /dev/sda1 rw\n\
                         2 1 8:16 / /data1 rw - xfs /dev/sdb rw\n\
                         3 1 8:1 /mnt/disk2 /data2 rw - ext4 /dev/sda1 rw\n\
                         4 1 8:1 /mnt/old /my\\040disk rw - ext4 /dev/sda1 rw\n\
                         5 4 8:32 / /my\\040disk rw - xfs /dev/sdc rw\n";
        let paths = ["/data1", "/data1/gfs", "/data2", "/data3", "/data10", "/my disk"];
        assert_eq!(paths.map(|path| depth_in(mountinfo, Path::new(path))), [0, 1, 2, 1, 1, 0].map(Some));
    }
}
