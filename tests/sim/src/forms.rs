//! Counts how often chunks change their form, in runs with `--code`.

use std::collections::BTreeSet;

use gfs_master::state::View;
use gfs_master::state::lookup::read;
use gfs_proto::id::ChunkHandle;
use serde::{Deserialize, Serialize};

/// More than a run makes in one group.
const CHUNKS_MAX: usize = 10_000;

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Conversions {
    pub(crate) coded: u64,
    pub(crate) turned_back: u64,
}

#[derive(Default)]
pub(crate) struct Forms {
    coded: BTreeSet<ChunkHandle>,
    /// Only changes while the faults last are counted.
    pub(crate) is_counting: bool,
    pub(crate) conversions: Conversions,
}

impl Forms {
    /// `view` must be newer than the last one of its group.
    pub(crate) fn observe(&mut self, view: &dyn View) {
        for chunk in
            read::chunks(view, ChunkHandle::default(), CHUNKS_MAX).into_iter().flat_map(|page| page.items)
        {
            if chunk.coded().is_some() {
                self.conversions.coded += u64::from(self.coded.insert(chunk.handle) && self.is_counting);
            } else {
                self.conversions.turned_back +=
                    u64::from(self.coded.remove(&chunk.handle) && self.is_counting);
            }
        }
    }
}
