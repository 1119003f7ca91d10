//! Notices within seconds that too few masters run, and asks those that are left.

use std::sync::Arc;
use std::time::Duration;

use gfs_proto::leader::Master;
use gfs_proto::net::{self, Net};
use gfs_proto::pb::{FindingChange, FindingChangesRequest};
use gfs_proto::time::to_millis;

use super::quorum_advice::{TIMEOUT, ask_each_for_leader, lost_quorum_advice, nets_of, voters_in};
use crate::config::CommandSettings;
use crate::exit;

/// Pause before each look. A working cluster has answered the command before the first one.
const PAUSE: Duration = Duration::from_secs(1);

/// Some masters answer, but no majority.
pub(crate) struct LostQuorum {
    pub(crate) step: String,
    answering: Vec<String>,
    nets: Vec<Arc<dyn Net>>,
}

impl LostQuorum {
    pub(crate) async fn look(settings: &CommandSettings) -> Option<Self> {
        let nets = nets_of(settings);
        let mut answers = ask_each_for_leader(&nets, &settings.masters).await;
        let voters = voters_in(&answers)?;
        let is_new = |voter: &&String| !settings.masters.contains(voter);
        answers.extend(
            ask_each_for_leader(&nets, &voters.iter().filter(is_new).cloned().collect::<Vec<_>>()).await,
        );
        let answering =
            answers.iter().filter(|(_, reply)| reply.is_some()).map(|(address, _)| address.clone());
        let answering = answering.collect();
        let of_voters =
            voters.iter().filter_map(|voter| answers.iter().find(|(address, _)| address == voter).cloned());
        // A master that is joining knows no voters yet.
        let step = lost_quorum_advice(&of_voters.collect::<Vec<_>>()).filter(|_| !voters.is_empty())?;
        Some(Self { step, answering, nets })
    }

    /// Returns when two looks in a row have found no majority: one could meet a restart.
    pub(crate) async fn wait_for(settings: &CommandSettings) -> Self {
        let mut was_lost = false;
        loop {
            tokio::time::sleep(PAUSE).await;
            match Self::look(settings).await {
                Some(lost) if was_lost => return lost,
                lost => was_lost = lost.is_some(),
            }
        }
    }

    pub(crate) fn into_error(self) -> anyhow::Error {
        exit::error_with_advice(exit::UNAVAILABLE, "the masters have no quorum", self.step)
    }

    /// The history of health checks from the first master that gives it, and that master's address.
    pub(crate) async fn fetch_changes(&self, age: Duration) -> Option<(&str, Vec<FindingChange>)> {
        let request = FindingChangesRequest { age_ms: to_millis(age) };
        for address in &self.answering {
            for channel in self.nets.iter().filter_map(|net| net::channel(net.clone(), address, TIMEOUT).ok())
            {
                let mut insight = Master::new(channel).insight();
                if let Ok(Ok(reply)) = tokio::time::timeout(TIMEOUT, insight.finding_changes(request)).await {
                    return Some((address, reply.into_inner().changes));
                }
            }
        }
        None
    }
}
