//! The arguments of `gfs slow` and `gfs stats`.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use gfs_proto::trace::TraceId;

use crate::args::ClientSettings;
use crate::values::units::{parse_duration, parse_number};

const SLOW_HELP: &str = "\
Each operation has a trace id, which appears in its errors, in logs and audit lines, and in S3's x-amz-request-id.
The servers keep the spans of slow and failed operations for an hour, and those of others for a short time.
In a secured cluster this needs the token of an administrator or a monitor.
For a collector that needs a key, set OTEL_EXPORTER_OTLP_HEADERS to NAME=VALUE,NAME=VALUE.

Examples:
  gfs slow                       the slowest and the failed operations, and where their time went
  gfs trace 5f0c9a31d27be846     the calls of one of them, the cause, and what to do
  gfs slow --follow --otlp http://localhost:4318/v1/traces      send them to OpenTelemetry";

#[derive(Args, Debug)]
#[command(after_help = SLOW_HELP)]
pub(crate) struct Slow {
    /// Show this operation
    #[arg(conflicts_with_all = ["follow", "since", "limit"])]
    pub(crate) trace_id: Option<TraceId>,
    /// How far to look back, at most 1h
    #[arg(long, value_name = "TIME", default_value = "15min", value_parser = parse_duration)]
    pub(crate) since: Duration,
    /// List at most this many slow operations, and as many failed ones
    #[arg(long, value_name = "N", default_value = "10", value_parser = parse_number::<usize>)]
    pub(crate) limit: usize,
    /// Keep running, and print each new one
    #[arg(short, long, conflicts_with = "limit")]
    pub(crate) follow: bool,
    /// Also post their spans to this address of a collector (OTLP over HTTP, in JSON)
    #[arg(long, value_name = "URL")]
    pub(crate) otlp: Option<String>,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}

const STATS_HELP: &str = "\
The mount answers by itself, so this needs no token and works while the cluster does not.

Examples:
  gfs stats /mnt/gfs";

#[derive(Args, Debug)]
#[command(after_help = STATS_HELP)]
pub(crate) struct Stats {
    /// The local directory at which the cluster is mounted
    pub(crate) mount: PathBuf,
    /// Print JSON
    #[arg(long)]
    pub(crate) json: bool,
}
