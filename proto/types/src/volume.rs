//! Groups of masters, and the ranges of their ids (docs/develop/metadata-volumes.md).
//!
//! The root group owns `/`. A volume is a subtree with a group of its own. Each group gives out the ids of entries,
//! chunks, sessions and masters from its own range, so an id names its group.

use std::fmt;

use crate::id::{ChunkHandle, ClusterId, EntryId};
use crate::path::FilePath;
use crate::{Error, Result, pb};

pub use crate::pb::VolumeState;

/// How many volumes a cluster can ever have had. With this limit ids stay below 2^53, so JSON readers keep them exact.
pub const VOLUMES_MAX: u32 = 63;
/// A group has 2^47 ids of each kind. They last until 2095 (`master/state/src/id_skip.rs`).
const RANGE_BITS: u32 = 47;

/// The root group or a volume.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Group(u32);

impl Group {
    pub const ROOT: Self = Self(0);

    /// The group with this number, if there can be one.
    pub fn from_number(number: u32) -> Option<Self> {
        (number <= VOLUMES_MAX).then_some(Self(number))
    }
    /// The group that gives out this id of an entry, chunk, shard, session or master.
    ///
    /// A cluster that has never had a volume may have ids of any range, after its clocks were decades ahead. So use
    /// this only in a cluster with volumes. Ids above all ranges count as the root group's.
    pub fn of_id(id: u64) -> Self {
        // Guard shard_of_root: with its index, the handle of a shard is above all ranges.
        let id = ChunkHandle::from_raw(id).chunk().raw();
        u32::try_from(id >> RANGE_BITS).ok().and_then(Self::from_number).unwrap_or(Self::ROOT)
    }

    pub const fn number(self) -> u32 {
        self.0
    }
    pub const fn is_root(self) -> bool {
        self.0 == 0
    }
    /// The ids that this group gives out.
    pub const fn ids(self) -> std::ops::Range<u64> {
        (self.0 as u64) << RANGE_BITS..(self.0 as u64 + 1) << RANGE_BITS
    }
    /// The stored handles of this group's replicas, and then those of its shards of each index.
    pub fn piece_ranges(self) -> impl Iterator<Item = std::ops::Range<u64>> + Clone {
        let firsts = ChunkHandle::from_raw(self.ids().start).pieces();
        firsts.map(|first| first.raw()..first.raw() + (1 << RANGE_BITS))
    }
    pub fn owns(self, id: u64) -> bool {
        Self::of_id(id) == self
    }
    /// The group's top directory. A volume's stub in the root group has the same id.
    pub const fn top_directory(self) -> EntryId {
        EntryId::from_raw(self.ids().start + 1)
    }
}

impl fmt::Display for Group {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_root() { f.write_str("the root group") } else { write!(f, "volume {}", self.0) }
    }
}

/// A volume in the root group's list.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Volume {
    pub group: Group,
    pub path: FilePath,
    pub cluster: ClusterId,
    /// Addresses of its masters and shadows.
    pub masters: Vec<String>,
    pub state: VolumeState,
    /// The root group's change counter when it last changed this entry; 0 if the root group is not the source.
    pub serial: u64,
}

impl Volume {
    /// Whether `later` is a newer entry for this volume that has none of these masters. A root group that was restored
    /// from an older backup can list such replaced masters, and they may run again, with old files.
    pub fn is_replaced_by(&self, later: &Self) -> bool {
        self.cluster == later.cluster
            && self.serial < later.serial
            && !self.masters.iter().any(|address| later.masters.contains(address))
    }
}

impl VolumeState {
    /// Whether a volume in this state has its path.
    pub fn is_in_tree(self) -> bool {
        match self {
            Self::New | Self::Serving | Self::Leaving => true,
            Self::Removed | Self::Lost => false,
        }
    }
    /// The name in JSON and in tables.
    pub fn name(self) -> &'static str {
        match self {
            Self::New => "new",
            Self::Serving => "serving",
            Self::Leaving => "leaving",
            Self::Removed => "removed",
            Self::Lost => "lost",
        }
    }
}

impl TryFrom<&pb::Volume> for Volume {
    type Error = Error;

    fn try_from(volume: &pb::Volume) -> Result<Self> {
        let bad = |what: &str| {
            Error::bad_argument(format!("the description of a volume in a message has an invalid {what}"))
        };
        let group = Group::from_number(volume.number).filter(|group| !group.is_root());
        let path = FilePath::parse(&volume.path).ok().filter(|path| !path.is_root());
        Ok(Self {
            group: group.ok_or_else(|| bad("number"))?,
            path: path.ok_or_else(|| bad("path"))?,
            cluster: ClusterId::from_hex(&volume.cluster).ok_or_else(|| bad("cluster id"))?,
            masters: volume.masters.clone(),
            // A state of a later release must not make the volume look removed.
            state: VolumeState::try_from(volume.state).unwrap_or(VolumeState::Serving),
            serial: volume.serial,
        })
    }
}

impl From<&Volume> for pb::Volume {
    fn from(volume: &Volume) -> Self {
        Self {
            number: volume.group.number(),
            path: volume.path.to_string(),
            cluster: volume.cluster.to_string(),
            masters: volume.masters.clone(),
            state: volume.state.into(),
            serial: volume.serial,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_touch_and_stay_exact_in_json() {
        let groups: Vec<Group> = (0..=VOLUMES_MAX + 1).filter_map(Group::from_number).collect();
        assert_eq!(groups.len(), 64);
        for group in &groups {
            let ids = group.ids();
            assert!(group.owns(ids.start) && group.owns(ids.end - 1));
            assert_eq!(Group::of_id(ids.end).number(), (group.number() + 1) % 64);
            assert!(ids.end <= 1 << 53);
        }
        assert_eq!(Group::ROOT.top_directory(), EntryId::ROOT);
        assert_eq!(Group::of_id(u64::MAX), Group::ROOT);
    }
}
