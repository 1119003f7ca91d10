//! Lists and counts the replicas of all disks, without loading the idle ones.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};
use std::ops::RangeBounds;

use gfs_proto::id::{ChunkHandle, ClientId};
use gfs_proto::volume::Group;

use crate::store::disk::chunk_table::Slot;
use crate::store::upkeep::Condition;
use crate::store::{ReplicaState, Store};

/// Replicas in the order of their handles, with the states of [`Store::settled_state`].
#[derive(Debug, Default)]
pub(crate) struct SettledPage {
    pub(crate) replicas: Vec<(ReplicaState, Condition)>,
    /// The page has all replicas up to this handle. `None` if it is the last one.
    pub(crate) up_to: Option<ChunkHandle>,
}

impl Store {
    /// All replicas in the order of their handles, without those on failed disks.
    pub fn list(&self) -> Vec<ReplicaState> {
        self.list_range(..)
    }

    /// Like [`Self::list`], for some handles.
    pub fn list_range(&self, handles: impl RangeBounds<ChunkHandle> + Clone) -> Vec<ReplicaState> {
        let replicas = self
            .healthy_disks()
            .flat_map(|disk| disk.replica_states())
            .filter(|it| handles.contains(&it.handle));
        replicas.map(|replica| (replica.handle, replica)).collect::<BTreeMap<_, _>>().into_values().collect()
    }

    /// The number of replicas on working disks, of one group or of all.
    pub(crate) fn count_replicas(&self, group: Option<Group>) -> u64 {
        let counts = self.healthy_disks().map(|disk| {
            let chunks = disk.chunks.read();
            group.map_or(chunks.len() as u64, |group| chunks.count_of(group))
        });
        counts.sum()
    }

    /// The replicas on failed disks that no working disk has.
    pub(crate) fn lost_replicas(&self) -> impl Iterator<Item = ChunkHandle> {
        let failed = self.inner.disks.iter().filter(|disk| disk.check_not_failed().is_err());
        failed
            .flat_map(|disk| disk.pages(|handle, _| handle).flatten())
            .filter(|handle| self.is_lost(*handle))
    }

    /// A replica's state without a wait for its lock, which a hanging disk may hold for ever. It is the present one, unless the
    /// replica was changed after the last [`Self::settle`].
    pub(crate) fn settled_state(&self, handle: ChunkHandle) -> Option<ReplicaState> {
        self.healthy_disks().find_map(|disk| Some(disk.chunks.read().get(handle)?.settled_state(handle)))
    }

    /// Brings [`Self::settled_state`] up to date, and returns it. `None` if the replica is locked or gone.
    pub(crate) fn settle(&self, handle: ChunkHandle) -> Option<ReplicaState> {
        if let Some(Slot::Loaded(chunk)) = self.find_disk(handle)?.chunks.read().get(handle) {
            *chunk.settled.lock() = chunk.state.try_lock()?.replica_state(handle);
        }
        self.settled_state(handle)
    }

    /// About `size` replicas of the working disks.
    pub(crate) fn settled_page(&self, after: Option<ChunkHandle>, size: usize) -> SettledPage {
        let share = size.div_ceil(self.healthy_disks().count().max(1));
        let mut page = SettledPage { replicas: Vec::with_capacity(size), up_to: after };
        loop {
            let (from, known) = (page.up_to.take().map_or(Unbounded, Excluded), page.replicas.len());
            for disk in self.healthy_disks() {
                let chunks = disk.chunks.read();
                let mut rest = chunks.range((from, Unbounded));
                let describe = |(handle, slot): (ChunkHandle, Slot<'_>)| {
                    (slot.settled_state(handle), disk.condition_of(handle))
                };
                page.replicas.extend(rest.by_ref().take(share).map(describe));
                let last =
                    page.replicas.last().filter(|_| rest.next().is_some()).map(|(replica, _)| replica.handle);
                page.up_to = page.up_to.into_iter().chain(last).min();
            }
            page.replicas[known..].sort_by_key(|(replica, _)| replica.handle);
            let Some(up_to) = page.up_to else { return page };
            page.replicas.truncate(page.replicas.partition_point(|(replica, _)| replica.handle <= up_to));
            if page.replicas.len() >= size / 2 {
                return page;
            }
        }
    }

    /// The `limit` lowest client ids above `after` that have requests in any of these chunks, and perhaps in others.
    pub fn clients_with_requests(
        &self,
        handles: impl RangeBounds<ChunkHandle> + Clone,
        after: ClientId,
        limit: usize,
    ) -> BTreeSet<ClientId> {
        let mut clients = BTreeSet::new();
        for disk in self.responsive_disks() {
            clients.extend(disk.chunks.read().idle_clients(after, limit));
            let loaded = disk.chunks.read().loaded();
            for chunk in loaded.iter().filter(|chunk| handles.contains(&chunk.handle)) {
                chunk.state.lock().meta.content.requests.collect_clients(after, limit, &mut clients);
            }
        }
        clients.into_iter().take(limit).collect()
    }
}
