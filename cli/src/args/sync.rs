//! The arguments of `gfs sync`.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::Args;

use super::ClientSettings;
use crate::values::units::parse_bytes;

const SYNC_HELP: &str = "\
SOURCE and TARGET are directories: a local path, gfs:///PATH in the usual cluster, or gfs://HOST:PORT,../PATH in any cluster.
TARGET gets the content of SOURCE, with or without a / at the end. A file is copied if its length or time differs.
Modes, owners, times, symbolic and hard links, special files and extended attributes (user.*) are kept. What can't be kept is \
reported.
If the command was interrupted or failed, run it again: it skips files that are complete.

Examples:
  gfs sync ./photos gfs:///photos
  gfs sync --delete --dry-run gfs:///photos ./copy
  gfs sync --exclude '*.tmp' --bwlimit 50MB gfs:///photos gfs://standby:7000/photos";

#[derive(Args, Debug)]
#[command(after_help = SYNC_HELP)]
pub(crate) struct SyncTrees {
    /// The directory to read
    pub(crate) source: OsString,
    /// The directory to change; it is made if it is missing
    pub(crate) target: OsString,
    /// Remove what the source lacks: at the end, and only if nothing has failed
    #[arg(long)]
    pub(crate) delete: bool,
    /// Like --delete, even if that removes more than half of the target's entries
    #[arg(long)]
    pub(crate) delete_most: bool,
    /// List the changes, and make none
    #[arg(short = 'n', long)]
    pub(crate) dry_run: bool,
    /// Neither copy nor remove what matches, such as '*.tmp', cache/ or /build; can be repeated
    #[arg(long, value_name = "PATTERN")]
    pub(crate) exclude: Vec<String>,
    /// Compare the content of files instead of their times
    #[arg(short, long)]
    pub(crate) checksum: bool,
    /// Bytes to read from the source in a second, such as 50MB [default: no limit]
    #[arg(long, value_name = "SIZE", value_parser = parse_bandwidth)]
    pub(crate) bwlimit: Option<u64>,
    /// Files to transfer at the same time
    #[arg(short, long, value_name = "N", default_value_t = 32, value_parser = clap::value_parser!(u16).range(1..=256))]
    pub(crate) jobs: u16,
    /// List each change
    #[arg(short, long)]
    pub(crate) verbose: bool,
    /// No progress and no summary
    #[arg(short, long)]
    pub(crate) quiet: bool,
    /// File with the token for the source's cluster [default: as --token-file]
    #[arg(long, value_name = "FILE")]
    pub(crate) source_token_file: Option<PathBuf>,
    /// File with the token for the target's cluster [default: as --token-file]
    #[arg(long, value_name = "FILE")]
    pub(crate) target_token_file: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}

/// Refuses a number without a unit: `rsync` reads it as KiB, and other flags of gfs as bytes.
fn parse_bandwidth(text: &str) -> Result<u64, String> {
    match text.trim().parse::<u64>() {
        Ok(number @ 1..) => Err(format!("add a unit, as in {number}KiB")),
        Ok(0) | Err(_) => parse_bytes(text.trim_end_matches("/s")),
    }
}
