//! What a master remembers for the overview of the cluster: traffic, the history of health checks, and what others have
//! reported. Every master and shadow has it, so the next leader goes on with the same curves and dates. None of it is in
//! the log. `plan/health_checks/` judges, and `service/admin/overview.rs` measures and answers.
//!
//! May use: nothing beside it.

pub(crate) mod crashes;
pub(crate) mod disk_drains;
pub(crate) mod expiry_scan;
pub(crate) mod full_quotas;
pub(crate) mod health_check_history;
pub(crate) mod master_reports;
pub(crate) mod reported_tasks;
pub(crate) mod traffic_meter;

use std::collections::BTreeMap;
use std::sync::Arc;

use gfs_plan::health_checks::{ExpiryFacts, HeardVolume, WebhookFacts};
use gfs_proto::monitor::TrafficCounters;
use gfs_proto::overview::ClusterOverview;
use gfs_proto::pb::{CheckStatus, ClusterDetailsReply};
use gfs_proto::standby;
use gfs_proto::time::Moment;
use gfs_proto::volume::Group;
use gfs_state::metadata::extended_attributes;
use gfs_state::{Rejected, View};
use parking_lot::Mutex;

/// An overview, and the details from which the leader has made it.
#[derive(Debug, Default)]
pub(crate) struct Measured {
    pub(crate) at: Moment,
    pub(crate) overview: ClusterOverview,
    pub(crate) details: ClusterDetailsReply,
    pub(crate) checks: CheckStatus,
    pub(crate) volumes: Vec<HeardVolume>,
    pub(crate) webhooks: BTreeMap<String, WebhookFacts>,
    /// The size of all events of this group.
    pub(crate) event_bytes: u64,
    pub(crate) expiry: ExpiryFacts,
    /// `None` unless the cluster is a standby.
    pub(crate) standby: Option<standby::Freshness>,
}

/// What the last `gfs standby run` has recorded.
pub(crate) fn standby_freshness(view: &dyn View) -> Result<Option<standby::Freshness>, Rejected> {
    let Some(directory) = expiry_scan::find_id(view, standby::DIRECTORY)? else { return Ok(None) };
    let stored = extended_attributes::find(view, directory, standby::FRESHNESS_ATTRIBUTE)?;
    Ok(stored.as_deref().and_then(standby::Freshness::parse))
}

/// What the calls of chunkservers add to the overview.
#[derive(Default)]
pub(crate) struct Meters {
    pub(crate) traffic: Mutex<traffic_meter::TrafficMeter>,
    pub(crate) crashes: Mutex<crashes::CrashCounts>,
    pub(crate) tasks: Mutex<reported_tasks::ReportedTasks>,
}

#[derive(Default)]
pub(crate) struct OverviewState {
    /// Locked while the leader makes an overview, so that all who ask meanwhile share it.
    pub(crate) latest: tokio::sync::Mutex<Option<Arc<Measured>>>,
    /// On other masters: the overview that the leader has sent for this master's page.
    pub(crate) fetched: tokio::sync::Mutex<Option<Arc<Measured>>>,
    /// When this process first had a count of all replicas.
    pub(crate) first_count: std::sync::OnceLock<Moment>,
    /// When this process first saw each volume as the root group's leader. There are at most 63.
    pub(crate) volumes_seen: Mutex<BTreeMap<Group, Moment>>,
    /// The calls of clients to this master.
    pub(crate) own_traffic: TrafficCounters,
    pub(crate) history: Mutex<health_check_history::HealthCheckHistory>,
    pub(crate) reports: Mutex<master_reports::MasterReports>,
    pub(crate) disk_drains: Mutex<disk_drains::DiskDrains>,
    pub(crate) expiry: Mutex<expiry_scan::ExpiryScan>,
}
