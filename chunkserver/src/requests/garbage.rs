//! Deletes the replicas that the leader calls garbage: many with one order, and one sync of each disk.

use std::sync::atomic::Ordering;

use gfs_proto::id::{ChunkHandle, ChunkVersion};
use gfs_proto::size::DELETIONS_MAX;
use gfs_proto::{Error, Result, pb};

use crate::state::change_journal::Change;
use crate::state::server::Chunkserver;
use crate::store::Deletions;

impl Chunkserver {
    /// Deletes replicas, except those of which this server has stored a newer version in the meantime. Waits for the disks.
    /// A bad disk doesn't keep the replicas on other disks: the order fails only if it has deleted nothing.
    pub(crate) fn delete_replicas(
        &self,
        request: &pb::DeleteReplicaRequest,
    ) -> Result<pb::DeleteReplicaReply> {
        self.check_order_and_note_term(request.head.clone())?;
        if request.more.len() >= DELETIONS_MAX {
            return Err(Error::bad_argument(format!("an order deletes at most {DELETIONS_MAX} replicas")));
        }
        // Guard order_of_other_group: only the first handle has chosen this group.
        request.more.iter().try_for_each(|garbage| self.check_owns(ChunkHandle::from_raw(garbage.handle)))?;
        let first = pb::GarbageReplica { handle: request.handle, version_max: request.version_max };
        let mut deletions = self.store.begin_deletions();
        let mut failure = None;
        let mut delete = |garbage: &pb::GarbageReplica| {
            let deleted = self.delete_without_sync(&mut deletions, garbage);
            deleted.unwrap_or_else(|error| {
                failure = Some(error);
                false
            })
        };
        let deleted = delete(&first);
        let more_deleted: Vec<bool> = request.more.iter().map(delete).collect();
        deletions.sync_and_free().map_err(|error| self.to_wire_error(&error))?;
        let count = u64::from(deleted) + more_deleted.iter().copied().map(u64::from).sum::<u64>();
        self.deleted_count.fetch_add(count, Ordering::Relaxed);
        failure.filter(|_| count == 0).map_or(Ok(pb::DeleteReplicaReply { deleted, more_deleted }), Err)
    }

    /// A crash before the sync may bring the replica back. The server then reports it, and it is garbage again.
    fn delete_without_sync(
        &self,
        deletions: &mut Deletions<'_>,
        garbage: &pb::GarbageReplica,
    ) -> Result<bool> {
        let handle = ChunkHandle::from_raw(garbage.handle);
        let version_max = ChunkVersion::from_raw(garbage.version_max);
        if self.find_chunk(handle).is_none() {
            return Ok(false);
        }
        self.with_chunk_or_create(handle, |state| {
            if state.replica.is_none() {
                return Ok(false);
            }
            let deleted =
                deletions.delete(handle, version_max).map_err(|error| self.to_wire_error(&error))?;
            if deleted {
                state.mark_removed();
                self.record_change(handle, Change::Removed);
                self.failures.lock().remove(&handle);
                tracing::debug!(%handle, %version_max, "replica deleted");
            }
            Ok(deleted)
        })
    }
}

#[cfg(test)]
mod tests {
    use gfs_proto::random::SeededRandom;

    use super::*;
    use crate::store::{Membership, Options, Store};
    use crate::tests::Cluster;
    use crate::tests::upkeep::{append_to, lead, server_on};

    fn order(handles: impl Iterator<Item = u64>) -> pb::DeleteReplicaRequest {
        let mut more: Vec<_> = handles.map(|handle| pb::GarbageReplica { handle, version_max: 1 }).collect();
        let pb::GarbageReplica { handle, version_max } = more.remove(0);
        pb::DeleteReplicaRequest { head: Cluster::head(1), handle, version_max, more }
    }

    #[test]
    fn one_order_deletes_many_replicas_with_one_sync() {
        let (files, server) = server_on(&["/a"]);
        for handle in 1..=50 {
            lead(&server, handle);
            append_to(&server, handle, 1).unwrap();
        }
        let newer = ChunkHandle::from_raw(7);
        server.store.store_version(newer, ChunkVersion::from_raw(2), Membership::Base).unwrap();
        let before = files.sync_count();
        let reply = server.delete_replicas(&order(1..=51)).unwrap();
        assert_eq!(files.sync_count() - before, 1);
        let expected: Vec<bool> = (2..=51).map(|handle| handle != 7 && handle != 51).collect();
        assert_eq!(reply, pb::DeleteReplicaReply { deleted: true, more_deleted: expected });
        assert_eq!(files.paths().iter().filter(|path| path.starts_with("/a/chunks")).count(), 1);
        files.cut_power(&SeededRandom::new(1));
        drop(server);
        let options = Options { segment_bytes: 1 << 20, headroom_bytes: 1 << 20, ..Options::default() };
        let store =
            Store::open(&["/a".into()], options, std::sync::Arc::new(files), &SeededRandom::new(2)).unwrap();
        assert_eq!(store.list().iter().map(|replica| replica.handle).collect::<Vec<_>>(), [newer]);
    }

    #[test]
    fn hanging_disk_does_not_keep_the_garbage_of_others() {
        let (_files, server) = server_on(&["/a", "/b"]);
        (1..=2).for_each(|handle| lead(&server, handle));
        let hanging = server.store.disk_of(ChunkHandle::from_raw(1)).unwrap();
        server.store.set_hanging(hanging, true);
        lead(&server, 3);
        let reply = server.delete_replicas(&order([1, 3].into_iter())).unwrap();
        assert_eq!((reply.deleted, reply.more_deleted), (false, vec![true]));
        assert!(server.delete_replicas(&order(1..=1)).is_err());
    }

    #[test]
    fn order_with_too_many_replicas_deletes_none() {
        let (_files, server) = server_on(&["/a"]);
        lead(&server, 1);
        let refused = server.delete_replicas(&order((1..).take(DELETIONS_MAX + 1)));
        assert!(matches!(refused, Err(Error::BadArgument { .. })));
        assert!(server.delete_replicas(&order((1..).take(DELETIONS_MAX))).unwrap().deleted);
    }
}
