//! Attaches file systems to local directories and detaches them: with the calls of the kernel, or with `fusermount3`
//! for plain users.

use std::ffi::CString;
use std::io::{self, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use rustix::fs::{CWD, Mode, OFlags};
use rustix::io::Errno;
use rustix::mount::{
    FsMountFlags, FsOpenFlags, MountAttrFlags, MountFlags, MoveMountFlags, UnmountFlags, fsconfig_create,
    fsconfig_set_flag, fsconfig_set_string, fsmount, fsopen, move_mount,
};
use rustix::net::{RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, recvmsg};

use crate::mount_table::KIND;
use crate::options::MountOptions;

/// The process that opens this device receives the kernel's FUSE requests.
const DEVICE: &str = "/dev/fuse";
/// The mount helpers of FUSE 3 and 2, for unprivileged users.
const HELPERS: [&str; 2] = ["fusermount3", "fusermount"];
/// Environment variable that overrides the helper's path.
const HELPER_VARIABLE: &str = "FUSERMOUNT_PATH";
/// Flags that the kernel keeps for the whole file system, and their names.
const SHARED: [(MountFlags, &str); 3] =
    [(MountFlags::RDONLY, "ro"), (MountFlags::SYNCHRONOUS, "sync"), (MountFlags::DIRSYNC, "dirsync")];
/// Flags that the kernel keeps for each mount.
const OWN: [(MountFlags, MountAttrFlags); 5] = [
    (MountFlags::RDONLY, MountAttrFlags::MOUNT_ATTR_RDONLY),
    (MountFlags::NOSUID, MountAttrFlags::MOUNT_ATTR_NOSUID),
    (MountFlags::NODEV, MountAttrFlags::MOUNT_ATTR_NODEV),
    (MountFlags::NOEXEC, MountAttrFlags::MOUNT_ATTR_NOEXEC),
    (MountFlags::NOATIME, MountAttrFlags::MOUNT_ATTR_NOATIME),
];

fn open_device() -> io::Result<OwnedFd> {
    Ok(rustix::fs::open(DEVICE, OFlags::RDWR | OFlags::CLOEXEC, Mode::empty())?)
}

/// The FUSE mount parameters: key-value pairs, and flags.
fn fuse_parameters(
    device: &OwnedFd,
    options: &MountOptions,
) -> (Vec<(&'static str, String)>, Vec<&'static str>) {
    let values = vec![
        ("fd", device.as_raw_fd().to_string()),
        ("rootmode", "40000".to_owned()),
        ("user_id", rustix::process::getuid().as_raw().to_string()),
        ("group_id", rustix::process::getgid().as_raw().to_string()),
    ];
    let mut names = vec!["default_permissions"];
    if options.others {
        names.push("allow_other");
    }
    (values, names)
}

/// Mounts a file system at a directory. Returns the `/dev/fuse` descriptor from which its requests are read.
pub(crate) fn attach(point: &Path, options: &MountOptions) -> io::Result<OwnedFd> {
    let device = open_device()?;
    let (values, names) = fuse_parameters(&device, options);
    let mut words: Vec<String> = values.into_iter().map(|(name, value)| format!("{name}={value}")).collect();
    words.extend(names.into_iter().map(str::to_owned));
    let words = CString::new(words.join(","))?;
    match rustix::mount::mount(options.source.as_str(), point, KIND, options.flags, words.as_c_str()) {
        Ok(()) => Ok(device),
        Err(Errno::PERM) => attach_with_fusermount(point, options),
        Err(error) => Err(error.into()),
    }
}

/// Creates a file system that is not mounted yet. Returns its device, and the mount for [`replace_mount`]. Fails before
/// Linux 5.2 and for unprivileged users.
pub(crate) fn create_detached(options: &MountOptions) -> io::Result<(OwnedFd, OwnedFd)> {
    let device = open_device()?;
    let context = fsopen("fuse", FsOpenFlags::FSOPEN_CLOEXEC)?;
    let (values, names) = fuse_parameters(&device, options);
    fsconfig_set_string(&context, "source", options.source.as_str())?;
    fsconfig_set_string(&context, "subtype", "gfs")?;
    for (name, value) in values {
        fsconfig_set_string(&context, name, value)?;
    }
    let shared = SHARED.into_iter().filter(|(flag, _)| options.flags.contains(*flag)).map(|(_, name)| name);
    for name in names.into_iter().chain(shared) {
        fsconfig_set_flag(&context, name)?;
    }
    fsconfig_create(&context)?;
    let own = OWN.into_iter().filter(|(flag, _)| options.flags.contains(*flag)).map(|(_, own)| own);
    Ok((device, fsmount(&context, FsMountFlags::FSMOUNT_CLOEXEC, own.collect())?))
}

/// Replaces the mount at a directory with one from `create_detached`. This is atomic since Linux 6.5. On older
/// kernels, programs see the underlying local directory for a moment.
pub(crate) fn replace_mount(mount: &OwnedFd, point: &Path) -> io::Result<()> {
    let flags = MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH;
    let beneath = move_mount(mount, "", CWD, point, flags | MoveMountFlags::MOVE_MOUNT_BENEATH);
    detach(point)?;
    if let Err(error) = beneath {
        tracing::debug!(%error, "can't mount below another mount");
        move_mount(mount, "", CWD, point, flags)?;
    }
    Ok(())
}

/// Unmounts lazily: files that are open stay usable.
pub(crate) fn detach(point: &Path) -> io::Result<()> {
    match rustix::mount::unmount(point, UnmountFlags::DETACH | UnmountFlags::NOFOLLOW) {
        Err(Errno::PERM) => {
            let output = Command::new(find_fusermount()?).args(["-u", "-z", "--"]).arg(point).output()?;
            if output.status.success() { Ok(()) } else { Err(helper_error(&output.stderr)) }
        }
        detached => Ok(detached?),
    }
}

/// Changes a mount's flags, for example to read-only.
pub(crate) fn change_flags(point: &Path, options: &MountOptions) -> io::Result<()> {
    Ok(rustix::mount::mount_remount(point, options.flags, "")?)
}

fn attach_with_fusermount(point: &Path, options: &MountOptions) -> io::Result<OwnedFd> {
    let (socket, theirs) = UnixStream::pair()?;
    let mut command = Command::new(find_fusermount()?);
    command.arg("-o").arg(options.to_option_words().join(",")).arg("--").arg(point);
    // `fusermount` sends the descriptor of `/dev/fuse` through this socket, which it gets as its standard input.
    command.env("_FUSE_COMMFD", "0").stdin(OwnedFd::from(theirs));
    command.stdout(Stdio::null()).stderr(Stdio::piped());
    let child = command.spawn()?;
    drop(command);
    let device = receive_descriptor(&socket);
    let output = child.wait_with_output()?;
    device.ok_or_else(|| helper_error(&output.stderr))
}

fn receive_descriptor(socket: &UnixStream) -> Option<OwnedFd> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let mut byte = [0];
    recvmsg(socket, &mut [IoSliceMut::new(&mut byte)], &mut control, RecvFlags::CMSG_CLOEXEC).ok()?;
    control.drain().find_map(|message| {
        if let RecvAncillaryMessage::ScmRights(mut files) = message { files.next() } else { None }
    })
}

fn helper_error(text: &[u8]) -> io::Error {
    let text = String::from_utf8_lossy(text).trim().to_owned();
    // `fusermount` gives only a text. Assume missing permission: a missing directory was ruled out earlier.
    io::Error::new(io::ErrorKind::PermissionDenied, text)
}

fn find_fusermount() -> io::Result<PathBuf> {
    if let Some(path) = std::env::var_os(HELPER_VARIABLE) {
        return Ok(path.into());
    }
    let paths = std::env::var_os("PATH").unwrap_or_default();
    let directories: Vec<PathBuf> =
        std::env::split_paths(&paths).chain(["/usr/bin".into(), "/bin".into()]).collect();
    let candidates =
        HELPERS.iter().flat_map(|name| directories.iter().map(move |directory| directory.join(name)));
    candidates.into_iter().find(|path| path.exists()).ok_or_else(|| io::ErrorKind::PermissionDenied.into())
}
