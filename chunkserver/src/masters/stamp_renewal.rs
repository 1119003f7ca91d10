//! Renews the stamps of the data directories. A stamp is a random id with a counter, by which the masters recognise
//! that a directory was replaced by an older copy (`store/formats/stamp_history.rs`).

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use gfs_proto::id::{ChunkHandle, Uuid};
use gfs_proto::net::blocking;
use gfs_proto::tasks::Task;
use gfs_proto::{Error, Result, pb};

use crate::replica::CommitState;
use crate::state::chunk::summary_of;
use crate::state::groups::Groups;
use crate::state::server::Chunkserver;

/// How often the stamp of a directory is renewed while its chunks change. The masters recognise a copy of the
/// directory as outdated only if the original got a new stamp after the copy was made.
const PERIOD: Duration = Duration::from_secs(10);

/// Until `stop`, renews the stamp of each data directory, by which the masters recognise an older copy of it. The next
/// heartbeat sends the stamps to the leader.
pub(crate) async fn run_stamp_renewal(server: Arc<Chunkserver>, task: Task) {
    while task.pause(PERIOD).await {
        let renewing = server.clone();
        let renew = move || renewing.store.renew_stamps().map_err(renewing.to_wire_error());
        if let Some(renewed) = task.step(async { server.environment.workers.run(renew).await? }).await {
            server.shared.stamp_count.fetch_add(renewed.into(), Ordering::Relaxed);
        }
    }
}

pub(crate) fn describe_directories(server: &Chunkserver) -> Vec<pb::DataDirectory> {
    let directories = blocking(|| server.store.directories());
    let bytes = |uuid: Uuid| uuid.bytes().to_vec().into();
    let message = |directory: crate::store::Directory| pb::DataDirectory {
        uuid: bytes(directory.uuid),
        path: directory.path.to_string_lossy().into_owned(),
        own_disk: directory.own_disk,
        stamps: directory.stamps.into_iter().map(bytes).collect(),
    };
    directories.into_iter().map(message).collect()
}

/// Reloads a replica that the store has marked as coming from an older copy of its directory. Stops its reads.
fn invalidate_outdated_replica(server: &Chunkserver, handle: ChunkHandle) {
    let Some(chunk) = server.find_chunk(handle) else { return };
    chunk.with_state(|state| {
        let Some(stored) = state.replica.as_ref().and_then(|_| server.store.state(handle).ok()) else {
            return;
        };
        state.replica = Some(server.record_new_replica(handle, summary_of(&stored), CommitState::Unknown));
        state.wake_waiters_and_drop_tickets();
    });
}

impl Groups {
    /// Handles data directories that are older copies: the masters know newer stamps of them. The replicas in
    /// them serve nothing until a grant has compared them with the other members.
    /// Fails with [`Error::BadArgument`] for ids of the wrong length; errors of the store.
    pub(crate) fn mark_directories_outdated(&self, outdated: &[pb::OutdatedDirectory]) -> Result<()> {
        for directory in outdated {
            let ids = Uuid::from_slice(&directory.uuid).zip(Uuid::from_slice(&directory.stamp));
            let (uuid, stamp) = ids.ok_or_else(|| {
                Error::bad_argument("the master reported a data directory of this chunkserver as outdated, but gave an invalid id for it")
            })?;
            let chunks = blocking(|| self.root.store.mark_directory_outdated(uuid, stamp))
                .map_err(self.root.to_wire_error())?;
            tracing::warn!(
                directory = %uuid,
                replicas = chunks.len(),
                "data directory is an older copy: checking its replicas against other servers before serving reads"
            );
            // Guard outdated_in_one_group: the directory has the missing stamp now, so the other groups' leaders may
            // never find it outdated.
            for handle in chunks {
                self.owner_of(handle)
                    .into_iter()
                    .for_each(|owner| invalidate_outdated_replica(owner, handle));
            }
        }
        Ok(())
    }
}
