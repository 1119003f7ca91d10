//! Lists directories, trees and the trash.

use std::time::{Duration, SystemTime};

use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use gfs_transport::outcome::Watch;

use crate::fs::{Error, Gfs, Result, impl_into_future, run_read};
use crate::namespace::files_service::Names;
use crate::namespace::search::{Found, Search};
use crate::namespace::trash::{Trashed, newest_at, newest_below};
use crate::tree::trash::VolumesBelow;
use crate::values::address::At;
use crate::values::attributes::{Attributes, Kind};

/// Converts a stream's errors to SDK errors that name the path.
fn convert_errors<T: 'static>(
    at: &At,
    found: BoxStream<'static, gfs_types::Result<T>>,
) -> BoxStream<'static, Result<T>> {
    let path = at.to_string();
    let items = stream::unfold((found, path, Watch::default()), |(mut found, path, watch)| async move {
        let item = watch
            .observe(found.next())
            .await?
            .map_err(|cause| Error::from_read(cause, &watch).with_path(&path));
        Some((item, (found, path, watch)))
    });
    items.fuse().boxed()
}

/// [`Gfs::list`] with its options.
#[derive(Clone, Debug)]
#[must_use = "nothing happens until this is awaited"]
pub struct List {
    fs: Gfs,
    at: At,
    names: Names,
}

impl List {
    setters! {
        /// Only names that begin with this.
        pub fn prefix(self, prefix: impl Into<String>) => self.names = self.names.prefix(prefix);
        /// Only names that are sorted after this one. It need not exist.
        pub fn after(self, name: impl Into<String>) => self.names = self.names.after(name);
        /// Also fetches an extended attribute of each entry, if its value is at most 1 KiB long. Up to four can be fetched.
        pub fn extended(self, name: impl Into<String>) => self.names = self.names.extended(name);
        /// Also fetches all extended attributes, and the [first chunk](Attributes::first_chunk) of each file. Masters before 0.17.0
        /// send neither: see [`Attributes::has_all_extended`].
        pub fn with_details(self) => self.names.with_details = true;
        /// How many entries [`List::stream`] fetches at a time, for callers that don't need all. By default the master chooses.
        pub fn page_size(self, entries: u32) => self.names = self.names.page_size(entries);
    }
    /// The entries one after the other, for directories that are too large for the memory.
    pub fn stream(self) -> BoxStream<'static, Result<Attributes>> {
        convert_errors(&self.at, self.fs.core().list_in_tree(self.at.clone(), self.names))
    }
    async fn run(self) -> Result<Vec<Attributes>> {
        self.stream().try_collect().await
    }
}
impl_into_future!(List -> Vec<Attributes>);

/// [`Gfs::find`] with its options: each narrows the search.
#[derive(Clone, Debug)]
#[must_use = "nothing happens until this is awaited"]
pub struct Find {
    fs: Gfs,
    at: At,
    search: Search,
}

impl Find {
    /// Replaces all conditions, for programs that search several trees in the same way.
    pub fn matching(self, search: Search) -> Self {
        Self { search, ..self }
    }
    setters! {
        /// Only names that match this pattern, such as `*.log`. `*` stands for any characters, `?` for one, and `[a-z]` for
        /// one of these.
        pub fn name(self, pattern: impl Into<String>) => self.search = self.search.name(pattern);
        /// Only entries whose path below the start matches this pattern, such as `/2026-*/*.log`.
        pub fn path(self, pattern: impl Into<String>) => self.search = self.search.path(pattern);
        /// Only entries of this kind. Call this several times to allow several kinds.
        pub fn kind(self, kind: Kind) => self.search = self.search.kind(kind);
        /// Only files of at least this many bytes.
        pub fn length_min(self, bytes: u64) => self.search = self.search.length_min(bytes);
        /// Only files of at most this many bytes.
        pub fn length_max(self, bytes: u64) => self.search = self.search.length_max(bytes);
        /// Only entries that were modified at this time or later.
        pub fn modified_since(self, time: SystemTime) => self.search = self.search.modified_since(time);
        /// Only entries that were modified at this time or earlier.
        pub fn modified_until(self, time: SystemTime) => self.search = self.search.modified_until(time);
        /// How many directory levels to search: 1 finds only the entries directly in the start directory.
        pub fn depth_max(self, levels: u32) => self.search = self.search.depth_max(levels);
        /// Only entries that the search visits after this path below its start, such as `/2026/a`. It need not exist.
        pub fn after(self, path: impl Into<String>) => self.search = self.search.after(path);
        /// Also returns the directories that the user may not enter, as [`Search::report_closed`] describes.
        pub fn report_closed(self) => self.search = self.search.report_closed();
    }
    /// The entries one after the other, for results that are too large for the memory.
    pub fn stream(self) -> BoxStream<'static, Result<Found>> {
        convert_errors(&self.at, self.fs.core().find_in_tree(self.at.clone(), self.search))
    }
    async fn run(self) -> Result<Vec<Found>> {
        self.stream().try_collect().await
    }
}
impl_into_future!(Find -> Vec<Found>);

/// [`Gfs::trash`].
#[derive(Clone, Debug)]
#[must_use = "nothing happens until this is awaited"]
pub struct Trash {
    fs: Gfs,
    path: String,
}

impl Trash {
    /// The entry that was deleted last at exactly this path. The answer comes from the leader.
    ///
    /// # Errors
    /// As [`Gfs::trash`].
    pub async fn newest(self) -> Result<Option<Trashed>> {
        let trash = self.fs.core().trash_in_tree(&self.path, VolumesBelow::LeftOut, Duration::ZERO);
        Ok(run_read(&self.path, newest_at(trash, &self.path)).await?.map(|last| last.trashed))
    }
    /// The entry that was deleted last at each path below this one, sorted by path. The answer comes from the leader.
    ///
    /// # Errors
    /// [`InvalidInput`](crate::fs::ErrorKind::InvalidInput) for a bad path, or if there are more than `paths_max` paths.
    pub async fn newest_below(self, paths_max: usize) -> Result<Vec<Trashed>> {
        let trash = self.fs.core().trash_in_tree(&self.path, VolumesBelow::Included, Duration::ZERO);
        run_read(&self.path, newest_below(trash, &self.path, paths_max)).await
    }
    /// The entries one after the other, for a trash that is too large for the memory.
    pub fn stream(self) -> BoxStream<'static, Result<Trashed>> {
        let core = self.fs.core();
        let trash = core.trash_in_tree(&self.path, VolumesBelow::Included, core.options.max_staleness);
        convert_errors(&At::from(&self.path), trash.map_ok(|deleted| deleted.trashed).boxed())
    }
    async fn run(self) -> Result<Vec<Trashed>> {
        self.stream().try_collect().await
    }
}
impl_into_future!(Trash -> Vec<Trashed>);

impl Gfs {
    /// The entries of a directory with their attributes, sorted by name. A [volume](crate::fs::Volume) that does not answer
    /// within a second is listed as a [stub](Attributes::is_stub).
    ///
    /// ```no_run
    /// # use gfs_client::fs::{self, Gfs};
    /// # async fn demo(fs: Gfs) -> fs::Result<()> {
    /// for entry in fs.list("/logs").await? {
    ///     println!("{:?} {}", entry.length, entry.name);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`NotFound`](crate::fs::ErrorKind::NotFound), [`WrongType`](crate::fs::ErrorKind::WrongType).
    pub fn list(&self, directory: impl Into<At>) -> List {
        List { fs: self.clone(), at: directory.into(), names: Names::new() }
    }

    /// Searches a directory and everything below it, sorted by path. The masters search names and attributes, so this
    /// reads no file. The search fails when it comes to a [volume](crate::fs::Volume) that does not answer.
    ///
    /// ```no_run
    /// # use gfs_client::fs::{self, Gfs, Kind};
    /// # async fn demo(fs: Gfs) -> fs::Result<()> {
    /// for found in fs.find("/logs").name("*.log").kind(Kind::File).length_min(1 << 20).await? {
    ///     println!("/logs{}", found.path);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`NotFound`](crate::fs::ErrorKind::NotFound).
    pub fn find(&self, start: impl Into<At>) -> Find {
        Find { fs: self.clone(), at: start.into(), search: Search::new() }
    }

    /// What was deleted at this path or below it, and can still be restored.
    ///
    /// # Errors
    /// [`InvalidInput`](crate::fs::ErrorKind::InvalidInput) for a bad path.
    pub fn trash(&self, path: impl Into<String>) -> Trash {
        Trash { fs: self.clone(), path: path.into() }
    }
}
