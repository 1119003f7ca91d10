//! Makes, changes and removes entries. A new entry replaces an old one in one step, when it is complete.

use std::ffi::OsStr;
use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;

use anyhow::{Context, Result, ensure};
use gfs_client::fs::{self, At, Attributes, Changes, EntryId, ErrorKind, Gfs, New};

use super::errors::Replaced;
use super::local::Handle;
use super::local_attributes::make_special;
use super::wanted::{SET_ID, Wanted, mode_for_other_group};
use super::{Address, Directory, Entry, Fingerprint};
use crate::copy::content::{Content, Replacing};
use crate::copy::holes::Zeros;
use crate::copy::meter::Meter;
use crate::exit::{IfFound, failed_with};
use crate::files::local_temp_file::{
    PRIVATE_MODE, TemporaryFile, is_temporary_name, remove_if_abandoned, temporary_path_beside,
};
use crate::files::remote_temp_entry::remote_temporary_name;

/// What a new entry does if its name is taken. A symbolic link is replaced, not followed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum IfTaken {
    Fail,
    /// It replaces this entry, and no other.
    Replace(Fingerprint),
    ReplaceAny,
}

impl IfTaken {
    fn in_cluster(self) -> Replacing {
        match self {
            Self::Fail => Replacing::Nothing,
            Self::Replace(Fingerprint(id)) => Replacing::Only(EntryId::from_raw(id)),
            Self::ReplaceAny => Replacing::Any,
        }
    }
}

/// Where an entry is made in a cluster before it gets its name.
struct NewName {
    first: At,
    last: At,
    replacing: Replacing,
}

impl NewName {
    fn hidden(directory: &Address, name: &OsStr, if_taken: IfTaken) -> Result<Self> {
        let first = directory.of_child(OsStr::new(&remote_temporary_name()))?;
        Ok(Self { first, last: directory.of_child(name)?, replacing: if_taken.in_cluster() })
    }

    /// An entry that replaces nothing needs no temporary name.
    fn choose(directory: &Address, name: &OsStr, if_taken: IfTaken) -> Result<Self> {
        let new = Self::hidden(directory, name, if_taken)?;
        Ok(if if_taken == IfTaken::Fail { Self { first: new.last.clone(), ..new } } else { new })
    }

    /// Removes the new entry if it can't get its name.
    async fn finish(self, fs: &Gfs, made: Attributes, changes: Changes) -> Result<Attributes> {
        if self.first == self.last {
            return Ok(made);
        }
        let rename = fs.rename(&self.first, self.last).changes(changes);
        let renamed = match self.replacing {
            Replacing::Nothing => rename.await,
            Replacing::Only(id) => rename.replace_if_id(id).await,
            Replacing::Any => rename.replace().await,
        };
        if renamed.is_err() {
            fs.remove(self.first).forever().await.ok();
        }
        Ok(renamed?)
    }
}

impl Handle {
    /// Gives a complete entry its attributes and its name.
    fn publish(
        &self,
        temporary: &TemporaryFile,
        name: &OsStr,
        wanted: &Wanted,
        if_taken: IfTaken,
    ) -> Result<Entry> {
        let made =
            self.set_attributes(&self.read_entry(temporary.0.file_name().unwrap_or_default())?, wanted)?;
        self.rename_into_place(temporary, name, if_taken)?;
        Ok(Entry { name: name.to_owned(), ..made })
    }

    /// The kernel has no rename that depends on the replaced entry, so a few microseconds lie between the check and the rename.
    fn rename_into_place(&self, temporary: &TemporaryFile, name: &OsStr, if_taken: IfTaken) -> Result<()> {
        if let IfTaken::Replace(examined) = if_taken {
            ensure!(self.look_up(name)?.is_none_or(|present| present.fingerprint() == examined), Replaced);
        }
        temporary.rename_into_place(&self.path().join(name), if_taken != IfTaken::Fail)
    }
}

/// A local file that has a temporary name until it is complete. Dropping it removes the file.
pub(crate) struct NewLocalFile {
    pub(crate) sink: tokio::fs::File,
    // This comes before `handle`, through which its path leads, so that it is dropped first.
    temporary: TemporaryFile,
    handle: Handle,
}

impl NewLocalFile {
    pub(crate) fn create(directory: &Directory, wanted: &Wanted) -> Result<Self> {
        let Directory::Local(handle) = directory else {
            anyhow::bail!("internal error: a local file was requested in a directory of the cluster")
        };
        // The content stays private until it gets its owner and mode.
        let (temporary, sink) =
            TemporaryFile::create(&handle.path().join("new"), wanted.creation_mode.unwrap_or(PRIVATE_MODE))?;
        Ok(Self { sink, temporary, handle: handle.clone() })
    }

    /// Syncs first, so that the old file survives errors that appear only then, such as a full disk.
    pub(crate) async fn finish(self, name: &OsStr, wanted: &Wanted, if_taken: IfTaken) -> Result<Entry> {
        let (file, wanted) = (self.sink.into_std().await, wanted.clone());
        let temporary = self.temporary;
        let made = self.handle.run(name, move |handle, name| {
            file.sync_data()?;
            handle.publish(&temporary, name, &wanted, if_taken)
        });
        made.await
    }
}

impl Directory {
    pub(in crate::copy) async fn make_directory(&self, name: &OsStr, wanted: &Wanted) -> Result<Entry> {
        match self {
            Self::Local(handle) => {
                let mode = wanted.mode.unwrap_or(0o777);
                let made = handle.run(name, move |handle, name| {
                    DirBuilder::new().mode(mode).create(handle.path().join(name))?;
                    handle.read_entry(name)
                });
                made.await
            }
            Self::Cluster(fs, address) => Ok(self.cluster_entry(
                name,
                fs.create_dir(address.of_child(name)?).changes(wanted.to_changes()).await?,
            )),
        }
    }

    pub(crate) async fn write_file(
        &self,
        name: &OsStr,
        content: &Content,
        wanted: &Wanted,
        if_taken: IfTaken,
        meter: &Meter,
    ) -> Result<Entry> {
        match self {
            Self::Local(_) => {
                let mut new = NewLocalFile::create(self, wanted)?;
                content.copy_to_local(&mut new.sink, Zeros::AsHoles, meter).await?;
                new.finish(name, wanted, if_taken).await
            }
            Self::Cluster(fs, address) => {
                let copy = content.copy_to(
                    fs,
                    address.of_child(name)?,
                    wanted.to_changes(),
                    if_taken.in_cluster(),
                    meter,
                );
                Ok(self.cluster_entry(name, Box::pin(copy).await?))
            }
        }
    }

    /// Makes a copy that shares its chunks. `None` if the file is in another cluster or volume, or too large, or the masters too old.
    pub(crate) async fn try_snapshot_file(
        &self,
        name: &OsStr,
        file: &Entry,
        wanted: &Wanted,
        if_taken: IfTaken,
    ) -> Result<Option<Entry>> {
        use ErrorKind::{CrossesVolumes, InvalidInput, Unsupported};
        let Self::Cluster(fs, address) = self else { return Ok(None) };
        if file.parent.cluster().map(Gfs::cluster_id) != Some(fs.cluster_id()) {
            return Ok(None);
        }
        // A locked directory takes a file only from a hidden name.
        let at = NewName::hidden(address, name, if_taken)?;
        match fs.copy_file(file.attributes.id, &at.first).await {
            Err(error) if matches!(error.kind(), CrossesVolumes | InvalidInput | Unsupported) => Ok(None),
            made => Ok(Some(self.cluster_entry(name, at.finish(fs, made?, wanted.to_changes()).await?))),
        }
    }

    /// Makes a symbolic link, FIFO, socket or device.
    pub(in crate::copy) async fn make_special(
        &self,
        name: &OsStr,
        original: &Attributes,
        wanted: &Wanted,
        if_taken: IfTaken,
    ) -> Result<Entry> {
        match self {
            Self::Local(handle) => {
                let (original, wanted) = (original.clone(), wanted.clone());
                let made = handle.run(name, move |handle, name| {
                    let temporary = TemporaryFile(temporary_path_beside(&handle.path().join(name)));
                    make_special(&temporary.0, &original)?;
                    handle.publish(&temporary, name, &wanted, if_taken)
                });
                made.await
            }
            Self::Cluster(fs, address) => {
                let new = New::special_like(original).context("this release can't copy this type of file")?;
                let at = NewName::choose(address, name, if_taken)?;
                let made = fs.make(&at.first, new.changes(wanted.to_changes())).await?;
                Ok(self.cluster_entry(name, at.finish(fs, made, Changes::new()).await?))
            }
        }
    }

    pub(in crate::copy) async fn make_hard_link(
        &self,
        name: &OsStr,
        file: &Entry,
        if_taken: IfTaken,
    ) -> Result<()> {
        match (self, &file.parent) {
            (Self::Cluster(fs, address), _) => {
                let at = NewName::choose(address, name, if_taken)?;
                let made = fs.hard_link(file.attributes.id, &at.first).await?;
                at.finish(fs, made, Changes::new()).await.map(drop)
            }
            (Self::Local(handle), Self::Local(other)) => {
                let (other, first_name, inode) = (other.clone(), file.name.clone(), file.inode);
                let made = handle.run(name, move |handle, name| {
                    let temporary = TemporaryFile(temporary_path_beside(&handle.path().join(name)));
                    std::fs::hard_link(other.path().join(first_name), &temporary.0)?;
                    ensure!(
                        handle.read_entry(temporary.0.file_name().unwrap_or_default())?.inode == inode,
                        Replaced
                    );
                    handle.rename_into_place(&temporary, name, if_taken)
                });
                made.await
            }
            (Self::Local(_), Self::Cluster(..)) => {
                Err(std::io::Error::from(std::io::ErrorKind::CrossesDevices).into())
            }
        }
    }

    /// Changes the case of a local name. Some file systems ignore a rename between two spellings of one name.
    pub(in crate::copy) async fn respell(&self, from: &OsStr, to: &OsStr) -> Result<()> {
        let (Self::Local(handle), to) = (self, to.to_owned()) else { return Ok(()) };
        let renamed = handle.run(from, move |handle, from| {
            let between = temporary_path_beside(&handle.path().join(from));
            std::fs::rename(handle.path().join(from), &between)?;
            Ok(std::fs::rename(between, handle.path().join(to))?)
        });
        renamed.await
    }

    /// Removes the temporary files that killed runs have left in a local directory. Returns whether there were any.
    pub(in crate::copy) async fn remove_abandoned_files(&self) -> bool {
        let Self::Local(handle) = self else { return false };
        let removed = handle.run(OsStr::new("."), |handle, _| {
            let names = handle
                .path()
                .read_dir()?
                .flatten()
                .filter(|it| it.file_name().to_str().is_some_and(is_temporary_name));
            Ok(names.filter(|it| remove_if_abandoned(&it.path())).count() > 0)
        });
        removed.await.unwrap_or(false)
    }
}

impl Entry {
    /// Returns the entry as it is afterwards.
    pub(in crate::copy) async fn set_attributes(&self, wanted: &Wanted) -> Result<Self> {
        match &self.parent {
            Directory::Local(handle) => {
                let (entry, wanted) = (self.clone(), wanted.clone());
                handle.run(&self.name, move |handle, _| handle.set_attributes(&entry, &wanted)).await
            }
            Directory::Cluster(fs, _) => {
                for name in &wanted.unwanted {
                    fs.remove_extended(self.address(), name).await.if_found()?;
                }
                Ok(Self { attributes: Box::new(self.change_in_cluster(fs, wanted).await?), ..self.clone() })
            }
        }
    }

    /// As for `cp -p`, an owner that this user may not set is no error.
    async fn change_in_cluster(&self, fs: &Gfs, wanted: &Wanted) -> Result<Attributes, fs::Error> {
        match fs.change(self.address(), wanted.to_changes()).await {
            Err(error) if failed_with!(error, Denied) && wanted.owner.or(wanted.group).is_some() => {
                let mut mode =
                    wanted.mode.map(|mode| if self.is_directory() { mode } else { mode & !SET_ID });
                if wanted.group.is_some_and(|group| Some(group) != self.attributes.group) {
                    mode = mode.map(mode_for_other_group);
                }
                fs.change(
                    self.address(),
                    Wanted { mode, owner: None, group: None, ..wanted.clone() }.to_changes(),
                )
                .await
            }
            changed => changed,
        }
    }

    /// A directory must be empty. In a cluster the entry goes to the trash or becomes an old version, unless it is removed `for_good`.
    pub(in crate::copy) async fn remove(&self, for_good: bool) -> Result<()> {
        match &self.parent {
            Directory::Local(handle) => {
                let (examined, is_directory) = (self.fingerprint(), self.is_directory());
                let removed = handle.run(&self.name, move |handle, name| {
                    let Some(present) = handle.look_up(name)? else { return Ok(()) };
                    ensure!(present.fingerprint() == examined, Replaced);
                    let path = handle.path().join(name);
                    Ok(if is_directory { std::fs::remove_dir(path) } else { std::fs::remove_file(path) }?)
                });
                removed.await
            }
            Directory::Cluster(fs, address) => {
                let remove = fs.remove(address.of_child(&self.name)?).if_id(self.attributes.id);
                let for_good = for_good || gfs_client::is_unfinished(&self.attributes.name);
                Ok(if for_good { remove.forever() } else { remove }.await.if_found().map(drop)?)
            }
        }
    }

    /// Removes a directory of a cluster in one step. Returns false if it is local, or if only its owner may do that.
    pub(in crate::copy) async fn try_remove_tree(&self, for_good: bool) -> Result<bool> {
        let Directory::Cluster(fs, address) = &self.parent else { return Ok(false) };
        let remove = fs.remove(address.of_child(&self.name)?).recursive().if_id(self.attributes.id);
        match if for_good { remove.forever() } else { remove }.await {
            Ok(()) => Ok(true),
            Err(error) if error.kind() == ErrorKind::PermissionDenied => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    pub(in crate::copy) async fn remove_with_content(&self, for_good: bool) -> Result<()> {
        if self.is_directory() && self.try_remove_tree(for_good).await? {
            Ok(())
        } else {
            self.remove(for_good).await
        }
    }

    /// The leader of a cluster removes abandoned files by itself.
    pub(in crate::copy) async fn remove_if_abandoned(&self) {
        if let Directory::Local(handle) = &self.parent {
            handle
                .run(&self.name, |handle, name| Ok(remove_if_abandoned(&handle.path().join(name))))
                .await
                .ok();
        }
    }
}
