//! Finds entries by name or id, in the caches or at the masters: `lookup`, `stat` and `readlink`.

use fuser::Errno;
use futures::{StreamExt, TryStreamExt};
use gfs_client::fs::EntryId;
use tokio::time::Instant;

use super::tree::{KernelEntry, Tree, Validity};
use crate::caches::directory_cache::{CachedLookup, NAMES_MAX};
use crate::caches::kernel_names::Caller;
use crate::caches::timeouts::FRESH;
use crate::errno::{KernelResult, into_errno};
use crate::open_files::visible_attributes::AttributeReport;

/// How often a lookup starts again because the file was replaced before its length was known.
const LOOKUP_ATTEMPTS: u32 = 32;

impl Tree {
    /// Looks up a name, perhaps in the directory cache.
    pub(super) async fn look_up_cached(&self, directory: EntryId, name: &str) -> KernelResult<KernelEntry> {
        let new = self.files.shared.unannounced.find((directory, name));
        if let Some(new) = new.filter(|new| new.is_unannounced()) {
            return Ok(self.inode_to_kernel_entry(&new, FRESH));
        }
        let mut look = self.directory_cache().look_up(directory, name, Instant::now());
        if let CachedLookup::List(asked) = look
            && !self.holds_silent_volume(directory)
        {
            match self.fetch_and_cache_listing(directory, asked).await {
                // Names can be looked up in a directory that may be searched, but not listed.
                Err(Errno::EACCES) => return self.fetch_named((directory, name)).await,
                listed => listed?,
            }
            look = self.directory_cache().look_up(directory, name, Instant::now());
        }
        match look {
            CachedLookup::Missing if self.is_free((directory, name)) => Err(Errno::ENOENT),
            CachedLookup::Found(entry, left) if !self.pins.contains(entry.id) => {
                match self.files.find(entry.id) {
                    None => Ok(self.to_kernel_entry(*entry, Validity::both(left))),
                    Some(file) if file.is_current() => Ok(self.inode_to_kernel_entry(&file, left)),
                    Some(_) => self.fetch_named((directory, name)).await,
                }
            }
            CachedLookup::Missing | CachedLookup::Found(..) | CachedLookup::Ask | CachedLookup::List(_) => {
                self.fetch_named((directory, name)).await
            }
        }
    }

    /// Whether there is certainly no entry with this name, because only this mount can add names to the directory.
    pub(super) fn is_free(&self, at: (EntryId, &str)) -> bool {
        let delegated = self.delegations.delegated_since(at.0);
        delegated.is_some_and(|delegated| self.directory_cache().is_free(at, delegated, Instant::now()))
    }

    /// Fetches and caches the first names of a directory. `asked` is the time given to `begin_listing`.
    pub(super) async fn fetch_and_cache_listing(
        &self,
        directory: EntryId,
        asked: Instant,
    ) -> KernelResult<()> {
        let list = self.fs.list(directory).page_size(u32::try_from(NAMES_MAX).unwrap_or(u32::MAX));
        let entries = list.stream().take(NAMES_MAX).try_collect();
        self.directory_cache().finish_listing(directory, asked, entries.await.map_err(into_errno)?);
        Ok(())
    }

    /// The attributes of an entry for the kernel. Saves unsaved changes first, because the masters set the timestamps.
    /// Skips that if `is_for_read`: a read or seek needs only the length.
    pub(crate) async fn attributes(&self, id: EntryId, is_for_read: bool) -> KernelResult<KernelEntry> {
        if let Some(file) = self.files.find(id) {
            if !is_for_read {
                file.save_before_stat().await;
            }
            if !file.is_current() {
                file.refresh_attributes().await.map_err(into_errno)?;
            }
            file.wait_for_appends().await;
            return Ok(self.inode_to_kernel_entry(&file, FRESH));
        }
        match self.directory_cache().attributes(id, Instant::now()) {
            Some((entry, left)) => Ok(self.to_kernel_entry(entry, Validity::both(left))),
            None => self.fetch_entry(id).await,
        }
    }

    /// The attributes of an entry for `stat`.
    pub(crate) async fn stat(
        &self,
        caller: Caller,
        id: EntryId,
        is_for_read: bool,
    ) -> KernelResult<KernelEntry> {
        let began = Instant::now();
        let stat = async {
            let shown = tokio::select! {
                biased;
                shown = self.attributes(id, is_for_read) => shown?,
                stand_in = self.stand_in_for(id) => stand_in,
            };
            // The call may be an `fstat`, which the kernel does not repeat. The mount only knows which files are open.
            if shown.entry.is_file() && !self.files.find(id).is_some_and(|file| file.is_open()) {
                self.check_still_named(&shown.entry, began)?;
            }
            Ok(shown)
        };
        self.refuse_if_gone(caller, id, stat.await)
    }

    pub(crate) async fn read_link(&self, id: EntryId) -> KernelResult<String> {
        if let Some(target) = self.targets.lock().peek(&id) {
            return Ok(target.clone());
        }
        let link = self.fs.attributes(id).await.map_err(into_errno)?;
        if link.is_symlink() { Ok(link.target) } else { Err(Errno::EINVAL) }
    }

    pub(crate) async fn parent_of(&self, id: EntryId) -> KernelResult<KernelEntry> {
        let above = self.fs.attributes(id).await.map_err(into_errno)?.parent;
        self.attributes(above.filter(|_| id != self.view.root).ok_or(Errno::ENOENT)?, false).await
    }

    /// Asks the masters for an entry. The result includes unsaved changes of this mount.
    pub(super) async fn fetch_entry(&self, id: EntryId) -> KernelResult<KernelEntry> {
        let asked = Instant::now();
        let entry = self.fs.attributes(id).await.map_err(into_errno)?;
        self.complete_report(AttributeReport { entry, asked }).await
    }

    /// Like [`Tree::fetch_entry`], for the entry that has a name.
    pub(super) async fn fetch_named(&self, at: (EntryId, &str)) -> KernelResult<KernelEntry> {
        for _ in 0..LOOKUP_ATTEMPTS {
            let asked = Instant::now();
            let entry = tokio::select! {
                biased;
                entry = self.fs.attributes(at) => entry.map_err(into_errno)?,
                // Guard lookup_locks_parent: the kernel lets no program change the directory during this call.
                stand_in = self.stand_in_at(at) => return Ok(stand_in),
            };
            match self.complete_report(AttributeReport { entry, asked }).await {
                Err(Errno::ENOENT) => {}
                found => return found,
            }
        }
        Err(Errno::ESTALE)
    }

    /// Adds the length of a file if the masters don't know it.
    async fn complete_report(&self, report: AttributeReport) -> KernelResult<KernelEntry> {
        let AttributeReport { mut entry, asked } = report;
        self.directory_cache().cache_attributes(&entry, asked);
        if entry.is_file() && entry.length.is_none() {
            entry.length = Some(self.fs.file_by_id(entry.id).len().await.map_err(into_errno)?);
        }
        Ok(self.report_to_kernel_entry(AttributeReport { entry, asked }))
    }
}
