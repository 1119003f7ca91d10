//! Removes names: `unlink` and `rmdir`.

use std::ffi::OsStr;

use gfs_client::fs::{EntryId, Remove};
use tokio::time::Instant;

use super::tree::Tree;
use crate::attributes::conversion::utf8_name;
use crate::errno::{KernelResult, into_errno, is_not_found, to_errno};

impl Tree {
    pub(crate) async fn remove_directory(&self, at: (EntryId, &OsStr)) -> KernelResult<()> {
        self.refuse_if_silent_volume((at.0, utf8_name(at.1)?)).await?;
        self.announce_name_and_children((at.0, utf8_name(at.1)?)).await;
        let removed = self.remove(at, Remove::only_directory).await;
        self.directory_cache().forget_directory_attributes((at.0, utf8_name(at.1)?));
        removed
    }

    pub(crate) async fn remove(
        &self,
        (directory, old): (EntryId, &OsStr),
        only_kind: fn(Remove) -> Remove,
    ) -> KernelResult<()> {
        let at = (directory, utf8_name(old)?);
        self.files.announce_name(at).await;
        self.hold_if_last_name(at).await?;
        let removed = only_kind(self.fs.remove(at)).await;
        self.directory_cache().record_name_change(at, None);
        self.files.invalidate_link_counts();
        if removed.as_ref().err().is_none_or(is_not_found) {
            self.kernel_names.remove(at);
        }
        removed.map_err(into_errno)
    }

    /// Called before a name is removed. If it is the last name of an open file, keeps the file usable.
    pub(super) async fn hold_if_last_name(&self, at: (EntryId, &str)) -> KernelResult<()> {
        let find_open = |id: EntryId| self.files.find(id).filter(|file| file.is_open());
        if !self.files.is_any_open() || self.is_free(at) {
            return Ok(());
        }
        let holder = self.directory_cache().entry_with_name(at, Instant::now()).flatten();
        if holder.is_some_and(|id| find_open(id).is_none()) {
            return Ok(());
        }
        match self.fs.attributes(at).await {
            Ok(entry) => match find_open(entry.id).filter(|_| entry.links <= 1) {
                Some(open) => open.hold_for_unlink().await,
                None => Ok(()),
            },
            Err(error) if is_not_found(&error) => Ok(()),
            Err(error) => Err(to_errno(&error)),
        }
    }

    /// Creates at the masters the unannounced file named `at`, or, if `at` is a directory, those inside it.
    pub(super) async fn announce_name_and_children(&self, at: (EntryId, &str)) {
        self.files.announce_name(at).await;
        if self.files.shared.unannounced.is_empty() || self.is_free(at) {
            return;
        }
        let id = match self.directory_cache().entry_with_name(at, Instant::now()).flatten() {
            Some(known) => Some(known),
            None => self.fs.attributes(at).await.ok().map(|entry| entry.id),
        };
        if let Some(id) = id {
            self.files.announce_new_files(Some(id)).await;
        }
    }
}
