//! What a master offers to a browser: the overview of its cluster, as long as that is unsecured.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, ready};
use gfs_proto::Result;
use gfs_proto::access::Mode;
use gfs_proto::disk::ServerDisks;
use gfs_proto::front_page::{FrontPage, Viewed};
use gfs_proto::id::ServerId;
use gfs_proto::overview::{ClusterOverview, FindingChange, TrafficCurve};
use gfs_proto::pb::VolumeOverview;
use gfs_state::lookup::volumes::own_volume;

use super::admin::disks::disks_of;
use super::monitor::Monitor;

impl Monitor {
    pub(super) fn offer_to_browser(&self) -> FrontPage {
        let own =
            self.context.node.membership().into_iter().find(|member| member.id == self.context.node.id());
        // A page has no caller whose rights could be checked. So it also ends while the cluster is only prepared.
        let is_open = self.context.access.gate.mode() == Mode::Open;
        FrontPage {
            address: own.map(|member| member.address).unwrap_or_default(),
            cluster: is_open.then(|| Arc::new(self.clone()) as Arc<dyn Viewed>),
        }
    }
}

impl Viewed for Monitor {
    fn overview(&self) -> BoxFuture<'_, Result<ClusterOverview>> {
        async move {
            let mut overview = self.overview.overview_for_viewers().await;
            // The page knows the overview of a volume by this row, which has the overview's own leader.
            if let Some(own) = own_volume(&self.context.view())? {
                let mut row = VolumeOverview::default();
                (row.path, row.leader) = (own.path.to_string(), overview.leader.clone());
                overview.volumes = vec![row];
            }
            Ok(overview)
        }
        .boxed()
    }

    fn traffic(&self, day: bool) -> BoxFuture<'_, Result<TrafficCurve>> {
        ready(Ok(self.overview.traffic_curve(day))).boxed()
    }

    fn finding_changes(&self, age: Duration) -> BoxFuture<'_, Result<Vec<FindingChange>>> {
        ready(Ok(self.overview.finding_changes(age))).boxed()
    }

    /// Chunkservers send their heartbeats to all masters, so a follower knows the disks, too.
    fn disks(&self) -> BoxFuture<'_, Result<Vec<ServerDisks>>> {
        let disks = self.context.server_statuses().map(|servers| {
            servers.iter().map(|server| disks_of(&self.context, ServerId::from_raw(server.id))).collect()
        });
        ready(disks).boxed()
    }
}
