//! Lists the leases on chunks with a single replica, so that the leader can revoke those that have ended.
//! The list comes from the replicated state, so it includes the leases that earlier leaders have given.

use std::collections::BTreeMap;

use gfs_proto::id::ChunkHandle;
use gfs_proto::time::{Moment, UnixMs};
use gfs_state::Chunk;

use super::Cluster;

/// Maximum number of listed leases. The background scan of all chunks adds the others when there is room.
const LISTED_MAX: usize = 100_000;

#[derive(Debug, Default)]
pub(crate) struct SingleReplicaLeases {
    ends: BTreeMap<ChunkHandle, UnixMs>,
    /// The first chunk that the next call of `find_next_ended` looks at.
    search_from: ChunkHandle,
}

impl SingleReplicaLeases {
    fn insert_or_remove(&mut self, handle: ChunkHandle, end: Option<UnixMs>) {
        match end {
            Some(end) if self.ends.len() < LISTED_MAX => self.ends.insert(handle, end),
            Some(_) | None => self.ends.remove(&handle),
        };
    }

    /// Returns at most `found_max` chunks whose leases have ended by `wall`. Continues after the last call, and looks at no more
    /// than `searched_max` leases.
    pub(crate) fn find_next_ended(
        &mut self,
        wall: UnixMs,
        searched_max: usize,
        found_max: usize,
    ) -> Vec<ChunkHandle> {
        let mut rest = self.ends.range(self.search_from..);
        let ended = rest.by_ref().take(searched_max).filter(|(_, end)| **end <= wall);
        let ended = ended.take(found_max).map(|(handle, _)| *handle).collect();
        self.search_from = rest.next().map(|(handle, _)| *handle).unwrap_or_default();
        ended
    }
}

impl Cluster {
    /// Adds the chunk to the list, or removes it. A revocation needs a whole replica on a live server. It is useless in a cluster with
    /// one chunkserver.
    pub(super) fn update_list_of_single_replica_leases(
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
        self.single_replica_leases.insert_or_remove(handle, lease.map(|lease| lease.expires_at));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn searches_are_bounded_and_reach_every_ended_lease() {
        let mut leases = SingleReplicaLeases::default();
        for (handle, end) in (1..).zip([9, 9, 9, 1, 1, 1, 9]) {
            leases.insert_or_remove(ChunkHandle::from_raw(handle), Some(UnixMs::from_raw(end)));
        }
        for expected in [&[][..], &[4, 5], &[6], &[], &[4, 5]] {
            let ended = leases.find_next_ended(UnixMs::from_raw(5), 3, 2);
            assert_eq!(ended.iter().map(|handle| handle.raw()).collect::<Vec<_>>(), expected);
        }
    }
}
