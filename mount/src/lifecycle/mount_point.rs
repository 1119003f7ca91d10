//! The local directory at which a cluster is mounted.

use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::mpsc;
use std::time::Duration;

use crate::fuse::capabilities::REQUEST_BYTES_MAX;
use crate::lifecycle::attach;
use crate::lifecycle::start_and_stop::MountError;
use crate::mount_table::{self, MountTableEntry};
use crate::options::MountOptions;

/// How much the kernel reads ahead, in KiB. This is the size of two requests. Only root can raise the value.
const READ_AHEAD_KIB: u32 = 2 * REQUEST_BYTES_MAX / 1024;
/// Timeout for probing an existing mount. If it runs out, the mount's process is taken to be slow, not dead.
const TIMEOUT: Duration = Duration::from_secs(5);
/// At most this many dead mounts (their process has ended) are detached from a mount point before mounting.
const DEAD_MAX: u32 = 100;

/// A directory and this process's mount there.
#[derive(Clone, Debug)]
pub(crate) struct MountPoint {
    pub(crate) point: PathBuf,
    /// The device number of the mounted file system, which no other one has.
    device: (u32, u32),
}

impl MountPoint {
    /// Reads the device number of the mount just made, and raises its read-ahead. Fails if the mount is already gone.
    pub(crate) fn inspect(point: PathBuf) -> io::Result<Self> {
        let mounted = mount_table::mount_at(&point)?
            .filter(MountTableEntry::is_gfs)
            .ok_or(io::ErrorKind::NotConnected)?;
        let place = Self { point, device: mounted.device };
        if let Err(error) = place.raise_read_ahead() {
            tracing::debug!(%error, "can't raise the kernel's read-ahead: keeping its default");
        }
        Ok(place)
    }

    /// Raises the kernel's read-ahead. The default, 128 KiB, is too little for a network.
    fn raise_read_ahead(&self) -> io::Result<()> {
        let (major, minor) = self.device;
        std::fs::write(format!("/sys/class/bdi/{major}:{minor}/read_ahead_kb"), READ_AHEAD_KIB.to_string())
    }

    /// Makes `umount` run `umount.fuse.gfs`, which waits until closed files are saved. That needs an entry in the mount
    /// table of util-linux, or `umount` sees only the type `fuse`. Only root can add an entry.
    pub(crate) fn register_umount_helper(&self, source: &str) {
        if !rustix::process::geteuid().is_root() {
            return;
        }
        let mut add_entry = Command::new("mount");
        add_entry.args([
            "--fake",
            "--internal-only",
            "--no-canonicalize",
            "-t",
            mount_table::KIND,
            "-o",
            "_netdev",
        ]);
        let added = add_entry.args(["--source", source, "--target"]).arg(&self.point).output();
        if !added.as_ref().is_ok_and(|output| output.status.success()) {
            let point = self.point.display();
            tracing::warn!(%point, ?added, "umount won't wait until closed files are stored: run sync on this directory first");
        }
    }

    /// Detaches this process's mount. Leaves any other mount at the directory alone.
    pub(crate) fn detach_if_ours(&self) -> io::Result<()> {
        match mount_table::mount_at(&self.point)? {
            Some(mounted) if mounted.device == self.device => attach::detach(&self.point),
            Some(_) | None => Ok(()),
        }
    }
}

/// Detaches dead gfs mounts at a directory. Returns its path without symbolic links, and the mount to replace, if any.
/// Fails if the directory is missing, or has a mount that may not be replaced.
pub(crate) fn prepare_mount_point(
    point: &Path,
    options: &mut MountOptions,
) -> Result<(PathBuf, Option<MountTableEntry>), MountError> {
    let failed = |error| MountError::System { point: point.to_owned(), error };
    let resolved = resolve_links(point).map_err(failed)?;
    for _ in 0..DEAD_MAX {
        let Some(mounted) = mount_table::mount_at(&resolved).map_err(failed)? else { break };
        if mounted.is_gfs() && is_dead(&resolved) {
            // If the dead mount was read-only, perhaps after a remount, make the new one read-only too.
            if mounted.has_option("ro") {
                *options = options.clone().read_only();
            }
            attach::detach(&resolved).map_err(failed)?;
            tracing::warn!(point = %resolved.display(), "detached a mount whose process had exited");
        } else if options.replaces && mounted.may_be_gfs() {
            return Ok((resolved, Some(mounted)));
        } else if options.replaces || mounted.is_gfs() {
            let is_gfs = mounted.is_gfs();
            return Err(MountError::Occupied { point: resolved, mounted: mounted.source, is_gfs });
        } else {
            break;
        }
    }
    if !resolved.is_dir() {
        return Err(failed(io::ErrorKind::NotADirectory.into()));
    }
    Ok((resolved, None))
}

/// The path of a directory without symbolic links.
fn resolve_links(point: &Path) -> io::Result<PathBuf> {
    match point.canonicalize() {
        // A dead mount answers no calls, so resolve only its parent directory.
        Err(error) if error.kind() == io::ErrorKind::NotConnected => {
            let point = std::path::absolute(point)?;
            let (above, name) = point.parent().zip(point.file_name()).ok_or(error)?;
            Ok(above.canonicalize()?.join(name))
        }
        located => located,
    }
}

/// Runs a call on a mount point in another thread, because the call blocks while the mount's process hangs. `None`
/// after a timeout.
fn call_with_timeout<T: Send + 'static>(
    point: &Path,
    question: fn(&Path) -> io::Result<T>,
) -> Option<io::Result<T>> {
    let (answer, answered) = mpsc::sync_channel(1);
    let point = point.to_owned();
    std::thread::spawn(move || drop(answer.send(question(&point))));
    answered.recv_timeout(TIMEOUT).ok()
}

/// Whether the process of a mount has ended.
fn is_dead(point: &Path) -> bool {
    // Open the directory: `stat` may be answered from the kernel's cache, but an open always goes to the process.
    let answer = call_with_timeout(point, |point| std::fs::read_dir(point).map(drop));
    matches!(answer, Some(Err(error)) if error.kind() == io::ErrorKind::NotConnected)
}

/// Makes the old mount save all changes, so that its replacement shows them.
pub(crate) fn sync_old_mount(point: &Path) {
    if let Some(Err(error)) = call_with_timeout(point, |point| std::fs::File::open(point)?.sync_all()) {
        tracing::debug!(%error, "can't save the changes of the old mount before it is replaced");
    }
}

/// Changes the flags of the mount at a directory, for example to read-only.
pub fn remount(point: &Path, options: &MountOptions) -> Result<(), MountError> {
    let changed = resolve_links(point).and_then(|resolved| attach::change_flags(&resolved, options));
    changed.map_err(|error| MountError::System { point: point.to_owned(), error })
}

/// The options of the mount at a directory, if `gfs mount` may have made it. The kernel's mount table doesn't show
/// `--fast-close` or the memory limit, so these two have their defaults.
pub fn options_of_mount(point: &Path) -> Option<MountOptions> {
    let mounted = mount_table::mount_at(&resolve_links(point).ok()?).ok()??;
    mounted.may_be_gfs().then(|| MountOptions::of_mounted(&mounted))
}

/// Whether a directory has a gfs mount whose process has ended.
pub fn has_dead_mount(point: &Path) -> bool {
    let mounted = resolve_links(point)
        .ok()
        .and_then(|resolved| Some((mount_table::mount_at(&resolved).ok()??, resolved)));
    mounted.is_some_and(|(mounted, resolved)| mounted.is_gfs() && is_dead(&resolved))
}
