//! Copies files and trees with a snapshot.

use std::fmt;
use std::sync::Arc;

use gfs_transport::outcome::{Watch, ignore_doubt};
use gfs_types::id::EntryId;

use crate::fs::{Cause, ErrorKind, Gfs, Result, impl_into_future, run_change};
use crate::state::core::Core;
use crate::tree::two_addresses::Ends;
use crate::values::address::At;
use crate::values::attributes::Attributes;
use crate::values::changes::{MoveOptions, RemoveOptions};
use crate::values::unfinished_names::expiring_name;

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
    setters! {
        /// Replaces the file that is at the new path, if there is one. It goes to the trash in the same step.
        pub fn replace(self) => self.replaces = true;
        /// Also makes the missing directories of the new path.
        pub fn parents(self) => self.parents = true;
        /// While a large tree is copied, calls a function with the number of names and chunks that are done.
        pub fn progress(self, report: impl Fn(u64) + Send + Sync + 'static) =>
            self.progress = Arc::new(report);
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
        let (from, to) = (At::from(&self.from).followed(), At::from(&self.to));
        let ends = Ends { source: &from, target: &to, replaces: self.replaces };
        let copy = |core: Arc<Core>, from: At, to: At| async move {
            match self.replaces {
                true => self.replace_by_copy(&core, &from, &to).await,
                false => {
                    Ok(core.masters.snapshot(&from.to_string(), &to.to_string(), &*self.progress).await?.id)
                }
            }
        };
        run_change(&self.to, self.fs.core().route_both(ends, copy)).await
    }

    async fn replace_by_copy(&self, core: &Core, from: &At, to: &At) -> Result<EntryId, Cause> {
        let hidden = to.sibling(&expiring_name(core.environment.random.bits64()))?;
        let hidden_path = hidden.to_string();
        // The snapshot goes to a hidden name, so the target is unchanged whatever its outcome.
        let copied =
            ignore_doubt(core.masters.snapshot(&from.to_string(), &hidden_path, &*self.progress)).await;
        let renamed = match copied {
            Ok(_) => core.masters.move_to(&hidden, to, MoveOptions::new().replace(true)).await,
            Err(error) => Err(error),
        };
        // Its own `Watch` keeps the errors of the removal out of those of the copy.
        let remove = core.masters.remove(&hidden, RemoveOptions::new().recursive().forever());
        if renamed.is_err()
            && let Err(error) = Watch::default().observe(remove).await
        {
            tracing::debug!(path = hidden_path, %error, "can't remove an unfinished copy");
        }
        Ok(renamed?.id)
    }
}
impl_into_future!(Copy -> ());

impl Gfs {
    /// Copies a file, or a directory with everything in it. This takes no time and no space, whatever the size: both
    /// share their data until one of them is written. The copy has everything that was acknowledged before the call. While
    /// a large tree is copied, changes of its names wait; the masters complete the copy even if the call gives up.
    ///
    /// # Errors
    /// [`NotFound`](ErrorKind::NotFound); [`AlreadyExists`](ErrorKind::AlreadyExists) unless [`Copy::replace`] is set;
    /// [`CrossesVolumes`](ErrorKind::CrossesVolumes), [`HoldsVolume`](ErrorKind::HoldsVolume).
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

    /// Like [`Gfs::copy`], for the file with this id, which may be an old version. The new name must be free.
    ///
    /// # Errors
    /// As [`Gfs::copy`]; [`InvalidInput`](ErrorKind::InvalidInput) for a file of more than about 500 chunks;
    /// [`Unsupported`](ErrorKind::Unsupported) below cluster version 23.
    pub async fn copy_file(&self, file: EntryId, to: impl Into<At>) -> Result<Attributes> {
        let (from, to) = (At::from(file), to.into());
        let ends = Ends { source: &from, target: &to, replaces: false };
        let copy =
            self.core().route_both(ends, |core, _, to| async move { core.masters.copy_file(file, to).await });
        run_change(&to.to_string(), copy).await
    }
}
