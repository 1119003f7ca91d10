//! Volumes: subtrees that have masters of their own.

use gfs_types::id::{ClusterId, EntryId};
use gfs_types::volume::{self, Group, VolumeState};

use super::{Gfs, Result, run_read};

/// A subtree with masters of its own. All calls work inside it as they do outside. But nothing can be renamed, linked
/// or [copied](Gfs::copy) across its border: see [`CrossesVolumes`](super::ErrorKind::CrossesVolumes).
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Volume {
    /// From 1 to 63, and never used again. [`Attributes::volume`](super::Attributes::volume) returns it for an entry.
    pub number: u32,
    /// The path of its top directory.
    pub path: String,
    /// The cluster id of its masters.
    pub cluster: ClusterId,
    /// The addresses of its masters and shadows.
    pub masters: Vec<String>,
    /// Whether it is starting, serving or being given up. This does not say whether it answers.
    pub state: VolumeState,
}

impl From<volume::Volume> for Volume {
    fn from(volume: volume::Volume) -> Self {
        let volume::Volume { group, path, cluster, masters, state, .. } = volume;
        Self { number: group.number(), path: path.to_string(), cluster, masters, state }
    }
}

impl Gfs {
    /// The volumes of the cluster, sorted by path. A connection that has seen no sign of a volume sends no message, so it
    /// may miss the cluster's first volume until one of its calls meets it.
    ///
    /// # Errors
    /// [`Unavailable`](super::ErrorKind::Unavailable).
    pub async fn volumes(&self) -> Result<Vec<Volume>> {
        let core = self.core();
        if core.volumes.is_used() || core.masters.channel.has_volumes() {
            run_read("", core.refresh_volumes()).await?;
        }
        Ok(self.known_volumes())
    }

    /// The group of masters that has this entry.
    #[doc(hidden)]
    pub fn group_of(&self, id: EntryId) -> Group {
        self.core().group_of_id(id.raw())
    }

    /// As [`Admin::disk_free`](super::Admin::disk_free), but asks the group that has this entry.
    ///
    /// # Errors
    /// [`Unavailable`](super::ErrorKind::Unavailable) if that group does not answer.
    #[doc(hidden)]
    pub async fn own_disk_free(&self, id: EntryId) -> Result<Vec<crate::ServerStatus>> {
        run_read("", async { self.core().core_of(self.group_of(id)).await?.masters.disk_free().await }).await
    }

    /// The volumes that this connection has heard of, without a message. They include the volume of each entry that it has
    /// returned, unless that is a [stub](super::Attributes::is_stub).
    #[doc(hidden)]
    pub fn known_volumes(&self) -> Vec<Volume> {
        self.core().known_volumes().into_iter().map(Volume::from).collect()
    }
}
