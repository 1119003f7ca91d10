//! The space of replicas that have holes or share a file, as their servers report it (docs/develop/decisions/0116). Chunks whose
//! replicas share a file on some server are *relatives*. Repair puts them on the same server, where they share a file again.

use std::collections::{BTreeMap, BTreeSet};

use gfs_plan::coding::ReplicaSpace;
use gfs_proto::coding::{Layout, ShardHandle, usual_shard_bytes};
use gfs_proto::id::{ChunkHandle, ServerId};
use gfs_proto::pb::Footprint;
use gfs_proto::time::Moment;
use gfs_state::Chunk;

use super::{Cluster, Server};

/// How many relatives are taken from each side of a chunk, and from each end of their list. They were made one after the other,
/// and are repaired in that order, except that files come before the trash.
const RELATIVES_PER_SIDE: usize = 12;

/// Only few replicas have a footprint, so these are kept apart from the packed reports.
#[derive(Debug, Default)]
pub(crate) struct Footprints {
    by_handle: BTreeMap<ChunkHandle, Footprint>,
    by_file: BTreeSet<(u64, ChunkHandle)>,
}

impl Footprints {
    pub(super) fn set(&mut self, handle: ChunkHandle, footprint: Option<Footprint>) {
        if let Some(before) = self.by_handle.remove(&handle) {
            self.by_file.remove(&(before.shared_file, handle));
        }
        if let Some(footprint) = footprint {
            self.by_handle.insert(handle, footprint);
            self.by_file.extend((footprint.shared_file != 0).then_some((footprint.shared_file, handle)));
        }
    }

    pub(super) fn has(&self, handle: ChunkHandle) -> bool {
        self.by_handle.contains_key(&handle)
    }

    /// The space that counts for a replica or shard of this length.
    pub(super) fn stored_bytes(&self, handle: ChunkHandle, length: u32) -> u32 {
        match self.by_handle.get(&handle) {
            Some(footprint) if footprint.covered => 0,
            Some(footprint) => footprint.data_bytes,
            None if handle.is_shard() => usual_shard_bytes(length),
            None => length,
        }
    }

    pub(crate) fn shared_file_of(&self, handle: ChunkHandle) -> Option<u64> {
        Some(self.by_handle.get(&handle)?.shared_file).filter(|file| *file != 0)
    }

    /// Some of the other replicas in the file of this one.
    fn relatives_of(&self, handle: ChunkHandle) -> Vec<ChunkHandle> {
        let Some(file) = self.shared_file_of(handle) else { return Vec::new() };
        let before = self.by_file.range((file, ChunkHandle::default())..(file, handle));
        let after = self.by_file.range((file, handle)..=(file, ChunkHandle::from_raw(u64::MAX))).skip(1);
        let after: Vec<_> = after.take(RELATIVES_PER_SIDE).collect();
        let last = self.by_file.range((file, handle)..=(file, ChunkHandle::from_raw(u64::MAX))).rev();
        let ends = before.clone().take(RELATIVES_PER_SIDE).chain(last.take(RELATIVES_PER_SIDE));
        let all = before.rev().take(RELATIVES_PER_SIDE).chain(after).chain(ends);
        all.map(|(_, relative)| *relative).filter(|relative| *relative != handle).collect()
    }
}

impl Server {
    /// The space that counts for the replica or shard with this handle; 0 if there is none.
    pub(crate) fn stored_bytes_of(&self, handle: ChunkHandle) -> u32 {
        self.replicas.get(handle).map_or(0, |replica| self.footprints.stored_bytes(handle, replica.length))
    }

    /// The space of the replicas that this server may not serve, which are garbage unless they have to be kept.
    pub(crate) fn denied_bytes(&self, counted_max: usize) -> u64 {
        self.denied.iter().take(counted_max).map(|handle| u64::from(self.stored_bytes_of(*handle))).sum()
    }
}

impl Cluster {
    fn member_servers<'a>(&'a self, chunk: &'a Chunk) -> impl Iterator<Item = &'a Server> {
        chunk.members.iter().filter_map(|id| self.servers.get(id))
    }

    /// Some relatives of a chunk, also by the last reports of silent members.
    pub(crate) fn relatives_of(&self, chunk: &Chunk) -> BTreeSet<ChunkHandle> {
        self.member_servers(chunk).flat_map(|server| server.footprints.relatives_of(chunk.handle)).collect()
    }

    /// Those of these chunks of which a server has a replica that counts.
    pub(crate) fn replicas_among(
        &self,
        server: ServerId,
        chunks: &BTreeSet<ChunkHandle>,
    ) -> Vec<ChunkHandle> {
        let Some(server) = self.servers.get(&server) else { return Vec::new() };
        let has_it = |handle: &ChunkHandle| {
            server.replicas.get(*handle).is_some_and(|it| it.has_content()) && !server.denied.contains(handle)
        };
        chunks.iter().copied().filter(has_it).collect()
    }

    /// `None` if each replica of a chunk takes the space of its length.
    pub(crate) fn replica_space(&self, chunk: &Chunk) -> Option<ReplicaSpace> {
        let of_member = |server: &Server| {
            let footprint = server.footprints.by_handle.get(&chunk.handle)?;
            let relatives = server.footprints.relatives_of(chunk.handle).into_iter();
            let kept =
                relatives.filter_map(|it| Some(server.footprints.by_handle.get(&it)?.data_bytes)).max();
            let own_bytes =
                if footprint.covered { 0 } else { footprint.data_bytes.saturating_sub(kept.unwrap_or(0)) };
            Some(ReplicaSpace { data_bytes: footprint.data_bytes, own_bytes })
        };
        self.member_servers(chunk).filter_map(of_member).min_by_key(|space| space.own_bytes)
    }

    /// The space that a new replica of a chunk takes on a server that has these relatives of it.
    pub(crate) fn bytes_to_copy(
        &self,
        chunk: &Chunk,
        server: ServerId,
        relatives: &BTreeSet<ChunkHandle>,
    ) -> u32 {
        let data_bytes =
            self.replica_space(chunk).map_or_else(|| self.chunk_length(chunk), |space| space.data_bytes);
        let length = |handle| Some(self.servers.get(&server)?.replicas.get(handle)?.length);
        let present = self.replicas_among(server, relatives).into_iter().filter_map(length).max();
        data_bytes.min(self.chunk_length(chunk).saturating_sub(present.unwrap_or(0)))
    }

    /// The space that the replicas or shards of a chunk take on live members.
    pub(crate) fn stored_bytes_of(&self, chunk: &Chunk, now: Moment) -> u64 {
        let of_piece = |id: &ServerId, stored| {
            self.servers
                .get(id)
                .filter(|server| server.is_alive(now))
                .map_or(0, |it| u64::from(it.stored_bytes_of(stored)))
        };
        match chunk.coded() {
            None => chunk.members.iter().map(|id| of_piece(id, chunk.handle)).sum(),
            Some(coded) => coded
                .shards
                .iter()
                .map(|(index, id)| of_piece(id, ShardHandle::new(chunk.handle, *index).stored()))
                .sum(),
        }
    }

    /// The bytes of a coded chunk outside its holes; `None` if none of its shards has a footprint.
    pub(crate) fn data_bytes_of_shards(&self, chunk: &Chunk) -> Option<u32> {
        let coded = chunk.coded()?;
        let layout = Layout::new(coded.code, coded.length);
        let holes =
            coded.shards.iter().filter(|(index, _)| coded.code.is_data(*index)).filter_map(|(index, id)| {
                let stored = ShardHandle::new(chunk.handle, *index).stored();
                let footprint = self.servers.get(id)?.footprints.by_handle.get(&stored)?;
                Some(layout.payload_length(*index).saturating_sub(footprint.data_bytes))
            });
        holes.reduce(u32::saturating_add).map(|holes| coded.length.saturating_sub(holes))
    }
}
