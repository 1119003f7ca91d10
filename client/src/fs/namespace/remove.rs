//! Renames, copies, deletes and restores entries.

use std::fmt;
use std::sync::Arc;

use gfs_proto::id::EntryId;

use crate::fs::version::ExpectedEntry;
use crate::fs::{ErrorKind, Gfs, Result, Version, impl_into_future, run_change, run_read};
use crate::transfer::whole_files::expiring_name;
use crate::values::address::At;
use crate::values::attributes::Attributes;
use crate::values::changes::{Changes, MoveOptions, RemoveOptions};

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
    /// Also removes a directory with everything in it.
    pub fn recursive(mut self) -> Self {
        self.options = self.options.recursive();
        self
    }
    /// Removes the entry for good instead of moving it to the trash: it can't be restored.
    pub fn forever(mut self) -> Self {
        self.options = self.options.forever();
        self
    }
    /// Refuses directories.
    pub fn only_file(mut self) -> Self {
        self.options = self.options.only_file();
        self
    }
    /// Refuses everything but directories.
    pub fn only_directory(mut self) -> Self {
        self.options = self.options.only_directory();
        self
    }
    /// Fails with [`ErrorKind::Changed`] if the entry is not in this version any more.
    pub fn if_unchanged(mut self, seen: impl Into<Version>) -> Self {
        self.expected = Some(ExpectedEntry::Version(seen.into()));
        self
    }
    /// Fails with [`Changed`](crate::fs::ErrorKind::Changed) if another entry than the one with this id is there.
    pub fn if_id(mut self, id: EntryId) -> Self {
        self.expected = Some(ExpectedEntry::Id(id));
        self
    }

    async fn run(self) -> Result<()> {
        let Self { fs, at, mut options, expected } = self;
        if let Some(seen) = expected {
            options = options.only_if(seen.condition()?);
        }
        run_change(&at.to_string(), fs.core().remove(&at, options)).await
    }
}
impl_into_future!(Remove -> ());

/// [`Gfs::rename`] with its options.
#[derive(Clone, Debug)]
#[must_use = "nothing happens until this is awaited"]
pub struct Rename {
    fs: Gfs,
    from: At,
    to: At,
    parents: bool,
    options: MoveOptions,
    replaced: Option<Version>,
    unchanged: Option<Version>,
}

impl Rename {
    /// Fails with [`ErrorKind::Changed`] if the entry at the old name is not in this version any more, and with
    /// [`ErrorKind::Unsupported`] below cluster version 6.
    pub fn if_unchanged(mut self, seen: impl Into<Version>) -> Self {
        self.unchanged = Some(seen.into());
        self
    }
    /// Replaces the file that is at the new name, if there is one. It goes to the trash in the same step.
    pub fn replace(mut self) -> Self {
        self.options = self.options.replace(true);
        self
    }
    /// Replaces the file at the new name, but fails with [`ErrorKind::Changed`] if it is not in this version any
    /// more.
    pub fn replace_if_unchanged(mut self, seen: impl Into<Version>) -> Self {
        self.replaced = Some(seen.into());
        self
    }
    /// Also makes the missing directories of the new path.
    pub fn parents(mut self) -> Self {
        self.parents = true;
        self
    }
    /// Sets attributes of the renamed entry in the same step.
    pub fn changes(mut self, changes: Changes) -> Self {
        self.options.changes = self.options.changes.and(changes);
        self
    }
    /// Sets the length of the renamed file in the same step. The masters don't check it: set it only if this program has
    /// just written the file, and no other program has.
    pub fn final_length(mut self, length: u64) -> Self {
        self.options = self.options.length(length);
        self
    }

    async fn run(self) -> Result<Attributes> {
        let Self { fs, from, to, parents, mut options, replaced, unchanged } = self;
        options.source_condition = unchanged.map(Version::condition).transpose()?;
        if let Some(seen) = replaced {
            options = options.replace_only(seen.condition()?);
        }
        let renamed = run_change(&from.to_string(), fs.core().move_to(&from, &to, options.clone())).await;
        match renamed.map_err(|error| error.with_refusal_of(&to.to_string())) {
            Err(missing)
                if parents && missing.kind() == ErrorKind::NotFound && fs.exists(from.clone()).await? =>
            {
                fs.create_parents_of(&to).await?;
                run_change(&from.to_string(), fs.core().move_to(&from, &to, options)).await
            }
            renamed => renamed,
        }
    }
}
impl_into_future!(Rename -> Attributes);

/// [`Gfs::copy`] with its options.
#[derive(Clone)]
#[must_use = "nothing happens until this is awaited"]
pub struct Copy {
    fs: Gfs,
    from: String,
    to: String,
    parents: bool,
    replaces: bool,
    progress: Arc<dyn Fn(u64) + Send + Sync>,
}

impl fmt::Debug for Copy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Copy({} to {})", self.from, self.to)
    }
}

impl Copy {
    /// Replaces the file that is at the new path, if there is one. It goes to the trash in the same step.
    pub fn replace(mut self) -> Self {
        self.replaces = true;
        self
    }
    /// Also makes the missing directories of the new path.
    pub fn parents(mut self) -> Self {
        self.parents = true;
        self
    }
    /// While a large tree is copied, calls a function with the number of names and chunks that are done.
    pub fn progress(mut self, report: impl Fn(u64) + Send + Sync + 'static) -> Self {
        self.progress = Arc::new(report);
        self
    }
    /// Makes the copy, and returns its id.
    ///
    /// # Errors
    /// As [`Gfs::copy`].
    pub async fn returning_id(self) -> Result<EntryId> {
        match self.copy_once().await {
            Err(missing)
                if self.parents
                    && missing.kind() == ErrorKind::NotFound
                    && self.fs.exists(&self.from).await? =>
            {
                self.fs.create_parents_of(&self.to.as_str().into()).await?;
                self.copy_once().await
            }
            copied => copied,
        }
    }

    async fn run(self) -> Result<()> {
        self.returning_id().await.map(drop)
    }

    async fn copy_once(&self) -> Result<EntryId> {
        let Self { fs, from, to, progress, .. } = self;
        if !self.replaces {
            return Ok(run_change(to, fs.core().snapshot(from, to, &**progress)).await?.id);
        }
        let hidden = At::from(to).sibling(&expiring_name(fs.core().environment.random.bits64()))?;
        let hidden_path = hidden.to_string();
        let renamed = match run_change(to, fs.core().snapshot(from, &hidden_path, &**progress)).await {
            Ok(_) => run_change(to, fs.core().move_to(&hidden, to, MoveOptions::new().replace(true))).await,
            // The snapshot goes to a hidden name, so the target is unchanged whatever its outcome.
            Err(error) => Err(error.without_effect()),
        };
        if renamed.is_err()
            && let Err(error) = fs.core().remove(&hidden, RemoveOptions::new().recursive().forever()).await
        {
            tracing::debug!(path = hidden_path, %error, "can't remove an unfinished copy");
        }
        Ok(renamed?.id)
    }
}
impl_into_future!(Copy -> ());

/// [`Gfs::restore`] with its options.
#[derive(Clone, Debug)]
#[must_use = "nothing happens until this is awaited"]
pub struct Restore {
    fs: Gfs,
    path: String,
    to: Option<String>,
    id: Option<EntryId>,
}

impl Restore {
    /// Restores to this path instead of the old one.
    pub fn to(mut self, path: impl Into<String>) -> Self {
        self.to = Some(path.into());
        self
    }
    /// Restores the deleted entry with this id, which [`Gfs::trash`] lists, instead of the one that was deleted last.
    pub fn id(mut self, id: EntryId) -> Self {
        self.id = Some(id);
        self
    }

    async fn run(self) -> Result<()> {
        let Self { fs, path, to, id } = self;
        let id = match id {
            Some(id) => id,
            None => run_read(&path, fs.core().last_trashed_id(&path)).await?,
        };
        let target = to.as_deref().unwrap_or(&path);
        run_change(target, fs.core().undelete_entry(id, target)).await.map(drop)
    }
}
impl_into_future!(Restore -> ());

impl Gfs {
    /// Deletes a name: of a file, a link, or an empty directory. With its last name a file goes to the trash, from which
    /// [`Gfs::restore`] brings it back.
    ///
    /// # Errors
    /// [`NotFound`](ErrorKind::NotFound); [`NotEmpty`](ErrorKind::NotEmpty) unless [`Remove::recursive`] is set.
    pub fn remove(&self, at: impl Into<At>) -> Remove {
        Remove { fs: self.clone(), at: at.into(), options: RemoveOptions::new(), expected: None }
    }

    /// Moves an entry to another name, in one step: nobody ever sees both names or none.
    ///
    /// # Errors
    /// [`AlreadyExists`](ErrorKind::AlreadyExists) if the new name is taken, unless [`Rename::replace`] is set;
    /// [`NotFound`](ErrorKind::NotFound); [`InvalidInput`](ErrorKind::InvalidInput) for a directory that would move into
    /// itself.
    pub fn rename(&self, from: impl Into<At>, to: impl Into<At>) -> Rename {
        Rename {
            fs: self.clone(),
            from: from.into(),
            to: to.into(),
            parents: false,
            options: MoveOptions::new(),
            replaced: None,
            unchanged: None,
        }
    }

    /// Copies a file, or a directory with everything in it. This takes no time and no space, whatever the size: both
    /// share their data until one of them is written. The copy has everything that was acknowledged before the call. While
    /// a large tree is copied, changes of its names wait; the masters complete the copy even if the call gives up.
    ///
    /// # Errors
    /// [`NotFound`](ErrorKind::NotFound); [`AlreadyExists`](ErrorKind::AlreadyExists) unless [`Copy::replace`] is set.
    pub fn copy(&self, from: impl Into<String>, to: impl Into<String>) -> Copy {
        Copy {
            fs: self.clone(),
            from: from.into(),
            to: to.into(),
            parents: false,
            replaces: false,
            progress: Arc::new(|_| {}),
        }
    }

    /// Restores the entry that was deleted last at this path.
    ///
    /// # Errors
    /// [`NotFound`](ErrorKind::NotFound) if it is not in the trash, or its directory is gone;
    /// [`AlreadyExists`](ErrorKind::AlreadyExists) if something else is there.
    pub fn restore(&self, path: impl Into<String>) -> Restore {
        Restore { fs: self.clone(), path: path.into(), to: None, id: None }
    }

    /// Deletes an entry that [`Gfs::trash`] lists. It can't be restored any more, and its space is freed soon.
    ///
    /// # Errors
    /// [`NotFound`](ErrorKind::NotFound) if it is not in the trash.
    pub async fn remove_from_trash(&self, id: EntryId) -> Result<()> {
        run_change("", self.core().remove_from_trash(id, self.core().patience())).await
    }

    /// Makes the directories above an entry.
    pub(in crate::fs) async fn create_parents_of(&self, at: &At) -> Result<()> {
        match at.directory()? {
            Some(directory) => self.create_dir(directory).parents().await.map(drop),
            None => Ok(()),
        }
    }
}
