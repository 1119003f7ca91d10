//! The metrics of servers.

use std::time::Duration;

use metrics_exporter_prometheus::PrometheusBuilder;
use metrics_util::MetricKindMask;

/// Upper bounds of the histogram buckets for times, in seconds.
const BUCKETS: [f64; 12] = [0.0003, 0.001, 0.003, 0.01, 0.03, 0.1, 0.3, 1.0, 3.0, 10.0, 30.0, 100.0];
/// A gauge that was not set for this long is dropped.
const GAUGE_AGE_MAX: Duration = Duration::from_secs(60);
const UPKEEP_PERIOD: Duration = Duration::from_secs(5);

/// Records metrics and publishes them at `/metrics`. Servers call it; user commands record nothing.
pub(crate) fn publish_metrics() -> anyhow::Result<()> {
    let recorder = PrometheusBuilder::new()
        .set_buckets(&BUCKETS)?
        // Expire gauges that are no longer set, such as those about removed servers and masters.
        .idle_timeout(MetricKindMask::GAUGE, Some(GAUGE_AGE_MAX))
        .build_recorder();
    let values = recorder.handle();
    metrics::set_global_recorder(recorder)
        .map_err(|error| anyhow::anyhow!("can't record metrics: {error}"))?;
    super::metric_help::describe_metrics();
    let kept = values.clone();
    tokio::spawn(async move {
        // Without this upkeep, measured times pile up in memory until somebody reads `/metrics`.
        loop {
            tokio::time::sleep(UPKEEP_PERIOD).await;
            kept.run_upkeep();
        }
    });
    gfs_proto::monitor::set_metrics_renderer(move || {
        metrics::gauge!("gfs_info", "version" => crate::args::version()).set(1.0);
        values.render() + &super::process_metrics::render()
    });
    Ok(())
}
