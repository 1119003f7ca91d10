//! The metrics and the readiness of a master. Only the leader of the root group reports on the whole cluster.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use gfs_plan::coding::Wait;
use gfs_plan::health_checks::HeardVolume;
use gfs_proto::access::table::{Allowed, Method};
use gfs_proto::front_page::FrontPage;
use gfs_proto::id::ClusterId;
use gfs_proto::method::Load;
use gfs_proto::monitor::{Monitored, gauge_value};
use gfs_proto::overview::{ClusterOverview, Color, Finding, Light};
use gfs_proto::pb;
use gfs_proto::process::Described;
use gfs_state::lookup::read;
use gfs_state::lookup::volumes::own_volume;
use metrics::gauge;

use super::admin::overview::OverviewService;
use super::context::Context;
use super::events::EventService;
use super::volumes::admission::may_serve;
use crate::overview::Measured;

/// A master whose state is older than this is not ready to answer lookups.
const AGE_MAX: Duration = Duration::from_secs(3);
/// Prometheus gets the other metrics even if the leader has lost its majority.
const MEASURE_TIMEOUT: Duration = Duration::from_secs(2);

/// The pages for Prometheus and for browsers.
#[derive(Clone)]
pub(crate) struct Monitor {
    pub(super) context: Arc<Context>,
    pub(super) overview: Arc<OverviewService>,
    events: Arc<EventService>,
}

impl Monitored for Monitor {
    fn update_gauges(&self) -> BoxFuture<'_, ()> {
        async move {
            let leadership = self.context.node.leadership().borrow().clone();
            gauge!("gfs_master_term").set(gauge_value(leadership.term.raw()));
            gauge!("gfs_master_applied_index")
                .set(gauge_value(self.context.node.watch_applied_index().borrow().raw()));
            gauge!("gfs_master_ready").set(gauge_value(self.readiness().is_ok().into()));
            let links = gfs_state::lookup::share_links::count(&self.context.view()).unwrap_or(0);
            gauge!("gfs_master_share_links").set(gauge_value(links.into()));
            gauge!("gfs_master_calls").set(gauge_value(self.context.call_count() as u64));
            if let Some(free) = self.context.node.free_bytes(self.context.node.id()) {
                gauge!("gfs_master_free_bytes").set(gauge_value(free));
            }
            let (reporting, snapshot) = self.context.soft.with(|cluster, view, now| {
                (cluster.servers.count_reporting_servers(now), read::running_snapshot(view))
            });
            gauge!("gfs_master_reporting_chunkservers").set(gauge_value(reporting as u64));
            gauge!("gfs_snapshot_copied_rows")
                .set(gauge_value(snapshot.ok().flatten().map_or(0, |build| build.rows)));
            gauge!("gfs_watchers").set(gauge_value(self.events.watcher_count() as u64));
            let measured = tokio::time::timeout(MEASURE_TIMEOUT, self.overview.measure_as_leader()).await;
            let measured = measured.ok().and_then(Result::ok);
            // A leader that has lost its majority does not step down.
            let leads = leadership.leading && (measured.is_some() || self.reaches_leader());
            // Guard one_leader_in_metrics: alerts take `gfs_master_leads` and the cluster's figures for the root group's.
            if let Ok(Some(own)) = own_volume(&self.context.view()) {
                let path = own.path.to_string();
                gauge!("gfs_volume_master_leads", "volume" => path.clone()).set(gauge_value(leads.into()));
                gauge!("gfs_volume_update_age_seconds", "volume" => path.clone())
                    .set(self.context.wall().since(own.updated_at));
                measured.iter().for_each(|measured| update_own_volume_metrics(&path, measured));
                return;
            }
            gauge!("gfs_master_leads").set(gauge_value(leads.into()));
            match measured {
                Some(measured) => update_cluster_metrics(&measured),
                // A former leader must not go on showing its health checks. Each master knows whether it reaches a
                // leader.
                None if self.reaches_leader() => update_health_check_metrics(&[]),
                None => update_health_check_metrics(&[Finding::new(Light::NoLeader, Color::Red, "")]),
            }
        }
        .boxed()
    }

    fn front_page(&self) -> Option<FrontPage> {
        Some(self.offer_to_browser())
    }

    fn check_ready(&self) -> BoxFuture<'_, Result<(), String>> {
        futures::future::ready(self.readiness().map_err(str::to_owned)).boxed()
    }

    fn count_call(&self, method: Method, is_fault: bool) {
        // Idle clients make the other calls, too.
        if method.allowed() == Allowed::FileUsers
            && !matches!(method.classes().load, Load::Poll | Load::Renewal)
        {
            self.overview.count_call(is_fault);
        }
    }
}

impl Described for Monitor {
    fn cluster_and_id(&self) -> gfs_proto::Result<(ClusterId, String)> {
        Ok((self.context.node.cluster(), self.context.node.id().to_string()))
    }
}

impl Monitor {
    pub(super) fn new(
        context: Arc<Context>,
        overview: Arc<OverviewService>,
        events: Arc<EventService>,
    ) -> Self {
        Self { context, overview, events }
    }

    /// Whether this master's state was known to be the newest a moment ago.
    fn reaches_leader(&self) -> bool {
        self.context.fresh_at().is_some_and(|at| self.context.moment().since(at) < AGE_MAX)
    }

    fn readiness(&self) -> Result<(), &'static str> {
        if self.context.node.disk_hangs_for(self.context.node.id()).is_some() {
            Err("this master's disk hangs: check the disk")
        } else if !self.reaches_leader() {
            Err("no leader has answered within 3 s: is a majority of the masters running?")
        } else if !may_serve(&self.context) {
            Err(
                "this volume has no recent update from the root group (the cluster's main masters): check that those masters are running and can reach this volume's masters",
            )
        } else {
            Ok(())
        }
    }
}

/// For each kind of health check, its worst color: 0 green, 1 grey, 2 yellow, 3 red. Planned ones alert nobody, so they count
/// as green.
fn update_health_check_metrics(findings: &[Finding]) {
    for light in Light::ALL {
        let unplanned = findings.iter().filter(|finding| finding.is(*light) && !finding.planned);
        let worst = unplanned.map(|finding| finding.color).max();
        gauge!("gfs_finding", "light" => light.name()).set(worst.unwrap_or_default());
    }
}

fn update_task_metrics(overview: &ClusterOverview) {
    for task in &overview.tasks {
        gauge!("gfs_task_failures_in_a_row", "task" => task.name.clone())
            .set(gauge_value(task.failures_in_a_row));
        if let Some(ms) = task.since_success_ms {
            gauge!("gfs_task_since_success_seconds", "task" => task.name.clone())
                .set(Duration::from_millis(ms));
        }
    }
}

fn update_cluster_metrics(measured: &Measured) {
    let Measured { overview, details, volumes, .. } = measured;
    let Some(status) = &details.status else { return };
    update_health_check_metrics(&overview.findings);
    update_group_metrics(measured);
    update_volume_metrics(volumes);
    let is_counted = |heard: &HeardVolume| heard.current().is_some_and(|now| now.chunks_below_goal.is_some());
    gauge!("gfs_replicas_counted")
        .set(gauge_value((status.counted && volumes.iter().all(is_counted)).into()));
    for (kind, counts) in [("token", measured.expiry.tokens), ("key", measured.expiry.keys)] {
        gauge!("gfs_credentials_expiring", "kind" => kind).set(gauge_value(counts.expiring));
        gauge!("gfs_credentials_expired", "kind" => kind).set(gauge_value(counts.expired));
    }
    if let Some(standby) = measured.standby {
        gauge!("gfs_standby_timestamp_seconds").set(gauge_value(standby.taken.raw() / 1000));
        gauge!("gfs_standby_max_age_seconds").set(gauge_value(standby.age_max_ms / 1000));
    }
    gauge!("gfs_lock_holders").set(overview.lock_holders);
    gauge!("gfs_lock_waits").set(overview.lock_waits);
    gauge!("gfs_files").set(gauge_value(overview.files));
    gauge!("gfs_directories").set(gauge_value(overview.directories));
    gauge!("gfs_trash_entries").set(gauge_value(overview.trash_entries));
    if let Some(bytes) = overview.trash_bytes {
        gauge!("gfs_trash_bytes").set(gauge_value(bytes));
    }
    if let Some(coding) = overview.coding.as_ref().filter(|coding| coding.counted) {
        update_coding_metrics(coding);
    }
    gauge!("gfs_chunks").set(gauge_value(overview.chunks));
    // Before all chunkservers have reported, these numbers mean nothing.
    if status.counted {
        // A silent volume must not end the alerts about the other groups, so these add what is known.
        let with_volumes = |own: u64, count: fn(&ClusterOverview) -> Option<u64>| {
            let counts = volumes.iter().filter_map(HeardVolume::current).filter_map(count);
            gauge_value(counts.fold(own, u64::saturating_add))
        };
        gauge!("gfs_chunks_below_goal")
            .set(with_volumes(status.chunks_below_goal, |now| now.chunks_below_goal));
        gauge!("gfs_chunks_without_replica")
            .set(with_volumes(status.chunks_without_replica, |now| now.chunks_unreadable));
        gauge!("gfs_chunks_misplaced").set(gauge_value(details.chunks_misplaced));
        gauge!("gfs_chunks_without_place").set(gauge_value(details.chunks_without_place));
    }
    for (server, more) in status.servers.iter().zip(&details.servers) {
        update_server_metrics(server, more);
    }
}

fn update_coding_metrics(coding: &pb::CodingOverview) {
    let count = |is_meant: fn(&pb::CodingWait) -> bool| {
        gauge_value(coding.waiting.iter().filter(|wait| is_meant(wait)).map(|wait| wait.chunks).sum())
    };
    gauge!("gfs_coded_chunks").set(gauge_value(coding.chunks));
    gauge!("gfs_coded_bytes").set(gauge_value(coding.bytes));
    gauge!("gfs_coding_saved_bytes").set(gauge_value(coding.saved_bytes()));
    gauge!("gfs_coding_queued_chunks").set(count(|wait| wait.reason == Wait::Queued.name()));
    gauge!("gfs_coding_blocked_chunks").set(count(|wait| wait.blocked));
}

/// At the root group's leader.
fn update_volume_metrics(volumes: &[HeardVolume]) {
    for heard in volumes {
        let set = |name: &'static str, value| {
            gauge!(name, "volume" => heard.volume.path.to_string()).set(gauge_value(value));
        };
        set("gfs_volume_answers", heard.answers().into());
        if let Some(last) = &heard.overview {
            set("gfs_volume_files", last.files);
            set("gfs_volume_chunks", last.chunks);
        }
    }
}

/// At a volume's leader: what the root group can't add to its own figures.
fn update_own_volume_metrics(path: &str, measured: &Measured) {
    update_group_metrics(measured);
    let details = &measured.details;
    if details.status.as_ref().is_some_and(|status| status.counted) {
        gauge!("gfs_chunks_misplaced", "volume" => path.to_owned())
            .set(gauge_value(details.chunks_misplaced));
        gauge!("gfs_chunks_without_place", "volume" => path.to_owned())
            .set(gauge_value(details.chunks_without_place));
    }
}

/// What the leader of each group reports about that group alone.
fn update_group_metrics(Measured { overview, details, checks, webhooks, event_bytes, .. }: &Measured) {
    gauge!("gfs_old_versions").set(gauge_value(details.old_versions));
    gauge!("gfs_old_version_bytes").set(gauge_value(details.old_version_bytes));
    gauge!("gfs_locked_directories").set(gauge_value(details.locked_directories));
    gauge!("gfs_event_bytes").set(gauge_value(*event_bytes));
    let (waiting, lost) = (webhooks.values().map(|one| one.waiting), webhooks.values().map(|one| one.lost));
    gauge!("gfs_webhook_waiting_events").set(gauge_value(waiting.sum()));
    gauge!("gfs_webhook_lost_events").set(gauge_value(lost.sum()));
    gauge!("gfs_webhook_behind_seconds")
        .set(webhooks.values().map(|one| one.behind).max().unwrap_or_default());
    update_task_metrics(overview);
    update_check_metrics(checks);
    gauge!("gfs_date_ahead_seconds").set(gauge_value(details.date_ahead_ms / 1000));
    for master in details.status.iter().flat_map(|status| &status.masters) {
        let set = |name: &'static str, value| {
            gauge!(name, "master" => master.address.clone()).set(gauge_value(value));
        };
        set("gfs_master_reachable", master.lag.is_some().into());
        if let Some(lag) = master.lag {
            set("gfs_master_lag_entries", lag);
        }
    }
}

fn update_check_metrics(status: &pb::CheckStatus) {
    gauge!("gfs_deletions_stopped").set(gauge_value(status.deletions_stopped_ms.is_some().into()));
    gauge!("gfs_state_faults").set(gauge_value(status.faults.len() as u64));
    if let Some(date_ms) = status.compared_equal_ms {
        gauge!("gfs_states_equal_timestamp_seconds").set(gauge_value(date_ms / 1000));
    }
    if let Some(date_ms) = status.round_ended_ms {
        gauge!("gfs_states_round_timestamp_seconds").set(gauge_value(date_ms / 1000));
    }
    if let Some(date_ms) = status.last_backup_ms {
        gauge!("gfs_backup_timestamp_seconds").set(gauge_value(date_ms / 1000));
    }
}

fn update_server_metrics(server: &pb::ServerStatus, more: &pb::ServerDetails) {
    let name = format!("s{}", server.id);
    let set = |metric: &'static str, value| {
        gauge!(metric, "server" => name.clone(), "address" => server.address.clone()).set(gauge_value(value));
    };
    set("gfs_chunkserver_alive", server.alive.into());
    set("gfs_chunkserver_maintenance", more.maintenance_ms.is_some().into());
    set("gfs_chunkserver_slow", (more.slow_ms > 0).into());
    set("gfs_chunkserver_reachable", more.unreachable.is_empty().into());
    let failed_disks = more.disks.iter().filter(|disk| !disk.failure.is_empty());
    set("gfs_chunkserver_failed_disks", failed_disks.count() as u64);
    if server.alive {
        set("gfs_chunkserver_free_bytes", server.free_bytes);
        set("gfs_chunkserver_total_bytes", server.total_bytes);
    }
}
