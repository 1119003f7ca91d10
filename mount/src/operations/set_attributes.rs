//! Changes the length, mode, owner and times of entries: `truncate`, `fallocate`, `chmod`, `chown` and `utimes`.

use fuser::{Errno, TimeOrNow};
use gfs_client::fs::{Attributes, Changes, EntryId};
use tokio::time::Instant;

use super::free_space::BLOCK_BYTES;
use super::tree::{KernelEntry, Tree};
use crate::attributes::conversion::without_set_id_bits;
use crate::attributes::update::AttributeUpdate;
use crate::caches::timeouts::FRESH;
use crate::errno::{KernelResult, into_errno, into_errno_of_owner};
use crate::open_files::inode::{Inode, truncate};
use crate::open_files::visible_attributes::AttributeReport;

impl Tree {
    /// Like [`Tree::set_attributes`], for a call that may have named the entry by a path.
    pub(crate) async fn set_attributes_by_name(
        &self,
        id: EntryId,
        update: AttributeUpdate,
    ) -> KernelResult<KernelEntry> {
        let began = Instant::now();
        if update.length.is_some() {
            // Don't cut a replaced file: programs may still be reading it.
            self.files.announce_file(id).await;
            self.check_still_named(&self.fs.attributes(id).await.map_err(into_errno)?, began)?;
        }
        let changed = self.set_attributes(id, update).await?;
        self.check_still_named(&changed.entry, began).map(|()| changed)
    }

    /// Saves earlier writes, then sets attributes.
    pub(crate) async fn set_attributes(
        &self,
        id: EntryId,
        mut update: AttributeUpdate,
    ) -> KernelResult<KernelEntry> {
        self.confirm_stand_in(id).await?;
        let open = self.files.find(id);
        if !self.rights.is_full() {
            self.prepare_restricted_update(id, &update).await?;
        }
        if update.modified.is_some() && open.is_none() {
            // A new file changes the time of its directory when it reaches the masters.
            self.files.announce_new_files(Some(id)).await;
        }
        if let Some(length) = update.length {
            let is_changed = match &open {
                Some(file) => file.truncate(length).await?,
                None => {
                    let truncated = truncate(&self.fs.file_by_id(id), length).await;
                    self.directory_cache().record_change(id);
                    truncated?.is_some()
                }
            };
            if !is_changed {
                update.modified = update.modified.or(Some(TimeOrNow::Now));
            }
        } else if let Some(file) = &open {
            let is_allowed =
                self.rights.is_full() || self.rights.allows_update(&file.visible_attributes().0, &update);
            if is_allowed && file.try_defer_update(&update).await {
                return Ok(self.inode_to_kernel_entry(file, FRESH));
            }
            file.save_or_retry_later().await;
        }
        let mut mode = update.mode;
        if update.unprivileged {
            let present = match mode {
                Some(mode) => mode,
                None => self.fs.attributes(id).await.map_err(into_errno)?.mode,
            };
            let new = without_set_id_bits(present);
            mode = if new == present { mode } else { Some(new) };
        }
        let changes = update.to_changes(mode);
        if changes.is_empty() {
            return self.attributes(id, false).await;
        }
        let asked = Instant::now();
        let changed = self.fs.change(id, changes).await;
        self.directory_cache().record_change(id);
        self.apply_own_change(AttributeReport { entry: changed.map_err(into_errno_of_owner)?, asked }).await
    }

    /// Prepares a change of attributes so that the masters' permission checks pass: clears set-id bits before a
    /// truncation, and creates a directory's pending new files before its mode or owner changes.
    async fn prepare_restricted_update(&self, id: EntryId, update: &AttributeUpdate) -> KernelResult<()> {
        if update.length.is_some() {
            let mut entry = self.attributes(id, true).await?.entry;
            self.clear_set_id_bits_of_other(&mut entry).await?;
        }
        // Announce the new files of a directory first: its new mode or owner could make the masters refuse them.
        if update.mode.or(update.owner).or(update.group).is_some() && self.files.find(id).is_none() {
            self.delegations.stop_using(id);
            self.files.announce_new_files(Some(id)).await;
        }
        Ok(())
    }

    /// Lets an open file grow to the end of a range, if it is shorter.
    pub(crate) async fn allocate(
        &self,
        id: EntryId,
        handle: u64,
        offset: u64,
        length: u64,
        is_root: bool,
    ) -> KernelResult<()> {
        let end = offset.checked_add(length).ok_or(Errno::EFBIG)?;
        if !is_root {
            self.clear_set_id_bits(&self.files.handle(handle)?.file).await?;
        }
        let growth = end.saturating_sub(self.attributes(id, true).await?.attributes.size);
        if growth > 0 {
            self.check_fits_free_space(id, growth).await?;
            self.confirm_stand_in(id).await?;
            if !self.rights.is_full() {
                let update = AttributeUpdate { length: Some(end), ..AttributeUpdate::default() };
                self.prepare_restricted_update(id, &update).await?;
            }
            self.files.handle(handle)?.file.extend(end).await?;
        }
        Ok(())
    }

    /// Refuses more bytes than `df` shows as free. Programs call `fallocate` to fail early.
    async fn check_fits_free_space(&self, id: EntryId, bytes: u64) -> KernelResult<()> {
        let blocks = self.block_counts_at(id).await.map_err(into_errno)?;
        let is_too_much = blocks.all > 0 && bytes.div_ceil(BLOCK_BYTES.into()) > blocks.free;
        if is_too_much { Err(Errno::ENOSPC) } else { Ok(()) }
    }

    /// Removes the set-uid and set-gid bits of an open file before a user without privileges changes its content.
    pub(crate) async fn clear_set_id_bits(&self, file: &Inode) -> KernelResult<()> {
        if file.has_set_id_bits() {
            let update = AttributeUpdate { unprivileged: true, ..AttributeUpdate::default() };
            self.set_attributes(file.id, update).await?;
            self.invalidate_if_different(file.id);
        }
        Ok(())
    }

    /// Removes the set-uid and set-gid bits of another user's file. While they are set, the masters refuse writes by
    /// anyone but the owner.
    pub(super) async fn clear_set_id_bits_of_other(&self, entry: &mut Attributes) -> KernelResult<()> {
        let mode = without_set_id_bits(entry.mode);
        if mode != entry.mode && !self.rights.owns(entry) {
            let changed = self.fs.change(entry.id, Changes::new().mode(mode)).await.map_err(into_errno)?;
            self.directory_cache().record_change(entry.id);
            *entry = changed;
        }
        Ok(())
    }
}
