//! Makes, changes and removes entries. A new entry replaces an old one in one step, when it is complete.

use std::ffi::OsStr;
use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;

use anyhow::Result;
use gfs_client::fs::{At, Attributes, Changes, EntryId, Gfs};

use super::{Directory, Entry, address};
use crate::copy::content::{IfTaken, MeasuredFile, PIECE_BYTES};
use crate::copy::holes::Zeros;
use crate::copy::meter::Meter;
use crate::copy::preserve::{make_special, new_special_like};
use crate::copy::xattrs::ExtendedAttributes;
use crate::exit::{self, IfFound};
use crate::files::local_temp_file::{PRIVATE_MODE, TemporaryFile, temporary_path_beside};
use crate::files::remote_temp_entry::{remote_temporary_name, rename_over_or_discard};

/// `present` has the extended attributes that need not be sent.
fn changes_for(wanted: &Attributes, present: &ExtendedAttributes) -> Changes {
    let missing = wanted.extended.iter().filter(|(name, value)| present.get(*name) != Some(*value));
    missing.fold(Changes::like(wanted), |changes, (name, value)| changes.extended(name, value.clone()))
}

/// Where a link or a special file is made in a cluster: under a temporary name if it replaces an entry.
struct NewName {
    first: At,
    last: At,
}

impl NewName {
    fn choose(directory: EntryId, name: &OsStr, if_taken: IfTaken) -> Result<Self> {
        let last = address(directory, name)?;
        let first = match if_taken {
            IfTaken::Fail => last.clone(),
            IfTaken::Replace => At::from((directory, remote_temporary_name().as_str())),
        };
        Ok(Self { first, last })
    }

    async fn finish(self, fs: &Gfs) -> Result<()> {
        if self.first != self.last {
            rename_over_or_discard(fs, self.first, self.last).await?;
        }
        Ok(())
    }
}

impl Directory {
    pub(crate) async fn make_directory(&self, name: &OsStr, mode: u32) -> Result<Entry> {
        match self {
            Self::Local(handle) => {
                let made = handle.run(name, move |handle, name| {
                    DirBuilder::new().mode(mode).create(handle.path().join(name))?;
                    handle.read_entry(name)
                });
                made.await
            }
            Self::Cluster(fs, id) => {
                Ok(self.cluster_entry(name, fs.create_dir(address(*id, name)?).mode(mode).await?))
            }
        }
    }

    /// Replaces an entry with this name, even if the name `seems_free`.
    pub(crate) async fn write_file(
        &self,
        name: &OsStr,
        content: &MeasuredFile,
        wanted: &Attributes,
        seems_free: bool,
        meter: &Meter,
    ) -> Result<Entry> {
        match self {
            Self::Local(handle) => {
                let (path, wanted) = (handle.path().join(name), wanted.clone());
                let (temporary, mut sink) = TemporaryFile::create(&path, PRIVATE_MODE)?;
                content.copy_to_local(&mut sink, Zeros::AsHoles, meter).await?;
                let hidden = temporary.0.file_name().unwrap_or_default();
                let made =
                    handle.run(hidden, move |handle, name| handle.set_attributes(name, &wanted)).await?;
                temporary.sync_and_rename(&sink, &path, true).await?;
                Ok(Entry { name: name.to_owned(), ..made })
            }
            Self::Cluster(fs, id) => {
                let (at, changes) = (address(*id, name)?, changes_for(wanted, &ExtendedAttributes::new()));
                // Small files share a call and a log entry only if they replace nothing.
                if seems_free && content.length <= PIECE_BYTES {
                    match Box::pin(content.copy_to(fs, at.clone(), changes.clone(), IfTaken::Fail, meter))
                        .await
                    {
                        Err(error) if exit::code_of(&error) == exit::EXISTS => {}
                        made => return Ok(self.cluster_entry(name, made?)),
                    }
                }
                let made = Box::pin(content.copy_to(fs, at, changes, IfTaken::Replace, meter)).await?;
                Ok(self.cluster_entry(name, made))
            }
        }
    }

    /// Makes a symbolic link, FIFO, socket or device.
    pub(crate) async fn make_special(
        &self,
        name: &OsStr,
        wanted: &Attributes,
        if_taken: IfTaken,
    ) -> Result<Entry> {
        match self {
            Self::Local(handle) => {
                let wanted = wanted.clone();
                let made = handle.run(name, move |handle, name| {
                    let path = handle.path().join(name);
                    let temporary = TemporaryFile(temporary_path_beside(&path));
                    make_special(&temporary.0, &wanted)?;
                    let made = handle.set_attributes(temporary.0.file_name().unwrap_or_default(), &wanted)?;
                    std::fs::rename(&temporary.0, path)?;
                    Ok(Entry { name: name.to_owned(), ..made })
                });
                made.await
            }
            Self::Cluster(fs, id) => {
                let (at, new) = (NewName::choose(*id, name, if_taken)?, new_special_like(wanted)?);
                let made = fs.make(at.first.clone(), new.changes(Changes::like(wanted))).await?;
                at.finish(fs).await?;
                Ok(self.cluster_entry(name, made))
            }
        }
    }

    pub(crate) async fn make_hard_link(&self, name: &OsStr, file: &Entry, if_taken: IfTaken) -> Result<()> {
        match (self, &file.parent) {
            (Self::Cluster(fs, id), _) => {
                let at = NewName::choose(*id, name, if_taken)?;
                fs.hard_link(file.attributes.id, at.first.clone()).await?;
                at.finish(fs).await
            }
            (Self::Local(handle), Self::Local(other)) => {
                let (other, first_name) = (other.clone(), file.name.clone());
                let made = handle.run(name, move |handle, name| {
                    let path = handle.path().join(name);
                    let temporary = TemporaryFile(temporary_path_beside(&path));
                    std::fs::hard_link(other.path().join(first_name), &temporary.0)?;
                    Ok(std::fs::rename(&temporary.0, path)?)
                });
                made.await
            }
            (Self::Local(_), Self::Cluster(..)) => {
                Err(std::io::Error::from(std::io::ErrorKind::CrossesDevices).into())
            }
        }
    }
}

impl Entry {
    /// Extended attributes in `present` that are not wanted are removed.
    pub(crate) async fn set_attributes(
        &self,
        wanted: &Attributes,
        present: &ExtendedAttributes,
    ) -> Result<Self> {
        match &self.parent {
            Directory::Local(handle) => {
                let wanted = wanted.clone();
                handle.run(&self.name, move |handle, name| handle.set_attributes(name, &wanted)).await
            }
            Directory::Cluster(fs, _) => {
                for name in present.keys() {
                    if !wanted.extended.contains_key(name) {
                        fs.remove_extended(self.attributes.id, name).await?;
                    }
                }
                let changed = fs.change(self.attributes.id, changes_for(wanted, present)).await?;
                Ok(self.parent.cluster_entry(&self.name, changed))
            }
        }
    }

    pub(crate) async fn set_mode_of_directory(&self, mode: u32) -> Result<()> {
        match &self.parent {
            Directory::Local(handle) => {
                handle.run(&self.name, move |handle, name| handle.set_mode_of_directory(name, mode)).await
            }
            Directory::Cluster(fs, _) => {
                Ok(fs.change(self.attributes.id, Changes::new().mode(mode)).await.map(drop)?)
            }
        }
    }

    /// A directory must be empty. In a cluster the entry goes to the trash, or becomes an old version.
    pub(crate) async fn remove(&self) -> Result<()> {
        match &self.parent {
            Directory::Local(handle) if self.is_directory() => {
                handle
                    .run(&self.name, |handle, name| Ok(std::fs::remove_dir(handle.path().join(name))?))
                    .await
            }
            Directory::Local(handle) => {
                handle
                    .run(&self.name, |handle, name| Ok(std::fs::remove_file(handle.path().join(name))?))
                    .await
            }
            Directory::Cluster(fs, id) => {
                let remove = fs.remove(address(*id, &self.name)?).if_id(self.attributes.id);
                let remove =
                    if gfs_client::is_unfinished(&self.attributes.name) { remove.forever() } else { remove };
                Ok(remove.await.if_found().map(drop)?)
            }
        }
    }

    /// Moves a whole directory to the trash. Returns false if it is local, or if only its owner may do that.
    pub(crate) async fn try_remove_tree(&self) -> Result<bool> {
        let Directory::Cluster(fs, id) = &self.parent else { return Ok(false) };
        match fs.remove(address(*id, &self.name)?).recursive().if_id(self.attributes.id).await {
            Ok(()) => Ok(true),
            Err(error) if error.kind() == gfs_client::fs::ErrorKind::PermissionDenied => Ok(false),
            Err(error) => Err(error.into()),
        }
    }
}
