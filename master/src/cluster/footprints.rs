//! The space of replicas that have holes or share a file, as their servers report it (docs/develop/decisions/0116). Chunks whose
//! replicas share a file on some server are *relatives*. Repair puts them on the same server, where they share a file again.

use std::collections::{BTreeMap, BTreeSet};

use gfs_plan::coding::ReplicaSpace;
use gfs_plan::copy_limits::PREFETCHED_BYTES_MIN;
use gfs_plan::placement::Candidate;
use gfs_proto::coding::{Layout, ShardHandle, usual_shard_bytes};
use gfs_proto::id::{ChunkHandle, ServerId};
use gfs_proto::pb::Footprint;
use gfs_proto::time::Moment;
use gfs_state::lookup::read;
use gfs_state::{Chunk, View};

use super::server_table::ServerTable;
use super::{Cluster, Server};

/// How many relatives are taken from each side of a chunk, and from each end of their list. They were made one after the other,
/// and are repaired in that order, except that files come before the trash.
const RELATIVES_PER_SIDE: usize = 12;

/// Maximum number of chunks whose relatives one step looks for.
const CHECKED_MAX: usize = 64;

/// A move of a replica to a server that has more of its relatives.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Reunion {
    pub(crate) handle: ChunkHandle,
    pub(crate) from: ServerId,
    pub(crate) to: ServerId,
}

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

fn has_replica(server: &Server, handle: ChunkHandle) -> bool {
    server.replicas.get(handle).is_some_and(|it| it.has_content()) && !server.denied.contains(&handle)
}

/// Chunks that share a file, and whose relatives may be on other servers.
#[derive(Debug, Default)]
pub(super) struct UncheckedRelatives(BTreeSet<ChunkHandle>);

impl ServerTable {
    fn member_servers<'a>(&'a self, chunk: &'a Chunk) -> impl Iterator<Item = &'a Server> {
        chunk.members.iter().filter_map(|id| self.get(id))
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
        let Some(server) = self.get(&server) else { return Vec::new() };
        chunks.iter().copied().filter(|handle| has_replica(server, *handle)).collect()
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
        let length = |handle| Some(self.get(&server)?.replicas.get(handle)?.length);
        let present = self.replicas_among(server, relatives).into_iter().filter_map(length).max();
        data_bytes.min(self.chunk_length(chunk).saturating_sub(present.unwrap_or(0)))
    }

    /// The space that the replicas or shards of a chunk take on live members.
    pub(crate) fn stored_bytes_of(&self, chunk: &Chunk, now: Moment) -> u64 {
        let of_piece = |id: &ServerId, stored| {
            self.get(id)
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
                let footprint = self.get(id)?.footprints.by_handle.get(&stored)?;
                Some(layout.payload_length(*index).saturating_sub(footprint.data_bytes))
            });
        holes.reduce(u32::saturating_add).map(|holes| coded.length.saturating_sub(holes))
    }
}

impl Cluster {
    pub(super) fn note_whether_shared(&mut self, handle: ChunkHandle, chunk: Option<&Chunk>) {
        let is_shared = |server: &Server| server.footprints.shared_file_of(handle).is_some();
        let has_relatives = chunk.is_some_and(|chunk| self.servers.member_servers(chunk).any(is_shared));
        super::set_listed(&mut self.unchecked_relatives.0, handle, has_relatives);
    }

    /// Checks the next chunks that share a file, from `searched` on, and returns the moves that bring their relatives together. A move
    /// can part them, because it is planned from reports, which don't have the latest snapshots.
    pub(crate) fn next_reunions(
        &mut self,
        view: &dyn View,
        searched: &mut ChunkHandle,
        now: Moment,
    ) -> Vec<Reunion> {
        let mut unchecked = self.unchecked_relatives.0.range(*searched..).copied();
        let next: Vec<ChunkHandle> = unchecked.by_ref().take(CHECKED_MAX).collect();
        *searched = unchecked.next().unwrap_or_default();
        let mut reunions = Vec::new();
        for handle in next {
            let found =
                read::chunk(view, handle).ok().and_then(|chunk| self.reunion_around(view, &chunk, now));
            // A chunk stays listed until no move is left, because the move may have to wait.
            if found.is_none() {
                self.unchecked_relatives.0.remove(&handle);
            }
            reunions.extend(found);
        }
        reunions
    }

    /// Looks for a move that brings this chunk and its relatives together. Either the chunk or one of the relatives may have to move.
    fn reunion_around(&self, view: &dyn View, chunk: &Chunk, now: Moment) -> Option<Reunion> {
        let mut apart = self.servers.relatives_of(chunk);
        apart.retain(|relative| {
            !self.servers.member_servers(chunk).all(|server| has_replica(server, *relative))
        });
        let others = apart.iter().filter_map(|relative| read::chunk(view, *relative).ok());
        let own = (!apart.is_empty()).then(|| chunk.clone());
        own.into_iter().chain(others).find_map(|chunk| self.reunion_of(view, &chunk, now))
    }

    /// Looks for a server that has more of the chunk's relatives than one of its members has. In a tie the higher id wins, so that
    /// a replica does not move back and forth.
    fn reunion_of(&self, view: &dyn View, chunk: &Chunk, now: Moment) -> Option<Reunion> {
        let relatives = self.servers.relatives_of(chunk);
        let rank = |server: &ServerId| (self.servers.replicas_among(*server, &relatives).len(), *server);
        let from = chunk.members.iter().copied().min_by_key(rank)?;
        let in_rack_of = |server: ServerId| {
            chunk
                .members
                .iter()
                .filter(|member| {
                    **member != from && self.servers.rack_of(**member) == self.servers.rack_of(server)
                })
                .count()
        };
        let can_take = |server: &ServerId| {
            let bytes = Candidate::chunk_bytes_for(self.servers.bytes_to_copy(chunk, *server, &relatives));
            self.candidate(*server, bytes, now).is_some_and(|it| !it.failing)
                && in_rack_of(*server) <= in_rack_of(from)
        };
        let holders = relatives.iter().filter_map(|it| read::chunk(view, *it).ok()).flat_map(|it| it.members);
        let others: BTreeSet<ServerId> = holders.filter(|server| !chunk.members.contains(server)).collect();
        let to = others
            .into_iter()
            .filter(|to| rank(to).0 > 0 && rank(to) > rank(&from))
            .filter(can_take)
            .max_by_key(rank)?;
        // A shorter replica is copied by its grant, which shares no file.
        let can_share = chunk.coded().is_none() && self.servers.chunk_length(chunk) >= PREFETCHED_BYTES_MIN;
        can_share.then_some(Reunion { handle: chunk.handle, from, to })
    }
}
