//! Lists a directory of any size in the order of its names, in bounded memory.

use std::collections::BinaryHeap;
use std::ffi::{OsStr, OsString};
use std::path::Path;

use anyhow::Result;
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};

use super::local::Handle;
use super::{Directory, Entry};

/// Memory for the names of a local directory. A larger directory is read several times, each time for the next names.
const NAMES_BYTES_MAX: usize = 8 << 20;
/// What a name takes in memory beside its bytes.
const NAME_OVERHEAD_BYTES: usize = 40;
/// Number of local entries whose attributes are read at a time.
const PAGE_ENTRIES: usize = 256;

pub(in crate::cmd::sync) struct Listing {
    entries: BoxStream<'static, Result<Entry>>,
    head: Option<Entry>,
}

impl Listing {
    pub(in crate::cmd::sync) fn empty() -> Self {
        Self { entries: stream::empty().boxed(), head: None }
    }

    pub(in crate::cmd::sync) fn of(directory: &Directory) -> Self {
        let entries = match directory {
            Directory::Local(handle) => list_local(handle.clone(), NAMES_BYTES_MAX),
            Directory::Cluster(fs, id) => {
                let directory = directory.clone();
                let listed = fs.list(*id).stream().map_err(anyhow::Error::from);
                listed
                    .map_ok(move |found| directory.cluster_entry(&OsString::from(&found.name), found))
                    .boxed()
            }
        };
        Self { entries, head: None }
    }

    pub(in crate::cmd::sync) async fn next(&mut self) -> Result<Option<Entry>> {
        match self.head.take() {
            None => self.entries.try_next().await,
            head => Ok(head),
        }
    }

    /// The entries with the next name, in this listing and in the other. Both are `None` at the end.
    pub(in crate::cmd::sync) async fn next_with(&mut self, other: &mut Self) -> Result<[Option<Entry>; 2]> {
        let (mut ours, mut theirs) = (self.next().await?, other.next().await?);
        self.head = ours.take_if(|ours| theirs.as_ref().is_some_and(|theirs| theirs.name < ours.name));
        other.head = theirs.take_if(|theirs| ours.as_ref().is_some_and(|ours| ours.name < theirs.name));
        Ok([ours, theirs])
    }
}

struct SortedNames {
    names: std::vec::IntoIter<OsString>,
    /// The first name that did not fit.
    rest: Option<OsString>,
}

impl SortedNames {
    fn read(directory: &Path, first: &OsStr, bytes_max: usize) -> Result<Self> {
        let (mut names, mut bytes, mut rest) = (BinaryHeap::new(), 0, None::<OsString>);
        for entry in directory.read_dir()? {
            let name = entry?.file_name();
            if name.as_os_str() < first || rest.as_ref().is_some_and(|rest| name >= *rest) {
                continue;
            }
            bytes += name.len() + NAME_OVERHEAD_BYTES;
            names.push(name);
            while bytes > bytes_max
                && let Some(last) = names.pop()
            {
                bytes -= last.len() + NAME_OVERHEAD_BYTES;
                rest = Some(last);
            }
        }
        let mut names = names.into_sorted_vec();
        // A name that is replaced meanwhile can be listed twice.
        names.dedup();
        Ok(Self { names: names.into_iter(), rest })
    }

    fn read_page(mut self, handle: &Handle, bytes_max: usize) -> Result<Option<(Vec<Result<Entry>>, Self)>> {
        if self.names.as_slice().is_empty() {
            let Some(first) = self.rest.take() else { return Ok(None) };
            self = Self::read(&handle.path(), &first, bytes_max)?;
        }
        let names = self.names.by_ref().take(PAGE_ENTRIES);
        let page = names.filter_map(|name| handle.look_up(&name).transpose()).collect();
        Ok(Some((page, self)))
    }
}

fn list_local(handle: Handle, bytes_max: usize) -> BoxStream<'static, Result<Entry>> {
    let start = SortedNames { names: Vec::new().into_iter(), rest: Some(OsString::new()) };
    let pages = stream::try_unfold(start, move |names: SortedNames| {
        handle.run(OsStr::new("."), move |handle, _| names.read_page(handle, bytes_max))
    });
    pages.map_ok(stream::iter).try_flatten().fuse().boxed()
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
        assert!(
            SortedNames::read(dir.path(), OsStr::new(""), 1000).unwrap().names.len()
                <= 1000 / NAME_OVERHEAD_BYTES
        );
        for bytes_max in [1000, NAMES_BYTES_MAX] {
            let listed = list_local(Handle::open_top(dir.path()).unwrap(), bytes_max);
            assert_eq!(listed.map_ok(|entry| entry.name).try_collect::<Vec<_>>().await.unwrap(), names);
        }
    }
}
