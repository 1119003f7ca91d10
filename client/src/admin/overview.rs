//! The overview of a cluster: its health checks, their history, and its traffic.

use std::time::Duration;

use gfs_types::overview::{ClusterOverview, FindingChange, TrafficCurve};
use gfs_types::time::to_millis;
use gfs_types::{Error, Result, Retry, pb};

use crate::state::master_group::MasterGroup;

/// If no leader answers for this long, the overview says so. An election takes far less.
const LEADER_TIMEOUT: Duration = Duration::from_secs(4);

/// The time that a curve of traffic covers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Span {
    /// The last hour, with a point for every ten seconds.
    Hour,
    /// The last day, with a point for every five minutes.
    Day,
}

impl MasterGroup {
    requests! { ask_upgraded_leader:
        traffic(span: Span) -> TrafficCurve = insight.traffic(pb::TrafficRequest { day: span == Span::Day });
        finding_changes(age: Duration) -> Vec<FindingChange> =
            insight.finding_changes(pb::FindingChangesRequest { age_ms: to_millis(age) }).changes;
        full_quotas() -> Vec<String> = insight.full_quotas(pb::FullQuotasRequest {}).directories;
        space_usage() -> pb::SpaceUsage = insight.space(pb::SpaceRequest {});
    }

    #[gfs_transport::boxed]
    pub(crate) async fn overview(&self) -> Result<ClusterOverview> {
        let why = match self.ask_for_overview().await {
            Err(Error::DeadlineExceeded { last, .. }) => last,
            Err(error) if error.retry() != Retry::Never => error.to_string(),
            answer => return answer,
        };
        let now = self.sessions.environment().clock.wall();
        Ok(ClusterOverview::without_leader(self.cluster.to_string(), &why, now))
    }

    async fn ask_for_overview(&self) -> Result<ClusterOverview> {
        let timeout = self.timeout().min(LEADER_TIMEOUT);
        let ask = rpc!(insight.overview(pb::OverviewRequest {}));
        if let Some(overview) = self.ask_leader_if_known(timeout, ask).await? {
            return Ok(overview);
        }
        let ask = rpc!(cluster_details(pb::ClusterDetailsRequest {}));
        let details = match self.ask_leader_if_known(timeout, ask).await? {
            Some(details) => details,
            None => {
                pb::ClusterDetailsReply { status: Some(self.cluster_status().await?), ..Default::default() }
            }
        };
        Ok(ClusterOverview::of_older_leader(&details, self.sessions.environment().clock.wall()))
    }
}
