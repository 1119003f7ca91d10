//! The arguments of the commands in `cmd/diagnose/`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use gfs_proto::process::{LOG_CHANGE_MAX, LogFilter};

use crate::args::ClientSettings;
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
        return Err("write more than 0s and at most 24h; RUST_LOG sets a filter that lasts".to_owned());
    }
    Ok(duration)
}

#[derive(Subcommand, Debug)]
pub(crate) enum DebugCommand {
    /// Write the state, settings, metrics and last log lines of all servers to one text file
    Bundle(Bundle),
}

const BUNDLE_HELP: &str = "\
The file has no secrets, and no names of files or users. It has the addresses, racks and data directories of the \
servers: read it before you send it. It is written even if the cluster has no leader, and names the servers that were \
silent.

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
