//! Deletes the replicas that the leader calls garbage: many with one order, and one sync of each disk.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use gfs_proto::id::{ChunkHandle, ChunkVersion};
use gfs_proto::size::DELETIONS_MAX;
use gfs_proto::{Error, Result, pb};

use crate::state::change_journal::Change;
use crate::state::server::Chunkserver;
use crate::store::{Deletions, piece_kind};

/// How long the deletions on other disks wait for a slow disk before the order is answered. The leader waits longer.
const SLOW_DISK_WAIT: Duration = Duration::from_secs(1);

/// All disks work at the same time, so that one that hangs delays no other. The order fails only if it has deleted nothing.
pub(crate) async fn delete_replicas(
    server: &Arc<Chunkserver>,
    request: pb::DeleteReplicaRequest,
) -> Result<pb::DeleteReplicaReply> {
    let all = check_deletion_order(server, &request)?;
    let mut by_disk: BTreeMap<usize, Vec<pb::GarbageReplica>> = BTreeMap::new();
    let mut failure = None;
    for garbage in &all {
        let Some(disk) = server.store.disk_of(ChunkHandle::from_raw(garbage.handle)) else { continue };
        // Each deletion that waits for a disk takes a thread.
        if server.store.stuck_call(disk, SLOW_DISK_WAIT).is_some() {
            failure = Some(Error::Busy { what: "a disk".to_owned() });
        } else {
            by_disk.entry(disk).or_default().push(*garbage);
        }
    }
    let delete = |garbage: Vec<pb::GarbageReplica>| {
        let server = server.clone();
        async move { server.environment.workers.clone().run(move || delete_and_sync(&server, &garbage)).await? }
    };
    let mut running: FuturesUnordered<_> = by_disk.into_values().map(delete).collect();
    let mut deleted = BTreeSet::new();
    let slow = tokio::time::sleep(SLOW_DISK_WAIT);
    tokio::pin!(slow);
    loop {
        tokio::select! { biased;
        done = running.next() => match done { Some(Ok(handles)) => deleted.extend(handles), Some(Err(error)) => failure = Some(error), None => break },
        () = &mut slow, if !deleted.is_empty() => break, }
    }
    if let Some(error) = failure.filter(|_| deleted.is_empty()) {
        return Err(error);
    }
    let mut outcomes = all.iter().map(|garbage| deleted.remove(&garbage.handle));
    Ok(pb::DeleteReplicaReply {
        deleted: outcomes.next().unwrap_or_default(),
        more_deleted: outcomes.collect(),
    })
}

/// Returns the replicas that the order names.
fn check_deletion_order(
    server: &Chunkserver,
    request: &pb::DeleteReplicaRequest,
) -> Result<Vec<pb::GarbageReplica>> {
    server.check_order_and_note_term(request.head.clone())?;
    if request.more.len() >= DELETIONS_MAX {
        return Err(Error::bad_argument(format!("one request deletes at most {DELETIONS_MAX} replicas")));
    }
    // Guard order_of_other_group: only the first handle has chosen this group.
    request.more.iter().try_for_each(|garbage| server.check_owns(ChunkHandle::from_raw(garbage.handle)))?;
    let first = pb::GarbageReplica { handle: request.handle, version_max: request.version_max };
    Ok(std::iter::once(first).chain(request.more.iter().copied()).collect())
}

/// Deletes replicas, except those of which this server has stored a newer version in the meantime, and returns their handles.
/// Waits for the disk. Fails only if it has deleted nothing.
pub(crate) fn delete_and_sync(server: &Chunkserver, all: &[pb::GarbageReplica]) -> Result<Vec<u64>> {
    let mut deletions = server.store.begin_deletions();
    let (mut deleted, mut failure) = (Vec::new(), None);
    for garbage in all {
        match delete_without_sync(server, &mut deletions, garbage) {
            Ok(true) => deleted.push(garbage.handle),
            Ok(false) => {}
            Err(error) => failure = Some(error),
        }
    }
    deletions.sync_and_free().map_err(server.to_wire_error())?;
    server.reports.count_deleted(deleted.len());
    failure.filter(|_| deleted.is_empty()).map_or(Ok(deleted), Err)
}

/// A crash before the sync may bring the replica back. The server then reports it, and it is garbage again.
fn delete_without_sync(
    server: &Chunkserver,
    deletions: &mut Deletions<'_>,
    garbage: &pb::GarbageReplica,
) -> Result<bool> {
    let handle = ChunkHandle::from_raw(garbage.handle);
    let version_max = ChunkVersion::from_raw(garbage.version_max);
    if server.find_chunk(handle).is_none() {
        return Ok(false);
    }
    server.with_chunk_or_create(handle, |state| {
        if state.replica.is_none() {
            return Ok(false);
        }
        let deleted = deletions.delete(handle, version_max).map_err(server.to_wire_error())?;
        if deleted {
            state.mark_removed();
            server.record_change(handle, Change::Removed);
            server.reports.forget_failure(handle);
            tracing::debug!(%handle, %version_max, "{} deleted", piece_kind(handle));
        }
        Ok(deleted)
    })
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

    #[tokio::test(flavor = "multi_thread")]
    async fn one_order_deletes_many_replicas_with_one_sync() {
        let (files, server) = server_on(&["/a"]);
        for handle in 1..=50 {
            lead(&server, handle);
            append_to(&server, handle, 1).unwrap();
        }
        let newer = ChunkHandle::from_raw(7);
        server.store.store_version(newer, ChunkVersion::from_raw(2), Membership::Base).unwrap();
        let before = files.sync_count();
        let reply = delete_replicas(&server, order(1..=51)).await.unwrap();
        assert_eq!(files.sync_count() - before, 1);
        let expected: Vec<bool> = (2..=51).map(|handle| handle != 7 && handle != 51).collect();
        assert_eq!(reply, pb::DeleteReplicaReply { deleted: true, more_deleted: expected });
        assert_eq!(files.paths().iter().filter(|path| path.starts_with("/a/chunks")).count(), 1);
        files.cut_power(&SeededRandom::new(1));
        drop(server);
        let options = Options { segment_bytes: 1 << 20, headroom_bytes: 1 << 20, ..Options::default() };
        let store = Store::open(&["/a".into()], options, Arc::new(files), &SeededRandom::new(2)).unwrap();
        assert_eq!(store.list().iter().map(|replica| replica.handle).collect::<Vec<_>>(), [newer]);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn hanging_disk_does_not_keep_the_garbage_of_others() {
        let (_files, server) = server_on(&["/a", "/b"]);
        (1..=2).for_each(|handle| lead(&server, handle));
        let hanging = server.store.disk_of(ChunkHandle::from_raw(1)).unwrap();
        server.store.set_hanging(hanging, true);
        lead(&server, 3);
        let reply = delete_replicas(&server, order([1, 3].into_iter())).await.unwrap();
        assert_eq!((reply.deleted, reply.more_deleted), (false, vec![true]));
        assert!(delete_replicas(&server, order(1..=1)).await.is_err());
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn order_with_too_many_replicas_deletes_none() {
        let (_files, server) = server_on(&["/a"]);
        lead(&server, 1);
        let refused = delete_replicas(&server, order((1..).take(DELETIONS_MAX + 1))).await;
        assert!(matches!(refused, Err(Error::BadArgument { .. })));
        assert!(delete_replicas(&server, order((1..).take(DELETIONS_MAX))).await.unwrap().deleted);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn disk_that_begins_to_hang_delays_no_deletion_on_another() {
        let (files, server) = server_on(&["/a", "/b"]);
        lead(&server, 1);
        let first = server.store.disk_of(ChunkHandle::from_raw(1)).unwrap();
        server.store.set_hanging(first, true);
        lead(&server, 2);
        server.store.set_hanging(first, false);
        let _hang = files.block_operation(gfs_memory_files::FileOperation::Sync, ["/a", "/b"][first]);
        let reply = delete_replicas(&server, order(1..=2)).await.unwrap();
        assert_eq!((reply.deleted, reply.more_deleted), (false, vec![true]));
    }
}
