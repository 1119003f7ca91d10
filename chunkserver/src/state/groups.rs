//! The `Chunkserver` of each group of masters, and which of them a handle or an order is for (docs/develop/metadata-volumes.md).

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use gfs_proto::id::{ChunkHandle, ClusterId};
use gfs_proto::volume::{Group, VOLUMES_MAX, Volume};
use gfs_proto::{Error, Result, pb};
use tokio::sync::watch;

use super::upkeep::start_new_epoch;
use crate::state::change_journal::Change;
use crate::state::server::Chunkserver;
use crate::store::{Relocation, piece_kind};

/// A volume that this server has stored.
pub(crate) struct StoredVolume {
    pub(crate) server: Arc<Chunkserver>,
    /// The volume as the root group has last listed it.
    pub(crate) listed: watch::Sender<Volume>,
    /// False once the server has nothing more to do with the volume's masters and clients.
    is_served: AtomicBool,
    /// Whether the volume's leader has newer access settings than this server has from the root group.
    pub(crate) has_newer_access: AtomicBool,
}

impl StoredVolume {
    pub(crate) fn is_served(&self) -> bool {
        self.is_served.load(Ordering::Relaxed)
    }

    pub(crate) fn start_serving(&self) {
        self.is_served.store(true, Ordering::Relaxed);
    }

    /// Refuses all frames and orders for the volume. Its replicas stay on the disks.
    pub(crate) fn stop_serving(&self) {
        self.is_served.store(false, Ordering::Relaxed);
        start_new_epoch(&self.server);
        self.server.leader.set(None, false);
    }
}

/// All groups that this process serves. A lookup takes no lock.
pub(crate) struct Groups {
    /// Also does the work of the whole process: credentials, disks and the greeting.
    pub(crate) root: Arc<Chunkserver>,
    /// By number; the first stays empty.
    volumes: [OnceLock<Arc<StoredVolume>>; VOLUMES_MAX as usize + 1],
    /// The list in the last answer of the root group's leader that had one.
    pub(crate) offered: watch::Sender<Vec<pb::Volume>>,
}

impl Groups {
    pub(crate) fn new(root: Arc<Chunkserver>) -> Arc<Self> {
        let volumes = std::array::from_fn(|_| OnceLock::new());
        Arc::new(Self { root, volumes, offered: watch::Sender::default() })
    }

    /// Loads the replicas of a volume that all disks have stored, unless that was done before. It is not served yet.
    /// Fails with [`Error::Unavailable`] before the server has its id from the root group.
    pub(crate) fn load_volume(&self, volume: &Volume) -> Result<&Arc<StoredVolume>> {
        let (_, us) = self.root.identity()?;
        Ok(self.volumes[volume.group.number() as usize].get_or_init(|| {
            Arc::new(StoredVolume {
                server: self.root.for_volume(volume, us),
                listed: watch::Sender::new(volume.clone()),
                is_served: AtomicBool::new(false),
                has_newer_access: AtomicBool::new(false),
            })
        }))
    }

    pub(crate) fn volume(&self, group: Group) -> Option<&Arc<StoredVolume>> {
        self.volumes[group.number() as usize].get()
    }

    /// By number, with those that are not served.
    pub(crate) fn volumes(&self) -> impl Iterator<Item = &Arc<StoredVolume>> {
        self.volumes.iter().filter_map(OnceLock::get)
    }

    /// The root group first, with the volumes that are not served.
    pub(crate) fn all(&self) -> impl Iterator<Item = &Arc<Chunkserver>> {
        std::iter::once(&self.root).chain(self.volumes().map(|volume| &volume.server))
    }

    /// The root group first.
    pub(crate) fn served(&self) -> impl Iterator<Item = &Arc<Chunkserver>> {
        let volumes = self.volumes().filter(|volume| volume.is_served());
        std::iter::once(&self.root).chain(volumes.map(|volume| &volume.server))
    }

    /// The group that keeps the state of this chunk, even if it is not served. For the upkeep of the disks.
    pub(crate) fn owner_of(&self, handle: ChunkHandle) -> Option<&Arc<Chunkserver>> {
        if self.root.owns(handle.raw()) {
            return Some(&self.root);
        }
        self.volume(Group::of_id(handle.raw())).map(|volume| &volume.server)
    }

    fn serving(&self, handle: u64) -> Option<&Arc<Chunkserver>> {
        if self.root.owns(handle) {
            return Some(&self.root);
        }
        self.volume(Group::of_id(handle)).filter(|volume| volume.is_served()).map(|volume| &volume.server)
    }

    /// The group that serves a frame about this chunk.
    /// Fails with [`Error::MemberFailed`], because clients would avoid the whole server after [`Error::Unavailable`].
    pub(crate) fn for_frame(&self, handle: ChunkHandle) -> Result<&Arc<Chunkserver>> {
        self.serving(handle.raw()).ok_or_else(|| Error::MemberFailed { handle, server: self.root.own_id() })
    }

    /// The group that takes an order about this chunk.
    pub(crate) fn for_order(&self, handle: u64) -> Result<&Arc<Chunkserver>> {
        // Guard order_of_other_group: the handle chooses the group, which then checks the order's cluster id.
        self.serving(handle).ok_or_else(|| {
            Error::unavailable(format!("this chunkserver does not serve {}", Group::of_id(handle)))
        })
    }

    /// The group that takes an order without a handle. The root group refuses the orders of unknown clusters.
    pub(crate) fn for_order_of(&self, head: Option<&pb::OrderHead>) -> &Arc<Chunkserver> {
        let cluster = head.and_then(|head| ClusterId::from_hex(&head.cluster));
        let is_meant =
            |server: &&Arc<Chunkserver>| server.identity().is_ok_and(|(own, _)| Some(own) == cluster);
        self.served().find(is_meant).unwrap_or(&self.root)
    }

    /// Takes the list in an answer of the root group's leader.
    pub(crate) fn offer_volumes(&self, listed: Vec<pb::Volume>) {
        if *self.offered.borrow() != listed {
            self.offered.send_replace(listed);
        }
    }

    /// Moves a replica to an emptier disk of this server. Returns the length of the replica; `None` if the
    /// disks are equally full, or if no replica can move now.
    pub(crate) fn move_one_replica_between_disks(&self) -> Result<Option<u32>> {
        let root = &self.root;
        let copied = root.store.copy_one_to_emptiest_disk().map_err(root.to_wire_error())?;
        copied.map(|copied| self.switch_to_copy(copied)).transpose()
    }

    /// Lets a replica's copy on another disk take its place, unless it has changed meanwhile. Returns its length.
    pub(crate) fn switch_to_copy(&self, copied: Relocation) -> Result<u32> {
        let root = &self.root;
        // The directory may be an older copy, whose replicas must not move before they are marked.
        root.fence().check_stamps_are_known()?;
        let handle = copied.handle();
        let length = copied.length();
        let owner = self.owner_of(handle).ok_or(Error::NoSuchChunk { handle })?;
        // Locked, so that nobody reads or changes the replica while it switches disks.
        let moved = owner.chunk_for_request(handle)?.with_state(|_| copied.finish());
        let moved = moved.map_err(root.to_wire_error())?;
        tracing::debug!(%handle, moved, "{} copied to another disk", piece_kind(handle));
        // The masters may know it as leaving.
        owner.record_change(handle, Change::Changed);
        Ok(length)
    }

    /// Reports the replicas that have new or fewer bad blocks, and those on a disk whose state has changed.
    pub(crate) fn report_changed_conditions(&self) {
        for handle in self.root.store.take_changed_conditions() {
            self.owner_of(handle).into_iter().for_each(|owner| owner.report_condition(handle));
        }
    }
}
