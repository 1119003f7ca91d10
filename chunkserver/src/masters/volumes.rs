//! Follows the root group's list of volumes: stores each volume, then talks to its masters until it is given up
//! (docs/develop/metadata-volumes.md). A volume that is missing from the list is served as before, and keeps its replicas.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use gfs_proto::size::ADDRESS_BYTES_MAX;
use gfs_proto::time::Moment;
use gfs_proto::volume::{Group, VOLUMES_MAX, Volume, VolumeState};
use gfs_proto::{Error, pb};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::masters::heartbeat::{ServerInfo, run_volume_connections};
use crate::state::groups::StoredVolume;
use crate::state::session_expiry::run_request_id_expiry;
use crate::store::VOLUME_MASTERS_MAX;

/// How often storing is tried again, and a removed volume is checked for replicas.
const PERIOD: Duration = Duration::from_millis(500);
/// How long a round waits for the disks. A write that takes longer goes on, and a later round sees its result.
const STORE_TIMEOUT: Duration = Duration::from_secs(2);
/// How often a lasting problem is logged.
const REMINDER: Duration = Duration::from_secs(60);

/// Serves the stored and the listed volumes until `stop`. Does nothing before the first volume.
pub(crate) async fn run_volumes(info: ServerInfo, stop: CancellationToken) {
    let mut offered = info.groups.offered.subscribe();
    let stored = info.groups.root.store.volumes();
    if stored.is_empty()
        && stop.run_until_cancelled(offered.wait_for(|list| !list.is_empty())).await.is_none()
    {
        return;
    }
    let mut keeper = VolumeKeeper {
        info,
        known: stored.into_iter().map(|volume| (volume.group, volume)).collect(),
        talking: BTreeMap::new(),
        tasks: JoinSet::new(),
        logged_at: BTreeMap::new(),
        failing_since: None,
        stop: stop.clone(),
    };
    while !stop.is_cancelled() {
        let listed = offered.borrow_and_update().clone();
        keeper.tick(&listed).await;
        stop.run_until_cancelled(timeout(PERIOD, offered.changed())).await;
    }
    while keeper.tasks.join_next().await.is_some() {}
}

struct VolumeKeeper {
    info: ServerInfo,
    /// The volumes that are stored, or are to be stored.
    known: BTreeMap<Group, Volume>,
    /// Ends the tasks of each served volume.
    talking: BTreeMap<Group, CancellationToken>,
    tasks: JoinSet<()>,
    /// When a problem with a volume was last logged. The root group stands for the disks.
    logged_at: BTreeMap<Group, Moment>,
    /// Since when the disks have not taken `known`.
    failing_since: Option<Moment>,
    stop: CancellationToken,
}

impl VolumeKeeper {
    async fn tick(&mut self, listed: &[pb::Volume]) {
        while self.tasks.try_join_next().is_some() {}
        for volume in listed.iter().take(VOLUMES_MAX as usize) {
            match Volume::try_from(volume) {
                Ok(volume) => self.take_listed(volume),
                Err(error) => tracing::debug!(%error, "ignoring a listed volume"),
            }
        }
        // The volumes that are stored already must not wait for the disks.
        self.start_and_stop_volumes();
        let known: Vec<Volume> = self.known.values().cloned().collect();
        if !self.info.groups.root.store.has_exactly_these_volumes(&known) {
            self.store(known).await;
            self.start_and_stop_volumes();
        } else {
            self.failing_since = None;
        }
    }

    fn take_listed(&mut self, mut listed: Volume) {
        listed.masters.retain(|address| address.len() <= ADDRESS_BYTES_MAX);
        listed.masters.truncate(VOLUME_MASTERS_MAX);
        let known = self.known.get(&listed.group);
        let is_same = known.is_some_and(|known| known.cluster == listed.cluster);
        if !is_same && !listed.state.is_in_tree() {
            // This server has never had a replica of it.
            return;
        }
        if known.is_some_and(|known| listed.is_replaced_by(known)) {
            // Guard replaced_masters_listed: they would serve old files, and lock out their successors by a higher term.
            return;
        }
        match known.filter(|_| !is_same).cloned() {
            // Guard volume_number_reused: the new volume's masters would delete the old volume's replicas as garbage.
            Some(stored) if self.is_log_due(listed.group) => tracing::error!(
                volume = %listed.path,
                number = listed.group.number(),
                stored_volume = %stored.path,
                stored_cluster = %stored.cluster,
                "refusing a volume whose number belongs to another volume, as after a restore of the root group from an \
                 older backup: copy its files elsewhere, remove it with `gfs volume remove`, and create it again"
            ),
            Some(_) => {}
            None => drop(self.known.insert(listed.group, listed)),
        }
    }

    async fn store(&mut self, volumes: Vec<Volume>) {
        let root = self.info.groups.root.clone();
        let store = root.store.clone();
        let write = root.environment.workers.run(move || store.store_volumes(&volumes));
        let error = match timeout(STORE_TIMEOUT, write).await {
            Ok(Ok(Ok(()))) => {
                self.failing_since = None;
                return;
            }
            Ok(Ok(Err(error))) => error.to_wire(root.own_id()),
            Ok(Err(error)) => error,
            Err(_) => Error::unavailable("a disk did not answer in time"),
        };
        let since = *self.failing_since.get_or_insert(root.now());
        if root.now().since(since) >= STORE_TIMEOUT && self.is_log_due(Group::ROOT) {
            tracing::warn!(%error, "could not store the list of volumes: a new volume is served only once all disks have the list");
        }
    }

    fn is_log_due(&mut self, about: Group) -> bool {
        let now = self.info.groups.root.now();
        let is_due = self.logged_at.get(&about).is_none_or(|at| now.since(*at) >= REMINDER);
        if is_due {
            self.logged_at.insert(about, now);
        }
        is_due
    }

    fn start_and_stop_volumes(&mut self) {
        let groups = self.info.groups.clone();
        for known in self.known.clone().into_values() {
            let volume = match groups.volume(known.group) {
                Some(volume) => volume,
                // Guard volume_not_stored: without the pair on its disk, a replica would be reported to the root group
                // after a restart, or to another volume with this number.
                None if !groups.root.store.has_volume_on_all_disks(&known) => continue,
                None => match gfs_proto::net::blocking(|| groups.load_volume(&known)) {
                    Ok(volume) => volume,
                    // A new server with a detached directory has no id yet.
                    Err(_) => continue,
                },
            };
            let is_wanted = match known.state {
                VolumeState::New | VolumeState::Serving | VolumeState::Leaving => true,
                // Its masters delete the replicas that are left, if they still run.
                VolumeState::Removed => volume.server.chunk_count() > 0,
                VolumeState::Lost => false,
            };
            if *volume.listed.borrow() != known {
                volume.listed.send_replace(known.clone());
            }
            if is_wanted && !volume.is_served() {
                tracing::info!(volume = %known.path, number = known.group.number(), "serving a volume");
                self.start_talking(known.group, volume);
            } else if !is_wanted && let Some(end) = self.talking.remove(&known.group) {
                end.cancel();
                volume.stop_serving();
                let (state, replicas_left) = (known.state.name(), volume.server.chunk_count());
                tracing::info!(volume = %known.path, state, replicas_left, "stopped serving a volume");
            }
        }
    }

    fn start_talking(&mut self, group: Group, volume: &Arc<StoredVolume>) {
        let end = self.stop.child_token();
        volume.start_serving();
        self.tasks.spawn(run_volume_connections(volume.clone(), self.info.clone(), end.clone()));
        self.tasks.spawn(run_request_id_expiry(volume.server.clone(), end.clone()));
        self.talking.insert(group, end);
    }
}
