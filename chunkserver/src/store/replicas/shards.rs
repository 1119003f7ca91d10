//! What the store does only for shards. Otherwise a shard is a replica under a handle of its own, which is never mutated.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use gfs_proto::id::{ChunkHandle, ChunkVersion};

use crate::store::disk::state::{Disk, SMALL_RECORD_BYTES};
use crate::store::formats::records::Record;
use crate::store::log::AppendOptions;
use crate::store::{Error, ReplicaState, Result, Store};

/// How long a disk's first shard waits for another writer of the file `identity`, whose disk may hang.
const IDENTITY_TIMEOUT: Duration = Duration::from_secs(2);

impl Store {
    /// Whether any disk has ever had a shard. Takes no lock.
    pub(crate) fn has_shards(&self) -> bool {
        self.inner.disks.iter().any(|disk| disk.has_shards.load(Ordering::SeqCst))
    }

    /// The stored handles of a chunk's replica and shards on the working disks. Waits for no disk.
    pub(crate) fn pieces_of(&self, chunk: ChunkHandle) -> Vec<ChunkHandle> {
        let mut pieces = Vec::new();
        for disk in self.healthy_disks() {
            let chunks = disk.chunks.read();
            pieces.extend(chunk.pieces().filter(|piece| chunks.get(*piece).is_some()));
        }
        pieces
    }

    /// Lets a shard store and adopt a version, durably, with the content that it has. It is then neither partial nor
    /// restored, and keeps its bad blocks. This needs no free space.
    /// Fails with [`Error::VersionMismatch`] if the stored version is higher; [`Error::NoSuchChunk`] and errors of the disk.
    pub(crate) fn adopt_own_shard(&self, handle: ChunkHandle, version: ChunkVersion) -> Result<ReplicaState> {
        assert!(handle.is_shard(), "a replica adopts only what its primary has chosen");
        let (disk, chunk) = self.find_on_working_disk(handle)?;
        let bytes = chunk.state.lock().meta.content.encoded_bytes() + SMALL_RECORD_BYTES;
        let mut permit = disk.log.reserve(bytes)?;
        let mut state = chunk.state.lock();
        if state.removed {
            return Err(Error::NoSuchChunk { handle });
        }
        if state.meta.version > version {
            return Err(Error::VersionMismatch { handle, asked: version, here: state.meta.version });
        }
        state.meta.version = version;
        state.meta.adopted = version;
        state.meta.partial = false;
        state.restored = false;
        let record = Record::Full { handle, meta: state.meta.clone() };
        let sequence = disk.log_record(&chunk, &mut state, &mut permit, &record, AppendOptions::with_sync());
        let adopted = state.replica_state(handle);
        drop(state);
        disk.log.wait_durable(sequence).map(|()| adopted)
    }

    /// Counts these blocks of a shard as corrupt, although they match their checksums.
    pub(crate) fn mark_wrong_hash(&self, handle: ChunkHandle, blocks: Range<u32>) -> Result<()> {
        let (disk, chunk) = self.find_on_working_disk(handle)?;
        let mut state = chunk.state.lock();
        if !state.removed {
            disk.mark_wrong_hash(&chunk, &mut state, blocks);
        }
        drop(state);
        // If this fails, the next renewal of the stamp stores the mark.
        disk.change_and_save_history(&[], |_| ()).unwrap_or_default();
        Ok(())
    }

    /// Lets the next verification decide which blocks of a shard are bad.
    pub(crate) fn forget_wrong_hash(&self, handle: ChunkHandle) {
        self.healthy_disks().for_each(|disk| disk.damaged.set_wrong_hash(handle, false));
    }

    pub(crate) fn has_wrong_hash(&self, handle: ChunkHandle) -> bool {
        self.healthy_disks().any(|disk| disk.damaged.has_wrong_hash(handle))
    }

    /// Call this before a piece is written to a disk. Older releases refuse a directory that has had a shard.
    pub(in crate::store) fn raise_format_if_shard(
        &self,
        disk: &Arc<Disk>,
        handle: ChunkHandle,
    ) -> Result<()> {
        if !handle.is_shard() || disk.has_shards.load(Ordering::SeqCst) {
            return Ok(());
        }
        let only_writer = self.inner.identity_writer.try_lock_for(IDENTITY_TIMEOUT);
        let _only_writer = only_writer.ok_or(Error::Busy {
            what: "the data directory's file `identity`, which another thread is updating,",
        })?;
        let identities = self.inner.identities.lock().clone();
        let mut identities = identities.into_iter().enumerate();
        let own = identities.find(|(_, (index, _))| Arc::ptr_eq(&self.inner.disks[*index], disk));
        let (at, (_, mut identity)) = own.ok_or(Error::Closed)?;
        identity.has_shards = true;
        identity.save(&*disk.files, &disk.directory)?;
        self.inner.identities.lock()[at].1.has_shards = true;
        disk.has_shards.store(true, Ordering::SeqCst);
        Ok(())
    }
}
