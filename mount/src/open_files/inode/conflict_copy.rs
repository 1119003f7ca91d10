//! Stores buffered writes in a new file in the same directory, if another host has changed the original meanwhile.

use gfs_client::fs::{Cause, Error, New, Result};

use super::Inode;
use crate::attributes::update::AttributeUpdate;
use crate::errno::{cause_of_refusal, is_conflict};
use crate::open_files::write_buffer::WriteBuffer;
use crate::unsaved_on_disk::restore::name_for_unsaved_copy;

impl Inode {
    /// Writes the buffered changes, at their offsets, to a new file beside this one, and logs both paths. After a
    /// failure the changes stay buffered.
    pub(super) async fn store_beside_file(&self, content: &mut WriteBuffer) -> Result<()> {
        let shared = &self.shared;
        let place = shared.names.find(self.id);
        let (directory, name) = place.unwrap_or_else(|| (shared.view.root, self.id.to_string()));
        let other = name_for_unsaved_copy(&name);
        let seen = self.state.lock().visible_attributes();
        let owners = AttributeUpdate { owner: seen.owner, group: seen.group, ..AttributeUpdate::default() };
        let changes = owners.to_changes(Some(seen.mode & 0o777));
        let made = shared.fs.make((directory, other.as_str()), New::file().changes(changes)).await?;
        let file = shared.fs.file_from_attributes(&made)?;
        let (writes, appended) = content.copy_unstored();
        let stored = async {
            for (offset, data) in writes {
                file.write_at(offset, data).await?;
            }
            if !appended.is_empty() {
                file.write_at(file.len().await?, appended).await?;
            }
            file.report_length().await
        };
        if let Err(error) = stored.await {
            // Remove the incomplete file: the next attempt creates a new one.
            let removed = match shared.fs.remove(made.id).forever().await {
                Err(error) if error.version_rule().is_some() => shared.fs.remove(made.id).await,
                removed => removed,
            };
            if let Err(error) = removed {
                tracing::debug!(%other, %error, "can't remove an incomplete file");
            }
            return Err(error);
        }
        let path = shared.names.path(self.id, shared.view.root);
        shared.names.insert(made.id, (directory, &other));
        let beside = shared.names.path(made.id, shared.view.root);
        tracing::error!(
            file = path,
            changes = beside,
            "another host has changed or locked a file before the last changes of this host were stored: they are in a conflict copy next to it"
        );
        Ok(())
    }

    /// Whether an error means that buffered changes can never be stored in the file.
    pub(super) fn is_permanent_failure(error: &Error, content: &WriteBuffer) -> bool {
        // Once the session has expired, there is no way to tell whether an earlier attempt appended the data.
        is_conflict(error)
            || matches!(error.cause(), Some(Cause::LockLost { .. }))
            || (matches!(cause_of_refusal(error), Some(Cause::SessionExpired { .. }))
                && content.appended_bytes() > 0)
    }
}
