//! Deletes entries.

use std::sync::Arc;

use futures::{StreamExt, TryStreamExt};
use gfs_types::id::EntryId;
use gfs_types::versions::{VersionId, VersionRule};

use crate::fs::version::ExpectedEntry;
use crate::fs::{ErrorKind, Gfs, Result, Version, impl_into_future, run_change};

use crate::state::core::Core;
use crate::tree::route::Effect;
use crate::values::address::At;
use crate::values::changes::RemoveOptions;

/// How many files of a tree with versions are removed at the same time.
const REMOVALS: usize = 16;

/// [`Gfs::remove`] with its options.
#[derive(Clone, Debug)]
#[must_use = "nothing happens until this is awaited"]
pub struct Remove {
    fs: Gfs,
    at: At,
    options: RemoveOptions,
    expected: Option<ExpectedEntry>,
}

impl Remove {
    setters! {
        /// Also removes a directory with everything in it. Below a directory with versions, this removes file by file.
        pub fn recursive(self) => self.options = self.options.recursive();
        /// Removes the entry for good instead of moving it to the trash: it can't be restored.
        pub fn forever(self) => self.options = self.options.forever();
        /// Refuses directories.
        pub fn only_file(self) => self.options = self.options.only_file();
        /// Refuses everything but directories.
        pub fn only_directory(self) => self.options = self.options.only_directory();
        /// Fails with [`ErrorKind::Changed`](crate::fs::ErrorKind::Changed) if the entry is not in this version any more.
        pub fn if_unchanged(self, seen: impl Into<Version>) =>
            self.expected = Some(ExpectedEntry::Version(seen.into()));
        /// Fails with [`Changed`](crate::fs::ErrorKind::Changed) if another entry than the one with this id is there.
        pub fn if_id(self, id: EntryId) => self.expected = Some(ExpectedEntry::Id(id));
    }

    /// Removes the entry. Returns the id of the delete marker if the entry was a file that has become an old version.
    ///
    /// # Errors
    /// As [`Gfs::remove`].
    pub async fn returning_marker(self) -> Result<Option<VersionId>> {
        let Self { fs, at, mut options, expected } = self;
        if let Some(seen) = expected {
            options = options.only_if(seen.condition()?);
        }
        let remove = |core: Arc<Core>, at: At| async move {
            core.masters.remove_with_timeout(&at, options, core.timeout()).await
        };
        match fs.change_in_group(&at, remove).await {
            Err(error) if error.version_rule() == Some(VersionRule::WholeTree) => {
                Box::pin(remove_file_by_file(&fs, &at)).await.map(|()| None)
            }
            removed => removed,
        }
    }

    async fn run(self) -> Result<()> {
        self.returning_marker().await.map(drop)
    }
}
impl_into_future!(Remove -> ());

/// Removes a tree so that each of its files becomes an old version. The caller has just been refused the whole tree.
async fn remove_file_by_file(fs: &Gfs, top: &At) -> Result<()> {
    let remove = |at: At| async move {
        let once = |core: Arc<Core>, at| async move { core.masters.remove(at, RemoveOptions::new()).await };
        match fs.change_in_group(&at, once).await {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            removed => removed.map_err(|error| error.named(&top.to_string())),
        }
    };
    // Parents come before their children.
    let mut directories = vec![fs.attributes(top.clone().itself()).await?.id];
    let mut next = 0;
    while let Some(&directory) = directories.get(next) {
        next += 1;
        let removals = fs.list(directory).stream().map(|entry| async move {
            let entry = entry?;
            if entry.is_directory() {
                return Ok(Some(entry.id));
            }
            remove((directory, entry.name.as_str()).into()).await.map(|()| None)
        });
        let mut removals = removals.buffer_unordered(REMOVALS).boxed();
        while let Some(subdirectory) = removals.try_next().await? {
            directories.extend(subdirectory);
        }
    }
    for directory in directories.into_iter().rev() {
        remove(directory.into()).await?;
    }
    Ok(())
}

impl Gfs {
    /// Deletes a name: of a file, a link, or an empty directory. With its last name a file goes to the trash, from which
    /// [`Gfs::restore`] brings it back.
    ///
    /// # Errors
    /// [`NotFound`](crate::fs::ErrorKind::NotFound); [`NotEmpty`](crate::fs::ErrorKind::NotEmpty) unless [`Remove::recursive`] is set;
    /// [`HoldsVolume`](crate::fs::ErrorKind::HoldsVolume).
    pub fn remove(&self, at: impl Into<At>) -> Remove {
        Remove { fs: self.clone(), at: at.into(), options: RemoveOptions::new(), expected: None }
    }

    /// Deletes an entry that [`Gfs::trash`] lists. It can't be restored any more, and its space is freed soon.
    ///
    /// # Errors
    /// [`NotFound`](crate::fs::ErrorKind::NotFound) if it is not in the trash.
    pub async fn remove_from_trash(&self, id: EntryId) -> Result<()> {
        let remove =
            |core: Arc<Core>, _| async move { core.masters.remove_from_trash(id, core.timeout()).await };
        run_change("", self.core().route(&id.into(), Effect::Changes, remove)).await
    }
}
