//! The replicas and shards of one server, by the handles under which it stores them.
//!
//! Each shard index has its own map. A packed map keeps one block unpacked, and new shards arrive at the end of every index.

use std::ops::RangeInclusive;

use gfs_proto::coding::{SHARDS_MAX, ShardHandle, ShardIndex};
use gfs_proto::id::ChunkHandle;

use super::ReportedReplica;
use super::handle_map::PackedMap;

/// The bits of a stored handle above these are the number of its map.
const MAP_SHIFT: u32 = 56;
/// The last map also takes all higher handles, which no master gives out.
const LAST_MAP: u64 = SHARDS_MAX as u64;

#[derive(Debug, Default)]
pub(crate) struct PieceMap {
    replicas: PackedMap<ReportedReplica>,
    /// By index, up to the highest one that the server has had.
    shards: Vec<PackedMap<ReportedReplica>>,
}

/// The place of a handle's map in `PieceMap::shards`; `None` for a replica.
#[inline]
fn place_of(stored: ChunkHandle) -> Option<usize> {
    usize::try_from((stored.raw() >> MAP_SHIFT).min(LAST_MAP).checked_sub(1)?).ok()
}

/// The handle under which a chunk's replica, or this shard of it, is stored.
pub(crate) fn stored_handle(chunk: ChunkHandle, shard: Option<ShardIndex>) -> ChunkHandle {
    shard.map_or(chunk, |index| ShardHandle::new(chunk, index).stored())
}

impl PieceMap {
    fn maps(&self) -> impl Iterator<Item = &PackedMap<ReportedReplica>> {
        std::iter::once(&self.replicas).chain(&self.shards)
    }

    pub(crate) fn len(&self) -> usize {
        self.replicas.len() + self.shard_count()
    }
    pub(crate) fn shard_count(&self) -> usize {
        self.shards.iter().map(PackedMap::len).sum()
    }
    /// The number of shards in the widest code that the server is known to have taken part in.
    pub(super) fn index_count(&self) -> usize {
        self.shards.len()
    }
    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }
    pub(crate) fn contains(&self, stored: ChunkHandle) -> bool {
        self.get(stored).is_some()
    }

    #[inline]
    pub(crate) fn get(&self, stored: ChunkHandle) -> Option<ReportedReplica> {
        match place_of(stored) {
            None => self.replicas.get(stored),
            Some(place) => self.shards.get(place)?.get(stored),
        }
    }

    pub(super) fn shards_of(
        &self,
        chunk: ChunkHandle,
    ) -> impl Iterator<Item = (ShardIndex, ReportedReplica)> {
        let maps = if place_of(chunk).is_none() { &self.shards[..] } else { &[] };
        maps.iter()
            .zip(ShardIndex::all())
            .filter_map(move |(map, index)| Some((index, map.get(stored_handle(chunk, Some(index)))?)))
    }

    pub(super) fn has_piece_of(&self, chunk: ChunkHandle) -> bool {
        self.contains(chunk) || self.shards_of(chunk).next().is_some()
    }

    /// In the order of the stored handles: first the replicas, then the shards of each index.
    pub(crate) fn iter_from(
        &self,
        stored: ChunkHandle,
    ) -> impl Iterator<Item = (ChunkHandle, ReportedReplica)> {
        self.maps().flat_map(move |map| map.iter_from(stored))
    }
    pub(crate) fn handles(&self) -> impl Iterator<Item = ChunkHandle> {
        self.maps().flat_map(|map| map.handles())
    }

    /// The stored handles that the pieces of this chunk and all later ones can have. Each range is in the order of chunks.
    pub(super) fn ranges_from(
        &self,
        chunk: ChunkHandle,
    ) -> impl Iterator<Item = RangeInclusive<ChunkHandle>> + use<> {
        (0..=self.shards.len() as u64).filter_map(move |map| {
            let first = match place_of(chunk) {
                None => map << MAP_SHIFT | chunk.raw(),
                Some(_) => chunk.raw().max((LAST_MAP + 1) << MAP_SHIFT),
            };
            let last = if map == LAST_MAP { u64::MAX } else { ((map + 1) << MAP_SHIFT) - 1 };
            (first <= last).then(|| ChunkHandle::from_raw(first)..=ChunkHandle::from_raw(last))
        })
    }

    /// The pieces in each of the [`Self::ranges_from`].
    pub(super) fn runs_from(
        &self,
        chunk: ChunkHandle,
    ) -> impl Iterator<Item = impl Iterator<Item = (ChunkHandle, ReportedReplica)>> {
        self.ranges_from(chunk).map(move |range| {
            let first = *range.start();
            place_of(first).map_or(&self.replicas, |place| &self.shards[place]).iter_from(first)
        })
    }

    pub(super) fn insert(&mut self, stored: ChunkHandle, report: ReportedReplica) -> Option<ReportedReplica> {
        let Some(place) = place_of(stored) else { return self.replicas.insert(stored, report) };
        if self.shards.len() <= place {
            self.shards.iter_mut().for_each(PackedMap::close_block);
            self.shards.resize_with(place + 1, PackedMap::default);
        }
        self.shards[place].insert(stored, report)
    }

    pub(super) fn remove(&mut self, stored: ChunkHandle) -> Option<ReportedReplica> {
        match place_of(stored) {
            None => self.replicas.remove(stored),
            Some(place) => self.shards.get_mut(place)?.remove(stored),
        }
    }

    #[cfg(test)]
    pub(super) fn packed_bytes(&self) -> usize {
        self.maps().map(PackedMap::packed_bytes).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pieces_are_found_by_stored_handle_and_by_chunk() {
        let mut map = PieceMap::default();
        let [early, late, impossible] = [5, 9, u64::MAX].map(ChunkHandle::from_raw);
        let mut all: Vec<ChunkHandle> = early.pieces().chain(late.pieces()).chain([impossible]).collect();
        all.iter().for_each(|stored| assert_eq!(map.insert(*stored, ReportedReplica::default()), None));
        all.sort();
        assert!(map.handles().eq(all));
        assert!(map.shards_of(early).map(|(index, _)| index).eq(ShardIndex::all()));
        let from = |chunk| map.runs_from(chunk).flatten().map(|(stored, _)| stored).collect::<Vec<_>>();
        assert_eq!(from(late), late.pieces().chain([impossible]).collect::<Vec<_>>());
        assert_eq!(from(impossible), [impossible]);
    }
}
