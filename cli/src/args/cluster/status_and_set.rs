//! The arguments of `gfs cluster`.

use std::time::Duration;

use clap::{Args, Subcommand};

use super::chunkservers::ClusterForget;
use crate::args::ClientSettings;
use crate::values::units::{parse_bytes, parse_duration, parse_number, parse_switch};

#[derive(Subcommand, Debug)]
pub(crate) enum Cluster {
    /// Show the servers, what is wrong, and what to do about it
    Status(ClusterStatus),
    /// Change a setting of the cluster
    Set(ClusterSet),
    /// Let the masters compare all their rows now, and say what to do if they differ
    Compare(ClusterCompare),
    /// The same as `gfs server forget`
    #[command(hide = true)]
    Forget(ClusterForget),
}

const SET_HELP: &str = "\
The cluster version rises by itself when all masters and shadows run a release that knows the next one. Then there is no way
back to older releases. To try a new release first, upgrade one master, hold the version, and upgrade the others.

Examples:
  gfs cluster set --hold-version true
  gfs cluster set --min-replicas 1
  gfs cluster set --repair-rate 50MB
  gfs cluster set --backup-every 1d";

#[derive(Args, Debug)]
#[command(after_help = SET_HELP)]
#[group(required = true, multiple = true, args = ["min_replicas", "hold_version", "lost_after", "repair_rate", "deletions", "backup_every"])]
pub(crate) struct ClusterSet {
    /// Live replicas needed to write a chunk, unless its file wants fewer. 2 in a new cluster; with 1, the
    /// loss of one disk can lose acknowledged data
    #[arg(long, value_name = "N", value_parser = parse_number::<u32>)]
    pub(crate) min_replicas: Option<u32>,
    /// Whether the cluster stays at its version although all masters know a newer one
    #[arg(long, value_name = "true|false", value_parser = parse_switch)]
    pub(crate) hold_version: Option<bool>,
    /// How long a chunkserver may send no heartbeats before its replicas are replaced: 10s in a new cluster
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    pub(crate) lost_after: Option<Duration>,
    /// Bytes per second that each chunkserver may send, and receive, to replace and move replicas: 100MB in a
    /// new cluster
    #[arg(long, value_name = "SIZE", value_parser = parse_bytes)]
    pub(crate) repair_rate: Option<u64>,
    /// Whether replicas and expired trash are deleted. The masters turn this off when their states differ
    #[arg(long, value_name = "true|false", value_parser = parse_switch)]
    pub(crate) deletions: Option<bool>,
    /// Warn if no backup was made for this long; 0s never warns. In a new cluster: 2d, from the first backup on
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    pub(crate) backup_every: Option<Duration>,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}

const STATUS_HELP: &str = "\
The failing health checks are at the end, the worst first. The exit code is 0 whatever they are, and 5 without a leader.

Examples:
  gfs cluster status --since 1d
  gfs cluster status --json | jq -e '.color == \"green\"'";

#[derive(Args, Debug)]
#[command(after_help = STATUS_HELP)]
pub(crate) struct ClusterStatus {
    /// Instead, list the health checks that failed or recovered within this time
    #[arg(long, value_name = "TIME", value_parser = parse_duration, conflicts_with = "tasks")]
    pub(crate) since: Option<Duration>,
    /// List all background tasks of the masters, chunkservers and gateways, not only those that fail
    #[arg(long)]
    pub(crate) tasks: bool,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}

const COMPARE_HELP: &str = "\
The masters compare a part of their rows each minute by themselves. A difference or a broken invariant stops all deletions.
Exits with 6 if there is such a fault, and with 5 if a master or shadow did not answer.";

#[derive(Args, Debug)]
#[command(after_help = COMPARE_HELP)]
pub(crate) struct ClusterCompare {
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}
