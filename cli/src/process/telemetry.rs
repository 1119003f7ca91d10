//! Logging to stderr, filtered by `RUST_LOG`, and the metrics of servers.

use std::io::IsTerminal;
use std::time::Duration;

use metrics_exporter_prometheus::PrometheusBuilder;
use metrics_util::MetricKindMask;
use tracing_subscriber::EnvFilter;

use crate::output::Verbosity;

/// Upper bounds of the histogram buckets for times, in seconds.
const BUCKETS: [f64; 12] = [0.0003, 0.001, 0.003, 0.01, 0.03, 0.1, 0.3, 1.0, 3.0, 10.0, 30.0, 100.0];
/// A gauge that was not set for this long is dropped.
const GAUGE_AGE_MAX: Duration = Duration::from_secs(60);
const UPKEEP_PERIOD: Duration = Duration::from_secs(5);

/// Starts logging. Call this once, before everything else.
pub(crate) fn start_logging(verbosity: Verbosity) -> anyhow::Result<()> {
    let default = match verbosity {
        // Limit two libraries: openraft would log each of its steps, and each heartbeat to a dead peer; s3s
        // would log each refusal as an error.
        Verbosity::Server => "info,openraft=error,s3s=off",
        // For `gfs mount`: fuser logs errors that the user is told anyway, and replies that no program waits
        // for any more.
        Verbosity::Command => "warn,fuser=off",
    };
    let wanted = std::env::var("RUST_LOG").unwrap_or_default();
    let text = if wanted.trim().is_empty() { default } else { wanted.as_str() };
    let filter = EnvFilter::try_new(text)
        .map_err(|error| crate::exit::usage_error(format!("RUST_LOG={text:?} is invalid: {error}")))?;
    tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(std::io::stderr)
        .with_ansi(std::io::stderr().is_terminal())
        .with_target(true)
        // If the reader of the log goes away, reporting the error would panic and end the server.
        .log_internal_errors(false)
        .try_init()
        .map_err(|error| anyhow::anyhow!("can't start logging: {error}"))
}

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
