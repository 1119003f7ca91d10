//! Reports and renews the stamps of the data directories: ids by which the masters recognise an older copy of a
//! directory (`formats/stamp_history.rs`). Marks the replicas in such a copy as restored.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::time::Duration;

use gfs_proto::id::{ChunkHandle, Uuid};
use gfs_proto::size::BLOCK_BYTES;

use crate::store::Store;
use crate::store::disk::state::Disk;
use crate::store::formats::stamp_history::{History, WrongShard};
use crate::store::types::error::{Error, Result};

/// How long the server, when it registers, waits for a directory's list of stamps while that list is being saved.
const HISTORY_TIMEOUT: Duration = Duration::from_millis(500);

/// A data directory, as described to the masters.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Directory {
    /// Chosen when the directory is created. A copy of the directory has the same id.
    pub uuid: Uuid,
    pub path: PathBuf,
    /// Whether the directory is on another disk than the machine's `/`.
    pub own_disk: bool,
    /// One stamp for each start, the newest last. The masters use them to recognise an older copy.
    pub stamps: Vec<Uuid>,
}

impl Store {
    /// The directories of all working disks, with their stamps.
    pub fn directories(&self) -> Vec<Directory> {
        let identities = self.inner.identities.lock();
        let disks =
            identities.iter().map(|(index, identity)| (&self.inner.disks[*index], identity.directory));
        let working = disks.filter(|(disk, _)| disk.check_not_failed().is_ok());
        let directory = |(disk, uuid): (&std::sync::Arc<Disk>, Uuid)| {
            // The list of stamps is locked while it is saved. If the disk hangs in that write, leave it out.
            let stamps = disk.history.try_lock_for(HISTORY_TIMEOUT)?.stamps().to_vec();
            let own_disk = disk.files.has_own_disk(&disk.directory).unwrap_or_default();
            Some(Directory { uuid, path: disk.directory.clone(), own_disk, stamps })
        };
        working.filter_map(directory).collect()
    }

    /// Renews the stamp of each directory whose chunks have changed since its last stamp. Returns whether
    /// there was such a directory.
    pub fn renew_stamps(&self) -> Result<bool> {
        let mut any = false;
        for disk in self.responsive_disks() {
            let next = disk.log.next_sequence();
            if disk.stamped_at.load(Ordering::Relaxed) == next {
                continue;
            }
            disk.change_and_save_history(&[], History::renew_newest_stamp)?;
            disk.stamped_at.store(next, Ordering::Relaxed);
            any = true;
        }
        Ok(any)
    }

    /// Whether a damaged log or a loss of power may have taken mutations from a replica. The recovery has then dropped its commit mark, and only a
    /// primary brings that back.
    pub fn may_lack_last_mutations(&self, handle: ChunkHandle) -> bool {
        self.find(handle).is_ok_and(|(disk, chunk)| {
            disk.may_have_lost_writes.load(Ordering::SeqCst) && chunk.replica_state().commit_mark.is_none()
        })
    }

    /// Handles a data directory that is an older copy: it lacks `stamp`, which the masters know. Durably marks its
    /// replicas as restored, so that they serve nothing until a grant has compared them with other members. Adds
    /// `stamp` to the directory's stamps, and returns the handles of its chunks.
    /// Fails with [`Error::DiskFailed`], also if there is no such directory.
    pub fn mark_directory_outdated(&self, directory: Uuid, stamp: Uuid) -> Result<Vec<ChunkHandle>> {
        let index = {
            let identities = self.inner.identities.lock();
            identities.iter().find(|(_, identity)| identity.directory == directory).map(|(index, _)| *index)
        };
        let unknown = || {
            Error::DiskFailed {
            disk: directory.to_string(),
            cause: "the master reported that the data directory with this id is outdated, but the chunkserver has no such directory".into(),
        }
        };
        let disk = self.inner.disks.get(index.unwrap_or(usize::MAX)).ok_or_else(unknown)?;
        let handles: Vec<ChunkHandle> = disk.pages(|handle, _| handle).flatten().collect();
        for chunk in handles.iter().filter_map(|handle| disk.chunk(*handle)) {
            let mut state = chunk.state.lock();
            state.restored = !state.removed;
            chunk.settled.lock().restored = state.restored;
        }
        disk.change_and_save_history(&handles, |history| history.insert_missing_stamp(stamp))?;
        Ok(handles)
    }
}

impl Disk {
    fn wrong_shards(&self) -> Vec<WrongShard> {
        let describe = |handle: ChunkHandle| {
            let generation = self.chunk(handle)?.state.lock().meta.generation;
            Some(WrongShard {
                handle: handle.raw(),
                generation,
                first_block: self.damaged.of(handle).iter().next()?,
            })
        };
        self.damaged.with_wrong_hash().into_iter().filter_map(describe).collect()
    }

    /// Without its mark, a wrong shard would pass its verification after a start.
    pub(super) fn restore_marks_of_wrong_shards(&self) {
        let marks = self.history.lock().wrong_shards.clone();
        for WrongShard { handle, generation, first_block } in marks {
            let Some(chunk) = self.chunk(ChunkHandle::from_raw(handle)) else { continue };
            let mut state = chunk.state.lock();
            if state.meta.generation == generation {
                let blocks = first_block..state.length().div_ceil(BLOCK_BYTES);
                self.mark_wrong_hash(&chunk, &mut state, blocks);
            }
        }
    }

    /// Applies `change` to the directory's stamps. Saves them, along with the list of replicas marked as restored.
    pub(in crate::store) fn change_and_save_history(
        &self,
        newly_restored: &[ChunkHandle],
        change: impl FnOnce(&mut History),
    ) -> Result<()> {
        let mut history = self.history.lock();
        let handles: BTreeSet<ChunkHandle> =
            history.restored_replicas().keys().chain(newly_restored).copied().collect();
        let restored = handles
            .into_iter()
            .filter_map(|handle| self.replica_state_of(handle))
            .filter(|replica| replica.restored);
        history.set_restored_replicas(restored.map(|replica| (replica.handle, replica.adopted)).collect());
        history.wrong_shards = self.wrong_shards();
        change(&mut history);
        let saved = history.save(&*self.files, &self.directory);
        saved.map_err(|error| self.handle_write_error("writing the data directory's history file", &error))
    }
}
