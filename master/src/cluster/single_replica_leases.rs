//! Lists the leases on chunks with a single replica, so that the leader can revoke those that have ended. The list is made from the
//! chunks' rows, so it also has the leases that earlier leaders have given.

use std::collections::BTreeMap;

use gfs_proto::id::ChunkHandle;
use gfs_proto::time::{Moment, UnixMs};
use gfs_state::Chunk;

use super::Cluster;

/// Maximum number of listed leases. The slow scan finds the others later.
const LISTED_MAX: usize = 100_000;

#[derive(Debug, Default)]
pub(crate) struct SingleReplicaLeases {
    ends: BTreeMap<ChunkHandle, UnixMs>,
    /// Where the next search starts.
    searched: ChunkHandle,
}

impl SingleReplicaLeases {
    fn set(&mut self, handle: ChunkHandle, end: Option<UnixMs>) {
        match end {
            Some(end) if self.ends.len() < LISTED_MAX => self.ends.insert(handle, end),
            Some(_) | None => self.ends.remove(&handle),
        };
    }

    /// Searches the next `searched_max` leases for at most `found_max` that have ended by `wall`.
    pub(crate) fn next_ended(
        &mut self,
        wall: UnixMs,
        searched_max: usize,
        found_max: usize,
    ) -> Vec<ChunkHandle> {
        let mut rest = self.ends.range(self.searched..);
        let ended = rest.by_ref().take(searched_max).filter(|(_, end)| **end <= wall);
        let ended = ended.take(found_max).map(|(handle, _)| *handle).collect();
        self.searched = rest.next().map(|(handle, _)| *handle).unwrap_or_default();
        ended
    }
}

impl Cluster {
    /// Lists a lease only while it can be revoked, and only if the cluster could go on without the chunk's server.
    pub(super) fn update_single_replica_lease(
        &mut self,
        handle: ChunkHandle,
        chunk: Option<&Chunk>,
        now: Moment,
    ) {
        let is_listed = |chunk: &&Chunk| match chunk.members[..] {
            [member] => self.servers.len() > 1 && self.has_whole_replica(chunk, member, now),
            _ => false,
        };
        let lease = chunk.filter(is_listed).and_then(|chunk| chunk.lease.as_ref());
        self.single_replica_leases.set(handle, lease.map(|lease| lease.expires_at));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn searches_are_bounded_and_come_to_every_ended_lease() {
        let mut leases = SingleReplicaLeases::default();
        for (handle, end) in (1..).zip([9, 9, 9, 1, 1, 1, 9]) {
            leases.set(ChunkHandle::from_raw(handle), Some(UnixMs::from_raw(end)));
        }
        for expected in [&[][..], &[4, 5], &[6], &[], &[4, 5]] {
            let ended = leases.next_ended(UnixMs::from_raw(5), 3, 2);
            assert_eq!(ended.iter().map(|handle| handle.raw()).collect::<Vec<_>>(), expected);
        }
    }
}
