//! In a large cluster, keeps late heartbeats from causing work that would make more of them late
//! (docs/develop/decisions/0083). Only counts wait here: what a server may serve does not depend on them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use gfs_proto::id::{ChunkHandle, ServerId};
use gfs_proto::time::Moment;

/// How long a master doubts a silence before it counts the server's chunks as weak.
const DOUBT: Duration = Duration::from_secs(10);
/// If this many chunks were counted without a server, all its chunks are examined when it is back.
const REMEMBERED_MAX: usize = 4096;

#[derive(Debug, Default)]
pub(crate) struct Silences {
    /// A follower gets fewer heartbeats, and repairs nothing.
    pub(super) is_follower: bool,
    /// Whether so many servers have just fallen silent that they are probably alive. Lasts until all doubted servers are
    /// back, or one is no longer doubted.
    pub(crate) is_mass_silence: bool,
    /// The silent servers whose chunks are not being examined yet, and since when.
    doubted: BTreeMap<ServerId, Moment>,
    /// For each server, the chunks whose replicas were counted while it was silent. These counts leave out its replica.
    counted_without: BTreeMap<ServerId, Vec<ChunkHandle>>,
    /// Chunks whose count is too low, because a silent server is back.
    to_count_again: BTreeSet<ChunkHandle>,
}

impl Silences {
    pub(super) fn note_silent(&mut self, server: ServerId, now: Moment) {
        self.doubted.insert(server, now);
    }

    pub(super) fn note_counted_without(&mut self, server: ServerId, handle: ChunkHandle) {
        let chunks = self.counted_without.entry(server).or_default();
        if chunks.len() < REMEMBERED_MAX {
            chunks.push(handle);
        }
    }

    pub(super) fn are_counted(&self) -> bool {
        self.doubted.is_empty() && self.to_count_again.is_empty()
    }

    /// The servers all of whose chunks have to be examined now. `is_mass_late`: many others are late, too.
    pub(super) fn take_servers_to_scan(
        &mut self,
        is_mass_late: bool,
        is_alive: impl Fn(ServerId) -> bool,
        now: Moment,
    ) -> Vec<ServerId> {
        self.doubted.retain(|server, _| !is_alive(*server));
        self.is_mass_silence = !self.doubted.is_empty() && (self.is_mass_silence || is_mass_late);
        let waits = self.is_follower || self.is_mass_silence;
        let is_due = |_: &ServerId, since: &mut Moment| !waits || now.since(*since) >= DOUBT;
        let mut due: Vec<_> = self.doubted.extract_if(.., is_due).map(|(server, _)| server).collect();
        self.is_mass_silence &= due.is_empty();
        for (server, chunks) in self.counted_without.extract_if(.., |server, _| is_alive(*server)) {
            if chunks.len() < REMEMBERED_MAX {
                self.to_count_again.extend(chunks);
            } else {
                due.push(server);
            }
        }
        due
    }

    pub(super) fn take_chunks_to_count_again(&mut self, limit: usize) -> Vec<ChunkHandle> {
        std::iter::from_fn(|| self.to_count_again.pop_first()).take(limit).collect()
    }

    pub(crate) fn note_role(&mut self, is_leader: bool) {
        self.is_follower = !is_leader;
    }
}
