//! Backups of the simulated leader's state.

use gfs_proto::id::{ChunkHandle, ChunkVersion, ServerId};
use gfs_state::{Command, MemoryState};

use super::Stage;

impl Stage {
    pub(in crate::leader) fn back_up(&self) -> MemoryState {
        MemoryState::clone(&self.log.state.lock().0)
    }

    /// Starts a new leader on a backup. Servers 1 to `count` report their shards and replicas.
    pub(in crate::leader) fn restore(&mut self, backup: MemoryState, count: u64) {
        self.log.state.lock().0 = backup.into();
        self.propose(Command::SkipIds {}).unwrap();
        self.fail_over(count);
        self.report_stored_shards();
        let stored = self.servers.stored.lock().clone();
        self.soft.with(|cluster, view, now| {
            for (handle, version, server) in stored {
                let (handle, version) = (ChunkHandle::from_raw(handle), ChunkVersion::from_raw(version));
                cluster.record_adoption(handle, version, &[ServerId::from_raw(server)], now);
                cluster.refresh_chunk(handle, view, now);
            }
        });
    }

    pub(in crate::leader) fn drop_replicas_on(&self, servers: &[u64]) {
        self.servers.stored.lock().retain(|(_, _, server)| !servers.contains(server));
    }

    pub(in crate::leader) fn drop_shards_on(&self, servers: &[u64]) {
        self.servers.shards.lock().retain(|(_, _, server), _| !servers.contains(server));
    }
}
