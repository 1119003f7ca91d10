//! Makes the [`Core`] of a volume when a call first needs it, and keeps track of where the volume's masters are.

use std::sync::{Arc, Weak};
use std::time::Duration;

use gfs_types::volume::{Group, Volume};
use gfs_types::{Error, Result};

use crate::connect::open_and_close::start_for_volume;
use crate::state::core::Core;

/// How often a client asks for the list while a volume that it needs has no leader. The volume may have been restored
/// at another address, or removed.
const TROUBLED_PERIOD: Duration = Duration::from_secs(1);
/// How often it asks otherwise. A change that is sent to the stopped masters of a removed volume has an unknown outcome.
const CALM_PERIOD: Duration = Duration::from_secs(10);

impl Core {
    /// The `Core` for a group. Call this on that of the root group. Fetches the list if it lacks the volume.
    ///
    /// # Errors
    /// [`Error::NotFound`] if the volume was removed; [`Error::VolumeUnavailable`] if the root group does not know it.
    pub(crate) async fn core_of(self: &Arc<Self>, group: Group) -> Result<Arc<Self>> {
        if !group.is_root() && self.volumes.find(group).is_none() {
            self.refresh_volumes().await?;
        }
        self.known_core_of(group)
    }

    /// Like [`Core::core_of`], but asks no master: it uses the list of volumes that this client has.
    pub(crate) fn known_core_of(self: &Arc<Self>, group: Group) -> Result<Arc<Self>> {
        if group == self.group {
            return Ok(self.clone());
        }
        // Guard unknown_volume: after "not found", a mount drops unsaved writes, and a mirror deletes its copies.
        let volume = self.volumes.find(group).ok_or_else(|| Error::VolumeUnavailable {
            volume: format!("number {}", group.number()),
            why: "the main group of masters does not list this volume: see `gfs volume list`".to_owned(),
        })?;
        if !volume.state.is_in_tree() {
            return Err(Error::NotFound { what: format!("the volume {} (it was removed)", volume.path) });
        }
        self.volume_cores.find(&volume).map_or_else(|| self.add_core(&volume), Ok)
    }

    fn add_core(self: &Arc<Self>, volume: &Volume) -> Result<Arc<Self>> {
        // `Gfs::file_by_id` may be called outside of the runtime.
        let _in_runtime = self.runtime.enter();
        let masters = self.masters.channel.to_volume(volume)?;
        Ok(self.volume_cores.add(volume, || {
            let core = start_for_volume(self, volume, &masters);
            self.runtime.spawn(follow_volume(Arc::downgrade(&core), volume.masters.clone()));
            core
        }))
    }
}

/// Tells a volume's `Core` new addresses of its masters. Ends with the `Core`, or when the volume is removed.
async fn follow_volume(weak: Weak<Core>, mut addresses: Vec<String>) {
    loop {
        tokio::time::sleep(TROUBLED_PERIOD).await;
        // The root group's `Core` has one reference. Running calls and open files have the others.
        let is_needed = weak.strong_count() > 1;
        let Some(core) = weak.upgrade() else { return };
        let is_troubled = is_needed && core.masters.channel.leader().is_none();
        let period = if is_troubled { TROUBLED_PERIOD } else { CALM_PERIOD };
        if core.volumes.take_turn_to_poll(core.now(), period)
            && let Err(error) = core.volumes.refresh(2 * TROUBLED_PERIOD).await
        {
            tracing::debug!(%error, "can't refresh the list of volumes");
        }
        let Some(volume) = core.volumes.find(core.group) else { continue };
        if !volume.state.is_in_tree() {
            if let Some(root) = core.volume_cores.root() {
                root.volume_cores.remove(core.group);
            }
            return;
        }
        if volume.masters != addresses {
            core.masters.channel.remember_members(&volume.masters);
            addresses = volume.masters;
        }
        if is_troubled {
            // Without this, a file that is open but idle would keep the client asking after the volume is back.
            tokio::time::timeout(TROUBLED_PERIOD / 2, core.masters.channel.discover_leader()).await.ok();
        }
    }
}
