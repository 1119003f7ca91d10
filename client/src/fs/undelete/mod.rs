//! Undoes removals. The CLI, the web UI and both SDKs use this code.
//!
//! May use: `error`, `namespace`.

mod as_of;
mod deletions;
mod one_path;
mod page;
mod past;
mod removal;
mod transient;
mod tree;

use std::sync::{Arc, OnceLock};
use std::time::SystemTime;

use gfs_types::id::EntryId;
use gfs_types::versions::VersionId;

use crate::fs::{Error, Gfs, Result, impl_into_future};

/// Maximum number of deletions or files whose paths are kept in memory.
const PATHS_MAX: usize = 1_000_000;
/// Number of files that are restored at the same time. The masters commit waiting requests with one sync.
const AT_A_TIME: usize = 64;

/// What [`Gfs::undelete`] has done with one path, or would do.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum UndeleteOutcome {
    /// The entry has its name again.
    Restored,
    /// The file had been deleted before the removal. It is an old version again, behind a delete marker.
    RestoredAsVersion,
    /// With [`Undelete::as_of`]: the file is copied, but was changed in place after that time, which leaves no version.
    WrittenSince,
    /// Another entry has the name, and stays.
    Exists,
    /// A journal or a lock file, which programs would act on. It is restored only by its own path.
    Transient,
    /// The entry could not be restored.
    Failed(Error),
}

/// One path of an [`Undeleted`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct UndeletedPath {
    /// The path that the entry had.
    pub path: String,
    /// The path that it gets.
    pub target: String,
    /// The id of the entry; `None` if a delete marker was removed.
    pub id: Option<EntryId>,
    /// What has become of it.
    pub outcome: UndeleteOutcome,
    /// With [`Undelete::since`]: the file that had the path at that time, if a later one has come back instead. It stays in the trash.
    pub earlier_file: Option<EntryId>,
}

/// The result of [`Gfs::undelete`].
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Undeleted {
    /// The entry that was named, if that was deleted itself.
    pub named: Option<UndeletedPath>,
    /// The entries that were deleted one by one below it.
    pub below: Vec<UndeletedPath>,
    /// Number of paths that were deleted before the removal, and stay deleted.
    pub earlier: u64,
    /// Number of paths that were not tried, because the cluster stopped answering. In later pages, each deletion counts.
    pub untried: u64,
    /// Number of paths below the directory that [`Undelete::in_pages`] has handed over.
    in_earlier_pages: u64,
}

/// [`Gfs::undelete`] with its options.
#[derive(Clone, Debug)]
#[must_use = "nothing happens until this is awaited"]
pub struct Undelete {
    fs: Gfs,
    path: String,
    target: String,
    id: Option<VersionId>,
    since: Option<SystemTime>,
    as_of: Option<SystemTime>,
    is_dry_run: bool,
    /// Whether a directory that exists gets its deleted files back.
    fills_existing: bool,
    progress: Progress,
    listing_progress: Progress,
    pages: Option<Pages>,
}

#[derive(Clone)]
struct Pages {
    size: usize,
    take: Arc<dyn Fn(Undeleted) + Send + Sync>,
}

impl std::fmt::Debug for Pages {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Pages({})", self.size)
    }
}

impl Undeleted {
    fn take_paths(&mut self) -> Self {
        self.in_earlier_pages += self.below.len() as u64;
        Self { named: self.named.take(), below: std::mem::take(&mut self.below), ..Self::default() }
    }

    fn into_first_failure(self) -> Option<Error> {
        self.below.into_iter().find_map(|path| {
            if let UndeleteOutcome::Failed(error) = path.outcome { Some(error) } else { None }
        })
    }
}

#[derive(Clone)]
struct Progress(Arc<dyn Fn(u64) + Send + Sync>);

impl Progress {
    fn report(&self, undone: &Undeleted) {
        self.0(undone.in_earlier_pages + undone.below.len() as u64);
    }
}

impl std::fmt::Debug for Progress {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Progress")
    }
}

impl Undelete {
    setters! {
        /// Restores to this path instead of the old one.
        pub fn to(self, path: impl Into<String>) => self.target = path.into();

        /// Restores the version or the entry of the trash that has this id. A delete marker is removed.
        pub fn id(self, id: VersionId) => self.id = Some(id);

        /// Restores what was deleted below the directory from this time on.
        pub fn since(self, time: SystemTime) => self.since = Some(time);

        /// Copies a directory with versions as it was at this time. Needs [`Undelete::to`] with a path that does not exist,
        /// or that an interrupted call with the same arguments has left.
        pub fn as_of(self, time: SystemTime) => self.as_of = Some(time);

        /// Changes nothing, and tells what would be done.
        pub fn dry_run(self) => self.is_dry_run = true;

        /// Calls `progress` with the number of paths below the directory that are done so far.
        pub fn progress(self, progress: impl Fn(u64) + Send + Sync + 'static) =>
            self.progress = Progress(Arc::new(progress));

        /// Calls `progress` with the number of deletions below the directory that are listed so far. The listing comes before
        /// their restore. With [`Undelete::in_pages`], the count starts again for each page.
        pub fn listing_progress(self, progress: impl Fn(u64) + Send + Sync + 'static) =>
            self.listing_progress = Progress(Arc::new(progress));

        /// Works on `size` deletions at a time, in the order of their paths. Without this, more than a million are refused.
        ///
        /// `take` gets the paths of each page but the last. The result has those of the last page, and the counts of all.
        /// Each page reads the list of deletions again, so make pages large. [`Undelete::as_of`] has no pages.
        pub fn in_pages(self, size: usize, take: impl Fn(Undeleted) + Send + Sync + 'static) =>
            self.pages = Some(Pages { size, take: Arc::new(take) });
    }

    async fn run(self) -> Result<Undeleted> {
        match self.as_of {
            Some(time) => Box::pin(self.copy_as_of(time)).await,
            None => Box::pin(self.undo()).await,
        }
    }

    fn outcome_below(&self, key: &str, id: EntryId, outcome: UndeleteOutcome) -> UndeletedPath {
        UndeletedPath {
            path: join(&self.path, key),
            target: join(&self.target, key),
            id: Some(id),
            outcome,
            earlier_file: None,
        }
    }
}
impl_into_future!(Undelete -> Undeleted);

fn join(directory: &str, key: &str) -> String {
    format!("{}/{key}", directory.trim_end_matches('/'))
}

/// The part of a path below a directory, without a slash in front.
fn key_below<'a>(directory: &str, path: &'a str) -> Option<&'a str> {
    path.strip_prefix(directory.trim_end_matches('/'))?.strip_prefix('/').filter(|key| !key.is_empty())
}

/// [`Gfs::restore`] with its options.
#[derive(Clone, Debug)]
#[must_use = "nothing happens until this is awaited"]
pub struct Restore(Undelete);

impl Restore {
    /// Restores to this path instead of the old one.
    pub fn to(self, path: impl Into<String>) -> Self {
        Self(self.0.to(path))
    }

    /// Restores the deleted entry with this id, which [`Gfs::trash`] lists, instead of the one that was deleted last.
    pub fn id(self, id: EntryId) -> Self {
        Self(self.0.id(VersionId::File(id)))
    }

    async fn run(self) -> Result<()> {
        let first_failure = Arc::new(OnceLock::<Error>::new());
        let noted = Arc::clone(&first_failure);
        let note_failure = move |page: Undeleted| {
            if let Some(error) = page.into_first_failure() {
                noted.get_or_init(|| error);
            }
        };
        let last = self.0.in_pages(PATHS_MAX, note_failure).run().await?;
        first_failure.get().cloned().or_else(|| last.into_first_failure()).map_or(Ok(()), Err)
    }
}
impl_into_future!(Restore -> ());

impl Gfs {
    /// Undoes the last removal of this path. A directory comes back as it was just before, with its versions and hard links.
    /// [`Gfs::undelete`] has more options, and tells what it has done.
    ///
    /// # Errors
    /// [`NotFound`](crate::fs::ErrorKind::NotFound) if nothing can be restored, or its directory is in the trash;
    /// [`AlreadyExists`](crate::fs::ErrorKind::AlreadyExists) if something else is there;
    /// [`CrossesVolumes`](crate::fs::ErrorKind::CrossesVolumes).
    pub fn restore(&self, path: impl Into<String>) -> Restore {
        Restore(Undelete { fills_existing: false, ..self.undelete(path) })
    }

    /// Like [`Gfs::restore`]. A directory that still exists gets back all files that were deleted below it, except for journals
    /// and lock files. Nothing is replaced, unless [`Undelete::id`] names a version.
    ///
    /// # Errors
    /// As [`Gfs::restore`]. A failure below the directory does not stop the others, and is part of the result.
    pub fn undelete(&self, path: impl Into<String>) -> Undelete {
        let path = path.into();
        Undelete {
            fs: self.clone(),
            target: path.clone(),
            path,
            id: None,
            since: None,
            as_of: None,
            is_dry_run: false,
            fills_existing: true,
            progress: Progress(Arc::new(|_| {})),
            listing_progress: Progress(Arc::new(|_| {})),
            pages: None,
        }
    }
}
