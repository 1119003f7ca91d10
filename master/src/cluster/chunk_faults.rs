//! Counts the chunks that lack replicas, by what an operator has to do about them.

use std::time::Duration;

use gfs_plan::health::{Health, ReplicaState};
use gfs_plan::health_checks::ChunkFaults;
use gfs_proto::id::{ChunkHandle, ServerId};
use gfs_proto::time::Moment;
use gfs_state::View;
use gfs_state::lookup::{deleted_chunks, read};

use super::server_table::ServerTable;
use super::{Cluster, KnownReplica, chunk_health};

/// While all chunkservers are alive, a lack of replicas counts after this long. A new chunk lacks them until they are
/// reported.
pub(super) const LASTING: Duration = Duration::from_secs(4);
/// Maximum number of weak chunks whose age and replicas are looked at. Further ones just count.
pub(super) const WEAK_MAX: usize = 20_000;
/// Maximum number of unreadable chunks whose cause is looked for.
const UNREADABLE_MAX: u64 = 128;

/// The lowest number of replicas that any chunk wants. After such chunks are deleted, it stays too low for up to two
/// scans.
#[derive(Debug, Default)]
pub(super) struct LowestGoal {
    of_last_scan: Option<u32>,
    since: Option<u32>,
}

impl LowestGoal {
    pub(super) fn add(&mut self, goal: u32) {
        self.since = Some(self.since.map_or(goal, |lowest| lowest.min(goal)));
    }
    pub(super) fn end_scan(&mut self) {
        self.of_last_scan = self.since.take();
    }
    pub(super) fn lowest(&self) -> Option<u32> {
        self.of_last_scan.into_iter().chain(self.since).min()
    }
}

impl ServerTable {
    /// The live servers that hold garbage and fail to delete it, and for how long they have.
    pub(crate) fn failing_deletions(&self, now: Moment) -> impl Iterator<Item = (ServerId, Duration)> {
        let with_garbage =
            self.iter().filter(move |(_, server)| server.is_alive(now) && server.denied.len() > server.kept);
        with_garbage.filter_map(move |(id, server)| Some((*id, now.since(server.deletions_failing_since?))))
    }
}

impl Cluster {
    /// `silent` is the number of silent chunkservers, including those that this master has never heard.
    pub(crate) fn chunk_faults(&self, silent: u32, view: &dyn View, now: Moment) -> ChunkFaults {
        let mut faults = ChunkFaults { may_be_coded: self.has_seen_shards(), ..ChunkFaults::default() };
        let mut fewest = self.lowest_goal.lowest();
        let (mut young_weak, mut young_unreadable) = (0, 0);
        let is_young = |since| silent == 0 && now.since(since) < LASTING;
        for (_, weak) in self.counted.weak().iter().take(WEAK_MAX) {
            if is_young(weak.since) {
                young_weak += 1;
                young_unreadable += usize::from(weak.live == 0);
            } else {
                fewest = fewest.map(|fewest| fewest.min(weak.live));
            }
        }
        let weak = self.counted.weak().len();
        let unreadable = self.counted.unreadable().len().saturating_sub(young_unreadable) as u64;
        if weak > WEAK_MAX {
            // Assume the worst of the chunks that were not looked at.
            let worst = self.lowest_goal.lowest().map(|goal| goal.saturating_sub(silent.max(1)));
            fewest = if unreadable > 0 { Some(0) } else { fewest.min(worst) };
        }
        faults.fewest_replicas = fewest;
        faults.below_goal = ((weak - young_weak) as u64).saturating_sub(unreadable);
        faults.away = unreadable;
        let is_lasting =
            |handle: &ChunkHandle| self.counted.weak().get(*handle).is_some_and(|weak| !is_young(weak.since));
        let lasting = self.counted.unreadable().handles().take(WEAK_MAX).filter(is_lasting);
        let examined = (0..UNREADABLE_MAX.min(unreadable)).zip(lasting);
        let chunks: Vec<_> = examined.filter_map(|(_, handle)| read::chunk(view, handle).ok()).collect();
        let in_trash = deleted_chunks::only_in_trash(view, &chunks);
        for chunk in chunks {
            let replicas = self.known_replicas(&chunk, view, now);
            let may_recover = |replica: &KnownReplica| {
                let has_unreadable =
                    replica.bad_blocks.as_ref().is_some_and(|bad| !bad.unreadable.is_empty());
                replica.state == ReplicaState::Unreadable || has_unreadable
            };
            let count = match chunk_health(&chunk, &replicas) {
                _ if in_trash.contains(&chunk.handle) => &mut faults.unreadable_in_trash,
                Health::Lost => &mut faults.lost,
                Health::Waiting => &mut faults.undecided,
                Health::Away if replicas.iter().any(may_recover) => &mut faults.on_bad_disks,
                Health::Healthy | Health::BelowGoal | Health::Away => continue,
            };
            *count += 1;
            faults.away -= 1;
        }
        // With no server silent, the chunks that were not looked at probably have the same cause.
        if silent == 0 && faults.on_bad_disks > 0 {
            faults.on_bad_disks += std::mem::take(&mut faults.away);
        }
        faults
    }
}
