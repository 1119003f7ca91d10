//! Lists a directory of any size in the order of its names, in bounded memory.

use std::ffi::{OsStr, OsString};
use std::ops::Range;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, Result};
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use gfs_client::fs::Attributes;
use tokio::sync::{Semaphore, SemaphorePermit};

use super::local::Handle;
use super::{Directory, Entry};

/// Memory for the names of a local directory. A larger directory is read several times, each time for the next names.
const NAMES_BYTES_MAX: usize = 1 << 20;
/// A few listings at a time get this many times as much, so that they read their directories less often.
const LARGE_FACTOR: usize = 8;
static LARGE_LISTINGS: Semaphore = Semaphore::const_new(3);
/// What a name takes in memory beside its bytes.
const NAME_OVERHEAD_BYTES: usize = size_of::<Range<usize>>();
/// Number of local entries whose attributes are read at a time.
const PAGE_ENTRIES: usize = 256;

type IsLeftOut = Arc<dyn Fn(&OsStr) -> bool + Send + Sync>;

/// A name in a directory. Its attributes may be unreadable, such as those of a mount point whose program has died.
pub(crate) struct Listed {
    pub(crate) name: OsString,
    pub(crate) entry: Result<Entry>,
}

pub(crate) struct Listing {
    entries: BoxStream<'static, Result<Listed>>,
    head: Option<Listed>,
}

impl Listing {
    pub(crate) fn empty() -> Self {
        Self { entries: stream::empty().boxed(), head: None }
    }

    pub(crate) fn of(directory: &Directory) -> Self {
        Self::without(directory, |_| false)
    }

    pub(crate) fn without(
        directory: &Directory,
        is_left_out: impl Fn(&OsStr) -> bool + Send + Sync + 'static,
    ) -> Self {
        let entries = match directory {
            Directory::Local(handle) => list_local(handle.clone(), NAMES_BYTES_MAX, Arc::new(is_left_out)),
            Directory::Cluster(fs, address) => {
                let directory = directory.clone();
                let to_listed = move |found: Attributes| {
                    let name = OsString::from(&found.name);
                    let listed = (!is_left_out(&name))
                        .then(|| Listed { entry: Ok(directory.cluster_entry(&name, found)), name });
                    std::future::ready(Ok(listed))
                };
                fs.list(address.of_itself())
                    .with_details()
                    .stream()
                    .map_err(anyhow::Error::from)
                    .try_filter_map(to_listed)
                    .boxed()
            }
        };
        Self { entries, head: None }
    }

    pub(crate) async fn next_listed(&mut self) -> Result<Option<Listed>> {
        match self.head.take() {
            None => self.entries.try_next().await,
            head => Ok(head),
        }
    }

    /// Fails at an entry whose attributes can't be read.
    pub(crate) async fn next(&mut self) -> Result<Option<Entry>> {
        let listed = self.next_listed().await?;
        listed.map(|Listed { name, entry }| entry.with_context(|| name.display().to_string())).transpose()
    }

    /// The entries with the next name, in this listing and in the other. Both are `None` at the end.
    pub(crate) async fn next_with(&mut self, other: &mut Self) -> Result<[Option<Listed>; 2]> {
        let (mut ours, mut theirs) = (self.next_listed().await?, other.next_listed().await?);
        self.head = ours.take_if(|ours| theirs.as_ref().is_some_and(|theirs| theirs.name < ours.name));
        other.head = theirs.take_if(|theirs| ours.as_ref().is_some_and(|ours| ours.name < theirs.name));
        Ok([ours, theirs])
    }
}

/// A part of the names in a directory. All parts use the same buffers: they are read on different threads, and the
/// allocator keeps freed memory for each thread.
#[derive(Default)]
struct SortedNames {
    bytes: Vec<u8>,
    /// Places in `bytes`. The next name is the last.
    names: Vec<Range<usize>>,
    /// The first name that did not fit.
    rest: Option<Vec<u8>>,
    large: Option<SemaphorePermit<'static>>,
}

impl SortedNames {
    fn read(&mut self, directory: &Path, first: &[u8], bytes_max: usize) -> Result<()> {
        self.bytes.clear();
        for entry in directory.read_dir()? {
            let name = entry?.file_name();
            let name = name.as_bytes();
            if name < first || self.rest.as_deref().is_some_and(|rest| name >= rest) {
                continue;
            }
            self.names.push(self.bytes.len()..self.bytes.len() + name.len());
            self.bytes.extend_from_slice(name);
            while self.bytes.len() + self.names.len() * NAME_OVERHEAD_BYTES > bytes_max {
                self.postpone_last_quarter();
            }
        }
        let Self { bytes, names, .. } = self;
        names.sort_unstable_by(|one, other| bytes[other.clone()].cmp(&bytes[one.clone()]));
        // A name that is replaced meanwhile can be listed twice.
        names.dedup_by(|one, other| bytes[one.clone()] == bytes[other.clone()]);
        Ok(())
    }

    fn postpone_last_quarter(&mut self) {
        let Self { bytes, names, rest, .. } = self;
        let kept = names.len() * 3 / 4;
        names.select_nth_unstable_by(kept, |one, other| bytes[one.clone()].cmp(&bytes[other.clone()]));
        let first_postponed = bytes[names[kept].clone()].to_vec();
        names.retain(|name| bytes[name.clone()] < first_postponed[..]);
        *rest = Some(first_postponed);
        names.sort_unstable_by_key(|name| name.start);
        let mut end = 0;
        for name in names {
            bytes.copy_within(name.clone(), end);
            *name = end..end + (name.end - name.start);
            end = name.end;
        }
        bytes.truncate(end);
    }

    fn read_page(
        mut self,
        handle: &Handle,
        bytes_max: usize,
        is_left_out: &IsLeftOut,
    ) -> Result<Option<(Vec<Listed>, Self)>> {
        if self.names.is_empty() {
            let Some(first) = self.rest.take() else { return Ok(None) };
            if self.large.is_none() && !first.is_empty() {
                self.large = LARGE_LISTINGS.try_acquire().ok();
            }
            let factor = if self.large.is_some() { LARGE_FACTOR } else { 1 };
            self.read(handle.path(), &first, bytes_max * factor)?;
        }
        let names = self.names.drain(self.names.len().saturating_sub(PAGE_ENTRIES)..).rev();
        let names = names.map(|name| OsStr::from_bytes(&self.bytes[name])).filter(|name| !is_left_out(name));
        let page = names
            .filter_map(|name| {
                Some(Listed { entry: handle.look_up(name).transpose()?, name: name.to_owned() })
            })
            .collect();
        Ok(Some((page, self)))
    }
}

fn list_local(
    handle: Handle,
    bytes_max: usize,
    is_left_out: IsLeftOut,
) -> BoxStream<'static, Result<Listed>> {
    let start = SortedNames { rest: Some(Vec::new()), ..SortedNames::default() };
    let pages = stream::try_unfold(start, move |names: SortedNames| {
        let is_left_out = is_left_out.clone();
        handle.run(OsStr::new("."), move |handle, _| names.read_page(handle, bytes_max, &is_left_out))
    });
    pages.map_ok(|page| stream::iter(page).map(Ok)).try_flatten().fuse().boxed()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn large_directory_is_listed_in_bounded_parts() {
        let dir = tempfile::tempdir().unwrap();
        let mut names: Vec<OsString> =
            (0..300).map(|number| format!("{number}{}", "x".repeat(number % 90)).into()).collect();
        names.sort();
        for name in &names {
            std::fs::write(dir.path().join(name), "").unwrap();
        }
        let mut part = SortedNames::default();
        part.read(dir.path(), &[], 1000).unwrap();
        assert!(part.bytes.len() <= 1000 && part.rest.is_some());
        for bytes_max in [1000, NAMES_BYTES_MAX] {
            let listed = list_local(Handle::open_top(dir.path()).unwrap(), bytes_max, Arc::new(|_| false));
            assert_eq!(listed.map_ok(|entry| entry.name).try_collect::<Vec<_>>().await.unwrap(), names);
        }
    }
}
