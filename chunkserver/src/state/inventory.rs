//! What reports and heartbeats tell the masters about replicas and disks.

use std::ops::Bound::{Excluded, Included, Unbounded};
use std::time::Duration;

use gfs_proto::id::ChunkHandle;
use gfs_proto::pb;

use super::upkeep::disk_reports;
use crate::replica::{Replica, ReplicaSummary};
use crate::state::chunk::{Chunk, summary_of};
use crate::state::server::Chunkserver;
use crate::store::{Condition, DiskSpaceReport};

/// How long a report waits for the lock of a chunk.
const REPORT_TIMEOUT: Duration = Duration::from_millis(10);

/// A server's replicas and disks: those of its store, or [emulated](crate::emulation) ones.
pub trait Inventory: Send + Sync {
    /// About `size` replicas, in the order of their handles.
    fn page_after(&self, after: Option<ChunkHandle>, size: usize) -> ReplicaPage;
    fn describe(&self, handle: ChunkHandle) -> Option<pb::ReplicaReport>;
    /// Waits for no disk.
    fn disks(&self) -> Vec<pb::DiskReport>;
}

#[derive(Debug, Default)]
pub struct ReplicaPage {
    pub replicas: Vec<pb::ReplicaReport>,
    /// The page has all replicas up to this handle. `None` if it is the last one.
    pub up_to: Option<ChunkHandle>,
}

impl Inventory for Chunkserver {
    fn page_after(&self, after: Option<ChunkHandle>, size: usize) -> ReplicaPage {
        let ids = self.group.ids();
        let after = after.or_else(|| (!self.group.is_root()).then(|| ChunkHandle::from_raw(ids.start - 1)));
        let page = self.store.settled_page(after, size);
        let range = (after.map_or(Unbounded, Excluded), page.up_to.map_or(Unbounded, Included));
        // A loaded chunk may have changed since it was settled, or be on its way between two disks.
        let loaded: Vec<_> =
            self.chunks.lock().by_handle.range(range).map(|(_, chunk)| chunk.clone()).collect();
        let is_idle = |handle| {
            self.is_listed(handle) && loaded.binary_search_by_key(&handle, |chunk| chunk.handle).is_err()
        };
        let idle = page.replicas.iter().filter(|(state, _)| is_idle(state.handle));
        let mut replicas: Vec<_> = idle
            .map(|(state, condition)| replica_report(state.handle, summary_of(state), condition))
            .collect();
        replicas.extend(loaded.iter().filter_map(|chunk| self.describe_loaded(chunk)));
        replicas.sort_by_key(|replica| replica.handle);
        ReplicaPage { replicas, up_to: page.up_to.and_then(|last| self.skip_other_groups(last)) }
    }

    fn describe(&self, handle: ChunkHandle) -> Option<pb::ReplicaReport> {
        match self.loaded_chunk(handle) {
            Some(chunk) => self.describe_loaded(&chunk),
            None => Some(replica_report(
                handle,
                summary_of(&self.idle_replica(handle)?),
                &self.store.condition(handle),
            )),
        }
    }

    fn disks(&self) -> Vec<pb::DiskReport> {
        disk_reports(self).into_iter().map(disk_report).collect()
    }
}

impl Chunkserver {
    pub(crate) fn inventory(&self) -> &dyn Inventory {
        match self.shared.emulated.get() {
            Some(emulated) => &**emulated,
            None => self,
        }
    }

    /// Where the next page begins after one that ended at `last`. `None` if this group has no higher handles.
    fn skip_other_groups(&self, last: ChunkHandle) -> Option<ChunkHandle> {
        if self.owns(last.raw()) {
            return Some(last);
        }
        // Guard shard_of_root: the shards of each index follow the pieces of all other groups.
        let next = self.group.piece_ranges().find(|range| range.start > last.raw())?;
        self.store.has_shards().then(|| ChunkHandle::from_raw(next.start - 1))
    }

    /// If the chunk stays locked, the report has its state from when it was last unlocked, and the chunk is reported again later.
    fn describe_loaded(&self, chunk: &Chunk) -> Option<pb::ReplicaReport> {
        let now = chunk.try_with_state(REPORT_TIMEOUT, |state| state.replica.as_ref().map(Replica::summary));
        let held = now.unwrap_or_else(|| {
            self.backlog.report_again(chunk.handle);
            chunk.last_summary()
        })?;
        Some(replica_report(chunk.handle, held, &self.store.condition(chunk.handle)))
    }
}

fn replica_report(handle: ChunkHandle, held: ReplicaSummary, condition: &Condition) -> pb::ReplicaReport {
    pb::ReplicaReport {
        handle: handle.raw(),
        version: held.version.raw(),
        adopted: held.adopted.raw(),
        length: held.end.length,
        partial: held.partial,
        sealed: held.end.sealed,
        corrupt: !condition.bad.corrupt.is_empty(),
        restored: held.restored,
        bad_blocks: condition.bad.to_message(),
        hangs: condition.hangs,
        leaving: condition.is_leaving,
        footprint: condition.footprint,
    }
}

fn disk_report((disk, health): (DiskSpaceReport, Option<pb::DiskHealth>)) -> pb::DiskReport {
    let unused_bytes = disk.free_bytes.saturating_add(disk.reserved_bytes);
    pb::DiskReport {
        directory: disk.directory.display().to_string(),
        total_bytes: disk.total_bytes,
        free_bytes: disk.free_bytes,
        reserved_bytes: disk.reserved_bytes,
        used_bytes: disk.total_bytes.saturating_sub(unused_bytes),
        chunks: disk.chunks,
        coding_room_bytes: disk.coding_room_bytes,
        failure: disk.failure.unwrap_or_default(),
        health,
    }
}
