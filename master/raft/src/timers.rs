//! Lets openraft's timer rest while the group has a leader (docs/develop/decisions/0072).
//!
//! That timer wakes the process five times for each heartbeat. A leader needs it only to send heartbeats, which this module
//! does instead. The other masters need it only to start an election.

use std::sync::Arc;
use std::time::Duration;

use gfs_proto::tasks::Task;
use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::Timers;
use super::cancel_safe::cancel_safe;
use super::storage::types::{Raft, is_leader};

/// When this master last accepted a message of a leader, by the clock that openraft uses.
#[derive(Debug, Default)]
pub(super) struct LeaderContact(Mutex<Option<Instant>>);

impl LeaderContact {
    pub(super) fn record(&self) {
        *self.0.lock() = Some(Instant::now());
    }

    fn silence(&self) -> Duration {
        self.0.lock().map_or(Duration::MAX, |last| last.elapsed())
    }
}

/// Whether an election could come due before the next check, which follows after one heartbeat.
fn may_have_to_elect(silence: Duration, timers: Timers) -> bool {
    silence.saturating_add(timers.heartbeat) >= timers.election_min
}

/// Once per heartbeat period: a leader sends its heartbeats, and any other master turns openraft's timer on if the leader
/// is silent, or else off. The role is polled, so there is no notification that could be missed.
pub(super) async fn drive_timers(raft: Raft, contact: Arc<LeaderContact>, timers: Timers, task: Task) {
    let (raft, contact) = (&raft, &contact);
    let check = move || async move {
        let leads = is_leader(&raft.metrics().borrow_watched());
        raft.runtime_config().tick(!leads && may_have_to_elect(contact.silence(), timers));
        if leads {
            cancel_safe(raft, |raft| async move { raft.trigger().heartbeat().await })
                .await
                .map_err(gfs_proto::Error::unavailable)
        } else {
            Ok(())
        }
    };
    task.every(timers.heartbeat, check).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn timer_runs_again_before_an_election_is_due() {
        let (contact, timers) = (LeaderContact::default(), Timers::default());
        assert!(may_have_to_elect(contact.silence(), timers), "no leader was heard yet");
        contact.record();
        tokio::time::advance(2 * timers.heartbeat).await;
        assert!(!may_have_to_elect(contact.silence(), timers), "one heartbeat may be late");
        tokio::time::advance(timers.election_min - 3 * timers.heartbeat).await;
        assert!(may_have_to_elect(contact.silence(), timers));
    }
}
