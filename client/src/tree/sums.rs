//! Adds up the usage and the locks of all groups.

use std::sync::Arc;

use futures::future::try_join_all;
use gfs_types::id::EntryId;
use gfs_types::versions::Versioning;
use gfs_types::{Result, pb};

use crate::file::directory_usage::{GroupUsage, Usage};
use crate::state::core::Core;
use crate::tree::route::Effect;
use crate::values::address::At;

impl Core {
    /// What is below a directory in its own group, and which volumes are.
    pub(crate) async fn own_usage_and_volumes(self: &Arc<Self>, at: &At) -> Result<GroupUsage> {
        let ask = |core: Arc<Self>, at| async move { core.group_usage(&at, core.volumes.is_used()).await };
        self.with_volume_list(|| self.route(at, Effect::Reads, ask)).await
    }

    /// What is below a directory in all groups. The limits and settings are those of the directory.
    pub(crate) async fn usage_in_tree(self: &Arc<Self>, at: &At) -> Result<Usage> {
        let GroupUsage { mut usage, volumes } = self.own_usage_and_volumes(at).await?;
        let mut asked = Vec::new();
        for volume in volumes {
            asked.push(self.ask_volume(volume, move |core: Arc<Self>| async move {
                // By its path, so that a refusal names it.
                let path = core.volumes.find(volume).map(|volume| volume.path.to_string());
                core.usage(path.map_or_else(|| volume.top_directory().into(), At::from)).await
            }));
        }
        for part in try_join_all(asked).await?.into_iter().flatten() {
            usage.files += part.files;
            usage.directories += part.directories;
            usage.bytes = usage.bytes.saturating_add(part.bytes);
            usage.versions += part.versions;
            usage.version_bytes = usage.version_bytes.saturating_add(part.version_bytes);
            usage.versioned_directories +=
                part.versioned_directories + u64::from(part.versioning != Versioning::Off);
        }
        Ok(usage)
    }

    /// The locks on one file, or those of all groups.
    pub(crate) async fn locks_in_tree(self: &Arc<Self>, file: Option<EntryId>) -> Result<pb::LockList> {
        let list = move |core: Arc<Self>| async move { core.masters.list_locks(file).await };
        if let Some(file) = file {
            let at = file.into();
            return self.with_volume_list(|| self.route(&at, Effect::Reads, |core, _| list(core))).await;
        }
        let mut all = self.with_volume_list(|| self.masters.list_locks(None)).await?;
        let mut asked = Vec::new();
        for volume in self.known_volumes() {
            asked.push(self.ask_volume(volume.group, list));
        }
        for part in try_join_all(asked).await?.into_iter().flatten() {
            all.locks.extend(part.locks);
            all.is_cut |= part.is_cut;
        }
        Ok(all)
    }
}
