//! Directories and their entries, with the same calls for a cluster and for this machine.
//!
//! An entry is a name in an open directory, not a path. So no call follows a symbolic link unless it is asked to, not even one that has
//! just replaced a directory.
//!
//! May use: `content`, `holes`, `meter`.

mod change;
mod errors;
mod listing;
mod local;
pub(crate) mod local_attributes;
pub(crate) mod wanted;
mod xattrs;

use std::ffi::{OsStr, OsString};
use std::path::Path;
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use anyhow::{Context, Result};
use gfs_client::fs::{At, Attributes, EntryId, Gfs};
use gfs_proto::id::ClusterId;
use gfs_proto::path::PATH_DEPTH_MAX;

pub(crate) use self::change::{IfTaken, NewLocalFile};
pub(super) use self::errors::{has_too_many_links, is_local_disk_full, is_name_taken, is_refusal};
pub(crate) use self::listing::{Listed, Listing};
use self::local::Handle;
pub(crate) use self::xattrs::ExtendedAttributes;
use super::content::Content;
use crate::exit::IfFound;
use crate::files::remote_path::join_path;

pub(super) const NOT_UTF8: &str = "the name is not UTF-8: rename it";

/// Identifies a file within a cluster, or within this machine.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Inode {
    /// The device number of a local file system, or the number of a cluster's metadata volume.
    device: u64,
    pub(super) number: u64,
}

impl Inode {
    pub(super) fn is_on_device_of(self, other: Self) -> bool {
        self.device == other.device
    }
}

/// Distinguishes an entry from a later one with the same name. For a local file it includes the creation time, because file
/// systems reuse inode numbers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Fingerprint(u64);

/// Identifies a directory, however it was reached. One on a mount of a cluster counts as a directory of that cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Identity {
    Local(Inode),
    Cluster(ClusterId, EntryId),
}

/// How a directory of a cluster is named in requests.
#[derive(Clone)]
pub(crate) enum Address {
    Id(EntryId),
    /// For a path that the user has typed, and for masters that are too old to find an entry by its id.
    Path(Arc<str>),
}

impl Address {
    fn of_itself(&self) -> At {
        match self {
            Self::Id(id) => At::from(*id),
            Self::Path(path) => At::from(&**path),
        }
    }

    fn of_child(&self, name: &OsStr) -> Result<At> {
        Ok(match (self, name.to_str().context(NOT_UTF8)?) {
            (_, ".") => self.of_itself(),
            (Self::Id(id), name) => At::from((*id, name)),
            (Self::Path(path), name) => At::from(join_path(path, name)),
        })
    }
}

#[derive(Clone)]
pub(crate) enum Directory {
    Local(Handle),
    Cluster(Gfs, Address),
}

/// How a directory spells a name under which it finds an entry.
#[derive(PartialEq, Eq)]
pub(super) enum Spelling {
    Same,
    /// `None` if the two differ in more than case.
    Other(Option<OsString>),
}

#[derive(Clone)]
pub(crate) struct Entry {
    /// The top of a tree is `.` in itself.
    pub(crate) parent: Directory,
    pub(crate) name: OsString,
    pub(crate) inode: Inode,
    pub(crate) attributes: Box<Attributes>,
    /// Whether the name may be a symbolic link, and this is what it leads to.
    is_followed: bool,
    /// The bits of the mode that an ACL takes from some users.
    bits_limited_by_acl: u32,
}

/// Whether this is the name of the temporary file of a transfer that is running, or was killed.
pub(super) fn is_unfinished_name(name: &OsStr) -> bool {
    let name = name.to_str().unwrap_or_default();
    gfs_client::is_unfinished(name) || crate::files::local_temp_file::is_temporary_name(name)
}

impl Directory {
    /// Follows symbolic links: the user has named this path.
    pub(crate) fn open_local(path: &Path) -> Result<Self> {
        Ok(Self::Local(Handle::open_top(path)?))
    }

    /// Opens the directory above a local path, and returns the last name with it. A path without a name is `.` in itself.
    pub(crate) fn open_local_parent(path: &Path) -> Result<(Self, &OsStr)> {
        let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else {
            return Ok((Self::open_local(path)?, OsStr::new(".")));
        };
        Ok((Self::open_local(if parent.as_os_str().is_empty() { Path::new(".") } else { parent })?, name))
    }

    /// Like [`Directory::open_local_parent`], for a path in a cluster. It asks no master.
    pub(crate) fn parent_in_cluster<'a>(fs: &Gfs, path: &'a str) -> (Self, &'a OsStr) {
        let (parent, name) = path.trim_end_matches('/').rsplit_once('/').unwrap_or(("", "."));
        (
            Self::Cluster(fs.clone(), Address::Path(if parent.is_empty() { "/" } else { parent }.into())),
            OsStr::new(name),
        )
    }

    pub(crate) fn in_cluster(fs: &Gfs, id: EntryId) -> Self {
        Self::Cluster(fs.clone(), Address::Id(id))
    }

    pub(crate) fn cluster(&self) -> Option<&Gfs> {
        match self {
            Self::Local(_) => None,
            Self::Cluster(fs, _) => Some(fs),
        }
    }

    pub(crate) fn cluster_entry(&self, name: &OsStr, attributes: Attributes) -> Entry {
        Entry {
            parent: self.clone(),
            name: name.to_owned(),
            inode: Inode { device: attributes.volume().into(), number: attributes.id.raw() },
            attributes: Box::new(attributes),
            is_followed: false,
            bits_limited_by_acl: 0,
        }
    }

    pub(crate) async fn own_entry(&self) -> Result<Entry> {
        let name = OsStr::new(".");
        match self {
            Self::Local(handle) => handle.run(name, Handle::read_entry).await,
            Self::Cluster(fs, address) => {
                Ok(self.cluster_entry(name, fs.attributes(address.of_itself()).await?))
            }
        }
    }

    /// False if the directory was removed, alone or with one above it.
    pub(super) async fn still_exists(&self) -> Result<bool> {
        match self.own_entry().await {
            Err(error) if crate::exit::code_of(&error) == crate::exit::NOT_FOUND => Ok(false),
            Ok(entry) if entry.attributes.links == 0 => Ok(false),
            Ok(entry) => match (self.cluster(), entry.attributes.parent) {
                (Some(fs), Some(parent)) if !entry.attributes.is_volume_top() => {
                    Box::pin(Self::in_cluster(fs, parent).still_exists_if_visible()).await
                }
                (_, _) => Ok(true),
            },
            Err(error) => Err(error),
        }
    }

    /// A confined user can't see the directories above its own.
    async fn still_exists_if_visible(&self) -> Result<bool> {
        self.still_exists().await.or_else(|error| if is_refusal(&error) { Ok(true) } else { Err(error) })
    }

    pub(crate) async fn look_up(&self, name: &OsStr) -> Result<Option<Entry>> {
        match self {
            Self::Local(handle) => handle.run(name, Handle::look_up).await,
            Self::Cluster(fs, address) => {
                let Ok(at) = address.of_child(name) else { return Ok(None) };
                let at = if name == "." { at } else { at.itself() };
                Ok(fs.attributes(at).await.if_found()?.map(|found| self.cluster_entry(name, found)))
            }
        }
    }

    /// Like [`Directory::look_up`], but follows a symbolic link. `None` also if that leads nowhere.
    pub(crate) async fn look_up_followed(&self, name: &OsStr) -> Result<Option<Entry>> {
        let found = match self {
            Self::Local(handle) => handle.run(name, Handle::look_up_followed).await?,
            Self::Cluster(fs, address) => {
                let found = fs.attributes(address.of_child(name)?.followed()).await.if_found()?;
                found.map(|found| self.cluster_entry(name, found))
            }
        };
        Ok(found.map(Entry::into_followed))
    }

    /// Like [`Directory::look_up`], but finds no entry whose name is spelled differently.
    pub(super) async fn look_up_exactly(&self, name: &OsStr) -> Result<Option<Entry>> {
        let found = self.look_up(name).await?;
        Ok(if found.is_some() && self.spelling_of(name).await == Spelling::Same { found } else { None })
    }

    /// Reads all names of a local directory, so call this only after a conflict.
    pub(super) async fn spelling_of(&self, name: &OsStr) -> Spelling {
        match self {
            Self::Local(handle) => handle.run(name, Handle::spelling_of).await.unwrap_or(Spelling::Same),
            Self::Cluster(..) => Spelling::Same,
        }
    }

    /// Finds a file below this directory again. A cluster needs no path for that.
    pub(super) async fn find_again(&self, path: &Path, inode: Inode) -> Result<Option<Entry>> {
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
        let Ok((_, wanted)) = top.open_and_identify().await else { return false };
        let (mut next, mut last) = (Some(self.clone()), None);
        for _ in 0..2 * PATH_DEPTH_MAX {
            let Some(directory) = next else { break };
            let Ok(entry) = directory.own_entry().await else { break };
            let Ok((_, identity)) = entry.open_and_identify().await else { break };
            if identity == wanted {
                return true;
            }
            if last.replace(entry.inode) == Some(entry.inode) {
                break;
            }
            next = match (directory, identity, top.parent.cluster()) {
                // A mount may show only a part of the cluster.
                (Self::Local(_), Identity::Cluster(cluster, id), Some(fs)) if fs.cluster_id() == cluster => {
                    Some(Self::in_cluster(fs, id))
                }
                (Self::Local(handle), ..) => handle.open_directory(OsStr::new("..")).ok().map(Self::Local),
                (Self::Cluster(fs, _), ..) if entry.attributes.is_volume_top() => {
                    let Identity::Cluster(cluster, id) = wanted else { break };
                    let volumes = if cluster == fs.cluster_id() {
                        fs.volumes_below(id).await.unwrap_or_default()
                    } else {
                        Vec::new()
                    };
                    return volumes.iter().any(|volume| volume.number == entry.attributes.volume());
                }
                (Self::Cluster(fs, _), ..) => entry.attributes.parent.map(|id| Self::in_cluster(&fs, id)),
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
        !self.is_directory() && is_unfinished_name(&self.name)
    }

    /// Whether both are equal links, FIFOs, sockets or devices.
    pub(crate) fn is_same_special_as(&self, other: &Self) -> bool {
        let (ours, theirs) = (&self.attributes, &other.attributes);
        !ours.is_file()
            && !ours.is_directory()
            && (ours.kind, &ours.target, ours.device) == (theirs.kind, &theirs.target, theirs.device)
    }

    pub(super) fn is_followed(&self) -> bool {
        self.is_followed
    }

    /// Says that the name may be a symbolic link to this entry.
    pub(crate) fn into_followed(self) -> Self {
        Self { is_followed: true, ..self }
    }

    /// The mode that gives nobody more than the entry's mode and its ACL do together.
    pub(crate) fn mode_without_acl(&self) -> u32 {
        self.attributes.mode & !self.bits_limited_by_acl
    }

    pub(crate) fn fingerprint(&self) -> Fingerprint {
        let born = self.attributes.created.duration_since(UNIX_EPOCH).unwrap_or_default();
        match self.parent {
            Directory::Local(_) => Fingerprint(
                self.inode.number ^ (born.as_secs() << 30 | u64::from(born.subsec_nanos())).rotate_left(20),
            ),
            Directory::Cluster(..) => Fingerprint(self.inode.number),
        }
    }

    /// The entry that has the name now.
    pub(super) async fn look_again(&self) -> Result<Option<Self>> {
        if self.is_followed { self.followed().await } else { self.parent.look_up(&self.name).await }
    }

    pub(crate) async fn followed(&self) -> Result<Option<Self>> {
        self.parent.look_up_followed(&self.name).await
    }

    /// The path of an entry whose masters are too old to find it by its id. They count no changes either.
    fn path_for_old_masters(&self) -> Option<At> {
        match &self.parent {
            Directory::Cluster(_, address @ Address::Path(_)) if self.attributes.change == 0 => {
                address.of_child(&self.name).ok()
            }
            Directory::Cluster(..) | Directory::Local(_) => None,
        }
    }

    /// Of an entry in a cluster.
    pub(crate) fn address(&self) -> At {
        self.path_for_old_masters().unwrap_or_else(|| self.attributes.id.into())
    }

    /// Of a directory in a cluster: the address of a name in it.
    pub(crate) fn address_of_child(&self, name: &str) -> At {
        match self.path_for_old_masters() {
            Some(path) => join_path(&path.to_string(), name).into(),
            None => (self.attributes.id, name).into(),
        }
    }

    pub(crate) async fn open_directory(&self) -> Result<Directory> {
        Ok(self.open_and_identify().await?.0)
    }

    /// Fails if another local directory has taken the name since it was examined.
    pub(super) async fn open_and_identify(&self) -> Result<(Directory, Identity)> {
        match &self.parent {
            Directory::Local(handle) => {
                let entry = self.clone();
                handle.run(&self.name, move |handle, _| handle.open_examined_directory(&entry)).await
            }
            Directory::Cluster(fs, _) => {
                let path = self.path_for_old_masters().map(|path| Address::Path(path.to_string().into()));
                let directory =
                    Directory::Cluster(fs.clone(), path.unwrap_or(Address::Id(self.attributes.id)));
                Ok((directory, Identity::Cluster(fs.cluster_id(), self.attributes.id)))
            }
        }
    }

    /// Fails if a local file has been replaced, or has got other rights, since it was examined.
    pub(super) async fn open_content(&self, reads_to_end: bool) -> Result<Content> {
        match &self.parent {
            Directory::Local(handle) => {
                let entry = self.clone();
                handle.run(&self.name, move |handle, _| handle.open_examined_file(&entry, reads_to_end)).await
            }
            Directory::Cluster(fs, _) => Content::open(fs, &self.attributes).await,
        }
    }

    /// All extended attributes. Of a local entry, only those named `user.*` have their values. Older masters store none.
    pub(crate) async fn read_xattrs(&self) -> Result<ExtendedAttributes> {
        match &self.parent {
            _ if self.attributes.has_all_extended => Ok(self.attributes.extended.clone()),
            Directory::Local(handle) => {
                let is_followed = self.is_followed;
                handle.run(&self.name, move |handle, name| handle.read_xattrs(name, is_followed)).await
            }
            Directory::Cluster(..) if self.attributes.change == 0 => Ok(ExtendedAttributes::new()),
            Directory::Cluster(fs, _) => Ok(fs.extended(self.attributes.id).await?),
        }
    }

    pub(crate) async fn read_user_xattrs(&self) -> Result<ExtendedAttributes> {
        let mut all = self.read_xattrs().await?;
        all.retain(|name, _| name.starts_with(xattrs::USER_PREFIX));
        Ok(all)
    }
}
