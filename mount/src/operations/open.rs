//! Opens files, and keeps them readable if another host deletes or replaces them.
//!
//! Most deleted files can be read in the trash, so there is time to hold them later, if they stay open. The others are
//! protected before `open` returns. A hold takes two commits of the masters, so a small file is copied into memory instead.

use std::time::Duration;

use fuser::Errno;
use gfs_client::fs::{Attributes, EntryId, File};
use rustix::fs::Access as Wanted;
use tokio::time::Instant;

use super::tree::Tree;
use crate::caches::kernel_names::Caller;
use crate::caches::pinned_files::{Hold, try_hold};
use crate::errno::{KernelResult, into_errno};
use crate::open_files::handles::{Access, Caching};
use crate::open_files::inode::{ContentCopy, HOLD_AFTER, HOLD_PAUSE, Protection};
use crate::open_files::visible_attributes::AttributeReport;

/// A file that stays in the trash for less time may be gone before the mount holds it.
const TRASH_MIN: Duration = Duration::from_secs(60);
// The trash keeps the file until the second attempt to hold it.
const _: () = assert!(HOLD_AFTER.as_secs() + HOLD_PAUSE.as_secs() < TRASH_MIN.as_secs());
/// How long the mount relies on a directory's time in the trash.
const TRASH_KNOWN: Duration = Duration::from_secs(10);
/// Maximum number of directories above a file that are asked for their time in the trash.
const DEPTH_MAX: usize = gfs_proto::path::PATH_DEPTH_MAX;

impl Tree {
    /// Opens a file. Returns the number of the handle.
    pub(crate) async fn open(
        &self,
        caller: Caller,
        id: EntryId,
        access: Access,
        wanted: Wanted,
    ) -> KernelResult<(u64, Caching)> {
        match self.open_unless_gone(id, access, wanted).await {
            // Another host has just deleted or replaced the file, so writes to it would be lost. After `ESTALE`,
            // the kernel looks the name up again and opens the file that has it now.
            Err(Errno::ENOENT) => {
                self.try_refuse_entry(caller, id, false);
                self.kernel_names.end_open(caller, Some(id));
                Err(Errno::ESTALE)
            }
            opened => {
                self.kernel_names.end_open(caller, None);
                opened
            }
        }
    }
    async fn open_unless_gone(
        &self,
        id: EntryId,
        access: Access,
        wanted: Wanted,
    ) -> KernelResult<(u64, Caching)> {
        let pinned = self.pins.find(id);
        self.files.announce_file(id).await;
        let present = self.files.find(id);
        let asked = Instant::now();
        let found = match &present {
            Some(present) => present.file.attributes().await.map(|entry| (present.file.clone(), entry)),
            None => self.fs.open_with_attributes(id, &[]).await,
        };
        let (file, mut entry) = found.map_err(into_errno)?;
        if entry.links == 0
            && pinned.is_none()
            && !present.as_ref().is_some_and(|file| file.is_unlinked_here())
        {
            return Err(Errno::ENOENT);
        }
        // Guard locked_write_buffered: writes are buffered, so the masters would refuse them only at `close`.
        if entry.is_immutable && wanted.contains(Wanted::WRITE_OK) {
            return Err(Errno::EPERM);
        }
        let is_held = present.as_ref().is_some_and(|present| present.is_held());
        // Check the rights against unsaved attributes, if any: a program may just have changed the mode.
        let unsaved = present.filter(|present| !self.rights.is_full() && present.is_unsaved());
        let unsaved =
            unsaved.map(|present| present.visible_attributes().0).filter(|seen| self.rights.owns(seen));
        self.rights.check(unsaved.as_ref().unwrap_or(&entry), wanted)?;
        if access == Access::Write {
            self.clear_set_id_bits_of_other(&mut entry).await?;
        }
        if entry.length.is_none() {
            entry.length = Some(file.len().await.map_err(into_errno)?);
        }
        let protection = match pinned {
            Some(held) => Some(Protection::Held(held)),
            None if wanted.contains(Wanted::READ_OK) && !is_held => {
                Some(self.protect(&file, &entry, access).await?)
            }
            None => None,
        };
        let (handle, caching) = self.files.open(file, &AttributeReport { entry, asked }, access);
        if let Some(protection) = protection {
            self.files.handle(handle)?.file.protect(protection);
        }
        self.invalidate_if_different(id);
        Ok((handle, caching))
    }

    /// Fails with `ENOENT` if the file is gone already.
    async fn protect(&self, file: &File, entry: &Attributes, access: Access) -> KernelResult<Protection> {
        if self.stays_readable_in_trash(entry).await {
            return Ok(Protection::Trash);
        }
        if access != Access::Write
            && let Some(copy) = ContentCopy::try_read(file, entry, &self.files.shared).await?
        {
            return Ok(Protection::Copied(copy));
        }
        match try_hold(file.clone()).await {
            Hold::Held(held) => Ok(Protection::Held(held)),
            Hold::Deleted => Err(Errno::ENOENT),
            Hold::Late(hold) => Ok(Protection::HeldSoon(hold)),
            Hold::Failed => Ok(Protection::Trash),
        }
    }
    async fn stays_readable_in_trash(&self, file: &Attributes) -> bool {
        // Only its owner may read a file in the trash.
        if !self.rights.owns(file) {
            return false;
        }
        let (mut trash, mut above) = (file.trash, self.kernel_names.directory_of(file.id));
        for _ in 0..DEPTH_MAX {
            let Some(id) = above.filter(|_| trash.is_none()) else { break };
            let known = self.directories.lock().peek(&id).copied();
            let known = match known.filter(|known| known.seen.elapsed() < TRASH_KNOWN) {
                Some(known) => known,
                None => match self.fs.attributes(id).await {
                    Ok(directory) => self.remember_directory(&directory),
                    Err(_) => return false,
                },
            };
            (trash, above) = (known.trash, known.parent);
        }
        trash.is_none_or(|trash| trash >= TRASH_MIN)
    }
}
