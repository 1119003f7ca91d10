//! Servers that may hold a replica or shard of a chunk that its row does not name. To find all pieces of a chunk, ask its
//! members and these servers.

use std::collections::BTreeSet;

use gfs_proto::id::{ChunkHandle, ServerId};
use gfs_state::Chunk;

use super::{ReportedReplica, ReportedShard};

#[derive(Debug, Default)]
pub(crate) struct Strays(BTreeSet<(ChunkHandle, ServerId)>);

impl Strays {
    pub(super) fn remove(&mut self, handle: ChunkHandle, server: ServerId) {
        self.0.remove(&(handle.chunk(), server));
    }

    pub(super) fn forget_chunk(&mut self, handle: ChunkHandle) {
        let all = (handle, ServerId::default())..=(handle, ServerId::from_raw(u64::MAX));
        self.0.extract_if(all, |_| true).for_each(drop);
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn strays_of(&self, handle: ChunkHandle) -> impl Iterator<Item = ServerId> {
        let from = self.0.range((handle, ServerId::default())..);
        from.take_while(move |(other, _)| *other == handle).map(|(_, id)| *id)
    }

    pub(super) fn possible_holders(&self, handle: ChunkHandle, members: &[ServerId]) -> Vec<ServerId> {
        let mut holders: Vec<ServerId> = members.iter().copied().chain(self.strays_of(handle)).collect();
        holders.sort_unstable();
        holders.dedup();
        holders
    }

    /// Makes the next look at a chunk include this server, which may not be among the members in its row.
    pub(crate) fn note_possible_holder(&mut self, handle: ChunkHandle, server: ServerId) {
        self.0.insert((handle.chunk(), server));
    }

    pub(super) fn note_strays(
        &mut self,
        handle: ChunkHandle,
        chunk: Option<&Chunk>,
        held: &[(ServerId, ReportedReplica)],
        shards: &[ReportedShard],
    ) {
        let members = chunk.filter(|chunk| chunk.coded().is_none()).map_or(&[][..], |chunk| &chunk.members);
        self.0.extend(held.iter().filter(|(id, _)| !members.contains(id)).map(|(id, _)| (handle, *id)));
        let unnamed = shards.iter().filter(|shard| chunk.is_none_or(|chunk| !shard.is_named(chunk)));
        self.0.extend(unnamed.map(|shard| (handle, shard.server)));
    }
}
