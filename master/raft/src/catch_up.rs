//! Makes the leader send a checkpoint to a master that is new, or was away for long (decision 0091).
//!
//! openraft sends a checkpoint only in place of purged entries. So the leader builds a recent checkpoint, and purges
//! entries that no answering member needs.

use std::sync::Weak;
use std::time::Duration;

use gfs_proto::{Error, Result};
use openraft::Instant as _;
use openraft::async_runtime::WatchReceiver;

use super::storage::store::StateStore;
use super::storage::types::{LogId, Metrics, Raft, is_leader};

const LOG_TARGET: &str = "gfs_master::raft::catch_up";

/// Applying an entry takes several times as long as sending this much of a checkpoint at 1 Gbit/s.
const CHECKPOINT_BYTES_PER_ENTRY: u64 = 4096;
/// A member that has been silent for this long is away. A restart takes less.
const AWAY_AFTER: Duration = Duration::from_secs(10);
/// How long a join waits for a checkpoint. The new master repeats its call after 15 s.
const BUILD_TIMEOUT: Duration = Duration::from_secs(8);

#[derive(Clone)]
pub(super) struct CatchUp {
    raft: Raft,
    state: Weak<StateStore>,
    /// See [`super::NodeConfig::replay_entries_max`].
    replay_entries_max: u64,
}

impl CatchUp {
    pub(super) fn new(raft: Raft, state: Weak<StateStore>, replay_entries_max: u64) -> Self {
        Self { raft, state, replay_entries_max }
    }

    fn positions_if_leading(&self) -> Option<LogPositions> {
        // Clone at once: openraft blocks while the reference is held.
        let metrics = self.raft.metrics().borrow_watched().clone();
        // Before its first commit, a leader has heard from nobody.
        let has_committed = metrics.last_applied.is_some_and(|id| id.leader_id.term == metrics.current_term);
        (is_leader(&metrics) && has_committed).then(|| LogPositions::from_metrics(&metrics))
    }

    /// Called before a member with an empty log is added. It is enough to purge the log's first entries.
    pub(super) async fn prepare_for_new_member(&self) -> Result<()> {
        let Some(log) = self.positions_if_leading() else { return Ok(()) };
        if log.applied <= self.replay_entries_max {
            return Ok(());
        }
        let oldest_useful = log.applied - self.replay_entries_max;
        if log.checkpoint < oldest_useful {
            self.raft.trigger().snapshot().await.map_err(Error::unavailable)?;
            let wait = self.raft.wait(Some(BUILD_TIMEOUT));
            let is_built = move |metrics: &Metrics| index_of(metrics.snapshot) >= oldest_useful;
            if wait.metrics(is_built, "checkpoint").await.is_err() {
                tracing::info!(target: LOG_TARGET, "checkpoint not built in time: the new master applies more of the log");
            }
        }
        // openraft ignores this if they are purged already, or if there is no checkpoint.
        self.raft.trigger().purge_log(1).await.map_err(Error::unavailable)
    }

    /// Called regularly, so that the checkpoint is ready when a member returns.
    pub(super) async fn prepare_for_absent_members(&self) -> Result<()> {
        let lag_max = self.replay_entries_max.max(self.checkpoint_bytes() / CHECKPOINT_BYTES_PER_ENTRY);
        match self.positions_if_leading().and_then(|log| log.next_step(lag_max)) {
            Some(Step::BuildCheckpoint) => self.raft.trigger().snapshot().await.map_err(Error::unavailable),
            Some(Step::PurgeUpTo(last)) => {
                self.raft.trigger().purge_log(last).await.map_err(Error::unavailable)
            }
            None => Ok(()),
        }
    }

    fn checkpoint_bytes(&self) -> u64 {
        let checkpoint = self.state.upgrade().and_then(|state| state.checkpoint());
        checkpoint.map_or(0, |checkpoint| checkpoint.files().iter().map(|file| file.length).sum())
    }
}

fn index_of(id: Option<LogId>) -> u64 {
    id.map_or(0, |id| id.index)
}

#[derive(PartialEq, Eq, Debug)]
enum Step {
    BuildCheckpoint,
    PurgeUpTo(u64),
}

/// Indexes in the leader's log; 0 for none or unknown.
#[derive(Clone, Copy)]
struct LogPositions {
    applied: u64,
    checkpoint: u64,
    purged: u64,
    /// The last applied entry that all answering members have.
    answering: u64,
    /// The last applied entry that all absent members have.
    absent: u64,
}

impl LogPositions {
    fn from_metrics(metrics: &Metrics) -> Self {
        let applied = index_of(metrics.last_applied);
        let (mut answering, mut absent) = (applied, applied);
        for (id, matching) in metrics.replication.iter().flatten().filter(|(id, _)| **id != metrics.id) {
            let answered = metrics.heartbeat.as_ref().and_then(|answers| *answers.get(id)?);
            if answered.is_some_and(|at| at.elapsed() < AWAY_AFTER) {
                answering = answering.min(index_of(*matching));
            } else {
                absent = absent.min(index_of(*matching));
            }
        }
        let (checkpoint, purged) = (index_of(metrics.snapshot), index_of(metrics.purged));
        Self { applied, checkpoint, purged, answering, absent }
    }

    /// What to do so that an absent member gets a checkpoint if that saves it more than `lag_max` entries.
    fn next_step(self, lag_max: u64) -> Option<Step> {
        if self.applied - self.absent <= lag_max {
            return None;
        }
        let last = self.checkpoint.saturating_sub(lag_max);
        // A member that receives a checkpoint answers, and needs all later entries however long the transfer takes.
        if self.purged.max(self.absent) < last && last <= self.answering {
            return Some(Step::PurgeUpTo(last));
        }
        (self.applied.saturating_sub(self.checkpoint) > lag_max).then_some(Step::BuildCheckpoint)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOG: LogPositions =
        LogPositions { applied: 1000, checkpoint: 950, purged: 0, answering: 990, absent: 200 };

    #[test]
    fn long_absence_causes_a_checkpoint_and_a_purge() {
        assert_eq!(LogPositions { checkpoint: 0, ..LOG }.next_step(100), Some(Step::BuildCheckpoint));
        assert_eq!(LOG.next_step(100), Some(Step::PurgeUpTo(850)));
        let purged = LogPositions { purged: 850, ..LOG };
        assert_eq!(purged.next_step(100), None);
        assert_eq!(LogPositions { applied: 1051, ..purged }.next_step(100), Some(Step::BuildCheckpoint));
    }

    #[test]
    fn log_stays_for_short_absences_and_answering_members() {
        assert_eq!(LogPositions { checkpoint: 0, absent: 900, ..LOG }.next_step(100), None);
        assert_eq!(LogPositions { absent: 850, ..LOG }.next_step(100), None);
        assert_eq!(LogPositions { answering: 0, ..LOG }.next_step(100), None);
    }
}
