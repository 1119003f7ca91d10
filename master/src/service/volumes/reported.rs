//! The volumes that chunkservers have stored. A root group that was restored from an older backup learns from them which
//! numbers are taken.

use std::collections::BTreeMap;
use std::time::Duration;

use gfs_proto::id::ClusterId;
use gfs_proto::time::Moment;
use gfs_proto::volume::{Group, VOLUMES_MAX, Volume};
use gfs_proto::{Result, pb};

use crate::service::Service;
use crate::state::lookup::volumes::volume_list;

/// Maximum number of volumes that are remembered. Only after several restores can two have the same number.
const REPORTED_MAX: usize = 4 * VOLUMES_MAX as usize;
/// Maximum number of masters that are remembered for each.
const MASTERS_MAX: usize = 64;
/// An unlisted volume is no longer shown when no chunkserver has named it for this long.
const SHOWN_FOR: Duration = Duration::from_secs(30);

/// Each volume, and when it was last reported.
#[derive(Default)]
pub(super) struct ReportedVolumes(BTreeMap<(Group, ClusterId), (Volume, Moment)>);

impl Service {
    pub(in crate::service) fn note_reported_volumes(&self, volumes: &[pb::Volume]) {
        if volumes.is_empty() {
            return;
        }
        let now = self.environment.clock.moment();
        let reported = &mut self.volumes.reported.lock().0;
        for mut volume in volumes.iter().filter_map(|volume| Volume::try_from(volume).ok()) {
            volume.masters.truncate(MASTERS_MAX);
            let key = (volume.group, volume.cluster);
            if reported.len() < REPORTED_MAX || reported.contains_key(&key) {
                reported.insert(key, (volume, now));
            }
        }
    }

    pub(super) fn highest_reported_group(&self) -> Group {
        self.volumes.reported.lock().0.keys().next_back().map_or(Group::ROOT, |(group, _)| *group)
    }

    /// The volumes that chunkservers serve, and that the root group does not know.
    pub(crate) fn unlisted_volumes(&self) -> Result<Vec<Volume>> {
        let list = volume_list(&self.node.view())?;
        let now = self.environment.clock.moment();
        let is_unlisted = |(volume, at): &&(Volume, Moment)| {
            volume.state.is_in_tree()
                && now.since(*at) < SHOWN_FOR
                && !list.volumes.iter().any(|row| row.cluster == volume.cluster)
        };
        Ok(self
            .volumes
            .reported
            .lock()
            .0
            .values()
            .filter(is_unlisted)
            .map(|(volume, _)| volume.clone())
            .collect())
    }
}
