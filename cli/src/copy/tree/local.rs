//! Open directories of this machine. Calls name them through `/proc/self/fd`, so a rename above them changes nothing.

use std::ffi::OsStr;
use std::fs::{File, Metadata};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};

use anyhow::{Result, ensure};
use gfs_client::fs::EntryId;
use gfs_proto::id::ClusterId;
use rustix::fs::{Mode, OFlags, getxattr};

use super::errors::Replaced;
use super::local_attributes::{attributes_of, set_attributes};
use super::wanted::Wanted;
use super::xattrs::{self, ExtendedAttributes};
use super::{Directory, Entry, Identity, Inode, Spelling};
use crate::copy::content::Content;

static HAS_PROC: LazyLock<bool> = LazyLock::new(|| Path::new("/proc/self/fd").is_dir());

/// A descriptor that only identifies a directory or a file.
#[derive(Clone)]
pub(crate) struct Handle(Arc<Opened>);

struct Opened {
    file: File,
    /// Without `/proc`, as in some containers, this is the path by which the file was opened.
    path: PathBuf,
}

fn open(path: &Path, flags: OFlags) -> io::Result<File> {
    Ok(rustix::fs::open(path, flags | OFlags::CLOEXEC, Mode::empty())?.into())
}

fn flag_for_links(is_followed: bool) -> OFlags {
    if is_followed { OFlags::empty() } else { OFlags::NOFOLLOW }
}

fn inode_of(metadata: &Metadata) -> Inode {
    Inode { device: metadata.dev(), number: metadata.ino() }
}

/// The number of a removed inode goes to the next new one.
fn is_examined(metadata: &Metadata, entry: &Entry) -> bool {
    let found = attributes_of(metadata);
    (inode_of(metadata), found.created, found.kind)
        == (entry.inode, entry.attributes.created, entry.attributes.kind)
}

fn if_found<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(error) if error.downcast_ref().map(io::Error::kind) == Some(io::ErrorKind::NotFound) => Ok(None),
        result => result.map(Some),
    }
}

impl Handle {
    fn open(path: PathBuf, flags: OFlags) -> Result<Self> {
        let file = open(&path, flags | OFlags::PATH)?;
        let path = if *HAS_PROC { format!("/proc/self/fd/{}", file.as_raw_fd()).into() } else { path };
        Ok(Self(Arc::new(Opened { file, path })))
    }

    pub(super) fn open_top(path: &Path) -> Result<Self> {
        Self::open(path.to_owned(), OFlags::DIRECTORY)
    }

    /// Valid as long as this value exists.
    pub(super) fn path(&self) -> &Path {
        &self.0.path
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

    pub(super) fn open_directory(&self, name: &OsStr) -> Result<Self> {
        Self::open(self.path().join(name), OFlags::DIRECTORY | OFlags::NOFOLLOW)
    }

    fn open_examined(&self, entry: &Entry) -> Result<Self> {
        let opened = Self::open(self.path().join(&entry.name), flag_for_links(entry.is_followed))?;
        ensure!(is_examined(&opened.0.file.metadata()?, entry), Replaced);
        Ok(opened)
    }

    pub(super) fn open_examined_directory(&self, entry: &Entry) -> Result<(Directory, Identity)> {
        // Only this flag starts an automount, which gives the name another inode.
        let opened =
            Self::open(self.path().join(&entry.name), OFlags::DIRECTORY | flag_for_links(entry.is_followed))?;
        let metadata = opened.0.file.metadata()?;
        let inode = inode_of(&metadata);
        ensure!(is_examined(&metadata, entry) || !inode.is_on_device_of(entry.inode), Replaced);
        let identity = opened.identity_in_cluster().unwrap_or(Identity::Local(inode));
        Ok((Directory::Local(opened), identity))
    }

    /// `None` unless this is on a mount of a cluster.
    fn identity_in_cluster(&self) -> Option<Identity> {
        let mut value = [0; 64];
        let length = getxattr(self.path(), gfs_mount::IDENTITY_ATTRIBUTE, &mut value[..]).ok()?;
        let (cluster, id) = std::str::from_utf8(&value[..length]).ok()?.split_once(' ')?;
        Some(Identity::Cluster(ClusterId::from_hex(cluster)?, EntryId::from_raw(id.parse().ok()?)))
    }

    pub(super) fn open_examined_file(&self, entry: &Entry, reads_to_end: bool) -> Result<Content> {
        // A FIFO in the place of a file must not block the call.
        let waiting = if entry.attributes.is_file() { OFlags::NONBLOCK } else { OFlags::empty() };
        let file = open(
            &self.path().join(&entry.name),
            OFlags::RDONLY | flag_for_links(entry.is_followed) | waiting,
        )?;
        let metadata = file.metadata()?;
        let (now, before) = (attributes_of(&metadata), &entry.attributes);
        let is_same = is_examined(&metadata, entry)
            && (now.mode, now.owner, now.group) == (before.mode, before.owner, before.group);
        ensure!(is_same || !before.is_file(), Replaced);
        Content::from_local(file, &metadata, reads_to_end)
    }

    fn entry_of(&self, name: &OsStr, metadata: &Metadata, is_followed: bool) -> Result<Entry> {
        let (path, mut attributes) = (self.path().join(name), attributes_of(metadata));
        if metadata.is_symlink() {
            attributes.target = path.read_link()?.into_os_string().into_string().unwrap_or_default();
        }
        attributes.has_all_extended = !xattrs::may_have_any(&path, is_followed);
        let may_have_acl = !attributes.has_all_extended && !metadata.is_symlink();
        Ok(Entry {
            parent: Directory::Local(self.clone()),
            name: name.to_owned(),
            inode: inode_of(metadata),
            attributes,
            is_followed,
            bits_limited_by_acl: if may_have_acl { xattrs::bits_limited_by_acl(&path) } else { 0 },
        })
    }

    /// The target of a link is empty if it is not UTF-8.
    pub(super) fn read_entry(&self, name: &OsStr) -> Result<Entry> {
        self.entry_of(name, &self.path().join(name).symlink_metadata()?, false)
    }

    pub(super) fn look_up(&self, name: &OsStr) -> Result<Option<Entry>> {
        if_found(self.read_entry(name))
    }

    pub(super) fn look_up_followed(&self, name: &OsStr) -> Result<Option<Entry>> {
        if_found(
            self.path()
                .join(name)
                .metadata()
                .map_err(Into::into)
                .and_then(|found| self.entry_of(name, &found, true)),
        )
    }

    pub(super) fn spelling_of(&self, name: &OsStr) -> Result<Spelling> {
        let (folded, mut other) = (name.to_string_lossy().to_lowercase(), None);
        for listed in self.path().read_dir()? {
            let listed = listed?.file_name();
            if listed == name {
                return Ok(Spelling::Same);
            } else if listed.to_string_lossy().to_lowercase() == folded {
                other = Some(listed);
            }
        }
        // A name that has just vanished is not listed either.
        Ok(if self.look_up(name)?.is_some() { Spelling::Other(other) } else { Spelling::Same })
    }

    pub(super) fn read_xattrs(&self, name: &OsStr, is_followed: bool) -> Result<ExtendedAttributes> {
        let entry = Self::open(self.path().join(name), flag_for_links(is_followed))?;
        Ok(xattrs::read_all(entry.path()).map_err(io::Error::from)?)
    }

    /// An owner or extended attributes that the file system does not take are no error. The result shows them.
    pub(super) fn set_attributes(&self, entry: &Entry, wanted: &Wanted) -> Result<Entry> {
        let opened = self.open_examined(entry)?;
        // A link is changed through its name. That is safe, because the calls for it follow no link.
        let path = if entry.attributes.is_symlink() {
            self.path().join(&entry.name)
        } else {
            opened.path().to_owned()
        };
        let extended = set_attributes(&path, &entry.attributes, wanted)?;
        let mut changed = Entry { attributes: attributes_of(&opened.0.file.metadata()?), ..entry.clone() };
        changed.attributes.extended = extended;
        Ok(changed)
    }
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
        assert!(top.open_examined_directory(&listed).is_err());
        assert!(top.set_attributes(&listed, &Wanted::with_mode(0o700)).is_err());
    }

    #[test]
    fn entry_that_replaces_a_listed_one_is_neither_read_nor_changed() {
        let dir = tempfile::tempdir().unwrap();
        let (top, path) = (Handle::open_top(dir.path()).unwrap(), |name| dir.path().join(name));
        std::fs::write(path("a"), "public").unwrap();
        std::fs::write(path("b"), "secret").unwrap();
        let listed = top.read_entry(OsStr::new("a")).unwrap();
        std::fs::rename(path("b"), path("a")).unwrap();
        assert!(top.open_examined_file(&listed, false).is_err());
        assert!(top.set_attributes(&listed, &Wanted::with_mode(0o666)).is_err());
    }
}
