//! The system calls for local directories. They reach an open directory through `/proc/self/fd`.

use std::ffi::OsStr;
use std::fs::{File, Metadata, Permissions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Result, ensure};
use gfs_client::EntryKind;
use gfs_client::fs::{Attributes, EntryId, Kind};
use gfs_proto::time::UnixMs;
use rustix::fs::{AtFlags, CWD, FileType, Mode, OFlags, llistxattr, major, minor, utimensat};
use rustix::io::Errno;

use super::{Directory, Entry, Inode};
use crate::copy::content::MeasuredFile;
use crate::copy::preserve::{MODE_BITS, SET_ID, change_time, modification_time, timestamps_of};
use crate::copy::xattrs::{ExtendedAttributes, list_local_xattrs, read_local_xattrs, replace_local_xattrs};

const REPLACED: &str = "another program has just replaced it: run the command again";

/// A descriptor that only identifies a directory or a file.
#[derive(Clone)]
pub(crate) struct Handle(Arc<File>);

fn open(path: &Path, flags: OFlags) -> io::Result<File> {
    Ok(rustix::fs::open(path, flags | OFlags::CLOEXEC, Mode::empty())?.into())
}

impl Handle {
    pub(super) fn open_top(path: &Path) -> Result<Self> {
        let top = Self(Arc::new(open(path, OFlags::PATH | OFlags::DIRECTORY)?));
        ensure!(top.path().exists(), "/proc is missing: mount it");
        Ok(top)
    }

    /// Valid as long as this value exists.
    pub(super) fn path(&self) -> PathBuf {
        format!("/proc/self/fd/{}", self.0.as_raw_fd()).into()
    }

    /// Makes a call for a name in this directory, on a thread that may block.
    pub(super) fn run<T, F>(&self, name: &OsStr, call: F) -> futures::future::BoxFuture<'static, Result<T>>
    where
        T: Send + 'static,
        F: FnOnce(&Self, &OsStr) -> Result<T> + Send + 'static,
    {
        let (handle, name) = (self.clone(), name.to_owned());
        let task = tokio::task::spawn_blocking(move || call(&handle, &name));
        Box::pin(async move { task.await? })
    }

    fn open_entry(&self, name: &OsStr, flags: OFlags) -> Result<Self> {
        Ok(Self(Arc::new(open(&self.path().join(name), flags | OFlags::PATH | OFlags::NOFOLLOW)?)))
    }

    pub(super) fn open_directory(&self, name: &OsStr) -> Result<Self> {
        self.open_entry(name, OFlags::DIRECTORY)
    }

    pub(super) fn open_file(&self, name: &OsStr) -> Result<(MeasuredFile, Box<Attributes>)> {
        // A FIFO in the place of the file must not block the call.
        let file = open(&self.path().join(name), OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK)?;
        let metadata = file.metadata()?;
        ensure!(metadata.is_file(), REPLACED);
        Ok((MeasuredFile::from_local(file, metadata.len())?, attributes_of(&metadata)))
    }

    /// The target of a link is empty if it is not UTF-8.
    pub(super) fn read_entry(&self, name: &OsStr) -> Result<Entry> {
        let path = self.path().join(name);
        let metadata = path.symlink_metadata()?;
        let mut attributes = attributes_of(&metadata);
        if metadata.is_symlink() {
            attributes.target = path.read_link()?.into_os_string().into_string().unwrap_or_default();
        }
        // Any name is too long for this.
        let no_room: &mut [u8] = &mut [0];
        Ok(Entry {
            parent: Directory::Local(self.clone()),
            name: name.to_owned(),
            inode: Inode { device: metadata.dev(), number: metadata.ino() },
            attributes,
            may_have_xattrs: !matches!(llistxattr(&path, no_room), Ok(0) | Err(Errno::NOTSUP)),
        })
    }

    pub(super) fn look_up(&self, name: &OsStr) -> Result<Option<Entry>> {
        match self.read_entry(name) {
            Err(error) if error.downcast_ref().map(io::Error::kind) == Some(io::ErrorKind::NotFound) => {
                Ok(None)
            }
            read => read.map(Some),
        }
    }

    pub(super) fn read_xattrs(&self, name: &OsStr) -> Result<ExtendedAttributes> {
        let entry = self.open_entry(name, OFlags::empty())?;
        let mut found = read_local_xattrs(&entry.path()).map_err(io::Error::from)?;
        for name in list_local_xattrs(&entry.path())?.split(|byte| *byte == 0).filter(|name| !name.is_empty())
        {
            found.entry(std::str::from_utf8(name).unwrap_or("not UTF-8").to_owned()).or_default();
        }
        Ok(found)
    }

    pub(super) fn set_mode_of_directory(&self, name: &OsStr, mode: u32) -> Result<()> {
        let directory = self.open_directory(name)?;
        Ok(std::fs::set_permissions(directory.path(), Permissions::from_mode(mode))?)
    }

    /// An owner or extended attributes that the file system does not take are no error. The result shows them.
    pub(super) fn set_attributes(&self, name: &OsStr, wanted: &Attributes) -> Result<Entry> {
        let entry = self.open_entry(name, OFlags::empty())?;
        ensure!(kind_of(&entry.0.metadata()?) == wanted.kind, REPLACED);
        let path = entry.path();
        let extended = match replace_local_xattrs(&path, &wanted.extended) {
            Ok(()) => wanted.extended.clone(),
            Err(Errno::NOTSUP | Errno::NOSPC | Errno::TOOBIG | Errno::RANGE) => ExtendedAttributes::new(),
            Err(error) => return Err(io::Error::from(error).into()),
        };
        let is_owned = chown(&path, wanted.owner, wanted.group).is_ok();
        if !wanted.is_symlink() {
            let mode = if is_owned { wanted.mode } else { wanted.mode & !SET_ID };
            std::fs::set_permissions(&path, Permissions::from_mode(mode))?;
        }
        utimensat(CWD, &path, &timestamps_of(wanted), AtFlags::empty()).map_err(io::Error::from)?;
        let mut changed = self.read_entry(name)?;
        changed.attributes.extended = extended;
        Ok(changed)
    }
}

fn kind_of(local: &Metadata) -> Kind {
    match FileType::from_raw_mode(local.mode()) {
        FileType::RegularFile | FileType::Unknown => Kind::File,
        FileType::Directory => Kind::Directory,
        FileType::Symlink => Kind::Symlink,
        FileType::Fifo => Kind::Fifo,
        FileType::Socket => Kind::Socket,
        FileType::CharacterDevice => Kind::CharacterDevice,
        FileType::BlockDevice => Kind::BlockDevice,
    }
}

fn attributes_of(local: &Metadata) -> Box<Attributes> {
    let mut entry = Attributes::from(gfs_client::Entry {
        id: EntryId::ROOT,
        kind: EntryKind::File,
        name: String::new(),
        created: UnixMs::from_raw(0),
        modified: UnixMs::from_raw(0),
        replication: 0,
        chunk_count: 0,
    });
    entry.kind = kind_of(local);
    (entry.length, entry.settled) = (Some(local.len()), true);
    (entry.modified, entry.changed) = (modification_time(local), change_time(local));
    (entry.mode, entry.owner, entry.group) = (local.mode() & MODE_BITS, Some(local.uid()), Some(local.gid()));
    entry.links = u32::try_from(local.nlink()).unwrap_or(u32::MAX);
    if matches!(entry.kind, Kind::CharacterDevice | Kind::BlockDevice) {
        entry.device = Some((major(local.rdev()), minor(local.rdev())));
    }
    Box::new(entry)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn link_that_replaces_a_listed_entry_is_not_followed() {
        let dir = tempfile::tempdir().unwrap();
        let (top, name) = (Handle::open_top(dir.path()).unwrap(), OsStr::new("a"));
        std::fs::create_dir(dir.path().join("a")).unwrap();
        std::fs::create_dir_all(dir.path().join("outside/secret")).unwrap();
        let (listed, opened) = (top.read_entry(name).unwrap(), top.open_directory(name).unwrap());
        std::fs::rename(dir.path().join("a"), dir.path().join("moved")).unwrap();
        std::os::unix::fs::symlink("outside", dir.path().join("a")).unwrap();
        assert!(opened.look_up(OsStr::new("secret")).unwrap().is_none());
        assert!(top.open_directory(name).is_err());
        assert!(top.set_attributes(name, &listed.attributes).is_err());
    }
}
