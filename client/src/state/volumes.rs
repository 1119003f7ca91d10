//! The client's copy of the list of volumes, which says which group of masters has a path or an id.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use gfs_proto::id::EntryId;
use gfs_proto::leader::{Master, MasterChannel};
use gfs_proto::time::Moment;
use gfs_proto::volume::{Group, Volume};
use gfs_proto::{Error, Result, pb};
use tokio::sync::watch;

use crate::state::core::{Core, unimplemented_to_not_upgraded};
use crate::values::address::At;

/// How often a call is repeated because the root group knows a newer list.
const NEWER_LISTS_MAX: u32 = 40;

/// All [`Core`]s of a connection share one list.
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
    #[gfs_proto::boxed]
    pub(crate) async fn refresh(&self, patience: Duration) -> Result<pb::ListVolumesReply> {
        let ask = |master: Master| async move {
            let answer = master.volumes().list(pb::ListVolumesRequest {}).await;
            Ok(unimplemented_to_not_upgraded(answer)?.into_inner())
        };
        let reply = match self.root_masters.ask_any_then_leader(patience, ask).await {
            Err(Error::NotUpgraded { .. }) => pb::ListVolumesReply::default(),
            reply => reply?,
        };
        let volumes: Vec<Volume> = reply.volumes.iter().map(Volume::try_from).collect::<Result<_>>()?;
        self.known.send_modify(|known| {
            known.update(reply.serial, volumes);
            self.is_used.store(!known.volumes.is_empty(), Ordering::Release);
            self.root_masters.set_known_volumes(known.serial);
        });
        Ok(reply)
    }
}

impl Core {
    /// The volumes in the tree, by path, as far as this client knows. Sends no message.
    pub(crate) fn known_volumes(&self) -> Vec<Volume> {
        let mut volumes: Vec<Volume> = self.volumes.known.borrow().in_tree().cloned().collect();
        volumes.sort_by(|one, other| one.path.as_str().cmp(other.path.as_str()));
        volumes
    }

    /// Fetches the list of volumes from the root group.
    pub(crate) async fn refresh_volumes(&self) -> Result<pb::ListVolumesReply> {
        self.volumes.refresh(self.patience()).await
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
        let known = self.volumes.known.borrow();
        known.in_tree().find(|volume| at.is_within(&volume.path)).map_or(Group::ROOT, |volume| volume.group)
    }

    /// Makes a call to the root group that concerns all groups. When it succeeds, [`Core::known_volumes`] is complete.
    pub(crate) async fn with_volume_list<T, F>(&self, mut call: impl FnMut() -> F) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        let mut backoff = self.backoff();
        let stale = || Error::unavailable("no master has sent the newest list of volumes");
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

#[cfg(test)]
mod tests {
    use gfs_proto::id::ClusterId;
    use gfs_proto::path::FilePath;
    use gfs_proto::volume::VolumeState;

    use super::*;

    fn volume(number: u32, state: VolumeState) -> Volume {
        Volume {
            group: Group::from_number(number).unwrap(),
            path: FilePath::parse(&format!("/v{number}")).unwrap(),
            cluster: ClusterId::from_hex(&"1".repeat(32)).unwrap(),
            masters: vec!["m:1".to_owned()],
            state,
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
