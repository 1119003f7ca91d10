//! Stores whole files.

use std::fmt;
use std::io::Cursor;
use std::ops::Range;

use futures::future::BoxFuture;
use gfs_transport::outcome::Watch;
use tokio::io::AsyncRead;

use crate::fs::{Content, EntryId, Error, Gfs, Result, Version, impl_into_future};
use crate::transfer::replace_plan::UploadOptions;
use crate::transfer::whole_files::TransferError;
use crate::values::address::At;
use crate::values::attributes::Attributes;
use crate::values::changes::{Changes, Condition};

/// How to treat an existing file at the target. By default it is replaced, and the new file inherits its attributes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(in crate::fs) struct OverwriteOptions {
    pub(in crate::fs) replacing: ReplacePolicy,
    pub(in crate::fs) drops_attributes: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(in crate::fs) enum ReplacePolicy {
    #[default]
    Always,
    Never,
    IfUnchanged(Version),
    IfId(EntryId),
}

impl OverwriteOptions {
    pub(in crate::fs) fn upload_options(self, changes: Changes, parents: bool) -> Result<UploadOptions> {
        let options = UploadOptions::new().changes(changes);
        let options = match self.replacing {
            ReplacePolicy::Always => options.replace(true),
            ReplacePolicy::Never => options,
            ReplacePolicy::IfUnchanged(seen) => options.replace_only(seen.condition()?),
            ReplacePolicy::IfId(id) => options.replace_only(Condition::is(id)),
        };
        let keeps_attributes = self.replacing != ReplacePolicy::Never && !self.drops_attributes;
        Ok(UploadOptions { keeps_attributes, parents, ..options })
    }
}

/// Adds the options of calls that store a file. The call's struct needs the fields `changes`, `existing` and
/// `parents`.
macro_rules! store_options {
    () => {
        setters! {
            /// Also makes the missing directories of the path.
            pub fn parents(self) => self.parents = true;
            /// Fails with [`AlreadyExists`](crate::fs::ErrorKind::AlreadyExists) if something is there.
            pub fn only_new(self) =>
                self.existing.replacing = $crate::fs::transfer::upload::ReplacePolicy::Never;
            /// Replaces the file only if it is still in this version. Otherwise the call fails with
            /// [`Changed`](crate::fs::ErrorKind::Changed), or with [`NotFound`](crate::fs::ErrorKind::NotFound).
            pub fn if_unchanged(self, seen: impl Into<$crate::fs::Version>) =>
                self.existing.replacing = $crate::fs::transfer::upload::ReplacePolicy::IfUnchanged(seen.into());
            /// Like `if_unchanged`, but replaces the entry with this id even if it has changed.
            pub fn if_id(self, id: $crate::fs::EntryId) =>
                self.existing.replacing = $crate::fs::transfer::upload::ReplacePolicy::IfId(id);
            /// Replaces the entry without inheriting its mode, owner and other attributes. If the entry is a symbolic link,
            /// replaces the link instead of its target.
            pub fn fresh(self) => self.existing.drops_attributes = true;
        }
        $crate::fs::attribute_options!();
    };
}
pub(in crate::fs) use store_options;

/// [`Gfs::write`] with its options.
#[derive(Clone, Debug)]
#[must_use = "nothing happens until this is awaited"]
pub struct Write {
    fs: Gfs,
    at: At,
    content: Content,
    changes: Changes,
    existing: OverwriteOptions,
    parents: bool,
}

impl Write {
    store_options!();

    async fn run(self) -> Result<Attributes> {
        let Self { fs, at, content, changes, existing, parents } = self;
        fs.store_from_source(&at, Cursor::new(content.0), existing.upload_options(changes, parents)?, |_| {})
            .await
    }
}
impl_into_future!(Write -> Attributes);

/// [`Gfs::upload`] with its options.
#[must_use = "nothing happens until this is awaited"]
pub struct Upload<'a, S> {
    fs: Gfs,
    at: At,
    source: S,
    changes: Changes,
    existing: OverwriteOptions,
    parents: bool,
    holes: Vec<Range<u64>>,
    progress: Box<dyn FnMut(u64) + Send + 'a>,
}

impl<S> fmt::Debug for Upload<'_, S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Upload({})", self.at)
    }
}

impl<'a, S: AsyncRead + Unpin + Send + 'a> Upload<'a, S> {
    store_options!();
    setters! {
        /// Ranges of zeros in the file, in order. They are not sent, and the source must leave them out. Holes of less than
        /// 1 MiB save little.
        pub fn holes(self, holes: Vec<Range<u64>>) => self.holes = holes;
        /// Calls a function with the number of bytes that have been read so far.
        pub fn progress(self, report: impl FnMut(u64) + Send + 'a) => self.progress = Box::new(report);
    }
}

impl<'a, S: AsyncRead + Unpin + Send + 'a> IntoFuture for Upload<'a, S> {
    type Output = Result<Attributes>;
    type IntoFuture = BoxFuture<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            let Self { fs, at, source, changes, existing, parents, holes, progress } = self;
            fs.store_from_source(
                &at,
                source,
                existing.upload_options(changes, parents)?.holes(holes),
                progress,
            )
            .await
        })
    }
}

impl Gfs {
    /// Stores a whole file. Readers see the old file or the new one, never a part. A file that is replaced keeps its
    /// mode, owner and attributes, and its old content goes to the trash.
    ///
    /// ```no_run
    /// # use gfs_client::fs::{self, Gfs};
    /// # async fn demo(fs: Gfs) -> fs::Result<()> {
    /// fs.write("/secrets/token", "abc").mode(0o600).parents().await?;
    /// // Adds a line, unless somebody else has changed the file meanwhile.
    /// let seen = fs.attributes("/notes").await?;
    /// let notes = fs.read_to_string("/notes").await? + "one more line\n";
    /// fs.write("/notes", notes).if_unchanged(&seen).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`NotFound`](crate::fs::ErrorKind::NotFound) if the directory is missing, unless [`Write::parents`] makes it;
    /// [`WrongType`](crate::fs::ErrorKind::WrongType) if a directory is there; [`Full`](crate::fs::ErrorKind::Full),
    /// [`TooFewServers`](crate::fs::ErrorKind::TooFewServers).
    pub fn write(&self, at: impl Into<At>, content: impl Into<Content>) -> Write {
        Write {
            fs: self.clone(),
            at: at.into(),
            content: content.into(),
            changes: Changes::new(),
            existing: OverwriteOptions::default(),
            parents: false,
        }
    }

    /// Stores a file as [`Gfs::write`] does, from any `AsyncRead`: the content need not fit into memory. A file above 1
    /// MiB is written under a hidden name (`.gfs-put-..`) first. If the call fails or is dropped, that file is removed.
    /// If the program is killed, or cut off from the masters for 15 minutes, the masters remove it.
    ///
    /// ```no_run
    /// # use gfs_client::fs::{self, Gfs};
    /// # async fn demo(fs: Gfs) -> fs::Result<()> {
    /// let local = tokio::fs::File::open("disk.img").await?;
    /// fs.upload("/images/disk.img", local).replication(2).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As [`Gfs::write`]; [`Local`](crate::fs::ErrorKind::Local) if the source fails.
    pub fn upload<'a, S>(&self, at: impl Into<At>, source: S) -> Upload<'a, S>
    where
        S: AsyncRead + Unpin + Send + 'a,
    {
        Upload {
            fs: self.clone(),
            at: at.into(),
            source,
            changes: Changes::new(),
            existing: OverwriteOptions::default(),
            parents: false,
            holes: Vec::new(),
            progress: Box::new(|_| {}),
        }
    }

    async fn store_from_source(
        &self,
        at: &At,
        source: impl AsyncRead + Unpin + Send,
        options: UploadOptions,
        progress: impl FnMut(u64) + Send,
    ) -> Result<Attributes> {
        let watch = Watch::default();
        // Boxed to keep the callers' futures small.
        let stored = Box::pin(watch.observe(self.core().store_in_tree(source, at, &options, progress))).await;
        match stored {
            Ok((_, Some(stored))) => Ok(stored),
            // Older masters don't return the attributes.
            Ok((bytes, None)) => Ok(Attributes { length: Some(bytes), ..self.attributes(at).await? }),
            Err(TransferError::Local(error)) => Err(Error::from_local(error).with_path(at)),
            Err(TransferError::Gfs(cause)) => Err(Error::from_change(cause, &watch).with_path(at)),
        }
    }
}
