//! Decides which chunks get new replicas first (GFS §4.3), and which must wait.

use crate::failed_chunks::FailedChunks;
use std::cmp::Reverse;
use std::time::Duration;

use gfs_proto::pacing::ExponentialBackoff;

/// How long a chunk stays in too few racks before one of its replicas is moved. With a shorter time, every
/// restart of a server would cause many copies (trap T46).
const GRACE: Duration = Duration::from_secs(10);
/// How long a chunk in too few racks waits if a client may be writing it: a move would hold up its writes.
const LEASED_GRACE: Duration = Duration::from_secs(60);
/// Maximum number of weak chunks for which one step of the repair looks for a new server.
pub const LOOKED_AT_MAX: usize = 128;
/// Pause after a failed repair of a chunk; doubled after each further failure.
const REST_MIN: Duration = Duration::from_secs(1);
/// Longest pause after a failed repair. It is short, because the chunk may have only one replica left.
const REST_MAX: Duration = Duration::from_secs(16);
/// Maximum number of chunks whose failed repairs are remembered: more than can be tried within the longest pause.
pub const BACKOFFS_MAX: usize = 4096;

/// The place of a chunk in the order of repairs. The lowest comes first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct RepairRank {
    /// The urgency. Chunks of deleted files come last; apart from that, those with fewer live replicas come first.
    pub stage: RepairStage,
    /// Number of missing replicas. The chunk with the most comes first.
    missing: Reverse<u32>,
    /// Whether the chunk lacks only shards of silent servers, for which repair waits longer.
    pub awaits_shards: bool,
}

/// Chunks that are equally urgent: they have the same number of live replicas, and either all of them are in
/// use or all belong only to deleted files.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct RepairStage {
    /// Whether only deleted files have the chunk.
    pub deleted: bool,
    /// Number of current replicas on live servers.
    pub live: u32,
}

impl RepairRank {
    /// The rank of a chunk with this many live current replicas. `None` if the chunk needs no new replica, or
    /// has no live one that could be copied.
    pub fn new(live: u32, goal: u32, deleted: bool) -> Option<Self> {
        (1..goal).contains(&live).then(|| Self {
            stage: RepairStage { deleted, live },
            missing: Reverse(goal - live),
            awaits_shards: false,
        })
    }

    /// How long a chunk lacks replicas before it is repaired. With one replica left, repair begins at once. Otherwise it
    /// waits for `lost_after` (the time until a silent server counts as lost), because the server may come back.
    pub fn delay(&self, lost_after: Duration) -> Duration {
        if self.stage.live == 1 { Duration::ZERO } else { lost_after }
    }
}

pub type RepairBackoffs = FailedChunks<BACKOFFS_MAX>;

impl Default for RepairBackoffs {
    fn default() -> Self {
        Self::new(ExponentialBackoff::new(REST_MIN, REST_MAX))
    }
}

/// Whether a replica may move to another rack now. `misplaced` is how long its chunk has been in too few racks.
pub fn is_move_due(misplaced: Duration, is_leased: bool) -> bool {
    misplaced >= if is_leased { LEASED_GRACE } else { GRACE }
}

#[cfg(test)]
mod tests {
    use gfs_proto::id::ChunkHandle;
    use gfs_proto::time::Moment;

    use super::*;

    #[test]
    fn chunks_with_the_fewest_replicas_are_repaired_first() {
        let rank = |live, goal| RepairRank::new(live, goal, false).unwrap();
        let deleted = RepairRank::new(1, 3, true).unwrap();
        let mut ranks = vec![deleted, rank(2, 3), rank(1, 2), rank(2, 5), rank(1, 3)];
        ranks.sort_unstable();
        assert_eq!(ranks, [rank(1, 3), rank(1, 2), rank(2, 5), rank(2, 3), deleted]);
        assert_eq!(
            [RepairRank::new(0, 3, false), RepairRank::new(3, 3, false), RepairRank::new(1, 1, false)],
            [None; 3]
        );
    }

    #[test]
    fn last_replica_is_copied_without_delay() {
        let delay = |live| RepairRank::new(live, 3, false).unwrap().delay(Duration::from_secs(10)).as_secs();
        assert_eq!([1, 2].map(delay), [0, 10]);
    }

    #[test]
    fn pause_doubles_with_each_failure_up_to_a_limit() {
        let (mut backoffs, handle) = (RepairBackoffs::default(), ChunkHandle::from_raw(1));
        let mut now = Moment::default();
        for (earlier, rest) in [1, 2, 4, 8, 16, 16].into_iter().map(Duration::from_secs).enumerate() {
            assert_eq!(backoffs.failures_unless_paused(handle, now), Some(u32::try_from(earlier).unwrap()));
            backoffs.record_failure(handle, now);
            assert_eq!(
                backoffs.failures_unless_paused(handle, now.plus(rest - Duration::from_millis(1))),
                None
            );
            now = now.plus(rest);
        }
        (0..100).for_each(|_| backoffs.record_failure(handle, now));
        assert_eq!(backoffs.failures_unless_paused(handle, now.plus(REST_MAX)), Some(106));
        backoffs.retain(|_| true);
        assert_eq!(backoffs.failures_unless_paused(handle, now), None);
        backoffs.retain(|_| false);
        assert_eq!(backoffs.failures_unless_paused(handle, now), Some(0));
    }

    #[test]
    fn failed_repairs_are_remembered_up_to_a_limit() {
        let mut backoffs = RepairBackoffs::default();
        (0..3 * BACKOFFS_MAX as u64)
            .for_each(|handle| backoffs.record_failure(ChunkHandle::from_raw(handle), Moment::default()));
        assert!((1..=BACKOFFS_MAX).contains(&backoffs.failures.len()));
    }
}
