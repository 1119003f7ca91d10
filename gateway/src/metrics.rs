//! The metrics of a gateway, for `/metrics`.
//!
//! Each gateway has its own recorder instead of the global one, so that several can run in one process.

use std::sync::Arc;
use std::time::Duration;

use gfs_client::fs::{Cause, ReadCounts};
use gfs_proto::tasks::Task;
use hyper::StatusCode;
use metrics::{
    Counter, Gauge, counter, describe_counter, describe_gauge, describe_histogram, gauge, histogram,
    with_local_recorder,
};
use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusRecorder};

const REQUEST_SECONDS: &str = "gfs_s3_request_seconds";
/// Upper bounds of the histogram buckets for request durations, in seconds.
const SECONDS: [f64; 8] = [0.005, 0.02, 0.1, 0.5, 2.0, 10.0, 60.0, 600.0];
/// How often measured durations are sorted into their buckets.
const UPKEEP_PERIOD: Duration = Duration::from_secs(5);

pub(crate) struct Metrics {
    recorder: PrometheusRecorder,
    pub(crate) connections: Gauge,
    pub(crate) active: Gauge,
    pub(crate) received_bytes: Counter,
    pub(crate) sent_bytes: Counter,
    pub(crate) webhook_posts: Counter,
    pub(crate) webhook_failures: Counter,
    pub(crate) abandoned_uploads: Counter,
    pub(crate) denied: Counter,
    pub(crate) lent: Counter,
    pub(crate) audit_skipped_lines: Counter,
    pub(crate) expired_objects: Counter,
    pub(crate) expired_versions: Counter,
    pub(crate) expired_uploads: Counter,
    pub(crate) expiry_runs: Counter,
    pub(crate) expiry_failures: Counter,
    replica_reads: Counter,
    hedged_reads: Counter,
    hedged_reads_won: Counter,
}

impl Metrics {
    pub(crate) fn new() -> Result<Self, Cause> {
        let recorder =
            PrometheusBuilder::new().set_buckets(&SECONDS).map_err(Cause::internal)?.build_recorder();
        let gauge = |name: &'static str, help: &'static str| {
            with_local_recorder(&recorder, || {
                describe_gauge!(name, help);
                gauge!(name)
            })
        };
        let counter = |name: &'static str, help: &'static str| {
            with_local_recorder(&recorder, || {
                describe_counter!(name, help);
                counter!(name)
            })
        };
        with_local_recorder(&recorder, || {
            describe_histogram!(REQUEST_SECONDS, "Time until the answer begins.")
        });
        Ok(Self {
            connections: gauge("gfs_s3_connections", "Open connections."),
            active: gauge("gfs_s3_active_requests", "Requests in progress."),
            received_bytes: counter("gfs_s3_received_bytes_total", "Bytes of objects received."),
            sent_bytes: counter("gfs_s3_sent_bytes_total", "Bytes of objects sent."),
            webhook_posts: counter("gfs_s3_webhook_posts_total", "Events that webhooks have taken."),
            webhook_failures: counter(
                "gfs_s3_webhook_failures_total",
                "Attempts to send an event that failed.",
            ),
            denied: counter(
                "gfs_s3_policy_denied_total",
                "Requests and keys of batches that a Deny refused.",
            ),
            lent: counter(
                "gfs_s3_policy_lent_total",
                "Requests and keys of batches that only a bucket's Allow let in.",
            ),
            audit_skipped_lines: counter(
                "gfs_s3_audit_skipped_lines_total",
                "Unsigned requests that got no audit line.",
            ),
            abandoned_uploads: counter(
                "gfs_s3_abandoned_uploads_removed_total",
                "Abandoned uploads that were removed.",
            ),
            expired_objects: counter("gfs_s3_expired_objects_total", "Objects that lifecycles have removed."),
            expired_versions: counter(
                "gfs_s3_expired_versions_total",
                "Older versions and delete markers that lifecycles have removed.",
            ),
            expired_uploads: counter("gfs_s3_expired_uploads_total", "Uploads that lifecycles have aborted."),
            expiry_runs: counter("gfs_s3_lifecycle_runs_total", "Runs of lifecycles that have ended."),
            expiry_failures: counter("gfs_s3_lifecycle_failures_total", "Failed removals and stalled runs."),
            replica_reads: counter(
                "gfs_s3_replica_reads_total",
                "Reads sent to chunkservers, without hedges.",
            ),
            hedged_reads: counter(
                "gfs_s3_hedged_reads_total",
                "Extra reads sent because an answer was late.",
            ),
            hedged_reads_won: counter(
                "gfs_s3_hedged_reads_won_total",
                "Hedged reads that were answered first.",
            ),
            recorder,
        })
    }

    /// Counts a request and its latency. `after` is the time until the response starts.
    pub(crate) fn record_request(&self, operation: &str, status: StatusCode, after: Duration) {
        let labels = [("operation", operation.to_owned()), ("status", status.as_str().to_owned())];
        with_local_recorder(&self.recorder, || histogram!(REQUEST_SECONDS, &labels)).record(after);
    }

    pub(crate) fn set_read_counts(&self, counts: ReadCounts) {
        self.replica_reads.absolute(counts.requests);
        self.hedged_reads.absolute(counts.hedges);
        self.hedged_reads_won.absolute(counts.hedges_won);
    }

    pub(crate) fn to_prometheus_text(&self) -> String {
        self.recorder.handle().render()
    }

    /// Never ends. Without it, measured durations pile up in memory until somebody reads `/metrics`.
    pub(crate) async fn run_upkeep(self: Arc<Self>, task: Task) {
        let step = || async {
            self.recorder.handle().run_upkeep();
            Ok(())
        };
        task.every(UPKEEP_PERIOD, step).await;
    }
}

/// Adds one to a gauge. Dropping this value subtracts it again.
pub(crate) struct GaugeGuard(Gauge);

impl GaugeGuard {
    pub(crate) fn new(gauge: &Gauge) -> Self {
        gauge.increment(1);
        Self(gauge.clone())
    }
}

impl Drop for GaugeGuard {
    fn drop(&mut self) {
        self.0.decrement(1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_counted_by_operation_and_status() {
        let metrics = Metrics::new().unwrap();
        metrics.record_request("GetObject", StatusCode::OK, Duration::from_millis(10));
        metrics.record_request("GetObject", StatusCode::OK, Duration::from_secs(1));
        metrics.sent_bytes.increment(7);
        let text = metrics.to_prometheus_text();
        for line in [
            "gfs_s3_sent_bytes_total 7",
            r#"gfs_s3_request_seconds_bucket{operation="GetObject",status="200",le="0.005"} 0"#,
            r#"gfs_s3_request_seconds_bucket{operation="GetObject",status="200",le="0.1"} 1"#,
            r#"gfs_s3_request_seconds_bucket{operation="GetObject",status="200",le="+Inf"} 2"#,
            r#"gfs_s3_request_seconds_count{operation="GetObject",status="200"} 2"#,
        ] {
            assert!(text.lines().any(|found| found == line), "{line} in\n{text}");
        }
    }

    #[test]
    fn gateways_of_one_process_count_separately() {
        let [busy, idle] = [(); 2].map(|()| Metrics::new().unwrap());
        let has = |metrics: &Metrics, line| metrics.to_prometheus_text().lines().any(|found| found == line);
        let connection = GaugeGuard::new(&busy.connections);
        busy.record_request("GetObject", StatusCode::OK, Duration::ZERO);
        assert!(has(&busy, "gfs_s3_connections 1") && has(&idle, "gfs_s3_connections 0"));
        assert!(!idle.to_prometheus_text().contains("GetObject"));
        drop(connection);
        assert!(has(&busy, "gfs_s3_connections 0"));
    }
}
