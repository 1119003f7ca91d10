//! The deletions below a directory, whether they have left an entry in the trash or a delete marker.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::TryStreamExt;
use gfs_types::id::EntryId;
use gfs_types::versions::VersionId;

use super::page::Page;
use super::tree::Sources;
use super::{PATHS_MAX, Undelete, key_below};
use crate::fs::{Cause, Result, run_read};
use crate::namespace::trash::Deleted;
use crate::tree::trash::VolumesBelow;
use crate::values::durations::to_epoch_ms;

/// What a deletion has left.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Remains {
    Directory,
    /// In the trash. It may also be a symbolic link or a special file.
    File,
    HardLink,
    /// A version that was removed by its id. Newer ones have a higher order.
    Version {
        order: u64,
        hidden_until_ms: u64,
    },
    /// An old version behind a delete marker.
    Marker,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Deletion {
    pub(super) remains: Remains,
    pub(super) id: EntryId,
    pub(super) deleted_ms: u64,
    /// The change counter of the deletion; 0 if the masters have not recorded it.
    pub(super) deleted_in: u64,
    pub(super) created_ms: u64,
    pub(super) modified_ms: u64,
}

/// The deletions of each path below a directory.
pub(super) type Deletions = BTreeMap<String, Vec<Deletion>>;

impl From<&Deleted> for Deletion {
    fn from(deleted: &Deleted) -> Self {
        let entry = &deleted.trashed.entry;
        let remains = match deleted.version_order {
            _ if entry.is_directory() => Remains::Directory,
            _ if deleted.is_link => Remains::HardLink,
            0 => Remains::File,
            order => Remains::Version { order, hidden_until_ms: deleted.hidden_until_ms },
        };
        Self {
            remains,
            id: entry.id,
            deleted_ms: deleted.trashed.deleted.raw(),
            deleted_in: deleted.deleted_in,
            created_ms: entry.created.raw(),
            modified_ms: entry.modified.raw(),
        }
    }
}

impl Undelete {
    pub(super) fn check_count(&self, count: usize) -> Result<(), Cause> {
        if count <= PATHS_MAX {
            return Ok(());
        }
        let what = format!("the number of files to restore below {} at once", self.path);
        Err(Cause::TooLarge { what, size: count as u64, limit: PATHS_MAX as u64 })
    }

    /// Reads the page that begins at the path `first`. `is_wanted` sees the deletions of all pages.
    pub(super) async fn read_deletions(
        &self,
        sources: &Sources,
        first: String,
        is_wanted: &mut (dyn FnMut(&Deletion) -> bool + Send),
    ) -> Result<Page> {
        let size = self.pages.as_ref().filter(|_| self.as_of.is_none()).map(|pages| pages.size);
        let (mut page, mut count) = (Page::new(first, size.unwrap_or(PATHS_MAX)), 0);
        let mut listed = 0_u64;
        let mut add = |page: &mut Page, key: &str, deletion: Deletion| {
            listed += 1;
            (self.listing_progress.0)(listed);
            if is_wanted(&deletion) {
                page.offer(key, deletion);
                count += 1;
            }
            if size.is_some() { Ok(()) } else { self.check_count(count) }
        };
        let mut trash =
            self.fs.core().trash_at(sources.paths.clone(), VolumesBelow::Included, Duration::ZERO);
        while sources.has_trash
            && let Some(deleted) = run_read(&self.path, trash.try_next()).await?
        {
            if let Some(key) = key_below(&self.path, &deleted.path) {
                add(&mut page, key, Deletion::from(&deleted))?;
            }
        }
        let (mut versions, mut marker) = (self.fs.old_versions(&self.path).stream(), None);
        while sources.has_versions
            && let Some(version) = versions.try_next().await?
        {
            let Some(file) = &version.file else {
                if version.is_latest() {
                    marker = Some(version);
                }
                continue;
            };
            let Some(marker) = marker.take().filter(|marker| marker.key == version.key) else { continue };
            let deleted_in = marker.order / 2;
            if let Some(others) = page.deletions.get_mut(&marker.key) {
                // Versions that were removed on purpose stay so. The marker `null` may stand for a file in the trash.
                others.retain(|other| {
                    !matches!(other.remains, Remains::Version { .. })
                        && (other.deleted_in > 0 || marker.id == VersionId::Null)
                });
                if marker.id == VersionId::Null
                    && others.iter().any(|other| other.deleted_in == deleted_in || other.deleted_in == 0)
                {
                    continue;
                }
            }
            let (created_ms, modified_ms) = (to_epoch_ms(file.created), to_epoch_ms(file.modified));
            let deleted_ms = to_epoch_ms(marker.modified);
            add(
                &mut page,
                &marker.key,
                Deletion {
                    remains: Remains::Marker,
                    id: file.id,
                    deleted_ms,
                    deleted_in,
                    created_ms,
                    modified_ms,
                },
            )?;
        }
        page.deletions.retain(|_, deletions| !deletions.is_empty());
        Ok(page)
    }
}
