//! Which places of a disk's packs are taken, and which packs are worth compacting. Only in memory: a start finds the
//! places in the metadata of the replicas.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use gfs_proto::id::ChunkHandle;

use super::{ALIGN_BYTES, PACK_BYTES};
use crate::store::formats::records::PackPlace;

/// The pack that is being filled is compacted only if it has this much freed space. Otherwise a few deletions would
/// move its few replicas again and again.
const OPEN_FREED_BYTES_MIN: u64 = 1 << 20;
/// Number of rounds after which a compaction that left replicas behind is tried again.
const RETRY_ROUNDS: u16 = 60;

/// The replica that has a place in a pack, or is about to get it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Occupant {
    pub(crate) handle: ChunkHandle,
    pub(crate) length: u32,
}

impl Occupant {
    pub(crate) fn place_bytes(self) -> u32 {
        self.length.next_multiple_of(ALIGN_BYTES)
    }
}

#[derive(Default)]
struct Pack {
    /// By offset.
    occupants: BTreeMap<u32, Occupant>,
    taken_bytes: u64,
    /// The end of the last place that was ever taken.
    end: u64,
    /// How many need the file apart from its occupants: a sync, a compaction, and `Usage::open`.
    holds: u32,
    /// Number of rounds that the compaction still skips this pack.
    resting_rounds: u16,
}

impl Pack {
    fn add(&mut self, offset: u32, occupant: Occupant) {
        self.occupants.insert(offset, occupant);
        self.taken_bytes += u64::from(occupant.place_bytes());
        self.end = self.end.max(u64::from(offset) + u64::from(occupant.place_bytes()));
    }
    fn freed_bytes(&self) -> u64 {
        self.end.saturating_sub(self.taken_bytes)
    }
}

#[derive(Default)]
pub(crate) struct Usage {
    packs: BTreeMap<u64, Pack>,
    /// The first free place of the pack that is being filled.
    open: Option<PackPlace>,
    unsynced: BTreeSet<u64>,
    /// Packs in which freed places may not be holes.
    lacking_holes: BTreeSet<u64>,
}

impl Usage {
    /// The usage at a start. A crash or a copy of the directory may have left any freed place without its hole.
    pub(crate) fn recovered(places: impl Iterator<Item = (PackPlace, Occupant)>) -> Self {
        let mut packs = BTreeMap::<u64, Pack>::new();
        places.for_each(|(place, occupant)| packs.entry(place.pack).or_default().add(place.offset, occupant));
        Self { lacking_holes: packs.keys().copied().collect(), packs, ..Self::default() }
    }

    pub(crate) fn pack_count(&self) -> u64 {
        self.packs.len() as u64
    }
    /// The size of all freed places in packs that still exist.
    pub(crate) fn freed_bytes(&self) -> u64 {
        self.packs.values().map(Pack::freed_bytes).sum()
    }

    /// `None` if a new pack is needed.
    pub(super) fn take_place_in_open_pack(&mut self, occupant: Occupant) -> Option<PackPlace> {
        let place = self.open.filter(|open| open.offset + occupant.place_bytes() <= PACK_BYTES)?;
        self.occupy(place, occupant);
        Some(place)
    }

    /// Takes a place, in a pack with the number `new` if the open one has no room. Also returns the full pack then,
    /// which the caller must release.
    pub(super) fn take_place(&mut self, occupant: Occupant, new: u64) -> (PackPlace, Option<u64>) {
        if let Some(place) = self.take_place_in_open_pack(occupant) {
            return (place, None);
        }
        let full = self.open.map(|open| open.pack);
        let place = PackPlace { pack: new, offset: 0 };
        self.packs.insert(new, Pack { holds: 1, ..Pack::default() });
        self.occupy(place, occupant);
        (place, full)
    }

    fn occupy(&mut self, place: PackPlace, occupant: Occupant) {
        self.packs.entry(place.pack).or_default().add(place.offset, occupant);
        self.open = Some(PackPlace { offset: place.offset + occupant.place_bytes(), ..place });
    }

    /// Returns whether the caller must remove the pack's file.
    pub(super) fn vacate(&mut self, place: PackPlace) -> bool {
        let Some(pack) = self.packs.get_mut(&place.pack) else { return false };
        if let Some(occupant) = pack.occupants.remove(&place.offset) {
            pack.taken_bytes -= u64::from(occupant.place_bytes());
        }
        // While a tree is deleted, the other replicas of the pack are about to go, too.
        pack.resting_rounds = 1;
        self.forget_if_unused(place.pack)
    }

    /// Ends a hold. Returns whether the caller must remove the pack's file.
    pub(super) fn release(&mut self, number: u64) -> bool {
        let Some(pack) = self.packs.get_mut(&number) else { return false };
        pack.holds -= 1;
        self.forget_if_unused(number)
    }

    fn forget_if_unused(&mut self, number: u64) -> bool {
        let is_unused =
            self.packs.get(&number).is_some_and(|pack| pack.holds == 0 && pack.occupants.is_empty());
        if is_unused {
            self.packs.remove(&number);
            self.unsynced.remove(&number);
            self.lacking_holes.remove(&number);
        }
        is_unused
    }

    pub(super) fn mark_unsynced(&mut self, pack: u64) {
        self.unsynced.insert(pack);
    }

    pub(super) fn take_and_hold_unsynced(&mut self) -> BTreeSet<u64> {
        let unsynced = std::mem::take(&mut self.unsynced);
        unsynced.iter().for_each(|number| self.packs.entry(*number).or_default().holds += 1);
        unsynced
    }

    /// The next pack that may lack holes. It is not the open one.
    pub(crate) fn take_and_hold_lacking_holes(&mut self) -> Option<u64> {
        let number = self.lacking_holes.pop_first()?;
        self.packs.get_mut(&number)?.holds += 1;
        Some(number)
    }

    /// The ranges of a pack's file that no replica has, if they may take space. Notes the file's length: the last
    /// places may have been freed before the start.
    pub(crate) fn gaps_to_free(
        &mut self,
        number: u64,
        length: u64,
        allocated: Option<u64>,
    ) -> Vec<Range<u64>> {
        let Some(pack) = self.packs.get_mut(&number) else { return Vec::new() };
        pack.end = pack.end.max(length.next_multiple_of(ALIGN_BYTES.into()));
        if allocated.is_some_and(|allocated| allocated <= pack.taken_bytes) {
            return Vec::new();
        }
        let mut gaps = Vec::new();
        let mut start = 0;
        for (offset, occupant) in &pack.occupants {
            gaps.push(start..u64::from(*offset));
            start = start.max(u64::from(*offset) + u64::from(occupant.place_bytes()));
        }
        gaps.push(start..pack.end);
        gaps.retain(|gap| !gap.is_empty());
        gaps
    }

    /// Begins a round of the compaction. Returns the packs of which at least half is freed, the emptiest first. So a
    /// compaction never writes more than it frees.
    pub(crate) fn begin_round(&mut self) -> Vec<u64> {
        let open = self.open.map(|open| open.pack);
        let mut sparse = Vec::new();
        for (number, pack) in &mut self.packs {
            let least = if open == Some(*number) { OPEN_FREED_BYTES_MIN } else { 1 };
            if pack.resting_rounds > 0 {
                pack.resting_rounds -= 1;
            } else if pack.freed_bytes() >= pack.taken_bytes.max(least) {
                sparse.push((pack.taken_bytes, *number));
            }
        }
        sparse.sort_unstable();
        sparse.into_iter().map(|(_, number)| number).collect()
    }

    /// Stops filling a pack, takes a hold on it, and returns its places. `None` if the pack is gone.
    pub(crate) fn begin_compaction(&mut self, number: u64) -> Option<Vec<(PackPlace, Occupant)>> {
        let pack = self.packs.get_mut(&number)?;
        // The hold of the open pack passes to the caller.
        if self.open.take_if(|open| open.pack == number).is_none() {
            pack.holds += 1;
        }
        let place =
            |(offset, occupant): (&u32, &Occupant)| (PackPlace { pack: number, offset: *offset }, *occupant);
        Some(pack.occupants.iter().map(place).collect())
    }

    /// Returns whether all replicas have left the pack. The caller still has to release it.
    pub(crate) fn end_compaction(&mut self, number: u64) -> bool {
        let Some(pack) = self.packs.get_mut(&number).filter(|pack| !pack.occupants.is_empty()) else {
            return true;
        };
        pack.resting_rounds = RETRY_ROUNDS;
        self.lacking_holes.insert(number);
        false
    }
}
