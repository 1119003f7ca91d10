//! Deletes many replicas with one sync of each disk's log.

use std::sync::Arc;

use gfs_proto::id::{ChunkHandle, ChunkVersion};

use super::life_cycle::{self, OldFileCleanup};
use crate::store::Store;
use crate::store::disk::state::{Disk, SMALL_RECORD_BYTES};
use crate::store::formats::records::Record;
use crate::store::log::{AppendOptions, LogPermit};
use crate::store::types::error::Result;

/// Replicas that are gone from the store, but not durably, and whose space is not freed yet.
#[must_use = "the deletions are not durable, and free no space yet"]
pub struct Deletions<'a> {
    store: &'a Store,
    disks: Vec<DiskDeletions<'a>>,
}

struct DiskDeletions<'a> {
    disk: &'a Arc<Disk>,
    /// Room for the record that causes the sync. It is reserved first, so that a full log can't prevent the sync.
    permit: LogPermit<'a>,
    deleted: Vec<(ChunkHandle, OldFileCleanup)>,
}

impl Store {
    pub fn begin_deletions(&self) -> Deletions<'_> {
        Deletions { store: self, disks: Vec::new() }
    }
}

impl Deletions<'_> {
    /// Removes a replica if its stored version is at most `version_max`. Returns whether it was removed.
    pub fn delete(&mut self, handle: ChunkHandle, version_max: ChunkVersion) -> Result<bool> {
        let Ok((disk, chunk)) = self.store.find(handle) else { return Ok(false) };
        let known = self.disks.iter().position(|known| Arc::ptr_eq(known.disk, disk));
        let at = known.unwrap_or(self.disks.len());
        if known.is_none() {
            let permit = disk.log.reserve(SMALL_RECORD_BYTES)?;
            self.disks.push(DiskDeletions { disk, permit, deleted: Vec::new() });
        }
        let cleanup = life_cycle::log_deletion(disk, &chunk, version_max, AppendOptions::without_sync())?;
        let Some(cleanup) = cleanup else { return Ok(false) };
        self.disks[at].deleted.push((handle, cleanup));
        Ok(true)
    }

    /// Makes the deletions durable, then frees their space. If a disk fails, continues with the others and returns the
    /// first error.
    pub fn sync_and_free(mut self) -> Result<()> {
        self.disks.retain(|known| !known.deleted.is_empty());
        // All disks sync at the same time.
        for DiskDeletions { disk, permit, .. } in &mut self.disks {
            let nothing = Record::Forget { clients: Vec::new() }.encode();
            disk.log.append(permit, nothing, AppendOptions::with_sync());
        }
        let mut result = Ok(());
        for DiskDeletions { disk, deleted, .. } in self.disks {
            for (handle, cleanup) in deleted {
                result = result.and(cleanup.finish(disk, handle));
            }
        }
        result
    }
}
