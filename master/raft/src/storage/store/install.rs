//! Installs a checkpoint from the leader. All steps that need disk space run before openraft gets the
//! checkpoint: an error in openraft's state machine would stop the node, while a node without space for a
//! checkpoint can continue with its old state.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use gfs_proto::files::{Open, replace_file};

use super::{
    CURRENT, CheckpointHandle, DeletableDir, LiveDatabase, StateStore, checkpoint, load_applied, open_db,
    sync_dir,
};
use crate::fault;
use crate::storage::codec;
use crate::storage::headroom::free_bytes_above_headroom;
use crate::storage::types::{LogId, SnapshotMeta, StoredMembership};

/// Free space that must be left after the preparation, because the final renames need some.
const ROOM_BYTES_MIN: u64 = 32 << 20;

/// A state that is ready to be installed, and a copy of its checkpoint. Both are deleted on drop unless they
/// were installed.
pub(super) struct PreparedState {
    name: String,
    live: LiveDatabase,
    applied: (Option<LogId>, StoredMembership),
    checkpoint_dir: DeletableDir,
}

impl StateStore {
    /// Does the whole installation except for the final switch to the new state, which needs hardly any space.
    pub(crate) fn prepare_install(&self, handle: &CheckpointHandle) -> io::Result<()> {
        let _building = self.building.lock();
        let prepared = self.copy_and_open(handle)?;
        if free_bytes_above_headroom(&self.dir, ROOM_BYTES_MIN).map_err(io::Error::other)? == 0 {
            return Err(io::Error::new(io::ErrorKind::StorageFull, "no space is left on this master's disk"));
        }
        handle.keep_prepared(prepared);
        Ok(())
    }

    fn copy_and_open(&self, handle: &CheckpointHandle) -> io::Result<PreparedState> {
        let unfinished = |path| DeletableDir::temporary(path, "an old state");
        // The new database gets a copy of the checkpoint, because RocksDB changes files in a directory that it opens.
        let name = format!("live-{}", self.next_serial());
        let dir = unfinished(self.dir.join(&name));
        fault::try_at("raft::install::before_copy")?;
        handle.copy_to(&dir.path)?;
        let live = LiveDatabase::new(open_db(&dir.path, Open::Existing, &self.cache, &self.workers)?, dir);
        let applied = load_applied(&live.db)?;
        let meta = handle.meta();
        if applied.0 != meta.last_log_id || applied.1 != meta.last_membership {
            return Err(codec::invalid_data(
                "the content of a checkpoint received from the leader does not match its manifest (its list of files and checksums)",
            ));
        }
        let checkpoint_dir = unfinished(self.dir.join(format!("building-{}", self.next_serial())));
        handle.copy_to(&checkpoint_dir.path)?;
        checkpoint::write_manifest(&checkpoint_dir.path, meta, handle.files())?;
        sync_dir(&self.dir)?;
        Ok(PreparedState { name, live, applied, checkpoint_dir })
    }

    /// Replaces the state with that of a checkpoint, atomically and durably. After a disk error the state is unchanged.
    pub(crate) fn install(&self, meta: &SnapshotMeta, handle: &CheckpointHandle) -> io::Result<()> {
        let _building = self.building.lock();
        let prepared = handle.take_prepared();
        let PreparedState { name, live, applied, checkpoint_dir } =
            prepared.map_or_else(|| self.copy_and_open(handle), Ok)?;
        fault::try_at("raft::install::before_pointer")?;
        // Keep the new state even if the next step fails: `CURRENT` may name it by then.
        live.dir.delete_on_drop.store(false, Ordering::Release);
        replace_file(&self.dir.join(CURRENT), name.as_bytes())?;
        fault::try_at("raft::install::after_pointer")?;
        let old = std::mem::replace(&mut *self.live.write(), Arc::new(live));
        *self.applied.write() = applied;
        self.release_snapshot();
        self.comparisons.forget_replaced_state();
        old.dir.delete_on_drop.store(true, Ordering::Release);
        self.publish_checkpoint(&checkpoint_dir.path, meta)?;
        checkpoint_dir.delete_on_drop.store(false, Ordering::Release);
        Ok(())
    }
}
