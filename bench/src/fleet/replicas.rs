//! The replicas of an emulated server: those of the layout, and the changes since.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use gfs_chunkserver::emulation::{Inventory, ReplicaPage};
use gfs_proto::id::ChunkHandle;
use gfs_proto::pb;
use parking_lot::Mutex;

use super::layout::{CHUNK_BYTES, Layout, shard_length};

const DISKS: u64 = 12;
const DISK_BYTES: u64 = 20_000_000_000_000;

/// The replicas of the layout, or its shards with one index.
#[derive(Debug)]
struct Generated {
    layout: Layout,
    first_handle: u64,
    chunks: Vec<u32>,
}

impl Generated {
    fn report(&self, chunk: u32) -> pb::ReplicaReport {
        let (handle, version) = (self.first_handle + u64::from(chunk), self.layout.version(chunk));
        let length = self.layout.length(chunk);
        let length = self.layout.code.map_or(length, |code| shard_length(length, code.data().into()));
        pb::ReplicaReport { handle, version, adopted: version, length, ..Default::default() }
    }

    fn describe(&self, handle: u64) -> Option<pb::ReplicaReport> {
        let chunk = u32::try_from(handle.checked_sub(self.first_handle)?).ok()?;
        self.chunks.binary_search(&chunk).ok().map(|_| self.report(chunk))
    }
}

#[derive(Debug, Default)]
pub(super) struct Replicas {
    generated: OnceLock<Vec<Generated>>,
    /// `None` for a replica that was deleted.
    changes: Mutex<BTreeMap<u64, Option<pb::ReplicaReport>>>,
    count: AtomicU64,
}

impl Replicas {
    pub(super) fn fill(&self, layout: Layout, first_handle: u64, lists: Vec<Vec<u32>>) {
        self.count.fetch_add(lists.iter().map(|chunks| chunks.len() as u64).sum(), Ordering::Relaxed);
        let firsts = ChunkHandle::from_raw(first_handle).pieces().skip(layout.code.is_some().into());
        let generated =
            firsts.zip(lists).map(|(first, chunks)| Generated { layout, first_handle: first.raw(), chunks });
        self.generated.get_or_init(|| generated.collect());
    }

    pub(super) fn count(&self) -> u64 {
        self.count.load(Ordering::Relaxed)
    }

    pub(super) fn get(&self, handle: u64) -> Option<pb::ReplicaReport> {
        let changed = self.changes.lock().get(&handle).cloned();
        changed
            .unwrap_or_else(|| self.generated.get()?.iter().find_map(|generated| generated.describe(handle)))
    }

    pub(super) fn set(&self, handle: u64, replica: Option<pb::ReplicaReport>) {
        self.count.fetch_add(replica.is_some().into(), Ordering::Relaxed);
        self.count.fetch_sub(self.get(handle).is_some().into(), Ordering::Relaxed);
        self.changes.lock().insert(handle, replica);
    }
}

impl Inventory for Replicas {
    fn page_after(&self, after: Option<ChunkHandle>, size: usize) -> ReplicaPage {
        let after = after.map_or(0, ChunkHandle::raw);
        let mut replicas: Vec<pb::ReplicaReport> = Vec::new();
        for generated in self.generated.get().into_iter().flatten() {
            let handle = |chunk: &u32| generated.first_handle + u64::from(*chunk);
            let rest = &generated.chunks[generated.chunks.partition_point(|chunk| handle(chunk) <= after)..];
            let room = size + 1 - replicas.len();
            replicas.extend(rest.iter().take(room).map(|chunk| generated.report(*chunk)));
        }
        let mut up_to = (replicas.len() > size).then(|| replicas[size - 1].handle);
        replicas.truncate(size);
        let changes = self.changes.lock();
        let changed: BTreeMap<_, _> =
            changes.range((Excluded(after), up_to.map_or(Unbounded, Included))).collect();
        replicas.retain(|replica| !changed.contains_key(&replica.handle));
        replicas.extend(changed.into_values().flatten().cloned());
        replicas.sort_by_key(|replica| replica.handle);
        if replicas.len() > size {
            replicas.truncate(size);
            up_to = replicas.last().map(|replica| replica.handle);
        }
        ReplicaPage { replicas, up_to: up_to.map(ChunkHandle::from_raw) }
    }

    fn describe(&self, handle: ChunkHandle) -> Option<pb::ReplicaReport> {
        self.get(handle.raw())
    }

    fn disks(&self) -> Vec<pb::DiskReport> {
        let report = |disk: u64| {
            let chunks = (self.count() + disk) / DISKS;
            let used_bytes = (chunks * u64::from(CHUNK_BYTES)).min(DISK_BYTES / 2);
            pb::DiskReport {
                directory: format!("/disk-{disk}"),
                total_bytes: DISK_BYTES,
                free_bytes: DISK_BYTES - used_bytes,
                used_bytes,
                chunks,
                health: Some(pb::DiskHealth::default()),
                ..Default::default()
            }
        };
        (0..DISKS).map(report).collect()
    }
}
