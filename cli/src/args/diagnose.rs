//! The arguments of the commands in `cmd/diagnose/`.

use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use clap::{Args, Subcommand};
use gfs_proto::process::{LOG_CHANGE_MAX, LogFilter};
use gfs_proto::trace::TraceId;

use crate::args::ClientSettings;
use crate::values::date::parse_date;
use crate::values::units::parse_duration;

const EXPLAIN_HELP: &str = "\
Asks the leader and reads no data. Everybody who may read a file may ask about it. Chunks with the same problem are \
shown together. For a directory, the first 10,000 files below it are explained; `gfs fsck` checks any number.

Examples:
  gfs explain /videos/launch.mp4
  gfs explain /videos";

#[derive(Args, Debug)]
#[command(after_help = EXPLAIN_HELP)]
pub(crate) struct Explain {
    /// File or directory
    pub(crate) path: String,
    /// List every chunk and every server, not only the first ones
    #[arg(long)]
    pub(crate) all: bool,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}

const LOG_HELP: &str = "\
The lines go to each server's own log. FILTER is added to the filter that the server started with, and ends by itself \
or with a restart. It names a level (error, warn, info, debug, trace), or parts of gfs with a level each: gfs_master, \
gfs_chunkserver, gfs_proto, gfs_cli, or a module in one of them. Exit code 5: a server did not answer.

Examples:
  gfs log
  gfs log s4 gfs_chunkserver=debug --for 10min
  gfs log masters gfs_master::leader::repair=debug
  gfs log all --reset";

#[derive(Args, Debug)]
#[command(after_help = LOG_HELP)]
pub(crate) struct Log {
    /// Names or addresses, separated by commas; or masters, chunkservers or all
    #[arg(default_value = "all")]
    pub(crate) servers: String,
    /// What to log; without it, the present filters are shown
    #[arg(value_parser = LogFilter::parse)]
    pub(crate) filter: Option<LogFilter>,
    /// How long FILTER lasts, at most 24h
    #[arg(long = "for", value_name = "TIME", default_value = "10min", requires = "filter", value_parser = parse_log_duration)]
    pub(crate) duration: Duration,
    /// Return to the filter that the servers started with
    #[arg(long, conflicts_with = "filter")]
    pub(crate) reset: bool,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}

fn parse_log_duration(text: &str) -> Result<Duration, String> {
    let duration = parse_duration(text)?;
    if duration.is_zero() || duration > LOG_CHANGE_MAX {
        return Err("the time must be more than 0s and at most 24h; to set a permanent log filter, use the variable RUST_LOG".to_owned());
    }
    Ok(duration)
}

const CALLS_HELP: &str = "\
Reads the files that servers with --call-log have written, and needs no cluster. Times are those of the servers' \
clocks, in UTC. Gaps and damage are reported at the end.

Examples:
  gfs calls /srv/m1 /disk1/gfs --since 5min
  gfs calls copies/* --trace 5f0c9a31d27be846
  gfs calls copies/* --chunk c17 --json";

#[derive(Args, Debug)]
#[command(after_help = CALLS_HELP)]
pub(crate) struct Calls {
    /// Data directories, their directories `calls`, or single files of those
    #[arg(required = true, value_name = "DIR")]
    pub(crate) paths: Vec<PathBuf>,
    /// Only the calls of this operation
    #[arg(long = "trace", visible_alias = "trail", value_name = "TRACE_ID")]
    pub(crate) trail: Option<TraceId>,
    /// Only calls that name this chunk, such as c17
    #[arg(long, value_name = "HANDLE", value_parser = parse_handle)]
    pub(crate) chunk: Option<u64>,
    /// Only calls that began at this date or later; or within this time, such as 5min
    #[arg(long, value_name = "TIME", value_parser = parse_moment)]
    pub(crate) since: Option<SystemTime>,
    /// Only calls that began before this date, or longer ago than this time
    #[arg(long, value_name = "TIME", value_parser = parse_moment)]
    pub(crate) until: Option<SystemTime>,
    /// Also the calls of which only size and result are logged, such as heartbeats
    #[arg(long)]
    pub(crate) all: bool,
    /// Print JSON instead of text
    #[arg(long)]
    pub(crate) json: bool,
}

fn parse_handle(text: &str) -> Result<u64, String> {
    text.strip_prefix('c')
        .unwrap_or(text)
        .parse()
        .map_err(|_| "write a chunk id as `gfs chunks` shows it, such as c17".to_owned())
}

fn parse_moment(text: &str) -> Result<SystemTime, String> {
    let now = SystemTime::now();
    let moment = match parse_duration(text) {
        Ok(age) => now.checked_sub(age),
        Err(_) => parse_date(text)?.to_time(now),
    };
    moment.ok_or_else(|| "write a date such as '2026-11-22 11:07:13', or an age such as 5min".to_owned())
}

#[derive(Subcommand, Debug)]
pub(crate) enum DebugCommand {
    /// Write the state, settings, metrics and last log lines of all servers to one text file
    Bundle(Bundle),
}

const BUNDLE_HELP: &str = "\
The file has no secrets, and no names of files or users. It has the addresses, racks and data directories of the \
servers: read it before you send it. It is written even if the cluster has no leader, and names the servers that did \
not respond.

Example:
  gfs debug bundle";

#[derive(Args, Debug)]
#[command(after_help = BUNDLE_HELP)]
pub(crate) struct Bundle {
    /// The new file, or - for the standard output [default: gfs-bundle-DATE-TIME.txt]
    pub(crate) file: Option<PathBuf>,
    /// Replace the file if it exists
    #[arg(short, long)]
    pub(crate) force: bool,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}
