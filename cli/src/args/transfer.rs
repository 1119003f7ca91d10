//! The arguments of `gfs put`, `get`, `cat` and `append`.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::{Args, ValueEnum};

use super::{ClientSettings, versions};
use crate::values::units::parse_number;

/// When a write is acknowledged.
#[derive(ValueEnum, Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Durability {
    /// Synced to the disk of every replica
    Synced,
    /// In the memory of every replica: a power cut that hits all replicas can lose the data
    Replicated,
}

const PUT_HELP: &str = "\
If REMOTE is a directory, LOCAL is stored in it under its own name; several LOCALs need a directory.
A file appears under its name only when all of it is stored.
Links to files are followed. Links to directories, sockets and the like are skipped with a message; with -a they are \
stored as what they are. A name that is not UTF-8 is an error.
If a command with -r was interrupted or failed, run it again: it continues, and skips files that are complete. With -p, \
files that are there with the same length and time are always skipped.

Examples:
  gfs put report.pdf /docs/                  stored as /docs/report.pdf
  gfs put -r ./photos /photos                stored as /photos, or /photos/photos if /photos exists
  gfs put -r ./photos/. /photos              the content of ./photos is stored in /photos
  gfs put -af ./photos/. /photos             brings /photos up to date: sends what has changed
  tar c . | gfs put - /backup.tar";

#[derive(Args, Debug)]
#[command(after_help = PUT_HELP)]
pub(crate) struct Put {
    /// Local files or directories, or - for the standard input; then the remote path
    #[arg(required = true, num_args = 1.., value_names = ["LOCAL", "REMOTE"])]
    pub(crate) paths: Vec<OsString>,
    /// Include directories with their contents
    #[arg(short, short_alias = 'R', long)]
    pub(crate) recursive: bool,
    /// Replace files that exist
    #[arg(short, long)]
    pub(crate) force: bool,
    /// Replicas of the stored files [default: the cluster's]
    #[arg(long, value_name = "N", value_parser = parse_number::<u32>)]
    pub(crate) replication: Option<u32>,
    /// When a write is acknowledged
    #[arg(long, value_name = "WHEN", default_value = "synced")]
    pub(crate) durability: Durability,
    #[command(flatten)]
    pub(crate) transfer: Transfer,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}

/// Flags of both put and get.
#[derive(Args, Debug)]
pub(crate) struct Transfer {
    /// Files to transfer at the same time
    #[arg(short, long, value_name = "N", default_value_t = 32, value_parser = clap::value_parser!(u16).range(1..=256))]
    pub(crate) jobs: u16,
    /// No progress bar
    #[arg(short, long)]
    pub(crate) quiet: bool,
    /// Keep modes, owners, and times of modification and access
    #[arg(short, long)]
    pub(crate) preserve: bool,
    /// The same as -rp, and keep extended attributes (user.*), symbolic links, FIFOs, sockets and devices
    #[arg(short, long)]
    pub(crate) archive: bool,
}

impl Transfer {
    /// Whether attributes are kept.
    pub(crate) fn preserves(&self) -> bool {
        self.preserve || self.archive
    }
}

const GET_HELP: &str = "\
If LOCAL is a directory, REMOTE is written into it under its own name; several REMOTEs need a directory. A file that is
replaced keeps its owner and mode, unless -p is given.
Links to files are followed. Links to directories, FIFOs and the like are skipped with a message; with -a they are made \
here.
If a command with -r was interrupted or failed, run it again: it continues, and skips files that are complete. With -p, \
files that are there with the same length and time are always skipped.
With --salvage, a damaged file is fetched as far as its replicas allow. The copy has zeros in the missing ranges, and the year \
1970 as its time. The ranges are listed, and the exit code is 6.

Examples:
  gfs get --salvage /archive.tar .           what is left of a file that can't be read
  gfs get /docs/report.pdf .
  gfs get -r /photos ./copy                  written to ./copy, or to ./copy/photos if ./copy exists
  gfs get -r /photos/. ./copy                the content of /photos is written to ./copy
  gfs get /backup.tar - | tar t";

#[derive(Args, Debug)]
#[command(after_help = GET_HELP)]
pub(crate) struct Get {
    /// Files or directories to fetch; then the local path, or - for the standard output
    #[arg(required = true, num_args = 1.., value_names = ["REMOTE", "LOCAL"])]
    pub(crate) paths: Vec<OsString>,
    /// Include directories with their contents
    #[arg(short, short_alias = 'R', long)]
    pub(crate) recursive: bool,
    /// Replace files that exist
    #[arg(short, long)]
    pub(crate) force: bool,
    /// Fetch what is left of damaged files, and list the ranges that are missing
    #[arg(long)]
    pub(crate) salvage: bool,
    #[command(flatten)]
    pub(crate) transfer: Transfer,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}

const CAT_HELP: &str = "\
Space that appended records leave unused at the end of a chunk is not printed. `gfs get FILE -` prints it as zeros, so that
offsets are right.

Examples:
  gfs cat --records --json /log              payload, position and id of each record
  gfs cat --trash /notes/today               a deleted file, without restoring it
  gfs cat --id e12 /notes/today              an old version
  gfs cat --replica s2 /log                  the bytes that server s2 holds (`gfs chunks` names the servers)";

#[derive(Args, Debug)]
#[command(after_help = CAT_HELP)]
pub(crate) struct Cat {
    /// Files to print, one after the other
    #[arg(required = true)]
    pub(crate) paths: Vec<String>,
    /// Print the payload of each record that `append --records` or a program stored, without padding and
    /// duplicates
    #[arg(long, conflicts_with = "replica")]
    pub(crate) records: bool,
    /// Position to start at: 0, or the end of a record
    #[arg(long, value_name = "POSITION", default_value_t = 0, requires = "records")]
    pub(crate) from: u64,
    /// Read only the replicas on this server, given by its id or address
    #[arg(long, value_name = "SERVER")]
    pub(crate) replica: Option<String>,
    /// Print deleted files: the last one at each path, whether it was deleted by itself or with its directory
    #[arg(long)]
    pub(crate) trash: bool,
    /// Print this version, as `gfs ls --versions` shows it; with --trash, the deleted file with this id
    #[arg(long, value_name = "ID", value_parser = versions::parse_version_id)]
    pub(crate) id: Option<gfs_client::fs::VersionId>,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}

const APPEND_HELP: &str = "\
The record is stored in one piece, at an offset that the cluster chooses. It can be as large as a quarter of a chunk.

Examples:
  echo 'a line' | gfs append /log
  gfs append /log record.bin
  seq 100 | gfs append --records /numbers    one record per line; `gfs cat --records` prints them";

/// How the input is split into records.
#[derive(ValueEnum, Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Split {
    /// One record per line
    Lines,
    /// The whole input is one record
    Whole,
}

#[derive(Args, Debug)]
#[command(after_help = APPEND_HELP)]
pub(crate) struct Append {
    /// The file to append to; created if missing
    pub(crate) path: String,
    /// A local file with the record, or - for the standard input
    #[arg(default_value = "-")]
    pub(crate) record: PathBuf,
    /// Store length, id and checksum with each record, so that `cat --records` finds each one once [default:
    /// lines]
    #[arg(long, value_name = "SPLIT", num_args = 0..=1, require_equals = true, default_missing_value = "lines")]
    pub(crate) records: Option<Split>,
    /// When a record is acknowledged
    #[arg(long, value_name = "WHEN", default_value = "synced")]
    pub(crate) durability: Durability,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}
