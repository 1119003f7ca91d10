//! What a command decides about a copy: what to compare, overwrite, delete and preserve, and how to report it.

use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use async_trait::async_trait;

use super::Run;
use super::filter::Filter;
use super::meter::Meter;
use super::tree::wanted::Wanted;
use super::tree::{Directory, Entry, Identity};
use crate::files::umask::mode_until_preserved;

/// The choices that are the same for all entries.
#[derive(Default)]
pub(crate) struct Settings {
    /// How many files are copied at a time.
    pub(crate) jobs: u16,
    pub(crate) is_dry_run: bool,
    pub(crate) filter: Filter,
    /// Whether mount points and metadata volumes count as empty directories.
    pub(crate) stays_on_file_system: bool,
    pub(crate) deletion: Option<Deletion>,
    /// Whether removed and replaced entries bypass the trash.
    pub(crate) removes_for_good: bool,
    pub(crate) overwriting: Overwriting,
    /// Whether copies get the owners and modes of their originals.
    pub(crate) preserves_rights: bool,
    /// Whether the user can't write into a directory whose mode forbids it.
    pub(crate) is_plain_user: bool,
    /// Memory for the files with several names. With 0, each name becomes a file of its own.
    pub(crate) hard_link_bytes_max: usize,
    /// Times that differ by no more than this count as equal.
    pub(crate) time_window: Duration,
    /// Whether a local file is read until it ends, and may be a pipe. Otherwise its copy ends at the length that it had first.
    pub(crate) reads_to_end: bool,
    /// Whether the padding that record appends leave is kept, or else reported.
    pub(crate) keeps_padding: bool,
    /// Whether a copy within one cluster is a snapshot.
    pub(crate) shares_chunks: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Overwriting {
    /// As `cp` does: a file replaces only the entry that was examined, and a link to a directory leads to that directory.
    #[default]
    Examined,
    /// As `cp -f` does: the user wants the name, whichever file has it by then.
    Forced,
    /// As `rsync` does: an entry replaces one of another kind, and one whose attributes can't be changed.
    Mirroring,
}

/// How the entries that the source lacks are deleted.
#[derive(Clone, Copy)]
pub(crate) struct Deletion {
    pub(crate) comes_first: bool,
    /// Whether more than half of the target may go.
    pub(crate) allows_most: bool,
}

/// Where an entry is in the trees of a run.
#[derive(Clone, Default)]
pub(crate) struct Place {
    /// The index of its top.
    pub(crate) top: usize,
    /// Empty for the top itself.
    pub(crate) path: PathBuf,
}

impl Place {
    pub(crate) fn is_top(&self) -> bool {
        self.path.as_os_str().is_empty()
    }

    /// The whole path, if the top has this one.
    pub(crate) fn below(&self, top: impl AsRef<Path>) -> PathBuf {
        if self.is_top() { top.as_ref().to_owned() } else { top.as_ref().join(&self.path) }
    }

    pub(super) fn join(&self, name: &OsStr) -> Self {
        Self { top: self.top, path: self.path.join(name) }
    }
}

/// The two directories at which a walk has begun.
#[derive(Default)]
pub(super) struct Tops {
    pub(super) identities: Vec<Identity>,
    /// `None` if a dry run has not made it.
    pub(super) target: Option<Directory>,
}

/// An entry of the source, and its place in the target.
#[derive(Clone)]
pub(crate) struct Pair {
    pub(crate) place: Place,
    pub(crate) source: Entry,
    /// The directory that gets the copy; `None` if a dry run has not made it.
    pub(crate) directory: Option<Directory>,
    pub(crate) name: OsString,
    /// The entry that has this name now, as far as that is known.
    pub(crate) present: Option<Entry>,
    /// Whether `directory` lets in users whom the directory of the source keeps out.
    pub(crate) is_exposed: bool,
    pub(super) tops: Arc<Tops>,
}

impl Pair {
    pub(crate) fn top(
        index: usize,
        source: Entry,
        directory: Directory,
        name: &OsStr,
        present: Option<Entry>,
    ) -> Self {
        let place = Place { top: index, path: PathBuf::new() };
        let (directory, name) = (Some(directory), name.to_owned());
        Self { place, source, directory, name, present, is_exposed: false, tops: Arc::default() }
    }

    /// The top of a run that goes from one existing directory to another.
    pub(crate) async fn of_directories(source: &Directory, target: &Directory) -> Result<Self> {
        let (source, present) = (source.own_entry().await?, target.own_entry().await?);
        Ok(Self::top(0, source, target.clone(), OsStr::new("."), Some(present)))
    }
}

/// What to do about an entry whose name is taken.
pub(crate) enum Verdict {
    Keep,
    /// Keep the content, and change these attributes.
    Update(Box<Wanted>),
    Replace,
}

#[derive(Default)]
pub(crate) struct DirectoryPlan {
    /// The attributes that the directory gets when it is filled.
    pub(crate) last: Wanted,
    /// Whether its names are listed. Otherwise they count as free until the target refuses one.
    pub(crate) lists_target: bool,
}

/// What has become of an entry.
#[derive(Clone, Copy)]
pub(crate) enum Action {
    Copy { bytes: u64 },
    Link,
    Update,
    Keep,
    MakeDirectory,
    UpdateDirectory,
    KeepDirectory,
    Delete { entries: u64 },
}

#[async_trait]
pub(crate) trait Policy: Send + Sync {
    /// Whether this path is left alone in both trees.
    fn ignores(&self, _path: &Path) -> bool {
        false
    }

    /// Whether this entry of the source counts as missing.
    fn overlooks(&self, _source: &Entry) -> bool {
        false
    }

    /// Sees each entry below a top once, and may follow links. Returns false to skip it.
    async fn select(&self, _pair: &mut Pair) -> Result<bool> {
        Ok(true)
    }

    /// Whether changes of attributes can make the present directory like its source.
    fn may_keep_directory(&self, _source: &Entry, _present: &Entry) -> bool {
        true
    }

    /// The attributes of a new directory while it is filled.
    async fn new_directory(&self, pair: &Pair) -> Result<Wanted> {
        Ok(Wanted::with_mode(mode_until_preserved(pair.source.mode_without_acl())))
    }

    /// `pair.present` is the directory, unless a dry run has not made it.
    async fn plan_directory(&self, pair: &Pair, is_new: bool) -> Result<DirectoryPlan>;

    /// A chance to copy an entry that is no directory without the engine, or to change its place.
    async fn divert(&self, _pair: &mut Pair) -> Result<Option<Action>> {
        Ok(None)
    }

    /// The attributes of a new copy of an entry that is no directory.
    async fn new_entry(&self, pair: &Pair) -> Result<Wanted>;

    /// An error refuses to replace `present`.
    async fn compare(&self, run: &Run, pair: &Pair, present: &Entry, new: &Wanted) -> Result<Verdict>;

    /// Comes before each change or removal of an entry that exists.
    async fn confirm_change(&self) -> Result<()> {
        Ok(())
    }

    /// Comes when all entries are copied. Returns whether the tops get their last attributes.
    async fn end_walk(&self) -> bool {
        true
    }

    fn meter(&self, pair: &Pair, length: u64) -> Meter;

    fn record(&self, place: &Place, action: Action);

    /// The copy lacks something. `what` is a key in the JSON of `gfs sync`, and is listed in the manual.
    fn record_loss(&self, _place: &Place, _what: &'static str) {}

    /// An entry has changed during the run, so that its copy may be outdated.
    fn record_concurrent_change(&self, _place: &Place) {}

    /// Whether an entry that vanishes from the source is a concurrent change. Otherwise it is a failure.
    fn expects_changes(&self) -> bool {
        false
    }

    async fn record_failure(&self, place: &Place, error: anyhow::Error);
}
