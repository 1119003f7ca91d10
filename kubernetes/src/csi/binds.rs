//! Binds a volume's mount into a pod's directory, and takes it away. Nothing here waits for a mount's process, and
//! nothing deletes a file.

use std::io;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use rustix::mount::{
    MountFlags, MountPropagationFlags, UnmountFlags, mount_bind, mount_change, mount_remount, unmount,
};

use super::published::Target;
use crate::node::directories::if_present;
use crate::node::mount_table::{MountTable, Mounted};

/// So many mounts on top of each other are removed in one call. The driver makes at most two.
const STACK_MAX: usize = 16;
/// The flags that a remount would clear.
const KEPT_FLAGS: [(&str, MountFlags); 4] = [
    ("nosuid", MountFlags::NOSUID),
    ("nodev", MountFlags::NODEV),
    ("noexec", MountFlags::NOEXEC),
    ("noatime", MountFlags::NOATIME),
];

#[derive(Debug)]
pub(super) struct Binder {
    /// A directory whose mounts only this container sees.
    scratch: Mutex<PathBuf>,
}

impl Binder {
    pub(super) fn new() -> Self {
        Self { scratch: Mutex::new(std::env::temp_dir().join("bind")) }
    }

    /// Binds by way of the scratch directory, for three reasons.
    ///
    /// - The node gets a copy of a mount as it is made. A later change to read-only would hold only in this container.
    /// - Direct binds of one mount are peers. A mount on top of one of them would appear in all pods, with its flags.
    /// - If the mount has ended meanwhile, the pod must not get the node's empty directory.
    pub(super) fn bind(&self, staged: &Mounted, target: &Target) -> io::Result<()> {
        let scratch = self.scratch.lock();
        make_directory(&scratch)?;
        mount_bind(&staged.point, &*scratch)?;
        let bound = bind_from_scratch(&scratch, staged, target);
        detach(&scratch).and(bound)
    }
}

fn bind_from_scratch(scratch: &Path, staged: &Mounted, target: &Target) -> io::Result<()> {
    mount_change(scratch, MountPropagationFlags::PRIVATE)?;
    if MountTable::read()?.top_at(scratch).is_none_or(|copy| !copy.is_gfs || copy.device != staged.device) {
        return Err(io::ErrorKind::NotConnected.into());
    }
    if target.is_read_only {
        let kept = KEPT_FLAGS.into_iter().filter(|(name, _)| staged.has_option(name)).map(|(_, flag)| flag);
        mount_remount(scratch, MountFlags::BIND | MountFlags::RDONLY | kept.collect(), "")?;
    }
    make_directory(&target.path)?;
    Ok(mount_bind(scratch, &target.path)?)
}

/// `create_dir_all` would look at the directory, which fails if it has a dead mount.
fn make_directory(path: &Path) -> io::Result<()> {
    match std::fs::create_dir(path) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        made => made,
    }
}

/// Unmounts the top mount at a directory, also if it is busy or dead.
pub(super) fn detach(point: &Path) -> io::Result<()> {
    Ok(unmount(point, UnmountFlags::DETACH | UnmountFlags::NOFOLLOW)?)
}

/// Unmounts all mounts of gfs at a directory. Fails at one of another kind.
pub(super) fn detach_all(point: &Path) -> io::Result<()> {
    for _ in 0..STACK_MAX {
        match MountTable::read()?.top_at(point) {
            None => return Ok(()),
            Some(top) if top.is_gfs => detach(point)?,
            Some(_) => {
                return Err(io::Error::other("something else is mounted there: unmount it on the node"));
            }
        }
    }
    Err(io::Error::other("too many mounts are stacked at this path to remove in one call: repeat the call"))
}

/// Removes a pod's directory only if it is empty. Deleting recursively would erase a volume that is still mounted there.
pub(super) fn remove_target(path: &Path) -> io::Result<()> {
    detach_all(path)?;
    if_present(std::fs::remove_dir(path)).map(drop)
}

/// The directory in which the kubelet binds the `subPath`s of a target, which is `POD/volumes/PLUGIN/VOLUME/mount`.
pub(super) fn subpaths_of(target: &Path) -> Option<PathBuf> {
    Some(target.ancestors().nth(4)?.join("volume-subpaths").join(target.parent()?.file_name()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directory_with_files_is_never_removed() {
        let directory = tempfile::tempdir().unwrap();
        let target = directory.path().join("mount");
        make_directory(&target).unwrap();
        std::fs::write(target.join("file"), "data").unwrap();
        assert_eq!(remove_target(&target).unwrap_err().kind(), io::ErrorKind::DirectoryNotEmpty);
        std::fs::remove_file(target.join("file")).unwrap();
        for _ in 0..2 {
            remove_target(&target).unwrap();
            assert!(!target.exists());
        }
    }

    #[test]
    fn subpaths_are_those_of_one_pod_and_volume() {
        let target = Path::new("/k/pods/uid/volumes/kubernetes.io~csi/photos/mount");
        assert_eq!(subpaths_of(target).unwrap(), Path::new("/k/pods/uid/volume-subpaths/photos"));
    }
}
