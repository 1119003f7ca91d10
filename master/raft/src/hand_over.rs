//! Lets a leader pass on its leadership, so that the other masters don't have to wait for an election timeout.

use std::time::Duration;

use gfs_proto::id::MasterId;
use gfs_proto::{Error, Result};
use tokio::time::timeout;

use super::Node;
use super::membership::{answering_members, list_voters};

const LOG_TARGET: &str = "gfs_master::raft::hand_over";

/// How long a leader waits for another master to take over, after one request.
pub(super) const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a stopping leader keeps trying to hand over. A disk that stalls for longer counts as hanging.
const STOP_DELAY_MAX: Duration = Duration::from_secs(10);

pub(super) fn handing_over_error() -> Error {
    Error::unavailable("the leader is handing its role over to another master: try again in a moment")
}

impl Node {
    /// Asks this leader to hand over to another voter, without waiting. [`Node::leadership`] shows the result.
    #[gfs_proto::boxed]
    pub async fn request_leadership_transfer(&self, id: MasterId) -> Result<()> {
        self.check_leading()?;
        self.inner.members.start_hand_over(id).await
    }

    /// Asks the best voter once to take over, and waits a moment for that.
    #[gfs_proto::boxed]
    pub async fn hand_over_to_best_voter(&self) {
        if let Some(successor) = self.best_successor() {
            self.hand_over_to(successor).await;
        }
    }

    /// Keeps trying while the other voters are enough for an election. The successor must first sync its log and its vote,
    /// and rejects the request if syncing its log takes longer than an election timeout.
    #[gfs_proto::boxed]
    pub async fn hand_over_before_stop(&self) {
        self.withdraw_from_elections();
        // Choose only once: a leader that hands over sends no heartbeats, so all voters soon look silent.
        let Some(successor) = self.best_successor() else { return };
        let attempts = async {
            while self.hand_over_to(successor).await == Attempt::TimedOut
                && self.inner.succession.others_can_elect(HAND_OVER_TIMEOUT).await
            {}
        };
        if timeout(STOP_DELAY_MAX, attempts).await.is_err() {
            tracing::warn!(
                target: LOG_TARGET,
                "stopping although no master has taken over: check the disks of the other masters"
            );
        }
    }

    /// Keeps this master from starting elections. Call it before a stop: if a hand-over times out, openraft makes the old leader
    /// a candidate again.
    pub(super) fn withdraw_from_elections(&self) {
        self.inner.raft.runtime_config().elect(false);
    }

    /// The voter that lags least. One whose disk hangs can't lead, and those that are silent or lack reports come last.
    pub(super) fn best_successor(&self) -> Option<MasterId> {
        let voters = list_voters(&self.metrics());
        let answering = answering_members(&self.metrics());
        let can_lead = |id: &MasterId| voters.contains(id) && self.disk_hangs_for(*id).is_none();
        let lags = self.replication_lags().into_iter().filter(|(id, _)| can_lead(id));
        lags.min_by_key(|(id, lag)| (!answering.contains(id), self.lacks_reports(*id), *lag))
            .map(|(id, _)| id)
    }

    async fn hand_over_to(&self, successor: MasterId) -> Attempt {
        let mut leadership = self.leadership();
        if let Err(error) = self.request_leadership_transfer(successor).await {
            tracing::debug!(target: LOG_TARGET, %error, "could not hand over leadership");
            return Attempt::NoLongerLeading;
        }
        if timeout(HAND_OVER_TIMEOUT, leadership.wait_for(|leadership| !leadership.leading)).await.is_ok() {
            return Attempt::NoLongerLeading;
        }
        tracing::info!(target: LOG_TARGET, to = %successor.name(), "no master took over leadership in time");
        Attempt::TimedOut
    }
}

#[derive(PartialEq, Eq)]
enum Attempt {
    NoLongerLeading,
    TimedOut,
}
