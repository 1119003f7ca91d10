//! The volumes that chunkservers have stored. A root group that was restored from an older backup learns from them which
//! numbers are taken, and which masters were replaced.

use std::collections::BTreeMap;
use std::time::Duration;

use gfs_proto::id::ClusterId;
use gfs_proto::text::shell_quote;
use gfs_proto::time::Moment;
use gfs_proto::volume::{Group, VOLUMES_MAX, Volume};
use gfs_proto::{Error, Result, pb};
use gfs_state::lookup::read;
use gfs_state::lookup::volumes::volume_list;
use gfs_state::schema::volumes::VolumeRow;

use super::updates::VolumeUpdater;
use crate::leader::busy_error;

/// Maximum number of volumes that are remembered. Only after several restores can two have the same number.
const REPORTED_MAX: usize = 4 * VOLUMES_MAX as usize;
/// Maximum number of masters that are remembered for each.
const MASTERS_MAX: usize = 64;
/// An unlisted volume is no longer shown when no chunkserver has named it for this long.
const SHOWN_FOR: Duration = Duration::from_secs(30);

/// Each volume, and when it was last reported.
#[derive(Default)]
pub(super) struct ReportedVolumes(BTreeMap<(Group, ClusterId), (Volume, Moment)>);

impl VolumeUpdater {
    pub(crate) fn note_reported_volumes(&self, volumes: &[pb::Volume]) {
        if volumes.is_empty() {
            return;
        }
        let now = self.context.moment();
        let reported = &mut self.reported.lock().0;
        for mut volume in volumes.iter().filter_map(|volume| Volume::try_from(volume).ok()) {
            volume.masters.truncate(MASTERS_MAX);
            let key = (volume.group, volume.cluster);
            let is_news =
                |(known, at): &(Volume, Moment)| volume.serial >= known.serial || now.since(*at) >= SHOWN_FOR;
            if reported.get(&key).map_or(reported.len() < REPORTED_MAX, is_news) {
                reported.insert(key, (volume, now));
            }
        }
    }

    pub(super) fn highest_reported_group(&self) -> Group {
        self.reported.lock().0.keys().next_back().map_or(Group::ROOT, |(group, _)| *group)
    }

    /// What the chunkservers know in place of this row, if its masters were replaced after the root group's backup.
    pub(super) fn successor_of(&self, row: &VolumeRow) -> Option<Volume> {
        // A row that has changed since the restore is the operator's choice.
        let is_from_backup =
            read::first_id_after_skip(&self.context.view()).is_ok_and(|first| row.serial < first);
        let reported = self.reported.lock();
        let (later, _) = reported.0.get(&(row.group, row.cluster))?;
        (is_from_backup && Volume::from(row).is_replaced_by(later)).then(|| later.clone())
    }

    /// Guard replaced_masters_updated: masters that were replaced have old files, and an update would let them serve.
    pub(super) fn check_not_replaced(&self, row: &VolumeRow, has_servers: bool) -> Result<()> {
        if let Some(later) = self.successor_of(row) {
            return Err(Error::unavailable(format!(
                "the cluster's main masters were restored from a backup, and this volume's masters were replaced by {} after that backup was made: run `gfs volume attach {}`",
                later.masters.join(","),
                shell_quote(row.path.as_str())
            )));
        }
        let is_reported = self.reported.lock().0.contains_key(&(row.group, row.cluster));
        if has_servers && !is_reported && !self.context.soft.servers_had_time_to_register() {
            return Err(busy_error("the leader", "chunkservers are still reporting their chunks"));
        }
        Ok(())
    }

    /// The volumes that chunkservers serve, and that the root group does not know.
    pub(crate) fn unlisted_volumes(&self) -> Result<Vec<Volume>> {
        let list = volume_list(&self.context.view())?;
        let now = self.context.moment();
        let is_unlisted = |(volume, at): &&(Volume, Moment)| {
            volume.state.is_in_tree()
                && now.since(*at) < SHOWN_FOR
                && !list.volumes.iter().any(|row| row.cluster == volume.cluster)
        };
        let reported = self.reported.lock();
        Ok(reported.0.values().filter(is_unlisted).map(|(volume, _)| volume.clone()).collect())
    }
}
