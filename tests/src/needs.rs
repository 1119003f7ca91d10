//! What integration tests may need of the machine, for [`crate::require`]. `.ci/setup` installs it.

use std::os::fd::AsRawFd;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use gfs_prerequisites::Prerequisite;
use rustix::mount::{MountFlags, UnmountFlags, mount, unmount};

use crate::disks::Disks;

/// A prerequisite of a test.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum Need {
    /// The test runs as root.
    Root,
    /// This user can mount a FUSE file system.
    Fuse,
    /// Servers can have [`Disks`] of their own.
    Disks,
    /// A program on the `PATH`.
    Program(&'static str),
    /// Python 3.9 or later, with `sqlite3`.
    Python,
    /// The library that [`faketime_library`] finds.
    Faketime,
}

impl Prerequisite for Need {
    fn obstacle(&self) -> Option<String> {
        match self {
            Self::Root => (!rustix::process::geteuid().is_root()).then(|| "needs root".to_owned()),
            Self::Fuse => probe_fuse().err().map(|error| format!("needs FUSE: {error:#}")),
            Self::Disks => Disks::obstacle(),
            Self::Program(name) => (!is_installed(name)).then(|| format!("needs the program {name}")),
            Self::Faketime => faketime_library().is_none().then(|| "needs the program faketime".to_owned()),
            Self::Python => {
                let probe = ["-c", "import sqlite3, sys; sys.exit(sys.version_info < (3, 9))"];
                let ran = Command::new("python3").args(probe).output();
                (!ran.is_ok_and(|ran| ran.status.success()))
                    .then(|| "needs python3 3.9 or later, with sqlite3".to_owned())
            }
        }
    }
}

/// What `LD_PRELOAD` must name to shift a program's clock. The program `faketime` is not asked: it fails if a killed
/// one with the same process id has left its semaphore behind.
pub fn faketime_library() -> Option<String> {
    let multiarch = format!("/usr/lib/{}-linux-gnu", std::env::consts::ARCH);
    let directories = [multiarch.as_str(), "/usr/lib64", "/usr/lib", "/usr/local/lib"];
    let mut paths = directories.iter().map(|directory| format!("{directory}/faketime/libfaketimeMT.so.1"));
    paths.find(|path| Path::new(path).is_file())
}

fn is_installed(program: &str) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).any(|directory| directory.join(program).is_file())
}

/// Mounts and unmounts a FUSE file system that nobody serves.
fn probe_fuse() -> Result<()> {
    let device = std::fs::File::options().read(true).write(true).open("/dev/fuse");
    let device = device.context("can't open /dev/fuse")?;
    let point = tempfile::tempdir()?;
    if !rustix::process::geteuid().is_root() {
        return probe_fusermount(point.path());
    }
    let options = format!("fd={},rootmode=40000,user_id=0,group_id=0", device.as_raw_fd());
    let options = std::ffi::CString::new(options)?;
    mount("probe", point.path(), "fuse", MountFlags::empty(), options.as_c_str()).context("can't mount")?;
    drop(device);
    Ok(unmount(point.path(), UnmountFlags::DETACH)?)
}

fn probe_fusermount(point: &Path) -> Result<()> {
    // fusermount3 sends the open device to the socket that `_FUSE_COMMFD` names.
    let (ours, theirs) = std::os::unix::net::UnixStream::pair()?;
    let socket = Stdio::from(std::os::fd::OwnedFd::from(theirs));
    let mounted = Command::new("fusermount3").arg(point).env("_FUSE_COMMFD", "0").stdin(socket).output();
    ensure!(
        mounted.context("can't run fusermount3 (package fuse3)")?.status.success(),
        "fusermount3 can't mount"
    );
    drop(ours);
    Command::new("fusermount3").arg("-uz").arg(point).output()?;
    Ok(())
}
