//! Directories and their entries, with the same calls for a cluster and for this machine.
//!
//! An entry is a name in an open directory, never a path. So no call follows a symbolic link, not even one that has
//! just replaced a directory.
//!
//! May use: nothing beside it.

mod change;
mod listing;
mod local;

use std::ffi::{OsStr, OsString};
use std::path::Path;

use anyhow::{Context, Result};
use gfs_client::fs::{At, Attributes, EntryId, Gfs};
use gfs_proto::path::PATH_DEPTH_MAX;

pub(crate) use self::listing::Listing;
use self::local::Handle;
use crate::copy::content::MeasuredFile;
use crate::copy::xattrs::ExtendedAttributes;
use crate::exit::IfFound;

/// Identifies a file within a cluster, or within this machine.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Inode {
    device: u64,
    pub(crate) number: u64,
}

#[derive(Clone)]
pub(crate) enum Directory {
    Local(Handle),
    Cluster(Gfs, EntryId),
}

#[derive(Clone)]
pub(crate) struct Entry {
    /// The top of a tree is `.` in itself.
    pub(crate) parent: Directory,
    pub(crate) name: OsString,
    pub(crate) inode: Inode,
    pub(crate) attributes: Box<Attributes>,
    /// False if the entry is known to have no extended attributes.
    may_have_xattrs: bool,
}

fn address(directory: EntryId, name: &OsStr) -> Result<At> {
    Ok((directory, name.to_str().context("the name is not UTF-8: rename it, or use --exclude")?).into())
}

impl Directory {
    /// Follows symbolic links: the user has named this path.
    pub(crate) fn open_local(path: &Path) -> Result<Self> {
        Ok(Self::Local(Handle::open_top(path)?))
    }

    pub(crate) fn cluster(&self) -> Option<&Gfs> {
        match self {
            Self::Local(_) => None,
            Self::Cluster(fs, _) => Some(fs),
        }
    }

    pub(crate) fn is_cluster_root(&self) -> bool {
        matches!(self, Self::Cluster(_, id) if *id == EntryId::ROOT)
    }

    /// Whether the inodes below both directories can be compared.
    pub(crate) fn shares_inodes_with(&self, other: &Self) -> bool {
        self.cluster().map(Gfs::cluster_id) == other.cluster().map(Gfs::cluster_id)
    }

    fn cluster_entry(&self, name: &OsStr, attributes: Attributes) -> Entry {
        Entry {
            parent: self.clone(),
            name: name.to_owned(),
            inode: Inode { device: 0, number: attributes.id.raw() },
            may_have_xattrs: attributes.is_file() || attributes.is_directory(),
            attributes: Box::new(attributes),
        }
    }

    pub(crate) async fn own_entry(&self) -> Result<Entry> {
        let name = OsStr::new(".");
        match self {
            Self::Local(handle) => handle.run(name, Handle::read_entry).await,
            Self::Cluster(fs, id) => Ok(self.cluster_entry(name, fs.attributes(*id).await?)),
        }
    }

    pub(crate) async fn look_up(&self, name: &OsStr) -> Result<Option<Entry>> {
        match self {
            Self::Local(handle) => handle.run(name, Handle::look_up).await,
            Self::Cluster(fs, id) => {
                let Ok(at) = address(*id, name) else { return Ok(None) };
                Ok(fs.attributes(at).await.if_found()?.map(|found| self.cluster_entry(name, found)))
            }
        }
    }

    /// Finds a file below this directory again. A cluster needs no path for that.
    pub(crate) async fn find_again(&self, path: &Path, inode: Inode) -> Result<Option<Entry>> {
        if let Self::Cluster(fs, _) = self {
            let found = fs.attributes(EntryId::from_raw(inode.number)).await.if_found()?;
            return Ok(found.map(|found| self.cluster_entry(OsStr::new(""), found)));
        }
        let mut entry = self.own_entry().await?;
        for name in path {
            let directory = entry.open_directory().await?;
            let Some(next) = directory.look_up(name).await? else { return Ok(None) };
            entry = next;
        }
        Ok((entry.inode == inode).then_some(entry))
    }

    /// Whether this directory is `top` or lies below it, as far as the user may see the directories above.
    pub(crate) async fn is_within(&self, top: &Entry) -> bool {
        let mut next = self.shares_inodes_with(&top.parent).then(|| self.clone());
        let mut last = None;
        for _ in 0..PATH_DEPTH_MAX {
            let Some(directory) = next else { break };
            let Ok(entry) = directory.own_entry().await else { break };
            if entry.inode == top.inode {
                return true;
            }
            if last.replace(entry.inode) == Some(entry.inode) {
                break;
            }
            next = match directory {
                Self::Local(handle) => handle.open_directory(OsStr::new("..")).ok().map(Self::Local),
                Self::Cluster(fs, _) if entry.attributes.is_volume_top() => {
                    let volumes = fs.volumes_below(top.attributes.id).await.unwrap_or_default();
                    return volumes.iter().any(|volume| volume.number == entry.attributes.volume());
                }
                Self::Cluster(fs, _) => entry.attributes.parent.map(|id| Self::Cluster(fs, id)),
            };
        }
        false
    }
}

impl Entry {
    pub(crate) fn is_directory(&self) -> bool {
        self.attributes.is_directory()
    }

    /// Whether this is the temporary file of a transfer that is running, or was killed.
    pub(crate) fn is_unfinished(&self) -> bool {
        let name = self.name.to_str().unwrap_or_default();
        !self.is_directory()
            && (gfs_client::is_unfinished(name) || crate::files::local_temp_file::is_temporary_name(name))
    }

    pub(crate) async fn open_directory(&self) -> Result<Directory> {
        Ok(match &self.parent {
            Directory::Local(handle) => {
                Directory::Local(handle.run(&self.name, Handle::open_directory).await?)
            }
            Directory::Cluster(fs, _) => Directory::Cluster(fs.clone(), self.attributes.id),
        })
    }

    /// Also returns the attributes that belong to the content: a local file may have been replaced since it was listed.
    pub(crate) async fn open_file(&self) -> Result<(MeasuredFile, Box<Attributes>)> {
        match &self.parent {
            Directory::Local(handle) => handle.run(&self.name, Handle::open_file).await,
            Directory::Cluster(fs, _) => {
                Ok((MeasuredFile::open(fs, &self.attributes).await?, self.attributes.clone()))
            }
        }
    }

    /// All extended attributes. Of a local entry, only those named `user.*` have their values.
    pub(crate) async fn read_xattrs(&self) -> Result<ExtendedAttributes> {
        match &self.parent {
            _ if !self.may_have_xattrs => Ok(ExtendedAttributes::new()),
            Directory::Local(handle) => handle.run(&self.name, Handle::read_xattrs).await,
            Directory::Cluster(fs, _) => Ok(fs.extended(self.attributes.id).await?),
        }
    }
}
