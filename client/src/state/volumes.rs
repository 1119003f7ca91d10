//! What a `Core` knows about the volumes of its cluster.

use gfs_types::id::EntryId;
use gfs_types::volume::{Group, Volume};
use gfs_types::{Error, Result, pb};

use crate::state::core::Core;
use crate::values::address::At;

/// How often a call is repeated because the root group knows a newer list.
const NEWER_LISTS_MAX: u32 = 40;

impl Core {
    /// The volumes in the tree, by path, as far as this client knows. Sends no message.
    pub(crate) fn known_volumes(&self) -> Vec<Volume> {
        let mut volumes = self.volumes.in_tree();
        volumes.sort_by(|one, other| one.path.as_str().cmp(other.path.as_str()));
        volumes
    }

    /// Fetches the list of volumes from the root group.
    pub(crate) async fn refresh_volumes(&self) -> Result<pb::ListVolumesReply> {
        self.volumes.refresh(self.timeout()).await
    }

    /// The group that gives out this id of an entry, chunk, session or master.
    pub(crate) fn group_of_id(&self, id: u64) -> Group {
        if self.volumes.is_used() { Group::of_id(id) } else { Group::ROOT }
    }

    /// The group in which the walk to an address begins. A symbolic link may lead on to another one.
    pub(crate) fn group_of(&self, at: &At) -> Group {
        if !self.volumes.is_used() {
            return Group::ROOT;
        }
        if let Some(base) = at.base().filter(|base| *base != EntryId::ROOT) {
            return Group::of_id(base.raw());
        }
        self.volumes.group_of_path(at)
    }

    /// Makes a call to the root group that concerns all groups. When it succeeds, [`Core::known_volumes`] is complete.
    pub(crate) async fn with_volume_list<T, F>(&self, mut call: impl FnMut() -> F) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        let mut backoff = self.backoff();
        let stale = || {
            Error::unavailable(
                "the client needs the newest list of metadata volumes, but no master has sent it",
            )
        };
        for round in 0..NEWER_LISTS_MAX {
            match call().await {
                Err(Error::HasVolumes {}) => {}
                answer => return answer,
            }
            if round > 0 {
                backoff.pause(&stale()).await?;
            }
            self.refresh_volumes().await?;
        }
        Err(stale())
    }
}
