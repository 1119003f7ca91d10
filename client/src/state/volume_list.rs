//! The client's copy of the list of volumes, which says which group of masters has a path or an id.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use gfs_transport::leader::{Master, MasterChannel};
use gfs_types::time::Moment;
use gfs_types::volume::{Group, Volume};
use gfs_types::{Result, pb};
use tokio::sync::watch;
use tonic::Code;

use crate::values::address::At;

/// All `Core`s of a connection share one list.
#[derive(Debug)]
pub(crate) struct VolumeList {
    root_masters: MasterChannel,
    /// Whether the cluster has ever had a volume. Without volumes, calls read only this.
    is_used: AtomicBool,
    known: watch::Sender<KnownVolumes>,
}

#[derive(Debug, Default)]
struct KnownVolumes {
    serial: u64,
    /// With those that were removed.
    volumes: BTreeMap<Group, Volume>,
    /// When a background task last asked for the list.
    polled: Option<Moment>,
}

impl KnownVolumes {
    fn in_tree(&self) -> impl Iterator<Item = &Volume> {
        self.volumes.values().filter(|volume| volume.state.is_in_tree())
    }

    fn update(&mut self, serial: u64, volumes: Vec<Volume>) {
        // Guard list_goes_back: an older list comes from a master that lags, or from a restored root group. It must
        // neither hide a volume nor bring a removed one back.
        if serial >= self.serial {
            self.serial = serial;
            self.volumes.clear();
        }
        for volume in volumes {
            self.volumes.entry(volume.group).or_insert(volume);
        }
    }
}

impl VolumeList {
    pub(crate) fn new(root_masters: &MasterChannel) -> Self {
        Self {
            root_masters: root_masters.clone(),
            is_used: AtomicBool::new(false),
            known: Default::default(),
        }
    }

    /// Whether this client has seen a volume, also a removed one.
    pub(crate) fn is_used(&self) -> bool {
        self.is_used.load(Ordering::Acquire)
    }

    /// The volume with this number, also if it was removed.
    pub(crate) fn find(&self, group: Group) -> Option<Volume> {
        self.known.borrow().volumes.get(&group).cloned()
    }

    /// The volumes that have their paths, by number.
    pub(super) fn in_tree(&self) -> Vec<Volume> {
        self.known.borrow().in_tree().cloned().collect()
    }

    /// The group that has the path of this address, which must start at the root.
    pub(super) fn group_of_path(&self, at: &At) -> Group {
        let known = self.known.borrow();
        known.in_tree().find(|volume| at.is_within(&volume.path)).map_or(Group::ROOT, |volume| volume.group)
    }

    /// Waits until the list says that this volume was removed.
    pub(crate) async fn until_removed(&self, group: Group) {
        let is_removed =
            |known: &KnownVolumes| known.volumes.get(&group).is_some_and(|volume| !volume.state.is_in_tree());
        // The sender is a part of `self`, so the wait can't fail.
        self.known.subscribe().wait_for(is_removed).await.ok();
    }

    /// Whether a background task should ask for the list, because none has within `period`. If so, the others won't.
    pub(crate) fn take_turn_to_poll(&self, now: Moment, period: Duration) -> bool {
        let mut is_due = false;
        self.known.send_if_modified(|known| {
            is_due = known.polled.is_none_or(|polled| now.since(polled) >= period);
            if is_due {
                known.polled = Some(now);
            }
            false
        });
        is_due
    }

    /// Fetches the list from any master of the root group. Older masters have no volumes.
    #[gfs_transport::boxed]
    pub(crate) async fn refresh(&self, timeout: Duration) -> Result<pb::ListVolumesReply> {
        let ask = |master: Master| async move {
            match master.volumes().list(pb::ListVolumesRequest {}).await {
                Err(status) if status.code() == Code::Unimplemented && status.details().is_empty() => {
                    Ok(pb::ListVolumesReply::default())
                }
                answer => Ok(answer?.into_inner()),
            }
        };
        let reply = self.root_masters.ask_any_then_leader(timeout, ask).await?;
        let volumes: Vec<Volume> = reply.volumes.iter().map(Volume::try_from).collect::<Result<_>>()?;
        self.known.send_modify(|known| {
            known.update(reply.serial, volumes);
            self.is_used.store(!known.volumes.is_empty(), Ordering::Release);
            self.root_masters.set_known_volumes(known.serial);
        });
        Ok(reply)
    }
}

#[cfg(test)]
mod tests {
    use gfs_types::id::ClusterId;
    use gfs_types::path::FilePath;
    use gfs_types::volume::VolumeState;

    use super::*;

    fn volume(number: u32, state: VolumeState) -> Volume {
        Volume {
            group: Group::from_number(number).unwrap(),
            path: FilePath::parse(&format!("/v{number}")).unwrap(),
            cluster: ClusterId::from_hex(&"1".repeat(32)).unwrap(),
            masters: vec!["m:1".to_owned()],
            state,
            serial: 1,
        }
    }

    #[test]
    fn older_list_hides_and_revives_no_volume() {
        let mut known = KnownVolumes::default();
        known.update(3, vec![volume(1, VolumeState::Removed), volume(2, VolumeState::Serving)]);
        known.update(1, vec![volume(1, VolumeState::Serving)]);
        let numbers: Vec<u32> = known.in_tree().map(|volume| volume.group.number()).collect();
        assert_eq!((known.serial, numbers), (3, vec![2]));
    }
}
