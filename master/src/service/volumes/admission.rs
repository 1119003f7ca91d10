//! Which calls a group takes. A volume leaves access and shared settings to the root group, and serves only while it has
//! a recent update. A root group with volumes refuses callers that would take its answer for the whole cluster's.

use axum::http::HeaderMap;
use gfs_proto::id::MasterId;
use gfs_proto::leader::CLUSTER_KEY;
use gfs_proto::method::{Groups, Method};
use gfs_proto::path::FilePath;
use gfs_proto::volume::Group;
use gfs_proto::{Error, Result};
use gfs_state::lookup::read;
use gfs_state::lookup::volumes::{own_volume, volume_list};
use gfs_state::schema::volumes::OwnVolume;

use super::serving_time;
use crate::service::Service;
use crate::service::messages::convert::volumes_serial_in;

impl Service {
    /// The group of this master. Fails while a master that has just joined can't tell.
    pub(crate) fn group(&self) -> Result<Group> {
        if Group::ROOT.owns(self.node.id().raw()) {
            return Ok(Group::ROOT);
        }
        if let Some(group) = self.volumes.group.get() {
            return Ok(*group);
        }
        // A root group's master has a high id if the clocks were once decades ahead. Its first master had the id 1.
        let view = self.node.view();
        let of_root = read::master(&view, MasterId::from_raw(1))?.map(|_| Group::ROOT);
        let group = own_volume(&view)?.map(|own| own.group).or(of_root);
        let group = group.ok_or_else(|| Error::unavailable("this master is catching up"))?;
        Ok(*self.volumes.group.get_or_init(|| group))
    }

    /// The row of this master's volume; `None` in the root group.
    pub(crate) fn own_volume(&self) -> Result<Option<OwnVolume>> {
        if self.group()?.is_root() { Ok(None) } else { Ok(own_volume(&self.node.view())?) }
    }

    pub(in crate::service) fn admit_call(&self, method: Method, metadata: &HeaderMap) -> Result<()> {
        let groups = method.classes().groups;
        if groups == Groups::Always {
            return Ok(());
        }
        let Some(own) = self.own_volume()? else {
            if !matches!(groups, Groups::All | Groups::RootForAll) {
                return Ok(());
            }
            return self.check_knows_volumes(volumes_serial_in(metadata));
        };
        // Guard volume_taken_for_cluster: only the root group's list tells a caller this cluster id.
        if matches!(groups, Groups::Root | Groups::RootForAll) || !metadata.contains_key(CLUSTER_KEY) {
            return Err(own.wrong_group_error());
        }
        if groups == Groups::Discovery {
            return Ok(());
        }
        self.check_may_serve(&own)
    }

    /// Guard group_taken_for_whole: refuses a caller whose list, with this serial, may lack a volume.
    pub(in crate::service) fn check_knows_volumes(&self, serial: u64) -> Result<()> {
        let list = volume_list(&self.node.view())?;
        let lacks_one = serial < list.serial && list.in_tree().next().is_some();
        if lacks_one { Err(Error::HasVolumes {}) } else { Ok(()) }
    }

    /// Refuses to list the root group's trash inside a volume, and above one for a caller that would not ask there, too.
    pub(in crate::service) fn check_trash_is_here(&self, below: &FilePath, serial: u64) -> Result<()> {
        let list = volume_list(&self.node.view())?;
        if list.in_tree().any(|row| below.is_within(&row.path)) {
            let path = below.to_string();
            return Err(Error::Elsewhere { asked_base: Default::default(), asked_path: path.clone(), path });
        }
        if list.in_tree().any(|row| row.path.is_within(below)) {
            self.check_knows_volumes(serial)
        } else {
            Ok(())
        }
    }

    /// False on a volume without a recent update.
    pub(crate) fn may_serve(&self) -> bool {
        self.own_volume().is_ok_and(|own| own.is_none_or(|own| self.has_recent_update(&own)))
    }

    /// Guard serves_without_update: a volume that is cut off, restarted or restored may have users who were removed.
    pub(super) fn has_recent_update(&self, own: &OwnVolume) -> bool {
        let now = self.environment.clock.wall();
        // A date in the future counts, too: the clocks may have been set back since.
        let age = now.since(own.updated_at).max(own.updated_at.since(now));
        age < serving_time()
            && self.node.ids_are_safe()
            && read::first_id_after_skip(&self.node.view()) == Ok(own.first_id_at_update)
    }

    pub(in crate::service) fn check_may_serve(&self, own: &OwnVolume) -> Result<()> {
        if self.has_recent_update(own) {
            return Ok(());
        }
        // The state of the leader may be newer.
        self.leader.require_leadership()?;
        let why = "its masters serve only while the root group reaches them: see `gfs cluster status`";
        Err(Error::VolumeUnavailable { volume: own.path.to_string(), why: why.to_owned() })
    }
}
