//! Renames entries, and replaces files only with content that is saved.

use std::ffi::OsStr;

use fuser::{Errno, RenameFlags};
use gfs_client::fs::EntryId;
use tokio::time::Instant;

use super::tree::Tree;
use crate::attributes::conversion::utf8_name;
use crate::errno::{KernelResult, into_errno, is_not_found};
use crate::open_files::visible_attributes::AttributeReport;

impl Tree {
    pub(crate) async fn rename(
        &self,
        (from, old): (EntryId, &OsStr),
        (to, new): (EntryId, &OsStr),
        flags: RenameFlags,
    ) -> KernelResult<()> {
        let replace = !flags.contains(RenameFlags::RENAME_NOREPLACE);
        if !(flags - RenameFlags::RENAME_NOREPLACE).is_empty() {
            return Err(Errno::EINVAL);
        }
        let source = (from, utf8_name(old)?);
        let target = (to, utf8_name(new)?);
        self.refuse_if_silent_volume(source).await?;
        self.refuse_if_silent_volume(target).await?;
        self.files.announce_name(source).await;
        self.announce_name_and_children(target).await;
        let is_free = self.is_free(target);
        if replace {
            self.hold_if_last_name(target).await?;
        }
        // Programs set the attributes of a new file before renaming it, so save them before the move.
        if self.files.is_any_closed_unsaved() {
            let moved = match self.directory_cache().entry_with_name(source, Instant::now()) {
                Some(moved) => moved,
                None => self.fs.attributes(source).await.ok().map(|entry| entry.id),
            };
            let is_saved = match moved {
                Some(moved) => self.files.try_save_if_closed(moved).await,
                None => true,
            };
            // Programs replace a file atomically by closing a new one and renaming it. Refuse the rename if the
            // new content isn't saved: a crash of this host would lose both the old and the new content.
            if self.closes_fast && replace && !is_free && !is_saved {
                return Err(Errno::EIO);
            }
        }
        let asked = Instant::now();
        let rename = self.fs.rename(source, target);
        let moved = if replace { rename.replace().await } else { rename.await };
        self.directory_cache().record_name_change(source, None);
        self.directory_cache().record_name_change(target, moved.as_ref().ok().map(|entry| entry.id));
        self.directory_cache().forget_directory_attributes(target);
        self.files.invalidate_link_counts();
        // The kernel also drops both names after `ENOENT`.
        if moved.as_ref().err().is_none_or(is_not_found) {
            self.kernel_names.remove(source);
            self.kernel_names.remove(target);
        }
        let entry = moved.map_err(into_errno)?;
        self.kernel_names.record_renamed(target, &entry);
        self.directory_cache().record_change(entry.id);
        self.files.shared.names.insert(entry.id, target);
        if let Some(file) = self.files.find(entry.id) {
            file.apply_own_report(&AttributeReport { entry, asked });
        }
        Ok(())
    }
}
