//! The metrics and the readiness of a master. Only the leader reports on the whole cluster.

use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use gfs_proto::access::table::{Allowed, Method};
use gfs_proto::front_page::FrontPage;
use gfs_proto::monitor::{Monitored, gauge_value};
use gfs_proto::overview::{ClusterOverview, Color, Finding, Light};
use gfs_proto::pb;
use metrics::gauge;

use super::{CALLS_MAX, Service};
use crate::overview::Measured;

/// A master whose state is older than this is not ready to answer lookups.
const AGE_MAX: Duration = Duration::from_secs(3);
/// Prometheus gets the other metrics even if the leader has lost its majority.
const MEASURE_PATIENCE: Duration = Duration::from_secs(2);

impl Monitored for Service {
    fn update_gauges(&self) -> BoxFuture<'_, ()> {
        async move {
            let leadership = self.node.leadership().borrow().clone();
            gauge!("gfs_master_leads").set(gauge_value(leadership.leading.into()));
            gauge!("gfs_master_term").set(gauge_value(leadership.term.raw()));
            gauge!("gfs_master_applied_index")
                .set(gauge_value(self.node.watch_applied_index().borrow().raw()));
            gauge!("gfs_master_ready")
                .set(gauge_value(self.state_age().is_some_and(|age| age < AGE_MAX).into()));
            gauge!("gfs_master_calls").set(gauge_value((CALLS_MAX - self.calls.available_permits()) as u64));
            if let Some(free) = self.node.free_bytes(self.node.id()) {
                gauge!("gfs_master_free_bytes").set(gauge_value(free));
            }
            let measured = tokio::time::timeout(MEASURE_PATIENCE, self.measure_as_leader()).await;
            match measured {
                Ok(Ok(measured)) => update_cluster_metrics(&measured),
                // A former leader must not go on showing its findings. Each master knows whether it reaches a leader.
                Ok(Err(_)) | Err(_) if self.state_age().is_some_and(|age| age < AGE_MAX) => {
                    update_finding_metrics(&[])
                }
                Ok(Err(_)) | Err(_) => {
                    // A leader that has lost its majority does not step down.
                    gauge!("gfs_master_leads").set(0.0);
                    update_finding_metrics(&[Finding::new(Light::NoLeader, Color::Red, "")])
                }
            }
        }
        .boxed()
    }

    fn front_page(&self) -> Option<FrontPage> {
        Some(self.offer_to_browser())
    }

    fn check_ready(&self) -> BoxFuture<'_, Result<(), String>> {
        let ready = match self.state_age() {
            Some(age) if age < AGE_MAX => Ok(()),
            _ => Err("no leader has answered within 3 s: is a majority of the masters running?".to_owned()),
        };
        futures::future::ready(ready).boxed()
    }

    fn count_call(&self, method: Method, is_fault: bool) {
        // Idle clients make the other calls, too.
        if method.allowed() == Allowed::FileUsers
            && !matches!(method, Method::MasterRenewSession | Method::ClaimsWatch | Method::LocksWatch)
        {
            self.overview.own_traffic.count_call(is_fault);
        }
    }
}

impl Service {
    /// Time since this master's state was last known to be the newest.
    fn state_age(&self) -> Option<Duration> {
        self.fresh_at.lock().map(|at| self.environment.clock.moment().since(at))
    }
}

/// For each kind of finding, its worst color: 0 green, 1 grey, 2 yellow, 3 red.
fn update_finding_metrics(findings: &[Finding]) {
    for light in Light::ALL {
        let worst = findings.iter().filter(|finding| finding.is(*light)).map(|finding| finding.color).max();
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

fn update_cluster_metrics(Measured { overview, details, checks, .. }: &Measured) {
    let Some(status) = &details.status else { return };
    update_finding_metrics(&overview.findings);
    update_task_metrics(overview);
    update_check_metrics(checks);
    gauge!("gfs_replicas_counted").set(gauge_value(status.counted.into()));
    gauge!("gfs_lock_holders").set(overview.lock_holders);
    gauge!("gfs_lock_waits").set(overview.lock_waits);
    gauge!("gfs_files").set(gauge_value(status.files));
    gauge!("gfs_directories").set(gauge_value(status.directories));
    gauge!("gfs_trash_entries").set(gauge_value(details.trash_entries));
    if let Some(bytes) = details.trash_bytes {
        gauge!("gfs_trash_bytes").set(gauge_value(bytes));
    }
    gauge!("gfs_date_ahead_seconds").set(gauge_value(details.date_ahead_ms / 1000));
    gauge!("gfs_chunks").set(gauge_value(status.chunks));
    // Before all chunkservers have reported, these numbers mean nothing.
    if status.counted {
        gauge!("gfs_chunks_below_goal").set(gauge_value(status.chunks_below_goal));
        gauge!("gfs_chunks_without_replica").set(gauge_value(status.chunks_without_replica));
        gauge!("gfs_chunks_misplaced").set(gauge_value(details.chunks_misplaced));
        gauge!("gfs_chunks_without_place").set(gauge_value(details.chunks_without_place));
    }
    for master in &status.masters {
        let set = |name: &'static str, value| {
            gauge!(name, "master" => master.address.clone()).set(gauge_value(value));
        };
        set("gfs_master_reachable", master.lag.is_some().into());
        if let Some(lag) = master.lag {
            set("gfs_master_lag_entries", lag);
        }
    }
    for (server, more) in status.servers.iter().zip(&details.servers) {
        update_server_metrics(server, more);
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
    set("gfs_chunkserver_slow", (more.slow_ms > 0).into());
    set("gfs_chunkserver_reachable", more.unreachable.is_empty().into());
    set(
        "gfs_chunkserver_failed_disks",
        more.disks.iter().filter(|disk| !disk.failure.is_empty()).count() as u64,
    );
    if server.alive {
        set("gfs_chunkserver_free_bytes", server.free_bytes);
        set("gfs_chunkserver_total_bytes", server.total_bytes);
    }
}
